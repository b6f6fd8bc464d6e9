//! What a share group has beyond its epochs: its subscriptions, and the partitions that have state.

use millrace_base::limits::SHARE_STATE_BYTES;
use millrace_formats::types::{Nanos, TopicPartition};
use millrace_metadata::topics::Topics;

use super::call::{DescribedShareGroup, DescribedShareMember, Lease, StartOffsets};
use super::partitions::StatePartitions;
use super::record::{Share, ShareGroupMetadataValue, ShareProfile};
use crate::coordinator::budget::Growth;
use crate::group::assignor::{Assignment, contains, partitions_of, to_assignment};
use crate::group::context::Context;
use crate::group::epochs::counts::{Counts, Step};
use crate::group::epochs::{EpochGroup, Protocol};
use crate::group::memory::{name_bytes, names_bytes};
use crate::group::{GroupConfig, GroupError, GroupState, MemberTiming};

pub(in crate::group) type ShareGroup = EpochGroup<Share>;

#[derive(Debug, Default)]
pub(in crate::group) struct ShareTopics {
    pub(super) subscribed: Counts<String>,
    pub(super) partitions: StatePartitions,
    /// Whether the topics and their state are unchanged since they were compared with the epoch and the target assignment.
    pub(super) are_checked: bool,
    /// The last lease, until its holder reports.
    pub(super) lease: Option<Lease>,
    /// Heartbeats do not repeat a failed change before this time.
    pub(super) retry_at: Nanos,
    /// When a caller was last told to look for lost state.
    pub(super) state_checked_at: Option<Nanos>,
}

impl Protocol for Share {
    type State = ShareTopics;

    fn epoch_of(epoch: &ShareGroupMetadataValue) -> i32 {
        epoch.epoch
    }

    fn initial_epoch(epoch: i32) -> ShareGroupMetadataValue {
        ShareGroupMetadataValue { epoch, metadata_hash: 0 }
    }

    fn client(profile: &ShareProfile) -> (&str, &str) {
        (profile.client_id.as_str(), profile.client_host.as_str())
    }

    fn instance_id(_: &ShareProfile) -> Option<&str> {
        None
    }

    /// Members never have to confirm that they gave up a partition.
    fn rebalance_timeout_ms(_: &ShareProfile) -> i32 {
        0
    }

    fn iter(units: &Assignment) -> impl Iterator<Item = TopicPartition> {
        partitions_of(units)
    }

    fn contains(units: &Assignment, unit: &TopicPartition) -> bool {
        contains(units, unit)
    }

    fn timing(group_id: &str, ctx: &Context<'_>) -> MemberTiming {
        let config = &ctx.config.share;
        ctx.timing("share", group_id, [config.timing, config.timing_min, config.timing_max])
    }

    fn members_max(config: &GroupConfig) -> usize {
        config.share.members_max
    }

    fn count_profile(state: &mut ShareTopics, step: Step, profile: &ShareProfile) {
        if state.subscribed.step(step, profile.topics.iter()) {
            state.are_checked = false;
        }
    }

    fn profile_bytes(profile: &ShareProfile) -> usize {
        names_bytes(profile.topics.iter().chain(&profile.rack_id))
    }

    fn extra_bytes(state: &ShareTopics) -> usize {
        partitions_bytes(&state.partitions)
    }

    fn apply_extra(state: &mut ShareTopics, record: Option<StatePartitions>) {
        state.partitions = record.unwrap_or_default();
        state.are_checked = false;
    }

    fn extra_tombstones(_: &ShareTopics) -> Vec<Option<StatePartitions>> {
        vec![None]
    }
}

/// A partition that is initializing also counts with the memory that its share coordinator is about to need.
fn partitions_bytes(partitions: &StatePartitions) -> usize {
    let topics = partitions.topics.values().map(|topic| {
        512 + name_bytes(&topic.name)
            + 16 * topic.initialized.len()
            + SHARE_STATE_BYTES * topic.initializing.len()
    });
    topics.sum()
}

impl ShareGroup {
    /// Checks that there is memory for `partitions` in place of the current ones.
    pub(super) fn check_room(
        &self,
        partitions: &StatePartitions,
        ctx: &Context<'_>,
    ) -> Result<(), GroupError> {
        ctx.check_room(
            &self.id,
            Growth::Lasting,
            partitions_bytes(partitions).saturating_sub(self.extra_bytes),
        )
    }

    /// Kafka has no states for a rebalance of a share group.
    pub(in crate::group) fn empty_or_stable(&self) -> GroupState {
        if self.members.is_empty() { GroupState::Empty } else { GroupState::Stable }
    }

    pub(in crate::group) fn is_subscribed(&self, topic: &str) -> bool {
        self.own.subscribed.get(topic) > 0
    }

    /// Whether share coordinators may have state of the group.
    pub(in crate::group) fn has_state(&self) -> bool {
        !self.own.partitions.topics.is_empty()
    }

    /// The initialized partitions of the topics whose names pass a filter.
    pub(in crate::group) fn initialized(&self, is_wanted: impl Fn(&str) -> bool) -> Assignment {
        let topics = self.own.partitions.topics.iter();
        let topics = topics.filter(|(_, it)| !it.initialized.is_empty() && is_wanted(&it.name));
        topics.map(|(id, topic)| (*id, topic.initialized.clone())).collect()
    }

    /// The known starts of the partitions that the next heartbeat will initialize, such as those added while the group was empty.
    pub(in crate::group) fn pending_starts(&self, topics: &Topics) -> StartOffsets {
        let mut pending = StatePartitions::default();
        for (id, known) in self.own.partitions.topics.iter().filter(|(_, it)| it.has_partitions()) {
            if let Some(topic) =
                topics.by_id(*id).filter(|it| it.partitions.len() > known.initialized.len())
            {
                pending.topics.insert(*id, known.clone());
                pending.add_missing(topic, None);
            }
        }
        pending.known_starts().into_iter().filter(|(_, start)| *start >= 0).collect()
    }

    pub(in crate::group) fn describe(&self) -> DescribedShareGroup {
        let members = self.members.iter().map(|(id, member)| DescribedShareMember {
            member_id: id.to_string(),
            rack_id: member.profile.rack_id.clone(),
            epoch: member.current.epoch,
            client_id: member.profile.client_id.clone(),
            client_host: member.profile.client_host.clone(),
            topics: member.profile.topics.iter().cloned().collect(),
            assignment: to_assignment(member.current.owned()),
        });
        DescribedShareGroup {
            state: self.empty_or_stable(),
            epoch: self.epoch(),
            target_epoch: self.target_epoch.epoch,
            members: members.collect(),
        }
    }
}
