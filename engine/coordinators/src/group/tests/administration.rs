//! Describing, listing and deleting groups.

use super::harness::*;
use crate::coordinator::Coordinator;
use crate::group::call::*;
use crate::group::{GroupCall, GroupReply};

fn list(host: &mut Harness, states: &[&str], types: &[&str]) -> Vec<String> {
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let call = ListCall { states: owned(states), types: owned(types) };
    match host.call(GroupCall::List(call)) {
        Some(GroupReply::List(groups)) => groups
            .into_iter()
            .map(|g| format!("{} {} {}", g.group_id, g.protocol_type, g.state.name()))
            .collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn list_filters_by_state_and_type() {
    let mut host = Harness::new();
    assert_eq!(list(&mut host, &[], &[]), Vec::<String>::new());
    host.stable_one();
    host.commit(OffsetCommitCall { group_id: "simple".into(), ..commit("", -1, 1) }).unwrap();
    let both = ["g consumer Stable", "simple  Empty"];
    assert_eq!(list(&mut host, &[], &[]), both);
    assert_eq!(list(&mut host, &[], &["Classic"]), both);
    assert_eq!(list(&mut host, &["empty", "dead"], &[]), both[1..]);
    assert_eq!(list(&mut host, &[" STABLE "], &["classic", "share"]), both[..1]);
    assert_eq!(list(&mut host, &["Assigning"], &[]), Vec::<String>::new());
    assert_eq!(list(&mut host, &[], &["consumer"]), Vec::<String>::new());
}

#[test]
fn stats_have_members_and_committed_offsets() {
    let mut host = Harness::new();
    host.stable_two();
    for group_id in ["a", "z"] {
        host.commit(OffsetCommitCall { group_id: group_id.into(), ..commit("", -1, 7) }).unwrap();
    }
    // This offset is not committed yet, so readers do not see it.
    host.auto_commit = false;
    host.send(GroupCall::OffsetCommit(OffsetCommitCall {
        group_id: "z".into(),
        ..commit("", -1, 8)
    }));
    let stats = |after| host.coordinator.stats_after(after).collect::<Vec<_>>();
    let all = stats(None);
    let shown = all.iter().map(|group| (&*group.group_id, group.state, group.members));
    assert_eq!(
        shown.collect::<Vec<_>>(),
        [("a", GroupState::Empty, 0), ("g", GroupState::Stable, 2), ("z", GroupState::Empty, 0)]
    );
    assert_eq!(all[2].offsets, [("orders".into(), vec![(0, 7)])]);
    assert_eq!(stats(Some("a")), all[1..]);
    assert_eq!(stats(Some("z")), []);
}

#[test]
fn missing_group_is_described_as_dead() {
    let mut host = Harness::new();
    let described = host.describe();
    assert_eq!((described.exists, described.state), (false, GroupState::Dead));
    assert_eq!(described.group_id, "g");
}

#[test]
fn only_stable_groups_show_metadata() {
    let mut host = Harness::new();
    host.stable_two();
    let stable = host.describe();
    assert_eq!((stable.protocol.as_str(), stable.protocol_type.as_str()), ("range", "consumer"));
    assert!(stable.members.iter().all(|member| !member.metadata.is_empty()));
    host.send(GroupCall::Join(dynamic_member("c")));
    let preparing = host.describe();
    assert_eq!(
        (preparing.state, preparing.protocol.as_str()),
        (GroupState::PreparingRebalance, "")
    );
    assert!(preparing.members.iter().all(|member| member.metadata.is_empty()));
}

#[test]
fn only_empty_groups_can_be_deleted() {
    let mut host = Harness::new();
    let id = host.stable_one();
    host.commit(commit(&id, 1, 4)).unwrap();
    let delete = |host: &mut Harness, ids: &[&str]| {
        let group_ids = ids.iter().map(|id| (*id).to_owned()).collect();
        match host.call(GroupCall::Delete(DeleteCall { group_ids })) {
            Some(GroupReply::Delete(results)) => {
                results.into_iter().map(|(_, result)| result).collect::<Vec<_>>()
            }
            other => panic!("{other:?}"),
        }
    };
    let missing = Err(GroupError::GroupIdNotFound);
    assert_eq!(delete(&mut host, &["x", "g"]), [missing.clone(), Err(GroupError::NonEmptyGroup)]);
    host.leave(&[(&id, None)]);
    // A client that was assigned a member id but has not joined with it is not a member.
    let asking = JoinCall { require_known_member_id: true, ..dynamic_member("b") };
    assert!(host.join(asking).is_err());
    assert_eq!(delete(&mut host, &["g", "g"]), [Ok(()), missing]);
    assert_eq!(host.offsets(), []);
    assert_eq!(host.coordinator.group_count(), 0);
    assert_eq!(host.coordinator.next_deadline(), millrace_formats::types::Nanos::NEVER);
    host.restart();
    assert_eq!(host.coordinator.group_count(), 0);
    assert_eq!(host.offsets(), []);
}
