//! Alters and deletes the offsets of an empty share group.

use std::collections::BTreeSet;

use millrace_formats::types::TopicId;

use super::call::{StartOffsets, StateChange};
use super::group::ShareGroup;
use super::partitions::Start;
use crate::group::GroupError;
use crate::group::context::Context;
use crate::group::rebalances::Cause;

impl ShareGroup {
    /// Returns no change if none of the partitions exists.
    pub(in crate::group) fn alter_offsets(
        &mut self,
        mut starts: StartOffsets,
        ctx: &mut Context<'_>,
    ) -> Result<Option<StateChange>, GroupError> {
        self.check_idle(ctx)?;
        let (topics, mut partitions) = (&ctx.metadata.image.topics, self.own.partitions.clone());
        starts.retain(|id, _| topics.partition(*id).is_some());
        if starts.is_empty() {
            return Ok(None);
        }
        for (id, start) in &starts {
            let Some(topic) = topics.by_id(id.topic_id) else { continue };
            partitions.add_unset(topic);
            // An initialized partition has state whether or not the change succeeds, so a failure leaves nothing to finish.
            let known = partitions.entry(topic.id, &topic.name);
            if !known.initialized.contains(&id.partition) {
                known.initializing.insert(id.partition, Start::At(*start));
            }
        }
        self.check_room(&partitions, ctx)?;
        self.write_partitions(partitions, ctx)?;
        self.note(Cause::OffsetsAltered, ctx);
        // The new state epoch also fences leaders that still have the old state.
        self.start_epoch("offsets are altered", ctx);
        self.finish_removal(ctx);
        Ok(Some(self.begin_change(starts, true, ctx)))
    }

    /// Deletes the offsets of `topics`, or all. Returns no change if there is nothing to delete.
    pub(in crate::group) fn delete_offsets(
        &mut self,
        topics: Option<&BTreeSet<TopicId>>,
        ctx: &mut Context<'_>,
    ) -> Result<Option<StateChange>, GroupError> {
        self.check_idle(ctx)?;
        let mut partitions = self.own.partitions.clone();
        for (id, topic) in &mut partitions.topics {
            if topics.is_none_or(|topics| topics.contains(id)) {
                topic.initializing.clear();
                topic.initialized.clear();
                topic.is_deleting = true;
            }
        }
        let is_deleting = partitions.deleting().next().is_some();
        self.write_partitions(partitions, ctx)?;
        self.flush(ctx);
        Ok(is_deleting.then(|| self.begin_change(StartOffsets::new(), false, ctx)))
    }

    fn check_idle(&self, ctx: &Context<'_>) -> Result<(), GroupError> {
        if !self.members.is_empty() {
            return Err(GroupError::NonEmptyGroup);
        }
        if self.active_lease(ctx).is_some() { Err(GroupError::ShareStatePending) } else { Ok(()) }
    }
}
