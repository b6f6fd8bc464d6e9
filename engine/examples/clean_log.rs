//! Measures the speed of log compaction without I/O, with all segments in a partition's directory but for the last one. Changes no
//! files.
//!
//! ```text
//! cargo run --release -p millrace-engine --example clean_log -- PARTITION_DIR
//! ```

use std::collections::BTreeMap;
use std::error::Error;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use millrace_engine::compaction::LastRecord;
use millrace_engine::compaction::filter::{
    KeyCollector, LatestRecords, RecordFilter, RetentionRules,
};
use millrace_engine::compaction::offset_map::OffsetMap;
use millrace_engine::compaction::transactions::{AbortedTransaction, Transactions};
use millrace_engine::log::scan::{ScanRules, ScannedBatch, SegmentScanner};
use millrace_engine::partition::producers::ProducerStates;
use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::types::Offset;

/// Size of the offset map, as by default.
const MAP_BYTES: usize = 128 << 20;
const DAY_MS: i64 = 86_400_000;
/// As much as the broker reads at once.
const CHUNK_BYTES: usize = 1 << 20;

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::args_os().nth(1).map(PathBuf::from).ok_or("usage: clean_log DIR")?;
    let mut segments = files(&dir, "log")?;
    segments.pop();
    let logs: Vec<Vec<u8>> = segments.iter().map(std::fs::read).collect::<Result<_, _>>()?;
    let mut aborted = Vec::new();
    for index in files(&dir, "txnindex")? {
        aborted.extend(AbortedTransaction::parse_index(&std::fs::read(index)?).ok_or("bad index")?);
    }
    let bytes: usize = logs.iter().map(Vec::len).sum();
    let mut out = std::io::stdout();
    let mut report = |what: &str, time: Duration| {
        writeln!(out, "{what}: {:.0} MB/s", bytes as f64 / 1e6 / time.as_secs_f64())
    };

    let (mut producers, mut end_offset) = (ProducerStates::default(), 0);
    for_each_batch(&logs, |batch| {
        end_offset = batch.header.next_offset();
        let end = EndTransactionMarker::from_batch(batch.header, batch.bytes);
        producers.replay(batch.header, end);
    });
    let last_records = producers.iter().map(|(id, producer)| {
        let data_offset = producer.batches().last().map(|batch| batch.last_offset);
        (id, LastRecord { data_offset, epoch: producer.epoch() })
    });
    let last_records: BTreeMap<_, _> = last_records.collect();

    let start = SystemTime::UNIX_EPOCH.elapsed()?;
    let map = OffsetMap::new(MAP_BYTES, 0.9, u64::try_from(end_offset)?, 1, -1);
    let mut collector = KeyCollector::new(map, Transactions::new(&aborted, 0), 0);
    let mut result = Ok(());
    for_each_batch(&logs, |batch| {
        if result.is_ok() {
            result = collector.add_batch(batch.header, batch.bytes, u64::MAX);
        }
    });
    result?;
    let collected = SystemTime::UNIX_EPOCH.elapsed()?;
    report("first pass", collected - start)?;

    let now_ms = i64::try_from(collected.as_millis())?;
    let rules = RetentionRules { now_ms, delete_retention_ms: DAY_MS, producers: last_records };
    let transactions = Transactions::new(&aborted, 0);
    let mut filter =
        RecordFilter::new(LatestRecords::Map(collector.into_keys()), transactions, rules);
    let (mut left, mut result) = (Vec::new(), Ok(None));
    for_each_batch(&logs, |batch| {
        if result.is_ok() {
            result = filter.filter(batch.header, batch.bytes, u64::MAX, false, &mut left);
        }
        if left.len() > CHUNK_BYTES {
            left.clear();
        }
    });
    result?;
    let end = SystemTime::UNIX_EPOCH.elapsed()?;
    report("second pass", end - collected)?;
    report("both", end - start)?;
    writeln!(out, "{:?}", filter.stats())?;
    Ok(())
}

/// The files in a directory with this extension, sorted by offset.
fn files(dir: &Path, extension: &str) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|found| found == extension) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

fn for_each_batch(logs: &[Vec<u8>], mut each: impl FnMut(ScannedBatch<'_>)) {
    let mut first_offset: Offset = 0;
    for log in logs {
        let mut scanner = SegmentScanner::new(ScanRules {
            first_offset,
            position: 0,
            batch_bytes_max: i32::MAX as usize,
            has_offset_gaps: true,
        });
        for chunk in log.chunks(CHUNK_BYTES) {
            scanner.feed(chunk, &mut each);
        }
        first_offset = scanner.next_offset();
    }
}
