//! Partitions are even over the shards, and lose nothing when a start puts them on other ones.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use millrace_base::limits::WAL_FILE_BYTES;
use millrace_engine::boot::EngineSettings;
use millrace_engine::log::offset_checkpoint::LogOffsets;
use millrace_engine::shard::call::ReadError;
use millrace_engine::shard::event::CheckpointFile;
use millrace_engine::storage::write::checkpoint_files::{offsets_file_name, read_offsets};
use millrace_engine::storage::write::wal_file::list_wal_files;
use millrace_formats::types::{ShardId, TopicPartition};
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};

use crate::broker::harness::{
    LOG_DIR, SimClient, append, create_topic, create_topic_with, delete_records, partition, read,
    read_all, read_partition, run_broker, settings, sleep, start_observed,
};

const TOPICS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
const FILES: [CheckpointFile; 2] = [CheckpointFile::LogStarts, CheckpointFile::RecoveryPoints];

#[test]
fn topic_is_even_over_log_directories_and_their_shards() {
    for (shards, dirs) in [(1, 1), (7, 1), (8, 4), (31, 2)] {
        let log_dirs = (0..dirs).map(|dir| PathBuf::from(format!("/disk{dir}/data"))).collect();
        let settings = EngineSettings { log_dirs, ..settings(shards) };
        run_broker(&Sim::new(1), settings, move |client| async move {
            let partitions = i32::from(shards);
            create_topic_with(&client, "t", partitions).await;
            let mut owners = BTreeSet::new();
            for index in 0..partitions {
                let at = TopicPartition { partition: index, ..partition(&client, "t") };
                read_partition(&client, at, 0).await.expect("its owner has opened it");
                owners.insert(client.owner(at));
            }
            assert_eq!(owners.len(), usize::from(shards));
        });
    }
}

#[test]
fn shards_without_partitions_create_no_write_ahead_log() {
    run_broker(&Sim::new(2), settings(31), |client| async move {
        create_topic(&client, "t").await;
        sleep(&client, 5_000).await;
        let files = list_wal_files(client.env(), Path::new(LOG_DIR)).await.unwrap();
        let shards: BTreeSet<_> = files.iter().map(|(shard, ..)| *shard).collect();
        assert_eq!(shards, BTreeSet::from([0, client.owner(partition(&client, "t"))]));
    });
}

fn owners(client: &SimClient) -> [ShardId; 8] {
    TOPICS.map(|topic| client.owner(partition(client, topic)))
}

/// Appends two records to a new topic, and deletes the first.
async fn populate(client: &SimClient, topic: &str) {
    create_topic(client, topic).await;
    for _ in 0..2 {
        append(client, topic, 100).await.unwrap();
    }
    delete_records(client, topic, 1).await;
}

fn checkpoints(sim: &Sim) -> [LogOffsets; 2] {
    FILES.map(|file| {
        let env = sim.env(0);
        let read = async move { read_offsets(&env, Path::new(LOG_DIR), file).await };
        sim.run(read).unwrap().unwrap().unwrap()
    })
}

#[test]
fn power_cut_at_any_step_after_a_change_of_owners_loses_no_checkpoint_and_no_record() {
    cut_power_after_a_change_of_owners(false);
}

#[test]
fn checkpoints_that_a_full_disk_keeps_from_their_new_owners_are_not_lost() {
    cut_power_after_a_change_of_owners(true);
}

fn cut_power_after_a_change_of_owners(is_full_at_start: bool) {
    let sim = Rc::new(Sim::new(3));
    let (owners_before, ..) = run_broker(&sim, settings(3), |client| async move {
        for topic in TOPICS {
            populate(&client, topic).await;
        }
        sleep(&client, 61_000).await;
        for topic in TOPICS {
            append(&client, topic, 100).await.unwrap();
        }
        owners(&client)
    });
    sim.power_cut();
    let before = checkpoints(&sim);
    assert!(before.iter().all(|offsets| offsets.len() >= TOPICS.len()));
    for file in FILES.into_iter().filter(|_| is_full_at_start) {
        sim.add_fault(FaultRule::Next(OpKind::Write, offsets_file_name(file, 1), Fault::NoSpace));
    }
    let machine = Rc::clone(&sim);
    let work = move |client| async move {
        assert_eq!(machine.triggered_faults().is_empty(), !is_full_at_start);
        machine.clear_faults();
        assert_ne!(owners(&client), owners_before);
        // One shard after the other replaces its files.
        for topic in ["x", "y"] {
            populate(&client, topic).await;
            sleep(&client, 100).await;
        }
    };
    let (mut version, mut cuts) = (sim.disk_version(), 0);
    let cut_power = || {
        if std::mem::replace(&mut version, sim.disk_version()) == sim.disk_version() {
            return;
        }
        cuts += 1;
        let fork = sim.fork(cuts);
        fork.clear_faults();
        fork.power_cut();
        for (before, now) in before.iter().zip(checkpoints(&fork)) {
            assert!(before.iter().all(|(log, offset)| now.get(log) >= Some(offset)), "cut {cuts}");
        }
        if cuts % 25 == 0 {
            run_broker(&fork, settings([1, 7, 31][cuts as usize % 3]), |client| async move {
                for topic in TOPICS {
                    let deleted = read(&client, topic, 0).await;
                    assert!(matches!(deleted, Err(ReadError::OutOfRange { .. })), "{deleted:?}");
                    assert!(!read(&client, topic, 2).await.unwrap().is_empty());
                }
            });
        }
    };
    start_observed(&sim, settings(3), None, work, (1, cut_power)).unwrap();
    assert!(cuts >= 75, "{cuts}");
}

#[test]
fn shards_share_the_verification_of_the_write_ahead_log() {
    const RECORDS: i64 = 2_500;
    let with_memory = |shards| EngineSettings {
        memory_bytes: 512 << 20,
        wal_bytes: 256 << 20,
        ..settings(shards)
    };
    let sim = Sim::new(4);
    run_broker(&sim, with_memory(1), |client| async move {
        create_topic(&client, "t").await;
        sleep(&client, 2_000).await;
        for _ in 0..RECORDS {
            append(&client, "t", 100).await.unwrap();
            sleep(&client, 2).await;
        }
    });
    sim.power_cut();
    // Each record has taken a block, so they are in two files.
    for (shards, expected) in [(1, 1), (7, 2), (31, 2)] {
        let (fork, mut readers) = (sim.fork(5), BTreeSet::new());
        let envs: Vec<_> = (0..shards).map(|shard| fork.env(shard)).collect();
        let has_file =
            |shard: &usize| envs[*shard].pool().used_bytes() as u64 >= WAL_FILE_BYTES.get();
        let observe = || readers.extend((0..envs.len()).filter(has_file));
        let work = |client| async move { read_all(&client, "t", RECORDS).await };
        start_observed(&fork, with_memory(shards), None, work, (10, observe)).unwrap();
        assert_eq!(readers.len(), expected, "{shards} shards");
    }
}
