//! Committing, fetching and deleting offsets.

use millrace_formats::types::Uuid;
use millrace_metadata::record::RemoveTopic;

use super::consumer::host::{Host, ORDERS};
use super::harness::*;
use crate::group::call::*;
use crate::group::{GroupCall, GroupConfig, GroupReply};

fn orders(offset: i64) -> Vec<(String, i32, i64)> {
    vec![("orders".into(), 0, offset)]
}

#[test]
fn consumer_without_group_management_can_commit() {
    let mut host = Harness::new();
    assert_eq!(host.offsets(), []);
    assert_eq!(host.commit(commit("", -1, 5)), Ok(()));
    assert_eq!(host.offsets(), orders(5));
    let described = host.describe();
    assert!(described.exists);
    assert_eq!((described.state, described.protocol_type.as_str()), (GroupState::Empty, ""));
    assert_eq!(host.commit(commit("x", 0, 6)), Err(GroupError::UnknownMemberId));
    assert_eq!(host.commit(commit("", -1, 7)), Ok(()));
    assert_eq!(host.offsets(), orders(7));
    // Even an empty group id is valid here.
    let empty_id = OffsetCommitCall { group_id: String::new(), ..commit("", -1, 9) };
    assert_eq!(host.commit(empty_id), Ok(()));
}

#[test]
fn commit_is_checked_in_each_group_state() {
    let mut host = Harness::new();
    assert_eq!(host.commit(commit("x", 1, 1)), Err(GroupError::GroupIdNotFound));
    assert_eq!(host.coordinator.group_count(), 0);
    let joined = host.join(dynamic_member("a")).unwrap();
    let id = joined.member_id.clone();
    assert_eq!(host.commit(commit(&id, 1, 1)), Err(GroupError::RebalanceInProgress));
    assert_eq!(host.commit(commit(&id, 0, 1)), Err(GroupError::IllegalGeneration));
    assert_eq!(host.commit(commit("", -1, 1)), Err(GroupError::UnknownMemberId));
    host.sync(sync(&joined, &[])).unwrap();
    assert_eq!(host.commit(commit(&id, 1, 2)), Ok(()));
    assert_eq!(host.commit(commit(&id, 2, 3)), Err(GroupError::IllegalGeneration));
    assert_eq!(host.commit(commit(&id, -1, 3)), Err(GroupError::IllegalGeneration));
    assert_eq!(host.commit(commit("", -1, 3)), Err(GroupError::UnknownMemberId));
    assert_eq!(host.commit(commit("x", 1, 3)), Err(GroupError::UnknownMemberId));
    // Members may commit before they rejoin.
    host.send(GroupCall::Join(dynamic_member("b")));
    assert_eq!(host.state(), GroupState::PreparingRebalance);
    assert_eq!(host.commit(commit(&id, 1, 4)), Ok(()));
    host.advance(300_000);
    assert_eq!(host.state(), GroupState::Empty);
    assert_eq!(host.commit(commit("", -1, 5)), Ok(()));
    assert_eq!(host.commit(commit(&id, 1, 6)), Err(GroupError::UnknownMemberId));
    assert_eq!(host.offsets(), orders(5));
}

#[test]
fn oversized_metadata_fails_only_its_partition() {
    let config = GroupConfig { offset_metadata_units_max: 4, ..GroupConfig::default() };
    let mut host = Harness::with(config);
    let mut call = commit("", -1, 1);
    let texts = ["abcd", "abcde", "\u{e9}\u{e9}\u{e9}\u{e9}", "\u{1F600}\u{1F600}\u{1F600}"];
    let partitions = texts.iter().zip(0..).map(|(text, partition)| OffsetCommitPartition {
        partition,
        offset: 1,
        leader_epoch: -1,
        metadata: Some((*text).into()),
    });
    call.topics[0].partitions = partitions.collect();
    let Some(GroupReply::OffsetCommit(Ok(results))) = host.call(GroupCall::OffsetCommit(call))
    else {
        panic!()
    };
    let too_long = Err(GroupError::OffsetMetadataTooLarge);
    let expected = [(0, Ok(())), (1, too_long.clone()), (2, Ok(())), (3, too_long)];
    assert_eq!(results[0].partitions, expected);
    assert_eq!(host.offsets().len(), 2);
    assert_eq!(host.log.len(), 2);
}

#[test]
fn commit_larger_than_a_batch_is_rejected() {
    let mut host = Harness::with(GroupConfig { batch_bytes_max: 500, ..GroupConfig::default() });
    let mut call = commit("", -1, 1);
    call.topics[0].partitions = (0..20)
        .map(|partition| OffsetCommitPartition {
            partition,
            offset: 1,
            leader_epoch: -1,
            metadata: None,
        })
        .collect();
    assert_eq!(host.commit(call), Err(GroupError::InvalidCommitOffsetSize));
    let long = "t".repeat(40_000);
    let call = commit_of(&long, 0, ("", -1), 1);
    assert_eq!(host.commit(call), Err(GroupError::InvalidCommitOffsetSize));
    assert_eq!(host.log, []);
    let empty = OffsetCommitCall { topics: Vec::new(), ..commit("", -1, 1) };
    let reply = host.call(GroupCall::OffsetCommit(empty));
    assert_eq!(reply, Some(GroupReply::OffsetCommit(Ok(Vec::new()))));
    assert_eq!(host.coordinator.group_count(), 0);
}

#[test]
fn uncommitted_offsets_are_invisible() {
    let mut host = Harness::new();
    host.commit(commit("", -1, 1)).unwrap();
    host.auto_commit = false;
    let second = host.send(GroupCall::OffsetCommit(commit("", -1, 2)));
    let third = host.send(GroupCall::OffsetCommit(commit("", -1, 3)));
    assert_eq!((host.take(second), host.take(third)), (None, None));
    assert_eq!(host.offsets(), orders(1));

    let stable = OffsetFetchCall {
        group_id: "g".into(),
        member: None,
        require_stable: true,
        topics: Some(vec![OffsetFetchTopic {
            name: "orders".into(),
            topic_id: Uuid::ZERO,
            partitions: vec![0, 1],
        }]),
    };
    let stable = host.send(GroupCall::OffsetFetch(stable));
    host.commit_one();
    assert!(host.take(second).is_some());
    assert_eq!(host.offsets(), orders(2));
    assert_eq!(host.take(stable), None, "it waits for the third append");
    host.commit_one();
    let Some(GroupReply::OffsetFetch(Ok(topics))) = host.take(stable) else { panic!() };
    let offsets = topics[0].partitions.iter().map(|p| (p.partition, p.offset, p.leader_epoch));
    assert_eq!(offsets.collect::<Vec<_>>(), [(0, 3, 3), (1, -1, -1)]);
    assert_eq!(host.offsets(), orders(3));
}

#[test]
fn deletion_is_visible_after_its_commit() {
    let mut host = Harness::new();
    host.commit(commit("", -1, 1)).unwrap();
    host.auto_commit = false;
    let delete =
        OffsetDeleteCall { group_id: "g".into(), topics: vec![("orders".into(), vec![0])] };
    let delete = host.send(GroupCall::OffsetDelete(delete));
    assert_eq!(host.offsets(), orders(1));
    let again = host.send(GroupCall::OffsetCommit(commit("", -1, 2)));
    host.commit_one();
    assert!(host.take(delete).is_some());
    assert_eq!(host.offsets(), []);
    host.commit_one();
    assert!(host.take(again).is_some());
    assert_eq!(host.offsets(), orders(2));
}

#[test]
fn topics_of_one_name_differ_by_id() {
    let mut host = Harness::new();
    let mut call = commit("", -1, 5);
    call.topics[0].topic_id = Uuid(7);
    host.commit(call).unwrap();
    check_offsets_by_topic_id(&mut host);
    host.restart();
    check_offsets_by_topic_id(&mut host);
    assert_eq!(host.coordinator.topics(), [("orders".to_owned(), Uuid(7))].into());
    let all =
        OffsetFetchCall { group_id: "g".into(), topics: None, require_stable: false, member: None };
    let Some(GroupReply::OffsetFetch(Ok(topics))) = host.call(GroupCall::OffsetFetch(all)) else {
        panic!()
    };
    assert_eq!(topics.iter().map(|topic| topic.topic_id).collect::<Vec<_>>(), [Uuid(7)]);
}

fn check_offsets_by_topic_id(host: &mut Harness) {
    for (topic_id, expected) in [(Uuid::ZERO, 5), (Uuid(7), 5), (Uuid(8), -1)] {
        let fetch = OffsetFetchCall {
            group_id: "g".into(),
            topics: Some(vec![OffsetFetchTopic {
                name: "orders".into(),
                topic_id,
                partitions: vec![0],
            }]),
            require_stable: false,
            member: None,
        };
        let Some(GroupReply::OffsetFetch(Ok(topics))) = host.call(GroupCall::OffsetFetch(fetch))
        else {
            panic!()
        };
        assert_eq!(topics[0].topic_id, topic_id);
        assert_eq!(topics[0].partitions[0].offset, expected);
    }
}

#[test]
fn offsets_of_subscribed_topics_cannot_be_deleted() {
    let delete = |host: &mut Harness| {
        let topics = vec![("orders".into(), vec![0]), ("other".into(), vec![0, 9])];
        let call = OffsetDeleteCall { group_id: "g".into(), topics };
        match host.call(GroupCall::OffsetDelete(call)) {
            Some(GroupReply::OffsetDelete(result)) => {
                result.map(|t| t.into_iter().flat_map(|t| t.partitions).collect::<Vec<_>>())
            }
            other => panic!("{other:?}"),
        }
    };
    let mut host = Harness::new();
    assert_eq!(delete(&mut host), Err(GroupError::GroupIdNotFound));
    let reply = host.call(GroupCall::OffsetDelete(OffsetDeleteCall::default()));
    assert_eq!(reply, Some(GroupReply::OffsetDelete(Err(GroupError::InvalidGroupId))));
    let id = host.stable_one();
    host.commit(commit(&id, 1, 1)).unwrap();
    host.commit(commit_of("other", 0, (&id, 1), 1)).unwrap();
    let subscribed = Err(GroupError::GroupSubscribedToTopic);
    assert_eq!(delete(&mut host), Ok(vec![(0, subscribed), (0, Ok(())), (9, Ok(()))]));
    assert_eq!(host.offsets(), orders(1));
    host.leave(&[(&id, None)]);
    assert_eq!(delete(&mut host), Ok(vec![(0, Ok(())), (0, Ok(())), (9, Ok(()))]));
    assert_eq!(host.offsets(), []);

    // The subscriptions of other protocol types are unknown, so such groups must be empty.
    let mut host = Harness::new();
    host.join(JoinCall { protocol_type: "connect".into(), ..dynamic_member("a") }).unwrap();
    assert_eq!(delete(&mut host), Err(GroupError::NonEmptyGroup));
}

#[test]
fn offsets_of_deleted_topics_are_deleted() {
    let mut host = Harness::new();
    for (topic, id) in [("a", 1), ("b", 2), ("c", 3)] {
        let mut call = commit_of(topic, 0, ("", -1), 1);
        call.topics[0].topic_id = Uuid(id);
        host.commit(call).unwrap();
    }
    let deleted = [("a".to_owned(), Uuid(1)), ("b".into(), Uuid(9)), ("c".into(), Uuid::ZERO)];
    let mut actions = Vec::new();
    host.coordinator.on_topics_deleted(host.clock(), &deleted, &mut actions);
    host.execute(actions);
    assert_eq!(host.offsets(), [("b".into(), 0, 1)], "the deleted topic b had another id");
    let tombstones = host.log.iter().filter(|record| record.value.is_none()).count();
    assert_eq!(tombstones, 2);
}

#[test]
fn new_topic_inherits_no_offset_if_a_crash_loses_the_tombstone() {
    let mut host = Host::new();
    let mut call = commit("", -1, 5);
    call.topics[0].topic_id = ORDERS;
    host.commit(call).unwrap();
    host.reload();
    assert_eq!(host.offsets(), orders(5));
    host.auto_commit = false;
    host.publish([RemoveTopic { topic_id: ORDERS }.into()]);
    host.grow_topic("orders", Uuid(9), 1);
    assert!(!host.in_flight.is_empty(), "the tombstone is not committed yet");
    host.auto_commit = true;
    host.reload();
    assert_eq!(host.offsets(), []);
}
