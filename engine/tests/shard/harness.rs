//! A shard without disk, network or threads. Jobs wait until the test completes them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::typed_call::TypedCall;
use millrace_coordinators::coordinator::Token;
use millrace_coordinators::coordinator::budget::ProducerBudget;
use millrace_coordinators::group::GroupConfig;
use millrace_coordinators::share::coordinator::ShareCoordinatorConfig;
use millrace_coordinators::transaction::TransactionConfig;
use millrace_engine::partition::append::Clock;
use millrace_engine::partition::{AppendError, RecoveredLog};
use millrace_engine::shard::call::{
    Acks, Append, AppendItem, AppendOrigin, AppendReply, Appended, ApplyMetadata, Call, Caller,
    Reply,
};
use millrace_engine::shard::event::{
    CheckpointFile, Compaction, Conversion, Effect, Event, Job, StorageError, WrittenSegment,
};
use millrace_engine::shard::scrub::ScrubSettings;
use millrace_engine::shard::{CommitStrategy, RecoveredState, Shard, ShardSettings};
use millrace_engine::subscriptions::{Publisher, Subscriptions};
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::{Nanos, Offset, TopicPartition, Uuid};
use millrace_io::memory::Pool;
use millrace_metadata::MetadataImage;
use millrace_metadata::broker_config::FixedBrokerConfig;
use millrace_metadata::delta::MetadataUpdate;
use millrace_metadata::image::Provenance;
use millrace_metadata::image_builder::ImageBuilder;
use millrace_metadata::placement::LogDirs;
use millrace_metadata::record::{self, MetadataRecord};
use millrace_metadata::topic_config::TopicConfig;

const TOPIC: Uuid = Uuid(77);

pub const fn partition(index: i32) -> TopicPartition {
    TopicPartition { topic_id: TOPIC, partition: index }
}

/// A batch of one record whose value has so many bytes.
pub fn batch(bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.push(1_000, None, Some(&vec![7; bytes]), &[]).unwrap();
    builder.finish()
}

pub struct TestShard {
    pub shard: Shard,
    publisher: Publisher,
    pub subscriptions: Rc<Subscriptions>,
    image: Arc<MetadataImage>,
    pub effects: Vec<Effect>,
    /// Commits and segment writes that have not ended.
    pub pending_writes: Vec<Job>,
    /// Reads from disk that have not ended.
    pub pending_reads: Vec<Job>,
    /// Conversions of batches that have not ended.
    pub pending_conversions: Vec<Conversion>,
    pub pending_cleanings: Vec<Compaction>,
    /// The checkpoint files that were written.
    pub checkpoints: Vec<CheckpointFile>,
    /// Whether writes of the log start offsets wait for the test.
    pub holds_log_starts: bool,
    /// Whether the log directory was taken offline.
    pub is_offline: bool,
    /// Replies by the number of their call.
    pub replies: BTreeMap<u64, Reply>,
}

impl TestShard {
    /// A shard with a topic of so many partitions, none of which has opened yet.
    pub fn with_opening_partitions(partitions: i32, memory_bytes: usize) -> Self {
        Self::with_topic_defaults(partitions, memory_bytes, TopicConfig::default())
    }

    /// The same, with these settings of the topic.
    pub fn with_topic_defaults(
        partitions: i32,
        memory_bytes: usize,
        topic_defaults: TopicConfig,
    ) -> Self {
        Self::start(partitions, memory_bytes, topic_defaults, RecoveredState::default(), None)
    }

    /// The same, for a broker with these log directories.
    pub fn with_log_dirs(partitions: i32, log_dirs: LogDirs) -> Self {
        Self::after_restart(partitions, RecoveredState { log_dirs, ..RecoveredState::default() })
    }

    /// The same, with what the previous run has left.
    pub fn after_restart(partitions: i32, recovered: RecoveredState) -> Self {
        Self::start(partitions, 64 << 20, TopicConfig::default(), recovered, None)
    }

    fn start(
        partitions: i32,
        memory_bytes: usize,
        topic_defaults: TopicConfig,
        recovered: RecoveredState,
        commit_strategy: Option<CommitStrategy>,
    ) -> Self {
        let settings = ShardSettings {
            shard: 0,
            shards: 1,
            node_id: 1,
            log_dir: Arc::from(Path::new("/d")),
            fsync: true,
            commit_strategy,
            shares_wal: None,
            recycle_ms: 600_000,
            validate_records: true,
            memory_bytes,
            wal_files_max: 4,
            broker_config: Arc::new(FixedBrokerConfig::new(topic_defaults)),
            group: GroupConfig::default(),
            transaction: TransactionConfig::default(),
            producer_budget: ProducerBudget::default(),
            share: ShareCoordinatorConfig { write_timeout_ms: 700, ..Default::default() },
            producer_expiration_check_ms: 600_000,
            retention_check_ms: 300_000,
            checkpoint_interval_ms: 60_000,
            high_watermark_checkpoint_ms: 5_000,
            replica_lag_ms_max: 30_000,
            scrub: ScrubSettings { interval_ms: 0, bytes_per_second: 1 << 20 },
        };
        // After a clean stop the WAL may grow at once.
        let recovered = RecoveredState { was_clean: true, ..recovered };
        let mut shard = Self {
            shard: Shard::new(settings, Pool::new(0), recovered),
            publisher: Publisher::new(0, 1),
            subscriptions: Subscriptions::new(0),
            image: Arc::default(),
            effects: Vec::new(),
            pending_writes: Vec::new(),
            pending_reads: Vec::new(),
            pending_conversions: Vec::new(),
            pending_cleanings: Vec::new(),
            checkpoints: Vec::new(),
            holds_log_starts: false,
            is_offline: false,
            replies: BTreeMap::new(),
        };
        if partitions > 0 {
            shard.apply_partitions(partitions);
        }
        // The first iteration asks for WAL files.
        shard.end_iteration(0);
        shard.end_iteration(0);
        shard
    }

    /// A shard with a topic of so many open partitions.
    pub fn new(partitions: i32) -> Self {
        Self::with_commit_strategy(partitions, None)
    }

    /// The same, with this value of `millrace.commit.strategy`.
    pub fn with_commit_strategy(partitions: i32, strategy: Option<CommitStrategy>) -> Self {
        let (topic_defaults, recovered) = (TopicConfig::default(), RecoveredState::default());
        let mut shard = Self::start(partitions, 64 << 20, topic_defaults, recovered, strategy);
        for index in 0..partitions {
            shard.open(0, index);
        }
        shard
    }

    /// Applies metadata in which the topic has so many partitions. Without any the topic does not exist.
    pub fn apply_partitions(&mut self, partitions: i32) {
        self.apply_leader(partitions, 1, 0);
    }

    /// Applies metadata in which a broker leads so many partitions.
    pub fn apply_leader(&mut self, partitions: i32, leader: i32, leader_epoch: i32) {
        let records = (0..partitions).map(|index| partition_record(index, leader, leader_epoch));
        let topic = (partitions > 0).then(topic_record);
        self.apply_metadata(topic.into_iter().chain(records));
    }

    /// Applies metadata that consist of these records.
    pub fn apply_metadata(&mut self, records: impl IntoIterator<Item = MetadataRecord>) {
        self.apply_records(&MetadataImage::default(), records);
    }

    /// Changes settings of the topic without validating them, as a controller of Apache Kafka may.
    pub fn configure_topic(&mut self, settings: &[(&str, &str)]) {
        let records = settings.iter().map(|&(name, value)| {
            let (name, value) = (name.into(), Some(value.into()));
            record::Config { resource_type: 2, resource_name: "orders".into(), name, value }.into()
        });
        self.apply_records(&Arc::clone(&self.image), records);
    }

    /// Changes a dynamic setting of all brokers.
    pub fn configure_brokers(&mut self, name: &'static str, value: Option<&'static str>) {
        let (name, value) = (name.into(), value.map(Into::into));
        let record = record::Config { resource_type: 4, resource_name: "".into(), name, value };
        self.apply_records(&Arc::clone(&self.image), [record.into()]);
    }

    fn apply_records(
        &mut self,
        base: &MetadataImage,
        records: impl IntoIterator<Item = MetadataRecord>,
    ) {
        let mut builder = ImageBuilder::new(base);
        for record in records {
            builder.apply(record).unwrap();
        }
        let image = builder.finish(Provenance { offset: 0, epoch: 1, timestamp_ms: 0 }).image;
        let update = MetadataUpdate::between(&self.image, Arc::clone(&image));
        self.image = image;
        self.call(0, 0, ApplyMetadata(update));
    }

    pub fn clock(at: u64) -> Clock {
        Clock { monotonic: Nanos(at), wall_ms: 1_000 }
    }

    pub fn event(&mut self, at: u64, event: Event) {
        self.shard.on_event(Self::clock(at), event, &mut self.effects);
        self.execute_effects(at);
    }

    pub fn call(&mut self, at: u64, number: u64, call: impl TypedCall<Call>) {
        let caller = Caller { shard: 0, token: Token(number) };
        self.event(at, Event::Call(caller, call.into_call()));
    }

    /// Appends one batch for each partition and size in bytes.
    pub fn append(&mut self, at: u64, number: u64, batches: &[(i32, usize)]) {
        let item = |&(index, bytes): &(i32, usize)| AppendItem {
            partition: partition(index),
            records: batch(bytes),
        };
        let items = batches.iter().map(item).collect();
        self.call(
            at,
            number,
            Append {
                items,
                acks: Acks::All,
                timeout_ms: 30_000,
                origin: AppendOrigin::Client { zstd_allowed: true },
            },
        );
    }

    /// The base offsets with which an append was acknowledged, or none if it has no reply yet.
    pub fn base_offsets(&self, number: u64) -> Option<Vec<Result<i64, AppendError>>> {
        match self.replies.get(&number)? {
            Reply::Append(AppendReply { results, .. }) => {
                let offset = |result: &Result<Appended, _>| match result {
                    Ok(appended) => Ok(appended.base_offset),
                    Err(error) => Err(AppendError::clone(error)),
                };
                Some(results.iter().map(offset).collect())
            }
            other => panic!("{other:?}"),
        }
    }

    pub fn end_iteration(&mut self, at: u64) {
        self.shard.end_iteration(Self::clock(at), &mut self.effects);
        self.execute_effects(at);
    }

    /// A partition of an empty log has opened.
    pub fn open(&mut self, at: u64, index: i32) {
        let log = Box::new(empty_log(0));
        self.event(at, Event::Opened { partition: partition(index), result: Ok(log) });
    }

    /// A partition could not be opened.
    pub fn fail_to_open(&mut self, at: u64, index: i32) {
        let result = Err(io_error());
        self.event(at, Event::Opened { partition: partition(index), result });
    }

    /// WAL files are created at once; writes wait for the test.
    fn execute_effects(&mut self, at: u64) {
        self.publisher
            .publish(&mut self.shard, &mut |_, notice| self.subscriptions.receive(notice));
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                Effect::Reply(reply, result) => {
                    let earlier = self.replies.insert(reply.token.0, result);
                    assert!(earlier.is_none() || reply.token.0 == 0, "one reply to each call");
                }
                Effect::Run(write @ (Job::Commit(_) | Job::Flush { .. })) => {
                    self.pending_writes.push(write)
                }
                Effect::Run(read @ (Job::Read { .. } | Job::ReadCoordinatorLog { .. })) => {
                    self.pending_reads.push(read)
                }
                Effect::Run(Job::Convert(conversion)) => self.pending_conversions.push(*conversion),
                Effect::Run(Job::Compact(cleaning)) => self.pending_cleanings.push(*cleaning),
                Effect::Run(Job::WriteCheckpoint { file, .. }) => {
                    self.checkpoints.push(file);
                    if file == CheckpointFile::LogStarts && !self.holds_log_starts {
                        self.event(at, Event::CheckpointWritten(file));
                    }
                }
                Effect::LogDirOffline(_) => self.is_offline = true,
                Effect::Run(Job::CreateWalFile(file)) => {
                    self.event(at, Event::WalFile { file, result: Ok(()) });
                }
                _ => {}
            }
        }
    }

    /// The oldest write succeeds, and the shard hears of it in an iteration that begins at `at`.
    pub fn complete_oldest_write(&mut self, at: u64) {
        let event = match self.pending_writes.remove(0) {
            Job::Commit(_) => Event::Committed(Ok(())),
            Job::Flush { partition, writes, .. } => {
                let written = writes.iter().map(WrittenSegment::from).collect();
                Event::SegmentsWritten { partition, written, result: Ok(()) }
            }
            other => panic!("{other:?}"),
        };
        self.event(at, event);
    }

    /// Ends iterations and completes writes until nothing is left to write.
    pub fn commit_all(&mut self, at: u64) {
        self.end_iteration(at);
        while !self.pending_writes.is_empty() {
            self.complete_oldest_write(at);
            self.end_iteration(at);
        }
    }
}

pub fn io_error() -> StorageError {
    StorageError {
        action: "open",
        path: "/d/orders-0".to_owned(),
        reason: "input/output error".to_owned(),
        is_full: false,
        is_corruption: false,
        is_read_error: false,
    }
}

/// A log whose active segment is empty and begins at `next_offset`.
pub fn empty_log(next_offset: Offset) -> RecoveredLog {
    let log = RecoveredLog::empty(next_offset, &TopicConfig::default());
    RecoveredLog { log_start_offset: 0, ..log }
}

pub fn topic_record() -> MetadataRecord {
    record::Topic { name: "orders".into(), topic_id: TOPIC }.into()
}

pub fn partition_record(partition_id: i32, leader: i32, leader_epoch: i32) -> MetadataRecord {
    // The shard belongs to broker 1, which keeps its replica when another broker leads.
    let replicas: Vec<_> = BTreeSet::from([1, leader]).into_iter().collect();
    record::Partition {
        partition_id,
        topic_id: TOPIC,
        directories: vec![Uuid(9); replicas.len()],
        replicas,
        isr: vec![leader],
        leader,
        leader_epoch,
        ..record::Partition::default()
    }
    .into()
}
