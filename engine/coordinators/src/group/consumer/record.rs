//! The records of `__consumer_offsets` that store consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::codec::{EncodeError, Str};
use millrace_formats::types::{Offset, TimestampMs, TopicPartition, Uuid};

pub use super::member::Profile;
use super::member::{ClassicProfile, CurrentAssignment, PartitionEpochs};
use crate::group::GroupRecordError;
use crate::group::assignor::Assignment;
use crate::group::epochs::{
    EpochRecord, Format, MemberState, RecordParts, RecordType, Stored, TargetEpoch,
};

const TOPICS_KEY: i16 = 4;
const PATTERN_KEY: i16 = 16;
const PATTERN: RecordType<ResolvedPattern, ConsumerGroupRegularExpressionValue> =
    RecordType::new(PATTERN_KEY, read_pattern, write_pattern);

millrace_formats::message! {
    /// The group epoch, and the hash of the subscribed topics in it.
    pub struct ConsumerGroupMetadataValue(0..=0, flexible 0..) {
        epoch: i32,
        metadata_hash: i64 [.., tag 0],
    }

    /// What a member has said about itself.
    pub struct ConsumerGroupMemberMetadataValue(0..=0, flexible 0..) {
        instance_id: Option<Str> [.., null ..],
        rack_id: Option<Str> [.., null ..],
        client_id: Str,
        client_host: Str,
        subscribed_topic_names: Vec<Str>,
        subscribed_topic_regex: Option<Str> [.., null ..],
        rebalance_timeout_ms: i32 = -1,
        server_assignor: Option<Str> [.., null ..],
        /// Kafka writes the tag also for null, and omits it only for an empty struct.
        classic: Option<ClassicMemberMetadata> [.., null .., tag 0] = Some(ClassicMemberMetadata::default()),
    }

    /// The value of [`ConsumerGroupMemberMetadataValue::classic`].
    pub struct ClassicMemberMetadata {
        session_timeout_ms: i32,
        supported_protocols: Vec<ClassicProtocol>,
    }

    /// An element of [`ClassicMemberMetadata::supported_protocols`].
    pub struct ClassicProtocol {
        name: Str,
        metadata: Bytes,
    }

    /// A member's share of the target assignment.
    pub struct ConsumerGroupTargetAssignmentMemberValue(0..=0, flexible 0..) {
        topics: Vec<AssignedTopic>,
    }

    /// The epoch and the partitions of a member.
    pub struct ConsumerGroupCurrentMemberAssignmentValue(0..=0, flexible 0..) {
        member_epoch: i32,
        previous_member_epoch: i32,
        state: i8,
        assigned: Vec<AssignedTopic>,
        pending_revocation: Vec<AssignedTopic>,
    }

    /// Partitions of one topic.
    pub struct AssignedTopic {
        topic_id: Uuid,
        partitions: Vec<i32>,
        /// The epoch in which the member received each partition. A target has none.
        epochs: Option<Vec<i32>> [.., null .., tag 0],
    }

    /// The topics that a regular expression matches.
    pub struct ConsumerGroupRegularExpressionValue(0..=0, flexible 0..) {
        topics: Vec<Str>,
        version: i64,
        timestamp: i64,
    }
}

pub(in crate::group) type GroupEpoch = ConsumerGroupMetadataValue;

/// The topics that a regular expression matched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedPattern {
    pub(super) topics: BTreeSet<String>,
    pub(super) metadata_offset: Offset,
    pub(super) resolved_ms: TimestampMs,
}

/// The consumer group protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Consumer;

impl Stored for Consumer {
    type Epoch = ConsumerGroupMetadataValue;
    type Profile = Profile;
    type Unit = TopicPartition;
    type Units = Assignment;
    type Extra = ConsumerExtra;
}

/// A record of a consumer group.
pub type ConsumerRecord = EpochRecord<Consumer>;

/// A record that only consumer groups have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConsumerExtra {
    /// The subscribed topics, which Kafka 4.0 stores instead of their hash. Only the tombstone is written.
    Topics {
        /// Whether the record has a value.
        exists: bool,
    },
    /// The topics of a regular expression, or none for a tombstone.
    Pattern(Arc<str>, Option<ResolvedPattern>),
}

impl Format for Consumer {
    type MemberValue = ConsumerGroupMemberMetadataValue;
    type TargetValue = ConsumerGroupTargetAssignmentMemberValue;
    type CurrentValue = ConsumerGroupCurrentMemberAssignmentValue;

    const EPOCH: RecordType<Self::Epoch, Self::Epoch> = RecordType::plain(3);
    const MEMBER: RecordType<Profile, Self::MemberValue> =
        RecordType::new(5, read_profile, write_profile);
    const TARGET_EPOCH: RecordType<TargetEpoch, TargetEpoch> = RecordType::plain(6);
    const TARGET: RecordType<Assignment, Self::TargetValue> =
        RecordType::new(7, read_target, write_target);
    const CURRENT: RecordType<CurrentAssignment, Self::CurrentValue> =
        RecordType::new(8, read_current, write_current);
    const EXTRA_KEYS: &'static [(i16, bool)] = &[(TOPICS_KEY, false), (PATTERN_KEY, true)];

    fn decode_extra(
        key_type: i16,
        name: Arc<str>,
        value: Option<&Bytes>,
    ) -> Result<Self::Extra, GroupRecordError> {
        Ok(match key_type {
            TOPICS_KEY => ConsumerExtra::Topics { exists: value.is_some() },
            _ => ConsumerExtra::Pattern(name, PATTERN.decode(value)?),
        })
    }

    fn encode_extra(extra: &Self::Extra) -> Result<RecordParts<'_>, EncodeError> {
        match extra {
            ConsumerExtra::Topics { .. } => Ok((TOPICS_KEY, None, None)),
            ConsumerExtra::Pattern(pattern, it) => PATTERN.encode(Some(pattern), it.as_ref()),
        }
    }
}

fn read_profile(value: ConsumerGroupMemberMetadataValue) -> Profile {
    let classic = value.classic.filter(|classic| !classic.supported_protocols.is_empty());
    let classic = classic.map(|classic| {
        let protocols = classic.supported_protocols.into_iter();
        ClassicProfile {
            session_timeout_ms: classic.session_timeout_ms,
            protocols: protocols.map(|one| (one.name.into(), one.metadata)).collect(),
        }
    });
    Profile {
        instance_id: value.instance_id.map(Into::into),
        rack_id: value.rack_id.map(Into::into),
        client_id: value.client_id.into(),
        client_host: value.client_host.into(),
        topics: Arc::new(value.subscribed_topic_names.into_iter().map(Into::into).collect()),
        pattern: value.subscribed_topic_regex.filter(|text| !text.is_empty()).map(Into::into),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        assignor: value.server_assignor.map(Into::into),
        classic,
    }
}

fn write_profile(profile: &Profile) -> ConsumerGroupMemberMetadataValue {
    let protocol = |(name, metadata): &(String, Bytes)| ClassicProtocol {
        name: name.into(),
        metadata: metadata.clone(),
    };
    ConsumerGroupMemberMetadataValue {
        instance_id: profile.instance_id.as_ref().map(Into::into),
        rack_id: profile.rack_id.as_ref().map(Into::into),
        client_id: (&profile.client_id).into(),
        client_host: (&profile.client_host).into(),
        subscribed_topic_names: profile.topics.iter().map(Into::into).collect(),
        subscribed_topic_regex: Some(profile.pattern.as_deref().unwrap_or_default().into()),
        rebalance_timeout_ms: profile.rebalance_timeout_ms,
        server_assignor: profile.assignor.as_ref().map(Into::into),
        classic: profile.classic.as_ref().map(|classic| ClassicMemberMetadata {
            session_timeout_ms: classic.session_timeout_ms,
            supported_protocols: classic.protocols.iter().map(protocol).collect(),
        }),
    }
}

pub(in crate::group) fn read_target(value: ConsumerGroupTargetAssignmentMemberValue) -> Assignment {
    let topics = value.topics.into_iter().filter(|topic| !topic.partitions.is_empty());
    topics.map(|topic| (topic.topic_id, topic.partitions.into_iter().collect())).collect()
}

pub(in crate::group) fn write_target(
    target: &Assignment,
) -> ConsumerGroupTargetAssignmentMemberValue {
    let topics = target.iter().map(|(&topic_id, indexes)| AssignedTopic {
        topic_id,
        partitions: indexes.iter().copied().collect(),
        epochs: None,
    });
    ConsumerGroupTargetAssignmentMemberValue { topics: topics.collect() }
}

fn read_current(value: ConsumerGroupCurrentMemberAssignmentValue) -> CurrentAssignment {
    // Older versions of Kafka store no epochs with the partitions.
    let default_epoch = value.member_epoch.max(0);
    let read = |topics: Vec<AssignedTopic>| {
        let mut all = PartitionEpochs::new();
        for AssignedTopic { topic_id, partitions, epochs } in topics {
            let epochs = epochs.filter(|epochs| epochs.len() == partitions.len());
            let epochs = epochs.into_iter().flatten().chain(std::iter::repeat(default_epoch));
            let ids =
                partitions.into_iter().map(|partition| TopicPartition { topic_id, partition });
            all.extend(ids.zip(epochs));
        }
        all
    };
    CurrentAssignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: MemberState::from_number(value.state),
        assigned: read(value.assigned),
        revoking: read(value.pending_revocation),
    }
}

fn write_current(current: &CurrentAssignment) -> ConsumerGroupCurrentMemberAssignmentValue {
    let write = |partitions: &PartitionEpochs| {
        let mut topics = BTreeMap::<Uuid, AssignedTopic>::new();
        for (id, epoch) in partitions {
            let topic = topics.entry(id.topic_id).or_default();
            topic.topic_id = id.topic_id;
            topic.partitions.push(id.partition);
            topic.epochs.get_or_insert_default().push(*epoch);
        }
        topics.into_values().collect()
    };
    ConsumerGroupCurrentMemberAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: current.state as i8,
        assigned: write(&current.assigned),
        pending_revocation: write(&current.revoking),
    }
}

fn read_pattern(value: ConsumerGroupRegularExpressionValue) -> ResolvedPattern {
    ResolvedPattern {
        topics: value.topics.into_iter().map(Into::into).collect(),
        metadata_offset: value.version,
        resolved_ms: value.timestamp,
    }
}

fn write_pattern(resolved: &ResolvedPattern) -> ConsumerGroupRegularExpressionValue {
    ConsumerGroupRegularExpressionValue {
        topics: resolved.topics.iter().map(Into::into).collect(),
        version: resolved.metadata_offset,
        timestamp: resolved.resolved_ms,
    }
}
