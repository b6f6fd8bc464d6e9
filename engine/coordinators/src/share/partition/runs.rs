//! The states of the records in flight, as runs of consecutive offsets.

use std::ops::RangeInclusive;

use millrace_formats::types::{Nanos, Offset};

use crate::share::state::{DeliveryState, StateBatch};

/// Identifies the member that holds records, for as long as it has a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder(pub u64);

/// Numbers the updates of a share partition's stored state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Revision(pub(super) u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RunState {
    Available,
    Delayed { until: Nanos },
    Offered { until: Nanos },
    Held { holder: Holder, until: Nanos, is_alone: bool },
    Acknowledged,
    Archiving { is_rejected: bool },
    Archived,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Run {
    pub first: Offset,
    pub last: Offset,
    pub state: RunState,
    pub deliveries: i16,
    /// The update that stores its last change. Acquisitions are not stored.
    pub revision: Revision,
}

impl Run {
    pub fn offsets(&self) -> i64 {
        self.last - self.first + 1
    }

    pub fn is_finished(&self) -> bool {
        matches!(self.state, RunState::Acknowledged | RunState::Archived)
    }

    pub fn is_held_by(&self, member: Holder) -> bool {
        matches!(self.state, RunState::Held { holder, .. } if holder == member)
    }

    /// Whether it is the only record that its member holds.
    pub fn is_alone(&self) -> bool {
        matches!(self.state, RunState::Held { is_alone: true, .. })
    }

    pub fn deadline(&self) -> Nanos {
        match self.state {
            RunState::Delayed { until }
            | RunState::Offered { until }
            | RunState::Held { until, .. } => until,
            _ => Nanos::NEVER,
        }
    }

    /// Whether its expired lock has ended less than `lock_ms` ago.
    pub fn is_overdue(&self, now: Nanos, lock_ms: u64) -> bool {
        now < self.deadline().plus_ms(lock_ms)
    }

    pub fn to_stored(self) -> StateBatch {
        let (state, delivery_count) = match self.state {
            RunState::Available | RunState::Delayed { .. } | RunState::Offered { .. } => {
                (DeliveryState::Available, self.deliveries)
            }
            RunState::Held { .. } => (DeliveryState::Available, self.deliveries - 1),
            RunState::Acknowledged => (DeliveryState::Acknowledged, self.deliveries),
            RunState::Archiving { .. } => (DeliveryState::Archiving, self.deliveries),
            RunState::Archived => (DeliveryState::Archived, self.deliveries),
        };
        StateBatch { first: self.first, last: self.last, state, delivery_count }
    }
}

/// Runs without gaps, from the start offset on. Records after them have never been delivered.
#[derive(Debug)]
pub(super) struct Runs {
    start: Offset,
    runs: Vec<Run>,
}

impl Runs {
    pub fn new(start: Offset) -> Self {
        Self { start, runs: Vec::new() }
    }

    pub fn start(&self) -> Offset {
        self.start
    }

    pub fn end(&self) -> Offset {
        self.runs.last().map_or(self.start, |run| run.last + 1)
    }

    pub fn all(&self) -> &[Run] {
        &self.runs
    }

    /// The number of offsets in the runs that match.
    pub fn count(&self, is_counted: impl Fn(&Run) -> bool) -> i64 {
        self.runs.iter().filter(|run| is_counted(run)).map(Run::offsets).sum()
    }

    /// The parts of runs from `first` to `last`.
    pub fn within(&self, first: Offset, last: Offset) -> impl Iterator<Item = Run> {
        let later = &self.runs[self.runs.partition_point(|run| run.last < first)..];
        let overlapping = later.iter().take_while(move |run| run.first <= last);
        overlapping.map(move |run| Run {
            first: run.first.max(first),
            last: run.last.min(last),
            ..*run
        })
    }

    /// Adds available records up to `end`.
    pub fn extend_to(&mut self, end: Offset) {
        let (first, state, revision) = (self.end(), RunState::Available, Revision::default());
        if first < end {
            self.runs.push(Run { first, last: end - 1, state, deliveries: 0, revision });
        }
    }

    /// Overwrites parts of the runs with `changes`, which are sorted and do not overlap. Then it moves the start past finished records,
    /// and the end before untouched ones. Revisions up to `stored` count as equal.
    pub fn replace(&mut self, changes: &[Run], stored: Revision) {
        let mut merged = Self::new(self.start);
        let keep = |merged: &mut Self, offsets: RangeInclusive<Offset>| {
            if !offsets.is_empty() {
                self.within(*offsets.start(), *offsets.end())
                    .for_each(|run| merged.push(run, stored));
            }
        };
        let mut next = self.start;
        for change in changes {
            keep(&mut merged, next..=change.first - 1);
            merged.push(*change, stored);
            next = change.last + 1;
        }
        keep(&mut merged, next..=Offset::MAX);
        merged.runs.pop_if(|run| run.state == RunState::Available && run.deliveries == 0);
        *self = merged;
    }

    fn push(&mut self, run: Run, stored: Revision) {
        assert_eq!(run.first, self.end(), "runs have neither gaps nor overlaps");
        let kind = |run: &Run| (run.state, run.deliveries, run.revision.max(stored));
        match self.runs.last_mut() {
            None if run.is_finished() => self.start = run.last + 1,
            Some(last) if kind(last) == kind(&run) => last.last = run.last,
            _ => self.runs.push(run),
        }
    }
}
