//! Kafka error codes: their names and how clients treat them.

use millrace_protocol::ErrorCode;

/// The offset is not in the log.
pub const OFFSET_OUT_OF_RANGE: i16 = ErrorCode::OffsetOutOfRange.code();
/// The broker does not know the topic or partition.
pub const UNKNOWN_TOPIC_OR_PARTITION: i16 = ErrorCode::UnknownTopicOrPartition.code();
/// A topic of this name exists.
pub const TOPIC_ALREADY_EXISTS: i16 = ErrorCode::TopicAlreadyExists.code();
/// The response to a retried batch that had already been appended.
pub const DUPLICATE_SEQUENCE_NUMBER: i16 = ErrorCode::DuplicateSequenceNumber.code();
/// The broker has not completed the request in time.
pub const REQUEST_TIMED_OUT: i16 = ErrorCode::RequestTimedOut.code();
/// The partition has no leader.
pub const LEADER_NOT_AVAILABLE: i16 = ErrorCode::LeaderNotAvailable.code();

/// Whether the request may succeed later, or at another broker.
pub fn is_retriable(code: i16) -> bool {
    matches!(
        ErrorCode::from_code(code),
        Some(
            ErrorCode::UnknownTopicOrPartition
                | ErrorCode::LeaderNotAvailable
                | ErrorCode::NotLeaderOrFollower
                | ErrorCode::RequestTimedOut
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator
                | ErrorCode::NotController
                | ErrorCode::NotEnoughReplicas
                | ErrorCode::NotEnoughReplicasAfterAppend
                | ErrorCode::KafkaStorageError
                | ErrorCode::FencedLeaderEpoch
                | ErrorCode::UnknownLeaderEpoch
                | ErrorCode::UnknownTopicId
                | ErrorCode::ReplicaNotAvailable
                | ErrorCode::NetworkException
                | ErrorCode::OffsetNotAvailable
                | ErrorCode::UnstableOffsetCommit
                | ErrorCode::ShareSessionNotFound
                | ErrorCode::InvalidShareSessionEpoch
                | ErrorCode::ShareSessionLimitReached
        )
    )
}

/// Whether the batch may have been appended despite the error.
pub fn may_have_been_appended(code: i16) -> bool {
    matches!(
        ErrorCode::from_code(code),
        Some(ErrorCode::RequestTimedOut | ErrorCode::NotEnoughReplicasAfterAppend)
    )
}

/// Whether the broker does not know the producer id or expects another sequence number.
pub fn is_sequence_error(code: i16) -> bool {
    matches!(
        ErrorCode::from_code(code),
        Some(
            ErrorCode::OutOfOrderSequenceNumber
                | ErrorCode::UnknownProducerId
                | ErrorCode::InvalidProducerEpoch
        )
    )
}

/// `ERROR_<code>` for an unknown code.
pub fn name(code: i16) -> String {
    ErrorCode::from_code(code)
        .map_or_else(|| format!("ERROR_{code}"), |known| known.name().to_owned())
}
