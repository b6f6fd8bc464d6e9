//! WriteTxnMarkers, versions 1 to 2.
//!
//! Ends transactions in partitions. Transaction coordinators send it, and `kafka-transactions abort`. The response is sent when the markers
//! are on the disks of all in-sync replicas. A marker needs the epoch of its producer or a higher one, and in transaction version 2 a higher
//! one unless it is repeated. Its coordinator epoch must not be lower than that of the producer's previous marker.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_coordinators::coordinator::{Markers, NamedPartition, ProducerIdAndEpoch};
use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::types::ProducerId;

use super::authorization::{Operation, Resource};
use super::transactions::marker_request::{TimedMarker, TimedMarkersRequest};
use super::transactions::markers;
use super::{Broker, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::WriteTxnMarkersResponse;
use crate::protocol::messages::write_txn_markers::{
    WriteTxnMarkersResponseMarker, WriteTxnMarkersResponsePartition, WriteTxnMarkersResponseTopic,
};

/// Results by topic and partition. Markers of the same producer share them, because the response has nothing else to tell them apart.
type ProducerResults = BTreeMap<Arc<str>, BTreeMap<i32, ErrorCode>>;

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: TimedMarkersRequest,
) -> WriteTxnMarkersResponse {
    let authorized = broker.authorize_either(
        context,
        Operation::Alter,
        Operation::ClusterAction,
        Resource::Cluster,
    );
    // All markers are sent before the first is awaited, so that they share a flush.
    let start = |marker| {
        let markers = to_markers(marker);
        let valid = authorized.and_then(|()| check(&markers));
        let written = valid.map(|()| markers::write(broker, &markers));
        (markers, written)
    };
    let started: Vec<_> = request.markers.into_iter().map(start).collect();
    let mut by_producer = BTreeMap::<ProducerId, ProducerResults>::new();
    for (markers, written) in started {
        let errors = match written {
            Ok(written) => written.await,
            Err(error) => vec![error; markers.partitions.len()],
        };
        let results = by_producer.entry(markers.producer.id).or_default();
        for ((topic, index), error) in markers.partitions.into_iter().zip(errors) {
            results.entry(topic).or_default().insert(index, error);
        }
    }
    WriteTxnMarkersResponse { markers: by_producer.into_iter().map(marker_response).collect() }
}

fn to_markers(marker: TimedMarker) -> Markers {
    let mut partitions = Vec::<NamedPartition>::new();
    for topic in marker.topics {
        let name = Arc::from(topic.name.as_str());
        partitions.extend(topic.partition_indexes.iter().map(|index| (Arc::clone(&name), *index)));
    }
    partitions.sort_unstable();
    partitions.dedup();
    let (commit, coordinator_epoch) = (marker.transaction_result, marker.coordinator_epoch);
    Markers {
        producer: ProducerIdAndEpoch { id: marker.producer_id, epoch: marker.producer_epoch },
        end: EndTransactionMarker { commit, coordinator_epoch },
        transaction_version: marker.transaction_version.into(),
        decided_ms: (marker.decided_ms >= 0).then_some(marker.decided_ms),
        partitions,
    }
}

/// A marker without a producer would end nothing, and replicas would not agree on its effect.
const fn check(markers: &Markers) -> Result<(), ErrorCode> {
    match markers.producer {
        ProducerIdAndEpoch { id: ..0, .. } => Err(ErrorCode::InvalidRequest),
        ProducerIdAndEpoch { epoch: ..0, .. } => Err(ErrorCode::InvalidProducerEpoch),
        _ => Ok(()),
    }
}

fn marker_response(
    (producer_id, results): (ProducerId, ProducerResults),
) -> WriteTxnMarkersResponseMarker {
    let partition = |(partition_index, error): (i32, ErrorCode)| WriteTxnMarkersResponsePartition {
        partition_index,
        error_code: error.code(),
    };
    let topics = results.into_iter().map(|(name, partitions)| WriteTxnMarkersResponseTopic {
        name: (*name).into(),
        partitions: partitions.into_iter().map(partition).collect(),
    });
    WriteTxnMarkersResponseMarker { producer_id, topics: topics.collect() }
}
