//! OffsetFetch, versions 1 to 10.
//!
//! Fetches the committed offsets of one group, or of several from version 8. From version 2, null topics request all
//! topics of a group. From version 10, topics are identified by id. With `require_stable` (from version 7), the
//! response waits for commits in progress, and a partition with an offset in an open transaction has the error
//! `UNSTABLE_OFFSET_COMMIT` (KIP-447). A partition without a committed offset has the offset -1 and no error. Offsets
//! committed to a deleted topic with the same name do not count.
//!
//! From version 9, a member of a consumer group (KIP-848) sends its id and epoch, which must be current.

use std::collections::BTreeSet;

use millrace_coordinators::group::call::{
    OffsetFetchCall, OffsetFetchTopic, PartitionOffset, TopicOffsets,
};
use millrace_formats::types::TopicId;
use millrace_metadata::MetadataImage;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::fanout;
use crate::protocol::ErrorCode;
use crate::protocol::messages::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchRequestGroupTopic, OffsetFetchResponseGroup,
    OffsetFetchResponseGroupTopic, OffsetFetchResponseGroupTopicPartition,
    OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use crate::protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let version = context.version();
    let require_stable = request.require_stable;
    let groups = if version >= 8 { request.groups } else { vec![legacy_request_group(request)] };
    let mut responses = Vec::with_capacity(groups.len());
    // All offsets of a group are returned once, so that a small request cannot cause a huge response.
    let mut seen = BTreeSet::new();
    for group in groups {
        if group.topics.is_none() && !seen.insert(group.group_id.to_string()) {
            continue;
        }
        responses.push(match fetch_group(broker, context, &group, require_stable).await {
            Ok(topics) => OffsetFetchResponseGroup {
                group_id: group.group_id,
                topics,
                error_code: ErrorCode::None.code(),
            },
            Err(error) => error_response(version, group, error),
        });
    }
    if version >= 8 {
        return OffsetFetchResponse { groups: responses, ..OffsetFetchResponse::default() };
    }
    responses.into_iter().next().map(legacy_response).unwrap_or_default()
}

/// Converts the request of a version below 8, which contains a single group.
fn legacy_request_group(request: OffsetFetchRequest) -> OffsetFetchRequestGroup {
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| OffsetFetchRequestGroupTopic {
            name: topic.name,
            topic_id: TopicId::ZERO,
            partition_indexes: topic.partition_indexes,
        });
        topics.collect()
    });
    OffsetFetchRequestGroup {
        group_id: request.group_id,
        topics,
        ..OffsetFetchRequestGroup::default()
    }
}

async fn fetch_group(
    broker: &Broker,
    context: &RequestContext,
    group: &OffsetFetchRequestGroup,
    require_stable: bool,
) -> Result<Vec<OffsetFetchResponseGroupTopic>, ErrorCode> {
    broker.authorize(context, Operation::Describe, Resource::Group(&group.group_id))?;
    let authorize =
        |topic: &str| broker.authorize(context, Operation::Describe, Resource::Topic(topic));
    let image = broker.image();
    let mut errors = Vec::new();
    let topics = group.topics.as_ref().map(|topics| {
        let mut valid = Vec::with_capacity(topics.len());
        for topic in topics {
            let found = find_topic(context.version(), &image, topic);
            match found.and_then(|found| authorize(&found.name).map(|()| found)) {
                Ok(topic) => valid.push(topic),
                Err(error) => errors.push(topic_error(topic.clone(), error)),
            }
        }
        valid
    });
    let is_all = topics.is_none();
    let member = (group.member_id.is_some() || group.member_epoch >= 0)
        .then(|| (group.member_id.as_deref().unwrap_or_default().to_owned(), group.member_epoch));
    let group_id = group.group_id.to_string();
    let call = OffsetFetchCall { group_id, topics, require_stable, member };
    let offsets = fanout::try_call_group(&broker.client, &group.group_id, call).await?;
    // If all topics are requested, those that the client may not describe are omitted.
    let is_visible =
        |topic: &str| broker.is_authorized(context, Operation::Describe, Resource::Topic(topic));
    let visible = offsets.into_iter().filter(|topic| !is_all || is_visible(&topic.name));
    let topics = visible.filter_map(|topic| topic_response(context.version(), &image, topic));
    Ok(topics.chain(errors).collect())
}

fn find_topic(
    version: i16,
    image: &MetadataImage,
    topic: &OffsetFetchRequestGroupTopic,
) -> Result<OffsetFetchTopic, ErrorCode> {
    let (name, topic_id) = match version {
        ..10 => (topic.name.to_string(), image.topics.id_of(&topic.name).unwrap_or_default()),
        _ => {
            let known = image.topics.by_id(topic.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
            (known.name.to_string(), topic.topic_id)
        }
    };
    Ok(OffsetFetchTopic { name, topic_id, partitions: topic.partition_indexes.clone() })
}

/// Returns `None` if the offsets belong to a deleted topic, or if the response needs a topic id and there is none.
fn topic_response(
    version: i16,
    image: &MetadataImage,
    offsets: TopicOffsets,
) -> Option<OffsetFetchResponseGroupTopic> {
    let committed_id = Some(offsets.topic_id).filter(|id| !id.is_zero());
    let current_id = image.topics.id_of(&offsets.name);
    if committed_id.is_some() && committed_id != current_id {
        return None;
    }
    let topic_id = match version {
        ..10 => TopicId::ZERO,
        _ => current_id?,
    };
    Some(OffsetFetchResponseGroupTopic {
        name: offsets.name.into(),
        topic_id,
        partitions: offsets.partitions.into_iter().map(partition).collect(),
    })
}

fn partition(found: PartitionOffset) -> OffsetFetchResponseGroupTopicPartition {
    let error = if found.is_unstable { ErrorCode::UnstableOffsetCommit } else { ErrorCode::None };
    OffsetFetchResponseGroupTopicPartition {
        partition_index: found.partition,
        committed_offset: found.offset,
        committed_leader_epoch: found.leader_epoch,
        metadata: Some(found.metadata.into()),
        error_code: error.code(),
    }
}

fn topic_error(
    topic: OffsetFetchRequestGroupTopic,
    error: ErrorCode,
) -> OffsetFetchResponseGroupTopic {
    let partitions = topic.partition_indexes.into_iter();
    OffsetFetchResponseGroupTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: partitions
            .map(|partition_index| OffsetFetchResponseGroupTopicPartition {
                partition_index,
                committed_offset: -1,
                committed_leader_epoch: -1,
                metadata: Some(Default::default()),
                error_code: error.code(),
            })
            .collect(),
    }
}

/// The error of a whole group. Version 1 has no top-level error code, so each partition has the error.
fn error_response(
    version: i16,
    group: OffsetFetchRequestGroup,
    error: ErrorCode,
) -> OffsetFetchResponseGroup {
    let topics = match version {
        ..2 => group.topics.unwrap_or_default(),
        _ => Vec::new(),
    };
    let topics = topics.into_iter().map(|topic| topic_error(topic, error)).collect();
    OffsetFetchResponseGroup { group_id: group.group_id, topics, error_code: error.code() }
}

fn legacy_response(group: OffsetFetchResponseGroup) -> OffsetFetchResponse {
    let partition =
        |partition: OffsetFetchResponseGroupTopicPartition| OffsetFetchResponsePartition {
            partition_index: partition.partition_index,
            committed_offset: partition.committed_offset,
            committed_leader_epoch: partition.committed_leader_epoch,
            metadata: partition.metadata,
            error_code: partition.error_code,
        };
    let topics = group.topics.into_iter().map(|topic| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    OffsetFetchResponse {
        topics: topics.collect(),
        error_code: group.error_code,
        ..OffsetFetchResponse::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(topic_id: TopicId) -> OffsetFetchRequestGroup {
        let topic = OffsetFetchRequestGroupTopic {
            name: "orders".into(),
            topic_id,
            partition_indexes: vec![4],
        };
        OffsetFetchRequestGroup {
            group_id: "g".into(),
            topics: Some(vec![topic]),
            ..OffsetFetchRequestGroup::default()
        }
    }

    #[test]
    fn group_errors_are_per_partition_in_version_1_only() {
        let response =
            legacy_response(error_response(1, group(TopicId::ZERO), ErrorCode::NotCoordinator));
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.partition_index, partition.committed_offset), (4, -1));
        assert_eq!(partition.error_code, 16);
        let response =
            legacy_response(error_response(2, group(TopicId::ZERO), ErrorCode::NotCoordinator));
        assert_eq!((response.topics.len(), response.error_code), (0, 16));
    }

    #[test]
    fn an_offset_in_an_open_transaction_is_reported_as_unstable() {
        let found = |is_unstable| PartitionOffset {
            partition: 4,
            offset: -1,
            leader_epoch: -1,
            metadata: String::new(),
            is_unstable,
        };
        assert_eq!([true, false].map(|it| partition(found(it)).error_code), [88, 0]);
    }

    #[test]
    fn unknown_topic_ids_are_rejected_and_deleted_topics_are_omitted() {
        let image = MetadataImage::default();
        let id = millrace_formats::types::Uuid(7);
        let requested = group(id).topics.expect("there is a topic").remove(0);
        let unknown = find_topic(10, &image, &requested);
        assert_eq!(unknown.expect_err("the id is unknown"), ErrorCode::UnknownTopicId);
        assert_eq!(
            find_topic(9, &image, &requested).expect("names are not checked").name,
            "orders"
        );
        let offsets =
            TopicOffsets { name: "gone".into(), topic_id: TopicId::ZERO, partitions: vec![] };
        assert_eq!(topic_response(10, &image, offsets.clone()), None);
        assert!(topic_response(9, &image, offsets.clone()).is_some());
        let of_deleted_topic = TopicOffsets { topic_id: id, ..offsets };
        assert_eq!(topic_response(9, &image, of_deleted_topic), None);
    }
}
