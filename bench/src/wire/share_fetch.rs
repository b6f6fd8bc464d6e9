//! Decodes ShareFetch responses in place, versions 1 and 2.

use super::reader::{Malformed, Reader};

#[derive(Clone, Copy, Debug)]
pub struct AcquiredRange {
    pub first: i64,
    pub last: i64,
    pub delivery_count: i16,
}

pub struct AcquiredPartition<'a> {
    pub partition: i32,
    pub error: i16,
    pub acknowledge_error: i16,
    /// Whole batches, which may also have records of other members.
    pub records: &'a [u8],
    /// Ascending.
    pub ranges: &'a [AcquiredRange],
}

/// Calls `on_partition` for each partition in the response. Returns the error code of the whole request.
pub fn decode_response(
    frame: &[u8],
    mut on_partition: impl FnMut(AcquiredPartition<'_>),
) -> Result<i16, Malformed> {
    let (_, mut reader) = Reader::response(frame, true, true)?;
    reader.i32()?; // throttle time
    let request_error = error_code(&mut reader)?;
    reader.i32()?; // duration of the locks
    let mut ranges = Vec::new();
    for _ in 0..reader.array_len()? {
        reader.take(16)?; // topic id
        for _ in 0..reader.array_len()? {
            let partition = reader.i32()?;
            let (error, acknowledge_error) = (error_code(&mut reader)?, error_code(&mut reader)?);
            reader.take(8)?; // current leader
            reader.skip_tagged_fields()?;
            let records = reader.records()?;
            ranges.clear();
            for _ in 0..reader.array_len()? {
                let (first, last) = (reader.i64()?, reader.i64()?);
                ranges.push(AcquiredRange { first, last, delivery_count: reader.i16()? });
                reader.skip_tagged_fields()?;
            }
            reader.skip_tagged_fields()?;
            ranges.sort_unstable_by_key(|range| range.first);
            on_partition(AcquiredPartition {
                partition,
                error,
                acknowledge_error,
                records,
                ranges: &ranges,
            });
        }
        reader.skip_tagged_fields()?;
    }
    Ok(request_error)
}

/// Skips the message that follows the code.
fn error_code(reader: &mut Reader<'_>) -> Result<i16, Malformed> {
    let code = reader.i16()?;
    reader.skip_string().map(|_| code)
}
