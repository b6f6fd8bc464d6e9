//! Maps errors of the engine to Kafka's error codes. The matches are exhaustive, so that a new error does not compile
//! until it has an error code.

use millrace_coordinators::group::GroupError;
use millrace_coordinators::share::coordinator::StateError;
use millrace_coordinators::share::partition::AcknowledgeError;
use millrace_coordinators::transaction::TransactionError;
use millrace_engine::partition::AppendError;
use millrace_engine::partition::producers::ProducerError;
use millrace_engine::shard::call::{CoordinatorError, LogDirOffline, ReadError};
use millrace_engine::shard::log_dir_moves::MoveError;
use millrace_formats::record::validate::{BatchValidationError, RejectedRecord};
use millrace_metadata::controller::ControllerError;

use crate::protocol::ErrorCode;

/// An error of the engine that clients receive.
pub trait ToErrorCode {
    /// The code that Kafka uses for this error.
    fn error_code(&self) -> ErrorCode;
}

impl ToErrorCode for AppendError {
    fn error_code(&self) -> ErrorCode {
        match self {
            AppendError::NotLeader => ErrorCode::NotLeaderOrFollower,
            AppendError::Storage => ErrorCode::KafkaStorageError,
            AppendError::NotEnoughReplicas => ErrorCode::NotEnoughReplicas,
            AppendError::TimedOut => ErrorCode::RequestTimedOut,
            AppendError::Mirrored => ErrorCode::PolicyViolation,
            AppendError::Batch(error) => error.into(),
            AppendError::Producer(error) => error.error_code(),
            AppendError::LargerThanSegment { .. } => ErrorCode::RecordListTooLarge,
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
        | AppendError::Mirrored
        | AppendError::Producer(_)
        | AppendError::LargerThanSegment { .. } => &[],
    }
}

impl ToErrorCode for ProducerError {
    fn error_code(&self) -> ErrorCode {
        match self {
            ProducerError::InvalidEpoch { .. } => ErrorCode::InvalidProducerEpoch,
            ProducerError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
            // Every client retries this without changing its epoch or sequence, and knows that nothing was stored.
            ProducerError::UnconfirmedSequence { .. } | ProducerError::NoMemory => {
                ErrorCode::NotEnoughReplicas
            }
            ProducerError::InvalidTransactionState { .. } => ErrorCode::InvalidTxnState,
            ProducerError::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
        }
    }
}

impl ToErrorCode for MoveError {
    fn error_code(&self) -> ErrorCode {
        match self {
            // Kafka's tools try again.
            MoveError::NotFound | MoveError::AlmostDone => ErrorCode::ReplicaNotAvailable,
            MoveError::Storage => ErrorCode::KafkaStorageError,
        }
    }
}

impl ToErrorCode for AcknowledgeError {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::Malformed | Self::NotDelivered(_) => ErrorCode::InvalidRequest,
            Self::NotHeld(_) | Self::RenewalDisabled => ErrorCode::InvalidRecordState,
        }
    }
}

impl ToErrorCode for ReadError {
    fn error_code(&self) -> ErrorCode {
        match self {
            // Kafka returns the same error while it creates a partition. Clients retry.
            ReadError::NotLeader | ReadError::Opening => ErrorCode::NotLeaderOrFollower,
            ReadError::NotAvailable => ErrorCode::OffsetNotAvailable,
            ReadError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            ReadError::FencedEpoch => ErrorCode::FencedLeaderEpoch,
            ReadError::UnknownEpoch => ErrorCode::UnknownLeaderEpoch,
            ReadError::Storage => ErrorCode::KafkaStorageError,
            // Consumers report this error and the offset to the application, whereas they would retry forever after a
            // storage error. Kafka also uses it for malformed batches.
            ReadError::Corrupt => ErrorCode::CorruptMessage,
            ReadError::MovedToRemote => ErrorCode::OffsetMovedToTieredStorage,
            // Kafka returns this while it loads its list of remote segments. Clients retry at the same offset.
            ReadError::RemoteUnavailable => ErrorCode::ReplicaNotAvailable,
            ReadError::Policy => ErrorCode::PolicyViolation,
            ReadError::TimedOut => ErrorCode::RequestTimedOut,
        }
    }
}

impl ToErrorCode for CoordinatorError {
    fn error_code(&self) -> ErrorCode {
        match self {
            // Like in Kafka, the client looks up the coordinator again.
            CoordinatorError::NotCoordinator | CoordinatorError::Storage => {
                ErrorCode::NotCoordinator
            }
            // Like in Kafka, the client tries the same coordinator again.
            CoordinatorError::NotReplicated => ErrorCode::CoordinatorNotAvailable,
            CoordinatorError::LoadInProgress => ErrorCode::CoordinatorLoadInProgress,
        }
    }
}

impl ToErrorCode for StateError {
    fn error_code(&self) -> ErrorCode {
        match self {
            StateError::Invalid(_) | StateError::Uninitialized => ErrorCode::InvalidRequest,
            StateError::Memory(_) => ErrorCode::GroupMaxSizeReached,
            StateError::FencedLeaderEpoch => ErrorCode::FencedLeaderEpoch,
            StateError::FencedStateEpoch => ErrorCode::FencedStateEpoch,
            StateError::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
        }
    }
}

impl ToErrorCode for TransactionError {
    fn error_code(&self) -> ErrorCode {
        match self {
            TransactionError::InvalidTransactionalId => ErrorCode::InvalidRequest,
            TransactionError::InvalidTimeout => ErrorCode::InvalidTransactionTimeout,
            TransactionError::InvalidProducerIdMapping => ErrorCode::InvalidProducerIdMapping,
            TransactionError::ProducerFenced => ErrorCode::ProducerFenced,
            // The state has changed again while the handler got a producer id.
            TransactionError::ConcurrentTransactions | TransactionError::NeedsProducerId => {
                ErrorCode::ConcurrentTransactions
            }
            TransactionError::InvalidState => ErrorCode::InvalidTxnState,
            TransactionError::NotFound => ErrorCode::TransactionalIdNotFound,
            // As in Kafka: MESSAGE_TOO_LARGE would seem to be about the producer's records.
            TransactionError::TooLarge => ErrorCode::UnknownServerError,
            // Clients retry this, and room returns when other ids expire.
            TransactionError::Full => ErrorCode::CoordinatorLoadInProgress,
            TransactionError::NotCoordinator => ErrorCode::NotCoordinator,
        }
    }
}

/// Replaces `PRODUCER_FENCED` for requests whose `version` is before the `first` one that has it (KIP-588).
pub fn fenced_before(first: i16, version: i16, error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced if version < first => ErrorCode::InvalidProducerEpoch,
        error => error,
    }
}

impl ToErrorCode for LogDirOffline {
    fn error_code(&self) -> ErrorCode {
        ErrorCode::KafkaStorageError
    }
}

impl ToErrorCode for GroupError {
    fn error_code(&self) -> ErrorCode {
        match self {
            GroupError::NotCoordinator => ErrorCode::NotCoordinator,
            GroupError::InvalidGroupId => ErrorCode::InvalidGroupId,
            GroupError::InvalidSessionTimeout => ErrorCode::InvalidSessionTimeout,
            GroupError::InconsistentGroupProtocol => ErrorCode::InconsistentGroupProtocol,
            GroupError::MemberIdRequired { .. } => ErrorCode::MemberIdRequired,
            GroupError::UnknownMemberId => ErrorCode::UnknownMemberId,
            GroupError::FencedInstanceId => ErrorCode::FencedInstanceId,
            GroupError::IllegalGeneration => ErrorCode::IllegalGeneration,
            GroupError::RebalanceInProgress => ErrorCode::RebalanceInProgress,
            GroupError::GroupMaxSizeReached | GroupError::Memory(_) => {
                ErrorCode::GroupMaxSizeReached
            }
            // Like in Kafka: the state of the group could not be stored.
            GroupError::GroupTooLarge => ErrorCode::UnknownServerError,
            GroupError::GroupIdNotFound
            | GroupError::NotConsumerGroup
            | GroupError::NotStreamsGroup
            | GroupError::NotShareGroup
            | GroupError::CannotUpgrade(_) => ErrorCode::GroupIdNotFound,
            GroupError::InvalidTopology(_) => ErrorCode::StreamsInvalidTopology,
            GroupError::InvalidRequest(_) => ErrorCode::InvalidRequest,
            GroupError::ShareStatePending => ErrorCode::CoordinatorLoadInProgress,
            GroupError::NonEmptyGroup => ErrorCode::NonEmptyGroup,
            GroupError::GroupSubscribedToTopic => ErrorCode::GroupSubscribedToTopic,
            GroupError::OffsetMetadataTooLarge => ErrorCode::OffsetMetadataTooLarge,
            GroupError::InvalidCommitOffsetSize => ErrorCode::InvalidCommitOffsetSize,
            GroupError::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
            GroupError::StaleMemberEpoch => ErrorCode::StaleMemberEpoch,
            GroupError::UnreleasedInstanceId => ErrorCode::UnreleasedInstanceId,
            GroupError::UnsupportedVersion => ErrorCode::UnsupportedVersion,
        }
    }
}

impl ToErrorCode for ControllerError {
    fn error_code(&self) -> ErrorCode {
        match self {
            ControllerError::UnknownTopicOrPartition(_) => ErrorCode::UnknownTopicOrPartition,
            ControllerError::UnknownTopicId(_) => ErrorCode::UnknownTopicId,
            ControllerError::ResourceNotFound(_) => ErrorCode::ResourceNotFound,
            ControllerError::DuplicateResource(_) => ErrorCode::DuplicateResource,
            ControllerError::UnacceptableCredential(_) => ErrorCode::UnacceptableCredential,
            ControllerError::UnsupportedSaslMechanism(_) => ErrorCode::UnsupportedSaslMechanism,
            ControllerError::TopicExists(_) => ErrorCode::TopicAlreadyExists,
            ControllerError::InvalidTopic(_) => ErrorCode::InvalidTopicException,
            ControllerError::InvalidPartitions(_) => ErrorCode::InvalidPartitions,
            ControllerError::InvalidReplicationFactor(_) => ErrorCode::InvalidReplicationFactor,
            ControllerError::InvalidReplicaAssignment(_) => ErrorCode::InvalidReplicaAssignment,
            ControllerError::InvalidConfig(_) => ErrorCode::InvalidConfig,
            ControllerError::InvalidRequest(_) => ErrorCode::InvalidRequest,
            ControllerError::PolicyViolation(_) => ErrorCode::PolicyViolation,
            ControllerError::TopicDeletionDisabled(_) => ErrorCode::TopicDeletionDisabled,
            ControllerError::BrokerNotRegistered(_) => ErrorCode::BrokerIdNotRegistered,
            ControllerError::ControllerNotRegistered(_) => ErrorCode::ControllerIdNotRegistered,
            ControllerError::StaleBrokerEpoch(_) => ErrorCode::StaleBrokerEpoch,
            ControllerError::InvalidRegistration(_) => ErrorCode::InvalidRegistration,
            ControllerError::UnsupportedVersion(_) => ErrorCode::UnsupportedVersion,
            ControllerError::InvalidUpdateVersion(_) => ErrorCode::InvalidUpdateVersion,
            ControllerError::NoReassignmentInProgress(_) => ErrorCode::NoReassignmentInProgress,
            ControllerError::DuplicateBrokerRegistration(_) => {
                ErrorCode::DuplicateBrokerRegistration
            }
            ControllerError::NotController(_) => ErrorCode::NotController,
            ControllerError::FencedLeaderEpoch(_) => ErrorCode::FencedLeaderEpoch,
            ControllerError::IneligibleReplica(_) => ErrorCode::IneligibleReplica,
            ControllerError::NewLeaderElected(_) => ErrorCode::NewLeaderElected,
            ControllerError::TokenNotFound => ErrorCode::DelegationTokenNotFound,
            ControllerError::TokenOwnerMismatch => ErrorCode::DelegationTokenOwnerMismatch,
            ControllerError::TokenExpired => ErrorCode::DelegationTokenExpired,
            ControllerError::NotReplica(_) => ErrorCode::NotLeaderOrFollower,
            ControllerError::ElectionNotNeeded(_) => ErrorCode::ElectionNotNeeded,
            ControllerError::PreferredLeaderNotAvailable(_) => {
                ErrorCode::PreferredLeaderNotAvailable
            }
            ControllerError::EligibleLeadersNotAvailable(_) | ControllerError::LogsNotReported => {
                ErrorCode::EligibleLeadersNotAvailable
            }
        }
    }
}
