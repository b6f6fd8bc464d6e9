//! Compression and its limits.

use super::*;
use crate::record::compression::{DecompressError, Decompressor, compress, decompress};
use crate::record::validate::BatchValidationError;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn decompressing_arbitrary_bytes_does_not_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..300),
        codec in prop::sample::select(&CODECS[..])
    ) {
        if let Ok(out) = decompress(codec, &bytes, 1 << 20) {
            prop_assert!(out.len() <= 1 << 20);
        }
    }
}

#[test]
fn decompression_stops_at_the_size_limit() {
    let value = "\0".repeat(4 << 20);
    let tight = ProduceRules { decompressed_bytes_max: 1 << 20, ..rules() };
    for codec in [
        CompressionType::Gzip,
        CompressionType::Snappy,
        CompressionType::Lz4,
        CompressionType::Zstd,
    ] {
        let batch = reference_batch(&BatchOptions::default(), &[record(NOW, None, &value)], codec);
        let rejected = validate_produce(&batch, &tight, NOW);
        let max = 1 << 20;
        assert_eq!(
            rejected,
            Err(BatchValidationError::TooLarge { size: max + 1, max }),
            "{codec:?}"
        );
        assert!(validate_produce(&batch, &rules(), NOW).is_ok(), "{codec:?}");
    }
    // A raw snappy block of 5 bytes that claims to contain 4 GiB.
    let bomb = [0xff, 0xff, 0xff, 0xff, 0x0f];
    assert_eq!(
        decompress(CompressionType::Snappy, &bomb, 1 << 20),
        Err(DecompressError::Malformed)
    );
    // A valid block that exceeds the limit for blocks.
    let large = snap::raw::Encoder::new().compress_vec(&vec![0; 65 << 20]).unwrap();
    assert_eq!(
        decompress(CompressionType::Snappy, &large, 1 << 30),
        Err(DecompressError::TooLarge(64 << 20))
    );
}

#[test]
fn every_codec_round_trips() {
    let text = "the quick brown fox ".repeat(5_000);
    for codec in CODECS {
        let compressed = compress(codec, None, text.as_bytes()).unwrap();
        assert_eq!(decompress(codec, &compressed, 1 << 20).unwrap(), text.as_bytes(), "{codec:?}");
        assert_eq!(
            decompress(codec, &compressed, 1_000),
            Err(DecompressError::TooLarge(1_000)),
            "{codec:?}"
        );
        if codec != CompressionType::None {
            let cut = decompress(codec, &compressed[..compressed.len() / 2], 1 << 20);
            assert!(cut.is_err() || cut.unwrap().len() < text.len(), "{codec:?}");
        }
    }
    let raw = snap::raw::Encoder::new().compress_vec(text.as_bytes()).unwrap();
    assert_eq!(decompress(CompressionType::Snappy, &raw, 1 << 20).unwrap(), text.as_bytes());
    let mut joined = compress(CompressionType::Snappy, None, b"one ").unwrap();
    joined.extend(compress(CompressionType::Snappy, None, b"two").unwrap());
    assert_eq!(decompress(CompressionType::Snappy, &joined, 99).unwrap(), b"one two");
    let mut members = compress(CompressionType::Gzip, None, b"one ").unwrap();
    members.extend(compress(CompressionType::Gzip, None, b"two").unwrap());
    members.extend(b"garbage");
    assert_eq!(decompress(CompressionType::Gzip, &members, 99).unwrap(), b"one two");
    let level = compress(CompressionType::Gzip, Some(9), text.as_bytes()).unwrap();
    assert_eq!(decompress(CompressionType::Gzip, &level, 1 << 20).unwrap(), text.as_bytes());
    assert!(
        Decompressor::new(CompressionType::Lz4, &[4, 0x22, 0x4d, 0x18, 0x40, 0x40], 9).is_err()
    );
}

#[test]
fn each_record_of_a_compressed_batch_can_be_limited() {
    use crate::record::convert::{Compression, convert_produce};
    use crate::record::validate::InvalidBatchReason::RecordSize;
    // With its other fields, such a record has 46 bytes.
    let value = "x".repeat(40);
    let records = [record(NOW, None, &value), record(NOW, None, &value)];
    for (codec, max, is_valid) in [
        (CompressionType::Gzip, 46, true),
        (CompressionType::Gzip, 45, false),
        (CompressionType::None, 45, true),
    ] {
        let batch = reference_batch(&BatchOptions::default(), &records, codec);
        let rules =
            ProduceRules { record_bytes_max: Some(max), validate_compressed: false, ..rules() };
        let expected = (!is_valid).then_some(BatchValidationError::Invalid(RecordSize(46)));
        assert_eq!(validate_produce(&batch, &rules, NOW).err(), expected, "{codec:?} {max}");
        let target = Compression { codec: CompressionType::Lz4, level: None };
        assert_eq!(convert_produce(&batch, &rules, target, NOW).err(), expected, "{codec:?} {max}");
    }
}
