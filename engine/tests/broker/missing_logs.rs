//! Directories and segments that disappear while the broker is stopped.

use std::path::Path;

use bytes::Bytes;
use millrace_engine::boot::EngineSettings;
use millrace_engine::log::missing_partitions::{MISSING_PARTITIONS, parse_missing_partitions};
use millrace_engine::partition::AppendError;
use millrace_engine::shard::call::ReadError;
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};

use crate::broker::disk::{create_file, path};
use crate::broker::harness::{
    LOG_DIR, SimClient, append, create_topic, delete_topic, read, read_all, run_broker, settings,
    sleep, startup_error, stop,
};

const RECORDS: i64 = 3;

fn broker_settings(fsync: bool) -> EngineSettings {
    EngineSettings { fsync, ..settings(1) }
}

/// Runs a broker until `work` is done, and stops or kills it.
fn run<F: Future<Output = ()> + 'static>(
    sim: &Sim,
    (fsync, is_clean): (bool, bool),
    work: impl FnOnce(SimClient) -> F + 'static,
) {
    let ((), signals, ended) = run_broker(sim, broker_settings(fsync), work);
    if is_clean {
        stop(sim, &signals, &ended, 1);
    }
    sim.kill();
}

/// Writes records, and waits until they are in their segment.
async fn populate(client: SimClient) {
    // Until the first WAL file exists, appends bypass it, and after a crash nothing shows where they ended.
    sleep(&client, 1_000).await;
    for topic in ["orders", "others"] {
        create_topic(&client, topic).await;
        for offset in 0..RECORDS {
            assert_eq!(append(&client, topic, 10).await, Ok(offset));
        }
    }
    sleep(&client, 15_000).await;
}

/// Moves the files of a directory whose names end like this out of the log directory, or with `None` the directory itself. Returns what
/// puts them back.
fn take_away(sim: &Sim, dir: &str, suffix: Option<&'static str>) -> impl FnOnce(&Sim) + use<> {
    let (env, dir) = (sim.env(0), path(dir));
    let elsewhere = |path: &Path| Path::new("/").join(path.file_name().unwrap());
    let take = async move {
        let files = env.list_dir(&dir).await.unwrap().into_iter();
        let taken: Vec<_> = match suffix {
            Some(suffix) => {
                files.filter(|it| it.name.ends_with(suffix)).map(|it| it.path).collect()
            }
            None => vec![dir],
        };
        for path in &taken {
            env.rename(path, &elsewhere(path)).await.unwrap();
        }
        taken
    };
    let taken = sim.run(take).unwrap();
    assert!(!taken.is_empty());
    move |sim: &Sim| {
        let env = sim.env(0);
        let put_back = async move {
            for path in taken {
                env.rename(&elsewhere(&path), &path).await.unwrap();
            }
        };
        sim.run(put_back).unwrap();
    }
}

/// The names and end offsets in the file of missing partitions.
async fn recorded(client: &SimClient) -> Vec<(String, i64)> {
    let text = client.env().read_file(&path(MISSING_PARTITIONS), 1 << 20).await.unwrap_or_default();
    let missing = parse_missing_partitions(&String::from_utf8(text).unwrap()).unwrap();
    missing.iter().map(|missing| (missing.directory_name(), missing.end_offset)).collect()
}

async fn assert_offline(client: SimClient) {
    assert_eq!(append(&client, "orders", 10).await, Err(AppendError::Storage));
    assert_eq!(read(&client, "orders", 0).await, Err(ReadError::Storage));
    assert_eq!(client.signals().readiness.unserved_partitions(), 1);
    assert_eq!(recorded(&client).await, [("orders-0".to_owned(), RECORDS)]);
    append(&client, "others", 10).await.unwrap();
    // The checkpoint files are replaced meanwhile.
    sleep(&client, 70_000).await;
}

#[test]
fn a_missing_log_stays_offline_through_restarts_until_it_is_back() {
    for (mode, suffix) in [
        ((true, true), None),
        ((true, false), Some("")),
        ((true, true), Some(".log")),
        ((false, false), None),
    ] {
        let sim = Sim::new(1);
        run(&sim, mode, populate);
        let put_back = take_away(&sim, "orders-0", suffix);
        run(&sim, (mode.0, true), assert_offline);
        run(&sim, (mode.0, false), assert_offline);
        put_back(&sim);
        run(&sim, mode, async |client: SimClient| {
            read_all(&client, "orders", RECORDS).await;
            assert_eq!(append(&client, "orders", 10).await, Ok(RECORDS));
            assert_eq!(recorded(&client).await, []);
        });
    }
}

#[test]
fn a_new_log_is_missed_although_its_records_bypassed_the_wal() {
    let sim = Sim::new(2);
    run(&sim, (true, false), async |client: SimClient| {
        create_topic(&client, "orders").await;
        assert_eq!(append(&client, "orders", 400_000).await, Ok(0));
        sleep(&client, 100).await;
    });
    drop(take_away(&sim, "orders-0", None));
    run(&sim, (true, false), async |client: SimClient| {
        assert_eq!(append(&client, "orders", 10).await, Err(AppendError::Storage));
        // Deleting the topic accepts the loss.
        delete_topic(&client, "orders").await;
        create_topic(&client, "orders").await;
        assert_eq!(append(&client, "orders", 10).await, Ok(0));
        assert_eq!(client.signals().readiness.unserved_partitions(), 0);
    });
}

#[test]
fn kafkas_checkpoint_file_shows_that_a_log_is_missing() {
    let sim = Sim::new(3);
    run(&sim, (true, true), populate);
    let env = sim.env(0);
    let as_kafka_leaves_it = async move {
        let files = env.list_dir(Path::new(LOG_DIR)).await.unwrap();
        for file in files.iter().filter(|file| file.name.starts_with("millrace-")) {
            env.remove_file(&file.path).await.unwrap();
        }
        let text = Bytes::from("0\n2\norders 0 3\nothers 0 3\n");
        env.write_file_atomically(&path("recovery-point-offset-checkpoint"), text).await.unwrap();
    };
    sim.run(as_kafka_leaves_it).unwrap();
    drop(take_away(&sim, "orders-0", None));
    run(&sim, (true, false), assert_offline);
    run(&sim, (true, false), assert_offline);
}

#[test]
fn offsets_of_a_missing_last_segment_are_neither_reused_nor_denied() {
    for fsync in [true, false] {
        let sim = Sim::new(4);
        run(&sim, (fsync, true), async |client: SimClient| {
            create_topic(&client, "orders").await;
            for offset in 0..5 {
                assert_eq!(append(&client, "orders", 1_000_000).await, Ok(offset));
            }
        });
        drop(take_away(&sim, "orders-0", Some("04.log")));
        for _ in 0..2 {
            run(&sim, (fsync, true), async |client: SimClient| {
                assert_eq!(append(&client, "orders", 10).await, Err(AppendError::Storage));
                read_all(&client, "orders", 4).await;
                assert_eq!(read(&client, "orders", 5).await, Err(ReadError::Corrupt));
                assert_eq!(client.signals().readiness.unserved_partitions(), 1);
            });
        }
    }
}

#[test]
fn a_partition_whose_directory_was_never_created_starts_empty() {
    let sim = Sim::new(5);
    let stall = Fault::Stall(u64::MAX);
    sim.add_fault(FaultRule::Next(OpKind::CreateDir, "orders-0".to_owned(), stall));
    run_broker(&sim, broker_settings(true), async |client: SimClient| {
        create_topic(&client, "orders").await;
        sleep(&client, 70_000).await;
    });
    sim.power_cut();
    assert_eq!(sim.triggered_faults().len(), 1);
    run(&sim, (true, false), async |client: SimClient| {
        assert_eq!(append(&client, "orders", 10).await, Ok(0));
    });
}

#[test]
fn a_single_node_does_not_start_without_its_metadata_log() {
    for (is_clean, suffix) in [(true, None), (false, Some("")), (true, Some(".log"))] {
        let sim = Sim::new(6);
        run(&sim, (true, is_clean), populate);
        let put_back = take_away(&sim, "__cluster_metadata-0", suffix);
        for _ in 0..2 {
            let error = startup_error(&sim, broker_settings(true));
            assert!(error.contains("__cluster_metadata-0") && error.contains("restore"), "{error}");
            sim.kill();
        }
        put_back(&sim);
        run(&sim, (true, false), async |client: SimClient| {
            read_all(&client, "orders", RECORDS).await;
        });
    }
}

#[test]
fn an_unrelated_folder_with_the_name_of_a_partition_does_not_prevent_the_first_start() {
    let sim = Sim::new(7);
    create_file(&sim, path("backup-2024/app.log"), "x");
    run(&sim, (true, true), async |client: SimClient| {
        create_topic(&client, "orders").await;
        assert_eq!(append(&client, "orders", 10).await, Ok(0));
    });
}
