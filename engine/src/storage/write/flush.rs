//! Flushes the tails of partitions to their segments.

use crate::io::Env;
use crate::partition::commit::SegmentWrite;
use crate::shard::event::{Event, WritePriority, WrittenSegment};
use crate::storage::Storage;
use crate::storage::scheduler::partition_dirs::DirGuard;
use crate::storage::write::segment_write::WriteOptions;
use crate::types::TopicPartition;

/// Runs the job.
pub(crate) async fn flush<E: Env>(
    storage: &Storage<E>,
    dir: &DirGuard,
    partition: TopicPartition,
    writes: Vec<SegmentWrite>,
    options: WriteOptions,
) -> Event {
    let permits = match options.priority {
        WritePriority::CatchUp => &storage.0.catch_up_writes,
        WritePriority::Urgent | WritePriority::Bulk | WritePriority::Background => {
            &storage.0.write_permits
        }
    };
    let permit = permits.acquire().await;
    let written: Vec<WrittenSegment> = writes.iter().map(WrittenSegment::from).collect();
    let result = storage.write_segments(dir, writes, options).await;
    drop(permit);
    Event::SegmentsWritten { partition, written, result }
}
