//! A partition whose leader changes.

use millrace_engine::partition::AppendError;
use millrace_engine::shard::RecoveredState;
use millrace_engine::shard::call::{
    AwaitFollowed, GetStats, Isolation, ListOffsets, OffsetAndTimestamp, OffsetQuery, OffsetSpec,
    ReadError, Reply,
};
use millrace_engine::shard::event::{CheckpointFile, Event};
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, Uuid};
use millrace_metadata::placement::LogDirs;
use millrace_metadata::record;

use crate::broker::harness::read_call;
use crate::shard::harness::{TestShard, io_error, partition, partition_record, topic_record};

fn read(shard: &mut TestShard, number: u64, isolation: Isolation) -> Option<ReadError> {
    shard.call(9, number, read_call(partition(0), 0, 1, isolation));
    match &shard.replies[&number] {
        Reply::Read(parts) => parts[0].as_ref().err().copied(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_the_leader_takes_appends_and_serves_followers() {
    let mut shard = TestShard::new(1);
    shard.append(1, 1, &[(0, 10)]);
    shard.commit_all(2);
    shard.append(3, 2, &[(0, 10)]);
    shard.apply_leader(1, 2, 1);
    assert_eq!(shard.base_offsets(2), Some(vec![Err(AppendError::NotLeader)]), "not acknowledged");
    shard.append(4, 3, &[(0, 10)]);
    assert_eq!(shard.base_offsets(3), Some(vec![Err(AppendError::NotLeader)]));
    assert_eq!(read(&mut shard, 4, Isolation::LogEnd), Some(ReadError::NotLeader));
    assert_eq!(
        read(&mut shard, 14, Isolation::Uncommitted),
        None,
        "consumers may read from followers"
    );
    shard.apply_leader(1, 1, 2);
    assert_eq!(read(&mut shard, 5, Isolation::LogEnd), None);
    shard.append(6, 6, &[(0, 10)]);
    shard.commit_all(7);
    assert_eq!(shard.base_offsets(6), Some(vec![Ok(2)]));
}

/// The leader whose log the shard copies, if it has news of that.
fn followed(shard: &mut TestShard, number: u64) -> Option<Option<NodeId>> {
    shard.end_iteration(9);
    match shard.replies.remove(&number)? {
        Reply::AwaitFollowed(followed) => {
            Some(followed[0].leader.map(|(leader, _position)| leader))
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_failed_disk_is_noticed_without_records_and_its_replicas_follow_no_leader() {
    const CHECKPOINT_INTERVAL: u64 = 5_000_000_000;
    let mut shard = TestShard::new(1);
    shard.apply_leader(1, 2, 1);
    shard.call(1, 10, AwaitFollowed);
    assert_eq!(followed(&mut shard, 10), Some(Some(2)));
    shard.call(1, 11, AwaitFollowed);
    for at in 1..4 {
        shard.shard.schedule(TestShard::clock(at * CHECKPOINT_INTERVAL));
        shard.event((at + 1) * CHECKPOINT_INTERVAL, Event::Tick);
        // The new log gets a recovery point, once.
        let mut expected = vec![CheckpointFile::RecoveryPoints];
        expected.extend(vec![CheckpointFile::HighWatermarks; at as usize]);
        assert_eq!(shard.checkpoints, expected, "the disk is in use although nothing has changed");
    }
    assert_eq!(followed(&mut shard, 11), None);
    shard.event(4 * CHECKPOINT_INTERVAL, Event::JobFailed(io_error()));
    assert_eq!(followed(&mut shard, 11), Some(None));
    // An election does not change that.
    shard.call(1, 12, AwaitFollowed);
    shard.apply_leader(1, 3, 2);
    assert_eq!(followed(&mut shard, 12), Some(None));
}

/// The numbers of open and of failed partitions.
fn open_and_failed(shard: &mut TestShard, number: u64) -> (usize, usize) {
    shard.call(9, number, GetStats);
    match &shard.replies[&number] {
        Reply::GetStats(stats) => (stats.partitions_open, stats.partitions_failed),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_replica_on_a_lost_disk_opens_when_it_gets_another_directory() {
    // The metadata say that the partition is in directory 9.
    let mut shard = TestShard::with_log_dirs(1, LogDirs::new(1, vec![Some(Uuid(8))]));
    assert_eq!(open_and_failed(&mut shard, 1), (0, 1));
    let moved = record::Partition {
        partition_id: 0,
        topic_id: partition(0).topic_id,
        replicas: vec![1, 2],
        directories: vec![Uuid(8), Uuid(9)],
        isr: vec![2],
        leader: 2,
        leader_epoch: 1,
        ..record::Partition::default()
    };
    shard.apply_metadata([topic_record(), moved.into()]);
    shard.open(2, 0);
    assert_eq!(open_and_failed(&mut shard, 2), (1, 0));
}

#[test]
fn restarted_broker_loads_no_coordinator_before_it_has_registered_again() {
    let recovered = RecoveredState { old_registration: Some(7), ..RecoveredState::default() };
    let mut shard = TestShard::after_restart(0, recovered);
    let metadata = |broker_epoch, leader_epoch| {
        [
            record::RegisterBroker { broker_id: 1, broker_epoch, ..Default::default() }.into(),
            record::Topic { name: "__consumer_offsets".into(), topic_id: partition(0).topic_id }
                .into(),
            partition_record(0, 1, leader_epoch),
        ]
    };
    shard.apply_metadata(metadata(7, 0));
    shard.open(0, 0);
    assert_eq!(shard.pending_reads.len(), 0);
    for leader_epoch in [2, 3] {
        shard.apply_metadata(metadata(8, leader_epoch));
        assert_eq!(shard.pending_reads.len(), 1);
    }
}

/// A shard with one committed and one uncommitted record of epoch 0, after an election. Broker 2 is in sync but never fetches.
fn after_election(leader: NodeId) -> TestShard {
    let mut shard = TestShard::new(1);
    let elect = |shard: &mut TestShard, leader, leader_epoch| {
        let replicated = record::Partition {
            partition_id: 0,
            topic_id: partition(0).topic_id,
            replicas: vec![1, 2],
            directories: vec![Uuid(9); 2],
            isr: vec![1, 2],
            leader,
            leader_epoch,
            partition_epoch: leader_epoch + 1,
            ..record::Partition::default()
        };
        shard.apply_metadata([topic_record(), replicated.into()]);
    };
    shard.append(1, 1, &[(0, 10)]);
    shard.commit_all(2);
    elect(&mut shard, 1, 0);
    shard.append(3, 2, &[(0, 10)]);
    shard.commit_all(4);
    elect(&mut shard, leader, 1);
    shard
}

fn look_up(
    shard: &mut TestShard,
    spec: OffsetSpec,
    isolation: Isolation,
    leader_epoch: LeaderEpoch,
) {
    let query = OffsetQuery { partition: partition(0), spec, leader_epoch, isolation };
    shard.call(5, 10, ListOffsets(vec![query]));
}

fn found_offset(shard: &mut TestShard) -> Result<Offset, ReadError> {
    match shard.replies.remove(&10) {
        Some(Reply::ListOffsets(results)) => results[0].map(|found| found.offset),
        other => panic!("{other:?}"),
    }
}

#[test]
fn lagging_leader_finds_committed_records_by_time() {
    let mut shard = after_election(1);
    let first = OffsetAndTimestamp { offset: 0, timestamp: 0, leader_epoch: 0 };
    for (query, found, expected) in
        [(0, Some(first), Ok(0)), (1, None, Err(ReadError::NotAvailable))]
    {
        look_up(&mut shard, OffsetSpec::AtTime(0), Isolation::Uncommitted, 1);
        shard.event(6, Event::SearchDone { query, slot: 0, result: Ok(found) });
        assert_eq!(found_offset(&mut shard), expected);
    }
    for (spec, isolation, expected) in [
        (OffsetSpec::AtTime(i64::MAX), Isolation::Uncommitted, Err(ReadError::NotAvailable)),
        (OffsetSpec::Latest, Isolation::Committed, Err(ReadError::NotAvailable)),
        (OffsetSpec::Earliest, Isolation::Uncommitted, Ok(0)),
        (OffsetSpec::AtTime(i64::MAX), Isolation::LogEnd, Ok(-1)),
        (OffsetSpec::Latest, Isolation::LogEnd, Ok(2)),
    ] {
        look_up(&mut shard, spec, isolation, 1);
        assert_eq!(found_offset(&mut shard), expected, "{spec:?} {isolation:?}");
    }
}

#[test]
fn follower_reports_its_log_end_and_outdated_epochs() {
    let mut shard = after_election(2);
    for (isolation, epoch, expected) in [
        (Isolation::LogEnd, -1, Ok(2)),
        (Isolation::LogEnd, 0, Err(ReadError::FencedEpoch)),
        (Isolation::Uncommitted, 0, Err(ReadError::FencedEpoch)),
        (Isolation::Uncommitted, 1, Err(ReadError::NotLeader)),
        (Isolation::Uncommitted, 2, Err(ReadError::UnknownEpoch)),
    ] {
        look_up(&mut shard, OffsetSpec::Latest, isolation, epoch);
        assert_eq!(found_offset(&mut shard), expected, "{isolation:?} in epoch {epoch}");
    }
}
