//! Chooses the records that a fetch gets.

use std::ops::Range;

use bytes::Bytes;
use millrace_base::inject_fault;
use millrace_formats::types::{Nanos, Offset};

use super::SharePartition;
use super::runs::{Holder, Run, RunState};
use super::spans::Spans;

/// By how many records the rest of a batch may exceed the limit of locks. That bounds the state if batches are huge.
const EXCESS_RECORDS_MAX: i64 = 10_000;

/// What a fetch asks for.
#[derive(Debug, Clone, Copy)]
pub struct Demand {
    /// The member.
    pub holder: Holder,
    /// The number of records.
    pub records: i64,
    /// Whether that is a strict limit (KIP-1206). Otherwise it is rounded up to the end of a batch.
    pub is_strict: bool,
    /// From this number of offsets on, an acquired range ends with its batch.
    pub range_offsets: i64,
}

/// Consecutive offsets that a member has acquired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcquiredRange {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// The number of this delivery.
    pub delivery_count: i16,
}

/// What a fetch gets from one partition.
#[derive(Debug, Default)]
pub struct Acquired {
    /// The offsets, in order.
    pub ranges: Vec<AcquiredRange>,
    /// Their number.
    pub count: i64,
    /// The whole batches that contain them.
    pub records: Vec<Bytes>,
    /// Whether they have failed so often that the fetch should take no others.
    pub is_suspect: bool,
    /// The record that it has found instead, which has one delivery left. See [`SharePartition::acquire_alone`].
    pub offered: Option<Offset>,
}

impl Acquired {
    /// Extends the last range if that has fewer than `range_offsets`.
    pub(super) fn add(&mut self, run: Run, range_offsets: i64) {
        self.count += run.offsets();
        match self.ranges.last_mut() {
            Some(range)
                if (range.last + 1, range.delivery_count) == (run.first, run.deliveries)
                    && run.first - range.first < range_offsets =>
            {
                range.last = run.last
            }
            _ => self.ranges.push(AcquiredRange {
                first: run.first,
                last: run.last,
                delivery_count: run.deliveries,
            }),
        }
    }
}

fn is_available(run: &Run) -> bool {
    run.state == RunState::Available
        || (inject_fault!(AcquireHeldRecords)
            && matches!(run.state, RunState::Held { .. })
            && run.deliveries == 1)
}

impl SharePartition {
    /// The offset from which the next fetch reads. `None` while the limit of locks allows no delivery.
    #[must_use]
    pub fn next_offset(&self) -> Option<Offset> {
        let released = self.runs.all().iter().find(|run| is_available(run));
        released.map(|run| run.first).or_else(|| (self.room() > 0).then(|| self.runs.end()))
    }

    /// Locks the first available records of a read, and finishes the offsets on the way that have nothing to deliver.
    pub fn acquire(&mut self, now: Nanos, demand: Demand, read: &Spans<'_>) -> Acquired {
        let window_end = self.runs.end().saturating_add(self.room().max(0));
        let first_size = demand.records.min(self.runs.end() - self.runs.start());
        let excess = if demand.is_strict { 0 } else { EXCESS_RECORDS_MAX };
        let until = now.plus_ms(self.rules.lock_ms);
        let state = RunState::Held { holder: demand.holder, until, is_alone: false };
        let (mut acquired, mut changes) = (Acquired::default(), Vec::new());
        let mut positions: Vec<Range<usize>> = Vec::new();
        self.runs.extend_to(read.spans.last().map_or(0, |span| span.last + 1));
        let (mut count_max, mut is_cut) = (demand.records + excess, false);
        for span in &read.spans {
            if is_cut {
                break;
            }
            let available = self.runs.within(span.first, span.last).filter(is_available);
            let Some(bytes) = span.bytes.clone() else {
                changes.extend(available.map(|run| self.changed_to(run, RunState::Archived)));
                continue;
            };
            if acquired.count >= demand.records.min(count_max) || span.first >= window_end {
                break;
            }
            let earlier = acquired.count;
            for run in available.take_while(|run| run.first < window_end) {
                if run.deliveries >= self.rules.delivery_limit - 1 {
                    acquired.offered = (acquired.count == 0).then_some(run.first);
                    changes.extend(acquired.offered.map(|_| Self::offered(now, run)));
                    is_cut = true;
                    break;
                }
                if let Some(limit) =
                    self.suspect_limit(first_size.max(span.whole_offsets), run.deliveries)
                {
                    (count_max, acquired.is_suspect) = (count_max.min(limit), true);
                }
                let count = run
                    .offsets()
                    .min(count_max - acquired.count)
                    .min(window_end - run.first + excess);
                is_cut |= count < run.offsets();
                if count <= 0 {
                    break;
                }
                let deliveries = run.deliveries.saturating_add(1);
                let held = Run { last: run.first + count - 1, state, deliveries, ..run };
                acquired.add(
                    held,
                    if run.first == span.first { demand.range_offsets } else { i64::MAX },
                );
                self.sent_end = self.sent_end.max(span.last + 1);
                changes.push(held);
            }
            match positions.last_mut() {
                _ if acquired.count == earlier => {}
                Some(last) if last.end == bytes.start => last.end = bytes.end,
                _ => positions.push(bytes),
            }
        }
        // A member that hangs on nothing but this record is no reason to wait.
        self.overdue.retain(|run| run.offsets() > 1 || Some(run.first) != acquired.offered);
        self.apply(now, &changes);
        self.send(acquired, read, positions)
    }

    /// Counts the deliveries, and adds the batches at these positions of the read.
    pub(super) fn send(
        &mut self,
        acquired: Acquired,
        read: &Spans<'_>,
        positions: impl IntoIterator<Item = Range<usize>>,
    ) -> Acquired {
        let repeated = acquired.ranges.iter().filter(|range| range.delivery_count > 1);
        self.counters.redelivered +=
            repeated.map(|range| range.last.abs_diff(range.first) + 1).sum::<u64>();
        self.counters.delivered += acquired.count.cast_unsigned();
        let parts = positions.into_iter().flat_map(|bytes| read.parts(bytes));
        Acquired { records: parts.map(|(slice, range)| slice.slice(range)).collect(), ..acquired }
    }

    /// From half of the delivery limit on, each delivery has half as many records, so that few of them need a last delivery.
    fn suspect_limit(&self, offsets: i64, deliveries: i16) -> Option<i64> {
        let limit = self.rules.delivery_limit;
        let halvings = u32::try_from(deliveries - ((limit + 1) / 2).max(2)).ok()? + 1;
        Some(offsets.checked_shr(halvings).unwrap_or(0).max(1))
    }
}
