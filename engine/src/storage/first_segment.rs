//! Keeps the [marker of a log's first segment](crate::log::first_segment) up to date, and finds logs that have lost that segment.

use std::cell::Cell;
use std::path::PathBuf;

use bytes::Bytes;
use millrace_formats::types::Offset;
use millrace_io::OpenMode;

use crate::log::first_segment::{FirstSegment, LOST_SEGMENT};
use crate::partition::RecoveredLog;
use crate::shard::event::StorageError;
use crate::storage::open_files::log_path;
use crate::storage::recovery::epoch_file::read_epochs;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::write::seal::replace_file;
use crate::storage::{Storage, is_full, none_if_missing, storage_error};

/// The marker of a partition's directory.
#[derive(Debug, Default)]
pub struct FirstSegmentMarker {
    /// None for the metadata log, whose snapshots show where it has to begin.
    wanted: Cell<Option<FirstSegment>>,
    stored: Cell<Option<FirstSegment>>,
}

impl FirstSegmentMarker {
    pub(super) fn swap(&self, other: &Self) {
        self.wanted.swap(&other.wanted);
        self.stored.swap(&other.stored);
    }
}

fn marker_path(dir: &PartitionDir, marker: FirstSegment) -> PathBuf {
    dir.path.join(marker.to_string())
}

impl Storage {
    /// Checks a log whose files begin at `found`, although `marker` has an earlier segment. Unless `log_start` or Apache Kafka has recorded
    /// their deletion, a corrupt segment takes the place of the missing ones. Returns whether it does.
    pub(crate) async fn replace_lost_segments(
        &self,
        dir: &PartitionDir,
        marker: FirstSegment,
        (found, log_start): (Offset, Offset),
    ) -> Result<bool, StorageError> {
        let first_offset = marker.base_offset.max(log_start);
        if found <= first_offset {
            return Ok(false);
        }
        let epochs = read_epochs(self, dir).await?;
        let first_epoch_start =
            epochs.map_or(Some(0), |it| it.starts().first().map(|it| it.start_offset));
        if !marker.shows_loss(found, log_start, first_epoch_start) {
            return Ok(false);
        }
        tracing::error!(directory = %dir.path.display(), first_offset, next_offset = found,
            "the oldest segments of a log are missing, but were never deleted: their records count as corrupt; unless another \
             replica has them, restore the files, or stop the broker and give the records up with millrace-tools repair --accept-loss");
        let path = log_path(dir, marker.base_offset);
        replace_file(self, &path, Bytes::from_static(LOST_SEGMENT)).await.map(|()| true)
    }

    /// Takes over the markers that were `found` in the directory of a recovered log. A log with one segment needs none yet.
    pub(crate) async fn adopt_first_segment(
        &self,
        dir: &PartitionDir,
        found: &[FirstSegment],
        log: &RecoveredLog,
    ) -> Result<(), StorageError> {
        let base_offset = log.sealed.first().map_or(log.active.base_offset, |it| it.base_offset);
        let first = FirstSegment { generation: log.generation, base_offset };
        let stored = found.iter().copied().filter(|it| it.generation == log.generation).max();
        for void in found.iter().filter(|it| Some(**it) != stored) {
            let path = marker_path(dir, *void);
            let removed = none_if_missing(self.env().remove_file(&path).await);
            removed.map_err(|error| storage_error("remove", &path, error))?;
        }
        // An interrupted deletion has left segments before the marker.
        dir.first_segment.wanted.set(stored.max(Some(first)));
        dir.first_segment.stored.set(stored);
        if stored.is_none() && log.sealed.is_empty() {
            return Ok(());
        }
        self.store_first_segment(dir).await
    }

    /// Records durably that the segments before `base_offset` are about to be deleted.
    pub(crate) async fn advance_first_segment(
        &self,
        dir: &PartitionDir,
        base_offset: Offset,
    ) -> Result<(), StorageError> {
        let Some(before) = dir.first_segment.wanted.get() else { return Ok(()) };
        dir.first_segment.wanted.set(Some(before.max(FirstSegment { base_offset, ..before })));
        self.in_turn(self.store_first_segment(dir)).await?;
        match self.in_turn(self.env().sync_dir(&dir.path)).await {
            // Only the deletion can free space. File systems that need some for a flush keep the order of renames anyway.
            Err(error) if is_full(&error) => Ok(()),
            synced => synced.map_err(|error| storage_error("flush directory", &dir.path, error)),
        }
    }

    /// Creates or renames the marker, without a flush. If the disk is too full for that, the log has none for now.
    pub(crate) async fn store_first_segment(&self, dir: &PartitionDir) -> Result<(), StorageError> {
        let (env, FirstSegmentMarker { wanted, stored }) = (self.env(), &dir.first_segment);
        if wanted.get() == stored.get() {
            return Ok(());
        }
        let _turn = dir.segment_names.acquire().await;
        let Some(new) = wanted.get().filter(|it| Some(*it) != stored.get()) else { return Ok(()) };
        let (from, to) = (stored.get().map(|old| marker_path(dir, old)), marker_path(dir, new));
        let store = async {
            if let Some(from) = &from
                && none_if_missing(env.rename(from, &to).await)?.is_some()
            {
                return Ok(());
            }
            env.open(&to, OpenMode::CreateNew).await.map(drop)
        };
        match (store.await, &from) {
            (Ok(()), _) => stored.set(Some(new)),
            (Err(error), None) if is_full(&error) => {}
            (Err(error), Some(from)) if is_full(&error) => {
                let removed = self.retry_while_full(async || env.remove_file(from).await).await;
                none_if_missing(removed).map_err(|error| storage_error("remove", from, error))?;
                stored.set(None);
            }
            (Err(error), _) => return Err(storage_error("write", &to, error)),
        }
        Ok(())
    }
}
