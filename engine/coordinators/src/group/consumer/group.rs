//! What a consumer group has beyond its epochs: the subscriptions of its members.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_formats::types::{Nanos, TopicPartition};

use super::member::Profile;
use super::record::{Consumer, ConsumerExtra, GroupEpoch, ResolvedPattern};
use crate::group::assignor::{Assignment, contains, partitions_of};
use crate::group::call::OffsetCommitCall;
use crate::group::context::Context;
use crate::group::epochs::counts::{Counts, Step};
use crate::group::epochs::{EpochGroup, Protocol};
use crate::group::memory::{names_bytes, protocols_bytes};
use crate::group::{GroupConfig, GroupError, MemberId, MemberTiming};

pub(in crate::group) type ConsumerGroup = EpochGroup<Consumer>;

/// The counts follow from the members and the resolved expressions, so that a heartbeat need not visit them all.
#[derive(Debug, Default)]
pub(in crate::group) struct Subscriptions {
    pub(super) resolved: BTreeMap<Arc<str>, ResolvedPattern>,
    /// The estimated memory of the topics in `resolved`.
    resolved_bytes: usize,
    /// Whether the log has a record of Kafka 4.0 that needs a tombstone.
    pub(super) has_topics_record: bool,
    /// Whether the subscribed topics are unchanged since their hash was compared with that of the epoch.
    pub(super) are_topics_checked: bool,
    /// When a caller was asked to resolve the regular expressions, until it has.
    pub(super) resolving_since: Option<Nanos>,
    /// The subscribed topics, by name or by expression.
    pub(super) topics: Counts<String>,
    /// The hash of `topics`, unless it must be computed.
    pub(super) metadata_hash: Option<i64>,
    pub(super) patterns: Counts<String>,
    pub(super) assignors: Counts<String>,
    pub(super) classic_members: usize,
    pub(super) classic_protocols: Counts<String>,
}

impl Subscriptions {
    fn count_topics<'a>(&mut self, step: Step, topics: impl Iterator<Item = &'a String>) {
        if self.topics.step(step, topics) {
            self.metadata_hash = None;
        }
    }
}

impl Protocol for Consumer {
    type State = Subscriptions;

    fn epoch_of(epoch: &GroupEpoch) -> i32 {
        epoch.epoch
    }

    fn initial_epoch(epoch: i32) -> GroupEpoch {
        GroupEpoch { epoch, metadata_hash: 0 }
    }

    fn client(profile: &Profile) -> (&str, &str) {
        (profile.client_id.as_str(), profile.client_host.as_str())
    }

    fn instance_id(profile: &Profile) -> Option<&str> {
        profile.instance_id.as_deref()
    }

    fn rebalance_timeout_ms(profile: &Profile) -> i32 {
        profile.rebalance_timeout_ms
    }

    fn classic_session_timeout_ms(profile: &Profile) -> Option<i32> {
        profile.classic.as_ref().map(|classic| classic.session_timeout_ms)
    }

    fn iter(units: &Assignment) -> impl Iterator<Item = TopicPartition> {
        partitions_of(units)
    }

    fn contains(units: &Assignment, unit: &TopicPartition) -> bool {
        contains(units, unit)
    }

    fn timing(group_id: &str, ctx: &Context<'_>) -> MemberTiming {
        let config = &ctx.config.consumer;
        ctx.timing("consumer", group_id, [config.timing, config.timing_min, config.timing_max])
    }

    fn members_max(config: &GroupConfig) -> usize {
        config.consumer.members_max
    }

    fn count_profile(state: &mut Subscriptions, step: Step, profile: &Profile) {
        state.count_topics(step, profile.topics.iter());
        state.patterns.step(step, &profile.pattern);
        state.assignors.step(step, &profile.assignor);
        if let Some(classic) = &profile.classic {
            state.classic_protocols.step(step, classic.protocols.iter().map(|(name, _)| name));
            match step {
                Step::Add => state.classic_members += 1,
                Step::Remove => state.classic_members -= 1,
            }
        }
    }

    fn profile_bytes(profile: &Profile) -> usize {
        names_bytes(profile.topics.iter().chain(&profile.pattern).chain(&profile.rack_id))
            + profile.classic.as_ref().map_or(0, |classic| protocols_bytes(&classic.protocols))
    }

    fn extra_bytes(state: &Subscriptions) -> usize {
        state.resolved_bytes
    }

    fn apply_extra(state: &mut Subscriptions, record: ConsumerExtra) {
        match record {
            ConsumerExtra::Topics { exists } => state.has_topics_record = exists,
            ConsumerExtra::Pattern(pattern, resolved) => {
                state.count_topics(Step::Add, resolved.iter().flat_map(|new| &new.topics));
                state.resolved_bytes += names_bytes(resolved.iter().flat_map(|new| &new.topics));
                let old = match resolved {
                    Some(resolved) => state.resolved.insert(pattern, resolved),
                    None => state.resolved.remove(&pattern),
                };
                state.count_topics(Step::Remove, old.iter().flat_map(|old| &old.topics));
                state.resolved_bytes -= names_bytes(old.iter().flat_map(|old| &old.topics));
            }
        }
    }

    fn extra_tombstones(state: &Subscriptions) -> Vec<ConsumerExtra> {
        let patterns = state.resolved.keys().map(|text| ConsumerExtra::Pattern(text.clone(), None));
        patterns.chain([ConsumerExtra::Topics { exists: false }]).collect()
    }
}

impl ConsumerGroup {
    pub(in crate::group) fn is_subscribed(&self, topic: &str) -> bool {
        self.own.topics.get(topic) > 0
    }

    /// Whether a partition has more than one owner.
    pub(in crate::group) fn has_shared_partition(&self) -> bool {
        self.owners.keys().any(|partition| self.owners.get(partition) > 1)
    }

    pub(in crate::group) fn validate_commit(
        &self,
        call: &OffsetCommitCall,
        is_transactional: bool,
    ) -> Result<(), GroupError> {
        self.validate_commit_of_units(call, is_transactional, |topic, partition| {
            Some(TopicPartition { topic_id: topic.topic_id, partition })
        })
    }

    /// Stages the removal of members. [`ConsumerGroup::rebalance_remaining`] or a conversion must follow.
    pub(in crate::group) fn remove_members(&mut self, ids: &[MemberId], ctx: &mut Context<'_>) {
        for member_id in ids {
            let Some(member) = self.members.get(member_id) else { continue };
            let pattern = member.profile.pattern.clone();
            self.delete_member(member_id, ctx);
            self.delete_pattern_if_unused(pattern.as_deref(), ctx);
        }
    }

    /// Starts the epoch in which the remaining members share the partitions of removed ones.
    pub(in crate::group) fn rebalance_remaining(&mut self, reason: &str, ctx: &mut Context<'_>) {
        self.update_epoch(Some(reason), ctx);
        self.finish_removal(ctx);
    }
}
