//! Results that arrive after their work was cancelled and started again.

use std::path::Path;

use millrace_coordinators::coordinator::to_batch;
use millrace_coordinators::group::call::{
    OffsetCommitCall, OffsetCommitPartition, OffsetCommitTopic, OffsetFetchCall,
};
use millrace_coordinators::group::record::{StoredOffset, offset_record};
use millrace_coordinators::group::{GroupCall, GroupReply};
use millrace_engine::shard::call::{CallGroup, Reply};
use millrace_engine::shard::event::{Event, Job, StorageError};
use millrace_engine::shard::log_dir_moves::{AbandonMove, ContinueMove, CopiedLog, MovePartition};
use millrace_formats::types::{NodeId, Offset, TopicId};
use millrace_metadata::record;

use crate::shard::harness::{
    TestShard, empty_log, io_error, partition, partition_record, topic_record,
};

/// Applies metadata in which a broker leads `__consumer_offsets`.
fn elect(shard: &mut TestShard, leader: NodeId, leader_epoch: i32) {
    let topic =
        record::Topic { name: "__consumer_offsets".into(), topic_id: partition(0).topic_id };
    let orders = record::Topic { name: "orders".into(), topic_id: TopicId::from_bytes([3; 16]) };
    shard.apply_metadata([topic.into(), orders.into(), partition_record(0, leader, leader_epoch)]);
}

/// A shard that has begun to load a coordinator.
fn loading() -> TestShard {
    let mut shard = TestShard::new(0);
    elect(&mut shard, 1, 0);
    shard.open(0, 0);
    expect_read(&mut shard);
    shard
}

fn expect_read(shard: &mut TestShard) {
    let reads = std::mem::take(&mut shard.pending_reads);
    assert!(matches!(reads[..], [Job::ReadCoordinatorLog { .. }]), "{reads:?}");
}

/// A load reads the commit of an offset, reaches the end of the log, or fails.
fn read(shard: &mut TestShard, result: Result<Option<Offset>, StorageError>) {
    let batch = |offset| {
        let value = StoredOffset {
            offset,
            leader_epoch: -1,
            metadata: String::new(),
            committed_ms: 1_000,
            expires_ms: None,
            topic_id: TopicId::ZERO,
            is_mirrored: false,
        };
        to_batch(&[offset_record(1_000, ("g", "orders", 0), Some(&value)).unwrap()])
    };
    let result = result.map(|offset| offset.map(batch));
    shard.event(1, Event::CoordinatorLogRead { partition: partition(0), result });
}

fn fetch(shard: &mut TestShard, number: u64) {
    let call = OffsetFetchCall { group_id: "g".into(), ..OffsetFetchCall::default() };
    shard.call(1, number, CallGroup { partition: 0, call: Box::new(GroupCall::OffsetFetch(call)) });
}

fn fetched(shard: &TestShard, number: u64) -> Option<Offset> {
    shard.replies.get(&number).map(|reply| match reply {
        Reply::Group(Ok(GroupReply::OffsetFetch(Ok(topics)))) => topics[0].partitions[0].offset,
        other => panic!("{other:?}"),
    })
}

fn commit(shard: &mut TestShard, number: u64) {
    let offset =
        OffsetCommitPartition { partition: 0, offset: 1, leader_epoch: -1, metadata: None };
    let (name, topic_id) = ("orders".into(), TopicId::ZERO);
    let call = OffsetCommitCall {
        group_id: "g".into(),
        generation: -1,
        member_id: String::new(),
        instance_id: None,
        supports_member_epoch: true,
        retention_ms: None,
        topics: vec![OffsetCommitTopic { name, topic_id, partitions: vec![offset] }],
    };
    shard.call(
        1,
        number,
        CallGroup { partition: 0, call: Box::new(GroupCall::OffsetCommit(call)) },
    );
}

#[test]
fn a_cancelled_load_does_not_reach_the_next_coordinator() {
    for end in [Ok(None), Err(io_error())] {
        let mut shard = loading();
        for (leader_epoch, leader) in (1..).zip([2, 1, 2, 1]) {
            elect(&mut shard, leader, leader_epoch);
        }
        fetch(&mut shard, 1);
        assert!(shard.pending_reads.is_empty(), "a log has one read at a time");
        read(&mut shard, Ok(Some(1)));
        read(&mut shard, end);
        assert_eq!(fetched(&shard, 1), None);
        expect_read(&mut shard);
        for result in [Some(1), Some(2), None] {
            read(&mut shard, Ok(result));
        }
        assert_eq!(fetched(&shard, 1), Some(2));
    }
}

#[test]
fn an_append_of_an_unloaded_coordinator_does_not_acknowledge_one_of_the_next() {
    let mut shard = loading();
    read(&mut shard, Ok(None));
    commit(&mut shard, 1);
    shard.end_iteration(1);
    // A move to another log directory unloads the coordinator, and is given up.
    let (partition, path) = (partition(0), Path::new("/e").into());
    shard.call(1, 2, MovePartition { partition, log_dir: 1, path });
    shard.call(1, 3, ContinueMove { partition, number: 1, copied: CopiedLog::default() });
    shard.call(1, 4, AbandonMove { partition, number: 1 });
    expect_read(&mut shard);
    read(&mut shard, Ok(None));
    commit(&mut shard, 5);
    shard.complete_oldest_write(2);
    assert!(!shard.replies.contains_key(&5), "its records are not durable");
    shard.commit_all(3);
    assert!(matches!(shard.replies[&5], Reply::Group(Ok(GroupReply::OffsetCommit(Ok(_))))));
}

#[test]
fn a_partition_that_is_assigned_again_does_not_get_its_removed_log() {
    let mut shard = TestShard::with_opening_partitions(1, 64 << 20);
    let elsewhere = record::Partition {
        partition_id: 0,
        topic_id: partition(0).topic_id,
        replicas: vec![2],
        directories: vec![TopicId::ZERO],
        isr: vec![2],
        leader: 2,
        leader_epoch: 1,
        ..record::Partition::default()
    };
    shard.apply_metadata([topic_record(), elsewhere.into()]);
    shard.apply_leader(1, 1, 2);
    shard.append(1, 1, &[(0, 10)]);
    let removed = Ok(Box::new(empty_log(1_000)));
    shard.event(2, Event::Opened { partition: partition(0), result: removed });
    shard.commit_all(3);
    assert_eq!(shard.base_offsets(1), None);
    shard.open(4, 0);
    shard.commit_all(5);
    assert_eq!(shard.base_offsets(1), Some(vec![Ok(0)]));
}
