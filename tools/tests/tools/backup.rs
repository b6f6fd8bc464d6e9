//! Tests of `backup` and `restore`. They play the broker, and change its files at chosen moments of a backup.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use millrace_engine::boot::METADATA_DIR;
use millrace_engine::boot::lock::DirLocks;
use millrace_engine::log::file_names::FileKind;
use millrace_engine::log::first_segment::FirstSegment;
use millrace_engine::log::meta_properties::{META_PROPERTIES, MetaProperties};
use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_engine::log::text_file::{verify_checksum, with_checksum};
use millrace_engine::storage::write::checkpoint_files::{
    CLEAN_SHUTDOWN_RECOVERY_POINTS, format_checkpoint,
};
use millrace_formats::types::{LogId, TopicPartition, Uuid};
use millrace_offline::backup::{Options, Summary, backup, check, restore};
use millrace_offline::repair::repair;
use millrace_offline::verify::verify;

use crate::test_log_dir::{SEGMENT_RECORDS, TOPIC_ID, TestLogDir, segment, segment_file_name};

const SECOND: i64 = SEGMENT_RECORDS;
pub const VERBOSE: Options = Options { bytes_per_second: None, is_verbose: true, now_ms: None };
const METADATA: PartitionMetadata = PartitionMetadata::new(TOPIC_ID, 0);

/// Runs an action once, when the first file whose path contains a text is about to be written.
pub struct Before<F: FnOnce()>(pub String, pub Option<F>);

impl<F: FnOnce()> Write for Before<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(action) = self.1.take_if(|_| String::from_utf8_lossy(bytes).contains(&self.0)) {
            action();
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A running broker with two log directories, of which the second is empty, and room for its backup.
struct Broker {
    first: TestLogDir,
    second: TestLogDir,
    room: TestLogDir,
}

impl Broker {
    fn new() -> Self {
        let [first, second, room] = [(); 3].map(|()| TestLogDir::new());
        first.remove_clean_shutdown_marker();
        fs::create_dir(first.path.join(METADATA_DIR)).unwrap();
        fs::remove_dir_all(second.partition_dir()).unwrap();
        let meta = fs::read_to_string(first.path.join(META_PROPERTIES)).unwrap();
        let meta = MetaProperties {
            directory_id: Some(Uuid(78)),
            ..MetaProperties::from_text(&meta).unwrap()
        };
        second.write_file(META_PROPERTIES, meta.to_text().as_bytes());
        Self { first, second, room }
    }

    fn log_dirs(&self) -> [PathBuf; 2] {
        [self.first.path.clone(), self.second.path.clone()]
    }

    fn backup_dir(&self) -> PathBuf {
        self.room.path.join("backup")
    }

    fn restored_dirs(&self) -> [PathBuf; 2] {
        ["a", "b"].map(|name| self.room.path.join(name))
    }

    fn log_path(&self, base: i64) -> PathBuf {
        self.first.partition_dir().join(log_name(base))
    }

    fn replace_metadata(&self, metadata: PartitionMetadata) {
        fs::remove_file(self.first.partition_dir().join(PARTITION_METADATA)).unwrap();
        self.first.write_partition_file(PARTITION_METADATA, metadata.to_text().as_bytes());
    }

    fn back_up(&self) -> Summary {
        backup(&self.log_dirs(), &self.backup_dir(), Options::default(), &mut io::sink()).unwrap()
    }

    fn back_up_with(&self, file: &str, action: impl FnOnce()) {
        let mut out = Before(file.to_owned(), Some(action));
        let summary = backup(&self.log_dirs(), &self.backup_dir(), VERBOSE, &mut out).unwrap();
        assert!(out.1.is_none(), "{file} was not written");
        assert_eq!(summary.problems, [].into());
    }

    fn restore(&self) -> io::Result<Summary> {
        restore(&self.backup_dir(), &self.restored_dirs(), Options::default(), &mut io::sink())
    }

    /// Restores the backup, and expects these segments of `orders-0` in one of the log directories.
    fn expect_restored(&self, log_dir: usize, segments: &[(i64, Vec<u8>)]) {
        self.restore().unwrap();
        let dirs = self.restored_dirs().map(|dir| dir.join("orders-0"));
        assert!(!dirs[1 - log_dir].exists());
        let mut found = files(&dirs[log_dir]);
        found.retain(|name, _| name.ends_with(".log"));
        assert_eq!(
            found,
            segments.iter().map(|(base, bytes)| (log_name(*base), bytes.clone())).collect()
        );
        DirLocks::acquire(&self.restored_dirs()).unwrap();
    }
}

fn log_name(base: i64) -> String {
    segment_file_name(base, FileKind::Log)
}

/// The first batches of a segment.
fn batches(base: i64, count: usize) -> Vec<u8> {
    segment(base).0[..count].concat()
}

fn whole_log() -> [(i64, Vec<u8>); 2] {
    [0, SECOND].map(|base| (base, batches(base, 5)))
}

fn files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(dir).unwrap().map(Result::unwrap);
    let read = |entry: fs::DirEntry| {
        (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap_or_default())
    };
    entries.map(read).collect()
}

fn assert_error<T: std::fmt::Debug>(result: Result<T, impl ToString>, text: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(text), "{error}");
}

#[test]
fn records_that_only_the_wal_has_survive_its_recycling() {
    for in_file in [0, 2] {
        let broker = Broker::new();
        let (start, all) = (batches(SECOND, in_file), batches(SECOND, 5));
        broker.first.write_log(SECOND, &[&start[..], &[0; 5000]].concat());
        if in_file == 0 {
            fs::remove_file(broker.log_path(SECOND)).unwrap();
        }
        broker.first.write_wal_file(start.len() as u64, &all[start.len()..]);
        broker.back_up_with("orders-0", || broker.first.write_wal_file(0, &[]));
        broker.expect_restored(0, &whole_log());
    }
}

#[test]
fn a_write_in_flight_is_left_out() {
    let broker = Broker::new();
    let mut bytes = batches(SECOND, 5);
    bytes[batches(SECOND, 2).len()..batches(SECOND, 3).len()].fill(0);
    broker.first.write_log(SECOND, &bytes);
    assert_eq!(broker.back_up().problems, [].into());
    broker.expect_restored(0, &[(0, batches(0, 5)), (SECOND, batches(SECOND, 2))]);
}

#[test]
fn records_that_are_acknowledged_while_group_offsets_are_copied_are_included() {
    let broker = Broker::new();
    let offsets = broker.second.path.join("__consumer_offsets-0");
    fs::create_dir(&offsets).unwrap();
    fs::write(offsets.join(PARTITION_METADATA), PartitionMetadata::new(Uuid(5), 0).to_text())
        .unwrap();
    broker.first.write_log(SECOND, &[]);
    broker.back_up_with("__consumer_offsets-0", || {
        broker.first.write_wal_file(0, &batches(SECOND, 5))
    });
    broker.expect_restored(0, &whole_log());
}

#[test]
fn a_compaction_during_the_copy_does_not_mix_old_and_new_segments() {
    let broker = Broker::new();
    broker.back_up_with(&log_name(0), || {
        broker.replace_metadata(METADATA.begin_replacement(0, 2 * SECOND).complete_change());
        for base in [0, SECOND] {
            fs::remove_file(broker.log_path(base)).unwrap();
        }
        broker.first.write_log(0, &batches(SECOND, 1));
    });
    broker.expect_restored(0, &whole_log());
}

#[test]
fn a_compacted_log_is_copied_as_it_was_before_other_logs_were_copied() {
    let broker = Broker::new();
    let metadata = PartitionMetadata { is_compacted: true, ..METADATA };
    broker.replace_metadata(metadata);
    let earlier = broker.second.path.join("changelog-0");
    fs::create_dir(&earlier).unwrap();
    let text = PartitionMetadata { topic_id: Uuid(5), ..metadata }.to_text();
    fs::write(earlier.join(PARTITION_METADATA), text).unwrap();
    broker.back_up_with("changelog-0", || {
        broker.replace_metadata(metadata.begin_replacement(0, SECOND).complete_change());
        fs::remove_file(broker.log_path(0)).unwrap();
        broker.first.write_log(0, &batches(0, 1));
    });
    broker.expect_restored(0, &whole_log());
}

#[test]
fn a_committed_replacement_counts_before_its_files_are_renamed() {
    let broker = Broker::new();
    broker.replace_metadata(METADATA.begin_replacement(0, 2 * SECOND));
    broker.first.write_partition_file(&format!("{}.cleaned", log_name(0)), &batches(SECOND, 5));
    assert_eq!(broker.back_up().problems, [].into());
    broker.expect_restored(0, &[(0, batches(SECOND, 5))]);
}

#[test]
fn segments_that_retention_truncates_during_the_copy_are_left_out() {
    for (deleted, expected) in [(1, (SECOND, batches(SECOND, 5))), (2, (2 * SECOND, Vec::new()))] {
        let broker = Broker::new();
        broker.back_up_with(&log_name(0), || {
            broker.first.write_log(2 * SECOND, &[]);
            for base in [0, SECOND].into_iter().take(deleted) {
                let file = File::options().write(true).open(broker.log_path(base)).unwrap();
                fs::remove_file(broker.log_path(base)).unwrap();
                file.set_len(batches(base, 1).len() as u64).unwrap();
            }
        });
        broker.expect_restored(0, &[expected]);
    }
}

#[test]
fn a_log_that_is_truncated_during_the_copy_is_copied_again() {
    let broker = Broker::new();
    broker.back_up_with(&log_name(SECOND), || {
        broker.replace_metadata(METADATA.begin_truncation(0, 8).begin_generation(0));
        fs::remove_file(broker.log_path(SECOND)).unwrap();
        broker.first.write_log(0, &batches(0, 2));
    });
    broker.expect_restored(0, &[(0, batches(0, 2))]);
}

#[test]
fn redo_records_behind_an_unfinished_truncation_leave_no_hole() {
    let broker = Broker::new();
    // The cut is within the third batch, which only the file had.
    broker.replace_metadata(METADATA.begin_truncation(0, SECOND + 9));
    broker.first.write_log(SECOND, &batches(SECOND, 2));
    broker.first.write_wal_file(batches(SECOND, 3).len() as u64, &segment(SECOND).0[3]);
    assert_eq!(broker.back_up().problems, [].into());
    broker.expect_restored(0, &[(0, batches(0, 5)), (SECOND, batches(SECOND, 2))]);
}

#[test]
fn a_partition_that_moves_during_the_copy_is_followed() {
    let broker = Broker::new();
    broker.back_up_with(&log_name(0), || {
        fs::rename(broker.first.partition_dir(), broker.second.partition_dir()).unwrap();
    });
    broker.expect_restored(1, &whole_log());
}

#[test]
fn corrupt_records_are_reported_and_those_after_them_are_kept() {
    for base in [0, SECOND] {
        let broker = Broker::new();
        let log =
            LogId { partition: TopicPartition { topic_id: TOPIC_ID, partition: 0 }, generation: 0 };
        let points = format_checkpoint(&[(log, 2 * SECOND)].into());
        broker.first.write_file(CLEAN_SHUTDOWN_RECOVERY_POINTS, points.as_bytes());
        let mut bytes = batches(base, 5);
        bytes[batches(base, 2).len() - 1] ^= 1;
        broker.first.write_log(base, &bytes);
        let problem =
            format!("orders-0: records from offset {} on are corrupt or missing", base + 4);
        assert_eq!(broker.back_up().problems, [problem.clone()].into());
        assert_eq!(check(&broker.backup_dir()).unwrap().problems, [problem].into());
        broker.expect_restored(0, &[0, SECOND].map(|base| (base, broker.first.read_log(base))));
    }
}

#[test]
fn a_lost_oldest_segment_is_reported_and_stays_visible_after_a_restore() {
    for (base_offset, problems) in [(SECOND, 0), (0, 1)] {
        let (broker, marker) =
            (Broker::new(), FirstSegment { generation: 0, base_offset }.to_string());
        broker.first.write_partition_file(&marker, b"");
        fs::remove_file(broker.log_path(0)).unwrap();
        let mut report = Vec::new();
        verify(&broker.first.path, false, &mut report).unwrap();
        let report = String::from_utf8(report).unwrap();
        assert_eq!(report.matches("the oldest segments are missing").count(), problems, "{report}");
        let summary = repair(&broker.first.path, false, &mut io::sink()).unwrap();
        assert_eq!((summary.corrupt_ranges, broker.back_up().problems.len()), (problems, problems));
        broker.restore().unwrap();
        assert_eq!(broker.restored_dirs()[0].join("orders-0").join(marker).exists(), problems > 0);
    }
}

#[test]
fn no_broker_starts_on_a_backup_or_an_unfinished_restore() {
    let broker = Broker::new();
    broker.back_up_with(&log_name(SECOND), || {
        assert_error(check(&broker.backup_dir()), "interrupted")
    });
    let refused =
        |dirs: &[PathBuf]| assert_error(DirLocks::acquire(dirs), "millrace-tools restore");
    refused(&[broker.backup_dir()]);
    refused(&[broker.first.path.clone(), broker.backup_dir().join("log-dir-1")]);
    let dirs = broker.restored_dirs();
    let mut out = Before(log_name(SECOND), Some(|| refused(&dirs)));
    restore(&broker.backup_dir(), &dirs, VERBOSE, &mut out).unwrap();
    assert!(out.1.is_none());
}

#[test]
fn a_corrupt_backup_is_refused_and_leaves_the_targets_empty() {
    type Change = fn(Vec<u8>) -> Option<Vec<u8>>;
    fn edited(bytes: &[u8], from: &str, to: &str) -> Option<Vec<u8>> {
        let text = String::from_utf8_lossy(bytes);
        Some(with_checksum(verify_checksum(&text).unwrap().replacen(from, to, 1)).into_bytes())
    }
    let broker = Broker::new();
    broker.back_up();
    let log = format!("log-dir-0/orders-0/{}", log_name(SECOND));
    let cases: [(&str, Change, &str); 8] = [
        (&log, |bytes| Some([&[1], &bytes[1..]].concat()), "another checksum"),
        (&log, |bytes| Some(bytes[..100].to_vec()), "100 bytes instead of"),
        (&log, |_| None, "is missing"),
        ("millrace-backup", |_| None, "interrupted"),
        ("millrace-backup", |_| Some(Vec::new()), "is corrupt"),
        ("millrace-backup", |bytes| Some(bytes[..bytes.len() - 16].to_vec()), "is corrupt"),
        ("millrace-backup", |bytes| edited(&bytes, "0\n", "2\n"), "use the release"),
        ("millrace-backup", |bytes| edited(&bytes, " orders-0/", " ../"), "malformed"),
    ];
    for (name, change, error) in cases {
        let path = broker.backup_dir().join(name);
        let original = fs::read(&path).unwrap();
        match change(original.clone()) {
            Some(bytes) => fs::write(&path, bytes).unwrap(),
            None => fs::remove_file(&path).unwrap(),
        }
        assert_error(check(&broker.backup_dir()), error);
        assert_error(broker.restore(), error);
        assert!(broker.restored_dirs().iter().all(|dir| files(dir).is_empty()), "{error}");
        fs::write(&path, original).unwrap();
    }
    broker.expect_restored(0, &whole_log());
}

#[test]
fn wrong_directories_are_refused_untouched() {
    let broker = Broker::new();
    let [first, second] = broker.log_dirs();
    let before = (files(&first), files(&broker.room.path));
    for (log_dirs, target, error) in [
        (vec![first.clone()], broker.room.path.clone(), "is not empty"),
        (vec![first.clone()], first.join("backup"), "is within"),
        (vec![second, first.clone()], broker.backup_dir(), "in their order"),
        (vec![first.clone(), first.clone()], broker.backup_dir(), "name each one once"),
    ] {
        assert_error(backup(&log_dirs, &target, VERBOSE, &mut io::sink()), error);
    }
    assert_eq!((files(&first), files(&broker.room.path)), before);
    broker.back_up();
    let [new, _] = broker.restored_dirs();
    for (log_dirs, error) in [
        (vec![new.clone()], "has 2 log directories"),
        (vec![new.clone(), first.clone()], "is not empty"),
        (vec![new.clone(), new.clone()], "is within"),
    ] {
        assert_error(restore(&broker.backup_dir(), &log_dirs, VERBOSE, &mut io::sink()), error);
    }
    assert!(!new.exists() && files(&first) == before.0);
}

#[test]
fn a_path_that_reaches_a_used_directory_through_a_new_one_is_refused() {
    let broker = Broker::new();
    broker.back_up();
    broker.restore().unwrap();
    let [used, _] = broker.restored_dirs();
    let before = (files(&used), files(&used.join("orders-0")));
    let path = |name| broker.room.path.join(name);
    std::os::unix::fs::symlink("later/../a", path("link")).unwrap();
    for targets in [["new/../a", "c"], ["later", "link"]] {
        let restored = restore(&broker.backup_dir(), &targets.map(path), VERBOSE, &mut io::sink());
        assert_error(restored, "is not empty");
    }
    let target = path("other/../a");
    assert_error(backup(&broker.log_dirs(), &target, VERBOSE, &mut io::sink()), "is not empty");
    assert_eq!((files(&used), files(&used.join("orders-0"))), before);
}

#[test]
fn the_file_of_a_placeholder_is_restored() {
    let broker = Broker::new();
    broker.first.write_partition_file("millrace-placeholder-3", b"");
    broker.back_up();
    broker.expect_restored(0, &whole_log());
    assert!(broker.restored_dirs()[0].join("orders-0/millrace-placeholder-3").exists());
}
