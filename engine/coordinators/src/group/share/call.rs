//! The calls for share groups, and their replies.

use std::collections::{BTreeMap, BTreeSet};

use millrace_formats::types::{LeaderEpoch, Nanos, Offset, TimestampMs, TopicId, TopicPartition};

use crate::group::GroupState;
use crate::group::assignor::Assignment;
use crate::group::epochs::Caller;

/// The offset at which a group starts in each partition. With -1, the leader applies `share.auto.offset.reset`.
pub type StartOffsets = BTreeMap<TopicPartition, Offset>;

/// When a group subscribed to a partition whose leader did not answer. The start offset is derived from it later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JoinPoint {
    /// The leader epoch of the partition at that time.
    pub leader_epoch: LeaderEpoch,
    /// The time on the clock of the group coordinator.
    pub time_ms: TimestampMs,
}

/// The partitions whose start offset is not known yet.
pub type JoinPoints = BTreeMap<TopicPartition, JoinPoint>;

/// `ShareGroupHeartbeat`. A field of the request that is none has not changed since the member's last heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareHeartbeatCall {
    /// The group.
    pub group_id: String,
    /// The member's id; not empty.
    pub member_id: String,
    /// The member's epoch, 0 to join or -1 to leave.
    pub member_epoch: i32,
    /// `client.rack`.
    pub rack_id: Option<String>,
    /// The client id from the request header.
    pub client_id: String,
    /// The client's address as Kafka formats it (`/127.0.0.1`).
    pub client_host: String,
    /// The topics that the member subscribes to.
    pub topics: Option<BTreeSet<String>>,
    /// The start offsets for all partitions of `topics` that the caller knows, if the coordinator has asked for them.
    pub start_offsets: Option<StartOffsets>,
    /// The partitions that `start_offsets` lacks because their leaders have not answered.
    pub unresolved: JoinPoints,
}

impl ShareHeartbeatCall {
    pub(super) fn caller(&self) -> Caller<'_> {
        Caller { member_id: &self.member_id, instance_id: None, epoch: self.member_epoch }
    }
}

/// The reply to `ShareGroupHeartbeat`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareHeartbeatReply {
    /// Whether the call had no effect, and must be repeated with start offsets because a topic is new to the group. They are stored with
    /// the subscription, so no delay or crash makes the group skip later records.
    pub needs_start_offsets: bool,
    /// The member's epoch.
    pub member_epoch: i32,
    /// When to send the next heartbeat; 0 for a member that has left.
    pub heartbeat_interval_ms: i32,
    /// The partitions that the member should fetch, unless it knows them already.
    pub assignment: Option<Assignment>,
    /// Whether partitions of the member's topics cannot be assigned until their state has been stored.
    pub awaits_state: bool,
    /// Whether the caller should check that the initialized partitions still have their state.
    pub is_state_check_due: bool,
    /// Work for the caller.
    pub change: Option<StateChange>,
}

/// The exclusive right to change the state of a group in the share coordinators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// Each lease that stores start offsets has a higher one, which fences the delayed requests of earlier leases.
    pub state_epoch: i32,
    /// The holder must not send anything from this time on.
    pub deadline: Nanos,
    /// Without a report, the next change can begin at this time.
    pub expires: Nanos,
    /// Whether the start offsets replace the progress of the group. Otherwise, that must be kept.
    pub is_reset: bool,
}

/// Requests that the caller must send to share coordinators, followed by a [`ShareReportCall`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateChange {
    /// Identifies and limits the change.
    pub lease: Lease,
    /// The state to delete first.
    pub delete: Vec<TopicPartition>,
    /// The state to initialize then, except in topics whose deletion has failed.
    pub initialize: StartOffsets,
    /// More state to initialize, if the caller can find its start offsets.
    pub unresolved: JoinPoints,
}

/// Reports the parts of a [`StateChange`] that have succeeded, and returns its lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareReportCall {
    /// The group.
    pub group_id: String,
    /// As in the change.
    pub lease: Lease,
    /// The topics whose old state is gone.
    pub deleted: Vec<TopicId>,
    /// The partitions that have state now.
    pub initialized: Vec<TopicPartition>,
}

/// `AlterShareGroupOffsets`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareAlterOffsetsCall {
    /// The group, which is created if it is missing.
    pub group_id: String,
    /// The new offsets. The change omits partitions that do not exist.
    pub start_offsets: StartOffsets,
}

/// `DeleteShareGroupOffsets`, and the first step of deleting a share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareDeleteOffsetsCall {
    /// The group.
    pub group_id: String,
    /// The topics, or none for all. The change omits those for which the group has no state.
    pub topics: Option<BTreeSet<TopicId>>,
}

/// Lists the partitions for which a share group has state. Other groups have none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharePartitionsCall {
    /// The group.
    pub group_id: String,
}

/// `ShareGroupDescribe` for one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareDescribeCall {
    /// The group.
    pub group_id: String,
}

/// The reply to `ShareGroupDescribe` for one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedShareGroup {
    /// Empty or stable.
    pub state: GroupState,
    /// The group epoch.
    pub epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub target_epoch: i32,
    /// The members.
    pub members: Vec<DescribedShareMember>,
}

/// One member in [`DescribedShareGroup`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedShareMember {
    /// The member's id.
    pub member_id: String,
    /// `client.rack`.
    pub rack_id: Option<String>,
    /// The member's epoch.
    pub epoch: i32,
    /// The client id.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The topics that the member subscribes to.
    pub topics: Vec<String>,
    /// The member's partitions.
    pub assignment: Assignment,
}

/// Asks for the start offsets that share coordinators do not have yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharePendingStartsCall {
    /// The group.
    pub group_id: String,
}
