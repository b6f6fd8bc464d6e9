//! The calls of the streams group protocol, and their replies.

use std::collections::BTreeMap;

use millrace_formats::codec::Str;

use super::record::{Endpoint, StreamsProfile};
use super::task::{TaskOffsets, Tasks};
use super::topology::{InternalTopic, Topology};
use crate::group::GroupState;
use crate::group::epochs::Caller;

/// `StreamsGroupHeartbeat`. A field that is none has not changed since the member's last heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamsHeartbeatCall {
    /// The group.
    pub group_id: String,
    /// The member's id; not empty.
    pub member_id: String,
    /// The member's epoch, or one of those for joining and leaving.
    pub member_epoch: i32,
    /// The version of the group's endpoints that the member knows.
    pub endpoints_epoch: i32,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// `client.rack`.
    pub rack_id: Option<String>,
    /// The client id from the request header.
    pub client_id: String,
    /// The client's address as Kafka formats it (`/127.0.0.1`).
    pub client_host: String,
    /// How long the member may take to give up tasks.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topology of a member that joins.
    pub topology: Option<Topology>,
    /// The tasks that the member runs.
    pub owned: Option<Tasks>,
    /// Identifies the instance of the application, whose threads are members and share its state directory.
    pub process_id: Option<String>,
    /// `application.server`. If a member joins without one, it has none.
    pub endpoint: Option<Endpoint>,
    /// `client.tag.*`.
    pub client_tags: Option<BTreeMap<String, String>>,
    /// How far the member's state has come.
    pub task_offsets: Option<TaskOffsets>,
    /// Where the changelogs end.
    pub task_end_offsets: Option<TaskOffsets>,
    /// Whether all members should shut down.
    pub requests_shutdown: bool,
}

impl StreamsHeartbeatCall {
    pub(in crate::group) fn caller(&self) -> Caller<'_> {
        Caller {
            member_id: &self.member_id,
            instance_id: self.instance_id.as_deref(),
            epoch: self.member_epoch,
        }
    }
}

/// A condition of a group that its members should know about. The numbers are Kafka's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatusCode {
    /// The group has a newer topology than the member.
    StaleTopology = 0,
    /// A source topic does not exist.
    MissingSourceTopics = 1,
    /// The partition counts of the topics do not suit the topology.
    IncorrectlyPartitionedTopics = 2,
    /// An internal topic does not exist yet.
    MissingInternalTopics = 3,
    /// A member has asked all to shut down.
    ShutdownApplication = 4,
    /// The coordinator waits for further members.
    AssignmentDelayed = 5,
    /// The member lacks a tag that the group requires.
    MissingClientTags = 6,
}

/// A condition with its description.
pub type Status = (StatusCode, String);

/// The reply to `StreamsGroupHeartbeat`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamsHeartbeatReply {
    /// The member's epoch.
    pub member_epoch: i32,
    /// When to send the next heartbeat; 0 for a member that has left.
    pub heartbeat_interval_ms: i32,
    /// How often to report the offsets of tasks.
    pub task_offset_interval_ms: i32,
    /// The lag up to which a task counts as caught up; none for a member that has left.
    pub acceptable_recovery_lag: Option<i64>,
    /// All conditions that hold.
    pub statuses: Vec<Status>,
    /// The tasks that the member may run, unless it knows them already.
    pub assignment: Option<Tasks>,
    /// The version of the group's endpoints.
    pub endpoints_epoch: i32,
    /// The endpoints, unless the member knows them already.
    pub endpoints: Option<Vec<EndpointPartitions>>,
    /// Internal topics that the caller must create, with the permissions of the client.
    pub missing_topics: Vec<InternalTopic>,
}

/// The partitions whose state can be queried at the endpoint of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointPartitions {
    /// The endpoint.
    pub endpoint: Endpoint,
    /// The topics and partitions that its active tasks read.
    pub active: Vec<(Str, Vec<i32>)>,
    /// Those of its other tasks.
    pub standby: Vec<(Str, Vec<i32>)>,
}

/// `StreamsGroupDescribe` for one group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamsDescribeCall {
    /// The group.
    pub group_id: String,
}

/// The reply to `StreamsGroupDescribe` for one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedStreamsGroup {
    /// The state of the group.
    pub state: GroupState,
    /// The group epoch.
    pub epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub target_epoch: i32,
    /// The topology. If its topics are in order, it has the partition counts of the internal ones.
    pub topology: Option<Topology>,
    /// The members.
    pub members: Vec<DescribedStreamsMember>,
}

/// One member in [`DescribedStreamsGroup`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedStreamsMember {
    /// The member's id.
    pub member_id: String,
    /// The member's epoch.
    pub epoch: i32,
    /// What it has said about itself.
    pub profile: StreamsProfile,
    /// What it has last reported about its state.
    pub offsets: ReportedOffsets,
    /// The tasks that it may run.
    pub assignment: Tasks,
    /// Its share of the target assignment.
    pub target: Tasks,
}

/// What a member has reported about its state. It is not stored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReportedOffsets {
    /// How far the state has come.
    pub current: TaskOffsets,
    /// Where the changelogs end.
    pub end: TaskOffsets,
}
