//! A model of Kafka's KRaft controller: it registers brokers, elects leaders and decides which replicas are in sync. Its rules are
//! those of Kafka 4.3, without unclean elections.

mod brokers;
mod election;
mod partitions;
mod producer_ids;
mod server;

use std::collections::BTreeMap;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use millrace::protocol::messages::incremental_alter_configs::IncrementalAlterConfigsResponseResource;
use millrace::protocol::messages::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use millrace_engine::metadata::MetadataImage;
use millrace_engine::metadata::configs::ResourceKind;
use millrace_engine::metadata::features::{GROUP_VERSION, METADATA_VERSION};
use millrace_engine::metadata::image_builder::ImageBuilder;
use millrace_engine::metadata::record::{self, MetadataRecord};
use millrace_engine::metadata::topics::{DIRECTORY_UNASSIGNED, PartitionImage};
use millrace_engine::record::builder::{BatchBuilder, BatchOptions};
use millrace_engine::types::{Nanos, NodeId, Offset, TopicPartition, Uuid};

use brokers::Session;
pub use server::{APIS, ControllerServer, MessageFailure};

/// `broker.session.timeout.ms`
pub const SESSION_MS: u64 = 600;
/// The id of every simulated cluster.
const CLUSTER_ID: &str = "c2ltdWxhdGVkLWNsdXN0ZQ";
const LEVEL: i16 = 30;
const EPOCH: i32 = 1;

pub struct Controller {
    metadata: ImageBuilder,
    /// The log, by the offset after each batch.
    log: BTreeMap<Offset, Bytes>,
    next_offset: Offset,
    /// The fetches that wait for new records.
    observers: Vec<Waker>,
    /// Where the registration of each broker is in the log.
    registration_offsets: BTreeMap<NodeId, Offset>,
    /// A session begins with the first heartbeat after a registration.
    sessions: BTreeMap<NodeId, Session>,
    now: Nanos,
}

impl Controller {
    pub fn new() -> Self {
        let mut controller = Self {
            metadata: ImageBuilder::new(&MetadataImage::default()),
            log: BTreeMap::new(),
            next_offset: 0,
            observers: Vec::new(),
            registration_offsets: BTreeMap::new(),
            sessions: BTreeMap::new(),
            now: Nanos::default(),
        };
        controller.set_feature(METADATA_VERSION, LEVEL);
        controller.set_feature(GROUP_VERSION, 1);
        controller
    }

    pub fn set_feature(&mut self, name: &str, feature_level: i16) {
        self.commit(vec![record::FeatureLevel { name: name.into(), feature_level }.into()]);
    }

    pub fn image(&self) -> &MetadataImage {
        self.metadata.image()
    }

    fn commit(&mut self, records: Vec<MetadataRecord>) {
        if records.is_empty() {
            return;
        }
        let options = BatchOptions {
            base_offset: self.next_offset,
            partition_leader_epoch: EPOCH,
            ..BatchOptions::default()
        };
        let mut batch = BatchBuilder::new(options);
        for record in records {
            let value = record.encode(record.version_at(LEVEL)).expect("the version is supported");
            batch.push(0, None, Some(&value), &[]).expect("the batch is small");
            self.metadata.apply(record).expect("the record was created for this state");
            self.next_offset += 1;
        }
        self.log.insert(self.next_offset, batch.finish());
        self.observers.drain(..).for_each(Waker::wake);
    }

    /// Waits until the log ends after `offset`.
    fn poll_end_after(&mut self, offset: Offset, cx: &Context<'_>) -> Poll<()> {
        if self.next_offset > offset {
            return Poll::Ready(());
        }
        self.observers.push(cx.waker().clone());
        Poll::Pending
    }

    pub fn partitions(&self) -> Vec<(TopicPartition, PartitionImage)> {
        let topics = self.image().topics.iter();
        let of_topic = |topic: &std::sync::Arc<millrace_engine::metadata::topics::TopicImage>| {
            let id = |partition: &PartitionImage| TopicPartition {
                topic_id: topic.id,
                partition: partition.index,
            };
            topic.partitions.iter().map(|part| (id(part), (**part).clone())).collect::<Vec<_>>()
        };
        topics.flat_map(of_topic).collect()
    }

    /// Creates a topic whose partitions have replicas on `replicas`, each with another preferred leader.
    pub fn create_topic(
        &mut self,
        (name, topic_id): (&str, Uuid),
        partitions: i32,
        replicas: &[NodeId],
        configs: &[(&str, &str)],
    ) {
        let topic = record::Topic { name: name.into(), topic_id };
        let config = |(key, value): &(&str, &str)| record::Config {
            resource_type: ResourceKind::TOPIC.0,
            resource_name: name.into(),
            name: (*key).into(),
            value: Some((*value).into()),
        };
        let mut records: Vec<MetadataRecord> = vec![topic.into()];
        records.extend(configs.iter().map(config).map(Into::into));
        for partition_id in 0..partitions {
            let mut replicas = replicas.to_vec();
            let count = replicas.len().max(1);
            replicas.rotate_left(usize::try_from(partition_id).unwrap_or_default() % count);
            let directory = |id: &NodeId| self.directory(*id);
            let partition = record::Partition {
                partition_id,
                topic_id,
                isr: replicas.clone(),
                leader: replicas[0],
                leader_epoch: 0,
                partition_epoch: 0,
                directories: replicas.iter().map(directory).collect(),
                replicas,
                ..record::Partition::default()
            };
            records.push(partition.into());
        }
        self.commit(records);
    }

    /// Stores settings. Brokers use no other operation than setting a value.
    fn set_configs(
        &mut self,
        request: IncrementalAlterConfigsRequest,
    ) -> IncrementalAlterConfigsResponse {
        let mut response = IncrementalAlterConfigsResponse::default();
        for resource in request.resources {
            let (resource_type, resource_name) = (resource.resource_type, resource.resource_name);
            let records = resource.configs.into_iter().map(|config| {
                let (name, value) = (config.name, config.value);
                record::Config { resource_type, resource_name: resource_name.clone(), name, value }
            });
            self.commit(records.map(Into::into).collect());
            response.responses.push(IncrementalAlterConfigsResponseResource {
                resource_type,
                resource_name,
                ..Default::default()
            });
        }
        response
    }

    /// The log directory of new replicas on a broker.
    fn directory(&self, broker: NodeId) -> Uuid {
        let image = self.image().cluster.broker(broker);
        match image.map_or(&[][..], |broker| &broker.log_dirs) {
            [only] => *only,
            // The broker chooses, and reports it.
            _ => DIRECTORY_UNASSIGNED,
        }
    }

    pub fn is_active(&self, broker: NodeId) -> bool {
        self.image().cluster.is_active(broker)
    }

    /// Whether a broker is among the in-sync replicas of any partition.
    pub fn is_in_sync(&self, broker: NodeId) -> bool {
        let mut partitions = self.image().topics.iter().flat_map(|topic| &topic.partitions);
        partitions.any(|partition| {
            partition.isr.contains(&broker) || partition.last_known_elr.contains(&broker)
        })
    }
}
