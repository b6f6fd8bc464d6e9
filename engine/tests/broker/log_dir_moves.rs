//! Partitions move to another log directory while clients use them. Nothing is lost or duplicated, whatever fails.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use millrace_engine::boot::EngineSettings;
use millrace_engine::partition::AppendError;
use millrace_engine::shard::call::{GetPartitionSizes, PartitionSize, ReadError};
use millrace_engine::shard::log_dir_moves::{MoveError, MovePartition};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};
use millrace_metadata::broker_config::{DynamicSettings, FixedBrokerConfig};
use millrace_metadata::topic_config::TopicConfig;

use crate::broker::disk::{remove_file, rename_durably};
use crate::broker::harness::{
    LOG_DIR, SimClient, append_batch, crash, create_topic, delete_records, delete_topic, partition,
    read_part, settings, sleep, start_with_settings,
};

const TOPIC: &str = "moving";
const LOG_DIRS: [&str; 2] = [LOG_DIR, "/second/millrace"];
const SEGMENT_BYTES: i32 = 300_000;
const APPEND_INTERVAL_MS: u64 = 5;
/// Crashes are tried after one of so many changes of the disk.
const CRASH_INTERVAL: u64 = 4;
/// Records before this offset are deleted before the move, which ends in the middle of the first segment.
const LOG_START: i64 = 2;

fn two_log_dirs(segment_bytes: i32) -> EngineSettings {
    let topic_defaults = TopicConfig { segment_bytes, ..TopicConfig::default() };
    EngineSettings {
        log_dirs: LOG_DIRS.map(PathBuf::from).to_vec(),
        broker_config: Arc::new(FixedBrokerConfig::new(topic_defaults)),
        ..settings(2)
    }
}

fn run_broker<T: 'static, F: Future<Output = T> + 'static>(
    sim: &Sim,
    segment_bytes: i32,
    work: impl FnOnce(SimClient) -> F + 'static,
) -> T {
    let started = start_with_settings(sim, two_log_dirs(segment_bytes), work);
    started.unwrap_or_else(|error| panic!("the broker does not start: {error}")).0
}

fn log_dir(client: &SimClient) -> Option<usize> {
    let image = client.image();
    let assigned = image.topics.partition(partition(client, TOPIC)).expect("it exists");
    client.log_dirs().index_for_partition(assigned)
}

async fn move_to(client: &SimClient, log_dir: usize) -> Result<(), MoveError> {
    let (partition, path) = (partition(client, TOPIC), Arc::from(Path::new(LOG_DIRS[log_dir])));
    let owner = client.owner(partition);
    client.call(owner, MovePartition { partition, log_dir, path }).await
}

/// Appends the record with this number as an idempotent producer, which tries again like a client. Its offset must be its number.
async fn append_numbered(client: &SimClient, number: i64) {
    let options = BatchOptions {
        producer_id: 7,
        producer_epoch: 0,
        base_sequence: number as i32,
        ..BatchOptions::default()
    };
    let bytes = [10, 30_000, 500, 120_000][number as usize % 4];
    let mut builder = BatchBuilder::new(options);
    builder.push(client.env().wall_ms(), None, Some(&vec![7; bytes]), &[]).expect("it fits");
    let records: Bytes = builder.finish();
    let began = client.env().now();
    loop {
        assert!(client.env().now().ms_since(began) < 60_000, "record {number} is not accepted");
        match append_batch(client, TOPIC, records.clone()).await {
            Ok(offset) => return assert_eq!(offset, number),
            Err(AppendError::NotLeader) => sleep(client, 1).await,
            Err(error) => panic!("record {number}: {error}"),
        }
    }
}

/// Appends and counts acknowledged records until `is_over`.
async fn produce(client: &SimClient, acknowledged: &Cell<i64>, is_over: impl Fn() -> bool) {
    while !is_over() {
        append_numbered(client, acknowledged.get()).await;
        acknowledged.set(acknowledged.get() + 1);
        sleep(client, APPEND_INTERVAL_MS).await;
    }
}

/// Reads the whole log, which must have every record once. Returns its end.
async fn read_numbered(client: &SimClient) -> i64 {
    let mut offset = LOG_START;
    loop {
        match read_part(client, TOPIC, offset).await {
            Ok(part) if part.records.is_empty() => return offset,
            Ok(part) => {
                let header = BatchHeader::parse(&part.records.concat()).expect("a batch");
                assert_eq!((header.base_offset, i64::from(header.base_sequence)), (offset, offset));
                offset = part.next_offset;
            }
            Err(ReadError::NotLeader) => sleep(client, 1).await,
            Err(error) => panic!("offset {offset}: {error}"),
        }
    }
}

async fn prepare(client: &SimClient, acknowledged: &Cell<i64>, count: i64) {
    create_topic(client, TOPIC).await;
    assert_eq!(log_dir(client), Some(0));
    produce(client, acknowledged, || acknowledged.get() == count).await;
    delete_records(client, TOPIC, LOG_START).await;
}

async fn size(client: &SimClient) -> Option<PartitionSize> {
    let partition = partition(client, TOPIC);
    client.call(client.owner(partition), GetPartitionSizes(vec![partition])).await.remove(0)
}

/// Waits until the partition is open and not being moved.
async fn await_end_of_move(client: &SimClient) {
    let began = client.env().now();
    while size(client).await.is_none_or(|size| size.future.is_some()) {
        assert!(client.env().now().ms_since(began) < 60_000, "the move does not end");
        sleep(client, 1).await;
    }
}

async fn await_log_dir(client: &SimClient, expected: usize) {
    let began = client.env().now();
    while log_dir(client) != Some(expected) {
        assert!(client.env().now().ms_since(began) < 60_000, "the partition is not moved");
        sleep(client, 1).await;
    }
}

/// The directories of partitions in both log directories.
async fn partition_dirs(client: &SimClient) -> Vec<String> {
    let mut names = Vec::new();
    for (index, log_dir) in LOG_DIRS.iter().enumerate() {
        let entries = client.env().list_dir(Path::new(log_dir)).await.expect("it exists");
        let dirs = entries.into_iter().filter(|entry| entry.is_dir && entry.name.contains(TOPIC));
        let names_here = dirs.map(|entry| format!("{index}/{}", entry.name));
        names.extend(names_here.filter(|name| !name.ends_with("-delete")));
    }
    names
}

#[test]
fn partition_moves_there_and_back_while_it_is_used() {
    let sim = Sim::new(1);
    // The active segment is large enough to be rolled by the move.
    run_broker(&sim, 1 << 30, async |client: SimClient| {
        let acknowledged = Rc::new(Cell::new(0));
        prepare(&client, &acknowledged, 600).await;
        let is_over = Rc::new(Cell::new(false));
        let producer = {
            let (client, acknowledged) = (client.clone(), Rc::clone(&acknowledged));
            let is_over = Rc::clone(&is_over);
            async move { produce(&client, &acknowledged, || is_over.get()).await }
        };
        let ended = Rc::new(Cell::new(false));
        let has_ended = Rc::clone(&ended);
        client.env().spawn(async move {
            producer.await;
            has_ended.set(true);
        });
        for target in [1, 0, 1] {
            let before = acknowledged.get();
            assert_eq!(move_to(&client, target).await, Ok(()));
            let copy = size(&client).await.expect("it is open").future.expect("it is moving");
            assert_eq!(copy.log_dir, target);
            await_log_dir(&client, target).await;
            assert!(acknowledged.get() > before, "appends continue during the move");
            assert!(read_numbered(&client).await >= before);
            await_end_of_move(&client).await;
            assert_eq!(partition_dirs(&client).await, [format!("{target}/{TOPIC}-0")]);
        }
        is_over.set(true);
        while !ended.get() {
            sleep(&client, 1).await;
        }
        assert_eq!(read_numbered(&client).await, acknowledged.get());
        let error = read_part(&client, TOPIC, LOG_START - 1).await.map(|part| part.records);
        assert!(matches!(error, Err(ReadError::OutOfRange { log_start_offset: LOG_START, .. })));
    });
}

#[test]
fn nothing_is_lost_if_the_power_fails_during_a_move() {
    let sim = Sim::new(2);
    let acknowledged = Rc::new(Cell::new(0));
    let is_moved = Rc::new(Cell::new(false));
    {
        let (acknowledged, is_moved) = (Rc::clone(&acknowledged), Rc::clone(&is_moved));
        run_broker(&sim, SEGMENT_BYTES, async move |client: SimClient| {
            prepare(&client, &acknowledged, 15).await;
            assert_eq!(move_to(&client, 1).await, Ok(()));
            let producer = client.clone();
            client.env().spawn(async move {
                let log_dir = || log_dir(&producer);
                produce(&producer, &acknowledged, || log_dir() == Some(1)).await;
                let end = acknowledged.get() + 3;
                produce(&producer, &acknowledged, || acknowledged.get() == end).await;
                is_moved.set(true);
            });
        });
    }
    let (mut version, mut changes, mut forks) = (0, 0, 0);
    while !is_moved.get() {
        assert!(sim.run_steps(1) > 0, "the move does not end");
        let has_changed = std::mem::replace(&mut version, sim.disk_version()) != version;
        changes += u64::from(has_changed);
        if !has_changed || !changes.is_multiple_of(CRASH_INTERVAL) {
            continue;
        }
        forks += 1;
        let fork = sim.fork(forks);
        crash(&fork, !forks.is_multiple_of(3));
        let acknowledged = acknowledged.get();
        run_broker(&fork, SEGMENT_BYTES, async move |client: SimClient| {
            let end = read_numbered(&client).await;
            assert!(end >= acknowledged, "{end} of {acknowledged} records after crash {forks}");
            append_numbered(&client, end).await;
            append_numbered(&client, end).await;
            // A move that had begun begins again.
            await_end_of_move(&client).await;
            let log_dir = log_dir(&client).expect("it is online");
            assert_eq!(read_numbered(&client).await, end + 1);
            assert_eq!(partition_dirs(&client).await, [format!("{log_dir}/{TOPIC}-0")]);
        });
    }
    assert!(forks > 50, "{forks} crashes");
}

#[test]
fn throttle_limits_the_rate_of_a_move() {
    let topic_defaults = TopicConfig { segment_bytes: SEGMENT_BYTES, ..TopicConfig::default() };
    let dynamic = DynamicSettings {
        move_bytes_per_second: Some(200_000),
        ..FixedBrokerConfig::new(topic_defaults).0
    };
    let settings = EngineSettings {
        broker_config: Arc::new(FixedBrokerConfig(dynamic)),
        ..two_log_dirs(SEGMENT_BYTES)
    };
    let started = start_with_settings(&Sim::new(8), settings, async |client: SimClient| {
        prepare(&client, &Cell::new(0), 40).await;
        let began = client.env().now();
        assert_eq!(move_to(&client, 1).await, Ok(()));
        await_log_dir(&client, 1).await;
        // There is more than 1 MB to copy.
        assert!(client.env().now().ms_since(began) > 4_000);
    });
    assert!(started.is_ok());
}

#[test]
fn failed_copy_leaves_the_partition_in_its_log_dir() {
    for (seed, kind, fault) in [
        (3, OpKind::CreateDir, Fault::NoSpace),
        (4, OpKind::Write, Fault::NoSpace),
        (5, OpKind::Write, Fault::Io),
        (6, OpKind::Sync, Fault::Io),
        (7, OpKind::Rename, Fault::NoSpace),
        (9, OpKind::Read, Fault::FlipBit),
    ] {
        let sim = Rc::new(Sim::new(seed));
        let world = Rc::clone(&sim);
        run_broker(&sim, SEGMENT_BYTES, async move |client: SimClient| {
            let acknowledged = Cell::new(0);
            prepare(&client, &acknowledged, 8).await;
            world.add_fault(FaultRule::Next(kind, "-future".to_owned(), fault));
            assert_eq!(move_to(&client, 1).await, Ok(()));
            await_end_of_move(&client).await;
            assert_eq!(world.triggered_faults().len(), 1);
            assert_eq!(log_dir(&client), Some(0));
            produce(&client, &acknowledged, || acknowledged.get() == 12).await;
            assert_eq!(partition_dirs(&client).await, [format!("0/{TOPIC}-0")]);
            assert_eq!(move_to(&client, 1).await, Ok(()));
            await_log_dir(&client, 1).await;
            assert_eq!(read_numbered(&client).await, acknowledged.get());
        });
    }
}

#[test]
fn move_ends_if_it_is_cancelled_or_the_topic_is_deleted() {
    for seed in 10..30 {
        let sim = Sim::new(seed);
        run_broker(&sim, SEGMENT_BYTES, async move |client: SimClient| {
            let acknowledged = Cell::new(0);
            prepare(&client, &acknowledged, 8).await;
            assert_eq!(move_to(&client, 1).await, Ok(()));
            sleep(&client, seed % 10).await;
            let cancelled = move_to(&client, 0).await;
            if cancelled.is_ok() && log_dir(&client) == Some(0) {
                sleep(&client, 100).await;
                assert_eq!(partition_dirs(&client).await, [format!("0/{TOPIC}-0")]);
                assert_eq!(move_to(&client, 1).await, Ok(()));
                sleep(&client, seed % 7).await;
            }
            delete_topic(&client, TOPIC).await;
            create_topic(&client, TOPIC).await;
            let acknowledged = Cell::new(0);
            produce(&client, &acknowledged, || acknowledged.get() == 4).await;
            sleep(&client, 100).await;
            assert_eq!(partition_dirs(&client).await.len(), 1, "leftovers of the deleted topic");
            assert_eq!(read_numbered(&client).await, 4);
        });
    }
}

#[test]
fn records_that_cannot_be_read_from_the_copy_do_not_shorten_the_log() {
    let sim = Rc::new(Sim::new(31));
    let world = Rc::clone(&sim);
    run_broker(&sim, 1 << 30, async move |client: SimClient| {
        let acknowledged = Cell::new(0);
        prepare(&client, &acknowledged, 13).await;
        // The new shard reads it when it opens the partition.
        let copied = format!("{}/{TOPIC}-0/{:020}.log", LOG_DIRS[1], 0);
        world.add_fault(FaultRule::Next(OpKind::Read, copied, Fault::FlipBit));
        assert_eq!(move_to(&client, 1).await, Ok(()));
        await_log_dir(&client, 1).await;
        await_end_of_move(&client).await;
        assert_eq!(world.triggered_faults().len(), 1);
        append_numbered(&client, 13).await;
    });
}

#[test]
fn complete_copy_is_used_if_the_previous_directory_is_partly_deleted() {
    let sim = Rc::new(Sim::new(32));
    let world = Rc::clone(&sim);
    run_broker(&sim, SEGMENT_BYTES, async move |client: SimClient| {
        prepare(&client, &Cell::new(0), 12).await;
        sleep(&client, 1_000).await;
        let previous = format!("{LOG_DIR}/{TOPIC}-0");
        world.add_fault(FaultRule::Next(OpKind::Rename, previous, Fault::Stall(u64::MAX)));
        assert_eq!(move_to(&client, 1).await, Ok(()));
        await_log_dir(&client, 1).await;
        sleep(&client, 100).await;
        assert_eq!(world.triggered_faults().len(), 1);
        assert_eq!(partition_dirs(&client).await.len(), 2);
    });
    // Without the renaming, which never ends.
    let sim = sim.fork(34);
    sim.kill();
    remove_file(&sim, format!("{LOG_DIR}/{TOPIC}-0/{:020}.log", 0));
    // The disk may still be full.
    sim.add_fault(FaultRule::Next(OpKind::Rename, format!("{LOG_DIR}/{TOPIC}-0"), Fault::NoSpace));
    run_broker(&sim, SEGMENT_BYTES, async move |client: SimClient| {
        assert_eq!(read_numbered(&client).await, 12);
        assert_eq!(log_dir(&client), Some(1));
        assert_eq!(partition_dirs(&client).await, [format!("1/{TOPIC}-0")]);
    });
}

#[test]
fn complete_copy_is_used_if_its_assignment_is_lost() {
    let sim = Sim::new(33);
    run_broker(&sim, SEGMENT_BYTES, async move |client: SimClient| {
        prepare(&client, &Cell::new(0), 12).await;
    });
    sim.kill();
    let copy = format!("{}/{TOPIC}-0.{:032x}-future", LOG_DIRS[1], 5);
    rename_durably(&sim, format!("{LOG_DIR}/{TOPIC}-0"), copy);
    run_broker(&sim, SEGMENT_BYTES, async move |client: SimClient| {
        assert_eq!(read_numbered(&client).await, 12);
        assert_eq!(log_dir(&client), Some(1));
        append_numbered(&client, 12).await;
    });
}

#[test]
fn retention_frees_space_for_a_partition_that_is_about_to_move() {
    let topic_defaults = TopicConfig {
        segment_bytes: SEGMENT_BYTES,
        retention_ms: 10_000,
        ..TopicConfig::default()
    };
    let settings = EngineSettings {
        broker_config: Arc::new(FixedBrokerConfig::new(topic_defaults)),
        retention_check_ms: 5_000,
        ..two_log_dirs(SEGMENT_BYTES)
    };
    let sim = Rc::new(Sim::new(35));
    let world = Rc::clone(&sim);
    let started = start_with_settings(&sim, settings, async move |client: SimClient| {
        // The last record is small, so it is not in the segment yet.
        prepare(&client, &Cell::new(0), 13).await;
        let dir = format!("{LOG_DIR}/{TOPIC}-0");
        for _ in 0..1_000 {
            world.add_fault(FaultRule::Next(OpKind::Write, dir.clone(), Fault::NoSpace));
        }
        assert_eq!(move_to(&client, 1).await, Ok(()));
        let first = Path::new(&dir).join(format!("{:020}.log", 0));
        let began = client.env().now();
        while client.env().read_file(&first, 1 << 20).await.is_ok() {
            assert!(client.env().now().ms_since(began) < 60_000, "nothing is deleted");
            sleep(&client, 100).await;
        }
        assert_eq!(log_dir(&client), Some(0));
        world.clear_faults();
        await_log_dir(&client, 1).await;
    });
    assert!(started.is_ok());
}
