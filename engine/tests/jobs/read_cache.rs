//! Replays through the read cache.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use millrace_engine::storage::StorageSettings;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::types::Offset;
use millrace_io::Env;
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};
use millrace_metadata::topic_config::TopicConfig;

use crate::jobs::reads::search;
use crate::jobs::test_shard::{
    COMPACTED_SEGMENT_BYTES, Model, TestShard, batch_of_keys, config, settings, split_batches,
};

/// Has blocks of 64 KiB, so that it works with any size of pages.
const CACHE_BYTES: usize = 960 << 10;
const BATCH_BYTES: usize = 5_000;
const BATCHES: usize = 120;

/// Appends batches, of which the second half repeats a key, and writes them to the segment.
async fn append(shard: &mut TestShard, batches: usize) {
    for number in 0..batches {
        let key = number.min(batches / 2).to_string();
        shard.append(&batch_of_keys(&shard.env, &[key], BATCH_BYTES, None));
        shard.commit();
        shard.wait_until_idle().await;
    }
    shard.flush(false);
    shard.wait_until_idle().await;
    shard.partition.release_memory(0);
}

async fn write_log(env: Env, segment_bytes: i32) -> TestShard {
    let settings = StorageSettings { read_cache_bytes: CACHE_BYTES, ..settings(false) };
    let model = Rc::new(RefCell::new(Model::default()));
    let mut shard = TestShard::start(env, settings, model, 1, segment_bytes).await.unwrap();
    append(&mut shard, BATCHES).await;
    shard
}

/// Reads the whole log, slowly enough for the cache to prepare its memory.
async fn replay(shard: &TestShard) -> Vec<(Offset, Offset, Bytes)> {
    let (mut offset, mut batches) = (0, Vec::new());
    while offset < shard.partition.offsets.log_end() {
        batches.extend(split_batches(&shard.read(offset, 4 * BATCH_BYTES).await));
        offset = batches.last().unwrap().1;
        shard.env.sleep_until(shard.env.now().plus_ms(20)).await;
    }
    batches
}

async fn check_replay(shard: &TestShard) {
    let batches = replay(shard).await;
    assert!(batches == shard.model.borrow().batches);
}

fn run<F: Future<Output = ()> + 'static>(test: impl FnOnce(Rc<Sim>, Env) -> F) {
    let sim = Rc::new(Sim::new(1));
    sim.run(test(Rc::clone(&sim), sim.env(0))).expect("ends");
}

#[test]
fn second_replay_is_served_from_memory() {
    run(async |sim, env| {
        let shard = write_log(env, 1 << 20).await;
        check_replay(&shard).await;
        check_replay(&shard).await;
        let (cached, loaded) = shard.storage.read_cache_bytes();
        assert!(cached > BATCHES * BATCH_BYTES * 3 / 4, "{cached}");
        sim.add_fault(FaultRule::Every(".log".to_owned(), Fault::Io));
        for offset in 0..BATCHES / 2 {
            let read = shard.read(offset as Offset, 1).await;
            assert!(read == shard.model.borrow().batches[offset].2);
        }
        assert_eq!(shard.storage.read_cache_bytes(), (cached, loaded));
    });
}

#[test]
fn search_by_time_reads_little_and_nothing_that_is_cached() {
    run(async |sim, env| {
        let shard = write_log(env, 1 << 20).await;
        let time = BatchHeader::parse(&shard.model.borrow().batches[40].2).unwrap().max_timestamp;
        for bytes in [1..=68 << 10, 0..=0] {
            let before = sim.disk_bytes_read();
            assert_eq!(search(&shard, time).await.unwrap().timestamp, time);
            assert!(bytes.contains(&(sim.disk_bytes_read() - before)));
            check_replay(&shard).await;
            check_replay(&shard).await;
        }
    });
}

#[test]
fn replay_returns_what_was_appended_or_truncated_since_the_last_one() {
    run(async |_, env| {
        let mut shard = write_log(env, 1 << 20).await;
        check_replay(&shard).await;
        append(&mut shard, 30).await;
        check_replay(&shard).await;
        assert_eq!(shard.truncate(20).await.unwrap(), 20);
        shard.model.borrow_mut().truncate(20);
        assert_eq!(shard.storage.read_cache_bytes().0, 0);
        append(&mut shard, BATCHES).await;
        check_replay(&shard).await;
    });
}

#[test]
fn compaction_evicts_the_segments_that_it_replaces() {
    run(async |_, env| {
        let mut shard = write_log(env, 250_000).await;
        let before = replay(&shard).await;
        assert!(shard.storage.read_cache_bytes().0 > 0);
        let compacted = config(COMPACTED_SEGMENT_BYTES);
        let config = TopicConfig { segment_bytes: i32::MAX, ..(*compacted).clone() };
        let request = shard.compaction(shard.partition.sealed().len(), config);
        shard.run_compaction(request).await.unwrap();
        assert!(shard.storage.read_cache_bytes().0 <= 64 << 10, "the active segment stays");
        let after = replay(&shard).await;
        assert!(after.len() < before.len() && after.iter().all(|batch| before.contains(batch)));
    });
}

#[test]
fn failed_or_garbled_read_is_not_served_and_does_not_stay_in_the_cache() {
    for fault in [Fault::FlipBit, Fault::Io] {
        run(async move |sim, env| {
            let shard = write_log(env, 1 << 20).await;
            // Repeated reads of the first block, after which the next read from disk is one for the cache.
            let mut offset = 0;
            while shard.storage.read_cache_bytes().0 == 0 {
                offset = split_batches(&shard.read(offset, 1).await)[0].1 % 2;
                shard.env.sleep_until(shard.env.now().plus_ms(20)).await;
            }
            sim.add_fault(FaultRule::Next(OpKind::Read, ".log".to_owned(), fault));
            check_replay(&shard).await;
            assert_eq!(sim.triggered_faults().len(), 1);
            check_replay(&shard).await;
            assert_eq!(shard.storage.corrupt_ranges(), 0);
        });
    }
}
