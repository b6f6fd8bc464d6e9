//! What clients of transactions have done and seen, and a [checker](History::check) that finds anomalies in it. It does no I/O.
//!
//! Every record has a unique value, and all reads use `read_committed`. Partitions are never truncated or compacted. The checks are those
//! of Jepsen's test for Kafka, and also that transactions are atomic, that offsets match output, and that zombies are fenced.
//! Transactions may interleave their writes (G0), because Kafka allows that.

pub mod anomaly;
mod copies;
mod cycles;
mod index;
mod order;
#[cfg(test)]
mod tests;
mod visibility;

use self::anomaly::Anomaly;
use self::index::HistoryIndex;
use crate::partition::NamedPartition;

/// The unique content of a record.
pub type Value = u64;
/// A time on a logical clock that all clients share.
pub type Tick = u64;
/// An index into [`History::partitions`].
pub type PartitionNumber = usize;

/// How an operation has ended for its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion {
    /// The commit was acknowledged, or the operation only reads.
    Succeeded,
    /// The commit was refused or never requested.
    Failed,
    /// The transaction may or may not have been committed.
    Unknown,
}

/// A part of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Step {
    /// Writes a record. `offset` is known if it was acknowledged. A copy loop names the value that it has copied.
    Send { partition: PartitionNumber, value: Value, offset: Option<i64>, copy_of: Option<Value> },
    /// Has received offsets and values by the time `at`. A process reads from the start of a partition unless it seeks.
    Poll { partition: PartitionNumber, records: Vec<(i64, Value)>, at: Tick },
    /// The next poll starts at `offset`, as after a rebalance.
    Seek { partition: PartitionNumber, offset: i64 },
    /// Commits an offset of the operation's group as a part of the transaction.
    CommitOffset { partition: PartitionNumber, offset: i64 },
    /// Has read a stable offset of the operation's group, which is 0 if there is none. A final one is read after all transactions.
    FetchOffset { partition: PartitionNumber, offset: i64, is_final: bool },
    /// After all transactions, the process has read as far as it can. The high watermark is greater if a transaction hangs.
    ReachEnd { partition: PartitionNumber, last_stable_offset: i64, high_watermark: i64 },
    /// After all transactions, the offsets of the operation's group do not become stable.
    FindUnstableOffsets,
}

/// A transaction, or some reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The instance of a client. Its operations do not overlap, and the history has them in their order.
    pub process: u64,
    /// The group of a copy loop, which copies every record of its input once.
    pub group: Option<String>,
    /// In their order.
    pub steps: Vec<Step>,
    /// The time before the first request to commit.
    pub commit_requested_at: Option<Tick>,
    /// Whether a successor with the same transactional id had started before that request.
    pub is_zombie: bool,
    /// The result for the client.
    pub completion: Completion,
}

impl Operation {
    /// An operation without steps, which has failed unless it is completed.
    pub fn new(process: u64, group: Option<String>) -> Self {
        let (steps, completion) = (Vec::new(), Completion::Failed);
        Self { process, group, steps, commit_requested_at: None, is_zombie: false, completion }
    }

    pub(crate) fn has_sent(&self) -> bool {
        self.sent_values().next().is_some()
    }

    fn sent_values(&self) -> impl Iterator<Item = Value> {
        self.steps.iter().filter_map(|step| match step {
            Step::Send { value, .. } => Some(*value),
            _ => None,
        })
    }
}

/// All operations of a run, including final reads of all partitions and groups.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The names of the partitions.
    pub partitions: Vec<NamedPartition>,
    /// Anomalies refer to them by their index.
    pub operations: Vec<Operation>,
}

impl History {
    /// Returns the anomalies, sorted by their kind.
    pub fn check(&self) -> Vec<Anomaly> {
        let mut anomalies = Vec::new();
        let index = HistoryIndex::new(self, &mut anomalies);
        visibility::check(&index, &mut anomalies);
        order::check(&index, &mut anomalies);
        cycles::check(&index, &mut anomalies);
        copies::check(&index, &mut anomalies);
        anomalies.sort_by_key(|anomaly| anomaly.kind);
        anomalies
    }

    /// The number of transactions with this result.
    pub fn count(&self, completion: Completion) -> usize {
        let ended = self.operations.iter().filter(|it| it.completion == completion);
        ended.filter(|operation| operation.has_sent()).count()
    }

    /// Each step with the index of its operation.
    fn steps(&self) -> impl Iterator<Item = (usize, &Step)> {
        let numbered = self.operations.iter().enumerate();
        numbered.flat_map(|(number, it)| it.steps.iter().map(move |step| (number, step)))
    }
}
