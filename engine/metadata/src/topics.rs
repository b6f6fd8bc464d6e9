//! The topics and partitions of an image.

use std::sync::Arc;

use millrace_formats::codec::Str;
use millrace_formats::persistent_map::PersistentMap;
use millrace_formats::types::{LeaderEpoch, NodeId, TopicId, TopicPartition, Uuid};

use super::loads::Loads;
use super::record;

/// The leader id of a partition that has no leader.
pub const NO_LEADER: NodeId = -1;
/// The leader id in a partition change that keeps the leader.
pub const NO_LEADER_CHANGE: NodeId = -2;

/// The directory id of replicas that were created before directories had ids (KIP-858).
pub const DIRECTORY_MIGRATING: Uuid = Uuid(0);
/// The directory id of replicas that their broker has not placed in a directory yet.
pub const DIRECTORY_UNASSIGNED: Uuid = Uuid(1);
/// The directory id of replicas whose directory is offline.
pub const DIRECTORY_LOST: Uuid = Uuid(2);

/// The metadata of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionImage {
    /// The index of the partition in its topic.
    pub index: i32,
    /// The brokers with a replica, starting with the preferred leader.
    pub replicas: Vec<NodeId>,
    /// The log directory of each replica, in the order of `replicas`.
    pub directories: Vec<Uuid>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// The replicas that the current reassignment removes.
    pub removing_replicas: Vec<NodeId>,
    /// The replicas that the current reassignment adds.
    pub adding_replicas: Vec<NodeId>,
    /// The eligible leader replicas: not in sync, but with all committed records (KIP-966).
    pub elr: Vec<NodeId>,
    /// The last known eligible leader replicas, which an unclean recovery may try.
    pub last_known_elr: Vec<NodeId>,
    /// The replicas that had all committed records when they crashed. They lead only after a comparison of logs.
    pub unverified_replicas: Vec<NodeId>,
    /// Whether the partition has no leader, and its last one has returned from a snapshot of its disk.
    pub is_leader_rolled_back: bool,
    /// The leader, or [`NO_LEADER`].
    pub leader: NodeId,
    /// Whether the leader was elected uncleanly and has not recovered yet.
    pub leader_recovering: bool,
    /// Incremented by each election.
    pub leader_epoch: LeaderEpoch,
    /// All elections after this epoch are known to have been clean, so the leader has the committed records of this epoch and later ones.
    pub clean_since_epoch: LeaderEpoch,
    /// Incremented by each change of the partition.
    pub partition_epoch: i32,
}

impl PartitionImage {
    /// Converts the record that creates a partition.
    #[must_use]
    pub fn from_record(record: record::Partition) -> Self {
        let directories = directories_or_migrating(record.directories, record.replicas.len());
        Self {
            index: record.partition_id,
            directories,
            replicas: record.replicas,
            isr: record.isr,
            removing_replicas: record.removing_replicas,
            adding_replicas: record.adding_replicas,
            elr: record.eligible_leader_replicas.unwrap_or_default(),
            last_known_elr: record.last_known_elr.unwrap_or_default(),
            unverified_replicas: record.unverified_replicas,
            is_leader_rolled_back: record.is_leader_rolled_back,
            leader: record.leader,
            leader_recovering: record.leader_recovery_state != 0,
            leader_epoch: record.leader_epoch,
            clean_since_epoch: match record.clean_since_epoch {
                -1 => record.leader_epoch,
                epoch => epoch,
            },
            partition_epoch: record.partition_epoch,
        }
    }

    /// The broker that leads the partition whenever it can.
    #[must_use]
    pub fn preferred_leader(&self) -> NodeId {
        self.replicas.first().copied().unwrap_or(NO_LEADER)
    }

    /// Whether a reassignment is in progress.
    #[must_use]
    pub const fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }

    /// Whether a broker other than this one has an in-sync replica.
    #[must_use]
    pub fn is_in_sync_elsewhere(&self, node_id: NodeId) -> bool {
        self.isr.iter().any(|replica| *replica != node_id)
    }

    /// Whether the replica on this broker can begin again without records: another broker leads, and this one cannot be elected
    /// before it has caught up. That is certain only in metadata that contain the registration of the running process. Until then, the
    /// controllers may still count its predecessor as in sync.
    #[must_use]
    pub fn can_be_copied_to(&self, node_id: NodeId) -> bool {
        self.leader != NO_LEADER && self.leader != node_id && !self.is_electable(node_id)
    }

    /// Whether the controllers count on the replica on this broker to have all committed records.
    #[must_use]
    pub fn is_electable(&self, node_id: NodeId) -> bool {
        [&self.isr, &self.elr, &self.unverified_replicas].iter().any(|it| it.contains(&node_id))
    }

    /// Returns the record that creates this partition as it is now, for a snapshot.
    #[must_use]
    pub fn to_record(&self, topic_id: TopicId) -> record::Partition {
        let unless_empty =
            |replicas: &Vec<NodeId>| (!replicas.is_empty()).then(|| replicas.clone());
        record::Partition {
            partition_id: self.index,
            topic_id,
            replicas: self.replicas.clone(),
            isr: self.isr.clone(),
            removing_replicas: self.removing_replicas.clone(),
            adding_replicas: self.adding_replicas.clone(),
            leader: self.leader,
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            directories: self.directories.clone(),
            leader_recovery_state: i8::from(self.leader_recovering),
            eligible_leader_replicas: unless_empty(&self.elr),
            last_known_elr: unless_empty(&self.last_known_elr),
            unverified_replicas: self.unverified_replicas.clone(),
            is_leader_rolled_back: self.is_leader_rolled_back,
            clean_since_epoch: match self.clean_since_epoch {
                epoch if epoch == self.leader_epoch => -1,
                epoch => epoch,
            },
        }
    }

    /// Applies a change. As in Kafka, every change increments the partition epoch, and a change
    /// that names a leader also increments the leader epoch, even if the leader stays the same.
    #[must_use]
    pub fn with_change(&self, change: record::PartitionChange) -> Self {
        let replicas = change.replicas.unwrap_or_else(|| self.replicas.clone());
        let directories = change.directories.unwrap_or_else(|| {
            // Before KIP-858, the number of replicas changes without a list of directories.
            let has_ids = self.directories.iter().any(|id| *id != DIRECTORY_MIGRATING);
            if has_ids { self.directories.clone() } else { Vec::new() }
        });
        let names_leader = change.leader != NO_LEADER_CHANGE;
        let leader_epoch = self.leader_epoch.saturating_add(i32::from(names_leader));
        let leader_recovering = match change.leader_recovery_state {
            -1 => self.leader_recovering,
            state => state != 0,
        };
        // Without eligible leader replicas, the last member stays in the ISR, and leads again whatever its disk has lost.
        let has_returned = self.leader == NO_LEADER && self.isr.contains(&change.leader);
        let may_be_unclean = change.leader >= 0 && (leader_recovering || has_returned);
        Self {
            index: self.index,
            directories: directories_or_migrating(directories, replicas.len()),
            replicas,
            isr: change.isr.unwrap_or_else(|| self.isr.clone()),
            removing_replicas: change
                .removing_replicas
                .unwrap_or_else(|| self.removing_replicas.clone()),
            adding_replicas: change.adding_replicas.unwrap_or_else(|| self.adding_replicas.clone()),
            elr: change.eligible_leader_replicas.unwrap_or_else(|| self.elr.clone()),
            last_known_elr: change.last_known_elr.unwrap_or_else(|| self.last_known_elr.clone()),
            unverified_replicas: change.unverified_replicas,
            is_leader_rolled_back: change.is_leader_rolled_back,
            leader: if names_leader { change.leader } else { self.leader },
            leader_recovering,
            leader_epoch,
            clean_since_epoch: if may_be_unclean { leader_epoch } else { self.clean_since_epoch },
            partition_epoch: self.partition_epoch.saturating_add(1),
        }
    }

    /// The log directory of the replica on `broker`, if there is one.
    #[must_use]
    pub fn directory_on(&self, broker: NodeId) -> Option<Uuid> {
        let at = self.replicas.iter().position(|&replica| replica == broker)?;
        self.directories.get(at).copied()
    }
}

/// Records from before KIP-858 have no directories.
fn directories_or_migrating(directories: Vec<Uuid>, replica_count: usize) -> Vec<Uuid> {
    if directories.is_empty() { vec![DIRECTORY_MIGRATING; replica_count] } else { directories }
}

/// The metadata of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicImage {
    /// The name, which a later topic may use again.
    pub name: Arc<str>,
    /// The id, which no other topic ever has.
    pub id: TopicId,
    /// The partitions by ascending index. The log of a correct controller leaves no gaps between
    /// them.
    pub partitions: Vec<Arc<PartitionImage>>,
}

impl TopicImage {
    /// Looks up a partition by its index.
    #[must_use]
    pub fn partition(&self, index: i32) -> Option<&Arc<PartitionImage>> {
        self.partitions.get(self.position(index).ok()?)
    }

    /// The replication factor of the topic, which is that of its first partition.
    #[must_use]
    pub fn replication_factor(&self) -> i16 {
        let count = self.partitions.first().map_or(0, |partition| partition.replicas.len());
        i16::try_from(count).unwrap_or(i16::MAX)
    }

    /// The log directory and the preferred leader of each replica on a broker.
    pub(super) fn directories_on(&self, broker: NodeId) -> impl Iterator<Item = (Uuid, NodeId)> {
        let partitions = self.partitions.iter();
        partitions.filter_map(move |it| Some((it.directory_on(broker)?, it.preferred_leader())))
    }

    /// The position of a partition in `partitions`, or the one at which to insert it.
    fn position(&self, index: i32) -> Result<usize, usize> {
        // Without gaps, the position is the index.
        let direct = usize::try_from(index).unwrap_or(usize::MAX);
        match self.partitions.get(direct) {
            Some(partition) if partition.index == index => Ok(direct),
            _ => self.partitions.binary_search_by_key(&index, |partition| partition.index),
        }
    }
}

/// All topics, by id and by name.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Topics {
    by_id: PersistentMap<TopicId, Arc<TopicImage>>,
    by_name: PersistentMap<Arc<str>, TopicId>,
    partition_count: usize,
    /// The number of replicas in each log directory that has any.
    replicas_by_dir: Loads<Uuid>,
    replicas_by_broker: Loads<NodeId>,
}

impl Topics {
    /// Looks up a topic by name.
    #[must_use]
    pub fn by_name(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.by_id.get(self.by_name.get(name)?)
    }

    /// Looks up a topic by id.
    #[must_use]
    pub fn by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.by_id.get(&id)
    }

    /// Looks up the id of a topic by its name.
    #[must_use]
    pub fn id_of(&self, name: &str) -> Option<TopicId> {
        self.by_name.get(name).copied()
    }

    /// Looks up a partition.
    #[must_use]
    pub fn partition(&self, at: TopicPartition) -> Option<&Arc<PartitionImage>> {
        self.by_id(at.topic_id)?.partition(at.partition)
    }

    /// The topics that `older` lacks, or has in another state. If this is a changed clone of it, the work depends on the changes only.
    pub fn changed_since<'a>(
        &'a self,
        older: &'a Self,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        self.by_id.unshared(&older.by_id).filter_map(|(_, topic, old)| {
            old.is_none_or(|old| !Arc::ptr_eq(old, topic)).then_some(topic)
        })
    }

    /// The number of topics.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there are no topics.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The number of partitions of all topics.
    #[must_use]
    pub const fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// The number of replicas that are assigned to a broker.
    pub(super) fn replicas_on(&self, broker: NodeId) -> usize {
        self.replicas_by_broker.replicas(broker)
    }

    /// The number of replicas in each log directory.
    pub(super) const fn dir_loads(&self) -> &Loads<Uuid> {
        &self.replicas_by_dir
    }

    /// All topics in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_name.values().filter_map(|id| self.by_id.get(id))
    }

    /// The topics whose names are not less than `name`, in the order of their names.
    pub fn iter_from<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        self.by_name.iter_from(name).filter_map(|(_, id)| self.by_id.get(id))
    }

    /// All topics in the order of their ids.
    pub fn iter_by_id(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_id.values()
    }

    /// Adds a topic without partitions. Returns false if the name or the id is taken.
    pub(super) fn create(&mut self, name: &Str, id: TopicId) -> bool {
        if self.by_name.get(name.as_str()).is_some() || self.by_id.get(&id).is_some() {
            return false;
        }
        let name: Arc<str> = Arc::from(name.as_str());
        self.by_name.insert(Arc::clone(&name), id);
        self.by_id.insert(id, Arc::new(TopicImage { name, id, partitions: Vec::new() }));
        true
    }

    pub(super) fn remove(&mut self, id: TopicId) -> Option<Arc<TopicImage>> {
        let topic = self.by_id.remove(&id)?;
        self.by_name.remove(&*topic.name);
        self.partition_count -= topic.partitions.len();
        for partition in &topic.partitions {
            self.uncount_replicas(partition);
        }
        Some(topic)
    }

    /// Adds or replaces a partition. Returns false if the topic does not exist.
    pub(super) fn put_partition(&mut self, id: TopicId, partition: PartitionImage) -> bool {
        let Some(topic) = self.by_id.get_mut(&id) else { return false };
        let topic = Arc::make_mut(topic);
        let partition = Arc::new(partition);
        let replaced = match topic.position(partition.index) {
            Ok(at) => {
                let current = topic.partitions.get_mut(at);
                current.map(|current| std::mem::replace(current, Arc::clone(&partition)))
            }
            Err(at) => {
                topic.partitions.insert(at, Arc::clone(&partition));
                self.partition_count += 1;
                None
            }
        };
        // Most changes are those of leaders and in-sync replicas.
        if replaced.as_ref().is_some_and(|old| {
            (&old.replicas, &old.directories) == (&partition.replicas, &partition.directories)
        }) {
            return true;
        }
        for directory in &partition.directories {
            self.replicas_by_dir.add(*directory, partition.preferred_leader());
        }
        for broker in &partition.replicas {
            self.replicas_by_broker.add(*broker, partition.preferred_leader());
        }
        if let Some(replaced) = replaced {
            self.uncount_replicas(&replaced);
        }
        true
    }

    fn uncount_replicas(&mut self, partition: &PartitionImage) {
        for directory in &partition.directories {
            self.replicas_by_dir.remove(*directory, partition.preferred_leader());
        }
        for broker in &partition.replicas {
            self.replicas_by_broker.remove(*broker, partition.preferred_leader());
        }
    }
}
