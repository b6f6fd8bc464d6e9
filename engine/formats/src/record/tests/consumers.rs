//! Batches at which a consumer would stop. Producers cannot store them, but those in a log stay readable.

use std::io::Write;

use super::*;
use crate::record::compression::CompressionType::{Gzip, Lz4, Snappy, Zstd};
use crate::record::compression::{Decompressor, compress, decompress};
use crate::record::validate::BatchValidationError;

const LIMIT: u64 = 1 << 20;
const LZ4_BLOCK_BYTES: usize = 64 * 1024;

/// A batch of one record, whose bytes are `body` after decompression with `codec`.
fn batch(codec: CompressionType, body: &[u8]) -> Bytes {
    let head = build(BatchOptions::default(), &[record(NOW, None, "")]);
    let bytes = Bytes::from([&head[..HEADER_BYTES], body].concat());
    with_header(&bytes, |header| {
        header.batch_length = (bytes.len() - PREFIX_BYTES) as i32;
        header.attributes = codec.id();
    })
}

fn plain_record() -> Vec<u8> {
    build(BatchOptions::default(), &[record(NOW, None, &"x".repeat(300))])[HEADER_BYTES..].to_vec()
}

fn is_accepted(codec: CompressionType, body: &[u8]) -> bool {
    match validate_produce(&batch(codec, body), &rules(), NOW) {
        Ok(_) => true,
        Err(BatchValidationError::Invalid(_)) => false,
        Err(error) => panic!("{error}"),
    }
}

fn assert_only_readable(codec: CompressionType, cases: &[(&str, Vec<u8>)]) {
    for (name, body) in cases {
        assert!(!is_accepted(codec, body), "{name}");
        assert_eq!(decompress(codec, body, LIMIT), Ok(plain_record()), "{name}");
    }
}

/// Compresses the two halves of the record separately.
fn in_two_parts(codec: CompressionType) -> Vec<u8> {
    plain_record().chunks(200).flat_map(|part| compress(codec, None, part).unwrap()).collect()
}

/// A gzip member with one block of fixed Huffman codes, which repeats a byte 258 times with `symbol`.
fn gzip_with_length_symbol(symbol: u32) -> Vec<u8> {
    let code = |symbol: u32| match symbol {
        0..144 => format!("{:08b}", 0x30 + symbol),
        144..256 => format!("{:09b}", 0x190 + symbol - 144),
        256..280 => format!("{:07b}", symbol - 256),
        _ => format!("{:08b}", 0xc0 + symbol - 280),
    };
    let literals = |bytes: &[u8]| bytes.iter().map(|&byte| code(byte.into())).collect::<String>();
    let plain = plain_record();
    let (before, after) = (literals(&plain[..20]), literals(&plain[278..]));
    let bits = format!("110{before}{}00000{after}{}", code(symbol), code(256));
    gzip_of_bits(&bits)
}

/// A gzip member with one block that declares these numbers of symbols. Only two distances have codewords, or else one.
fn gzip_with_own_codes(literals: usize, distances: usize, is_complete: bool) -> Vec<u8> {
    let number =
        |value: usize, width| format!("{value:0width$b}").chars().rev().collect::<String>();
    let mut bits =
        ["101".into(), number(literals - 257, 5), number(distances - 1, 5), number(15, 4)].concat();
    // In the precode, each length from 0 to 15 is its own codeword.
    bits += &("000".repeat(3) + &number(4, 3).repeat(16));
    let literal_lengths = (0..literals).map(|symbol| match symbol {
        0..256 => 9,
        256 | 285 => 2,
        _ => 0,
    });
    let distance_lengths =
        (0..distances).map(|symbol| u8::from(symbol <= usize::from(is_complete)));
    bits.extend(literal_lengths.chain(distance_lengths).map(|length| format!("{length:04b}")));
    let coded = |bytes: &[u8]| bytes.iter().map(|byte| format!("1{byte:08b}")).collect::<String>();
    let plain = plain_record();
    // The incomplete code lacks the codeword of this distance.
    gzip_of_bits(&format!("{bits}{}011{}00", coded(&plain[..20]), coded(&plain[278..])))
}

fn gzip_of_bits(bits: &str) -> Vec<u8> {
    let byte = |bits: &[u8]| bits.iter().rev().fold(0, |byte, bit| (byte << 1) | (bit - b'0'));
    let stream: Vec<u8> = bits.as_bytes().chunks(8).map(byte).collect();
    let usual = compress(Gzip, None, &plain_record()).unwrap();
    [&usual[..10], &stream, &usual[usual.len() - 8..]].concat()
}

#[test]
fn gzip_is_one_member_that_zlib_and_go_accept() {
    let named = |length| {
        let builder = flate2::GzBuilder::new().filename("n".repeat(length));
        let mut encoder = builder.write(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&plain_record()).unwrap();
        encoder.finish().unwrap()
    };
    assert!(is_accepted(Gzip, &gzip_with_length_symbol(285)));
    assert!(is_accepted(Gzip, &named(511)));
    let regular = gzip_with_own_codes(286, 30, true);
    assert!(is_accepted(Gzip, &regular));
    assert_only_readable(
        Gzip,
        &[
            ("reserved symbol", gzip_with_length_symbol(286)),
            ("too many literals", gzip_with_own_codes(287, 30, true)),
            ("too many distances", gzip_with_own_codes(286, 31, true)),
            ("unused codeword", gzip_with_own_codes(286, 30, false)),
            ("two trailers", [&regular, &regular[regular.len() - 8..]].concat()),
            ("two members", in_two_parts(Gzip)),
            ("padding", [named(1), vec![0; 20]].concat()),
            ("long name", named(512)),
        ],
    );
}

#[test]
fn no_codec_accepts_a_truncated_stream() {
    for codec in [Gzip, Snappy, Lz4, Zstd] {
        let body = compress(codec, None, &plain_record()).unwrap();
        for length in 0..=body.len() {
            assert_eq!(is_accepted(codec, &body[..length]), length == body.len(), "{codec:?}");
        }
    }
}

#[test]
fn snappy_is_one_stream_with_a_positive_version() {
    let mut without_version = compress(Snappy, None, &plain_record()).unwrap();
    without_version[8..12].fill(0);
    assert_only_readable(
        Snappy,
        &[("two streams", in_two_parts(Snappy)), ("version 0", without_version)],
    );
}

#[test]
fn zstd_is_accepted_if_it_can_be_decompressed_at_once() {
    let plain = plain_record();
    let block = |header: usize| (header as u32).to_le_bytes()[..3].to_vec();
    // A window of 1 MiB, a content size, a raw block with the record, and a last block without content.
    let frame = |size: usize, last_kind: usize| {
        let header = [0x28, 0xb5, 0x2f, 0xfd, 0x80, 0x50];
        let (size, last) = ((size as u32).to_le_bytes(), block((last_kind << 1) | 1));
        [&header[..], &size, &block(plain.len() << 3), &plain, &last].concat()
    };
    // The sizes exceed the buffer of a stream, or libzstd would decompress the frame at once.
    let wrong_size = frame(100_000, 0);
    let empty = compress(Zstd, None, b"").unwrap();
    let empty_block = [&frame(0, 2)[..4], &[0, 0x50], &frame(0, 2)[10..]].concat();
    for (body, is_valid) in [
        (frame(plain.len(), 0), true),
        (in_two_parts(Zstd), true),
        ([&empty[..], &wrong_size].concat(), false),
        (wrong_size, false),
        (empty_block, false),
    ] {
        assert_eq!(zstd::bulk::decompress(&body, 1 << 20).is_ok(), is_valid);
        assert_eq!(is_accepted(Zstd, &body), is_valid);
        assert_eq!(decompress(Zstd, &body, LIMIT).as_ref(), Ok(&plain));
    }
}

/// A frame of `blocks`, each with its size and the flag of a stored block.
fn lz4_frame(blocks: &[(u32, &[u8])]) -> Vec<u8> {
    let mut frame = compress(Lz4, None, b"").unwrap()[..7].to_vec();
    for (flag, block) in blocks {
        frame.extend((block.len() as u32 | flag).to_le_bytes());
        frame.extend(*block);
    }
    [frame, vec![0; 4]].concat()
}

#[test]
fn lz4_is_one_complete_frame() {
    let plain = plain_record();
    let (stored, empty) = ((1 << 31, &plain[..]), (1 << 31, &[][..]));
    let frame = lz4_frame(&[stored]);
    assert!(is_accepted(Lz4, &lz4_frame(&[stored, empty])));
    assert!(!is_accepted(Lz4, &lz4_frame(&[empty, stored])));
    let mut encoder = lz4::EncoderBuilder::new()
        .block_mode(lz4::BlockMode::Independent)
        .content_size(plain.len() as u64)
        .build(Vec::new())
        .unwrap();
    encoder.write_all(&plain).unwrap();
    assert!(is_accepted(Lz4, &encoder.finish().0), "with a size and checksums");
    assert_only_readable(
        Lz4,
        &[
            ("no end mark", frame[..frame.len() - 4].to_vec()),
            ("padding", [&frame[..], &[0]].concat()),
            ("two frames", frame.repeat(2)),
            ("data after an empty block", lz4_frame(&[stored, empty, stored])),
        ],
    );
}

/// Literals, followed by a match at distance 3 unless `matched` is 0.
fn lz4_sequence(literals: usize, matched: usize) -> Vec<u8> {
    let more = |length: usize| match length.checked_sub(15) {
        Some(rest) => [vec![255; rest / 255], vec![(rest % 255) as u8]].concat(),
        None => Vec::new(),
    };
    let length = matched.saturating_sub(4);
    let mut bytes = vec![((literals.min(15) << 4) | length.min(15)) as u8];
    bytes.extend(more(literals));
    bytes.extend((b'a'..).take(literals));
    if matched > 0 {
        bytes.extend([vec![3, 0], more(length)].concat());
    }
    bytes
}

#[test]
fn lz4_block_may_end_where_liblz4_accepts_it() {
    let mut out = vec![0; LZ4_BLOCK_BYTES];
    let mut refused = 0;
    for size in [2_000, LZ4_BLOCK_BYTES - 3, LZ4_BLOCK_BYTES - 2, LZ4_BLOCK_BYTES] {
        for (literals, matched) in
            [0, 1, 20].into_iter().flat_map(|n| [4, 5, 6, 7, 19, 300].map(|matched| (n, matched)))
        {
            for last in (0..9).map(Some).chain([None]) {
                let filler = size - 3 - literals - matched - last.unwrap_or(0);
                let mut block = [lz4_sequence(3, filler), lz4_sequence(literals, matched)].concat();
                block.extend(last.map(|last| lz4_sequence(last, 0)).unwrap_or_default());
                let frame = lz4_frame(&[(0, &block)]);
                let count = Decompressor::strict(Lz4, &frame, LIMIT).unwrap().read(&mut out);
                let expected = lz4::block::decompress(&block, Some(LZ4_BLOCK_BYTES as i32));
                let case = format!("{size} {literals} {matched} {last:?}");
                assert_eq!(count.ok(), expected.ok().map(|plain| plain.len()), "{case}");
                refused += usize::from(count.is_err());
            }
        }
    }
    assert!(refused > 300, "{refused}");
}

#[test]
fn records_have_only_lengths_and_varints_that_all_clients_read_alike() {
    let wide_zero = [0x80, 0x80, 0x80, 0x80, 0x10];
    let wide_timestamp = [&[0][..], &[0x80; 9], &[2, 0, 1, 1, 0]].concat();
    for (name, fields, is_valid) in [
        ("padded varint", &[0, 0, 0x80, 0x80, 0x80, 0x80, 0, 1, 1, 0][..], true),
        ("key of -2", &[0, 0, 0, 3, 1, 0], false),
        ("value of -2", &[0, 0, 0, 1, 3, 0], false),
        ("header value of -2", &[0, 0, 0, 1, 1, 2, 0, 3], false),
        ("offset of 33 bits", &[&[0, 0][..], &wide_zero, &[1, 1, 0]].concat(), false),
        ("timestamp of 65 bits", &wide_timestamp, false),
    ] {
        let plain = [&[2 * fields.len() as u8][..], fields].concat();
        assert!(Records::new(&plain, 1).all(|record| record.is_ok()), "{name}");
        for codec in CODECS {
            let body = compress(codec, None, &plain).unwrap();
            assert_eq!(is_accepted(codec, &body), is_valid, "{name} {codec:?}");
        }
    }
}
