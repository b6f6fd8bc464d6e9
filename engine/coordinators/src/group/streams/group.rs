//! What a streams group has beyond its epochs: its topology, and what follows from that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_formats::types::Nanos;
use millrace_metadata::group_config::GroupOverrides;

use super::call::ReportedOffsets;
use super::layout::Layout;
use super::record::{Streams, StreamsEpoch, StreamsProfile};
use super::task::{Role, Task, TaskId, Tasks};
use super::topology::Topology;
use crate::group::call::OffsetCommitCall;
use crate::group::context::Context;
use crate::group::epochs::counts::Step;
use crate::group::epochs::metadata_hash::metadata_hash;
use crate::group::epochs::{EpochGroup, Protocol};
use crate::group::memory::{OWNED_UNIT_BYTES, names_bytes};
use crate::group::{GroupConfig, GroupError, GroupState, MemberId, MemberTiming};

pub(in crate::group) type StreamsGroup = EpochGroup<Streams>;

#[derive(Debug, Default)]
pub(in crate::group) struct Application {
    pub(super) topology: Option<Topology>,
    /// For each topic that tasks read, its subtopology.
    readers: BTreeMap<String, Arc<str>>,
    /// The topics that must exist.
    required: BTreeSet<String>,
    /// The layout and the hash of the required topics, unless these have changed.
    layout: Option<(Arc<Layout>, i64)>,
    /// Rises when an endpoint or its tasks change.
    pub(super) endpoints_epoch: i32,
    pub(super) members_with_endpoint: usize,
    pub(super) offsets: BTreeMap<MemberId, ReportedOffsets>,
    /// The estimated memory of `offsets`.
    pub(in crate::group) reported_bytes: usize,
    /// The member that has asked all to shut down. That holds until the group is empty.
    pub(super) shutdown_requested_by: Option<String>,
    /// Until then, a group that was empty waits for further members.
    pub(super) first_assignment_at: Nanos,
}

impl Protocol for Streams {
    type State = Application;

    fn epoch_of(epoch: &StreamsEpoch) -> i32 {
        epoch.epoch
    }

    fn initial_epoch(epoch: i32) -> StreamsEpoch {
        StreamsEpoch { epoch, ..StreamsEpoch::default() }
    }

    fn client(profile: &StreamsProfile) -> (&str, &str) {
        (profile.client_id.as_str(), profile.client_host.as_str())
    }

    fn instance_id(profile: &StreamsProfile) -> Option<&str> {
        profile.instance_id.as_deref()
    }

    fn rebalance_timeout_ms(profile: &StreamsProfile) -> i32 {
        profile.rebalance_timeout_ms
    }

    fn iter(units: &Tasks) -> impl Iterator<Item = Task> {
        units.iter().cloned()
    }

    fn contains(units: &Tasks, unit: &Task) -> bool {
        units.contains(unit)
    }

    fn timing(group_id: &str, ctx: &Context<'_>) -> MemberTiming {
        let config = &ctx.config.streams;
        ctx.timing("streams", group_id, [config.timing, config.timing_min, config.timing_max])
    }

    fn members_max(config: &GroupConfig) -> usize {
        config.streams.members_max
    }

    fn count_profile(state: &mut Application, step: Step, profile: &StreamsProfile) {
        if profile.endpoint.is_some() {
            state.note_endpoint_change();
            match step {
                Step::Add => state.members_with_endpoint += 1,
                Step::Remove => state.members_with_endpoint -= 1,
            }
        }
    }

    fn profile_bytes(profile: &StreamsProfile) -> usize {
        let tags = profile.client_tags.iter().flat_map(|tag| [&tag.key, &tag.value]);
        let host = profile.endpoint.iter().map(|endpoint| &endpoint.host);
        names_bytes(tags.chain(host).chain(&profile.rack_id).chain([&profile.process_id]))
    }

    fn extra_bytes(state: &Application) -> usize {
        state.topology.as_ref().map_or(0, Topology::memory_bytes)
    }

    fn apply_extra(state: &mut Application, topology: Option<Topology>) {
        (state.readers, state.required, state.layout) = Default::default();
        for part in topology.iter().flat_map(|topology| &topology.subtopologies) {
            let id = Arc::<str>::from(part.id.as_str());
            state.readers.extend(part.inputs().map(|name| (name.to_string(), Arc::clone(&id))));
            let changelogs = part.changelog_topics.iter().map(|topic| &topic.name);
            state.required.extend(part.inputs().chain(changelogs).map(ToString::to_string));
        }
        state.topology = topology;
    }

    fn extra_tombstones(_: &Application) -> Vec<Option<Topology>> {
        vec![None]
    }
}

impl ReportedOffsets {
    pub(super) fn bytes(&self) -> usize {
        let tasks = self.current.keys().chain(self.end.keys());
        tasks.map(|id| OWNED_UNIT_BYTES + id.subtopology.len()).sum()
    }
}

impl Application {
    pub(super) fn take_reports(&mut self, member_id: &str) -> ReportedOffsets {
        let reports = self.offsets.remove(member_id).unwrap_or_default();
        self.reported_bytes -= reports.bytes();
        reports
    }

    pub(super) const fn note_endpoint_change(&mut self) {
        self.endpoints_epoch = self.endpoints_epoch.wrapping_add(1);
    }

    /// The layout for the current topics, and their hash.
    pub(super) fn layout(&mut self, ctx: &Context<'_>) -> (Arc<Layout>, i64) {
        let compute = || {
            let existing = |name: &str| partition_count(name, ctx);
            let layout = self.topology.as_ref().map(|topology| Layout::of(topology, &existing));
            let hash = metadata_hash(self.required.iter(), &ctx.metadata.image);
            (Arc::new(layout.unwrap_or_default()), hash)
        };
        self.layout.get_or_insert_with(compute).clone()
    }
}

pub(super) fn partition_count(topic: &str, ctx: &Context<'_>) -> Option<i32> {
    ctx.metadata.image.topics.by_name(topic)?.partitions.len().try_into().ok()
}

impl StreamsGroup {
    pub(super) fn overrides<'a>(&self, ctx: &Context<'a>) -> GroupOverrides<'a> {
        GroupOverrides::of(&ctx.metadata.image.configs, "streams", &self.id)
    }

    /// The state, which is `NotReady` while the topics do not suit the topology.
    pub(in crate::group) fn state_with_topology(&self) -> GroupState {
        let topology_epoch = self.own.topology.as_ref().map(|topology| topology.epoch);
        let is_ready = topology_epoch == Some(self.epoch.validated_topology_epoch);
        if is_ready || self.size() == 0 { self.state() } else { GroupState::NotReady }
    }

    pub(in crate::group) fn is_subscribed(&self, topic: &str) -> bool {
        self.size() > 0 && self.own.readers.contains_key(topic)
    }

    /// Notes that `topics` were created, changed or deleted. The next heartbeat finds out whether that matters.
    pub(in crate::group) fn on_topics_changed(&mut self, topics: &BTreeSet<&str>) {
        let required = &self.own.required;
        let is_affected = if topics.len() < required.len() {
            topics.iter().any(|topic| required.contains(*topic))
        } else {
            required.iter().any(|topic| topics.contains(topic.as_str()))
        };
        if is_affected {
            self.own.layout = None;
        }
    }

    pub(in crate::group) fn validate_commit(
        &self,
        call: &OffsetCommitCall,
        is_transactional: bool,
    ) -> Result<(), GroupError> {
        self.validate_commit_of_units(call, is_transactional, |topic, partition| {
            let subtopology = Arc::clone(self.own.readers.get(&topic.name)?);
            Some((Role::Active, TaskId { subtopology, partition }))
        })
    }

    /// Removes a member, and starts the epoch in which the others share its tasks.
    pub(in crate::group) fn remove_member(
        &mut self,
        member_id: &MemberId,
        reason: &str,
        ctx: &mut Context<'_>,
    ) {
        if !self.members.contains_key(member_id) {
            return;
        }
        self.delete_member(member_id, ctx);
        self.own.take_reports(member_id);
        self.update_epoch(Some(reason), ctx);
        self.finish_removal(ctx);
    }
}
