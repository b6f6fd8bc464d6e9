//! Where replicas are placed, and what the broker reports to the controllers.

use super::*;
use crate::broker_config::FixedBrokerConfig;
use crate::features::METADATA_VERSION;
use crate::image::Provenance;
use crate::image_builder::ImageBuilder;
use crate::record::{self, MetadataRecord};
use crate::topic_config::TopicConfig;
use crate::topics::DIRECTORY_UNASSIGNED;

const TOPIC: Uuid = Uuid(700);
/// The log directories of broker 1.
const DIRS: [Uuid; 2] = [Uuid(500), Uuid(501)];
const ELSEWHERE: Uuid = Uuid(900);

/// The broker epoch of the running process.
const NEW_EPOCH: i64 = 20;

fn cordoned(dirs: &[usize]) -> DynamicSettings {
    let defaults = FixedBrokerConfig::new(TopicConfig::default()).0;
    DynamicSettings { cordoned_log_dirs: dirs.to_vec(), ..defaults }
}

fn at(partition: i32) -> TopicPartition {
    TopicPartition { topic_id: TOPIC, partition }
}

fn created(partition_id: i32, dir: Uuid, isr: &[NodeId]) -> MetadataRecord {
    let (replicas, directories) = (vec![1, 2], vec![dir, ELSEWHERE]);
    let (isr, topic_id) = (isr.to_vec(), TOPIC);
    record::Partition { partition_id, topic_id, replicas, isr, directories, ..Default::default() }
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
    let mut assignments = DirAssignments::new(
        1,
        log_dirs(),
        &MetadataImage::default(),
        &BTreeMap::new(),
        &cordoned(&[]),
    );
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
    [1, 3, 4].into_iter().for_each(|index| assignments.expect_move(at(index), DIRS[0]));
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
    let first =
        fold(&MetadataImage::default(), topic().into_iter().chain((0..3).map(elsewhere)).collect());
    let mut assignments =
        DirAssignments::new(1, log_dirs(), &first.image, &BTreeMap::new(), &cordoned(&[]));
    let choice = PreferLogDir { topic: "t".into(), partitions: vec![0, 1, 2, 9], log_dir: DIRS[1] };
    assignments.prefer(&choice);
    let arrive = |index| created(index, DIRECTORY_UNASSIGNED, &[2]);
    let second = fold(&first.image, vec![arrive(0), arrive(1)]);
    let published = assignments.apply(second.clone(), &DIRS);
    let dir =
        |image: &MetadataImage, index| image.topics.partition(at(index)).unwrap().directory_on(1);
    assert_eq!([0, 1].map(|index| dir(&published.image, index)), [Some(DIRS[1]); 2]);
    // The directory has failed since.
    let third = fold(&second.image, vec![arrive(2)]);
    assert_eq!(dir(&assignments.apply(third, &DIRS[..1]).image, 2), Some(DIRS[0]));
    let left = [0, 1, 2, 9].map(|index| assignments.preferred.get(&choice.topic, index));
    assert_eq!(left, [None, None, None, Some(DIRS[1])]);
}

#[test]
fn cordoned_directories_get_replicas_only_if_there_are_no_others() {
    let dirs = log_dirs();
    assert_eq!(dirs.uncordoned(DIRS.to_vec(), &[0]), [DIRS[1]]);
    assert_eq!(dirs.uncordoned(vec![DIRS[0]], &[0]), [DIRS[0]]);
    assert_eq!(dirs.uncordoned(DIRS.to_vec(), &[0, 1]), DIRS);
    let records =
        topic().into_iter().chain((0..3).map(|index| created(index, DIRECTORY_UNASSIGNED, &[1])));
    let image = fold(&MetadataImage::default(), records.collect()).image;
    let assignments = DirAssignments::new(1, dirs, &image, &BTreeMap::new(), &cordoned(&[0]));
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
        // Replicas on the lost disk stay offline until the broker is registered.
        (DIRS.map(Some), [DIRS[1], DIRS[1], DIRS[0], lost, lost]),
        ([Some(DIRS[0]), None], [DIRS[1], DIRS[1], DIRECTORY_UNASSIGNED, lost, lost]),
    ] {
        let log_dirs = LogDirs::new(1, ids.to_vec());
        let mut assignments =
            DirAssignments::new(1, log_dirs, &first.image, &moved, &cordoned(&[]));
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
            DirAssignments::new(1, log_dirs, &first.image, &BTreeMap::new(), &cordoned(&[]));
        assert_eq!(dirs_of(assignments.published()), [lost]);
        assignments.set_broker_epoch(NEW_EPOCH);
        let next = fold(&first.image, vec![registered(NEW_EPOCH), elected.clone().into()]);
        let published = assignments.apply(next, &DIRS[..1]);
        assert_eq!(dirs_of(&published.image), [expected]);
        assert_eq!(published.delta.partitions_changed().count(), 1);
    }
}

fn registered(broker_epoch: i64) -> MetadataRecord {
    let log_dirs = DIRS.to_vec();
    record::RegisterBroker {
        broker_id: 1,
        broker_epoch,
        log_dirs,
        fenced: false,
        ..Default::default()
    }
    .into()
}

fn elected(leader: NodeId, isr: &[NodeId]) -> MetadataRecord {
    let isr = Some(isr.to_vec());
    record::PartitionChange { partition_id: 0, topic_id: TOPIC, isr, leader, ..Default::default() }
        .into()
}

/// The assignments of broker 1, and the metadata of the controllers.
struct Started {
    assignments: DirAssignments,
    image: Arc<MetadataImage>,
}

impl Started {
    fn new(records: Vec<MetadataRecord>, moved: &[(TopicPartition, Uuid)]) -> Self {
        let first = fold(&MetadataImage::default(), topic().into_iter().chain(records).collect());
        let moved = moved.iter().copied().collect();
        let mut assignments =
            DirAssignments::new(1, log_dirs(), &first.image, &moved, &cordoned(&[]));
        drop(assignments.apply(first.clone(), &DIRS));
        Self { assignments, image: first.image }
    }

    /// Applies records. Returns the directory of partition 0 for the shards, and the one for the controllers.
    fn apply(&mut self, records: Vec<MetadataRecord>) -> (Uuid, Option<Uuid>) {
        let update = fold(&self.image, records);
        self.image = Arc::clone(&update.image);
        let published = self.assignments.apply(update, &DIRS);
        (dirs_of(&published.image)[0], self.assignments.unrecorded().next().map(|(_, dir)| dir))
    }
}

#[test]
fn metadata_older_than_the_registration_do_not_replace_a_lost_replica() {
    let lost = Uuid(400);
    for in_sync in [&[1, 2][..], &[2]] {
        let mut broker = Started::new(vec![created(0, lost, in_sync), elected(2, in_sync)], &[]);
        assert_eq!(broker.apply(vec![]), (lost, None));
        assert_eq!(broker.apply(vec![registered(NEW_EPOCH - 1)]), (lost, None), "a predecessor");
        // The predecessor was in sync, or about to be, and outlived broker 2.
        assert_eq!(broker.apply(vec![elected(NO_LEADER, &[1])]), (lost, None));
        broker.assignments.set_broker_epoch(NEW_EPOCH);
        assert_eq!(broker.apply(vec![registered(NEW_EPOCH)]), (lost, None));
        assert_eq!(broker.apply(vec![elected(2, &[2])]), (DIRS[0], Some(DIRS[0])));
    }
}

#[test]
fn a_lost_replica_begins_again_although_the_registration_arrives_before_its_response() {
    let lost = Uuid(400);
    let mut broker = Started::new(vec![created(0, lost, &[2]), elected(2, &[2])], &[]);
    assert_eq!(broker.apply(vec![registered(NEW_EPOCH)]), (lost, None));
    broker.assignments.set_broker_epoch(NEW_EPOCH);
    assert_eq!(broker.apply(vec![]), (DIRS[0], Some(DIRS[0])));
}

#[test]
fn a_replica_that_is_known_to_be_lost_is_reported_and_not_created() {
    let lost = (DIRECTORY_LOST, Some(DIRECTORY_LOST));
    for recorded in [DIRECTORY_UNASSIGNED, DIRS[1]] {
        let records = || vec![created(0, recorded, &[1]), elected(NO_LEADER, &[1])];
        // The first metadata may not even have the partition.
        for (first, later) in [(records(), vec![]), (vec![], records())] {
            let mut broker = Started::new(first, &[(at(0), DIRECTORY_LOST)]);
            assert_eq!(broker.apply(later), lost);
            broker.assignments.set_broker_epoch(NEW_EPOCH);
            assert_eq!(broker.apply(vec![registered(NEW_EPOCH)]), lost);
            let recorded = change(0, Some([DIRECTORY_LOST, ELSEWHERE]));
            assert_eq!(broker.apply(vec![recorded]), (DIRECTORY_LOST, None));
            assert_eq!(broker.apply(vec![elected(2, &[2])]), (DIRS[0], Some(DIRS[0])));
        }
    }
}

#[test]
fn a_report_that_arrives_late_does_not_move_a_replica() {
    let mut broker = Started::new(vec![created(0, DIRS[0], &[1])], &[]);
    let report = |dir| vec![change(0, Some([dir, ELSEWHERE]))];
    broker.assignments.expect_move(at(0), DIRS[1]);
    assert_eq!(broker.apply(report(DIRS[1])), (DIRS[1], None));
    assert_eq!(broker.apply(report(DIRS[0])), (DIRS[1], Some(DIRS[1])));
    assert_eq!(broker.apply(report(DIRS[1])), (DIRS[1], None));
}

#[test]
fn a_replica_of_a_refused_topic_is_reported_as_lost_until_it_is_accepted_again() {
    let tiered = |value: &str| {
        let (name, value) = ("remote.storage.enable".into(), Some(value.into()));
        vec![record::Config { resource_type: 2, resource_name: "t".into(), name, value }.into()]
    };
    let report = |dir| change(0, Some([dir, ELSEWHERE]));
    let mut broker =
        Started::new(vec![registered(NEW_EPOCH), created(0, DIRS[1], &[1]), elected(1, &[1])], &[]);
    assert_eq!(broker.apply(tiered("true")), (DIRS[1], Some(DIRECTORY_LOST)));
    let recorded = vec![report(DIRECTORY_LOST), elected(NO_LEADER, &[1])];
    assert_eq!(broker.apply(recorded), (DIRS[1], None));
    assert_eq!(broker.apply(tiered("false")), (DIRS[1], Some(DIRS[1])));
    assert_eq!(broker.apply(vec![report(DIRS[1])]), (DIRS[1], Some(DIRS[1])), "until it leads");
    assert_eq!(broker.apply(vec![elected(1, &[1])]), (DIRS[1], None));
    broker.assignments.has_store = true;
    assert_eq!(broker.apply(tiered("true")), (DIRS[1], None));
}

#[test]
fn withdrawn_replicas_are_reported_as_lost_unless_they_are_the_last_in_sync() {
    let mut records = topic();
    records.extend([
        created(0, DIRS[0], &[1, 2]),
        created(1, DIRS[0], &[1]),
        created(2, DIRS[1], &[1, 2]),
    ]);
    let first = fold(&MetadataImage::default(), records).image;
    let mut assignments =
        DirAssignments::new(1, log_dirs(), &first, &BTreeMap::new(), &cordoned(&[]));
    assignments.withdraw(&first, Replicas::InLogDir(DIRS[0]), true);
    assert_eq!(Vec::from_iter(assignments.unrecorded()), [(at(0), DIRECTORY_LOST)]);

    let second = fold(&first, vec![change(0, Some([DIRECTORY_LOST, ELSEWHERE]))]);
    let published = assignments.apply(second.clone(), &DIRS);
    assert_eq!(dirs_of(&published.image), [DIRS[0], DIRS[0], DIRS[1]], "the shards keep it");
    assert_eq!(assignments.unrecorded().count(), 0);

    assignments.withdraw(&second.image, Replicas::InLogDir(DIRS[0]), false);
    assignments.withdraw(&second.image, Replicas::Of(at(2)), true);
    let expected = [(at(0), DIRS[0]), (at(2), DIRECTORY_LOST)];
    assert_eq!(Vec::from_iter(assignments.unrecorded()), expected);
}
