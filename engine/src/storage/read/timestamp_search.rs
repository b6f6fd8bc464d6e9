//! Finds the first record with at least a given timestamp, among those that are not deleted. Compressed batches are
//! decompressed as a stream, and never held in memory as a whole. Only those of older formats are, which clients cannot produce.

use bytes::Bytes;
use futures_lite::future::yield_now;
use millrace_base::limits::DECOMPRESSED_BYTES_MAX;
use millrace_formats::record::batch::{BatchHeader, TimestampType};
use millrace_formats::record::batches::RecordBatch;
use millrace_formats::record::compression::{CompressionType, DecompressError, Decompressor};
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::record::stream::{RecordStream, StreamError};
use millrace_formats::types::{Offset, TimestampMs};

use crate::partition::find::{DiskSearch, TimeTarget};
use crate::shard::call::OffsetAndTimestamp;
use crate::shard::event::StorageError;
use crate::storage::Storage;
use crate::storage::corruption_error;
use crate::storage::integrity::verify_segment::SuspectSegment;
use crate::storage::limits::COLD_READ_STEP_BYTES_MIN;
use crate::storage::open_files::log_path;
use crate::storage::read::cold_read::{forget_bytes, preload};
use crate::storage::read::segment_reader::SegmentReader;
use crate::storage::scheduler::partition_dirs::DirGuard;
use crate::storage::scheduler::partition_dirs::PartitionDir;

/// Records to search before other tasks may run.
const RECORDS_PER_YIELD: u32 = 4_096;

/// Searches segment files first, then batches in memory.
pub(crate) async fn search(
    storage: &Storage,
    dir: &DirGuard,
    on_disk: &[DiskSearch],
    in_memory: &[Bytes],
    target: TimeTarget,
) -> Result<Option<OffsetAndTimestamp>, StorageError> {
    let permit = storage.0.read_permits.acquire().await;
    for segment in on_disk {
        match Box::pin(search_segment(storage, dir, segment)).await {
            Ok(None) => {}
            Err(_) if dir.is_removed() => return Ok(None),
            found => {
                if found.as_ref().is_err_and(|error| error.is_corruption) {
                    forget_bytes(storage, dir, segment.segment);
                }
                return found;
            }
        }
    }
    drop(permit);
    for batch in in_memory {
        let header = BatchHeader::parse_stored(batch)
            .map_err(|error| corruption_error("search", &dir.path, error.to_string()))?;
        let found = search_batch(&header, batch, target)
            .await
            .map_err(|reason| corruption_error("search", &dir.path, reason))?;
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

async fn search_segment(
    storage: &Storage,
    dir: &PartitionDir,
    search: &DiskSearch,
) -> Result<Option<OffsetAndTimestamp>, StorageError> {
    let target = search.target;
    let path = log_path(dir, search.segment);
    let Some(file) = storage.0.open_files.segment(dir, search.segment).await? else {
        return Err(corruption_error("open", &path, "the file is missing"));
    };
    let start = match search.from {
        Some(start) => Some(start),
        None => {
            let index = storage.sealed_index(dir, search.segment, search.to).await?;
            index.map(|index| target.start_in(index.offsets(), index.times()))
        }
    };
    let mut at = start.map_or(0, |start| start.position);
    // The next entry of the index is mostly within this range.
    let likely = at..at + COLD_READ_STEP_BYTES_MIN as u64;
    let mut reader =
        SegmentReader::new(file, path.clone(), search.to, COLD_READ_STEP_BYTES_MIN * 4)
            .wanting_up_to(likely.end);
    preload(storage, &mut reader, (dir.incarnation, search.segment), likely).await;
    if let Some(entry) = start.and_then(|start| start.entry)
        && !reader.confirms(at, entry).await?
    {
        at = 0;
        if search.from.is_none() {
            let (base_offset, content_end) = (search.segment, search.to);
            let suspect =
                SuspectSegment { base_offset, content_end, end_offset: None, is_sealed: true };
            // This rebuilds the index.
            storage.verify_segment(dir, suspect).await?;
        }
    }
    let mut expected = search.segment;
    while let Some(header) = reader.header(at).await? {
        if header.base_offset < expected {
            return Err(reader.offset_order_error(at, expected, header.base_offset));
        }
        expected = header.next_offset();
        if header.base_offset >= search.limit {
            return Ok(None);
        }
        let end = at + header.size_bytes() as u64;
        if header.max_timestamp >= target.timestamp && header.next_offset() > target.log_start {
            reader.fill(at, end).await?;
            if !reader.is_intact(at, &header) {
                return Err(reader.checksum_error(at));
            }
            let batch = reader.contiguous(at, end);
            let found = search_batch(&header, &batch, target).await;
            let found = found.map_err(|reason| {
                corruption_error("search", &path, format!("the batch at position {at}: {reason}"))
            })?;
            if found.is_some() {
                return Ok(found);
            }
        }
        at = end;
        reader.release_before(at);
    }
    Ok(None)
}

/// Finds the first record of a batch that is not deleted and has at least the timestamp.
///
/// # Errors
/// If its records are malformed.
pub async fn search_batch(
    header: &BatchHeader,
    batch: &[u8],
    target: TimeTarget,
) -> Result<Option<OffsetAndTimestamp>, String> {
    if header.max_timestamp < target.timestamp || header.record_count == 0 {
        return Ok(None);
    }
    let found = |offset, timestamp| OffsetAndTimestamp {
        offset,
        timestamp,
        leader_epoch: header.partition_leader_epoch,
    };
    match first_record(header, batch, target).await {
        Ok(first) => Ok(first.map(|(offset, time)| found(offset, time))),
        // The broker may have accepted a compressed batch without decompressing it. If the batch is stored as
        // the client sent it, its first offset in the log is the best result: reading from there misses no record.
        Err(_)
            if !header.is_legacy()
                && header.compression_type() != Some(CompressionType::None)
                && header.is_intact(batch) =>
        {
            Ok(Some(found(header.base_offset.max(target.log_start), header.max_timestamp)))
        }
        Err(error) => Err(error.to_string()),
    }
}

/// Returns the offset and the timestamp of that record.
async fn first_record(
    header: &BatchHeader,
    batch: &[u8],
    target: TimeTarget,
) -> Result<Option<(Offset, TimestampMs)>, StreamError> {
    let converted;
    let (header, codec, bytes) = if header.is_legacy() {
        converted = RecordBatch::decode(header, batch, DECOMPRESSED_BYTES_MAX)?;
        (&converted.header, Some(CompressionType::None), Some(converted.record_bytes()))
    } else {
        (header, header.compression_type(), batch.get(HEADER_BYTES..header.size_bytes()))
    };
    let (codec, bytes) = codec.zip(bytes).ok_or(DecompressError::Malformed)?;
    let records = Decompressor::new(codec, bytes, DECOMPRESSED_BYTES_MAX)?;
    let mut records = RecordStream::new(records, header.record_count);
    let mut searched = 0;
    while let Some(record) = records.next_record()? {
        let time = match header.timestamp_type() {
            // All records have the append time of their batch.
            TimestampType::LogAppendTime => header.max_timestamp,
            TimestampType::CreateTime => {
                header.base_timestamp.saturating_add(record.timestamp_delta)
            }
        };
        let offset = header.base_offset.saturating_add(i64::from(record.offset_delta));
        if time >= target.timestamp && offset >= target.log_start {
            return Ok(Some((offset, time)));
        }
        searched += 1;
        if searched % RECORDS_PER_YIELD == 0 {
            yield_now().await;
        }
    }
    Ok(None)
}
