//! Recovery of groups and offsets from the log after a crash.

use super::harness::*;
use crate::group::call::*;
use crate::group::{GroupCall, GroupConfig};

#[test]
fn stable_group_is_recovered() {
    let mut host = Harness::new();
    let (leader, follower) = host.stable_two();
    host.commit(commit(&leader, 2, 9)).unwrap();
    let before = host.describe();
    host.restart();
    assert_eq!(host.describe(), before);
    assert_eq!(host.offsets(), [("orders".into(), 0, 9)]);
    assert_eq!(host.heartbeat(&leader, 2), Ok(()));
    assert_eq!(host.heartbeat(&follower, 2), Ok(()));
    assert_eq!(host.commit(commit(&follower, 2, 10)), Ok(()));
    // Session timeouts start at the restart.
    host.advance(9_000);
    assert_eq!(host.heartbeat(&leader, 2), Ok(()));
    host.advance(1_001);
    assert_eq!(host.heartbeat(&leader, 2), Err(GroupError::RebalanceInProgress));
    assert_eq!(host.heartbeat(&follower, 2), Err(GroupError::UnknownMemberId));
    // The leader and the protocol are recovered.
    let lead = host.join(JoinCall { member_id: leader.clone(), ..dynamic_member("a") }).unwrap();
    assert_eq!((lead.leader, lead.generation), (leader, 3));
}

#[test]
fn static_members_are_recovered() {
    let mut host = Harness::new();
    let first = host.join(static_member("i", 1)).unwrap();
    host.sync(sync(&first, &[(&first.member_id, "I")])).unwrap();
    host.restart();
    let back = host.join(static_member("i", 2)).unwrap();
    assert_eq!(back.generation, 1);
    assert_eq!(host.sync(sync(&back, &[])).unwrap().assignment, "I");
    assert_eq!(host.heartbeat(&first.member_id, 1), Err(GroupError::UnknownMemberId));
}

#[test]
fn uncommitted_changes_are_lost_but_were_invisible() {
    let mut host = Harness::new();
    let id = host.stable_one();
    host.commit(commit(&id, 1, 1)).unwrap();
    host.auto_commit = false;
    host.send(GroupCall::OffsetCommit(commit(&id, 1, 2)));
    let seen = host.offsets();
    host.restart();
    assert_eq!(host.offsets(), seen);
    // A generation without a stored assignment is lost.
    let lead = host.join(JoinCall { member_id: id.clone(), ..dynamic_member("a") }).unwrap();
    assert_eq!(lead.generation, 2);
    host.send(GroupCall::Sync(sync(&lead, &[(&id, "X")])));
    host.restart();
    assert_eq!(host.heartbeat(&id, 2), Err(GroupError::IllegalGeneration));
    assert_eq!(host.describe().members[0].assignment, "A");
}

#[test]
fn empty_group_is_recovered() {
    let mut host = Harness::new();
    let id = host.stable_one();
    host.leave(&[(&id, None)]);
    host.restart();
    let described = host.describe();
    assert_eq!(
        (described.state, described.protocol_type.as_str()),
        (GroupState::Empty, "consumer")
    );
    let joined = host.join(dynamic_member("a")).unwrap();
    assert_eq!(joined.generation, 3, "the generation is recovered too");
}

#[test]
fn group_above_a_lowered_size_limit_rebalances() {
    let mut host = Harness::new();
    let (leader, _) = host.stable_two();
    host.config = GroupConfig { members_max: 1, ..host.config };
    host.restart();
    assert_eq!(host.heartbeat(&leader, 2), Err(GroupError::RebalanceInProgress));
}

#[test]
fn offsets_without_a_group_record_are_recovered() {
    let mut host = Harness::new();
    host.commit(commit("", -1, 3)).unwrap();
    // Compaction can leave a tombstone of the group after one of its offsets.
    let tombstone = crate::group::record::group_record(0, "g", None).unwrap();
    host.log.push(tombstone);
    host.restart();
    assert_eq!(host.offsets().len(), 1);
    assert!(host.describe().exists, "the group is needed to expire its offsets");
}
