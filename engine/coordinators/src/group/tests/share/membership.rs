//! Members, and the calls for other kinds of group.

use super::host::*;
use crate::group::consumer::call::ConsumerHeartbeatCall;
use crate::group::streams::call::StreamsHeartbeatCall;
use crate::group::tests::harness::{commit, dynamic_member};

#[test]
fn members_move_to_their_targets_at_once_and_may_miss_a_reply() {
    let mut host = Host::new();
    let a = host.serve(joining("a"));
    assert_eq!((a.member_epoch, assigned(&a).len()), (3, 6));
    assert_eq!(assigned(&host.serve(joining("b"))), [3, 4, 5]);
    assert_eq!(host.share_group().unwrap().state, GroupState::Stable);
    for _ in 0..2 {
        let a = host.serve(staying("a", 3));
        assert_eq!((a.member_epoch, assigned(&a)), (4, vec![0, 1, 2]));
    }
    let written = host.log.len();
    assert_eq!(host.serve(staying("a", 4)).assignment, None);
    assert_eq!(host.ask(staying("a", 2)), Err(GroupError::FencedMemberEpoch));
    assert_eq!(host.ask(staying("a", 5)), Err(GroupError::FencedMemberEpoch));
    assert_eq!(host.ask(staying("c", 4)), Err(GroupError::UnknownMemberId));
    assert_eq!(host.ask(staying("c", -1)), Err(GroupError::UnknownMemberId));
    assert_eq!(host.log.len(), written);
}

#[test]
fn member_that_joins_within_the_assignment_interval_is_not_idle() {
    let mut host = Host::with_any(|config| config.share.timing.assignment_interval_ms = 700);
    assert_eq!(assigned(&host.serve(joining("a"))).len(), 6);
    for id in ["b", "c", "d", "e", "f", "g", "h"] {
        let reply = host.serve(joining(id));
        assert!(reply.member_epoch == 3 && !assigned(&reply).is_empty(), "{reply:?}");
    }
    let unsubscribed = ShareHeartbeatCall { topics: Some(names(&[])), ..staying("a", 3) };
    assert!(assigned(&host.serve(unsubscribed)).is_empty());
    host.advance(699);
    assert_eq!(host.serve(staying("b", 3)).member_epoch, 3);
    host.advance(1);
    assert_eq!(host.serve(staying("b", 3)).member_epoch, 11);
}

#[test]
fn silent_member_is_removed_after_its_session_timeout() {
    let mut host = Host::with_any(|config| config.share.timing.session_timeout_ms = 50_000);
    host.serve(joining("a"));
    host.serve(joining("b"));
    host.reload();
    host.advance(49_999);
    assert_eq!(host.serve(staying("b", 4)).assignment, None);
    host.advance(1);
    assert_eq!(assigned(&host.serve(staying("b", 4))).len(), 6);
}

#[test]
fn full_group_refuses_only_new_members() {
    let mut host = Host::with_any(|config| config.share.members_max = 1);
    host.serve(joining("a"));
    assert_eq!(host.ask(joining("b")), Err(GroupError::GroupMaxSizeReached));
    assert_eq!(assigned(&host.serve(joining("a"))).len(), 6);
}

#[test]
fn call_that_is_refused_or_incomplete_creates_no_group() {
    let mut host = Host::with_any(|config| config.batch_bytes_max = 1_000);
    assert_eq!(host.ask(staying("a", 1)), Err(GroupError::GroupIdNotFound));
    assert_eq!(host.ask(altering(starts(ORDERS, 6..7, 0))), Ok(None));
    let incomplete = ShareHeartbeatCall { start_offsets: None, ..joining("a") };
    assert!(host.serve(incomplete).needs_start_offsets);
    host.grow_topic("orders", ORDERS, 100);
    assert_eq!(host.ask(joining("a")), Err(GroupError::GroupTooLarge));
    assert_eq!((host.log.len(), host.coordinator.group_count()), (0, 0));
}

#[test]
fn empty_share_group_is_neither_replaced_nor_expired() {
    let mut host = Host::with_empty_share_group();
    let (written, group_id) = (host.log.len(), || "g".to_owned());
    assert_eq!(host.join(dynamic_member("a")), Err(GroupError::InconsistentGroupProtocol));
    assert_eq!(host.heartbeat("a", 1), Err(GroupError::UnknownMemberId));
    assert_eq!(host.commit(commit("", -1, 8)), Err(GroupError::NotConsumerGroup));
    let delete = OffsetDeleteCall { group_id: group_id(), topics: Vec::new() };
    assert_eq!(host.ask(delete), Err(GroupError::NotConsumerGroup));
    let consumer = ConsumerHeartbeatCall { group_id: group_id(), ..Default::default() };
    assert_eq!(host.ask(consumer), Err(GroupError::NotConsumerGroup));
    let streams = StreamsHeartbeatCall { group_id: group_id(), ..Default::default() };
    assert_eq!(host.ask(Box::new(streams)), Err(GroupError::NotStreamsGroup));
    assert!(host.offsets().is_empty() && host.describe().is_other_kind);
    host.advance(30 * 24 * 60 * 60 * 1000);
    let listed = host.ask(ListCall { types: vec!["Share".into()], states: vec!["empty".into()] });
    assert_eq!((listed[0].protocol_type.as_str(), host.log.len()), ("share", written));
}

#[test]
fn share_group_does_not_replace_another_kind() {
    let mut host = Host::new();
    host.commit(commit("", -1, 8)).unwrap();
    assert_eq!(host.ask(joining("a")), Err(GroupError::NotShareGroup));
    assert_eq!(host.ask(altering(starts(ORDERS, 0..1, 0))), Err(GroupError::NotShareGroup));
    assert_eq!(host.ask(deleting_offsets()), Err(GroupError::NotShareGroup));
    assert_eq!(host.share_group(), Err(GroupError::NotShareGroup));
}

#[test]
fn causes_of_rebalances_are_remembered() {
    let causes = crate::group::tests::causes::causes(&Host::with_empty_share_group());
    assert_eq!(causes[0], "2 joined app");
    assert!(causes[causes.len() - 1].ends_with(" left app"), "{causes:?}");
}
