//! The rules for the first batch of each transaction of a producer.
//!
//! A transaction may start in a partition only if its coordinator knows that partition, because it would get no marker otherwise (KIP-890).
//! The broker asks the coordinator between [`ProducerStates::begin_verification`] and [`ProducerStates::check_verified`]. A marker that
//! arrives meanwhile makes the answer obsolete, so it removes the guard that the batch needs.

use std::collections::BTreeMap;

use millrace_base::limits::VERIFICATIONS_MAX;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::types::{ProducerEpoch, ProducerId, TimestampMs, Verification};

use super::{NO_SEQUENCE, Origin, ProducerError, ProducerStates, SequenceCheck};

/// A producer that is about to write to a partition within a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionalWrite {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
    /// The first sequence of the batch, or -1 for committed offsets.
    pub sequence: i32,
    /// Whether the producer uses transaction version 2: writing adds the partition, and each transaction has its own epoch.
    pub adds_partition: bool,
}

/// The producers whose coordinator has been asked, until their transaction starts or ends.
#[derive(Debug, Clone, Default)]
pub(super) struct Verifications(BTreeMap<ProducerId, PendingVerification>);

#[derive(Debug, Clone, Copy)]
struct PendingVerification {
    guard: Verification,
    /// The write with the lowest sequence in the highest epoch.
    first: TransactionalWrite,
    since_ms: TimestampMs,
}

impl Verifications {
    pub(super) fn transaction_started(&mut self, producer_id: ProducerId) {
        self.0.remove(&producer_id);
    }

    /// In transaction version 2, a marker has the epoch of the next transaction, whose verification may have begun.
    pub(super) fn transaction_ended(&mut self, producer_id: ProducerId, epoch: ProducerEpoch) {
        let is_next = |write: TransactionalWrite| write.adds_partition && write.epoch >= epoch;
        if self.0.get(&producer_id).is_some_and(|pending| !is_next(pending.first)) {
            self.0.remove(&producer_id);
        }
    }

    pub(super) fn expire(&mut self, now: TimestampMs, expiration_ms: i64) {
        self.0.retain(|_, pending| now.saturating_sub(pending.since_ms) < expiration_ms);
    }

    /// Writes that their coordinator has refused leave their entry behind, so the oldest one makes room.
    fn make_room(&mut self) {
        if self.0.len() >= VERIFICATIONS_MAX
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, pending)| pending.since_ms)
        {
            self.0.remove(&oldest);
        }
    }
}

impl ProducerStates {
    /// Returns what the batch of `write` has to present to [`Self::check_verified`]. `guard` must differ from all guards that were offered
    /// before the last marker.
    pub fn begin_verification(
        &mut self,
        write: TransactionalWrite,
        guard: Verification,
        now_ms: TimestampMs,
    ) -> Result<Verification, ProducerError> {
        let TransactionalWrite { producer_id, epoch, sequence, .. } = write;
        self.check_epoch(producer_id, epoch)?;
        if self.has_open_transaction(producer_id, epoch) {
            return Ok(Verification::Open);
        }
        let Some(pending) = self.verifications.0.get_mut(&producer_id) else {
            self.verifications.make_room();
            let pending = PendingVerification { guard, first: write, since_ms: now_ms };
            self.verifications.0.insert(producer_id, pending);
            return Ok(guard);
        };
        let first = pending.first;
        if epoch > first.epoch || (epoch == first.epoch && sequence < first.sequence) {
            pending.first = write;
        }
        pending.since_ms = now_ms;
        Ok(pending.guard)
    }

    /// Checks that a producer may write to this partition within a transaction. Changes nothing.
    pub fn check_verified(
        &self,
        producer_id: ProducerId,
        epoch: ProducerEpoch,
        verification: Verification,
    ) -> Result<(), ProducerError> {
        self.check_epoch(producer_id, epoch)?;
        let pending = self.verifications.0.get(&producer_id);
        if verification == Verification::Disabled
            || self.has_open_transaction(producer_id, epoch)
            || pending.is_some_and(|pending| pending.guard == verification)
        {
            return Ok(());
        }
        Err(ProducerError::InvalidTransactionState { producer_id })
    }

    /// Like [`Self::check_verified`], for the batch of a client. A duplicate passes, because it is not appended.
    pub fn check_verified_batch(
        &self,
        header: &BatchHeader,
        verification: Verification,
    ) -> Result<(), ProducerError> {
        if let Ok(SequenceCheck::Duplicate { .. }) = self.check(header, Origin::Client) {
            return Ok(());
        }
        self.check_verified(header.producer_id, header.producer_epoch, verification)?;
        // Only the verification knows which batch of an unknown producer comes first: an earlier one may have to be sent again.
        if self.get(header.producer_id).is_none()
            && let Some(PendingVerification { first, .. }) =
                self.verifications.0.get(&header.producer_id)
            && header.base_sequence > if first.adds_partition { 0 } else { first.sequence }
        {
            let (producer_id, sequence) = (header.producer_id, header.base_sequence);
            // A gap that this partition has caused must not end the transaction.
            return Err(if self.first_sequences.awaits(producer_id) {
                ProducerError::UnconfirmedSequence { producer_id, sequence }
            } else {
                ProducerError::OutOfOrderSequence { producer_id, sequence, last: NO_SEQUENCE }
            });
        }
        Ok(())
    }

    fn check_epoch(
        &self,
        producer_id: ProducerId,
        epoch: ProducerEpoch,
    ) -> Result<(), ProducerError> {
        match self.get(producer_id).map(|producer| producer.epoch) {
            Some(current) if epoch < current => {
                Err(ProducerError::InvalidEpoch { producer_id, epoch, current })
            }
            _ => Ok(()),
        }
    }

    /// When the oldest open transaction got its first batch. If this replica did not lead the partition then, or has been opened since,
    /// the timestamp of a batch is used.
    #[must_use]
    pub fn oldest_transaction_ms(&self) -> Option<TimestampMs> {
        let producers = self.open.values().filter_map(|producer_id| self.get(*producer_id));
        producers.map(|producer| producer.transaction_start_ms).filter(|ms| *ms >= 0).min()
    }
}
