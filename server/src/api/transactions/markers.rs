//! Writes the markers that end a transaction to partitions of this broker.

use std::future::Future;

use millrace_coordinators::coordinator::{Markers, NamedPartition};
use millrace_engine::shard::call::{Acks, Append, AppendItem, AppendOrigin};
use millrace_formats::record::control::end_transaction_batch;
use millrace_formats::types::{NodeId, TopicPartition};
use millrace_metadata::MetadataImage;

use crate::api::Broker;
use crate::error_mapping::ToErrorCode;
use crate::fanout::Scatter;
use crate::protocol::ErrorCode;

/// Sends the markers to their shards. The future returns an error code for each partition, in order, once the markers are on the disks of
/// all in-sync replicas.
pub fn write(broker: &Broker, markers: &Markers) -> impl Future<Output = Vec<ErrorCode>> + use<> {
    let Markers { producer, end, transaction_version, decided_ms, ref partitions } = *markers;
    let timestamp = decided_ms.unwrap_or_else(|| broker.client.env().wall_ms());
    let batch = end_transaction_batch(producer.id, producer.epoch, timestamp, end);
    let batch = batch.expect("a marker fits into a batch");
    let image = broker.image();
    let replicas: Vec<_> =
        partitions.iter().map(|named| replica_on(&image, broker.node_id(), named)).collect();
    let items = replicas.iter().flatten();
    let items =
        items.map(|&partition| (partition, AppendItem { partition, records: batch.clone() }));
    // A single node has no followers to wait for.
    let cluster = broker.config.cluster.as_ref();
    let timeout_ms = cluster.map_or(0, |cluster| cluster.request_timeout_ms);
    let origin = AppendOrigin::Coordinator { transaction_version };
    let append = |items| Append { items, acks: Acks::All, timeout_ms, origin };
    let sent = Scatter::begin(&broker.client, items, append);
    async move {
        let mut results = sent.gather_with(|reply| reply.results).await.into_iter();
        let code = |replica: Option<_>| match replica.and_then(|_| results.next()) {
            None => ErrorCode::UnknownTopicOrPartition,
            Some(Ok(_)) => ErrorCode::None,
            Some(Err(error)) => error.error_code(),
        };
        replicas.into_iter().map(code).collect()
    }
}

/// The partition, if the broker has a replica of it. Its shard knows whether that is the leader.
fn replica_on(
    image: &MetadataImage,
    node_id: NodeId,
    (name, index): &NamedPartition,
) -> Option<TopicPartition> {
    let topic = image.topics.by_name(name)?;
    let has_replica = topic.partition(*index)?.replicas.contains(&node_id);
    has_replica.then_some(TopicPartition { topic_id: topic.id, partition: *index })
}
