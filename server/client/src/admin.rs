//! Requests to one broker for topics, coordinators, producer ids, offsets and configuration.

use std::collections::BTreeMap;

use millrace_protocol::messages::create_topics::{
    CreateTopicsRequest, CreateTopicsRequestAssignment, CreateTopicsRequestConfig,
    CreateTopicsRequestTopic,
};
use millrace_protocol::messages::delete_groups::DeleteGroupsRequest;
use millrace_protocol::messages::delete_topics::DeleteTopicsRequest;
use millrace_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsRequestResource, DescribeConfigsResponseConfig,
};
use millrace_protocol::messages::find_coordinator::FindCoordinatorRequest;
use millrace_protocol::messages::init_producer_id::InitProducerIdRequest;
use millrace_protocol::messages::list_offsets::{
    ListOffsetsRequest, ListOffsetsRequestPartition, ListOffsetsRequestTopic,
};
use millrace_protocol::messages::streams_group_describe::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponseGroup,
};

use crate::blocking_client::BlockingClient;
use crate::metadata::Node;
use crate::partition::{NamedPartition, by_topic};
use crate::request_error::{RequestError, check_error_code};

/// How long a broker waits for the controller.
pub const CONTROLLER_TIMEOUT_MS: i32 = 30_000;

/// Something that has a configuration.
#[derive(Clone, Copy, Debug)]
pub enum ConfigResource<'a> {
    /// A topic by its name.
    Topic(&'a str),
    /// A broker by its id.
    Broker(i32),
}

/// An offset to look up in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The offset of the first available record.
    Earliest,
    /// The high watermark.
    Latest,
    /// The end for `read_committed` consumers.
    LastStable,
    /// The first record with at least this timestamp. The offset is -1 if there is none.
    Timestamp(i64),
}

/// The offset of each partition, or the error for it.
pub type OffsetLookups = Vec<(NamedPartition, Result<i64, RequestError>)>;

impl BlockingClient {
    /// -1 selects the broker's default for `partitions` and `replication_factor`.
    pub fn create_topic(
        &mut self,
        topic: &str,
        partitions: i32,
        replication_factor: i16,
        configs: &[(String, String)],
    ) -> Result<(), RequestError> {
        let topic = CreateTopicsRequestTopic {
            name: topic.into(),
            num_partitions: partitions,
            replication_factor,
            ..Default::default()
        };
        self.send_create_topic(topic, configs)
    }

    /// Creates a topic whose partitions have these replicas, first the leader.
    pub fn create_assigned_topic(
        &mut self,
        topic: &str,
        replicas: &[Vec<i32>],
        configs: &[(String, String)],
    ) -> Result<(), RequestError> {
        let assignment = |(partition, replicas): (i32, &Vec<i32>)| CreateTopicsRequestAssignment {
            partition_index: partition,
            broker_ids: replicas.clone(),
        };
        let topic = CreateTopicsRequestTopic {
            name: topic.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: (0..).zip(replicas).map(assignment).collect(),
            configs: Vec::new(),
        };
        self.send_create_topic(topic, configs)
    }

    fn send_create_topic(
        &mut self,
        mut topic: CreateTopicsRequestTopic,
        configs: &[(String, String)],
    ) -> Result<(), RequestError> {
        let what = format!("creating topic `{}`", topic.name);
        topic.configs.extend(configs.iter().map(|(name, value)| CreateTopicsRequestConfig {
            name: name.into(),
            value: Some(value.into()),
        }));
        let response = self.request(&CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: CONTROLLER_TIMEOUT_MS,
            validate_only: false,
        })?;
        response.topics.iter().try_for_each(|outcome| {
            check_error_code(&what, outcome.error_code, outcome.error_message.as_ref())
        })
    }

    /// Deletes a topic with all its records.
    pub fn delete_topic(&mut self, topic: &str) -> Result<(), RequestError> {
        let response = self.request(&DeleteTopicsRequest {
            topic_names: vec![topic.into()],
            timeout_ms: CONTROLLER_TIMEOUT_MS,
            ..Default::default()
        })?;
        let what = format!("deleting topic `{topic}`");
        response.responses.iter().try_for_each(|outcome| {
            check_error_code(&what, outcome.error_code, outcome.error_message.as_ref())
        })
    }

    /// The state, the topology and the members of a streams group, from its coordinator.
    pub fn describe_streams_group(
        &mut self,
        group: &str,
    ) -> Result<StreamsGroupDescribeResponseGroup, RequestError> {
        let request =
            StreamsGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
        let found = self.request(&request)?.groups.pop().unwrap_or_default();
        let what = format!("describing group `{group}`");
        check_error_code(&what, found.error_code, found.error_message.as_ref()).map(|()| found)
    }

    /// Deletes a group without members, of which this broker is the coordinator.
    pub fn delete_group(&mut self, group: &str) -> Result<(), RequestError> {
        let response = self.request(&DeleteGroupsRequest { groups_names: vec![group.into()] })?;
        response
            .results
            .iter()
            .try_for_each(|result| check_error_code("deleting the group", result.error_code, None))
    }

    /// The coordinator of a group, without its rack.
    pub fn find_coordinator(&mut self, group: &str) -> Result<Node, RequestError> {
        self.find_coordinator_of(0, "group", group)
    }

    /// The coordinator of a transactional id, without its rack.
    pub fn find_transaction_coordinator(&mut self, id: &str) -> Result<Node, RequestError> {
        self.find_coordinator_of(1, "transactional id", id)
    }

    fn find_coordinator_of(
        &mut self,
        key_type: i8,
        kind: &str,
        key: &str,
    ) -> Result<Node, RequestError> {
        let request = FindCoordinatorRequest { key: key.into(), key_type, ..Default::default() };
        let response = self.request(&request)?;
        check_error_code(
            &format!("finding the coordinator of {kind} `{key}`"),
            response.error_code,
            response.error_message.as_ref(),
        )?;
        let address = format!("{}:{}", response.host, response.port);
        Ok(Node { id: response.node_id, address, rack: None })
    }

    /// A fresh producer id and its epoch.
    pub fn init_producer_id(&mut self) -> Result<(i64, i16), RequestError> {
        let request =
            InitProducerIdRequest { transaction_timeout_ms: 60_000, ..Default::default() };
        let response = self.request(&request)?;
        check_error_code("getting a producer id", response.error_code, None)?;
        Ok((response.producer_id, response.producer_epoch))
    }

    /// Looks up an offset in partitions that this broker leads.
    pub fn look_up_offsets(
        &mut self,
        partitions: &[NamedPartition],
        spec: OffsetSpec,
    ) -> Result<OffsetLookups, RequestError> {
        let timestamp = match spec {
            OffsetSpec::Latest | OffsetSpec::LastStable => -1,
            OffsetSpec::Earliest => -2,
            OffsetSpec::Timestamp(timestamp) => timestamp.max(0),
        };
        let lookups = partitions.iter().map(|partition| {
            let partition_index = partition.index;
            (
                partition,
                ListOffsetsRequestPartition { partition_index, timestamp, ..Default::default() },
            )
        });
        let response = self.request(&ListOffsetsRequest {
            replica_id: -1,
            isolation_level: i8::from(spec == OffsetSpec::LastStable),
            topics: by_topic(lookups, |name, partitions| ListOffsetsRequestTopic {
                name,
                partitions,
            }),
            ..Default::default()
        })?;
        let mut offsets = Vec::new();
        for topic in &response.topics {
            let what = format!("listing offsets of `{}`", topic.name);
            offsets.extend(topic.partitions.iter().map(|outcome| {
                let offset =
                    check_error_code(&what, outcome.error_code, None).map(|()| outcome.offset);
                (NamedPartition::new(&topic.name, outcome.partition_index), offset)
            }));
        }
        Ok(offsets)
    }

    /// An offset of each of these partitions of one topic. Fails if one of them has an error.
    pub fn list_offsets(
        &mut self,
        topic: &str,
        partitions: &[i32],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<i32, i64>, RequestError> {
        let named: Vec<_> =
            partitions.iter().map(|index| NamedPartition::new(topic, *index)).collect();
        let offsets = self.look_up_offsets(&named, spec)?;
        offsets.into_iter().map(|(partition, offset)| Ok((partition.index, offset?))).collect()
    }

    /// All configuration entries, by the name of their resource.
    pub fn config_entries(
        &mut self,
        resources: &[ConfigResource<'_>],
    ) -> Result<BTreeMap<String, Vec<DescribeConfigsResponseConfig>>, RequestError> {
        let resources = resources.iter().map(|resource| {
            let (resource_type, resource_name) = match resource {
                ConfigResource::Topic(topic) => (2, (*topic).into()),
                ConfigResource::Broker(id) => (4, id.to_string().into()),
            };
            DescribeConfigsRequestResource {
                resource_type,
                resource_name,
                configuration_keys: None,
            }
        });
        let request =
            DescribeConfigsRequest { resources: resources.collect(), ..Default::default() };
        let mut entries = BTreeMap::new();
        for result in self.request(&request)?.results {
            let what = format!("reading the configuration of `{}`", result.resource_name);
            check_error_code(&what, result.error_code, result.error_message.as_ref())?;
            entries.insert(result.resource_name.into(), result.configs);
        }
        Ok(entries)
    }

    /// Configuration values by name. Omits sensitive values, which brokers do not return.
    pub fn describe_configs(
        &mut self,
        resource: ConfigResource<'_>,
    ) -> Result<BTreeMap<String, String>, RequestError> {
        let entries = self.config_entries(&[resource])?.into_values().flatten();
        Ok(entries.filter_map(|entry| Some((entry.name.into(), entry.value?.into()))).collect())
    }
}
