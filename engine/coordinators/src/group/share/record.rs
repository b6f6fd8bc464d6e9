//! The records of `__consumer_offsets` that store share groups.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::codec::{EncodeError, Str};
use millrace_formats::types::{Offset, TopicPartition, Uuid};

use super::call::JoinPoint;
pub use super::partitions::StatePartitions;
use super::partitions::{Start, StateTopic};
use crate::group::GroupRecordError;
use crate::group::assignor::{Assignment, partitions_of, to_assignment};
use crate::group::consumer::record::{
    AssignedTopic, ConsumerGroupTargetAssignmentMemberValue, read_target, write_target,
};
use crate::group::epochs::{
    CurrentAssignment, EpochRecord, Format, RecordParts, RecordType, Stored, TargetEpoch,
};

const PARTITIONS_KEY: i16 = 15;
const PARTITIONS: RecordType<StatePartitions, ShareGroupStatePartitionMetadataValue> =
    RecordType::new(PARTITIONS_KEY, read_partitions, write_partitions);

millrace_formats::message! {
    /// The group epoch, and the hash of the subscribed topics in it.
    pub struct ShareGroupMetadataValue(0..=0, flexible 0..) {
        epoch: i32,
        metadata_hash: i64,
    }

    /// What a member has said about itself.
    pub struct ShareGroupMemberMetadataValue(0..=0, flexible 0..) {
        rack_id: Option<Str> [.., null ..],
        client_id: Str,
        client_host: Str,
        subscribed_topic_names: Vec<Str>,
    }

    /// The epoch and the partitions of a member.
    pub struct ShareGroupCurrentMemberAssignmentValue(0..=0, flexible 0..) {
        member_epoch: i32,
        previous_member_epoch: i32,
        state: i8,
        assigned: Vec<AssignedTopic>,
    }

    /// The partitions that have state in share coordinators.
    pub struct ShareGroupStatePartitionMetadataValue(0..=0, flexible 0..) {
        initializing: Vec<TopicPartitionsInfo>,
        initialized: Vec<TopicPartitionsInfo>,
        deleting: Vec<DeletingTopic>,
    }

    /// Partitions of one topic.
    pub struct TopicPartitionsInfo {
        topic_id: Uuid,
        topic_name: Str,
        partitions: Vec<i32>,
        /// The start offsets of initializing partitions, if they differ from Kafka's choice. Kafka lacks this field, and skips it.
        start_offsets: Vec<i64> [.., tag 10000],
        /// The initializing partitions whose start offset is not known yet. Kafka skips this field too.
        unresolved: Vec<UnresolvedPartition> [.., tag 10001],
    }

    /// A partition and its [`JoinPoint`].
    pub struct UnresolvedPartition {
        partition: i32,
        leader_epoch: i32,
        time_ms: i64,
    }

    /// An element of [`ShareGroupStatePartitionMetadataValue::deleting`].
    pub struct DeletingTopic {
        topic_id: Uuid,
        topic_name: Str,
    }
}

/// What a member of a share group has said about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareProfile {
    pub(super) rack_id: Option<String>,
    pub(super) client_id: String,
    pub(super) client_host: String,
    /// Shared, because every heartbeat copies the profile.
    pub(super) topics: Arc<BTreeSet<String>>,
}

/// The share group protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share;

impl Stored for Share {
    type Epoch = ShareGroupMetadataValue;
    type Profile = ShareProfile;
    type Unit = TopicPartition;
    type Units = Assignment;
    type Extra = Option<StatePartitions>;
}

/// A record of a share group.
pub type ShareGroupRecord = EpochRecord<Share>;

impl Format for Share {
    type MemberValue = ShareGroupMemberMetadataValue;
    type TargetValue = ConsumerGroupTargetAssignmentMemberValue;
    type CurrentValue = ShareGroupCurrentMemberAssignmentValue;

    const EPOCH: RecordType<Self::Epoch, Self::Epoch> = RecordType::plain(11);
    const MEMBER: RecordType<ShareProfile, Self::MemberValue> =
        RecordType::new(10, read_profile, write_profile);
    const TARGET_EPOCH: RecordType<TargetEpoch, TargetEpoch> = RecordType::plain(12);
    const TARGET: RecordType<Assignment, Self::TargetValue> =
        RecordType::new(13, read_target, write_target);
    const CURRENT: RecordType<CurrentAssignment<TopicPartition>, Self::CurrentValue> =
        RecordType::new(14, read_current, write_current);
    const EXTRA_KEYS: &'static [(i16, bool)] = &[(PARTITIONS_KEY, false)];

    fn decode_extra(
        _: i16,
        _: Arc<str>,
        value: Option<&Bytes>,
    ) -> Result<Self::Extra, GroupRecordError> {
        PARTITIONS.decode(value)
    }

    fn encode_extra(extra: &Self::Extra) -> Result<RecordParts<'_>, EncodeError> {
        PARTITIONS.encode(None, extra.as_ref())
    }
}

/// The state of a member. It is always stable, and the epoch in which it received a partition is not stored.
pub(super) fn current_assignment(
    epoch: i32,
    previous_epoch: i32,
    assignment: &Assignment,
) -> CurrentAssignment<TopicPartition> {
    let assigned = partitions_of(assignment).map(|partition| (partition, 0)).collect();
    CurrentAssignment { epoch, previous_epoch, assigned, ..CurrentAssignment::default() }
}

fn read_profile(value: ShareGroupMemberMetadataValue) -> ShareProfile {
    ShareProfile {
        rack_id: value.rack_id.map(Into::into),
        client_id: value.client_id.into(),
        client_host: value.client_host.into(),
        topics: Arc::new(value.subscribed_topic_names.into_iter().map(Into::into).collect()),
    }
}

fn write_profile(profile: &ShareProfile) -> ShareGroupMemberMetadataValue {
    ShareGroupMemberMetadataValue {
        rack_id: profile.rack_id.as_ref().map(Into::into),
        client_id: (&profile.client_id).into(),
        client_host: (&profile.client_host).into(),
        subscribed_topic_names: profile.topics.iter().map(Into::into).collect(),
    }
}

fn read_current(
    value: ShareGroupCurrentMemberAssignmentValue,
) -> CurrentAssignment<TopicPartition> {
    let assignment =
        read_target(ConsumerGroupTargetAssignmentMemberValue { topics: value.assigned });
    current_assignment(value.member_epoch, value.previous_member_epoch, &assignment)
}

fn write_current(
    current: &CurrentAssignment<TopicPartition>,
) -> ShareGroupCurrentMemberAssignmentValue {
    ShareGroupCurrentMemberAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: current.state as i8,
        assigned: write_target(&to_assignment(current.owned())).topics,
    }
}

/// Kafka starts added partitions at their beginning, and leaves the start in a new topic to the leader.
fn implied_start(topic: &StateTopic) -> Offset {
    if topic.initialized.is_empty() { -1 } else { 0 }
}

/// Kafka can list an initialized partition also as initializing or deleting. Members may be consuming it, so its state must stay.
fn read_partitions(value: ShareGroupStatePartitionMetadataValue) -> StatePartitions {
    let mut all = StatePartitions::default();
    for info in value.initialized {
        all.entry(info.topic_id, &info.topic_name).initialized.extend(info.partitions);
    }
    for info in value.initializing {
        let topic = all.entry(info.topic_id, &info.topic_name);
        let starts = info.start_offsets.into_iter().chain(std::iter::repeat(implied_start(topic)));
        let starts = info.partitions.into_iter().zip(starts.map(Start::At));
        // Kafka also stores a negative index from AlterShareGroupOffsets, which no share coordinator accepts.
        let starts = starts.filter(|(index, _)| *index >= 0 && !topic.initialized.contains(index));
        topic.initializing.extend(starts);
        for UnresolvedPartition { partition, leader_epoch, time_ms } in info.unresolved {
            let point = JoinPoint { leader_epoch, time_ms };
            topic
                .initializing
                .entry(partition)
                .and_modify(|start| *start = Start::Unresolved(point));
        }
    }
    for info in value.deleting {
        let topic = all.entry(info.topic_id, &info.topic_name);
        topic.is_deleting = topic.initialized.is_empty();
    }
    all.remove_unused();
    all
}

fn write_partitions(all: &StatePartitions) -> ShareGroupStatePartitionMetadataValue {
    let mut value = ShareGroupStatePartitionMetadataValue::default();
    for (&topic_id, topic) in &all.topics {
        let name = || Str::from(&*topic.name);
        let info = |partitions: Vec<i32>, start_offsets, unresolved| {
            let info = TopicPartitionsInfo {
                topic_id,
                topic_name: name(),
                partitions,
                start_offsets,
                unresolved,
            };
            Some(info).filter(|info| !info.partitions.is_empty())
        };
        let unresolved = topic.initializing.iter().filter_map(|(&partition, start)| {
            let JoinPoint { leader_epoch, time_ms } = start.join_point()?;
            Some(UnresolvedPartition { partition, leader_epoch, time_ms })
        });
        let (indexes, implied) = (topic.initializing.keys().copied(), implied_start(topic));
        let mut starts: Vec<_> =
            topic.initializing.values().map(|start| start.offset().unwrap_or(implied)).collect();
        if starts.iter().all(|start| *start == implied) {
            starts.clear();
        }
        value.initializing.extend(info(indexes.collect(), starts, unresolved.collect()));
        value.initialized.extend(info(
            topic.initialized.iter().copied().collect(),
            Vec::new(),
            Vec::new(),
        ));
        if topic.is_deleting {
            value.deleting.push(DeletingTopic { topic_id, topic_name: name() });
        }
    }
    value
}
