//! The job that cleans a log.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use millrace_engine::log::segment::SealedSegment;
use millrace_engine::storage::Storage;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::types::Offset;
use millrace_io::Env;
use millrace_metadata::topic_config::TopicConfig;

use crate::jobs::test_shard::{
    COMPACTED_SEGMENT_BYTES, Model, TestShard, batch_of_keys, file_bytes, open, open_job,
    overwrite, partition_dir, settings, simulate, split_batches,
};

/// A log with several sealed segments. Each batch has one record, and there are only a few keys.
async fn write_log(env: Env, keys: usize) -> TestShard {
    let model = Rc::new(RefCell::new(Model::default()));
    let started = TestShard::start(env, settings(false), model, 1, COMPACTED_SEGMENT_BYTES).await;
    let mut shard = started.unwrap();
    for number in 0.. {
        let key = (number % keys).to_string();
        let records = batch_of_keys(&shard.env, &[key], 1_000, None);
        shard.append(&records);
        shard.commit();
        shard.wait_until_idle().await;
        shard.flush(false);
        shard.wait_until_idle().await;
        if shard.partition.sealed().len() == 4 {
            break;
        }
    }
    shard
}

fn config(shard: &TestShard) -> TopicConfig {
    (*shard.partition.config).clone()
}

/// Offsets of the records before `end`, of which each batch has one or none.
async fn offsets(shard: &TestShard, end: Offset) -> Vec<Offset> {
    let (mut offset, mut found) = (0, Vec::new());
    while offset < end {
        let batches = split_batches(&shard.read(offset, 1 << 20).await);
        offset = batches.last().expect("batches up to the end").1;
        let has_record = |batch: &&(Offset, Offset, Bytes)| {
            batch.0 < end && BatchHeader::parse(&batch.2).unwrap().record_count > 0
        };
        found.extend(batches.iter().filter(has_record).map(|batch| batch.0));
    }
    found
}

#[test]
fn keys_that_exceed_the_offset_map_are_sorted_on_disk() {
    simulate(30, async move |env| {
        let mut shard = write_log(env, 20).await;
        let end = shard.partition.sealed()[3].next_offset;
        // The smaller maps have room for 9 and 10 of the 20 keys.
        for (bytes, load_factor, spills) in
            [(240, 0.9, true), (2_400, 0.9, false), (2_400, 0.1, true)]
        {
            let mut request = shard.compaction(shard.partition.sealed().len(), config(&shard));
            request.limits.dedupe_buffer_bytes = bytes;
            request.limits.load_factor = load_factor;
            let summary = shard.run_compaction(request).await.unwrap();
            assert_eq!((summary.clean_offset, summary.spilled_bytes > 0), (end, spills));
        }
        let sealed = shard.partition.sealed();
        assert!(sealed.len() < 4, "small segments are joined: {sealed:?}");
        assert_eq!(sealed.last().map(|last| last.next_offset), Some(end));
        assert_eq!(offsets(&shard, end).await, (end - 20..end).collect::<Vec<_>>());
    });
}

#[test]
fn only_compacted_logs_are_opened_with_their_first_timestamps() {
    simulate(33, async move |env| {
        let mut shard = write_log(env.clone(), 3).await;
        shard.stop_cleanly().await;
        let first_timestamps = |segments: &[SealedSegment]| {
            segments.iter().map(|segment| segment.first_timestamp).collect::<Vec<_>>()
        };
        let written = first_timestamps(shard.partition.sealed());
        assert!(written.iter().all(|timestamp| *timestamp > 0), "{written:?}");
        let unknown = vec![-1; written.len()];
        for (segment_bytes, expected) in
            [(COMPACTED_SEGMENT_BYTES, written), (COMPACTED_SEGMENT_BYTES + 1, unknown)]
        {
            let storage = Storage::new(env.clone(), settings(true));
            let opened = open(&storage, open_job(1, Vec::new(), segment_bytes)).await.unwrap();
            assert_eq!(first_timestamps(&opened.sealed), expected);
        }
    });
}

#[test]
fn corrupt_segments_are_not_cleaned() {
    simulate(31, async move |env| {
        let mut shard = write_log(env.clone(), 3).await;
        let sealed = shard.partition.sealed().to_vec();
        let path = partition_dir().join(format!("{:020}.log", sealed[1].base_offset));
        overwrite(&env, &path, 5_000, b"corrupt").await;
        let bytes = file_bytes(&env, &path).await;
        let request = shard.compaction(4, config(&shard));
        let error = shard.run_compaction(request).await.unwrap_err();
        assert!(error.is_corruption && error.path.ends_with(".log"), "{error}");
        assert_eq!(shard.partition.sealed(), sealed);
        assert_eq!(file_bytes(&env, &path).await, bytes);
    });
}

#[test]
fn the_bandwidth_limit_holds_for_reads_and_writes() {
    simulate(32, async move |env| {
        let mut shard = write_log(env.clone(), 1_000).await;
        let mut request = shard.compaction(4, config(&shard));
        request.limits.io_bytes_per_second = Some(10_000);
        let bytes: u64 = request.segments.iter().map(|segment| segment.bytes).sum();
        let start = env.now();
        let summary = shard.run_compaction(request).await.unwrap();
        assert_eq!((summary.bytes_before, summary.bytes_after), (bytes, bytes));
        // Two passes read everything, one writes it.
        let seconds = (env.now().0 - start.0) / 1_000_000_000;
        let expected = 3 * bytes / 10_000;
        assert!((expected - 1..=expected + 1).contains(&seconds), "{seconds} s, not {expected} s");
    });
}
