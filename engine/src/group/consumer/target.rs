//! The group epoch and the target assignment.

use std::collections::{BTreeMap, BTreeSet};

use super::group::ConsumerGroup;
use super::member::Profile;
use super::metadata_hash::metadata_hash;
use super::record::{ConsumerRecord, GroupEpoch, TargetEpoch};
use crate::group::assignor::{Assignor, Subscriber};
use crate::group::context::Context;
use crate::types::TopicId;

impl ConsumerGroup {
    /// Notes that `topics` were created, changed or deleted. The next heartbeat finds out whether that matters.
    pub(in crate::group) fn on_topics_changed(&mut self, topics: &BTreeSet<&str>) {
        let mut subscribed = self.index.topics.keys();
        let is_affected = if topics.len() < subscribed.len() {
            topics.iter().any(|topic| self.is_subscribed(topic))
        } else {
            subscribed.any(|topic| topics.contains(topic.as_str()))
        };
        drop(subscribed);
        if is_affected {
            self.index.metadata_hash = None;
            self.are_topics_checked = false;
        }
    }

    pub(in crate::group) fn metadata_hash(&mut self, ctx: &Context<'_>) -> i64 {
        let compute = || metadata_hash(self.index.topics.keys(), &ctx.metadata.image);
        *self.index.metadata_hash.get_or_insert_with(compute)
    }

    /// Starts the next group epoch if there is a `reason`, or if the subscribed topics have changed.
    pub(in crate::group) fn update_epoch(&mut self, reason: Option<&str>, ctx: &Context<'_>) {
        let metadata_hash = self.metadata_hash(ctx);
        self.are_topics_checked = true;
        let is_changed = metadata_hash != self.epoch.metadata_hash;
        if let Some(reason) = reason.or(is_changed.then_some("subscribed topics changed")) {
            let (group, epoch) = (&*self.id, self.epoch().saturating_add(1));
            tracing::info!(group, epoch, members = self.size(), %reason, "group rebalance started");
            self.write(ConsumerRecord::Epoch(Some(GroupEpoch { epoch, metadata_hash })), ctx);
        }
        if self.has_topics_record {
            self.write(ConsumerRecord::Topics { exists: false }, ctx);
        }
    }

    /// The configured assignor with the most votes. A tie goes to the first.
    pub(super) fn assignor(&self, ctx: &Context<'_>) -> Assignor {
        let configured = ctx.config.consumer.assignors.iter().copied().rev();
        let winner = configured.max_by_key(|assignor| self.index.assignors.get(assignor.name()));
        winner.unwrap_or(Assignor::Uniform)
    }

    /// Computes the target assignment if the group epoch is ahead of it. The assignment interval lets members that arrive together
    /// share one computation, which bounds the time that a group takes from its shard.
    pub(super) fn update_target(&mut self, ctx: &Context<'_>) {
        if self.target_epoch.epoch >= self.epoch() {
            return;
        }
        let interval_ms = i64::from(ctx.consumer_timing(&self.id).assignment_interval_ms);
        let (last_ms, now_ms) = (self.target_epoch.timestamp_ms, ctx.clock.wall_ms);
        if last_ms != 0 && (0..interval_ms).contains(&now_ms.saturating_sub(last_ms)) {
            return;
        }
        for record in self.changed_targets(ctx) {
            self.write(record, ctx);
        }
        let computed = TargetEpoch { epoch: self.epoch(), timestamp_ms: now_ms };
        self.write(ConsumerRecord::TargetEpoch(Some(computed)), ctx);
    }

    fn changed_targets(&self, ctx: &Context<'_>) -> Vec<ConsumerRecord> {
        let topics = &ctx.metadata.image.topics;
        let existing = self.index.topics.keys().filter_map(|name| topics.by_name(name));
        let partition_counts: BTreeMap<_, _> = existing
            .map(|topic| (topic.id, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)))
            .collect();
        // Most members have the same subscription, whose names are looked up once.
        let mut subscriptions = BTreeMap::<_, BTreeSet<TopicId>>::new();
        for profile in self.members.values().map(|member| &member.profile) {
            subscriptions.entry((&profile.topics, &profile.pattern)).or_insert_with(|| {
                let names = self.subscription(profile).flatten();
                names.filter_map(|name| topics.id_of(name)).collect()
            });
        }
        let subscribers = self.members().map(|(member_id, member, assignment)| Subscriber {
            member_id,
            instance_id: member.profile.instance_id.as_deref(),
            topics: &subscriptions[&(&member.profile.topics, &member.profile.pattern)],
            assignment,
        });
        let subscribers: Vec<_> = subscribers.collect();
        let targets = self.assignor(ctx).assign(&subscribers, &partition_counts);
        let all = self.members.keys().zip(targets);
        let changed = all.filter(|(id, target)| self.targets.get(*id) != Some(target));
        changed.map(|(id, target)| ConsumerRecord::Target(id.clone(), Some(target))).collect()
    }

    /// The topics that a member has named, and those of its expression once that is resolved.
    pub(super) fn subscription<'a>(
        &'a self,
        profile: &'a Profile,
    ) -> impl Iterator<Item = &'a BTreeSet<String>> {
        let resolved = profile.pattern.as_deref().and_then(|pattern| self.resolved.get(pattern));
        std::iter::once(&*profile.topics).chain(resolved.map(|resolved| &resolved.topics))
    }
}
