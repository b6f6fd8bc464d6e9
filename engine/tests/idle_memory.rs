//! The memory of idle partitions and shards. These tests are in a file of their own, because they count all allocations of
//! the process.

use std::path::Path;
use std::sync::Arc;

use allocation_counter::measure;
use bytes::Bytes;
use millrace_base::limits::{BLOCK_BYTES, DIRECT_APPEND_BYTES_MAX, SHARD_QUEUE_MESSAGES_MAX};
use millrace_engine::boot::connect_shards;
use millrace_engine::partition::append::Clock;
use millrace_engine::partition::commit::CommitPlan;
use millrace_engine::partition::{Partition, RecoveredLog};
use millrace_engine::rpc::Message;
use millrace_engine::shard::PendingAppend;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::{Nanos, TopicPartition, Uuid};
use millrace_io::Wake;
use millrace_io::memory::Pool;
use millrace_metadata::topic_config::TopicConfig;

/// In bytes, without the copy of the last, partial block.
const IDLE_PARTITION_BYTES_MAX: u64 = 2 * 1024;

fn batch(bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.push(1_000, None, Some(&vec![7; bytes]), &[]).expect("it fits");
    builder.finish()
}

fn partition(config: &Arc<TopicConfig>, number: i32) -> Partition<PendingAppend> {
    let recovered = RecoveredLog::empty(0, config);
    let id = TopicPartition { topic_id: Uuid(7), partition: number };
    let dir = Arc::from(Path::new("/data/orders-0"));
    Partition::new(id, Arc::from("orders"), dir, Arc::clone(config), 1, recovered)
}

/// Appends, flushes the records to the segment, and releases their memory, like a shard with an idle
/// partition.
fn append_and_release_memory(
    partition: &mut Partition<PendingAppend>,
    pool: &Arc<Pool>,
    batches: &[Bytes],
) {
    let now = Clock { monotonic: Nanos::default(), wall_ms: 1_000 };
    for batch in batches {
        let end = partition.append_internal(pool, now, batch).end;
        assert!(matches!(
            partition.plan_commit(true, DIRECT_APPEND_BYTES_MAX.get()),
            CommitPlan::Wal(_)
        ));
        partition.advance_durable(end);
    }
    for write in partition.write_scheduled() {
        partition.write_completed(write.segment, write.end, write.end_offset);
    }
    partition.release_memory(0);
    assert_eq!(partition.memory_bytes(), 0);
}

#[test]
fn idle_partition_uses_little_memory() {
    let config = Arc::new(TopicConfig::default());
    // Allocate everything that is created only once.
    let (pool, few, many) = (Pool::new(0), vec![batch(100)], vec![batch(1_000); 200]);
    append_and_release_memory(&mut partition(&config, 0), &pool, &few);
    for batches in [few, many] {
        let mut idle = None;
        let allocated = measure(|| {
            let mut partition = Box::new(partition(&config, 1));
            append_and_release_memory(&mut partition, &pool, &batches);
            idle = Some(partition);
        });
        let bytes = u64::try_from(allocated.bytes_current).expect("the partition is still there");
        let bound = IDLE_PARTITION_BYTES_MAX + BLOCK_BYTES as u64;
        assert!(bytes <= bound, "{bytes} bytes after {} batches, more than {bound}", batches.len());
        drop(idle);
    }
}

#[test]
fn cross_shard_queues_take_the_same_memory_per_shard_with_many_shards() {
    struct Asleep;
    impl Wake for Asleep {
        fn wake(&self) {}
    }
    for shards in [2, 15, 127] {
        let wakes = vec![Arc::new(Asleep) as Arc<dyn Wake>; shards];
        let bytes = measure(|| drop(connect_shards(&wakes))).bytes_max / shards as u64;
        let bound = 3 * SHARD_QUEUE_MESSAGES_MAX.get() * size_of::<Message>();
        assert!(bytes <= bound as u64 + 65_536, "{bytes} bytes for each of {shards} shards");
    }
}
