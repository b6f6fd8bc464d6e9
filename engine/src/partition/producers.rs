//! The state of idempotent and transactional producers in one partition (KIP-98).
//!
//! An append calls [`ProducerStates::check`] first. If the batch is new, it calls [`ProducerStates::update`] once
//! the batch has its offset. Control batches use [`ProducerStates::check_end`] and
//! [`ProducerStates::end_transaction`] instead. `first_batch` has the rules for starting a transaction (KIP-890).

mod first_batch;
mod first_sequence;
mod recent_markers;
mod snapshot_entries;

use std::collections::BTreeMap;

pub use first_batch::TransactionalWrite;
use millrace_base::inject_fault;
use millrace_coordinators::coordinator::budget::ProducerBudget;
use millrace_formats::record::batch::{BatchHeader, decrement_sequence};
use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::types::{Offset, ProducerEpoch, ProducerId, TimestampMs};
pub use recent_markers::RecentMarkers;

use super::unreplicated::UnreplicatedTransactions;

/// Batches remembered per producer. Clients limit themselves to five requests in flight for this reason.
pub const BATCHES_KEPT: usize = 5;

/// The memory of a producer in one partition, with its place in the tree. Bytes.
const PRODUCER_BYTES: usize = size_of::<ProducerState>().next_multiple_of(32) + 40;

const NO_EPOCH: ProducerEpoch = -1;
const NO_SEQUENCE: i32 = -1;

/// Who wrote a batch. It determines what is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A client: duplicates, epoch and sequence are checked.
    Client,
    /// A transaction coordinator. It has no sequence numbers, so only the epoch is checked.
    Coordinator,
    /// The leader or the log itself, which have checked the batch before.
    Replication,
}

/// How to handle a valid batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SequenceCheck {
    /// Append it.
    New,
    /// It is in the log already. The client gets the original result.
    Duplicate {
        /// Offset of its first record.
        base_offset: Offset,
        /// Offset of its last record, which has to be committed before the reply.
        last_offset: Offset,
        /// Its largest timestamp.
        timestamp: TimestampMs,
    },
}

/// The reason why a producer may not append.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProducerError {
    /// A newer instance of the producer has taken over: `INVALID_PRODUCER_EPOCH`.
    #[error("epoch {epoch} of producer {producer_id} is older than epoch {current}")]
    InvalidEpoch {
        /// Id of the producer.
        producer_id: ProducerId,
        /// Epoch of the batch.
        epoch: ProducerEpoch,
        /// The current epoch.
        current: ProducerEpoch,
    },
    /// A batch is missing before this one: `OUT_OF_ORDER_SEQUENCE_NUMBER`.
    #[error("sequence {sequence} of producer {producer_id} does not follow {last}")]
    OutOfOrderSequence {
        /// Id of the producer.
        producer_id: ProducerId,
        /// First sequence of the batch.
        sequence: i32,
        /// Last known sequence of this epoch, or -1.
        last: i32,
    },
    /// The batch may have overtaken the first one of its producer, and has to be sent again: `NOT_ENOUGH_REPLICAS`.
    #[error(
        "producer {producer_id} is new to the partition but has sent sequence {sequence}: send its oldest batch again"
    )]
    UnconfirmedSequence {
        /// Id of the producer.
        producer_id: ProducerId,
        /// First sequence of the batch.
        sequence: i32,
    },
    /// The partition cannot remember another producer: `NOT_ENOUGH_REPLICAS`, which clients retry.
    #[error("the broker's memory for producers is used up ({})", ProducerBudget::REMEDY)]
    NoMemory,
    /// The batch does not belong to the open transaction of its producer: `INVALID_TXN_STATE`.
    #[error("producer {producer_id} wrote outside of its open transaction")]
    InvalidTransactionState {
        /// Id of the producer.
        producer_id: ProducerId,
    },
    /// A coordinator that has been replaced ends a transaction: `TRANSACTION_COORDINATOR_FENCED`.
    #[error("coordinator epoch {epoch} of producer {producer_id} is older than {current}")]
    CoordinatorFenced {
        /// Id of the producer.
        producer_id: ProducerId,
        /// Epoch of the coordinator.
        epoch: i32,
        /// The current epoch.
        current: i32,
    },
}

/// What is remembered of a batch to detect duplicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BatchMetadata {
    /// Sequence of the last record, or -1.
    pub last_sequence: i32,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// Last offset minus first offset.
    pub offset_delta: i32,
    /// Largest timestamp.
    pub timestamp: TimestampMs,
}

impl BatchMetadata {
    /// Sequence of the first record.
    #[must_use]
    pub const fn first_sequence(&self) -> i32 {
        decrement_sequence(self.last_sequence, self.offset_delta)
    }

    /// Offset of the first record.
    #[must_use]
    pub const fn base_offset(&self) -> Offset {
        self.last_offset.saturating_sub(self.offset_delta as i64)
    }
}

/// The last batches of a producer, oldest first, stored inline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct RecentBatches {
    batches: [BatchMetadata; BATCHES_KEPT],
    count: u8,
}

impl RecentBatches {
    fn as_slice(&self) -> &[BatchMetadata] {
        self.batches.get(..usize::from(self.count)).unwrap_or_default()
    }

    fn last(&self) -> Option<&BatchMetadata> {
        self.as_slice().last()
    }

    fn push(&mut self, mark: BatchMetadata) {
        let count = usize::from(self.count);
        if count == BATCHES_KEPT {
            self.batches.rotate_left(1);
            self.batches[BATCHES_KEPT - 1] = mark;
        } else {
            self.batches[count] = mark;
            self.count += 1;
        }
    }

    fn clear(&mut self) {
        self.count = 0;
    }
}

/// The state of one producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerState {
    epoch: ProducerEpoch,
    coordinator_epoch: i32,
    last_timestamp: TimestampMs,
    /// When it last wrote, or -1 if that was before the partition was opened.
    last_append_ms: TimestampMs,
    transaction_first_offset: Option<Offset>,
    /// When its last transaction wrote its first batch, or -1.
    transaction_start_ms: TimestampMs,
    batches: RecentBatches,
}

impl ProducerState {
    const fn new() -> Self {
        let batches = RecentBatches {
            batches: [BatchMetadata {
                last_sequence: 0,
                last_offset: 0,
                offset_delta: 0,
                timestamp: 0,
            }; BATCHES_KEPT],
            count: 0,
        };
        Self {
            epoch: NO_EPOCH,
            coordinator_epoch: -1,
            last_timestamp: -1,
            last_append_ms: -1,
            transaction_first_offset: None,
            transaction_start_ms: -1,
            batches,
        }
    }

    /// Epoch of the producer.
    #[must_use]
    pub const fn epoch(&self) -> ProducerEpoch {
        self.epoch
    }

    /// Epoch of the coordinator that ended its last transaction, or -1.
    #[must_use]
    pub const fn coordinator_epoch(&self) -> i32 {
        self.coordinator_epoch
    }

    /// Timestamp of its last batch or marker.
    #[must_use]
    pub const fn last_timestamp(&self) -> TimestampMs {
        self.last_timestamp
    }

    /// First offset of its open transaction.
    #[must_use]
    pub const fn transaction_first_offset(&self) -> Option<Offset> {
        self.transaction_first_offset
    }

    /// Last sequence in the current epoch, or -1.
    #[must_use]
    pub fn last_sequence(&self) -> i32 {
        self.batches.last().map_or(NO_SEQUENCE, |mark| mark.last_sequence)
    }

    /// Its last batches, oldest first.
    #[must_use]
    pub fn batches(&self) -> &[BatchMetadata] {
        self.batches.as_slice()
    }

    fn enter_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch != epoch {
            self.batches.clear();
            self.epoch = epoch;
        }
    }

    /// Whether the producer is idle. Kafka looks only at timestamps, and thus forgets producers that copy old records while
    /// they write.
    fn is_expired(&self, now: TimestampMs, expiration_ms: i64) -> bool {
        let last_active = self.last_timestamp.max(self.last_append_ms);
        self.transaction_first_offset.is_none() && now.saturating_sub(last_active) >= expiration_ms
    }
}

/// An entry of a snapshot file: the state of a producer and one of its last [`BATCHES_KEPT`] batches. A producer has an entry for each of
/// them, oldest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerSnapshotEntry {
    /// Id of the producer.
    pub producer_id: ProducerId,
    /// Epoch of the producer.
    pub epoch: ProducerEpoch,
    /// One of its last batches; none if only a marker is known.
    pub batch: Option<BatchMetadata>,
    /// Timestamp of the batch. In the last entry of a producer, that of its last batch or marker. The file has no other timestamp, so a
    /// decoded `batch` has this one.
    pub last_timestamp: TimestampMs,
    /// Epoch of the coordinator that ended its last transaction, or -1.
    pub coordinator_epoch: i32,
    /// First offset of its open transaction.
    pub transaction_first_offset: Option<Offset>,
}

/// A transaction with records that has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndedTransaction {
    /// Id of the producer.
    pub producer_id: ProducerId,
    /// Offset of its first record.
    pub first_offset: Offset,
    /// Offset of the marker that ended it.
    pub last_offset: Offset,
    /// Whether it was aborted and belongs in the transaction index of the segment.
    pub aborted: bool,
    /// The last stable offset after the marker, for that index.
    pub last_stable_offset: Offset,
}

/// All producers of one partition. Uses no heap memory while it is empty.
#[derive(Debug, Clone, Default)]
pub struct ProducerStates {
    /// Boxed, because half of a tree stays empty if its keys arrive in order.
    by_id: BTreeMap<ProducerId, Box<ProducerState>>,
    /// Open transactions: first offset and producer id.
    open: BTreeMap<Offset, ProducerId>,
    unreplicated: UnreplicatedTransactions,
    verifications: first_batch::Verifications,
    first_sequences: first_sequence::FirstSequences,
    /// The producer whose first batch came last.
    pub newest_id: ProducerId,
    /// The last markers of the log.
    pub recent_markers: RecentMarkers,
}

impl ProducerStates {
    /// Number of producers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// An estimate of their memory. Bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.by_id.len() * PRODUCER_BYTES
    }

    /// Whether there are no producers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The state of one producer.
    #[must_use]
    pub fn get(&self, producer_id: ProducerId) -> Option<&ProducerState> {
        self.by_id.get(&producer_id).map(Box::as_ref)
    }

    /// All producers in order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, &ProducerState)> {
        self.by_id.iter().map(|(&id, producer)| (id, &**producer))
    }

    /// Whether the producer has an open transaction in this epoch.
    #[must_use]
    pub fn has_open_transaction(&self, id: ProducerId, epoch: ProducerEpoch) -> bool {
        self.get(id).is_some_and(|p| p.epoch == epoch && p.transaction_first_offset.is_some())
    }

    /// Whether any producer has an open transaction.
    #[must_use]
    pub fn has_open_transactions(&self) -> bool {
        !self.open.is_empty()
    }

    /// The first offset and the producer of the oldest open transaction.
    #[must_use]
    pub fn oldest_open_transaction(&self) -> Option<(Offset, ProducerId)> {
        self.open.first_key_value().map(|(&first_offset, &id)| (first_offset, id))
    }

    /// Whether any producer uses transactions.
    #[must_use]
    pub fn has_transactions(&self) -> bool {
        self.has_open_transactions() || self.by_id.values().any(|p| p.coordinator_epoch >= 0)
    }

    /// Forgets the open transactions that have ended according to a snapshot at the same offset.
    pub fn retain_open_transactions(&mut self, snapshot: &[ProducerSnapshotEntry]) {
        let mut recorded = Self::default();
        recorded.load(snapshot);
        self.open.clear();
        for (&id, producer) in &mut self.by_id {
            let first_offset = recorded.get(id).and_then(ProducerState::transaction_first_offset);
            producer.transaction_first_offset = producer.transaction_first_offset.and(first_offset);
            self.open.extend(producer.transaction_first_offset.map(|first| (first, id)));
        }
    }

    /// Checks a data batch before it is appended. Changes nothing.
    pub fn check(
        &self,
        header: &BatchHeader,
        origin: Origin,
    ) -> Result<SequenceCheck, ProducerError> {
        if !header.has_producer_id() || origin == Origin::Replication {
            return Ok(SequenceCheck::New);
        }
        // The state of the producer may have expired, so it may continue with any sequence.
        let Some(producer) = self.get(header.producer_id) else { return Ok(SequenceCheck::New) };
        if origin == Origin::Client
            && let Some(mark) = duplicate(producer, header)
        {
            return Ok(SequenceCheck::Duplicate {
                base_offset: mark.base_offset(),
                last_offset: mark.last_offset,
                timestamp: mark.timestamp,
            });
        }
        if header.producer_epoch < producer.epoch {
            return Err(ProducerError::InvalidEpoch {
                producer_id: header.producer_id,
                epoch: header.producer_epoch,
                current: producer.epoch,
            });
        }
        if origin == Origin::Client {
            check_sequence(producer, header)?;
        }
        if producer.transaction_first_offset.is_some() && !header.is_transactional() {
            return Err(ProducerError::InvalidTransactionState { producer_id: header.producer_id });
        }
        Ok(SequenceCheck::New)
    }

    /// Updates the state after a data batch was appended at `base_offset`. `timestamp` is its largest timestamp in
    /// the log, and `now_ms` the current time, or -1 if the batch was written earlier.
    pub fn update(
        &mut self,
        header: &BatchHeader,
        base_offset: Offset,
        timestamp: TimestampMs,
        now_ms: TimestampMs,
    ) {
        if !header.has_producer_id() {
            return;
        }
        let producer = self.by_id.entry(header.producer_id).or_insert_with(|| {
            self.newest_id = header.producer_id;
            Box::new(ProducerState::new())
        });
        producer.enter_epoch(header.producer_epoch);
        producer.batches.push(BatchMetadata {
            last_sequence: header.last_sequence(),
            last_offset: base_offset.saturating_add(i64::from(header.last_offset_delta)),
            offset_delta: header.last_offset_delta,
            timestamp,
        });
        producer.last_timestamp = timestamp;
        producer.last_append_ms = now_ms;
        if header.is_transactional() && producer.transaction_first_offset.is_none() {
            producer.transaction_first_offset = Some(base_offset);
            producer.transaction_start_ms = if now_ms < 0 { timestamp } else { now_ms };
            self.open.insert(base_offset, header.producer_id);
            self.verifications.transaction_started(header.producer_id);
        }
    }

    /// Checks a marker that ends a transaction. From transaction version 2 on (KIP-890), its epoch must be greater
    /// than the producer's, unless it repeats a marker.
    pub fn check_end(
        &self,
        header: &BatchHeader,
        end: EndTransactionMarker,
        transaction_version: i16,
    ) -> Result<(), ProducerError> {
        let Some(producer) = self.get(header.producer_id) else { return Ok(()) };
        let (epoch, current) = (header.producer_epoch, producer.epoch);
        let refused = if transaction_version >= 2 && !inject_fault!(WriteMarkerTwice) {
            let repeated = epoch == current
                && (producer.transaction_first_offset.is_none() || epoch == ProducerEpoch::MAX);
            epoch <= current && !repeated
        } else {
            epoch < current
        };
        let producer_id = header.producer_id;
        if refused {
            return Err(ProducerError::InvalidEpoch { producer_id, epoch, current });
        }
        if producer.coordinator_epoch > end.coordinator_epoch {
            return Err(ProducerError::CoordinatorFenced {
                producer_id,
                epoch: end.coordinator_epoch,
                current: producer.coordinator_epoch,
            });
        }
        Ok(())
    }

    /// Updates the state after a marker was appended at `offset`. Returns the transaction if it had any records.
    pub fn end_transaction(
        &mut self,
        header: &BatchHeader,
        end: EndTransactionMarker,
        offset: Offset,
        timestamp: TimestampMs,
    ) -> Option<EndedTransaction> {
        let id = header.producer_id;
        self.verifications.transaction_ended(id, header.producer_epoch);
        self.recent_markers.push(offset);
        let producer = self.by_id.entry(id).or_insert_with(|| Box::new(ProducerState::new()));
        producer.enter_epoch(header.producer_epoch);
        producer.coordinator_epoch = end.coordinator_epoch;
        producer.last_timestamp = timestamp;
        let first_offset = producer.transaction_first_offset.take()?;
        // The stable part of the log ends at the next open transaction, or else after the marker.
        let next_open = self.open.iter().find(|&(_, &other)| other != id).map(|(&at, _)| at);
        self.open.remove(&first_offset);
        self.unreplicated.push(first_offset, offset);
        Some(EndedTransaction {
            producer_id: id,
            first_offset,
            last_offset: offset,
            aborted: !end.commit,
            last_stable_offset: next_open.unwrap_or(offset.saturating_add(1)),
        })
    }

    /// Updates the state from a batch of the log, during recovery or replication. `end` is the parsed marker of a
    /// control batch. It is missing if compaction removed the transaction.
    pub fn replay(
        &mut self,
        header: &BatchHeader,
        end: Option<EndTransactionMarker>,
    ) -> Option<EndedTransaction> {
        if !header.has_producer_id() {
            return None;
        }
        if !header.is_control() {
            self.update(header, header.base_offset, header.max_timestamp, -1);
            return None;
        }
        self.end_transaction(header, end?, header.base_offset, header.max_timestamp)
    }

    /// The first offset of a transaction that is open, or whose marker is not below the high watermark.
    #[must_use]
    pub fn first_unstable_offset(&self) -> Option<Offset> {
        let mut open = self.open.keys().copied();
        let undecided =
            if inject_fault!(AdvanceLastStableEarly) { open.next_back() } else { open.next() };
        let unreplicated = self.unreplicated.first_offset();
        match (undecided, unreplicated) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        }
    }

    /// Removes ended transactions whose marker is below the high watermark, or below a log start offset that has
    /// moved.
    pub fn advance(&mut self, high_watermark: Offset) {
        self.unreplicated.advance(high_watermark);
    }

    /// Removes producers that have written nothing for `expiration_ms` and have no open transaction
    /// (`producer.id.expiration.ms`), except for `kept`. Returns how many.
    pub fn expire(
        &mut self,
        now: TimestampMs,
        expiration_ms: i64,
        kept: Option<ProducerId>,
    ) -> usize {
        self.verifications.expire(now, expiration_ms);
        self.first_sequences.expire(now);
        let before = self.by_id.len();
        self.by_id
            .retain(|id, producer| kept == Some(*id) || !producer.is_expired(now, expiration_ms));
        before - self.by_id.len()
    }

    /// Removes all producers, before a snapshot is loaded and the log is replayed.
    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

fn duplicate<'a>(producer: &'a ProducerState, header: &BatchHeader) -> Option<&'a BatchMetadata> {
    if header.producer_epoch != producer.epoch {
        return None;
    }
    let (first, last) = (header.base_sequence, header.last_sequence());
    producer.batches().iter().find(|m| m.last_sequence == last && m.first_sequence() == first)
}

fn check_sequence(producer: &ProducerState, header: &BatchHeader) -> Result<(), ProducerError> {
    if producer.epoch == NO_EPOCH {
        return Ok(());
    }
    let same_epoch = header.producer_epoch == producer.epoch;
    // Sequences restart at 0 in a new epoch, also if only a marker has been written in it.
    let last = if same_epoch { producer.last_sequence() } else { NO_SEQUENCE };
    let sequence = header.base_sequence;
    let follows = i64::from(sequence) == i64::from(last) + 1;
    let wraps = last == i32::MAX && sequence == 0;
    if follows || wraps {
        return Ok(());
    }
    Err(ProducerError::OutOfOrderSequence { producer_id: header.producer_id, sequence, last })
}

#[cfg(test)]
#[path = "producers_tests.rs"]
mod tests;
