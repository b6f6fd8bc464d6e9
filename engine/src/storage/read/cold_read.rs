//! Cold reads: fetches whole batches from a segment file, without copying them. Every batch from the disk is verified
//! before it is returned.

use std::ops::Range;

use millrace_base::limits::{BLOCK_BYTES, INDEX_INTERVAL_BYTES_MIN, READ_BYTES_MAX};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::types::{LeaderEpoch, Offset};
use millrace_io::EnvFile;
use millrace_io::File;

use crate::log::corruption::CorruptRange;
use crate::log::file_names::FileKind;
use crate::log::index::OffsetPosition;
use crate::log::index_check::names_batch;
use crate::log::offset_gaps::is_contradicted;
use crate::partition::find::DiskRead;
use crate::shard::event::{DiskRecords, StorageError};
use crate::storage::Storage;
use crate::storage::corruption_error;
use crate::storage::integrity::corrupt_ranges::ReadableRange;
use crate::storage::integrity::verify_segment::SuspectSegment;
use crate::storage::limits::COLD_READ_BYTES_MAX;
use crate::storage::limits::COLD_READ_STEP_BYTES_MIN;
use crate::storage::open_files::log_path;
use crate::storage::open_files::segment_file_path;
use crate::storage::read::read_cache::{Demand, SegmentKey};
use crate::storage::read::segment_reader::{Preloaded, SegmentReader};
use crate::storage::scheduler::partition_dirs::DirGuard;
use crate::storage::scheduler::partition_dirs::PartitionDir;

/// Consecutive batches in a segment.
#[derive(Debug, Clone, Copy)]
struct BatchRange {
    begin: u64,
    end: u64,
    next_offset: Offset,
}

/// The batch boundary from which to search for the requested offset.
#[derive(Debug, Clone, Copy)]
struct ReadStart {
    position: u64,
    /// The offset of the index entry for this position.
    indexed_offset: Option<Offset>,
    /// The first offset of the batch at this position, if it is known; later if offsets may be missing.
    expected_offset: Option<Offset>,
}

impl ReadStart {
    fn at_batch(position: u64, offset: Offset) -> Self {
        Self { position, indexed_offset: None, expected_offset: Some(offset) }
    }

    fn from_index(OffsetPosition { offset, position }: OffsetPosition, segment: Offset) -> Self {
        match position {
            0 => Self::at_batch(0, segment),
            _ => Self {
                position: u64::from(position),
                indexed_offset: Some(offset),
                expected_offset: None,
            },
        }
    }
}

/// Reads batches from the one that contains the requested offset on.
pub(crate) async fn read(
    storage: &Storage,
    dir: &DirGuard,
    plan: DiskRead,
) -> Result<DiskRecords, StorageError> {
    wait_for_turn(storage, &plan).await;
    let permit = storage.0.read_permits.acquire().await;
    let result = Box::pin(async {
        match read_around_corruption(storage, dir, plan).await {
            Ok(records) if plan.lists_aborted && !records.slices.is_empty() => {
                add_aborted(storage, dir, plan.offset, records).await
            }
            result => result,
        }
    })
    .await;
    drop(permit);
    // Errors do not matter once the partition has been deleted.
    if dir.is_removed() { result.or(Ok(DiskRecords::default())) } else { result }
}

/// Leaves time for commits if the shard is writing.
async fn wait_for_turn(storage: &Storage, plan: &DiskRead) {
    let (queue, env) = (&storage.0.read_queue, storage.env());
    queue.note_written(env.now(), storage.wal_bytes() + storage.segment_bytes());
    // The position in a sealed segment is not known yet, so the last read of each one may be charged too much.
    let available = plan.to.saturating_sub(plan.from.map_or(0, |from| from.position.into()));
    let available = usize::try_from(available).unwrap_or(usize::MAX);
    let len = plan.bytes_max.min(COLD_READ_BYTES_MAX).min(available);
    if let Some(start) = queue.schedule(env.now(), len) {
        env.sleep_until(start).await;
    }
}

/// Adds the aborted transactions of batches that were read from `offset` on.
async fn add_aborted(
    storage: &Storage,
    dir: &PartitionDir,
    offset: Offset,
    records: DiskRecords,
) -> Result<DiskRecords, StorageError> {
    Ok(match storage.find_aborted(dir, offset..records.next_offset, &[]).await? {
        Some(aborted) => DiskRecords { aborted, ..records },
        // Retention has deleted the batches meanwhile. The next fetch reports that.
        None => DiskRecords { next_offset: offset, ..DiskRecords::default() },
    })
}

/// Reads batches. If something invalid is found, verifies the whole segment and tries again, now knowing its
/// corrupt ranges.
async fn read_around_corruption(
    storage: &Storage,
    dir: &PartitionDir,
    plan: DiskRead,
) -> Result<DiskRecords, StorageError> {
    let corrupt_ranges = &storage.0.corrupt_ranges;
    let readable = || corrupt_ranges.readable_range(dir, plan.segment, plan.offset, plan.to);
    match read_batches(storage, dir, plan, readable()?).await {
        Err(error) if error.is_corruption => {
            forget_bytes(storage, dir, plan.segment);
            let suspect = SuspectSegment {
                base_offset: plan.segment,
                content_end: plan.to,
                end_offset: plan.expected.end_offset,
                is_sealed: plan.from.is_none(),
            };
            storage.verify_segment(dir, suspect).await?;
            read_batches(storage, dir, plan, readable()?).await
        }
        result => result,
    }
}

/// Follows an invalid read, because the disk may return something else next time.
pub(super) fn forget_bytes(storage: &Storage, dir: &PartitionDir, segment: Offset) {
    storage.0.read_cache.evict_segment(dir, segment);
    storage.0.read_ahead.evict_bytes((dir.incarnation, segment));
}

async fn read_batches(
    storage: &Storage,
    dir: &PartitionDir,
    plan: DiskRead,
    readable: ReadableRange,
) -> Result<DiskRecords, StorageError> {
    let content = plan.to;
    let plan = DiskRead { to: readable.to, ..plan };
    let Some(file) = storage.0.open_files.segment(dir, plan.segment).await? else {
        return Err(corruption_error("open", &log_path(dir, plan.segment), "the file is missing"));
    };
    let read_ahead = &storage.0.read_ahead;
    let cursor = read_ahead.cursor(dir, plan.segment, plan.offset).filter(|at| *at < plan.to);
    let start = match (cursor, plan.from) {
        (Some(position), _) => ReadStart::at_batch(position, plan.offset),
        (None, Some(indexed)) => ReadStart::from_index(indexed, plan.segment),
        (None, None) => look_up_start(storage, dir, &plan, content).await?,
    };
    let start = match readable.from {
        Some((position, offset)) if position > start.position => {
            ReadStart::at_batch(position, offset)
        }
        _ => start,
    };
    let budget = plan.bytes_max.min(COLD_READ_BYTES_MAX);
    let skipped = if cursor.is_some() { 0 } else { INDEX_INTERVAL_BYTES_MIN.get() as usize };
    let step = (budget + skipped + BLOCK_BYTES).next_multiple_of(COLD_READ_STEP_BYTES_MIN);
    let wanted = start.position..start.position + (budget + skipped + HEADER_BYTES) as u64;
    let path = log_path(dir, plan.segment);
    let mut reader = SegmentReader::new(file.clone(), path, plan.to, step)
        .through(&storage.0.read_queue)
        .wanting_up_to(wanted.end)
        .trusting_from(cursor);
    let segment = (dir.incarnation, plan.segment);
    storage.0.read_cache.note_reader();
    preload(storage, &mut reader, segment, wanted).await;
    let Some(range) = find_batches(&mut reader, start, &plan, budget as u64).await? else {
        return Ok(DiskRecords { next_offset: plan.limit, ..DiskRecords::default() });
    };
    if is_too_large(range.end - range.begin, &plan) {
        let unread_bytes = (range.end - range.begin) as usize;
        read_ahead.advance(segment, start.position..start.position, reader.into_last_read());
        return Ok(DiskRecords {
            next_offset: plan.offset,
            unread_bytes,
            ..DiskRecords::default()
        });
    }
    if reader.buffered_end() < range.end {
        // The batch is larger than the reader has asked for.
        preload(storage, &mut reader, segment, range.begin..range.end).await;
    }
    let mut reader = reader.wanting_up_to(range.end);
    reader.fill(range.begin, range.end).await?;
    let range = match verify_batches(&mut reader, range, &plan).await? {
        VerifiedBatches::Valid(range) => range,
        VerifiedBatches::WrongEpoch(corrupt) => {
            let error = corruption_error("read", &log_path(dir, plan.segment), corrupt.to_string());
            storage.0.corrupt_ranges.add(dir, plan.segment, vec![corrupt]);
            return Err(error);
        }
    };
    let is_repeated = read_ahead.cursor(dir, plan.segment, range.next_offset).is_some();
    read_ahead.set_cursor(dir, plan.segment, range.next_offset, range.end);
    let slices = reader.slices(range.begin, range.end);
    read_ahead.advance(segment, start.position..range.end, reader.into_last_read());
    if cursor.is_some() {
        prepare_next_read(storage, (segment, &file), range, &plan, is_repeated);
    }
    Ok(DiskRecords { slices, next_offset: range.next_offset, ..DiskRecords::default() })
}

fn is_too_large(bytes: u64, plan: &DiskRead) -> bool {
    bytes > plan.bytes_max.max(plan.first_batch_bytes_max) as u64
}

/// Gives the reader the beginning of a range as far as it is in memory, unless the reader has more.
pub(super) async fn preload(
    storage: &Storage,
    reader: &mut SegmentReader<EnvFile>,
    segment: SegmentKey,
    range: Range<u64>,
) {
    let (mut parts, mut end) = (Vec::new(), range.start);
    while end < range.end {
        let mut more = storage.0.read_cache.get(segment, end..range.end).await;
        if more.is_empty() {
            let Some(bytes) = storage.0.read_ahead.get(segment, end).await else { break };
            more.push(Preloaded { bytes, verified: None });
        }
        end += more.iter().map(|part| part.bytes.len() as u64).sum::<u64>();
        parts.append(&mut more);
    }
    if end > reader.buffered_end() {
        reader.preload(range.start, parts);
    }
}

/// Starts to read what a sequential reader will want next. The cache reads whole blocks, so it gets one that the
/// reader has begun only if the read `is_repeated`, which shows that the records have several readers.
fn prepare_next_read(
    storage: &Storage,
    (segment, file): (SegmentKey, &EnvFile),
    delivered: BatchRange,
    plan: &DiskRead,
    is_repeated: bool,
) {
    let (cache, read_ahead) = (&storage.0.read_cache, &storage.0.read_ahead);
    let (position, last_bytes) = (delivered.end, (delivered.end - delivered.begin) as usize);
    let budget = plan.bytes_max.max(last_bytes).min(COLD_READ_BYTES_MAX) + HEADER_BYTES;
    let end = plan.to.min(position + budget.max(COLD_READ_STEP_BYTES_MIN) as u64);
    let missing = read_ahead.first_missing(segment, position);
    let (from, demand) = match is_repeated {
        true => (position, Demand::RepeatedRead),
        false => (cache.skip_begun_block(segment, missing), Demand::FirstRead),
    };
    let is_loaded = from < end && cache.load((segment, file), &(from..end), plan.to, demand);
    if missing < position + budget as u64 {
        read_ahead.prefetch((segment, file), missing..if is_loaded { from } else { end });
    }
}

/// Looks up the requested offset in the index file.
async fn look_up_start(
    storage: &Storage,
    dir: &PartitionDir,
    plan: &DiskRead,
    content: u64,
) -> Result<ReadStart, StorageError> {
    let Some(index) = storage.sealed_index(dir, plan.segment, content).await? else {
        let path = segment_file_path(dir, plan.segment, FileKind::OffsetIndex);
        return Err(corruption_error("read", &path, "the index is missing or corrupt"));
    };
    Ok(ReadStart::from_index(index.offsets().lookup(plan.offset), plan.segment))
}

/// Searches the batch headers from `start` on for the requested batches. Only a range with one batch can be larger
/// than the plan allows.
async fn find_batches<F: File>(
    reader: &mut SegmentReader<F>,
    start: ReadStart,
    plan: &DiskRead,
    budget: u64,
) -> Result<Option<BatchRange>, StorageError> {
    let mut found: Option<BatchRange> = None;
    let mut at = start.position;
    let mut expected = start.expected_offset;
    let mut indexed = start.indexed_offset;
    let mut skipped: Option<(u64, BatchHeader)> = None;
    loop {
        if let Some(found) = &found
            && !is_worth_reading(reader, at + HEADER_BYTES as u64, found, budget)
        {
            break;
        }
        let header = match next_header(reader, found.map_or(at, |found| found.begin), at).await {
            Ok(Some(header)) => header,
            Ok(None) => break,
            // The batches before the corrupt one can be returned.
            Err(error) if error.is_corruption && found.is_some() => break,
            Err(error) => return Err(error),
        };
        let offset_min = expected.unwrap_or(plan.segment);
        if header.base_offset < offset_min {
            if found.is_some() {
                break;
            }
            return Err(reader.offset_order_error(at, offset_min, header.base_offset));
        }
        // An entry of an older version of Kafka may have the offset of a later batch.
        let entry = indexed.take_if(|entry| *entry <= header.last_offset());
        if let Some(entry) = entry.filter(|entry| !names_batch(*entry, &header)) {
            return Err(reader.offset_order_error(at, entry, header.last_offset()));
        }
        expected = Some(header.next_offset());
        let end = at + header.size_bytes() as u64;
        if header.last_offset() < plan.offset {
            skipped = Some((at, header));
            reader.release_before(at);
            at = end;
            continue;
        }
        // Checked before the limit, because a corrupt offset may be above it.
        let follows_gap = header.base_offset > offset_min && entry != Some(header.last_offset());
        if follows_gap && !is_gap_confirmed(reader, (at, &header), offset_min, plan).await? {
            if found.is_some() {
                break;
            }
            return Err(reader.offset_order_error(at, offset_min, header.base_offset));
        }
        if header.base_offset <= plan.offset {
            skipped = None;
        }
        if header.base_offset >= plan.limit {
            break;
        }
        if let Some(found) = &found
            && (end - found.begin > budget || !is_worth_reading(reader, end, found, budget))
        {
            break;
        }
        if found.is_none() && is_too_large(end - at, plan) {
            return Ok(Some(BatchRange { begin: at, end, next_offset: header.next_offset() }));
        }
        let begin = found.map_or(at, |found| found.begin);
        found = Some(BatchRange { begin, end, next_offset: header.next_offset() });
        at = end;
    }
    if let Some(entry) = indexed {
        return Err(reader.offset_order_error(start.position, entry, expected.unwrap_or_default()));
    }
    // The requested offset is in a gap, unless corruption has shortened the range of offsets in the batch before it.
    if let Some((position, header)) = skipped
        && !reader.is_intact_on_disk(position, &header).await?
    {
        return Err(reader.checksum_error(position));
    }
    Ok(found)
}

/// Reads the header at `position` and the bytes from `begin` up to it. Skipping any would discard those that are buffered.
async fn next_header<F: File>(
    reader: &mut SegmentReader<F>,
    begin: u64,
    position: u64,
) -> Result<Option<BatchHeader>, StorageError> {
    if begin < position && reader.buffered_end() < position {
        reader.fill(begin, position).await?;
    }
    reader.header(position).await
}

/// Whether what follows the batch at `position` confirms that it begins after the `expected` offset.
async fn is_gap_confirmed<F: File>(
    reader: &mut SegmentReader<F>,
    (position, header): (u64, &BatchHeader),
    expected: Offset,
    plan: &DiskRead,
) -> Result<bool, StorageError> {
    let end = position + header.size_bytes() as u64;
    // The memory for a large batch may not be reserved yet.
    if header.size_bytes() <= READ_BYTES_MAX.get() {
        reader.fill(position, end).await?;
    }
    match reader.header(end).await {
        Ok(Some(next)) => Ok(!is_contradicted(expected, header, next.base_offset)),
        Err(error) if !error.is_corruption => Err(error),
        Ok(None) | Err(_) => {
            Ok(plan.expected.end_offset.is_none_or(|end| header.next_offset() <= end))
        }
    }
}

/// Whether to include one more batch, which extends to `end`. Batches that need another read operation are
/// only worth it while much of the budget is left; otherwise the next fetch starts with them.
fn is_worth_reading<F: File>(
    reader: &SegmentReader<F>,
    end: u64,
    found: &BatchRange,
    budget: u64,
) -> bool {
    let is_buffered = end <= reader.buffered_end();
    let remaining = budget.saturating_sub(found.end - found.begin);
    let is_much = remaining >= budget.min(READ_BYTES_MAX.get() as u64).div_ceil(4).max(1);
    is_buffered || (is_much && end <= reader.content_end())
}

enum VerifiedBatches {
    /// The valid batches at the start of the range.
    Valid(BatchRange),
    /// The first batch has a valid checksum, but the wrong leader epoch.
    WrongEpoch(CorruptRange),
}

/// Verifies buffered batches. Returns those before the first corrupt one, or an error if that is the first.
async fn verify_batches<F: File>(
    reader: &mut SegmentReader<F>,
    range: BatchRange,
    plan: &DiskRead,
) -> Result<VerifiedBatches, StorageError> {
    let mut valid = BatchRange { end: range.begin, ..range };
    while valid.end < range.end {
        let Some(header) = reader.header(valid.end).await? else { break };
        let end = valid.end + header.size_bytes() as u64;
        let is_intact = reader.is_intact(valid.end, &header);
        let wrong_epoch = mismatched_epoch(reader, &header, end, plan).await;
        if valid.end == range.begin {
            if !is_intact {
                return Err(reader.checksum_error(valid.end));
            }
            if let Some(known) = wrong_epoch {
                let corrupt = CorruptRange::with_wrong_epoch(valid.end, &header, known);
                return Ok(VerifiedBatches::WrongEpoch(corrupt));
            }
        } else if !is_intact || wrong_epoch.is_some() {
            break;
        }
        valid.end = end;
        valid.next_offset = header.next_offset();
    }
    Ok(VerifiedBatches::Valid(valid))
}

/// Returns the leader epoch that a batch should have if its own is corrupt. If the next batch, which starts
/// at `end`, has the same epoch, the batches are right and the epoch checkpoint is wrong.
async fn mismatched_epoch<F: File>(
    reader: &mut SegmentReader<F>,
    header: &BatchHeader,
    end: u64,
    plan: &DiskRead,
) -> Option<LeaderEpoch> {
    let found = header.partition_leader_epoch;
    // Messages of older formats have no epoch, not even after compaction has converted them.
    let expected = plan.expected.epoch.filter(|epoch| *epoch != found && found != -1)?;
    if let Ok(Some(next)) = reader.header(end).await
        && next.partition_leader_epoch == found
    {
        tracing::warn!(
            offset = header.base_offset,
            found,
            expected,
            "leader-epoch-checkpoint does not match the batches: using the epochs of the batches"
        );
        return None;
    }
    Some(expected)
}
