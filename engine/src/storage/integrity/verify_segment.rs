//! Verifies a whole segment after a read has found something invalid in it: records its corrupt ranges, and
//! rebuilds its index if that was the cause.

use std::path::Path;

use bytes::Bytes;
use millrace_base::limits::INDEX_INTERVAL_BYTES_MIN;
use millrace_formats::types::Offset;
use millrace_io::EnvFile;

use crate::log::corruption::CorruptRange;
use crate::log::file_names::{FileKind, FileState, LogFileName};
use crate::log::index::IndexRules;
use crate::shard::event::StorageError;
use crate::storage::Storage;
use crate::storage::limits::REBUILT_INDEX_BYTES_MAX;
use crate::storage::open_files::log_path;
use crate::storage::open_files::segment_file_path;
use crate::storage::recovery::log_state::LogState;
use crate::storage::recovery::segment_scan::ScannedSegment;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::storage_error;
use crate::storage::write::seal::replace_file;

/// A segment to verify.
#[derive(Debug, Clone, Copy)]
pub struct SuspectSegment {
    pub base_offset: Offset,
    /// The position at which its content ends.
    pub content_end: u64,
    /// The offset at which the log continues after that content, if it is known.
    pub end_offset: Option<Offset>,
    /// Whether the segment has index files.
    pub is_sealed: bool,
}

impl Storage {
    /// Reads a whole segment, unless that was done a moment ago and it has an index. Returns whether it did.
    pub(crate) async fn verify_segment(
        &self,
        dir: &PartitionDir,
        suspect: SuspectSegment,
    ) -> Result<bool, StorageError> {
        let permit = self.0.verify_permits.acquire().await;
        let (corrupt_ranges, now) = (&self.0.corrupt_ranges, self.env().now());
        // On a full disk, a rebuilt index is only in the cache, which can lose it at any time.
        let lacks_index = suspect.is_sealed
            && self.sealed_index(dir, suspect.base_offset, suspect.content_end).await?.is_none();
        if !lacks_index && !corrupt_ranges.is_verification_due(dir, suspect.base_offset, now) {
            return Ok(false);
        }
        corrupt_ranges.mark_verified(dir, suspect.base_offset, now);
        let Some(found) = self.scan_for_corruption(dir, suspect).await? else {
            corrupt_ranges.mark_damaged(dir, suspect.base_offset);
            return Ok(false);
        };
        if lacks_index || (suspect.is_sealed && found.corrupt_ranges.is_empty()) {
            self.rebuild_index(dir, &found).await;
        }
        corrupt_ranges.add(dir, suspect.base_offset, found.corrupt_ranges);
        drop(permit);
        Ok(true)
    }

    /// Verifies every batch of a segment, continuing after corrupt ones. Returns `None` if its file is
    /// missing.
    pub(crate) async fn scan_for_corruption(
        &self,
        dir: &PartitionDir,
        suspect: SuspectSegment,
    ) -> Result<Option<ScannedSegment<EnvFile>>, StorageError> {
        let base = suspect.base_offset;
        let Some(file) = self.0.open_files.segment(dir, base).await? else { return Ok(None) };
        let offset_end = match suspect.end_offset {
            Some(offset) => offset,
            None => self.next_base_offset(dir, base).await?.unwrap_or(Offset::MAX),
        };
        let rules = IndexRules {
            interval_bytes: INDEX_INTERVAL_BYTES_MIN.get(),
            file_bytes_max: REBUILT_INDEX_BYTES_MAX,
        };
        let path = log_path(dir, base);
        let mut found = ScannedSegment::new(base, rules, offset_end, path, Some(file)).await?;
        found.file_bytes = found.file_bytes.min(suspect.content_end);
        found.scan_past_corruption(offset_end, &mut LogState::offsets_only(base)).await?;
        if found.valid_end < suspect.content_end {
            let stop = found.stop;
            found.corrupt_ranges.push(CorruptRange {
                position: found.valid_end,
                end_position: suspect.content_end,
                first_offset: found.next_offset,
                next_offset: offset_end,
                reason: format!("no valid batch follows ({stop})"),
            });
        }
        Ok(Some(found))
    }

    /// The base offset of the next segment.
    async fn next_base_offset(
        &self,
        dir: &PartitionDir,
        base: Offset,
    ) -> Result<Option<Offset>, StorageError> {
        let entries = self.env().list_dir(&dir.path).await;
        let entries = entries.map_err(|error| storage_error("list", &dir.path, error))?;
        let logs = entries.iter().filter_map(|entry| LogFileName::parse(&entry.name));
        let is_log =
            |file: &LogFileName| file.kind == FileKind::Log && file.state == FileState::Live;
        Ok(logs.filter(is_log).map(|file| file.offset).filter(|offset| *offset > base).min())
    }

    /// Replaces the index files of a segment with indexes built while it was scanned.
    async fn rebuild_index(&self, dir: &PartitionDir, found: &ScannedSegment<EnvFile>) {
        let base = found.base_offset;
        let index = found.index.clone().into_sealed();
        let path = segment_file_path(dir, base, FileKind::OffsetIndex);
        let (offsets, times) = (index.offset_bytes(), index.time_bytes());
        let files = [
            (path.clone(), Bytes::copy_from_slice(offsets)),
            (segment_file_path(dir, base, FileKind::TimeIndex), Bytes::copy_from_slice(times)),
        ];
        self.0.index_cache.insert_rebuilt(dir, base, index);
        self.0.corrupt_ranges.set_stale_index(dir, base, true);
        tracing::warn!(file = %path.display(),
            "the index of a segment does not match its log: rebuilding it");
        for (path, content) in files {
            if let Err(error) = self.write_rebuilt_index(&path, content).await {
                tracing::warn!(%error, "cannot write a rebuilt index");
                return;
            }
        }
        self.0.corrupt_ranges.set_stale_index(dir, base, false);
    }

    /// The job that seals the segment may be writing the same index. It would fail if its temporary file were taken away.
    async fn write_rebuilt_index(&self, path: &Path, content: Bytes) -> Result<(), StorageError> {
        let rebuilt = path.with_added_extension("rebuilt.tmp");
        replace_file(self, &rebuilt, content).await?;
        let renamed = self.env().rename(&rebuilt, path).await;
        renamed.map_err(|error| storage_error("rename", &rebuilt, error))
    }
}
