//! Tests of `compare` on generated log directories.

use std::fs;

use millrace_engine::log::file_names::FileKind;
use millrace_engine::log::meta_properties::META_PROPERTIES;
use millrace_engine::log::offset_checkpoint::{HIGH_WATERMARKS, PartitionOffset, format_offsets};
use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_offline::compare::{Summary, compare};

use crate::test_log_dir::{SEGMENT_RECORDS, TOPIC_ID, TestLogDir, segment_file_name};

fn run(a: &TestLogDir, b: &TestLogDir, is_complete: bool) -> (Summary, String) {
    let mut out = Vec::new();
    let summary = compare(&[a.path.clone(), b.path.clone()], is_complete, &mut out).unwrap();
    (summary, String::from_utf8(out).unwrap())
}

fn assert_same(a: &TestLogDir, b: &TestLogDir, is_complete: bool) -> String {
    let (summary, text) = run(a, b, is_complete);
    assert_eq!((summary.partitions, summary.differences), (1, 0), "{text}");
    text
}

fn assert_different(a: &TestLogDir, b: &TestLogDir, is_complete: bool) -> String {
    let (summary, text) = run(a, b, is_complete);
    assert_eq!((summary.partitions, summary.differences), (1, 1), "{text}");
    text
}

/// Removes the second segment and returns its batches.
fn take_second_segment(log_dir: &TestLogDir) -> Vec<u8> {
    let bytes = log_dir.read_log(SEGMENT_RECORDS);
    for kind in [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex] {
        let name = segment_file_name(SEGMENT_RECORDS, kind);
        fs::remove_file(log_dir.partition_dir().join(name)).unwrap();
    }
    bytes
}

/// Changes the leader epoch of the second batch of the second segment, which begins at offset 24.
fn change_leader_epoch(log_dir: &TestLogDir) {
    let mut bytes = log_dir.read_log(SEGMENT_RECORDS);
    let batch = bytes.len() / 5;
    bytes[batch + 15] = 3;
    log_dir.write_log(SEGMENT_RECORDS, &bytes);
}

/// Replaces the log with one batch per record, at its offset.
fn write_compacted(log_dir: &TestLogDir, records: &[(i64, &str, Option<&str>)]) {
    take_second_segment(log_dir);
    let mut bytes = Vec::new();
    for (offset, key, value) in records {
        let mut batch =
            BatchBuilder::new(BatchOptions { base_offset: *offset, ..BatchOptions::default() });
        batch.push(1_000, Some(key.as_bytes()), value.map(str::as_bytes), &[]).unwrap();
        bytes.extend(batch.finish());
    }
    log_dir.write_log(0, &bytes);
    let metadata = PartitionMetadata { is_compacted: true, ..PartitionMetadata::new(TOPIC_ID, 0) };
    log_dir.write_partition_file(PARTITION_METADATA, metadata.to_text().as_bytes());
}

#[test]
fn segments_may_be_split_differently() {
    let (a, b) = (TestLogDir::new(), TestLogDir::new());
    let text = assert_same(&a, &b, true);
    assert!(text.contains("orders-0: 2 identical replicas, offsets 0..40, 10 batches"), "{text}");
    let second = take_second_segment(&b);
    b.write_log(0, &[b.read_log(0), second].concat());
    assert_same(&a, &b, true);
}

#[test]
fn replicas_may_start_at_different_offsets() {
    let (a, b) = (TestLogDir::new(), TestLogDir::new());
    fs::remove_file(b.partition_dir().join(segment_file_name(0, FileKind::Log))).unwrap();
    assert_same(&a, &b, true);
    change_leader_epoch(&b);
    assert_different(&a, &b, true);
}

#[test]
fn first_different_batch_is_reported() {
    let (a, b) = (TestLogDir::new(), TestLogDir::new());
    change_leader_epoch(&b);
    let text = assert_different(&a, &b, false);
    assert!(text.contains("BAD   orders-0: offset 24: "), "{text}");
    assert!(text.contains("leader epoch 0") && text.contains("leader epoch 3"), "{text}");
}

#[test]
fn records_after_the_high_watermark_may_differ_unless_complete() {
    let (a, b) = (TestLogDir::new(), TestLogDir::new());
    change_leader_epoch(&b);
    let high_watermark = |offset| {
        let entry = PartitionOffset { topic: "orders".to_owned(), partition: 0, offset };
        b.write_file(HIGH_WATERMARKS, format_offsets(&[entry]).as_bytes());
    };
    high_watermark(24);
    assert_same(&a, &b, false);
    assert_different(&a, &b, true);
    high_watermark(25);
    assert_different(&a, &b, false);
}

#[test]
fn replica_may_lack_the_last_records_unless_complete() {
    let (a, b) = (TestLogDir::new(), TestLogDir::new());
    take_second_segment(&b);
    assert!(assert_same(&a, &b, false).contains("ends at offset 20"));
    assert!(assert_different(&a, &b, true).contains("ends at offset 20"));
}

#[test]
fn compacted_replicas_need_the_same_newest_records() {
    let (a, b) = (TestLogDir::new(), TestLogDir::new());
    let end = (4, "z", Some("end"));
    write_compacted(
        &a,
        &[
            (0, "x", Some("old")),
            (1, "y", Some("kept")),
            (2, "x", Some("new")),
            (3, "w", None),
            end,
        ],
    );
    write_compacted(&b, &[(1, "y", Some("kept")), (2, "x", Some("new")), end]);
    assert_same(&a, &b, true);
    write_compacted_again(&b, &[(1, "y", Some("kept")), (2, "x", Some("other")), end]);
    assert!(assert_different(&a, &b, true).contains("offset 2: "));
    write_compacted_again(&b, &[(2, "x", Some("new")), end]);
    assert!(assert_different(&a, &b, true).contains("offset 1: "));
}

fn write_compacted_again(log_dir: &TestLogDir, records: &[(i64, &str, Option<&str>)]) {
    for kind in [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex] {
        log_dir.write_partition_file(&segment_file_name(SEGMENT_RECORDS, kind), &[]);
    }
    write_compacted(log_dir, records);
}

#[test]
fn directories_of_different_clusters_are_refused() {
    let (a, b) = (TestLogDir::new(), TestLogDir::new());
    let text = fs::read_to_string(b.path.join(META_PROPERTIES)).unwrap();
    b.write_file(META_PROPERTIES, text.replace("AAAQ", "AAAg").as_bytes());
    let error = compare(&[a.path.clone(), b.path.clone()], false, &mut Vec::new()).unwrap_err();
    assert!(error.to_string().contains("belongs to cluster"), "{error}");
}
