//! The table of the shards that own this broker's replicas.

use millrace_formats::persistent_map::PersistentMap;
use millrace_formats::types::{NodeId, ShardId, TopicId, TopicPartition};

/// The shard of each replica in an available log directory. A clone is cheap.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Owners(pub(super) PersistentMap<TopicPartition, Owner>, LastMove);

/// The latest move of replicas between the shards of a log directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LastMove {
    /// Counts the moves since the start.
    pub number: u64,
    /// The shard that got the replicas.
    pub to: ShardId,
}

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

    /// The latest move that this table shows.
    #[must_use]
    pub const fn last_move(&self) -> LastMove {
        self.1
    }

    /// Gives replicas to another shard of their log directory.
    pub fn apply_move(&mut self, replicas: &[TopicPartition], step: LastMove) {
        for at in replicas {
            if let Some(&(_, leader)) = self.0.get(at) {
                self.0.insert(*at, (step.to, leader));
            }
        }
        self.1 = step;
    }

    pub(super) fn of_topic(&self, topic_id: TopicId) -> impl Iterator<Item = Owner> + use<> {
        let first = TopicPartition { topic_id, partition: 0 };
        let own = self.0.iter_from(&first).take_while(|(at, _)| at.topic_id == topic_id);
        own.map(|(_, owner)| *owner).collect::<Vec<_>>().into_iter()
    }
}
