//! Which records a shard keeps in memory, and how it frees memory.

use millrace_base::limits::{
    CHUNK_BYTES, IDLE_MS, MEMORY_RECLAIM_FLUSHES, TAIL_CACHE_BYTES, UNREAD_MS,
};
use millrace_engine::shard::event::Event;
use millrace_formats::types::Nanos;

use crate::shard::fetch::{item, read, read_at};
use crate::shard::harness::TestShard;

const BATCH_BYTES: usize = 500_000;

fn append_batches(shard: &mut TestShard, at: u64, count: u64) {
    for number in 0..count {
        shard.append(at, at + number, &[(0, BATCH_BYTES)]);
        shard.commit_all(at);
    }
}

/// Runs the periodic work that has become due since time 0.
fn tick(shard: &mut TestShard, at: u64) {
    shard.shard.schedule(TestShard::clock(0));
    shard.event(at, Event::Tick);
    shard.commit_all(at);
}

#[test]
fn only_partitions_with_readers_have_a_large_cache() {
    let small_cache =
        TAIL_CACHE_BYTES.get() as usize..=TAIL_CACHE_BYTES.get() as usize + 2 * CHUNK_BYTES.get();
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
fn cache_of_an_idle_partition_stays_only_while_fetches_get_records_from_it() {
    let mut shard = TestShard::new(1);
    append_batches(&mut shard, 1, 2);
    for (round, offset, is_cached) in [(1, 1, true), (2, 1, true), (3, 1, true), (4, 2, false)] {
        let at = Nanos(0).plus_ms(round * (IDLE_MS + 1)).0;
        read_at(&mut shard, at, 100 + round, item(0, offset));
        tick(&mut shard, at);
        assert_eq!(shard.shard.tail_bytes() > 0, is_cached, "round {round}");
    }
}

#[test]
fn cache_of_an_idle_partition_is_released_despite_readers_if_memory_is_short() {
    let mut shard = TestShard::with_opening_partitions(1, 3 * BATCH_BYTES);
    shard.open(0, 0);
    append_batches(&mut shard, 1, 2);
    assert!(shard.shard.tail_bytes() >= 2 * BATCH_BYTES);
    for round in 1..=3 {
        let at = Nanos(0).plus_ms(round * (IDLE_MS + 1)).0;
        read_at(&mut shard, at, 100 + round, item(0, 1));
        tick(&mut shard, at);
    }
    assert_eq!(shard.shard.tail_bytes(), 0);
}

#[test]
fn memory_is_freed_a_few_partitions_at_a_time_unless_it_is_nearly_full() {
    // Each partition takes one of 64 chunks, because its record is too large for a small one.
    for (partitions, flushes) in [(48, 0), (56, MEMORY_RECLAIM_FLUSHES), (57, 57)] {
        let mut shard = TestShard::with_opening_partitions(partitions, 64 * CHUNK_BYTES.get());
        (0..partitions).for_each(|index| shard.open(0, index));
        shard.append(
            0,
            1,
            &Vec::from_iter((0..partitions).map(|index| (index, CHUNK_BYTES.get() / 4))),
        );
        shard.end_iteration(0);
        shard.complete_oldest_write(0);
        shard.end_iteration(0);
        assert_eq!(shard.pending_writes.len(), flushes, "{partitions} partitions");
        shard.commit_all(0);
        assert!(shard.shard.tail_bytes() <= 48 * CHUNK_BYTES.get(), "{partitions} partitions");
    }
}
