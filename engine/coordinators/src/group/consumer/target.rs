//! The group epoch and the target assignment.

use std::collections::{BTreeMap, BTreeSet};

use millrace_formats::types::TopicId;

use super::group::ConsumerGroup;
use super::member::Profile;
use super::record::{ConsumerExtra, ConsumerRecord, GroupEpoch};
use crate::group::assignor::{Assignment, Assignor, Subscriber};
use crate::group::context::Context;
use crate::group::epochs::metadata_hash::metadata_hash;
use crate::group::rebalances::Cause;

impl ConsumerGroup {
    /// Notes that `topics` were created, changed or deleted. The next heartbeat finds out whether that matters.
    pub(in crate::group) fn on_topics_changed(&mut self, topics: &BTreeSet<&str>) {
        let mut subscribed = self.own.topics.keys();
        let is_affected = if topics.len() < subscribed.len() {
            topics.iter().any(|topic| self.is_subscribed(topic))
        } else {
            subscribed.any(|topic| topics.contains(topic.as_str()))
        };
        drop(subscribed);
        if is_affected {
            self.own.metadata_hash = None;
            self.own.are_topics_checked = false;
        }
    }

    pub(in crate::group) fn metadata_hash(&mut self, ctx: &Context<'_>) -> i64 {
        let compute = || metadata_hash(self.own.topics.keys(), &ctx.metadata.image);
        *self.own.metadata_hash.get_or_insert_with(compute)
    }

    /// Starts the next group epoch if there is a `reason`, or if the subscribed topics have changed.
    pub(in crate::group) fn update_epoch(&mut self, reason: Option<&str>, ctx: &mut Context<'_>) {
        let metadata_hash = self.metadata_hash(ctx);
        self.own.are_topics_checked = true;
        let is_changed = metadata_hash != self.epoch.metadata_hash;
        if is_changed && reason.is_none() {
            self.note(Cause::TopicsChanged, ctx);
        }
        if let Some(reason) = reason.or(is_changed.then_some("subscribed topics changed")) {
            let epoch = self.next_epoch(reason);
            self.write(ConsumerRecord::Epoch(Some(GroupEpoch { epoch, metadata_hash })), ctx);
        }
        if self.own.has_topics_record {
            self.write(ConsumerRecord::Extra(ConsumerExtra::Topics { exists: false }), ctx);
        }
    }

    /// The configured assignor with the most votes. A tie goes to the first.
    pub(super) fn assignor(&self, ctx: &Context<'_>) -> Assignor {
        let configured = ctx.config.consumer.assignors.iter().copied().rev();
        let winner = configured.max_by_key(|assignor| self.own.assignors.get(assignor.name()));
        winner.unwrap_or(Assignor::Uniform)
    }

    /// Computes the target assignment if it is due.
    pub(super) fn update_target(&mut self, ctx: &Context<'_>) {
        if self.needs_target() && self.may_compute_target(ctx) {
            self.write_targets(self.compute_targets(ctx), ctx);
        }
    }

    fn compute_targets(&self, ctx: &Context<'_>) -> Vec<Assignment> {
        let topics = &ctx.metadata.image.topics;
        let existing = self.own.topics.keys().filter_map(|name| topics.by_name(name));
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
        self.assignor(ctx).assign(&subscribers, &partition_counts)
    }

    /// The topics that a member has named, and those of its expression once that is resolved.
    pub(super) fn subscription<'a>(
        &'a self,
        profile: &'a Profile,
    ) -> impl Iterator<Item = &'a BTreeSet<String>> {
        let resolved =
            profile.pattern.as_deref().and_then(|pattern| self.own.resolved.get(pattern));
        std::iter::once(&*profile.topics).chain(resolved.map(|resolved| &resolved.topics))
    }
}
