//! Cleans a log in the background. Reads and writes run here. Everything that needs much processor time runs in
//! [`Env::compute_in_background`], except for batches that need a grant of memory to be decompressed.
//!
//! Segments are replaced in groups, from the beginning of the log on, so that a tombstone is never removed before the values that
//! it deletes.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use millrace_base::limits::{DECOMPRESSION_STEPS, OFFSET_MAP_BYTES_MAX, SPILL_FREE_SPACE_DIVISOR};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::types::{Nanos, Offset};

use crate::compaction::KeyIndex;
use crate::compaction::filter::{
    InvalidBatch, KeyCollector, LatestRecords, RecordFilter, RetentionRules,
};
use crate::compaction::groups::group_segments;
use crate::compaction::key_sorter::{KeySorter, RecordBitmap, SortLimits};
use crate::compaction::offset_map::OffsetMap;
use crate::compaction::transactions::Transactions;
use crate::log::index::IndexRules;
use crate::log::scan::ScannedBatch;
use crate::log::segment::SealedSegment;
use crate::log::transaction_index::AbortedTransaction;
use crate::partition::append::index_rules;
use crate::shard::event::{Compaction, CompactionSummary, Event, StorageError};
use crate::storage::open_files::log_path;
use crate::storage::recovery::segment_scan::read_chunk;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::transaction_indexes::IndexPage;
use crate::storage::write::cleaned_segment::{CleanedSegmentWriter, remove_cleaned_files};
use crate::storage::write::cleaner_scan::{CleanerScan, Visit};
use crate::storage::write::replace_segments::{NewSegment, load_metadata, replace_segments};
use crate::storage::write::spill_file::SpillFile;
use crate::storage::{Abort, Storage, corruption_error};

/// The longest time without a check whether the cleaning has to end, in milliseconds.
const PAUSE_MS_MAX: u64 = 50;

/// Runs the job. Returns none if it was cancelled.
pub(crate) async fn compact(
    storage: &Storage,
    dir: &PartitionDir,
    mut request: Compaction,
    emit: &dyn Fn(Event),
) -> Result<Option<CompactionSummary>, StorageError> {
    let _reads = Rc::clone(&dir.long_reads);
    let cleaner = LogCleaner {
        storage,
        dir,
        index_rules: index_rules(&request.config),
        bytes_per_second: request.limits.io_bytes_per_second,
        next_io: Cell::new(storage.env().now()),
        recently_aborted: std::mem::take(&mut request.recently_aborted),
        pass_start: Cell::new(0),
    };
    match cleaner.run(request, emit).await {
        Ok(summary) => Ok(Some(summary)),
        Err(Abort::Cancelled) => Ok(None),
        Err(Abort::Failed(error)) => Err(error),
    }
}

struct LogCleaner<'a> {
    storage: &'a Storage,
    dir: &'a PartitionDir,
    index_rules: IndexRules,
    bytes_per_second: Option<u64>,
    /// The bandwidth limit allows the next read or write at this time.
    next_io: Cell<Nanos>,
    recently_aborted: Vec<AbortedTransaction>,
    /// Base offset of the first segment of the current pass.
    pass_start: Cell<Offset>,
}

/// The second pass, and what it has kept since the last write.
struct Rewrite {
    filter: RecordFilter,
    headers: Vec<BatchHeader>,
    batches: Vec<u8>,
    /// Where the last batch of the new segment ends in the current file. None if that is in another file.
    last_batch_end: Option<u64>,
}

impl Rewrite {
    fn add(&mut self, batch: &ScannedBatch<'_>, limit: u64) -> Result<(), InvalidBatch> {
        let end = batch.end();
        let is_last = self.last_batch_end == Some(end);
        let kept =
            self.filter.filter(batch.header, batch.bytes, limit, is_last, &mut self.batches)?;
        self.headers.extend(kept);
        Ok(())
    }
}

impl LogCleaner<'_> {
    async fn run(
        self,
        request: Compaction,
        emit: &dyn Fn(Event),
    ) -> Result<CompactionSummary, Abort> {
        let (latest, spilled_bytes) = self.find_latest_records(&request).await?;
        self.begin_pass(&request.segments);
        let mut summary = CompactionSummary {
            clean_offset: latest.latest_offset() + 1,
            spilled_bytes,
            ..CompactionSummary::default()
        };
        let is_covered = |segment: &SealedSegment| segment.base_offset < summary.clean_offset;
        let covered: Vec<_> = request.segments.into_iter().filter(is_covered).collect();
        let segment_bytes = u64::try_from(request.config.segment_bytes_max()).unwrap_or_default();
        let groups = group_segments(&covered, segment_bytes, self.index_rules);
        let rules = RetentionRules {
            now_ms: request.now_ms,
            delete_retention_ms: request.config.delete_retention_ms,
            producers: request.producers,
        };
        let filter = RecordFilter::new(latest, Transactions::default(), rules);
        let (headers, batches) = (Vec::new(), Vec::new());
        let mut rewrite = Rewrite { filter, headers, batches, last_batch_end: None };
        for group in groups {
            let segment;
            (rewrite, segment) = self.clean_group(&group, rewrite).await?;
            summary.bytes_before += group.iter().map(|segment| segment.bytes).sum::<u64>();
            summary.bytes_after += segment.bytes;
            emit(Event::SegmentsReplaced { partition: request.partition, segment });
        }
        let stats = *rewrite.filter.stats();
        summary.records_before = stats.records_read;
        summary.records_after = stats.records_kept;
        summary.last_delete_horizon_ms = stats.last_delete_horizon_ms;
        // Returning the memory of a large map to the operating system takes long.
        self.compute(move || drop(rewrite)).await?;
        Ok(summary)
    }

    fn begin_pass(&self, segments: &[SealedSegment]) {
        self.pass_start.set(segments.first().map_or(0, |first| first.base_offset));
    }

    /// The aborted transactions that the current pass meets first in this segment. Their markers may be in later segments.
    async fn find_aborted(
        &self,
        segment: &SealedSegment,
    ) -> Result<Vec<AbortedTransaction>, Abort> {
        let offsets = segment.base_offset..segment.next_offset;
        let found = self.storage.find_aborted(self.dir, offsets.clone(), &self.recently_aborted);
        let mut aborted = found.await?.ok_or(Abort::Cancelled)?;
        if offsets.start > self.pass_start.get() {
            aborted.retain(|entry| entry.first_offset >= offsets.start);
        }
        Ok(aborted)
    }

    /// The first pass. Also returns the size of its temporary file.
    async fn find_latest_records(
        &self,
        request: &Compaction,
    ) -> Result<(LatestRecords, u64), Abort> {
        let collector = self.map_keys(request).await?;
        let is_full = collector.is_full();
        let map = collector.into_keys();
        let mapped_offset = map.latest_offset();
        let limits = if is_full { self.sort_limits(request, mapped_offset).await? } else { None };
        let Some(limits) = limits else { return Ok((LatestRecords::Map(map), 0)) };
        // The sort needs its memory.
        self.compute(move || drop(map)).await?;
        match Box::pin(self.sort_keys(request, limits)).await {
            Ok((bitmap, bytes)) if bitmap.latest_offset() >= mapped_offset => {
                return Ok((LatestRecords::Bitmap(bitmap), bytes));
            }
            // The header of a compressed message of an older format does not count its records.
            Ok(too_short) => self.compute(move || drop(too_short)).await?,
            Err(Abort::Failed(failure)) if SpillFile::has_caused(&failure) => {
                tracing::warn!(%failure,
                    "cannot sort the keys of a log in a temporary file: this cleaning covers only those that fit into memory");
            }
            Err(abort) => return Err(abort),
        }
        Ok((LatestRecords::Map(self.map_keys(request).await?.into_keys()), 0))
    }

    /// Puts the keys of the dirty part into an offset map, until that is full.
    async fn map_keys(&self, request: &Compaction) -> Result<KeyCollector<OffsetMap>, Abort> {
        let Compaction { segments, limits, first_dirty_offset: start, .. } = request;
        let end = segments.last().map_or(*start, |last| last.next_offset);
        let map = OffsetMap::new(
            limits.dedupe_buffer_bytes.min(OFFSET_MAP_BYTES_MAX.get()),
            limits.load_factor,
            u64::try_from(end - start).unwrap_or_default(),
            self.random_seed(),
            start - 1,
        );
        let (_, dirty) = segments.split_at(segments.partition_point(|it| it.next_offset <= *start));
        self.collect_keys(dirty, *start, map, async |_| Ok(())).await
    }

    /// The limits for sorting the keys. None if they do not reach beyond `mapped_offset`, up to which the map covers the log.
    async fn sort_limits(
        &self,
        request: &Compaction,
        mapped_offset: Offset,
    ) -> Result<Option<SortLimits>, Abort> {
        // If the free space is unknown, a failed write ends the sort.
        let free_bytes = self.storage.env().free_bytes(&self.dir.path).await.unwrap_or(u64::MAX);
        let disk_bytes = free_bytes / SPILL_FREE_SPACE_DIVISOR / self.running_cleanings();
        let limits = SortLimits::new(request.limits.dedupe_buffer_bytes, disk_bytes);
        // Records are counted only until the offsets that are left would fit even without gaps.
        let mut room = i64::from(limits.records_max);
        for segment in &request.segments {
            if room <= 0 || mapped_offset - segment.base_offset + 1 < room {
                break;
            }
            let count = |(room, end): &mut (i64, Offset), batch: &ScannedBatch<'_>, _| {
                if batch.header.base_offset <= *end {
                    *room -= i64::from(batch.header.record_count);
                }
                Ok(())
            };
            let on_chunk = async |(room, _): &mut (i64, Offset)| Ok((*room > 0).then_some(0));
            (room, _) = self.scan(segment, (room, mapped_offset), count, on_chunk).await?;
        }
        Ok((room > 0).then_some(limits))
    }

    /// Sorts the keys of the log, from its beginning on. Also returns the size of the temporary file.
    async fn sort_keys(
        &self,
        request: &Compaction,
        limits: SortLimits,
    ) -> Result<(RecordBitmap, u64), Abort> {
        let mut file = SpillFile::create(self.storage, self.dir).await?;
        let sorter = KeySorter::new(limits, self.random_seed(), request.first_dirty_offset);
        let spill = async |sorter: &mut KeySorter| self.spill_run(sorter, &mut file).await;
        let collector = self.collect_keys(&request.segments, Offset::MIN, sorter, spill).await?;
        let finish = move || {
            let mut sorter = collector.into_keys();
            sorter.finish();
            sorter
        };
        let mut sorter = self.compute(finish).await?;
        self.spill_run(&mut sorter, &mut file).await?;
        let (runs, bytes) = (file.runs(), file.bytes());
        let mut merger = self.compute(move || sorter.into_merger(runs)).await?;
        while let Some(run) = merger.drained_run() {
            let part = file.read(run, limits.read_bytes(runs)).await?;
            // The original returns the buffer to the pool on this thread.
            let shared = part.clone();
            let refill = move || {
                merger.refill(&shared);
                merger
            };
            merger = self.compute(refill).await?;
            self.pace(part.len() as u64).await?;
        }
        file.close(|| self.check_cancelled().is_err()).await;
        Ok((merger.into_bitmap(), bytes))
    }

    /// Writes the sorter's run if it is complete.
    async fn spill_run(
        &self,
        sorter: &mut KeySorter,
        file: &mut SpillFile<'_>,
    ) -> Result<(), Abort> {
        let Some(run) = sorter.complete_run() else { return Ok(()) };
        for part in file.begin_run(run) {
            file.append(part).await?;
            self.pace(size_of_val(part) as u64).await?;
        }
        sorter.begin_run();
        Ok(())
    }

    /// Adds the keys from `start_offset` on to an index, until that is full.
    async fn collect_keys<K: KeyIndex + Send + 'static>(
        &self,
        segments: &[SealedSegment],
        start_offset: Offset,
        keys: K,
        mut on_chunk: impl AsyncFnMut(&mut K) -> Result<(), Abort>,
    ) -> Result<KeyCollector<K>, Abort> {
        self.begin_pass(segments);
        let mut collector = KeyCollector::new(keys, Transactions::default(), start_offset);
        for segment in segments {
            collector.transactions().add_aborted(&self.find_aborted(segment).await?);
            let add = |collector: &mut KeyCollector<K>, batch: &ScannedBatch<'_>, limit| {
                collector.add_batch(batch.header, batch.bytes, limit)
            };
            collector = self
                .scan(segment, collector, add, async |collector| {
                    on_chunk(collector.keys()).await?;
                    Ok((!collector.is_full()).then_some(0))
                })
                .await?;
            if collector.is_full() {
                break;
            }
            collector.finish_segment(segment.next_offset);
        }
        Ok(collector)
    }

    fn random_seed(&self) -> u128 {
        let env = self.storage.env();
        u128::from(env.random()) << 64 | u128::from(env.random())
    }

    /// Rewrites a group of segments as one, and puts it in their place.
    async fn clean_group(
        &self,
        group: &[SealedSegment],
        rewrite: Rewrite,
    ) -> Result<(Rewrite, SealedSegment), Abort> {
        let base_offset = group.first().map_or(0, |first| first.base_offset);
        let metadata = load_metadata(self.storage, self.dir).await?;
        let written = self.write_group(base_offset, group, rewrite).await;
        let written = written.and_then(|written| self.check_cancelled().map(|()| written));
        if written.is_err() {
            remove_cleaned_files(self.storage, self.dir, base_offset).await;
        }
        let (rewrite, new) = written?;
        let segment = new.segment;
        replace_segments(self.storage, self.dir, metadata, group, new).await?;
        // The shard must hear of the new segment even if the broker is shutting down.
        if self.dir.is_removed() { Err(Abort::Cancelled) } else { Ok((rewrite, segment)) }
    }

    async fn write_group(
        &self,
        base_offset: Offset,
        group: &[SealedSegment],
        mut rewrite: Rewrite,
    ) -> Result<(Rewrite, NewSegment), Abort> {
        let (storage, dir) = (self.storage, self.dir);
        let mut writer =
            CleanedSegmentWriter::create(storage, dir, base_offset, self.index_rules).await?;
        rewrite.filter.begin_segment(group.iter().map(|segment| segment.bytes).sum());
        let last_with_content = group.iter().rposition(|segment| segment.bytes > 0);
        for (index, segment) in group.iter().enumerate() {
            let is_last = last_with_content == Some(index);
            rewrite.last_batch_end = is_last.then_some(segment.bytes);
            rewrite.filter.transactions().add_aborted(&self.find_aborted(segment).await?);
            rewrite = self
                .scan(segment, rewrite, Rewrite::add, async |rewrite| {
                    writer.append(&rewrite.headers, &rewrite.batches).await?;
                    let written = rewrite.batches.len() as u64;
                    rewrite.headers.clear();
                    rewrite.batches.clear();
                    Ok(Some(written))
                })
                .await?;
            if !rewrite.filter.is_in_step(segment.next_offset) {
                let path = log_path(dir, segment.base_offset);
                let reason = "its records differ from those that were read before";
                return Err(corruption_error("clean", &path, reason).into());
            }
        }
        let next_offset = group.last().map_or(base_offset, |last| last.next_offset);
        let transaction_index = rewrite.filter.take_transaction_index();
        // Without a new one, the old one of the first segment would stay.
        let has_file = dir.transaction_indexes.has_any(base_offset..next_offset);
        let transaction_index = Some(transaction_index).filter(|new| has_file || !new.is_empty());
        let entries = transaction_index.as_deref().and_then(AbortedTransaction::parse_index);
        let transaction_pages = entries.as_deref().map(IndexPage::all_of);
        let segment = writer.finish(next_offset, transaction_index).await?;
        Ok((
            rewrite,
            NewSegment { segment, transaction_pages, is_compacted: true, corrupt: Vec::new() },
        ))
    }

    /// Reads a segment in chunks. `visit` gets its batches on another thread. After each chunk and each large batch, `on_chunk`
    /// returns the number of bytes that it has written, or none to stop.
    async fn scan<S: Send + 'static>(
        &self,
        segment: &SealedSegment,
        state: S,
        visit: Visit<S>,
        mut on_chunk: impl AsyncFnMut(&mut S) -> Result<Option<u64>, Abort>,
    ) -> Result<S, Abort> {
        if segment.bytes == 0 {
            return Ok(state);
        }
        let path = log_path(self.dir, segment.base_offset);
        let file = self.storage.0.open_files.segment(self.dir, segment.base_offset).await?;
        let file = file.ok_or_else(|| corruption_error("clean", &path, "the file is missing"))?;
        let corrupt = |reason: String| corruption_error("clean", &path, reason);
        let mut scan = CleanerScan::new(segment.base_offset, state, visit);
        let mut position = 0;
        while position < segment.bytes || scan.deferred_batches() > 0 {
            let mut read = 0;
            if scan.deferred_batches() > 0 {
                scan = self.visit_large_batch(scan).await?;
            } else {
                let chunk = read_chunk(&file, &path, position, segment.bytes).await?;
                read = chunk.len() as u64;
                position += read;
                let feed = move || {
                    scan.feed(&chunk);
                    (scan, chunk)
                };
                let buffer;
                (scan, buffer) = self.compute(feed).await?;
                // Returned to the pool here: the other thread could be interrupted meanwhile, and block the shard's access.
                drop(buffer);
            }
            let written = on_chunk(scan.state().map_err(corrupt)?).await?;
            let Some(written) = written else { return Ok(scan.into_state()) };
            self.pace(read + written).await?;
        }
        Ok(scan.finish().map_err(corrupt)?)
    }

    /// Visits the first deferred batch, with more memory each time until it fits.
    async fn visit_large_batch<S: Send + 'static>(
        &self,
        mut scan: CleanerScan<S>,
    ) -> Result<CleanerScan<S>, Abort> {
        let deferred = scan.deferred_batches();
        for limit in DECOMPRESSION_STEPS.into_iter().skip(1) {
            let resume = move || {
                scan.resume(limit);
                scan
            };
            let resumed = self.storage.decompress_within(limit, resume).await;
            scan = resumed.map_err(|error| self.computation_error(&error))?;
            if scan.deferred_batches() < deferred {
                break;
            }
        }
        Ok(scan)
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Abort> {
        let result = self.storage.env().compute_in_background(work).await;
        result.map_err(|error| self.computation_error(&error))
    }

    fn computation_error(&self, error: &std::io::Error) -> Abort {
        // This is not a failure of the disk.
        corruption_error("clean", &self.dir.path, error.to_string()).into()
    }

    /// How many shards of the broker are cleaning, including this one.
    fn running_cleanings(&self) -> u64 {
        self.storage.0.cleanings.borrow().load(Ordering::Relaxed).max(1) as u64
    }

    /// Waits until the bandwidth limit allows the next read, after so many bytes were read and written.
    async fn pace(&self, bytes: u64) -> Result<(), Abort> {
        let env = self.storage.env();
        if let Some(bytes_per_second) = self.bytes_per_second {
            let bytes_per_second = bytes_per_second / self.running_cleanings();
            let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(bytes_per_second.max(1));
            let nanos = u64::try_from(nanos).unwrap_or(u64::MAX);
            self.next_io.update(|at| Nanos(at.max(env.now()).0.saturating_add(nanos)));
        }
        while env.now() < self.next_io.get() {
            self.check_cancelled()?;
            env.sleep_until(self.next_io.get().min(env.now().plus_ms(PAUSE_MS_MAX))).await;
        }
        self.check_cancelled()
    }

    fn check_cancelled(&self) -> Result<(), Abort> {
        let must_end = self.dir.is_removed() || self.storage.is_stopping();
        if must_end { Err(Abort::Cancelled) } else { Ok(()) }
    }
}
