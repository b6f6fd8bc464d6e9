//! Subscriptions by regular expression. The coordinator decides when they are matched against the topics, and stores the result.

use std::sync::Arc;

use super::call::ResolvePatternsCall;
use super::group::ConsumerGroup;
use super::record::{ConsumerExtra, ConsumerRecord, ResolvedPattern};
use crate::group::context::Context;
use crate::group::rebalances::Cause;

/// Shortest time between two resolutions of a group's expressions, as in Kafka. Milliseconds.
const RESOLVE_INTERVAL_MS_MIN: u64 = 10_000;

impl ConsumerGroup {
    /// Returns the expressions of the group if the caller must resolve them now.
    pub(super) fn start_resolving(&mut self, ctx: &Context<'_>) -> Vec<String> {
        // The caller that was asked last may have lost its connection.
        let is_recent = |since| ctx.clock.monotonic.ms_since(since) <= RESOLVE_INTERVAL_MS_MIN;
        if self.own.resolving_since.is_some_and(is_recent) || !self.is_resolution_due(ctx) {
            return Vec::new();
        }
        self.own.resolving_since = Some(ctx.clock.monotonic);
        self.own.patterns.keys().cloned().collect()
    }

    fn is_resolution_due(&self, ctx: &Context<'_>) -> bool {
        let subscribed = self.own.patterns.keys().len();
        // All expressions are resolved together.
        let Some(last) = self.own.resolved.values().next() else { return subscribed > 0 };
        let age_ms = ctx.clock.wall_ms.abs_diff(last.resolved_ms);
        subscribed > 0
            && age_ms > RESOLVE_INTERVAL_MS_MIN
            && (subscribed != self.own.resolved.len()
                || last.metadata_offset < ctx.metadata.topics_created_at
                || age_ms > ctx.config.consumer.regex_refresh_interval_ms)
    }

    /// Stores the topics of the expressions, and starts a rebalance if they have changed.
    pub(in crate::group) fn resolve_patterns(
        &mut self,
        ResolvePatternsCall { metadata_offset, patterns, .. }: ResolvePatternsCall,
        ctx: &mut Context<'_>,
    ) {
        self.own.resolving_since = None;
        let mut is_changed = false;
        for (pattern, topics) in patterns {
            if self.own.patterns.get(&pattern) == 0 {
                continue;
            }
            is_changed |= match self.own.resolved.get(pattern.as_str()) {
                Some(old) => old.topics != topics,
                // A subscriber may still have the target of its previous expression.
                None => !topics.is_empty() || self.has_subscriber_with_target(&pattern),
            };
            let resolved =
                ResolvedPattern { topics, metadata_offset, resolved_ms: ctx.clock.wall_ms };
            let record = ConsumerExtra::Pattern(pattern.into(), Some(resolved));
            self.write(ConsumerRecord::Extra(record), ctx);
        }
        if is_changed {
            self.note(Cause::PatternChanged, ctx);
        }
        self.update_epoch(is_changed.then_some("a regular expression matches other topics"), ctx);
        self.flush(ctx);
    }

    fn has_subscriber_with_target(&self, pattern: &str) -> bool {
        self.members().any(|(_, member, target)| {
            member.profile.pattern.as_deref() == Some(pattern) && !target.is_empty()
        })
    }

    /// Deletes the topics of an expression that has lost its last subscriber.
    pub(super) fn delete_pattern_if_unused(&mut self, pattern: Option<&str>, ctx: &Context<'_>) {
        if let Some(pattern) = pattern.filter(|pattern| self.own.patterns.get(*pattern) == 0) {
            self.write(
                ConsumerRecord::Extra(ConsumerExtra::Pattern(Arc::from(pattern), None)),
                ctx,
            );
        }
    }
}
