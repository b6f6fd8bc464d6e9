//! The stored form. The classes of Kafka 4.3.1 read these bytes, and write the same.

use super::host::*;
use crate::coordinator::CoordinatorRecord;
use crate::group::tests::harness::WALL_MS;
use crate::group::tests::records::bytes;

/// What a join writes: the initializing partitions, the member, the group epoch, the target, its epoch and the current assignment. The
/// same follows once the partitions are initialized. `T` is the id of the topic, `N` its name, and `P` its partitions.
const FIRST_JOIN: [(&str, &str); 11] = [
    ("000f000167", "000002TNP00010100"),
    ("000a000167000161", "000000046170700b2f3132372e302e302e3102N00"),
    ("000b000167", "000000000002da9b3ff6f6bd34ab00"),
    ("000d000167000161", "00000100"),
    ("000c000167", "0000000000020100080000018bcfe56800"),
    ("000e000167000161", "00000000000200000000000100"),
    ("000f000167", "00000102TNP000100"),
    ("000b000167", "000000000003da9b3ff6f6bd34ab00"),
    ("000d000167000161", "000002TP0000"),
    ("000c000167", "0000000000030100080000018bcfe56800"),
    ("000e000167000161", "000000000003000000020002TP0000"),
];

fn record((key, value): (&str, &str)) -> CoordinatorRecord {
    let value = (value.replace('T', "0102030405060708090a0b0c0d0e0f10"))
        .replace('N', "076f7264657273")
        .replace('P', "07000000000000000100000002000000030000000400000005");
    CoordinatorRecord { timestamp_ms: WALL_MS, key: Some(bytes(key)), value: Some(bytes(&value)) }
}

#[test]
fn records_equal_those_of_kafka() {
    let mut host = Host::new();
    host.serve(ShareHeartbeatCall {
        start_offsets: Some(starts(ORDERS, 0..6, -1)),
        ..joining("a")
    });
    assert_eq!(host.log, FIRST_JOIN.map(record));
}

#[test]
fn start_offsets_are_a_tagged_field() {
    let mut host = Host::new();
    host.ask(altering(starts(ORDERS, 0..1, 7))).unwrap();
    // The other five partitions have no start yet.
    let value = format!("000002TNP01904e31070000000000000007{}010100", "ff".repeat(5 * 8));
    assert_eq!(host.log[0], record(("000f000167", &value)));
}

#[test]
fn state_that_kafka_lists_as_initialized_and_as_changing_is_kept() {
    let mut host = Host::new();
    host.log = vec![record(("000f000167", "000002TNP0002TNP0002TN0000"))];
    host.reload();
    let reply = host.ask(joining("a")).unwrap();
    assert_eq!((assigned(&reply).len(), reply.change), (6, None));
}

#[test]
fn compacted_log_restores_the_group_without_a_rebalance() {
    let mut host = Host::with_empty_share_group();
    host.serve(joining("b"));
    let epoch = host.serve(joining("c")).member_epoch;
    let expected = host.share_group();
    for keeps_tombstones in [true, false] {
        host.compact(keeps_tombstones);
        let written = host.log.len();
        host.reload();
        host.serve(staying("c", epoch));
        assert_eq!((&host.share_group(), host.log.len()), (&expected, written));
    }
}

#[test]
fn deletion_writes_all_tombstones_in_the_order_that_kafka_requires() {
    let mut host = Host::with_empty_share_group();
    assert_eq!(host.delete_share_group(), Err(GroupError::ShareStatePending));
    let change = host.ask(deleting_offsets()).unwrap().unwrap();
    assert_eq!(host.log.last(), Some(&record(("000f000167", "0000010102TN0000"))));
    host.ask(success(&change)).unwrap();
    assert_eq!(host.delete_share_group(), Ok(()));
    host.reload();
    assert_eq!(host.share_group(), Err(GroupError::GroupIdNotFound));
    host.compact(true);
    assert!(host.log.iter().all(|record| record.value.is_none()));
    let types: Vec<u8> = host.log.iter().map(|record| record.key.as_ref().unwrap()[1]).collect();
    assert_eq!(types, [14, 13, 10, 12, 15, 11]);
}
