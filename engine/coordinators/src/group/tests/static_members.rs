//! Static members (KIP-345).

use millrace_formats::splitmix::SplitMix64;

use super::harness::*;
use crate::group::call::*;
use crate::group::{GroupCall, GroupReply};

/// A stable group of the static members `i` (leading) and `j`, and their ids.
fn stable_statics(host: &mut Harness) -> (String, String) {
    let first = host.join(static_member("i", 1)).unwrap();
    let second = host.send(GroupCall::Join(static_member("j", 2)));
    let lead = host.join(JoinCall { member_id: first.member_id, ..static_member("i", 0) }).unwrap();
    let follow = joined(host.take(second).unwrap()).unwrap();
    let pending = host.send(GroupCall::Sync(sync(&follow, &[])));
    let assignments = [(lead.member_id.as_str(), "I"), (follow.member_id.as_str(), "J")];
    host.sync(sync(&lead, &assignments)).unwrap();
    assert!(matches!(host.take(pending), Some(GroupReply::Sync(Ok(_)))));
    (lead.member_id, follow.member_id)
}

#[test]
fn restarted_follower_causes_no_rebalance() {
    let mut host = Harness::new();
    let (leader, old) = stable_statics(&mut host);
    let stored = host.log.len();
    let back = host.join(static_member("j", 7)).unwrap();
    assert_ne!(back.member_id, old);
    assert_eq!((back.generation, &back.leader), (2, &leader));
    assert_eq!(host.state(), GroupState::Stable);
    assert_eq!(host.log.len(), stored + 1, "its new id is stored");
    assert_eq!(host.sync(sync(&back, &[])).unwrap().assignment, "J");
    assert_eq!(host.heartbeat(&leader, 2), Ok(()));

    // Every call with the old member id is fenced.
    let fenced = HeartbeatCall {
        group_id: "g".into(),
        generation: 2,
        member_id: old.clone(),
        instance_id: Some("j".into()),
    };
    let reply = host.call(GroupCall::Heartbeat(fenced));
    assert_eq!(reply, Some(GroupReply::Heartbeat(Err(GroupError::FencedInstanceId))));
    let mut zombie = commit(&old, 2, 5);
    zombie.instance_id = Some("j".into());
    assert_eq!(host.commit(zombie), Err(GroupError::FencedInstanceId));
    let call = JoinCall { member_id: old.clone(), ..static_member("j", 0) };
    assert_eq!(host.join(call), Err(GroupError::FencedInstanceId));
    let call =
        SyncCall { instance_id: Some("j".into()), member_id: old.clone(), ..sync(&back, &[]) };
    assert_eq!(host.sync(call), Err(GroupError::FencedInstanceId));
    assert_eq!(host.leave(&[(&old, Some("j"))]), [Err(GroupError::FencedInstanceId)]);
}

#[test]
fn restarted_leader_keeps_the_assignment() {
    for skips in [false, true] {
        let mut host = Harness::new();
        let (old, _) = stable_statics(&mut host);
        let call = JoinCall { supports_skip_assignment: skips, ..static_member("i", 7) };
        let back = host.join(call).unwrap();
        assert_eq!(back.skip_assignment, skips);
        if skips {
            assert_eq!((&back.leader, back.members.len()), (&back.member_id, 2));
        } else {
            assert_eq!((back.leader, back.members.len()), (old, 0), "it must not assign again");
        }
        assert_eq!(host.state(), GroupState::Stable);
    }
}

#[test]
fn join_reply_waits_for_the_commit_of_the_new_id() {
    let mut host = Harness::new();
    stable_statics(&mut host);
    host.auto_commit = false;
    let pending = host.send(GroupCall::Join(static_member("j", 7)));
    assert_eq!(host.take(pending), None);
    host.commit_one();
    assert!(joined(host.take(pending).unwrap()).is_ok());
}

#[test]
fn members_that_return_during_a_write_share_the_next_one() {
    let mut host = Harness::new();
    stable_statics(&mut host);
    let stored = host.log.len();
    host.auto_commit = false;
    let restart = |random: u128| static_member(["i", "j"][usize::from(random % 2 == 1)], random);
    let joins = Vec::from_iter((10..110).map(|it| host.send(GroupCall::Join(restart(it)))));
    host.commit_one();
    assert!(joined(host.take(joins[0]).unwrap()).is_ok());
    for replaced in &joins[1..98] {
        assert_eq!(joined(host.take(*replaced).unwrap()), Err(GroupError::FencedInstanceId));
    }
    assert_eq!((host.replies.len(), host.in_flight.len()), (0, 1));
    host.commit_one();
    assert!(joins[98..].iter().all(|join| joined(host.take(*join).unwrap()).is_ok()));
    assert_eq!((host.log.len(), host.in_flight.len()), (stored + 2, 0));
}

#[test]
fn a_crash_keeps_every_returned_member_that_was_answered() {
    let (mut host, mut random) = (Harness::new(), SplitMix64::new(1));
    stable_statics(&mut host);
    host.auto_commit = false;
    let (mut latest, mut answered) = ([None; 2], 0);
    for _ in 0..2_000 {
        match random.next_u64() % 8 {
            0 => host.restart(),
            1..4 => host.commit_one(),
            choice => {
                let at = usize::from(choice % 2 == 1);
                let call = static_member(["i", "j"][at], random.next_u128());
                latest[at] = Some(host.send(GroupCall::Join(call)));
            }
        }
        assert!(host.in_flight.len() <= 1);
        for reply in latest.map(|join| host.take(join?)).into_iter().flatten() {
            let (back, mut successor) = (joined(reply).unwrap(), Harness::new());
            successor.log.clone_from(&host.log);
            successor.restart();
            assert_eq!(successor.heartbeat(&back.member_id, 2), Ok(()));
            answered += 1;
        }
    }
    assert!(answered > 200, "{answered}");
}

#[test]
fn member_that_waits_for_a_write_outlasts_its_session_and_takes_part_in_a_rebalance() {
    let mut host = Harness::new();
    stable_statics(&mut host);
    host.auto_commit = false;
    host.send(GroupCall::Join(static_member("i", 7)));
    let waiting = host.send(GroupCall::Join(static_member("j", 8)));
    host.advance(10_001);
    let alone = joined(host.take(waiting).unwrap()).unwrap();
    assert_eq!((alone.generation, alone.members.len()), (3, 1));
    host.commit_one();
    assert!(host.in_flight.is_empty(), "a generation is stored only with its assignment");
}

#[test]
fn members_that_wait_for_a_record_that_is_too_large_are_refused() {
    let mut host = Harness::new();
    stable_statics(&mut host);
    host.auto_commit = false;
    let joins =
        [("i", 7), ("j", 8)].map(|it| host.send(GroupCall::Join(static_member(it.0, it.1))));
    host.coordinator.set_batch_bytes_max(100);
    host.commit_one();
    let errors = joins.map(|join| joined(host.take(join).unwrap()).err());
    assert_eq!(errors, [None, Some(GroupError::GroupTooLarge)]);
    assert_eq!(host.state(), GroupState::PreparingRebalance);
}

#[test]
fn restarted_member_that_changes_the_vote_causes_a_rebalance() {
    let mut host = Harness::new();
    let mut call = static_member("i", 1);
    call.protocols.push(("sticky".into(), subscription(&["orders"])));
    let first = host.join(call.clone()).unwrap();
    host.sync(sync(&first, &[])).unwrap();
    call.protocols.reverse();
    call.random = 2;
    let back = host.join(call).unwrap();
    assert_eq!((back.generation, back.protocol.as_deref()), (2, Some("sticky")));
}

#[test]
fn restarted_member_fences_its_pending_join() {
    let mut host = Harness::new();
    let (leader, _) = stable_statics(&mut host);
    let pending =
        host.send(GroupCall::Join(JoinCall { member_id: leader, ..static_member("i", 0) }));
    let again = host.send(GroupCall::Join(static_member("i", 8)));
    let reply = joined(host.take(pending).unwrap());
    assert_eq!(reply, Err(GroupError::FencedInstanceId));
    host.join(static_member("j", 9)).unwrap();
    assert_eq!(joined(host.take(again).unwrap()).unwrap().generation, 3);

    // Both must sync now, and a restart of one starts another rebalance.
    let pending = host.send(GroupCall::Join(static_member("j", 10)));
    assert_eq!(host.state(), GroupState::PreparingRebalance);
    assert_eq!(host.take(pending), None);
}

#[test]
fn absent_static_member_stays_during_a_rebalance() {
    let mut host = Harness::new();
    let (leader, follower) = stable_statics(&mut host);
    let long = JoinCall { session_timeout_ms: 200_000, ..static_member("j", 0) };
    // The follower gets a long session timeout and then goes silent.
    let pending =
        host.send(GroupCall::Join(JoinCall { member_id: leader.clone(), ..static_member("i", 0) }));
    host.join(JoinCall { member_id: follower.clone(), ..long }).unwrap();
    let lead = joined(host.take(pending).unwrap()).unwrap();
    host.sync(sync(&lead, &[])).unwrap();
    let call = SyncCall { member_id: follower.clone(), ..sync(&lead, &[]) };
    host.sync(call).unwrap();
    let pending =
        host.send(GroupCall::Join(JoinCall { member_id: leader.clone(), ..static_member("i", 0) }));
    host.advance(60_001);
    let lead = joined(host.take(pending).unwrap()).unwrap();
    assert_eq!(lead.members.len(), 2, "the absent static member is still a member");
    // It does not sync either, and is removed when the time for that is over.
    host.sync(sync(&lead, &[])).unwrap();
    for _ in 0..60 {
        host.advance(1_000);
        let _ignored = host.heartbeat(&leader, lead.generation);
    }
    let described = host.describe();
    assert_eq!(described.members.len(), 1);
    assert_eq!(described.members[0].member_id, leader);
}

#[test]
fn members_can_be_removed_by_instance_id() {
    let mut host = Harness::new();
    let (_, follower) = stable_statics(&mut host);
    let results =
        host.leave(&[("", Some("i")), ("", Some("x")), ("", None), (&follower, Some("x"))]);
    let unknown = Err(GroupError::UnknownMemberId);
    assert_eq!(results, [Ok(()), unknown.clone(), unknown.clone(), unknown]);
    assert_eq!(host.state(), GroupState::PreparingRebalance);
    let alone =
        host.join(JoinCall { member_id: follower.clone(), ..static_member("j", 0) }).unwrap();
    assert_eq!(alone.leader, follower);
}

#[test]
fn static_member_cannot_use_an_assigned_id() {
    let mut host = Harness::new();
    let asking = JoinCall { require_known_member_id: true, ..dynamic_member("a") };
    let Err(GroupError::MemberIdRequired { member_id }) = host.join(asking) else { panic!() };
    let call = JoinCall { member_id, ..static_member("i", 3) };
    assert_eq!(host.join(call), Err(GroupError::UnknownMemberId));
}
