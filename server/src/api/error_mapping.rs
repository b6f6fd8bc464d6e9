//! Maps errors of the engine to Kafka's error codes. The matches are exhaustive, so that a new error does not compile
//! until it has an error code.

use millrace_engine::group::GroupError;
use millrace_engine::metadata::controller::ControllerError;
use millrace_engine::partition::AppendError;
use millrace_engine::partition::producers::ProducerError;
use millrace_engine::record::validate::{BatchValidationError, RejectedRecord};
use millrace_engine::shard::call::{CoordinatorError, LogDirOffline, ReadError};
use millrace_engine::shard::log_dir_moves::MoveError;
use millrace_engine::transaction::TransactionError;

use crate::protocol::ErrorCode;

impl From<&AppendError> for ErrorCode {
    fn from(error: &AppendError) -> Self {
        match error {
            AppendError::NotLeader => Self::NotLeaderOrFollower,
            AppendError::Storage => Self::KafkaStorageError,
            AppendError::NotEnoughReplicas => Self::NotEnoughReplicas,
            AppendError::TimedOut => Self::RequestTimedOut,
            AppendError::Batch(error) => Self::from(error),
            AppendError::Producer(error) => Self::from(error),
            AppendError::LargerThanSegment { .. } => Self::RecordListTooLarge,
        }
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

/// The invalid records of a rejected batch, for the `record_errors` field (KIP-467).
#[must_use]
pub fn record_errors(error: &AppendError) -> &[RejectedRecord] {
    match error {
        AppendError::Batch(error) => match error {
            BatchValidationError::InvalidRecords(records)
            | BatchValidationError::InvalidTimestamps(records) => records,
            BatchValidationError::Corrupt(_)
            | BatchValidationError::Invalid(_)
            | BatchValidationError::TooLarge { .. }
            | BatchValidationError::UnsupportedCompression(_) => &[],
        },
        AppendError::NotLeader
        | AppendError::Storage
        | AppendError::NotEnoughReplicas
        | AppendError::TimedOut
        | AppendError::Producer(_)
        | AppendError::LargerThanSegment { .. } => &[],
    }
}

impl From<&ProducerError> for ErrorCode {
    fn from(error: &ProducerError) -> Self {
        match error {
            ProducerError::InvalidEpoch { .. } => Self::InvalidProducerEpoch,
            ProducerError::OutOfOrderSequence { .. } => Self::OutOfOrderSequenceNumber,
            ProducerError::InvalidTransactionState { .. } => Self::InvalidTxnState,
            ProducerError::CoordinatorFenced { .. } => Self::TransactionCoordinatorFenced,
        }
    }
}

impl From<MoveError> for ErrorCode {
    fn from(error: MoveError) -> Self {
        match error {
            // Kafka's tools try again.
            MoveError::NotFound | MoveError::AlmostDone => Self::ReplicaNotAvailable,
            MoveError::Storage => Self::KafkaStorageError,
        }
    }
}

impl From<&ReadError> for ErrorCode {
    fn from(error: &ReadError) -> Self {
        match error {
            // Kafka returns the same error while it creates a partition. Clients retry.
            ReadError::NotLeader | ReadError::Opening => Self::NotLeaderOrFollower,
            ReadError::NotAvailable => Self::OffsetNotAvailable,
            ReadError::OutOfRange { .. } => Self::OffsetOutOfRange,
            ReadError::FencedEpoch => Self::FencedLeaderEpoch,
            ReadError::UnknownEpoch => Self::UnknownLeaderEpoch,
            ReadError::Storage => Self::KafkaStorageError,
            // Consumers report this error and the offset to the application, whereas they would retry forever after a
            // storage error. Kafka also uses it for malformed batches.
            ReadError::Corrupt => Self::CorruptMessage,
            ReadError::Policy => Self::PolicyViolation,
            ReadError::TimedOut => Self::RequestTimedOut,
        }
    }
}

impl From<&CoordinatorError> for ErrorCode {
    fn from(error: &CoordinatorError) -> Self {
        match error {
            // Like in Kafka, the client looks up the coordinator again.
            CoordinatorError::NotCoordinator | CoordinatorError::Storage => Self::NotCoordinator,
            // Like in Kafka, the client tries the same coordinator again.
            CoordinatorError::NotReplicated => Self::CoordinatorNotAvailable,
            CoordinatorError::LoadInProgress => Self::CoordinatorLoadInProgress,
        }
    }
}

impl From<&TransactionError> for ErrorCode {
    fn from(error: &TransactionError) -> Self {
        match error {
            TransactionError::InvalidTransactionalId => Self::InvalidRequest,
            TransactionError::InvalidTimeout => Self::InvalidTransactionTimeout,
            TransactionError::InvalidProducerIdMapping => Self::InvalidProducerIdMapping,
            TransactionError::ProducerFenced => Self::ProducerFenced,
            // The state has changed again while the handler got a producer id.
            TransactionError::ConcurrentTransactions | TransactionError::NeedsProducerId => {
                Self::ConcurrentTransactions
            }
            TransactionError::InvalidState => Self::InvalidTxnState,
            TransactionError::NotFound => Self::TransactionalIdNotFound,
            // As in Kafka: MESSAGE_TOO_LARGE would seem to be about the producer's records.
            TransactionError::TooLarge => Self::UnknownServerError,
            TransactionError::Full => Self::PolicyViolation,
            TransactionError::NotCoordinator => Self::NotCoordinator,
        }
    }
}

/// Replaces `PRODUCER_FENCED` for requests whose `version` is before the `first` one that has it (KIP-588).
pub(super) fn fenced_before(first: i16, version: i16, error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced if version < first => ErrorCode::InvalidProducerEpoch,
        error => error,
    }
}

impl From<&LogDirOffline> for ErrorCode {
    fn from(LogDirOffline: &LogDirOffline) -> Self {
        Self::KafkaStorageError
    }
}

impl From<&GroupError> for ErrorCode {
    fn from(error: &GroupError) -> Self {
        match error {
            GroupError::NotCoordinator => Self::NotCoordinator,
            GroupError::InvalidGroupId => Self::InvalidGroupId,
            GroupError::InvalidSessionTimeout => Self::InvalidSessionTimeout,
            GroupError::InconsistentGroupProtocol => Self::InconsistentGroupProtocol,
            GroupError::MemberIdRequired { .. } => Self::MemberIdRequired,
            GroupError::UnknownMemberId => Self::UnknownMemberId,
            GroupError::FencedInstanceId => Self::FencedInstanceId,
            GroupError::IllegalGeneration => Self::IllegalGeneration,
            GroupError::RebalanceInProgress => Self::RebalanceInProgress,
            GroupError::GroupMaxSizeReached => Self::GroupMaxSizeReached,
            // Like in Kafka: the state of the group could not be stored.
            GroupError::GroupTooLarge => Self::UnknownServerError,
            GroupError::GroupIdNotFound
            | GroupError::NotConsumerGroup
            | GroupError::CannotUpgrade(_) => Self::GroupIdNotFound,
            GroupError::NonEmptyGroup => Self::NonEmptyGroup,
            GroupError::GroupSubscribedToTopic => Self::GroupSubscribedToTopic,
            GroupError::OffsetMetadataTooLarge => Self::OffsetMetadataTooLarge,
            GroupError::InvalidCommitOffsetSize => Self::InvalidCommitOffsetSize,
            GroupError::FencedMemberEpoch => Self::FencedMemberEpoch,
            GroupError::StaleMemberEpoch => Self::StaleMemberEpoch,
            GroupError::UnreleasedInstanceId => Self::UnreleasedInstanceId,
            GroupError::UnsupportedVersion => Self::UnsupportedVersion,
        }
    }
}

impl From<&ControllerError> for ErrorCode {
    fn from(error: &ControllerError) -> Self {
        match error {
            ControllerError::UnknownTopicOrPartition(_) => Self::UnknownTopicOrPartition,
            ControllerError::UnknownTopicId(_) => Self::UnknownTopicId,
            ControllerError::ResourceNotFound(_) => Self::ResourceNotFound,
            ControllerError::DuplicateResource(_) => Self::DuplicateResource,
            ControllerError::UnacceptableCredential(_) => Self::UnacceptableCredential,
            ControllerError::UnsupportedSaslMechanism(_) => Self::UnsupportedSaslMechanism,
            ControllerError::TopicExists(_) => Self::TopicAlreadyExists,
            ControllerError::InvalidTopic(_) => Self::InvalidTopicException,
            ControllerError::InvalidPartitions(_) => Self::InvalidPartitions,
            ControllerError::InvalidReplicationFactor(_) => Self::InvalidReplicationFactor,
            ControllerError::InvalidReplicaAssignment(_) => Self::InvalidReplicaAssignment,
            ControllerError::InvalidConfig(_) => Self::InvalidConfig,
            ControllerError::InvalidRequest(_) => Self::InvalidRequest,
            ControllerError::PolicyViolation(_) => Self::PolicyViolation,
            ControllerError::TopicDeletionDisabled(_) => Self::TopicDeletionDisabled,
            ControllerError::BrokerNotRegistered(_) => Self::BrokerIdNotRegistered,
            ControllerError::ControllerNotRegistered(_) => Self::ControllerIdNotRegistered,
            ControllerError::StaleBrokerEpoch(_) => Self::StaleBrokerEpoch,
            ControllerError::InvalidRegistration(_) => Self::InvalidRegistration,
            ControllerError::UnsupportedVersion(_) => Self::UnsupportedVersion,
            ControllerError::InvalidUpdateVersion(_) => Self::InvalidUpdateVersion,
            ControllerError::NoReassignmentInProgress(_) => Self::NoReassignmentInProgress,
            ControllerError::ElectionNotNeeded(_) => Self::ElectionNotNeeded,
            ControllerError::PreferredLeaderNotAvailable(_) => Self::PreferredLeaderNotAvailable,
            ControllerError::EligibleLeadersNotAvailable(_) => Self::EligibleLeadersNotAvailable,
        }
    }
}
