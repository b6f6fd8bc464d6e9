//! The shard's part in repairing a corrupt segment from other replicas: nothing else replaces, moves or deletes the segment meanwhile.

use std::path::Path;
use std::sync::Arc;

use millrace_formats::types::{Offset, TopicPartition};

use crate::log::index::IndexRules;
use crate::log::segment::SealedSegment;
use crate::partition::append::{Clock, index_rules};
use crate::partition::epochs::LeaderEpochs;
use crate::shard::call::ReplyTo;
use crate::shard::commit::flush::flush_and_trim;
use crate::shard::event::{Effect, Truncation};
use crate::shard::{PartitionState, Shard};

/// Asks for a segment to repair. If the reply is a plan, [`FinishRepair`] has to follow.
#[derive(Debug)]
pub struct BeginRepair {
    /// The directory of the partition.
    pub dir: Arc<Path>,
    /// Base offset of the segment.
    pub segment: Offset,
}

/// The reply to [`BeginRepair`].
#[derive(Debug)]
pub enum RepairStart {
    /// The log does not have the segment any more.
    Gone,
    /// The segment is not sealed yet, other work uses it, or there is no other replica.
    Later,
    /// The segment can be replaced.
    Now(Box<RepairPlan>),
}

/// A sealed segment, and what is known of its records.
#[derive(Debug)]
pub struct RepairPlan {
    /// The partition.
    pub partition: TopicPartition,
    /// The segment.
    pub segment: SealedSegment,
    /// The sealed segments before it.
    pub earlier: Vec<SealedSegment>,
    /// The leader epochs of the log. A batch of another replica with the same offset and epoch is the same batch.
    pub epochs: LeaderEpochs,
    /// The log start offset.
    pub log_start: Offset,
    /// Whether other replicas may have dropped tombstones of the segment that this log has not applied to its earlier records yet.
    pub may_lack_tombstones: bool,
    /// How to index the new segment.
    pub index_rules: IndexRules,
}

/// The segment that has replaced a corrupt one.
#[derive(Debug, Clone, Copy)]
pub struct RepairedSegment {
    /// The new segment.
    pub segment: SealedSegment,
    /// Whether its records change what is known of later transactions, so that the log has to be recovered again.
    pub needs_recovery: bool,
}

/// Ends a repair, whether it has succeeded or not.
#[derive(Debug, Clone, Copy)]
pub struct FinishRepair {
    /// The partition.
    pub partition: TopicPartition,
    /// The result.
    pub repaired: Option<RepairedSegment>,
}

impl Shard {
    pub(in crate::shard) fn on_begin_repair(
        &mut self,
        now: Clock,
        reply_to: ReplyTo<BeginRepair>,
        call: &BeginRepair,
        effects: &mut Vec<Effect>,
    ) {
        let start = self.begin_repair(now, call, effects);
        effects.push(reply_to.with(start));
    }

    fn begin_repair(
        &mut self,
        now: Clock,
        call: &BeginRepair,
        effects: &mut Vec<Effect>,
    ) -> RepairStart {
        let id = self.partitions.iter().find_map(|(id, state)| match state {
            PartitionState::Open(partition) if partition.dir == call.dir => Some(*id),
            _ => None,
        });
        let is_possible = |id: &TopicPartition| {
            let has_others =
                self.image.topics.partition(*id).is_some_and(|it| it.replicas.len() > 1);
            has_others && !self.moves.is_moving(*id) && !self.full_disk.blocks(*id)
        };
        let id = id.filter(|id| !self.is_offline && !self.is_closing && is_possible(id));
        let log = id.and_then(|id| Some(self.partition(id)?.log_id()));
        let clean_offset = log.and_then(|log| self.cleaner.clean_offsets().get(&log).copied());
        let Some((id, partition)) = id.and_then(|id| Some((id, self.partition_mut(id)?))) else {
            return RepairStart::Later;
        };
        // A follower gets a lost end of its log from the replica fetcher.
        if partition.is_replacing() || partition.unrecoverable_tail.is_some() {
            return RepairStart::Later;
        }
        let sealed = partition.sealed();
        if call.segment >= sealed.last().map_or(partition.first_segment(), |it| it.next_offset) {
            if call.segment == partition.active().base_offset
                && call.segment < partition.offsets.log_end()
            {
                partition.roll();
            }
            if partition.can_write() && !partition.is_dirty() {
                effects.push(flush_and_trim(id, partition));
            }
            return RepairStart::Later;
        }
        let (earlier, rest) =
            sealed.split_at(sealed.partition_point(|it| it.base_offset < call.segment));
        let Some(&segment) = rest.first().filter(|it| it.base_offset == call.segment) else {
            return RepairStart::Gone;
        };
        let age_ms = now.wall_ms.saturating_sub(segment.oldest_ms());
        let plan = RepairPlan {
            may_lack_tombstones: clean_offset.unwrap_or(0) < segment.next_offset
                && age_ms >= partition.config.delete_retention_ms,
            partition: id,
            segment,
            earlier: earlier.to_vec(),
            epochs: partition.epochs.clone(),
            log_start: partition.offsets.log_start(),
            index_rules: index_rules(&partition.config),
        };
        partition.begin_replacing(call.segment);
        RepairStart::Now(Box::new(plan))
    }

    pub(in crate::shard) fn on_finish_repair(
        &mut self,
        now: Clock,
        reply_to: ReplyTo<FinishRepair>,
        FinishRepair { partition: id, repaired }: FinishRepair,
        effects: &mut Vec<Effect>,
    ) {
        effects.push(reply_to.with(()));
        let Some(partition) = self.partition_mut(id) else { return };
        partition.finish_cleaning();
        let Some(RepairedSegment { segment, needs_recovery }) = repaired else { return };
        partition.replace_segments(segment);
        let (first_segment, end_offset) = (partition.first_segment(), partition.offsets.log_end());
        self.cleaner.retry(id);
        if needs_recovery && !self.is_closing && !self.is_offline {
            // It removes no record.
            let truncation = Truncation { first_segment, end_offset, ..Truncation::default() };
            self.reopen_truncated(now, None, id, truncation, effects);
        }
    }
}
