//! Copies of a log directory that consist of hard links, as `cp -al` makes them, keep their content.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use millrace_base::limits::{IDLE_MS, REMOVAL_STEP_BYTES};
use millrace_engine::boot::EngineSettings;
use millrace_engine::storage::write::wal_file::reserve_recovery_space;
use millrace_io::Env;
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};
use millrace_metadata::topic_config::TopicConfig;

use crate::broker::disk::create_file;
use crate::broker::harness::{
    LOG_DIR, SimClient, append, append_value, create_topic, delete_topic, read, read_all, settings,
    sleep, start_with_settings, with_broker,
};

const BACKUP: &str = "/data/backup";

/// The length and checksum of every file below a directory.
async fn contents(env: &Env, dir: &str) -> BTreeMap<PathBuf, (usize, u32)> {
    let (mut files, mut dirs) = (BTreeMap::new(), vec![PathBuf::from(dir)]);
    while let Some(dir) = dirs.pop() {
        for entry in env.list_dir(&dir).await.unwrap() {
            if entry.is_dir {
                dirs.push(entry.path);
            } else {
                let bytes = env.read_file(&entry.path, usize::MAX).await.unwrap();
                files.insert(entry.path, (bytes.len(), crc32c::crc32c(&bytes)));
            }
        }
    }
    files
}

pub fn contents_now(sim: &Sim, dir: &'static str) -> BTreeMap<PathBuf, (usize, u32)> {
    let env = sim.env(0);
    sim.run(async move { contents(&env, dir).await }).unwrap()
}

/// Appends through the write-ahead log and directly, rolls a segment, and lets the partition become idle.
async fn append_in_every_way(client: &SimClient, topic: &str) {
    for bytes in [100, 1_000_000, 100, 1_000_000, 1_000_000, 1_000_000, 1_000_000, 100] {
        append(client, topic, bytes).await.unwrap();
    }
    sleep(client, 3 * IDLE_MS).await;
}

/// Kills a broker whose last record is only in the write-ahead log, and links its directory.
fn backup_after_a_kill(seed: u64) -> Sim {
    let sim = Sim::new(seed);
    with_broker(&sim, |client| async move {
        create_topic(&client, "t").await;
        for bytes in [200_000, 100] {
            append(&client, "t", bytes).await.unwrap();
        }
    });
    sim.kill();
    sim.link_tree(Path::new(LOG_DIR), Path::new(BACKUP));
    sim
}

#[test]
fn running_broker_changes_no_linked_file() {
    let sim = Rc::new(Sim::new(1));
    let machine = Rc::clone(&sim);
    let backup = with_broker(&sim, |client| async move {
        create_topic(&client, "t").await;
        append_in_every_way(&client, "t").await;
        append(&client, "t", 200_000).await.unwrap();
        machine.link_tree(Path::new(LOG_DIR), Path::new(BACKUP));
        let backup = contents(client.env(), BACKUP).await;
        append_in_every_way(&client, "t").await;
        create_topic(&client, "later").await;
        sleep(&client, 3 * IDLE_MS).await;
        append(&client, "t", 100).await.unwrap();
        backup
    });
    sim.power_cut();
    with_broker(&sim, |client| async move { read_all(&client, "t", 18).await });
    assert_eq!(contents_now(&sim, BACKUP), backup);
}

#[test]
fn deleting_a_topic_does_not_truncate_linked_segments() {
    let sim = Rc::new(Sim::new(2));
    let machine = Rc::clone(&sim);
    let settings = EngineSettings::single_node(1, LOG_DIR.into(), TopicConfig::default());
    let run = start_with_settings(&sim, settings, |client| async move {
        create_topic(&client, "t").await;
        append_in_every_way(&client, "t").await;
        machine.link_tree(&Path::new(LOG_DIR).join("t-0"), Path::new(BACKUP));
        let backup = contents(client.env(), BACKUP).await;
        assert!(backup.values().any(|(bytes, _)| *bytes as u64 > REMOVAL_STEP_BYTES.get()));
        delete_topic(&client, "t").await;
        sleep(&client, 70_000).await;
        let left = client.env().list_dir(Path::new(LOG_DIR)).await.unwrap();
        assert!(!left.iter().any(|entry| entry.name.starts_with("t-0")), "{left:?}");
        assert_eq!(contents(client.env(), BACKUP).await, backup);
    });
    run.unwrap();
}

#[test]
fn broker_on_either_copy_leaves_the_other_one_unchanged() {
    for (used, other) in [(LOG_DIR, BACKUP), (BACKUP, LOG_DIR)] {
        let sim = backup_after_a_kill(3);
        for dir in [used, other] {
            let unused = if dir == used { other } else { used };
            let before = contents_now(&sim, unused);
            let settings = EngineSettings { log_dirs: vec![dir.into()], ..settings(2) };
            let run = start_with_settings(&sim, settings, |client| async move {
                assert_eq!(append(&client, "t", 100).await, Ok(2));
                append_in_every_way(&client, "t").await;
                read_all(&client, "t", 11).await;
            });
            run.unwrap();
            sim.kill();
            assert_eq!(contents_now(&sim, unused), before);
        }
    }
}

#[test]
fn linked_leftover_of_an_atomic_write_is_not_overwritten() {
    let sim = Sim::new(4);
    create_file(&sim, Path::new(LOG_DIR).join("meta.properties.tmp"), "in use elsewhere");
    sim.link_tree(Path::new(LOG_DIR), Path::new(BACKUP));
    let backup = contents_now(&sim, BACKUP);
    with_broker(&sim, async |_| {});
    assert_eq!(contents_now(&sim, BACKUP), backup);
}

/// The copy has the name of the segment when the broker is killed, but the name is not durable.
#[test]
fn records_in_a_copy_survive_a_kill_during_its_rename_and_a_later_power_failure() {
    for seed in 10..14 {
        let sim = Rc::new(Sim::new(seed));
        let machine = Rc::clone(&sim);
        with_broker(&sim, |client| async move {
            create_topic(&client, "t").await;
            append(&client, "t", 400_000).await.unwrap();
            // With a segment checkpoint, recovery usually does not flush the directory.
            sleep(&client, 70_000).await;
            machine.link_tree(Path::new(LOG_DIR), Path::new(BACKUP));
            machine.add_fault(FaultRule::Next(OpKind::SyncDir, "t-0".to_owned(), Fault::Io));
            append(&client, "t", 400_000).await.unwrap_err();
        });
        sim.kill();
        let offset = with_broker(&sim, |client| async move {
            append_value(&client, "t", &[9; 200_000]).await.unwrap()
        });
        sim.power_cut();
        let batch =
            with_broker(&sim, move |client| async move { read(&client, "t", offset).await });
        assert!(batch.unwrap().ends_with(&[9, 9, 0]), "seed {seed}");
    }
}

#[test]
fn linked_file_of_reserved_space_does_not_grow() {
    let sim = Sim::new(6);
    let reserve = || {
        let env = sim.env(0);
        let grow = async move {
            env.create_dir(Path::new(LOG_DIR)).await.unwrap();
            reserve_recovery_space(&env, Path::new(LOG_DIR), 0, 4_096).await.unwrap()
        };
        sim.run(grow).unwrap()
    };
    assert_eq!(reserve(), 0);
    sim.link_tree(Path::new(LOG_DIR), Path::new(BACKUP));
    let backup = contents_now(&sim, BACKUP);
    assert_eq!([reserve(), reserve()], [4_096, 8_192]);
    assert_eq!(contents_now(&sim, BACKUP), backup);
}
