//! Applies what a member says about the records that it holds.

use millrace_base::inject_fault;
use millrace_formats::types::{Nanos, Offset};

use super::SharePartition;
use super::runs::{Holder, Revision, Run, RunState};

/// An acknowledgement type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The offset has no record.
    Gap,
    /// The record has been processed.
    Accept,
    /// It should be delivered again.
    Release,
    /// It cannot be processed.
    Reject,
    /// The member needs more time (KIP-1222).
    Renew,
}

impl Verdict {
    /// Looks up Kafka's number.
    #[must_use]
    pub fn from_id(id: i8) -> Option<Self> {
        [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew]
            .get(usize::try_from(id).ok()?)
            .copied()
    }
}

/// The verdicts on consecutive offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// One for all offsets, or one for each.
    pub verdicts: Vec<Verdict>,
}

impl Acknowledgement {
    /// Checks that a list is sorted, has no overlaps, and has a verdict for each offset.
    ///
    /// # Errors
    /// [`AcknowledgeError::Malformed`]
    pub fn check_all(all: &[Self]) -> Result<(), AcknowledgeError> {
        let is_valid = |it: &Self| {
            (0..=it.last).contains(&it.first)
                && [1, it.last.abs_diff(it.first) + 1].contains(&(it.verdicts.len() as u64))
        };
        let is_sorted = all.is_sorted_by(|earlier, later| earlier.last < later.first);
        (is_sorted && all.iter().all(is_valid)).then_some(()).ok_or(AcknowledgeError::Malformed)
    }

    /// The first and last offset of each part with the same verdict.
    fn parts(&self) -> impl Iterator<Item = (Offset, Offset, Verdict)> {
        self.verdicts.chunk_by(PartialEq::eq).scan(self.first - 1, |last, same| {
            let first = *last + 1;
            *last = if self.verdicts.len() == 1 { self.last } else { *last + same.len() as i64 };
            Some((first, *last, same[0]))
        })
    }
}

/// Why none of a partition's acknowledgements in a request has been applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AcknowledgeError {
    /// See [`Acknowledgement::check_all`].
    #[error(
        "the ranges must ascend without overlaps, and have one valid type for all offsets or for each"
    )]
    Malformed,
    /// The offset is after all records in flight.
    #[error("offset {0} has not been delivered")]
    NotDelivered(Offset),
    /// The member does not hold the record at this offset.
    #[error(
        "the member does not hold offset {0}: its lock may have expired (share.record.lock.duration.ms)"
    )]
    NotHeld(Offset),
    /// The group does not allow renewals.
    #[error("the group does not allow renewals (share.renew.acknowledge.enable)")]
    RenewalDisabled,
}

impl SharePartition {
    /// Applies all acknowledgements or none. Offsets before the start offset are ignored. Returns the revision that has to be stored
    /// before the member gets its answer.
    ///
    /// # Errors
    /// [`AcknowledgeError`]
    pub fn acknowledge(
        &mut self,
        now: Nanos,
        holder: Holder,
        all: &[Acknowledgement],
    ) -> Result<Option<Revision>, AcknowledgeError> {
        Acknowledgement::check_all(all)?;
        self.overdue.retain(|run| !run.is_held_by(holder));
        let (mut changes, mut counters) = (Vec::new(), self.counters);
        for (first, last, verdict) in all.iter().flat_map(Acknowledgement::parts) {
            if last >= self.runs.end() {
                // Kafka makes the same distinction.
                return Err(match self.runs.all().is_empty() || last < self.sent_end {
                    true => AcknowledgeError::NotHeld(last),
                    false => AcknowledgeError::NotDelivered(last),
                });
            }
            for run in self.runs.within(first, last) {
                if !run.is_held_by(holder) {
                    return Err(AcknowledgeError::NotHeld(run.first));
                }
                changes.push(match verdict {
                    Verdict::Gap => self.changed_to(run, RunState::Archived),
                    Verdict::Accept => {
                        counters.accepted += run.offsets().cast_unsigned();
                        self.changed_to(run, RunState::Acknowledged)
                    }
                    Verdict::Release => self.released(run, Some(now)),
                    Verdict::Reject => {
                        counters.rejected += run.offsets().cast_unsigned();
                        self.given_up(run, true)
                    }
                    Verdict::Renew if self.rules.allows_renewal => Run {
                        state: RunState::Held {
                            holder,
                            until: now.plus_ms(self.rules.lock_ms),
                            is_alone: run.is_alone(),
                        },
                        ..run
                    },
                    Verdict::Renew => return Err(AcknowledgeError::RenewalDisabled),
                });
            }
        }
        self.counters = counters;
        self.apply(now, &changes);
        Ok(self.unstored().filter(|_| !inject_fault!(AnswerAcknowledgementEarly)))
    }
}
