//! The anomalies that a history can have, and their description.

use std::fmt::Write;

use super::{Completion, History, Operation, PartitionNumber, Step};

/// A description lists this many operations, and this many steps of each.
const LISTED_MAX: usize = 12;

macro_rules! anomaly_kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal,)*) => {
        /// A guarantee that a broker has broken. Causes come before their usual consequences.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum AnomalyKind {
            $($(#[$doc])* $kind,)*
        }

        impl AnomalyKind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// The name in reports.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }
        }
    };
}

anomaly_kinds! {
    /// A transaction never ends.
    HangingTransaction = "hanging-transaction",
    /// A producer has committed after its successor had started.
    UnfencedZombie = "unfenced-zombie",
    /// A value of a failed transaction was read (G1a).
    AbortedRead = "aborted-read",
    /// A value was read before the commit of its transaction was requested.
    PrematureRead = "premature-read",
    /// A value was read that was never sent to the partition.
    UnexpectedValue = "unexpected-value",
    /// An offset has two values.
    InconsistentOffset = "inconsistent-offset",
    /// A value has two offsets.
    DuplicateValue = "duplicate-value",
    /// Only some values of a transaction are visible.
    TornTransaction = "torn-transaction",
    /// A committed value is missing, although later ones were read or it was read itself.
    LostValue = "lost-value",
    /// A committed value is after everything that was read.
    UnseenValue = "unseen-value",
    /// A consumer has passed over a visible value.
    SkippingPoll = "skipping-poll",
    /// A consumer has gone back.
    RewindingPoll = "rewinding-poll",
    /// The values of a producer are not in the order in which it sent them.
    ReorderedSend = "reordered-send",
    /// Transactions have read each other's values (G1c).
    ReadCycle = "read-cycle",
    /// The offsets of a group do not match the output of its committed transactions.
    OffsetMismatch = "offset-mismatch",
}

/// One violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Anomaly {
    /// The guarantee.
    pub kind: AnomalyKind,
    /// The values and offsets that are concerned.
    pub details: String,
    /// The indexes of the operations that show it.
    pub operations: Vec<usize>,
}

impl Anomaly {
    pub(super) fn new(kind: AnomalyKind, details: String, operations: &[usize]) -> Self {
        let mut operations = operations.to_vec();
        operations.dedup();
        Self { kind, details, operations }
    }
}

impl History {
    /// Describes an anomaly in one line, and each of its operations in another.
    pub fn describe(&self, anomaly: &Anomaly) -> String {
        let mut text = format!("{}: {}", anomaly.kind.name(), anomaly.details);
        for number in anomaly.operations.iter().take(LISTED_MAX) {
            let Operation { process, steps, completion, .. } = &self.operations[*number];
            let result = match completion {
                Completion::Succeeded => "succeeded",
                Completion::Failed => "failed",
                Completion::Unknown => "unknown",
            };
            let mut listed: Vec<_> =
                steps.iter().take(LISTED_MAX).map(|step| self.describe_step(step)).collect();
            if steps.len() > LISTED_MAX {
                listed.push(format!("{} more steps", steps.len() - LISTED_MAX));
            }
            let steps = listed.join("; ");
            write!(text, "\n  operation {number} of process {process} ({result}): {steps}").ok();
        }
        text
    }

    fn describe_step(&self, step: &Step) -> String {
        match step {
            Step::Send { partition, value, offset: Some(offset), .. } => {
                format!("send {value} to {}", self.place(*partition, *offset))
            }
            Step::Send { partition, value, .. } => {
                format!("send {value} to {} (not acknowledged)", self.partitions[*partition])
            }
            Step::Poll { partition, records, .. } => match records.first().zip(records.last()) {
                Some(((first, _), (last, _))) => {
                    format!("poll {} in {}..={last}", records.len(), self.place(*partition, *first))
                }
                None => format!("poll nothing in {}", self.partitions[*partition]),
            },
            Step::Seek { partition, offset } => format!("seek {}", self.place(*partition, *offset)),
            Step::CommitOffset { partition, offset } => {
                format!("commit offset {}", self.place(*partition, *offset))
            }
            Step::FetchOffset { partition, offset, .. } => {
                format!("fetch offset {}", self.place(*partition, *offset))
            }
            Step::ReachEnd { partition, last_stable_offset, .. } => {
                format!("reach the end at {}", self.place(*partition, *last_stable_offset))
            }
            Step::FindUnstableOffsets => "find unstable offsets".to_owned(),
        }
    }

    pub(super) fn place(&self, partition: PartitionNumber, offset: i64) -> String {
        format!("{}@{offset}", self.partitions[partition])
    }
}
