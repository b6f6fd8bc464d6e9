//! The files of the write-ahead log: creates new ones as the disk allows, frees old ones for reuse, and removes them when space runs out.

use millrace_base::limits::{
    FULL_DISK_RETRY_MS, RECLAIM_FLUSHES_MAX, WAL_FILE_BYTES, WAL_GROWTH_HOLD_MS,
};
use millrace_formats::types::{LogId, Nanos, Offset, TopicPartition, Uuid};

use super::CommitPipeline;
use crate::log::wal_identity::progress_key;
use crate::shard::Shard;
use crate::shard::event::{Effect, Job, StorageError};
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

/// The state of a write-ahead log that is not on the volume of the segments.
#[derive(Debug)]
pub(super) struct WalVolume {
    wal_id: Uuid,
    /// The sequence of the newest file that has a flushed entry.
    flushed_sequence: Option<u64>,
}

impl WalVolume {
    pub fn new(wal_id: Uuid) -> Self {
        Self { wal_id, flushed_sequence: None }
    }
}

impl CommitPipeline {
    /// An entry found the disk full, which happens if the file system copies on write. All records are written to their segments for
    /// a while.
    pub(super) fn suspend_wal(&mut self, now: Nanos) {
        // The entry may be torn, and recovery would not reach later ones in this file.
        self.wal.end_file();
        self.wal_retry_at = now.plus_ms(FULL_DISK_RETRY_MS);
    }
}

impl Shard {
    /// Whether appends that do not fit into the log wait until a file is free. Otherwise their small writes would use up the
    /// operations of the data volume, which has to free that file.
    pub(super) fn waits_for_wal_file(&self) -> bool {
        let wal = &self.commits.wal;
        let is_writing =
            |id: &TopicPartition| self.partition(*id).is_some_and(|it| !it.can_write());
        // The end of a running write starts another iteration, so the appends cannot wait forever.
        self.commits.wal_volume.is_some()
            && wal.flush_pressure() == RECLAIM_FLUSHES_MAX
            && wal.oldest_pinned_by(RECLAIM_FLUSHES_MAX).iter().any(is_writing)
    }

    /// An entry has been written.
    pub(super) fn note_wal_progress(&mut self) {
        if let Some(volume) = self.commits.wal_volume.as_mut().filter(|_| self.settings.fsync) {
            volume.flushed_sequence = self.commits.wal.active_sequence();
        }
    }

    /// The entry among the recovery points by which a start recognizes an older copy of the WAL directory.
    pub(in crate::shard) fn wal_progress(&self) -> Option<(LogId, Offset)> {
        let WalVolume { wal_id, flushed_sequence } = self.commits.wal_volume.as_ref()?;
        Some((progress_key(*wal_id, self.settings.shard), (*flushed_sequence)?.cast_signed()))
    }

    /// The WAL files of the previous run are gone, so new ones may take their space.
    pub(in crate::shard) fn allow_wal_growth(&mut self) {
        self.commits.wal_growth.is_allowed = true;
    }

    /// The disk is full. Partitions that wait for space take precedence over new WAL files.
    pub(in crate::shard) fn hold_wal_growth(&mut self, now: Nanos) {
        self.commits.wal_growth.held_until = now.plus_ms(WAL_GROWTH_HOLD_MS);
        self.commits.wal.block_growth();
    }

    /// Limits the space that the log and its reserve take in the log directory.
    pub(in crate::shard) fn limit_wal(&mut self, bytes: u64) {
        let files = usize::try_from(bytes / self.bytes_per_wal_file()).unwrap_or(usize::MAX);
        self.commits.wal.set_files_max(files.min(self.settings.wal_files_max));
    }

    /// The space in the log directory that the write-ahead log and its reserve can give up. Bytes.
    pub(in crate::shard) fn optional_wal_bytes(&self) -> u64 {
        self.commits.wal.optional_files() as u64 * self.bytes_per_wal_file()
    }

    fn bytes_per_wal_file(&self) -> u64 {
        let copies = if self.commits.has_wal_volume() { 1 } else { 2 };
        copies * WAL_FILE_BYTES.get()
    }

    /// Creates another file if the log needs one.
    pub(super) fn grow_wal(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        let WalGrowth { is_allowed, held_until, .. } = self.commits.wal_growth;
        // Otherwise the first start would fill a file with zeros, and reserve as much, for each core.
        let shard = self.settings.shard;
        let has_use =
            !self.partitions.is_empty() || self.log_dirs.first_shard_beside(shard) == shard;
        if is_allowed
            && has_use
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
                if failure.is_full && self.commits.wal_volume.is_some() {
                    // Segments may still have space, so there is no reason to delete files early or to give up partitions.
                    self.hold_wal_growth(self.last_iteration);
                } else {
                    self.on_failure(&failure, effects);
                }
            }
        }
    }
}
