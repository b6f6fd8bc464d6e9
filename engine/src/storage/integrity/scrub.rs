//! The background scrub: reads sealed segments at a limited rate, verifies every batch, and compares the
//! indexes and producer snapshots with the log.

use std::path::Path;
use std::sync::Arc;

use millrace_base::limits::BATCH_BYTES_MAX;
use millrace_formats::types::LeaderEpoch;
use millrace_io::File;

use crate::log::corruption::CorruptRange;
use crate::log::file_names::FileKind;
use crate::log::index_check::IndexCheck;
use crate::log::scan::{ScanRules, ScannedBatch, SegmentScanner, StopReason};
use crate::log::segment::SealedSegment;
use crate::partition::epochs::LeaderEpochs;
use crate::partition::producer_snapshot;
use crate::shard::event::{ScrubLog, ScrubSummary, StorageError};
use crate::storage::Storage;
use crate::storage::integrity::verify_segment::SuspectSegment;
use crate::storage::open_files::log_path;
use crate::storage::recovery::segment_scan::read_chunk;
use crate::storage::scheduler::partition_dirs::DirGuard;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::storage_error;

pub(crate) struct Scrub<'a> {
    storage: &'a Storage,
    bytes_per_second: u64,
    summary: ScrubSummary,
}

/// Compares the leader epochs of batches, which are not covered by their checksums, with the partition's
/// epoch history.
struct EpochCheck<'a> {
    known_epochs: &'a LeaderEpochs,
    /// The last batch, if its epoch differs from the history. It is corrupt unless the next batch has the
    /// same epoch.
    mismatch: Option<(CorruptRange, LeaderEpoch)>,
    corrupt_ranges: Vec<CorruptRange>,
}

impl<'a> Scrub<'a> {
    pub(crate) fn new(storage: &'a Storage, bytes_per_second: u64) -> Self {
        Self {
            storage,
            bytes_per_second: bytes_per_second.max(1),
            summary: ScrubSummary::default(),
        }
    }

    /// Reads all segments once. Partitions whose directory has another incarnation by then are skipped.
    pub(crate) async fn run(mut self, logs: Vec<ScrubLog>, incarnations: &[u64]) -> ScrubSummary {
        for (log, incarnation) in logs.into_iter().zip(incarnations) {
            for segment in &log.segments {
                // Acquired for each segment anew, because removing the partition waits for the guard.
                let Some(dir) = self.acquire_dir(&log.dir, *incarnation) else { break };
                dir.scrubbed.set(Some(segment.base_offset));
                let result = self.scrub_segment(&dir, &log, segment).await;
                dir.scrubbed.set(None);
                if let Err(error) = result
                    && !dir.is_removed()
                {
                    tracing::error!(%error, "cannot scrub a segment");
                    self.summary.failures += 1;
                }
            }
        }
        self.summary
    }

    fn acquire_dir(&self, path: &Arc<Path>, incarnation: u64) -> Option<DirGuard> {
        let dir = self.storage.0.partition_dirs.acquire(path);
        (dir.incarnation == incarnation && !dir.is_removed() && !dir.is_leaving()).then_some(dir)
    }

    async fn scrub_segment(
        &mut self,
        dir: &PartitionDir,
        log: &ScrubLog,
        segment: &SealedSegment,
    ) -> Result<(), StorageError> {
        let base = segment.base_offset;
        let version = dir.sealed_files.version();
        if dir.sealed_files.current(base).is_some_and(|current| current != *segment) {
            return Ok(());
        }
        let Some(file) = self.storage.0.open_files.segment(dir, base).await? else {
            self.storage.0.corrupt_ranges.mark_damaged(dir, base);
            return Ok(());
        };
        let stored = self.storage.read_index_files(dir, base).await?;
        let (offsets, times) =
            stored.as_ref().map_or((None, None), |(o, t)| (Some(&o[..]), Some(&t[..])));
        let mut indexes = IndexCheck::new(base, offsets, times).strict();
        let mut epochs =
            EpochCheck { known_epochs: &log.epochs, mismatch: None, corrupt_ranges: Vec::new() };
        let mut scanner = SegmentScanner::skipping_large_records(ScanRules {
            first_offset: base,
            position: 0,
            batch_bytes_max: BATCH_BYTES_MAX,
            has_offset_gaps: true,
        });
        let path = log_path(dir, base);
        let size =
            file.size().await.map_err(|error| storage_error("read the size of", &path, error))?;
        let (mut at, content_end) = (0, segment.bytes.min(size));
        while at < content_end && !dir.is_removed() && !dir.is_leaving() {
            let chunk = read_chunk(&file, &path, at, content_end).await?;
            at += chunk.len() as u64;
            let wants_more = scanner.feed(&chunk, |batch| {
                indexes.check_batch(&batch);
                epochs.check_batch(&batch);
            });
            let bytes = chunk.len() as u64;
            self.summary.bytes += bytes;
            drop(chunk);
            if !wants_more {
                break;
            }
            self.throttle(bytes.saturating_mul(1_000) / self.bytes_per_second).await;
        }
        if dir.is_leaving() {
            return Ok(());
        }
        // If segments were replaced meanwhile, the index files may be those of another segment than the log.
        let _access = dir.sealed_files.share().await;
        if dir.is_removed() || dir.sealed_files.version() != version {
            return Ok(());
        }
        self.summary.segments += 1;
        let end = scanner.finish();
        let is_whole = end.stop == StopReason::CleanEnd
            && end.position == segment.bytes
            && end.next_offset <= segment.next_offset;
        let has_index = stored.is_some();
        let index_problem = indexes.finish(end.position, end.next_offset);
        if !is_whole || !has_index || index_problem.is_some() {
            let content_end = segment.bytes;
            let suspect = SuspectSegment {
                base_offset: base,
                content_end,
                end_offset: Some(segment.next_offset),
                is_sealed: true,
            };
            self.storage.verify_segment(dir, suspect).await?;
            self.summary.indexes += u64::from(is_whole);
        }
        self.storage.0.corrupt_ranges.add(dir, base, epochs.finish());
        self.check_producer_snapshot(dir, segment).await
    }

    async fn check_producer_snapshot(
        &mut self,
        dir: &PartitionDir,
        segment: &SealedSegment,
    ) -> Result<(), StorageError> {
        let offset = segment.next_offset;
        let content =
            self.storage.read_auxiliary_file(dir, offset, FileKind::ProducerSnapshot).await?;
        let Some(Err(error)) = content.map(|content| producer_snapshot::decode(&content)) else {
            return Ok(());
        };
        self.summary.snapshots += 1;
        tracing::warn!(dir = %dir.path.display(), offset, %error,
            "a producer snapshot is corrupt: recovery will use an older one and the log");
        Ok(())
    }

    async fn throttle(&self, ms: u64) {
        let env = self.storage.env();
        env.sleep_until(env.now().plus_ms(ms)).await;
    }
}

impl EpochCheck<'_> {
    fn check_batch(&mut self, batch: &ScannedBatch<'_>) {
        let header = batch.header;
        let found = header.partition_leader_epoch;
        if let Some((range, epoch)) = self.mismatch.take()
            && epoch != found
        {
            self.corrupt_ranges.push(range);
        }
        // Messages of older formats have no epoch.
        let Some(known) = self
            .known_epochs
            .epoch_of(header.base_offset)
            .filter(|epoch| *epoch != found && found != -1)
        else {
            return;
        };
        self.mismatch =
            Some((CorruptRange::with_wrong_epoch(batch.position, header, known), found));
    }

    fn finish(mut self) -> Vec<CorruptRange> {
        self.corrupt_ranges.extend(self.mismatch.map(|(range, _)| range));
        self.corrupt_ranges
    }
}
