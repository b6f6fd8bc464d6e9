//! The first sequence of a producer in a partition that has never had records, or has just refused new producers.
//!
//! A first sequence other than 0 has two causes. The batch may have overtaken one that failed, which could never be appended after it
//! (KAFKA-15591). Or the topic has been deleted and created again, and the producer continues to count. Only the producer knows which,
//! and librdkafka takes every error about sequences for fatal in the second case. So the batch gets an error that all clients retry.
//! They send their oldest batch first, so the same batch passes when it comes again.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use millrace_formats::record::batch::BatchHeader;
use millrace_formats::types::{ProducerEpoch, ProducerId, TimestampMs};

use super::{ProducerError, ProducerStates};

/// For how long later batches wait for a refused one. Its producer may have given it up.
const WAIT_MS: i64 = 60_000;
/// The number of producers that a partition waits for. Further ones can start with any sequence.
const PRODUCERS_MAX: usize = 4_096;

/// The batches that producers have to send again.
#[derive(Debug, Clone, Default)]
pub(super) struct FirstSequences {
    refused: BTreeMap<ProducerId, RefusedBatch>,
    /// Until this time, the first batch of any new producer may have been refused for lack of memory.
    doubtful_until_ms: Option<TimestampMs>,
}

#[derive(Debug, Clone, Copy)]
struct RefusedBatch {
    epoch: ProducerEpoch,
    sequence: i32,
    at_ms: TimestampMs,
}

impl RefusedBatch {
    const fn is_awaited(&self, now_ms: TimestampMs) -> bool {
        now_ms.saturating_sub(self.at_ms) < WAIT_MS
    }
}

impl FirstSequences {
    pub(super) fn awaits(&self, producer_id: ProducerId) -> bool {
        self.refused.contains_key(&producer_id)
    }

    fn is_doubtful(&self, producer_id: ProducerId, now_ms: TimestampMs) -> bool {
        self.doubtful_until_ms.is_some_and(|until| now_ms < until) || self.awaits(producer_id)
    }

    pub(super) fn expire(&mut self, now_ms: TimestampMs) {
        self.refused.retain(|_, refused| refused.is_awaited(now_ms));
    }

    /// Whether the batch of an unknown producer passes. If not, it is remembered unless an earlier one is awaited.
    fn admit(&mut self, header: &BatchHeader, now_ms: TimestampMs) -> bool {
        let (epoch, sequence) = (header.producer_epoch, header.base_sequence);
        let refused = self.refused.get(&header.producer_id);
        match refused.filter(|it| it.epoch == epoch).map(|it| (it, sequence.cmp(&it.sequence))) {
            _ if sequence == 0 => true,
            Some((_, Ordering::Equal)) => true,
            Some((refused, Ordering::Greater)) => !refused.is_awaited(now_ms),
            None if refused.is_none() && self.refused.len() >= PRODUCERS_MAX => true,
            Some((_, Ordering::Less)) | None => {
                self.refused
                    .insert(header.producer_id, RefusedBatch { epoch, sequence, at_ms: now_ms });
                false
            }
        }
    }
}

impl ProducerStates {
    /// Refuses the batch of a client if the partition does not know its producer yet. Forgetting another one could allow a duplicate.
    #[cold]
    pub fn check_known(
        &mut self,
        header: &BatchHeader,
        now_ms: TimestampMs,
    ) -> Result<(), ProducerError> {
        if !header.has_producer_id() || self.get(header.producer_id).is_some() {
            return Ok(());
        }
        // A later batch that is awaited must not pass this one.
        if let Some(awaited) = self.first_sequences.refused.get_mut(&header.producer_id) {
            awaited.sequence = awaited.sequence.min(header.base_sequence);
        }
        self.first_sequences.doubtful_until_ms = Some(now_ms.saturating_add(WAIT_MS));
        tracing::warn!("batch refused: {}", ProducerError::NoMemory);
        Err(ProducerError::NoMemory)
    }

    /// Checks whether the batch of a client may be the first of its producer. `is_log_new` is whether the partition has never had
    /// records. Otherwise it may have forgotten the producer, so that any sequence is likely.
    #[inline]
    pub fn check_first_sequence(
        &mut self,
        header: &BatchHeader,
        is_log_new: bool,
        now_ms: TimestampMs,
    ) -> Result<(), ProducerError> {
        let (producer_id, sequence) = (header.producer_id, header.base_sequence);
        // The batches after a refused one must not pass it, even if another producer has written meanwhile.
        if !header.has_producer_id()
            || !(is_log_new || self.first_sequences.is_doubtful(producer_id, now_ms))
        {
            return Ok(());
        }
        if self.get(producer_id).is_none() && !self.first_sequences.admit(header, now_ms) {
            return Err(ProducerError::UnconfirmedSequence { producer_id, sequence });
        }
        self.first_sequences.refused.remove(&producer_id);
        Ok(())
    }
}
