//! What the previous run left behind, until all partitions are open.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::call::{AwaitRecovery, RecoveryResult, ReplyTo};
use super::event::Effect;
use super::{PartitionState, Shard};
use crate::partition::segment_checkpoint::SegmentCheckpoint;
use crate::types::TopicPartition;
use crate::wal::replay::RedoByPartition;

/// The state of the recovery after a start.
#[derive(Debug)]
pub struct Recovery {
    /// Redo records of partitions that are not open yet.
    pub(super) redo: RedoByPartition,
    /// Segment checkpoints of partitions that are not open yet.
    pub(super) segment_checkpoints: BTreeMap<TopicPartition, Arc<SegmentCheckpoint>>,
    /// The broker epoch of the previous run, until the metadata of the cluster have another one.
    pub(super) old_registration: Option<i64>,
    /// Number of partitions that are being opened.
    pub(super) opens_running: usize,
    /// Callers that wait until all partitions are open.
    pub(super) waiters: Vec<ReplyTo<AwaitRecovery>>,
}

impl Recovery {
    pub(super) fn new(
        redo: RedoByPartition,
        segment_checkpoints: BTreeMap<TopicPartition, Arc<SegmentCheckpoint>>,
        old_registration: Option<i64>,
    ) -> Self {
        Self { redo, segment_checkpoints, old_registration, opens_running: 0, waiters: Vec::new() }
    }

    /// Drops what is known about a partition, which is open or will not be opened. Returns its segment checkpoint.
    pub(super) fn forget(&mut self, id: TopicPartition) -> Option<Arc<SegmentCheckpoint>> {
        self.redo.remove(&id);
        self.segment_checkpoints.remove(&id)
    }
}

impl Shard {
    pub(super) fn on_await_recovery(
        &mut self,
        reply: ReplyTo<AwaitRecovery>,
        effects: &mut Vec<Effect>,
    ) {
        self.recovery.waiters.push(reply);
        self.reply_if_recovered(effects);
    }

    /// Replies to callers that wait for recovery, once all partitions are open and recovery points have replaced the WAL files of
    /// the previous run.
    pub(super) fn reply_if_recovered(&mut self, effects: &mut Vec<Effect>) {
        if self.recovery.opens_running > 0 || self.recovery.waiters.is_empty() {
            return;
        }
        let is_handed_over = !self.settings.fsync || self.checkpointing.supersede_old_wal();
        if !is_handed_over && !self.is_offline {
            return;
        }
        // Redo records for a missing log directory are still needed.
        let is_missing = |(id, slot): (&TopicPartition, &PartitionState)| match slot {
            PartitionState::Failed => true,
            PartitionState::Offline => self.recovery.redo.contains_key(id),
            PartitionState::Open(_) | PartitionState::Opening(_) => false,
        };
        let is_complete = is_handed_over && !self.partitions.iter().any(is_missing);
        let result = RecoveryResult { is_complete };
        effects.extend(self.recovery.waiters.drain(..).map(|reply| reply.with(result)));
    }
}
