//! Requests for API versions, metadata, topics, producer ids, offsets and configuration.
//!
//! The versions are fixed. All brokers from 2.1 to 4.x support them.

use std::collections::BTreeMap;

use millrace::protocol::messages::api_versions::ApiVersionsRequest;
use millrace::protocol::messages::create_topics::{
    CreateTopicsRequest, CreateTopicsRequestAssignment, CreateTopicsRequestConfig,
    CreateTopicsRequestTopic,
};
use millrace::protocol::messages::delete_topics::DeleteTopicsRequest;
use millrace::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsRequestResource,
};
use millrace::protocol::messages::find_coordinator::FindCoordinatorRequest;
use millrace::protocol::messages::init_producer_id::InitProducerIdRequest;
use millrace::protocol::messages::list_offsets::{
    ListOffsetsRequest, ListOffsetsRequestPartition, ListOffsetsRequestTopic,
};
use millrace::protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};

use super::blocking_client::BlockingClient;
use super::request_error::{RequestError, check_error_code};

const API_VERSIONS_VERSION: i16 = 0;
const FIND_COORDINATOR_VERSION: i16 = 1;
pub(super) const METADATA_VERSION: i16 = 4;
const CREATE_TOPICS_VERSION: i16 = 4;
const DELETE_TOPICS_VERSION: i16 = 3;
const INIT_PRODUCER_ID_VERSION: i16 = 1;
pub(super) const LIST_OFFSETS_VERSION: i16 = 3;
const DESCRIBE_CONFIGS_VERSION: i16 = 1;

const CONTROLLER_TIMEOUT_MS: i32 = 30_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub id: i32,
    /// `host:port` as advertised.
    pub address: String,
}

/// Metadata of the cluster and one topic.
#[derive(Clone, Debug, Default)]
pub struct Metadata {
    pub cluster_id: Option<String>,
    pub nodes: Vec<Node>,
    /// Error code of the topic.
    pub topic_error: i16,
    /// Broker id of the leader by partition, or -1.
    pub leaders: BTreeMap<i32, i32>,
    /// Number of partitions whose replicas are all in sync.
    pub in_sync_partitions: usize,
}

impl Metadata {
    /// Partitions by the address of their leader. Omits partitions without a leader.
    pub fn partitions_by_leader(&self) -> BTreeMap<String, Vec<i32>> {
        let mut led: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for (partition, leader) in &self.leaders {
            if let Some(node) = self.nodes.iter().find(|node| node.id == *leader) {
                led.entry(node.address.clone()).or_default().push(*partition);
            }
        }
        led
    }
}

#[derive(Clone, Copy, Debug)]
pub enum ConfigResource<'a> {
    Topic(&'a str),
    Broker(i32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The offset of the first available record.
    Earliest,
    Latest,
}

impl BlockingClient {
    /// The supported version range by API key.
    pub fn api_versions(&mut self) -> Result<BTreeMap<i16, (i16, i16)>, RequestError> {
        let response =
            self.send_and_receive(API_VERSIONS_VERSION, &ApiVersionsRequest::default())?;
        check_error_code("ApiVersions", response.error_code, None)?;
        Ok(response
            .api_keys
            .iter()
            .map(|api| (api.api_key, (api.min_version, api.max_version)))
            .collect())
    }

    /// The cluster and the leaders of `topic`.
    pub fn metadata(&mut self, topic: &str) -> Result<Metadata, RequestError> {
        let topic_request = MetadataRequestTopic { name: Some(topic.into()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(vec![topic_request]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let response = self.send_and_receive(METADATA_VERSION, &request)?;
        let mut metadata = Metadata {
            cluster_id: response.cluster_id.map(|id| id.as_str().to_owned()),
            ..Default::default()
        };
        for broker in &response.brokers {
            let address = format!("{}:{}", broker.host, broker.port);
            metadata.nodes.push(Node { id: broker.node_id, address });
        }
        for topic in &response.topics {
            metadata.topic_error = topic.error_code;
            for partition in &topic.partitions {
                metadata.leaders.insert(partition.partition_index, partition.leader_id);
                let is_in_sync = partition.isr_nodes.len() == partition.replica_nodes.len();
                metadata.in_sync_partitions += usize::from(is_in_sync);
            }
        }
        Ok(metadata)
    }

    pub fn create_topic(
        &mut self,
        topic: &str,
        partitions: i32,
        replication_factor: i16,
        configs: &[(String, String)],
    ) -> Result<(), RequestError> {
        let configs = configs
            .iter()
            .map(|(name, value)| CreateTopicsRequestConfig {
                name: name.as_str().into(),
                value: Some(value.as_str().into()),
            })
            .collect();
        self.send_create_topic(CreateTopicsRequestTopic {
            name: topic.into(),
            num_partitions: partitions,
            replication_factor,
            assignments: Vec::new(),
            configs,
        })
    }

    /// Creates a topic whose partitions have these replicas, first the leader.
    pub fn create_assigned_topic(
        &mut self,
        topic: &str,
        replicas: &[Vec<i32>],
    ) -> Result<(), RequestError> {
        let assignment = |(partition, replicas): (i32, &Vec<i32>)| CreateTopicsRequestAssignment {
            partition_index: partition,
            broker_ids: replicas.clone(),
        };
        self.send_create_topic(CreateTopicsRequestTopic {
            name: topic.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: (0..).zip(replicas).map(assignment).collect(),
            configs: Vec::new(),
        })
    }

    fn send_create_topic(
        &mut self,
        topic_request: CreateTopicsRequestTopic,
    ) -> Result<(), RequestError> {
        let topic = topic_request.name.clone();
        let request = CreateTopicsRequest {
            topics: vec![topic_request],
            timeout_ms: CONTROLLER_TIMEOUT_MS,
            validate_only: false,
        };
        let response = self.send_and_receive(CREATE_TOPICS_VERSION, &request)?;
        for outcome in &response.topics {
            let message = outcome.error_message.as_ref().map(|text| text.as_str());
            check_error_code(&format!("creating topic `{topic}`"), outcome.error_code, message)?;
        }
        Ok(())
    }

    pub fn delete_topic(&mut self, topic: &str) -> Result<(), RequestError> {
        let request = DeleteTopicsRequest {
            topic_names: vec![topic.into()],
            timeout_ms: CONTROLLER_TIMEOUT_MS,
            ..Default::default()
        };
        let response = self.send_and_receive(DELETE_TOPICS_VERSION, &request)?;
        for outcome in &response.responses {
            check_error_code(&format!("deleting topic `{topic}`"), outcome.error_code, None)?;
        }
        Ok(())
    }

    pub fn find_coordinator(&mut self, group: &str) -> Result<String, RequestError> {
        let request =
            FindCoordinatorRequest { key: group.into(), key_type: 0, ..Default::default() };
        let response = self.send_and_receive(FIND_COORDINATOR_VERSION, &request)?;
        let message = response.error_message.as_ref().map(|text| text.as_str());
        check_error_code(
            &format!("finding the coordinator of group `{group}`"),
            response.error_code,
            message,
        )?;
        Ok(format!("{}:{}", response.host, response.port))
    }

    /// A fresh producer id and its epoch.
    pub fn init_producer_id(&mut self) -> Result<(i64, i16), RequestError> {
        let request =
            InitProducerIdRequest { transaction_timeout_ms: 60_000, ..Default::default() };
        let response = self.send_and_receive(INIT_PRODUCER_ID_VERSION, &request)?;
        check_error_code("getting a producer id", response.error_code, None)?;
        Ok((response.producer_id, response.producer_epoch))
    }

    /// The start or end offset of each partition.
    pub fn list_offsets(
        &mut self,
        topic: &str,
        partitions: &[i32],
        end: OffsetSpec,
    ) -> Result<BTreeMap<i32, i64>, RequestError> {
        let timestamp = match end {
            OffsetSpec::Latest => -1,
            OffsetSpec::Earliest => -2,
        };
        let partitions = partitions
            .iter()
            .map(|partition| ListOffsetsRequestPartition {
                partition_index: *partition,
                timestamp,
                ..Default::default()
            })
            .collect();
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: vec![ListOffsetsRequestTopic { name: topic.into(), partitions }],
            ..Default::default()
        };
        let response = self.send_and_receive(LIST_OFFSETS_VERSION, &request)?;
        let mut offsets = BTreeMap::new();
        for outcome in response.topics.iter().flat_map(|topic| &topic.partitions) {
            check_error_code(&format!("listing offsets of `{topic}`"), outcome.error_code, None)?;
            offsets.insert(outcome.partition_index, outcome.offset);
        }
        Ok(offsets)
    }

    /// Configuration values by name. Omits sensitive values, which brokers do not return.
    pub fn describe_configs(
        &mut self,
        resource: ConfigResource<'_>,
    ) -> Result<BTreeMap<String, String>, RequestError> {
        let (kind, name) = match resource {
            ConfigResource::Topic(topic) => (2, topic.to_owned()),
            ConfigResource::Broker(id) => (4, id.to_string()),
        };
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsRequestResource {
                resource_type: kind,
                resource_name: name.into(),
                configuration_keys: None,
            }],
            ..Default::default()
        };
        let response = self.send_and_receive(DESCRIBE_CONFIGS_VERSION, &request)?;
        let mut configs = BTreeMap::new();
        for resource in response.results {
            let message = resource.error_message.as_ref().map(|text| text.as_str());
            let what = format!("reading the configuration of {resource:?}");
            check_error_code(&what, resource.error_code, message)?;
            for config in resource.configs {
                if let Some(value) = config.value {
                    configs.insert(String::from(config.name.as_str()), value.as_str().to_owned());
                }
            }
        }
        Ok(configs)
    }
}
