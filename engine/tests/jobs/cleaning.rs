//! Cleanings of a compacted log that a power cut or an I/O error interrupts: the latest record of each key stays, and
//! deleted keys do not come back.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use millrace_engine::partition::find::Found;
use millrace_engine::shard::call::Isolation;
use millrace_engine::shard::event::{CompactionSummary, Event, Job, StorageError};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::record::records::Records;
use millrace_formats::types::Offset;
use millrace_io::Env;
use millrace_io::sim::{Fault, FaultRule, Sim};
use millrace_metadata::topic_config::TopicConfig;

use crate::jobs::test_shard::{
    COMPACTED_SEGMENT_BYTES, Model, TestShard, file_names, partition_dir, run_job, settings,
    split_batches,
};

const SEGMENTS: usize = 3;
const BATCH_RECORDS: usize = 3;
/// One in so many logs loses its power again after it was recovered.
const SECOND_CRASH_INTERVAL: u64 = 5;
/// Memory for all keys, and for so few that they are sorted on disk.
const MEMORY_BYTES: [usize; 2] = [1 << 20, 120];

/// The value of each key that is not deleted.
type Values = BTreeMap<Vec<u8>, Vec<u8>>;

/// Recovers the log. Its end is known only then.
async fn start(env: Env, epoch: i32) -> TestShard {
    let model = Rc::new(RefCell::new(Model::default()));
    let start =
        TestShard::start(env, settings(false), Rc::clone(&model), epoch, COMPACTED_SEGMENT_BYTES);
    let shard = start.await.unwrap_or_else(|failure| panic!("{failure}"));
    let end = shard.partition.offsets.log_end();
    if end > 0 {
        model.borrow_mut().batches.push((0, end, Bytes::new()));
    }
    shard
}

/// Writes several segments in which keys are overwritten and deleted.
async fn write_log(env: Env) -> (TestShard, Values) {
    let mut shard = start(env, 1).await;
    let mut values = Values::new();
    while shard.partition.sealed().len() < SEGMENTS {
        write_batch(&mut shard, &mut values).await;
    }
    (shard, values)
}

async fn write_batch(shard: &mut TestShard, values: &mut Values) {
    shard.env.sleep_until(shard.env.now().plus_ms(1)).await;
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for _ in 0..BATCH_RECORDS {
        let random = shard.env.random().to_be_bytes();
        let key = vec![random[0] % 12];
        let value = vec![random[1]; 300 + 6 * usize::from(random[2])];
        let is_tombstone = random[3].is_multiple_of(4);
        let written = (!is_tombstone).then_some(&value[..]);
        builder.push(shard.env.wall_ms(), Some(&key), written, &[]).unwrap();
        match is_tombstone {
            true => values.remove(&key),
            false => values.insert(key, value),
        };
    }
    shard.append(&builder.finish());
    shard.commit();
    shard.wait_until_idle().await;
    shard.flush(false);
    shard.wait_until_idle().await;
}

/// Cleans all sealed segments, and then once more to remove the tombstones.
async fn clean(shard: &mut TestShard, memory_bytes: usize) -> Result<(), StorageError> {
    let first = clean_from(shard, 0, memory_bytes).await?;
    shard.env.sleep_until(shard.env.now().plus_ms(2)).await;
    let second = clean_from(shard, first.clean_offset, memory_bytes).await?;
    if first.spilled_bytes == 0 && memory_bytes < MEMORY_BYTES[0] {
        assert!(first.clean_offset < second.clean_offset, "the map takes over from a failed sort");
        return Ok(());
    }
    assert!(first.records_after < first.records_before);
    assert!(second.records_after < second.records_before, "the tombstones are removed");
    Ok(())
}

async fn clean_from(
    shard: &mut TestShard,
    clean_offset: Offset,
    memory_bytes: usize,
) -> Result<CompactionSummary, StorageError> {
    let config = TopicConfig { delete_retention_ms: 0, ..(*shard.partition.config).clone() };
    let mut request = shard.compaction(shard.partition.sealed().len(), config);
    request.first_dirty_offset = clean_offset;
    request.limits.dedupe_buffer_bytes = memory_bytes;
    shard.run_compaction(request).await
}

/// Reads the log from the start.
async fn read_values(shard: &TestShard) -> Values {
    let (mut offset, mut values) = (0, Values::new());
    loop {
        let found =
            shard.partition.find(offset, 1 << 20, usize::MAX, Isolation::Uncommitted).unwrap();
        let (records, next_offset) = match found {
            Found::End => return values,
            Found::Memory { records, next_offset } => (Vec::from(records), next_offset),
            Found::Disk(plan) => {
                let job = Job::Read { read: 1, slot: 0, dir: partition_dir(), plan };
                match run_job(&shard.storage, job).await.pop() {
                    Some(Event::ReadDone { result, .. }) => {
                        let found = result.unwrap();
                        (found.slices, found.next_offset)
                    }
                    other => panic!("{other:?}"),
                }
            }
        };
        for (_, _, batch) in split_batches(&Bytes::from(records.concat())) {
            let header = BatchHeader::parse(&batch).unwrap();
            for record in Records::new(&batch[HEADER_BYTES..], header.record_count) {
                let record = record.unwrap();
                let key = record.key.expect("a key").to_vec();
                match record.value {
                    Some(value) => values.insert(key, value.to_vec()),
                    None => values.remove(&key),
                };
            }
        }
        assert!(next_offset > offset, "nothing to read at {offset}");
        offset = next_offset;
    }
}

/// Recovers the log, compares it with the expected values, and writes more.
async fn check(env: Env, mut values: Values) -> Values {
    let mut shard = start(env, 2).await;
    let names = file_names(&shard.env, &partition_dir()).await;
    assert!(!names.iter().any(|name| name.contains("cleaner")), "{names:?}");
    assert_eq!(read_values(&shard).await, values);
    write_batch(&mut shard, &mut values).await;
    values
}

async fn check_again(env: Env, values: Values) {
    assert_eq!(read_values(&start(env, 3).await).await, values);
}

#[test]
fn merged_segments_leave_no_files_behind() {
    let sim = Sim::new(32);
    let (mut shard, _) = sim.run(write_log(sim.env(0))).expect("ends");
    let config = TopicConfig { segment_bytes: 1 << 30, ..(*shard.partition.config).clone() };
    let request = shard.compaction(SEGMENTS, config);
    let end = request.segments[SEGMENTS - 1].next_offset;
    sim.run(async move { shard.run_compaction(request).await }).expect("ends").unwrap();
    let files = sim.copy_tree(&partition_dir());
    assert!(files.contains_key(&partition_dir().join(format!("{end:020}.snapshot"))));
    for path in files.keys() {
        let offset = path.file_stem().unwrap().to_str().unwrap().parse().unwrap_or(0);
        assert!(!(1..end).contains(&offset), "{path:?}");
    }
}

#[test]
fn keys_survive_a_power_cut_at_any_change_of_the_disk() {
    MEMORY_BYTES.into_iter().for_each(cut_power_at_each_change);
}

fn cut_power_at_each_change(memory_bytes: usize) {
    let sim = Sim::new(30);
    let (mut shard, values) = sim.run(write_log(sim.env(0))).expect("ends");
    let is_done = Rc::new(Cell::new(false));
    let done = Rc::clone(&is_done);
    let expected = values.clone();
    sim.env(0).spawn(async move {
        clean(&mut shard, memory_bytes).await.unwrap();
        assert_eq!(read_values(&shard).await, expected);
        done.set(true);
    });
    let (mut version, mut power_cuts) = (0, 0);
    loop {
        let is_last = is_done.get() || sim.run_steps(1) == 0;
        if std::mem::replace(&mut version, sim.disk_version()) == version && !is_last {
            continue;
        }
        // The blocks that are not durable survive at random.
        let fork = sim.fork(power_cuts);
        fork.power_cut();
        let written = fork.run(check(fork.env(0), values.clone())).expect("ends");
        if power_cuts.is_multiple_of(SECOND_CRASH_INTERVAL) {
            fork.power_cut();
            fork.run(check_again(fork.env(0), written)).expect("ends");
        }
        power_cuts += 1;
        if is_last {
            break;
        }
    }
    assert!(is_done.get() && power_cuts > 50, "{power_cuts} power cuts");
}

#[test]
fn keys_survive_the_failure_of_any_disk_operation() {
    MEMORY_BYTES.into_iter().for_each(fail_each_operation);
}

fn fail_each_operation(memory_bytes: usize) {
    for (number, fault) in (0..).zip([Fault::Io, Fault::NoSpace].into_iter().cycle()) {
        let sim = Sim::new(31);
        let (mut shard, values) = sim.run(write_log(sim.env(0))).expect("ends");
        sim.add_fault(FaultRule::Nth(sim.disk_ops() + number, fault));
        let cleaning = async move { clean(&mut shard, memory_bytes).await };
        let result = sim.run(cleaning).expect("ends");
        let has_failed = !sim.triggered_faults().is_empty();
        sim.clear_faults();
        assert!(has_failed || result.is_ok(), "{result:?}");
        sim.kill();
        sim.run(check(sim.env(0), values)).expect("ends");
        if !has_failed {
            assert!(number > 30, "a cleaning has more operations");
            return;
        }
    }
}
