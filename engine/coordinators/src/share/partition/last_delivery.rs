//! The last delivery of a record has two steps. A fetch gets an offer, and its member takes the record once it holds no others.

use millrace_formats::types::{Nanos, Offset};

use super::SharePartition;
use super::acquire::Acquired;
use super::runs::{Holder, Run, RunState};
use super::spans::Spans;

/// After this time, a record is offered to one more member, which may be free sooner.
const OFFER_MS: u64 = 500;

impl SharePartition {
    /// The change that keeps the first record of `run` from other fetches for a while.
    pub(super) fn offered(now: Nanos, run: Run) -> Run {
        Run { last: run.first, state: RunState::Offered { until: now.plus_ms(OFFER_MS) }, ..run }
    }

    fn untaken(&self, offset: Offset) -> Option<Run> {
        let mut runs = self.runs.within(offset, offset);
        runs.find(|run| matches!(run.state, RunState::Available | RunState::Offered { .. }))
    }

    /// Whether a record that was offered can still be taken.
    #[must_use]
    pub fn is_untaken(&self, offset: Offset) -> bool {
        self.untaken(offset).is_some()
    }

    /// Whether a member holds this record.
    #[must_use]
    pub fn holds(&self, holder: Holder, offset: Offset) -> bool {
        self.runs.within(offset, offset).any(|run| run.is_held_by(holder))
    }

    /// Whether a member may be working on any record. If its lock has just expired, it may hang while its client still fetches.
    #[must_use]
    pub fn occupies(&self, now: Nanos, holder: Holder) -> bool {
        let overdue = self.overdue.iter().filter(|run| run.is_overdue(now, self.rules.lock_ms));
        self.runs.all().iter().chain(overdue).any(|run| run.is_held_by(holder))
    }

    /// Makes a record that was offered available to the next fetch.
    pub fn withdraw_offer(&mut self, now: Nanos, offset: Offset) {
        if let Some(run) = self.untaken(offset) {
            self.apply(now, &[Run { state: RunState::Available, ..run }]);
        }
    }

    /// Locks the first record of a read, which was offered to a member that now holds no other.
    pub fn acquire_alone(
        &mut self,
        now: Nanos,
        holder: Holder,
        read: &Spans<'_>,
    ) -> Option<Acquired> {
        let span = read.spans.first()?;
        let (run, bytes) = (self.untaken(span.first)?, span.bytes.clone()?);
        let state =
            RunState::Held { holder, until: now.plus_ms(self.rules.lock_ms), is_alone: true };
        let held = Run { state, deliveries: run.deliveries.saturating_add(1), ..run };
        let mut acquired = Acquired { is_suspect: true, ..Acquired::default() };
        acquired.add(held, i64::MAX);
        self.apply(now, &[held]);
        Some(self.send(acquired, read, std::iter::once(bytes)))
    }
}
