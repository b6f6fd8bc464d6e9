//! The files of the write-ahead log: creates new ones as the disk allows, and frees old ones for reuse.

use crate::limits::{FULL_DISK_RETRY_MS, WAL_GROWTH_HOLD_MS};
use crate::shard::Shard;
use crate::shard::event::{Effect, Job, StorageError};
use crate::types::{Nanos, TopicPartition};
use crate::wal::allocator::WalFileId;

/// Whether the write-ahead log may take more disk space.
#[derive(Debug)]
pub(super) struct WalGrowth {
    /// Whether the WAL files of the previous run are no longer needed.
    is_allowed: bool,
    /// When the log may grow again after the disk was full.
    held_until: Nanos,
    /// Creating a file failed, and a warning was logged.
    has_failed: bool,
}

impl WalGrowth {
    pub fn new(is_allowed: bool) -> Self {
        Self { is_allowed, held_until: Nanos::default(), has_failed: false }
    }
}

impl Shard {
    /// The WAL files of the previous run are gone, so new ones may take their space.
    pub(in crate::shard) fn allow_wal_growth(&mut self) {
        self.commits.wal_growth.is_allowed = true;
    }

    /// The disk is full. Partitions that wait for space take precedence over new WAL files.
    pub(in crate::shard) fn hold_wal_growth(&mut self, now: Nanos) {
        self.commits.wal_growth.held_until = now.plus_ms(WAL_GROWTH_HOLD_MS);
        self.commits.wal.block_growth();
    }

    /// An entry with records of these partitions found the disk full, which happens if the file system copies on write. They are
    /// written to their segments instead, as all records are for a while.
    pub(super) fn bypass_wal(
        &mut self,
        now: Nanos,
        partitions: impl Iterator<Item = TopicPartition>,
        effects: &mut Vec<Effect>,
    ) {
        // The entry may be torn, and recovery would not reach later ones in this file.
        self.commits.wal.end_file();
        self.commits.wal_retry_at = now.plus_ms(FULL_DISK_RETRY_MS);
        for id in partitions {
            let Some(partition) = self.partition_mut(id) else { continue };
            partition.wal_write_failed();
            self.flush_to_reclaim(id, effects);
        }
    }

    /// Creates another file if the log needs one.
    pub(super) fn grow_wal(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        let WalGrowth { is_allowed, held_until, .. } = self.commits.wal_growth;
        if is_allowed
            && !self.is_offline
            && held_until <= now
            && let Some(file) = self.commits.wal.next_file_to_create()
        {
            effects.push(Effect::Run(Job::CreateWalFile(file)));
        }
    }

    pub(in crate::shard) fn on_wal_file(
        &mut self,
        file: WalFileId,
        result: Result<(), StorageError>,
        effects: &mut Vec<Effect>,
    ) {
        match result {
            Ok(()) => {
                self.commits.wal.add_file(file);
                self.commits.wal_growth.has_failed = false;
            }
            Err(failure) => {
                self.commits.wal.file_creation_failed();
                if failure.is_full
                    && !std::mem::replace(&mut self.commits.wal_growth.has_failed, true)
                {
                    tracing::warn!(%failure, "cannot extend the write-ahead log: disk full");
                }
                self.on_failure(&failure, effects);
            }
        }
    }

    /// Writes records to segment files so that files of the write-ahead log can be reused. The fuller the log, the
    /// more partitions are written at a time; commits keep priority on the disk.
    pub(super) fn reclaim_wal(&mut self, effects: &mut Vec<Effect>) {
        for id in self.commits.wal.oldest_pinned_by(self.commits.wal.flush_pressure()) {
            self.flush_to_reclaim(id, effects);
        }
    }
}
