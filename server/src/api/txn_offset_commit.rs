//! TxnOffsetCommit, versions 0 to 6.
//!
//! Commits offsets of a group within a transaction. They take effect when the transaction commits. The partition of `__consumer_offsets` must
//! belong to the transaction, and from version 5 this request adds it. From version 3 the group checks the member (KIP-447). Topics are
//! identified by name up to version 5, and by id from version 6.

use millrace_coordinators::coordinator::ProducerIdAndEpoch;
use millrace_coordinators::group::call::{
    GroupError, OffsetCommitCall, OffsetCommitTopic, TopicResults, TxnOffsetCommitCall,
    TxnOffsetCommitError,
};

use super::authorization::{Operation, Resource};
use super::offset_commit::{apply_results, check_topics};
use super::transactions::verification::{Transaction, TransactionProtocol, verify};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::fanout;
use crate::protocol::ErrorCode;
use crate::protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponseTopic,
};
use crate::protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequestTopic, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use crate::protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};

/// The first version whose producers know `TRANSACTION_ABORTABLE`.
const ABORTABLE_VERSION: i16 = 4;
/// The first version with topic ids, `GROUP_ID_NOT_FOUND` and `STALE_MEMBER_EPOCH` (KIP-1319).
const TOPIC_ID_VERSION: i16 = 6;

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    mut request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let version = context.version();
    let transactional_id = Resource::TransactionalId(&request.transactional_id);
    let authorized = broker.authorize(context, Operation::Write, transactional_id).and_then(|()| {
        broker.authorize(context, Operation::Read, Resource::Group(&request.group_id))
    });
    let authorize =
        |topic: &str| broker.authorize(context, Operation::Read, Resource::Topic(topic));
    let requested: Vec<_> = request.topics.drain(..).map(to_commit_topic).collect();
    let by_id = version >= TOPIC_ID_VERSION;
    let (mut responses, topics) =
        check_topics(by_id, &broker.image(), &requested, authorized, authorize);
    if !topics.is_empty() {
        let results = commit(broker, version, request, topics).await;
        let results = results.map_err(|error| error_for_producer(version, error));
        apply_results(&mut responses, results, |error| error_code(version, error));
    }
    let topics = responses.into_iter().map(to_response_topic).collect();
    TxnOffsetCommitResponse { topics, ..TxnOffsetCommitResponse::default() }
}

async fn commit(
    broker: &Broker,
    version: i16,
    request: TxnOffsetCommitRequest,
    topics: Vec<OffsetCommitTopic>,
) -> Result<Vec<TopicResults>, ErrorCode> {
    let (client, group_id) = (&broker.client, &request.group_id);
    if group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let log = fanout::group_partition(client, group_id).ok_or(ErrorCode::NotCoordinator)?;
    let producer = ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch };
    if producer.id < 0 {
        return Err(ErrorCode::InvalidProducerIdMapping);
    }
    let protocol = TransactionProtocol::of(version, ABORTABLE_VERSION);
    let id = request.transactional_id.as_str().into();
    let verified =
        verify(broker, &Transaction { id, producer, protocol }, &[(log, -1)]).await.pop();
    let verification = verified.expect("one result for each write")?;
    let commit = OffsetCommitCall {
        group_id: group_id.to_string(),
        generation: request.generation_id,
        member_id: request.member_id.to_string(),
        instance_id: request.group_instance_id.as_ref().map(ToString::to_string),
        supports_member_epoch: true,
        retention_ms: None,
        topics,
    };
    let call = TxnOffsetCommitCall { commit, producer, verification };
    let reply = client.call_group(log, call).await.map_err(|error| error.error_code())?;
    reply.map_err(|error| match error {
        TxnOffsetCommitError::InvalidProducerEpoch => ErrorCode::InvalidProducerEpoch,
        TxnOffsetCommitError::InvalidTxnState => ErrorCode::InvalidTxnState,
        TxnOffsetCommitError::Group(error) => error_code(version, &error),
    })
}

fn error_code(version: i16, error: &GroupError) -> ErrorCode {
    match error {
        GroupError::GroupIdNotFound | GroupError::StaleMemberEpoch
            if version < TOPIC_ID_VERSION =>
        {
            ErrorCode::IllegalGeneration
        }
        error => error.error_code(),
    }
}

/// Converts errors of the partition and of the transaction coordinator to those that producers expect from a group coordinator.
const fn error_for_producer(version: i16, error: ErrorCode) -> ErrorCode {
    match error {
        // Producers before Kafka 2.0 do not know that a coordinator can be loading.
        ErrorCode::NetworkException | ErrorCode::CoordinatorLoadInProgress if version < 2 => {
            ErrorCode::CoordinatorNotAvailable
        }
        // The producer tries again without looking up the coordinator.
        ErrorCode::NetworkException => ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::UnknownTopicOrPartition => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        error => error,
    }
}

fn to_commit_topic(topic: TxnOffsetCommitRequestTopic) -> OffsetCommitRequestTopic {
    let partitions = topic.partitions.into_iter().map(|partition| OffsetCommitRequestPartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        committed_metadata: partition.committed_metadata,
    });
    let (name, topic_id) = (topic.name, topic.topic_id);
    OffsetCommitRequestTopic { name, topic_id, partitions: partitions.collect() }
}

fn to_response_topic(topic: OffsetCommitResponseTopic) -> TxnOffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| TxnOffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: partition.error_code,
    });
    let partitions = partitions.collect();
    TxnOffsetCommitResponseTopic { name: topic.name, topic_id: topic.topic_id, partitions }
}
