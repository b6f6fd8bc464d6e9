//! The commands on the log directories of releases (`tools/releases`), and on those of a newer release.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use millrace_base::limits::BLOCK_BYTES;
use millrace_engine::log::meta_properties::{META_PROPERTIES, MetaProperties};
use millrace_engine::wal::format::{Superblock, write_superblock};
use millrace_offline::compare::compare;
use millrace_offline::inspect::{Detail, inspect};
use millrace_offline::repair::{Summary, repair};
use millrace_offline::verify::verify;

use crate::test_log_dir::TestLogDir;

const FIRST_RELEASE: &str = "426322f";

fn releases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("releases")
}

/// Unpacks the two log directories into a folder that is removed with the result.
fn unpack(release: &Path, state: &str) -> (TestLogDir, [PathBuf; 2]) {
    let (folder, archive) = (TestLogDir::new(), release.join(format!("{state}.tar.gz")));
    let tar = Command::new("tar").arg("-xf").arg(archive).current_dir(&folder.path).status();
    assert!(tar.unwrap().success());
    let log_dirs = ["first", "second"].map(|name| folder.path.join(name));
    // The tools look for a WAL directory where the broker last had it.
    for dir in &log_dirs {
        let path = dir.join(META_PROPERTIES);
        let mut meta = MetaProperties::from_bytes(&fs::read(&path).unwrap()).unwrap();
        if let Some(link) = &mut meta.wal {
            link.path = folder.path.join("wal").join(dir.file_name().unwrap());
            fs::write(path, meta.to_text()).unwrap();
        }
    }
    (folder, log_dirs)
}

/// The checksums of all files below a directory.
fn contents(dir: &Path) -> BTreeMap<PathBuf, u32> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let of = |path: PathBuf| match path.is_dir() {
        true => contents(&path),
        false => [(path.clone(), crc32c::crc32c(&fs::read(path).unwrap()))].into(),
    };
    paths.flat_map(of).collect()
}

fn output<T>(command: impl FnOnce(&mut Vec<u8>) -> std::io::Result<T>) -> (T, String) {
    let mut out = Vec::new();
    (command(&mut out).unwrap(), String::from_utf8(out).unwrap())
}

#[test]
fn directories_of_every_release_are_intact_and_stay_unchanged() {
    let folders = fs::read_dir(releases()).unwrap().map(|entry| entry.unwrap().path());
    let folders: Vec<_> = folders.filter(|folder| folder.join("served.txt").exists()).collect();
    assert!(folders.len() >= 3);
    for (release, state) in folders.iter().flat_map(|it| [(it, "clean"), (it, "killed")]) {
        let (folder, log_dirs) = unpack(release, state);
        let (before, mut report) = (contents(&folder.path), String::new());
        for dir in &log_dirs {
            let (summary, text) = output(|out| verify(dir, true, out));
            assert!(summary.is_ok(), "{}, {state}: {text}", release.display());
            assert_eq!(output(|out| repair(dir, true, out)).0, Summary::default());
            let (_, listing) = output(|out| inspect(dir, Detail::default(), out));
            assert!(state == "clean" || listing.contains(" redo record"), "{listing}");
            report += &text;
        }
        // These records are only in the write-ahead log after the kill.
        let late = report.lines().find(|line| line.contains("late-0"));
        assert!(late.is_some_and(|line| line.contains("offsets 0..6")), "{state}: {report}");
        assert_eq!(contents(&folder.path), before);
    }
}

#[test]
fn journal_files_count_when_replicas_are_compared() {
    let release = releases().join(FIRST_RELEASE);
    let ((_clean, clean), (_killed, killed)) =
        (unpack(&release, "clean"), unpack(&release, "killed"));
    let (summary, text) = output(|out| compare(&[clean[1].clone(), killed[1].clone()], true, out));
    assert!(summary.differences == 0 && text.contains("all good"), "{text}");
}

#[test]
fn repair_keeps_a_partition_whose_records_a_journal_file_may_have() {
    let (folder, log_dirs) = unpack(&releases().join(FIRST_RELEASE), "killed");
    let dir = log_dirs.iter().find(|dir| dir.join("orders-0").exists()).unwrap();
    let segment = dir.join("orders-0/00000000000000000000.log");
    let mut bytes = fs::read(&segment).unwrap();
    bytes[70] ^= 1;
    fs::write(&segment, bytes).unwrap();
    let before = contents(&folder.path);
    let (_, text) = output(|out| repair(dir, true, out));
    assert!(text.contains("the write-ahead log may still have these records"), "{text}");
    assert_eq!(contents(&folder.path), before);
}

#[test]
fn every_command_refuses_a_directory_of_a_newer_release() {
    let mut wal_file = vec![0; BLOCK_BYTES];
    write_superblock(&Superblock { format_version: 2, shard: 0, file_sequence: 1 }, &mut wal_file);
    for (name, content) in [("millrace-format", &b"2\n"[..]), ("millrace-wal-0-0", &wal_file)] {
        let (newer, other) = (TestLogDir::new(), TestLogDir::new());
        newer.write_file(name, content);
        newer.write_log(0, b"corrupt for this release");
        let (dir, out, before) = (&newer.path, &mut Vec::new(), contents(&newer.path));
        for error in [
            inspect(dir, Detail::default(), out).unwrap_err(),
            verify(dir, true, out).unwrap_err(),
            compare(&[dir.clone(), other.path.clone()], true, out).unwrap_err(),
            repair(dir, true, out).unwrap_err(),
        ] {
            assert!(error.to_string().contains("format version 2"), "{error}");
        }
        assert_eq!(contents(dir), before);
    }
}
