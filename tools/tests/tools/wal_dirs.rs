//! The commands on a log directory whose write-ahead log is in another directory.

use std::fs;
use std::io;
use std::path::PathBuf;

use millrace_engine::boot::METADATA_DIR;
use millrace_engine::log::clean_shutdown::CLEAN_SHUTDOWN;
use millrace_engine::log::file_names::FileKind;
use millrace_engine::log::meta_properties::META_PROPERTIES;
use millrace_engine::log::wal_identity::{WAL_IDENTITY, progress_key};
use millrace_engine::storage::write::checkpoint_files::format_checkpoint;
use millrace_offline::backup::{Options, backup};
use millrace_offline::inspect::{Detail, inspect};
use millrace_offline::repair::repair;
use millrace_offline::verify::verify;
use millrace_offline::wal_dir::detach;

use crate::test_log_dir::{SEGMENT_RECORDS, TestLogDir, WAL_ID, segment, segment_file_name};

/// A crashed broker whose last batch is only in its WAL directory.
struct Crashed {
    log_dir: TestLogDir,
    room: TestLogDir,
    wal_dir: PathBuf,
}

impl Crashed {
    fn new() -> Self {
        let (log_dir, room) = (TestLogDir::new(), TestLogDir::new());
        let (mut batches, wal_dir) = (segment(SEGMENT_RECORDS).0, room.path.join("wal"));
        let last = batches.pop().unwrap();
        log_dir.remove_clean_shutdown_marker();
        log_dir.write_log(SEGMENT_RECORDS, &batches.concat());
        log_dir.write_wal_file(batches.concat().len() as u64, &last);
        log_dir.move_wal_file_to(&wal_dir);
        Self { log_dir, room, wal_dir }
    }

    fn back_up(&self) -> io::Result<PathBuf> {
        let target = self.room.path.join("backup");
        fs::create_dir_all(self.log_dir.path.join(METADATA_DIR))?;
        let log_dirs = std::slice::from_ref(&self.log_dir.path);
        backup(log_dirs, &target, Options::default(), &mut io::sink())?;
        Ok(target.join("log-dir-0"))
    }

    fn expect_refusals(&self, words: &str) {
        let (path, out) = (&self.log_dir.path, &mut io::sink());
        for result in [
            inspect(path, Detail { batches: false, records: false }, out),
            verify(path, false, out).map(drop),
            repair(path, true, out).map(drop),
            self.back_up().map(drop),
        ] {
            let error = result.unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
    }
}

fn is_linked(log_dir: &std::path::Path) -> bool {
    !fs::read_to_string(log_dir.join(META_PROPERTIES)).unwrap().ends_with("\nversion=1\n")
}

#[test]
fn records_in_the_wal_directory_are_verified_and_backed_up() {
    let (broker, mut out) = (Crashed::new(), Vec::new());
    assert!(verify(&broker.log_dir.path, true, &mut out).unwrap().is_ok());
    let out = String::from_utf8(out).unwrap();
    assert!(out.contains("only in the write-ahead log"), "{out}");
    let copy = broker.back_up().unwrap();
    let log = copy.join("orders-0").join(segment_file_name(SEGMENT_RECORDS, FileKind::Log));
    assert_eq!(fs::read(log).unwrap(), segment(SEGMENT_RECORDS).0.concat());
    assert!(is_linked(&broker.log_dir.path) && !is_linked(&copy));
}

#[test]
fn missing_or_outdated_wal_directory_is_refused() {
    let broker = Crashed::new();
    let later_file = format_checkpoint(&[(progress_key(WAL_ID, 0), 4)].into());
    broker.log_dir.write_file("millrace-recovery-points-0", later_file.as_bytes());
    broker.expect_refusals("its newest files are missing");
    let identity = broker.wal_dir.join(WAL_IDENTITY);
    let other_run = fs::read_to_string(&identity).unwrap() + "wal.id=AAAAAAAAAAAAAAAAAAAABw\n";
    fs::write(identity, other_run).unwrap();
    broker.expect_refusals("different runs");
    fs::remove_dir_all(&broker.wal_dir).unwrap();
    broker.expect_refusals("missing or empty");
}

#[test]
fn detaching_needs_a_clean_shutdown_or_an_accepted_loss() {
    for (is_clean, is_accepted) in [(false, false), (false, true), (true, false)] {
        let broker = Crashed::new();
        fs::remove_dir_all(&broker.wal_dir).unwrap();
        if is_clean {
            broker.log_dir.write_file(CLEAN_SHUTDOWN, b"");
        }
        let is_detached = detach(&broker.log_dir.path, is_accepted, &mut io::sink()).unwrap();
        assert_eq!(is_detached, is_clean || is_accepted);
        assert_eq!(is_linked(&broker.log_dir.path), !is_detached);
    }
}
