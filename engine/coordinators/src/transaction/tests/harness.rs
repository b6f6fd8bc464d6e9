//! What a shard and the server do for one transaction coordinator.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::typed_call::TypedCall;
use millrace_formats::types::{Clock, LeaderEpoch, TopicPartition, Uuid};
use millrace_metadata::MetadataImage;
use millrace_metadata::features::TRANSACTION_VERSION;
use millrace_metadata::image_builder::ImageBuilder;
use millrace_metadata::record as metadata;

use crate::coordinator::budget::ProducerBudget;
use crate::coordinator::{
    CoordinatorError, CoordinatorRuntime, Markers, NamedPartition, Operation, ProducerIdAndEpoch,
    SendError, SendId, Token, to_batch,
};
use crate::transaction::call::{AddPartitions, DescribeTransaction, EndTransaction, InitProducer};
use crate::transaction::{
    Transaction, TransactionCall, TransactionConfig, TransactionCoordinator, TransactionError,
    TransactionReply, record,
};

pub const HOME: TopicPartition = TopicPartition { topic_id: Uuid(50), partition: 0 };
pub const ID: &str = "pay";
pub const TIMEOUT_MS: i32 = 1_000;

pub type Runtime = CoordinatorRuntime<TransactionCoordinator>;

pub const fn producer(id: i64, epoch: i16) -> ProducerIdAndEpoch {
    ProducerIdAndEpoch { id, epoch }
}

pub fn partitions(indexes: &[i32]) -> Vec<NamedPartition> {
    indexes.iter().map(|index| ("t".into(), *index)).collect()
}

/// A new producer id is always 7, and one that replaces it 8.
pub fn init(expected: Option<ProducerIdAndEpoch>) -> InitProducer {
    let new_producer_id = Some(7 + i64::from(expected.is_some()));
    InitProducer { transactional_id: ID.into(), timeout_ms: TIMEOUT_MS, expected, new_producer_id }
}

pub fn add(producer: ProducerIdAndEpoch, indexes: &[i32]) -> AddPartitions {
    let partitions = partitions(indexes);
    AddPartitions { transactional_id: ID.into(), producer, partitions, transaction_version: 0 }
}

pub fn end(producer: ProducerIdAndEpoch, commit: bool, transaction_version: i16) -> EndTransaction {
    let (transactional_id, new_producer_id) = (ID.into(), Some(8));
    EndTransaction { transactional_id, producer, commit, transaction_version, new_producer_id }
}

#[derive(Default)]
pub struct Host {
    pub runtime: Runtime,
    pub clock: Clock,
    pub level: i16,
    pub config: TransactionConfig,
    pub budget: ProducerBudget,
    pub leader_epoch: LeaderEpoch,
    /// The log, of which the last `uncommitted` batches may still be lost.
    pub log: Vec<Bytes>,
    pub uncommitted: usize,
    /// How many of those the current coordinator has appended.
    pub own_appends: usize,
    pub sends: VecDeque<(SendId, Markers)>,
    /// The markers that have reached their partitions.
    pub written: Vec<Markers>,
    replies: BTreeMap<Token, Result<TransactionReply, CoordinatorError>>,
    next_token: u64,
}

impl Host {
    /// A coordinator without transactional ids, at this level of `transaction.version`.
    pub fn new(level: i16) -> Self {
        let mut host =
            Self { level, clock: Clock { wall_ms: 5, ..Clock::default() }, ..Self::default() };
        host.reload();
        host
    }

    /// A coordinator whose producer 7 has this epoch.
    pub fn at_epoch(level: i16, epoch: i16) -> Self {
        let mut host = Self::new(level);
        host.call(init(None)).unwrap();
        let state = Transaction { producer: producer(7, epoch), ..host.describe().unwrap() };
        host.log.push(to_batch(&[record::encode(ID, Some(&state), level, 0)]));
        host.reload();
        host
    }

    pub fn image(&self) -> Arc<MetadataImage> {
        let mut builder = ImageBuilder::new(&MetadataImage::default());
        let (topic_id, leader_epoch) = (HOME.topic_id, self.leader_epoch);
        let feature =
            metadata::FeatureLevel { name: TRANSACTION_VERSION.into(), feature_level: self.level };
        builder.apply(feature.into()).unwrap();
        builder
            .apply(metadata::Topic { name: "__transaction_state".into(), topic_id }.into())
            .unwrap();
        builder
            .apply(
                metadata::Partition {
                    topic_id,
                    partition_id: 0,
                    leader_epoch,
                    ..Default::default()
                }
                .into(),
            )
            .unwrap();
        Arc::new(builder.image().clone())
    }

    pub fn update(
        &mut self,
        update: impl FnOnce(&mut Runtime, Clock, &mut Vec<Operation<TransactionReply>>),
    ) {
        let mut operations = Vec::new();
        update(&mut self.runtime, self.clock, &mut operations);
        for operation in operations {
            match operation {
                Operation::Reply(token, reply) => {
                    assert!(self.replies.insert(token, reply).is_none())
                }
                Operation::Append { batch, .. } => {
                    self.log.push(batch);
                    self.uncommitted += 1;
                    self.own_appends += 1;
                }
                Operation::DeleteBefore(..) => panic!("this coordinator deletes nothing"),
                Operation::Send { id, markers } => self.sends.push_back((id, markers)),
            }
        }
    }

    /// Moves the coordinator to a replica that has the whole log.
    pub fn reload(&mut self) {
        self.update(|runtime, _, operations| runtime.unload(HOME, operations));
        self.sends.clear();
        self.own_appends = 0;
        self.leader_epoch += 1;
        self.runtime
            .load(HOME, TransactionCoordinator::new(self.config, HOME, self.budget.clone()));
        self.runtime.replay(HOME, &self.log.concat());
        let image = self.image();
        self.update(|runtime, clock, operations| {
            runtime.on_loaded(clock, HOME, &image, operations)
        });
    }

    /// Moves the coordinator to a replica that lacks the last `lost` batches.
    pub fn crash(&mut self, lost: usize) {
        self.log.truncate(self.log.len() - lost);
        self.uncommitted -= lost;
        self.reload();
    }

    /// Commits the oldest pending append, and with it everything before it.
    pub fn commit_one(&mut self) -> bool {
        let Some(rest) = self.own_appends.checked_sub(1) else { return false };
        (self.own_appends, self.uncommitted) = (rest, rest);
        self.update(|runtime, clock, operations| runtime.on_committed(clock, HOME, operations));
        true
    }

    pub fn commit(&mut self) {
        while self.commit_one() {}
    }

    /// Writes the oldest markers, except to the partitions in `failing`.
    pub fn write_markers(&mut self, failing: &[i32]) -> bool {
        let Some((id, mut markers)) = self.sends.pop_front() else { return false };
        let failed = markers.partitions.extract_if(.., |(_, index)| failing.contains(index));
        let partitions: Vec<_> = failed.collect();
        let result = if partitions.is_empty() { Ok(()) } else { Err(SendError { partitions }) };
        self.written.push(markers);
        self.update(|runtime, clock, operations| runtime.on_sent(clock, id, result, operations));
        true
    }

    /// Commits all appends and writes all markers.
    pub fn settle(&mut self) {
        while self.commit_one() || self.write_markers(&[]) {}
    }

    pub fn advance(&mut self, ms: u32) {
        self.clock.monotonic = self.clock.monotonic.plus_ms(ms.into());
        self.clock.wall_ms += i64::from(ms);
        self.update(|runtime, clock, operations| runtime.tick(clock, operations));
    }

    pub fn start(&mut self, call: impl TypedCall<TransactionCall>) -> Token {
        self.next_token += 1;
        let token = Token(self.next_token);
        self.update(|runtime, clock, operations| {
            runtime.call(clock, HOME, token, call.into_call(), operations);
        });
        token
    }

    pub fn reply(&mut self, token: Token) -> Option<Result<TransactionReply, CoordinatorError>> {
        self.replies.remove(&token)
    }

    /// Makes a call, and lets everything finish that follows from it.
    pub fn call<C: TypedCall<TransactionCall>>(&mut self, call: C) -> C::Reply {
        let token = self.start(call);
        self.settle();
        C::unwrap_reply(self.reply(token).expect("a reply").unwrap())
    }

    pub fn describe(&mut self) -> Result<Transaction, TransactionError> {
        let token = self.start(DescribeTransaction(ID.into()));
        <DescribeTransaction as TypedCall<_>>::unwrap_reply(self.reply(token).unwrap().unwrap())
    }
}
