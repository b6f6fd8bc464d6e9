//! Chooses the log directories of this broker's replicas in a cluster (KIP-858).
//!
//! The controllers leave the choice to the broker. It publishes its choice to its shards at once, as part of the metadata, and reports it to
//! the controllers, whose log contains it later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::delta::{MetadataDelta, MetadataUpdate, TopicChange};
use super::image::MetadataImage;
use super::placement::{LogDirLoads, LogDirs};
use super::record::LEVEL_DIRECTORIES;
use super::topics::{DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, PartitionImage};
use crate::types::{NodeId, TopicPartition, Uuid};

/// The log directories that the metadata of the cluster do not name yet.
#[derive(Debug, Default)]
pub struct DirAssignments {
    node_id: NodeId,
    log_dirs: LogDirs,
    unrecorded: BTreeMap<TopicPartition, Assignment>,
    /// Directories that were chosen for replicas which this broker does not have yet.
    preferred: BTreeMap<TopicPartition, Uuid>,
    /// The metadata that the shards have, with the directories that the replicas are in.
    published: Arc<MetadataImage>,
}

/// Where a replica is, and what the metadata of the cluster say instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Assignment {
    recorded: Uuid,
    actual: Uuid,
}

impl DirAssignments {
    /// Assigns the replicas in the first metadata after a start. `moved` are those that were found in another directory than recorded, and
    /// `cordoned` the indexes of directories that get no new replicas.
    ///
    /// A replica that was found nowhere gets a new directory if it was never created, or if its disk was replaced and another broker has its
    /// records. If any directory is unavailable, the replica might be there, so it stays offline.
    #[must_use]
    pub fn new(
        node_id: NodeId,
        log_dirs: LogDirs,
        image: &MetadataImage,
        moved: &BTreeMap<TopicPartition, Uuid>,
        cordoned: &[usize],
    ) -> Self {
        let online: Vec<Uuid> = log_dirs.available().collect();
        let are_all_available = online.len() == log_dirs.count();
        let online = log_dirs.uncordoned(online, cordoned);
        let mut loads = LogDirLoads::new(&image.topics);
        moved.values().for_each(|dir| loads.add(*dir));
        let mut unrecorded = BTreeMap::new();
        let needs_choice = Self::needs_choice(&log_dirs, image);
        for topic in image.topics.iter_by_id().filter(|_| needs_choice) {
            for partition in &topic.partitions {
                let Some(recorded) = partition.directory_on(node_id) else { continue };
                let at = TopicPartition { topic_id: topic.id, partition: partition.index };
                let has_records_elsewhere = || partition.is_in_sync_elsewhere(node_id);
                let is_new = [DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED].contains(&recorded);
                let actual = match moved.get(&at) {
                    Some(actual) => Some(*actual),
                    None if log_dirs.contains(recorded) || !are_all_available => None,
                    None if is_new || has_records_elsewhere() => {
                        loads.choose(online.iter().copied())
                    }
                    None => None,
                };
                let assignment = actual.map(|actual| Assignment { recorded, actual });
                unrecorded.extend(assignment.map(|assignment| (at, assignment)));
            }
        }
        let published = Arc::default();
        let preferred = BTreeMap::new();
        let mut assignments = Self { node_id, log_dirs, unrecorded, preferred, published };
        assignments.published = Arc::new(assignments.with_actual_dirs(image));
        assignments
    }

    /// The metadata that the shards have, or will have next after a start.
    #[must_use]
    pub const fn published(&self) -> &Arc<MetadataImage> {
        &self.published
    }

    /// The replicas whose directories have to be reported, with these directories.
    pub fn unrecorded(&self) -> impl Iterator<Item = (TopicPartition, Uuid)> {
        self.unrecorded.iter().map(|(at, assignment)| (*at, assignment.actual))
    }

    /// Remembers the directory for a replica that this broker will have. Partitions that do not exist, or that it has, are ignored.
    pub fn prefer(&mut self, at: TopicPartition, log_dir: Uuid) {
        let partition = self.published.topics.partition(at);
        if partition.is_some_and(|partition| !partition.replicas.contains(&self.node_id)) {
            self.preferred.insert(at, log_dir);
        }
    }

    /// Whether a replica may need another directory than the metadata say. Old metadata name none, which is enough for a single directory.
    fn needs_choice(log_dirs: &LogDirs, image: &MetadataImage) -> bool {
        log_dirs.count() > 1 || image.features.metadata_version() >= LEVEL_DIRECTORIES
    }

    /// Assigns new replicas to the directories in `online` that have the fewest. Returns the update with the directories that the replicas are
    /// in.
    #[must_use]
    pub fn apply(&mut self, update: MetadataUpdate, online: &[Uuid]) -> MetadataUpdate {
        let MetadataUpdate { image, delta } = update;
        let mut topics: BTreeSet<_> = self.unrecorded.keys().map(|at| at.topic_id).collect();
        let mut loads = LogDirLoads::new(&image.topics);
        self.unrecorded.values().for_each(|assignment| loads.add(assignment.actual));
        let needs_choice = Self::needs_choice(&self.log_dirs, &image);
        let changed = delta.partitions_created().chain(delta.partitions_changed());
        for changed in changed.filter(|_| needs_choice) {
            let at = changed.id();
            let Some(recorded) = changed.partition.directory_on(self.node_id) else { continue };
            if self.unrecorded.get(&at).is_some_and(|known| known.recorded == recorded) {
                continue;
            }
            if self.log_dirs.contains(recorded) {
                self.unrecorded.remove(&at);
                continue;
            }
            let before = self.published.topics.partition(at);
            let before = before.and_then(|before| before.directory_on(self.node_id));
            let actual = match before {
                Some(dir) if self.log_dirs.contains(dir) => Some(dir),
                // Its disk was replaced. As soon as another broker has the records, they can be copied from there.
                Some(_) if !self.can_replace(changed.partition) => None,
                _ => {
                    let preferred = self.preferred.remove(&at);
                    let preferred = preferred.filter(|dir| online.contains(dir));
                    loads.choose(
                        online.iter().copied().filter(|dir| preferred.is_none_or(|it| it == *dir)),
                    )
                }
            };
            if let Some(actual) = actual {
                self.unrecorded.insert(at, Assignment { recorded, actual });
            }
        }
        self.preferred.retain(|at, _| image.topics.partition(*at).is_some());
        let node_id = self.node_id;
        self.unrecorded.retain(|at, _| {
            let partition = image.topics.partition(*at);
            partition.is_some_and(|partition| partition.replicas.contains(&node_id))
        });
        topics.extend(self.unrecorded.keys().map(|at| at.topic_id));
        if topics.is_empty() {
            self.published = Arc::clone(&image);
            return MetadataUpdate { image, delta };
        }
        let image = Arc::new(self.with_actual_dirs(&image));
        let before = std::mem::replace(&mut self.published, Arc::clone(&image));
        topics.extend(delta.topics.keys());
        let topics = topics.into_iter().filter_map(|id| {
            let [before, after] = [&before, &image].map(|image| image.topics.by_id(id).cloned());
            (before != after).then_some((id, TopicChange { before, after }))
        });
        let delta = MetadataDelta { topics: topics.collect(), ..(*delta).clone() };
        MetadataUpdate { image, delta: Arc::new(delta) }
    }

    /// Whether a replica whose log directory is missing can begin again in another one: no directory is unavailable, where it might be, and
    /// another broker has its records.
    fn can_replace(&self, partition: &PartitionImage) -> bool {
        self.log_dirs.available().count() == self.log_dirs.count()
            && partition.is_in_sync_elsewhere(self.node_id)
    }

    fn with_actual_dirs(&self, image: &MetadataImage) -> MetadataImage {
        let mut image = image.clone();
        for (at, assignment) in &self.unrecorded {
            let Some(partition) = image.topics.partition(*at) else { continue };
            let mut partition = PartitionImage::clone(partition);
            let replica = partition.replicas.iter().position(|&id| id == self.node_id);
            if let Some(dir) = replica.and_then(|replica| partition.directories.get_mut(replica)) {
                *dir = assignment.actual;
                Arc::make_mut(&mut image.topics).put_partition(at.topic_id, partition);
            }
        }
        image
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::features::METADATA_VERSION;
    use crate::metadata::image::Provenance;
    use crate::metadata::image_builder::ImageBuilder;
    use crate::metadata::record::{self, MetadataRecord};

    const TOPIC: Uuid = Uuid(700);
    /// The log directories of broker 1.
    const DIRS: [Uuid; 2] = [Uuid(500), Uuid(501)];
    const ELSEWHERE: Uuid = Uuid(900);

    fn at(partition: i32) -> TopicPartition {
        TopicPartition { topic_id: TOPIC, partition }
    }

    fn created(partition_id: i32, dir: Uuid, isr: &[NodeId]) -> MetadataRecord {
        let (replicas, directories) = (vec![1, 2], vec![dir, ELSEWHERE]);
        let (isr, topic_id) = (isr.to_vec(), TOPIC);
        record::Partition {
            partition_id,
            topic_id,
            replicas,
            isr,
            directories,
            ..Default::default()
        }
        .into()
    }

    fn change(partition_id: i32, dirs: Option<[Uuid; 2]>) -> MetadataRecord {
        let directories = dirs.map(|dirs| dirs.to_vec());
        record::PartitionChange { partition_id, topic_id: TOPIC, directories, ..Default::default() }
            .into()
    }

    fn fold(base: &MetadataImage, records: Vec<MetadataRecord>) -> MetadataUpdate {
        let mut builder = ImageBuilder::new(base);
        for record in records {
            builder.apply(record).unwrap();
        }
        builder.finish(Provenance::NONE)
    }

    fn topic() -> Vec<MetadataRecord> {
        let level = record::FeatureLevel { name: METADATA_VERSION.into(), feature_level: 25 };
        vec![level.into(), record::Topic { name: "t".into(), topic_id: TOPIC }.into()]
    }

    fn log_dirs() -> LogDirs {
        LogDirs::new(1, DIRS.map(Some).to_vec())
    }

    /// The directories of the partitions on broker 1.
    fn dirs_of(image: &MetadataImage) -> Vec<Uuid> {
        let topic = image.topics.by_id(TOPIC).unwrap();
        topic.partitions.iter().map(|partition| partition.directory_on(1).unwrap()).collect()
    }

    #[test]
    fn new_replicas_are_spread_until_the_metadata_name_their_directories() {
        let mut assignments =
            DirAssignments::new(1, log_dirs(), &MetadataImage::default(), &BTreeMap::new(), &[]);
        let mut records = topic();
        records.extend((0..4).map(|index| created(index, DIRECTORY_UNASSIGNED, &[1, 2])));
        let first = fold(&MetadataImage::default(), records);
        let published = assignments.apply(first.clone(), &DIRS);
        assert_eq!(dirs_of(&published.image), [DIRS[0], DIRS[1], DIRS[0], DIRS[1]]);
        assert_eq!(published.delta.partitions_created().count(), 4);
        assert_eq!(assignments.unrecorded().count(), 4);

        // Another change of the partition keeps its directory, and a failed directory gets no replicas.
        let records = vec![
            change(1, None),
            created(4, DIRECTORY_UNASSIGNED, &[1]),
            change(0, Some([DIRS[0], ELSEWHERE])),
        ];
        let second = fold(&first.image, records);
        let published = assignments.apply(second.clone(), &DIRS[1..]);
        assert_eq!(dirs_of(&published.image), [DIRS[0], DIRS[1], DIRS[0], DIRS[1], DIRS[1]]);
        assert_eq!(assignments.unrecorded().next(), Some((at(1), DIRS[1])));

        // The metadata name the directory after a move too.
        let records = (0..5).map(|index| change(index, Some([DIRS[0], ELSEWHERE]))).collect();
        let third = fold(&second.image, records);
        let published = assignments.apply(third.clone(), &DIRS);
        assert_eq!(dirs_of(&published.image), [DIRS[0]; 5]);
        let changed = published.delta.partitions_changed().count();
        assert_eq!((changed, assignments.unrecorded().count()), (5, 0));

        let removed = record::RemoveTopic { topic_id: TOPIC };
        let published = assignments.apply(fold(&third.image, vec![removed.into()]), &DIRS);
        assert_eq!(published.delta.partitions_deleted().count(), 5);
    }

    #[test]
    fn a_directory_can_be_chosen_before_there_is_a_replica() {
        let elsewhere = |partition_id| {
            let record = record::Partition {
                partition_id,
                topic_id: TOPIC,
                replicas: vec![2],
                isr: vec![2],
                directories: vec![ELSEWHERE],
                ..Default::default()
            };
            record.into()
        };
        let first = fold(
            &MetadataImage::default(),
            topic().into_iter().chain((0..3).map(elsewhere)).collect(),
        );
        let mut assignments =
            DirAssignments::new(1, log_dirs(), &first.image, &BTreeMap::new(), &[]);
        (0..3).for_each(|index| assignments.prefer(at(index), DIRS[1]));
        assignments.prefer(at(9), DIRS[1]);
        assert_eq!(assignments.preferred.len(), 3, "there is no partition 9");
        let arrive = |index| created(index, DIRECTORY_UNASSIGNED, &[2]);
        let second = fold(&first.image, vec![arrive(0), arrive(1)]);
        let published = assignments.apply(second.clone(), &DIRS);
        let dir = |image: &MetadataImage, index| {
            image.topics.partition(at(index)).unwrap().directory_on(1)
        };
        assert_eq!([0, 1].map(|index| dir(&published.image, index)), [Some(DIRS[1]); 2]);
        // The directory has failed since.
        let third = fold(&second.image, vec![arrive(2)]);
        assert_eq!(dir(&assignments.apply(third, &DIRS[..1]).image, 2), Some(DIRS[0]));
        assert!(assignments.preferred.is_empty());
    }

    #[test]
    fn cordoned_directories_get_replicas_only_if_there_are_no_others() {
        let dirs = log_dirs();
        assert_eq!(dirs.uncordoned(DIRS.to_vec(), &[0]), [DIRS[1]]);
        assert_eq!(dirs.uncordoned(vec![DIRS[0]], &[0]), [DIRS[0]]);
        assert_eq!(dirs.uncordoned(DIRS.to_vec(), &[0, 1]), DIRS);
        let records = topic()
            .into_iter()
            .chain((0..3).map(|index| created(index, DIRECTORY_UNASSIGNED, &[1])));
        let image = fold(&MetadataImage::default(), records.collect()).image;
        let assignments = DirAssignments::new(1, dirs, &image, &BTreeMap::new(), &[0]);
        assert_eq!(dirs_of(assignments.published()), [DIRS[1]; 3]);
    }

    #[test]
    fn replicas_are_found_again_after_a_start() {
        let lost = Uuid(400);
        let mut records = topic();
        records.extend([
            created(0, DIRS[1], &[1]),
            created(1, DIRS[0], &[1]),
            created(2, DIRECTORY_UNASSIGNED, &[1]),
            created(3, lost, &[1]),
            created(4, lost, &[2]),
        ]);
        let first = fold(&MetadataImage::default(), records);
        let moved = BTreeMap::from([(at(1), DIRS[1])]);
        for (ids, expected) in [
            // Only broker 1 had the records of partition 3, so it stays offline.
            (DIRS.map(Some), [DIRS[1], DIRS[1], DIRS[0], lost, DIRS[0]]),
            ([Some(DIRS[0]), None], [DIRS[1], DIRS[1], DIRECTORY_UNASSIGNED, lost, lost]),
        ] {
            let log_dirs = LogDirs::new(1, ids.to_vec());
            let mut assignments = DirAssignments::new(1, log_dirs, &first.image, &moved, &[]);
            assert_eq!(dirs_of(assignments.published()), expected);
            let published = assignments.apply(first.clone(), &DIRS);
            assert_eq!(dirs_of(&published.image), expected, "the first update changes nothing");
            let next = fold(&first.image, (0..5).map(|index| change(index, None)).collect());
            let published = assignments.apply(next, &DIRS);
            assert_eq!(dirs_of(&published.image), expected, "neither do elections");
        }
    }

    #[test]
    fn a_replica_on_a_lost_disk_begins_again_when_another_broker_has_the_records() {
        let lost = Uuid(400);
        let mut records = topic();
        records.push(created(0, lost, &[1]));
        let first = fold(&MetadataImage::default(), records);
        // An unclean election made broker 2 the leader.
        let elected = record::PartitionChange {
            partition_id: 0,
            topic_id: TOPIC,
            isr: Some(vec![2]),
            leader: 2,
            ..Default::default()
        };
        for (ids, expected) in [(DIRS.map(Some), DIRS[0]), ([Some(DIRS[0]), None], lost)] {
            let log_dirs = LogDirs::new(1, ids.to_vec());
            let mut assignments =
                DirAssignments::new(1, log_dirs, &first.image, &BTreeMap::new(), &[]);
            assert_eq!(dirs_of(assignments.published()), [lost]);
            let next = fold(&first.image, vec![elected.clone().into()]);
            let published = assignments.apply(next, &DIRS[..1]);
            assert_eq!(dirs_of(&published.image), [expected]);
            assert_eq!(published.delta.partitions_changed().count(), 1);
        }
    }
}
