//! The records of `__share_group_state`. A key starts with its type, a value with its version, both as i16.

use bytes::Bytes;
use millrace_formats::codec::{Message, Reader, Str};
use millrace_formats::types::{LeaderEpoch, TimestampMs, TopicPartition, Uuid};

use crate::coordinator::{CoordinatorRecord, prefixed};
use crate::share::state::{DeliveryState, ShareKey, StateBatch, StateSummary};

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;
const VALUE_VERSION: i16 = 0;

/// The longest group id that a key can hold. Bytes.
pub const GROUP_ID_BYTES_MAX: usize = 32_767;

millrace_formats::message! {
    /// The key of both types of record.
    pub struct ShareStateKey(0..=1) {
        group_id: Str,
        topic_id: Uuid,
        partition: i32,
    }

    /// The whole state of a share partition.
    pub struct ShareSnapshotValue(0..=0, flexible 0..) {
        snapshot_epoch: i32,
        state_epoch: i32,
        leader_epoch: i32,
        start_offset: i64,
        create_timestamp: i64,
        write_timestamp: i64,
        state_batches: Vec<ShareStateBatch>,
        delivery_complete_count: i32 [0.., tag 0] = -1,
        /// An addition to Kafka's format.
        log_epoch: i32 [0.., tag 10000] = -1,
    }

    /// An addition to the state. A leader epoch or start offset of -1 keeps the stored one.
    pub struct ShareUpdateValue(0..=0, flexible 0..) {
        snapshot_epoch: i32,
        leader_epoch: i32,
        start_offset: i64,
        state_batches: Vec<ShareStateBatch>,
        delivery_complete_count: i32 [0.., tag 0] = -1,
        /// An addition to Kafka's format.
        log_epoch: i32 [0.., tag 10000] = -1,
    }

    /// Consecutive offsets in the same state.
    pub struct ShareStateBatch {
        first_offset: i64,
        last_offset: i64,
        delivery_state: i8,
        delivery_count: i16,
    }
}

/// The content of a snapshot or an update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateValue {
    /// Counts the snapshots of the share partition.
    pub snapshot_epoch: i32,
    /// An update does not store the state epoch.
    pub summary: StateSummary,
    /// All batches, or those that an update adds.
    pub batches: Box<[StateBatch]>,
    /// As in [`StoredState`](crate::share::state::StoredState).
    pub log_epoch: LeaderEpoch,
}

/// A decoded record of `__share_group_state`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateRecord {
    /// Replaces the state.
    Snapshot(ShareKey, StateValue),
    /// Adds to the state.
    Update(ShareKey, StateValue),
    /// A tombstone.
    Removed(ShareKey),
    /// A record of an unknown type, which Kafka skips too.
    Unknown,
}

/// Decodes a record. None if it is malformed, or its value has an unknown version or state.
#[must_use]
pub fn decode(key: Option<&[u8]>, value: Option<&[u8]>) -> Option<StateRecord> {
    let mut reader = Reader::trusted(Bytes::copy_from_slice(key?));
    let kind @ (SNAPSHOT | UPDATE) = reader.i16().ok()? else { return Some(StateRecord::Unknown) };
    let ShareStateKey { group_id, topic_id, partition } =
        ShareStateKey::decode(kind, &mut reader).ok()?;
    let key = ShareKey {
        group: group_id.as_str().into(),
        partition: TopicPartition { topic_id, partition },
    };
    let Some(value) = value else { return (kind == SNAPSHOT).then_some(StateRecord::Removed(key)) };
    let mut reader = Reader::trusted(Bytes::copy_from_slice(value));
    let version = reader.i16().ok().filter(|version| *version == VALUE_VERSION)?;
    if kind == SNAPSHOT {
        let value = ShareSnapshotValue::decode(version, &mut reader).ok()?;
        return Some(StateRecord::Snapshot(key, from_value(&value)?));
    }
    let update = ShareUpdateValue::decode(version, &mut reader).ok()?;
    let value = ShareSnapshotValue {
        snapshot_epoch: update.snapshot_epoch,
        leader_epoch: update.leader_epoch,
        start_offset: update.start_offset,
        state_batches: update.state_batches,
        delivery_complete_count: update.delivery_complete_count,
        log_epoch: update.log_epoch,
        ..ShareSnapshotValue::default()
    };
    Some(StateRecord::Update(key, from_value(&value)?))
}

fn from_value(value: &ShareSnapshotValue) -> Option<StateValue> {
    let ShareSnapshotValue {
        state_epoch, leader_epoch, start_offset, delivery_complete_count, ..
    } = *value;
    let batch = |it: &ShareStateBatch| {
        let (state, delivery_count) =
            (DeliveryState::from_code(it.delivery_state)?, it.delivery_count);
        Some(StateBatch { first: it.first_offset, last: it.last_offset, state, delivery_count })
    };
    Some(StateValue {
        snapshot_epoch: value.snapshot_epoch,
        summary: StateSummary { state_epoch, leader_epoch, start_offset, delivery_complete_count },
        batches: value.state_batches.iter().map(batch).collect::<Option<_>>()?,
        log_epoch: value.log_epoch,
    })
}

/// The record with the whole state of a share partition.
#[must_use]
pub fn snapshot(key: &ShareKey, state: &StateValue, now_ms: TimestampMs) -> CoordinatorRecord {
    let value = ShareSnapshotValue {
        snapshot_epoch: state.snapshot_epoch,
        state_epoch: state.summary.state_epoch,
        leader_epoch: state.summary.leader_epoch,
        start_offset: state.summary.start_offset,
        create_timestamp: now_ms,
        write_timestamp: now_ms,
        state_batches: stored_batches(&state.batches),
        delivery_complete_count: state.summary.delivery_complete_count,
        log_epoch: state.log_epoch,
    };
    with_key(SNAPSHOT, key, Some(prefixed(VALUE_VERSION, &value)), now_ms)
}

/// The record of the `changes` that have led to `state`.
pub(super) fn update(
    key: &ShareKey,
    state: &StateValue,
    changes: &[StateBatch],
    now_ms: TimestampMs,
) -> CoordinatorRecord {
    let value = ShareUpdateValue {
        snapshot_epoch: state.snapshot_epoch,
        leader_epoch: state.summary.leader_epoch,
        start_offset: state.summary.start_offset,
        state_batches: stored_batches(changes),
        delivery_complete_count: state.summary.delivery_complete_count,
        log_epoch: state.log_epoch,
    };
    with_key(UPDATE, key, Some(prefixed(VALUE_VERSION, &value)), now_ms)
}

/// The record that removes the state of a share partition.
#[must_use]
pub fn tombstone(key: &ShareKey, now_ms: TimestampMs) -> CoordinatorRecord {
    with_key(SNAPSHOT, key, None, now_ms)
}

fn stored_batches(batches: &[StateBatch]) -> Vec<ShareStateBatch> {
    let stored = |batch: &StateBatch| ShareStateBatch {
        first_offset: batch.first,
        last_offset: batch.last,
        delivery_state: batch.state as i8,
        delivery_count: batch.delivery_count,
    };
    batches.iter().map(stored).collect()
}

fn with_key(
    kind: i16,
    key: &ShareKey,
    value: Option<Bytes>,
    timestamp_ms: TimestampMs,
) -> CoordinatorRecord {
    let TopicPartition { topic_id, partition } = key.partition;
    let key = ShareStateKey { group_id: (*key.group).into(), topic_id, partition };
    CoordinatorRecord { timestamp_ms, key: Some(prefixed(kind, &key)), value }
}
