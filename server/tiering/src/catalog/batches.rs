//! Decodes the fetched batches of `__remote_log_metadata`. Clients can write to that topic, so it may contain anything.

use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::batches::RecordBatch;

use super::record::Change;

/// Brokers write much smaller batches.
const DECOMPRESSED_BYTES_MAX: u64 = 2 << 20;

pub struct DecodedBatch {
    pub header: BatchHeader,
    pub changes: Vec<Change>,
    pub is_readable: bool,
}

/// Decodes the first complete batches in `bytes`, until their records take too much memory.
pub fn decode(mut bytes: &[u8]) -> Vec<DecodedBatch> {
    let (mut batches, mut decompressed) = (Vec::new(), 0);
    while decompressed < DECOMPRESSED_BYTES_MAX
        && let Ok(header) = BatchHeader::parse_stored(bytes)
        && let Some(batch) = bytes.split_off(..header.size_bytes())
    {
        let mut changes = Vec::new();
        if header.is_intact(batch) && !header.is_control() {
            let decoded = RecordBatch::decode(&header, batch, DECOMPRESSED_BYTES_MAX).ok();
            decompressed += decoded
                .as_ref()
                .map_or(DECOMPRESSED_BYTES_MAX, |it| it.record_bytes().len() as u64);
            let records = decoded.iter().flat_map(RecordBatch::records);
            changes.extend(records.filter_map(|record| Change::decode(record.ok()?.value?)));
        }
        let is_readable =
            header.is_control() || usize::try_from(header.record_count) == Ok(changes.len());
        batches.push(DecodedBatch { header, changes, is_readable });
    }
    batches
}
