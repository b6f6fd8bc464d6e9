//! Takes the markers of this shard's coordinators to the leaders of their partitions.
//!
//! Each attempt looks up the leaders again. The coordinator repeats it for the partitions that have failed, as long as it is loaded.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use millrace_coordinators::coordinator::{Markers, NamedPartition, SendError};
use millrace_formats::types::{NodeId, ProducerId};
use millrace_io::event::race;
use millrace_io::join_all::join_all;
use millrace_metadata::MetadataImage;

use super::marker_request::{TimedMarker, TimedMarkersRequest};
use super::{by_topic, markers};
use crate::api::Broker;
use crate::cluster::request_queue::BatchedRequest;
use crate::limits::MARKER_LEADER_CHECK_INTERVAL_MS;
use crate::protocol::ErrorCode;
use crate::protocol::messages::write_txn_markers::{
    WriteTxnMarkersRequestMarker, WriteTxnMarkersRequestTopic, WriteTxnMarkersResponseTopic,
};
use crate::protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

/// Delivers markers until the shard stops.
pub async fn deliver_markers(broker: Rc<Broker>) {
    loop {
        for (id, markers) in broker.client.next_markers().await {
            let task = Rc::clone(&broker);
            broker.client.env().spawn(async move {
                let partitions = attempt(&task, &markers).await;
                let result =
                    if partitions.is_empty() { Ok(()) } else { Err(SendError { partitions }) };
                task.client.finish_markers(id, result);
            });
        }
    }
}

/// Returns the partitions that still need their marker.
pub(super) async fn attempt(broker: &Broker, markers: &Markers) -> Vec<NamedPartition> {
    let image = broker.image();
    let mut by_leader = BTreeMap::<NodeId, Vec<NamedPartition>>::new();
    for partition in &markers.partitions {
        // A partition that was deleted needs no marker.
        if let Some(leader) = leader_of(&image, partition) {
            by_leader.entry(leader).or_default().push(partition.clone());
        }
    }
    let Markers { producer, end, transaction_version, .. } = *markers;
    // A restore from the bucket needs the same timestamp in all markers of a transaction.
    let decided_ms = markers.decided_ms.filter(|_| broker.config.topic_defaults.has_store);
    let sends = by_leader.into_iter().map(|(leader, partitions)| async move {
        let markers = Markers { producer, end, transaction_version, decided_ms, partitions };
        let errors = match leader {
            ..0 => None,
            _ if leader == broker.node_id() => Some(markers::write(broker, &markers).await),
            _ => {
                race(send(broker, leader, &markers), leader_changed(broker, leader, &markers)).await
            }
        };
        let Some(errors) = errors else { return markers.partitions };
        let results = markers.partitions.into_iter().zip(errors);
        let failed = results.filter(|(partition, error)| !is_final(producer.id, partition, *error));
        failed.map(|(partition, _)| partition).collect()
    });
    let failed: BTreeSet<_> = join_all(sends).await.into_iter().flatten().collect();
    failed.into_iter().collect()
}

fn leader_of(image: &MetadataImage, (name, index): &NamedPartition) -> Option<NodeId> {
    Some(image.topics.by_name(name)?.partition(*index)?.leader)
}

/// Whether a partition is done with its marker.
fn is_final(
    producer_id: ProducerId,
    (topic, partition): &NamedPartition,
    error: ErrorCode,
) -> bool {
    let topic = &**topic;
    match error {
        // The topic has become a mirror, and the markers of its source decide.
        ErrorCode::None | ErrorCode::PolicyViolation => return true,
        ErrorCode::InvalidProducerEpoch => {
            tracing::warn!(
                topic,
                partition,
                producer_id,
                "a partition refused a transaction marker, because it knows a newer epoch of the producer \
                (check it with kafka-transactions find-hanging)"
            );
            return true;
        }
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotLeaderOrFollower
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => {}
        _ => tracing::warn!(
            topic,
            partition,
            producer_id,
            error = error.name(),
            "cannot write a transaction marker: trying again"
        ),
    }
    false
}

/// Returns an error code for each partition, or `None` if the broker has not answered.
async fn send(broker: &Broker, node: NodeId, markers: &Markers) -> Option<Vec<ErrorCode>> {
    let topic = |name, partition_indexes| WriteTxnMarkersRequestTopic { name, partition_indexes };
    let item = TimedMarker {
        producer_id: markers.producer.id,
        producer_epoch: markers.producer.epoch,
        transaction_result: markers.end.commit,
        topics: by_topic(&markers.partitions, topic),
        coordinator_epoch: markers.end.coordinator_epoch,
        transaction_version: i8::try_from(markers.transaction_version).unwrap_or(i8::MAX),
        decided_ms: markers.decided_ms.unwrap_or(-1),
    };
    let queues = &broker.transaction_requests.markers;
    let topics = queues.send(&broker.client, &broker.config, node, item).await?;
    let mut codes = BTreeMap::new();
    for topic in &topics {
        for partition in &topic.partitions {
            codes.insert((topic.name.as_str(), partition.partition_index), partition.error_code);
        }
    }
    let error = |(name, index): &NamedPartition| {
        let code = codes.get(&(&**name, *index)).copied();
        code.and_then(ErrorCode::from_code).unwrap_or(ErrorCode::UnknownServerError)
    };
    Some(markers.partitions.iter().map(error).collect())
}

/// Completes when `node` has lost one of the partitions. A broker without power neither answers nor closes its connections, and the
/// transaction should not wait for `request.timeout.ms`.
async fn leader_changed<T>(broker: &Broker, node: NodeId, markers: &Markers) -> Option<T> {
    let env = broker.client.env();
    loop {
        env.sleep_until(env.now().plus_ms(MARKER_LEADER_CHECK_INTERVAL_MS)).await;
        let image = broker.image();
        if markers.partitions.iter().any(|partition| leader_of(&image, partition) != Some(node)) {
            return None;
        }
    }
}

impl BatchedRequest for TimedMarkersRequest {
    type Item = TimedMarker;
    type ItemResult = Vec<WriteTxnMarkersResponseTopic>;
    type Key = ProducerId;

    fn key(item: &Self::Item) -> ProducerId {
        item.producer_id
    }

    fn with_items(markers: Vec<Self::Item>) -> Self {
        Self { markers }
    }

    fn results(
        response: WriteTxnMarkersResponse,
    ) -> Result<Vec<(ProducerId, Self::ItemResult)>, String> {
        WriteTxnMarkersRequest::results(response)
    }
}

/// Part of the released interface.
impl BatchedRequest for WriteTxnMarkersRequest {
    type Item = WriteTxnMarkersRequestMarker;
    type ItemResult = Vec<WriteTxnMarkersResponseTopic>;
    type Key = ProducerId;

    fn key(item: &Self::Item) -> ProducerId {
        item.producer_id
    }

    fn with_items(markers: Vec<Self::Item>) -> Self {
        Self { markers }
    }

    fn results(
        response: WriteTxnMarkersResponse,
    ) -> Result<Vec<(ProducerId, Self::ItemResult)>, String> {
        Ok(response.markers.into_iter().map(|marker| (marker.producer_id, marker.topics)).collect())
    }
}
