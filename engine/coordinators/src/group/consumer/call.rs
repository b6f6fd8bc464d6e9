//! The calls of the consumer group protocol, and their replies.

use std::collections::BTreeSet;

use millrace_formats::types::Offset;

use crate::group::GroupState;
use crate::group::assignor::{Assignment, Assignor};
use crate::group::epochs::Caller;
pub use crate::group::epochs::{JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};

/// `ConsumerGroupHeartbeat`. A field that is none has not changed since the member's last heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsumerHeartbeatCall {
    /// The group.
    pub group_id: String,
    /// The member's id; not empty.
    pub member_id: String,
    /// The member's epoch, [`JOIN_EPOCH`], [`LEAVE_EPOCH`] or [`STATIC_LEAVE_EPOCH`].
    pub member_epoch: i32,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// `client.rack`.
    pub rack_id: Option<String>,
    /// The client id from the request header.
    pub client_id: String,
    /// The client's address as Kafka formats it (`/127.0.0.1`).
    pub client_host: String,
    /// How long the member may take to give up partitions.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topics that the member subscribes to by name.
    pub topics: Option<BTreeSet<String>>,
    /// A valid regular expression for further topics, or an empty string.
    pub pattern: Option<String>,
    /// The assignor that the member votes for.
    pub assignor: Option<Assignor>,
    /// The partitions that the member consumes.
    pub owned: Option<Assignment>,
}

impl ConsumerHeartbeatCall {
    pub(in crate::group) fn caller(&self) -> Caller<'_> {
        let instance_id = self.instance_id.as_deref();
        Caller { member_id: &self.member_id, instance_id, epoch: self.member_epoch }
    }
}

/// The reply to `ConsumerGroupHeartbeat`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsumerHeartbeatReply {
    /// The member's epoch.
    pub member_epoch: i32,
    /// When to send the next heartbeat; 0 for a member that has left.
    pub heartbeat_interval_ms: i32,
    /// The partitions that the member may consume, unless it knows them already.
    pub assignment: Option<Assignment>,
    /// Regular expressions of the group that the caller must match against the topics, for a [`ResolvePatternsCall`]. Only the
    /// caller knows which topics the client may see.
    pub patterns_to_resolve: Vec<String>,
}

/// Stores which topics the regular expressions of a group match.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResolvePatternsCall {
    /// The group.
    pub group_id: String,
    /// The offset of the metadata that the topics are from.
    pub metadata_offset: Offset,
    /// Each expression with its topics.
    pub patterns: Vec<(String, BTreeSet<String>)>,
}

/// `ConsumerGroupDescribe` for one group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsumerDescribeCall {
    /// The group.
    pub group_id: String,
}

/// The reply to `ConsumerGroupDescribe` for one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedConsumerGroup {
    /// The state of the group.
    pub state: GroupState,
    /// The group epoch.
    pub epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub target_epoch: i32,
    /// The assignor in use.
    pub assignor: Assignor,
    /// The members.
    pub members: Vec<DescribedConsumer>,
}

/// One member in [`DescribedConsumerGroup`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedConsumer {
    /// The member's id.
    pub member_id: String,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// `client.rack`.
    pub rack_id: Option<String>,
    /// The member's epoch.
    pub epoch: i32,
    /// The client id.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The topics that the member subscribes to by name.
    pub topics: Vec<String>,
    /// The member's regular expression, or an empty string.
    pub pattern: String,
    /// The member's partitions, including those that it has yet to give up.
    pub assignment: Assignment,
    /// The member's share of the target assignment.
    pub target: Assignment,
    /// Whether the member uses the classic protocol.
    pub is_classic: bool,
}
