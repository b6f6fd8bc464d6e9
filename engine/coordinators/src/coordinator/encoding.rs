//! What the records of several kinds of coordinators have in common.

use bytes::Bytes;
use millrace_formats::codec::{Message, Writer};
use millrace_formats::record::layout::HEADER_BYTES;

use super::CoordinatorRecord;

/// Encodes a key after its type, or a value after its version.
pub(crate) fn prefixed(version: i16, message: &impl Message) -> Bytes {
    let mut writer = Writer::contiguous();
    writer.put_i16(version);
    message.encode(version, &mut writer);
    writer.finish().expect("ids and topic names fit into their fields").into_bytes()
}

/// The most that a record adds to the size of a batch whose records have one timestamp. Bytes.
pub(crate) fn stored_bytes(record: &CoordinatorRecord) -> usize {
    /// Four variable-length numbers of up to four bytes, and three fields of one byte.
    const FRAMING_BYTES: usize = 19;
    FRAMING_BYTES + record.key.iter().chain(&record.value).map(Bytes::len).sum::<usize>()
}

/// Divides records with one timestamp among batches of at most `bytes_max`. A larger record has a batch of its own.
pub(crate) fn split_into_batches(
    records: impl IntoIterator<Item = CoordinatorRecord>,
    bytes_max: usize,
) -> impl Iterator<Item = Vec<CoordinatorRecord>> {
    let mut records = records.into_iter().peekable();
    std::iter::from_fn(move || {
        let first = records.next()?;
        let (mut bytes, mut batch) = (HEADER_BYTES + stored_bytes(&first), vec![first]);
        while let Some(next) = records.next_if(|next| bytes + stored_bytes(next) <= bytes_max) {
            bytes += stored_bytes(&next);
            batch.push(next);
        }
        Some(batch)
    })
}
