//! What a cleaning keeps.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::batches::RecordBatches;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::compression::CompressionType;
use millrace_formats::record::control::{EndTransactionMarker, end_transaction_batch};
use millrace_formats::record::recompress::recompress;
use millrace_formats::types::{Offset, ProducerId};
use proptest::collection::vec;
use proptest::prelude::any;

use super::filter::{KeyCollector, LatestRecords, RecordFilter, RetentionRules};
use super::key_sorter::{ENTRY_BYTES, KeySorter, SortLimits};
use super::offset_map::OffsetMap;
use super::transactions::{AbortedTransaction, Transactions};
use super::{KeyIndex, LastRecord};

const RETENTION_MS: i64 = 1_000;

/// A log, and what the cleaner knows about it.
#[derive(Default, Clone)]
struct Log {
    batches: Vec<Bytes>,
    producers: BTreeMap<ProducerId, LastRecord>,
    aborted: Vec<AbortedTransaction>,
}

/// Appends a batch with these keys and values. The timestamp of each record is its offset plus 100.
fn batch(options: BatchOptions, records: &[(&str, Option<&str>)]) -> Bytes {
    let mut builder = BatchBuilder::new(options);
    for ((key, value), offset) in records.iter().zip(options.base_offset..) {
        let value = value.map(str::as_bytes);
        builder.push(100 + offset, Some(key.as_bytes()), value, &[(b"h", None)]).unwrap();
    }
    builder.finish()
}

fn at(base_offset: Offset) -> BatchOptions {
    BatchOptions { base_offset, partition_leader_epoch: 5, ..BatchOptions::default() }
}

fn by_producer(producer_id: ProducerId, base_offset: Offset, transactional: bool) -> BatchOptions {
    let base_sequence = base_offset as i32 * 10;
    BatchOptions { producer_id, producer_epoch: 0, base_sequence, transactional, ..at(base_offset) }
}

impl Log {
    fn of(batches: impl Into<Vec<Bytes>>) -> Self {
        Self { batches: batches.into(), ..Self::default() }
    }

    /// Cleans the whole log. Returns the latest delete horizon.
    fn clean(&mut self, now_ms: i64) -> Option<i64> {
        self.rewrite(self.map_keys(0), now_ms)
    }

    fn collect<K: KeyIndex>(&self, keys: K, start: Offset, mut on_batch: impl FnMut(&mut K)) -> K {
        let mut collector = KeyCollector::new(keys, Transactions::new(&self.aborted, 0), start);
        for batch in &self.batches {
            collector.add_batch(&BatchHeader::parse(batch).unwrap(), batch, u64::MAX).unwrap();
            on_batch(collector.keys());
        }
        collector.into_keys()
    }

    fn map_keys(&self, first_dirty_offset: Offset) -> LatestRecords {
        let map = OffsetMap::new(1 << 16, 0.9, 1_000, 3, -1);
        LatestRecords::Map(self.collect(map, first_dirty_offset, |_| {}))
    }

    fn sort_keys(&self, first_dirty_offset: Offset, memory_bytes: usize) -> LatestRecords {
        let mut runs: Vec<Vec<u8>> = Vec::new();
        let mut store = |sorter: &mut KeySorter| {
            if let Some(run) = sorter.complete_run() {
                runs.push(run.iter().flat_map(|entry| entry.to_be_bytes()).collect());
                sorter.begin_run();
            }
        };
        let sorter = KeySorter::new(SortLimits::new(memory_bytes, u64::MAX), 3, first_dirty_offset);
        let mut sorter = self.collect(sorter, Offset::MIN, &mut store);
        sorter.finish();
        store(&mut sorter);
        let mut parts: Vec<_> = runs.iter().map(|run| run.chunks(3 * ENTRY_BYTES)).collect();
        let mut merger = sorter.into_merger(runs.len());
        while let Some(run) = merger.drained_run() {
            merger.refill(parts[run].next().unwrap_or_default());
        }
        LatestRecords::Bitmap(merger.into_bitmap())
    }

    fn rewrite(&mut self, latest: LatestRecords, now_ms: i64) -> Option<i64> {
        let producers = self.producers.clone();
        let rules = RetentionRules { now_ms, delete_retention_ms: RETENTION_MS, producers };
        let transactions = Transactions::new(&self.aborted, 0);
        let mut filter = RecordFilter::new(latest, transactions, rules);
        let mut cleaned = Vec::new();
        for batch in &self.batches {
            let header = BatchHeader::parse(batch).unwrap();
            let mut out = Vec::new();
            let kept = filter.filter(&header, batch, u64::MAX, false, &mut out).unwrap();
            assert_eq!(kept.is_some(), !out.is_empty());
            cleaned.extend(kept.map(|_| Bytes::from(out)));
        }
        assert!(filter.is_in_step(Offset::MAX));
        self.batches = cleaned;
        filter.stats().last_delete_horizon_ms
    }

    /// Offset, timestamp, key and value of each record.
    fn records(&self) -> Vec<(Offset, i64, String, Option<String>)> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let mut found = Vec::new();
        for bytes in &self.batches {
            let (head, records) = bytes.split_first_chunk().unwrap();
            let crc = millrace_formats::record::batch::checksum(head, records);
            assert_eq!(BatchHeader::parse(bytes).unwrap().crc, crc);
            for batch in RecordBatches::new(bytes) {
                let batch = batch.unwrap();
                for record in batch.records() {
                    let record = record.unwrap();
                    assert_eq!(record.headers.len(), 1);
                    found.push((
                        batch.header.base_offset + i64::from(record.offset_delta),
                        batch.header.base_timestamp + record.timestamp_delta,
                        text(record.key.unwrap()),
                        record.value.map(text),
                    ));
                }
            }
        }
        found
    }

    fn offsets(&self) -> Vec<Offset> {
        self.records().iter().map(|record| record.0).collect()
    }

    fn headers(&self) -> Vec<BatchHeader> {
        self.batches.iter().map(|batch| BatchHeader::parse(batch).unwrap()).collect()
    }
}

#[test]
fn the_latest_record_of_each_key_is_kept() {
    let first = batch(at(0), &[("a", Some("1")), ("b", Some("2")), ("c", Some("3"))]);
    let second = batch(at(3), &[("a", Some("4")), ("d", Some("5"))]);
    let third = batch(at(5), &[("d", Some("6")), ("c", Some("7"))]);
    let mut log = Log::of([first.clone(), second, third.clone()]);
    assert_eq!(log.clean(0), None);
    let record = |offset, key: &str, value: &str| {
        (offset, 100 + offset, key.to_owned(), Some(value.to_owned()))
    };
    let expected =
        [record(1, "b", "2"), record(3, "a", "4"), record(5, "d", "6"), record(6, "c", "7")];
    assert_eq!(log.records(), expected);
    let before = BatchHeader::parse(&first).unwrap();
    let after = log.headers()[0];
    assert_eq!((after.base_offset, after.last_offset_delta, after.record_count), (0, 2, 1));
    assert_eq!((after.base_timestamp, after.max_timestamp), (101, 101));
    assert_eq!(after.partition_leader_epoch, before.partition_leader_epoch);
    assert_eq!(log.batches[2], third, "batches without removed records do not change");
}

#[test]
fn compressed_batches_keep_their_codec() {
    for codec in [1, 2, 3, 4].map(|id| CompressionType::from_id(id).unwrap()) {
        let compressed = |batch: Bytes| {
            recompress(&batch, &BatchHeader::parse(&batch).unwrap(), codec, None, 1 << 20).unwrap()
        };
        let first = compressed(batch(at(0), &[("a", Some("1")), ("b", Some("2"))]));
        let second = compressed(batch(at(2), &[("a", Some("3"))]));
        let mut log = Log::of([first, second.clone()]);
        log.clean(0);
        assert_eq!(log.offsets(), [1, 2]);
        assert_eq!(log.headers()[0].compression_type(), Some(codec));
        assert_eq!(log.batches[1], second);
    }
}

/// KIP-534: consumers have `delete.retention.ms` to see a tombstone, counted from the first cleaning that finds it.
#[test]
fn tombstones_stay_until_their_delete_horizon() {
    let batches =
        [batch(at(0), &[("a", Some("1"))]), batch(at(1), &[("a", None), ("b", Some("2"))])];
    let mut log = Log::of(batches);
    assert_eq!(log.clean(50), Some(50 + RETENTION_MS));
    let expected = log.records();
    assert_eq!((log.offsets(), expected[0].1), (vec![1, 2], 101));
    assert!(log.headers()[0].has_delete_horizon());
    let before = log.batches.clone();
    assert_eq!(log.clean(49 + RETENTION_MS), Some(50 + RETENTION_MS));
    assert_eq!(log.batches, before, "the horizon does not move");
    assert_eq!(log.clean(50 + RETENTION_MS), None);
    assert_eq!(log.records(), expected[1..]);
}

#[test]
fn the_last_batch_of_a_producer_is_kept_without_records() {
    let batches = [
        batch(by_producer(7, 0, false), &[("a", Some("1"))]),
        batch(by_producer(7, 1, false), &[("a", Some("2")), ("b", Some("3"))]),
        batch(at(3), &[("a", Some("4")), ("b", Some("5"))]),
    ];
    let mut log = Log::of(batches);
    log.producers.insert(7, LastRecord { data_offset: Some(2), epoch: 0 });
    log.clean(0);
    assert_eq!(log.offsets(), [3, 4]);
    let empty = log.headers()[0];
    assert_eq!((empty.base_offset, empty.last_offset(), empty.record_count), (1, 2, 0));
    assert_eq!((empty.producer_id, empty.base_sequence, empty.last_sequence()), (7, 10, 11));
    assert_eq!((empty.base_timestamp, empty.max_timestamp), (-1, 102));
    log.producers.clear();
    log.clean(0);
    assert_eq!(log.headers().len(), 1);
}

fn marker(producer_id: ProducerId, offset: Offset, commit: bool) -> Bytes {
    let end = EndTransactionMarker { commit, coordinator_epoch: 0 };
    let mut marker = end_transaction_batch(producer_id, 0, 0, end).unwrap().to_vec();
    marker[..8].copy_from_slice(&offset.to_be_bytes());
    marker.into()
}

/// The markers stay until nothing else is left of their transactions, and then until their delete horizon.
#[test]
fn aborted_transactions_are_removed_before_their_markers() {
    let mut log = Log::of([
        batch(at(0), &[("a", Some("1"))]),
        batch(by_producer(7, 1, true), &[("a", Some("aborted"))]),
        batch(by_producer(8, 2, true), &[("b", Some("committed"))]),
        marker(7, 3, false),
        marker(8, 4, true),
    ]);
    let aborted = AbortedTransaction {
        producer_id: 7,
        first_offset: 1,
        last_offset: 3,
        last_stable_offset: 2,
    };
    log.aborted.push(aborted);
    let offsets =
        |log: &Log| log.headers().iter().map(|batch| batch.base_offset).collect::<Vec<_>>();
    assert_eq!(log.clean(0), None);
    assert_eq!(offsets(&log), [0, 2, 3, 4]);
    assert_eq!(log.clean(10), Some(10 + RETENTION_MS), "nothing else is left of the aborted one");
    assert_eq!(offsets(&log), [0, 2, 3, 4]);
    log.clean(10 + RETENTION_MS);
    assert_eq!(offsets(&log), [0, 2, 4]);
}

/// A batch: its producer, whether a commit or an abort follows, and for each record its key and whether it has a value. Key 0 is null.
type Step = (ProducerId, Option<bool>, Vec<(u8, bool)>);

/// Producer 0 writes outside of transactions. The others commit or abort theirs, at the end of the log at the latest.
fn log_of(steps: &[Step]) -> Log {
    let (mut log, mut offset, mut open) = (Log::default(), 0, BTreeMap::new());
    let last_steps = [1, 2].map(|producer_id| (producer_id, Some(false), vec![(0, true)]));
    for &(producer_id, commit, ref records) in steps.iter().chain(&last_steps) {
        let mut builder = BatchBuilder::new(by_producer(producer_id, offset, producer_id > 0));
        for (key, has_value) in records {
            let key = (*key > 0).then_some(std::slice::from_ref(key));
            builder.push(100, key, has_value.then_some(b"value"), &[]).unwrap();
        }
        log.batches.push(builder.finish());
        let first_offset = *open.entry(producer_id).or_insert(offset);
        offset += records.len() as Offset;
        log.producers.insert(producer_id, LastRecord { data_offset: Some(offset - 1), epoch: 0 });
        let Some(commit) = commit.filter(|_| producer_id > 0) else { continue };
        log.batches.push(marker(producer_id, offset, commit));
        open.remove(&producer_id);
        let (last_offset, last_stable_offset) = (offset, first_offset);
        let ended =
            AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset };
        log.aborted.extend((!commit).then_some(ended));
        offset += 1;
    }
    log
}

proptest::proptest! {
    #[test]
    fn sorted_keys_leave_the_same_bytes_as_a_map_of_all_keys(
        steps in vec((0..3_i64, any::<Option<bool>>(), vec((0..40_u8, any::<bool>()), 1..6)), 0..60),
        first_dirty_offset in 0..100_i64,
        memory_bytes in 48..2_000_usize,
    ) {
        let mut mapped = log_of(&steps);
        let mut sorted = mapped.clone();
        // Later cleanings find gaps, empty batches, and delete horizons before and after their end.
        let times = [0, 10, RETENTION_MS, 3 * RETENTION_MS];
        for (now_ms, dirty) in times.into_iter().zip([first_dirty_offset, 0].into_iter().cycle()) {
            let horizon = mapped.rewrite(mapped.map_keys(dirty), now_ms);
            assert_eq!(sorted.rewrite(sorted.sort_keys(dirty, memory_bytes), now_ms), horizon);
            assert_eq!(sorted.batches, mapped.batches);
        }
    }
}

#[test]
fn a_bitmap_notices_that_the_rewrite_reads_other_records() {
    let log = Log::of([batch(at(0), &[("a", Some("1")), ("a", Some("2"))])]);
    let LatestRecords::Bitmap(mut bitmap) = log.sort_keys(0, 100) else { unreachable!() };
    let steps = [(); 3].map(|()| (bitmap.is_next_latest(), bitmap.is_in_step(2)));
    assert_eq!(steps.map(|(_, is_in_step)| is_in_step), [false, true, false]);
}

#[test]
fn transaction_indexes_round_trip() {
    let entry = |n| AbortedTransaction {
        producer_id: n,
        first_offset: 10 * n,
        last_offset: 10 * n + 1,
        last_stable_offset: 10 * n + 2,
    };
    let aborted = [entry(1), entry(2)];
    let mut transactions = Transactions::new(&aborted, 0);
    for n in [1, 2] {
        let data = batch(by_producer(n, 10 * n, true), &[("a", None)]);
        assert!(transactions.is_aborted(&BatchHeader::parse(&data).unwrap()));
        let marker = BatchHeader::parse(&marker(n, 10 * n + 1, false)).unwrap();
        assert!(!transactions.is_marker_obsolete(&marker, Some(false)));
    }
    let index = transactions.take_index();
    assert_eq!(AbortedTransaction::parse_index(&index).as_deref(), Some(&aborted[..]));
    assert_eq!(AbortedTransaction::parse_index(&index[1..]), None);
}
