//! A transactional producer of a single node. After each start its transactions must be whole, and its next epoch must be accepted.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use millrace_base::typed_call::TypedCall;
use millrace_coordinators::coordinator::{Markers, NamedPartition, ProducerIdAndEpoch, SendError};
use millrace_coordinators::transaction::call::{AddPartitions, EndTransaction, InitProducer};
use millrace_coordinators::transaction::{
    EPOCH_PER_TRANSACTION, TransactionCall, TransactionError,
};
use millrace_engine::partition::AppendError;
use millrace_engine::partition::producers::ProducerError;
use millrace_engine::shard::call::{Acks, Append, AppendItem, AppendOrigin};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::builder::{BatchOptions, single_record};
use millrace_formats::record::control::{EndTransactionMarker, end_transaction_batch};
use millrace_formats::types::{TopicPartition, Verification};
use millrace_metadata::controller::call::NewTopic;
use millrace_metadata::controller::internal_topics::{InternalTopicConfig, transaction_state};
use millrace_metadata::controller::topic_name::TRANSACTION_STATE;

use super::context::{DiskFault, SimClient, SimContext, sleep};
use super::expected_transactions::TransactionNumber;
use super::model::PartitionKey;
use super::{admin, read};

const TOPIC: &str = "transactional";
const PARTITIONS: i32 = 2;
const TRANSACTIONAL_ID: &str = "producer";
const TIMEOUT_MS: i32 = 600_000;
const RETRY_DELAY_NS: u64 = 1_000_000;
const READ_BYTES_MAX: usize = 1 << 20;

fn partition_id(client: &SimClient, topic: &str, partition: i32) -> Option<TopicPartition> {
    Some(TopicPartition { topic_id: client.image().topics.id_of(topic)?, partition })
}

async fn append(
    client: &SimClient,
    item: AppendItem,
    origin: AppendOrigin,
) -> Result<(), AppendError> {
    let shard = client.owner(item.partition);
    let append = Append { items: vec![item].into(), acks: Acks::All, timeout_ms: 30_000, origin };
    client.call(shard, append).await.results.pop().expect("one result").map(drop)
}

/// Writes the markers of the coordinators of a shard, which is a job of the server.
pub async fn deliver_markers(client: SimClient) {
    loop {
        for (id, markers) in client.next_markers().await {
            let mut partitions = Vec::new();
            for partition in &markers.partitions {
                // A partition that knows a newer epoch needs no marker.
                if let Some(Err(error)) = write_marker(&client, &markers, partition).await
                    && !matches!(error, AppendError::Producer(ProducerError::InvalidEpoch { .. }))
                {
                    partitions.push(partition.clone());
                }
            }
            let result = if partitions.is_empty() { Ok(()) } else { Err(SendError { partitions }) };
            client.finish_markers(id, result);
        }
    }
}

async fn write_marker(
    client: &SimClient,
    markers: &Markers,
    (topic, index): &NamedPartition,
) -> Option<Result<(), AppendError>> {
    let Markers { producer, end, transaction_version, .. } = *markers;
    let records = end_transaction_batch(producer.id, producer.epoch, client.env().wall_ms(), end);
    let item =
        AppendItem { partition: partition_id(client, topic, *index)?, records: records.ok()? };
    Some(append(client, item, AppendOrigin::Coordinator { transaction_version }).await)
}

/// A producer that has its epoch.
pub struct TransactionalProducer {
    context: Rc<SimContext>,
    client: SimClient,
    identity: ProducerIdAndEpoch,
}

impl TransactionalProducer {
    /// Ends the transaction that is open, and compares all with the model. None if a stop or a disk fault prevents that.
    pub async fn start(context: &Rc<SimContext>, client: &SimClient) -> Option<Self> {
        create_topics(context, client).await?;
        let new_producer_id = Some(admin::allocate_producer_id(context, client).await?);
        let (transactional_id, timeout_ms) = (Arc::from(TRANSACTIONAL_ID), TIMEOUT_MS);
        let init = InitProducer { transactional_id, timeout_ms, expected: None, new_producer_id };
        let identity = call_coordinator(context, client, init).await?;
        let producer = Self { context: Rc::clone(context), client: client.clone(), identity };
        let mut found = Vec::new();
        for partition in 0..PARTITIONS {
            found.push(producer.read_committed(partition).await?);
        }
        let checked = context.model.borrow_mut().transactions.check(&found);
        context.check(checked);
        Some(producer)
    }

    /// Runs transactions until the broker stops, or a disk fault interrupts one.
    pub async fn run(mut self) {
        while self.transact().await.is_some() {
            sleep(&self.client, self.context.rng.log_uniform(2_000_000)).await;
        }
    }

    async fn transact(&mut self) -> Option<()> {
        let (context, client, producer) = (&self.context, &self.client, self.identity);
        let number = context.model.borrow_mut().transactions.begin();
        let (transactional_id, transaction_version) =
            (Arc::<str>::from(TRANSACTIONAL_ID), EPOCH_PER_TRANSACTION);
        let add = AddPartitions {
            transactional_id: Arc::clone(&transactional_id),
            producer,
            partitions: (0..PARTITIONS).map(|index| (Arc::from(TOPIC), index)).collect(),
            transaction_version,
        };
        call_coordinator(context, client, add).await?;
        for partition in 0..PARTITIONS {
            self.write(partition, number).await?;
        }
        let commit = context.rng.chance_percent(80);
        context.model.borrow_mut().transactions.requested.extend(commit.then_some(number));
        let end = EndTransaction {
            transactional_id,
            producer,
            commit,
            transaction_version,
            new_producer_id: None,
        };
        self.identity = call_coordinator(context, client, end).await?;
        context.trace(|| format!("  transaction {number} has ended, committed: {commit}"));
        context.model.borrow_mut().transactions.committed.extend(commit.then_some(number));
        Some(())
    }

    async fn write(&self, partition: i32, number: TransactionNumber) -> Option<()> {
        let options = BatchOptions {
            producer_id: self.identity.id,
            producer_epoch: self.identity.epoch,
            base_sequence: 0,
            transactional: true,
            ..BatchOptions::default()
        };
        // The number is also the timestamp, so the header is enough to read it. The topic has no retention.
        let records = single_record(options, number.cast_signed(), None, None).ok()?;
        let item = AppendItem { partition: partition_id(&self.client, TOPIC, partition)?, records };
        let origin =
            AppendOrigin::Transaction { zstd_allowed: true, verification: Verification::Disabled };
        let _call = self.context.start_call("a transactional append");
        let written = append(&self.client, item, origin).await;
        written.map_err(|error| fail(&self.context, &self.client, &error)).ok()
    }

    /// Reads a partition in which no transaction may be open.
    async fn read_committed(&self, partition: i32) -> Option<BTreeSet<TransactionNumber>> {
        let Self { context, client, .. } = self;
        let key = PartitionKey { topic: context.model.borrow().live_topic(TOPIC)?, partition };
        let (mut committed, mut open, mut offset) = (BTreeSet::new(), Vec::new(), 0);
        loop {
            let part = read::read(context, client, key, offset, READ_BYTES_MAX).await?;
            let part = part.map_err(|error| fail(context, client, &error)).ok()?;
            if part.last_stable_offset < part.high_watermark {
                context
                    .fail(format!("{key:?}: a transaction hangs at {}", part.last_stable_offset));
                return None;
            }
            let bytes = part.records.concat();
            let mut rest = bytes.as_slice();
            while let Ok(header) = BatchHeader::parse(rest)
                && let Some((batch, following)) = rest.split_at_checked(header.size_bytes())
            {
                match EndTransactionMarker::from_batch(&header, batch) {
                    Some(end) => committed.extend(open.drain(..).filter(|_| end.commit)),
                    None => open.push(header.max_timestamp.cast_unsigned()),
                }
                rest = following;
            }
            if part.next_offset == offset {
                return Some(committed);
            }
            offset = part.next_offset;
        }
    }
}

async fn create_topics(context: &Rc<SimContext>, client: &SimClient) -> Option<()> {
    let state = InternalTopicConfig {
        partitions: 1,
        replication_factor: 1,
        segment_bytes: 1_048_576,
        min_insync_replicas: 1,
    };
    let configs = [("internal.segment.bytes", "16384"), ("retention.ms", "-1")];
    let output = NewTopic {
        name: TOPIC.to_owned(),
        partitions: PARTITIONS,
        replication_factor: 1,
        assignments: Vec::new(),
        configs: configs.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).to_vec(),
    };
    for new in [transaction_state(&state), output] {
        if context.model.borrow().live_topic(&new.name).is_none() {
            let partitions = new.partitions;
            admin::send_create_topic(context, client, new, partitions, 0).await?;
        }
    }
    Some(())
}

/// Calls the coordinator, and retries while it loads or writes markers. None if the call fails.
async fn call_coordinator<T, C>(context: &Rc<SimContext>, client: &SimClient, call: C) -> Option<T>
where
    C: TypedCall<TransactionCall, Reply = Result<T, TransactionError>> + Clone,
{
    let log = partition_id(client, TRANSACTION_STATE, 0)?;
    loop {
        let pending = context.start_call("a call to a transaction coordinator");
        let reply = client.call_transaction(log, call.clone()).await;
        drop(pending);
        match reply {
            Ok(Ok(reply)) => return Some(reply),
            _ if client.is_stopping() || context.disk_fault.get() != DiskFault::None => {
                return None;
            }
            Err(_) | Ok(Err(TransactionError::ConcurrentTransactions)) => {
                sleep(client, RETRY_DELAY_NS).await;
            }
            Ok(Err(error)) => {
                fail(context, client, &error);
                return None;
            }
        }
    }
}

fn fail(context: &SimContext, client: &SimClient, error: &dyn std::fmt::Display) {
    if !client.is_stopping() {
        context.fail_unless_disk_fault(|| format!("the transactional producer fails: {error}"));
    }
}
