//! Validation of produced batches.

use super::*;
use crate::record::layout::LOG_APPEND_TIME_BIT;
use crate::record::records::RecordError;
use crate::record::validate::{
    BatchValidationError, Corruption, InvalidBatchReason as Reason, RejectReason,
};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn batches_with_flipped_bits_are_rejected(
        at in 0_usize..10_000, bit in 0_u8..8, codec in prop::sample::select(&CODECS[..])
    ) {
        let options = BatchOptions::default();
        let records = [record(NOW, Some("key"), "value"), record(NOW, None, "other value")];
        let mut bytes = reference_batch(&options, &records, codec).to_vec();
        let at = at % bytes.len();
        bytes[at] ^= 1 << bit;
        // The checksum does not cover the leader epoch, which the leader overwrites.
        let passes = (12..16).contains(&at);
        prop_assert_eq!(validate_produce(&bytes.into(), &rules(), NOW).is_ok(), passes);
    }

    #[test]
    fn validating_arbitrary_records_does_not_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..300), count in 1_i32..40, id in 0_i16..8
    ) {
        let mut whole = vec![0; HEADER_BYTES];
        whole.extend_from_slice(&bytes);
        let header = BatchHeader {
            batch_length: (whole.len() - 12) as i32,
            attributes: id,
            last_offset_delta: count - 1,
            record_count: count,
            max_timestamp: NOW,
            ..BatchHeader::parse(&three_records()).unwrap()
        };
        write_header(&header, &mut whole);
        let result = validate_produce(&whole.into(), &rules(), NOW);
        if bytes.len() < 7 * count as usize && id == 0 {
            prop_assert!(result.is_err());
        }
    }
}

fn assert_rejected(cases: Vec<(&str, Bytes, BatchValidationError)>) {
    for (name, bytes, error) in cases {
        assert_eq!(validate_produce(&bytes, &rules(), NOW), Err(error), "{name}");
    }
}

#[test]
fn incomplete_and_corrupt_batches_are_rejected() {
    use BatchValidationError::Corrupt;
    let batch = three_records();
    let changed = |change: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = batch.to_vec();
        change(&mut bytes);
        Bytes::from(bytes)
    };
    let put = |at: usize, with: &'static [u8]| {
        changed(&move |b: &mut Vec<u8>| b[at..at + with.len()].copy_from_slice(with))
    };
    let invalid = BatchValidationError::Invalid;
    assert_rejected(vec![
        ("empty", Bytes::new(), invalid(Reason::Incomplete)),
        ("truncated", batch.slice(..batch.len() - 1), invalid(Reason::Incomplete)),
        ("twelve bytes", batch.slice(..12), invalid(Reason::Incomplete)),
        ("negative length", put(8, &[255; 4]), Corrupt(Corruption::Length(-1))),
        ("short length", put(8, &[0, 0, 0, 13]), Corrupt(Corruption::Length(13))),
        ("less than a header", put(8, &[0, 0, 0, 20]), Corrupt(Corruption::Length(20))),
        ("huge length", put(8, &[127, 255, 255, 255]), invalid(Reason::Incomplete)),
        ("old magic", put(16, &[1]), invalid(Reason::Magic(1))),
        ("unknown magic", put(16, &[3]), Corrupt(Corruption::Magic(3))),
        (
            "two batches",
            changed(&|b| b.extend_from_slice(&three_records())),
            invalid(Reason::MultipleBatches),
        ),
        (
            "garbage after the batch",
            changed(&|b| b.extend_from_slice(&[0; 20])),
            Corrupt(Corruption::Length(0)),
        ),
        ("base offset", put(7, &[1]), invalid(Reason::BaseOffset(1))),
    ]);
    let header = BatchHeader::parse(&batch).unwrap();
    for (name, bytes) in [
        ("trailing byte", changed(&|b| b.push(0))),
        ("start of another batch", changed(&|b| b.extend_from_slice(&three_records()[..70]))),
    ] {
        assert_eq!(validate_produce(&bytes, &rules(), NOW).unwrap().header, header, "{name}");
    }
    let checksum = validate_produce(&put(70, &[9]), &rules(), NOW);
    assert!(matches!(checksum, Err(Corrupt(Corruption::Checksum { .. }))));
}

#[test]
fn batches_with_invalid_headers_are_rejected() {
    let batch = three_records();
    let with = |change: fn(&mut BatchHeader)| with_header(&batch, change);
    let invalid = BatchValidationError::Invalid;
    let malformed = |index, error| invalid(Reason::Record { index, error });
    assert_rejected(vec![
        ("no records", with(|h| h.record_count = 0), invalid(Reason::Count(0))),
        ("negative range", with(|h| h.last_offset_delta = -1), invalid(Reason::OffsetRange(-1))),
        (
            "count mismatch",
            with(|h| h.record_count = 4),
            invalid(Reason::CountMismatch { count: 4, last_offset_delta: 2 }),
        ),
        (
            "missing record",
            with(|h| (h.record_count, h.last_offset_delta) = (4, 3)),
            malformed(3, RecordError::MissingRecords),
        ),
        (
            "additional record",
            with(|h| (h.record_count, h.last_offset_delta) = (2, 1)),
            malformed(2, RecordError::TrailingBatchBytes),
        ),
        ("control batch", with(|h| h.attributes = 0x20), invalid(Reason::Control)),
        (
            "no sequence number",
            with(|h| (h.producer_id, h.producer_epoch) = (1, 0)),
            invalid(Reason::Sequence(-1)),
        ),
        (
            "unknown codec",
            with(|h| h.attributes = 5),
            BatchValidationError::UnsupportedCompression(5),
        ),
        ("not gzip", with(|h| h.attributes = 1), invalid(Reason::Compression)),
        ("not lz4", with(|h| h.attributes = 3), invalid(Reason::Compression)),
        ("not zstd", with(|h| h.attributes = 4), invalid(Reason::Compression)),
    ]);
}

#[test]
fn batches_have_to_follow_the_rules_of_the_topic_and_the_request() {
    let batch = three_records();
    let exact = ProduceRules { batch_bytes_max: batch.len(), ..rules() };
    assert!(validate_produce(&batch, &exact, NOW).is_ok());
    let small = ProduceRules { batch_bytes_max: batch.len() - 1, ..rules() };
    let too_large = validate_produce(&batch, &small, NOW);
    assert!(matches!(too_large, Err(BatchValidationError::TooLarge { .. })));
    let old = ProduceRules { zstd_allowed: false, ..rules() };
    let zstd =
        reference_batch(&BatchOptions::default(), &[record(NOW, None, "x")], CompressionType::Zstd);
    let unsupported = Err(BatchValidationError::UnsupportedCompression(4));
    assert_eq!(validate_produce(&zstd, &old, NOW), unsupported);
}

#[test]
fn offset_deltas_matter_only_in_compressed_batches() {
    let plain = with_offset_deltas(&[0, 2]);
    assert!(validate_produce(&plain, &rules(), NOW).is_ok());
    let header = BatchHeader::parse(&plain).unwrap();
    let compressed = recompress(&plain, &header, CompressionType::Gzip, None, 1 << 20).unwrap();
    assert_eq!(
        validate_produce(&compressed, &rules(), NOW),
        Err(BatchValidationError::Invalid(Reason::OffsetDelta { index: 1, offset_delta: 2 }))
    );
}

#[test]
fn invalid_records_are_listed() {
    let compacted = ProduceRules { compacted: true, validate_compressed: false, ..rules() };
    let hour = 3_600_000;
    let records = [
        record(NOW, None, "x"),
        record(NOW + hour + 1, Some("k"), "y"),
        record(NOW + hour, Some("k"), "z"),
        record(-1, Some("k"), "none"),
    ];
    for codec in CODECS {
        let batch = reference_batch(&BatchOptions::default(), &records, codec);
        let Err(BatchValidationError::InvalidTimestamps(rejected)) =
            validate_produce(&batch, &compacted, NOW)
        else {
            panic!("{codec:?} passes")
        };
        assert_eq!(rejected.iter().map(|r| r.batch_index).collect::<Vec<_>>(), [0, 1]);
        assert_eq!(rejected[0].reason, RejectReason::NullKey);
        let batch = reference_batch(&BatchOptions::default(), &records[..1], codec);
        let rejected = validate_produce(&batch, &compacted, NOW);
        assert!(matches!(rejected, Err(BatchValidationError::InvalidRecords(r)) if r.len() == 1));
        let recent =
            ProduceRules { timestamp_before_max_ms: 10, validate_compressed: false, ..rules() };
        let batch =
            reference_batch(&BatchOptions::default(), &[record(NOW - 11, None, "x")], codec);
        let rejected = validate_produce(&batch, &recent, NOW);
        assert!(
            matches!(rejected, Err(BatchValidationError::InvalidTimestamps(r)) if r.len() == 1)
        );
    }
}

#[test]
fn log_append_time_is_set_by_the_broker_only() {
    let broker_time = ProduceRules { timestamp_type: TimestampType::LogAppendTime, ..rules() };
    let far = build(BatchOptions::default(), &[record(NOW * 2, None, "x")]);
    let valid = validate_produce(&far, &broker_time, NOW).unwrap();
    assert_eq!(valid.restamp, Some((TimestampType::LogAppendTime, NOW)));
    assert_eq!((valid.log_append_time, valid.max_timestamp), (Some(NOW), NOW));
    // A producer cannot set it.
    let claims = with_header(&three_records(), |h| h.attributes |= LOG_APPEND_TIME_BIT);
    let rejected = validate_produce(&claims, &broker_time, NOW);
    let Err(BatchValidationError::InvalidTimestamps(rejected)) = rejected else { panic!("passes") };
    assert!(rejected.iter().all(|r| r.reason == RejectReason::LogAppendTime));
    // With CreateTime, the broker clears the flag, as in Kafka.
    let valid = validate_produce(&claims, &rules(), NOW).unwrap();
    assert_eq!(valid.restamp, Some((TimestampType::CreateTime, NOW + 5)));
    // The broker corrects a wrong max timestamp.
    let wrong = with_header(&three_records(), |h| h.max_timestamp = NOW);
    let valid = validate_produce(&wrong, &rules(), NOW).unwrap();
    assert_eq!(valid.restamp, Some((TimestampType::CreateTime, NOW + 5)));
    assert_eq!(valid.max_timestamp_delta, Some(1));
}
