//! DescribeTopicPartitions, version 0.
//!
//! Describes topics and their partitions, with pagination (KIP-966).

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_metadata::MetadataImage;
use millrace_metadata::controller::topic_name::{self, is_internal};
use millrace_metadata::topics::{NO_LEADER, PartitionImage, TopicImage};

use super::authorization::{Operation, Resource};
use super::metadata::offline_replicas;
use super::{Broker, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsRequestTopic,
    DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponseNextCursor,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let limit = i32::try_from(broker.config.topics.described_partitions_max).unwrap_or(i32::MAX);
    let limit = usize::try_from(request.response_partition_limit.min(limit)).unwrap_or(0).max(1);
    page(broker, context, &request, limit)
}

/// One page with at most `limit` partitions.
fn page(
    broker: &Broker,
    context: &RequestContext,
    request: &DescribeTopicPartitionsRequest,
    limit: usize,
) -> DescribeTopicPartitionsResponse {
    let image = broker.image();
    let cursor = request.cursor.as_ref().map(|c| (c.topic_name.as_str(), c.partition_index));
    let (first_topic, first_partition) = cursor.unwrap_or_default();
    let is_all = request.topics.is_empty();
    let mut names: BTreeSet<&str> = if is_all {
        image.topics.iter_from(first_topic).map(|topic| &*topic.name).collect()
    } else {
        let requested = request.topics.iter().map(|topic| topic.name.as_str());
        requested.filter(|name| *name >= first_topic).collect()
    };
    let is_cursor_missing = !is_all && cursor.is_some() && !names.contains(first_topic);
    let Ok(first_partition) = usize::try_from(first_partition) else {
        return invalid_cursor(request);
    };
    if is_cursor_missing {
        return invalid_cursor(request);
    }
    let mut response = DescribeTopicPartitionsResponse::default();
    let mut remaining = limit;
    let mut denied = Vec::new();
    names.retain(|name| {
        let resource = Resource::Topic(name);
        // If all topics are requested, those that the client may not describe are omitted.
        if is_all {
            return broker.is_authorized(context, Operation::Describe, resource);
        }
        let authorization = broker.authorize(context, Operation::Describe, resource);
        authorization.map_err(|error| denied.push(topic_error(name, error))).is_ok()
    });
    for name in names {
        let resource = Resource::Topic(name);
        if remaining == 0 {
            response.next_cursor = Some(cursor_at(name, 0));
            break;
        }
        let topic_authorized_operations = broker.authorized_operations(context, resource);
        let Some(topic) = image.topics.by_name(name) else {
            response.topics.push(DescribeTopicPartitionsResponseTopic {
                topic_authorized_operations,
                ..unknown_topic(name)
            });
            continue;
        };
        let start = if name == first_topic { first_partition } else { 0 };
        let end = start.saturating_add(remaining).min(topic.partitions.len());
        let partitions = topic.partitions.get(start..end).unwrap_or_default();
        remaining -= partitions.len();
        response.topics.push(DescribeTopicPartitionsResponseTopic {
            topic_authorized_operations,
            ..described_topic(&image, topic, partitions)
        });
        if end < topic.partitions.len() {
            response.next_cursor = Some(cursor_at(name, end));
            break;
        }
    }
    response.topics.append(&mut denied);
    response
}

fn cursor_at(name: &str, partition: usize) -> DescribeTopicPartitionsResponseNextCursor {
    DescribeTopicPartitionsResponseNextCursor {
        topic_name: name.into(),
        partition_index: i32::try_from(partition).unwrap_or(i32::MAX),
    }
}

/// The cursor names a topic that was not requested, or a negative partition.
fn invalid_cursor(request: &DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let invalid = |topic: &DescribeTopicPartitionsRequestTopic| {
        topic_error(&topic.name, ErrorCode::InvalidRequest)
    };
    DescribeTopicPartitionsResponse {
        topics: request.topics.iter().map(invalid).collect(),
        ..DescribeTopicPartitionsResponse::default()
    }
}

fn topic_error(name: &str, error: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: error.code(),
        name: Some(name.into()),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

fn unknown_topic(name: &str) -> DescribeTopicPartitionsResponseTopic {
    let error = match topic_name::check(name) {
        Ok(()) => ErrorCode::UnknownTopicOrPartition,
        Err(_) => ErrorCode::InvalidTopicException,
    };
    DescribeTopicPartitionsResponseTopic {
        is_internal: is_internal(name),
        ..topic_error(name, error)
    }
}

fn described_topic(
    image: &MetadataImage,
    topic: &TopicImage,
    partitions: &[Arc<PartitionImage>],
) -> DescribeTopicPartitionsResponseTopic {
    let partition = |p: &Arc<PartitionImage>| DescribeTopicPartitionsResponsePartition {
        error_code: ErrorCode::None.code(),
        partition_index: p.index,
        leader_id: if image.cluster.is_active(p.leader) { p.leader } else { NO_LEADER },
        leader_epoch: p.leader_epoch,
        replica_nodes: p.replicas.clone(),
        isr_nodes: p.isr.clone(),
        eligible_leader_replicas: Some(p.elr.clone()),
        last_known_elr: Some(p.last_known_elr.clone()),
        offline_replicas: offline_replicas(image, p),
    };
    DescribeTopicPartitionsResponseTopic {
        name: Some((&*topic.name).into()),
        topic_id: topic.id,
        is_internal: is_internal(&topic.name),
        partitions: partitions.iter().map(partition).collect(),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}
