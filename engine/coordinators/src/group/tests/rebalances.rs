//! Rebalances: delays, timeouts, protocol selection, and storing assignments.

use bytes::Bytes;

use super::harness::*;
use crate::coordinator::Coordinator;
use crate::group::call::*;
use crate::group::{GroupCall, GroupConfig, GroupReply};

#[test]
fn first_rebalance_waits_for_more_members() {
    let mut host = Harness::with(GroupConfig::default());
    let first = host.send(GroupCall::Join(dynamic_member("a")));
    host.advance(2_000);
    let second = host.send(GroupCall::Join(dynamic_member("b")));
    host.advance(1_500);
    assert_eq!(host.take(first), None, "the delay was extended");
    host.advance(2_500);
    let first = joined(host.take(first).unwrap()).unwrap();
    let second = joined(host.take(second).unwrap()).unwrap();
    assert_eq!((first.generation, second.generation), (1, 1));
    assert_eq!(first.leader, second.leader);
    let mut seen = [first.members.len(), second.members.len()];
    seen.sort_unstable();
    assert_eq!(seen, [0, 2], "only the leader sees the members");
}

#[test]
fn rebalance_timeout_limits_the_initial_delay() {
    let mut host = Harness::with(GroupConfig::default());
    let call = |i: u128| JoinCall { rebalance_timeout_ms: 7_000, random: i, ..dynamic_member("a") };
    let first = host.send(GroupCall::Join(call(0)));
    for i in 1..=7 {
        host.advance(1_000);
        host.send(GroupCall::Join(call(i)));
    }
    assert!(host.take(first).is_some(), "the join phase takes at most 7 s");
}

#[test]
fn members_that_do_not_rejoin_are_removed() {
    let mut host = Harness::new();
    let (leader, follower) = host.stable_two();
    let call = JoinCall {
        session_timeout_ms: 300_000,
        member_id: follower.clone(),
        ..dynamic_member("b")
    };
    let pending = host.send(GroupCall::Join(JoinCall {
        protocols: vec![("range".into(), subscription(&["other"]))],
        ..call
    }));
    // The leader sends heartbeats but does not rejoin.
    for _ in 0..59 {
        host.advance(1_000);
        assert_eq!(host.heartbeat(&leader, 2), Err(GroupError::RebalanceInProgress));
    }
    assert_eq!(host.take(pending), None);
    host.advance(1_000);
    let alone = joined(host.take(pending).unwrap()).unwrap();
    assert_eq!((alone.generation, alone.leader), (3, follower));
    assert_eq!(host.heartbeat(&leader, 2), Err(GroupError::UnknownMemberId));
}

#[test]
fn members_that_do_not_sync_are_removed() {
    let mut host = Harness::new();
    let leader = host.stable_one();
    let second = host.send(GroupCall::Join(dynamic_member("b")));
    let lead = host.join(JoinCall { member_id: leader.clone(), ..dynamic_member("a") }).unwrap();
    let follow = joined(host.take(second).unwrap()).unwrap();
    let pending = host.send(GroupCall::Sync(sync(&follow, &[])));
    for _ in 0..60 {
        host.advance(1_000);
        // The leader is alive but sends no assignment.
        let _ignored = host.heartbeat(&lead.member_id, 2);
    }
    assert_eq!(host.take(pending), Some(GroupReply::Sync(Err(GroupError::RebalanceInProgress))));
    assert_eq!(host.heartbeat(&leader, 2), Err(GroupError::UnknownMemberId));
    assert_eq!(host.heartbeat(&follow.member_id, 2), Err(GroupError::RebalanceInProgress));
}

#[test]
fn members_vote_for_the_protocol() {
    let with = |name: &str, protocols: &[&str]| JoinCall {
        protocols: protocols.iter().map(|p| ((*p).to_owned(), Bytes::new())).collect(),
        protocol_type: "connect".into(),
        ..dynamic_member(name)
    };
    for (votes, winner) in [
        (&[&["x", "y"][..], &["x", "y"]][..], "x"),
        (&[&["x", "y"], &["y", "x"], &["y", "x"]], "y"),
        (&[&["x", "y"], &["y"]], "y"),
        (&[&["z", "x", "y"], &["y", "x", "z"], &["x", "y"]], "x"),
        (&[&["x", "x", "y"], &["y", "x"], &["y"]], "y"),
    ] {
        let config = GroupConfig { initial_rebalance_delay_ms: 1, ..GroupConfig::default() };
        let mut host = Harness::with(config);
        let calls = votes.iter().zip(["a", "b", "c"]);
        let tokens = calls.map(|(v, name)| host.send(GroupCall::Join(with(name, v))));
        let tokens = tokens.collect::<Vec<_>>();
        host.advance(2);
        for token in tokens {
            let joined = joined(host.take(token).unwrap()).unwrap();
            assert_eq!(joined.protocol.as_deref(), Some(winner), "{votes:?}");
        }
    }
}

#[test]
fn assignment_is_distributed_after_its_commit() {
    let mut host = Harness::new();
    let joined = host.join(dynamic_member("a")).unwrap();
    host.auto_commit = false;
    let id = joined.member_id.clone();
    let first = host.send(GroupCall::Sync(sync(&joined, &[(&id, "A")])));
    assert_eq!(host.take(first), None);
    assert_eq!(host.state(), GroupState::CompletingRebalance);
    // The leader repeats its call: the second one replaces the first, and nothing is stored again.
    let second = host.send(GroupCall::Sync(sync(&joined, &[(&id, "B")])));
    assert_eq!(host.take(first), Some(GroupReply::Sync(Err(GroupError::RebalanceInProgress))));
    assert_eq!(host.in_flight.len(), 1);
    host.commit_one();
    let Some(GroupReply::Sync(Ok(synced))) = host.take(second) else { panic!() };
    assert_eq!(synced.assignment, "A", "the stored assignment");
    assert_eq!(host.state(), GroupState::Stable);
    assert_eq!(host.sync(sync(&joined, &[])).unwrap().assignment, "A");
}

#[test]
fn rebalance_cancels_an_uncommitted_assignment() {
    let mut host = Harness::new();
    let first = host.join(dynamic_member("a")).unwrap();
    host.auto_commit = false;
    let id = first.member_id.clone();
    let pending = host.send(GroupCall::Sync(sync(&first, &[(&id, "old")])));
    let other = host.send(GroupCall::Join(dynamic_member("b")));
    assert_eq!(host.take(pending), Some(GroupReply::Sync(Err(GroupError::RebalanceInProgress))));
    host.commit_one();
    assert_eq!(host.state(), GroupState::PreparingRebalance);
    let lead = host.join(JoinCall { member_id: id.clone(), ..dynamic_member("a") }).unwrap();
    assert!(joined(host.take(other).unwrap()).is_ok());
    let pending = host.send(GroupCall::Sync(sync(&lead, &[(&id, "new")])));
    host.commit_one();
    let Some(GroupReply::Sync(Ok(synced))) = host.take(pending) else { panic!() };
    assert_eq!((lead.generation, synced.assignment), (2, Bytes::from("new")));
}

#[test]
fn invalid_syncs_are_rejected() {
    let mut host = Harness::new();
    let joined = host.join(dynamic_member("a")).unwrap();
    let good = sync(&joined, &[]);
    for (call, error) in [
        (SyncCall { generation: 0, ..good.clone() }, GroupError::IllegalGeneration),
        (SyncCall { member_id: "x".into(), ..good.clone() }, GroupError::UnknownMemberId),
        (
            SyncCall { protocol_type: Some("x".into()), ..good.clone() },
            GroupError::InconsistentGroupProtocol,
        ),
        (
            SyncCall { protocol: Some("x".into()), ..good.clone() },
            GroupError::InconsistentGroupProtocol,
        ),
        (SyncCall { instance_id: Some("x".into()), ..good.clone() }, GroupError::UnknownMemberId),
    ] {
        assert_eq!(host.sync(call), Err(error));
    }
    let minimal = SyncCall { protocol_type: None, protocol: None, ..good };
    assert_eq!(
        host.sync(minimal.clone()).unwrap().assignment,
        "",
        "the leader has assigned nothing"
    );
    host.send(GroupCall::Join(dynamic_member("b")));
    assert_eq!(host.sync(minimal), Err(GroupError::RebalanceInProgress));
}

#[test]
fn assignment_larger_than_a_batch_is_rejected() {
    let config = GroupConfig {
        initial_rebalance_delay_ms: 0,
        batch_bytes_max: 1_000,
        ..GroupConfig::default()
    };
    let mut host = Harness::with(config);
    let joined = host.join(dynamic_member("a")).unwrap();
    let mut call = sync(&joined, &[]);
    call.assignments = vec![(joined.member_id.clone(), Bytes::from(vec![7; 1_000]))];
    assert_eq!(host.sync(call), Err(GroupError::GroupTooLarge));
    assert_eq!(host.state(), GroupState::PreparingRebalance);
    let again = host.join(JoinCall { member_id: joined.member_id, ..dynamic_member("a") }).unwrap();
    assert_eq!(host.sync(sync(&again, &[])).unwrap().assignment, "");
}

#[test]
fn pending_member_delays_a_rebalance_until_its_timeout() {
    let mut host = Harness::new();
    let member_id = host.stable_one();
    let asking = JoinCall { require_known_member_id: true, ..dynamic_member("b") };
    assert!(matches!(host.join(asking), Err(GroupError::MemberIdRequired { .. })));
    assert_eq!(host.state(), GroupState::Stable, "requesting an id causes no rebalance");
    let pending = host.send(GroupCall::Join(JoinCall { member_id, ..dynamic_member("a") }));
    assert_eq!(host.take(pending), None);
    host.advance(10_001);
    assert!(joined(host.take(pending).unwrap()).is_ok());
}

#[test]
fn pending_member_can_leave() {
    let mut host = Harness::new();
    let asking = JoinCall { require_known_member_id: true, ..dynamic_member("b") };
    let Err(GroupError::MemberIdRequired { member_id }) = host.join(asking) else { panic!() };
    assert_eq!(host.leave(&[(&member_id, None)]), [Ok(())]);
    assert_eq!(host.coordinator.group_count(), 0);
}

#[test]
fn negative_timeout_counts_as_zero() {
    let mut host = Harness::new();
    let call = JoinCall { rebalance_timeout_ms: i32::MIN, ..static_member("i", 1) };
    let first = host.join(call).unwrap();
    // The member had no time to sync, so it was removed.
    assert_eq!(host.sync(sync(&first, &[])), Err(GroupError::UnknownMemberId));
    let other = host.send(GroupCall::Join(static_member("j", 2)));
    host.advance(100_000);
    assert!(joined(host.take(other).unwrap()).is_ok());
}

#[test]
fn the_assignment_of_a_deleted_group_does_not_release_that_of_its_successor() {
    let mut host = Harness::new();
    let first = host.join(dynamic_member("a")).unwrap();
    host.auto_commit = false;
    host.send(GroupCall::Sync(sync(&first, &[(&first.member_id, "A")])));
    let members = vec![MemberIdentity { member_id: first.member_id, ..Default::default() }];
    host.send(GroupCall::Leave(LeaveCall { group_id: "g".into(), members, ..Default::default() }));
    host.send(GroupCall::Delete(DeleteCall { group_ids: vec!["g".into()] }));
    let second = host.join(dynamic_member("b")).unwrap();
    assert_eq!(second.generation, first.generation);
    let waiting = host.send(GroupCall::Sync(sync(&second, &[(&second.member_id, "B")])));
    while !host.in_flight.is_empty() {
        assert_eq!(host.take(waiting), None);
        host.commit_one();
    }
    assert!(matches!(host.take(waiting), Some(GroupReply::Sync(Ok(_)))));
}

#[test]
fn stall_postpones_the_end_of_the_join_phase() {
    let mut host = Harness::new();
    let (leader, follower) = host.stable_two();
    let timeout_ms = u64::try_from(dynamic_member("a").rebalance_timeout_ms).unwrap();
    let first = host.send(GroupCall::Join(JoinCall { member_id: leader, ..dynamic_member("a") }));
    // The other member's join is queued behind a commit that takes longer than the rebalance timeout.
    host.now_ms += timeout_ms + 1;
    let clock = host.clock();
    host.coordinator.on_stall_ended(clock, timeout_ms + 1);
    host.advance(100);
    host.join(JoinCall { member_id: follower, ..dynamic_member("b") }).unwrap();
    assert_eq!(joined(host.take(first).unwrap()).unwrap().members.len(), 2);
}
