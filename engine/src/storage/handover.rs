//! Hands what is known of a partition's directory to the storage of another shard. Open files and cached records stay behind.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::types::Offset;

use super::Storage;
use super::first_segment::FirstSegmentMarker;
use super::integrity::corrupt_ranges::MovingCorruption;
use super::recycling::state::MovingRecycling;
use super::scheduler::partition_dirs::{DirGuard, PartitionDir};
use super::transaction_indexes::TransactionIndexes;
use super::write::delete::{DelayedRemoval, remove_when_due};
use crate::shard::event::{CheckpointFile, Event, StorageError};

/// The directory of a partition between two shards.
#[derive(Debug)]
pub(crate) struct MovingDir {
    files: Files,
    recycling: MovingRecycling,
    corruption: MovingCorruption,
    unflushed: Vec<Offset>,
}

/// The fields of a [`PartitionDir`] with the same names.
#[derive(Debug, Default)]
struct Files {
    first_segment: FirstSegmentMarker,
    transaction_indexes: TransactionIndexes,
    unwritten_snapshots: RefCell<BTreeMap<Offset, Bytes>>,
    delayed_removals: RefCell<BTreeMap<Offset, DelayedRemoval>>,
}

impl Files {
    fn swap(&self, dir: &PartitionDir) {
        self.first_segment.swap(&dir.first_segment);
        self.transaction_indexes.swap(&dir.transaction_indexes);
        self.unwritten_snapshots.swap(&dir.unwritten_snapshots);
        self.delayed_removals.swap(&dir.delayed_removals);
    }
}

/// The writes of a shard's files of offsets up to some moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CheckpointWrites([(CheckpointFile, u64); 4]);

impl Storage {
    /// Postpones the work on a directory that can take long, or ends that.
    pub(crate) fn set_leaving(&self, path: &Arc<Path>, is_leaving: bool) {
        self.0.partition_dirs.acquire(path).set_leaving(is_leaving);
    }

    /// Whether a job that can take long uses a directory.
    pub(crate) fn has_slow_jobs(&self, path: &Arc<Path>) -> bool {
        self.0.partition_dirs.acquire(path).has_slow_jobs()
    }

    /// Whether no job uses a directory, and none has stopped halfway.
    pub(crate) fn is_at_rest(&self, path: &Arc<Path>) -> bool {
        let dir = self.0.partition_dirs.acquire(path);
        dir.is_only_guard() && !dir.is_deleting_segments.get()
    }

    /// Gives up a directory that is at rest.
    pub(crate) fn take_dir(&self, path: &Arc<Path>) -> MovingDir {
        let end = self.0.partition_dirs.begin_removal(path);
        let (dir, files) = (end.dir(), Files::default());
        files.swap(dir);
        let moving = MovingDir {
            files,
            recycling: dir.recycling.take(),
            corruption: self.0.corrupt_ranges.take_dir(dir),
            unflushed: self.0.open_files.unflushed_in(dir),
        };
        self.forget_dir(dir);
        end.release_name();
        moving
    }

    /// Takes over a directory, with the removals that are due later. These `emit` an event if they fail.
    pub(crate) fn adopt_dir(
        &self,
        path: &Arc<Path>,
        moving: MovingDir,
        emit: impl Fn(Event) + Clone + 'static,
    ) {
        let dir = self.0.partition_dirs.acquire(path);
        moving.files.swap(&dir);
        self.0.corrupt_ranges.adopt(&dir, moving.corruption);
        moving.unflushed.iter().for_each(|base| self.0.open_files.note_unflushed(&dir, *base));
        let has_old_bytes = dir.recycling.adopt(moving.recycling);
        let removals = Vec::from_iter(dir.delayed_removals.borrow().keys().copied().map(Some));
        for first in removals.into_iter().chain(has_old_bytes.then_some(None)) {
            let (storage, dir, emit) = (self.clone(), dir.clone(), emit.clone());
            self.env().spawn(async move {
                let result = match first {
                    Some(first) => remove_when_due(&storage, dir, first).await,
                    None => storage.resume_expiry(dir).await,
                };
                result.unwrap_or_else(|failure| emit(Event::JobFailed(failure)));
            });
        }
    }

    async fn resume_expiry(&self, dir: DirGuard) -> Result<(), StorageError> {
        // The guard that comes back is one for slow work.
        match dir.release_during(std::future::ready(())).await {
            Some(dir) => self.expire_old_bytes(dir).await,
            None => Ok(()),
        }
    }

    /// The writes that have been accepted so far.
    pub(crate) fn checkpoint_writes(&self) -> CheckpointWrites {
        use CheckpointFile::{CleanOffsets, HighWatermarks, LogStarts, RecoveryPoints};
        let last = |file| (file, self.0.checkpoint_writers.for_file(file).progress().0);
        CheckpointWrites([LogStarts, RecoveryPoints, HighWatermarks, CleanOffsets].map(last))
    }

    /// Whether these writes or later ones are durable.
    pub(crate) fn has_written(&self, writes: CheckpointWrites) -> bool {
        let written = |file| self.0.checkpoint_writers.for_file(file).progress().1;
        writes.0.into_iter().all(|(file, sequence)| written(file) >= sequence)
    }
}
