//! What the write-ahead log and other files say of a log must not outlive the records that it describes.

use std::path::PathBuf;

use millrace_base::limits::WAL_FILE_BYTES;
use millrace_engine::boot::{EngineSettings, METADATA_DIR};
use millrace_engine::log::offset_checkpoint::RECOVERY_POINTS;
use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_engine::shard::call::{DeleteRecords, DeleteRecordsItem, ReadError};
use millrace_engine::shard::event::CheckpointFile;
use millrace_engine::storage::write::checkpoint_files::{format_checkpoint, offsets_file_name};
use millrace_formats::types::{LogId, TopicPartition};
use millrace_io::sim::Sim;

use crate::broker::disk::{path, read_file, write_file};
use crate::broker::hard_links::contents_now;
use crate::broker::harness::{
    LOG_DIR, SimClient, append, create_topic, partition, read, run_broker, settings, sleep,
    start_with_settings, stop,
};

const SEGMENT: &str = "t-0/00000000000000000000.log";
/// Too large for the write-ahead log.
const LARGE_BYTES: usize = 200_000;

/// Runs a broker until `work` is done, and kills it.
fn run<T: 'static, F: Future<Output = T> + 'static>(
    sim: &Sim,
    fsync: bool,
    work: impl FnOnce(SimClient) -> F + 'static,
) -> T {
    let (result, ..) = run_broker(sim, EngineSettings { fsync, ..settings(1) }, work);
    sim.kill();
    result
}

fn next_offset(sim: &Sim, fsync: bool) -> i64 {
    run(sim, fsync, async |client: SimClient| append(&client, "t", 10).await.unwrap())
}

fn rename(sim: &Sim, from: PathBuf, to: PathBuf) {
    let env = sim.env(0);
    sim.run(async move { env.rename(&from, &to).await }).unwrap().unwrap();
}

fn files_named(sim: &Sim, part: &str) -> Vec<PathBuf> {
    let env = sim.env(0);
    let entries = sim.run(async move { env.list_dir(LOG_DIR.as_ref()).await }).unwrap().unwrap();
    entries.into_iter().filter(|it| it.name.contains(part)).map(|it| it.path).collect()
}

fn remove_files(sim: &Sim, part: &str) {
    let files = files_named(sim, part);
    assert!(!files.is_empty(), "{part}");
    files.into_iter().for_each(|file| rename(sim, file, "/removed".into()));
}

/// Leaves only the first batch in the segment.
fn cut_segment(sim: &Sim) {
    let mut log = read_file(sim, path(SEGMENT));
    log.truncate(12 + u32::from_be_bytes(log[8..12].try_into().unwrap()) as usize);
    write_file(sim, path(SEGMENT), log);
}

async fn create_topics(client: &SimClient) {
    // Until the first WAL file exists, appends bypass it.
    sleep(client, 1_000).await;
    for topic in ["t", "other"] {
        create_topic(client, topic).await;
        append(client, topic, 10).await.unwrap();
    }
}

async fn delete_before(client: &SimClient, before_offset: i64) {
    let partition = partition(client, "t");
    let item = DeleteRecordsItem { partition, before_offset, timeout_ms: 1_000 };
    client.call(client.owner(partition), DeleteRecords(vec![item])).await;
    sleep(client, 100).await;
}

/// A broker without flushes deletes the records before `log_start`, and loses offset 1 in a power failure. Its write-ahead log has offset 2.
fn machine_with_hole(log_start: i64) -> Sim {
    let sim = Sim::new(1);
    run(&sim, false, async move |client: SimClient| {
        create_topics(&client).await;
        sleep(&client, 12_000).await;
        append(&client, "t", LARGE_BYTES).await.unwrap();
        append(&client, "t", 10).await.unwrap();
        delete_before(&client, log_start).await;
    });
    cut_segment(&sim);
    sim
}

#[test]
fn log_that_is_changed_after_a_clean_shutdown_gets_no_old_redo_records() {
    #[derive(Debug, Clone, Copy)]
    enum Before {
        /// An earlier release has stopped, and left its write-ahead log valid.
        Release,
        /// The same, and a copy shares the files.
        ReleaseWithLinks,
        /// Apache Kafka has run, and crashed.
        Kafka,
    }
    for before in [Before::Release, Before::ReleaseWithLinks, Before::Kafka] {
        let sim = Sim::new(2);
        let ((), signals, ended) = run_broker(&sim, settings(1), async |client: SimClient| {
            create_topics(&client).await;
            // The next run begins with the first file, and leaves the second one as it is.
            for _ in 0..=WAL_FILE_BYTES.get() / 15_000 {
                append(&client, "other", 15_000).await.unwrap();
            }
            assert_eq!(append(&client, "t", 10).await, Ok(1));
        });
        let wal = files_named(&sim, "millrace-wal-").into_iter();
        let wal: Vec<_> = wal.map(|file| (file.clone(), read_file(&sim, file))).collect();
        stop(&sim, &signals, &ended, 1);
        sim.kill();
        cut_segment(&sim);
        remove_files(&sim, "recovery-point");
        match before {
            Before::Kafka => remove_files(&sim, "cleanshutdown"),
            _ => wal.into_iter().for_each(|(file, bytes)| write_file(&sim, file, bytes)),
        }
        let copy = matches!(before, Before::ReleaseWithLinks).then(|| {
            sim.link_tree(LOG_DIR.as_ref(), "/copy".as_ref());
            contents_now(&sim, "/copy")
        });
        run(&sim, true, async |client: SimClient| sleep(&client, 100).await);
        assert_eq!(next_offset(&sim, true), 1, "{before:?}");
        assert!(copy.is_none_or(|copy| copy == contents_now(&sim, "/copy")));
    }
}

#[test]
fn stale_wal_of_an_early_release_is_tolerated_as_long_as_it_is_kept() {
    let [sim, repaired] = [10, LARGE_BYTES].map(|bytes| {
        let sim = Sim::new(4);
        run(&sim, true, async move |client: SimClient| {
            create_topics(&client).await;
            append(&client, "t", bytes).await.unwrap();
        });
        sim
    });
    assert_eq!(next_offset(&repaired, true), 2);
    assert!(files_named(&repaired, "early-wal").is_empty());
    let mut log = read_file(&repaired, path(SEGMENT));
    let size = |at: usize| 12 + u32::from_be_bytes(log[at + 8..][..4].try_into().unwrap()) as usize;
    log.truncate(size(0) + size(size(0)));
    write_file(&sim, path(SEGMENT), log);
    remove_files(&sim, "millrace-durability");
    rename(&sim, path("t-0"), "/t".into());
    run(&sim, true, async |client: SimClient| sleep(&client, 5_000).await);
    rename(&sim, "/t".into(), path("t-0"));
    run(&sim, true, async |client: SimClient| {
        assert_eq!(append(&client, "t", 10).await, Ok(2));
        sleep(&client, 5_000).await;
    });
    assert!(files_named(&sim, "early-wal").is_empty());
}

#[test]
fn directory_that_alone_was_closed_is_not_taken_for_an_early_release() {
    let sim = Sim::new(4);
    let log_dirs = vec![LOG_DIR.into(), "/second".into()];
    let two = EngineSettings { log_dirs, ..settings(2) };
    run_broker(&sim, two.clone(), async |client: SimClient| create_topics(&client).await);
    sim.kill();
    remove_files(&sim, "millrace-durability");
    // Without this partition, the old write-ahead log is kept, and a marker would be too.
    let partition = ["t-0", "other-0"].into_iter().find(|it| !files_named(&sim, it).is_empty());
    rename(&sim, path(partition.unwrap()), "/away".into());
    run_broker(&sim, two, async |client: SimClient| sleep(&client, 5_000).await);
    assert!(files_named(&sim, "early-wal").is_empty());
}

#[test]
fn discarded_redo_records_do_not_return_while_the_old_wal_is_kept() {
    let sim = machine_with_hole(1);
    rename(&sim, path("other-0"), "/other".into());
    run(&sim, false, async |client: SimClient| {
        // The discarded record would continue this one.
        assert_eq!(append(&client, "t", LARGE_BYTES).await, Ok(1));
    });
    // The new generation does not depend on this file for its log start offset.
    remove_files(&sim, "log-start-offsets-0");
    run(&sim, false, async |client: SimClient| {
        assert_eq!(append(&client, "t", 10).await, Ok(2));
        assert!(matches!(read(&client, "t", 0).await, Err(ReadError::OutOfRange { .. })));
    });
}

#[test]
fn log_start_offset_beyond_the_lost_end_does_not_hide_new_records() {
    let sim = machine_with_hole(3);
    // The write-ahead log has lost its entries, too.
    remove_files(&sim, "millrace-wal-");
    run(&sim, false, async |client: SimClient| {
        assert_eq!(append(&client, "t", LARGE_BYTES).await, Ok(1));
    });
    run(&sim, false, async |client: SimClient| {
        assert!(read(&client, "t", 1).await.unwrap().len() > LARGE_BYTES);
    });
}

#[test]
fn log_that_was_not_flushed_ends_at_its_hole_whatever_the_setting_says() {
    assert_eq!(next_offset(&machine_with_hole(0), true), 1);
    // The rule lasts until the partition has been recovered.
    let sim = machine_with_hole(0);
    rename(&sim, path("t-0"), "/t".into());
    run(&sim, true, async |client: SimClient| sleep(&client, 5_000).await);
    rename(&sim, "/t".into(), path("t-0"));
    assert_eq!(next_offset(&sim, true), 1);
}

#[test]
fn flushed_log_continues_after_corruption_whatever_the_setting_says() {
    let sim = machine_with_hole(0);
    run(&sim, true, async |client: SimClient| {
        sleep(&client, 5_000).await;
        assert_eq!(append(&client, "t", LARGE_BYTES).await, Ok(1));
        assert_eq!(append(&client, "t", 10).await, Ok(2));
    });
    let mut log = read_file(&sim, path(SEGMENT));
    log[LARGE_BYTES / 2] ^= 1;
    write_file(&sim, path(SEGMENT), log);
    assert_eq!(next_offset(&sim, false), 3);
}

#[test]
fn log_of_a_crashed_kafka_ends_at_its_hole() {
    let sim = Sim::new(3);
    let ((), signals, ended) = run_broker(&sim, settings(1), async |client: SimClient| {
        create_topics(&client).await;
        assert_eq!(append(&client, "t", LARGE_BYTES).await, Ok(1));
        assert_eq!(append(&client, "t", 10).await, Ok(2));
    });
    stop(&sim, &signals, &ended, 1);
    sim.kill();
    remove_files(&sim, "millrace-");
    remove_files(&sim, "cleanshutdown");
    write_file(&sim, path(RECOVERY_POINTS), "0\n1\nt 0 1\n");
    let mut log = read_file(&sim, path(SEGMENT));
    log[4096..8192].fill(0);
    write_file(&sim, path(SEGMENT), log);
    assert_eq!(next_offset(&sim, true), 1);
}

#[test]
fn high_watermark_or_cleaned_offset_beyond_the_lost_end_becomes_void() {
    for file in [CheckpointFile::HighWatermarks, CheckpointFile::CleanOffsets] {
        let sim = machine_with_hole(0);
        remove_files(&sim, "millrace-wal-");
        let log = || {
            let text = read_file(&sim, path("t-0").join(PARTITION_METADATA));
            let metadata = PartitionMetadata::from_text(&String::from_utf8(text).unwrap()).unwrap();
            let partition = TopicPartition { topic_id: metadata.topic_id, partition: 0 };
            LogId { partition, generation: metadata.generation }
        };
        let before = log();
        let text = format_checkpoint(&[(before, 3)].into());
        write_file(&sim, path(&offsets_file_name(file, 0)), text);
        assert_eq!(next_offset(&sim, false), 1);
        assert_ne!(log(), before, "{file:?}");
    }
}

#[test]
fn topics_survive_a_power_failure_although_records_are_not_flushed() {
    for seed in 0..8 {
        let sim = Sim::new(seed);
        run(&sim, false, async |client: SimClient| create_topics(&client).await);
        sim.power_cut();
        run(&sim, false, async |client: SimClient| {
            assert!(["t", "other"].iter().all(|name| client.image().topics.id_of(name).is_some()));
        });
    }
}

#[test]
fn corrupt_metadata_are_refused_although_records_are_not_flushed() {
    let sim = Sim::new(4);
    run(&sim, false, async |client: SimClient| {
        create_topics(&client).await;
        sleep(&client, 70_000).await;
    });
    let segment = path(METADATA_DIR).join("00000000000000000000.log");
    let mut log = read_file(&sim, segment.clone());
    let at = log.windows(5).position(|name| name == b"other").unwrap();
    log[at] ^= 1;
    write_file(&sim, segment, log);
    let unflushed = EngineSettings { fsync: false, ..settings(1) };
    assert!(start_with_settings(&sim, unflushed, async |_: SimClient| ()).is_err());
}
