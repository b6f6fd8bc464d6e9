//! Expiration of offsets and groups.

use millrace_formats::types::Nanos;

use super::harness::*;
use crate::coordinator::Coordinator;
use crate::group::call::*;
use crate::group::{GroupCall, GroupConfig};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

#[test]
fn retention_starts_at_the_commit_without_group_management() {
    let mut host = Harness::new();
    host.commit(commit("", -1, 1)).unwrap();
    host.advance(4 * DAY_MS);
    host.commit(commit_of("other", 1, ("", -1), 2)).unwrap();
    host.advance(4 * DAY_MS);
    assert_eq!(host.offsets(), [("other".into(), 1, 2)]);
    assert_eq!(host.coordinator.group_count(), 1);
    host.advance(4 * DAY_MS);
    assert_eq!(host.offsets(), []);
    assert_eq!(host.coordinator.group_count(), 0);
    assert_eq!(host.coordinator.next_deadline(), Nanos::NEVER);
    assert!(!host.describe().exists);
    let last = host.log.last().unwrap();
    assert_eq!((last.key.as_deref(), &last.value), (Some(&b"\0\x02\0\x01g"[..]), &None));
}

#[test]
fn retention_starts_when_the_last_member_leaves() {
    let mut host = Harness::new();
    let id = host.stable_one();
    host.commit(commit(&id, 1, 1)).unwrap();
    for _ in 0..(8 * DAY_MS / 9_000) {
        host.advance(9_000);
        host.heartbeat(&id, 1).unwrap();
    }
    assert_eq!(host.offsets().len(), 1, "a member is subscribed to the topic");
    host.leave(&[(&id, None)]);
    host.advance(6 * DAY_MS);
    assert_eq!(host.offsets().len(), 1);
    host.advance(DAY_MS + 600_000);
    assert_eq!(host.offsets(), []);
    assert_eq!(host.coordinator.group_count(), 0);
}

#[test]
fn offsets_of_unsubscribed_topics_expire_in_a_stable_group() {
    let mut host = Harness::with(GroupConfig {
        initial_rebalance_delay_ms: 0,
        offsets_retention_ms: 60_000,
        offsets_retention_check_ms: 10_000,
        ..GroupConfig::default()
    });
    let id = host.stable_one();
    host.commit(commit(&id, 1, 1)).unwrap();
    host.commit(commit_of("left", 0, (&id, 1), 1)).unwrap();
    for _ in 0..8 {
        host.advance(9_000);
        host.heartbeat(&id, 1).unwrap();
    }
    assert_eq!(host.offsets(), [("orders".into(), 0, 1)]);
    // Nothing expires during a rebalance, because subscriptions may change.
    host.commit(commit_of("left", 0, (&id, 1), 2)).unwrap();
    host.send(GroupCall::Join(dynamic_member("b")));
    for _ in 0..6 {
        host.advance(9_900);
        let _ignored = host.heartbeat(&id, 1);
    }
    assert_eq!(host.offsets().len(), 2);
}

#[test]
fn commit_can_set_its_own_retention() {
    let mut host = Harness::new();
    let short = OffsetCommitCall { retention_ms: Some(60_000), ..commit("", -1, 1) };
    host.commit(short).unwrap();
    host.commit(commit_of("other", 0, ("", -1), 1)).unwrap();
    host.restart();
    host.advance(600_000);
    assert_eq!(host.offsets(), [("other".into(), 0, 1)]);
}

#[test]
fn empty_group_without_offsets_is_removed() {
    let mut host = Harness::new();
    let id = host.stable_one();
    host.leave(&[(&id, None)]);
    assert_eq!(host.coordinator.group_count(), 1);
    host.advance(600_001);
    assert_eq!(host.coordinator.group_count(), 0);
    host.restart();
    assert_eq!(host.coordinator.group_count(), 0);
}

#[test]
fn tombstones_are_split_into_batches() {
    let mut host = Harness::with(GroupConfig { batch_bytes_max: 1_000, ..GroupConfig::default() });
    for partition in 0..200 {
        host.commit(commit_of("orders", partition, ("", -1), 1)).unwrap();
    }
    host.auto_commit = false;
    let delete = host.send(GroupCall::Delete(DeleteCall { group_ids: vec!["g".into()] }));
    assert!(host.in_flight.len() > 3);
    for (records, _) in &host.in_flight {
        let lengths = records.iter().map(|record| record.key.as_ref().unwrap().len());
        assert!(lengths.sum::<usize>() < 1_000);
    }
    while !host.in_flight.is_empty() {
        assert_eq!(host.take(delete), None, "all batches must be committed");
        host.commit_one();
    }
    assert!(host.take(delete).is_some());
    assert_eq!(host.offsets(), []);
}

#[test]
fn refused_calls_do_not_remove_a_group_that_has_lost_its_offsets() {
    let mut host = Harness::new();
    host.commit(commit("", -1, 1)).unwrap();
    let (clock, mut actions) = (host.clock(), Vec::new());
    let deleted = Vec::from_iter(host.coordinator.topics());
    host.coordinator.on_topics_deleted(clock, &deleted, &mut actions);
    host.execute(actions);
    let stranger = JoinCall { member_id: "x".into(), ..dynamic_member("a") };
    assert_eq!(host.join(stranger), Err(GroupError::UnknownMemberId));
    assert_eq!(host.leave(&[("x", None)]), [Err(GroupError::UnknownMemberId)]);
    assert!(host.offsets().is_empty() && host.describe().exists);
    host.advance(600_000);
    assert!(!host.describe().exists);
}
