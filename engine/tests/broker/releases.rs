//! The log directories that releases have written (`tools/releases`), on a simulated disk.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use millrace_base::limits::{BLOCK_BYTES, WAL_FILE_BYTES};
use millrace_engine::boot::EngineSettings;
use millrace_engine::boot::directory_format::FORMAT_FILE;
use millrace_engine::boot::first_release::{downgrade_guard_name, is_first_release_file_name};
use millrace_engine::log::text_file::with_checksum;
use millrace_engine::shard::call::ReadError;
use millrace_engine::wal::format::{Superblock, write_superblock};
use millrace_formats::types::TopicPartition;
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};
use millrace_metadata::broker_config::{
    BrokerOverrides, ConfigUpdates, DynamicBrokerConfig, DynamicSettings,
};
use millrace_metadata::configs::ResourceKind;
use millrace_metadata::topic_config::TopicConfig;

use crate::broker::disk::{create_file, read_file};
use crate::broker::harness::{
    SimClient, crash, read_partition, sleep, start_observed, start_with_settings, startup_error,
};

const FIRST_RELEASE: &str = "426322f";
const RECOVERY_CHANGES_PER_CRASH: u32 = 32;
const DATA: &str = "/data";
const LOG_DIRS: [&str; 2] = ["/data/first", "/data/second"];
const WAL_DIRS: [&str; 2] = ["/data/wal/first", "/data/wal/second"];

fn releases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/releases")
}

fn settings(shards: u16) -> EngineSettings {
    let topic_defaults = TopicConfig { retention_ms: -1, ..TopicConfig::default() };
    EngineSettings {
        shards,
        log_dirs: LOG_DIRS.map(PathBuf::from).into(),
        memory_bytes: 8 << 20,
        wal_bytes: 16 << 20,
        ..EngineSettings::single_node(1, PathBuf::new(), topic_defaults)
    }
}

/// Lets a broker start with the ACLs of a release.
#[derive(Debug)]
struct WithAuthorizer(Arc<dyn DynamicBrokerConfig>);

impl DynamicBrokerConfig for WithAuthorizer {
    fn validate(
        &self,
        changes: &ConfigUpdates,
        is_default: bool,
        overrides: &BrokerOverrides,
    ) -> Result<(), String> {
        self.0.validate(changes, is_default, overrides)
    }

    fn list_default(&self, name: &str) -> Option<String> {
        self.0.list_default(name)
    }

    fn settings(&self, overrides: &BrokerOverrides) -> DynamicSettings {
        self.0.settings(overrides)
    }

    fn has_authorizer(&self) -> bool {
        true
    }
}

/// The files below a directory.
fn files(sim: &Sim, dir: &str) -> Vec<PathBuf> {
    let (env, mut dirs) = (sim.env(0), vec![PathBuf::from(dir)]);
    let list = async move {
        let mut files = Vec::new();
        while let Some(dir) = dirs.pop() {
            for entry in env.list_dir(&dir).await.unwrap() {
                if entry.is_dir { &mut dirs } else { &mut files }.push(entry.path);
            }
        }
        files
    };
    sim.run(list).unwrap()
}

fn has_file(sim: &Sim, dir: &str, is_wanted: impl Fn(&str) -> bool) -> bool {
    files(sim, dir).iter().any(|path| is_wanted(path.file_name().unwrap().to_str().unwrap()))
}

/// A machine with the log directories of a release, and the lines of `served.txt` that [`describe`] has too.
fn unpack(release: &str, state: &str) -> (Sim, BTreeSet<String>) {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let name = format!("release-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    let (sim, unpacked) = (Sim::new(1), Path::new(env!("CARGO_TARGET_TMPDIR")).join(name));
    fs::create_dir_all(&unpacked).unwrap();
    let archive = releases().join(release).join(format!("{state}.tar.gz"));
    let tar = Command::new("tar").arg("-xvf").arg(archive).current_dir(&unpacked).output().unwrap();
    assert!(tar.status.success(), "{tar:?}");
    for name in String::from_utf8(tar.stdout).unwrap().lines().filter(|name| !name.ends_with('/')) {
        create_file(&sim, Path::new(DATA).join(name), fs::read(unpacked.join(name)).unwrap());
    }
    fs::remove_dir_all(unpacked).unwrap();
    let served = fs::read_to_string(releases().join(release).join("served.txt")).unwrap();
    let is_described =
        |line: &&str| ["config ", "offsets ", "records "].iter().any(|it| line.starts_with(it));
    (sim, served.lines().filter(is_described).map(str::to_owned).collect())
}

/// Describes the topics of a broker as `tools/interop/checks/release_data.py` does.
async fn describe(client: SimClient) -> BTreeSet<String> {
    let (image, mut lines) = (client.image(), BTreeSet::new());
    for (resource, values) in image.configs.iter().filter(|(it, _)| it.kind == ResourceKind::TOPIC)
    {
        lines.extend(
            values.iter().map(|(name, value)| format!("config {} {name}={value}", resource.name)),
        );
    }
    for topic in image.topics.iter().filter(|topic| &*topic.name != "__transaction_state") {
        let is_compacted = lines.contains(&format!("config {} cleanup.policy=compact", topic.name));
        for index in topic.partitions.iter().map(|partition| partition.index) {
            let id = TopicPartition { topic_id: topic.id, partition: index };
            let (mut start, mut offset, mut crc) = (0, 0, flate2::Crc::new());
            loop {
                match read_partition(&client, id, offset).await {
                    Ok(part) if offset == part.high_watermark => break,
                    Ok(part) => {
                        part.records.iter().for_each(|bytes| crc.update(bytes));
                        offset = part.next_offset;
                    }
                    Err(ReadError::OutOfRange { log_start_offset, .. })
                        if offset < log_start_offset =>
                    {
                        (start, offset) = (log_start_offset, log_start_offset);
                    }
                    Err(error) => panic!("{}-{index} at {offset}: {error}", topic.name),
                }
            }
            lines.insert(format!("offsets {}-{index} {start} {offset}", topic.name));
            if !is_compacted {
                lines.insert(format!("records {}-{index} {:08x}", topic.name, crc.sum()));
            }
        }
    }
    lines
}

#[track_caller]
fn assert_serves(sim: &Sim, shards: u16, served: &BTreeSet<String>, when: &str) {
    assert_serves_with(sim, settings(shards), served, when);
}

#[track_caller]
fn assert_serves_with(sim: &Sim, settings: EngineSettings, served: &BTreeSet<String>, when: &str) {
    let started = start_with_settings(sim, settings, describe);
    assert_eq!(started.map(|(lines, ..)| lines).as_ref(), Ok(served), "{when}");
    sim.kill();
}

/// As [`unpack`] for the first release, without the zeros at the end of its files, which take most of the time of a start.
fn unpack_trimmed(state: &str) -> (Sim, BTreeSet<String>) {
    let (sim, served) = unpack(FIRST_RELEASE, state);
    for path in files(&sim, DATA).into_iter().filter(|path| path.extension().is_none()) {
        let mut bytes = read_file(&sim, path.clone());
        while bytes.len() > BLOCK_BYTES && bytes.ends_with(&[0; 2 * BLOCK_BYTES]) {
            bytes.truncate(bytes.len() - BLOCK_BYTES);
        }
        create_file(&sim, path, bytes);
    }
    (sim, served)
}

/// Crashes a copy of the machine whenever the disk changes during the migration. An ordinary recovery follows, of which every
/// [`RECOVERY_CHANGES_PER_CRASH`]th change gets a crash, until the broker has served everything and removed the converted files.
fn survives_a_crash_at_every_disk_operation(state: &str) {
    let (sim, served) = unpack_trimmed(state);
    let (mut disks, mut partly_migrated) = (BTreeSet::new(), 0);
    let (mut version, mut recovery_changes) = (sim.disk_version(), 0);
    let crash_copies = || {
        if std::mem::replace(&mut version, sim.disk_version()) == version {
            return;
        }
        // The format version is the first file that recovery writes.
        if recovery_changes > 0 || has_file(&sim.fork(0), LOG_DIRS[0], |name| name == FORMAT_FILE) {
            recovery_changes += 1;
        }
        // The process is killed, or the power fails, with two choices of what survives.
        for seed in (0..3).filter(|_| recovery_changes % RECOVERY_CHANGES_PER_CRASH == 0) {
            let crashed = sim.fork(version << 2 | u64::from(seed));
            crash(&crashed, seed != 0);
            if !disks.insert(crashed.disk_fingerprint()) {
                continue;
            }
            let is_guarded = has_file(&crashed, LOG_DIRS[0], |name| name == downgrade_guard_name());
            let has_wal_files = has_file(&crashed, DATA, |name| name.starts_with("millrace-wal-"));
            assert!(is_guarded || !has_wal_files, "the first release would ignore these WAL files");
            partly_migrated +=
                u32::from(is_guarded && has_file(&crashed, DATA, is_first_release_file_name));
            let when = format!("crash {seed} after {} disk operations", sim.disk_ops());
            assert_serves(&crashed, 2 + seed, &served, &when);
            assert!(!has_file(&crashed, DATA, is_first_release_file_name), "{when}");
        }
    };
    let work = |client: SimClient| async move {
        describe(client.clone()).await;
        sleep(&client, 20).await;
    };
    start_observed(&sim, settings(2), None, work, (1, crash_copies)).unwrap();
    assert!(partly_migrated >= 10, "only {partly_migrated} of {} disks", disks.len());
}

#[test]
fn migration_after_a_kill_survives_a_crash_at_every_disk_operation() {
    survives_a_crash_at_every_disk_operation("killed");
}

#[test]
fn migration_after_a_clean_shutdown_survives_a_crash_at_every_disk_operation() {
    survives_a_crash_at_every_disk_operation("clean");
}

#[test]
fn migration_continues_after_any_write_or_flush_has_failed() {
    let (sim, served) = unpack_trimmed("killed");
    let undisturbed = sim.fork(1);
    assert_serves(&undisturbed, 2, &served, "without a fault");
    let is_read = |kind| matches!(kind, OpKind::Open | OpKind::Read | OpKind::ListDir);
    for (operation, _) in (0..).zip(undisturbed.op_kinds()).filter(|(_, kind)| !is_read(*kind)) {
        let failing = sim.fork(1);
        failing.add_fault(FaultRule::Nth(operation, Fault::Io));
        // The broker does not start, or takes the second directory offline.
        drop(start_with_settings(&failing, settings(2), async |_| {}));
        failing.kill();
        let fault = failing.triggered_faults().concat();
        assert_serves(&failing, 2, &served, &fault);
        if fault.contains(FORMAT_FILE) {
            return;
        }
    }
    panic!("the migration does not end");
}

#[test]
fn every_release_opens_on_a_full_disk() {
    let folders = fs::read_dir(releases()).unwrap().map(|entry| entry.unwrap().path());
    let folders: Vec<_> = folders.filter(|folder| folder.join("served.txt").exists()).collect();
    assert!(folders.len() >= 3);
    for (folder, state) in folders.iter().flat_map(|it| [(it, "clean"), (it, "killed")]) {
        let release = folder.file_name().unwrap().to_str().unwrap();
        let (sim, served) = unpack(release, state);
        let files = files(&sim, DATA);
        let wal_dirs = WAL_DIRS.iter().filter(|dir| files.iter().any(|path| path.starts_with(dir)));
        let mut settings = settings(2);
        settings.wal_dirs = wal_dirs.map(PathBuf::from).collect();
        settings.broker_config = Arc::new(WithAuthorizer(settings.broker_config));
        let used = files.into_iter().map(|path| read_file(&sim, path).len() as u64);
        sim.set_disk_capacity(Some(used.sum()));
        assert_serves_with(&sim, settings, &served, &format!("{release}, {state}"));
    }
}

#[test]
fn migration_changes_no_linked_file_and_holds_one_journal_file_in_memory() {
    let (sim, served) = unpack(FIRST_RELEASE, "killed");
    let sim = Rc::new(sim);
    sim.link_tree(Path::new(DATA), Path::new("/backup"));
    let checksums = || {
        let checksum = |path: PathBuf| (path.clone(), crc32c::crc32c(&read_file(&sim, path)));
        files(&sim, "/backup").into_iter().map(checksum).collect::<Vec<_>>()
    };
    let (before, pool, mut peak) = (checksums(), Arc::clone(sim.env(0).pool()), 0);
    let observe = || peak = pool.used_bytes().max(peak);
    let (lines, ..) = start_observed(&sim, settings(2), None, describe, (1, observe)).unwrap();
    sim.kill();
    assert_eq!(lines, served);
    assert_eq!(checksums(), before);
    assert!(
        (WAL_FILE_BYTES.get()..WAL_FILE_BYTES.get() * 5 / 4).contains(&(peak as u64)),
        "{peak} bytes"
    );
}

/// The first release starts on a directory of dc4b4bf. It ignores the generations of the logs, and the WAL files.
#[test]
fn directory_that_went_back_to_the_first_release_is_migrated() {
    let (sim, served) = unpack(FIRST_RELEASE, "killed");
    for path in files(&sim, DATA).into_iter().filter(|path| path.ends_with("partition.metadata")) {
        let text = [read_file(&sim, path.clone()), b"\nmillrace.generation: 77".into()].concat();
        create_file(&sim, path, text);
    }
    let outdated = Path::new(LOG_DIRS[0]).join("millrace-wal-0-0");
    create_file(&sim, outdated.clone(), "outdated");
    assert_serves(&sim, 2, &served, "with generations");
    assert_eq!(read_file(&sim, outdated.with_extension("stray")), b"outdated");
}

#[test]
fn any_file_of_a_newer_release_prevents_the_start_and_nothing_changes() {
    let mut wal_file = vec![0; BLOCK_BYTES];
    write_superblock(&Superblock { format_version: 2, shard: 1, file_sequence: 1 }, &mut wal_file);
    let text = with_checksum("1\n0\n".to_owned()).into_bytes();
    let (original, _) = unpack(FIRST_RELEASE, "clean");
    for (name, content, message) in [
        (
            "format",
            &b"2\nand more\n"[..],
            "a newer release of millrace wrote this file in format version 2",
        ),
        ("format", b"two\n", "not a format version"),
        ("wal-1-9", &wal_file, "format version 2"),
        ("log-start-offsets-1", &text, "a newer release"),
        ("recovery-points", &text, "a newer release"),
        ("recovery-points-1", &text, "a newer release"),
        ("clean-offsets-1", &text, "a newer release"),
        ("high-watermarks-1", &text, "a newer release"),
        ("lost-replicas", &text, "a newer release"),
        ("missing-partitions", &text, "a newer release"),
    ] {
        let (sim, path) = (original.fork(1), format!("{}/millrace-{name}", LOG_DIRS[1]));
        create_file(&sim, &path, content.to_vec());
        let before = sim.disk_fingerprint();
        let error = startup_error(&sim, settings(2));
        assert!(error.starts_with(&path) && error.contains(message), "{error}");
        sim.kill();
        assert_eq!(sim.disk_fingerprint(), before, "{name}");
    }
}

#[test]
fn new_log_directories_get_the_format_version_and_the_downgrade_guard() {
    let sim = Sim::new(1);
    assert_serves(&sim, 2, &BTreeSet::new(), "new");
    for dir in LOG_DIRS {
        assert_eq!(read_file(&sim, Path::new(dir).join("millrace-format")), b"1\n");
        assert!(has_file(&sim, dir, |name| name == "millrace-log-start-offsets-65535"));
    }
}
