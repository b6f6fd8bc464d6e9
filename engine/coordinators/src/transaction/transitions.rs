//! The rules of the protocol: which state follows a call, or which error.
//!
//! While markers are being written, calls get [`TransactionError::ConcurrentTransactions`]. The coordinator tries them again.

use std::collections::BTreeMap;

use millrace_base::inject_fault;
use millrace_formats::types::{ProducerEpoch, ProducerId, TimestampMs};

use super::call::{
    AddPartitions, EndTransaction, InitProducer, TransactionError, VerifyPartitions,
};
use super::state::{EPOCH_PER_TRANSACTION, LAST_CLIENT_EPOCH, Transaction, TransactionState};
use crate::coordinator::ProducerIdAndEpoch;

/// The state to store, or none if the call repeats one that has succeeded.
pub(super) type Outcome = Result<Option<Transaction>, TransactionError>;

fn first_epoch(id: Option<ProducerId>) -> Result<ProducerIdAndEpoch, TransactionError> {
    id.map(|id| ProducerIdAndEpoch { id, epoch: 0 }).ok_or(TransactionError::NeedsProducerId)
}

impl Transaction {
    /// The state of a new transactional id.
    pub(super) fn first(
        call: &InitProducer,
        now_ms: TimestampMs,
    ) -> Result<Self, TransactionError> {
        let producer = first_epoch(call.new_producer_id)?;
        Ok(Self {
            producer,
            previous_producer_id: producer.id,
            next_producer_id: -1,
            last_epoch: -1,
            timeout_ms: call.timeout_ms,
            state: TransactionState::Empty,
            partitions: BTreeMap::new(),
            start_ms: -1,
            updated_ms: now_ms,
            transaction_version: 0,
        })
    }

    fn changed_to(&self, state: TransactionState, now_ms: TimestampMs) -> Self {
        Self { state, previous_producer_id: self.producer.id, updated_ms: now_ms, ..self.clone() }
    }

    /// Starts the next epoch. If a transaction is open, this aborts it instead, and the producer has to ask again. `level` is that
    /// of `transaction.version`.
    pub(super) fn init(
        &self,
        call: &InitProducer,
        level: i16,
        now_ms: TimestampMs,
    ) -> Result<Self, TransactionError> {
        if self.state.is_ending() {
            return Err(TransactionError::ConcurrentTransactions);
        }
        let is_current = call.expected.is_none_or(|expected| expected == self.producer);
        // The producer has missed the reply that gave it the current epoch, or its transaction has timed out.
        let is_behind = call.expected.is_some_and(|ProducerIdAndEpoch { id, epoch }| {
            let was_replaced = id == self.previous_producer_id && epoch >= LAST_CLIENT_EPOCH;
            epoch == self.last_epoch && (id == self.producer.id || was_replaced)
        });
        if self.state == TransactionState::Ongoing {
            // Kafka lets a fenced producer abort the transaction of its successor before it refuses it.
            return is_current
                .then(|| self.fenced(level, now_ms))
                .ok_or(TransactionError::ProducerFenced);
        }
        let (producer, last_epoch) = if is_current {
            let next = match self.producer.epoch {
                LAST_CLIENT_EPOCH.. => first_epoch(call.new_producer_id)?,
                epoch => ProducerIdAndEpoch { epoch: epoch + 1, ..self.producer },
            };
            (next, call.expected.map_or(-1, |expected| expected.epoch))
        } else if is_behind {
            (self.usable_producer(call.new_producer_id)?, self.last_epoch)
        } else {
            return Err(TransactionError::ProducerFenced);
        };
        Ok(Self {
            producer,
            last_epoch,
            timeout_ms: call.timeout_ms,
            partitions: BTreeMap::new(),
            start_ms: -1,
            ..self.changed_to(TransactionState::Empty, now_ms)
        })
    }

    /// The current producer, or a new one if fencing has taken the last epoch.
    fn usable_producer(
        &self,
        new_id: Option<ProducerId>,
    ) -> Result<ProducerIdAndEpoch, TransactionError> {
        if self.producer.epoch == ProducerEpoch::MAX {
            first_epoch(new_id)
        } else {
            Ok(self.producer)
        }
    }

    /// Aborts the open transaction without its producer, which loses its epoch.
    pub(super) fn fenced(&self, level: i16, now_ms: TimestampMs) -> Self {
        let may_return = level >= EPOCH_PER_TRANSACTION;
        let epoch = self.producer.epoch;
        Self {
            producer: ProducerIdAndEpoch { epoch: epoch.saturating_add(1), ..self.producer },
            last_epoch: if may_return { epoch } else { -1 },
            next_producer_id: -1,
            transaction_version: if may_return { level } else { 0 },
            ..self.changed_to(TransactionState::PrepareAbort, now_ms)
        }
    }

    fn check_producer(&self, producer: ProducerIdAndEpoch) -> Result<(), TransactionError> {
        if producer.id != self.producer.id {
            Err(TransactionError::InvalidProducerIdMapping)
        } else if producer.epoch != self.producer.epoch || producer.epoch > LAST_CLIENT_EPOCH {
            Err(TransactionError::ProducerFenced)
        } else {
            Ok(())
        }
    }

    const fn check_not_ending(&self) -> Result<(), TransactionError> {
        if self.state.is_ending() { Err(TransactionError::ConcurrentTransactions) } else { Ok(()) }
    }

    pub(super) fn add_partitions(&self, call: &AddPartitions, now_ms: TimestampMs) -> Outcome {
        // This comes first, because the producer may already have the id that it gets with the end of the transaction.
        self.check_not_ending()?;
        self.check_producer(call.producer)?;
        let is_ongoing = self.state == TransactionState::Ongoing;
        if is_ongoing && call.partitions.iter().all(|partition| self.contains(partition)) {
            return Ok(None);
        }
        let mut next = Self {
            start_ms: if is_ongoing { self.start_ms } else { now_ms },
            transaction_version: call.transaction_version,
            ..self.changed_to(TransactionState::Ongoing, now_ms)
        };
        next.add(call.partitions.iter().cloned());
        Ok(Some(next))
    }

    pub(super) fn verify(&self, call: &VerifyPartitions) -> Result<Vec<bool>, TransactionError> {
        self.check_producer(call.producer)?;
        self.check_not_ending()?;
        Ok(call.partitions.iter().map(|partition| self.contains(partition)).collect())
    }

    pub(super) fn end(&self, call: &EndTransaction, now_ms: TimestampMs) -> Outcome {
        if inject_fault!(SkipProducerFencing) && call.producer != self.producer {
            return self.end(&EndTransaction { producer: self.producer, ..call.clone() }, now_ms);
        }
        if call.transaction_version >= EPOCH_PER_TRANSACTION {
            return self.end_epoch(call, now_ms);
        }
        self.check_producer(call.producer)?;
        self.check_not_ending()?;
        if self.state == TransactionState::Ongoing {
            let decided = self.decided(call.commit, now_ms);
            return Ok(Some(Self { transaction_version: 0, ..decided }));
        }
        self.check_outcome(call.commit).map(|()| None)
    }

    /// Ends a transaction together with its epoch. The epoch tells a repeated call from the end of the next transaction.
    fn end_epoch(&self, call: &EndTransaction, now_ms: TimestampMs) -> Outcome {
        self.check_not_ending()?;
        let ProducerIdAndEpoch { id, epoch } = call.producer;
        // A classic transaction keeps its epoch, so the epoch before it belongs to a fenced producer.
        let has_ended_epoch = self.transaction_version >= EPOCH_PER_TRANSACTION
            && !matches!(self.state, TransactionState::Empty | TransactionState::Ongoing);
        let has_new_epoch =
            id == self.producer.id && epoch.checked_add(1) == Some(self.producer.epoch);
        let has_new_id = id == self.previous_producer_id
            && epoch == LAST_CLIENT_EPOCH
            && self.producer.epoch == 0;
        if has_new_epoch || has_new_id {
            // A producer repeats only its own request, so the coordinator has aborted what it wants to commit. Applications start a new
            // producer after this error, but end after an invalid state.
            let was_aborted = call.commit && self.state == TransactionState::CompleteAbort;
            if !has_ended_epoch || was_aborted {
                return Err(TransactionError::ProducerFenced);
            }
            self.check_outcome(call.commit)?;
            let producer = self.usable_producer(call.new_producer_id)?;
            let replaced = || Self { producer, ..self.changed_to(self.state, now_ms) };
            return Ok((producer != self.producer).then(replaced));
        }
        self.check_producer(call.producer)?;
        // A producer that cannot know whether its partitions were added may abort.
        let is_ongoing = self.state == TransactionState::Ongoing;
        if call.commit && !is_ongoing {
            return Err(TransactionError::InvalidState);
        }
        let next_producer_id = match epoch {
            LAST_CLIENT_EPOCH => first_epoch(call.new_producer_id)?.id,
            _ => -1,
        };
        Ok(Some(Self {
            producer: ProducerIdAndEpoch { id, epoch: epoch + 1 },
            last_epoch: epoch,
            next_producer_id,
            start_ms: if is_ongoing { self.start_ms } else { now_ms },
            transaction_version: call.transaction_version,
            ..self.decided(call.commit, now_ms)
        }))
    }

    fn decided(&self, commit: bool, now_ms: TimestampMs) -> Self {
        let state =
            if commit { TransactionState::PrepareCommit } else { TransactionState::PrepareAbort };
        let mut next = Self { next_producer_id: -1, ..self.changed_to(state, now_ms) };
        if inject_fault!(LoseMarker) && now_ms % 4 == 0 {
            next.partitions.pop_last();
        }
        next
    }

    /// Checks that a repeated call asks for the outcome that the transaction had.
    const fn check_outcome(&self, commit: bool) -> Result<(), TransactionError> {
        match (self.state, commit) {
            (TransactionState::CompleteCommit, true) | (TransactionState::CompleteAbort, false) => {
                Ok(())
            }
            _ => Err(TransactionError::InvalidState),
        }
    }

    /// All partitions have their marker.
    pub(super) fn completed(&self, now_ms: TimestampMs) -> Self {
        let state = match self.state {
            TransactionState::PrepareCommit => TransactionState::CompleteCommit,
            _ => TransactionState::CompleteAbort,
        };
        Self {
            producer: self.next_producer(),
            next_producer_id: -1,
            partitions: BTreeMap::new(),
            ..self.changed_to(state, now_ms)
        }
    }
}
