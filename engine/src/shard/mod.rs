//! A shard: the partitions of one core, the write-ahead log that makes their appends durable, and the coordinators
//! of these partitions.
//!
//! The shard is a synchronous state machine without I/O. [`Shard::on_event`] processes an event and adds effects
//! for the driver to execute. An iteration of the driver's event loop passes several events and then calls
//! [`Shard::end_iteration`], which puts everything that was appended into one commit. Only one commit to the
//! write-ahead log runs at a time; later appends wait for the next one.
//!
//! The state is divided among owners, which are grouped in folders. Their fields are private to the folder, so other code uses methods.

pub mod call;
pub mod commit;
pub mod coordinators;
pub mod event;
mod fetch;
pub mod handover;
mod invariants;
pub mod inventory;
mod maintenance;
mod nested_calls;
mod partitions;
pub mod pending;
pub mod replication;
pub mod stats;
pub mod tiering;
mod timers;

// Other modules need not know the folders.
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use call::{Acks, Call, Caller};
use checkpoint::Checkpointing;
use cleaner::LogCleaner;
use commit::CommitPipeline;
pub use commit::CommitStrategy;
pub use commit::shared_wal::CommitMessage;
use commit::verification::VERIFICATIONS;
pub use commit::{append, conversion, stages, write_path};
use controller_host::ControllerHost;
use coordinators::Coordinators;
pub use coordinators::{controller_host, metadata_follower};
use event::{CheckpointFile, Effect, Event, StorageError};
pub use fetch::{log_state, query, read};
use follower_fetches::FollowerFetches;
use handover::Departures;
use housekeeping::Housekeeping;
use in_sync::InSyncChanges;
use log_dir_moves::LogDirMoves;
use log_state::LogChanges;
pub(crate) use maintenance::background::BackgroundWork;
pub use maintenance::{checkpoint, cleaner, housekeeping, log_dir_moves, scrub};
use memory_budget::PartitionMemory;
use metadata_follower::MetadataFollower;
use millrace_coordinators::coordinator::LoadId;
use millrace_coordinators::coordinator::budget::ProducerBudget;
use millrace_coordinators::group::GroupConfig;
use millrace_coordinators::share::coordinator::{ShareCoordinator, ShareCoordinatorConfig};
use millrace_coordinators::transaction::{TransactionConfig, TransactionCoordinator};
use millrace_formats::types::{Nanos, NodeId, ShardId, TopicPartition, Uuid};
use millrace_io::memory::Pool;
use millrace_metadata::MetadataImage;
use millrace_metadata::broker_config::{BrokerOverrides, DynamicBrokerConfig, DynamicSettings};
use millrace_metadata::placement::LogDirs;
use millrace_metadata::publisher::MetadataPublisher;
use millrace_metadata::shard_assignments::ShardAssignments;
use opening::QueuedItem;
use partitions::full_disk::FullDisk;
use partitions::log_starts::LogStarts;
use partitions::removal::DirectoryRemovals;
use partitions::table::PartitionTable;
use partitions::unserved::UnservedPartitions;
pub use partitions::{memory_budget, opening, reconcile, recovery, truncation};
use pending::{CallItem, PendingQueries, PendingReads};
use query::{DELETE_RECORDS, EPOCH_ENDS, OFFSETS, PRODUCERS, SIZES};
use record_deletions::RecordDeletions;
use recovery::Recovery;
use replication::{REPLICA_POSITIONS, REPLICATE, Replication};
pub use replication::{follower_fetches, in_sync, leadership, record_deletions, timeline};
use scrub::{ScrubSettings, Scrubbing};
use stages::Stages;
use tiering::{PendingRaises, TieredLogs};
use truncation::Truncations;

use self::replication::mirroring::MIRROR_STEPS;
use crate::log::found_files::FoundFiles;
use crate::log::offset_checkpoint::LogOffsets;
use crate::partition::Partition;
use crate::partition::append::Clock;
use crate::partition::segment_checkpoint::SegmentCheckpoint;
use crate::wal::allocator::{Wal, WalFileId};
use crate::wal::replay::RedoByPartition;

/// The configuration of a shard.
#[derive(Debug, Clone)]
pub struct ShardSettings {
    /// Index of this shard.
    pub shard: ShardId,
    /// Number of shards.
    pub shards: ShardId,
    /// `node.id`.
    pub node_id: NodeId,
    /// The log directory of this shard.
    pub log_dir: Arc<Path>,
    /// Whether to flush before an append is acknowledged (`millrace.durability`).
    pub fsync: bool,
    /// The strategy that `millrace.commit.strategy` pins. With `None`, a shard measures which one is the fastest.
    pub commit_strategy: Option<CommitStrategy>,
    /// Whether the shards of a log directory share a write-ahead log (`millrace.wal.sharing`). With `None`, that depends on the load.
    pub shares_wal: Option<bool>,
    /// `millrace.segment.recycle.ms`.
    pub recycle_ms: u64,
    /// Whether the records of compressed batches are validated (`millrace.validate.records`).
    pub validate_records: bool,
    /// Memory for records at the ends of partitions. Bytes.
    pub memory_bytes: usize,
    /// Maximum number of WAL files.
    pub wal_files_max: usize,
    /// The settings that can change while the broker runs.
    pub broker_config: Arc<dyn DynamicBrokerConfig>,
    /// Settings of group coordinators.
    pub group: GroupConfig,
    /// Settings of transaction coordinators.
    pub transaction: TransactionConfig,
    /// The memory for producers and transactions.
    pub producer_budget: ProducerBudget,
    /// Settings of share coordinators.
    pub share: ShareCoordinatorConfig,
    /// `producer.id.expiration.check.interval.ms`.
    pub producer_expiration_check_ms: u64,
    /// `log.retention.check.interval.ms`.
    pub retention_check_ms: u64,
    /// `log.flush.offset.checkpoint.interval.ms`.
    pub checkpoint_interval_ms: u64,
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub high_watermark_checkpoint_ms: u64,
    /// `replica.lag.time.max.ms`.
    pub replica_lag_ms_max: u64,
    /// When and how fast sealed segments are scrubbed.
    pub scrub: ScrubSettings,
}

/// The origin of an append that waits for durability.
#[derive(Debug)]
pub enum PendingAppend {
    /// A batch of a client.
    Produce {
        /// The place of its result.
        place: CallItem,
        /// Which replicas it waits for.
        acks: Acks,
        /// How long it waits for followers.
        deadline: Nanos,
        /// The result if it is acknowledged.
        appended: call::Appended,
    },
    /// The oldest pending append of the coordinator of this load.
    Coordinator(LoadId),
    /// The oldest pending append of the controller.
    Controller,
    /// Batches from a leader. The place of their result.
    Replication(CallItem),
    /// Records that a mirror has copied.
    Mirror(CallItem),
}

/// The state of a partition on this shard.
#[derive(Debug)]
pub enum PartitionState {
    /// It is being created or recovered. Items of calls wait here, in order of arrival.
    Opening(Vec<QueuedItem>),
    /// It accepts appends and reads.
    Open(Box<Partition<PendingAppend>>),
    /// It could not be opened, or its records are missing.
    Failed,
    /// Its log directory has failed or is missing.
    Offline,
}

/// The state machine of one shard.
#[derive(Debug)]
pub struct Shard {
    settings: ShardSettings,
    dynamic_settings: DynamicSettings,
    pool: Arc<Pool>,
    partitions: PartitionTable<PartitionState>,
    replication: Replication,
    commits: CommitPipeline,
    stages: Stages,
    reads: PendingReads,
    queries: PendingQueries,
    log_changes: LogChanges,
    image: Arc<MetadataImage>,
    log_dirs: LogDirs,
    recovery: Recovery,
    unserved: UnservedPartitions,
    truncations: Truncations,
    moves: LogDirMoves,
    departures: Departures,
    /// In the whole broker, and at least one.
    active_shards: usize,
    log_starts: LogStarts,
    raises: PendingRaises,
    coordinators: Coordinators,
    /// Only on shard 0 of a single node.
    controller: Option<ControllerHost>,
    /// Only on shard 0 of a broker in a cluster.
    metadata_follower: Option<MetadataFollower>,
    /// Only shard 0 publishes.
    metadata_publisher: MetadataPublisher,
    /// Only shard 0 assigns.
    shard_assignments: ShardAssignments,
    housekeeping: Housekeeping,
    full_disk: FullDisk,
    /// When the last iteration started.
    last_iteration: Nanos,
    checkpointing: Checkpointing,
    in_sync: InSyncChanges,
    timeline: timeline::Timeline,
    deletions: RecordDeletions,
    follower_fetches: FollowerFetches,
    scrubbing: Scrubbing,
    cleaner: LogCleaner,
    memory: PartitionMemory,
    is_offline: bool,
    is_closing: bool,
    is_retention_suspended: bool,
    directory_removals: DirectoryRemovals,
}

/// What shard 0 found on disk before the shards started.
#[derive(Debug, Clone, Default)]
pub struct RecoveredState {
    /// Redo records for partitions of this shard.
    pub redo: RedoByPartition,
    /// Segment checkpoints for partitions of this shard.
    pub segment_checkpoints: BTreeMap<TopicPartition, Arc<SegmentCheckpoint>>,
    /// What the start has read of their directories.
    pub found_files: BTreeMap<TopicPartition, Box<FoundFiles>>,
    /// Log start offsets from the checkpoint file.
    pub log_starts: LogOffsets,
    /// For compacted logs, the offset up to which each is clean.
    pub clean_offsets: LogOffsets,
    /// Sequence number of the next WAL file that is started.
    pub next_wal_sequence: u64,
    /// First unused number for the names of new WAL files.
    pub next_wal_file: WalFileId,
    /// Complete WAL files of this shard whose content is no longer needed.
    pub reusable_wal_files: Vec<WalFileId>,
    /// The WAL id of this run, if the write-ahead log is on another volume.
    pub wal_id: Option<Uuid>,
    /// Whether the previous run shut down cleanly.
    pub was_clean: bool,
    /// Whether it did not, and acknowledged records without flushing them.
    pub may_have_holes: bool,
    /// Whether the log directories have no files of this broker, so that only Apache Kafka can have used them.
    pub is_from_kafka: bool,
    /// Whether WAL files of the previous run are needed until recovery points replace them.
    pub has_old_wal: bool,
    /// Whether the start could not copy checkpoints to the shards that own their partitions now.
    pub lacks_hand_over: bool,
    /// Recovery points: everything before them was flushed to segments.
    pub recovery_points: Arc<LogOffsets>,
    /// In a cluster: the broker epoch with which the previous run is still registered.
    pub old_registration: Option<i64>,
    /// High watermarks of partitions with several replicas.
    pub high_watermarks: Arc<LogOffsets>,
    /// Partitions that had a log, which is gone.
    pub missing_logs: BTreeSet<TopicPartition>,
    /// All log directories of the broker.
    pub log_dirs: LogDirs,
}

impl Shard {
    /// A shard without partitions. It opens them when it receives metadata.
    #[must_use]
    pub fn new(settings: ShardSettings, pool: Arc<Pool>, recovered: RecoveredState) -> Self {
        let RecoveredState {
            redo,
            segment_checkpoints,
            found_files,
            log_starts,
            clean_offsets,
            next_wal_sequence,
            next_wal_file,
            reusable_wal_files,
            wal_id,
            was_clean,
            has_old_wal,
            lacks_hand_over,
            recovery_points,
            old_registration,
            high_watermarks,
            missing_logs,
            log_dirs,
            is_from_kafka: _,
            may_have_holes: _,
        } = recovered;
        let files_max = settings.wal_files_max;
        let mut wal = Wal::new(settings.shard, files_max, next_wal_sequence, next_wal_file);
        for file in reusable_wal_files {
            wal.add_file(file);
        }
        let commits = CommitPipeline::new(wal, wal_id, was_clean, &settings, &log_dirs);
        let dynamic_settings = settings.broker_config.settings(&BrokerOverrides::default());
        let memory = PartitionMemory::new(&settings.producer_budget);
        Self {
            active_shards: settings.shards.into(),
            settings,
            dynamic_settings,
            pool,
            partitions: PartitionTable::new(),
            replication: Replication::new(high_watermarks),
            commits,
            stages: Stages::default(),
            reads: PendingReads::default(),
            queries: PendingQueries::default(),
            log_changes: LogChanges::default(),
            image: Arc::default(),
            log_dirs,
            recovery: Recovery::new(redo, segment_checkpoints, found_files, old_registration),
            unserved: UnservedPartitions::new(missing_logs),
            truncations: Truncations::default(),
            moves: LogDirMoves::default(),
            departures: Departures::default(),
            log_starts: LogStarts::new(log_starts),
            raises: PendingRaises::default(),
            coordinators: Coordinators::default(),
            controller: None,
            metadata_follower: None,
            metadata_publisher: MetadataPublisher::default(),
            shard_assignments: ShardAssignments::default(),
            housekeeping: Housekeeping::default(),
            full_disk: FullDisk::default(),
            last_iteration: Nanos::default(),
            checkpointing: Checkpointing::new(recovery_points, has_old_wal, lacks_hand_over),
            in_sync: InSyncChanges::default(),
            timeline: timeline::Timeline::default(),
            deletions: RecordDeletions::default(),
            follower_fetches: FollowerFetches::default(),
            scrubbing: Scrubbing::default(),
            cleaner: LogCleaner::new(clean_offsets),
            memory,
            is_offline: false,
            is_closing: false,
            is_retention_suspended: false,
            directory_removals: DirectoryRemovals::default(),
        }
    }

    /// `node.id`.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.settings.node_id
    }

    /// Whether the shard is writing an entry of its write-ahead log, so that parts of other shards need not wake it.
    #[must_use]
    pub fn is_writing_wal(&self) -> bool {
        self.commits.is_writing_wal()
    }

    /// Whether recent commits had nothing but the acknowledgements of share groups.
    pub(crate) fn commits_only_share_state(&self) -> bool {
        self.commits.has_only_share_state()
    }

    /// Stops accepting appends and coordinator calls, because the broker is shutting down.
    pub fn close(&mut self) {
        self.is_closing = true;
        self.coordinators.close();
    }

    /// Processes one event.
    pub fn on_event(&mut self, now: Clock, event: Event, effects: &mut Vec<Effect>) {
        self.stages.end(&event);
        self.commits.begin_event(now.monotonic);
        let earlier_effects = effects.len();
        match event {
            Event::Call(caller, call) => self.on_call(now, caller, call, effects),
            Event::Committed(result) => self.on_committed(now, result, effects),
            Event::Told(from, message) => self.on_told(now, from, message, effects),
            Event::SegmentsWritten { partition, written, result } => {
                self.on_segments_written(now, partition, &written, result, effects);
            }
            Event::Opened { partition, result } => self.on_opened(now, partition, result, effects),
            Event::ReadDone { read, slot, result } => {
                self.on_read_done(CallItem { call: read, slot }, result, effects);
            }
            Event::Converted { partition, result } => self.on_converted(partition, result),
            Event::SearchDone { query, slot, result } => {
                self.on_search_done(CallItem { call: query, slot }, result, effects);
            }
            Event::WalFile { file, result } => self.on_wal_file(file, result, effects),
            Event::WalFileErased(erasure, result) => {
                self.on_wal_file_erased(now, &erasure, result, effects);
            }
            Event::CoordinatorLogRead { partition, result } => {
                self.on_coordinator_log_read(now, partition, result, effects);
            }
            Event::Sent { id, result } => self.on_coordinator_sent(now, id, result, effects),
            Event::CheckpointWritten(CheckpointFile::LogStarts) => {
                self.on_log_starts_saved(effects)
            }
            Event::CheckpointWritten(_) => {
                self.checkpointing.old_wal_superseded();
                self.reply_if_recovered(effects);
            }
            Event::MetadataApplied => self.on_metadata_applied(effects),
            Event::MetadataSnapshotWritten(result) => {
                self.on_metadata_snapshot(now, result, effects);
            }
            Event::SegmentsReplaced { partition, segment } => {
                self.commits.note_deletion(now.monotonic, effects);
                self.on_segments_replaced(partition, segment);
            }
            Event::Compacted { partition, result } => {
                self.on_compacted(now, partition, result, effects);
            }
            Event::DirectoryRemoved(result) => self.on_directory_removed(result, effects),
            Event::Quarantined(partition) => self.on_quarantined(partition, effects),
            Event::Scrubbed(done) => self.on_scrubbed(now, done),
            Event::Tiering(done) => TieredLogs::of(self, now, effects).on_result(done.0, done.1),
            Event::JobFailed(failure) => self.on_failure(&failure, effects),
            Event::FreeSpace(bytes) => self.follow_free_space(bytes, effects),
            Event::DiskFull { is_own } => self.on_disk_full(now, is_own, effects),
            Event::Tick => self.on_tick(now, effects),
        }
        self.commits.note_fetching(&effects[earlier_effects..]);
    }

    fn on_call(&mut self, now: Clock, caller: Caller, call: Call, effects: &mut Vec<Effect>) {
        macro_rules! query {
            ($call:ident, $kind:ident) => {
                self.on_queries(now, caller.of(&$call), $call.0, &$kind, effects)
            };
        }
        match call {
            Call::Append(call) => self.on_append(now, caller.of(&call), call, effects),
            Call::BeginVerification(call) => query!(call, VERIFICATIONS),
            Call::Read(call) => self.on_read(now, caller.of(&call), call, effects),
            Call::ListOffsets(call) => query!(call, OFFSETS),
            Call::FindEpochEnds(call) => query!(call, EPOCH_ENDS),
            Call::DeleteRecords(call) => query!(call, DELETE_RECORDS),
            Call::TruncateLog(call) => self.on_truncate_log(now, caller.of(&call), call, effects),
            Call::Replicate(call) => {
                self.commits.note_fetched(now.monotonic, &call);
                self.on_queries(now, caller.of(&call), call.items, &REPLICATE, effects);
            }
            Call::ChangeMirrored(call) => query!(call, MIRROR_STEPS),
            Call::InspectMirrored(it) => effects.push(caller.of(&it).with(self.mirrored(&it))),
            Call::AwaitFollowed(call) => self.on_await_followed(caller.of(&call)),
            Call::GetReplicaPositions(call) => query!(call, REPLICA_POSITIONS),
            Call::SummarizeLogs(it) => effects.push(caller.of(&it).with(self.summarize_logs(&it))),
            Call::MovePartition(call) => self.on_move_partition(caller.of(&call), call, effects),
            Call::ContinueMove(call) => {
                let step = self.continue_move(now, call, effects);
                effects.push(caller.of(&call).with(step));
            }
            Call::AbandonMove(call) => {
                self.abandon_move(now, call, effects);
                effects.push(caller.of(&call).with(()));
            }
            Call::ReserveShard(call) => effects.push(caller.of(&call).with(self.reserve(call))),
            Call::AnnouncePartition(call) => {
                effects.push(caller.of(&call).with(()));
                self.on_partition_announced(call);
            }
            Call::OpenMovedPartition(call) => {
                let is_opening = self.open_moved_partition(call.0, effects);
                effects.push(caller.of(&call).with(is_opening));
            }
            Call::GetPartitionSizes(call) => query!(call, SIZES),
            Call::GetProducers(call) => query!(call, PRODUCERS),
            Call::GetStats(call) => effects.push(caller.of(&call).with(Box::new(self.stats()))),
            Call::AdmitProducer(call) => effects.push(caller.of(&call).with(self.admit_producer())),
            Call::ListPartitions(it) => {
                effects.push(caller.of(&it).with(self.list_partitions(&it)))
            }
            Call::ListShareStates(call) => {
                effects.push(caller.of(&call).with(call.slice(&self.coordinators)))
            }
            Call::ListGroups(call) => effects.push(caller.of(&call).with(self.list_groups(&call))),
            Call::EstimateTimestamps(call) => {
                effects.push(caller.of(&call).with(self.estimate_timestamps(&call)));
            }
            Call::CountMarkers(call) => effects.push(caller.of(&call).with(self.markers(&call))),
            Call::Tiering(call) => TieredLogs::of(self, now, effects).on_call(caller, *call),
            Call::Group(call) => self.on_group_call(now, caller, call, effects),
            Call::Transaction(call::CallTransaction { partition: log, call }) => {
                self.call_coordinator::<TransactionCoordinator>(now, caller, log, call, effects);
            }
            Call::Share(call::CallShare { partition: log, call }) => {
                self.call_coordinator::<ShareCoordinator>(now, caller, log, call, effects);
            }
            Call::Server(call) => effects.push(Effect::Serve(caller.of(&call), call)),
            Call::Controller(call) => self.on_controller(now, caller.of(&call), call, effects),
            Call::AwaitInSyncChanges(it) => self.on_await_in_sync_changes(caller.of(&it), effects),
            Call::FinishInSyncChanges(call) => {
                effects.push(caller.of(&call).with(()));
                self.on_in_sync_decisions(now, call.0, effects);
            }
            Call::AwaitRecovery(call) => self.on_await_recovery(caller.of(&call), effects),
            Call::AllowWalGrowth(call) => {
                self.allow_wal_growth();
                effects.push(caller.of(&call).with(()));
            }
            Call::CommitMetadata(call) => {
                self.on_commit_metadata(now, caller.of(&call), call, effects);
            }
            Call::GetLogDirAssignments(call) => {
                effects.push(caller.of(&call).with(self.log_dir_assignments()));
            }
            Call::PreferLogDir(call) => self.on_prefer_log_dir(caller.of(&call), &call, effects),
            Call::BeginRepair(call) => self.on_begin_repair(now, caller.of(&call), &call, effects),
            Call::FinishRepair(call) => self.on_finish_repair(now, caller.of(&call), call, effects),
            Call::WithdrawReplicas(call) => self.on_withdraw(caller.of(&call), call, effects),
            Call::Handover(_) => unreachable!("the driver answers it"),
            Call::ApplyMetadata(call) => {
                self.on_apply_metadata(now, caller.of(&call), call, effects)
            }
        }
    }

    /// The ids of all partitions, for loops that change the shard.
    fn partition_ids(&self) -> Vec<TopicPartition> {
        self.partitions.keys().copied().collect()
    }

    #[inline]
    fn partition(&self, id: TopicPartition) -> Option<&Partition<PendingAppend>> {
        match self.partitions.get(&id) {
            Some(PartitionState::Open(partition)) => Some(partition),
            _ => None,
        }
    }

    #[inline]
    fn partition_mut(&mut self, id: TopicPartition) -> Option<&mut Partition<PendingAppend>> {
        match self.partitions.get_mut(&id) {
            Some(PartitionState::Open(partition)) => Some(partition),
            _ => None,
        }
    }

    /// Takes the log directory offline after an I/O error: none of its appends are acknowledged any more. A full
    /// disk does not count as an error.
    fn on_failure(&mut self, failure: &StorageError, effects: &mut Vec<Effect>) {
        if self.is_offline {
            return;
        }
        self.checkpointing.failed(failure);
        self.replication.write_failed();
        if failure.is_full {
            effects.push(Effect::DiskFull);
            return;
        }
        self.is_offline = true;
        // Leaders would take a replica that continues to fetch for one that is in sync.
        self.replication.all_changed(self.partitions.keys().copied());
        self.coordinators.go_offline();
        effects.push(Effect::LogDirOffline(failure.clone()));
        self.fail_all_appends(effects);
        self.complete_all_deletions(effects);
        self.reply_if_recovered(effects);
    }
}
