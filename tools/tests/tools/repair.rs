//! Tests of `repair` on generated log directories with corruption: its report, its changes and its
//! backups.

use std::collections::BTreeMap;
use std::fs;

use millrace_coordinators::group::record::{StoredOffset, offset_record};
use millrace_engine::boot::lock::{DirLock, DirLocks};
use millrace_engine::log::file_names::FileKind;
use millrace_engine::log::missing_partitions::{
    MISSING_PARTITIONS, MissingPartition, format_missing_partitions,
};
use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_engine::storage::write::checkpoint_files::CLEAN_SHUTDOWN_RECOVERY_POINTS;
use millrace_engine::storage::write::checkpoint_files::format_checkpoint;
use millrace_formats::record::builder::{BatchOptions, single_record};
use millrace_formats::types::{LogId, TopicPartition, Uuid};
use millrace_offline::directory::LogDirectory;
use millrace_offline::repair::{Summary, repair};
use millrace_offline::segment::SegmentReader;
use millrace_offline::verify::verify;

use crate::test_log_dir::{
    SEGMENT_BATCHES, SEGMENT_RECORDS, TOPIC_ID, TestLogDir, segment_file_name,
};

fn run_repair(test_log_dir: &TestLogDir, is_accepted: bool) -> (Summary, String) {
    let mut out = Vec::new();
    let summary = repair(&test_log_dir.path, is_accepted, &mut out).unwrap();
    (summary, String::from_utf8(out).unwrap())
}

/// Returns all files of the partition directory.
fn partition_files(test_log_dir: &TestLogDir) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(test_log_dir.partition_dir()).unwrap().map(Result::unwrap);
    entries
        .map(|entry| {
            let name = entry.file_name().to_string_lossy().into_owned();
            (name, fs::read(entry.path()).unwrap())
        })
        .collect()
}

fn write_recovery_point(test_log_dir: &TestLogDir, offset: i64) {
    let partition = TopicPartition { topic_id: TOPIC_ID, partition: 0 };
    let log = LogId { partition, generation: 0 };
    test_log_dir.write_file(
        CLEAN_SHUTDOWN_RECOVERY_POINTS,
        format_checkpoint(&[(log, offset)].into()).as_bytes(),
    );
}

fn is_verify_ok(test_log_dir: &TestLogDir) -> bool {
    verify(&test_log_dir.path, true, &mut Vec::new()).unwrap().is_ok()
}

#[test]
fn intact_directory_is_not_changed() {
    let test_log_dir = TestLogDir::new();
    let before = partition_files(&test_log_dir);
    let (summary, text) = run_repair(&test_log_dir, true);
    assert_eq!(summary, Summary::default());
    assert!(text.contains("no corrupt records"), "{text}");
    assert_eq!(partition_files(&test_log_dir), before);
}

#[test]
fn corrupt_records_in_a_sealed_segment_are_replaced_only_if_the_loss_is_accepted() {
    let test_log_dir = TestLogDir::new();
    test_log_dir.write_file("millrace-segment-checkpoints-0", b"old content");
    let has_segment_checkpoints =
        || test_log_dir.path.join("millrace-segment-checkpoints-0").exists();
    let mut log = test_log_dir.read_log(0);
    let size = log.len() / SEGMENT_BATCHES as usize;
    // Corrupts the second and the fourth batch.
    log[size + 70] ^= 1;
    log[3 * size + 70] ^= 1;
    test_log_dir.write_log(0, &log);
    let before = partition_files(&test_log_dir);
    let (summary, text) = run_repair(&test_log_dir, false);
    assert_eq!(summary, Summary { corrupt_ranges: 2, repaired_ranges: 0 });
    let range = format!("offsets 4 to 7 at positions {size} to {} are damaged", 2 * size);
    assert!(text.contains(&range), "{text}");
    assert!(text.contains("nothing was changed") && text.contains("--accept-loss"), "{text}");
    assert_eq!(partition_files(&test_log_dir), before);
    assert!(has_segment_checkpoints());
    let (summary, text) = run_repair(&test_log_dir, true);
    assert_eq!(summary, Summary { corrupt_ranges: 2, repaired_ranges: 2 }, "{text}");
    assert!(!has_segment_checkpoints(), "checkpoints of the old content must be removed");
    let after = partition_files(&test_log_dir);
    for (kind, name) in [(FileKind::Log, "log"), (FileKind::OffsetIndex, "index")] {
        let (kept, was) = (
            format!("{}.damaged", segment_file_name(0, kind)),
            &before[&segment_file_name(0, kind)],
        );
        assert_eq!(&after[&kept], was, "{name}");
        assert!(text.contains(&kept), "{text}");
    }
    assert_eq!(after[&segment_file_name(0, FileKind::Log)].len(), 3 * size + 2 * 61);
    assert!(is_verify_ok(&test_log_dir), "offsets are contiguous again");
    assert_eq!(run_repair(&test_log_dir, true).0, Summary::default());
}

/// The lost offsets must not be assigned again.
#[test]
fn unrecoverable_tail_is_replaced() {
    let test_log_dir = TestLogDir::new();
    let log = test_log_dir.read_log(SEGMENT_RECORDS);
    let size = log.len() / SEGMENT_BATCHES as usize;
    write_recovery_point(&test_log_dir, 2 * SEGMENT_RECORDS);
    test_log_dir.write_log(SEGMENT_RECORDS, &log[..4 * size - 10]);
    test_log_dir.remove_clean_shutdown_marker();
    let (summary, text) = run_repair(&test_log_dir, false);
    assert_eq!(summary, Summary { corrupt_ranges: 1, repaired_ranges: 0 }, "{text}");
    assert!(text.contains("offsets 32 to 39"), "{text}");
    assert_eq!(
        run_repair(&test_log_dir, true).0,
        Summary { corrupt_ranges: 1, repaired_ranges: 1 }
    );
    assert!(is_verify_ok(&test_log_dir));
    // Without a recovery point, the same content is a torn write.
    let torn = TestLogDir::new();
    torn.write_log(SEGMENT_RECORDS, &log[..4 * size - 10]);
    torn.remove_clean_shutdown_marker();
    assert_eq!(run_repair(&torn, true).0, Summary::default());
}

#[test]
fn repaired_log_has_a_new_generation_with_its_old_offsets() {
    let test_log_dir = TestLogDir::new();
    let log =
        LogId { partition: TopicPartition { topic_id: TOPIC_ID, partition: 0 }, generation: 0 };
    test_log_dir.write_file(
        "millrace-log-start-offsets-1",
        format_checkpoint(&[(log, 5)].into()).as_bytes(),
    );
    write_recovery_point(&test_log_dir, 2 * SEGMENT_RECORDS);
    let mut bytes = test_log_dir.read_log(SEGMENT_RECORDS);
    bytes[70] ^= 1;
    test_log_dir.write_log(SEGMENT_RECORDS, &bytes);
    assert_eq!(run_repair(&test_log_dir, true).0.repaired_ranges, 1);
    let dir = LogDirectory::read(&test_log_dir.path).unwrap();
    let metadata = dir.partitions[0].metadata().unwrap();
    assert!(!metadata.is_redo_valid(0, SEGMENT_RECORDS));
    assert_eq!(metadata.log_start, Some(5));
    assert_eq!(dir.recovery_points().get(&dir.partitions[0]), Some(2 * SEGMENT_RECORDS));
}

#[test]
fn logs_whose_end_was_only_in_a_lost_wal_are_repaired_at_once() {
    let test_log_dir = TestLogDir::new();
    test_log_dir.remove_clean_shutdown_marker();
    let mut points = BTreeMap::new();
    for (name, topic_id) in [("__cluster_metadata-0", Uuid::METADATA_TOPIC), ("new-0", Uuid(5))] {
        fs::create_dir(test_log_dir.path.join(name)).unwrap();
        let metadata = PartitionMetadata::new(topic_id, 7).to_text();
        test_log_dir.write_file(&format!("{name}/{PARTITION_METADATA}"), metadata.as_bytes());
        let log = LogId { partition: TopicPartition { topic_id, partition: 0 }, generation: 7 };
        points.insert(log, SEGMENT_RECORDS + 3);
    }
    test_log_dir.write_file("millrace-recovery-points-0", format_checkpoint(&points).as_bytes());
    let metadata_log = format!("__cluster_metadata-0/{}", segment_file_name(0, FileKind::Log));
    let mut bytes = test_log_dir.read_log(0);
    bytes[70] ^= 1;
    test_log_dir.write_file(&metadata_log, &bytes);
    let (summary, text) = run_repair(&test_log_dir, true);
    assert_eq!(summary, Summary { corrupt_ranges: 3, repaired_ranges: 1 }, "{text}");
    assert!(text.contains("new-0: created an empty log that continues at offset 23"), "{text}");
    assert!(text.contains("every record of this log is needed"), "{text}");
    test_log_dir.write_file(&metadata_log, &test_log_dir.read_log(0));
    let (summary, text) = run_repair(&test_log_dir, true);
    assert_eq!(summary, Summary { corrupt_ranges: 1, repaired_ranges: 1 }, "{text}");
    assert_eq!(run_repair(&test_log_dir, true).0, Summary::default());
}

#[test]
fn records_that_the_wal_may_restore_are_not_replaced() {
    let test_log_dir = TestLogDir::new();
    let mut log = test_log_dir.read_log(SEGMENT_RECORDS);
    let size = log.len() / SEGMENT_BATCHES as usize;
    test_log_dir.write_wal_file(size as u64, &log[size..2 * size]);
    log[size + 70] ^= 1;
    test_log_dir.write_log(SEGMENT_RECORDS, &log);
    write_recovery_point(&test_log_dir, 2 * SEGMENT_RECORDS);
    test_log_dir.remove_clean_shutdown_marker();
    let before = partition_files(&test_log_dir);
    let (summary, text) = run_repair(&test_log_dir, true);
    assert_eq!(summary, Summary { corrupt_ranges: 1, repaired_ranges: 0 }, "{text}");
    assert!(text.contains("Start the broker and stop it once"), "{text}");
    assert_eq!(partition_files(&test_log_dir), before);
}

#[test]
fn missing_partition_continues_at_its_old_end_only_if_the_loss_is_accepted() {
    let test_log_dir = TestLogDir::new();
    let log =
        LogId { partition: TopicPartition { topic_id: TOPIC_ID, partition: 0 }, generation: 0 };
    let missing = [MissingPartition { topic: "orders".to_owned(), log, end_offset: 40 }];
    test_log_dir.write_file(MISSING_PARTITIONS, format_missing_partitions(&missing).as_bytes());
    assert_eq!(run_repair(&test_log_dir, true).0, Summary::default(), "it has been restored");
    fs::remove_dir_all(test_log_dir.partition_dir()).unwrap();
    assert_eq!(
        run_repair(&test_log_dir, false).0,
        Summary { corrupt_ranges: 1, repaired_ranges: 0 }
    );
    assert!(!test_log_dir.partition_dir().exists() && !is_verify_ok(&test_log_dir));
    assert_eq!(
        run_repair(&test_log_dir, true).0,
        Summary { corrupt_ranges: 1, repaired_ranges: 1 }
    );
    let names: Vec<_> = partition_files(&test_log_dir).into_keys().collect();
    assert_eq!(names, ["00000000000000000040.log", "partition.metadata"]);
    let metadata = fs::read_to_string(test_log_dir.partition_dir().join(PARTITION_METADATA));
    assert!(metadata.unwrap().contains("millrace.lost.end: 40"), "the topic may be tiered");
    assert_eq!(run_repair(&test_log_dir, true).0, Summary::default());
}

#[test]
fn offsets_that_a_group_has_consumed_are_not_assigned_again() {
    for (loss, is_elsewhere) in
        ["end", "log", "write-ahead log"].into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let is_missing = loss == "log";
        let (test_log_dir, other) = (TestLogDir::new(), TestLogDir::new());
        let first = if is_elsewhere { &other } else { &test_log_dir };
        let log_dirs = [other.path.clone(), test_log_dir.path.clone()];
        DirLocks::acquire(&log_dirs).unwrap().write_list(&log_dirs, false);
        DirLocks::acquire(&log_dirs[1..]).unwrap().write_list(&log_dirs[1..], false);
        write_recovery_point(&test_log_dir, 2 * SEGMENT_RECORDS);
        let mut commits = Vec::new();
        for (at, (group, offset)) in (0..).zip([("behind", 3), ("ahead", 55), ("absurd", i64::MAX)])
        {
            let value = StoredOffset {
                offset,
                leader_epoch: -1,
                metadata: String::new(),
                committed_ms: 0,
                expires_ms: None,
                topic_id: TOPIC_ID,
                is_mirrored: false,
            };
            let record = offset_record(0, (group, "orders", 0), Some(&value)).unwrap();
            let options = BatchOptions { base_offset: at, ..BatchOptions::default() };
            commits.extend(
                single_record(options, 0, record.key.as_deref(), record.value.as_deref()).unwrap(),
            );
        }
        fs::create_dir(first.path.join("__consumer_offsets-7")).unwrap();
        first.write_file(
            &format!("__consumer_offsets-7/{}", segment_file_name(0, FileKind::Log)),
            &commits,
        );
        if loss == "write-ahead log" {
            test_log_dir.remove_clean_shutdown_marker();
            fs::create_dir(first.path.join("__cluster_metadata-0")).unwrap();
            first.write_file(
                &format!("__cluster_metadata-0/{}", segment_file_name(0, FileKind::Log)),
                &[],
            );
        } else {
            test_log_dir.write_log(SEGMENT_RECORDS, &[]);
        }
        for base in [0, SEGMENT_RECORDS].into_iter().filter(|_| is_missing) {
            fs::remove_file(
                test_log_dir.partition_dir().join(segment_file_name(base, FileKind::Log)),
            )
            .unwrap();
        }
        let (summary, text) = run_repair(&test_log_dir, true);
        assert_eq!(summary, Summary { corrupt_ranges: 1, repaired_ranges: 1 }, "{text}");
        let base = if is_missing { 55 } else { SEGMENT_RECORDS };
        let log = test_log_dir.partition_dir().join(segment_file_name(base, FileKind::Log));
        let end = SegmentReader::open(&log).unwrap().scan(base, &[], |_| {}).unwrap();
        assert!(log.exists() && end.next_offset == 55, "{text}");
        assert_eq!(run_repair(&test_log_dir, true).0, Summary::default());
    }
}

#[test]
fn a_lost_end_is_not_repaired_while_another_log_directory_is_missing() {
    let (test_log_dir, other) = (TestLogDir::new(), TestLogDir::new());
    let log_dirs = [test_log_dir.path.clone(), other.path.clone()];
    DirLocks::acquire(&log_dirs).unwrap().write_list(&log_dirs, true);
    drop(other);
    write_recovery_point(&test_log_dir, 2 * SEGMENT_RECORDS);
    test_log_dir.write_log(SEGMENT_RECORDS, &[]);
    let error = repair(&test_log_dir.path, true, &mut Vec::new()).unwrap_err().to_string();
    assert!(error.contains(&log_dirs[1].display().to_string()), "{error}");
    assert!(test_log_dir.read_log(SEGMENT_RECORDS).is_empty());
    test_log_dir.write_file(".lock", &[]);
    assert_eq!(run_repair(&test_log_dir, true).0.repaired_ranges, 1);
}

#[test]
fn repair_is_completed_after_the_reader_of_its_output_has_left() {
    let test_log_dir = TestLogDir::new();
    test_log_dir.write_log(0, b"corrupt");
    let (_, writer) = std::io::pipe().unwrap();
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_millrace-tools"));
    command.args(["repair", "--accept-loss"]).arg(&test_log_dir.path).stdout(writer);
    assert!(command.status().unwrap().success() && is_verify_ok(&test_log_dir));
}

/// A process can lock the directory twice, so the test needs a second process.
#[test]
fn directory_in_use_is_rejected() {
    let test_log_dir = TestLogDir::new();
    let _lock = DirLock::acquire(&test_log_dir.path).unwrap();
    let program = env!("CARGO_BIN_EXE_millrace-tools");
    let run =
        std::process::Command::new(program).arg("repair").arg(&test_log_dir.path).output().unwrap();
    assert_eq!(run.status.code(), Some(2));
    let stderr = String::from_utf8(run.stderr).unwrap();
    assert!(stderr.contains("is in use by a broker: stop it first"), "{stderr}");
}
