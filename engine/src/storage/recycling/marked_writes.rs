//! Changes marked segments. Whatever part of a change survives a crash, the last block of a file with old bytes has a true mark.

use std::io;

use futures_lite::future;
use millrace_base::limits::{BLOCK_BYTES, REMOVAL_STEP_BYTES};
use millrace_base::{Few, inject_fault};
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::types::Offset;
use millrace_io::memory::{AlignedSlice, align_up};
use millrace_io::{EnvFile, File};

use super::state::MarkedFile;
use crate::log::end_mark::{EndMark, HeaderSignature};
use crate::partition::commit::{Seal, SegmentWrite};
use crate::shard::event::StorageError;
use crate::storage::open_files::log_path;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::{Storage, storage_error};

/// The end of the blocks that a write up to `end` changes. Zeros follow its last batch, so that programs that know no marks stop there.
const fn padded(end: u64) -> u64 {
    align_up(end + HEADER_BYTES as u64)
}

/// The mark that is written together with these batches.
fn mark_of(file: MarkedFile, write: &SegmentWrite) -> EndMark {
    assert!((write.position..=write.end).contains(&file.end), "a write continues its segment");
    let (mut signature, mut position) = (HeaderSignature::new(file.key), write.position);
    for slice in &write.slices {
        let index = |at: u64| slice.len().min(at.saturating_sub(position) as usize);
        signature.feed(&slice.as_slice()[index(file.end)..index(write.end)]);
        position += slice.len() as u64;
    }
    let headers = signature.finish();
    EndMark { flushed: file.end, end: write.end, end_offset: write.end_offset, headers }
}

impl Storage {
    /// A block with these bytes, followed by zeros.
    pub(super) fn block_with(&self, bytes: &[u8]) -> AlignedSlice {
        let mut block = self.env().pool().buffer(BLOCK_BYTES);
        block.as_mut_slice().fill(0);
        block.as_mut_slice()[..bytes.len()].copy_from_slice(bytes);
        block.into_aligned_slice()
    }

    pub(super) fn mark_block(&self, file: MarkedFile, mark: EndMark) -> Few<AlignedSlice> {
        Few::One(self.block_with(&mark.encode(file.key, file.mark_position)))
    }

    /// Writes batches with `write_durably`, and their mark. Returns false instead if the segment has become an ordinary one.
    pub(crate) async fn write_marked(
        &self,
        dir: &PartitionDir,
        write: &mut SegmentWrite,
        write_durably: impl AsyncFnOnce(&EnvFile, Vec<AlignedSlice>) -> io::Result<()>,
    ) -> Result<bool, StorageError> {
        let base = write.segment;
        let _turn = dir.recycling.turn.acquire().await;
        let Some((file, marked)) = self.open_marked(dir, base).await? else { return Ok(false) };
        if padded(write.end) > marked.mark_position {
            Box::pin(cut_marked(dir, base, &file, marked)).await?;
            return Ok(false);
        }
        if write.slices.is_empty() {
            return Ok(true);
        }
        let mark = self.mark_block(marked, mark_of(marked, write));
        let mut slices = std::mem::take(&mut write.slices);
        slices.extend((padded(write.end) > align_up(write.end)).then(|| self.block_with(&[])));
        let bytes = AlignedSlice::total_len(&slices) + BLOCK_BYTES as u64;
        self.0.segment_bytes.update(|written| written + bytes);
        let write_mark = async {
            match inject_fault!(KeepEndMark) {
                false => file.write_durably(marked.mark_position, mark).await,
                true => Ok(()),
            }
        };
        let (batches, mark) = future::zip(write_durably(&file, slices), write_mark).await;
        // A full disk must not hide a failed flush.
        let failures = [batches, mark].into_iter().filter_map(Result::err);
        let failures = failures.map(|it| storage_error("write or flush", &log_path(dir, base), it));
        if let Some(failure) = failures.min_by_key(|failure| failure.is_full) {
            return Err(failure);
        }
        dir.recycling.marked.borrow_mut().entry(base).and_modify(|it| it.end = write.end);
        Ok(true)
    }

    /// Removes the old bytes of a segment that is being sealed, if it has any.
    pub(crate) async fn unmark(&self, dir: &PartitionDir, seal: &Seal) -> Result<(), StorageError> {
        if dir.recycling.marked_file(seal.segment).is_none() {
            return Ok(());
        }
        let result = self.shrink_marked_by(dir, seal.segment, u64::MAX).await;
        if result.is_err() {
            self.0.has_sealed_old_bytes.set(true);
            // It is left to the next recovery, because the log cleaner may replace the file.
            if !seal.is_active {
                dir.recycling.forget_mark(seal.segment);
            }
        }
        result.map(drop)
    }

    /// Whether a seal could not remove old bytes, so that a shutdown is not clean.
    pub(crate) fn has_sealed_old_bytes(&self) -> bool {
        self.0.has_sealed_old_bytes.get()
    }

    /// Removes the old bytes of a segment in steps, between which appends continue.
    pub(super) async fn shrink_marked(
        &self,
        dir: &PartitionDir,
        base: Offset,
    ) -> Result<(), StorageError> {
        let is_over = || dir.is_removed() || self.is_stopping();
        let step = async || self.shrink_marked_by(dir, base, REMOVAL_STEP_BYTES.get()).await;
        self.free_in_steps(is_over, step).await?;
        if is_over() { Ok(()) } else { self.shrink_marked_by(dir, base, u64::MAX).await.map(drop) }
    }

    /// Removes up to this many old bytes. Returns whether some are left.
    async fn shrink_marked_by(
        &self,
        dir: &PartitionDir,
        base: Offset,
        bytes: u64,
    ) -> Result<bool, StorageError> {
        let failed = |error| storage_error("truncate", &log_path(dir, base), error);
        let _running = self.track_running();
        let _turn = dir.recycling.turn.acquire().await;
        let Some((file, marked)) = self.open_marked(dir, base).await? else { return Ok(false) };
        let mark_position = marked.mark_position.saturating_sub(bytes);
        if mark_position < padded(marked.end) {
            return cut_marked(dir, base, &file, marked).await.map(|()| false);
        }
        let moved = MarkedFile { mark_position, ..marked };
        let mark = self.mark_block(moved, EndMark::settled(marked.end));
        file.write_durably(mark_position, mark).await.map_err(failed)?;
        file.truncate(mark_position + BLOCK_BYTES as u64).await.map_err(failed)?;
        file.sync_data().await.map_err(failed)?;
        // Only now. After a failure, the next write makes the previous position the last block again.
        dir.recycling.marked.borrow_mut().insert(base, moved);
        Ok(true)
    }

    /// Opens a segment to change it, if it is marked. The caller has the turn.
    async fn open_marked(
        &self,
        dir: &PartitionDir,
        base: Offset,
    ) -> Result<Option<(EnvFile, MarkedFile)>, StorageError> {
        if dir.recycling.marked_file(base).is_none() {
            return Ok(None);
        }
        let Some(file) = self.0.open_files.segment(dir, base).await? else {
            dir.recycling.forget_mark(base);
            return Ok(None);
        };
        Ok(self.unshared_segment(dir, base, file).await?.zip(dir.recycling.marked_file(base)))
    }
}

/// Truncates a segment to its batches, which makes it an ordinary one. The caller has the turn.
async fn cut_marked(
    dir: &PartitionDir,
    base: Offset,
    file: &EnvFile,
    marked: MarkedFile,
) -> Result<(), StorageError> {
    let failed = |error| storage_error("truncate", &log_path(dir, base), error);
    file.truncate(marked.end).await.map_err(failed)?;
    // If the mark came back after a crash, it would hide later records.
    file.sync_data().await.map_err(failed)?;
    dir.recycling.forget_mark(base);
    Ok(())
}
