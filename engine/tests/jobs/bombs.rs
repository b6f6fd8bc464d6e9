//! Decompression bombs: batches that are small until they are decompressed. Measures the memory that a
//! timestamp search allocates, and checks the limit of the decompressed size.

use std::path::Path;
use std::sync::Arc;

use allocation_counter::measure;
use bytes::Bytes;
use millrace_base::limits::DECOMPRESSED_BYTES_MAX;
use millrace_engine::partition::append::produce_rules;
use millrace_engine::partition::find::TimeTarget;
use millrace_engine::shard::call::OffsetAndTimestamp;
use millrace_engine::shard::event::{Event, Job, StorageError};
use millrace_engine::storage::Storage;
use millrace_engine::storage::StorageSettings;
use millrace_formats::record::batch::{BatchHeader, checksum};
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::compression::CompressionType;
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::record::recompress::recompress;
use millrace_formats::record::validate::{
    BatchValidationError, InvalidBatchReason, validate_produce,
};
use millrace_io::sim::Sim;
use millrace_metadata::topic_config::TopicConfig;

const CODECS: [CompressionType; 4] =
    [CompressionType::Gzip, CompressionType::Snappy, CompressionType::Lz4, CompressionType::Zstd];
/// Memory that a search may use in addition to the batch, in bytes: buffers of the codec and of the record
/// stream.
const SEARCH_MEMORY_BYTES_MAX: u64 = 1024 * 1024;

/// Returns a compressed batch with a record of zeros at time 10, and a small one at time 20.
fn decompression_bomb(codec: CompressionType, zeros: usize) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.push(10, None, Some(&vec![0; zeros]), &[]).expect("fits");
    builder.push(20, None, Some(b"last"), &[]).expect("fits");
    let plain = builder.finish();
    let header = BatchHeader::parse(&plain).expect("a header");
    recompress(&plain, &header, codec, None, u64::MAX).expect("can be compressed")
}

fn search(batch: Bytes, timestamp: i64) -> (Result<Option<OffsetAndTimestamp>, StorageError>, u64) {
    let sim = Sim::new(1);
    let settings = StorageSettings {
        cache_bytes: 16 << 20,
        read_cache_bytes: 0,
        shard: 0,
        log_dir: Arc::from(Path::new("/d")),
        wal_dir: None,
        fsync: true,
        was_clean: true,
        may_have_holes: false,
        recovery_points: Arc::default(),
    };
    let storage = Storage::new(sim.env(0), settings);
    let dir = Arc::from(Path::new("/d/orders-0"));
    let job = Job::Search {
        query: 1,
        slot: 0,
        dir,
        on_disk: Vec::new(),
        in_memory: vec![batch],
        target: TimeTarget { timestamp, log_start: 0 },
    };
    let mut done = None;
    let info = measure(|| {
        let run = async move {
            let found = std::cell::RefCell::new(None);
            storage.run(job, &|event| *found.borrow_mut() = Some(event)).await;
            found.into_inner()
        };
        done = sim.run(run).expect("ends");
    });
    match done {
        Some(Event::SearchDone { result, .. }) => (result, info.bytes_max),
        other => panic!("{other:?}"),
    }
}

fn expected_result(
    offset: i64,
    timestamp: i64,
) -> Result<Option<OffsetAndTimestamp>, StorageError> {
    Ok(Some(OffsetAndTimestamp { offset, timestamp, leader_epoch: -1 }))
}

#[test]
fn search_does_not_hold_the_decompressed_batch_in_memory() {
    for codec in CODECS {
        let batch = decompression_bomb(codec, 16 << 20);
        assert!(batch.len() < 1 << 20, "{codec:?}: {}", batch.len());
        for (timestamp, expected) in
            [(5, expected_result(0, 10)), (20, expected_result(1, 20)), (21, Ok(None))]
        {
            let (result, memory) = search(batch.clone(), timestamp);
            assert_eq!(result, expected, "{codec:?} {timestamp}");
            assert!(memory < SEARCH_MEMORY_BYTES_MAX, "{codec:?}: {memory} bytes");
        }
    }
}

#[test]
fn batch_above_the_decompressed_limit_is_rejected_and_found_by_its_first_offset() {
    let beyond = usize::try_from(DECOMPRESSED_BYTES_MAX).expect("64 bits") + 1;
    let batch = decompression_bomb(CompressionType::Zstd, beyond);
    let rules = produce_rules(&TopicConfig::default(), true, true);
    let max = DECOMPRESSED_BYTES_MAX;
    let rejected = Err(BatchValidationError::TooLarge { size: max + 1, max });
    assert_eq!(validate_produce(&batch, &rules, 20), rejected);
    // It may still be in a log if the broker does not validate compressed batches.
    let (result, memory) = search(batch, 20);
    assert_eq!(result, expected_result(0, 20));
    assert!(memory < SEARCH_MEMORY_BYTES_MAX, "{memory} bytes");
}

#[test]
fn undecodable_batch_is_found_by_its_first_offset_unless_it_is_corrupt() {
    let good = decompression_bomb(CompressionType::Gzip, 1_000);
    let mut header = BatchHeader::parse(&good).expect("a header");
    let mut garbage = good.to_vec();
    garbage[HEADER_BYTES..].fill(0x55);
    // The checksum shows that the batch is corrupt.
    assert!(search(garbage.clone().into(), 20).0.is_err());
    header.crc = checksum(&header.to_bytes(), &garbage[HEADER_BYTES..]);
    garbage[..HEADER_BYTES].copy_from_slice(&header.to_bytes());
    let garbage = Bytes::from(garbage);
    let rules = produce_rules(&TopicConfig::default(), true, true);
    let rejected = Err(BatchValidationError::Invalid(InvalidBatchReason::Compression));
    assert_eq!(validate_produce(&garbage, &rules, 20), rejected);
    assert_eq!(search(garbage, 20).0, expected_result(0, 20));
}
