//! Joining, leaving and heartbeats.

use super::harness::*;
use crate::coordinator::Coordinator;
use crate::group::call::*;
use crate::group::{GroupCall, GroupConfig, GroupReply};

#[test]
fn member_joins_syncs_and_leaves() {
    let mut host = Harness::new();
    let joined = host.join(dynamic_member("a")).unwrap();
    assert_eq!(joined.generation, 1);
    assert_eq!(joined.leader, joined.member_id);
    assert_eq!(joined.protocol.as_deref(), Some("range"));
    assert_eq!(joined.members.len(), 1);
    assert_eq!(joined.members[0].metadata, subscription(&["orders"]));
    assert_eq!(host.state(), GroupState::CompletingRebalance);
    assert_eq!(host.log, [], "the group is stored with its assignment");

    let id = joined.member_id.clone();
    let synced = host.sync(sync(&joined, &[(&id, "A")])).unwrap();
    assert_eq!(synced.assignment, "A");
    assert_eq!(host.state(), GroupState::Stable);
    assert_eq!(host.log.len(), 1);
    let described = host.describe();
    assert_eq!(described.protocol, "range");
    assert_eq!(described.members[0].assignment, "A");
    assert_eq!(described.members[0].client_host, "/127.0.0.1");

    assert_eq!(host.heartbeat(&id, 1), Ok(()));
    assert_eq!(host.leave(&[(&id, None)]), [Ok(())]);
    assert_eq!(host.state(), GroupState::Empty);
    assert_eq!(host.log.len(), 2, "the empty group is stored");
    assert_eq!(host.heartbeat(&id, 1), Err(GroupError::UnknownMemberId));
}

#[test]
fn dynamic_member_must_join_with_an_assigned_id() {
    let mut host = Harness::new();
    let asking = JoinCall { require_known_member_id: true, ..dynamic_member("a") };
    let Err(GroupError::MemberIdRequired { member_id }) = host.join(asking.clone()) else {
        panic!()
    };
    assert!(member_id.starts_with("a-") && member_id.len() == 38, "{member_id}");
    assert_eq!(host.state(), GroupState::Empty);
    let joined = host.join(JoinCall { member_id: member_id.clone(), ..asking.clone() }).unwrap();
    assert_eq!(joined.member_id, member_id);

    // A pending member that does not join is removed after its session timeout.
    let other = JoinCall { random: 99, group_id: "h".into(), ..asking };
    let Err(GroupError::MemberIdRequired { member_id }) = host.join(other.clone()) else {
        panic!()
    };
    assert_eq!(host.coordinator.group_count(), 2);
    host.advance(10_001);
    assert_eq!(host.coordinator.group_count(), 1, "the unused group is removed");
    let late = host.join(JoinCall { member_id, ..other });
    assert_eq!(late, Err(GroupError::UnknownMemberId));
}

#[test]
fn static_member_joins_without_an_id() {
    let mut host = Harness::new();
    let call = JoinCall { require_known_member_id: true, ..static_member("i", 1) };
    assert!(host.join(call).unwrap().member_id.starts_with("i-"));
}

#[test]
fn invalid_joins_are_rejected() {
    let mut host = Harness::new();
    let base = dynamic_member("a");
    let long = "x".repeat(40_000);
    for (call, error) in [
        (JoinCall { group_id: String::new(), ..base.clone() }, GroupError::InvalidGroupId),
        (JoinCall { group_id: long.clone(), ..base.clone() }, GroupError::InvalidGroupId),
        (JoinCall { session_timeout_ms: 5_999, ..base.clone() }, GroupError::InvalidSessionTimeout),
        (
            JoinCall { session_timeout_ms: 1_800_001, ..base.clone() },
            GroupError::InvalidSessionTimeout,
        ),
        (JoinCall { member_id: "x".into(), ..base.clone() }, GroupError::UnknownMemberId),
        (JoinCall { protocols: vec![], ..base.clone() }, GroupError::InconsistentGroupProtocol),
        (
            JoinCall { protocol_type: String::new(), ..base.clone() },
            GroupError::InconsistentGroupProtocol,
        ),
        (JoinCall { client_id: long, ..base.clone() }, GroupError::GroupTooLarge),
    ] {
        assert_eq!(host.join(call), Err(error));
        assert_eq!(host.coordinator.group_count(), 0);
        assert_eq!(host.coordinator.next_deadline(), millrace_formats::types::Nanos::NEVER);
    }
    host.stable_one();
    for (call, error) in [
        (JoinCall { member_id: "x".into(), ..base.clone() }, GroupError::UnknownMemberId),
        (
            JoinCall { protocol_type: "connect".into(), ..base.clone() },
            GroupError::InconsistentGroupProtocol,
        ),
        (
            JoinCall { protocols: vec![("other".into(), "".into())], ..base.clone() },
            GroupError::InconsistentGroupProtocol,
        ),
    ] {
        assert_eq!(host.join(call), Err(error));
    }
    assert_eq!(host.state(), GroupState::Stable);
}

#[test]
fn full_group_rejects_new_members() {
    let config =
        GroupConfig { initial_rebalance_delay_ms: 0, members_max: 2, ..GroupConfig::default() };
    let mut host = Harness::with(config);
    let (leader, follower) = host.stable_two();
    assert_eq!(host.join(dynamic_member("c")), Err(GroupError::GroupMaxSizeReached));
    assert_eq!(host.state(), GroupState::Stable);
    // During a rebalance, the first members to join are admitted.
    let first = host.send(GroupCall::Join(JoinCall { member_id: leader, ..dynamic_member("a") }));
    let second = host.send(GroupCall::Join(dynamic_member("c")));
    assert_eq!(host.take(second), None);
    let third = host.join(JoinCall { member_id: follower, ..dynamic_member("b") });
    assert_eq!(third, Err(GroupError::GroupMaxSizeReached));
    let first = joined(host.take(first).unwrap()).unwrap();
    assert_eq!((first.generation, first.members.len()), (3, 2));
}

#[test]
fn two_members_are_in_one_generation() {
    let mut host = Harness::new();
    let (leader, follower) = host.stable_two();
    for id in [&leader, &follower] {
        assert_eq!(host.heartbeat(id, 2), Ok(()));
        assert_eq!(host.heartbeat(id, 1), Err(GroupError::IllegalGeneration));
    }
    assert_eq!(host.heartbeat("unknown", 2), Err(GroupError::UnknownMemberId));
    assert_eq!(
        host.leave(&[(&leader, None), ("x", None)]),
        [Ok(()), Err(GroupError::UnknownMemberId)]
    );
    assert_eq!(host.heartbeat(&follower, 2), Err(GroupError::RebalanceInProgress));
    let again = host.join(JoinCall { member_id: follower.clone(), ..dynamic_member("b") }).unwrap();
    assert_eq!((again.generation, again.leader), (3, follower));
}

#[test]
fn session_timeout_removes_the_member() {
    let mut host = Harness::new();
    let (leader, follower) = host.stable_two();
    for _ in 0..3 {
        host.advance(4_000);
        assert_eq!(host.heartbeat(&leader, 2).is_ok(), host.state() == GroupState::Stable);
    }
    assert_eq!(host.heartbeat(&leader, 2), Err(GroupError::RebalanceInProgress));
    assert_eq!(host.heartbeat(&follower, 2), Err(GroupError::UnknownMemberId));
    host.advance(10_001);
    assert_eq!(host.state(), GroupState::Empty, "both sessions have timed out");
}

#[test]
fn heartbeats_renew_the_session() {
    let mut host = Harness::new();
    let id = host.stable_one();
    for _ in 0..100 {
        host.advance(9_999);
        assert_eq!(host.heartbeat(&id, 1), Ok(()));
    }
}

#[test]
fn commits_renew_the_session() {
    let mut host = Harness::new();
    let id = host.stable_one();
    for i in 0..10 {
        host.advance(9_999);
        assert_eq!(host.commit(commit(&id, 1, i)), Ok(()));
    }
    assert_eq!(host.heartbeat(&id, 1), Ok(()));
}

#[test]
fn pending_join_keeps_the_member_alive() {
    let mut host = Harness::new();
    let (leader, _) = host.stable_two();
    let pending =
        host.send(GroupCall::Join(JoinCall { member_id: leader.clone(), ..dynamic_member("a") }));
    host.advance(9_000);
    assert_eq!(host.take(pending), None, "the follower may still rejoin");
    host.advance(1_001);
    let joined = joined(host.take(pending).expect("the follower has timed out")).unwrap();
    assert_eq!((joined.generation, joined.members.len()), (3, 1));
    assert_eq!(joined.member_id, leader);
}

#[test]
fn repeated_join_replaces_the_pending_one() {
    let mut host = Harness::new();
    let (leader, _) = host.stable_two();
    let call = JoinCall { member_id: leader, ..dynamic_member("a") };
    let first = host.send(GroupCall::Join(call.clone()));
    let second = host.send(GroupCall::Join(call));
    let replaced = joined(host.take(first).unwrap());
    assert_eq!(replaced, Err(GroupError::RebalanceInProgress));
    assert_eq!(host.take(second), None);
    host.advance(10_001);
    assert!(host.take(second).is_some());
}

#[test]
fn lost_join_reply_is_sent_again() {
    let mut host = Harness::new();
    let first = host.join(dynamic_member("a")).unwrap();
    let call = JoinCall { member_id: first.member_id.clone(), ..dynamic_member("a") };
    assert_eq!(host.join(call), Ok(first));
}

#[test]
fn unchanged_follower_rejoins_without_a_rebalance() {
    let mut host = Harness::new();
    let (_, follower) = host.stable_two();
    let call = JoinCall { member_id: follower, ..dynamic_member("b") };
    let again = host.join(call.clone()).unwrap();
    assert_eq!((again.generation, again.members.len()), (2, 0));
    assert_eq!(host.state(), GroupState::Stable);
    let changed = vec![("range".into(), subscription(&["orders", "more"]))];
    host.send(GroupCall::Join(JoinCall { protocols: changed, ..call }));
    assert_eq!(host.state(), GroupState::PreparingRebalance);
}

#[test]
fn calls_for_a_missing_group_fail() {
    let mut host = Harness::new();
    assert_eq!(host.heartbeat("x", 1), Err(GroupError::UnknownMemberId));
    assert_eq!(host.leave(&[("x", None)]), [Err(GroupError::UnknownMemberId)]);
    let call = SyncCall { group_id: "g".into(), ..SyncCall::default() };
    assert_eq!(host.sync(call), Err(GroupError::UnknownMemberId));
    assert_eq!(host.sync(SyncCall::default()), Err(GroupError::InvalidGroupId));
    let leave = host.call(GroupCall::Leave(LeaveCall::default()));
    assert_eq!(leave, Some(GroupReply::Leave(Err(GroupError::InvalidGroupId))));
    let heartbeat = host.call(GroupCall::Heartbeat(HeartbeatCall::default()));
    assert_eq!(heartbeat, Some(GroupReply::Heartbeat(Err(GroupError::InvalidGroupId))));
    assert_eq!(host.coordinator.next_deadline(), millrace_formats::types::Nanos::NEVER);
}

#[test]
fn leaving_fails_the_pending_calls_of_the_member() {
    let mut host = Harness::new();
    let (leader, follower) = host.stable_two();
    let join =
        host.send(GroupCall::Join(JoinCall { member_id: leader.clone(), ..dynamic_member("a") }));
    assert_eq!(host.leave(&[(&leader, None)]), [Ok(())]);
    let reply = joined(host.take(join).unwrap());
    assert_eq!(reply, Err(GroupError::UnknownMemberId));
    let alone = host.join(JoinCall { member_id: follower, ..dynamic_member("b") }).unwrap();
    let other = host.send(GroupCall::Join(dynamic_member("c")));
    let both = host.join(JoinCall { member_id: alone.member_id, ..dynamic_member("b") }).unwrap();
    let follow = joined(host.take(other).unwrap()).unwrap();
    let pending = host.send(GroupCall::Sync(sync(&follow, &[])));
    assert_eq!(host.leave(&[(&follow.member_id, None)]), [Ok(())]);
    assert_eq!(host.take(pending), Some(GroupReply::Sync(Err(GroupError::UnknownMemberId))));
    assert_eq!(host.heartbeat(&both.member_id, 4), Err(GroupError::RebalanceInProgress));
}

#[test]
fn unloading_fails_all_pending_calls() {
    let mut host = Harness::new();
    let (leader, _) = host.stable_two();
    let join = host.send(GroupCall::Join(JoinCall { member_id: leader, ..dynamic_member("a") }));
    let mut actions = Vec::new();
    host.coordinator.unload(&mut actions);
    host.execute(actions);
    let reply = joined(host.take(join).unwrap());
    assert_eq!(reply, Err(GroupError::NotCoordinator));
    assert!(host.waiting.is_empty());
    assert_eq!(host.coordinator.next_deadline(), millrace_formats::types::Nanos::NEVER);
    assert_eq!(host.coordinator.group_count(), 0);
}
