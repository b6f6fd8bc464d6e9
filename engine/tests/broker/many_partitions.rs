//! Brokers with so many partitions that their jobs share flushes of the file system.

use std::path::{Path, PathBuf};

use millrace_base::limits::{BLOCK_BYTES, SHARED_FLUSH_JOBS_MIN, UNINDEXED_SEGMENT_BYTES_MAX};
use millrace_engine::log::clean_shutdown::CLEAN_SHUTDOWN;
use millrace_engine::log::meta_properties::META_PROPERTIES;
use millrace_engine::shard::call::{
    Acks, Append, AppendItem, AppendOrigin, AwaitRecovery, Isolation, Read,
};
use millrace_formats::record::builder::{BatchOptions, single_record};
use millrace_formats::types::TopicPartition;
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};

use crate::broker::harness::{
    LOG_DIR, SimClient, create_topic_with, partition, read_call, read_partition, run_broker,
    settings, start_observed, stop,
};

const PARTITIONS: i32 = SHARED_FLUSH_JOBS_MIN.usual as i32 + 4;
const TOPIC: &str = "t";

fn partitions(client: &SimClient) -> impl Iterator<Item = TopicPartition> + use<> {
    let first = partition(client, TOPIC);
    (0..PARTITIONS).map(move |partition| TopicPartition { partition, ..first })
}

/// Every tenth partition is large enough to get indexes at a shutdown.
fn value(id: TopicPartition, round: i64) -> Vec<u8> {
    let bytes =
        if id.partition % 10 == 0 { UNINDEXED_SEGMENT_BYTES_MAX.get() as usize } else { 100 };
    vec![(i64::from(id.partition) + round) as u8; bytes]
}

/// Creates the topic unless it exists, and waits until its partitions are open.
async fn create_and_open(client: SimClient) {
    create_with(client, PARTITIONS).await;
}

async fn create_with(client: SimClient, partitions: i32) {
    create_topic_with(&client, TOPIC, partitions).await;
    for shard in 0..client.shards() {
        assert!(client.call(shard, AwaitRecovery).await.is_complete);
    }
}

/// Checks the records of earlier rounds, and appends one to every partition.
async fn run_round(client: SimClient, round: i64) {
    create_and_open(client.clone()).await;
    let mut items = Vec::new();
    for id in partitions(&client) {
        for offset in 0..round {
            let records = read_partition(&client, id, offset).await.unwrap().records.concat();
            // The number of headers follows the value.
            assert!(records.ends_with(&[value(id, offset), vec![0]].concat()), "{id:?}@{offset}");
        }
        let (now_ms, value) = (client.env().wall_ms(), value(id, round));
        let records = single_record(BatchOptions::default(), now_ms, None, Some(&value)).unwrap();
        items.push(AppendItem { partition: id, records });
    }
    append_all(&client, items, round).await;
}

async fn append_all(client: &SimClient, items: Vec<AppendItem>, offset: i64) {
    let origin = AppendOrigin::Client { zstd_allowed: true };
    let reply = client
        .call(0, Append { items: items.into(), acks: Acks::All, timeout_ms: 30_000, origin })
        .await;
    for result in reply.results {
        assert_eq!(result.map(|appended| appended.base_offset), Ok(offset));
    }
}

fn start_round(sim: &Sim, round: i64) {
    run_broker(sim, settings(1), move |client| run_round(client, round));
}

fn exists(sim: &Sim, name: &str) -> bool {
    let (env, path) = (sim.env(0), Path::new(LOG_DIR).join(name));
    sim.run(async move { env.read_file(&path, usize::MAX).await.is_ok() }).unwrap()
}

fn count_flushes(kinds: &[OpKind]) -> usize {
    kinds.iter().filter(|kind| matches!(kind, OpKind::Sync | OpKind::SyncDir)).count()
}

#[test]
fn partitions_share_flushes_also_if_each_shard_has_few() {
    for shards in [7, 31] {
        let [few, many] = [shards.into(), 1_000].map(|partitions| {
            let sim = Sim::new(1);
            let ((), signals, ended) =
                run_broker(&sim, settings(shards), move |client| create_with(client, partitions));
            stop(&sim, &signals, &ended, shards);
            count_flushes(&sim.op_kinds())
        });
        assert!(many < few + 500, "{many} flushes against {few} with {shards} shards");
    }
}

#[test]
fn creation_shutdown_start_and_recovery_need_less_than_one_flush_per_partition() {
    let sim = Sim::new(1);
    let mut counted = 0;
    let mut check = |step: &str| {
        let kinds = sim.op_kinds();
        let flushes = count_flushes(&kinds[counted..]);
        assert!(flushes < PARTITIONS as usize / 2, "{step}: {flushes} flushes");
        counted = kinds.len();
    };
    start_round(&sim, 0);
    check("creation");
    sim.kill();
    let ((), signals, ended) = run_broker(&sim, settings(1), |client| run_round(client, 1));
    check("recovery");
    stop(&sim, &signals, &ended, 1);
    check("shutdown");
    sim.power_cut();
    assert!(exists(&sim, CLEAN_SHUTDOWN));
    let has_index = |index: i32| exists(&sim, &format!("{TOPIC}-{index}/{:020}.index", 0));
    assert_eq!((has_index(0), has_index(1)), (true, false));
    start_round(&sim, 2);
    check("start");
}

#[test]
fn a_fetch_of_many_small_logs_starts_only_the_reads_that_its_memory_covers() {
    let sim = Sim::new(4);
    let ((), signals, ended) = run_broker(&sim, settings(1), |client| run_round(client, 0));
    stop(&sim, &signals, &ended, 1);
    run_broker(&sim, settings(1), |client: SimClient| async move {
        create_and_open(client.clone()).await;
        let call = |id| read_call(id, 0, 1_000, Isolation::Uncommitted);
        let small = partitions(&client).filter(|id| id.partition % 10 > 0);
        let items = small.map(|id| call(id).items[0].clone()).collect();
        let all = Read { items, bytes_max: 100 * BLOCK_BYTES, ..call(partition(&client, TOPIC)) };
        let parts = client.call(0, all).await;
        assert_eq!(parts.iter().filter(|it| it.as_ref().unwrap().is_from_disk).count(), 100);
    });
}

#[test]
fn a_clean_start_reads_a_small_segment_once() {
    let [few, many] = [1, 1 + PARTITIONS].map(|count| {
        let sim = Sim::new(4);
        let fill = move |client: SimClient| async move {
            create_with(client.clone(), count).await;
            let (first, now_ms) = (partition(&client, TOPIC), client.env().wall_ms());
            for partition in 0..count {
                let records = single_record(BatchOptions::default(), now_ms, None, None).unwrap();
                let item = AppendItem { partition: TopicPartition { partition, ..first }, records };
                append_all(&client, vec![item], 0).await;
            }
        };
        let ((), signals, ended) = run_broker(&sim, settings(1), fill);
        stop(&sim, &signals, &ended, 1);
        let earlier = sim.op_kinds().len();
        run_broker(&sim, settings(1), move |client| create_with(client, count));
        sim.op_kinds()[earlier..].iter().filter(|kind| **kind == OpKind::Read).count()
    });
    // The other reads are of `partition.metadata` and of the leader epochs.
    let each = (many - few) as f64 / f64::from(PARTITIONS);
    assert!((each - 3.0).abs() < 0.1, "{each} reads for each partition");
}

/// The files of all partitions, with their contents.
fn partition_files(sim: &Sim) -> Vec<(PathBuf, Vec<u8>)> {
    let env = sim.env(0);
    let read = async move {
        let mut files = Vec::new();
        for index in 0..PARTITIONS {
            let dir = Path::new(LOG_DIR).join(format!("{TOPIC}-{index}"));
            for entry in env.list_dir(&dir).await.unwrap() {
                let content = env.read_file(&entry.path, usize::MAX).await.unwrap();
                files.push((entry.path, content));
            }
        }
        files
    };
    sim.run(read).unwrap()
}

/// Copies the machine whenever this many more operations have started.
fn fork_regularly<'s>(sim: &'s Sim, forks: &'s mut Vec<Sim>, ops: u64) -> impl FnMut() + 's {
    let mut next = sim.disk_ops() + ops;
    move || {
        if sim.disk_ops() >= next {
            next += ops;
            forks.push(sim.fork(next));
        }
    }
}

#[test]
fn a_power_failure_during_creation_recovery_or_shutdown_loses_nothing() {
    const OPS_BETWEEN_FAILURES: u64 = 2 * PARTITIONS as u64;
    let sim = Sim::new(2);
    let check = |forks: Vec<Sim>, round| {
        assert!(forks.len() >= 2, "{} power failures", forks.len());
        for fork in forks {
            fork.power_cut();
            start_round(&fork, round);
        }
    };
    for round in 0..2 {
        let mut forks = Vec::new();
        let observe = (10, fork_regularly(&sim, &mut forks, OPS_BETWEEN_FAILURES));
        start_observed(&sim, settings(1), None, create_and_open, observe).unwrap();
        // Whatever the broker has reported as open is durable.
        forks.push(sim.fork(1));
        check(forks, round);
        sim.kill();
        start_round(&sim, round);
        sim.kill();
    }
    let ((), signals, ended) = run_broker(&sim, settings(1), |client| run_round(client, 2));
    let mut forks = Vec::new();
    let mut observe = fork_regularly(&sim, &mut forks, OPS_BETWEEN_FAILURES);
    signals.shutdown.start();
    while ended.get() == 0 {
        sim.run_steps(10);
        observe();
    }
    drop(observe);
    let complete = partition_files(&sim.fork(0));
    for seed in 1..=6 {
        let fork = sim.fork(seed);
        fork.power_cut();
        assert!(partition_files(&fork) == complete, "all is durable before the marker is written");
    }
    check(forks, 3);
}

#[test]
fn a_failed_shared_flush_makes_the_shutdown_unclean_if_a_job_depends_on_it() {
    // The first flush only takes earlier errors.
    for (failures, is_clean) in [(1, true), (2, false)] {
        let sim = Sim::new(3);
        let ((), signals, ended) = run_broker(&sim, settings(1), |client| run_round(client, 0));
        sim.run_until(sim.now().plus_ms(2_000));
        for _ in 0..failures {
            sim.add_fault(FaultRule::Next(OpKind::Sync, META_PROPERTIES.into(), Fault::NoSpace));
        }
        stop(&sim, &signals, &ended, 1);
        assert_eq!(sim.triggered_faults().len(), failures);
        assert_eq!(exists(&sim, CLEAN_SHUTDOWN), is_clean);
        sim.power_cut();
        start_round(&sim, 1);
    }
}
