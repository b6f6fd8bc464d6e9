//! Keeps a transaction index truthful when it is derived from a segment with corrupt ranges, which may have had markers.
//!
//! A range that no earlier index covers gets a [placeholder](AbortedTransaction::placeholder). Lookups fail for the records whose outcome it
//! leaves open. Once the range is readable again, recovery derives the indexes and producer snapshots from there on anew.
//! An empty file repeats the offset of each placeholder, because an operator may restore the index together with its segment.

use std::collections::BTreeSet;
use std::path::PathBuf;

use bytes::Bytes;
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::types::Offset;
use millrace_io::EnvFile;

use crate::log::corruption::{CorruptRange, PossibleMarkers};
use crate::log::file_names::placeholder_file_name;
use crate::log::transaction_index::{AbortedTransaction, ending_from, sort_by_marker};
use crate::shard::event::StorageError;
use crate::storage::integrity::verify_segment::SuspectSegment;
use crate::storage::recovery::recover_log::RecoveryInput;
use crate::storage::recovery::segment_scan::{ScannedSegment, read_chunk};
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::write::seal::replace_file;
use crate::storage::{Storage, none_if_missing, storage_error};

fn placeholder_path(dir: &PartitionDir, offset: Offset) -> PathBuf {
    dir.path.join(placeholder_file_name(offset))
}

/// The entry whose marker is at this offset.
fn entry_at(entries: &[AbortedTransaction], offset: Offset) -> Option<&AbortedTransaction> {
    ending_from(entries, offset).first().filter(|entry| entry.last_offset == offset)
}

async fn possible_markers(
    segment: &ScannedSegment<EnvFile>,
    range: &CorruptRange,
) -> Result<PossibleMarkers, StorageError> {
    let head_end = range.position + HEADER_BYTES as u64;
    let file = segment.file.as_ref().filter(|_| head_end <= segment.file_bytes);
    let Some(file) = file else { return Ok(PossibleMarkers::Any) };
    let head = read_chunk(file, &segment.path, range.position, head_end).await?;
    Ok(range.possible_markers(&head))
}

impl Storage {
    /// Completes the aborted transactions that a scan has found in a segment with corrupt ranges.
    pub(super) async fn index_corrupt_ranges(
        &self,
        dir: &PartitionDir,
        segment: &mut ScannedSegment<EnvFile>,
    ) -> Result<(), StorageError> {
        if segment.corrupt_ranges.is_empty() {
            return Ok(());
        }
        let is_complete = self.adopt_stored_entries(dir, segment).await?;
        if segment.file.is_none() {
            segment.file = self.0.open_files.segment(dir, segment.base_offset).await?;
        }
        for (range, &oldest) in segment.corrupt_ranges.iter().zip(&segment.open_at_corruption) {
            let mut entries = segment.aborted.iter();
            if let Some(kept) =
                entries.find(|it| it.is_placeholder() && range.contains(it.last_offset))
            {
                self.write_placeholder_file(dir, kept.last_offset).await?;
                continue;
            }
            if is_complete && range.is_within(segment.valid_end) {
                continue;
            }
            // After a lost end, open transactions hold back the last stable offset.
            let mut offsets = range.first_offset..range.next_offset.min(segment.next_offset);
            let Some(free) = offsets.find(|at| entry_at(&segment.aborted, *at).is_none()) else {
                continue;
            };
            let oldest = match possible_markers(segment, range).await? {
                PossibleMarkers::None { is_transactional: false } => continue,
                // The index lacks the start of its transaction.
                PossibleMarkers::None { is_transactional: true } => None,
                PossibleMarkers::One(_) | PossibleMarkers::Any => oldest,
            };
            self.write_placeholder_file(dir, free).await?;
            segment.aborted.push(AbortedTransaction::placeholder(free, oldest));
            sort_by_marker(&mut segment.aborted);
        }
        Ok(())
    }

    /// Takes over what the index file knows of the corrupt ranges. Returns whether that file covers the whole segment.
    async fn adopt_stored_entries(
        &self,
        dir: &PartitionDir,
        segment: &mut ScannedSegment<EnvFile>,
    ) -> Result<bool, StorageError> {
        let (end, mut stored) = (segment.next_offset, Vec::new());
        let add = |entries: &[AbortedTransaction]| stored.extend_from_slice(entries);
        let pages = self.read_transaction_index(dir, segment.base_offset..Offset::MAX, add).await?;
        stored.retain(|entry| entry.last_offset < end);
        // An index is written before the snapshot at its end.
        let is_complete = pages.is_some()
            && segment.aborted.iter().all(|found| entry_at(&stored, found.last_offset).is_some())
            && self.read_producer_snapshot(dir, end).await?.is_some();
        if is_complete {
            // Without a commit marker, the scan has taken the committed records for a part of the next abort.
            segment.aborted = stored;
        } else {
            let ranges = &segment.corrupt_ranges;
            stored.retain(|entry| ranges.iter().any(|range| range.contains(entry.last_offset)));
            segment.aborted.append(&mut stored);
            sort_by_marker(&mut segment.aborted);
        }
        Ok(is_complete)
    }

    /// Before a recovery, reports the corrupt ranges that have placeholders. If one of them has been restored or repaired, makes the recovery
    /// scan the log from its segment on.
    pub(super) async fn review_placeholders(
        &self,
        dir: &PartitionDir,
        input: &mut RecoveryInput,
    ) -> Result<(), StorageError> {
        let mut all = input.transaction_indexes.placeholders.clone();
        let first = input.segments.first().copied().unwrap_or(Offset::MAX);
        self.remove_placeholder_files(dir, all.range(..first).copied()).await?;
        // A move to another log directory keeps only the indexes, and a full disk may have had no room for a file.
        for &base_offset in &input.transaction_indexes.segments {
            let add = |entries: &[AbortedTransaction]| {
                all.extend(
                    entries.iter().filter(|it| it.is_placeholder()).map(|it| it.last_offset),
                );
            };
            self.read_transaction_index(dir, base_offset..Offset::MAX, add).await?;
        }
        for &offset in all.difference(&input.transaction_indexes.placeholders) {
            self.write_placeholder_file(dir, offset).await?;
        }
        let segment_of = |offset: &Offset| input.segments.range(..=offset).next_back().copied();
        for base_offset in BTreeSet::from_iter(all.iter().filter_map(segment_of)) {
            let suspect = SuspectSegment {
                base_offset,
                content_end: u64::MAX,
                end_offset: None,
                is_sealed: false,
            };
            let Some(found) = Box::pin(self.scan_for_corruption(dir, suspect)).await? else {
                continue;
            };
            self.0.open_files.evict_segment(dir, base_offset);
            let mut ranges = found.corrupt_ranges;
            let mut own = all.iter().filter(|offset| segment_of(offset) == Some(base_offset));
            if !own.all(|offset| ranges.iter().any(|range| range.contains(*offset))) {
                // The placeholder of a missing segment is in the index of the one before it.
                let from = all
                    .range(base_offset..)
                    .next()
                    .and_then(|first| segment_of(&(first - 1)))
                    .unwrap_or(base_offset);
                self.discard_segment_checkpoints().await?;
                input.segment_checkpoint = None;
                input.snapshots.retain(|offset| *offset <= from);
                self.remove_snapshots_after(dir, from).await?;
                return self.remove_placeholder_files(dir, all.range(base_offset..).copied()).await;
            }
            // The recovery itself finds the ranges at the end of a file, and those that the write-ahead log shortens.
            ranges
                .retain(|it| it.end_position != u64::MAX && !input.redo.contains_key(&base_offset));
            self.0.corrupt_ranges.add(dir, base_offset, ranges);
        }
        Ok(())
    }

    /// The broker has to start on a full disk, so the file is left to a later start then.
    async fn write_placeholder_file(
        &self,
        dir: &PartitionDir,
        offset: Offset,
    ) -> Result<(), StorageError> {
        match replace_file(self, &placeholder_path(dir, offset), Bytes::new()).await {
            Err(failure) if failure.is_full => Ok(()),
            written => written,
        }
    }

    /// Removes the files of the placeholders at these offsets. One that returns after a crash only causes another scan.
    pub(crate) async fn remove_placeholder_files(
        &self,
        dir: &PartitionDir,
        offsets: impl Iterator<Item = Offset>,
    ) -> Result<(), StorageError> {
        for path in offsets.map(|offset| placeholder_path(dir, offset)) {
            let removed = none_if_missing(self.env().remove_file(&path).await);
            removed.map_err(|error| storage_error("remove", &path, error))?;
        }
        Ok(())
    }
}
