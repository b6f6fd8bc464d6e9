//! Compares records with those that the classes of Kafka 4.3.1 serialize for the same group and topics.

use super::host::*;
use crate::coordinator::CoordinatorRecord;
use crate::group::consumer::record::{self, ConsumerRecord};
use crate::group::epochs::Format;
use crate::group::record::{GroupRecord, decode};
use crate::group::tests::harness::WALL_MS;
use crate::group::tests::records::bytes;

/// What the join of the first member writes: member, group epoch, target, target epoch and current assignment.
const FIRST_JOIN: [(&str, &str); 5] = [
    (
        "0005000167000161",
        "00000000046170700b2f3132372e302e302e3102076f726465727301000075300001000100",
    ),
    ("0003000167", "000000000002010008da9b3ff6f6bd34ab"),
    (
        "0007000167000161",
        "0000020102030405060708090a0b0c0d0e0f10070000000000000001000000020000000300000004000000050000",
    ),
    ("0006000167", "0000000000020100080000018bcfe56800"),
    (
        "0008000167000161",
        "0000000000020000000000020102030405060708090a0b0c0d0e0f1007000000000000000100000002000000030000000400000005\
         010019070000000200000002000000020000000200000002000000020100",
    ),
];

/// A classic member with all fields, a member that gives up a partition, a regular expression, and the tombstone of the topics.
const OTHERS: [(&str, &str); 4] = [
    (
        "0005000167000161",
        "000002690272046170700b2f3132372e302e302e3102076f7264657273046f2e2a000075300672616e6765\
         0100110100002710020672616e67650301020000",
    ),
    (
        "0008000167000161",
        "0000000000020000000001020102030405060708090a0b0c0d0e0f1007000000000000000100000002000000030000000400000005\
         01001907000000020000000200000002000000020000000200000002\
         020000000000000000000000000000004d0200000000010005020000000100",
    ),
    ("001000016700036f2e2a", "000002076f726465727300000000000000090000018bcfe5680000"),
    ("0004000167", ""),
];

fn record((key, value): (&str, &str)) -> CoordinatorRecord {
    let value = (!value.is_empty()).then(|| bytes(value));
    CoordinatorRecord { timestamp_ms: WALL_MS, key: Some(bytes(key)), value }
}

fn decoded(stored: &CoordinatorRecord) -> ConsumerRecord {
    match decode(stored.key.as_ref(), stored.value.as_ref()) {
        Ok(GroupRecord::Consumer { record, .. }) => record,
        other => panic!("{other:?}"),
    }
}

#[test]
fn records_equal_those_of_kafka() {
    let mut host = Host::new();
    host.poll(&mut Consumer::new("a"));
    assert_eq!(host.log, FIRST_JOIN.map(record));
    for stored in FIRST_JOIN.into_iter().chain(OTHERS).map(record) {
        assert_eq!(record::Consumer::encode(&decoded(&stored), "g", WALL_MS), Ok(stored.clone()));
        let value = stored.value.unwrap_or_default();
        for end in 0..value.len() {
            assert!(decode(stored.key.as_ref(), Some(&value.slice(..end))).is_err());
        }
    }
}

#[test]
fn the_hash_of_several_topics_equals_that_of_kafka() {
    let mut host = Host::new();
    host.grow_topic("audit", AUDIT, 1);
    let mut a = Consumer::new("a");
    a.fields.topics = Some(names(&["orders", "audit", "missing"]));
    host.poll(&mut a);
    let ConsumerRecord::Epoch(Some(epoch)) = decoded(&host.log[1]) else { panic!() };
    assert_eq!(epoch.metadata_hash, 92_833_008_341_861_330);
}

#[test]
fn a_group_of_kafka_continues_without_a_rebalance_whatever_the_order_of_its_records() {
    for first in 0..FIRST_JOIN.len() {
        let mut host = Host::new();
        host.log = FIRST_JOIN.map(record).to_vec();
        host.log.rotate_left(first);
        host.reload();
        let reply = host.beat(Consumer::new("a").call_in(2)).unwrap();
        assert_eq!((reply.member_epoch, indexes(&reply.assignment.unwrap()).len()), (2, 6));
        assert_eq!(host.log.len(), FIRST_JOIN.len());
    }
}

#[test]
fn the_topics_that_kafka_4_0_stored_get_a_tombstone() {
    let mut host = Host::new();
    host.log = FIRST_JOIN.into_iter().chain([("0004000167", "00000100")]).map(record).collect();
    host.reload();
    host.beat(Consumer::new("a").call_in(2)).unwrap();
    assert_eq!(host.log.last(), Some(&record(OTHERS[3])));
}
