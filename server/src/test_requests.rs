//! Requests that many tests send. The tests in `server/tests/` include this file too.

use bytes::Bytes;
use millrace_protocol::messages::create_topics::*;
use millrace_protocol::messages::fetch::*;
use millrace_protocol::messages::incremental_alter_configs::*;
use millrace_protocol::messages::produce::*;

pub fn create_topic(name: &str, partitions: i32, replication_factor: i16) -> CreateTopicsRequest {
    let topic = CreateTopicsRequestTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor,
        ..Default::default()
    };
    CreateTopicsRequest { topics: vec![topic], ..Default::default() }
}

/// `batches` are pairs of a partition and its records.
pub fn produce(
    topic: &str,
    acks: i16,
    timeout_ms: i32,
    batches: impl IntoIterator<Item = (i32, Bytes)>,
) -> ProduceRequest {
    let partition_data = batches
        .into_iter()
        .map(|(index, batch)| ProduceRequestPartition { index, records: Some(batch.into()) })
        .collect();
    let topic = ProduceRequestTopic { name: topic.into(), partition_data, ..Default::default() };
    ProduceRequest { acks, timeout_ms, topic_data: vec![topic], transactional_id: None }
}

/// A fetch of a consumer that has no session and does not wait. `offsets` are pairs of a partition and an offset.
pub fn fetch(
    topic: &str,
    partition_max_bytes: i32,
    offsets: impl IntoIterator<Item = (i32, i64)>,
) -> FetchRequest {
    let partition = |(partition, fetch_offset)| FetchRequestPartition {
        partition,
        fetch_offset,
        partition_max_bytes,
        ..Default::default()
    };
    let partitions = offsets.into_iter().map(partition).collect();
    let topic = FetchRequestTopic { topic: topic.into(), partitions, ..Default::default() };
    FetchRequest { topics: vec![topic], ..Default::default() }
}

/// Changes one setting. Operation 0 sets it.
pub fn alter_config(
    (resource_type, resource_name): (i8, &str),
    config_operation: i8,
    name: &str,
    value: Option<&str>,
) -> IncrementalAlterConfigsRequest {
    let (name, value) = (name.into(), value.map(Into::into));
    let resource = IncrementalAlterConfigsRequestResource {
        resource_type,
        resource_name: resource_name.into(),
        configs: vec![IncrementalAlterConfigsRequestConfig { name, config_operation, value }],
    };
    IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }
}
