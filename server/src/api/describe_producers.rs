//! DescribeProducers, version 0.
//!
//! Describes the active producers of partitions: their last sequence number and open transaction (KIP-664).

use millrace_engine::shard::call::{GetProducers, ProducerInfo};
use millrace_formats::types::TopicPartition;
use millrace_metadata::MetadataImage;
use millrace_metadata::controller::topic_name;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::fanout::Scatter;
use crate::protocol::ErrorCode;
use crate::protocol::messages::describe_producers::{
    DescribeProducersResponseActiveProducer, DescribeProducersResponsePartition,
    DescribeProducersResponseTopic,
};
use crate::protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let image = broker.image();
    let mut valid = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let resource = Resource::Topic(&topic.name);
        let authorization = broker.authorize(context, Operation::Read, resource);
        let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
        for index in topic.partition_indexes {
            let found = find(&image, &topic.name, index, authorization);
            valid.extend(found.as_ref().ok().map(|partition| (*partition, *partition)));
            partitions.push((index, found));
        }
        topics.push((topic.name, partitions));
    }
    let results = Scatter::begin(&broker.client, valid, GetProducers).gather().await;
    let mut results = results.into_iter();
    let topics = topics.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(partition_index, found)| {
            let producers = found.and_then(|_| {
                let result = results.next().expect("there is one result per valid partition");
                result.map_err(|error| ApiError::from_code(error.error_code()))
            });
            let (error, producers) = match producers {
                Ok(producers) => (ApiError::NONE, producers),
                Err(error) => (error, Vec::new()),
            };
            DescribeProducersResponsePartition {
                partition_index,
                error_code: error.code,
                error_message: error.message,
                active_producers: producers.into_iter().map(response_producer).collect(),
            }
        });
        DescribeProducersResponseTopic { partitions: partitions.collect(), name }
    });
    DescribeProducersResponse { topics: topics.collect(), ..DescribeProducersResponse::default() }
}

fn find(
    image: &MetadataImage,
    topic: &str,
    partition: i32,
    authorization: Result<(), ErrorCode>,
) -> Result<TopicPartition, ApiError> {
    topic_name::check(topic).map_err(|error| ApiError::from(&error))?;
    authorization.map_err(ApiError::from_code)?;
    let known = image.topics.by_name(topic).filter(|topic| topic.partition(partition).is_some());
    let known = known.ok_or_else(|| ApiError::from_code(ErrorCode::UnknownTopicOrPartition))?;
    Ok(TopicPartition { topic_id: known.id, partition })
}

fn response_producer(producer: ProducerInfo) -> DescribeProducersResponseActiveProducer {
    DescribeProducersResponseActiveProducer {
        producer_id: producer.producer_id,
        producer_epoch: producer.epoch.into(),
        last_sequence: producer.last_sequence,
        last_timestamp: producer.last_timestamp,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.txn_first_offset,
    }
}
