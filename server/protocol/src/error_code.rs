//! Kafka's error codes.

use millrace_formats::record::validate::BatchValidationError;

use std::fmt;

macro_rules! error_codes {
    ($($(#[$meta:meta])* $variant:ident = $code:literal, $name:literal, $message:literal;)*) => {
        /// An error code, as of Kafka 4.4.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        #[repr(i16)]
        pub enum ErrorCode {
            $(
                #[doc = concat!("`", $name, "`: ", $message)]
                $(#[$meta])*
                $variant = $code,
            )*
        }

        impl ErrorCode {
            /// All error codes in numerical order.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The error with this number, or `None` if Kafka 4.4 has none.
            #[must_use]
            pub const fn from_code(code: i16) -> Option<Self> {
                match code {
                    $($code => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// The number of the error in the protocol.
            #[must_use]
            pub const fn code(self) -> i16 {
                match self {
                    $(Self::$variant => $code,)*
                }
            }

            /// The name in Kafka's documentation, such as `NOT_COORDINATOR`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// A sentence that explains the error to users, for the `error_message` of responses.
            #[must_use]
            pub const fn message(self) -> &'static str {
                match self {
                    $(Self::$variant => $message,)*
                }
            }
        }
    };
}

error_codes! {
    UnknownServerError = -1, "UNKNOWN_SERVER_ERROR", "The broker encountered an unexpected error.";
    #[default]
    None = 0, "NONE", "No error.";
    OffsetOutOfRange = 1, "OFFSET_OUT_OF_RANGE",
        "The requested offset is outside the range of offsets in the partition.";
    CorruptMessage = 2, "CORRUPT_MESSAGE",
        "The records are corrupt, too large, or lack a key required by a compacted topic.";
    UnknownTopicOrPartition = 3, "UNKNOWN_TOPIC_OR_PARTITION",
        "The topic or partition does not exist on this broker.";
    InvalidFetchSize = 4, "INVALID_FETCH_SIZE", "The fetch size is invalid.";
    LeaderNotAvailable = 5, "LEADER_NOT_AVAILABLE",
        "The partition currently has no available leader.";
    NotLeaderOrFollower = 6, "NOT_LEADER_OR_FOLLOWER",
        "This broker is not the leader or a replica of the partition.";
    RequestTimedOut = 7, "REQUEST_TIMED_OUT", "The request timed out.";
    BrokerNotAvailable = 8, "BROKER_NOT_AVAILABLE", "The broker is not available.";
    ReplicaNotAvailable = 9, "REPLICA_NOT_AVAILABLE",
        "This broker has no available replica of the partition.";
    MessageTooLarge = 10, "MESSAGE_TOO_LARGE", "The record batch exceeds max.message.bytes.";
    StaleControllerEpoch = 11, "STALE_CONTROLLER_EPOCH",
        "The controller epoch in the request is out of date.";
    OffsetMetadataTooLarge = 12, "OFFSET_METADATA_TOO_LARGE",
        "The metadata committed with the offset is too large.";
    NetworkException = 13, "NETWORK_EXCEPTION",
        "The connection was closed before a response was received.";
    CoordinatorLoadInProgress = 14, "COORDINATOR_LOAD_IN_PROGRESS",
        "The coordinator is still loading its state.";
    CoordinatorNotAvailable = 15, "COORDINATOR_NOT_AVAILABLE", "The coordinator is not available.";
    NotCoordinator = 16, "NOT_COORDINATOR", "This broker is not the coordinator.";
    InvalidTopicException = 17, "INVALID_TOPIC_EXCEPTION",
        "The topic name is invalid, or the operation is not allowed on this topic.";
    RecordListTooLarge = 18, "RECORD_LIST_TOO_LARGE",
        "The record batch is larger than the configured segment size.";
    NotEnoughReplicas = 19, "NOT_ENOUGH_REPLICAS",
        "The partition has fewer in-sync replicas than min.insync.replicas.";
    NotEnoughReplicasAfterAppend = 20, "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
        "The records were appended, but to fewer in-sync replicas than required.";
    InvalidRequiredAcks = 21, "INVALID_REQUIRED_ACKS", "The value of acks must be -1, 0 or 1.";
    IllegalGeneration = 22, "ILLEGAL_GENERATION",
        "The generation id does not match the current generation of the group.";
    InconsistentGroupProtocol = 23, "INCONSISTENT_GROUP_PROTOCOL",
        "The member supports none of the protocols of the other group members.";
    InvalidGroupId = 24, "INVALID_GROUP_ID", "The group id is invalid.";
    UnknownMemberId = 25, "UNKNOWN_MEMBER_ID", "The coordinator does not know this member.";
    InvalidSessionTimeout = 26, "INVALID_SESSION_TIMEOUT",
        "The session timeout is outside the range allowed by the broker (group.min.session.timeout.ms \
         to group.max.session.timeout.ms).";
    RebalanceInProgress = 27, "REBALANCE_IN_PROGRESS",
        "The group is rebalancing; the member must rejoin.";
    InvalidCommitOffsetSize = 28, "INVALID_COMMIT_OFFSET_SIZE", "The offset commit is too large.";
    TopicAuthorizationFailed = 29, "TOPIC_AUTHORIZATION_FAILED",
        "The client is not authorized to access the topic.";
    GroupAuthorizationFailed = 30, "GROUP_AUTHORIZATION_FAILED",
        "The client is not authorized to access the group.";
    ClusterAuthorizationFailed = 31, "CLUSTER_AUTHORIZATION_FAILED",
        "The client is not authorized to perform this operation on the cluster.";
    InvalidTimestamp = 32, "INVALID_TIMESTAMP",
        "The timestamp of a record is outside the range accepted by the topic.";
    UnsupportedSaslMechanism = 33, "UNSUPPORTED_SASL_MECHANISM",
        "The broker does not support the requested SASL mechanism.";
    IllegalSaslState = 34, "ILLEGAL_SASL_STATE",
        "The request is not valid in the current state of the SASL authentication.";
    UnsupportedVersion = 35, "UNSUPPORTED_VERSION", "The version or feature is not supported.";
    TopicAlreadyExists = 36, "TOPIC_ALREADY_EXISTS", "A topic with this name already exists.";
    InvalidPartitions = 37, "INVALID_PARTITIONS", "The number of partitions is invalid.";
    InvalidReplicationFactor = 38, "INVALID_REPLICATION_FACTOR",
        "The replication factor must be at least 1 and at most the number of brokers.";
    InvalidReplicaAssignment = 39, "INVALID_REPLICA_ASSIGNMENT",
        "The replica assignment is invalid.";
    InvalidConfig = 40, "INVALID_CONFIG", "The configuration is invalid.";
    NotController = 41, "NOT_CONTROLLER", "This broker is not the controller.";
    InvalidRequest = 42, "INVALID_REQUEST", "The request is invalid.";
    UnsupportedForMessageFormat = 43, "UNSUPPORTED_FOR_MESSAGE_FORMAT",
        "The record format of the log does not support this operation.";
    PolicyViolation = 44, "POLICY_VIOLATION", "The request violates a policy of the cluster.";
    OutOfOrderSequenceNumber = 45, "OUT_OF_ORDER_SEQUENCE_NUMBER",
        "The sequence number of the producer is out of order.";
    DuplicateSequenceNumber = 46, "DUPLICATE_SEQUENCE_NUMBER",
        "The sequence number of the producer was already used.";
    InvalidProducerEpoch = 47, "INVALID_PRODUCER_EPOCH", "The producer epoch is out of date.";
    InvalidTxnState = 48, "INVALID_TXN_STATE",
        "The operation is not valid in the current state of the transaction.";
    InvalidProducerIdMapping = 49, "INVALID_PRODUCER_ID_MAPPING",
        "The producer id is not assigned to this transactional id.";
    InvalidTransactionTimeout = 50, "INVALID_TRANSACTION_TIMEOUT",
        "The transaction timeout exceeds transaction.max.timeout.ms.";
    ConcurrentTransactions = 51, "CONCURRENT_TRANSACTIONS",
        "The previous transaction of the producer has not completed yet.";
    TransactionCoordinatorFenced = 52, "TRANSACTION_COORDINATOR_FENCED",
        "The transaction coordinator that sent the request has been replaced.";
    TransactionalIdAuthorizationFailed = 53, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED",
        "The client is not authorized to use the transactional id.";
    SecurityDisabled = 54, "SECURITY_DISABLED", "Security features are disabled.";
    OperationNotAttempted = 55, "OPERATION_NOT_ATTEMPTED",
        "The operation was not attempted because another part of the request failed.";
    KafkaStorageError = 56, "KAFKA_STORAGE_ERROR", "The broker could not access the log directory.";
    LogDirNotFound = 57, "LOG_DIR_NOT_FOUND", "The log directory does not exist on the broker.";
    SaslAuthenticationFailed = 58, "SASL_AUTHENTICATION_FAILED", "SASL authentication failed.";
    UnknownProducerId = 59, "UNKNOWN_PRODUCER_ID",
        "The partition has no state for this producer id.";
    ReassignmentInProgress = 60, "REASSIGNMENT_IN_PROGRESS", "The partition is being reassigned.";
    DelegationTokenAuthDisabled = 61, "DELEGATION_TOKEN_AUTH_DISABLED",
        "Delegation tokens are disabled.";
    DelegationTokenNotFound = 62, "DELEGATION_TOKEN_NOT_FOUND",
        "The delegation token does not exist.";
    DelegationTokenOwnerMismatch = 63, "DELEGATION_TOKEN_OWNER_MISMATCH",
        "The delegation token belongs to another principal.";
    DelegationTokenRequestNotAllowed = 64, "DELEGATION_TOKEN_REQUEST_NOT_ALLOWED",
        "Delegation tokens cannot be requested over this connection.";
    DelegationTokenAuthorizationFailed = 65, "DELEGATION_TOKEN_AUTHORIZATION_FAILED",
        "The client is not authorized to use the delegation token.";
    DelegationTokenExpired = 66, "DELEGATION_TOKEN_EXPIRED", "The delegation token has expired.";
    InvalidPrincipalType = 67, "INVALID_PRINCIPAL_TYPE", "The principal type is not supported.";
    NonEmptyGroup = 68, "NON_EMPTY_GROUP", "The group is not empty.";
    GroupIdNotFound = 69, "GROUP_ID_NOT_FOUND", "The group does not exist.";
    FetchSessionIdNotFound = 70, "FETCH_SESSION_ID_NOT_FOUND", "The fetch session does not exist.";
    InvalidFetchSessionEpoch = 71, "INVALID_FETCH_SESSION_EPOCH",
        "The epoch of the fetch session is invalid.";
    ListenerNotFound = 72, "LISTENER_NOT_FOUND",
        "The leader has no listener with the name of the listener that received the request.";
    TopicDeletionDisabled = 73, "TOPIC_DELETION_DISABLED", "Topic deletion is disabled.";
    FencedLeaderEpoch = 74, "FENCED_LEADER_EPOCH",
        "The leader epoch in the request is older than the epoch on the broker.";
    UnknownLeaderEpoch = 75, "UNKNOWN_LEADER_EPOCH",
        "The leader epoch in the request is newer than the epoch on the broker.";
    UnsupportedCompressionType = 76, "UNSUPPORTED_COMPRESSION_TYPE",
        "This version of the request does not support the compression type.";
    StaleBrokerEpoch = 77, "STALE_BROKER_EPOCH", "The broker epoch is out of date.";
    OffsetNotAvailable = 78, "OFFSET_NOT_AVAILABLE",
        "The high watermark of the new leader has not caught up yet.";
    MemberIdRequired = 79, "MEMBER_ID_REQUIRED",
        "The member must join again with the member id in this response.";
    PreferredLeaderNotAvailable = 80, "PREFERRED_LEADER_NOT_AVAILABLE",
        "The preferred leader is not available.";
    GroupMaxSizeReached = 81, "GROUP_MAX_SIZE_REACHED",
        "The group already has the maximum number of members.";
    FencedInstanceId = 82, "FENCED_INSTANCE_ID", "Another member uses the same group.instance.id.";
    EligibleLeadersNotAvailable = 83, "ELIGIBLE_LEADERS_NOT_AVAILABLE",
        "No eligible leader is available.";
    ElectionNotNeeded = 84, "ELECTION_NOT_NEEDED", "The partition does not need a leader election.";
    NoReassignmentInProgress = 85, "NO_REASSIGNMENT_IN_PROGRESS",
        "The partition is not being reassigned.";
    GroupSubscribedToTopic = 86, "GROUP_SUBSCRIBED_TO_TOPIC",
        "The group is subscribed to the topic.";
    InvalidRecord = 87, "INVALID_RECORD", "A record failed validation on the broker.";
    UnstableOffsetCommit = 88, "UNSTABLE_OFFSET_COMMIT",
        "The offsets have pending transactional commits.";
    ThrottlingQuotaExceeded = 89, "THROTTLING_QUOTA_EXCEEDED",
        "The throttling quota has been exceeded.";
    ProducerFenced = 90, "PRODUCER_FENCED", "A newer producer uses the same transactional id.";
    ResourceNotFound = 91, "RESOURCE_NOT_FOUND", "The resource does not exist.";
    DuplicateResource = 92, "DUPLICATE_RESOURCE",
        "The request contains the resource more than once.";
    UnacceptableCredential = 93, "UNACCEPTABLE_CREDENTIAL",
        "The credential does not meet the requirements.";
    InconsistentVoterSet = 94, "INCONSISTENT_VOTER_SET",
        "The sender and the receiver have different sets of voters.";
    InvalidUpdateVersion = 95, "INVALID_UPDATE_VERSION", "The version of the update is invalid.";
    FeatureUpdateFailed = 96, "FEATURE_UPDATE_FAILED", "The feature update failed.";
    PrincipalDeserializationFailure = 97, "PRINCIPAL_DESERIALIZATION_FAILURE",
        "The principal of the forwarded request cannot be decoded.";
    SnapshotNotFound = 98, "SNAPSHOT_NOT_FOUND", "The snapshot does not exist.";
    PositionOutOfRange = 99, "POSITION_OUT_OF_RANGE", "The position is outside the snapshot.";
    UnknownTopicId = 100, "UNKNOWN_TOPIC_ID", "No topic with this id exists on this broker.";
    DuplicateBrokerRegistration = 101, "DUPLICATE_BROKER_REGISTRATION",
        "A broker with this id is already registered.";
    BrokerIdNotRegistered = 102, "BROKER_ID_NOT_REGISTERED",
        "No broker with this id is registered.";
    InconsistentTopicId = 103, "INCONSISTENT_TOPIC_ID",
        "The topic id in the request does not match the topic id of the log.";
    InconsistentClusterId = 104, "INCONSISTENT_CLUSTER_ID",
        "The cluster id in the request does not match this cluster.";
    TransactionalIdNotFound = 105, "TRANSACTIONAL_ID_NOT_FOUND",
        "The transactional id does not exist.";
    FetchSessionTopicIdError = 106, "FETCH_SESSION_TOPIC_ID_ERROR",
        "The fetch session mixes topic names and topic ids.";
    IneligibleReplica = 107, "INELIGIBLE_REPLICA",
        "The new set of in-sync replicas contains an ineligible replica.";
    NewLeaderElected = 108, "NEW_LEADER_ELECTED",
        "The partition was changed and a new leader was elected.";
    OffsetMovedToTieredStorage = 109, "OFFSET_MOVED_TO_TIERED_STORAGE",
        "The offset is only available in tiered storage.";
    FencedMemberEpoch = 110, "FENCED_MEMBER_EPOCH",
        "The member has been fenced; it must give up its partitions and rejoin.";
    UnreleasedInstanceId = 111, "UNRELEASED_INSTANCE_ID",
        "Another member of the group still uses this instance id.";
    UnsupportedAssignor = 112, "UNSUPPORTED_ASSIGNOR", "The group does not support the assignor.";
    StaleMemberEpoch = 113, "STALE_MEMBER_EPOCH",
        "The member epoch is out of date; the member must retry after its next heartbeat.";
    MismatchedEndpointType = 114, "MISMATCHED_ENDPOINT_TYPE",
        "The request was sent to the wrong type of endpoint.";
    UnsupportedEndpointType = 115, "UNSUPPORTED_ENDPOINT_TYPE",
        "The endpoint type is not supported.";
    UnknownControllerId = 116, "UNKNOWN_CONTROLLER_ID", "No controller with this id exists.";
    UnknownSubscriptionId = 117, "UNKNOWN_SUBSCRIPTION_ID",
        "The telemetry subscription id is unknown or out of date.";
    TelemetryTooLarge = 118, "TELEMETRY_TOO_LARGE",
        "The telemetry data is larger than the broker accepts.";
    InvalidRegistration = 119, "INVALID_REGISTRATION", "The controller rejected the registration.";
    TransactionAbortable = 120, "TRANSACTION_ABORTABLE",
        "The transaction failed; abort it to continue.";
    InvalidRecordState = 121, "INVALID_RECORD_STATE",
        "The state of the record does not allow this acknowledgement.";
    ShareSessionNotFound = 122, "SHARE_SESSION_NOT_FOUND", "The share session does not exist.";
    InvalidShareSessionEpoch = 123, "INVALID_SHARE_SESSION_EPOCH",
        "The epoch of the share session is invalid.";
    FencedStateEpoch = 124, "FENCED_STATE_EPOCH",
        "The state epoch of the share group is out of date.";
    InvalidVoterKey = 125, "INVALID_VOTER_KEY",
        "The voter key does not match the receiving replica.";
    DuplicateVoter = 126, "DUPLICATE_VOTER", "The replica is already a voter.";
    VoterNotFound = 127, "VOTER_NOT_FOUND", "The replica is not a voter.";
    InvalidRegularExpression = 128, "INVALID_REGULAR_EXPRESSION",
        "The regular expression is invalid.";
    RebootstrapRequired = 129, "REBOOTSTRAP_REQUIRED",
        "The client's metadata is out of date; it must reconnect through its bootstrap servers.";
    StreamsInvalidTopology = 130, "STREAMS_INVALID_TOPOLOGY", "The topology is invalid.";
    StreamsInvalidTopologyEpoch = 131, "STREAMS_INVALID_TOPOLOGY_EPOCH",
        "The topology epoch is invalid.";
    StreamsTopologyFenced = 132, "STREAMS_TOPOLOGY_FENCED", "The topology epoch is out of date.";
    ShareSessionLimitReached = 133, "SHARE_SESSION_LIMIT_REACHED",
        "The maximum number of share sessions has been reached.";
    GroupDeletionFailed = 134, "GROUP_DELETION_FAILED", "The group could not be deleted.";
    StreamsTopologyDescriptionUpdateFailed = 135, "STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED",
        "The description of the topology could not be updated.";
    ControllerIdNotRegistered = 136, "CONTROLLER_ID_NOT_REGISTERED", "The controller is not registered.";
}

impl ErrorCode {
    /// The error of a result, or [`ErrorCode::None`].
    pub fn from_result<T, E: Into<Self>>(result: Result<T, E>) -> Self {
        result.err().map_or(Self::None, Into::into)
    }

    /// Whether this is [`ErrorCode::None`].
    #[must_use]
    pub const fn is_none(self) -> bool {
        matches!(self, Self::None)
    }
}

impl From<ErrorCode> for i16 {
    fn from(error: ErrorCode) -> Self {
        error.code()
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl From<&BatchValidationError> for ErrorCode {
    fn from(error: &BatchValidationError) -> Self {
        match error {
            BatchValidationError::Corrupt(_) => Self::CorruptMessage,
            BatchValidationError::Invalid(_) | BatchValidationError::InvalidRecords(_) => {
                Self::InvalidRecord
            }
            BatchValidationError::InvalidTimestamps(_) => Self::InvalidTimestamp,
            BatchValidationError::TooLarge { .. } => Self::MessageTooLarge,
            BatchValidationError::UnsupportedCompression(_) => Self::UnsupportedCompressionType,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_have_no_gaps() {
        for (code, &error) in (-1..).zip(ErrorCode::ALL) {
            assert_eq!(error.code(), code);
            assert_eq!(ErrorCode::from_code(code), Some(error));
        }
        assert_eq!(ErrorCode::ALL.len(), 138);
        assert_eq!(ErrorCode::from_code(137), None);
        assert_eq!(ErrorCode::RebootstrapRequired.to_string(), "REBOOTSTRAP_REQUIRED");
    }
}
