//! Segment checkpoints: after a crash, recovery reads only the log after them, unless they do not match it.

use std::path::Path;

use millrace_engine::log::clean_shutdown::CLEAN_SHUTDOWN;
use millrace_engine::partition::segment_checkpoint::{self, SegmentCheckpoint};
use millrace_engine::shard::call::ReadError;
use millrace_engine::storage::recovery::segment_checkpoints::is_segment_checkpoints_file_name;
use millrace_engine::storage::recovery::segment_checkpoints::read_segment_checkpoints;
use millrace_formats::types::TopicPartition;
use millrace_io::Env;
use millrace_io::join_all::join_all;
use millrace_io::sim::Sim;

use crate::broker::checkpoints::{flip_bit, log_path, stats};
use crate::broker::disk::{path, write_file};
use crate::broker::harness::{
    LOG_DIR, SimClient, append, append_value, crash, create_topic, partition, read, shut_down,
    sleep, start, with_broker,
};
use crate::jobs::test_shard::file_bytes;

const RECORDS: i64 = 60;
const RECORDS_AFTER_CHECKPOINT: i64 = 7;
const RECORD_BYTES: usize = 20_000;
const LARGE_RECORDS: usize = 4;
const LARGE_BYTES: usize = 400_000;

/// Appends records, waits for a segment checkpoint, and appends some more. Returns the checkpoint's position.
async fn write_records(client: &SimClient) -> u64 {
    create_topic(client, "orders").await;
    for offset in 0..RECORDS {
        assert_eq!(append(client, "orders", RECORD_BYTES).await, Ok(offset));
    }
    // The records are flushed to the segment, and the checkpoint interval passes.
    sleep(client, 90_000).await;
    let checkpoints = read_all_segment_checkpoints(client.env()).await;
    let orders = partition(client, "orders");
    let (_, checkpoint) =
        checkpoints.iter().find(|(id, _)| *id == orders).expect("it has a checkpoint");
    assert_eq!(checkpoint.offset, RECORDS);
    for offset in 0..RECORDS_AFTER_CHECKPOINT {
        assert_eq!(append(client, "orders", RECORD_BYTES).await, Ok(RECORDS + offset));
    }
    checkpoint.position
}

async fn read_all_segment_checkpoints(env: &Env) -> Vec<(TopicPartition, SegmentCheckpoint)> {
    let mut all = Vec::new();
    for entry in env.list_dir(Path::new(LOG_DIR)).await.unwrap() {
        if is_segment_checkpoints_file_name(&entry.name) {
            all.extend(read_segment_checkpoints(env, &entry.path).await.unwrap());
        }
    }
    all
}

/// Checks that all records except the corrupt one are readable.
async fn check_readable_except(client: &SimClient, corrupt: Option<i64>, end: i64) {
    for offset in 0..end {
        match read(client, "orders", offset).await {
            Err(error) => {
                assert!(
                    corrupt == Some(offset) && error == ReadError::Corrupt,
                    "{offset}: {error}"
                );
            }
            Ok(records) => assert!(corrupt != Some(offset) && !records.is_empty(), "{offset}"),
        }
    }
}

#[test]
fn recovery_reads_only_the_log_after_the_checkpoint() {
    for seed in 80..84 {
        let sim = Sim::new(seed);
        let position = with_broker(&sim, |client| async move { write_records(&client).await });
        crash(&sim, seed % 2 == 0);
        let env = sim.env(0);
        // Far before the checkpoint. Reading the whole segment would find the corrupt record.
        let corrupt = 2;
        let at = position / RECORDS as u64 * corrupt as u64 + 5_000;
        let before = sim.run(async move {
            flip_bit(&env, &log_path(), at).await;
            file_bytes(&env, &log_path()).await
        });
        let before = before.unwrap();
        let after = with_broker(&sim, move |client| async move {
            assert_eq!(append(&client, "orders", 10).await, Ok(RECORDS + RECORDS_AFTER_CHECKPOINT));
            assert_eq!(stats(&client).await.corrupt_ranges, 0, "the start of the segment was read");
            check_readable_except(&client, Some(corrupt), RECORDS + RECORDS_AFTER_CHECKPOINT + 1)
                .await;
            assert_eq!(stats(&client).await.corrupt_ranges, 1, "the read found the corrupt record");
            file_bytes(client.env(), &log_path()).await
        });
        assert!(after.starts_with(&before[..position as usize]), "the segment was truncated");
        // Recover from the same checkpoint again.
        crash(&sim, seed % 2 == 1);
        with_broker(&sim, move |client| async move {
            assert_eq!(
                append(&client, "orders", 10).await,
                Ok(RECORDS + RECORDS_AFTER_CHECKPOINT + 1)
            );
            assert_eq!(stats(&client).await.corrupt_ranges, 0);
            check_readable_except(&client, Some(corrupt), RECORDS + RECORDS_AFTER_CHECKPOINT + 2)
                .await;
        });
    }
}

#[test]
fn mismatched_checkpoint_is_removed_and_the_whole_log_is_read() {
    let sim = Sim::new(90);
    let position = with_broker(&sim, |client| async move { write_records(&client).await });
    crash(&sim, false);
    let env = sim.env(0);
    let changed = sim.run(async move {
        let mut all = Vec::new();
        for entry in env.list_dir(Path::new(LOG_DIR)).await.unwrap() {
            if is_segment_checkpoints_file_name(&entry.name) {
                let mut checkpoints = read_segment_checkpoints(&env, &entry.path).await.unwrap();
                checkpoints
                    .iter_mut()
                    .for_each(|(_, checkpoint)| checkpoint.replay_from_last_offset += 1);
                let content = segment_checkpoint::encode(checkpoints.clone()).into();
                env.write_file_atomically(&entry.path, content).await.unwrap();
                all.extend(checkpoints);
            }
        }
        // Far before the checkpoint. The first records may not be in the WAL, because its files are created meanwhile.
        flip_bit(&env, &log_path(), position / 2 + 5_000).await;
        all
    });
    let changed = changed.unwrap();
    assert!(!changed.is_empty());
    with_broker(&sim, move |client| async move {
        assert_eq!(append(&client, "orders", 10).await, Ok(RECORDS + RECORDS_AFTER_CHECKPOINT));
        // There may be new checkpoints already, because the old WAL files are deleted soon.
        let checkpoints = read_all_segment_checkpoints(client.env()).await;
        assert!(
            checkpoints.iter().all(|checkpoint| !changed.contains(checkpoint)),
            "{checkpoints:?}"
        );
        // Recovery has read the whole log, and repaired the corrupt record from the WAL.
        assert_eq!(stats(&client).await.corrupt_ranges, 0);
        check_readable_except(&client, None, RECORDS + RECORDS_AFTER_CHECKPOINT + 1).await;
    });
}

/// After a clean stop, other programs may have changed the log.
#[test]
fn checkpoints_are_removed_after_a_clean_stop() {
    let sim = Sim::new(91);
    let (_, stop, ended) = start(&sim, |client| async move {
        write_records(&client).await;
        assert!(!read_all_segment_checkpoints(client.env()).await.is_empty());
    });
    shut_down(&sim, &stop, &ended, 2);
    write_file(&sim, path(CLEAN_SHUTDOWN), "{\"version\":0,\"brokerEpoch\":-1}");
    with_broker(&sim, move |client| async move {
        assert_eq!(read_all_segment_checkpoints(client.env()).await, []);
        assert_eq!(append(&client, "orders", 10).await, Ok(RECORDS + RECORDS_AFTER_CHECKPOINT));
    });
}

#[test]
fn recovered_log_gets_a_new_checkpoint_without_appends() {
    let sim = Sim::new(92);
    with_broker(&sim, |client| async move { write_records(&client).await });
    crash(&sim, false);
    with_broker(&sim, |client| async move {
        // Nothing is appended while the checkpoint interval passes.
        sleep(&client, 90_000).await;
        let checkpoints = read_all_segment_checkpoints(client.env()).await;
        let orders = partition(&client, "orders");
        let (_, checkpoint) = checkpoints.iter().find(|(id, _)| *id == orders).expect("it has one");
        assert_eq!(checkpoint.offset, RECORDS + RECORDS_AFTER_CHECKPOINT);
    });
}

/// Appends enough at once to bypass the WAL, which reserves space in the segment file. Returns the file's
/// length.
async fn append_large_records(client: &SimClient, value: u8) -> usize {
    create_topic(client, "orders").await;
    let value = vec![value; LARGE_BYTES];
    let appended =
        join_all((0..LARGE_RECORDS).map(|_| append_value(client, "orders", &value))).await;
    assert!(appended.iter().all(Result::is_ok), "{appended:?}");
    let length = file_bytes(client.env(), &log_path()).await.len();
    assert!(length > (LARGE_RECORDS + 1) * LARGE_BYTES, "no reserved space in {length} bytes");
    // Keeps the simulated clock from jumping ahead: an idle partition would release the space.
    let clock = client.clone();
    client.env().spawn(async move {
        loop {
            sleep(&clock, 1).await;
        }
    });
    length
}

/// Truncating the file at the start would only mean reserving the space again.
#[test]
fn reserved_space_is_kept_after_a_crash() {
    let sim = Sim::new(93);
    let before = with_broker(&sim, |client| async move { append_large_records(&client, 7).await });
    crash(&sim, false);
    with_broker(&sim, move |client| async move {
        assert_eq!(append(&client, "orders", 10).await, Ok(LARGE_RECORDS as i64));
        assert_eq!(file_bytes(client.env(), &log_path()).await.len(), before);
        // The idle partition releases it.
        sleep(&client, 90_000).await;
        assert!(file_bytes(client.env(), &log_path()).await.len() < before);
    });
}

/// The simulated disk does not distinguish written zeros from reserved space.
#[test]
fn zeros_at_the_end_of_a_batch_are_not_taken_for_reserved_space() {
    let sim = Sim::new(94);
    with_broker(&sim, |client| async move { append_large_records(&client, 0).await });
    crash(&sim, false);
    with_broker(&sim, |client| async move {
        assert_eq!(append(&client, "orders", 10).await, Ok(LARGE_RECORDS as i64));
        check_readable_except(&client, None, LARGE_RECORDS as i64 + 1).await;
    });
}
