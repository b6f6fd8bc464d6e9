//! The records of `__consumer_offsets` that every group with epochs has. Kafka knows only version 0 of each value.

use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::codec::{EncodeError, Message, Reader, Str};
use millrace_formats::types::TimestampMs;

use super::member::CurrentAssignment;
use super::protocol::Stored;
use crate::coordinator::CoordinatorRecord;
use crate::group::GroupRecordError;
use crate::group::record::{decode_remaining, decode_versioned, encode_prefixed};

millrace_formats::message! {
    /// The key of a record about a whole group.
    pub struct WholeGroupKey(0..=0) {
        group: Str,
    }

    /// The key of a record about a member or a regular expression.
    pub struct GroupPartKey(0..=0) {
        group: Str,
        name: Str,
    }

    /// The group epoch of the target assignment, and when that was computed; 0 allows the next computation at once.
    pub struct TargetEpoch(0..=0, flexible 0..) {
        epoch: i32,
        timestamp_ms: i64 [.., tag 0],
    }
}

/// A record of a group. A value of none is a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub enum EpochRecord<P: Stored> {
    /// The group epoch. The tombstone deletes the group.
    Epoch(Option<P::Epoch>),
    /// A member, by its id. The tombstone removes it.
    Member(Arc<str>, Option<P::Profile>),
    /// The epoch of the target assignment.
    TargetEpoch(Option<TargetEpoch>),
    /// A member's share of the target assignment.
    Target(Arc<str>, Option<P::Units>),
    /// The epoch and the units of a member.
    Current(Arc<str>, Option<CurrentAssignment<P::Unit>>),
    /// A record that only this kind of group has.
    Extra(P::Extra),
}

/// A type of record whose values `T` are stored as messages `M`.
#[derive(Debug)]
pub(in crate::group) struct RecordType<T, M> {
    key_type: i16,
    read: fn(M) -> T,
    write: fn(&T) -> M,
}

/// The type of a key, the name that follows the group id in it, and the value.
pub(in crate::group) type RecordParts<'a> = (i16, Option<&'a str>, Option<Bytes>);

impl<M: Message> RecordType<M, M> {
    /// For values that are stored as they are.
    pub(in crate::group) const fn plain(key_type: i16) -> Self {
        Self::new(key_type, std::convert::identity, M::clone)
    }
}

impl<T, M: Message> RecordType<T, M> {
    pub(in crate::group) const fn new(key_type: i16, read: fn(M) -> T, write: fn(&T) -> M) -> Self {
        Self { key_type, read, write }
    }

    pub(in crate::group) fn decode(
        &self,
        value: Option<&Bytes>,
    ) -> Result<Option<T>, GroupRecordError> {
        Ok(value.map(decode_versioned::<M>).transpose()?.map(self.read))
    }

    pub(in crate::group) fn encode<'a>(
        &self,
        name: Option<&'a str>,
        value: Option<&T>,
    ) -> Result<RecordParts<'a>, EncodeError> {
        let value = value.map(|value| encode_prefixed(0, &(self.write)(value), 0));
        Ok((self.key_type, name, value.transpose()?))
    }
}

/// How a kind of group stores its records.
pub(in crate::group) trait Format: Stored<Epoch: Message> {
    type MemberValue: Message;
    type TargetValue: Message;
    type CurrentValue: Message;

    const EPOCH: RecordType<Self::Epoch, Self::Epoch>;
    const MEMBER: RecordType<Self::Profile, Self::MemberValue>;
    const TARGET_EPOCH: RecordType<TargetEpoch, TargetEpoch>;
    const TARGET: RecordType<Self::Units, Self::TargetValue>;
    const CURRENT: RecordType<CurrentAssignment<Self::Unit>, Self::CurrentValue>;
    /// The key types of the other records, each with whether a name follows the group id.
    const EXTRA_KEYS: &'static [(i16, bool)];

    fn decode_extra(
        key_type: i16,
        name: Arc<str>,
        value: Option<&Bytes>,
    ) -> Result<Self::Extra, GroupRecordError>;

    fn encode_extra(extra: &Self::Extra) -> Result<RecordParts<'_>, EncodeError>;

    /// Decodes a record and its group id, if `key_type` is one of this kind. `key` is positioned behind the type.
    fn decode(
        key_type: i16,
        key: Reader,
        value: Option<&Bytes>,
    ) -> Result<Option<(String, EpochRecord<Self>)>, GroupRecordError> {
        let common = [
            (Self::EPOCH.key_type, false),
            (Self::TARGET_EPOCH.key_type, false),
            (Self::MEMBER.key_type, true),
            (Self::TARGET.key_type, true),
            (Self::CURRENT.key_type, true),
        ];
        let known = common.iter().chain(Self::EXTRA_KEYS).find(|(known, _)| *known == key_type);
        let Some(&(_, has_name)) = known else { return Ok(None) };
        let (group, name) = decode_key(key, has_name)?;
        let record = if key_type == Self::EPOCH.key_type {
            EpochRecord::Epoch(Self::EPOCH.decode(value)?)
        } else if key_type == Self::TARGET_EPOCH.key_type {
            EpochRecord::TargetEpoch(Self::TARGET_EPOCH.decode(value)?)
        } else if key_type == Self::MEMBER.key_type {
            EpochRecord::Member(name, Self::MEMBER.decode(value)?)
        } else if key_type == Self::TARGET.key_type {
            EpochRecord::Target(name, Self::TARGET.decode(value)?)
        } else if key_type == Self::CURRENT.key_type {
            EpochRecord::Current(name, Self::CURRENT.decode(value)?)
        } else {
            EpochRecord::Extra(Self::decode_extra(key_type, name, value)?)
        };
        Ok(Some((group, record)))
    }

    /// Fails if a string is too long for the format.
    fn encode(
        record: &EpochRecord<Self>,
        group_id: &str,
        timestamp_ms: TimestampMs,
    ) -> Result<CoordinatorRecord, EncodeError> {
        let (key_type, name, value) = match record {
            EpochRecord::Epoch(it) => Self::EPOCH.encode(None, it.as_ref()),
            EpochRecord::TargetEpoch(it) => Self::TARGET_EPOCH.encode(None, it.as_ref()),
            EpochRecord::Member(id, it) => Self::MEMBER.encode(Some(id), it.as_ref()),
            EpochRecord::Target(id, it) => Self::TARGET.encode(Some(id), it.as_ref()),
            EpochRecord::Current(id, it) => Self::CURRENT.encode(Some(id), it.as_ref()),
            EpochRecord::Extra(it) => Self::encode_extra(it),
        }?;
        let group = group_id.into();
        let key = match name {
            Some(name) => encode_prefixed(key_type, &GroupPartKey { group, name: name.into() }, 0),
            None => encode_prefixed(key_type, &WholeGroupKey { group }, 0),
        };
        Ok(CoordinatorRecord { timestamp_ms, key: Some(key?), value })
    }
}

/// Decodes the group id, and the name that follows it if the key `has_name`.
fn decode_key(key: Reader, has_name: bool) -> Result<(String, Arc<str>), GroupRecordError> {
    let (group, name) = match has_name {
        true => decode_remaining(0, key).map(|key: GroupPartKey| (key.group, key.name)),
        false => decode_remaining(0, key).map(|key: WholeGroupKey| (key.group, Str::default())),
    }
    .map_err(GroupRecordError::Key)?;
    Ok((group.into(), name.as_str().into()))
}
