//! Chooses the shards of this broker's replicas, among those of their log directories.
//!
//! Shard 0 decides, and publishes the result with the metadata. New replicas go to the shards that are active, which are the first ones of
//! each directory.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_base::limits::PACKED_REPLICAS_MAX;
use millrace_formats::splitmix;
use millrace_formats::types::{NodeId, ShardId, TopicId, TopicPartition, Uuid};

use super::delta::{MetadataUpdate, PartitionOfTopic};
use super::image::MetadataImage;
use super::loads::Loads;
use super::owners::{LastMove, Owners};
use super::placement::LogDirs;

/// The shards of this broker's replicas. The default assigns none, which leaves all to shard 0.
#[derive(Debug, Default)]
pub struct ShardAssignments {
    log_dirs: LogDirs,
    shards: ShardId,
    /// Whether the load decides which of these shards are active. Otherwise all are.
    is_elastic: bool,
    owners: Owners,
    /// The shards that replicas get as soon as the metadata show their move to another directory.
    reserved: Owners,
    /// Counts both.
    loads: Loads<ShardId>,
}

/// Replicas that need a shard, and their preferred leaders, by topic and index of the log directory.
type Unassigned = BTreeMap<(TopicId, usize), (Vec<TopicPartition>, Vec<NodeId>)>;

impl ShardAssignments {
    /// Assigns the replicas at a start. `moved` are those that were found in another directory than recorded.
    #[must_use]
    pub fn new(
        log_dirs: LogDirs,
        shards: ShardId,
        image: &MetadataImage,
        moved: &BTreeMap<TopicPartition, Uuid>,
    ) -> Self {
        let mut assignments = Self { log_dirs, shards, ..Self::default() };
        assignments.assign(image.topics.iter_by_id().flat_map(PartitionOfTopic::all), moved);
        assignments
    }

    /// The same for a broker that uses few of its shards until the load needs more. Replicas return to their `previous` shards.
    #[must_use]
    pub fn elastic(
        log_dirs: LogDirs,
        shards: ShardId,
        image: &MetadataImage,
        moved: &BTreeMap<TopicPartition, Uuid>,
        previous: &BTreeMap<TopicPartition, ShardId>,
    ) -> Self {
        let mut assignments = Self { log_dirs, shards, is_elastic: true, ..Self::default() };
        let all = || image.topics.iter_by_id().flat_map(PartitionOfTopic::all);
        for of in all() {
            let recorded = of.partition.directory_on(assignments.log_dirs.node_id());
            let dir = recorded.map(|it| *moved.get(&of.id()).unwrap_or(&it));
            let is_available = dir.is_some_and(|it| assignments.log_dirs.index_of(it).is_some());
            if let Some(&shard) = previous.get(&of.id()).filter(|it| is_available && **it < shards)
            {
                let leader = of.partition.preferred_leader();
                assignments.owners.0.insert(of.id(), (shard, leader));
                assignments.loads.add(shard, leader);
            }
        }
        assignments.assign(all(), moved);
        assignments
    }

    /// The number of replicas on each shard.
    #[must_use]
    pub fn replicas_by_shard(&self) -> Vec<usize> {
        (0..self.shards).map(|shard| self.loads.replicas(shard)).collect()
    }

    /// Gives replicas to another shard of their log directory.
    pub fn apply_move(&mut self, replicas: &[TopicPartition], step: LastMove) {
        for &(shard, leader) in replicas.iter().filter_map(|at| self.owners.0.get(at)) {
            self.loads.remove(shard, leader);
            self.loads.add(step.to, leader);
        }
        self.owners.apply_move(replicas, step);
    }

    /// The current owners.
    #[must_use]
    pub const fn owners(&self) -> &Owners {
        &self.owners
    }

    /// Assigns the replicas that are new or in another directory. Returns the update with the owners of all.
    #[must_use]
    pub fn apply(&mut self, MetadataUpdate { image, delta }: MetadataUpdate) -> MetadataUpdate {
        delta.partitions_deleted().for_each(|of| self.release(of.id()));
        self.assign(delta.partitions_changed().chain(delta.partitions_created()), &BTreeMap::new());
        let image = MetadataImage { owners: self.owners.clone(), ..Arc::unwrap_or_clone(image) };
        MetadataUpdate { image: Arc::new(image), delta }
    }

    /// Chooses the shard for a replica that is about to move to the directory at `log_dir`. `None` if the replica is gone.
    pub fn reserve(&mut self, at: TopicPartition, log_dir: usize) -> Option<ShardId> {
        let (_, leader) = *self.owners.0.get(&at)?;
        take(&mut self.reserved, &mut self.loads, at);
        let shard = self.choose(at.topic_id, log_dir, &[leader]).pop()?;
        self.reserved.0.insert(at, (shard, leader));
        Some(shard)
    }

    fn release(&mut self, at: TopicPartition) {
        take(&mut self.owners, &mut self.loads, at);
        take(&mut self.reserved, &mut self.loads, at);
    }

    fn assign<'a>(
        &mut self,
        partitions: impl Iterator<Item = PartitionOfTopic<'a>>,
        moved: &BTreeMap<TopicPartition, Uuid>,
    ) {
        let mut unassigned = Unassigned::new();
        for of in partitions {
            let (at, leader) = (of.id(), of.partition.preferred_leader());
            let Some(recorded) = of.partition.directory_on(self.log_dirs.node_id()) else {
                self.release(at);
                continue;
            };
            let log_dir = self.log_dirs.index_of(*moved.get(&at).unwrap_or(&recorded));
            if let Some(log_dir) = log_dir
                && !self.keep(at, leader, log_dir)
            {
                let (replicas, leaders) = unassigned.entry((at.topic_id, log_dir)).or_default();
                replicas.push(at);
                leaders.push(leader);
            }
        }
        for ((topic_id, log_dir), (replicas, leaders)) in unassigned {
            let shards = self.choose(topic_id, log_dir, &leaders);
            for (at, owner) in replicas.into_iter().zip(shards.into_iter().zip(leaders)) {
                self.owners.0.insert(at, owner);
            }
        }
    }

    /// Leaves a replica on the shard that it has or has reserved in this directory. Returns false if there is none.
    fn keep(&mut self, at: TopicPartition, leader: NodeId, log_dir: usize) -> bool {
        let is_in_dir = |shard: &ShardId| self.log_dirs.index_for_shard(*shard) == log_dir;
        let shard = take(&mut self.owners, &mut self.loads, at)
            .filter(is_in_dir)
            .or_else(|| take(&mut self.reserved, &mut self.loads, at).filter(is_in_dir));
        if let Some(shard) = shard {
            self.owners.0.insert(at, (shard, leader));
            self.loads.add(shard, leader);
        }
        shard.is_some()
    }

    fn choose(&mut self, topic_id: TopicId, log_dir: usize, leaders: &[NodeId]) -> Vec<ShardId> {
        let mut shards: Vec<_> =
            (0..self.shards).skip(log_dir).step_by(self.log_dirs.count()).collect();
        if self.is_elastic {
            let replicas = Vec::from_iter(shards.iter().map(|shard| self.loads.replicas(*shard)));
            shards.truncate(active_shards(&replicas).max(shards_for(&replicas, leaders.len())));
        }
        // Otherwise the first partitions of all topics would meet on one shard.
        let hash = splitmix::mix((topic_id.0 >> 64) as u64 ^ (topic_id.0 as u64).rotate_left(32));
        let first = hash % shards.len().max(1) as u64;
        shards.rotate_left(first as usize);
        let placed = self.owners.of_topic(topic_id).chain(self.reserved.of_topic(topic_id));
        let placed = placed.filter(|(shard, _)| self.log_dirs.index_for_shard(*shard) == log_dir);
        self.loads.spread(&shards, placed, leaders)
    }
}

/// How many shards of a log directory are active, if they have these numbers of replicas.
#[must_use]
pub fn active_shards(replicas: &[usize]) -> usize {
    replicas.iter().rposition(|count| *count > 0).map_or(1, |last| last + 1)
}

/// The fewest shards of a log directory that take their replicas and `more`.
#[must_use]
pub fn shards_for(replicas: &[usize], more: usize) -> usize {
    let total = replicas.iter().sum::<usize>() + more;
    total.div_ceil(PACKED_REPLICAS_MAX).min(replicas.len()).max(1)
}

/// Removes a replica from a table and from the loads. Returns its shard.
fn take(table: &mut Owners, loads: &mut Loads<ShardId>, at: TopicPartition) -> Option<ShardId> {
    let (shard, leader) = table.0.remove(&at)?;
    loads.remove(shard, leader);
    Some(shard)
}

#[cfg(test)]
#[path = "shard_assignments_tests.rs"]
mod tests;
