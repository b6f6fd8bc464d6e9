//! Joining, reconciliation, timeouts and changes of topics.

use millrace_formats::types::Uuid;
use millrace_metadata::record;

use super::host::*;
use crate::group::assignor::Assignor;
use crate::group::call::*;
use crate::group::consumer::call::*;

#[test]
fn a_partition_moves_only_after_its_owner_has_given_it_up() {
    let mut host = Host::new();
    let (mut a, mut b) = (Consumer::new("a"), Consumer::new("b"));
    assert_eq!(host.poll(&mut a).heartbeat_interval_ms, 5_000);
    assert_eq!((a.epoch(), a.count()), (2, 6));
    assert_eq!(host.poll(&mut b).heartbeat_interval_ms, 5_000);
    assert_eq!((b.epoch(), b.count(), host.group().state), (3, 0, GroupState::Reconciling));
    let revoked = host.beat(a.call()).unwrap();
    assert_eq!((revoked.member_epoch, revoked.heartbeat_interval_ms), (2, 5_000));
    // Neither silence about the partitions nor the old list confirms the revocation.
    let silent = host.beat(ConsumerHeartbeatCall { owned: None, ..a.call() }).unwrap();
    assert_eq!((silent.member_epoch, silent.assignment), (2, None));
    host.beat(a.call()).unwrap();
    host.poll(&mut b);
    assert_eq!(b.count(), 0);
    assert_eq!(indexes(&host.group().members[0].assignment).len(), 6);
    a.accept(&revoked);
    host.poll(&mut a);
    assert_eq!(host.poll(&mut b).heartbeat_interval_ms, 5_000);
    assert_eq!((a.epoch(), a.count(), b.count()), (3, 3, 3));
    let records = host.log.len();
    host.settle([&mut a, &mut b]);
    assert_eq!(host.log.len(), records, "a stable group writes nothing");
}

#[test]
fn wrong_epochs_and_unknown_members_change_nothing() {
    let mut host = Host::new();
    assert_eq!(host.beat(Consumer::new("a").call_in(1)), Err(GroupError::GroupIdNotFound));
    assert_eq!(host.beat(Consumer::new("a").call_in(-1)), Err(GroupError::GroupIdNotFound));
    let (a, _) = host.pair();
    let (before, records) = (host.group(), host.log.len());
    for epoch in [1, 4, i32::MAX] {
        assert_eq!(host.beat(a.call_in(epoch)), Err(GroupError::FencedMemberEpoch));
    }
    for epoch in [3, LEAVE_EPOCH] {
        assert_eq!(host.beat(Consumer::new("x").call_in(epoch)), Err(GroupError::UnknownMemberId));
    }
    // The previous epoch means a lost reply, unless the member owns too much.
    assert_eq!(host.beat(a.call_in(2)).unwrap().member_epoch, 3);
    let owned = Some([(ORDERS, (0..6).collect())].into());
    let greedy = ConsumerHeartbeatCall { owned, ..a.call_in(2) };
    assert_eq!(host.beat(greedy), Err(GroupError::FencedMemberEpoch));
    assert_eq!((host.group(), host.log.len()), (before, records));
}

#[test]
fn a_member_that_cannot_be_stored_creates_no_group() {
    let mut host = Host::new();
    let call = Consumer::new("a").call();
    let long = "x".repeat(40_000);
    let topics = Some((0..100).map(|n| format!("{n}{}", &long[..20_000])).collect());
    for call in [
        ConsumerHeartbeatCall { member_id: long.clone(), ..call.clone() },
        ConsumerHeartbeatCall { pattern: Some(long.clone()), ..call.clone() },
        ConsumerHeartbeatCall { topics, ..call.clone() },
    ] {
        assert_eq!(host.beat(call), Err(GroupError::GroupTooLarge));
    }
    let call = ConsumerHeartbeatCall { group_id: long, ..call };
    assert_eq!(host.beat(call), Err(GroupError::InvalidGroupId));
    assert_eq!((host.coordinator.group_count(), host.log.len()), (0, 0));
}

#[test]
fn a_member_learns_its_assignment_only_when_that_is_committed() {
    let mut host = Host::new();
    let (a, b) = host.pair();
    host.auto_commit = false;
    let first = host.send(GroupCall::ConsumerHeartbeat(Consumer::new("c").call()));
    let again = host.send(GroupCall::ConsumerHeartbeat(Consumer::new("c").call()));
    assert!(host.take(first).is_none() && host.take(again).is_none());
    while !host.in_flight.is_empty() {
        host.commit_one();
    }
    assert!(host.take(first).is_some() && host.take(again).is_some());
    for client in [a, b] {
        assert_eq!(host.call(GroupCall::ConsumerHeartbeat(client.call())), None);
    }
}

#[test]
fn silent_members_and_members_that_do_not_revoke_are_removed() {
    let mut host = Host::new();
    let (mut a, _) = host.pair();
    host.advance(44_999);
    host.poll(&mut a);
    assert_eq!(host.member_ids(), ["a", "b"]);
    host.advance(1);
    host.settle([&mut a]);
    assert_eq!((a.epoch(), a.count()), (4, 6));

    let mut c = Consumer::new("c");
    host.poll(&mut c);
    host.beat(a.call()).unwrap();
    host.reload();
    host.advance(29_999);
    host.beat(a.call()).unwrap();
    host.advance(1);
    assert_eq!(host.beat(a.call()), Err(GroupError::UnknownMemberId));
    host.settle([&mut c]);
    assert_eq!(c.count(), 6);
}

#[test]
fn a_static_member_returns_without_a_rebalance() {
    let mut host = Host::with(|config| config.members_max = 2);
    let (mut a, mut b) = (Consumer::with_instance("a", "i"), Consumer::new("b"));
    let repeated = (a.call(), b.call());
    host.settle([&mut a, &mut b]);
    assert_eq!(host.beat(repeated.0).unwrap().assignment, Some(a.owned.clone()));
    assert_eq!(host.beat(repeated.1).unwrap().assignment, Some(b.owned.clone()));
    assert_eq!(host.beat(Consumer::new("c").call()), Err(GroupError::GroupMaxSizeReached));
    let mut next = Consumer::with_instance("next", "i");
    assert_eq!(host.beat(next.call()), Err(GroupError::UnreleasedInstanceId));
    assert_eq!(host.beat(a.call_in(STATIC_LEAVE_EPOCH)).unwrap().member_epoch, -2);
    assert_eq!(host.poll(&mut b).heartbeat_interval_ms, 5_000);
    host.reload();
    host.poll(&mut next);
    assert_eq!((next.epoch(), &next.owned), (3, &a.owned));
    assert_eq!(host.beat(a.call()), Err(GroupError::FencedInstanceId));
    // Without a successor, the partitions move when the session ends.
    host.beat(next.call_in(STATIC_LEAVE_EPOCH)).unwrap();
    host.advance(40_000);
    host.poll(&mut b);
    host.advance(5_000);
    host.settle([&mut b]);
    assert_eq!(b.count(), 6);
}

#[test]
fn a_fenced_static_member_joins_again_and_releases_what_it_had_to_revoke() {
    let mut host = Host::new();
    let (mut a, mut b) = (Consumer::with_instance("a", "i"), Consumer::new("b"));
    let join = a.call();
    host.settle([&mut a]);
    host.poll(&mut b);
    host.beat(a.call()).unwrap();
    assert_eq!(host.beat(a.call_in(9)), Err(GroupError::FencedMemberEpoch));
    a.accept(&host.beat(join).unwrap());
    host.poll(&mut b);
    assert_eq!((a.epoch(), a.count(), b.count()), (3, 3, 3));
    assert_eq!(host.group().state, GroupState::Stable);
}

#[test]
fn a_member_that_changes_its_instance_id_releases_the_old_one() {
    let mut host = Host::new();
    for (member_id, instance_id) in [("a", "i"), ("a", "j"), ("b", "i")] {
        host.beat(Consumer::with_instance(member_id, instance_id).call()).unwrap();
    }
    assert_eq!(host.member_ids(), ["a", "b"]);
    let rival = Consumer::with_instance("c", "j");
    assert_eq!(host.beat(rival.call()), Err(GroupError::UnreleasedInstanceId));
}

#[test]
fn an_administrator_removes_a_static_member() {
    let mut host = Host::new();
    host.settle([&mut Consumer::with_instance("a", "i"), &mut Consumer::new("b")]);
    let results =
        host.leave(&[("x", Some("i")), ("", Some("j")), ("", Some("i")), ("", Some("i"))]);
    let refused = [Err(GroupError::FencedInstanceId), Err(GroupError::UnknownMemberId)];
    assert_eq!(results, [refused, [Ok(()), Ok(())]].concat());
    assert_eq!((host.member_ids(), host.group().epoch), (vec!["b".to_owned()], 4));
}

#[test]
fn the_assignment_follows_the_topics() {
    let mut host = Host::new();
    let mut a = Consumer::new("a");
    a.fields.topics = Some(names(&["orders", "audit"]));
    let mut check = |host: &mut Host, expected| {
        host.settle([&mut a]);
        assert_eq!((a.epoch(), a.count()), expected);
    };
    check(&mut host, (2, 6));
    host.grow_topic("other", Uuid(5), 1);
    host.reload();
    check(&mut host, (2, 6));
    host.grow_topic("audit", AUDIT, 1);
    check(&mut host, (3, 7));
    host.grow_topic("orders", ORDERS, 8);
    host.reload();
    check(&mut host, (4, 9));
    host.publish([record::RemoveTopic { topic_id: ORDERS }.into()]);
    check(&mut host, (5, 1));
}

#[test]
fn unsubscribed_topics_are_revoked_before_the_next_target() {
    let mut host = Host::with(|config| config.timing.assignment_interval_ms = 1_000);
    let mut a = Consumer::new("a");
    host.poll(&mut a);
    a.fields.topics = Some(names(&[]));
    host.poll(&mut a);
    assert_eq!((a.epoch(), a.count(), host.group().state), (2, 0, GroupState::Assigning));
    host.advance(1_000);
    host.settle([&mut a]);
    assert_eq!(a.epoch(), 3);
}

#[test]
fn members_vote_for_the_assignor() {
    let mut host = Host::new();
    let (mut a, mut b) = host.pair();
    a.fields.assignor = Some(Assignor::Range);
    host.settle([&mut a, &mut b]);
    assert_eq!((host.group().assignor, a.epoch()), (Assignor::Range, 4));
    assert_eq!((indexes(&a.owned), indexes(&b.owned)), (vec![0, 1, 2], vec![3, 4, 5]));
}

#[test]
fn the_settings_of_a_group_apply_within_the_bounds_of_the_broker() {
    let mut host = Host::new();
    let own =
        [("consumer.heartbeat.interval.ms", "7000"), ("consumer.session.timeout.ms", "99000")];
    host.publish(own.map(|(name, value)| {
        let (name, value) = (name.into(), Some(value.into()));
        record::Config { resource_type: 32, resource_name: "g".into(), name, value }.into()
    }));
    assert_eq!(host.poll(&mut Consumer::new("a")).heartbeat_interval_ms, 7_000);
    host.advance(59_999);
    assert_eq!(host.group().state, GroupState::Stable);
    host.advance(1);
    assert_eq!(host.group().state, GroupState::Empty);
}
