//! The records that a ShareFetch response gives to a member in a partition.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;
use millrace_protocol::messages::share_fetch::ShareFetchResponseAcquiredRecords as AcquiredRange;

use super::session::{AcknowledgeType, Acknowledgement};
use crate::consumer::{ConsumerError, ConsumerRecord, FetchedRecords};
use crate::partition::NamedPartition;

/// Record batches of a partition, of which the member holds some offsets.
#[derive(Debug)]
pub struct AcquiredRecords {
    fetched: FetchedRecords,
    offsets: HeldOffsets,
    pub(super) is_confirmed: bool,
}

#[derive(Debug)]
struct HeldOffsets {
    partition: i32,
    undecided: VecDeque<AcquiredRange>,
    decided: Vec<Acknowledgement>,
}

impl HeldOffsets {
    /// Decides all remaining offsets up to and including `limit`.
    fn decide(&mut self, limit: i64, kind: AcknowledgeType) {
        while let Some(range) = self.undecided.front_mut().filter(|it| it.first_offset <= limit) {
            let (first, last) = (range.first_offset, range.last_offset.min(limit));
            if last == range.last_offset {
                self.undecided.pop_front();
            } else {
                range.first_offset = last + 1;
            }
            match self.decided.last_mut() {
                Some(run) if run.kind == kind && run.last.checked_add(1) == Some(first) => {
                    run.last = last
                }
                _ => self.decided.push(Acknowledgement {
                    partition: self.partition,
                    first,
                    last,
                    kind,
                }),
            }
        }
    }
}

impl AcquiredRecords {
    pub(super) fn new(
        partition: NamedPartition,
        bytes: Bytes,
        mut ranges: Vec<AcquiredRange>,
    ) -> Self {
        ranges.sort_by_key(|range| range.first_offset);
        let position = ranges.first().map_or(0, |range| range.first_offset);
        Self {
            offsets: HeldOffsets {
                partition: partition.index,
                undecided: ranges.into(),
                decided: Vec::new(),
            },
            fetched: FetchedRecords { partition, position, bytes, aborted: Vec::new() },
            is_confirmed: false,
        }
    }

    /// The partition of the records.
    pub const fn partition(&self) -> &NamedPartition {
        self.fetched.partition()
    }

    /// Whether the broker has answered the acknowledgement with success. Without that, it may or may not take effect.
    pub const fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    /// Calls `on_record` with each acquired record and its delivery count. After `None`, that record and the later ones stay
    /// unacknowledged, and cannot be read again.
    pub fn read(
        &mut self,
        mut on_record: impl FnMut(&ConsumerRecord<'_>, i16) -> Option<AcknowledgeType>,
    ) -> Result<(), ConsumerError> {
        let offsets = &mut self.offsets;
        let result = self.fetched.read(|record| {
            // Transaction markers and offsets that compaction has removed are acquired, too.
            offsets.decide(record.offset.saturating_sub(1), AcknowledgeType::Gap);
            let Some(range) = offsets.undecided.front() else { return ControlFlow::Break(()) };
            if range.first_offset == record.offset {
                match on_record(record, range.delivery_count) {
                    Some(kind) => offsets.decide(record.offset, kind),
                    None => offsets.undecided.clear(),
                }
            }
            ControlFlow::Continue(())
        });
        match result {
            Ok(()) => offsets.decide(i64::MAX, AcknowledgeType::Gap),
            Err(_) => offsets.undecided.clear(),
        }
        result
    }

    pub(super) fn acknowledgements(&self) -> &[Acknowledgement] {
        &self.offsets.decided
    }
}

#[cfg(test)]
mod tests {
    use millrace_formats::record::builder::{BatchBuilder, BatchOptions};

    use super::AcknowledgeType::{Accept, Gap, Reject};
    use super::*;

    /// The log has the offsets 0 to 3 and 6 to 9. Records are accepted in their first delivery, and otherwise rejected.
    fn acknowledged(ranges: &[(i64, i64, i16)], stop: i64) -> Vec<(i64, i64, AcknowledgeType)> {
        let log = [0, 6].map(|base_offset| {
            let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..Default::default() });
            (0..4).for_each(|_| builder.push(0, None, Some(b"v"), &[]).unwrap());
            builder.finish()
        });
        let ranges = ranges.iter().map(|&(first_offset, last_offset, delivery_count)| {
            AcquiredRange { first_offset, last_offset, delivery_count }
        });
        let mut records = AcquiredRecords::new(
            NamedPartition::new("t", 0),
            log.concat().into(),
            ranges.collect(),
        );
        records
            .read(|record, count| {
                (record.offset != stop).then_some(if count == 1 { Accept } else { Reject })
            })
            .unwrap();
        records.acknowledgements().iter().map(|it| (it.first, it.last, it.kind)).collect()
    }

    #[test]
    fn only_acquired_offsets_are_acknowledged_and_missing_ones_are_gaps() {
        assert_eq!(
            acknowledged(&[(1, 1, 2), (3, 7, 1), (9, i64::MAX, 1)], -1),
            [
                (1, 1, Reject),
                (3, 3, Accept),
                (4, 5, Gap),
                (6, 7, Accept),
                (9, 9, Accept),
                (10, i64::MAX, Gap)
            ]
        );
    }

    #[test]
    fn unread_records_are_not_acknowledged() {
        assert_eq!(acknowledged(&[(0, 9, 1)], 2), [(0, 1, Accept)]);
    }
}
