//! Offsets with member epochs, and the administration of consumer groups.

use millrace_formats::types::Verification;

use super::host::*;
use crate::coordinator::ProducerIdAndEpoch;
use crate::group::call::*;
use crate::group::consumer::call::LEAVE_EPOCH;
use crate::group::tests::harness::commit_of;

fn commit(member: (&str, i32), partition: i32) -> OffsetCommitCall {
    let mut call = commit_of("orders", partition, member, 5);
    call.topics[0].topic_id = ORDERS;
    call
}

#[test]
fn an_older_epoch_commits_only_partitions_that_the_member_has_kept() {
    let mut host = Host::new();
    let (a, b) = host.pair();
    let (kept, moved) = (indexes(&a.owned)[0], indexes(&b.owned)[0]);
    let stale = Err(GroupError::StaleMemberEpoch);
    for (member, partition, expected) in [
        (("a", 3), kept, Ok(())),
        (("a", 2), kept, Ok(())),
        (("a", 1), kept, stale.clone()),
        (("a", 4), kept, stale.clone()),
        (("a", 2), moved, stale.clone()),
        (("b", 2), moved, stale),
        (("x", 3), kept, Err(GroupError::UnknownMemberId)),
        (("", -1), kept, Err(GroupError::UnknownMemberId)),
    ] {
        assert_eq!(host.commit(commit(member, partition)), expected, "{member:?}");
    }
    let old = OffsetCommitCall { supports_member_epoch: false, ..commit(("a", 3), moved) };
    assert_eq!(host.commit(old), Err(GroupError::UnsupportedVersion));
    assert_eq!(host.offsets(), [("orders".to_owned(), kept, 5)]);
}

#[test]
fn a_transaction_commits_offsets_with_a_current_epoch_or_without_a_member() {
    let mut host = Host::new();
    host.pair();
    for (member, expected) in [
        (("a", 3), Ok(())),
        (("", -1), Ok(())),
        (("a", 1), Err(GroupError::StaleMemberEpoch)),
        (("x", 3), Err(GroupError::UnknownMemberId)),
    ] {
        let (commit, producer) = (commit(member, 0), ProducerIdAndEpoch { id: 1, epoch: 0 });
        let call = TxnOffsetCommitCall { commit, producer, verification: Verification::Disabled };
        let reply = host.call(GroupCall::TxnOffsetCommit(call));
        let Some(GroupReply::TxnOffsetCommit(result)) = reply else { panic!("{reply:?}") };
        assert_eq!(result.map(drop), expected.map_err(Into::into), "{member:?}");
    }
}

#[test]
fn a_fetch_that_names_a_member_needs_its_epoch() {
    let mut host = Host::new();
    host.pair();
    for (member_id, epoch, expected) in [
        ("a", 3, Ok(Vec::new())),
        ("a", 2, Err(GroupError::StaleMemberEpoch)),
        ("x", 3, Err(GroupError::UnknownMemberId)),
    ] {
        let member = Some((member_id.to_owned(), epoch));
        let call = OffsetFetchCall { group_id: "g".into(), member, ..Default::default() };
        let reply = host.call(GroupCall::OffsetFetch(call));
        assert_eq!(reply, Some(GroupReply::OffsetFetch(expected)));
    }
}

#[test]
fn a_consumer_group_is_listed_and_deleted_like_any_other() {
    let mut host = Host::new();
    let (a, b) = host.pair();
    host.commit(commit(("a", 3), 0)).unwrap();
    for (kind, state, count) in [("Consumer", "stable", 1), ("classic", "stable", 0)] {
        let call = ListCall { types: vec![kind.into()], states: vec![state.into()] };
        let Some(GroupReply::List(listed)) = host.call(GroupCall::List(call)) else { panic!() };
        assert_eq!(listed.len(), count);
    }
    let classic = host.describe();
    assert!(!classic.exists && classic.is_other_kind);
    let topics = vec![("orders".into(), vec![0])];
    let call = GroupCall::OffsetDelete(OffsetDeleteCall { group_id: "g".into(), topics });
    let Some(GroupReply::OffsetDelete(Ok(results))) = host.call(call) else { panic!() };
    assert_eq!(results[0].partitions, [(0, Err(GroupError::GroupSubscribedToTopic))]);
    let delete = || GroupCall::Delete(DeleteCall { group_ids: vec!["g".into()] });
    let result = |result| Some(GroupReply::Delete(vec![("g".into(), result)]));
    assert_eq!(host.call(delete()), result(Err(GroupError::NonEmptyGroup)));
    for client in [a, b] {
        host.beat(client.call_in(LEAVE_EPOCH)).unwrap();
    }
    assert_eq!(host.commit(commit(("", -1), 1)), Ok(()));
    assert_eq!(host.call(delete()), result(Ok(())));
    host.compact(false);
    assert_eq!(host.log, [], "every key has a tombstone");
}

#[test]
fn offsets_expire_when_their_topic_has_no_subscriber() {
    let mut host = Host::new();
    host.config.offsets_retention_ms = 10_000;
    host.config.offsets_retention_check_ms = 1_000;
    host.reload();
    host.pair();
    host.commit(commit(("a", 3), 0)).unwrap();
    host.commit(commit_of("audit", 0, ("a", 3), 1)).unwrap();
    host.advance(40_000);
    assert_eq!(host.offsets(), [("orders".to_owned(), 0, 5)]);
    host.advance(10_000);
    assert_eq!(host.try_group(), Err(GroupError::GroupIdNotFound));
    host.compact(false);
    assert_eq!(host.log, []);
}
