//! Record batches compared with those of an independent codec, the `kafka-protocol` crate.

mod compression;
mod consumers;
mod control;
mod convert;
mod records;
mod validate;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records as reference;
use proptest::prelude::*;

use super::batch::{
    self, BatchHeader, HeaderError, TimestampType, decrement_sequence, increment_sequence,
    stamp_leader, stamp_timestamps,
};
use super::builder::{BatchBuilder, BatchOptions, write_header};
use super::compression::CompressionType;
use super::layout::{ATTRIBUTES, HEADER_BYTES, PREFIX_BYTES};
use super::recompress::recompress;
use super::records::{Record, Records, decompress_records};
use super::validate::{ProduceRules, validate_produce};
use super::varint::put_varint;

const NOW: i64 = 1_760_000_000_000;
const CODECS: [CompressionType; 5] = [
    CompressionType::None,
    CompressionType::Gzip,
    CompressionType::Snappy,
    CompressionType::Lz4,
    CompressionType::Zstd,
];

/// A record in the form that the tests use.
#[derive(Debug, Clone, PartialEq)]
struct TestRecord {
    timestamp: i64,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
}

fn record(timestamp: i64, key: Option<&str>, value: &str) -> TestRecord {
    let bytes = |text: &str| text.as_bytes().to_vec();
    TestRecord { timestamp, key: key.map(bytes), value: Some(bytes(value)), headers: vec![] }
}

fn build(options: BatchOptions, records: &[TestRecord]) -> Bytes {
    let mut builder = BatchBuilder::new(options);
    for record in records {
        let headers: Vec<_> =
            record.headers.iter().map(|(k, v)| (k.as_bytes(), v.as_deref())).collect();
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        builder.push(record.timestamp, key, value, &headers).unwrap();
    }
    let size = builder.size_bytes();
    let batch = builder.finish();
    assert_eq!(batch.len(), size);
    batch
}

fn reference_records(options: &BatchOptions, records: &[TestRecord]) -> Vec<reference::Record> {
    let one = |(i, record): (usize, &TestRecord)| reference::Record {
        transactional: options.transactional,
        control: options.control,
        delete_horizon: false,
        partition_leader_epoch: options.partition_leader_epoch,
        producer_id: options.producer_id,
        producer_epoch: options.producer_epoch,
        timestamp_type: reference::TimestampType::Creation,
        offset: options.base_offset + i as i64,
        sequence: options.base_sequence + i as i32,
        timestamp: record.timestamp,
        key: record.key.clone().map(Bytes::from),
        value: record.value.clone().map(Bytes::from),
        headers: record
            .headers
            .iter()
            .map(|(k, v)| (StrBytes::from_string(k.clone()), v.clone().map(Bytes::from)))
            .collect(),
    };
    records.iter().enumerate().map(one).collect()
}

fn reference_batch(
    options: &BatchOptions,
    records: &[TestRecord],
    codec: CompressionType,
) -> Bytes {
    let compression = match codec {
        CompressionType::None => reference::Compression::None,
        CompressionType::Gzip => reference::Compression::Gzip,
        CompressionType::Snappy => reference::Compression::Snappy,
        CompressionType::Lz4 => reference::Compression::Lz4,
        CompressionType::Zstd => reference::Compression::Zstd,
    };
    let options = (reference_records(options, records), compression);
    let mut out = BytesMut::new();
    let encode = reference::RecordEncodeOptions { version: 2, compression: options.1 };
    reference::RecordBatchEncoder::encode(&mut out, &options.0, &encode).unwrap();
    out.freeze()
}

fn rules() -> ProduceRules {
    ProduceRules {
        batch_bytes_max: 1_048_588,
        timestamp_type: TimestampType::CreateTime,
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: 3_600_000,
        compacted: false,
        validate_compressed: true,
        decompressed_bytes_max: 8 * 1024 * 1024,
        record_bytes_max: None,
        zstd_allowed: true,
    }
}

/// Changes the header of a batch and updates its checksum.
fn with_header(batch: &Bytes, change: impl FnOnce(&mut BatchHeader)) -> Bytes {
    let mut header = BatchHeader::parse(batch).unwrap();
    change(&mut header);
    let mut bytes = batch.to_vec();
    write_header(&header, &mut bytes);
    bytes.into()
}

/// An uncompressed batch whose records have these relative offsets.
fn with_offset_deltas(deltas: &[i32]) -> Bytes {
    let mut bytes = vec![0; HEADER_BYTES];
    for delta in deltas {
        let mut body = vec![0, 0];
        put_varint(&mut body, *delta);
        body.extend_from_slice(&[1, 2, b'v', 0]);
        put_varint(&mut bytes, body.len() as i32);
        bytes.extend_from_slice(&body);
    }
    let header = BatchHeader {
        batch_length: (bytes.len() - PREFIX_BYTES) as i32,
        last_offset_delta: deltas.len() as i32 - 1,
        record_count: deltas.len() as i32,
        ..BatchHeader::parse(&three_records()).unwrap()
    };
    write_header(&header, &mut bytes);
    bytes.into()
}

fn three_records() -> Bytes {
    let records =
        [record(NOW, Some("a"), "1"), record(NOW + 5, None, "2"), record(NOW + 2, Some("c"), "3")];
    build(BatchOptions::default(), &records)
}

fn any_records() -> impl Strategy<Value = Vec<TestRecord>> {
    let bytes = || prop::option::of(prop::collection::vec(any::<u8>(), 0..200));
    let headers = prop::collection::btree_map("[a-z]{0,8}", bytes(), 0..3)
        .prop_map(|map| map.into_iter().collect::<Vec<_>>());
    let record = (0_i64..3_600_000, bytes(), bytes(), headers).prop_map(|(ago, key, value, h)| {
        TestRecord { timestamp: NOW - ago, key, value, headers: h }
    });
    prop::collection::vec(record, 1..40)
}

fn any_options() -> impl Strategy<Value = BatchOptions> {
    let producer =
        prop_oneof![Just((-1_i64, -1_i16, -1_i32)), (0..i64::MAX, 0..i16::MAX, 0..i32::MAX - 100),];
    (producer, any::<bool>(), 0_i64..1 << 40, -1..1000_i32).prop_map(|(p, txn, base, epoch)| {
        BatchOptions {
            base_offset: base,
            partition_leader_epoch: epoch,
            producer_id: p.0,
            producer_epoch: p.1,
            base_sequence: p.2,
            transactional: txn && p.0 >= 0,
            ..BatchOptions::default()
        }
    })
}

/// Converts a decoded record.
fn to_test_record(header: &BatchHeader, record: &Record<'_>) -> TestRecord {
    TestRecord {
        timestamp: header.base_timestamp + record.timestamp_delta,
        key: record.key.map(<[u8]>::to_vec),
        value: record.value.map(<[u8]>::to_vec),
        headers: record
            .headers
            .iter()
            .map(|(k, v)| (String::from_utf8(k.to_vec()).unwrap(), v.map(<[u8]>::to_vec)))
            .collect(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn built_batches_match_the_reference(
        options in any_options(), mut records in any_records()
    ) {
        // The base timestamp of the reference is the lowest one, here and in Kafka it is that of
        // the first record.
        records.sort_by_key(|record| record.timestamp);
        prop_assert_eq!(
            build(options, &records),
            reference_batch(&options, &records, CompressionType::None)
        );
    }

    #[test]
    fn built_batches_can_be_read_by_the_reference(options in any_options(), records in any_records()) {
        let mut batch = build(options, &records);
        let sets = reference::RecordBatchDecoder::decode_all(&mut batch).unwrap();
        prop_assert_eq!(sets.len(), 1);
        let mut expected = reference_records(&options, &records);
        if options.base_sequence < 0 {
            for (record, read) in expected.iter_mut().zip(&sets[0].records) {
                record.sequence = read.sequence;
            }
        }
        prop_assert_eq!(&sets[0].records, &expected);
    }

    #[test]
    fn batches_of_the_reference_are_valid_with_every_codec(
        records in any_records(), codec in prop::sample::select(&CODECS[..])
    ) {
        let options = BatchOptions {
            producer_id: 7, producer_epoch: 0, base_sequence: 3, ..BatchOptions::default()
        };
        let batch = reference_batch(&options, &records, codec);
        let header = BatchHeader::parse(&batch).unwrap();
        prop_assert_eq!(header.compression_type(), Some(codec));
        let bytes = decompress_records(&header, &batch, 1 << 20).unwrap();
        let read: Vec<_> = Records::new(&bytes, header.record_count)
            .map(|record| to_test_record(&header, &record.unwrap()))
            .collect();
        prop_assert_eq!(&read, &records);

        let valid = validate_produce(&batch, &rules(), NOW).unwrap();
        let newest = records.iter().map(|r| r.timestamp).max().unwrap();
        let position = records.iter().position(|r| r.timestamp == newest).unwrap();
        prop_assert_eq!(valid.max_timestamp, newest);
        prop_assert_eq!(valid.max_timestamp_delta, Some(position as i32));
        prop_assert_eq!(valid.record_count as usize, records.len());
        prop_assert_eq!(valid.restamp, None);
        let shallow = ProduceRules { validate_compressed: false, ..rules() };
        let trusted = validate_produce(&batch, &shallow, NOW).unwrap();
        prop_assert_eq!(trusted.max_timestamp, newest);
    }

    #[test]
    fn recompressed_batches_can_be_read_by_the_reference(
        records in any_records(), codec in prop::sample::select(&CODECS[..])
    ) {
        let options = BatchOptions { base_offset: 9, ..BatchOptions::default() };
        let batch = build(options, &records);
        let header = BatchHeader::parse(&batch).unwrap();
        let mut recompressed = recompress(&batch, &header, codec, None, 1 << 20).unwrap();
        let set = reference::RecordBatchDecoder::decode(&mut recompressed).unwrap();
        let values: Vec<_> = set.records.iter().map(|r| (r.offset, r.value.clone())).collect();
        let expected: Vec<_> = reference_records(&options, &records)
            .iter().map(|r| (r.offset, r.value.clone())).collect();
        prop_assert_eq!(values, expected);
    }

    #[test]
    fn sequence_numbers_wrap_around(sequence in 0..=i32::MAX, by in 0..=i32::MAX) {
        let sum = increment_sequence(sequence, by);
        prop_assert_eq!(i64::from(sum), (i64::from(sequence) + i64::from(by)) % (1 << 31));
        prop_assert_eq!(decrement_sequence(sum, by), sequence);
    }
}

#[test]
fn the_broker_can_change_header_fields() {
    let batch = three_records();
    let header = BatchHeader::parse(&batch).unwrap();
    assert_eq!(header.size_bytes(), batch.len());
    assert_eq!((header.last_offset(), header.record_count), (2, 3));
    assert_eq!((header.base_timestamp, header.max_timestamp), (NOW, NOW + 5));
    assert_eq!((header.base_sequence, header.last_sequence()), (-1, -1));
    assert_eq!(header.to_bytes()[..], batch[..HEADER_BYTES]);

    let mut bytes = batch.to_vec();
    let (head, records) = bytes.split_first_chunk_mut::<HEADER_BYTES>().unwrap();
    stamp_leader(head, 1_000, 8);
    let stamped = BatchHeader::parse(head).unwrap();
    assert_eq!((stamped.base_offset, stamped.partition_leader_epoch), (1_000, 8));
    assert_eq!((stamped.last_offset(), stamped.next_offset()), (1_002, 1_003));
    assert_eq!(batch::checksum(head, records), stamped.crc);

    stamp_timestamps(head, records.len(), TimestampType::LogAppendTime, NOW + 99);
    let stamped = BatchHeader::parse(head).unwrap();
    assert_eq!(stamped.timestamp_type(), TimestampType::LogAppendTime);
    assert_eq!(stamped.max_timestamp, NOW + 99);
    assert_eq!(batch::checksum(head, records), stamped.crc);
    let set = reference::RecordBatchDecoder::decode(&mut Bytes::from(bytes)).unwrap();
    assert_eq!(set.records[1].timestamp_type, reference::TimestampType::LogAppend);
    assert_eq!(set.records[1].offset, 1_001);
}

#[test]
fn malformed_headers_are_rejected() {
    let batch = three_records();
    assert_eq!(BatchHeader::parse(&batch[..60]), Err(HeaderError::Truncated(60)));
    let mut bytes = batch.to_vec();
    bytes[16] = 1;
    assert_eq!(BatchHeader::parse(&bytes), Err(HeaderError::Magic(1)));
    bytes[16] = 2;
    bytes[8..12].copy_from_slice(&48_i32.to_be_bytes());
    assert_eq!(BatchHeader::parse(&bytes), Err(HeaderError::Length(48)));
}

#[test]
fn the_checksum_starts_with_the_attributes() {
    let batch = three_records();
    let header = BatchHeader::parse(&batch).unwrap();
    assert_eq!(crc32c::crc32c(&batch[ATTRIBUTES..]), header.crc);
}
