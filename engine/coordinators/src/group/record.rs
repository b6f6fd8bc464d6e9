//! The records of `__consumer_offsets` that store committed offsets and classic groups. Those of other groups are in
//! [`super::consumer::record`], [`super::share::record`] and [`super::streams::record`].
//!
//! A key starts with its type, a value with its version, both as i16. Keys never use the flexible encoding.
//!
//! We read key types 0 to 2 and value versions 0 to 4, and write what Kafka 4.3 writes: key types 1 and 2, and these
//! value versions:
//! - 4 for an offset. It contains the topic id, so that a new topic never inherits the offsets of a deleted one.
//! - 1 for an offset with an expiration time of its own.
//! - 3 for a group.

use bytes::Bytes;
use millrace_formats::codec::{DecodeError, EncodeError, Message, Reader, Str, Writer};
use millrace_formats::types::{LeaderEpoch, Offset, TimestampMs, TopicId, Uuid};

use super::consumer::record::{Consumer, ConsumerRecord};
use super::epochs::Format;
use super::share::record::{Share, ShareGroupRecord};
use super::streams::record::{Streams, StreamsRecord};
use crate::coordinator::CoordinatorRecord;

const OFFSET_KEYS: [i16; 2] = [0, 1];
const OFFSET_KEY: i16 = 1;
const GROUP_KEY: i16 = 2;
const OFFSET_VERSION: i16 = 4;
/// The only version with an expiration time.
const EXPIRING_OFFSET_VERSION: i16 = 1;
const GROUP_VERSION: i16 = 3;

millrace_formats::message! {
    /// The key of a committed offset.
    pub struct OffsetCommitKey(0..=1) {
        group: Str,
        topic: Str,
        partition: i32,
    }

    /// The value of a committed offset.
    pub struct OffsetCommitValue(0..=4, flexible 4..) {
        offset: i64,
        leader_epoch: i32 [3..] = -1,
        metadata: Str,
        commit_timestamp: i64,
        expire_timestamp: i64 [1..=1] = -1,
        topic_id: Uuid [4.., tag 0],
        is_mirrored: bool [4.., tag 10000],
    }

    /// The key of a classic group.
    pub struct GroupMetadataKey(2..=2) {
        group: Str,
    }

    /// The value of a classic group.
    pub struct GroupMetadataValue(0..=4, flexible 4..) {
        protocol_type: Str,
        generation: i32,
        protocol: Option<Str> [.., null ..],
        leader: Option<Str> [.., null ..],
        current_state_timestamp: i64 [2..] = -1,
        members: Vec<GroupMetadataMember>,
    }

    /// A member of a classic group.
    pub struct GroupMetadataMember {
        member_id: Str,
        group_instance_id: Option<Str> [3.., null 3..],
        client_id: Str,
        client_host: Str,
        rebalance_timeout: i32 [1..] = -1,
        session_timeout: i32,
        subscription: Bytes,
        assignment: Bytes,
    }
}

/// A committed offset as it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredOffset {
    /// The offset of the next record to consume.
    pub offset: Offset,
    /// The leader epoch of the last consumed record, or -1.
    pub leader_epoch: LeaderEpoch,
    /// Arbitrary text from the client.
    pub metadata: String,
    /// The time of the commit.
    pub committed_ms: TimestampMs,
    /// The expiration time, if the commit has set one.
    pub expires_ms: Option<TimestampMs>,
    /// The topic id, or zero if it is unknown.
    pub topic_id: TopicId,
    /// Whether a mirror has copied it from another cluster.
    pub is_mirrored: bool,
}

/// A decoded record of `__consumer_offsets`.
#[derive(Debug, Clone, PartialEq)]
pub enum GroupRecord {
    /// A committed offset.
    Offset {
        /// The group that committed it.
        group_id: String,
        /// The topic name.
        topic: String,
        /// The partition index.
        partition: i32,
        /// The offset, or none for a tombstone.
        value: Option<StoredOffset>,
    },
    /// A classic group.
    Group {
        /// The group id.
        group_id: String,
        /// The state of the group, or none for a tombstone.
        value: Option<GroupMetadataValue>,
    },
    /// A part of a consumer group.
    Consumer {
        /// The group id.
        group_id: String,
        /// The part.
        record: ConsumerRecord,
    },
    /// A part of a streams group.
    Streams {
        /// The group id.
        group_id: String,
        /// The part.
        record: StreamsRecord,
    },
    /// A part of a share group.
    Share {
        /// The group id.
        group_id: String,
        /// The part.
        record: ShareGroupRecord,
    },
    /// A record with an unknown key type.
    Unknown(i16),
}

/// A record of a known type is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum GroupRecordError {
    /// The key is null.
    #[error("the record has no key")]
    NoKey,
    /// The key does not match its type.
    #[error("malformed key: {0}")]
    Key(DecodeError),
    /// The value does not match its version.
    #[error("malformed value: {0}")]
    Value(DecodeError),
}

/// Decodes a record.
///
/// # Errors
/// If the record is malformed. An unknown key type is no error, because newer brokers write them.
pub fn decode(key: Option<&Bytes>, value: Option<&Bytes>) -> Result<GroupRecord, GroupRecordError> {
    let mut reader = Reader::trusted(key.ok_or(GroupRecordError::NoKey)?.clone());
    let key_type = reader.i16().map_err(GroupRecordError::Key)?;
    if OFFSET_KEYS.contains(&key_type) {
        let key: OffsetCommitKey =
            decode_remaining(key_type, reader).map_err(GroupRecordError::Key)?;
        let value = value.map(decode_versioned::<OffsetCommitValue>).transpose()?;
        Ok(GroupRecord::Offset {
            group_id: key.group.into(),
            topic: key.topic.into(),
            partition: key.partition,
            value: value.map(StoredOffset::from),
        })
    } else if key_type == GROUP_KEY {
        let key: GroupMetadataKey =
            decode_remaining(key_type, reader).map_err(GroupRecordError::Key)?;
        let value = value.map(decode_versioned::<GroupMetadataValue>).transpose()?;
        Ok(GroupRecord::Group { group_id: key.group.into(), value })
    } else if let Some((group_id, record)) = Consumer::decode(key_type, reader.clone(), value)? {
        Ok(GroupRecord::Consumer { group_id, record })
    } else if let Some((group_id, record)) = Share::decode(key_type, reader.clone(), value)? {
        Ok(GroupRecord::Share { group_id, record })
    } else if let Some((group_id, record)) = Streams::decode(key_type, reader, value)? {
        Ok(GroupRecord::Streams { group_id, record })
    } else {
        Ok(GroupRecord::Unknown(key_type))
    }
}

/// Decodes a message that takes up the rest of `reader`.
pub(super) fn decode_remaining<M: Message>(
    version: i16,
    mut reader: Reader,
) -> Result<M, DecodeError> {
    let message = M::decode(version, &mut reader)?;
    reader.finish()?;
    Ok(message)
}

/// Decodes a value that starts with its version.
pub(super) fn decode_versioned<M: Message>(value: &Bytes) -> Result<M, GroupRecordError> {
    let mut reader = Reader::trusted(value.clone());
    let version = reader.i16().map_err(GroupRecordError::Value)?;
    decode_remaining(version, reader).map_err(GroupRecordError::Value)
}

/// Builds the record that stores an offset, or a tombstone if `value` is none.
///
/// # Errors
/// If a string is too long for the format.
pub fn offset_record(
    timestamp_ms: TimestampMs,
    (group_id, topic, partition): (&str, &str, i32),
    value: Option<&StoredOffset>,
) -> Result<CoordinatorRecord, EncodeError> {
    let key = OffsetCommitKey { group: group_id.into(), topic: topic.into(), partition };
    let value = value.map(|value| {
        let expiring = value.expires_ms.is_some();
        let version = if expiring { EXPIRING_OFFSET_VERSION } else { OFFSET_VERSION };
        let fields = OffsetCommitValue {
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: value.metadata.as_str().into(),
            commit_timestamp: value.committed_ms,
            expire_timestamp: value.expires_ms.unwrap_or(-1),
            topic_id: value.topic_id,
            is_mirrored: value.is_mirrored,
        };
        encode_prefixed(version, &fields, version)
    });
    let key = Some(encode_prefixed(OFFSET_KEY, &key, OFFSET_KEY)?);
    Ok(CoordinatorRecord { timestamp_ms, key, value: value.transpose()? })
}

/// Builds the record that stores a group, or a tombstone if `value` is none.
///
/// # Errors
/// If a string is too long for the format.
pub fn group_record(
    timestamp_ms: TimestampMs,
    group_id: &str,
    value: Option<&GroupMetadataValue>,
) -> Result<CoordinatorRecord, EncodeError> {
    let key = GroupMetadataKey { group: group_id.into() };
    let key = Some(encode_prefixed(GROUP_KEY, &key, GROUP_KEY)?);
    let value = value.map(|fields| encode_prefixed(GROUP_VERSION, fields, GROUP_VERSION));
    Ok(CoordinatorRecord { timestamp_ms, key, value: value.transpose()? })
}

/// Encodes a message after its key type or version.
pub(super) fn encode_prefixed<M: Message>(
    prefix: i16,
    message: &M,
    version: i16,
) -> Result<Bytes, EncodeError> {
    let mut writer = Writer::contiguous();
    writer.put_i16(prefix);
    message.encode(version, &mut writer);
    Ok(writer.finish()?.into_bytes())
}

impl From<OffsetCommitValue> for StoredOffset {
    fn from(fields: OffsetCommitValue) -> Self {
        Self {
            offset: fields.offset,
            leader_epoch: fields.leader_epoch,
            metadata: fields.metadata.into(),
            committed_ms: fields.commit_timestamp,
            expires_ms: (fields.expire_timestamp >= 0).then_some(fields.expire_timestamp),
            topic_id: fields.topic_id,
            is_mirrored: fields.is_mirrored,
        }
    }
}
