//! Encodes and decodes the records inside a batch.

use millrace_formats::record::varint::{put_varint, take_varlong, varlong_bytes};

pub fn encode_record(offset_delta: i32, key: Option<&[u8]>, value: &[u8], out: &mut Vec<u8>) {
    put_varint(out, body_len(offset_delta, key.map(<[u8]>::len), value.len()) as i32);
    out.push(0); // attributes
    put_varint(out, 0); // timestamp delta
    put_varint(out, offset_delta);
    match key {
        Some(key) => {
            put_varint(out, key.len() as i32);
            out.extend_from_slice(key);
        }
        None => put_varint(out, -1),
    }
    put_varint(out, value.len() as i32);
    out.extend_from_slice(value);
    put_varint(out, 0); // no headers
}

/// Size of a record including its length prefix.
pub fn encoded_len(offset_delta: i32, key: Option<usize>, value: usize) -> usize {
    let body = body_len(offset_delta, key, value);
    varlong_bytes(body as i64) + body
}

/// Size of a record without its length prefix.
fn body_len(offset_delta: i32, key: Option<usize>, value: usize) -> usize {
    // Attributes, timestamp delta and header count take one byte each, and so does the length of a null key.
    let key = key.map_or(1, |key| varlong_bytes(key as i64) + key);
    3 + varlong_bytes(offset_delta.into()) + key + varlong_bytes(value as i64) + value
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub offset_delta: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
}

/// Iterates over decompressed records. Ends early at a malformed record.
pub struct RecordIter<'a> {
    rest: &'a [u8],
}

impl<'a> RecordIter<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }
}

impl<'a> Iterator for RecordIter<'a> {
    type Item = Record<'a>;

    fn next(&mut self) -> Option<Record<'a>> {
        let length = usize::try_from(take_varlong(&mut self.rest)?).ok()?;
        let mut body = self.rest.split_off(..length)?.get(1..)?; // skips the attributes
        take_varlong(&mut body)?; // timestamp delta
        let offset_delta = take_varlong(&mut body)?;
        let key = take_nullable_bytes(&mut body)?;
        let value = take_nullable_bytes(&mut body)?;
        Some(Record { offset_delta, key, value })
    }
}

#[expect(clippy::option_option, reason = "malformed, null and present are different results")]
fn take_nullable_bytes<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let Ok(length) = usize::try_from(take_varlong(rest)?) else { return Some(None) };
    rest.split_off(..length).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn encoded_records_are_decoded(
            entries in proptest::collection::vec(
                (proptest::option::of(proptest::collection::vec(any::<u8>(), 0..9)),
                 proptest::collection::vec(any::<u8>(), 0..80)),
                0..80,
            ),
        ) {
            let mut out = Vec::new();
            for (delta, (key, value)) in entries.iter().enumerate() {
                let before = out.len();
                encode_record(delta as i32, key.as_deref(), value, &mut out);
                let expected_len = encoded_len(delta as i32, key.as_ref().map(Vec::len), value.len());
                prop_assert_eq!(expected_len, out.len() - before);
            }
            let decoded: Vec<_> = RecordIter::new(&out).collect();
            prop_assert_eq!(decoded.len(), entries.len());
            for (delta, (record, (key, value))) in decoded.iter().zip(&entries).enumerate() {
                prop_assert_eq!(record.offset_delta, delta as i64);
                prop_assert_eq!(record.key, key.as_deref());
                prop_assert_eq!(record.value, Some(&value[..]));
            }
        }

        #[test]
        fn random_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..500)) {
            prop_assert!(RecordIter::new(&bytes).count() <= bytes.len());
        }
    }
}
