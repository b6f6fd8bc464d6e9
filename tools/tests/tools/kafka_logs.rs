//! All commands on a log that Apache Kafka wrote, with messages of older formats and gaps.

use std::fs;

use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_offline::compare::compare;
use millrace_offline::inspect::{Detail, inspect};
use millrace_offline::repair::repair;
use millrace_offline::verify::verify;

use crate::test_log_dir::{TOPIC_ID, TestLogDir};

const WRITTEN: &[u8] = include_bytes!("../../../engine/tests/fixtures/old-formats/written.segment");
const CLEANED: &[u8] = include_bytes!("../../../engine/tests/fixtures/old-formats/cleaned.segment");

fn kafka_log_dir(segment: &[u8]) -> TestLogDir {
    let log_dir = TestLogDir::new();
    fs::remove_dir_all(log_dir.partition_dir()).unwrap();
    fs::create_dir(log_dir.partition_dir()).unwrap();
    let metadata = PartitionMetadata::new(TOPIC_ID, 0).to_text();
    log_dir.write_partition_file(PARTITION_METADATA, metadata.as_bytes());
    log_dir.write_partition_file("leader-epoch-checkpoint", b"0\n1\n1 50\n");
    log_dir.write_log(0, segment);
    log_dir.write_log(1_000, &[]);
    log_dir
}

#[test]
fn old_messages_and_gaps_are_valid() {
    let log_dirs = [WRITTEN, CLEANED].map(kafka_log_dir);
    let mut out = Vec::new();
    for TestLogDir { path } in &log_dirs {
        let is_valid = verify(path, true, &mut out).unwrap().is_ok()
            && repair(path, false, &mut out).unwrap().corrupt_ranges == 0;
        assert!(is_valid, "{}", String::from_utf8_lossy(&out));
    }
    let paths = log_dirs.each_ref().map(|log_dir| log_dir.path.clone());
    let summary = compare(&paths, true, &mut out).unwrap();
    assert_eq!((summary.partitions, summary.differences), (1, 0));
    let segment = log_dirs[0].partition_dir().join("00000000000000000000.log");
    inspect(&segment, Detail { batches: true, records: true }, &mut out).unwrap();
    let text = String::from_utf8(out).unwrap();
    assert!(text.contains("message format v0") && text.contains("3: key \"k3\""), "{text}");
}

#[test]
fn repair_keeps_the_wrapper_after_a_corrupt_one() {
    let mut segment = WRITTEN.to_vec();
    segment[40] ^= 1;
    let log_dir = kafka_log_dir(&segment);
    let mut out = Vec::new();
    let marker = log_dir.path.join(".kafka_cleanshutdown");
    std::fs::write(&marker, r#"{"version":0,"brokerEpoch":7}"#).unwrap();
    assert_eq!(repair(&log_dir.path, true, &mut out).unwrap().repaired_ranges, 1);
    let marker = std::fs::read_to_string(marker).unwrap();
    assert!(marker.contains(r#""brokerEpoch":-1"#), "the broker has lost records: {marker}");
    let text = String::from_utf8(out).unwrap();
    assert!(text.contains("offsets 0 to 5 at"), "the next wrapper begins at 6: {text}");
}
