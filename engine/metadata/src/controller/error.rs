//! The errors of the controller.

/// The error of one item of a call. Each variant stands for a Kafka error code and has the message
/// for the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ControllerError {
    /// The topic name or the partition is unknown.
    #[error("{0}")]
    UnknownTopicOrPartition(String),
    /// The topic id is unknown.
    #[error("{0}")]
    UnknownTopicId(String),
    /// The credential does not exist.
    #[error("{0}")]
    ResourceNotFound(String),
    /// The call names a user twice.
    #[error("{0}")]
    DuplicateResource(String),
    /// The user name or the number of iterations is invalid.
    #[error("{0}")]
    UnacceptableCredential(String),
    /// The SCRAM mechanism is unknown.
    #[error("{0}")]
    UnsupportedSaslMechanism(String),
    /// The topic already exists.
    #[error("{0}")]
    TopicExists(String),
    /// The topic name is invalid.
    #[error("{0}")]
    InvalidTopic(String),
    /// The number of partitions is invalid.
    #[error("{0}")]
    InvalidPartitions(String),
    /// The replication factor is invalid or exceeds the number of brokers.
    #[error("{0}")]
    InvalidReplicationFactor(String),
    /// The manual assignment of replicas is invalid.
    #[error("{0}")]
    InvalidReplicaAssignment(String),
    /// The name or the value of a configuration is invalid.
    #[error("{0}")]
    InvalidConfig(String),
    /// The call is invalid.
    #[error("{0}")]
    InvalidRequest(String),
    /// The call exceeds a limit, or violates the policy for topics.
    #[error("{0}")]
    PolicyViolation(String),
    /// `delete.topic.enable` is off.
    #[error("{0}")]
    TopicDeletionDisabled(String),
    /// The broker is not registered.
    #[error("{0}")]
    BrokerNotRegistered(String),
    /// The controller is not registered.
    #[error("{0}")]
    ControllerNotRegistered(String),
    /// The broker has registered again in the meantime.
    #[error("{0}")]
    StaleBrokerEpoch(String),
    /// The registration is invalid.
    #[error("{0}")]
    InvalidRegistration(String),
    /// The broker does not support a finalized feature level.
    #[error("{0}")]
    UnsupportedVersion(String),
    /// The feature cannot be finalized at the level.
    #[error("{0}")]
    InvalidUpdateVersion(String),
    /// The partition is not being reassigned.
    #[error("{0}")]
    NoReassignmentInProgress(String),
    /// The partition already has the right leader.
    #[error("{0}")]
    ElectionNotNeeded(String),
    /// The preferred leader is not available.
    #[error("{0}")]
    PreferredLeaderNotAvailable(String),
    /// No replica can become the leader.
    #[error("{0}")]
    EligibleLeadersNotAvailable(String),
    /// An election waits for the report of a running broker.
    #[error("The running replicas have not reported their logs yet. Try again.")]
    LogsNotReported,
    /// Another process of the broker has a session.
    #[error("{0}")]
    DuplicateBrokerRegistration(String),
    /// The broker knows later metadata than this controller, which is therefore not the active one.
    #[error("{0}")]
    NotController(String),
    /// The partition has a later leader epoch.
    #[error("{0}")]
    FencedLeaderEpoch(String),
    /// A replica cannot join the ISR.
    #[error("{0}")]
    IneligibleReplica(String),
    /// The change was made, and has ended the leadership of the broker.
    #[error("{0}")]
    NewLeaderElected(String),
    /// The broker has no replica of the partition.
    #[error("{0}")]
    NotReplica(String),
    /// No delegation token has the password.
    #[error("The delegation token does not exist.")]
    TokenNotFound,
    /// The caller is neither the owner nor a renewer of the token.
    #[error("Only the owner and the renewers may change a delegation token.")]
    TokenOwnerMismatch,
    /// The token can only be removed.
    #[error("The delegation token has expired.")]
    TokenExpired,
}

impl ControllerError {
    pub(super) fn unknown_topic() -> Self {
        Self::UnknownTopicOrPartition("This server does not host this topic-partition.".to_owned())
    }

    pub(super) fn unknown_topic_id() -> Self {
        Self::UnknownTopicId("This server does not host this topic ID.".to_owned())
    }
}
