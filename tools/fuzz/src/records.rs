//! Targets for record batches of the formats 0 to 2, and for the four compression codecs.

use bytes::Bytes;
use millrace_base::limits::DECOMPRESSED_BYTES_MAX;
use millrace_engine::partition::append::produce_rules;
use millrace_formats::record::batch::{BatchHeader, TimestampType, checksum};
use millrace_formats::record::batches::RecordBatches;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::compression::{
    CompressionType, DecompressError, compress, decompress,
};
use millrace_formats::record::convert::{Compression, convert_produce};
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::record::recompress::recompress;
use millrace_formats::record::records::{Records, decompress_records};
use millrace_formats::record::validate::{BatchValidationError, ProduceRules, validate_produce};
use millrace_metadata::topic_config::{CleanupPolicy, TopicConfig};

use crate::{Target, split_flags};

const BATCH_CODECS: [CompressionType; 5] = [
    CompressionType::None,
    CompressionType::Gzip,
    CompressionType::Snappy,
    CompressionType::Lz4,
    CompressionType::Zstd,
];
const MIB: usize = 1024 * 1024;
/// Maximum size of decompressed data in bytes.
const OUTPUT_BYTES_MAX: u64 = 1024 * 1024;
const NOW_MS: i64 = 1_700_000_000_000;

/// The records of one partition in a Produce request.
pub const BATCHES: Target = Target {
    name: "batches",
    seeds: batch_seeds,
    run: fuzz_batches,
    // Readers of logs decompress whole batches, up to their own limit.
    memory_bytes_max: |input| 64 * MIB + 2_000 * input,
};

/// Decompresses arbitrary bytes with each codec.
pub const CODECS: Target = Target {
    name: "codecs",
    seeds: codec_seeds,
    run: fuzz_codecs,
    // The output buffer grows by doubling, and decoders have buffers of their own.
    memory_bytes_max: |input| 8 * MIB + 30 * input,
};

/// Returns a copy with a valid checksum if the input starts like a record batch.
pub fn with_valid_checksum(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut header = BatchHeader::parse(bytes).ok()?;
    let records = bytes.get(HEADER_BYTES..header.size_bytes())?;
    header.crc = checksum(&header.to_bytes(), records);
    let mut sealed = bytes.to_vec();
    sealed.get_mut(..HEADER_BYTES)?.copy_from_slice(&header.to_bytes());
    Some(sealed)
}

fn fuzz_batches(input: &[u8]) {
    let (first, bytes) = split_flags(input);
    let config = TopicConfig {
        cleanup_policy: CleanupPolicy { compact: first & 2 != 0, delete: true },
        message_timestamp_type: if first & 4 == 0 {
            TimestampType::CreateTime
        } else {
            TimestampType::LogAppendTime
        },
        ..TopicConfig::default()
    };
    // Most inputs get a valid checksum, or the decoder would reject them at once.
    let sealed = if first & 1 == 0 { with_valid_checksum(bytes) } else { None };
    let bytes = Bytes::from(sealed.unwrap_or_else(|| bytes.to_vec()));
    let rules = produce_rules(&config, true, first & 8 == 0);
    if let Ok(valid) = validate_produce(&bytes, &rules, NOW_MS) {
        let header = valid.header;
        let bytes = bytes.slice(..header.size_bytes());
        let plain = decompress_records(&header, &bytes, DECOMPRESSED_BYTES_MAX);
        let plain = plain.expect("a validated batch can be decompressed");
        let is_compressed = header.compression_type() != Some(CompressionType::None);
        let mut count = 0;
        for (expected, record) in (0..).zip(Records::new(&plain, header.record_count)) {
            let record = record.expect("a validated record can be parsed");
            assert!(!is_compressed || record.offset_delta == expected);
            assert_eq!(record.headers.iter().count(), record.headers.len());
            count += 1;
        }
        assert_eq!(count, header.record_count);
        for batch in RecordBatches::new(&bytes) {
            let batch = batch.expect("an accepted batch can be parsed");
            assert!(batch.records().all(|record| record.is_ok()));
        }
        if plain.len() < MIB {
            let codec = BATCH_CODECS[usize::from(first >> 4) % BATCH_CODECS.len()];
            check_conversion(&bytes, &rules, codec);
        }
    } else {
        RecordBatches::new(&bytes).flatten().for_each(|batch| batch.records().for_each(drop));
    }
}

/// Converts an accepted batch to another codec. Its records must stay readable, and get consecutive offsets.
fn check_conversion(batch: &Bytes, rules: &ProduceRules, codec: CompressionType) {
    match convert_produce(batch, rules, Compression { codec, level: None }, NOW_MS) {
        Ok((converted, valid)) => {
            let plain = decompress_records(&valid.header, &converted, DECOMPRESSED_BYTES_MAX);
            let plain = plain.expect("a converted batch can be decompressed");
            let records = Records::new(&plain, valid.record_count);
            let deltas = records.map(|record| record.expect("a valid record").offset_delta);
            assert!(deltas.eq(0..valid.record_count));
        }
        Err(BatchValidationError::TooLarge { .. }) => {}
        Err(error) => panic!("an accepted batch cannot be converted: {error}"),
    }
}

pub fn plain_batch(options: BatchOptions) -> Bytes {
    let mut builder = BatchBuilder::new(options);
    for i in 0..3 {
        let headers = [(&b"name"[..], Some(&b"content"[..])), (b"", None)];
        let value = [i; 40];
        builder.push(NOW_MS + i64::from(i), Some(b"key"), Some(&value), &headers).expect("fits");
    }
    builder.finish()
}

/// Builds the same batch with each codec.
pub fn sample_batches(options: BatchOptions) -> Vec<Bytes> {
    let plain = plain_batch(options);
    let header = BatchHeader::parse(&plain).expect("a batch has a header");
    let packed = |codec| recompress(&plain, &header, codec, None, OUTPUT_BYTES_MAX).expect("small");
    BATCH_CODECS.map(packed).to_vec()
}

/// Builds a message of format 0 or 1. The broker must recognise and reject these.
fn legacy_message(magic: u8) -> Vec<u8> {
    let time = if magic == 1 { &NOW_MS.to_be_bytes()[..] } else { &[] };
    let body = [&[magic, 0][..], time, &[0xff; 4], &5_i32.to_be_bytes(), b"value"].concat();
    let crc = 0x1234_5678_u32.to_be_bytes();
    let size = u32::try_from(crc.len() + body.len()).expect("small").to_be_bytes();
    [&0_i64.to_be_bytes()[..], &size, &crc, &body].concat()
}

fn batch_seeds() -> Vec<Vec<u8>> {
    let idempotent = BatchOptions {
        producer_id: 7,
        producer_epoch: 0,
        base_sequence: 0,
        ..BatchOptions::default()
    };
    let mut seeds: Vec<Vec<u8>> = [0, 2, 4, 1]
        .into_iter()
        .flat_map(|first| {
            [BatchOptions::default(), idempotent].into_iter().flat_map(move |options| {
                sample_batches(options).into_iter().map(move |b| [&[first][..], &b].concat())
            })
        })
        .collect();
    seeds.extend([0, 1].map(|magic| [&[0][..], &legacy_message(magic)].concat()));
    // Wrappers of v0 and v1 with every codec, which are converted when a log is read.
    let old = include_bytes!("../old-formats.segment");
    seeds.push([&[1][..], &old[..3_000]].concat());
    seeds
}

fn fuzz_codecs(input: &[u8]) {
    let (first, bytes) = split_flags(input);
    let codec = BATCH_CODECS[usize::from(first) % BATCH_CODECS.len()];
    match decompress(codec, bytes, OUTPUT_BYTES_MAX) {
        Ok(plain) => {
            assert!(plain.len() as u64 <= OUTPUT_BYTES_MAX);
            let packed =
                compress(codec, None, &plain).expect("decompressed data can be compressed");
            assert_eq!(
                decompress(codec, &packed, OUTPUT_BYTES_MAX).as_ref(),
                Ok(&plain),
                "{codec:?}"
            );
        }
        Err(DecompressError::TooLarge(bound)) => assert_eq!(bound, OUTPUT_BYTES_MAX),
        Err(DecompressError::Malformed) => {}
    }
}

fn codec_seeds() -> Vec<Vec<u8>> {
    let texts = [b"".to_vec(), b"the quick brown fox ".repeat(20), vec![0; 100_000]];
    (0_u8..)
        .zip(BATCH_CODECS)
        .flat_map(|(first, codec)| {
            texts.clone().map(|text| {
                let packed = compress(codec, None, &text).expect("the text can be compressed");
                [&[first][..], &packed].concat()
            })
        })
        .collect()
}
