//! The records of `__consumer_offsets` that store share groups.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

pub use super::partitions::StatePartitions;
use super::partitions::StateTopic;
use crate::codec::{EncodeError, Reader, Str};
use crate::coordinator::CoordinatorRecord;
use crate::group::GroupRecordError;
use crate::group::assignor::{Assignment, partitions_of, to_assignment};
use crate::group::consumer::record::{
    AssignedTopic, ConsumerGroupTargetAssignmentMemberValue, read_target, write_target,
};
use crate::group::epochs::{
    CurrentAssignment, EpochRecord, Stored, decode_key, decode_value, encode_record, encode_value,
};
use crate::types::{Offset, TimestampMs, TopicPartition, Uuid};

const MEMBER_KEY: i16 = 10;
const EPOCH_KEY: i16 = 11;
const TARGET_EPOCH_KEY: i16 = 12;
const TARGET_KEY: i16 = 13;
const CURRENT_KEY: i16 = 14;
const PARTITIONS_KEY: i16 = 15;

crate::message! {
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

/// Decodes a record and its group id, if `key_type` is one of share groups. `key` is positioned behind the type.
pub(in crate::group) fn decode(
    key_type: i16,
    key: Reader,
    value: Option<&Bytes>,
) -> Result<Option<(String, ShareGroupRecord)>, GroupRecordError> {
    let (group, name) = match key_type {
        EPOCH_KEY | TARGET_EPOCH_KEY | PARTITIONS_KEY => decode_key(key, false)?,
        MEMBER_KEY | TARGET_KEY | CURRENT_KEY => decode_key(key, true)?,
        _ => return Ok(None),
    };
    let record = match key_type {
        EPOCH_KEY => ShareGroupRecord::Epoch(decode_value(value)?),
        TARGET_EPOCH_KEY => ShareGroupRecord::TargetEpoch(decode_value(value)?),
        MEMBER_KEY => ShareGroupRecord::Member(name, decode_value(value)?.map(read_profile)),
        TARGET_KEY => ShareGroupRecord::Target(name, decode_value(value)?.map(read_target)),
        CURRENT_KEY => ShareGroupRecord::Current(name, decode_value(value)?.map(read_current)),
        _ => ShareGroupRecord::Extra(decode_value(value)?.map(read_partitions)),
    };
    Ok(Some((group, record)))
}

/// Fails if a string is too long for the format.
pub(super) fn encode(
    record: &ShareGroupRecord,
    group_id: &str,
    timestamp_ms: TimestampMs,
) -> Result<CoordinatorRecord, EncodeError> {
    let (key_type, name, value) = match record {
        EpochRecord::Epoch(it) => (EPOCH_KEY, None, encode_value(it, Clone::clone)),
        EpochRecord::TargetEpoch(it) => (TARGET_EPOCH_KEY, None, encode_value(it, Clone::clone)),
        EpochRecord::Member(id, it) => (MEMBER_KEY, Some(id), encode_value(it, write_profile)),
        EpochRecord::Target(id, it) => (TARGET_KEY, Some(id), encode_value(it, write_target)),
        EpochRecord::Current(id, it) => (CURRENT_KEY, Some(id), encode_value(it, write_current)),
        EpochRecord::Extra(it) => (PARTITIONS_KEY, None, encode_value(it, write_partitions)),
    };
    encode_record((key_type, group_id, name), value?, timestamp_ms)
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
        let starts = info.partitions.into_iter().zip(starts);
        // Kafka also stores a negative index from AlterShareGroupOffsets, which no share coordinator accepts.
        let starts = starts.filter(|(index, _)| *index >= 0 && !topic.initialized.contains(index));
        topic.initializing.extend(starts);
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
        let info = |partitions: Vec<i32>, start_offsets| {
            let info =
                TopicPartitionsInfo { topic_id, topic_name: name(), partitions, start_offsets };
            Some(info).filter(|info| !info.partitions.is_empty())
        };
        let mut starts: Vec<_> = topic.initializing.values().copied().collect();
        if starts.iter().all(|start| *start == implied_start(topic)) {
            starts.clear();
        }
        value.initializing.extend(info(topic.initializing.keys().copied().collect(), starts));
        value.initialized.extend(info(topic.initialized.iter().copied().collect(), Vec::new()));
        if topic.is_deleting {
            value.deleting.push(DeletingTopic { topic_id, topic_name: name() });
        }
    }
    value
}
