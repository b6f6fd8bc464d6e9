//! Which records a shard keeps in memory, and how it frees memory.

use millrace_engine::limits::{CHUNK_BYTES, MEMORY_RECLAIM_FLUSHES, TAIL_CACHE_BYTES, UNREAD_MS};
use millrace_engine::types::Nanos;

use crate::shard::fetch::{item, read};
use crate::shard::harness::TestShard;

const BATCH_BYTES: usize = 500_000;

fn append_batches(shard: &mut TestShard, at: u64, count: u64) {
    for number in 0..count {
        shard.append(at, at + number, &[(0, BATCH_BYTES)]);
        shard.commit_all(at);
    }
}

#[test]
fn only_partitions_with_readers_have_a_large_cache() {
    let small_cache = TAIL_CACHE_BYTES as usize..=TAIL_CACHE_BYTES as usize + 2 * CHUNK_BYTES;
    let mut shard = TestShard::new(1);
    append_batches(&mut shard, 1, 10);
    assert!(small_cache.contains(&shard.shard.tail_bytes()));

    read(&mut shard, 100, item(0, 10));
    append_batches(&mut shard, Nanos(0).plus_ms(UNREAD_MS).0, 10);
    assert!(shard.shard.tail_bytes() > 10 * BATCH_BYTES);

    append_batches(&mut shard, Nanos(0).plus_ms(2 * UNREAD_MS).0, 1);
    assert!(small_cache.contains(&shard.shard.tail_bytes()));
}

#[test]
fn memory_is_freed_a_few_partitions_at_a_time_unless_it_is_nearly_full() {
    // Each partition with a record takes one of 64 chunks.
    for (partitions, flushes) in [(48, 0), (56, MEMORY_RECLAIM_FLUSHES), (57, 57)] {
        let mut shard = TestShard::with_opening_partitions(partitions, 64 * CHUNK_BYTES);
        (0..partitions).for_each(|index| shard.open(0, index));
        shard.append(0, 1, &Vec::from_iter((0..partitions).map(|index| (index, 10))));
        shard.end_iteration(0);
        shard.complete_oldest_write(0);
        shard.end_iteration(0);
        assert_eq!(shard.pending_writes.len(), flushes, "{partitions} partitions");
        shard.commit_all(0);
        assert!(shard.shard.tail_bytes() <= 48 * CHUNK_BYTES, "{partitions} partitions");
    }
}
