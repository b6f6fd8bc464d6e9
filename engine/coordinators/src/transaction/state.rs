//! What a coordinator knows about one transactional id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_formats::types::{ProducerEpoch, ProducerId, TimestampMs};

use crate::coordinator::{NamedPartition, ProducerIdAndEpoch};

/// The last epoch that a producer gets. The one after it is kept for fencing that producer.
pub(super) const LAST_CLIENT_EPOCH: ProducerEpoch = ProducerEpoch::MAX - 1;

/// The first version of the protocol in which each transaction has its own epoch (KIP-890).
pub const EPOCH_PER_TRANSACTION: i16 = 2;

/// The state of a transactional id. The numbers are those in its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TransactionState {
    /// The producer has begun no transaction since it got its epoch.
    Empty = 0,
    /// A transaction has partitions, and no outcome yet.
    Ongoing = 1,
    /// The transaction is committed, and its markers are being written.
    PrepareCommit = 2,
    /// The transaction is aborted, and its markers are being written.
    PrepareAbort = 3,
    /// All partitions have the marker of a commit.
    CompleteCommit = 4,
    /// All partitions have the marker of an abort.
    CompleteAbort = 5,
}

impl TransactionState {
    /// All states that can be stored.
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// The name in Kafka's protocol.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// Whether the outcome is decided, but some markers may be missing.
    #[must_use]
    pub const fn is_ending(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// Whether partitions may have records that wait for a marker.
    #[must_use]
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Ongoing) || self.is_ending()
    }
}

/// A transactional id's producer, and its current or last transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// The current producer.
    pub producer: ProducerIdAndEpoch,
    /// The producer id before the last change of the state, or -1.
    pub previous_producer_id: ProducerId,
    /// The producer id from the end of this transaction on, which has used up the epochs; otherwise -1.
    pub next_producer_id: ProducerId,
    /// The epoch before the current one if its producer may still ask for the current one, otherwise -1.
    pub last_epoch: ProducerEpoch,
    /// How long a transaction may stay open.
    pub timeout_ms: i32,
    /// The state.
    pub state: TransactionState,
    /// The partitions that need a marker, by topic. No set is empty.
    pub partitions: BTreeMap<Arc<str>, BTreeSet<i32>>,
    /// When the transaction began, or -1.
    pub start_ms: TimestampMs,
    /// When the state last changed.
    pub updated_ms: TimestampMs,
    /// The version of the protocol that the producer used last.
    pub transaction_version: i16,
}

impl Transaction {
    /// Whether a partition needs a marker.
    #[must_use]
    pub fn contains(&self, (topic, partition): &NamedPartition) -> bool {
        self.partitions.get(topic).is_some_and(|partitions| partitions.contains(partition))
    }

    pub(super) fn add(&mut self, partitions: impl IntoIterator<Item = NamedPartition>) {
        for (topic, partition) in partitions {
            self.partitions.entry(topic).or_default().insert(partition);
        }
    }

    /// The partitions, sorted.
    #[must_use]
    pub fn named_partitions(&self) -> Vec<NamedPartition> {
        let topics = self.partitions.iter();
        topics
            .flat_map(|(topic, all)| all.iter().map(|index| (Arc::clone(topic), *index)))
            .collect()
    }

    /// The producer after the end of this transaction.
    #[must_use]
    pub const fn next_producer(&self) -> ProducerIdAndEpoch {
        if self.transaction_version >= EPOCH_PER_TRANSACTION && self.next_producer_id >= 0 {
            ProducerIdAndEpoch { id: self.next_producer_id, epoch: 0 }
        } else {
            self.producer
        }
    }

    /// Whether the transaction has been open for too long. The largest timeout means no timeout (KIP-939).
    pub(super) fn has_timed_out(&self, now_ms: TimestampMs) -> bool {
        self.state == TransactionState::Ongoing
            && self.timeout_ms != i32::MAX
            && self.start_ms.saturating_add(i64::from(self.timeout_ms)) < now_ms
    }
}
