//! What the previous run left behind, until all partitions are open.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_formats::types::TopicPartition;

use super::running_opens::RunningOpens;
use crate::log::found_files::FoundFiles;
use crate::partition::segment_checkpoint::SegmentCheckpoint;
use crate::shard::call::{AwaitRecovery, RecoveryResult, ReplyTo};
use crate::shard::event::Effect;
use crate::shard::{PartitionState, Shard};
use crate::wal::replay::RedoByPartition;

/// The state of the recovery after a start.
#[derive(Debug)]
pub struct Recovery {
    /// Redo records of partitions that are not open yet.
    pub(super) redo: RedoByPartition,
    /// Segment checkpoints of partitions that are not open yet.
    pub(super) segment_checkpoints: BTreeMap<TopicPartition, Arc<SegmentCheckpoint>>,
    /// Until the first metadata have been applied.
    pub(super) found_files: BTreeMap<TopicPartition, Box<FoundFiles>>,
    /// The broker epoch of the previous run, until the metadata of the cluster have another one.
    old_registration: Option<i64>,
    /// Whether the shard has learned which partitions it has.
    pub(in crate::shard) has_metadata: bool,
    pub(super) opens: RunningOpens,
    /// Callers that wait until all partitions are open.
    waiters: Vec<ReplyTo<AwaitRecovery>>,
}

impl Recovery {
    pub(in crate::shard) fn new(
        redo: RedoByPartition,
        segment_checkpoints: BTreeMap<TopicPartition, Arc<SegmentCheckpoint>>,
        found_files: BTreeMap<TopicPartition, Box<FoundFiles>>,
        old_registration: Option<i64>,
    ) -> Self {
        Self {
            redo,
            segment_checkpoints,
            found_files,
            old_registration,
            has_metadata: false,
            opens: RunningOpens::default(),
            waiters: Vec::new(),
        }
    }

    /// Whether any partition is being opened.
    pub(in crate::shard) fn is_opening_any(&self) -> bool {
        !self.opens.is_empty()
    }

    /// Whether the metadata still have the registration of the previous run.
    pub(in crate::shard) fn has_old_registration(&self) -> bool {
        self.old_registration.is_some()
    }

    /// Notes the broker epoch that the metadata have now. Returns whether it has just replaced that of the previous run.
    pub(in crate::shard) fn replace_registration(&mut self, epoch: Option<i64>) -> bool {
        self.old_registration.take_if(|old| Some(*old) != epoch).is_some()
    }

    /// Drops what is known about a partition, which is open or will not be opened. Returns its segment checkpoint.
    pub(in crate::shard) fn forget(
        &mut self,
        id: TopicPartition,
    ) -> Option<Arc<SegmentCheckpoint>> {
        self.redo.remove(&id);
        self.segment_checkpoints.remove(&id)
    }
}

impl Shard {
    pub(in crate::shard) fn on_await_recovery(
        &mut self,
        reply: ReplyTo<AwaitRecovery>,
        effects: &mut Vec<Effect>,
    ) {
        self.recovery.waiters.push(reply);
        self.reply_if_recovered(effects);
    }

    /// Replies to callers that wait for recovery, once all partitions are open and recovery points have replaced the WAL files of
    /// the previous run.
    pub(in crate::shard) fn reply_if_recovered(&mut self, effects: &mut Vec<Effect>) {
        if self.recovery.is_opening_any() || self.recovery.waiters.is_empty() {
            return;
        }
        let is_quarantining = !self.directory_removals.quarantining().is_empty();
        if is_quarantining && !self.is_offline {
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
        let is_complete =
            is_handed_over && !is_quarantining && !self.partitions.iter().any(is_missing);
        if is_complete {
            // What is left belongs to deleted partitions, and keeps WAL files in memory.
            self.recovery.redo.clear();
        }
        let result = RecoveryResult { is_complete };
        effects.extend(self.recovery.waiters.drain(..).map(|reply| reply.with(result)));
    }
}
