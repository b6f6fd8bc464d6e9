//! The state that follows from the batches of a log: its end, its producers, its leader epochs.

use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::types::{LeaderEpoch, Offset};

use crate::log::scan::ScannedBatch;
use crate::log::transaction_index::AbortedTransaction;
use crate::partition::epochs::LeaderEpochs;
use crate::partition::producers::ProducerStates;

/// See the module documentation.
#[derive(Debug)]
pub struct LogState {
    pub next_offset: Offset,
    /// The offset after the last gap that was accepted without being known from `partition.metadata`, or 0.
    pub gaps_end: Offset,
    pub producers: ProducerStates,
    /// `producers` already reflect the batches before this offset, because they were loaded from a snapshot.
    pub producer_snapshot_offset: Offset,
    pub epochs: LeaderEpochs,
    /// No batch can have a higher epoch.
    pub epoch_max: LeaderEpoch,
    /// The records before this offset are deleted. After unclean elections, their epochs may be later than those that follow.
    pub log_start: Offset,
    /// Base offset of the last batch if it started an epoch.
    pub last_epoch_start: Option<Offset>,
    /// The content of `leader-epoch-checkpoint`.
    pub checkpointed_epochs: LeaderEpochs,
    /// Epoch of the last batch if the checkpoint says something else.
    pub mismatched_epoch: Option<LeaderEpoch>,
    /// Set when two successive batches agree on an epoch and the checkpoint says something else.
    pub is_epoch_checkpoint_wrong: bool,
}

impl LogState {
    /// A state that is only used to track offsets.
    pub fn offsets_only(next_offset: Offset) -> Self {
        Self {
            next_offset,
            gaps_end: 0,
            producers: ProducerStates::default(),
            producer_snapshot_offset: Offset::MAX,
            epochs: LeaderEpochs::default(),
            epoch_max: -1,
            log_start: 0,
            last_epoch_start: None,
            checkpointed_epochs: LeaderEpochs::default(),
            mismatched_epoch: None,
            is_epoch_checkpoint_wrong: false,
        }
    }

    /// Applies the next batch. Returns the transaction that it aborts, if any.
    pub fn apply_batch(&mut self, batch: &ScannedBatch<'_>) -> Option<AbortedTransaction> {
        let header = batch.header;
        self.next_offset = header.next_offset();
        if self.next_offset > self.log_start {
            self.check_epoch(header.partition_leader_epoch, header.base_offset);
            self.update_epochs(header.partition_leader_epoch, header.base_offset);
        }
        if header.base_offset < self.producer_snapshot_offset {
            if header.is_control() && header.has_producer_id() {
                self.producers.recent_markers.push(header.base_offset);
            }
            return None;
        }
        let end = EndTransactionMarker::from_batch(header, batch.bytes);
        self.producers.replay(header, end)?.index_entry()
    }

    /// Compares an epoch with the checkpoint. The checksum of a batch does not cover its epoch, so a single mismatch is
    /// taken for corruption of the batch, and two that agree for a wrong checkpoint.
    fn check_epoch(&mut self, found: LeaderEpoch, base_offset: Offset) {
        // An epoch after the last one in the checkpoint is simply new.
        let is_known = self
            .checkpointed_epochs
            .latest()
            .is_some_and(|latest| found >= 0 && found <= latest.epoch);
        let is_mismatch = is_known && !self.checkpointed_epochs.is_consistent(found, base_offset);
        self.is_epoch_checkpoint_wrong |= is_mismatch
            && (self.mismatched_epoch == Some(found) || self.is_unused_epoch(found, base_offset));
        self.mismatched_epoch = is_mismatch.then_some(found);
    }

    /// Whether the last epoch in the checkpoint should start with this batch, but the one before it continues. Then this broker was
    /// elected and replaced before it wrote a record, and crashed before it removed the epoch from the checkpoint. A log whose records had
    /// all expired kept its last epoch in the same way.
    fn is_unused_epoch(&self, found: LeaderEpoch, base_offset: Offset) -> bool {
        let last = self.checkpointed_epochs.latest();
        let follows_expired = self.log_start > 0 && base_offset == self.log_start;
        let continues = self.checkpointed_epochs.epoch_of(base_offset - 1) == Some(found);
        last.is_some_and(|last| match follows_expired {
            true => last.start_offset <= base_offset,
            false => last.start_offset == base_offset && continues,
        })
    }

    /// Adds the epoch if it is new. It is dropped again if the next batch has an older one.
    fn update_epochs(&mut self, epoch: LeaderEpoch, base_offset: Offset) {
        let latest = self.epochs.latest().map_or(-1, |latest| latest.epoch);
        // Messages of older formats have no epoch, and contradict none.
        if let Some(began) = self.last_epoch_start.take()
            && epoch < latest
            && epoch != -1
        {
            self.epochs.truncate_end(began);
        }
        let latest = self.epochs.latest().map_or(-1, |latest| latest.epoch);
        if epoch > latest && epoch <= self.epoch_max {
            self.epochs.assign(epoch, base_offset);
            self.last_epoch_start = Some(base_offset);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_without_records_does_not_make_the_next_batch_corrupt() {
        let mut epochs = LeaderEpochs::default();
        epochs.assign(3, 0);
        epochs.assign(5, 10);
        let mut state = LogState { checkpointed_epochs: epochs, ..LogState::offsets_only(0) };
        state.check_epoch(3, 5);
        assert!(!state.is_epoch_checkpoint_wrong);
        state.check_epoch(3, 10);
        assert!(state.is_epoch_checkpoint_wrong);
    }

    #[test]
    fn the_epoch_of_an_expired_log_does_not_make_the_next_batch_corrupt() {
        for (log_start, is_wrong) in [(10, true), (0, false)] {
            let mut state = LogState { log_start, ..LogState::offsets_only(0) };
            state.checkpointed_epochs.assign(5, 10);
            state.check_epoch(3, 10);
            assert_eq!(state.is_epoch_checkpoint_wrong, is_wrong);
        }
    }

    #[test]
    fn deleted_records_do_not_contradict_the_epoch_checkpoint() {
        let mut epochs = LeaderEpochs::default();
        epochs.assign(3, 0);
        epochs.truncate_start(15);
        let mut state = LogState { checkpointed_epochs: epochs, ..LogState::offsets_only(0) };
        for base_offset in [0, 10, 20] {
            state.check_epoch(3, base_offset);
        }
        assert!(!state.is_epoch_checkpoint_wrong);
        for base_offset in [30, 40] {
            state.check_epoch(2, base_offset);
        }
        assert!(state.is_epoch_checkpoint_wrong);
    }
}
