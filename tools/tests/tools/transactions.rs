//! Tests of `verify`, `repair` and `inspect` on transaction indexes.

use std::fs;

use millrace_engine::log::file_names::FileKind;
use millrace_engine::log::transaction_index::AbortedTransaction;
use millrace_formats::record::batch::stamp_leader;
use millrace_formats::record::builder::{BatchOptions, single_record};
use millrace_formats::record::control::{EndTransactionMarker, end_transaction_batch};
use millrace_offline::inspect::{Detail, inspect};
use millrace_offline::repair::repair;
use millrace_offline::verify::verify;

use crate::test_log_dir::{SEGMENT_RECORDS, TestLogDir, batch, segment_file_name};

const BASE: i64 = 2 * SEGMENT_RECORDS;
const ABORTED: AbortedTransaction = AbortedTransaction {
    producer_id: 7,
    first_offset: BASE + 2,
    last_offset: BASE + 3,
    last_stable_offset: BASE + 4,
};

/// A log whose third segment has a committed and an aborted transaction, and this index.
fn log_with_index(entries: &[AbortedTransaction]) -> TestLogDir {
    let options = BatchOptions { producer_id: 7, transactional: true, ..BatchOptions::default() };
    let data = single_record(options, 0, None, Some(b"paid")).unwrap();
    let marker = |commit| {
        end_transaction_batch(7, 0, 0, EndTransactionMarker { commit, coordinator_epoch: 0 })
            .unwrap()
    };
    let mut log = Vec::new();
    for (offset, batch) in (BASE..).zip([data.clone(), marker(true), data, marker(false)]) {
        let mut batch = batch.to_vec();
        stamp_leader(batch.first_chunk_mut().unwrap(), offset, 0);
        log.extend(batch);
    }
    let log_dir = TestLogDir::new();
    log_dir.write_log(BASE, &log);
    let name = segment_file_name(BASE, FileKind::TransactionIndex);
    log_dir.write_partition_file(&name, &AbortedTransaction::encode_index(entries));
    log_dir
}

fn problems(log_dir: &TestLogDir) -> Vec<String> {
    verify(&log_dir.path, false, &mut Vec::new()).unwrap().problems
}

#[test]
fn verify_compares_the_transaction_index_with_the_markers() {
    assert_eq!(problems(&log_with_index(&[ABORTED])), [""; 0]);
    let committed = AbortedTransaction { first_offset: BASE, last_offset: BASE + 1, ..ABORTED };
    for entries in [
        &[][..],
        &[committed, ABORTED],
        &[AbortedTransaction { first_offset: BASE, ..ABORTED }],
        &[AbortedTransaction { producer_id: 8, ..ABORTED }],
        &[ABORTED, ABORTED],
    ] {
        let found = problems(&log_with_index(entries));
        assert!(found.len() == 1 && found[0].contains(".txnindex"), "{entries:?}: {found:?}");
    }
}

#[test]
fn the_transaction_index_of_the_active_segment_is_not_checked_after_a_crash() {
    let log_dir = log_with_index(&[]);
    let name = segment_file_name(BASE, FileKind::TransactionIndex);
    fs::remove_file(log_dir.partition_dir().join(name)).unwrap();
    assert_eq!(problems(&log_dir).len(), 1);
    log_dir.remove_clean_shutdown_marker();
    assert_eq!(problems(&log_dir), [""; 0]);
}

#[test]
fn repair_restores_an_abort_marker_from_the_index() {
    let log_dir = log_with_index(&[ABORTED]);
    let intact = [log_dir.read_log(BASE), batch(BASE + 4).to_vec()].concat();
    let mut corrupt = intact.clone();
    // The last byte of the marker.
    corrupt[intact.len() - batch(BASE + 4).len() - 1] ^= 1;
    log_dir.write_log(BASE, &corrupt);
    log_dir.write_log(BASE + 8, &batch(BASE + 8));
    assert_eq!(repair(&log_dir.path, true, &mut Vec::new()).unwrap().repaired_ranges, 1);
    let mut repaired = log_dir.read_log(BASE);
    // The log has no file of leader epochs, so the marker gets none.
    let marker = intact.len() - batch(BASE + 4).len() - abort_marker_bytes();
    stamp_leader(repaired[marker..].first_chunk_mut().unwrap(), ABORTED.last_offset, 0);
    assert_eq!(repaired, intact);
}

fn abort_marker_bytes() -> usize {
    let end = EndTransactionMarker { commit: false, coordinator_epoch: 0 };
    end_transaction_batch(7, 0, 0, end).unwrap().len()
}

#[test]
fn inspect_prints_aborted_transactions() {
    let log_dir = log_with_index(&[ABORTED]);
    let path = log_dir.partition_dir().join(segment_file_name(BASE, FileKind::TransactionIndex));
    let mut out = Vec::new();
    inspect(&path, Detail::default(), &mut out).unwrap();
    let text = String::from_utf8(out).unwrap();
    assert!(text.contains("producer 7: offsets 42 to 43, last stable offset 44"), "{text}");
}
