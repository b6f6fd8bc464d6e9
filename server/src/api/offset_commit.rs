//! OffsetCommit, versions 2 to 10.
//!
//! Commits offsets of a group. The response is sent when they are durable. Topics are identified by name up to version
//! 9, and by id from version 10. Offsets of unknown topics and partitions are rejected, the others are committed.
//!
//! Members of the consumer protocol (KIP-848) need version 9, and send their epoch in place of a generation.

use std::collections::VecDeque;

use millrace_coordinators::group::call::{
    GroupError, OffsetCommitCall, OffsetCommitPartition, OffsetCommitTopic, TopicResults,
};
use millrace_metadata::MetadataImage;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::fanout;
use crate::protocol::ErrorCode;
use crate::protocol::messages::offset_commit::{
    OffsetCommitRequestTopic, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use crate::protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let version = context.version();
    let group = Resource::Group(&request.group_id);
    let group_authorization = broker.authorize(context, Operation::Read, group);
    let authorize =
        |topic: &str| broker.authorize(context, Operation::Read, Resource::Topic(topic));
    let (mut response_topics, topics) = check_topics(
        version >= 10,
        &broker.image(),
        &request.topics,
        group_authorization,
        authorize,
    );
    let response = |topics| OffsetCommitResponse { topics, ..OffsetCommitResponse::default() };
    if topics.is_empty() {
        return response(response_topics);
    }
    let retention_ms = Some(request.retention_time_ms).filter(|ms| version <= 4 && *ms != -1);
    let call = OffsetCommitCall {
        group_id: request.group_id.to_string(),
        generation: request.generation_id_or_member_epoch,
        member_id: request.member_id.to_string(),
        instance_id: request.group_instance_id.map(|id| id.to_string()),
        supports_member_epoch: version >= 9,
        retention_ms,
        topics,
    };
    let results = match fanout::call_group(&broker.client, &request.group_id, call).await {
        Ok(Ok(results)) => Ok(results),
        Ok(Err(error)) => Err(error_code(version, &error)),
        Err(error) => Err(error.error_code()),
    };
    apply_results(&mut response_topics, results, |error| error_code(version, error));
    response(response_topics)
}

/// Marks partitions whose offsets are being committed, until the result is known.
const PENDING: i16 = i16::MIN;

/// The responses for topics that are identified by id or by name, and the offsets to commit. If the request is not `authorized`, every
/// topic has that error, whether or not it exists.
pub(super) fn check_topics(
    by_id: bool,
    image: &MetadataImage,
    topics: &[OffsetCommitRequestTopic],
    authorized: Result<(), ErrorCode>,
    authorize: impl Fn(&str) -> Result<(), ErrorCode>,
) -> (Vec<OffsetCommitResponseTopic>, Vec<OffsetCommitTopic>) {
    let checked = topics.iter().map(|topic| check(by_id, image, topic, authorized, &authorize));
    let (responses, valid): (_, Vec<_>) = checked.unzip();
    (responses, valid.into_iter().flatten().collect())
}

fn check(
    by_id: bool,
    image: &MetadataImage,
    topic: &OffsetCommitRequestTopic,
    authorized: Result<(), ErrorCode>,
    authorize: impl Fn(&str) -> Result<(), ErrorCode>,
) -> (OffsetCommitResponseTopic, Option<OffsetCommitTopic>) {
    let found = if let Err(error) = authorized {
        Err(error)
    } else if by_id {
        let found = image.topics.by_id(topic.topic_id).ok_or(ErrorCode::UnknownTopicId);
        found.and_then(|found| authorize(&found.name).map(|()| found))
    } else {
        let found = image.topics.by_name(&topic.name);
        authorize(&topic.name).and_then(|()| found.ok_or(ErrorCode::UnknownTopicOrPartition))
    };
    let mut partitions = Vec::with_capacity(topic.partitions.len());
    let mut valid = Vec::new();
    for partition in &topic.partitions {
        let index = partition.partition_index;
        let error_code = match found {
            Err(error) => error.code(),
            Ok(found) if found.partition(index).is_none() => {
                ErrorCode::UnknownTopicOrPartition.code()
            }
            Ok(_) => {
                valid.push(OffsetCommitPartition {
                    partition: index,
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.committed_metadata.as_ref().map(ToString::to_string),
                });
                PENDING
            }
        };
        partitions.push(OffsetCommitResponsePartition { partition_index: index, error_code });
    }
    let (name, topic_id) = (topic.name.clone(), topic.topic_id);
    let response = OffsetCommitResponseTopic { name, topic_id, partitions };
    let commit = found.ok().filter(|_| !valid.is_empty()).map(|found| OffsetCommitTopic {
        name: found.name.to_string(),
        topic_id: found.id,
        partitions: valid,
    });
    (response, commit)
}

/// Sets the results of pending partitions. They have the order of the call.
pub(super) fn apply_results(
    topics: &mut [OffsetCommitResponseTopic],
    results: Result<Vec<TopicResults>, ErrorCode>,
    error_code: impl Fn(&GroupError) -> ErrorCode,
) {
    let (mut results, default_error) = match results {
        Ok(results) => {
            let results = results.into_iter().flat_map(|topic| topic.partitions);
            (results.collect(), ErrorCode::UnknownServerError)
        }
        Err(error) => (VecDeque::new(), error),
    };
    let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for partition in partitions.filter(|partition| partition.error_code == PENDING) {
        let error = match results.pop_front() {
            Some((_, Ok(()))) => ErrorCode::None,
            Some((_, Err(error))) => error_code(&error),
            None => default_error,
        };
        partition.error_code = error.code();
    }
}

/// Clients that use versions below 9 do not know `GROUP_ID_NOT_FOUND`.
fn error_code(version: i16, error: &GroupError) -> ErrorCode {
    match error {
        GroupError::GroupIdNotFound if version < 9 => ErrorCode::IllegalGeneration,
        error => error.error_code(),
    }
}

#[cfg(test)]
mod tests {
    use millrace_formats::types::Uuid;

    use super::*;
    use crate::protocol::messages::offset_commit::OffsetCommitRequestPartition;

    #[test]
    fn offsets_of_unknown_and_unauthorized_topics_are_rejected() {
        let partition = OffsetCommitRequestPartition::default();
        let topic = OffsetCommitRequestTopic {
            name: "orders".into(),
            topic_id: Uuid(7),
            partitions: vec![partition],
        };
        let image = MetadataImage::default();
        for (version, code, denied_code) in [(2, 3, 29), (9, 3, 29), (10, 100, 100)] {
            let (response, valid) = check(version >= 10, &image, &topic, Ok(()), |_| Ok(()));
            assert_eq!(valid, None);
            assert_eq!(response.partitions[0].error_code, code, "version {version}");
            let denied = |_: &str| Err(ErrorCode::TopicAuthorizationFailed);
            let (response, _) = check(version >= 10, &image, &topic, Ok(()), denied);
            assert_eq!(response.partitions[0].error_code, denied_code, "version {version}");
        }
    }

    #[test]
    fn results_are_assigned_to_pending_partitions() {
        let partition = |partition_index, error_code| OffsetCommitResponsePartition {
            partition_index,
            error_code,
        };
        let topics = || {
            let one = vec![partition(0, PENDING), partition(9, 3), partition(1, PENDING)];
            let two = vec![partition(0, PENDING)];
            [one, two].map(|partitions| OffsetCommitResponseTopic {
                partitions,
                ..OffsetCommitResponseTopic::default()
            })
        };
        let codes = |topics: &[OffsetCommitResponseTopic]| {
            let partitions = topics.iter().flat_map(|topic| &topic.partitions);
            partitions.map(|partition| partition.error_code).collect::<Vec<_>>()
        };
        let result =
            |partitions| TopicResults { name: String::new(), topic_id: Uuid::ZERO, partitions };
        let mut filled = topics();
        let error = Err(GroupError::OffsetMetadataTooLarge);
        let results = vec![result(vec![(0, Ok(())), (1, error)]), result(vec![(0, Ok(()))])];
        apply_results(&mut filled, Ok(results), ToErrorCode::error_code);
        assert_eq!(codes(&filled), [0, 3, 12, 0]);
        let mut filled = topics();
        apply_results(&mut filled, Err(ErrorCode::NotCoordinator), ToErrorCode::error_code);
        assert_eq!(codes(&filled), [16, 3, 16, 16]);
    }
}
