//! The state that a start finds in the log directories, and its division among the shards.

use std::path::PathBuf;
use std::sync::Arc;

use millrace_formats::types::{LogId, ShardId, TopicPartition, Uuid};
use millrace_io::DirEntry;
use millrace_metadata::loader::DeletedTopics;
use millrace_metadata::owners::Owners;

use super::directory_format::is_format_marker;
use super::files::RESTORED;
use super::settings::EngineSettings;
use crate::log::clean_shutdown::CLEAN_SHUTDOWN;
use crate::log::meta_properties::MetaProperties;
use crate::log::offset_checkpoint::{LogOffsets, RECOVERY_POINTS};
use crate::log::wal_identity::WalLink;
use crate::partition::segment_checkpoint::SegmentCheckpoint;
use crate::rpc::BrokerIdentity;
use crate::shard::RecoveredState;
use crate::storage::write::checkpoint_files::OffsetsByName;
use crate::storage::write::wal_file::NO_DOWNGRADE;
use crate::wal::allocator::WalFileId;
use crate::wal::replay::{self, RedoByPartition};

/// A WAL file of the previous run.
#[derive(Clone)]
pub(super) struct WalFileFound {
    /// Index of its log directory.
    pub directory: usize,
    pub shard: ShardId,
    pub file: WalFileId,
    pub path: PathBuf,
    pub is_full_length: bool,
    /// None if it has never been used.
    pub sequence: Option<u64>,
    pub is_erased: bool,
}

impl WalFileFound {
    pub(super) fn may_have_entries(&self) -> bool {
        self.sequence.is_some() && !self.is_erased
    }
}

/// The contents of a readable log directory.
pub(super) struct LogDirContents {
    pub(super) index: usize,
    pub(super) entries: Vec<DirEntry>,
    /// `None` if the directory has never been used.
    pub(super) meta: Option<MetaProperties>,
    /// The id in `meta.properties`, or a new one.
    pub(super) id: Uuid,
    /// The link in `meta.properties`, if it leads to the configured WAL directory.
    pub(super) wal_link: Option<WalLink>,
    /// The files in the log directory and in that WAL directory.
    pub(super) wal_files: Vec<WalFileFound>,
    /// Whether it has files of the first release.
    pub(super) needs_migration: bool,
    /// Whether its records were flushed before they were acknowledged, if that is recorded.
    pub(super) is_flushed: Option<bool>,
}

impl LogDirContents {
    /// Whether the directory has been added to the log directories of an existing broker.
    fn is_new(&self) -> bool {
        self.index > 0 && self.meta.is_none()
    }

    /// Whether no broker has used the directory. A controller in the same process writes `meta.properties` first.
    pub(super) fn is_unused(&self, settings: &EngineSettings) -> bool {
        self.meta.is_none()
            || (settings.has_controller && self.is_flushed().is_none() && !self.has_own_files())
    }

    /// Whether any release of this broker has used the directory.
    pub(super) fn has_own_files(&self) -> bool {
        // A start that is refused leaves the markers too, and a restored directory may be one of Apache Kafka.
        let is_own = |name: &str| {
            name.starts_with("millrace-")
                && !name.starts_with(NO_DOWNGRADE)
                && !is_format_marker(name)
                && name != RESTORED
        };
        self.meta.as_ref().is_some_and(|meta| meta.wal.is_some())
            || self.entries.iter().any(|entry| !entry.is_dir && is_own(&entry.name))
    }

    /// Whether its records were flushed before they were acknowledged, if that is known. Those of Apache Kafka were not.
    pub(super) fn is_flushed(&self) -> Option<bool> {
        let is_from_kafka = self.contains(RECOVERY_POINTS) && !self.has_own_files();
        self.is_flushed.or(is_from_kafka.then_some(false))
    }

    pub(super) fn is_clean(&self) -> bool {
        self.contains(CLEAN_SHUTDOWN) || self.is_new()
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| entry.name == name)
    }
}

/// The state of all shards, recovered from disk by shard 0.
pub(super) struct RecoveredBrokerState {
    pub(super) identity: BrokerIdentity,
    /// Log directories that cannot be used.
    pub(super) failed_log_dirs: Vec<usize>,
    /// `meta.properties` of the other ones, with their indexes.
    pub(super) metas: Vec<(usize, MetaProperties)>,
    /// Whether all log directories are new.
    pub(super) is_first_start: bool,
    /// The part that is the same for every shard.
    pub(super) common: RecoveredState,
    /// Redo records of the metadata log.
    pub(super) metadata_redo: Vec<replay::RedoRecord>,
    /// Only releases that did not record their durability left the metadata log unflushed.
    pub(super) may_metadata_have_holes: bool,
    pub(super) redo: RedoByPartition,
    /// The topics whose deletion this start has replayed.
    pub(super) deleted_topics: DeletedTopics,
    pub(super) wal_files: Vec<WalFileFound>,
    /// Segment checkpoints, with the index of the log directory that each was found in.
    pub(super) segment_checkpoints: Vec<(usize, TopicPartition, SegmentCheckpoint)>,
    /// Write-ahead log files to remove once every partition is open.
    pub(super) old_wal_files: Vec<PathBuf>,
    /// The markers of [`super::early_wal`], to remove after those files.
    pub(super) early_wal_markers: Vec<PathBuf>,
    /// The markers of restored log directories, to remove once the controllers know.
    pub(super) restore_markers: Vec<PathBuf>,
    /// Log start offsets, recovery points, the progress of the log cleaner and high watermarks from Kafka's checkpoint files, by log directory.
    /// Kafka identifies partitions by topic name.
    pub(super) kafka_checkpoints: Vec<(usize, [OffsetsByName; 4])>,
    /// The broker epochs in the markers of a clean shutdown, one for each log directory that has a marker.
    pub(super) shutdown_epochs: Vec<i64>,
    /// The same for the other log directories: the broker epochs under which they were flushed.
    pub(super) flushed_epochs: Vec<i64>,
}

impl RecoveredBrokerState {
    /// Whether this is the first run on a log directory from a backup.
    pub(super) const fn is_restored(&self) -> bool {
        !self.restore_markers.is_empty()
    }

    /// Splits the state by shard. Unless the checkpoints have been handed over, every shard keeps the offsets of all
    /// partitions, so that they stay in its files.
    pub(super) fn distribute(
        &mut self,
        settings: &EngineSettings,
        owners: &Owners,
        is_handed_over: bool,
    ) -> Vec<RecoveredState> {
        let take_owned = |offsets: &mut LogOffsets| -> Vec<_> {
            let is_owned = |log: &LogId| is_handed_over && owners.placed(log.partition).is_some();
            offsets.extract_if(.., |log, _| is_owned(log)).collect()
        };
        let log_starts = take_owned(&mut self.common.log_starts);
        let clean_offsets = take_owned(&mut self.common.clean_offsets);
        let found_files = std::mem::take(&mut self.common.found_files);
        let is_needed = !self.common.was_clean;
        let directories = &self.common.log_dirs;
        let is_of = |file: &WalFileFound, shard| {
            file.shard == shard && file.path == settings.wal_file_path(shard, file.file)
        };
        let mut by_shard: Vec<RecoveredState> = (0..settings.shards)
            .map(|shard| {
                let own_files = self.wal_files.iter().filter(|file| is_of(file, shard));
                let next_wal_file = own_files.clone().map(|found| found.file + 1).max();
                let mut reusable: Vec<_> =
                    own_files.filter(|found| !is_needed && found.is_full_length).collect();
                // Its share of the space may have become smaller. The newest file shows how far the log has come.
                reusable.sort_by_key(|found| std::cmp::Reverse(found.sequence));
                let files_max = settings.shard_settings(shard).wal_files_max;
                let reusable_wal_files =
                    reusable.iter().take(files_max).rev().map(|found| found.file).collect();
                let has_old_wal = is_needed && !self.wal_files.is_empty();
                RecoveredState {
                    next_wal_file: next_wal_file.unwrap_or(0),
                    reusable_wal_files,
                    has_old_wal,
                    lacks_hand_over: !is_handed_over,
                    ..self.common.clone()
                }
            })
            .collect();
        let owner = |partition| usize::from(owners.shard_of(partition));
        for (log, offset) in log_starts {
            by_shard[owner(log.partition)].log_starts.insert(log, offset);
        }
        for (log, offset) in clean_offsets {
            by_shard[owner(log.partition)].clean_offsets.insert(log, offset);
        }
        for (partition, found) in found_files {
            by_shard[owner(partition)].found_files.insert(partition, found);
        }
        for (partition, redo) in std::mem::take(&mut self.redo) {
            by_shard[owner(partition)].redo.insert(partition, redo);
        }
        for (index, partition, checkpoint) in std::mem::take(&mut self.segment_checkpoints) {
            // A checkpoint in another log directory dates from before the partition was moved.
            if owners.placed(partition).is_some_and(|it| directories.index_for_shard(it) == index) {
                let recovered = &mut by_shard[owner(partition)];
                let known = recovered.segment_checkpoints.entry(partition);
                let known = known.or_insert_with(|| Arc::new(checkpoint.clone()));
                if known.offset < checkpoint.offset {
                    *known = Arc::new(checkpoint);
                }
            }
        }
        let is_reused = |file: &WalFileFound| {
            let recovered = by_shard.get(usize::from(file.shard));
            recovered.is_some_and(|it| it.reusable_wal_files.contains(&file.file))
                && is_of(file, file.shard)
        };
        let old = self.wal_files.iter().filter(|file| !is_reused(file));
        self.old_wal_files = old.map(|file| file.path.clone()).collect();
        by_shard
    }
}
