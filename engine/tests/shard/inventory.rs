//! What monitoring reads from a shard.

use bytes::Bytes;
use millrace_base::limits::INVENTORY_SLICE_ITEMS;
use millrace_engine::log::segment::SealedSegment;
use millrace_engine::partition::RecoveredLog;
use millrace_engine::shard::call::{Acks, Append, AppendItem, AppendOrigin, Reply};
use millrace_engine::shard::event::Event;
use millrace_engine::shard::inventory::{EstimateTimestamps, ListPartitions, PartitionStats};
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};

use crate::shard::harness::{TestShard, empty_log, partition};

#[test]
fn partitions_are_listed_in_slices() {
    let partitions = i32::try_from(2 * INVENTORY_SLICE_ITEMS.get()).unwrap();
    let mut shard = TestShard::with_opening_partitions(partitions, 64 << 20);
    shard.open(1, 0);
    shard.append(2, 1, &[(0, 10), (0, 10)]);
    shard.commit_all(3);
    let mut found: Vec<PartitionStats> = Vec::new();
    let (mut after, mut calls) = (None, 0);
    loop {
        calls += 1;
        shard.call(4, 100 + calls, ListPartitions { after });
        let Some(Reply::ListPartitions(slice)) = shard.replies.remove(&(100 + calls)) else {
            panic!("no reply")
        };
        assert!(slice.items.len() <= INVENTORY_SLICE_ITEMS.get());
        found.extend(slice.items);
        after = slice.next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(calls, 2);
    let indexes: Vec<_> = found.iter().map(|partition| partition.id.partition).collect();
    assert_eq!(indexes, (0..partitions).collect::<Vec<_>>());
    assert!(found.iter().all(|partition| &*partition.topic == "orders"));
    let log = found[0].log.unwrap();
    assert_eq!((log.log_start, log.high_watermark, log.appended_records), (0, 2, 2));
    assert_eq!(log.appended_bytes, log.bytes);
    assert!(found[1..].iter().all(|partition| partition.log.is_none()), "they are still opening");
}

fn batch_at(timestamp: i64) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.push(timestamp, None, Some(b"value"), &[]).unwrap();
    builder.finish()
}

#[test]
fn timestamps_are_estimated_from_memory() {
    let segment = |base_offset, max_timestamp| SealedSegment {
        base_offset,
        next_offset: base_offset + 100,
        bytes: 1_000,
        first_timestamp: max_timestamp,
        max_timestamp,
        modified_ms: 0,
    };
    let log =
        RecoveredLog { sealed: vec![segment(0, 10_000), segment(100, 20_000)], ..empty_log(200) };
    let mut shard = TestShard::with_opening_partitions(2, 64 << 20);
    shard.event(1, Event::Opened { partition: partition(0), result: Ok(Box::new(log)) });
    let items =
        [30_000, 40_000].map(|at| AppendItem { partition: partition(0), records: batch_at(at) });
    let origin = AppendOrigin::Client { zstd_allowed: true };
    shard.call(
        2,
        1,
        Append { items: Vec::from(items).into(), acks: Acks::All, timeout_ms: 30_000, origin },
    );
    shard.commit_all(3);
    // Halfway through the first segment, whose begin is unknown; halfway through the second one; the two new batches.
    let offsets = [50, 149, 200, 201];
    let mut records: Vec<_> = offsets.iter().map(|offset| (partition(0), *offset)).collect();
    records.push((partition(1), 0));
    shard.call(4, 2, EstimateTimestamps(records));
    let Some(Reply::EstimateTimestamps(found)) = shard.replies.get(&2) else { panic!("no reply") };
    assert_eq!(found, &[Some(10_000), Some(15_000), Some(30_000), Some(40_000), None]);
}
