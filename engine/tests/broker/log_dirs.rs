//! Brokers with several log directories. Each directory has its own shards and fails independently.

use std::path::PathBuf;
use std::rc::Rc;

use millrace_engine::boot::EngineSettings;
use millrace_engine::log::partition_metadata::PartitionMetadata;
use millrace_engine::partition::AppendError;
use millrace_engine::shard::call::ReadError;
use millrace_formats::types::{ShardId, Uuid};
use millrace_io::sim::{Fault, FaultRule, Sim};

use crate::broker::disk::{create_file, read_text, rename_durably};
use crate::broker::harness::{
    LOG_DIR, SimClient, append, create_topic, delete_topic, partition, read, read_all, settings,
    shut_down, sleep, start_with_settings, startup_error,
};

const SECOND_LOG_DIR: &str = "/second/millrace";

/// Small appends go through the WAL, large ones directly to the segment.
const RECORD_SIZES: [usize; 6] = [100, 400_000, 20, 3_000, 70_000, 5];

fn settings_with_log_dirs(shards: ShardId, log_dirs: &[&str]) -> EngineSettings {
    let log_dirs = log_dirs.iter().map(PathBuf::from).collect();
    EngineSettings { log_dirs, ..settings(shards) }
}

fn settings_with_two_log_dirs(shards: ShardId) -> EngineSettings {
    settings_with_log_dirs(shards, &[LOG_DIR, SECOND_LOG_DIR])
}

fn run_broker<T: 'static, F>(
    sim: &Sim,
    settings: EngineSettings,
    work: impl FnOnce(SimClient) -> F + 'static,
) -> T
where
    F: Future<Output = T> + 'static,
{
    crate::broker::harness::run_broker(sim, settings, work).0
}

fn second_log_dir_fault(fault: Fault) -> FaultRule {
    FaultRule::Every("/second/".to_owned(), fault)
}

/// The index of the log directory with the topic's first partition.
fn log_dir_of(client: &SimClient, topic: &str) -> Option<usize> {
    let at = partition(client, topic);
    let image = client.image();
    client.log_dirs().index_for_partition(image.topics.partition(at).expect("it is there"))
}

async fn append_records(client: &SimClient, topic: &str) -> i64 {
    for bytes in RECORD_SIZES {
        append(client, topic, bytes).await.expect("it is acknowledged");
    }
    i64::try_from(RECORD_SIZES.len()).unwrap()
}

/// Creates a topic in each directory and appends records.
async fn populate(client: &SimClient) -> i64 {
    create_topic(client, "first").await;
    create_topic(client, "second").await;
    assert_eq!((log_dir_of(client, "first"), log_dir_of(client, "second")), (Some(0), Some(1)));
    append_records(client, "first").await;
    append_records(client, "second").await
}

fn start_and_populate(sim: &Sim) -> i64 {
    run_broker(sim, settings_with_two_log_dirs(2), async move |client: SimClient| {
        populate(&client).await
    })
}

fn start_and_read_second(sim: &Sim, count: i64) {
    run_broker(sim, settings_with_two_log_dirs(2), async move |client: SimClient| {
        read_all(&client, "second", count).await
    });
}

/// Whether a directory exists.
fn exists(sim: &Sim, path: &str) -> bool {
    let (env, path) = (sim.env(0), PathBuf::from(path));
    sim.run(async move { env.list_dir(&path).await.is_ok() }).unwrap()
}

#[test]
fn failed_log_dir_does_not_affect_the_other() {
    for (seed, before, after) in [(1, 2, 2), (2, 2, 5), (3, 4, 3), (4, 3, 2)] {
        let sim = Rc::new(Sim::new(seed));
        let world = Rc::clone(&sim);
        let (count, more) =
            run_broker(&sim, settings_with_two_log_dirs(before), async move |client: SimClient| {
                let count = populate(&client).await;
                world.add_fault(second_log_dir_fault(Fault::Io));
                for bytes in RECORD_SIZES {
                    let error = append(&client, "second", bytes).await;
                    assert!(matches!(error, Err(AppendError::Storage)), "{error:?}");
                }
                assert!(
                    client.signals().disks.has_failed(1) && !client.signals().disks.has_failed(0)
                );
                append_records(&client, "first").await;
                read_all(&client, "first", 2 * count).await;
                // The controller learns of the failure, and creates partitions in the other directory only.
                sleep(&client, 10).await;
                for name in ["third", "fourth"] {
                    create_topic(&client, name).await;
                    assert_eq!(log_dir_of(&client, name), Some(0));
                    append_records(&client, name).await;
                }
                delete_topic(&client, "third").await;
                create_topic(&client, "third").await;
                append_records(&client, "third").await;
                (count, 2 * count)
            });
        sim.power_cut();
        sim.clear_faults();
        run_broker(&sim, settings_with_two_log_dirs(after), async move |client: SimClient| {
            read_all(&client, "first", more).await;
            read_all(&client, "second", count).await;
            for topic in ["third", "fourth"] {
                read_all(&client, topic, count).await;
            }
            append_records(&client, "second").await;
            create_topic(&client, "fifth").await;
            assert_eq!(
                log_dir_of(&client, "fifth"),
                Some(1),
                "the directory receives new partitions again"
            );
        });
    }
}

#[test]
fn failure_of_the_metadata_log_dir_stops_all_appends() {
    let sim = Rc::new(Sim::new(10));
    let world = Rc::clone(&sim);
    let count = run_broker(&sim, settings_with_two_log_dirs(3), async move |client: SimClient| {
        let count = populate(&client).await;
        world.add_fault(FaultRule::Every("/data/".to_owned(), Fault::Io));
        for topic in ["first", "second"] {
            let error = append(&client, topic, 10).await;
            assert!(matches!(error, Err(AppendError::Storage)), "{topic}: {error:?}");
        }
        assert!(client.signals().disks.has_failed(0) && !client.signals().disks.has_failed(1));
        count
    });
    sim.power_cut();
    sim.clear_faults();
    run_broker(&sim, settings_with_two_log_dirs(3), async move |client: SimClient| {
        read_all(&client, "first", count).await;
        read_all(&client, "second", count).await;
    });
}

#[test]
fn log_dir_missing_at_start_keeps_its_partitions_for_later() {
    let sim = Sim::new(20);
    let count = start_and_populate(&sim);
    sim.kill();
    // Its partitions are offline if it is unreadable, known to have failed, or not configured.
    let absences: [fn() -> EngineSettings; 3] = [
        || settings_with_two_log_dirs(4),
        || EngineSettings { failed_log_dirs: vec![1], ..settings_with_two_log_dirs(2) },
        || settings_with_log_dirs(2, &[LOG_DIR]),
    ];
    for (round, absence) in absences.into_iter().enumerate() {
        if round == 0 {
            sim.add_fault(second_log_dir_fault(Fault::Io));
        }
        let (_, stop, ended) =
            start_with_settings(&sim, absence(), async move |client: SimClient| {
                assert_eq!(log_dir_of(&client, "second"), None);
                let error = append(&client, "second", 10).await;
                assert!(matches!(error, Err(AppendError::Storage)), "{error:?}");
                let error = read(&client, "second", 0).await;
                assert!(matches!(error, Err(ReadError::Storage)), "{error:?}");
                let name = format!("while-away-{round}");
                create_topic(&client, &name).await;
                assert_eq!(log_dir_of(&client, &name), Some(0));
                append_records(&client, &name).await;
                read_all(&client, "first", count).await;
            })
            .expect("it starts");
        shut_down(&sim, &stop, &ended, absence().shards);
        sim.kill();
        sim.clear_faults();
        assert!(
            !exists(&sim, &format!("{LOG_DIR}/second-0")),
            "the offline partition was created again"
        );
    }
    run_broker(&sim, settings_with_two_log_dirs(2), async move |client: SimClient| {
        read_all(&client, "second", count).await;
        append_records(&client, "second").await;
        read_all(&client, "second", 2 * count).await;
        read_all(&client, "while-away-0", count).await;
    });
}

#[test]
fn added_log_dir_receives_new_partitions() {
    let sim = Sim::new(30);
    let count =
        run_broker(&sim, settings_with_log_dirs(2, &[LOG_DIR]), async move |client: SimClient| {
            for name in ["old", "older"] {
                create_topic(&client, name).await;
                append_records(&client, name).await;
            }
            i64::try_from(RECORD_SIZES.len()).unwrap()
        });
    sim.power_cut();
    run_broker(&sim, settings_with_two_log_dirs(2), async move |client: SimClient| {
        for name in ["old", "older"] {
            assert_eq!(log_dir_of(&client, name), Some(0));
            read_all(&client, name, count).await;
        }
        for name in ["new", "newer"] {
            create_topic(&client, name).await;
            assert_eq!(log_dir_of(&client, name), Some(1));
            append_records(&client, name).await;
        }
    });
    assert!(
        exists(&sim, &format!("{SECOND_LOG_DIR}/new-0"))
            && !exists(&sim, &format!("{LOG_DIR}/new-0"))
    );
}

/// This works even after a crash, when the WAL of the old directory still has records of the partition.
#[test]
fn partition_can_be_moved_between_log_dirs_while_the_broker_is_down() {
    for (seed, topic, from, to, index) in
        [(40, "second", SECOND_LOG_DIR, LOG_DIR, 0), (41, "first", LOG_DIR, SECOND_LOG_DIR, 1)]
    {
        let sim = Sim::new(seed);
        let count = start_and_populate(&sim);
        sim.power_cut();
        rename_durably(&sim, format!("{from}/{topic}-0"), format!("{to}/{topic}-0"));
        for round in 1..3 {
            run_broker(&sim, settings_with_two_log_dirs(4), async move |client: SimClient| {
                assert_eq!(log_dir_of(&client, topic), Some(index));
                read_all(&client, topic, round * count).await;
                append_records(&client, topic).await;
            });
            sim.power_cut();
            assert!(
                !exists(&sim, &format!("{from}/{topic}-0")),
                "the partition exists in both directories"
            );
        }
    }
}

#[test]
fn recorded_log_dir_is_used_if_a_partition_is_in_two() {
    let sim = Sim::new(50);
    let count = start_and_populate(&sim);
    sim.kill();
    let metadata = format!("{LOG_DIR}/second-0/partition.metadata");
    let id = read_text(&sim, format!("{SECOND_LOG_DIR}/second-0/partition.metadata"));
    // The second directory belongs to a deleted topic of the same name.
    for text in [id, PartitionMetadata::new(Uuid(77 << 64), 0).to_text()] {
        create_file(&sim, metadata.clone(), text);
        run_broker(&sim, settings_with_two_log_dirs(2), async move |client: SimClient| {
            assert_eq!(log_dir_of(&client, "second"), Some(1));
            read_all(&client, "second", count).await;
        });
        assert!(!exists(&sim, &format!("{LOG_DIR}/second-0")), "the directory is quarantined");
        sim.kill();
    }
}

#[test]
fn broker_does_not_start_with_a_partition_in_two_unrecorded_log_dirs() {
    let sim = Sim::new(51);
    start_and_populate(&sim);
    sim.kill();
    let id = read_text(&sim, format!("{SECOND_LOG_DIR}/second-0/partition.metadata"));
    create_file(&sim, format!("{LOG_DIR}/second-0/partition.metadata"), id);
    create_file(&sim, "/third/new/readme", String::new());
    rename_durably(&sim, format!("{SECOND_LOG_DIR}/second-0"), "/third/new/second-0".to_owned());
    let log_dirs = [LOG_DIR, SECOND_LOG_DIR, "/third/new"];
    let error = startup_error(&sim, settings_with_log_dirs(3, &log_dirs));
    assert!(error.contains(&format!("{LOG_DIR}/second-0")), "{error}");
    assert!(error.contains("/third/new/second-0"), "{error}");
}

/// If a log directory fails while a partition is created, a partition directory without `partition.metadata`
/// remains.
#[test]
fn incompletely_created_partition_directory_is_ignored() {
    let sim = Sim::new(55);
    let count = start_and_populate(&sim);
    sim.kill();
    let (here, there) = (format!("{LOG_DIR}/second-0"), format!("{SECOND_LOG_DIR}/second-0"));
    let unfinished = || create_file(&sim, format!("{here}/leader-epoch-checkpoint"), "0\n0\n");
    unfinished();
    start_and_read_second(&sim, count);
    sim.kill();
    assert!(!exists(&sim, &here), "the directory is quarantined");
    // If both lack the metadata, the one in the partition's assigned log directory counts.
    unfinished();
    let metadata = format!("{there}/partition.metadata");
    rename_durably(&sim, metadata.clone(), format!("{metadata}.tmp"));
    start_and_read_second(&sim, count);
    sim.kill();
    assert!(!exists(&sim, &here), "the directory is quarantined");
    // It does not replace a partition in an unreadable log directory.
    unfinished();
    sim.add_fault(second_log_dir_fault(Fault::Io));
    run_broker(&sim, settings_with_two_log_dirs(2), async move |client: SimClient| {
        assert_eq!(log_dir_of(&client, "second"), None);
        let error = append(&client, "second", 10).await;
        assert!(matches!(error, Err(AppendError::Storage)), "{error:?}");
    });
    sim.kill();
    sim.clear_faults();
    start_and_read_second(&sim, count);
}

#[test]
fn configured_cluster_id_is_given_to_new_log_dirs_and_required_of_used_ones() {
    let sim = Sim::new(61);
    let with_id = |id: Option<&str>| EngineSettings {
        cluster_id: id.map(str::to_owned),
        ..settings_with_two_log_dirs(2)
    };
    for id in [Some("mine"), None, Some("mine")] {
        run_broker(&sim, with_id(id), async |_: SimClient| ());
        sim.kill();
        let error = startup_error(&sim, with_id(Some("other")));
        assert!(error.contains("belongs to the cluster mine, but CLUSTER_ID"), "{error}");
        sim.kill();
    }
}

#[test]
fn broker_does_not_start_with_log_dirs_of_different_brokers() {
    let sim = Sim::new(60);
    let count = start_and_populate(&sim);
    sim.kill();
    let error = startup_error(&sim, settings_with_log_dirs(2, &[SECOND_LOG_DIR, LOG_DIR]));
    assert!(error.contains("the metadata log is in /data/millrace"), "{error}");
    sim.kill();
    let error = startup_error(&sim, settings_with_log_dirs(2, &["/third/new", SECOND_LOG_DIR]));
    assert!(error.contains("has never been used"), "{error}");
    sim.kill();
    let error = startup_error(&sim, EngineSettings { node_id: 2, ..settings_with_two_log_dirs(2) });
    assert!(error.contains("node.id 1"), "{error}");
    sim.kill();
    let meta = read_text(&sim, format!("{SECOND_LOG_DIR}/meta.properties"));
    create_file(&sim, "/third/copy/meta.properties", meta.clone());
    let error =
        startup_error(&sim, settings_with_log_dirs(3, &[LOG_DIR, SECOND_LOG_DIR, "/third/copy"]));
    assert!(error.contains("the same directory.id"), "{error}");
    sim.kill();
    let other = meta.replace("cluster.id=", "cluster.id=x");
    create_file(&sim, "/third/copy/meta.properties", other);
    let error =
        startup_error(&sim, settings_with_log_dirs(3, &[LOG_DIR, SECOND_LOG_DIR, "/third/copy"]));
    assert!(error.contains("belongs to the cluster x"), "{error}");
    sim.kill();
    start_and_read_second(&sim, count);
}

#[test]
fn full_log_dir_rejects_only_appends_to_its_own_partitions() {
    let sim = Rc::new(Sim::new(70));
    let world = Rc::clone(&sim);
    run_broker(&sim, settings_with_two_log_dirs(2), async move |client: SimClient| {
        let count = populate(&client).await;
        world.add_fault(second_log_dir_fault(Fault::NoSpace));
        let mut more = 0;
        let error = loop {
            assert!(more < 100, "the log directory does not fill up");
            match append(&client, "second", 400_000).await {
                Ok(_) => more += 1,
                Err(error) => break error,
            }
        };
        assert!(matches!(error, AppendError::Storage), "{error:?}");
        append_records(&client, "first").await;
        assert!(!client.signals().disks.has_failed(1), "a full directory has not failed");
        world.clear_faults();
        let began = client.env().now();
        while append(&client, "second", 100).await.is_err() {
            assert!(client.env().now().ms_since(began) < 5_000, "appends do not resume");
            sleep(&client, 100).await;
        }
        read_all(&client, "first", 2 * count).await;
        read_all(&client, "second", count + more + 1).await;
    });
}
