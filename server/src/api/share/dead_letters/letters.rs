//! Builds a batch of dead letters with Kafka's headers.

use std::iter::Peekable;
use std::sync::Arc;

use bytes::Bytes;
use millrace_coordinators::share::partition::FailedRecords;
use millrace_coordinators::share::state::ShareKey;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::batches::RecordBatch;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::record::records::Record;
use millrace_formats::types::{Offset, TimestampMs};

/// The size of a read, and of a batch with more than one dead letter. Bytes.
pub(super) const FILL_BYTES: usize = 1024 * 1024;
/// How large a batch may be after decompression for its records to be copied, unless dead letters may be larger still. Bytes.
const DECOMPRESSED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// An upper bound for the lengths, deltas and attributes in a dead letter. Bytes.
const FRAMING_BYTES: usize = 40;

/// The values of `__dlq.errors.message`, which are Kafka's.
const REJECTED: &str = "Offset rejected by client.";
const AT_DELIVERY_LIMIT: &str = "Offset delivery count exceeded the threshold.";

/// A part of the log, from the first failed record on.
pub(super) struct Originals {
    pub(super) batches: Vec<u8>,
    /// A record before this offset is in `batches`, or cannot be copied.
    pub(super) end: Offset,
}

impl Originals {
    pub(super) const fn none_before(end: Offset) -> Self {
        Self { batches: Vec::new(), end }
    }
}

/// The records that need dead letters, and the limits of one batch.
#[derive(Clone)]
pub(super) struct Plan {
    pub(super) key: ShareKey,
    /// The topic of the records.
    pub(super) topic: Arc<str>,
    pub(super) failed: Arc<[FailedRecords]>,
    pub(super) copies_records: bool,
    pub(super) bytes_max: usize,
    pub(super) count_max: i32,
}

/// The dead letters of all failed records before `end`.
pub(super) struct Letters {
    pub(super) batch: Bytes,
    pub(super) count: i32,
    /// How many of them have the key and the value of their record.
    pub(super) copies: i32,
    pub(super) end: Offset,
}

impl Plan {
    /// Builds as many dead letters as fit: at least one, if a failed record is before the end of `originals`.
    pub(super) fn build(&self, originals: &Originals, now_ms: TimestampMs) -> Letters {
        let pending =
            self.failed.iter().flat_map(|it| (it.first..=it.last).map(move |at| (at, it)));
        let mut writer = LetterWriter {
            plan: self,
            pending: pending.peekable(),
            batch: BatchBuilder::new(BatchOptions::default()),
            copies: 0,
            end: 0,
            now_ms,
        };
        writer.fill(originals);
        let LetterWriter { batch, copies, end, .. } = writer;
        Letters { count: batch.record_count(), batch: batch.finish(), copies, end }
    }
}

/// Its methods return `None` when the batch is complete.
struct LetterWriter<'a, I: Iterator> {
    plan: &'a Plan,
    pending: Peekable<I>,
    batch: BatchBuilder,
    copies: i32,
    end: Offset,
    now_ms: TimestampMs,
}

impl<'a, I: Iterator<Item = (Offset, &'a FailedRecords)>> LetterWriter<'a, I> {
    fn fill(&mut self, originals: &Originals) -> Option<()> {
        let limit = DECOMPRESSED_BYTES_MAX.max(self.plan.bytes_max);
        let (mut rest, mut work_left) = (&originals.batches[..], limit);
        while let Ok(header) = BatchHeader::parse_stored(rest) {
            let bytes = rest.split_off(..header.size_bytes())?;
            if self.pending.peek()?.0 > header.last_offset() || header.is_control() {
                continue;
            }
            let decoded = RecordBatch::decode(&header, bytes, limit as u64);
            if let Ok(batch) = &decoded {
                self.copy_from(batch)?;
            }
            self.push_missing(header.next_offset())?;
            // One read can have many batches that each decompress up to the limit.
            let work = decoded.map_or(limit, |batch| batch.record_bytes().len());
            work_left = work_left.checked_sub(work + 1)?;
        }
        self.push_missing(originals.end)
    }

    fn copy_from(&mut self, batch: &RecordBatch<'_>) -> Option<()> {
        for record in batch.records().map_while(Result::ok) {
            let offset = batch.header.base_offset.saturating_add(record.offset_delta.into());
            self.push_missing(offset.min(batch.header.next_offset()))?;
            if self.pending.peek()?.0 == offset {
                self.push(Some(&record))?;
            }
        }
        Some(())
    }

    fn push_missing(&mut self, end: Offset) -> Option<()> {
        while self.pending.peek()?.0 < end {
            self.push(None)?;
        }
        Some(())
    }

    /// Adds the dead letter of the next pending offset.
    fn push(&mut self, original: Option<&Record<'_>>) -> Option<()> {
        let (plan, (offset, failed)) = (self.plan, self.pending.next()?);
        let [partition, position, deliveries] =
            [plan.key.partition.partition.into(), offset, failed.delivery_count.into()]
                .map(|number: i64| number.to_string());
        let headers: [(&str, &str); 6] = [
            ("__dlq.errors.topic", &plan.topic),
            ("__dlq.errors.partition", &partition),
            ("__dlq.errors.offset", &position),
            ("__dlq.errors.group", &plan.key.group),
            ("__dlq.errors.delivery.count", &deliveries),
            ("__dlq.errors.message", if failed.is_rejected { REJECTED } else { AT_DELIVERY_LIMIT }),
        ];
        let bare_bytes = FRAMING_BYTES
            + headers.iter().map(|(name, text)| name.len() + text.len()).sum::<usize>();
        let bytes_with = |it: &Record<'_>| {
            bare_bytes + it.key.unwrap_or_default().len() + it.value.unwrap_or_default().len()
        };
        let original = original.filter(|it| HEADER_BYTES + bytes_with(it) <= plan.bytes_max);
        let bytes = self.batch.size_bytes() + original.map_or(bare_bytes, bytes_with);
        if !self.batch.is_empty() && bytes > plan.bytes_max.min(FILL_BYTES) {
            return None;
        }
        let (key, value) = original.map_or((None, None), |it| (it.key, it.value));
        let headers = headers.map(|(name, text)| (name.as_bytes(), Some(text.as_bytes())));
        self.batch.push(self.now_ms, key, value, &headers).ok()?;
        self.copies += i32::from(original.is_some());
        self.end = offset.saturating_add(1);
        (self.batch.record_count() < plan.count_max).then_some(())
    }
}

#[cfg(test)]
mod tests {
    use millrace_formats::record::batches::RecordBatches;
    use millrace_formats::record::compression::{CompressionType, compress};
    use millrace_formats::record::layout::PREFIX_BYTES;
    use millrace_formats::types::{TopicPartition, Uuid};

    use super::*;

    /// A compressed batch with values of these sizes.
    fn batch(base_offset: Offset, sizes: &[usize]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..Default::default() });
        for size in sizes {
            builder.push(0, None, Some(&vec![0; *size]), &[]).unwrap();
        }
        let plain = builder.finish();
        let records = compress(CompressionType::Zstd, Some(1), &plain[HEADER_BYTES..]).unwrap();
        let header = BatchHeader {
            attributes: CompressionType::Zstd.id(),
            batch_length: i32::try_from(HEADER_BYTES - PREFIX_BYTES + records.len()).unwrap(),
            ..BatchHeader::parse(&plain).unwrap()
        };
        [&header.to_bytes()[..], &records].concat()
    }

    /// The sizes of the values in the dead letters, and their end.
    fn build(ranges: &[(Offset, Offset)], originals: &Originals) -> (Vec<Option<usize>>, Offset) {
        let failed = ranges.iter().map(|&(first, last)| FailedRecords {
            first,
            last,
            delivery_count: 1,
            is_rejected: true,
        });
        let partition = TopicPartition { topic_id: Uuid(7), partition: 0 };
        let plan = Plan {
            key: ShareKey { group: "g".into(), partition },
            topic: "t".into(),
            failed: failed.collect(),
            copies_records: true,
            bytes_max: 2_000,
            count_max: i32::MAX,
        };
        let letters = plan.build(originals, 0);
        assert!(letters.batch.len() <= plan.bytes_max);
        let batch = RecordBatches::new(&letters.batch).next().unwrap().unwrap();
        (batch.records().map(|it| it.unwrap().value.map(<[u8]>::len)).collect(), letters.end)
    }

    #[test]
    fn compacted_records_get_only_headers_and_unread_ones_wait() {
        let originals =
            Originals { batches: [batch(0, &[1, 2, 3]), batch(5, &[6])].concat(), end: 7 };
        assert_eq!(build(&[(1, 1), (4, 9)], &originals), (vec![Some(2), None, Some(6), None], 7));
    }

    #[test]
    fn a_record_is_copied_if_it_fits_into_a_batch_of_its_own() {
        let originals = Originals { batches: batch(0, &[1_000, 1_900, 1_600]), end: 3 };
        assert_eq!(build(&[(0, 2)], &originals), (vec![Some(1_000), None], 2));
        assert_eq!(build(&[(2, 2)], &originals), (vec![Some(1_600)], 3));
        assert_eq!(build(&[(0, Offset::MAX)], &Originals::none_before(Offset::MAX)).1, 10);
    }

    #[test]
    fn decompression_ends_at_its_limit() {
        let batches = [batch(0, &[1, DECOMPRESSED_BYTES_MAX]), batch(2, &[3])].concat();
        let originals = Originals { batches, end: 3 };
        assert_eq!(build(&[(0, 2)], &originals), (vec![None, None], 2));
        assert_eq!(build(&[(2, 2)], &originals), (vec![Some(3)], 3));
    }
}
