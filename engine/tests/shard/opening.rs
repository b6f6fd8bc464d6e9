//! Calls on partitions that are still opening.

use millrace_engine::partition::AppendError;
use millrace_engine::shard::RecoveredState;
use millrace_engine::shard::call::{GetPartitionSizes, Reply};

use crate::shard::harness::{TestShard, partition};

#[test]
fn pipelined_appends_keep_their_order_while_another_partition_opens() {
    let mut shard = TestShard::with_opening_partitions(2, 64 << 20);
    shard.open(1, 0);
    shard.append(2, 1, &[(0, 10), (1, 10)]);
    shard.append(2, 2, &[(0, 10)]);
    shard.commit_all(3);
    assert_eq!(shard.base_offsets(2), Some(vec![Ok(1)]), "the first append came first");
    assert_eq!(shard.base_offsets(1), None, "partition 1 has not opened");
    shard.open(4, 1);
    shard.commit_all(5);
    assert_eq!(shard.base_offsets(1), Some(vec![Ok(0), Ok(0)]));
}

#[test]
fn appends_keep_their_order_when_memory_is_full_as_their_partition_opens() {
    const LARGE: usize = 500_000;
    let mut shard = TestShard::with_opening_partitions(2, LARGE / 2);
    shard.open(1, 0);
    shard.append(2, 1, &[(1, 10)]);
    shard.append(2, 2, &[(0, LARGE)]);
    // Memory is full: this one does not reach the queue of its partition.
    shard.append(2, 3, &[(1, 10)]);
    shard.open(3, 1);
    shard.append(3, 4, &[(1, 10)]);
    shard.commit_all(4);
    for (number, offset) in [(1, 0), (3, 1), (4, 2)] {
        assert_eq!(shard.base_offsets(number), Some(vec![Ok(offset)]), "append {number}");
    }
}

#[test]
fn queued_items_fail_with_their_partition() {
    let mut shard = TestShard::with_opening_partitions(3, 64 << 20);
    shard.open(1, 0);
    shard.append(2, 1, &[(0, 10), (1, 10), (2, 10)]);
    shard.fail_to_open(3, 1);
    shard.commit_all(4);
    assert_eq!(shard.base_offsets(1), None, "partition 2 is still opening");
    shard.apply_partitions(0);
    shard.commit_all(5);
    let results = [Ok(0), Err(AppendError::Storage), Err(AppendError::NotLeader)];
    assert_eq!(shard.base_offsets(1), Some(results.to_vec()));
}

#[test]
fn a_query_is_answered_when_its_last_partition_has_opened() {
    let mut shard = TestShard::with_opening_partitions(2, 64 << 20);
    shard.open(1, 1);
    shard.call(2, 1, GetPartitionSizes(vec![partition(0), partition(1), partition(9)]));
    shard.call(2, 2, GetPartitionSizes(vec![partition(1)]));
    assert!(matches!(&shard.replies[&2], Reply::GetPartitionSizes(sizes) if sizes[0].is_some()));
    assert!(!shard.replies.contains_key(&1));
    shard.open(3, 0);
    match &shard.replies[&1] {
        Reply::GetPartitionSizes(sizes) => {
            let is_known: Vec<_> = sizes.iter().map(Option::is_some).collect();
            assert_eq!(is_known, [true, true, false]);
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn missing_and_failed_partitions_are_unserved_until_they_are_deleted() {
    let missing_logs = [partition(2)].into();
    let mut shard =
        TestShard::after_restart(3, RecoveredState { missing_logs, ..RecoveredState::default() });
    assert_eq!(shard.shard.unserved_partitions(), 1);
    shard.open(1, 0);
    shard.fail_to_open(1, 1);
    assert_eq!(shard.shard.unserved_partitions(), 2);
    shard.append(2, 1, &[(0, 10), (2, 10)]);
    shard.commit_all(3);
    assert_eq!(shard.base_offsets(1), Some(vec![Ok(0), Err(AppendError::Storage)]));
    shard.apply_partitions(0);
    assert_eq!(shard.shard.unserved_partitions(), 0);
}
