//! The environment in which a group handles one call or deadline.

use std::sync::Arc;

use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::{Clock, Offset};
use millrace_metadata::MetadataImage;
use millrace_metadata::group_config::GroupOverrides;

use super::in_flight::{InFlightAppends, OnCommit};
use super::rebalances::RebalanceLog;
use super::timers::Timers;
use super::{GroupConfig, GroupError, GroupReply, MemberTiming};
use crate::coordinator::budget::Growth;
use crate::coordinator::{Action, CoordinatorRecord, ProducerIdAndEpoch, Token};

/// What a coordinator knows about the cluster.
#[derive(Debug, Default)]
pub(super) struct KnownMetadata {
    pub(super) image: Arc<MetadataImage>,
    /// No topic was created after this offset of the metadata log.
    pub(super) topics_created_at: Offset,
}

#[derive(Debug)]
pub(super) struct Context<'a> {
    pub(super) clock: Clock,
    pub(super) config: &'a GroupConfig,
    pub(super) metadata: &'a KnownMetadata,
    pub(super) timers: &'a mut Timers,
    pub(super) appends: &'a mut InFlightAppends,
    pub(super) rebalances: &'a mut RebalanceLog,
    /// Whether the group of this call did not exist before it.
    pub(super) is_new_group: bool,
    actions: &'a mut Vec<Action<GroupReply>>,
    /// Index in `actions` of the last append of this call.
    last_append: Option<usize>,
}

impl<'a> Context<'a> {
    pub(super) fn new(
        clock: Clock,
        (config, metadata): (&'a GroupConfig, &'a KnownMetadata),
        (timers, appends): (&'a mut Timers, &'a mut InFlightAppends),
        rebalances: &'a mut RebalanceLog,
        actions: &'a mut Vec<Action<GroupReply>>,
    ) -> Self {
        Self {
            clock,
            config,
            metadata,
            timers,
            appends,
            rebalances,
            is_new_group: false,
            actions,
            last_append: None,
        }
    }

    /// Checks that there is memory for `bytes` more. This must precede all changes of the call.
    pub(super) fn check_room(
        &self,
        group_id: &str,
        growth: Growth,
        bytes: usize,
    ) -> Result<(), GroupError> {
        let growth = if self.is_new_group { Growth::Newcomer } else { growth };
        Ok(self.config.budget.check(group_id, growth, bytes)?)
    }

    /// The timing of a group, whose own settings begin with `kind`. They may date from a time when the broker had other bounds.
    pub(super) fn timing(
        &self,
        kind: &str,
        group_id: &str,
        [default, min, max]: [MemberTiming; 3],
    ) -> MemberTiming {
        let own = GroupOverrides::of(&self.metadata.image.configs, kind, group_id);
        let pick = |name: &str, field: fn(MemberTiming) -> i32| match own.number::<i32>(name) {
            Some(ms) => ms.max(field(min)).min(field(max)),
            None => field(default),
        };
        MemberTiming {
            session_timeout_ms: pick("session.timeout.ms", |t| t.session_timeout_ms),
            heartbeat_interval_ms: pick("heartbeat.interval.ms", |t| t.heartbeat_interval_ms),
            assignment_interval_ms: pick("assignment.interval.ms", |t| t.assignment_interval_ms),
        }
    }

    /// Replies when all appends so far are committed, also those of earlier calls.
    pub(super) fn reply_after_all_appends(&mut self, token: Token, reply: GroupReply) {
        self.actions.push(Action::ReplyWhenCommitted(token, reply));
    }

    /// Replies at once.
    pub(super) fn reply(&mut self, token: Token, reply: GroupReply) {
        self.actions.push(Action::Reply(token, reply));
    }

    /// Replies when everything that this call has appended is committed, or at once if it appended nothing.
    pub(super) fn reply_when_committed(&mut self, token: Token, reply: GroupReply) {
        match self.last_append.and_then(|index| self.actions.get_mut(index)) {
            Some(Action::Append { replies, .. }) => replies.push((token, reply)),
            _ => self.reply(token, reply),
        }
    }

    /// Appends `records`, if there are any, as one batch.
    pub(super) fn append(&mut self, records: Vec<CoordinatorRecord>, on_commit: OnCommit) {
        self.append_for(None, records, on_commit);
    }

    /// The same, within the transaction of `producer` if there is one.
    pub(super) fn append_for(
        &mut self,
        producer: Option<ProducerIdAndEpoch>,
        records: Vec<CoordinatorRecord>,
        on_commit: OnCommit,
    ) {
        if !records.is_empty() {
            self.last_append = Some(self.actions.len());
            self.actions.push(Action::Append { records, producer, replies: Vec::new() });
            self.appends.push(on_commit);
        }
    }

    /// Whether one batch can hold all of `records`.
    pub(super) fn fits_in_batch<'r>(
        &self,
        mut records: impl Iterator<Item = &'r CoordinatorRecord>,
    ) -> bool {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        records.all(|record| self.fits_after(&mut batch, record))
    }

    /// How many of the first `records` one batch can hold; at least one.
    pub(super) fn batch_prefix_len<'r>(
        &self,
        records: impl Iterator<Item = &'r CoordinatorRecord>,
    ) -> usize {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        records.take_while(|record| self.fits_after(&mut batch, record)).count().max(1)
    }

    /// Adds a record to a batch, and returns whether that is still within the limit. An estimate would refuse what Kafka accepts.
    fn fits_after(&self, batch: &mut BatchBuilder, record: &CoordinatorRecord) -> bool {
        let CoordinatorRecord { timestamp_ms, key, value } = record;
        batch.push(*timestamp_ms, key.as_deref(), value.as_deref(), &[]).is_ok()
            && batch.size_bytes() <= self.config.batch_bytes_max
    }
}
