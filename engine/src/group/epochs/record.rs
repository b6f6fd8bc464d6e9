//! The records of `__consumer_offsets` that every group with epochs has. Kafka knows only version 0 of each value.

use std::sync::Arc;

use bytes::Bytes;

use super::member::CurrentAssignment;
use super::protocol::Stored;
use crate::codec::{EncodeError, Message, Reader, Str};
use crate::coordinator::CoordinatorRecord;
use crate::group::GroupRecordError;
use crate::group::record::{decode_remaining, decode_versioned, encode_prefixed};
use crate::types::TimestampMs;

crate::message! {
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

/// Decodes the group id, and the name that follows it if the key `has_name`.
pub(in crate::group) fn decode_key(
    key: Reader,
    has_name: bool,
) -> Result<(String, Arc<str>), GroupRecordError> {
    let (group, name) = match has_name {
        true => decode_remaining(0, key).map(|key: GroupPartKey| (key.group, key.name)),
        false => decode_remaining(0, key).map(|key: WholeGroupKey| (key.group, Str::default())),
    }
    .map_err(GroupRecordError::Key)?;
    Ok((group.into(), name.as_str().into()))
}

pub(in crate::group) fn decode_value<M: Message>(
    value: Option<&Bytes>,
) -> Result<Option<M>, GroupRecordError> {
    value.map(decode_versioned).transpose()
}

pub(in crate::group) fn encode_value<T, M: Message>(
    value: &Option<T>,
    to_message: fn(&T) -> M,
) -> Result<Option<Bytes>, EncodeError> {
    value.as_ref().map(|value| encode_prefixed(0, &to_message(value), 0)).transpose()
}

pub(in crate::group) fn encode_record(
    (key_type, group_id, name): (i16, &str, Option<&Arc<str>>),
    value: Option<Bytes>,
    timestamp_ms: TimestampMs,
) -> Result<CoordinatorRecord, EncodeError> {
    let group = group_id.into();
    let key = match name {
        Some(name) => encode_prefixed(key_type, &GroupPartKey { group, name: (**name).into() }, 0),
        None => encode_prefixed(key_type, &WholeGroupKey { group }, 0),
    };
    Ok(CoordinatorRecord { timestamp_ms, key: Some(key?), value })
}
