//! Truncated logs and replaced segments: after a crash or an error at any disk operation the log is wholly as before or
//! wholly as after, and nothing that was removed comes back.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;
use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_engine::shard::event::StorageError;
use millrace_formats::types::Offset;
use millrace_io::Env;
use millrace_io::sim::{Fault, FaultRule, Sim};

use crate::jobs::crashes::check_recovered_log;
use crate::jobs::test_shard::{
    COMPACTED_SEGMENT_BYTES, Model, TestShard, batch_of_keys, file_names, partition_dir, settings,
    simulate,
};

const SEGMENT_BYTES: i32 = 20_000;
const BATCH_RECORDS: Offset = 2;

/// The blocks that are not durable survive at random.
const POWER_CUTS_PER_CHANGE: usize = 2;

type SharedModel = Rc<RefCell<Model>>;

type ChangeResult = Pin<Box<dyn Future<Output = (TestShard, Result<(), StorageError>)>>>;

/// What is done to a log, and its batches afterwards.
#[derive(Clone)]
struct Change {
    run: fn(TestShard) -> ChangeResult,
    /// Which batches of the log are left, by base offset.
    is_kept: fn(&TestShard, Offset) -> bool,
    segment_bytes: i32,
}

const TRUNCATE_TAIL: Change = Change {
    run: |shard| Box::pin(truncate(shard, truncated_tail)),
    is_kept: |shard, offset| offset + BATCH_RECORDS <= truncated_tail(shard),
    segment_bytes: SEGMENT_BYTES,
};
const TRUNCATE_SEGMENTS: Change = Change {
    run: |shard| Box::pin(truncate(shard, truncated_segments)),
    is_kept: |shard, offset| offset + BATCH_RECORDS <= truncated_segments(shard),
    segment_bytes: SEGMENT_BYTES,
};
const TRUNCATE_ALL: Change = Change {
    run: |shard| Box::pin(truncate(shard, |_| 0)),
    is_kept: |_, _| false,
    segment_bytes: SEGMENT_BYTES,
};
const COMPACT_SEGMENTS: Change = Change {
    run: |shard| Box::pin(compact(shard)),
    is_kept: |shard, offset| !superseded_batches(shard).contains(&offset),
    segment_bytes: COMPACTED_SEGMENT_BYTES,
};

/// An offset after the sealed segments, before records that only the write-ahead log has.
fn truncated_tail(shard: &TestShard) -> Offset {
    shard.model.borrow().batches.iter().rev().nth(3).expect("enough batches").0
}

/// An offset in the second segment, inside a batch.
fn truncated_segments(shard: &TestShard) -> Offset {
    let second = shard.partition.sealed()[1].base_offset;
    let model = shard.model.borrow();
    model.batches.iter().find(|batch| batch.0 > second).expect("a batch in the segment").0 + 1
}

/// The segments that are cleaned.
const COMPACTED_SEGMENTS: usize = 3;

/// Keys of the batch that is appended as this one. Every third batch has the same keys.
fn batch_keys(number: usize) -> Vec<String> {
    let name = if number.is_multiple_of(3) { 0 } else { number };
    (0..BATCH_RECORDS).map(|record| format!("{name}-{record}")).collect()
}

/// Batches in the segments that are cleaned whose keys another batch there has too, but for the last one.
fn superseded_batches(shard: &TestShard) -> BTreeSet<Offset> {
    let end = shard.partition.sealed()[COMPACTED_SEGMENTS - 1].next_offset;
    let model = shard.model.borrow();
    let cleaned = model.batches.iter().map(|batch| batch.0).take_while(|offset| *offset < end);
    let mut batches: BTreeSet<_> = cleaned.step_by(3).collect();
    batches.pop_last();
    batches
}

async fn truncate(
    mut shard: TestShard,
    end: fn(&TestShard) -> Offset,
) -> (TestShard, Result<(), StorageError>) {
    let end = end(&shard);
    let result = shard.truncate(end).await;
    let result = result.map(|log_end| assert_eq!(log_end, end - end % BATCH_RECORDS));
    (shard, result)
}

async fn compact(mut shard: TestShard) -> (TestShard, Result<(), StorageError>) {
    let result = shard.compact(COMPACTED_SEGMENTS).await;
    (shard, result.map(|_| ()))
}

/// A log of several segments. The write-ahead log still has records of all of them, and the active segment lacks some.
async fn write_log(env: Env, model: SharedModel, segment_bytes: i32) -> TestShard {
    let start = TestShard::start(env.clone(), settings(false), model, 1, segment_bytes);
    let mut shard = start.await.unwrap();
    while shard.partition.sealed().len() < 3 {
        append(&mut shard, 1).await;
        shard.flush(false);
        shard.wait_until_idle().await;
    }
    append(&mut shard, 8).await;
    assert!(shard.partition.unwritten_bytes() > 0);
    shard
}

async fn append(shard: &mut TestShard, batches: usize) {
    for _ in 0..batches {
        shard.env.sleep_until(shard.env.now().plus_ms(1)).await;
        let sequence = shard.model.borrow().sequences.get(&7).copied().unwrap_or(0);
        let bytes = 100 + (shard.env.random() % 2_000) as usize;
        let keys = batch_keys(shard.model.borrow().batches.len());
        let records = batch_of_keys(&shard.env, &keys, bytes, Some((7, sequence)));
        shard.append(&records);
        shard.commit();
        shard.wait_until_idle().await;
    }
}

/// The log before and after a change.
#[derive(Clone)]
struct Expected {
    before: Vec<(Offset, Offset, Bytes)>,
    after: Vec<(Offset, Offset, Bytes)>,
}

impl Expected {
    fn new(shard: &TestShard, change: &Change) -> Self {
        let before = shard.model.borrow().batches.clone();
        let is_kept = |batch: &&(Offset, Offset, Bytes)| (change.is_kept)(shard, batch.0);
        let after: Vec<_> = before.iter().filter(is_kept).cloned().collect();
        Self { before, after }
    }

    /// Recovers a log after a crash or an error during the change, and writes to it where the removed records were. Returns
    /// whether the change has happened, and what the log contains.
    async fn check(self, env: Env, change: Change) -> (bool, SharedModel) {
        let model = SharedModel::default();
        let mut shard = start(env, &model, 2, &change).await;
        let found = read_all(&shard).await;
        let is_changed = found == self.after.iter().map(|batch| batch.0).collect::<Vec<_>>();
        *model.borrow_mut() = model_of(if is_changed { self.after } else { self.before });
        check_recovered_log(&shard, &model).await;
        append(&mut shard, 2).await;
        (is_changed, model)
    }
}

async fn start(env: Env, model: &SharedModel, epoch: i32, change: &Change) -> TestShard {
    let start =
        TestShard::start(env, settings(false), Rc::clone(model), epoch, change.segment_bytes);
    start.await.unwrap_or_else(|failure| panic!("{failure}"))
}

/// Recovers a log after a crash and compares it with `model`.
async fn check_again(env: Env, model: SharedModel, change: Change) {
    let shard = start(env, &model, 3, &change).await;
    check_recovered_log(&shard, &model).await;
}

fn model_of(batches: Vec<(Offset, Offset, Bytes)>) -> Model {
    let mut model = Model { batches, ..Model::default() };
    let end = model.end_offset();
    model.truncate(end);
    model
}

/// Base offsets of all batches.
async fn read_all(shard: &TestShard) -> Vec<Offset> {
    let (mut offset, end) = (0, shard.partition.offsets.log_end());
    let mut found = Vec::new();
    while offset < end {
        let batches = crate::jobs::test_shard::split_batches(&shard.read(offset, 1 << 20).await);
        offset = batches.last().expect("batches up to the end").1;
        found.extend(batches.iter().map(|batch| batch.0));
    }
    found
}

/// Cuts the power of a copy of the machine at every change of the disk.
fn check_power_cuts(change: &Change) {
    let sim = Sim::new(20);
    let model = SharedModel::default();
    let shard = sim.run(write_log(sim.env(0), model, change.segment_bytes)).expect("ends");
    let expected = Expected::new(&shard, change);
    let is_done = Rc::new(Cell::new(false));
    let (done, run) = (Rc::clone(&is_done), change.run);
    sim.env(0).spawn(async move {
        let (_shard, result) = run(shard).await;
        result.unwrap();
        done.set(true);
    });
    let (mut version, mut outcomes) = (0, Vec::new());
    loop {
        let is_last = is_done.get() || sim.run_steps(1) == 0;
        if std::mem::replace(&mut version, sim.disk_version()) == version && !is_last {
            continue;
        }
        for _ in 0..POWER_CUTS_PER_CHANGE {
            let fork = sim.fork(outcomes.len() as u64);
            fork.power_cut();
            let check = expected.clone().check(fork.env(0), change.clone());
            let (is_changed, model) = fork.run(check).expect("ends");
            outcomes.push(is_changed);
            fork.power_cut();
            fork.run(check_again(fork.env(0), model, change.clone())).expect("ends");
        }
        if is_last {
            break;
        }
    }
    assert!(is_done.get());
    assert_eq!(outcomes.last(), Some(&true), "an acknowledged change survives");
    let is_visible = expected.before.len() != expected.after.len();
    assert!(is_visible && outcomes.contains(&false), "the first power cuts prevent the change");
}

/// Lets each disk operation fail once, with one of the faults in turn.
fn check_io_errors(change: &Change, faults: [Fault; 2]) {
    for (number, fault) in (0..).zip(faults.into_iter().cycle()) {
        let sim = Sim::new(21);
        let model = SharedModel::default();
        let shard = sim.run(write_log(sim.env(0), model, change.segment_bytes)).expect("ends");
        let expected = Expected::new(&shard, change);
        sim.add_fault(FaultRule::Nth(sim.disk_ops() + number, fault));
        let run = (change.run)(shard);
        let (shard, result) = sim.run(run).expect("ends");
        let has_failed = !sim.triggered_faults().is_empty();
        sim.clear_faults();
        assert!(has_failed || result.is_ok(), "{result:?}");
        drop(shard);
        sim.kill();
        let check = expected.check(sim.env(0), change.clone());
        let (is_changed, model) = sim.run(check).expect("ends");
        assert!(
            is_changed || result.is_err(),
            "operation {number}: an acknowledged change is lost"
        );
        sim.kill();
        sim.run(check_again(sim.env(0), model, change.clone())).expect("ends");
        if !has_failed {
            assert!(number > 10, "the change has more operations");
            return;
        }
    }
}

/// The write-ahead log still has the removed records when new ones take their offsets.
#[test]
fn removed_records_do_not_come_back() {
    for change in [TRUNCATE_TAIL, TRUNCATE_SEGMENTS, TRUNCATE_ALL, COMPACT_SEGMENTS] {
        let sim = Sim::new(23);
        let (env, model) = (sim.env(0), SharedModel::default());
        let (written, changed) = (Rc::clone(&model), change.clone());
        let write = async move {
            let shard = write_log(env, Rc::clone(&written), changed.segment_bytes).await;
            let expected = Expected::new(&shard, &changed);
            let (mut shard, result) = (changed.run)(shard).await;
            result.unwrap();
            *written.borrow_mut() = model_of(expected.after);
            append(&mut shard, 5).await;
        };
        sim.run(write).expect("ends");
        sim.power_cut();
        sim.run(check_again(sim.env(0), model, change)).expect("ends");
    }
}

#[test]
fn truncation_is_atomic_at_any_power_cut() {
    [TRUNCATE_TAIL, TRUNCATE_SEGMENTS, TRUNCATE_ALL].iter().for_each(check_power_cuts);
}

#[test]
fn truncation_is_atomic_when_any_disk_operation_fails() {
    check_io_errors(&TRUNCATE_TAIL, [Fault::Io, Fault::NoSpace]);
    check_io_errors(&TRUNCATE_SEGMENTS, [Fault::NoSpace, Fault::Io]);
}

#[test]
fn replacing_segments_is_atomic_at_any_power_cut() {
    check_power_cuts(&COMPACT_SEGMENTS);
}

#[test]
fn replacing_segments_is_atomic_when_any_disk_operation_fails() {
    check_io_errors(&COMPACT_SEGMENTS, [Fault::Io, Fault::NoSpace]);
    check_io_errors(&COMPACT_SEGMENTS, [Fault::NoSpace, Fault::Io]);
}

/// Kafka names complete segments of a compaction `.swap` before it removes the old ones.
#[test]
fn interrupted_compactions_of_kafka_are_completed() {
    simulate(22, async move |env| {
        let model = SharedModel::default();
        let shard = write_log(env.clone(), Rc::clone(&model), COMPACTED_SEGMENT_BYTES).await;
        let expected = Expected::new(&shard, &COMPACT_SEGMENTS);
        let first_offset = shard.partition.sealed()[0].base_offset;
        let dir = partition_dir();
        // The files before and after, as Kafka has them side by side.
        let mut old = Vec::new();
        for segment in &shard.partition.sealed()[..COMPACTED_SEGMENTS] {
            for suffix in ["log", "index", "timeindex"] {
                let path = dir.join(format!("{:020}.{suffix}", segment.base_offset));
                old.push((path.clone(), env.read_file(&path, 1 << 20).await.unwrap()));
            }
        }
        let (shard, result) = (COMPACT_SEGMENTS.run)(shard).await;
        result.unwrap();
        drop(shard);
        for suffix in ["log", "index", "timeindex"] {
            let live = dir.join(format!("{first_offset:020}.{suffix}"));
            let swap = dir.join(format!("{first_offset:020}.{suffix}.swap"));
            env.rename(&live, &swap).await.unwrap();
        }
        for (path, bytes) in old {
            env.write_file_atomically(&path, Bytes::from(bytes)).await.unwrap();
        }
        let path = dir.join(PARTITION_METADATA);
        let text = String::from_utf8(env.read_file(&path, 1 << 10).await.unwrap()).unwrap();
        let metadata = PartitionMetadata::from_text(&text).unwrap();
        let metadata = PartitionMetadata { redo_start: 0, ..metadata };
        env.write_file_atomically(&path, Bytes::from(metadata.to_text())).await.unwrap();
        assert!(expected.check(env.clone(), COMPACT_SEGMENTS).await.0);
        let found = file_names(&env, &dir).await;
        assert!(found.iter().all(|name| !name.ends_with(".swap")), "{found:?}");
    });
}
