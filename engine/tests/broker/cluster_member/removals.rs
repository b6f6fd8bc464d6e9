//! A replica that leaves the metadata is deleted only if the broker has replayed the record that says so.

use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_io::sim::{Fault, FaultRule, OpKind};
use millrace_metadata::image::Provenance;
use millrace_metadata::loader::{LoadedMetadata, MetadataLoader};
use millrace_metadata::snapshot;

use super::*;
use crate::broker::harness::{append_value, crash, quarantined_segments};

const NEW_TOPIC: Uuid = Uuid(701);
const RECORDS: usize = 20;
const VALUE: &[u8] = b"precious";

/// A running broker that leads `t-0` alone. The records are only in its write-ahead log and its memory.
fn broker_with_records(seed: u64) -> (Sim, Controllers) {
    let (sim, controllers, _) = broker_with_records_and_client(seed);
    (sim, controllers)
}

fn broker_with_records_and_client(seed: u64) -> (Sim, Controllers, SimClient) {
    let (sim, controllers) = (Sim::new(seed), Controllers::new(WITH_DIRECTORIES, Uuid(400)));
    controllers.append(record::RemoveTopic { topic_id: TOPIC });
    let quorum = controllers.clone();
    let started = Rc::new(Cell::new(None));
    let slot = Rc::clone(&started);
    let populate = async move |client: SimClient| {
        slot.set(Some(client.clone()));
        create_topic(&quorum, NEW_TOPIC, client.online_log_dirs()[0]);
        // The write-ahead log needs a moment to get a file.
        sleep(&client, 2_000).await;
        for _ in 0..RECORDS {
            append_value(&client, "t", VALUE).await.unwrap();
        }
    };
    controllers.run(&sim, settings(2), |_| true, populate).unwrap();
    (sim, controllers, started.take().unwrap())
}

fn create_topic(controllers: &Controllers, topic_id: Uuid, log_dir: Uuid) {
    controllers.append(record::Topic { name: "t".into(), topic_id });
    controllers.append(record::Partition {
        partition_id: 0,
        topic_id,
        replicas: vec![1],
        isr: vec![1],
        leader: 1,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: vec![log_dir],
        ..Default::default()
    });
}

fn delete(controllers: &Controllers) {
    controllers.append(record::RemoveTopic { topic_id: NEW_TOPIC });
}

fn delete_and_create(controllers: &Controllers) {
    let log_dir = load(controllers).image.cluster.broker(1).unwrap().log_dirs[0];
    delete(controllers);
    create_topic(controllers, Uuid(702), log_dir);
}

fn move_away(controllers: &Controllers) {
    controllers.append(record::PartitionChange {
        partition_id: 0,
        topic_id: NEW_TOPIC,
        replicas: Some(vec![2]),
        isr: Some(vec![2]),
        directories: Some(vec![Uuid(900)]),
        leader: 2,
        ..Default::default()
    });
}

const CHANGES: [fn(&Controllers); 3] = [delete, delete_and_create, move_away];

fn load(controllers: &Controllers) -> LoadedMetadata {
    let mut loader = MetadataLoader::new();
    loader.feed(&controllers.log.borrow().concat()).unwrap();
    loader.finish()
}

/// Replaces the log by a snapshot, as a recovery of the quorum does.
fn replace_log(controllers: &Controllers) {
    let image = load(controllers).image;
    let bytes = snapshot::write(&image, &[], 1_000).unwrap();
    controllers.snapshot.replace(Some((SnapshotId::from_image(&image), bytes)));
}

fn quarantined_records(sim: &Sim) -> usize {
    let segments = quarantined_segments(sim, LOG_DIR);
    segments.windows(VALUE.len()).filter(|bytes| *bytes == VALUE).count()
}

#[test]
fn running_broker_deletes_a_replica_after_the_record_of_its_removal() {
    for change in CHANGES {
        let (sim, controllers) = broker_with_records(1);
        change(&controllers);
        run_for_a_second(&sim);
        let names = list(&sim, LOG_DIR);
        let count = |suffix| names.iter().filter(|name| name.ends_with(suffix)).count();
        assert_eq!((count("-delete"), count("-stray")), (1, 0), "{names:?}");
    }
}

#[test]
fn running_broker_quarantines_a_replica_that_a_snapshot_lacks() {
    for change in CHANGES {
        let (sim, controllers) = broker_with_records(2);
        change(&controllers);
        replace_log(&controllers);
        run_for_a_second(&sim);
        sim.power_cut();
        assert_eq!(quarantined_records(&sim), RECORDS);
    }
}

#[test]
fn removing_a_quarantine_that_waits_for_space_does_not_fail_the_disk() {
    let (sim, controllers, client) = broker_with_records_and_client(4);
    for _ in 0..10 {
        sim.add_fault(FaultRule::Next(OpKind::SyncDir, "-stray".to_owned(), Fault::NoSpace));
    }
    delete(&controllers);
    replace_log(&controllers);
    run_for_a_second(&sim);
    assert!(!sim.triggered_faults().is_empty());
    let name = list(&sim, LOG_DIR).into_iter().find(|name| name.ends_with("-stray")).unwrap();
    remove_dir(&sim, Path::new(LOG_DIR).join(name));
    sim.clear_faults();
    sim.run_until(sim.now().plus_ms(3_000));
    assert!(!client.signals().disks.has_failed(0));
}

#[test]
fn replica_in_two_log_directories_is_quarantined_only_if_it_can_be_copied() {
    let (sim, controllers) =
        (Sim::new(1), Controllers::new(WITH_DIRECTORIES, DIRECTORY_UNASSIGNED));
    let log_dirs = vec![PathBuf::from(LOG_DIR), PathBuf::from(SECOND_LOG_DIR)];
    let both = || EngineSettings { log_dirs: log_dirs.clone(), ..settings(2) };
    controllers.start(&sim, both(), |_| true).unwrap();
    sim.kill();
    for log_dir in &log_dirs {
        let text = PartitionMetadata::new(TOPIC, 1).to_text();
        create_file(&sim, log_dir.join("t-0").join(PARTITION_METADATA), text);
    }
    assert!(controllers.start(&sim, both(), |_| true).is_err(), "the replica is in sync");
    sim.kill();
    controllers.elect(2, &[2]);
    controllers.start(&sim, both(), |_| true).unwrap();
    run_for_a_second(&sim);
    for log_dir in [LOG_DIR, SECOND_LOG_DIR] {
        assert!(list(&sim, log_dir).iter().any(|name| name.ends_with("-stray")), "{log_dir}");
    }
    assert!(has_replica(&sim));
}

#[test]
fn metadata_do_not_wait_for_a_disk_that_hangs_or_is_full() {
    let rename = |fault| FaultRule::Next(OpKind::Rename, "t-0".to_owned(), fault);
    // The new topics get different shards.
    for (is_full, topic_id) in (702..708).flat_map(|id| [(false, Uuid(id)), (true, Uuid(id))]) {
        let (sim, controllers, client) = broker_with_records_and_client(5);
        delete(&controllers);
        if is_full {
            (0..8).for_each(|_| sim.add_fault(rename(Fault::NoSpace)));
            replace_log(&controllers);
        } else {
            sim.add_fault(rename(Fault::Stall(8_000_000_000)));
        }
        run_for_a_second(&sim);
        create_topic(&controllers, topic_id, client.online_log_dirs()[0]);
        run_for_a_second(&sim);
        assert_eq!(client.image().topics.id_of("t"), Some(topic_id), "full: {is_full}");
        // The new partition has to wait for its name, or the old one would take its directory along.
        sim.run_until(sim.now().plus_ms(10_000));
        let signals = client.signals().clone();
        assert_eq!(
            sim.run(async move { append_value(&client, "t", b"new").await }).unwrap(),
            Ok(0)
        );
        let names = list(&sim, LOG_DIR);
        let count = |suffix| names.iter().filter(|name| name.ends_with(suffix)).count();
        assert_eq!((count("t-0"), count("-stray")), (1, is_full.into()), "{names:?}");
        assert_eq!(quarantined_records(&sim), usize::from(is_full) * RECORDS);
        assert!(!signals.disks.has_failed(0));
    }
}

#[test]
fn quarantine_has_all_records_after_a_crash_at_any_step() {
    for (seed, change) in (0..).zip(CHANGES) {
        for steps in (0..).step_by(3) {
            let (sim, controllers) = broker_with_records(seed * 1_000 + steps);
            change(&controllers);
            replace_log(&controllers);
            sim.run_steps(steps);
            crash(&sim, steps % 2 == 0);
            let was_complete = quarantined_records(&sim) == RECORDS;
            controllers.start(&sim, settings(2), |_| true).unwrap();
            run_for_a_second(&sim);
            sim.power_cut();
            assert_eq!(quarantined_records(&sim), RECORDS, "change {seed}, {steps} steps");
            if was_complete {
                break;
            }
            assert!(steps < 3_000, "the running broker never completes the quarantine");
        }
    }
}

#[test]
fn start_deletes_only_the_topics_whose_deletion_it_replays() {
    for (change, quarantined) in CHANGES.into_iter().zip([0, 0, RECORDS]) {
        let (sim, controllers) = broker_with_records(3);
        sim.kill();
        change(&controllers);
        controllers.start(&sim, settings(2), |_| true).unwrap();
        run_for_a_second(&sim);
        sim.kill();
        let strays = list(&sim, LOG_DIR).iter().filter(|name| name.ends_with("-stray")).count();
        assert_eq!((strays, quarantined_records(&sim)), (quarantined.min(1), quarantined));
    }
}

#[test]
fn recovered_metadata_are_saved_at_once() {
    let (sim, controllers) = broker_with_records(1);
    let mut image = (*load(&controllers).image).clone();
    image.provenance.offset += Provenance::RECOVERY_MARGIN;
    let id = SnapshotId::from_image(&image);
    controllers.snapshot.replace(Some((id, snapshot::write(&image, &[], 1_000).unwrap())));
    run_for_a_second(&sim);
    sim.power_cut();
    let path = Path::new(LOG_DIR).join("__cluster_metadata-0").join(id.file_name());
    assert!(sim.copy_tree(Path::new(LOG_DIR)).contains_key(&path));
}
