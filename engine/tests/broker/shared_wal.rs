//! The write-ahead log that the shards of a log directory share: `millrace.wal.sharing`.

use std::rc::Rc;

use millrace_base::limits::WAL_FILE_BYTES;
use millrace_engine::boot::EngineSettings;
use millrace_engine::partition::AppendError;
use millrace_engine::shard::call::{GetStats, TruncateLog, TruncationError};
use millrace_engine::shard::stats::ShardStats;
use millrace_engine::storage::write::wal_file::{list_wal_files, read_wal_file, wal_file_name};
use millrace_engine::wal::replay::parse_file;
use millrace_formats::types::ShardId;
use millrace_io::join_all::join_all;
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};

use crate::broker::disk::{path, write_file};
use crate::broker::harness::{
    LOG_DIR, SimClient, append, create_topic, partition, read, read_all, run_broker, settings,
    sleep, stop,
};

const SHARDS: ShardId = 3;
const SHARED_FILES: &str = "millrace-wal-0-";

/// Creates topics until each shard has one, and returns these in the order of the shards. Each has one record.
async fn topic_on_each_shard(client: &SimClient) -> Vec<String> {
    let mut topics = vec![String::new(); usize::from(SHARDS)];
    for name in (0..).map(|number| format!("t{number}")) {
        if topics.iter().all(|topic| !topic.is_empty()) {
            break;
        }
        create_topic(client, &name).await;
        let owner = client.owner(partition(client, &name));
        topics[usize::from(owner)] = name;
    }
    // Until the logs have files.
    sleep(client, 2_000).await;
    assert_eq!(append_to_each(client, &topics).await, [const { Ok(0) }; 3]);
    topics
}

async fn append_to_each(client: &SimClient, topics: &[String]) -> Vec<Result<i64, AppendError>> {
    join_all(topics.iter().map(|topic| append(client, topic, 100))).await
}

async fn stats(client: &SimClient, shard: ShardId) -> ShardStats {
    *client.call(shard, GetStats).await
}

/// Cuts the power, and expects this many records in each topic from a broker with another number of shards.
fn expect_after_crash(sim: &Sim, topics: Vec<String>, records: [i64; 3]) {
    sim.power_cut();
    sim.clear_faults();
    run_broker(sim, settings(2), move |client| async move {
        for (topic, records) in topics.iter().zip(records) {
            read_all(&client, topic, records).await;
        }
    });
}

/// The redo records of a topic in the order of recovery: the sequence of their file, and their position in the segment.
async fn logged_positions(client: &SimClient, topic: &str) -> Vec<(u64, u64)> {
    let (env, mut found) = (client.env(), Vec::new());
    for (.., path) in list_wal_files(env, LOG_DIR.as_ref()).await.unwrap() {
        let Ok(file) = parse_file(&read_wal_file(env, &path).await.unwrap()) else { continue };
        let own = file.redo.iter().filter(|(id, _)| *id == partition(client, topic));
        found.extend(own.map(|(_, record)| (file.file_sequence, record.position)));
    }
    found.sort_by_key(|(sequence, _)| *sequence);
    found
}

#[test]
fn only_the_first_shard_writes_a_log_unless_sharing_is_off() {
    for (shares_wal, guests_write) in [(None, false), (Some(true), false), (Some(false), true)] {
        let sim = Sim::new(1);
        let settings = EngineSettings { shares_wal, ..settings(SHARDS) };
        let (topics, ..) = run_broker(&sim, settings, move |client| async move {
            let topics = topic_on_each_shard(&client).await;
            for shard in 1..SHARDS {
                let stats = stats(&client, shard).await;
                assert_eq!((stats.commits > 0, stats.flushes), (guests_write, 0));
                assert_eq!(stats.uses_shared_wal, !guests_write);
            }
            topics
        });
        expect_after_crash(&sim, topics, [1; 3]);
    }
}

#[test]
fn appends_wait_for_a_stalled_entry_and_share_the_next_one() {
    let sim = Rc::new(Sim::new(2));
    let machine = Rc::clone(&sim);
    let (topics, ..) = run_broker(&sim, settings(SHARDS), |client| async move {
        let topics = topic_on_each_shard(&client).await;
        let (before, started) = (stats(&client, 0).await.commits, client.env().now());
        let stall = Fault::Stall(1_000_000_000);
        machine.add_fault(FaultRule::Next(OpKind::Write, SHARED_FILES.to_owned(), stall));
        let append_later = async |delay_ms: u64| {
            sleep(&client, delay_ms).await;
            append(&client, &topics[delay_ms as usize % 3], 100).await.unwrap();
            client.env().now().ms_since(started)
        };
        let waited = join_all([1, 20, 30, 40, 50, 60].map(append_later)).await;
        assert!(waited.iter().all(|ms| *ms >= 1_000), "{waited:?}");
        assert_eq!(stats(&client, 0).await.commits, before + 2);
        topics
    });
    expect_after_crash(&sim, topics, [3; 3]);
}

#[test]
fn large_appends_do_not_wait_for_the_shared_log() {
    let sim = Rc::new(Sim::new(3));
    let machine = Rc::clone(&sim);
    run_broker(&sim, settings(SHARDS), |client| async move {
        let topics = topic_on_each_shard(&client).await;
        machine.add_fault(FaultRule::Every(SHARED_FILES.to_owned(), Fault::Stall(u64::MAX)));
        let (stalled, topic) = (client.clone(), topics[1].clone());
        client.env().spawn(async move { panic!("{:?}", append(&stalled, &topic, 100).await) });
        sleep(&client, 100).await;
        assert_eq!(append(&client, &topics[2], 200_000).await, Ok(1));
    });
}

#[test]
fn failed_entry_is_acknowledged_by_no_shard() {
    for seed in 0..8 {
        let sim = Rc::new(Sim::new(seed));
        let machine = Rc::clone(&sim);
        let (topics, ..) = run_broker(&sim, settings(SHARDS), |client| async move {
            let topics = topic_on_each_shard(&client).await;
            machine.add_fault(FaultRule::Next(OpKind::Write, SHARED_FILES.to_owned(), Fault::Io));
            for _ in 0..2 {
                assert_eq!(
                    append_to_each(&client, &topics).await,
                    [const { Err(AppendError::Storage) }; 3]
                );
            }
            topics
        });
        expect_after_crash(&sim, topics, [1; 3]);
    }
}

#[test]
fn records_after_a_refused_part_are_not_logged_and_those_of_two_logs_stay_in_order() {
    let sim = Rc::new(Sim::new(4));
    let machine = Rc::clone(&sim);
    let settings = EngineSettings { wal_bytes: 8 * WAL_FILE_BYTES.get(), ..settings(SHARDS) };
    let (topics, ..) = run_broker(&sim, settings, |client| async move {
        let topics = topic_on_each_shard(&client).await;
        let guest = &topics[1];
        machine.add_fault(FaultRule::Next(OpKind::Write, SHARED_FILES.to_owned(), Fault::NoSpace));
        let both = join_all([1, 2].map(|_| append(&client, guest, 100))).await;
        assert_eq!(both, [Ok(1), Ok(2)]);
        let mut in_own_log = Vec::new();
        for offset in 3..9 {
            let before = stats(&client, 1).await.commits;
            assert_eq!(append(&client, guest, 100).await, Ok(offset));
            in_own_log.push(stats(&client, 1).await.commits > before);
            sleep(&client, 400).await;
        }
        assert_eq!(in_own_log, [true, true, true, false, false, false]);
        // The first record was flushed together with the refused ones, so the host has reused its file.
        assert!(stats(&client, 1).await.flushes > 0);
        let batch_bytes = read(&client, guest, 0).await.unwrap().len() as u64;
        let logged = logged_positions(&client, guest).await;
        let offsets: Vec<_> = logged.iter().map(|(_, position)| position / batch_bytes).collect();
        assert_eq!(offsets, [3, 4, 5, 6, 7, 8], "{logged:?}");
        topics
    });
    expect_after_crash(&sim, topics, [1, 9, 1]);
}

#[test]
fn quiet_shard_flushes_its_records_before_their_file_is_reused() {
    const BYTES: usize = 30_000;
    const RECORDS: i64 = 5 * WAL_FILE_BYTES.usual as i64 / BYTES as i64;
    let sim = Sim::new(5);
    let settings = EngineSettings { shares_wal: Some(true), ..settings(SHARDS) };
    let settings = EngineSettings { commit_strategy: Some(Default::default()), ..settings };
    let (topics, ..) = run_broker(&sim, settings, |client| async move {
        let topics = topic_on_each_shard(&client).await;
        let (before, started) = (stats(&client, 0).await.commits, client.env().now());
        for _ in 1..RECORDS {
            append(&client, &topics[0], BYTES).await.unwrap();
        }
        assert!(client.env().now().ms_since(started) < 5_000, "it would be flushed as idle");
        assert_eq!(stats(&client, 2).await.flushes, 1);
        assert!(stats(&client, 0).await.commits - before > RECORDS as u64 / 2);
        topics
    });
    expect_after_crash(&sim, topics, [RECORDS, 1, 1]);
}

#[test]
fn shutdown_voids_the_shared_log_after_the_slowest_shard_has_flushed() {
    let sim = Rc::new(Sim::new(6));
    let (topics, signals, ended) =
        run_broker(
            &sim,
            settings(SHARDS),
            |client| async move { topic_on_each_shard(&client).await },
        );
    let stall = Fault::Stall(3_000_000_000);
    sim.add_fault(FaultRule::Next(OpKind::Write, format!("/{}-0/", topics[2]), stall));
    stop(&sim, &signals, &ended, SHARDS);
    assert_eq!(sim.triggered_faults().len(), 1);
    let env = sim.env(0);
    let count_records = async move {
        let mut records = 0;
        for (.., path) in list_wal_files(&env, LOG_DIR.as_ref()).await.unwrap() {
            let file = parse_file(&read_wal_file(&env, &path).await.unwrap());
            records += file.map_or(0, |file| file.redo.len());
        }
        records
    };
    assert_eq!(sim.run(count_records).unwrap(), 0);
    expect_after_crash(&sim, topics, [1; 3]);
}

#[test]
fn partition_that_cannot_be_opened_again_keeps_its_records_and_stops_no_other() {
    const BYTES: usize = 60_000;
    const RECORDS: i64 = 2 * WAL_FILE_BYTES.usual as i64 / BYTES as i64;
    let sim = Rc::new(Sim::new(7));
    let machine = Rc::clone(&sim);
    let settings = EngineSettings { shares_wal: Some(true), ..settings(SHARDS) };
    let settings = EngineSettings { commit_strategy: Some(Default::default()), ..settings };
    let (topics, signals, ended) = run_broker(&sim, settings, |client| async move {
        let topics = topic_on_each_shard(&client).await;
        assert_eq!(append(&client, &topics[1], 100).await, Ok(1));
        machine.add_fault(FaultRule::Every(format!("/{}-0", topics[1]), Fault::Io));
        let truncate = TruncateLog { partition: partition(&client, &topics[1]), end_offset: 1 };
        assert_eq!(client.call(1, truncate).await, Err(TruncationError::Storage));
        for offset in 1..RECORDS {
            let appends = [0, 2].map(|shard| append(&client, &topics[shard], BYTES));
            assert_eq!(join_all(appends).await, [Ok(offset), Ok(offset)]);
        }
        let before = stats(&client, 0).await.commits;
        assert_eq!(append(&client, &topics[0], BYTES).await, Ok(RECORDS));
        assert_eq!(stats(&client, 0).await.commits, before, "the shared log is not full");
        topics
    });
    stop(&sim, &signals, &ended, SHARDS);
    expect_after_crash(&sim, topics, [RECORDS + 1, 2, RECORDS]);
}

#[test]
fn guests_give_up_the_files_that_their_host_may_have() {
    const FILES: u32 = 4;
    let sim = Sim::new(8);
    let settings =
        || EngineSettings { wal_bytes: u64::from(FILES) * WAL_FILE_BYTES.get(), ..settings(2) };
    let count_files = |client: SimClient| async move {
        sleep(&client, 2_000).await;
        let files = list_wal_files(client.env(), LOG_DIR.as_ref()).await.unwrap();
        files.iter().filter(|(shard, ..)| *shard == 1).count()
    };
    let (_, signals, ended) = run_broker(&sim, settings(), count_files);
    stop(&sim, &signals, &ended, 2);
    sim.kill();
    // As if the shard had filled a log of its own.
    for file in 0..FILES {
        let zeros = vec![0_u8; WAL_FILE_BYTES.get() as usize];
        write_file(&sim, path(&wal_file_name(1, file)), zeros);
    }
    for (shares_wal, expected) in [(Some(false), 4), (None, 2)] {
        let (files, signals, ended) =
            run_broker(&sim, EngineSettings { shares_wal, ..settings() }, count_files);
        assert_eq!(files, expected);
        stop(&sim, &signals, &ended, 2);
        sim.kill();
    }
}
