//! Record batches of the workload. The engine builds them, but they are parsed here, so that the
//! checks do not depend on the engine's parser.

use bytes::Bytes;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::{Offset, ProducerEpoch, ProducerId, TimestampMs};

/// Identifies a batch. It is the key of the batch's first record.
pub type BatchId = u64;

/// The id of a batch without records, which a repair has left.
pub const NO_BATCH: BatchId = 0;

const LENGTH_AT: usize = 8;
const PREFIX_BYTES: usize = 12;
const MAGIC_AT: usize = 16;
const LAST_DELTA_AT: usize = 23;
const PRODUCER_AT: usize = 43;
/// The size of the header.
pub const RECORDS_AT: usize = 61;
/// Length of the key, 8, as a varint.
const KEY_LENGTH: u8 = 16;

/// Producer id, producer epoch and sequence number of the first record.
pub type ProducerSequence = (ProducerId, ProducerEpoch, i32);

/// Builds a batch of `records` records with about `bytes` bytes in total.
pub fn build_batch(
    id: BatchId,
    records: i32,
    bytes: usize,
    timestamp: TimestampMs,
    sequenced: Option<ProducerSequence>,
) -> Bytes {
    let mut options = BatchOptions::default();
    if let Some((producer_id, producer_epoch, base_sequence)) = sequenced {
        options = BatchOptions { producer_id, producer_epoch, base_sequence, ..options };
    }
    let mut builder = BatchBuilder::new(options);
    let each = bytes / usize::try_from(records.max(1)).unwrap_or(1);
    for index in 0..records {
        let key = id.to_be_bytes();
        let value = random_bytes(id ^ (u64::from(index.unsigned_abs()) << 48), each);
        let key = (index == 0).then_some(&key[..]);
        builder
            .push(timestamp, key, Some(&value), &[])
            .expect("batches of the workload are below the size limit");
    }
    builder.finish()
}

/// Returns pseudorandom bytes derived from a number.
fn random_bytes(number: u64, bytes: usize) -> Vec<u8> {
    let mut state = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut content = Vec::with_capacity(bytes + 8);
    while content.len() < bytes {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        content.extend_from_slice(&state.to_be_bytes());
    }
    content.truncate(bytes);
    content
}

/// A batch found in a log.
#[derive(Debug, Clone, Copy)]
pub struct ParsedBatch<'a> {
    pub base_offset: Offset,
    /// Offset after the last record.
    pub next_offset: Offset,
    /// The id in the key of the first record.
    pub id: BatchId,
    pub bytes: &'a [u8],
}

impl ParsedBatch<'_> {
    /// Whether an idempotent producer has sent it.
    pub fn has_producer(&self) -> bool {
        read_array(self.bytes, PRODUCER_AT).is_some_and(|id| i64::from_be_bytes(id) >= 0)
    }
}

fn read_array<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at + N)?.try_into().ok()
}

/// Parses the whole batches at the start of `bytes`. Returns them and the remaining bytes.
///
/// # Errors
/// If there is a batch that the workload cannot have sent.
pub fn parse_batches(mut bytes: &[u8]) -> Result<(Vec<ParsedBatch<'_>>, &[u8]), String> {
    let mut found = Vec::new();
    while let Some(length) = read_array::<4>(bytes, LENGTH_AT) {
        let length = usize::try_from(i32::from_be_bytes(length))
            .map_err(|_| "a batch with a negative length".to_owned())?;
        let Some(batch) = bytes.get(..PREFIX_BYTES + length) else { break };
        found.push(parse_batch(batch).ok_or_else(|| {
            let head = batch.get(..batch.len().min(80)).unwrap_or_default();
            format!("not a batch of the workload: {head:02x?}")
        })?);
        bytes = bytes.get(PREFIX_BYTES + length..).unwrap_or_default();
    }
    Ok((found, bytes))
}

fn parse_batch(batch: &[u8]) -> Option<ParsedBatch<'_>> {
    let base_offset = i64::from_be_bytes(read_array(batch, 0)?);
    let delta = i32::from_be_bytes(read_array(batch, LAST_DELTA_AT)?);
    if batch.get(MAGIC_AT) != Some(&2) || delta < 0 {
        return None;
    }
    let records = batch.get(RECORDS_AT..)?;
    let id = if records.is_empty() { NO_BATCH } else { parse_id(records)? };
    Some(ParsedBatch {
        base_offset,
        next_offset: base_offset + i64::from(delta) + 1,
        id,
        bytes: batch,
    })
}

fn parse_id(records: &[u8]) -> Option<BatchId> {
    // Skips the length of the record. The attributes and both deltas have one byte each.
    let at = records.iter().position(|byte| byte & 0x80 == 0)? + 4;
    if records.get(at) != Some(&KEY_LENGTH) {
        return None;
    }
    read_array(records, at + 1).map(u64::from_be_bytes)
}

/// Returns whether two batches are equal except for the base offset and the leader epoch, which the
/// leader sets.
pub fn is_same_batch(sent: &[u8], found: &[u8]) -> bool {
    sent.len() == found.len()
        && sent.get(LENGTH_AT..PREFIX_BYTES) == found.get(LENGTH_AT..PREFIX_BYTES)
        && sent.get(MAGIC_AT..) == found.get(MAGIC_AT..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_round_trip() {
        let first = build_batch(7, 3, 5000, 1000, None);
        let second = build_batch(1 << 60, 1, 0, 1000, Some((4, 0, 9)));
        let third = build_batch(9, 1, 300_000, 1000, None);
        let all = [first.clone(), second, third.clone()].concat();
        let (found, rest) = parse_batches(&all[..all.len() - 1]).unwrap();
        assert_eq!(found.iter().map(|f| f.id).collect::<Vec<_>>(), [7, 1 << 60]);
        assert_eq!(found[0].next_offset - found[0].base_offset, 3);
        assert_eq!(rest.len(), third.len() - 1);
        assert!(is_same_batch(&first, found[0].bytes));
        assert!(!is_same_batch(&third, found[0].bytes));
        assert!(parse_batches(&[0; 100]).is_err());
    }
}
