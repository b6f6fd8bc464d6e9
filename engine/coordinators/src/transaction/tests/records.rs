//! The records, against bytes that `TransactionLog` of Kafka 4.3.1 has written for the same states.

use millrace_formats::record::batches::RecordBatches;

use super::harness::{Host, add, end, init, producer};
use crate::transaction::TransactionState;
use crate::transaction::record::{TransactionRecord, decode};

const KEY: &str = "00000003706179";
const EMPTY_V0: &str = "000000000000000000070000000003e800ffffffff0000000000000005ffffffffffffffff";
const ONGOING_V1: &str = "000100000000000000070000000003e80102027402000000030000000000000000050000000000000005\
    0100080000000000000007";
const LAST_EPOCH_V1: &str = "000100000000000000077fff000003e80202027402000000030000000000000000050000000000000005\
    03000800000000000000070108000000000000000802020002";
const NEW_ID_V1: &str = "000100000000000000080000000003e8040100000000000000050000000000000005\
    020008000000000000000702020002";

fn bytes(hex: &str) -> Vec<u8> {
    let pairs = (0..hex.len()).step_by(2);
    pairs.map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn assert_log_ends_with(host: &Host, values: &[&str]) {
    for (batch, value) in host.log[host.log.len() - values.len()..].iter().zip(values) {
        let batch = RecordBatches::new(batch).next().unwrap().unwrap();
        let record = batch.records().next().unwrap().unwrap();
        assert_eq!(record.key.unwrap(), bytes(KEY));
        assert_eq!(record.value.unwrap(), bytes(value));
    }
}

#[test]
fn records_equal_those_of_kafka() {
    let mut host = Host::new(0);
    host.call(init(None)).unwrap();
    assert_log_ends_with(&host, &[EMPTY_V0]);
    let mut host = Host::at_epoch(1, 0);
    host.call(add(producer(7, 0), &[3])).unwrap();
    assert_log_ends_with(&host, &[ONGOING_V1]);
    let mut host = Host::at_epoch(2, 32_766);
    host.call(add(producer(7, 32_766), &[3])).unwrap();
    host.call(end(producer(7, 32_766), true, 2)).unwrap();
    assert_log_ends_with(&host, &[LAST_EPOCH_V1, NEW_ID_V1]);
}

#[test]
fn records_of_kafka_are_read_and_unknown_ones_skipped() {
    let key = bytes(KEY);
    let value = bytes(LAST_EPOCH_V1);
    let Ok(TransactionRecord::State(id, state)) = decode(&key, Some(&value)) else { panic!() };
    assert_eq!((&*id, state.state), ("pay", TransactionState::PrepareCommit));
    assert_eq!((state.producer, state.next_producer()), (producer(7, 32_767), producer(8, 0)));
    assert_eq!(state.named_partitions(), [("t".into(), 3)]);
    assert_eq!(decode(&key, None), Ok(TransactionRecord::Removed(id)));
    assert_eq!(decode(&[0, 1], Some(&value)), Ok(TransactionRecord::Unknown));
    assert_eq!(decode(&key, Some(&[0, 2])), Ok(TransactionRecord::Unknown));
    assert!((0..value.len()).all(|len| decode(&key, Some(&value[..len])).is_err()));
}
