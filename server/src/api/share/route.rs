//! Finds the shards of a share session's partitions. The session keeps the result, so that a fetch need not look at each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use millrace_formats::types::{ShardId, TopicId, TopicPartition};
use millrace_metadata::MetadataImage;
use millrace_metadata::owners::LastMove;
use millrace_metadata::topics::{PartitionImage, Topics};

use crate::api::authorization::{Operation, Resource};
use crate::api::{Broker, RequestContext};
use crate::protocol::ErrorCode;

/// The partitions of a session on one shard, sorted.
pub(super) type Partitions = Arc<[TopicPartition]>;

/// Identifies a state of the topics in the metadata and of their shards, without keeping it in memory.
#[derive(Debug, Default)]
pub(super) struct TopicsVersion {
    topics: Weak<Topics>,
    pub last_move: LastMove,
}

impl TopicsVersion {
    pub fn of(broker: &Broker) -> Self {
        let topics = broker.client.with_image(|image| Arc::downgrade(&image.topics));
        Self { topics, last_move: broker.client.last_move() }
    }

    pub fn is_current(&self, broker: &Broker) -> bool {
        broker.client.with_image(|image| std::ptr::eq(self.topics.as_ptr(), &*image.topics))
            && self.last_move == broker.client.last_move()
    }
}

/// Where the partitions of a session are. The default is outdated.
#[derive(Default)]
pub(super) struct Route {
    pub version: TopicsVersion,
    pub topics: BTreeSet<TopicId>,
    pub shards: Vec<(ShardId, Partitions)>,
    /// The partitions that this broker does not lead.
    pub errors: BTreeMap<TopicPartition, ErrorCode>,
}

impl Route {
    pub fn new(broker: &Broker, partitions: &BTreeSet<TopicPartition>) -> Self {
        let (mut shards, mut errors) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        let image = broker.image();
        for &id in partitions {
            match locate(broker, &image, id) {
                Ok((shard, _)) => shards.entry(shard).or_default().push(id),
                Err(error) => errors.extend([(id, error)]),
            }
        }
        Self {
            version: TopicsVersion::of(broker),
            topics: partitions.iter().map(|id| id.topic_id).collect(),
            shards: shards.into_iter().map(|(shard, ids)| (shard, ids.into())).collect(),
            errors,
        }
    }

    /// All partitions of the session.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.shards.iter().flat_map(|(_, ids)| ids.iter()).chain(self.errors.keys()).copied()
    }
}

/// Returns a partition that this broker leads, and its shard.
pub(super) fn locate<'a>(
    broker: &Broker,
    image: &'a MetadataImage,
    id: TopicPartition,
) -> Result<(ShardId, &'a PartitionImage), ErrorCode> {
    let topic = image.topics.by_id(id.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
    let partition = topic.partition(id.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if partition.leader != broker.node_id() {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    Ok((broker.client.owner(id), partition))
}

/// Checks that a topic exists and that the client may read it.
pub(super) fn check_readable(
    broker: &Broker,
    context: &RequestContext,
    id: TopicId,
) -> Result<(), ErrorCode> {
    let image = broker.image();
    let topic = image.topics.by_id(id).ok_or(ErrorCode::UnknownTopicId)?;
    broker.authorize(context, Operation::Read, Resource::Topic(&topic.name))
}
