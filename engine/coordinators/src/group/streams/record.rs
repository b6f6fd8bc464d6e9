//! The records of `__consumer_offsets` that store streams groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::codec::{EncodeError, Str};

use super::task::{Role, Task, Tasks, by_subtopology, tasks_of};
use super::topology::{KeyValue, Topology};
use crate::group::GroupRecordError;
use crate::group::epochs::{
    CurrentAssignment, EpochRecord, Format, MemberState, RecordParts, RecordType, Stored,
    TargetEpoch,
};

const TOPOLOGY_KEY: i16 = 23;
const TOPOLOGY: RecordType<Topology, Topology> = RecordType::plain(TOPOLOGY_KEY);

/// The numbers of a member's states begin with this one.
const FIRST_STATE: i8 = 1;

millrace_formats::message! {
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

impl Format for Streams {
    type MemberValue = StreamsProfile;
    type TargetValue = StreamsTarget;
    type CurrentValue = StreamsCurrent;

    const EPOCH: RecordType<Self::Epoch, Self::Epoch> = RecordType::plain(17);
    const MEMBER: RecordType<StreamsProfile, Self::MemberValue> = RecordType::plain(19);
    const TARGET_EPOCH: RecordType<TargetEpoch, TargetEpoch> = RecordType::plain(20);
    const TARGET: RecordType<Tasks, Self::TargetValue> =
        RecordType::new(21, read_target, write_target);
    const CURRENT: RecordType<CurrentAssignment<Task>, Self::CurrentValue> =
        RecordType::new(22, read_current, write_current);
    const EXTRA_KEYS: &'static [(i16, bool)] = &[(TOPOLOGY_KEY, false)];

    fn decode_extra(
        _: i16,
        _: Arc<str>,
        value: Option<&Bytes>,
    ) -> Result<Self::Extra, GroupRecordError> {
        TOPOLOGY.decode(value)
    }

    fn encode_extra(extra: &Self::Extra) -> Result<RecordParts<'_>, EncodeError> {
        TOPOLOGY.encode(None, extra.as_ref())
    }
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
