//! The table of the shards that own this broker's replicas.

use millrace_formats::persistent_map::PersistentMap;
use millrace_formats::types::{NodeId, ShardId, TopicId, TopicPartition};

/// The shard of each replica in an available log directory. A clone is cheap.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Owners(pub(super) PersistentMap<TopicPartition, Owner>);

/// A shard, and the preferred leader under which its load counts the replica.
pub(super) type Owner = (ShardId, NodeId);

impl Owners {
    /// The shard that owns a partition. Shard 0 has the metadata log, and answers for partitions that are offline or not on this broker.
    #[must_use]
    pub fn shard_of(&self, at: TopicPartition) -> ShardId {
        self.placed(at).unwrap_or(0)
    }

    /// The shard that has the log of a partition, if an available log directory has it.
    #[must_use]
    pub fn placed(&self, at: TopicPartition) -> Option<ShardId> {
        self.0.get(&at).map(|(shard, _)| *shard)
    }

    pub(super) fn of_topic(&self, topic_id: TopicId) -> impl Iterator<Item = Owner> + use<> {
        let first = TopicPartition { topic_id, partition: 0 };
        let own = self.0.iter_from(&first).take_while(|(at, _)| at.topic_id == topic_id);
        own.map(|(_, owner)| *owner).collect::<Vec<_>>().into_iter()
    }
}
