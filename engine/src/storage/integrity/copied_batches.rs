//! Decides whether what another replica has sent are the batches that a corrupt range had.

use std::ops::Range;

use millrace_base::limits::BATCH_BYTES_MAX;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::batches::first_offset;
use millrace_formats::types::Offset;

use crate::log::scan::{ScanRules, ScannedBatch, SegmentScanner, StopReason};
use crate::partition::epochs::LeaderEpochs;

/// Consecutive batches.
#[derive(Debug, Default)]
pub(super) struct Batches {
    pub headers: Vec<BatchHeader>,
    pub bytes: Vec<u8>,
    /// The offset at which the log continues after them.
    pub next_offset: Offset,
}

impl Batches {
    /// The offset of their first record, or where the log continues if there is none.
    pub fn first_offset(&self) -> Offset {
        let of = |header: &BatchHeader| first_offset(header, &self.bytes[..header.size_bytes()]);
        self.headers.first().map_or(self.next_offset, of)
    }
}

/// What the batches of a segment must be like.
pub(super) struct SegmentRules<'a> {
    pub epochs: &'a LeaderEpochs,
    /// Compaction may have removed records before this offset.
    pub gaps_end: Offset,
    /// Whether a copy must have a record for every offset nevertheless. A missing one may be a tombstone that this log still needs.
    pub may_lack_tombstones: bool,
    /// The log start offset. Other replicas do not return earlier records.
    pub log_start: Offset,
    /// The base offset of the next segment.
    pub end_offset: Offset,
}

pub(super) fn scanner(position: u64) -> SegmentScanner {
    let batch_bytes_max = BATCH_BYTES_MAX;
    SegmentScanner::new(ScanRules {
        first_offset: 0,
        position,
        batch_bytes_max,
        has_offset_gaps: true,
    })
}

impl SegmentRules<'_> {
    /// Adds a batch if it is the next one. Ignores one that is earlier, or begins at or after `end`.
    pub fn add(
        &self,
        to: &mut Batches,
        batch: &ScannedBatch<'_>,
        end: Offset,
    ) -> Result<(), String> {
        let (header, expected) = (batch.header, to.next_offset);
        if header.next_offset() <= expected || expected >= end {
            return Ok(());
        }
        let first = first_offset(header, batch.bytes);
        if first < expected || first.min(end) > expected.max(self.gaps_end) {
            return Err(format!("the log continues with offset {first} instead of {expected}"));
        }
        if first >= end {
            to.next_offset = end;
            return Ok(());
        }
        if header.next_offset() > self.end_offset {
            return Err(format!("the batch at offset {first} reaches into the next segment"));
        }
        to.headers.push(*header);
        to.bytes.extend_from_slice(batch.bytes);
        to.next_offset = header.next_offset();
        Ok(())
    }

    /// The batches of a response to a fetch that are the first ones of `wanted`. The error says why there are none.
    pub fn verify(&self, records: &[u8], wanted: &Range<Offset>) -> Result<Batches, String> {
        let mut copied = Batches { next_offset: wanted.start, ..Batches::default() };
        let (mut scanner, mut result) = (scanner(0), Ok(()));
        scanner.feed(records, |batch| {
            if result.is_ok() {
                result = self.check_origin(batch.header, wanted);
            }
            if result.is_ok() {
                result = self.add(&mut copied, &batch, wanted.end);
            }
        });
        let records: i64 = copied.headers.iter().map(|it| i64::from(it.record_count)).sum();
        let needed = copied.next_offset - wanted.start.max(self.log_start);
        if self.may_lack_tombstones && records < needed {
            return Err(
                "it has compacted these offsets, and may have dropped tombstones".to_owned()
            );
        }
        if copied.next_offset > wanted.start {
            return Ok(copied);
        }
        result?;
        Err(match scanner.finish().stop {
            StopReason::CleanEnd => "it has returned no records".to_owned(),
            stop => format!("its batch is corrupt too ({stop})"),
        })
    }

    fn check_origin(&self, header: &BatchHeader, wanted: &Range<Offset>) -> Result<(), String> {
        let (offset, epoch) = (header.last_offset(), header.partition_leader_epoch);
        if offset < wanted.start || header.first_offset_min() >= wanted.end {
            return Ok(());
        }
        // Messages of older formats have no epoch.
        if epoch != -1 && !self.epochs.is_consistent(epoch, offset) {
            return Err(format!(
                "its record at offset {offset} is of another leader epoch, {epoch}"
            ));
        }
        // A third replica may still have what an operator has given up on this one.
        if header.record_count == 0 && offset >= self.gaps_end {
            return Err(format!("it has lost the record at offset {offset} too"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use millrace_formats::record::builder::{BatchBuilder, BatchOptions};

    use super::*;

    fn records(batches: &[(Offset, i32)]) -> Vec<u8> {
        let batch = |&(base_offset, partition_leader_epoch): &(Offset, i32)| {
            let options =
                BatchOptions { base_offset, partition_leader_epoch, ..Default::default() };
            let mut builder = BatchBuilder::new(options);
            builder.push(1_000, None, Some(b"value"), &[]).unwrap();
            builder.finish()
        };
        batches.iter().flat_map(batch).collect()
    }

    #[test]
    fn only_the_same_batches_are_copied() {
        let mut epochs = LeaderEpochs::default();
        epochs.assign(3, 0);
        let verify = |gaps_end, records: &[u8]| {
            let rules = SegmentRules {
                epochs: &epochs,
                gaps_end,
                may_lack_tombstones: false,
                log_start: 0,
                end_offset: 20,
            };
            rules.verify(records, &(5..7)).map(|it| (it.headers.len(), it.next_offset)).ok()
        };
        let intact = records(&[(4, 3), (5, 3), (6, 3), (7, 3)]);
        assert_eq!(verify(0, &intact), Some((2, 7)));
        assert_eq!(verify(0, &records(&[(5, 3), (6, 4)])), Some((1, 6)), "the log diverges");
        assert_eq!(verify(0, &records(&[(5, 4)])), None);
        assert_eq!(verify(0, &records(&[(6, 3)])), None, "Kafka skips a lost segment");
        assert_eq!(verify(0, &records(&[(9, 3)])), None);
        assert_eq!(verify(Offset::MAX, &records(&[(9, 4)])), Some((0, 7)), "it is compacted");
        let rules = SegmentRules {
            epochs: &epochs,
            gaps_end: Offset::MAX,
            may_lack_tombstones: true,
            log_start: 0,
            end_offset: 20,
        };
        assert!(rules.verify(&intact, &(5..7)).is_ok());
        assert!(rules.verify(&records(&[(6, 3)]), &(5..7)).is_err(), "5 may have been a tombstone");
        let mut flipped = records(&[(5, 3)]);
        *flipped.last_mut().unwrap() ^= 1;
        assert_eq!((verify(0, &flipped), verify(0, &[])), (None, None));
    }
}
