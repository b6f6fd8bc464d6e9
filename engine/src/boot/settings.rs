//! The settings of the engine, and the part of them that each shard gets.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_coordinators::coordinator::budget::ProducerBudget;
use millrace_coordinators::group::GroupConfig;
use millrace_coordinators::share::coordinator::ShareCoordinatorConfig;
use millrace_coordinators::transaction::TransactionConfig;
use millrace_formats::types::{NodeId, ShardId};
use millrace_io::Env;
use millrace_io::backend::Backend;
use millrace_metadata::bootstrap::SUPPORTED_FEATURES;
use millrace_metadata::broker_config::{DynamicBrokerConfig, FixedBrokerConfig};
use millrace_metadata::controller::ControllerSettings;
use millrace_metadata::record::{Endpoint, UserScramCredential};
use millrace_metadata::snapshot_schedule::SnapshotSettings;
use millrace_metadata::topic_config::TopicConfig;

use crate::balancer::ActiveShards;
use crate::shard::scrub::ScrubSettings;
use crate::shard::{CommitStrategy, RecoveredState, ShardSettings};
use crate::storage::write::wal_file::wal_file_name;
use crate::storage::{DescriptorBudget, Storage, StorageSettings};
use crate::wal::allocator::WalFileId;

/// Directory of the metadata log, in the first log directory.
pub const METADATA_DIR: &str = "__cluster_metadata-0";

/// Settings of the engine.
#[derive(Clone)]
pub struct EngineSettings {
    /// `node.id`.
    pub node_id: NodeId,
    /// The cluster that the log directories have to belong to. `None` accepts any.
    pub cluster_id: Option<String>,
    /// Whether this process also runs a controller of the cluster. [`METADATA_DIR`] then belongs to that controller.
    pub has_controller: bool,
    /// The `metadata.log.dir` of that controller.
    pub controller_dir: Option<PathBuf>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The log directories, at least one. The metadata log is in the first.
    pub log_dirs: Vec<PathBuf>,
    /// The absolute path of the WAL directory of each log directory. If empty, the write-ahead logs are in the log directories.
    pub wal_dirs: Vec<PathBuf>,
    /// Indexes of log directories that cannot be used. The first one always can.
    pub failed_log_dirs: Vec<usize>,
    /// The locks of the log directories ([`super::lock::DirLocks::files`]). Every shard holds them until its last disk operation has completed.
    pub lock_files: Vec<Arc<OwnedFd>>,
    /// Number of shards, at least one per log directory.
    pub shards: ShardId,
    /// Which of them have partitions.
    pub active_shards: ActiveShards,
    /// The core that each shard is pinned to; `None` leaves the choice to the kernel.
    pub cores: Vec<Option<usize>>,
    /// How the shards wait for sockets and files.
    pub io_backend: Backend,
    /// Memory for records that are not in segments yet, for all shards together. Bytes.
    pub memory_bytes: usize,
    /// Memory for cached indexes, and as much again for read-ahead, for all shards together. Bytes.
    pub cache_bytes: usize,
    /// Memory for the read caches of all shards together, which the kernel can take back. Bytes.
    pub read_cache_bytes: usize,
    /// Memory that the pools of all shards keep instead of returning it to the kernel, including memory in use. Bytes.
    pub pool_bytes: usize,
    /// File descriptors for the files of logs, for all shards together.
    pub file_descriptors: usize,
    /// Maximum size of the write-ahead logs, divided by the number of shards. Bytes.
    pub wal_bytes: u64,
    /// Whether acknowledgements wait until the records have been flushed to disk.
    pub fsync: bool,
    /// The strategy that `millrace.commit.strategy` pins. With `None`, a shard measures which one is the fastest.
    pub commit_strategy: Option<CommitStrategy>,
    /// Whether the shards of a log directory share a write-ahead log (`millrace.wal.sharing`). With `None`, that depends on the load.
    pub shares_wal: Option<bool>,
    /// `millrace.segment.recycle.ms`.
    pub recycle_ms: u64,
    /// Whether to decompress and check the records of compressed batches.
    pub validate_records: bool,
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
    /// `metadata.log.segment.bytes`.
    pub metadata_segment_bytes: i32,
    /// `metadata.log.segment.ms`.
    pub metadata_segment_ms: i64,
    /// When snapshots of the metadata log are written, and how long they are kept.
    pub metadata_snapshots: SnapshotSettings,
    /// When and how fast sealed segments are checked for corruption.
    pub scrub: ScrubSettings,
    /// The controller's settings.
    pub controller: ControllerSettings,
    /// The SCRAM credentials that a new metadata log begins with.
    pub initial_credentials: Vec<UserScramCredential>,
    /// The advertised listeners.
    pub endpoints: Vec<Endpoint>,
    /// The settings that can change while the broker runs.
    pub broker_config: Arc<dyn DynamicBrokerConfig>,
}

impl EngineSettings {
    /// A single node with Kafka's defaults for simulations and tests. It accepts any dynamic configuration without effect
    /// and does not check sealed segments.
    #[must_use]
    pub fn single_node(node_id: NodeId, log_dir: PathBuf, topic_defaults: TopicConfig) -> Self {
        Self {
            node_id,
            cluster_id: None,
            has_controller: false,
            controller_dir: None,
            rack: None,
            log_dirs: vec![log_dir],
            wal_dirs: Vec::new(),
            failed_log_dirs: Vec::new(),
            lock_files: Vec::new(),
            shards: 1,
            active_shards: ActiveShards::Fixed(ShardId::MAX),
            cores: Vec::new(),
            io_backend: Backend::default(),
            memory_bytes: 64 << 20,
            cache_bytes: 16 << 20,
            read_cache_bytes: 0,
            pool_bytes: 64 << 20,
            file_descriptors: usize::MAX,
            wal_bytes: 64 << 20,
            fsync: true,
            commit_strategy: None,
            shares_wal: None,
            recycle_ms: 600_000,
            validate_records: false,
            group: GroupConfig::default(),
            transaction: TransactionConfig::default(),
            producer_budget: ProducerBudget::default(),
            share: ShareCoordinatorConfig::default(),
            producer_expiration_check_ms: 600_000,
            retention_check_ms: 300_000,
            checkpoint_interval_ms: 60_000,
            high_watermark_checkpoint_ms: 5_000,
            replica_lag_ms_max: 30_000,
            metadata_segment_bytes: 1 << 30,
            metadata_segment_ms: 604_800_000,
            metadata_snapshots: SnapshotSettings::default(),
            scrub: ScrubSettings { interval_ms: 0, bytes_per_second: 1 << 20 },
            controller: ControllerSettings {
                node_id,
                partitions_default: 1,
                replication_factor_default: 1,
                delete_topic_enable: true,
                supported_features: SUPPORTED_FEATURES.to_vec(),
            },
            initial_credentials: Vec::new(),
            endpoints: Vec::new(),
            broker_config: Arc::new(FixedBrokerConfig::new(topic_defaults)),
        }
    }

    pub(super) fn shard_settings(&self, shard: ShardId) -> ShardSettings {
        ShardSettings {
            shard,
            shards: self.shards,
            node_id: self.node_id,
            log_dir: Arc::from(self.log_dir_of(shard)),
            fsync: self.fsync,
            // On a volume of its own, the log takes nothing from the segments, and it makes their writes large.
            commit_strategy: self
                .commit_strategy
                .or(self.wal_dir_of(shard).map(|_| CommitStrategy::Wal)),
            shares_wal: self.shares_wal,
            recycle_ms: self.recycle_ms,
            validate_records: self.validate_records,
            memory_bytes: self.per_shard(self.memory_bytes),
            wal_files_max: usize::try_from(self.wal_files_of(shard)).unwrap_or(usize::MAX),
            broker_config: Arc::clone(&self.broker_config),
            group: self.group.clone(),
            transaction: self.transaction,
            producer_budget: self.producer_budget.clone(),
            share: self.share,
            producer_expiration_check_ms: self.producer_expiration_check_ms,
            retention_check_ms: self.retention_check_ms,
            checkpoint_interval_ms: self.checkpoint_interval_ms,
            high_watermark_checkpoint_ms: self.high_watermark_checkpoint_ms,
            replica_lag_ms_max: self.replica_lag_ms_max,
            scrub: self.scrub,
        }
    }

    /// How many WAL files a shard may have. Those that can use the log of the first shard of their directory leave it half of theirs,
    /// because all their partitions are flushed each time that it fills up.
    fn wal_files_of(&self, shard: ShardId) -> u64 {
        let files = (self.wal_bytes / millrace_base::limits::WAL_FILE_BYTES.get()).max(2);
        let dirs = self.log_dirs.len().max(1);
        let lent = if self.shares_wal == Some(false) { 0 } else { (files / 2).min(files - 2) };
        if usize::from(shard) >= dirs {
            return files - lent;
        }
        let guests = (shard..self.shards).step_by(dirs).skip(1).count() as u64;
        files.saturating_add(lent.saturating_mul(guests))
    }

    /// Whether a shard has all partitions of its log directory at a low load.
    pub(super) fn is_packed_on(&self, shard: ShardId) -> bool {
        matches!(self.active_shards, ActiveShards::ByLoad(_))
            && usize::from(shard) < self.log_dirs.len()
    }

    /// The descriptors for the files of a shard. If these are scarce, the others leave some to the one on which partitions are packed.
    fn descriptors_of(&self, shard: ShardId) -> usize {
        let (each, dirs) = (self.per_shard(self.file_descriptors), self.log_dirs.len().max(1));
        if !matches!(self.active_shards, ActiveShards::ByLoad(_)) || each >= DescriptorBudget::FULL
        {
            return each;
        }
        let others = (0..self.shards).skip(usize::from(shard) % dirs).step_by(dirs).count() - 1;
        let spare = each.saturating_sub(2 * DescriptorBudget::SMALLEST) / 2;
        let lent = spare.min((DescriptorBudget::FULL - each) / others.max(1));
        if self.is_packed_on(shard) { each + lent * others } else { each - lent }
    }

    /// One shard's part of a budget for all shards.
    pub(super) fn per_shard(&self, bytes: usize) -> usize {
        bytes / usize::from(self.shards.max(1))
    }

    pub(super) fn metadata_dir(&self) -> PathBuf {
        self.log_dir(0).join(METADATA_DIR)
    }

    pub(super) fn log_dir(&self, index: usize) -> &Path {
        self.log_dirs.get(index).map(PathBuf::as_path).unwrap_or(Path::new(""))
    }

    /// The directory in which a shard writes its write-ahead log, unless that is its log directory.
    fn wal_dir_of(&self, shard: ShardId) -> Option<&Path> {
        self.wal_dirs.get(usize::from(shard) % self.log_dirs.len().max(1)).map(PathBuf::as_path)
    }

    /// The path of a file that a shard creates or reuses for its write-ahead log.
    pub(super) fn wal_file_path(&self, shard: ShardId, file: WalFileId) -> PathBuf {
        self.wal_dir_of(shard).unwrap_or(self.log_dir_of(shard)).join(wal_file_name(shard, file))
    }

    /// The log directory that a shard serves.
    pub(super) fn log_dir_of(&self, shard: ShardId) -> &Path {
        self.log_dir(usize::from(shard) % self.log_dirs.len().max(1))
    }
}

pub(super) fn create_storage(
    env: &Env,
    settings: &EngineSettings,
    shard: ShardId,
    recovered: &RecoveredState,
) -> Storage {
    let descriptors = settings.descriptors_of(shard);
    let settings = StorageSettings {
        shard,
        log_dir: Arc::from(settings.log_dir_of(shard)),
        wal_dir: settings.wal_dir_of(shard).map(Arc::from),
        fsync: settings.fsync,
        was_clean: recovered.was_clean,
        may_have_holes: recovered.may_have_holes,
        recovery_points: Arc::clone(&recovered.recovery_points),
        cache_bytes: settings.per_shard(settings.cache_bytes),
        read_cache_bytes: settings.per_shard(settings.read_cache_bytes),
    };
    let storage = Storage::with_descriptors(env.clone(), settings, descriptors);
    if recovered.is_from_kafka {
        storage.take_over_from_kafka();
    }
    if let Some(wal_id) = recovered.wal_id {
        storage.link_wal_volume(wal_id);
    }
    storage
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_shards_get_more_of_scarce_descriptors() {
        let settings = EngineSettings {
            shards: 31,
            active_shards: ActiveShards::ByLoad(32),
            log_dirs: vec!["/a".into(), "/b".into()],
            file_descriptors: 9_832,
            ..EngineSettings::single_node(1, "/a".into(), TopicConfig::default())
        };
        let all = Vec::from_iter((0..31).map(|shard| settings.descriptors_of(shard)));
        assert!(all.iter().sum::<usize>() <= 9_832 && all[0].min(all[1]) > 1_500, "{all:?}");
        assert!(all.iter().all(|count| *count >= 2 * DescriptorBudget::SMALLEST), "{all:?}");
    }
}
