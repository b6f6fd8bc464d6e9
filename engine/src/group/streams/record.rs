//! The records of `__consumer_offsets` that store streams groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::task::{Role, Task, Tasks, by_subtopology, tasks_of};
use super::topology::{KeyValue, Topology};
use crate::codec::{EncodeError, Reader, Str};
use crate::coordinator::CoordinatorRecord;
use crate::group::GroupRecordError;
use crate::group::epochs::{
    CurrentAssignment, EpochRecord, MemberState, Stored, decode_key, decode_value, encode_record,
    encode_value,
};
use crate::types::TimestampMs;

const EPOCH_KEY: i16 = 17;
const MEMBER_KEY: i16 = 19;
const TARGET_EPOCH_KEY: i16 = 20;
const TARGET_KEY: i16 = 21;
const CURRENT_KEY: i16 = 22;
const TOPOLOGY_KEY: i16 = 23;

/// The numbers of a member's states begin with this one.
const FIRST_STATE: i8 = 1;

crate::message! {
    /// The group epoch, and what the assignment of that epoch depends on.
    pub struct StreamsEpoch(0..=0, flexible 0..) {
        epoch: i32,
        metadata_hash: i64,
        /// The epoch of the topology if all of its topics are in order.
        validated_topology_epoch: i32 [.., tag 0] = -1,
        assignment_settings: Option<Vec<KeyValue>> [.., null .., tag 1],
        /// This field and the next belong to a plug-in of Kafka (KIP-1331). They are kept as they are.
        stored_description_epoch: i32 [.., tag 2] = -1,
        failed_description_epoch: i32 [.., tag 3] = -1,
    }

    /// What a member has said about itself.
    pub struct StreamsProfile(0..=0, flexible 0..) {
        instance_id: Option<Str> [.., null ..],
        rack_id: Option<Str> [.., null ..],
        client_id: Str,
        client_host: Str,
        rebalance_timeout_ms: i32 = -1,
        topology_epoch: i32,
        process_id: Str,
        endpoint: Option<Endpoint> [.., null ..],
        /// In the order of their keys.
        client_tags: Vec<KeyValue>,
    }

    /// Where an application answers interactive queries.
    pub struct Endpoint {
        host: Str,
        port: u16,
    }

    /// A member's share of the target assignment.
    pub struct StreamsTarget(0..=0, flexible 0..) {
        active: Vec<StoredTasks>,
        standby: Vec<StoredTasks>,
        warmup: Vec<StoredTasks>,
    }

    /// The epoch and the tasks of a member.
    pub struct StreamsCurrent(0..=0, flexible 0..) {
        member_epoch: i32,
        previous_member_epoch: i32,
        state: i8,
        active: Vec<StoredTasks>,
        standby: Vec<StoredTasks>,
        warmup: Vec<StoredTasks>,
        revoking_active: Vec<StoredTasks>,
        revoking_standby: Vec<StoredTasks>,
        revoking_warmup: Vec<StoredTasks>,
    }

    /// Tasks of one subtopology.
    pub struct StoredTasks {
        subtopology: Str,
        partitions: Vec<i32>,
        /// The epoch in which the member received each task. Only active tasks have them, and a target has none.
        epochs: Option<Vec<i32>> [.., null .., tag 0],
    }
}

impl Eq for StreamsProfile {}
impl Eq for Endpoint {}

/// The streams group protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Streams;

impl Stored for Streams {
    type Epoch = StreamsEpoch;
    type Profile = StreamsProfile;
    type Unit = Task;
    type Units = Tasks;
    /// The topology, or none for a tombstone.
    type Extra = Option<Topology>;
}

/// A record of a streams group.
pub type StreamsRecord = EpochRecord<Streams>;

/// Decodes a record and its group id, if `key_type` is one of streams groups. `key` is positioned behind the type.
pub(in crate::group) fn decode(
    key_type: i16,
    key: Reader,
    value: Option<&Bytes>,
) -> Result<Option<(String, StreamsRecord)>, GroupRecordError> {
    let (group, name) = match key_type {
        EPOCH_KEY | TARGET_EPOCH_KEY | TOPOLOGY_KEY => decode_key(key, false)?,
        MEMBER_KEY | TARGET_KEY | CURRENT_KEY => decode_key(key, true)?,
        _ => return Ok(None),
    };
    let record = match key_type {
        EPOCH_KEY => EpochRecord::Epoch(decode_value(value)?),
        TARGET_EPOCH_KEY => EpochRecord::TargetEpoch(decode_value(value)?),
        TOPOLOGY_KEY => EpochRecord::Extra(decode_value(value)?),
        MEMBER_KEY => EpochRecord::Member(name, decode_value(value)?),
        TARGET_KEY => EpochRecord::Target(name, decode_value(value)?.map(read_target)),
        _ => EpochRecord::Current(name, decode_value(value)?.map(read_current)),
    };
    Ok(Some((group, record)))
}

pub(super) fn encode(
    record: &StreamsRecord,
    group_id: &str,
    timestamp_ms: TimestampMs,
) -> Result<CoordinatorRecord, EncodeError> {
    let (key_type, name, value) = match record {
        EpochRecord::Epoch(it) => (EPOCH_KEY, None, encode_value(it, Clone::clone)),
        EpochRecord::TargetEpoch(it) => (TARGET_EPOCH_KEY, None, encode_value(it, Clone::clone)),
        EpochRecord::Extra(it) => (TOPOLOGY_KEY, None, encode_value(it, Clone::clone)),
        EpochRecord::Member(id, it) => (MEMBER_KEY, Some(id), encode_value(it, Clone::clone)),
        EpochRecord::Target(id, it) => (TARGET_KEY, Some(id), encode_value(it, write_target)),
        EpochRecord::Current(id, it) => (CURRENT_KEY, Some(id), encode_value(it, write_current)),
    };
    encode_record((key_type, group_id, name), value?, timestamp_ms)
}

/// Reads a list for each role. Older versions of Kafka store no epochs with the tasks.
fn read_tasks(lists: [Vec<StoredTasks>; 3], default_epoch: i32) -> BTreeMap<Task, i32> {
    let mut all = BTreeMap::new();
    for (role, list) in Role::ALL.into_iter().zip(lists) {
        for StoredTasks { subtopology, partitions, epochs } in list {
            let epochs = epochs.filter(|epochs| epochs.len() == partitions.len());
            let epochs = epochs.into_iter().flatten().chain(std::iter::repeat(default_epoch));
            all.extend(tasks_of(role, &subtopology, &partitions).zip(epochs));
        }
    }
    all
}

fn stored((subtopology, partitions): (&Arc<str>, Vec<i32>)) -> StoredTasks {
    StoredTasks { subtopology: (**subtopology).into(), partitions, epochs: None }
}

fn read_target(value: StreamsTarget) -> Tasks {
    read_tasks([value.active, value.standby, value.warmup], 0).into_keys().collect()
}

fn write_target(target: &Tasks) -> StreamsTarget {
    let [active, standby, warmup] =
        Role::ALL.map(|role| by_subtopology(target, role).into_iter().map(stored).collect());
    StreamsTarget { active, standby, warmup }
}

fn read_current(value: StreamsCurrent) -> CurrentAssignment<Task> {
    let default_epoch = value.member_epoch.max(0);
    let revoking = [value.revoking_active, value.revoking_standby, value.revoking_warmup];
    CurrentAssignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: MemberState::from_number(value.state.wrapping_sub(FIRST_STATE)),
        assigned: read_tasks([value.active, value.standby, value.warmup], default_epoch),
        revoking: read_tasks(revoking, default_epoch),
    }
}

fn write_current(current: &CurrentAssignment<Task>) -> StreamsCurrent {
    let write = |tasks: &BTreeMap<Task, i32>| {
        let mut lists: [Vec<StoredTasks>; 3] = Role::ALL
            .map(|role| by_subtopology(tasks.keys(), role).into_iter().map(stored).collect());
        // The active tasks come first in both.
        let mut epochs = tasks.values().copied();
        for active in &mut lists[0] {
            active.epochs = Some(epochs.by_ref().take(active.partitions.len()).collect());
        }
        lists
    };
    let [active, standby, warmup] = write(&current.assigned);
    let [revoking_active, revoking_standby, revoking_warmup] = write(&current.revoking);
    StreamsCurrent {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: current.state as i8 + FIRST_STATE,
        active,
        standby,
        warmup,
        revoking_active,
        revoking_standby,
        revoking_warmup,
    }
}
