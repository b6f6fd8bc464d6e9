//! What a coordinator remembers about rebalances.

use super::consumer::host::{Host, ORDERS, names};
use super::harness::*;
use crate::group::call::*;
use crate::group::consumer::call::ConsumerHeartbeatCall;
use crate::group::rebalances::{EVENTS_MAX, GROUP_EVENTS_MAX, Rebalances};

fn events(host: &Harness) -> Rebalances {
    host.coordinator.stats_after(None).find(|it| &*it.group_id == "g").unwrap().rebalances
}

/// The epoch, the cause and the client id of each event of the group `g`.
pub(super) fn causes(host: &Harness) -> Vec<String> {
    let events = events(host);
    let lines = events.iter().map(|event| {
        let client = event.member.as_ref().map_or("-", |member| &member.client_id);
        format!("{} {} {client}", event.epoch, event.cause.name())
    });
    lines.collect()
}

fn leave(host: &mut Harness, member_id: &str, client_id: &str, reason: &str) {
    let reason = Some(reason.to_owned());
    let members = vec![MemberIdentity { member_id: member_id.into(), instance_id: None, reason }];
    let (group_id, client_id) = ("g".into(), client_id.into());
    host.call(GroupCall::Leave(LeaveCall { group_id, members, client_id, ..Default::default() }));
}

#[test]
fn leaving_is_distinguished_from_removal_and_keeps_a_truncated_reason() {
    let mut host = Harness::new();
    let (a, b) = host.stable_two();
    leave(&mut host, &b, "b", &"é".repeat(1_000));
    leave(&mut host, &a, "admin", "");
    assert_eq!(causes(&host), ["1 joined a", "2 joined b", "3 left b", "3 removed a"]);
    assert_eq!(events(&host)[2].client_reason, Some("é".repeat(127)));
    assert_eq!(events(&host)[3].client_reason, None);

    host.call(GroupCall::Delete(DeleteCall { group_ids: vec!["g".into()] }));
    host.stable_one();
    assert_eq!(causes(&host), ["1 joined a"]);
}

#[test]
fn classic_member_that_misses_a_deadline_is_named() {
    let mut host = Harness::new();
    let (a, b) = host.stable_two();
    host.send(GroupCall::Join(JoinCall { member_id: a, ..dynamic_member("a") }));
    for _ in 0..12 {
        assert_eq!(host.heartbeat(&b, 2), Err(GroupError::RebalanceInProgress));
        host.advance(5_000);
    }
    host.advance(11_000);
    let expected = ["3 leader_rejoined a", "3 rebalance_timeout b", "4 session_expired a"];
    assert_eq!(causes(&host)[2..], expected);
}

#[test]
fn static_member_returns_in_the_same_generation() {
    let mut host = Harness::new();
    let first = host.join(static_member("i", 1)).unwrap();
    host.sync(sync(&first, &[])).unwrap();
    let second = JoinCall { client_id: "new".into(), ..static_member("i", 2) };
    let member_id = host.join(second.clone()).unwrap().member_id;
    let protocols = vec![("range".into(), subscription(&["other"]))];
    host.join(JoinCall { member_id, protocols, ..second }).unwrap();
    let expected = ["1 joined i", "1 static_returned new", "2 subscription_changed new"];
    assert_eq!(causes(&host), expected);
}

#[test]
fn consumer_group_has_a_cause_for_each_epoch() {
    let mut host = Host::new();
    let beat = |member_epoch, topics: &[&str]| {
        GroupCall::ConsumerHeartbeat(ConsumerHeartbeatCall {
            group_id: "g".into(),
            member_id: "a".into(),
            client_id: "app".into(),
            member_epoch,
            rebalance_timeout_ms: Some(30_000),
            topics: Some(names(topics)),
            ..Default::default()
        })
    };
    host.call(beat(0, &["orders"]));
    host.grow_topic("orders", ORDERS, 12);
    host.call(beat(2, &["orders"]));
    host.call(beat(3, &["audit"]));
    host.advance(31_000);
    let expected = [
        "2 joined app",
        "3 topics_changed -",
        "4 subscription_changed app",
        "5 rebalance_timeout app",
    ];
    assert_eq!(causes(&host), expected);
}

#[test]
fn only_the_latest_events_are_kept() {
    let mut host = Harness::new();
    for _ in 0..GROUP_EVENTS_MAX {
        let member_id = host.stable_one();
        leave(&mut host, &member_id, "a", "");
    }
    assert_eq!(events(&host).len(), GROUP_EVENTS_MAX);
    for index in 1..EVENTS_MAX {
        host.join(JoinCall { group_id: index.to_string(), ..dynamic_member("a") }).unwrap();
    }
    assert_eq!(causes(&host), [format!("{} left a", 2 * GROUP_EVENTS_MAX)]);
}
