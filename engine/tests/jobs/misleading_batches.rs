//! Intact batches that are not what they seem: inside a record, with a corrupt offset, or in the file of another log.

use std::sync::Arc;

use millrace_engine::log::offset_checkpoint::LogOffsets;
use millrace_engine::shard::event::{Job, Truncation};
use millrace_engine::storage::{Storage, StorageSettings};
use millrace_engine::wal::replay::RedoRecord;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::layout::{HEADER_BYTES, MAGIC_AT};
use millrace_formats::types::LogId;
use millrace_io::Env;

use crate::jobs::corruption::{LEADER_EPOCH, SEGMENT_BYTES, log_name};
use crate::jobs::test_shard::{
    PARTITION, file_bytes, open, open_job, partition_dir, settings, simulate,
};

fn batch(offset: i64, value: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.push(1, None, Some(value), &[]).unwrap();
    let bytes = builder.finish();
    [&offset.to_be_bytes(), &bytes[8..12], &LEADER_EPOCH.to_be_bytes(), &bytes[16..]].concat()
}

fn batches(value: &[u8]) -> Vec<Vec<u8>> {
    (0..5).map(|offset| batch(offset, value)).collect()
}

/// Recovers a flushed segment, which must not change. Returns the end offset, and whether the partition accepts records.
async fn recover(env: &Env, batches: &[Vec<u8>], job: Job) -> Result<(i64, bool), String> {
    let (path, content) = (partition_dir().join(log_name(0)), batches.concat());
    env.create_dir(&partition_dir()).await.unwrap();
    env.write_file_atomically(&path, content.clone().into()).await.unwrap();
    let recovery_points =
        Arc::new(LogOffsets::from([(LogId { partition: PARTITION, generation: 0 }, 5)]));
    let storage = Storage::new(env.clone(), StorageSettings { recovery_points, ..settings(false) });
    let opened = open(&storage, job).await.map_err(|error| error.to_string());
    assert!(file_bytes(env, &path).await == content, "the file has changed");
    opened.map(|log| (log.active.next_offset, log.unrecoverable_tail.is_none()))
}

#[test]
fn batch_inside_a_corrupt_record_costs_no_later_records() {
    for corrupt in [HEADER_BYTES, MAGIC_AT] {
        simulate(1, async move |env| {
            let mut log = batches(b"value");
            log[1] = batch(1, &batch(1_000, b"of another log"));
            log[3] = batch(3, &batch(1_001, b"of another log"));
            log[1][corrupt] ^= 64;
            let job = open_job(LEADER_EPOCH, Vec::new(), SEGMENT_BYTES);
            let (end, is_writable) = recover(&env, &log, job).await.unwrap();
            assert_eq!(is_writable.then_some(end), (corrupt == HEADER_BYTES).then_some(5));
        });
    }
}

#[test]
fn truncation_keeps_no_later_batch_whose_offset_is_corrupt() {
    simulate(2, async move |env| {
        let mut log = batches(b"value");
        log[1][HEADER_BYTES] ^= 1;
        log[4] = batch(1, b"value");
        let mut job = open_job(LEADER_EPOCH, Vec::new(), SEGMENT_BYTES);
        let Job::Open(request) = &mut job else { unreachable!() };
        request.truncation = Some(Truncation { end_offset: 2, ..Truncation::default() });
        assert_eq!(recover(&env, &log, job).await, Ok((1, false)));
    });
}

#[test]
fn file_of_another_log_does_not_replace_the_records_of_the_wal() {
    for length in (0..400).step_by(10) {
        simulate(3, async move |env| {
            let own = batches(&[1; 100]);
            let redo = RedoRecord {
                generation: 0,
                segment: 0,
                position: own[..4].concat().len() as u64,
                bytes: own[4].clone().into(),
                extents: None,
            };
            let job = || open_job(LEADER_EPOCH, vec![redo.clone()], SEGMENT_BYTES);
            let refusal = recover(&env, &batches(&vec![2; length]), job()).await.unwrap_err();
            assert!(refusal.contains("the write-ahead log"), "{refusal}");
            assert_eq!(recover(&env, &own, job()).await, Ok((5, true)));
        });
    }
}
