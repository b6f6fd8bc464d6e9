//! The share coordinator: stores the state of share partitions in one partition of `__share_group_state`.
//!
//! The topic is not compacted. Instead, the coordinator repeats old snapshots and deletes the log up to the oldest one that it still needs.
//! Only a load and writes start these timers, so an idle coordinator has none.

mod batches;
mod call;
mod config;
mod fencing;
pub mod record;
mod store;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use call::{StateCall, StateError, StateOperation, StateReply, StateResult};
pub use config::ShareCoordinatorConfig;
use millrace_base::limits::{COLD_SNAPSHOT_PAUSE_MS, COLD_SNAPSHOTS_MAX, SHARE_STATE_BYTES};
use millrace_formats::record::batches::RecordBatch;
use millrace_formats::types::{Clock, Nanos, Offset, ProducerId};
use millrace_metadata::MetadataImage;
use millrace_metadata::delta::MetadataDelta;
use millrace_metadata::topics::Topics;
use store::{Access, LogEnd, StateStore};

use super::state::{ShareKey, StateSummary};
use crate::coordinator::budget::{Charge, Growth, StateBudget};
use crate::coordinator::{Action, Coordinator, CoordinatorRecord, Token, split_into_batches};

type Actions = Vec<Action<StateResult>>;

/// Coordinates the share partitions of one partition of `__share_group_state`.
#[derive(Debug)]
pub struct ShareCoordinator {
    config: ShareCoordinatorConfig,
    store: StateStore,
    charge: Charge,
    topics: Arc<Topics>,
    batch_bytes_max: usize,
    /// Too low if others append to the log, so that less of it is deleted.
    next_offset: Offset,
    /// The appends that are not committed.
    pending_appends: usize,
    has_appended: bool,
    /// When snapshots are repeated, and the offset before which they are cold by then.
    cleanup: Option<(Nanos, Offset)>,
    /// Only an append sets it, whose commit proves that the replayed records are committed too.
    prune_at: Nanos,
    /// The next start of the log, and the number of appends that have to be committed first.
    pending_prune: Option<(Offset, usize)>,
}

impl ShareCoordinator {
    /// Creates a coordinator without state.
    #[must_use]
    pub fn new(config: ShareCoordinatorConfig, budget: StateBudget) -> Self {
        Self {
            config,
            store: StateStore::default(),
            charge: Charge::new(budget),
            topics: Arc::default(),
            batch_bytes_max: usize::MAX,
            next_offset: 0,
            pending_appends: 0,
            has_appended: false,
            cleanup: None,
            prune_at: Nanos::NEVER,
            pending_prune: None,
        }
    }

    /// Sets `max.message.bytes` of `__share_group_state`, which can change at any time.
    pub const fn set_batch_bytes_max(&mut self, bytes: usize) {
        self.batch_bytes_max = bytes;
    }

    /// The share partitions after a key, in order.
    pub fn summaries_after<'a>(
        &'a self,
        after: Option<&ShareKey>,
    ) -> impl Iterator<Item = (&'a ShareKey, StateSummary)> + use<'a> {
        self.store.summaries_after(after)
    }

    /// Reads and deletions append even if they change nothing. The commit proves that this broker is still the coordinator, and that the
    /// next one has the state in the reply.
    fn execute(&mut self, clock: Clock, call: StateCall, actions: &mut Actions) -> StateResult {
        let checked =
            fencing::check(&call, self.store.get(&call.key).map(|it| it.summary), &self.topics);
        if checked == Err(StateError::Uninitialized) {
            // This needs the same proof, because the next coordinator may have initialized the state.
            self.append(clock, [record::tombstone(&call.key, clock.wall_ms)], actions);
            self.schedule_cleanup(clock);
        }
        checked?;
        let StateCall { key, operation } = call;
        let (end, updates_max) = (self.log_end(clock), self.config.updates_per_snapshot);
        let is_read = matches!(operation, StateOperation::Read(_));
        let record = match operation {
            StateOperation::Initialize { state_epoch, start_offset } => {
                if self.store.get(&key).is_none() {
                    self.charge.budget.check(&key.group, Growth::Lasting, SHARE_STATE_BYTES)?;
                }
                Some(self.store.initialize(&key, state_epoch, start_offset, end))
            }
            StateOperation::Read(leader_epoch) => {
                Some(self.store.update(&key, Access::Read(leader_epoch), updates_max, end)?)
            }
            StateOperation::Write(update) => {
                Some(self.store.update(&key, Access::Write(&update), updates_max, end)?)
            }
            StateOperation::Delete => Some(self.store.remove(&key, clock.wall_ms)),
            // The end of the replayed log may not be committed, and the next coordinator may lack it.
            StateOperation::Summarize if !self.has_appended => {
                self.store.update(&key, Access::Read(-1), updates_max, end).ok()
            }
            StateOperation::Summarize => None,
        };
        if record.is_some() {
            self.append(clock, record, actions);
            self.schedule_cleanup(clock);
        }
        let stored = self.store.get(&key);
        Ok(StateReply {
            summary: stored.map(|it| it.summary).unwrap_or_default(),
            batches: stored.filter(|_| is_read).map(|it| it.batches.to_vec()).unwrap_or_default(),
            log_epoch: stored.map_or(-1, |it| it.log_epoch),
        })
    }

    const fn log_end(&self, clock: Clock) -> LogEnd {
        LogEnd { offset: self.next_offset, now_ms: clock.wall_ms }
    }

    fn append(
        &mut self,
        clock: Clock,
        records: impl IntoIterator<Item = CoordinatorRecord>,
        actions: &mut Actions,
    ) {
        self.charge.set(self.store.bytes());
        for records in split_into_batches(records, self.batch_bytes_max) {
            self.next_offset = self.next_offset.saturating_add_unsigned(records.len() as u64);
            self.pending_appends += 1;
            self.has_appended = true;
            self.prune_at =
                self.prune_at.min(clock.monotonic.plus_ms(self.config.prune_interval_ms));
            actions.push(Action::Append { records, producer: None, replies: Vec::new() });
        }
    }

    fn schedule_cleanup(&mut self, clock: Clock) {
        let at = clock.monotonic.plus_ms(self.config.cold_snapshot_interval_ms);
        self.cleanup.get_or_insert((at, self.next_offset));
    }

    /// Whether new snapshots of all states would at least halve the log. So they never cost more than the writes that made them necessary.
    fn is_mostly_obsolete(&self) -> bool {
        let kept =
            self.store.oldest_snapshot().map_or(0, |oldest| self.next_offset.abs_diff(oldest));
        kept > 2 * self.store.count() as u64
    }

    /// Removes the state of topics that no longer exist, and repeats cold snapshots.
    fn clean_up(&mut self, clock: Clock, cold_before: Offset, actions: &mut Actions) {
        let tombstones =
            self.store.remove_topics(|id| self.topics.by_id(id).is_none(), clock.wall_ms);
        self.append(clock, tombstones, actions);
        if !self.is_mostly_obsolete() {
            return;
        }
        let end = self.log_end(clock);
        let snapshots = self.store.renew_snapshots(cold_before, COLD_SNAPSHOTS_MAX.get(), end);
        if snapshots.len() == COLD_SNAPSHOTS_MAX.get() {
            self.cleanup = Some((clock.monotonic.plus_ms(COLD_SNAPSHOT_PAUSE_MS), cold_before));
        }
        self.append(clock, snapshots, actions);
        if self.is_mostly_obsolete() {
            self.schedule_cleanup(clock);
        }
    }

    fn prune_if_committed(&mut self, actions: &mut Actions) {
        let ready = self.pending_prune.take_if(|(_, appends)| *appends == 0);
        actions.extend(ready.map(|(start, _)| Action::DeleteBefore(start)));
    }
}

impl Coordinator for ShareCoordinator {
    type Call = StateCall;
    type Reply = StateResult;
    type Metadata = Arc<MetadataImage>;
    type Delta = MetadataDelta;

    const NAME: &'static str = "share coordinator";

    fn is_write(call: &StateCall) -> bool {
        !matches!(call.operation, StateOperation::Summarize)
    }

    fn replay(&mut self, batch: &RecordBatch<'_>) -> usize {
        self.next_offset = batch.header.next_offset();
        if batch.header.is_control() {
            return 0;
        }
        let mut malformed = 0;
        for found in batch.records() {
            match found.ok().and_then(|found| record::decode(found.key, found.value)) {
                Some(record) => self.store.replay(record, batch.header.base_offset),
                None => malformed += 1,
            }
        }
        malformed
    }

    fn on_loaded(&mut self, clock: Clock, metadata: &Arc<MetadataImage>, _: &mut Actions) {
        self.topics = Arc::clone(&metadata.topics);
        self.charge.set(self.store.bytes());
        self.charge.mark_loaded();
        // Unknown topics are not removed at once, because an update that creates a topic again reaches the shard in two parts.
        if self.store.count() > 0 {
            self.schedule_cleanup(clock);
        }
    }

    fn on_metadata(
        &mut self,
        clock: Clock,
        metadata: &Arc<MetadataImage>,
        delta: &MetadataDelta,
        actions: &mut Actions,
    ) {
        self.topics = Arc::clone(&metadata.topics);
        let deleted: BTreeSet<_> = delta.topics_deleted().map(|topic| topic.id).collect();
        if !deleted.is_empty() && self.store.count() > 0 {
            let tombstones = self.store.remove_topics(|id| deleted.contains(&id), clock.wall_ms);
            self.append(clock, tombstones, actions);
            self.schedule_cleanup(clock);
        }
    }

    fn on_marker(&mut self, _: ProducerId, _: bool) {
        self.next_offset += 1;
        self.pending_appends += 1;
    }

    fn call(&mut self, clock: Clock, token: Token, call: StateCall, actions: &mut Actions) {
        let result = self.execute(clock, call, actions);
        actions.push(Action::ReplyWhenCommitted(token, result));
    }

    fn on_committed(&mut self, _: Clock, actions: &mut Actions) {
        self.pending_appends = self.pending_appends.saturating_sub(1);
        if let Some((_, appends)) = &mut self.pending_prune {
            *appends -= 1;
        }
        self.prune_if_committed(actions);
    }

    fn on_stall_ended(&mut self, _: Clock, _: u64) {}

    fn next_deadline(&self) -> Nanos {
        let prune_at = if self.pending_prune.is_some() { Nanos::NEVER } else { self.prune_at };
        self.cleanup.map_or(prune_at, |(at, _)| at.min(prune_at))
    }

    fn tick(&mut self, clock: Clock, actions: &mut Actions) {
        if let Some((_, cold_before)) = self.cleanup.take_if(|(at, _)| *at <= clock.monotonic) {
            self.clean_up(clock, cold_before, actions);
        }
        if self.prune_at <= clock.monotonic && self.pending_prune.is_none() {
            self.prune_at = Nanos::NEVER;
            // The last record stays, because it tells the next coordinator where the log ends.
            let start = self.store.oldest_snapshot().unwrap_or(self.next_offset - 1);
            self.pending_prune = Some((start, self.pending_appends));
            self.prune_if_committed(actions);
        }
    }

    fn unload(&mut self, _: &mut Actions) {}
}
