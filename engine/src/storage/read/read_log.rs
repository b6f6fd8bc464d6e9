//! Reads a coordinator's log to load its state.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_base::limits::READ_BYTES_MAX;
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::types::{Offset, TopicPartition};

use crate::shard::event::{Event, StorageError};
use crate::storage::Storage;
use crate::storage::corruption_error;
use crate::storage::open_files::log_path;
use crate::storage::read::segment_reader::SegmentReader;
use crate::storage::scheduler::partition_dirs::DirGuard;
use crate::storage::scheduler::partition_dirs::PartitionDir;

/// Emits the log in parts of whole batches, then its end or an error. `recent` has the last batches of segments by base offset.
pub(crate) async fn read_log(
    storage: &Storage,
    dir: &DirGuard,
    partition: TopicPartition,
    (segments, mut recent): (&[(Offset, u64)], BTreeMap<Offset, Bytes>),
    emit: &dyn Fn(Event),
) {
    let permit = storage.0.scan_permits.acquire().await;
    let emit_part = |part| emit(Event::CoordinatorLogRead { partition, result: Ok(Some(part)) });
    for &(segment, bytes) in segments {
        if let Err(error) = read_segment(storage, dir, segment, bytes, &emit_part).await {
            return emit(Event::CoordinatorLogRead { partition, result: Err(error) });
        }
        recent.remove(&segment).into_iter().for_each(emit_part);
    }
    // Their segments have been replaced in the meantime.
    recent.into_values().for_each(emit_part);
    drop(permit);
    emit(Event::CoordinatorLogRead { partition, result: Ok(None) });
}

async fn read_segment(
    storage: &Storage,
    dir: &PartitionDir,
    segment: Offset,
    bytes: u64,
    emit_part: &dyn Fn(Bytes),
) -> Result<(), StorageError> {
    if bytes == 0 {
        return Ok(());
    }
    let path = log_path(dir, segment);
    let Some(file) = storage.0.open_files.segment(dir, segment).await? else {
        return Err(corruption_error("open", &path, "the file is missing"));
    };
    let mut reader = SegmentReader::new(file, path, bytes, READ_BYTES_MAX.get());
    let (mut begin, mut end) = (0, 0);
    let mut expected = segment;
    loop {
        // Emit what is buffered before the next read operation.
        if end > begin && end + HEADER_BYTES as u64 > reader.buffered_end() {
            emit_part(reader.contiguous(begin, end));
            begin = end;
            reader.release_before(begin);
        }
        let Some(header) = reader.header(end).await? else { break };
        if header.base_offset < expected {
            return Err(reader.offset_order_error(end, expected, header.base_offset));
        }
        expected = header.next_offset();
        let next = end + header.size_bytes() as u64;
        if end > begin && next > reader.buffered_end() {
            emit_part(reader.contiguous(begin, end));
            begin = end;
            reader.release_before(begin);
        }
        reader.fill(begin, next).await?;
        // A coordinator would keep a corrupt value, and write it back later.
        if !reader.is_intact(end, &header) {
            return Err(reader.checksum_error(end));
        }
        end = next;
    }
    if end > begin {
        emit_part(reader.contiguous(begin, end));
    }
    Ok(())
}
