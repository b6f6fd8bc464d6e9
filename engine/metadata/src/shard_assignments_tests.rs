//! Replicas and preferred leaders are even over the directories and shards of the brokers of a cluster.

use millrace_formats::splitmix::SplitMix64;

use super::*;
use crate::broker_config::FixedBrokerConfig;
use crate::dir_assignments::DirAssignments;
use crate::image::Provenance;
use crate::image_builder::ImageBuilder;
use crate::record::{self, MetadataRecord};
use crate::topic_config::TopicConfig;
use crate::topics::DIRECTORY_UNASSIGNED;

/// Shards and log directories.
const MACHINES: [(ShardId, u128); 8] =
    [(1, 1), (7, 1), (7, 2), (15, 1), (31, 1), (31, 3), (63, 8), (127, 4)];
const TOPIC: TopicId = Uuid(700);

struct Broker {
    committed: Arc<MetadataImage>,
    published: Arc<MetadataImage>,
    dirs: DirAssignments,
    shards: ShardAssignments,
}

impl Broker {
    fn start(id: NodeId, (shards, dirs): (ShardId, u128), committed: Arc<MetadataImage>) -> Self {
        let log_dirs = LogDirs::new(id, (0..dirs).map(|dir| Some(Uuid(500 + dir))).collect());
        let (settings, moved) = (FixedBrokerConfig::new(TopicConfig::default()).0, BTreeMap::new());
        let dirs = DirAssignments::new(id, log_dirs.clone(), &committed, &moved, &settings);
        let mut shards = ShardAssignments::new(log_dirs, shards, dirs.published(), &moved);
        let for_recovery = shards.owners().clone();
        let published = shards.apply(MetadataUpdate::initial(Arc::clone(dirs.published()))).image;
        assert_eq!(published.owners, for_recovery);
        Self { committed, published, dirs, shards }
    }

    /// Also checks that only a move changes the shard of a replica.
    fn apply(&mut self, records: impl IntoIterator<Item = MetadataRecord>) {
        let mut builder = ImageBuilder::new(&self.committed);
        records.into_iter().for_each(|record| builder.apply(record).unwrap());
        let update = builder.finish(Provenance::NONE);
        self.committed = Arc::clone(&update.image);
        let online: Vec<_> = self.shards.log_dirs.available().collect();
        let reserved = self.shards.reserved.clone();
        let image = self.shards.apply(self.dirs.apply(update, &online)).image;
        for (at, (before, _)) in self.published.owners.0.iter() {
            assert!(
                [None, Some(*before), reserved.placed(*at)].contains(&image.owners.placed(*at))
            );
        }
        self.published = image;
    }

    /// The largest difference in replicas or leaders, between directories or between the shards of one.
    fn unevenness(&self, topic: Option<TopicId>) -> usize {
        let log_dirs = &self.shards.log_dirs;
        let (id, dirs) = (log_dirs.node_id(), log_dirs.count());
        let mut counts = [(); 2].map(|()| vec![0; usize::from(self.shards.shards)]);
        let topics = self.published.topics.iter().filter(|it| topic.is_none_or(|id| id == it.id));
        let partitions = topics.flat_map(PartitionOfTopic::all);
        for of in partitions.filter(|of| of.partition.replicas.contains(&id)) {
            let shard = usize::from(self.published.owners.shard_of(of.id()));
            assert_eq!(log_dirs.index_for_partition(of.partition), Some(shard % dirs));
            counts[0][shard] += 1;
            counts[1][shard] += usize::from(of.partition.preferred_leader() == id);
        }
        let groups = counts.iter().flat_map(|counts| {
            let in_dir = |dir| counts.iter().copied().skip(dir).step_by(dirs);
            let mut groups: Vec<Vec<usize>> = (0..dirs).map(|dir| in_dir(dir).collect()).collect();
            groups.push((0..dirs).map(|dir| in_dir(dir).sum()).collect());
            groups
        });
        groups.map(|it| it.iter().max().unwrap() - it.iter().min().unwrap()).max().unwrap()
    }
}

fn partition(topic_id: TopicId, partition_id: i32, replicas: Vec<NodeId>) -> record::Partition {
    let directories = vec![DIRECTORY_UNASSIGNED; replicas.len()];
    record::Partition { partition_id, topic_id, replicas, directories, ..Default::default() }
}

/// Creates or extends a topic whose leaders take turns, as with the controllers of either kind.
fn striped(topic_id: TopicId, indexes: std::ops::Range<i32>, brokers: i32) -> Vec<MetadataRecord> {
    let topic = record::Topic { name: topic_id.to_string().into(), topic_id };
    let topic = (indexes.start == 0).then(|| topic.into());
    let start = (topic_id.0 % 97) as i32;
    let replicas = |index| (0..brokers.min(3)).map(|it| (start + index + it) % brokers).collect();
    let partitions = indexes.map(|index| partition(topic_id, index, replicas(index)).into());
    topic.into_iter().chain(partitions).collect()
}

#[test]
fn topics_and_totals_stay_even_as_topics_are_created_grown_and_deleted() {
    for (machine, brokers) in MACHINES.into_iter().flat_map(|it| [1, 2, 3, 7].map(|n| (it, n))) {
        let what = format!("{machine:?}, {brokers} brokers");
        let mut random = SplitMix64::new(1);
        let mut broker = Broker::start(brokers - 1, machine, Arc::default());
        for count in [180, 1, 1, 3, 252, 6, 1, 12, 50, 1, 31, 64, 2] {
            let id = Uuid(random.next_u128());
            broker.apply(striped(id, 0..count, brokers));
            assert!(broker.unevenness(Some(id)) <= 1, "{count} partitions, {what}");
            if count % 3 == 0 {
                broker.apply(striped(id, count..count + 17, brokers));
                assert!(broker.unevenness(Some(id)) <= 2, "{count} partitions and more, {what}");
            }
            assert!(broker.unevenness(None) <= 3, "{what}");
        }
        // With the recorded directories, and as if the topics had been created while it was down.
        for image in [&broker.published, &broker.committed] {
            let restarted = Broker::start(brokers - 1, machine, Arc::clone(image));
            assert!(restarted.unevenness(None) <= 3, "{what}");
        }
        let image = Arc::clone(&broker.committed);
        broker.apply(image.topics.iter().map(|it| record::RemoveTopic { topic_id: it.id }.into()));
        assert_eq!((broker.shards.owners, broker.shards.loads), Default::default());
    }
}

#[test]
fn small_topics_fill_the_gaps_of_deleted_ones() {
    for machine in MACHINES {
        let mut broker = Broker::start(0, machine, Arc::default());
        broker.apply((1_000..1_300).flat_map(|id| striped(Uuid(id), 0..1, 1)));
        let deleted = (1_000..1_300).step_by(4).map(Uuid);
        broker.apply(deleted.map(|topic_id| record::RemoveTopic { topic_id }.into()));
        broker.apply((2_000..2_075).flat_map(|id| striped(Uuid(id), 0..1, 1)));
        assert!(broker.unevenness(None) <= 1, "{machine:?}");
    }
}

#[test]
fn replicas_that_are_reassigned_one_by_one_are_spread() {
    for machine in MACHINES {
        let mut broker = Broker::start(3, machine, Arc::default());
        broker.apply(striped(TOPIC, 0..130, 3));
        for index in 0..130 {
            let replicas = if index % 3 == 0 { vec![3, 0] } else { vec![index % 3, 3] };
            broker.apply([partition(TOPIC, index, replicas).into()]);
        }
        assert!(broker.unevenness(None) <= 2, "{machine:?}");
        for replicas in [[0, 3], [0, 1]] {
            broker.apply((0..130).map(|index| partition(TOPIC, index, replicas.to_vec()).into()));
        }
        assert_eq!((broker.shards.owners, broker.shards.loads), Default::default());
    }
}

#[test]
fn simultaneous_moves_end_on_the_shards_that_they_reserved() {
    for shards in [7, 31] {
        let mut broker = Broker::start(0, (shards, 2), Arc::default());
        broker.apply(striped(TOPIC, 0..240, 1));
        let at = |partition| TopicPartition { topic_id: TOPIC, partition };
        let moving = (0..240).step_by(2).map(at);
        let reserved: Vec<_> = moving.map(|at| (at, broker.shards.reserve(at, 1))).collect();
        for (at, shard) in reserved.into_iter().rev() {
            let record = partition(TOPIC, at.partition, vec![0]);
            broker.dirs.expect_move(at, Uuid(501));
            broker.apply([record::Partition { leader_epoch: 1, ..record.clone() }.into()]);
            assert_ne!(broker.published.owners.placed(at), shard);
            broker.apply([record::Partition { directories: vec![Uuid(501)], ..record }.into()]);
            assert_eq!(broker.published.owners.placed(at), shard);
        }
        for shard in 0..shards {
            let expected = shard % 2 * 240 / (shards / 2);
            assert_eq!(broker.shards.loads.replicas(shard), usize::from(expected));
        }
        assert_eq!(broker.shards.reserve(at(240), 1), None);
    }
}

#[test]
fn brokers_with_the_same_replicas_choose_the_same_shards() {
    for machine in MACHINES {
        let [first, second, third] = [0, 1, 2].map(|id| {
            let mut broker = Broker::start(id, machine, Arc::default());
            for (topic, count) in [(900, 50), (800, 1), (850, 180)] {
                broker.apply(striped(Uuid(topic), 0..count, 3));
            }
            broker.shards.owners
        });
        assert!(first == second && first == third, "{machine:?}");
    }
}
