//! Logs with offsets that were committed in transactions.

use Entry::{Abort, Commit, InTransaction, Plain, Tombstone};
use bytes::Bytes;
use millrace_formats::record::batches::RecordBatches;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::control::{EndTransactionMarker, end_transaction_batch};
use millrace_formats::types::{Offset, ProducerId, TopicId, Uuid};

use super::harness::*;
use crate::coordinator::Coordinator;
use crate::group::call::*;
use crate::group::record::{StoredOffset, offset_record};
use crate::group::{GroupCall, GroupCoordinator, GroupReply};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
const TOPIC_ID: TopicId = Uuid(7);

/// A batch of the log. All offsets are those of group `g` for partition 0 of `orders`.
#[derive(Debug, Clone, Copy)]
enum Entry {
    Plain(Offset),
    Tombstone,
    InTransaction(ProducerId, Offset),
    Commit(ProducerId),
    Abort(ProducerId),
}

fn batch(entry: Entry) -> Bytes {
    let (producer_id, offset) = match entry {
        Plain(offset) => (-1, Some(offset)),
        Tombstone => (-1, None),
        InTransaction(producer_id, offset) => (producer_id, Some(offset)),
        Commit(producer_id) | Abort(producer_id) => {
            let commit = matches!(entry, Commit(_));
            let marker = EndTransactionMarker { commit, coordinator_epoch: 0 };
            return end_transaction_batch(producer_id, 0, WALL_MS, marker).unwrap();
        }
    };
    let value = offset.map(|offset| StoredOffset {
        offset,
        leader_epoch: -1,
        metadata: String::new(),
        committed_ms: WALL_MS,
        expires_ms: None,
        topic_id: TOPIC_ID,
        is_mirrored: false,
    });
    let record = offset_record(WALL_MS, ("g", "orders", 0), value.as_ref()).unwrap();
    let transactional = producer_id >= 0;
    let mut builder =
        BatchBuilder::new(BatchOptions { producer_id, transactional, ..BatchOptions::default() });
    builder.push(WALL_MS, record.key.as_deref(), record.value.as_deref(), &[]).unwrap();
    builder.finish()
}

fn replay(coordinator: &mut GroupCoordinator, log: &[Entry]) {
    let bytes: Vec<u8> = log.iter().copied().flat_map(batch).collect();
    for batch in RecordBatches::new(&bytes) {
        assert_eq!(coordinator.replay(&batch.unwrap()), 0);
    }
}

fn loaded(log: &[Entry]) -> Harness {
    let mut host = Harness::new();
    replay(&mut host.coordinator, log);
    let mut actions = Vec::new();
    host.coordinator.resume(host.clock(), &mut actions);
    host.execute(actions);
    host
}

/// The offset of the partition, or none if it is unstable.
fn fetch(host: &mut Harness, require_stable: bool) -> Option<Offset> {
    let topic = OffsetFetchTopic { name: "orders".into(), topic_id: TOPIC_ID, partitions: vec![0] };
    let call = OffsetFetchCall {
        group_id: "g".into(),
        topics: Some(vec![topic]),
        require_stable,
        member: None,
    };
    let Some(GroupReply::OffsetFetch(Ok(topics))) = host.call(GroupCall::OffsetFetch(call)) else {
        panic!("a fetch is answered at once");
    };
    let found = &topics[0].partitions[0];
    assert!(!found.is_unstable || found.offset == -1);
    (!found.is_unstable).then_some(found.offset)
}

#[test]
fn transactional_offsets_take_effect_at_their_commit_marker_in_log_order() {
    let (first, second) = (InTransaction(1, 10), InTransaction(2, 20));
    let cases: &[(&[Entry], Offset, bool)] = &[
        (&[first, Commit(1)], 10, true),
        (&[first, Abort(1)], -1, true),
        (&[first], -1, false),
        (&[Plain(5), first], 5, false),
        (&[Plain(5), first, Commit(2)], 5, false),
        (&[Plain(5), first, Commit(1)], 10, true),
        (&[first, Commit(1), InTransaction(1, 999), Abort(1), Commit(1)], 10, true),
        (&[first, InTransaction(1, 11), Commit(1)], 11, true),
        (&[first, Plain(5)], 5, false),
        (&[first, Plain(5), Commit(1)], 5, true),
        (&[first, Plain(5), InTransaction(1, 11), Commit(1)], 11, true),
        (&[first, second, Commit(1)], 10, false),
        (&[first, second, Commit(1), Commit(2)], 20, true),
        (&[first, second, Commit(2), Commit(1)], 20, true),
        (&[first, second, Abort(2), Commit(1)], 10, true),
        (&[first, second, InTransaction(1, 11), Commit(1), Commit(2)], 11, true),
        (&[Plain(5), first, second, Tombstone], -1, true),
        (&[first, Tombstone, Commit(1)], -1, true),
        (&[first, Tombstone, InTransaction(1, 11), Commit(1)], 11, true),
    ];
    for &(log, offset, is_stable) in cases {
        let mut host = loaded(log);
        assert_eq!(fetch(&mut host, false), Some(offset), "{log:?}");
        assert_eq!(fetch(&mut host, true), is_stable.then_some(offset), "{log:?}");
        let monitored = host.coordinator.offsets.committed("g");
        let expected = (offset >= 0).then(|| ("orders".into(), vec![(0, offset)]));
        assert_eq!(monitored, Vec::from_iter(expected), "{log:?}");
    }
}

#[test]
fn a_fetch_of_all_offsets_reports_unstable_partitions() {
    let mut host = loaded(&[Plain(5), InTransaction(1, 10)]);
    let call =
        OffsetFetchCall { group_id: "g".into(), topics: None, require_stable: true, member: None };
    let Some(GroupReply::OffsetFetch(Ok(topics))) = host.call(GroupCall::OffsetFetch(call)) else {
        panic!("a fetch is answered at once");
    };
    assert!(topics[0].partitions[0].is_unstable);
    assert_eq!(host.offsets(), [("orders".into(), 0, 5)]);
}

#[test]
fn a_commit_of_a_consumer_wins_over_an_earlier_open_transaction() {
    let mut host = loaded(&[InTransaction(1, 10)]);
    host.commit(commit("", -1, 5)).unwrap();
    assert_eq!(fetch(&mut host, true), None);
    replay(&mut host.coordinator, &[Commit(1)]);
    assert_eq!(fetch(&mut host, true), Some(5));
}

#[test]
fn every_deletion_removes_the_offsets_of_open_transactions() {
    let deletions: [fn(&mut Harness); 3] = [
        |host| {
            let topics = vec![("orders".into(), vec![0])];
            host.call(GroupCall::OffsetDelete(OffsetDeleteCall { group_id: "g".into(), topics }));
        },
        |host| {
            host.call(GroupCall::Delete(DeleteCall { group_ids: vec!["g".into()] }));
        },
        |host| {
            let mut actions = Vec::new();
            let topics = Vec::from_iter(host.coordinator.topics());
            host.coordinator.on_topics_deleted(host.clock(), &topics, &mut actions);
            host.execute(actions);
        },
    ];
    let tombstone = offset_record(WALL_MS, ("g", "orders", 0), None).unwrap();
    for (index, delete) in deletions.into_iter().enumerate() {
        let mut host = loaded(&[InTransaction(1, 10), InTransaction(2, 20)]);
        delete(&mut host);
        assert_eq!(host.log.iter().filter(|it| **it == tombstone).count(), 1, "deletion {index}");
        assert_eq!(fetch(&mut host, true), Some(-1), "deletion {index}");
        replay(&mut host.coordinator, &[Commit(1)]);
        assert_eq!(fetch(&mut host, true), Some(-1), "deletion {index}");
    }
}

#[test]
fn an_open_transaction_keeps_its_offset_and_group_from_expiring() {
    for (log, offset) in [(&[Plain(5), InTransaction(1, 10)][..], 5), (&[InTransaction(1, 10)], -1)]
    {
        let mut host = loaded(log);
        host.advance(8 * DAY_MS);
        assert_eq!(fetch(&mut host, false), Some(offset));
        assert!(host.describe().exists && host.log.is_empty());
        replay(&mut host.coordinator, &[Abort(1)]);
        host.advance(DAY_MS);
        assert_eq!(fetch(&mut host, true), Some(-1));
        assert!(!host.describe().exists);
    }
}

#[test]
fn offsets_of_a_transaction_are_visible_when_its_marker_is_committed() {
    let mut host = loaded(&[Plain(5), InTransaction(1, 10)]);
    host.coordinator.on_marker(1, true);
    host.in_flight.push_back(Default::default());
    host.auto_commit = false;
    assert_eq!(fetch(&mut host, false), Some(5));
    let call =
        OffsetFetchCall { group_id: "g".into(), topics: None, require_stable: true, member: None };
    let stable = host.send(GroupCall::OffsetFetch(call));
    assert_eq!(host.take(stable), None);
    host.commit_one();
    let Some(GroupReply::OffsetFetch(Ok(topics))) = host.take(stable) else { panic!("no offsets") };
    assert_eq!((topics[0].partitions[0].offset, fetch(&mut host, false)), (10, Some(10)));
}
