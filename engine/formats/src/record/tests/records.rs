//! Parsing of single records.

use super::*;
use crate::record::compression::{Decompressor, compress};
use crate::record::records::RecordError;
use crate::record::stream::{PartialRecord, RecordStream};
use crate::record::varint::put_varint;

#[test]
fn malformed_records_are_rejected() {
    let record = |body: &[u8]| {
        let mut out = Vec::new();
        put_varint(&mut out, body.len() as i32);
        out.extend_from_slice(body);
        out
    };
    let good = record(&[0, 0, 0, 1, 1, 0]);
    assert_eq!(Records::new(&good, 1).count(), 1);
    for (name, bytes, error) in [
        ("no bytes", vec![], RecordError::MissingRecords),
        ("negative length", vec![1], RecordError::Length),
        ("too long", vec![100, 0], RecordError::Length),
        ("empty", vec![0], RecordError::Length),
        ("endless number", vec![0x80; 12], RecordError::InvalidVarint),
        ("no offset", record(&[0, 0]), RecordError::InvalidVarint),
        ("key too long", record(&[0, 0, 0, 50, 1, 0]), RecordError::Length),
        (
            "many headers",
            record(&[0, 0, 0, 1, 1, 0x80, 0x80, 0x80, 2]),
            RecordError::HeaderCount(1 << 21),
        ),
        ("negative headers", record(&[0, 0, 0, 1, 1, 1]), RecordError::HeaderCount(-1)),
        ("null header key", record(&[0, 0, 0, 1, 1, 2, 1, 1]), RecordError::Length),
        ("rest", record(&[0, 0, 0, 1, 1, 0, 9]), RecordError::TrailingBytes),
    ] {
        let mut records = Records::new(&bytes, 1);
        assert_eq!(records.next(), Some(Err(error)), "{name}");
        assert_eq!(records.next(), None, "{name}");
        if !bytes.is_empty() {
            let compressed = compress(CompressionType::Gzip, None, &bytes).unwrap();
            let source = Decompressor::new(CompressionType::Gzip, &compressed, 1 << 20).unwrap();
            assert!(RecordStream::new(source, 1).next_record().is_err(), "{name}");
        }
    }
    for (name, bytes) in
        [("key of -2", record(&[0, 0, 0, 3, 1, 0])), ("value of -2", record(&[0, 0, 0, 1, 3, 0]))]
    {
        let null = Records::new(&bytes, 1).next().unwrap().unwrap();
        assert_eq!((null.key, null.value), (None, None), "{name}");
    }
    let mut trailing = good;
    trailing.push(0);
    let last = Records::new(&trailing, 1).last();
    assert_eq!(last, Some(Err(RecordError::TrailingBatchBytes)));
    assert_eq!(Records::new(&[], 0).next(), None);
}

#[test]
fn stream_reads_the_same_record_wherever_its_buffer_ends() {
    for padding in 16_300..16_400 {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.push(NOW, None, Some(&vec![7; padding]), &[]).unwrap();
        builder.push(NOW + 300, Some(b"key"), Some(b"value"), &[(b"k", Some(b"1"))]).unwrap();
        let batch = builder.finish();
        let source = Decompressor::new(CompressionType::None, &batch[HEADER_BYTES..], 1 << 20);
        let mut stream = RecordStream::new(source.unwrap(), 2);
        assert!(!stream.next_record().unwrap().unwrap().has_key);
        let second =
            PartialRecord { timestamp_delta: 300, offset_delta: 1, has_key: true, length: 19 };
        assert_eq!(stream.next_record(), Ok(Some(second)), "{padding}");
        assert_eq!(stream.next_record(), Ok(None));
    }
}

#[test]
fn duplicate_header_keys_are_preserved() {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder
        .push(NOW, None, None, &[(b"k", Some(b"1")), (b"k", None), (b"\xff", Some(b""))])
        .unwrap();
    let batch = builder.finish();
    let record = Records::new(&batch[HEADER_BYTES..], 1).next().unwrap().unwrap();
    let headers: Vec<_> = record.headers.iter().collect();
    assert_eq!(
        headers,
        [(&b"k"[..], Some(&b"1"[..])), (&b"k"[..], None), (&b"\xff"[..], Some(&b""[..])),]
    );
}
