//! A leader and a follower on machines of their own, which crash at any time and take turns at leading. In the end both have the same
//! log, byte by byte.

mod expired;
mod quarantine;
mod repair;
mod tiered;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::typed_call::TypedCall;
use millrace_coordinators::coordinator::budget::ProducerBudget;
use millrace_coordinators::group::GroupConfig;
use millrace_coordinators::share::coordinator::ShareCoordinatorConfig;
use millrace_coordinators::transaction::TransactionConfig;
use millrace_engine::boot::BrokerSignals;
use millrace_engine::driver::Driver;
use millrace_engine::shard::call::{
    Acks, AllowWalGrowth, Append, AppendItem, AppendOrigin, ApplyMetadata, AwaitFollowed,
    AwaitRecovery, Call, EpochEnd, Fetched, GetReplicaPositions, Isolation, ReadError,
    ReplicaPosition, Replicate, ReplicateItem, ReplicationError,
};
use millrace_engine::shard::event::CheckpointFile;
use millrace_engine::shard::inventory::ListPartitions;
use millrace_engine::shard::scrub::ScrubSettings;
use millrace_engine::shard::{RecoveredState, Shard, ShardSettings};
use millrace_engine::storage::write::checkpoint_files::read_offsets;
use millrace_engine::storage::write::wal_file::{list_wal_files, read_wal_file};
use millrace_engine::storage::{Storage, StorageSettings};
use millrace_engine::wal::replay;
use millrace_formats::record::batch::{BatchHeader, stamp_leader};
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::types::{NodeId, Offset, TopicPartition, Uuid};
use millrace_io::Env;
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};
use millrace_metadata::MetadataImage;
use millrace_metadata::broker_config::FixedBrokerConfig;
use millrace_metadata::delta::MetadataUpdate;
use millrace_metadata::image::Provenance;
use millrace_metadata::image_builder::ImageBuilder;
use millrace_metadata::record;
use millrace_metadata::topic_config::TopicConfig;

use crate::broker::disk::read_file;
use crate::broker::harness::{SimClient, crash, read_call};

const DIR: &str = "/d";
const PARTITION: TopicPartition = TopicPartition { topic_id: Uuid(0x1234_5678), partition: 0 };
const SEGMENT_BYTES: i32 = 20_000;

/// A broker with one shard.
struct Node {
    id: NodeId,
    sim: Sim,
    client: SimClient,
    image: Arc<MetadataImage>,
}

/// Who leads the partition.
#[derive(Debug, Clone, Copy)]
struct Leadership {
    leader: NodeId,
    epoch: i32,
}

fn image(leadership: Leadership) -> Arc<MetadataImage> {
    image_in_sync(leadership, &[leadership.leader])
}

fn image_in_sync(
    Leadership { leader, epoch }: Leadership,
    in_sync: &[NodeId],
) -> Arc<MetadataImage> {
    let mut builder = ImageBuilder::new(&MetadataImage::default());
    let topic = record::Topic { name: "orders".into(), topic_id: PARTITION.topic_id };
    builder.apply(topic.into()).unwrap();
    let partition = record::Partition {
        partition_id: PARTITION.partition,
        topic_id: PARTITION.topic_id,
        replicas: vec![1, 2],
        isr: in_sync.to_vec(),
        leader,
        leader_epoch: epoch,
        partition_epoch: epoch,
        clean_since_epoch: 0,
        directories: vec![Uuid(9), Uuid(10)],
        ..record::Partition::default()
    };
    builder.apply(partition.into()).unwrap();
    builder.finish(Provenance { offset: i64::from(epoch), epoch: 1, timestamp_ms: 0 }).image
}

async fn recovered_state(env: &Env) -> RecoveredState {
    let dir = Path::new(DIR);
    env.create_dir(dir).await.unwrap();
    let (mut contents, mut next_wal_file) = (Vec::new(), 0);
    for (_, file, path) in list_wal_files(env, dir).await.unwrap() {
        contents.extend(replay::parse_file(&read_wal_file(env, &path).await.unwrap()).ok());
        next_wal_file = next_wal_file.max(file + 1);
    }
    let (redo, highest) = replay::merge_files(contents);
    let offsets = async |file| read_offsets(env, dir, file).await.unwrap().unwrap_or_default();
    RecoveredState {
        redo,
        log_starts: offsets(CheckpointFile::LogStarts).await,
        next_wal_sequence: highest + 1,
        next_wal_file,
        has_old_wal: next_wal_file > 0,
        recovery_points: Arc::new(offsets(CheckpointFile::RecoveryPoints).await),
        high_watermarks: Arc::new(offsets(CheckpointFile::HighWatermarks).await),
        ..RecoveredState::default()
    }
}

async fn start_shard(env: Env, node_id: NodeId) -> SimClient {
    let recovered = recovered_state(&env).await;
    // Replicas apply retention at different times.
    let config = TopicConfig {
        segment_bytes: SEGMENT_BYTES,
        retention_ms: -1,
        has_store: true,
        tiering_roll_ms: 600_000,
        ..TopicConfig::default()
    };
    let settings = ShardSettings {
        shard: 0,
        shards: 1,
        node_id,
        log_dir: Arc::from(Path::new(DIR)),
        fsync: true,
        commit_strategy: None,
        shares_wal: None,
        recycle_ms: 600_000,
        validate_records: true,
        memory_bytes: 4 << 20,
        wal_files_max: 4,
        broker_config: Arc::new(FixedBrokerConfig::new(config)),
        group: GroupConfig::default(),
        transaction: TransactionConfig::default(),
        producer_budget: ProducerBudget::default(),
        share: ShareCoordinatorConfig::default(),
        producer_expiration_check_ms: 600_000,
        retention_check_ms: 300_000,
        checkpoint_interval_ms: 500,
        high_watermark_checkpoint_ms: 50,
        replica_lag_ms_max: 30_000,
        scrub: ScrubSettings { interval_ms: 0, bytes_per_second: 1 << 20 },
    };
    let storage = StorageSettings {
        cache_bytes: 4 << 20,
        read_cache_bytes: 0,
        shard: 0,
        log_dir: Arc::from(Path::new(DIR)),
        wal_dir: None,
        fsync: true,
        was_clean: false,
        may_have_holes: false,
        recovery_points: Arc::clone(&recovered.recovery_points),
    };
    let signals = BrokerSignals::new(vec![env.waker()]);
    let client = SimClient::new(env.clone(), 0, vec![None], signals);
    let shard = Shard::new(settings, Arc::clone(env.pool()), recovered);
    let storage = Storage::new(env.clone(), storage);
    let driver = Driver::new(shard, client.clone(), storage, Vec::new());
    env.spawn(async move {
        driver.run(None).await;
    });
    client
}

impl Node {
    fn start(id: NodeId, sim: Sim, leadership: Leadership) -> Self {
        Self::start_with(id, sim, image(leadership))
    }

    fn start_with(id: NodeId, sim: Sim, image: Arc<MetadataImage>) -> Self {
        let (env, update) = (sim.env(0), MetadataUpdate::initial(Arc::clone(&image)));
        let start = async move {
            let old = list_wal_files(&env, Path::new(DIR)).await.unwrap_or_default();
            let client = start_shard(env.clone(), id).await;
            client.call(0, ApplyMetadata(update)).await;
            assert!(client.call(0, AwaitRecovery).await.is_complete);
            for (_, _, path) in old {
                env.remove_file(&path).await.unwrap();
            }
            client.call(0, AllowWalGrowth).await;
            client
        };
        let client = sim.run(start).unwrap();
        Self { id, sim, client, image }
    }

    /// Ends the process or the machine, and starts it again.
    fn crash(self, cuts_power: bool, leadership: Leadership) -> Self {
        let Self { id, sim, client, .. } = self;
        drop(client);
        crash(&sim, cuts_power);
        Self::start(id, sim, leadership)
    }

    fn apply(&mut self, leadership: Leadership) {
        self.apply_image(image(leadership));
    }

    fn apply_image(&mut self, image: Arc<MetadataImage>) {
        let update = MetadataUpdate::between(&self.image, Arc::clone(&image));
        self.image = image;
        self.call(ApplyMetadata(update));
    }

    fn call<C: TypedCall<Call> + 'static>(&self, call: C) -> C::Reply
    where
        C::Reply: 'static,
    {
        let client = self.client.clone();
        self.sim.run(async move { client.call(0, call).await }).unwrap()
    }

    /// Appends a batch without waiting for the result.
    fn append(&self, records: Bytes) {
        drop(self.client.call(0, append(records)));
    }

    /// Waits until all appends are durable.
    fn settle(&self) {
        assert!(self.call(append(batch(&self.sim, 1, 1))).results.iter().all(Result::is_ok));
    }

    fn position(&self) -> ReplicaPosition {
        self.call(GetReplicaPositions(vec![PARTITION])).remove(0).unwrap()
    }

    fn fetch(&self, position: ReplicaPosition, bytes_max: usize) -> Fetched {
        let mut read = read_call(PARTITION, position.offset, bytes_max, Isolation::Uncommitted);
        read.items[0].leader_epoch = position.leader_epoch;
        read.items[0].last_fetched_epoch = position.last_epoch;
        match self.call(read).pop().unwrap() {
            Ok(part) if let Some(end) = part.diverging => Fetched::Diverging(end),
            Ok(part) => Fetched::Records {
                offset: position.offset,
                records: part.records.concat().into(),
                high_watermark: part.high_watermark,
                log_start_offset: part.log_start_offset,
            },
            Err(ReadError::OutOfRange { log_start_offset, log_end_offset }) => {
                Fetched::OutOfRange { log_start_offset, log_end_offset }
            }
            Err(ReadError::Opening) => {
                self.sim.run_steps(100);
                self.fetch(position, bytes_max)
            }
            Err(error) => panic!("offset {}: {error}", position.offset),
        }
    }

    fn replicate(&self, epoch: i32, fetched: Fetched) -> Result<ReplicaPosition, ReplicationError> {
        self.call(replicate(epoch, fetched)).remove(0)
    }

    /// Fetches from the leader until there is nothing left.
    fn catch_up(&self, leader: &Self, bytes_max: usize) {
        let mut position = self.position();
        loop {
            let fetched = leader.fetch(position, bytes_max);
            if matches!(&fetched, Fetched::Records { records, .. } if records.is_empty()) {
                return;
            }
            position = self.replicate(position.leader_epoch, fetched).unwrap();
        }
    }

    /// All batches of the log, which this node leads.
    fn read_all(&self) -> Vec<u8> {
        let mut log = Vec::new();
        let mut position =
            ReplicaPosition { leader_epoch: -1, offset: 0, last_epoch: -1, log_start_offset: 0 };
        loop {
            match self.fetch(position, 1 << 20) {
                Fetched::Records { records, .. } if records.is_empty() => return log,
                Fetched::Records { records, .. } => {
                    for batch in batches(&records) {
                        position.offset = BatchHeader::parse(batch).unwrap().next_offset();
                    }
                    log.extend_from_slice(&records);
                }
                Fetched::OutOfRange { log_start_offset, .. } => position.offset = log_start_offset,
                other => unreachable!("{other:?}"),
            }
        }
    }
}

fn append(records: Bytes) -> Append {
    let items = vec![AppendItem { partition: PARTITION, records }];
    Append {
        items: items.into(),
        acks: Acks::Leader,
        timeout_ms: 30_000,
        origin: AppendOrigin::Client { zstd_allowed: true },
    }
}

fn replicate(leader_epoch: i32, fetched: Fetched) -> Replicate {
    Replicate { items: vec![ReplicateItem { partition: PARTITION, leader_epoch, fetched }] }
}

fn batches(mut records: &[u8]) -> Vec<&[u8]> {
    let mut batches = Vec::new();
    while let Ok(header) = BatchHeader::parse(records) {
        let (batch, rest) = records.split_at(header.size_bytes());
        batches.push(batch);
        records = rest;
    }
    batches
}

/// Base offset, leader epoch and size of each batch.
fn summary(records: &[u8]) -> Vec<(Offset, i32, usize)> {
    let summary = |batch: &[u8]| {
        let header = BatchHeader::parse(batch).unwrap();
        (header.base_offset, header.partition_leader_epoch, batch.len())
    };
    batches(records).into_iter().map(summary).collect()
}

fn batch(sim: &Sim, records: u64, bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for _ in 0..records {
        let value = sim.env(0).random().to_be_bytes().repeat(bytes / 8 + 1);
        builder.push(1_000, None, Some(&value), &[]).unwrap();
    }
    builder.finish()
}

/// A batch as a leader stores it.
fn stored_batch(sim: &Sim, offset: Offset, epoch: i32) -> Bytes {
    let batch = batch(sim, 2, 100);
    let (head, body) = batch.split_first_chunk::<HEADER_BYTES>().unwrap();
    let mut head = *head;
    stamp_leader(&mut head, offset, epoch);
    [&head[..], body].concat().into()
}

fn records(offset: Offset, records: Bytes, log_start_offset: Offset) -> Fetched {
    Fetched::Records { offset, records, high_watermark: offset, log_start_offset }
}

/// The other one of two nodes.
fn other(node: usize) -> usize {
    1 - node
}

fn run_random_changes(seed: u64) {
    let mut leadership = Leadership { leader: 1, epoch: 0 };
    let mut nodes = [1, 2].map(|id| {
        Some(Node::start(id, Sim::new(seed * 2 + u64::try_from(id).unwrap()), leadership))
    });
    let random = Sim::new(seed).env(0);
    let below = |bound| random.random() % bound;
    for _ in 0..60 {
        let leading = usize::try_from(leadership.leader - 1).unwrap();
        let [leader, follower] = [leading, other(leading)].map(|at| nodes[at].as_ref().unwrap());
        match below(12) {
            0..5 => {
                for _ in 0..=below(10) {
                    leader.append(batch(&leader.sim, 1 + below(3), below(3_000) as usize));
                }
                leader.sim.run_steps(below(300));
            }
            5..8 => {
                let position = follower.position();
                let fetched = leader.fetch(position, 1 + below(20_000) as usize);
                // The result may come after the next change.
                drop(follower.client.call(0, replicate(position.leader_epoch, fetched)));
                follower.sim.run_steps(below(300));
            }
            8 => follower.catch_up(leader, 1 + below(20_000) as usize),
            change => {
                // Any replica can become the leader, also one that lacks records.
                leadership.epoch += 1;
                leadership.leader = 1 + below(2) as i32;
                for node in &mut nodes {
                    let crashes = change == 9 || (change == 10 && below(2) == 0);
                    let mut running = node.take().unwrap();
                    if crashes {
                        running = running.crash(below(2) == 0, leadership);
                    } else {
                        running.apply(leadership);
                    }
                    *node = Some(running);
                }
            }
        }
    }
    let leading = usize::try_from(leadership.leader - 1).unwrap();
    let [leader, follower] = [leading, other(leading)].map(|at| nodes[at].take().unwrap());
    leader.settle();
    follower.catch_up(&leader, 10_000);
    let expected = leader.read_all();
    leadership.epoch += 1;
    leadership.leader = follower.id;
    let follower = follower.crash(true, leadership);
    let copy = follower.read_all();
    assert!(
        copy == expected,
        "seed {seed}: {:?} differs from {:?}",
        summary(&copy),
        summary(&expected)
    );
}

#[test]
fn replicas_are_identical_after_crashes_and_changes_of_the_leader() {
    for seed in 0..10 {
        run_random_changes(seed);
    }
}

/// A node that follows node 2 in epoch 5.
fn follower() -> Node {
    Node::start(1, Sim::new(7), Leadership { leader: 2, epoch: 5 })
}

#[test]
fn leader_epochs_are_written_when_a_full_disk_has_space_again() {
    let mut node = follower();
    for _ in 0..3 {
        let name = "leader-epoch-checkpoint".to_owned();
        node.sim.add_fault(FaultRule::Next(OpKind::Open, name, Fault::NoSpace));
    }
    node.apply(Leadership { leader: 1, epoch: 6 });
    node.sim.run_until(node.sim.now().plus_ms(10_000));
    assert_eq!(node.sim.triggered_faults().len(), 3);
    let text = read_file(&node.sim, Path::new(DIR).join("orders-0/leader-epoch-checkpoint"));
    assert_eq!(text, b"0\n1\n6 0\n");
}

#[test]
fn gaps_of_a_compacted_log_are_kept() {
    let node = follower();
    let mut log = Vec::new();
    // The last gap is larger than the offsets that one segment can have.
    for (expected, offset) in [(0, 3), (5, 5), (7, 100), (102, 5_000_000_000)] {
        let batch = stored_batch(&node.sim, offset, 4);
        log.extend_from_slice(&batch);
        let position = node.replicate(5, records(expected, batch, 0)).unwrap();
        assert_eq!((position.offset, position.last_epoch), (offset + 2, 4));
    }
    let node = node.crash(true, Leadership { leader: 1, epoch: 6 });
    let copy = node.read_all();
    assert!(copy == log, "{:?}", summary(&copy));
}

#[test]
fn a_log_restarts_where_the_leaders_log_begins() {
    let node = follower();
    node.replicate(5, records(0, stored_batch(&node.sim, 0, 4), 0)).unwrap();
    let range = Fetched::OutOfRange { log_start_offset: 1_001, log_end_offset: 2_000 };
    let position = node.replicate(5, range).unwrap();
    assert_eq!(
        (position.offset, position.last_epoch, position.log_start_offset),
        (1_001, -1, 1_001)
    );
    // The leader's first batch begins before its log start offset.
    let batch = stored_batch(&node.sim, 1_000, 5);
    let position = node.replicate(5, records(1_001, batch.clone(), 1_001)).unwrap();
    assert_eq!((position.offset, position.last_epoch), (1_002, 5));
    let node = node.crash(true, Leadership { leader: 1, epoch: 6 });
    assert!(node.read_all() == batch);
}

#[test]
fn invalid_fetches_do_not_change_the_log() {
    let node = follower();
    let first = stored_batch(&node.sim, 0, 4);
    node.replicate(5, records(0, first.clone(), 0)).unwrap();
    let next = stored_batch(&node.sim, 2, 5);
    let old = node.replicate(4, records(2, next.clone(), 0));
    assert_eq!(old, Err(ReplicationError::EpochChanged { fetched: 4, current: 5 }));
    // The leader has changed since the fetch, and truncated its log.
    let newer = stored_batch(&node.sim, 2, 6);
    assert_eq!(node.replicate(5, records(2, newer, 0)).unwrap().offset, 2);
    let mut corrupt = next.to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    let corrupt = node.replicate(5, records(2, corrupt.into(), 0));
    assert!(matches!(corrupt, Err(ReplicationError::Corrupt { offset: 2, .. })), "{corrupt:?}");
    let elsewhere = node.replicate(5, records(9, stored_batch(&node.sim, 9, 5), 0));
    assert_eq!(elsewhere.unwrap().offset, 2, "the log has changed since the fetch");
    let partial = [&next[..], &next[..50]].concat();
    assert_eq!(node.replicate(5, records(2, partial.into(), 0)).unwrap().offset, 4);
    let node = node.crash(false, Leadership { leader: 1, epoch: 6 });
    assert!(node.read_all() == [&first[..], &next[..]].concat());
}

#[test]
fn a_diverging_log_is_truncated_to_the_last_common_record() {
    let node = follower();
    for (offset, epoch) in [(0, 1), (2, 1), (4, 3), (6, 3)] {
        node.replicate(5, records(offset, stored_batch(&node.sim, offset, epoch), 0)).unwrap();
    }
    // The leader has no records of epoch 3, and its epoch 2 is unknown here.
    let end = EpochEnd { epoch: 2, end_offset: 9 };
    let position = node.replicate(5, Fetched::Diverging(end)).unwrap();
    assert_eq!((position.offset, position.last_epoch), (4, 1));
    let end = EpochEnd { epoch: 1, end_offset: 2 };
    let position = node.replicate(5, Fetched::Diverging(end)).unwrap();
    assert_eq!((position.offset, position.last_epoch), (2, 1));
}

#[test]
fn high_watermarks_survive_a_crash() {
    let mut node = follower();
    // High watermarks are only saved if a caller has waited for leaders, as in a cluster.
    node.call(AwaitFollowed);
    let [first, second] = [0, 2].map(|offset| stored_batch(&node.sim, offset, 5));
    node.replicate(5, records(0, first, 0)).unwrap();
    node.replicate(5, records(2, second, 0)).unwrap();
    let high_watermark = |node: &Node| {
        let log = node.call(ListPartitions { after: None }).items.remove(0).log.unwrap();
        log.high_watermark
    };
    assert_eq!(high_watermark(&node), 2);
    node.sim.run_until(node.sim.now().plus_ms(200));
    node = node.crash(true, Leadership { leader: 2, epoch: 5 });
    assert_eq!((high_watermark(&node), node.position().offset), (2, 4));
}

#[test]
fn new_leaders_are_reported_with_the_position_to_fetch_from() {
    let mut node = follower();
    let followed = node.call(AwaitFollowed).remove(0);
    assert_eq!(followed.partition, PARTITION);
    assert_eq!(followed.leader, Some((2, node.position())));
    node.apply(Leadership { leader: 1, epoch: 6 });
    assert_eq!(node.call(AwaitFollowed).remove(0).leader, None);
    node.apply(Leadership { leader: 2, epoch: 7 });
    let (leader, position) = node.call(AwaitFollowed).remove(0).leader.unwrap();
    assert_eq!((leader, position.leader_epoch), (2, 7));
}

/// A single node, or the last in-sync replica, continues with what its disk can read.
#[test]
fn a_disk_that_cannot_read_is_taken_offline_if_others_have_its_partitions() {
    let leadership = Leadership { leader: 1, epoch: 0 };
    for (in_sync, is_replaceable) in [(&[1][..], false), (&[1, 2], true)] {
        let node = Node::start(1, Sim::new(30), leadership);
        for _ in 0..20 {
            node.append(batch(&node.sim, 1, 5_000));
        }
        node.settle();
        // What was in memory has to be read from disk now.
        let mut node = node.crash(false, leadership);
        node.apply_image(image_in_sync(Leadership { epoch: 1, ..leadership }, in_sync));
        node.sim.add_fault(FaultRule::Next(OpKind::Read, ".log".to_owned(), Fault::Io));
        let read = || {
            let read = read_call(PARTITION, 0, 1, Isolation::LogEnd);
            node.call(read).pop().unwrap().map(|part| part.bytes > 0)
        };
        assert_eq!(read(), Err(ReadError::Storage));
        assert_eq!(read(), Ok(true));
        assert_eq!(node.client.signals().disks.has_failed(0), is_replaceable);
        let appended = node.call(append(batch(&node.sim, 1, 1))).results.pop().unwrap();
        assert_eq!(appended.is_err(), is_replaceable, "{appended:?}");
    }
}
