//! Reads of remote segments that are intact, compacted, divergent or corrupt.

use std::cmp::Reverse;
use std::sync::Arc;

use futures_lite::future::or;
use millrace_base::typed_call::TypedCall;
use millrace_engine::log::transaction_index::AbortedTransaction;
use millrace_engine::shard::call::{Call, Isolation, ReadError, ReadPart, Reply};
use millrace_engine::shard::tiering::{FindAborted, LocalAborted};
use millrace_formats::types::Offset;
use millrace_io::join_all::join_all;

use super::FetchLimits;
use super::remote_log::RemoteLog;
use super::test_log::{ID, LATENCY_MS, Segment, TestLog, UNLIMITED, batches, timestamp};
use crate::Host;
use crate::settings::TieringSettings;

const BLOCK_BYTES: u64 = 8_192;
const MEMORY: u64 = 32 * BLOCK_BYTES;

fn log_of(segments: Offset, records: Offset) -> TestLog {
    let mut log = TestLog::new(MEMORY);
    for n in 0..segments {
        log.add(&Segment::new(n * records..(n + 1) * records, 0));
    }
    log
}

/// Its producer id is its first offset.
const fn aborted(
    first_offset: Offset,
    last_offset: Offset,
    last_stable_offset: Offset,
) -> AbortedTransaction {
    AbortedTransaction { producer_id: first_offset, first_offset, last_offset, last_stable_offset }
}

fn abort_locally(log: &TestLog, aborted: Vec<AbortedTransaction>, local_start: Offset) {
    let local = LocalAborted { aborted, local_start };
    log.host.on_call(move |_| <FindAborted as TypedCall<Call>>::wrap_reply(Ok(local.clone())));
}

fn aborted_at(log: &TestLog, offset: Offset) -> Vec<Offset> {
    log.host.run(log.read(offset, 1)).unwrap().aborted.iter().map(|it| it.1).collect()
}

#[test]
fn every_offset_is_found_whatever_the_sizes_of_batches_chunks_and_index_intervals() {
    for compressed_chunk in [None, Some(1_000), Some(30_000)] {
        for index_interval in [0, 4_096, u32::MAX] {
            let batches =
                [batches(0..100, 0, 200), batches(100..104, 0, 70_000), batches(104..200, 0, 200)]
                    .concat();
            let segment = Segment {
                offsets: 0..200,
                batches,
                compressed_chunk,
                index_interval,
                ..Default::default()
            };
            let mut log = TestLog::new(MEMORY);
            log.add(&segment);
            for offset in (0..200).rev() {
                let part = log.host.run(log.read(offset, 1)).unwrap();
                assert!(part.records.concat() == segment.batches[offset as usize / 2], "{offset}");
            }
            assert!(log.consume(0) == (segment.batches.concat(), None));
        }
    }
}

#[test]
fn first_record_takes_three_round_trips_and_later_segments_take_none_of_their_own() {
    let log = log_of(40, 200);
    let started = log.host.now();
    log.host.run(log.read(100, 1)).unwrap();
    assert!(log.host.now().ms_since(started) < 4 * LATENCY_MS);
    assert!(log.tiering.current_stats().downloads.bytes < 4 * BLOCK_BYTES);
    let bytes = log.consume(102).0.len() as u64;
    let round_trips = log.host.now().ms_since(started) / LATENCY_MS;
    assert!(round_trips < bytes / BLOCK_BYTES / 6, "{round_trips} for {bytes} bytes");
    assert!(log.tiering.current_stats().downloads.bytes < bytes * 11 / 10);
}

// KAFKA-19763
#[test]
fn more_readers_than_fit_into_memory_take_turns_without_repeated_downloads() {
    let log = &log_of(100, 200);
    let read_segment = async |n: Offset| {
        let (mut offset, mut bytes) = (n * 200, 0);
        while offset < (n + 1) * 200 {
            let part = log.read(offset, 2_000).await.unwrap();
            (offset, bytes) = (part.next_offset, bytes + part.bytes as u64);
            assert!(log.tiering.current_stats().cache_bytes <= MEMORY / 2 + BLOCK_BYTES);
            log.tiering.host.sleep_ms(5).await;
        }
        bytes
    };
    let bytes: u64 = log.host.run(join_all((0..100).map(read_segment))).iter().sum();
    let downloaded = log.tiering.current_stats().downloads.bytes;
    assert!(downloaded < bytes * 3 / 2, "{downloaded} for {bytes} bytes");
}

#[test]
fn downloads_of_a_consumer_that_has_left_do_not_block_others() {
    let log = log_of(1, 10_000);
    log.host.run(log.read(0, 1)).unwrap();
    log.host.run(log.tiering.fetch((0..200).map(|n| log.request(n * 40, 1)).collect(), UNLIMITED));
    let started = log.host.now();
    log.host.run(log.read(9_900, 1)).unwrap();
    assert!(log.host.now().ms_since(started) < 3_000);
}

#[test]
fn a_slow_consumer_of_many_partitions_gets_all_of_them_and_blocks_no_other() {
    let log = &log_of(1, 10_000);
    let mut offsets = Vec::from_iter((0..40).map(|n| n * 200));
    let slow = async {
        while offsets.iter().any(|offset| offset % 200 == 0) {
            let requests = offsets.iter().map(|offset| log.request(*offset, 9_000)).collect();
            let parts = log.tiering.fetch(requests, FetchLimits { bytes: 9_000, ..UNLIMITED });
            let mut parts = Vec::from_iter(parts.await.into_iter().flatten());
            parts.sort_by_key(|it| it.bytes > 0);
            offsets = parts.iter().map(|it| it.next_offset).collect();
            log.tiering.host.sleep_ms(1_000).await;
        }
    };
    let other = async {
        for offset in (8_000..10_000).step_by(10) {
            log.tiering.host.sleep_ms(500).await;
            assert!(log.tiering.host.timeout(10 * LATENCY_MS, log.read(offset, 1)).await.is_some());
        }
        panic!("some partitions get no records");
    };
    log.host.run(or(slow, other));
}

#[test]
fn many_searches_block_no_consumer() {
    let log = log_of(1, 20_000);
    let search = async |n: Offset| {
        let (tiering, replica) = (log.tiering.clone(), Arc::new(log.replica.clone()));
        RemoteLog { tiering, replica, start: n * 40, end: 20_000 }.first_since(0).await
    };
    let searches = async { join_all((0..490).map(search)).await.is_empty() };
    let read = async {
        log.tiering.host.sleep_ms(5 * LATENCY_MS).await;
        log.tiering.host.timeout(10 * LATENCY_MS, log.read(19_900, 1)).await.is_some()
    };
    assert!(log.host.run(or(searches, read)));
}

// KAFKA-14915, KAFKA-19462
#[test]
fn one_fetch_serves_several_reads_within_its_limit() {
    let (log, one) = (log_of(3, 20), 500);
    log.consume(0);
    for (bytes, expected) in [(99 * one, [4, 24, 44]), (3 * one, [4, 22, 40]), (0, [2, 20, 40])] {
        let requests = [0, 20, 40].map(|offset| log.request(offset, 2 * one)).into();
        let parts = log.host.run(log.tiering.fetch(requests, FetchLimits { bytes, ..UNLIMITED }));
        assert_eq!(Vec::from_iter(parts.iter().flatten().map(|it| it.next_offset)), expected);
    }
}

#[test]
fn quota_limits_the_rate() {
    let log = log_of(2, 200);
    log.host
        .settings
        .set(TieringSettings { read_bytes_per_second: Some(1_000), ..Default::default() });
    let (started, bytes) = (log.host.now(), log.consume(0).0.len() as u64);
    assert!(log.host.now().ms_since(started).abs_diff(bytes) < bytes / 10);
}

// KAFKA-15388
#[test]
fn gaps_of_compaction_are_skipped_up_to_the_local_log() {
    let mut log = TestLog::new(MEMORY);
    let kept = [batches((10..900).step_by(6), 0, 200), Vec::new(), batches([2_500], 0, 200)];
    for (start, batches) in (0..).step_by(1_000).zip(kept.clone()) {
        log.add(&Segment { offsets: start..start + 1_000, batches, ..Default::default() });
    }
    log.host.on_call(|call| {
        assert!(matches!(call, Call::Read(read) if read.items[0].offset == 3_000));
        Reply::Read(vec![Ok(ReadPart { next_offset: 3_001, ..ReadPart::default() })].into())
    });
    assert!(log.consume(0) == (kept.concat().concat(), None));
}

#[test]
fn a_missing_segment_is_never_skipped() {
    let mut log = log_of(1, 20);
    log.add(&Segment::new(40..60, 0));
    assert!(
        log.consume(0) == (batches(0..20, 0, 200).concat(), Some(ReadError::RemoteUnavailable))
    );
    assert_eq!(log.consume(40).1, None);
}

#[test]
fn records_and_markers_of_an_abandoned_history_are_ignored() {
    let mut log = TestLog::new(MEMORY);
    log.isolation = Isolation::Committed;
    log.add(&Segment { aborted: vec![aborted(2, 150, 4)], ..Segment::new(0..200, 0) });
    log.add(&Segment { aborted: vec![aborted(4, 120, 121)], ..Segment::new(100..160, 1) });
    let expected = [batches(0..100, 0, 200), batches(100..160, 1, 200)].concat().concat();
    assert!(log.consume(0) == (expected, None));
    assert_eq!(aborted_at(&log, 10), [4]);
}

// KAFKA-17801
#[test]
fn aborted_transactions_are_found_in_later_segments_and_in_the_local_log() {
    let mut log = TestLog::new(MEMORY);
    log.isolation = Isolation::Committed;
    for (start, ended) in [(0, aborted(0, 5, 2)), (20, aborted(8, 25, 2)), (40, aborted(10, 45, 2))]
    {
        log.add(&Segment {
            aborted: vec![ended],
            open_since: Some(2),
            ..Segment::new(start..start + 20, 0)
        });
    }
    // The last segment leaves the local log during the read.
    log.replica.local_start = 40;
    abort_locally(&log, vec![aborted(2, 70, 71)], 60);
    for (offset, expected) in
        [(0, &[0][..]), (4, &[0, 2]), (6, &[2]), (10, &[2, 8, 10]), (26, &[2, 10])]
    {
        assert_eq!(aborted_at(&log, offset), expected, "offset {offset}");
    }
}

// KAFKA-16780
#[test]
fn indexes_after_the_end_of_all_open_transactions_are_not_downloaded() {
    let mut log = TestLog::new(MEMORY);
    log.isolation = Isolation::Committed;
    for n in 0..30 {
        log.add(&Segment { open_since: Some(n * 400), ..Segment::new(n * 400..(n + 1) * 400, 0) });
    }
    assert!(aborted_at(&log, 0).is_empty());
    log.sleep_ms(10_000);
    assert!(log.tiering.current_stats().downloads.count <= 10);
}

#[test]
fn a_flipped_bit_in_any_object_never_gives_wrong_or_skipped_records() {
    let batches = batches(0..28, 3, 60);
    let segment = Segment { batches, aborted: vec![aborted(0, 27, 28)], ..Segment::new(0..28, 3) };
    let starts = Vec::from_iter((0..14).map(|n| segment.batches[..n].concat().len()));
    for (object, is_from_kafka) in [(0, false), (1, false), (1, true), (2, false), (3, false)] {
        // A sample is enough for the manifest, and for the bytes that the checksum of a batch covers.
        let is_tried = |at: &usize| match object {
            0 => {
                starts.iter().any(|start| (*start..start + 17).contains(at))
                    || at.is_multiple_of(41)
            }
            2 => at.is_multiple_of(2),
            _ => true,
        };
        for position in (0..).filter(is_tried) {
            let mut log = TestLog::new(32 * 1_024);
            abort_locally(&log, Vec::new(), 28);
            let keys = log.add(&segment);
            let key = [&keys.log, &keys.indexes, &keys.manifest, &keys.checksums][object];
            if position >= log.store.objects.borrow()[key].len() {
                break;
            }
            log.change(key, |bytes| bytes[position] ^= 1 << (position % 3));
            match is_from_kafka {
                true => drop(log.store.objects.borrow_mut().remove(&keys.checksums)),
                false => log.isolation = Isolation::Committed,
            }
            for offset in (0..28).rev().step_by(2) {
                match log.host.run(log.read(offset, 1)) {
                    Ok(part) => {
                        assert!(
                            part.records[0] == segment.batches[offset as usize / 2],
                            "{key} {position} {offset}"
                        );
                        assert!(is_from_kafka || part.aborted == [(0, 0)], "{key} {position}");
                    }
                    // Offset indexes are only hints.
                    Err(error) => assert!(
                        error == ReadError::Corrupt && !is_from_kafka,
                        "{key} {position} {error}"
                    ),
                }
            }
        }
    }
}

#[test]
fn failures_are_limited_to_their_range_and_end_with_their_cause() {
    let (mut log, segment) = (TestLog::new(MEMORY), Segment::new(0..400, 0));
    let key = log.add(&segment).log;
    log.store.is_down.set(true);
    assert_eq!(log.consume(0).1, Some(ReadError::Storage));
    log.store.is_down.set(false);
    log.sleep_ms(1_000);
    let before = segment.batches[..50].concat();
    let intact = log.change(&key, |bytes| {
        bytes[before.len() + 100] ^= 1;
        bytes.pop();
    });
    assert!(log.consume(0) == (before, Some(ReadError::Corrupt)));
    let (later, error) = log.consume(150);
    assert!(!later.is_empty() && error == Some(ReadError::Corrupt));
    log.change(&key, |bytes| *bytes = intact.to_vec());
    log.sleep_ms(1_000);
    assert!(log.consume(0) == (intact.to_vec(), None));
}

#[test]
fn searches_by_time_ignore_records_outside_of_the_log() {
    let log = log_of(4, 100);
    for (start, end) in (0..330).map(|start| (start, 330 + start % 36 * 2)) {
        let remote = RemoteLog {
            tiering: log.tiering.clone(),
            replica: Arc::new(log.replica.clone()),
            start,
            end,
        };
        for since in [0, 700, 1_000, 1_009] {
            let mut matches = (start..end).filter(|offset| timestamp(*offset) >= since);
            let newest =
                matches.clone().max_by_key(|offset| (timestamp(*offset), Reverse(*offset)));
            let found =
                [log.host.run(remote.first_since(since)), log.host.run(remote.newest_since(since))];
            assert_eq!(
                found.map(|it| it.unwrap().map(|it| it.offset)),
                [matches.next(), newest],
                "{start} {since}"
            );
        }
    }
}

#[test]
fn a_follower_gets_the_epochs_of_a_segment_only_if_they_are_intact() {
    let mut log = log_of(1, 20);
    let keys = log.add(&Segment::new(20..40, 4));
    let segments = log.host.run(log.tiering.segments_at(ID, 40)).unwrap();
    let state = || log.host.run(log.tiering.state_after(ID, "orders", &segments[0], 0));
    assert_eq!(state().map(|it| (it.offset, it.epochs)).unwrap(), (40, log.replica.epochs.clone()));
    log.change(&keys.indexes, |bytes| *bytes.iter_mut().nth_back(1).unwrap() ^= 1);
    assert!(state().is_err());
}
