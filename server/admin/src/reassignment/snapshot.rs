//! The brokers, partitions and disks of a cluster at one time, and the permissions of the client.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::metadata::{ClusterMetadata, TopicSelection};
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::types::NodeId;
use millrace_protocol::messages::DescribeClusterRequest;
use millrace_protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponsePartition,
};
use millrace_protocol::{ApiKey, ErrorCode};

use super::planner::{self, Room, State};
use super::requests::{self, Reassignments, ask};
use crate::admin::Admin;
use crate::broker_dirs::{self, BrokerDir};
use crate::error::AdminError;

/// A twentieth of each disk stays free for new records, but no more than this.
const RESERVE_BYTES_MAX: u64 = 10 << 30;

/// An operation of ACLs, with its number in the protocol.
#[derive(Clone, Copy, Debug)]
pub enum Permission {
    Alter = 7,
    Describe = 8,
    DescribeConfigs = 10,
    AlterConfigs = 11,
}

impl Permission {
    /// `granted` are the authorized operations of a response.
    pub const fn is_in(self, granted: i32) -> bool {
        granted == i32::MIN || granted & (1 << self as i32) != 0
    }

    fn require(self, granted: i32, resource: &str, purpose: &str) -> Result<(), AdminError> {
        if self.is_in(granted) {
            return Ok(());
        }
        Err(self.missing(resource, purpose))
    }

    fn missing(self, resource: &str, purpose: &str) -> AdminError {
        let permission = format!("{self:?}");
        AdminError::Forbidden { purpose: purpose.into(), permission, resource: resource.into() }
    }
}

/// The running brokers, and the named topics or all of them.
pub fn metadata(
    admin: &mut Admin,
    topics: Option<&BTreeSet<&str>>,
) -> Result<ClusterMetadata, RequestError> {
    if admin.cluster.last_metadata().nodes.is_empty() {
        // Afterwards, the client can do without the bootstrap addresses.
        admin.cluster.retry(|cluster| cluster.refresh_metadata(TopicSelection::Named(&[])))?;
    }
    let topic =
        |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
    let request = MetadataRequest {
        topics: topics.map(|names| names.iter().map(topic).collect()),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
        ..Default::default()
    };
    ask(admin, |client| {
        let metadata = ClusterMetadata::from(client.request(&request)?);
        if metadata.nodes.is_empty() {
            let what = "finding brokers".into();
            return Err(RequestError::from_code(what, ErrorCode::LeaderNotAvailable));
        }
        Ok(metadata)
    })
}

pub fn find<'a>(
    metadata: &'a ClusterMetadata,
    partition: &NamedPartition,
) -> Option<&'a MetadataResponsePartition> {
    let partitions = &metadata.topics.get(&partition.topic)?.partitions;
    let position = partitions.binary_search_by_key(&partition.index, |it| it.partition_index);
    partitions.get(position.ok()?)
}

/// The log directories of a running broker.
pub fn dirs_of(
    admin: &mut Admin,
    id: NodeId,
    partitions: Option<&[NamedPartition]>,
) -> Result<Vec<BrokerDir>, RequestError> {
    admin.ask_node(id, |client| broker_dirs::describe(client, partitions))
}

/// The bytes that a directory can still take.
pub fn room_in(dir: &BrokerDir) -> u64 {
    let reserve = dir.total_bytes.map_or(0, |total| (total / 20).min(RESERVE_BYTES_MAX));
    dir.usable_bytes.map_or(u64::MAX, |usable| usable.saturating_sub(reserve))
}

#[derive(Default)]
pub struct Broker {
    pub rack: Option<String>,
    pub is_running: bool,
    /// Empty unless it is running.
    pub dirs: Vec<BrokerDir>,
}

impl Broker {
    pub fn state(&self) -> State {
        let mut online = self.dirs.iter().filter(|dir| dir.error_code == 0).peekable();
        match online.peek().copied() {
            None => State::Down,
            Some(_) if online.all(|dir| dir.is_cordoned) => State::Barred,
            Some(_) => State::Open,
        }
    }

    fn room(&self) -> Room {
        let (mut room, mut seen) = (Room::default(), BTreeSet::new());
        for dir in self.dirs.iter().filter(|dir| dir.error_code == 0 && !dir.is_cordoned) {
            // Directories with the same figures share a file system, unless these are new disks of one size.
            let is_unused = room_in(dir) >= dir.total_bytes.unwrap_or(0) / 10 * 9;
            if seen.insert((dir.total_bytes, dir.usable_bytes)) || is_unused {
                room.total = room.total.saturating_add(room_in(dir));
                room.largest = room.largest.max(room_in(dir));
            }
        }
        room
    }
}

pub struct Snapshot {
    /// The registered brokers. Clusters before Kafka 4.0 name only those that are running.
    pub brokers: BTreeMap<NodeId, Broker>,
    pub metadata: ClusterMetadata,
    pub moving: Reassignments,
    /// The size of the largest replica of each partition.
    sizes: BTreeMap<NamedPartition, u64>,
    lists_fenced_brokers: bool,
    pub cluster_permissions: i32,
}

impl Snapshot {
    pub fn read(admin: &mut Admin, topics: Option<&BTreeSet<&str>>) -> Result<Self, AdminError> {
        // The metadata must not show the extra replicas of a reassignment that neither list has.
        let mut moving = requests::list(admin).or_else(explain_refusal)?;
        let metadata = metadata(admin, topics)?;
        moving.extend(requests::list(admin)?);
        let (cluster, lists_fenced_brokers) = ask(admin, |client| {
            let versions = client.api_versions()?.get(&ApiKey::DescribeCluster.code());
            let include_fenced_brokers = versions.is_some_and(|(_, max)| *max >= 2);
            let response = client.request(&DescribeClusterRequest {
                include_cluster_authorized_operations: true,
                include_fenced_brokers,
                ..Default::default()
            })?;
            let message = response.error_message.as_ref();
            check_error_code("describing the cluster", response.error_code, message)?;
            Ok((response, include_fenced_brokers))
        })?;
        let (mut brokers, mut sizes) = (BTreeMap::new(), BTreeMap::new());
        for node in cluster.brokers {
            let (is_running, dirs) = match node.is_fenced {
                true => (false, Vec::new()),
                false => match dirs_of(admin, node.broker_id, None) {
                    // It has died so recently that the controller had not fenced it yet.
                    Err(error) if is_stopped(&error) => (false, Vec::new()),
                    dirs => (true, dirs?),
                },
            };
            for replica in dirs.iter().flat_map(|dir| &dir.replicas) {
                let size = sizes.entry(replica.partition.clone()).or_default();
                *size = replica.bytes.max(*size);
            }
            let rack = node.rack.map(String::from);
            brokers.insert(node.broker_id, Broker { rack, is_running, dirs });
        }
        let cluster_permissions = cluster.cluster_authorized_operations;
        Ok(Self { brokers, metadata, moving, sizes, lists_fenced_brokers, cluster_permissions })
    }

    pub fn size(&self, partition: &NamedPartition) -> u64 {
        self.sizes.get(partition).copied().unwrap_or(0)
    }

    /// The topics that have replicas on disks, but that the metadata does not name.
    pub fn unlisted_topics(&self) -> BTreeSet<&str> {
        let topics = self.sizes.keys().map(|partition| partition.topic.as_str());
        topics.filter(|topic| !self.metadata.topics.contains_key(*topic)).collect()
    }

    /// The directory and the size of a replica.
    pub fn stored(&self, id: NodeId, partition: &NamedPartition) -> Option<(&BrokerDir, u64)> {
        self.brokers.get(&id)?.dirs.iter().find_map(|dir| {
            let replica = dir.replica(partition).filter(|replica| !replica.is_future)?;
            Some((dir, replica.bytes))
        })
    }

    /// The space of each broker after the reassignments in progress. Replicas that leave do not count, because they may leave last.
    pub fn rooms(&self) -> BTreeMap<NodeId, Room> {
        let mut rooms: BTreeMap<_, _> =
            self.brokers.iter().map(|(id, broker)| (*id, broker.room())).collect();
        for (partition, reassignment) in &self.moving {
            for id in &reassignment.adding {
                let copied = self.stored(*id, partition).map_or(0, |(_, bytes)| bytes);
                let room = rooms.entry(*id).or_default();
                room.total = room.total.saturating_sub(self.size(partition) - copied);
            }
        }
        rooms
    }

    /// The partitions of the topics that `selects` accepts, as they will be after the reassignments in progress, and all brokers.
    pub fn layout(&self, selects: impl Fn(&str) -> bool) -> planner::Layout {
        let mut layout = planner::Layout::default();
        for (id, room) in self.rooms() {
            let Some(broker) = self.brokers.get(&id) else { continue };
            let replicas = broker.dirs.iter().flat_map(|dir| &dir.replicas);
            let stored_bytes = replicas.fold(0, |sum, it| it.bytes.saturating_add(sum));
            let (rack, state) = (broker.rack.clone(), broker.state());
            layout.brokers.insert(id, planner::Broker { rack, state, room, stored_bytes });
        }
        let state = if self.lists_fenced_brokers { State::Barred } else { State::Down };
        for (topic, found) in self.metadata.topics.iter().filter(|(topic, _)| selects(topic)) {
            for partition in &found.partitions {
                let name = NamedPartition::new(topic, partition.partition_index);
                let moving = self.moving.get(&name);
                let replicas = moving.map_or(partition.replica_nodes.clone(), |it| it.target());
                for id in replicas.iter().chain(&partition.replica_nodes) {
                    let unregistered = || planner::Broker { state, ..Default::default() };
                    layout.brokers.entry(*id).or_insert_with(unregistered);
                }
                let adding = moving.map_or(&[][..], |it| &it.adding);
                let in_sync = [&partition.isr_nodes, adding].concat();
                let bytes = self.size(&name);
                layout.partitions.push(planner::Partition { name, replicas, in_sync, bytes });
            }
        }
        layout
    }

    pub fn require(&self, permission: Permission, purpose: &str) -> Result<(), AdminError> {
        permission.require(self.cluster_permissions, "the cluster", purpose)
    }

    pub fn require_on_topic(
        &self,
        topic: &str,
        permission: Permission,
        purpose: &str,
    ) -> Result<(), AdminError> {
        let Some(found) = self.metadata.topics.get(topic) else { return Ok(()) };
        permission.require(found.topic_authorized_operations, &format!("topic `{topic}`"), purpose)
    }
}

/// Whether a request has failed because its broker is not running.
pub fn is_stopped(error: &RequestError) -> bool {
    error.code() == Some(ErrorCode::BrokerNotAvailable)
}

fn explain_refusal<T>(error: RequestError) -> Result<T, AdminError> {
    if error.code() != Some(ErrorCode::ClusterAuthorizationFailed) {
        return Err(error.into());
    }
    Err(Permission::Describe.missing("the cluster", "planning moves"))
}
