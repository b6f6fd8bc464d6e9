//! The group epoch and the target assignment of a streams group.

use super::assignor::{self, Candidate};
use super::call::{Status, StatusCode};
use super::group::StreamsGroup;
use super::record::{StreamsEpoch, StreamsRecord};
use super::topology::KeyValue;
use crate::group::context::Context;
use crate::group::rebalances::Cause;

const STANDBY_REPLICAS: &str = "num.standby.replicas";
const RACK_TAGS: &str = "rack.aware.assignment.tags";

impl StreamsGroup {
    fn standby_replicas(&self, ctx: &Context<'_>) -> usize {
        let config = &ctx.config.streams;
        let own = self.overrides(ctx).number::<usize>(STANDBY_REPLICAS);
        own.map_or(config.standby_replicas, |count| count.min(config.standby_replicas_max))
    }

    /// The keys of the tags that each member should have.
    pub(super) fn required_tags<'a>(&self, ctx: &Context<'a>) -> Vec<&'a str> {
        match self.overrides(ctx).text(RACK_TAGS) {
            Some(own) => own.split(',').map(str::trim).filter(|tag| !tag.is_empty()).collect(),
            None => ctx.config.streams.required_tags.iter().map(String::as_str).collect(),
        }
    }

    /// Starts the next group epoch if there is a `reason`, or if topics or settings have changed.
    pub(super) fn update_epoch(&mut self, reason: Option<&str>, ctx: &mut Context<'_>) {
        let (layout, metadata_hash) = self.own.layout(ctx);
        let validated = self.own.topology.as_ref().filter(|_| layout.problem.is_none());
        let settings = [
            (STANDBY_REPLICAS, self.standby_replicas(ctx).to_string()),
            (RACK_TAGS, self.required_tags(ctx).join(",")),
        ];
        let settings = settings.into_iter().filter(|(_, value)| !value.is_empty());
        let settings =
            settings.map(|(key, value)| KeyValue { key: key.into(), value: value.into() });
        let current = StreamsEpoch {
            metadata_hash,
            validated_topology_epoch: validated.map_or(-1, |topology| topology.epoch),
            assignment_settings: Some(settings.collect()),
            ..self.epoch
        };
        let is_changed = current != self.epoch;
        if is_changed && reason.is_none() {
            let has_same_topics = metadata_hash == self.epoch.metadata_hash;
            self.note(
                if has_same_topics { Cause::SettingsChanged } else { Cause::TopicsChanged },
                ctx,
            );
        }
        if let Some(reason) = reason.or(is_changed.then_some("topics or settings changed")) {
            let next = StreamsEpoch { epoch: self.next_epoch(reason), ..current };
            self.write(StreamsRecord::Epoch(Some(next)), ctx);
        }
    }

    /// Computes the target assignment if the group epoch is ahead of it. Returns a status if that has to wait.
    pub(super) fn update_target(&mut self, ctx: &Context<'_>) -> Option<Status> {
        let delayed = |cause: &str| {
            let detail = format!("Assignment delayed due to the configured {cause}.");
            Some((StatusCode::AssignmentDelayed, detail))
        };
        if !self.needs_target() {
            return None;
        } else if ctx.clock.monotonic < self.own.first_assignment_at {
            return delayed("initial rebalance delay");
        } else if !self.may_compute_target(ctx) {
            return delayed("assignment interval");
        }
        let (layout, _) = self.own.layout(ctx);
        let candidates = self.members().map(|(id, member, previous)| Candidate {
            process_id: &member.profile.process_id,
            previous,
            offsets: self.own.offsets.get(id).map(|offsets| &offsets.current),
        });
        let candidates: Vec<_> = candidates.collect();
        let targets = assignor::assign(&candidates, &layout.tasks, self.standby_replicas(ctx));
        self.write_targets(targets, ctx);
        None
    }
}
