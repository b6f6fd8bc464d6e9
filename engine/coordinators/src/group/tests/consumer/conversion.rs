//! Conversions between the protocols, and classic members of a consumer group.

use bytes::Bytes;

use super::host::*;
use crate::group::MigrationPolicy;
use crate::group::call::*;
use crate::group::consumer::call::*;
use crate::group::embedded_protocol::EmbeddedAssignment;
use crate::group::tests::harness::{commit, joined, sync};

const ALL: [i32; 6] = [0, 1, 2, 3, 4, 5];

fn assignment(user_data: Option<Bytes>) -> Bytes {
    embedded(3, &EmbeddedAssignment { topics: orders(&ALL), user_data })
}

/// Forms a classic group whose only member has `assignment`, and returns the member id.
fn classic_group(host: &mut Host, call: JoinCall, assignment: Bytes) -> String {
    let joined = host.join(call).unwrap();
    let assignments = vec![(joined.member_id.clone(), assignment)];
    host.sync(SyncCall { assignments, ..sync(&joined, &[]) }).unwrap();
    joined.member_id
}

#[test]
fn a_group_converts_in_both_directions_while_it_consumes() {
    let mut host = Host::new();
    let old = classic_group(&mut host, classic("old", "", &[]), assignment(None));
    host.commit(commit(&old, 1, 7)).unwrap();
    let mut new = Consumer::new("new");
    host.poll(&mut new);
    assert_eq!((new.epoch(), new.count()), (2, 0));
    host.compact(true);
    host.reload();
    assert_eq!(host.commit(commit(&old, 1, 8)), Ok(()));
    assert_eq!(host.heartbeat(&old, 1), Err(GroupError::RebalanceInProgress));
    // A cooperative member joins twice: to learn what it must give up, and to confirm that.
    let (first, kept) = host.classic_round(classic("old", &old, &ALL));
    assert_eq!((first.generation, first.leader.as_str(), kept.len()), (1, "", 3));
    host.poll(&mut new);
    assert_eq!(new.count(), 0);
    assert_eq!(host.heartbeat(&old, 1), Err(GroupError::RebalanceInProgress));
    assert_eq!(host.classic_round(classic("old", &old, &kept)).1, kept);
    host.settle([&mut new]);
    assert_eq!((new.count(), host.heartbeat(&old, 2)), (3, Ok(())));
    assert_eq!(host.heartbeat(&old, 1), Err(GroupError::IllegalGeneration));
    assert_eq!(host.commit(commit(&old, 3, 9)), Err(GroupError::IllegalGeneration));
    assert_eq!(host.heartbeat("new", 2), Err(GroupError::UnknownMemberId));

    host.beat(new.call_in(LEAVE_EPOCH)).unwrap();
    assert_eq!(host.try_group(), Err(GroupError::NotConsumerGroup));
    assert_eq!(host.heartbeat(&old, 2), Err(GroupError::RebalanceInProgress));
    assert_eq!(classic_group(&mut host, classic("old", &old, &kept), assignment(None)), old);
    host.compact(false);
    assert_eq!(host.log.len(), 2, "the classic group and its offset");
    host.reload();
    assert_eq!((host.heartbeat(&old, 3), host.offsets()[0].2), (Ok(()), 8));
}

#[test]
fn partitions_keep_their_owner_through_two_conversions_in_one_rebalance() {
    let mut host = Host::new();
    classic_group(&mut host, classic("old", "", &[]), assignment(None));
    let mut first = Consumer::new("first");
    host.poll(&mut first);
    host.beat(first.call_in(LEAVE_EPOCH)).unwrap();
    let mut second = Consumer::new("second");
    host.poll(&mut second);
    assert_eq!(second.count(), 0, "the classic member has not given up any partition");
    assert_eq!(host.member_ids().len(), 2);
}

#[test]
fn the_rebalance_after_a_downgrade_survives_a_change_of_coordinator() {
    let mut host = Host::new();
    let old = classic_group(&mut host, classic("old", "", &[]), assignment(None));
    let mut new = Consumer::new("new");
    host.poll(&mut new);
    assert_eq!(host.classic_round(classic("old", &old, &[])).1.len(), 3);
    host.beat(new.call_in(LEAVE_EPOCH)).unwrap();
    assert_eq!(host.describe().members.len(), 1);
    host.reload();
    host.advance(1);
    assert_eq!(host.heartbeat(&old, 2), Err(GroupError::RebalanceInProgress));
    let joined = host.join(classic("old", &old, &[])).unwrap();
    assert_eq!((joined.generation, joined.leader, joined.members.len()), (3, old, 1));
}

#[test]
fn a_member_whose_join_causes_a_downgrade_learns_the_protocol_of_the_group() {
    let mut host = Host::new();
    let old = classic_group(&mut host, classic("old", "", &[]), assignment(None));
    let mut new = Consumer::with_instance("new", "i");
    host.poll(&mut new);
    host.classic_round(classic("old", &old, &[]));
    host.settle([&mut new]);
    let mut call = JoinCall { instance_id: Some("i".into()), ..classic("back", "", &[]) };
    call.protocols.insert(0, ("sticky".into(), call.protocols[0].1.clone()));
    let (joined, partitions) = host.classic_round(call);
    assert_eq!((joined.protocol.as_deref(), partitions), (Some("range"), indexes(&new.owned)));
}

#[test]
fn a_refused_upgrade_leaves_the_classic_group_as_it_was() {
    let connect = JoinCall { protocol_type: "connect".into(), ..classic("old", "", &[]) };
    let old = || classic("old", "", &[]);
    for (policy, call, assignment, reason) in [
        (MigrationPolicy::Upgrade, old(), assignment(Some("x".into())), "user data"),
        (MigrationPolicy::Upgrade, old(), "x".into(), "malformed"),
        (MigrationPolicy::Upgrade, connect, assignment(None), "not consumers"),
        (MigrationPolicy::Downgrade, old(), assignment(None), "policy"),
        (MigrationPolicy::Disabled, old(), assignment(None), "policy"),
    ] {
        let mut host = Host::with(|config| config.migration_policy = policy);
        let old = classic_group(&mut host, call, assignment);
        let error = host.beat(Consumer::new("new").call()).unwrap_err();
        assert!(matches!(error, GroupError::CannotUpgrade(text) if text.contains(reason)));
        assert_eq!((host.heartbeat(&old, 1), host.log.len()), (Ok(()), 1));
    }
    let mut host = Host::with(|config| config.members_max = 1);
    classic_group(&mut host, old(), assignment(None));
    assert_eq!(host.beat(Consumer::new("new").call()), Err(GroupError::GroupMaxSizeReached));
    assert_eq!((host.state(), host.log.len()), (GroupState::Stable, 1));
}

#[test]
fn an_upgrade_during_a_rebalance_answers_the_pending_joins() {
    let mut host = Host::new();
    classic_group(&mut host, classic("old", "", &[]), assignment(None));
    let pending = host.send(GroupCall::Join(classic("second", "", &[])));
    let mut new = Consumer::new("new");
    host.poll(&mut new);
    assert_eq!(joined(host.take(pending).unwrap()), Err(GroupError::RebalanceInProgress));
    assert_eq!(host.member_ids().len(), 3);
    host.advance(10_000);
    host.settle([&mut new]);
    assert_eq!(new.count(), 6, "classic members keep their own session timeout");
}

#[test]
fn an_empty_group_changes_its_kind_under_any_policy() {
    let mut host = Host::with(|config| config.migration_policy = MigrationPolicy::Disabled);
    host.commit(commit("", -1, 7)).unwrap();
    let mut new = Consumer::new("new");
    host.poll(&mut new);
    assert_eq!(host.join(classic("old", "", &[])), Err(GroupError::InconsistentGroupProtocol));
    host.beat(new.call_in(LEAVE_EPOCH)).unwrap();
    assert_eq!(host.join(classic("old", "gone", &[])), Err(GroupError::UnknownMemberId));
    assert_eq!(host.group().state, GroupState::Empty);
    classic_group(&mut host, classic("old", "", &[]), assignment(None));
    host.reload();
    assert_eq!((host.state(), host.offsets()[0].2), (GroupState::Stable, 7));
}

#[test]
fn a_static_member_changes_its_protocol_without_a_rebalance() {
    let mut host = Host::new();
    let old = || JoinCall { instance_id: Some("i".into()), ..classic("old", "", &[]) };
    classic_group(&mut host, old(), assignment(None));
    let mut new = Consumer::with_instance("new", "i");
    host.poll(&mut new);
    assert_eq!((new.epoch(), new.count(), host.member_ids().len()), (1, 6, 1));
    host.beat(new.call_in(STATIC_LEAVE_EPOCH)).unwrap();
    let (joined, partitions) = host.classic_round(old());
    assert_eq!((joined.generation, partitions), (1, ALL.to_vec()));
    host.reload();
    assert_eq!(host.state(), GroupState::Stable);
}

#[test]
fn classic_members_stay_in_a_consumer_group_that_may_not_downgrade() {
    let mut host = Host::with(|config| config.migration_policy = MigrationPolicy::Upgrade);
    let mut new = Consumer::new("new");
    host.poll(&mut new);
    let first = JoinCall { require_known_member_id: true, ..classic("old", "", &[]) };
    let Err(GroupError::MemberIdRequired { member_id: old }) = host.join(first) else { panic!() };
    assert!(host.classic_round(classic("old", &old, &[])).1.is_empty());
    assert_eq!(host.heartbeat(&old, 3), Ok(()), "its partitions are not free yet");
    let readable = classic("other", "", &[]).protocols.remove(0).1;
    for protocols in [vec![("sticky".into(), readable)], vec![("range".into(), "x".into())], vec![]]
    {
        let call = JoinCall { protocols, ..classic("other", "", &[]) };
        assert_eq!(host.join(call), Err(GroupError::InconsistentGroupProtocol));
    }
    host.beat(new.call_in(LEAVE_EPOCH)).unwrap();
    assert_eq!(host.heartbeat(&old, 3), Err(GroupError::RebalanceInProgress));
    assert_eq!(host.classic_round(classic("old", &old, &[])).1, ALL);
}

#[test]
fn a_classic_member_that_does_not_rejoin_in_time_is_removed() {
    let mut host = Host::new();
    let call = JoinCall { rebalance_timeout_ms: 8_000, ..classic("old", "", &[]) };
    let old = classic_group(&mut host, call, assignment(None));
    host.poll(&mut Consumer::new("new"));
    for _ in 0..2 {
        assert_eq!(host.heartbeat(&old, 1), Err(GroupError::RebalanceInProgress));
        host.advance(4_000);
    }
    assert_eq!(host.member_ids(), ["new"]);
}
