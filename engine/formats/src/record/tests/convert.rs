//! Conversion of produced batches to the compression of their topic.

use super::*;
use crate::record::compression::compress;
use crate::record::convert::{Compression, convert_produce};
use crate::record::validate::{BatchValidationError, InvalidBatchReason};

const fn to(codec: CompressionType) -> Compression {
    Compression { codec, level: None }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn converted_batches_have_the_same_records(
        options in any_options(),
        records in any_records(),
        source in prop::sample::select(&CODECS[..]),
        target in prop::sample::select(&CODECS[..]),
    ) {
        let options = BatchOptions { base_offset: 0, ..options };
        let batch = reference_batch(&options, &records, source);
        prop_assert_eq!(to(target).differs_from(&batch), source != target);
        let (mut converted, valid) = convert_produce(&batch, &rules(), to(target), NOW).unwrap();
        let header = BatchHeader::parse(&converted).unwrap();
        prop_assert_eq!(valid.header, header);
        prop_assert_eq!(valid.restamp, None);
        prop_assert_eq!(header.compression_type(), Some(target));
        prop_assert_eq!(header.is_transactional(), options.transactional);
        prop_assert_eq!(
            (header.producer_id, header.producer_epoch, header.base_sequence),
            (options.producer_id, options.producer_epoch, options.base_sequence)
        );
        let same = ProduceRules { batch_bytes_max: usize::MAX, ..rules() };
        prop_assert_eq!(validate_produce(&converted, &same, NOW).unwrap(), valid);
        let set = reference::RecordBatchDecoder::decode(&mut converted).unwrap();
        let read: Vec<_> = set.records.iter().map(|r| (r.offset, r.timestamp, r.key.clone())).collect();
        let expected: Vec<_> = reference_records(&options, &records)
            .iter().map(|r| (r.offset, r.timestamp, r.key.clone())).collect();
        prop_assert_eq!(read, expected);
    }
}

#[test]
fn records_get_consecutive_offsets() {
    let batch = with_offset_deltas(&[5, 5, -1]);
    let (converted, valid) =
        convert_produce(&batch, &rules(), to(CompressionType::Zstd), NOW).unwrap();
    assert_eq!((valid.record_count, valid.header.last_offset_delta), (3, 2));
    let plain = decompress_records(&valid.header, &converted, 1 << 20).unwrap();
    let offsets: Vec<_> = Records::new(&plain, 3).map(|r| r.unwrap().offset_delta).collect();
    assert_eq!(offsets, [0, 1, 2]);
}

#[test]
fn the_broker_sets_log_append_time() {
    let broker_time = ProduceRules { timestamp_type: TimestampType::LogAppendTime, ..rules() };
    let target = to(CompressionType::Lz4);
    let (mut batch, valid) =
        convert_produce(&three_records(), &broker_time, target, NOW + 99).unwrap();
    assert_eq!((valid.log_append_time, valid.header.max_timestamp), (Some(NOW + 99), NOW + 99));
    let set = reference::RecordBatchDecoder::decode(&mut batch).unwrap();
    assert!(set.records.iter().all(|r| r.timestamp_type == reference::TimestampType::LogAppend));
}

#[test]
fn the_size_limit_applies_before_and_after_the_conversion() {
    let value = "x".repeat(100_000);
    let plain = reference_batch(
        &BatchOptions::default(),
        &[record(NOW, None, &value)],
        CompressionType::None,
    );
    let (small, _) = convert_produce(&plain, &rules(), to(CompressionType::Gzip), NOW).unwrap();
    assert!(small.len() < 1_000);
    let limit = |batch_bytes_max| ProduceRules { batch_bytes_max, ..rules() };
    for (batch, target, max) in [
        (&plain, CompressionType::Gzip, plain.len() - 1),
        (&small, CompressionType::None, plain.len() - 1),
        (&small, CompressionType::None, 10_000),
        (&small, CompressionType::Snappy, small.len()),
    ] {
        let result = convert_produce(batch, &limit(max), to(target), NOW);
        assert!(matches!(result, Err(BatchValidationError::TooLarge { .. })), "{target:?} {max}");
    }
    assert!(convert_produce(&small, &limit(plain.len()), to(CompressionType::None), NOW).is_ok());
}

#[test]
fn invalid_batches_are_rejected_before_the_conversion() {
    let target = to(CompressionType::Gzip);
    let compacted = ProduceRules { compacted: true, ..rules() };
    let rejected = convert_produce(&three_records(), &compacted, target, NOW);
    assert!(matches!(rejected, Err(BatchValidationError::InvalidRecords(r)) if r.len() == 1));
    let not_lz4 = with_header(&three_records(), |header| header.attributes = 3);
    assert_eq!(
        convert_produce(&not_lz4, &rules(), target, NOW),
        Err(BatchValidationError::Invalid(InvalidBatchReason::Compression))
    );
}

#[test]
fn no_gzip_level_enlarges_random_data() {
    let next = |state: &u32| Some(state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223));
    let states = std::iter::successors(Some(7), next).take(100_000);
    let noise: Vec<_> = states.map(|state| state.to_be_bytes()[0]).collect();
    for level in 1..=9 {
        let size = compress(CompressionType::Gzip, Some(level), &noise).unwrap().len();
        assert!(size < noise.len() + 200, "{size} bytes at level {level}");
    }
}

#[test]
fn compression_levels_have_an_effect() {
    // Text with repetitions at all distances, generated from a simple recurrence.
    let mut state = 7_u32;
    let mut text = Vec::new();
    while text.len() < 300_000 {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        text.extend_from_slice(
            format!("order {} of customer {}, ", state >> 20, state >> 27).as_bytes(),
        );
    }
    let size = |codec, level| compress(codec, Some(level), &text).unwrap().len();
    assert!(size(CompressionType::Gzip, 9) < size(CompressionType::Gzip, 1));
    assert!(size(CompressionType::Zstd, 19) < size(CompressionType::Zstd, -5));
    // 9 is the fast compressor. See `compression.lz4.level` in Kafka.
    assert!(size(CompressionType::Lz4, 12) < size(CompressionType::Lz4, 9));
    assert!(size(CompressionType::Lz4, 1) < size(CompressionType::Lz4, 9));
}
