//! The errors of calls to a group coordinator.

use crate::coordinator::budget::BudgetExceeded;

/// Why a group coordinator rejects a call. The names are those of Kafka's error codes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// The coordinator was unloaded while the call was pending.
    #[error("this broker no longer coordinates the group")]
    NotCoordinator,
    /// The group id is empty or too long.
    #[error("the group id is invalid")]
    InvalidGroupId,
    /// The session timeout is not between `group.min.session.timeout.ms` and `group.max.session.timeout.ms`.
    #[error("the session timeout is outside the configured range")]
    InvalidSessionTimeout,
    /// The protocol type differs from that of the group, or no assignment protocol is supported by all members.
    #[error("the protocols of the member are incompatible with the group")]
    InconsistentGroupProtocol,
    /// The member must join again with the id that the coordinator has assigned (KIP-394).
    #[error("join again with member id {member_id}")]
    MemberIdRequired {
        /// The assigned id.
        member_id: String,
    },
    /// The group does not have this member.
    #[error("unknown member")]
    UnknownMemberId,
    /// Another client has taken over the `group.instance.id` (KIP-345).
    #[error("another member uses the group instance id")]
    FencedInstanceId,
    /// The generation in the call is not the current one.
    #[error("the generation is not current")]
    IllegalGeneration,
    /// The group is rebalancing, so the member must rejoin.
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// The group has as many members as `group.max.size` or its counterpart for this kind of group allows.
    #[error("the group has reached its maximum size")]
    GroupMaxSizeReached,
    /// The call would add state for which the broker has no memory. The code is `GROUP_MAX_SIZE_REACHED`.
    #[error(transparent)]
    Memory(#[from] BudgetExceeded),
    /// The record of the group would exceed the maximum batch size. Kafka has no specific code for this.
    #[error("the group metadata exceeds the maximum batch size")]
    GroupTooLarge,
    /// The group does not exist. Below version 9, `OffsetCommit` returns `ILLEGAL_GENERATION` instead.
    #[error("the group does not exist")]
    GroupIdNotFound,
    /// The operation requires an empty group.
    #[error("the group is not empty")]
    NonEmptyGroup,
    /// The offsets of a topic cannot be deleted while a member is subscribed to it.
    #[error("the group is subscribed to the topic")]
    GroupSubscribedToTopic,
    /// The metadata of an offset exceeds `offset.metadata.max.bytes`.
    #[error("the offset metadata is too large")]
    OffsetMetadataTooLarge,
    /// The records of the commit would exceed the maximum batch size.
    #[error("the commit exceeds the maximum batch size")]
    InvalidCommitOffsetSize,
    /// The epoch in a heartbeat is not the member's.
    #[error(
        "the member epoch is not current, so the member must give up its partitions and rejoin"
    )]
    FencedMemberEpoch,
    /// The epoch in a commit or a fetch is not the member's. The member can try again after its next heartbeat.
    #[error("the member epoch is stale")]
    StaleMemberEpoch,
    /// The member with this `group.instance.id` has not left.
    #[error("another member still uses the group instance id")]
    UnreleasedInstanceId,
    /// A member of the consumer protocol has used a version of `OffsetCommit` below 9.
    #[error("members of the consumer protocol must commit with version 9 or later")]
    UnsupportedVersion,
    /// The group exists, but is of another kind. Kafka's code is `GROUP_ID_NOT_FOUND`.
    #[error("the group is not a consumer group")]
    NotConsumerGroup,
    /// A classic group cannot become a consumer group, for this reason. Kafka's code is `GROUP_ID_NOT_FOUND`.
    #[error("cannot convert the classic group to the consumer protocol, because {0}")]
    CannotUpgrade(&'static str),
    /// The group exists, but is of another kind. Kafka's code is `GROUP_ID_NOT_FOUND`.
    #[error("the group is not a streams group")]
    NotStreamsGroup,
    /// The group exists, but is of another kind. Kafka's code is `GROUP_ID_NOT_FOUND`.
    #[error("the group is not a share group")]
    NotShareGroup,
    /// Share coordinators must first store or delete state of the group. The code is `COORDINATOR_LOAD_IN_PROGRESS`, which clients retry.
    #[error("a change of the group's offsets has not finished")]
    ShareStatePending,
    /// A topology cannot work, as this sentence explains.
    #[error("{0}")]
    InvalidTopology(String),
    /// A heartbeat contradicts the topology of its group, as this sentence explains.
    #[error("{0}")]
    InvalidRequest(String),
}
