//! Cleanings of logs with more keys than the offset map holds.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use millrace_engine::shard::event::{Compaction, CompactionSummary, Event, Job};
use millrace_formats::record::batches::RecordBatches;
use millrace_formats::record::records::Record;
use millrace_formats::record::retain::write_retained;
use millrace_formats::types::Offset;
use millrace_io::Env;
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};

use crate::jobs::test_shard::{
    COMPACTED_SEGMENT_BYTES, TestShard, batch_of_keys, file_bytes, file_names, partition_dir,
    run_job, settings, simulate,
};

/// The map holds 175 keys, a run 256, and the bitmap 32,760 records.
const MEMORY_BYTES: usize = 4_681;
const SPILL_FILE: &str = "millrace-cleaner-keys.tmp";

/// Writes each key twice, in segments that are all sealed.
async fn write_log(env: Env, keys: usize) -> TestShard {
    write_changed_log(env, keys, |batch| batch).await
}

async fn write_changed_log(env: Env, keys: usize, change: impl Fn(Bytes) -> Bytes) -> TestShard {
    let started = TestShard::start(env, settings(false), Rc::default(), 1, COMPACTED_SEGMENT_BYTES);
    let mut shard = started.await.unwrap();
    let names: Vec<_> = (0..2 * keys).map(|number| format!("{:06}", number % keys)).collect();
    let batches = names.chunks(250).map(|names| (names, 4));
    for (names, value_bytes) in batches.chain([(&names[..1], 17_900)]) {
        let batch = change(batch_of_keys(&shard.env, names, value_bytes, None));
        shard.write_through(&batch).await;
    }
    assert_eq!(shard.partition.active().base_offset, 2 * keys as Offset);
    shard
}

fn request(shard: &TestShard, memory_bytes: usize) -> Compaction {
    let config = (*shard.partition.config).clone();
    let mut request = shard.compaction(shard.partition.sealed().len(), config);
    request.limits.dedupe_buffer_bytes = memory_bytes;
    request
}

/// The offset and key of each record in the sealed segments.
async fn records(shard: &TestShard) -> Vec<(Offset, Vec<u8>)> {
    let mut found = Vec::new();
    for segment in shard.partition.sealed().iter() {
        let path = partition_dir().join(format!("{:020}.log", segment.base_offset));
        let bytes = Bytes::from(file_bytes(&shard.env, &path).await);
        for batch in RecordBatches::new(&bytes).map(Result::unwrap) {
            for record in batch.records().map(Result::unwrap) {
                let offset = batch.header.base_offset + i64::from(record.offset_delta);
                found.push((offset, record.key.unwrap().to_vec()));
            }
        }
    }
    found
}

/// Cleans until nothing is dirty, and expects that exactly the latest record of each key is left.
async fn clean(mut shard: TestShard, memory_bytes: usize) -> Vec<CompactionSummary> {
    let written = records(&shard).await.into_iter();
    let latest: BTreeMap<_, _> = written.map(|(offset, key)| (key, offset)).collect();
    let (mut first_dirty_offset, mut summaries) = (0, Vec::new());
    while first_dirty_offset < shard.partition.active().base_offset {
        let request = Compaction { first_dirty_offset, ..request(&shard, memory_bytes) };
        let summary = shard.run_compaction(request).await.unwrap();
        assert!(summary.clean_offset > first_dirty_offset, "{summary:?}");
        first_dirty_offset = summary.clean_offset;
        summaries.push(summary);
    }
    let expected: Vec<_> = latest.into_iter().map(|(key, offset)| (offset, key)).collect();
    assert!(records(&shard).await == expected);
    expect_no_spill_file(&shard.env).await;
    summaries
}

async fn expect_no_spill_file(env: &Env) {
    assert!(!file_names(env, &partition_dir()).await.contains(&SPILL_FILE.to_owned()));
}

/// Returns for each cleaning whether it has sorted the keys.
fn sorts(sim: &Sim, shard: TestShard, memory_bytes: usize) -> Vec<bool> {
    let summaries = sim.run(clean(shard, memory_bytes)).expect("ends");
    summaries.iter().map(|summary| summary.spilled_bytes > 0).collect()
}

#[test]
fn ten_times_the_keys_cost_at_most_twelve_times_as_much() {
    let [few, many] = [1_500, 15_000].map(|keys| {
        let sim = Sim::new(1);
        let shard = sim.run(write_log(sim.env(0), keys)).expect("ends");
        let (operations, read) = (sim.disk_ops(), sim.disk_bytes_read());
        let summaries = sim.run(clean(shard, MEMORY_BYTES)).expect("ends");
        let [summary] = summaries[..] else { panic!("{} cleanings", summaries.len()) };
        let written = summary.bytes_after + summary.spilled_bytes;
        [written, (sim.disk_bytes_read() - read) as u64, sim.disk_ops() - operations]
    });
    assert!(few.iter().zip(many).all(|(few, many)| many <= 12 * few), "{few:?}, {many:?}");
}

#[test]
fn a_log_with_more_records_than_the_bitmap_is_cleaned_in_steps() {
    // The bitmap covers 3,360 records, and the map 18 keys.
    for (keys, expected) in [(2_500, vec![true; 2]), (3_500, vec![true, false])] {
        let sim = Sim::new(2);
        let shard = sim.run(write_log(sim.env(0), keys)).expect("ends");
        let cleanings = async move {
            let (mut shard, mut first_dirty_offset, mut sorts) = (shard, 0, Vec::new());
            for _ in 0..2 {
                let request = Compaction { first_dirty_offset, ..request(&shard, 480) };
                let summary = shard.run_compaction(request).await.unwrap();
                assert!(summary.clean_offset > first_dirty_offset, "{summary:?}");
                first_dirty_offset = summary.clean_offset;
                sorts.push(summary.spilled_bytes > 0);
            }
            // Each record that was covered has removed its predecessor, and nothing else is gone.
            let first = (first_dirty_offset - keys as Offset).max(0);
            let offsets = records(&shard).await.into_iter().map(|(offset, _)| offset);
            assert!(offsets.eq(first..2 * keys as Offset));
            sorts
        };
        assert_eq!(sim.run(cleanings).expect("ends"), expected);
    }
}

#[test]
fn wrong_offsets_within_batches_do_not_mislead_the_sort() {
    // The first memory covers the whole log, and the second 3,360 records, which is within a batch.
    for (memory_bytes, covered) in [(MEMORY_BYTES, 5_000), (480, 3_500)] {
        for offset_delta in [0, 1_000_000, -1_000_000] {
            let misnumber = move |bytes: Bytes| {
                let batch = RecordBatches::new(&bytes).next().unwrap().unwrap();
                let records = batch.records().map(|it| Record { offset_delta, ..it.unwrap() });
                let mut out = Vec::new();
                write_retained(&batch.header, records, None, &mut out).unwrap();
                Bytes::from(out)
            };
            simulate(6, async move |env| {
                let mut shard = write_changed_log(env, 2_500, misnumber).await;
                let summary = shard.run_compaction(request(&shard, memory_bytes)).await.unwrap();
                assert_eq!(summary.clean_offset, covered, "{offset_delta}");
                let keys = records(&shard).await.into_iter().map(|(_, key)| key);
                let latest = (covered - 2_500..5_000).map(|at| format!("{:06}", at % 2_500));
                assert!(keys.eq(latest.map(String::into_bytes)), "{offset_delta}");
            });
        }
    }
}

#[test]
fn running_sorts_together_leave_half_of_the_free_space() {
    const FREE_BYTES: u64 = 640_000;
    for cleanings in [1_usize, 2] {
        let sim = Sim::new(3);
        let shard = sim.run(write_log(sim.env(0), 15_000)).expect("ends");
        shard.storage.share_cleaner_rate(&Arc::new(cleanings.into()));
        sim.set_disk_capacity(Some(1 << 40));
        let env = sim.env(0);
        let free = sim.run(async move { env.free_bytes(&partition_dir()).await }).expect("ends");
        sim.set_disk_capacity(Some((1 << 40) - free.unwrap() + FREE_BYTES));
        let summaries = sim.run(clean(shard, 1 << 18)).expect("ends");
        assert_eq!(summaries[0].clean_offset as usize, FREE_BYTES as usize / 2 / 16 / cleanings);
        assert!(summaries.len() <= 3 * cleanings, "{summaries:?}");
    }
}

#[test]
fn the_map_takes_over_if_the_temporary_file_fails() {
    for (kind, fault) in [
        (OpKind::Open, Fault::NoSpace),
        (OpKind::Write, Fault::NoSpace),
        (OpKind::Read, Fault::Io),
        (OpKind::Read, Fault::FlipBit),
    ] {
        let sim = Sim::new(4);
        let shard = sim.run(write_log(sim.env(0), 1_000)).expect("ends");
        sim.add_fault(FaultRule::Next(kind, SPILL_FILE.to_owned(), fault));
        assert_eq!(sorts(&sim, shard, MEMORY_BYTES), [false, true], "{kind:?}, {fault:?}");
    }
}

#[test]
fn a_shutdown_ends_a_cleaning_at_any_time() {
    // At this rate, the keys are sorted for about 1.5 s and merged for 0.6 s.
    for stop_ms in (0..2_400).step_by(200) {
        simulate(5, async move |env| {
            let shard = write_log(env.clone(), 1_000).await;
            let mut request = request(&shard, MEMORY_BYTES);
            request.limits.io_bytes_per_second = Some(50_000);
            let (stop_at, storage) = (env.now().plus_ms(stop_ms), shard.storage.clone());
            let timer = env.clone();
            env.spawn(async move {
                timer.sleep_until(stop_at).await;
                storage.prepare_stop();
            });
            let last = run_job(&shard.storage, Job::Compact(Box::new(request))).await.pop();
            assert!(matches!(last, Some(Event::Compacted { result: Ok(None), .. })), "{last:?}");
            assert!(env.now() < stop_at.plus_ms(200));
            expect_no_spill_file(&env).await;
        });
    }
}
