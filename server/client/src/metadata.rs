//! The brokers of a cluster, and the partitions of its topics.

use std::collections::BTreeMap;

use millrace_formats::types::Uuid;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
};

use crate::blocking_client::BlockingClient;
use crate::partition::NamedPartition;
use crate::request_error::{RequestError, check_error_code};

/// A broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// `node.id`.
    pub id: i32,
    /// `host:port` as advertised.
    pub address: String,
    /// `broker.rack`.
    pub rack: Option<String>,
}

/// The topics of which to get the metadata.
#[derive(Clone, Copy, Debug)]
pub enum TopicSelection<'a> {
    /// Including internal topics.
    All,
    /// A topic that does not exist has an error code.
    Named(&'a [String]),
    /// The broker creates missing topics if `auto.create.topics.enable` is set.
    CreatedIfMissing(&'a [String]),
}

impl TopicSelection<'_> {
    pub(crate) fn request(self) -> MetadataRequest {
        let topic =
            |name: &String| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
        MetadataRequest {
            topics: match self {
                Self::All => None,
                Self::Named(names) | Self::CreatedIfMissing(names) => {
                    Some(names.iter().map(topic).collect())
                }
            },
            allow_auto_topic_creation: matches!(self, Self::CreatedIfMissing(_)),
            ..Default::default()
        }
    }
}

/// The response to a Metadata request.
#[derive(Clone, Debug, Default)]
pub struct ClusterMetadata {
    /// `cluster.id`.
    pub cluster_id: Option<String>,
    /// The broker that takes requests for the controller.
    pub controller_id: i32,
    /// The brokers that are not fenced.
    pub nodes: Vec<Node>,
    /// By name. The partitions are sorted.
    pub topics: BTreeMap<String, MetadataResponseTopic>,
}

impl From<MetadataResponse> for ClusterMetadata {
    fn from(response: MetadataResponse) -> Self {
        let nodes = response.brokers.into_iter().map(|broker| Node {
            id: broker.node_id,
            address: format!("{}:{}", broker.host, broker.port),
            rack: broker.rack.map(String::from),
        });
        let topics = response.topics.into_iter().filter_map(|mut topic| {
            topic.partitions.sort_by_key(|partition| partition.partition_index);
            Some((topic.name.clone()?.into(), topic))
        });
        Self {
            cluster_id: response.cluster_id.map(String::from),
            controller_id: response.controller_id,
            nodes: nodes.collect(),
            topics: topics.collect(),
        }
    }
}

impl ClusterMetadata {
    /// Takes over a response, except for partitions whose leader epoch it would lower. Returns whether there were any.
    ///
    /// An isolated broker still names deposed leaders, and these reject the next sequence number of a producer as out of order.
    pub(crate) fn update(&mut self, mut response: Self) -> bool {
        let mut is_stale = false;
        for (name, topic) in &mut response.topics {
            // Without an id, the topic may have been created again.
            let is_same = |id: Uuid| id == topic.topic_id && id != Uuid::ZERO;
            let Some(known) = self.topics.remove(name).filter(|it| is_same(it.topic_id)) else {
                continue;
            };
            for (partition, known) in topic.partitions.iter_mut().zip(known.partitions) {
                if partition.partition_index == known.partition_index
                    && (0..known.leader_epoch).contains(&partition.leader_epoch)
                {
                    (*partition, is_stale) = (known, true);
                }
            }
        }
        *self = response;
        is_stale
    }

    /// The broker with this id.
    pub fn node(&self, id: i32) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// A topic, or the error that the broker has returned for it.
    pub fn topic(&self, name: &str) -> Result<&MetadataResponseTopic, RequestError> {
        let what = || format!("finding topic `{name}`");
        match self.topics.get(name) {
            Some(topic) if topic.error_code != 0 => {
                check_error_code(&what(), topic.error_code, None).map(|()| topic)
            }
            Some(topic) if !topic.partitions.is_empty() => Ok(topic),
            _ => Err(RequestError::from_code(what(), ErrorCode::UnknownTopicOrPartition)),
        }
    }

    /// The partitions of a topic. It has none if it does not exist.
    pub fn partitions(&self, topic: &str) -> Vec<NamedPartition> {
        let partitions = self.topics.get(topic).into_iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| NamedPartition::new(topic, partition.partition_index)).collect()
    }

    /// The leader of a partition, and its epoch.
    pub fn leader(&self, partition: &NamedPartition) -> Result<(&Node, i32), RequestError> {
        let failure =
            |code| RequestError::from_code(format!("finding the leader of {partition}"), code);
        let partitions = &self.topic(&partition.topic)?.partitions;
        let position = partitions
            .binary_search_by_key(&partition.index, |found| found.partition_index)
            .map_err(|_| failure(ErrorCode::UnknownTopicOrPartition))?;
        let found = &partitions[position];
        let node =
            self.node(found.leader_id).ok_or_else(|| failure(ErrorCode::LeaderNotAvailable))?;
        Ok((node, found.leader_epoch))
    }
}

/// A summary of the metadata of the cluster and one topic.
#[derive(Clone, Debug, Default)]
pub struct Metadata {
    /// `cluster.id`.
    pub cluster_id: Option<String>,
    /// The brokers that are not fenced.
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

impl BlockingClient {
    /// The brokers and the selected topics, as this broker knows them.
    pub fn cluster_metadata(
        &mut self,
        selection: TopicSelection<'_>,
    ) -> Result<ClusterMetadata, RequestError> {
        self.request(&selection.request()).map(Into::into)
    }

    /// The cluster and the leaders of `topic`.
    pub fn metadata(&mut self, topic: &str) -> Result<Metadata, RequestError> {
        let ClusterMetadata { cluster_id, nodes, topics, .. } =
            self.cluster_metadata(TopicSelection::Named(&[topic.to_owned()]))?;
        let mut metadata = Metadata { cluster_id, nodes, ..Default::default() };
        for topic in topics.values() {
            metadata.topic_error = topic.error_code;
            for partition in &topic.partitions {
                metadata.leaders.insert(partition.partition_index, partition.leader_id);
                let is_in_sync = partition.isr_nodes.len() == partition.replica_nodes.len();
                metadata.in_sync_partitions += usize::from(is_in_sync);
            }
        }
        Ok(metadata)
    }
}

#[cfg(test)]
mod tests {
    use millrace_protocol::messages::metadata::MetadataResponsePartition;

    use super::*;

    fn response(id: u128, leader_id: i32, leader_epoch: i32) -> ClusterMetadata {
        let partition = MetadataResponsePartition { leader_id, leader_epoch, ..Default::default() };
        let topic = MetadataResponseTopic {
            topic_id: Uuid(id),
            partitions: vec![partition],
            ..Default::default()
        };
        ClusterMetadata { topics: [("t".to_owned(), topic)].into(), ..Default::default() }
    }

    #[test]
    fn a_deposed_leader_does_not_replace_its_successor() {
        for (ids, epoch, leader) in
            [((1, 1), 4, 1), ((1, 1), 6, 2), ((1, 1), -1, 2), ((1, 2), 0, 2), ((0, 0), 0, 2)]
        {
            let mut known = response(ids.0, 1, 5);
            assert_eq!(known.update(response(ids.1, 2, epoch)), leader == 1);
            assert_eq!(known.topics["t"].partitions[0].leader_id, leader, "{ids:?} {epoch}");
        }
    }
}
