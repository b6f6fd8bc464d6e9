//! Keeps the state in the share coordinators in step with the topics of a group.
//!
//! The intent to initialize or delete state is committed before a caller acts on it, and stays until that caller reports success. After a
//! failure or a crash, the next heartbeat hands it out again. A group has one change at a time, because no epoch fences a deletion.

use std::collections::BTreeSet;

use super::call::{JoinPoints, Lease, ShareReportCall, StartOffsets, StateChange};
use super::group::ShareGroup;
use super::partitions::{StatePartitions, all_partitions};
use super::record::ShareGroupRecord;
use crate::group::GroupError;
use crate::group::context::Context;

/// A lease lasts for `group.share.initialize.retry.interval.ms`. Its holder sends requests only in the first of this many parts of that
/// time, so that the last ones arrive before it ends.
const LEASE_PARTS: u64 = 3;
/// The pause after a failed change. Each attempt costs a group epoch.
const RETRY_DELAY_MS: u64 = 1_000;
/// Unless a member joins, a group looks for lost state once in this many times `group.share.initialize.retry.interval.ms`.
const STATE_CHECK_INTERVALS: u64 = 10;

impl ShareGroup {
    /// Stages the record of the partitions if they have changed.
    pub(super) fn write_partitions(
        &mut self,
        mut partitions: StatePartitions,
        ctx: &Context<'_>,
    ) -> Result<(), GroupError> {
        partitions.remove_unused();
        if partitions != self.own.partitions {
            let record = ShareGroupRecord::Extra(Some(partitions));
            if !self.can_store(&record, ctx) {
                return Err(GroupError::GroupTooLarge);
            }
            self.write(record, ctx);
        }
        Ok(())
    }

    pub(in crate::group) fn on_loaded(&mut self, ctx: &mut Context<'_>) {
        self.follow_topics(ctx);
        // A caller of the previous coordinator may still be deleting, and would remove state that is initialized now.
        if self.own.partitions.deleting().next().is_some() {
            self.grant_lease(false, ctx);
        }
    }

    /// Handles the creation, change or deletion of `topics`.
    pub(in crate::group) fn on_topics_changed(
        &mut self,
        topics: &BTreeSet<&str>,
        ctx: &mut Context<'_>,
    ) {
        let with_state = self.own.partitions.topics.values().map(|topic| &*topic.name);
        let subscribed = self.own.subscribed.keys().map(String::as_str);
        if with_state.chain(subscribed).any(|name| topics.contains(name)) {
            self.follow_topics(ctx);
        }
    }

    /// Forgets deleted topics, whose state the share coordinators remove themselves. Records new partitions at once, because the members
    /// may leave before their next heartbeat.
    fn follow_topics(&mut self, ctx: &mut Context<'_>) {
        let (topics, mut partitions) = (&ctx.metadata.image.topics, self.own.partitions.clone());
        partitions.topics.retain(|id, _| topics.by_id(*id).is_some());
        for topic in self.own.subscribed.keys().filter_map(|name| topics.by_name(name)) {
            partitions.add_missing(topic, None);
        }
        if let Err(error) = self.write_partitions(partitions, ctx) {
            tracing::warn!(group = &*self.id, %error,
                "cannot assign new partitions to a share group (raise max.message.bytes of __consumer_offsets)");
        }
        self.own.are_checked = false;
        self.flush(ctx);
    }

    pub(super) fn active_lease(&self, ctx: &Context<'_>) -> Option<Lease> {
        self.own.lease.filter(|lease| ctx.clock.monotonic < lease.expires)
    }

    /// Whether offsets are being altered. Members that join meanwhile must not fetch from the old ones.
    pub(super) fn is_resetting(&self, ctx: &Context<'_>) -> bool {
        self.active_lease(ctx).is_some_and(|lease| lease.is_reset)
    }

    pub(super) fn is_change_due(&self, ctx: &Context<'_>) -> bool {
        self.active_lease(ctx).is_none()
            && ctx.clock.monotonic >= self.own.retry_at
            && self.own.partitions.has_work(&ctx.metadata.image.topics)
    }

    /// Hands out everything that is unfinished. The group epoch must be new.
    pub(super) fn begin_pending_change(&mut self, ctx: &Context<'_>) -> StateChange {
        let change = self.begin_change(self.own.partitions.known_starts(), false, ctx);
        StateChange {
            unresolved: self.own.partitions.resolvable(&ctx.metadata.image.topics),
            ..change
        }
    }

    /// Returns whether the caller should look for lost state now. Leaders notice a loss first, but no request lets them report it.
    pub(super) fn begin_state_check(&mut self, is_join: bool, ctx: &Context<'_>) -> bool {
        let intervals = if is_join { 1 } else { STATE_CHECK_INTERVALS };
        let (now, pause_ms) =
            (ctx.clock.monotonic, intervals * ctx.config.share.initialize_retry_ms);
        if self.own.state_checked_at.is_some_and(|at| now < at.plus_ms(pause_ms)) {
            return false;
        }
        self.own.state_checked_at = Some(now);
        self.own.partitions.topics.values().any(|topic| !topic.initialized.is_empty())
    }

    /// Hands out `initialize`, after all unfinished deletions.
    pub(super) fn begin_change(
        &mut self,
        initialize: StartOffsets,
        is_reset: bool,
        ctx: &Context<'_>,
    ) -> StateChange {
        let topics = &ctx.metadata.image.topics;
        let deleting = self.own.partitions.deleting().filter_map(|id| topics.by_id(id));
        let delete = deleting.flat_map(|topic| all_partitions(topic)).collect();
        StateChange {
            lease: self.grant_lease(is_reset, ctx),
            delete,
            initialize,
            unresolved: JoinPoints::new(),
        }
    }

    fn grant_lease(&mut self, is_reset: bool, ctx: &Context<'_>) -> Lease {
        let (now, lease_ms) = (ctx.clock.monotonic, ctx.config.share.initialize_retry_ms);
        let (deadline, expires) = (now.plus_ms(lease_ms / LEASE_PARTS), now.plus_ms(lease_ms));
        let lease = Lease { state_epoch: self.epoch(), deadline, expires, is_reset };
        *self.own.lease.insert(lease)
    }

    /// Stores the result of a change, unless a later one has begun.
    pub(in crate::group) fn finish_change(
        &mut self,
        report: &ShareReportCall,
        ctx: &mut Context<'_>,
    ) -> Result<(), GroupError> {
        let lease = self.own.lease.take_if(|lease| *lease == report.lease);
        lease.ok_or(GroupError::ShareStatePending)?;
        let mut partitions = self.own.partitions.clone();
        for id in &report.deleted {
            partitions.topics.entry(*id).and_modify(|topic| topic.is_deleting = false);
        }
        for id in &report.initialized {
            if let Some(topic) = partitions.topics.get_mut(&id.topic_id)
                && topic.initializing.remove(&id.partition).is_some()
            {
                topic.initialized.insert(id.partition);
            }
        }
        // A deletion that has failed may still arrive, so the next change waits for the end of the lease.
        if partitions.deleting().next().is_some() {
            self.own.lease = Some(Lease { is_reset: false, ..report.lease });
        }
        if report.deleted.is_empty() && report.initialized.is_empty() {
            self.own.retry_at = ctx.clock.monotonic.plus_ms(RETRY_DELAY_MS);
        }
        self.write_partitions(partitions, ctx)?;
        self.flush(ctx);
        Ok(())
    }
}
