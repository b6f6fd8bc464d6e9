//! Counters and gauges of a shard.

use millrace_coordinators::transaction::TransactionStats;
use millrace_formats::types::{ShardId, TimestampMs};
use millrace_metadata::topics::NO_LEADER;

use super::cleaner::CleanerStats;
use super::timeline::ReplicationTimes;
use super::{CommitStrategy, PartitionState, Shard};

/// How well the partitions that this broker leads are replicated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicationStats {
    /// Partitions that this broker leads.
    pub leaders: usize,
    /// Those with fewer in-sync replicas than replicas. Replicas that a reassignment adds do not count until they are in sync.
    pub under_replicated: usize,
    /// Those with fewer in-sync replicas than `min.insync.replicas`, so that appends with `acks=all` fail.
    pub under_min_in_sync: usize,
    /// Partitions of the whole cluster that have no leader. Only shard 0 counts them.
    pub leaderless: usize,
    /// Whether the controllers have fenced this broker.
    pub is_fenced: bool,
    /// How long appends take to reach the replicas.
    pub times: ReplicationTimes,
}

/// Why partitions move to another shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveReason {
    /// Their shard uses nearly all of its core.
    Saturated,
    /// It is much busier than the other active shards.
    Uneven,
    /// Fewer shards can do the work.
    Packed,
    /// `millrace.shards.shuffle.ms` is set.
    Shuffled,
}

impl MoveReason {
    /// All reasons, in the order of their numbers.
    pub const ALL: [Self; 4] = [Self::Saturated, Self::Uneven, Self::Packed, Self::Shuffled];

    /// The name in logs and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Saturated => "saturated",
            Self::Uneven => "uneven",
            Self::Packed => "packed",
            Self::Shuffled => "shuffled",
        }
    }
}

/// Partitions that one decision of the balancer has moved.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ShardMove {
    /// When the last of them had arrived.
    pub time_ms: TimestampMs,
    /// The shard that they have left.
    pub from: ShardId,
    /// Their new shard.
    pub to: ShardId,
    /// How many they were.
    pub partitions: usize,
    /// Why they have moved.
    pub reason: MoveReason,
    /// The part of a core that their old shard had used.
    pub load: f64,
    /// The longest pause of one of them.
    pub pause_ns: u64,
}

/// The load of a shard, and the partitions that have left it since the start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MoveStats {
    /// The part of a core that it has used lately.
    pub load_permille: u64,
    /// By [`MoveReason`].
    pub departures: [u64; MoveReason::ALL.len()],
    /// Partitions move in groups, each of which is one pause.
    pub pauses: u64,
    /// The sum of the pauses.
    pub pause_ns: u64,
    /// The longest one.
    pub pause_ns_max: u64,
}

impl MoveStats {
    /// The part of a core that the shard has used lately.
    #[must_use]
    pub fn load(&self) -> f64 {
        self.load_permille as f64 / 1e3
    }
}

/// What an open partition takes without records, producers and indexes, including its metadata. Bytes.
const PARTITION_BYTES: usize = 2_560;

/// The memory that the engine uses on a shard. Bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryStats {
    /// Records in tails, in reads from disk, and on their way to consumers.
    pub records: usize,
    /// Free buffers that are kept for records.
    pub spare: usize,
    /// The indexes of open segments. The driver adds the cached ones of sealed segments.
    pub indexes: usize,
    /// An estimate for partitions and the lists of their segments.
    pub partitions: usize,
    /// An estimate for the groups of all shards.
    pub groups: usize,
    /// An estimate for the producers and transactions of all shards.
    pub producers: usize,
}

/// The counters and gauges of a shard at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShardStats {
    /// Open partitions.
    pub partitions_open: usize,
    /// Partitions that are being created or recovered.
    pub partitions_opening: usize,
    /// Partitions that could not be opened, or whose log directory has failed or is missing.
    pub partitions_failed: usize,
    /// Partitions that are missing, could not be opened, or have lost the end of their log.
    pub partitions_unserved: usize,
    /// Memory used by recent records. Bytes.
    pub tail_bytes: usize,
    /// Batches that wait for memory.
    pub appends_deferred: usize,
    /// How medium-sized appends are committed.
    pub commit_strategy: CommitStrategy,
    /// Whether small appends go to the write-ahead log of another shard.
    pub uses_shared_wal: bool,
    /// Writes to the write-ahead log since the start.
    pub commits: u64,
    /// Writes to segment files since the start.
    pub flushes: u64,
    /// Bytes written to the write-ahead log since the start. The driver fills this in, like the next three fields.
    pub wal_bytes: u64,
    /// Bytes written to segment files since the start, except by the log cleaner.
    pub segment_bytes: u64,
    /// Segments that have reused the file of a deleted one.
    pub recycled_segments: u64,
    /// Known ranges of corrupt records.
    pub corrupt_ranges: u64,
    /// Memory by its use.
    pub memory: MemoryStats,
    /// Size of the blocks in the read cache. Bytes.
    pub read_cache_bytes: usize,
    /// Bytes that were read from disk into the read cache.
    pub read_cache_loaded_bytes: u64,
    /// File operations that have waited for descriptors, memory or threads since the start.
    pub resource_waits: u64,
    /// How often the shard has waited for something to do, since the start. The driver fills this in, like the next two fields.
    pub wake_ups: u64,
    /// System calls that wait, submit operations or wake the shard, since the start.
    pub system_calls: u64,
    /// Messages to other shards since the start.
    pub cross_shard_messages: u64,
    /// Whether the log directory is offline.
    pub is_offline: bool,
    /// Partitions that reject appends because the end of their log was lost.
    pub unrecoverable_tails: usize,
    /// Bytes that were verified in the background since the start.
    pub scrubbed_bytes: u64,
    /// Wall-clock time at which all segments had last been verified, or `None` if that has not happened since the
    /// start.
    pub last_scrub_ms: Option<TimestampMs>,
    /// The load, and moves to other shards.
    pub moves: MoveStats,
    /// The log cleaner.
    pub cleaner: CleanerStats,
    /// The replicas of the partitions.
    pub replication: ReplicationStats,
    /// The transactions of the coordinators on this shard.
    pub transactions: TransactionStats,
}

impl ShardStats {
    /// The partitions of the shard in any state.
    #[must_use]
    pub const fn partitions(&self) -> usize {
        self.partitions_open + self.partitions_opening + self.partitions_failed
    }
}

impl Shard {
    pub(super) fn stats(&self) -> ShardStats {
        let mut stats = ShardStats {
            partitions_unserved: self.unserved_partitions(),
            memory: self.memory_stats(),
            tail_bytes: self.memory.bytes(),
            appends_deferred: self.commits.deferred_count(),
            commit_strategy: self.commits.strategy(),
            uses_shared_wal: self.commits.uses_shared_wal(),
            commits: self.stages.commits_started(),
            flushes: self.stages.flushes_started(),
            is_offline: self.is_offline,
            scrubbed_bytes: self.scrubbing.scrubbed_bytes(),
            last_scrub_ms: self.scrubbing.last_pass_ms(),
            cleaner: self.cleaner.stats(),
            replication: self.replication_stats(),
            transactions: self.coordinators.transaction_stats(),
            ..ShardStats::default()
        };
        for slot in self.partitions.values() {
            match slot {
                PartitionState::Open(partition) => {
                    stats.partitions_open += 1;
                    stats.unrecoverable_tails +=
                        usize::from(partition.unrecoverable_tail.is_some());
                }
                PartitionState::Opening(_) => stats.partitions_opening += 1,
                PartitionState::Failed | PartitionState::Offline => stats.partitions_failed += 1,
            }
        }
        stats
    }

    fn memory_stats(&self) -> MemoryStats {
        let budget = &self.settings.producer_budget;
        let mut stats = MemoryStats {
            records: self.pool.used_bytes(),
            spare: self.pool.free_bytes(),
            groups: self.settings.group.budget.used(),
            producers: budget.producers.used() + budget.open_transactions.used(),
            ..MemoryStats::default()
        };
        for partition in self.open_partitions() {
            stats.indexes += partition.index_bytes();
            stats.partitions += PARTITION_BYTES + size_of_val(partition.sealed());
        }
        stats
    }

    fn replication_stats(&self) -> ReplicationStats {
        let node_id = self.settings.node_id;
        let own = self.image.cluster.broker(node_id);
        let is_fenced = own.is_some_and(|broker| broker.fenced);
        let mut stats = ReplicationStats {
            is_fenced,
            times: self.timeline.totals(),
            ..ReplicationStats::default()
        };
        if self.settings.shard == 0 {
            let partitions = self.image.topics.iter().flat_map(|topic| &topic.partitions);
            stats.leaderless = partitions.filter(|image| image.leader == NO_LEADER).count();
        }
        for (id, state) in self.partitions.iter() {
            let image = self.image.topics.partition(*id).filter(|image| image.leader == node_id);
            let Some(image) = image else { continue };
            let replicas = image.replicas.len().saturating_sub(image.adding_replicas.len());
            let in_sync = image.isr.len();
            stats.leaders += 1;
            stats.under_replicated += usize::from(in_sync < replicas);
            if let PartitionState::Open(partition) = state {
                let in_sync_min = usize::try_from(partition.config.min_insync_replicas);
                let in_sync_min = in_sync_min.unwrap_or(1).min(replicas);
                stats.under_min_in_sync += usize::from(in_sync < in_sync_min);
            }
        }
        stats
    }
}
