//! The effect of each record on an image.

use millrace_formats::types::TopicPartition;

use super::*;
use crate::configs::ConfigResource;
use crate::delta::{MetadataDelta, MetadataUpdate};
use crate::image_builder::ApplyError;
use crate::topics::{DIRECTORY_MIGRATING, NO_LEADER};

const ID: Uuid = Uuid(1000);

fn fold(
    base: &MetadataImage,
    records: Vec<MetadataRecord>,
) -> (Arc<MetadataImage>, Arc<MetadataDelta>) {
    let mut state = ImageBuilder::new(base);
    for record in records {
        state.apply(record).unwrap();
    }
    let offset = base.provenance.offset + 1;
    let MetadataUpdate { image, delta } =
        state.finish(Provenance { offset, epoch: 1, timestamp_ms: 5 });
    (image, delta)
}

fn fails(base: &MetadataImage, record: impl Into<MetadataRecord>) -> ApplyError {
    ImageBuilder::new(base).apply(record.into()).unwrap_err()
}

fn topic(name: &str, topic_id: Uuid) -> MetadataRecord {
    record::Topic { name: name.into(), topic_id }.into()
}

fn partition(topic_id: Uuid, partition_id: i32) -> record::Partition {
    record::Partition {
        partition_id,
        topic_id,
        replicas: vec![1, 2],
        isr: vec![1, 2],
        leader: 1,
        leader_epoch: 4,
        partition_epoch: 9,
        directories: vec![Uuid(500), Uuid(501)],
        ..record::Partition::default()
    }
}

fn change() -> record::PartitionChange {
    record::PartitionChange { partition_id: 0, topic_id: ID, ..record::PartitionChange::default() }
}

fn config(kind: ResourceKind, resource: &str, name: &str, value: Option<&str>) -> MetadataRecord {
    record::Config {
        resource_type: kind.0,
        resource_name: resource.into(),
        name: name.into(),
        value: value.map(Into::into),
    }
    .into()
}

fn one_topic() -> Arc<MetadataImage> {
    fold(&MetadataImage::default(), vec![topic("a", ID), partition(ID, 0).into()]).0
}

#[test]
fn partition_changes_raise_epochs_as_in_kafka() {
    let base = one_topic();
    let at = TopicPartition { topic_id: ID, partition: 0 };
    // change, leader after, leader epoch after, isr after, recovering after
    let cases = [
        (change(), 1, 4, vec![1, 2], false),
        (record::PartitionChange { leader: 1, ..change() }, 1, 5, vec![1, 2], false),
        (record::PartitionChange { leader: 2, ..change() }, 2, 5, vec![1, 2], false),
        (record::PartitionChange { leader: -1, ..change() }, NO_LEADER, 5, vec![1, 2], false),
        (record::PartitionChange { isr: Some(vec![1]), ..change() }, 1, 4, vec![1], false),
        (
            record::PartitionChange { leader: 2, leader_recovery_state: 1, ..change() },
            2,
            5,
            vec![1, 2],
            true,
        ),
    ];
    for (change, leader, leader_epoch, isr, recovering) in cases {
        let (image, delta) = fold(&base, vec![change.clone().into()]);
        let partition = image.topics.partition(at).unwrap();
        assert_eq!(partition.leader, leader, "{change:?}");
        assert_eq!(partition.leader_epoch, leader_epoch, "{change:?}");
        assert_eq!(partition.partition_epoch, 10, "{change:?}");
        assert_eq!(partition.isr, isr, "{change:?}");
        assert_eq!(partition.leader_recovering, recovering, "{change:?}");
        assert_eq!(delta.partitions_changed().map(|of| of.id()).collect::<Vec<_>>(), [at]);
    }
    let moved = record::PartitionChange {
        replicas: Some(vec![3]),
        directories: Some(vec![Uuid(700)]),
        adding_replicas: Some(vec![3]),
        ..change()
    };
    let (image, _) = fold(&base, vec![moved.into()]);
    let partition = image.topics.partition(at).unwrap();
    assert_eq!(partition.directory_on(3), Some(Uuid(700)));
    assert_eq!(partition.directory_on(1), None);
    assert_eq!(partition.adding_replicas, [3]);
}

#[test]
fn deleting_a_topic_deletes_its_configuration_and_frees_its_name() {
    let base =
        fold(&one_topic(), vec![config(ResourceKind::TOPIC, "a", "retention.ms", Some("1"))]).0;
    let (image, delta) = fold(&base, vec![record::RemoveTopic { topic_id: ID }.into()]);
    assert!(image.topics.is_empty());
    assert_eq!(image.topics.partition_count(), 0);
    assert!(image.configs.get_topic("a").is_none());
    assert_eq!(delta.topics_deleted().map(|topic| topic.id).collect::<Vec<_>>(), [ID]);
    assert_eq!(delta.partitions_deleted().count(), 1);
    assert_eq!(delta.configs.get(&ConfigResource::topic("a")), Some(&None));

    let again = Uuid(2000);
    let records = vec![
        record::RemoveTopic { topic_id: ID }.into(),
        topic("a", again),
        partition(again, 0).into(),
    ];
    let (again_image, delta) = fold(&base, records);
    assert_eq!(again_image.topics.id_of("a"), Some(again));
    assert_eq!(delta.topics_deleted().map(|topic| topic.id).collect::<Vec<_>>(), [ID]);
    assert_eq!(delta.topics_created().map(|topic| topic.id).collect::<Vec<_>>(), [again]);
    assert_eq!(base.topics.id_of("a"), Some(ID), "the base image does not change");
}

#[test]
fn a_topic_created_and_deleted_at_once_is_no_change() {
    let records =
        vec![topic("a", ID), partition(ID, 0).into(), record::RemoveTopic { topic_id: ID }.into()];
    let (image, delta) = fold(&MetadataImage::default(), records);
    assert!(delta.is_empty());
    assert!(image.is_empty());
}

#[test]
fn partitions_are_sorted_whatever_their_order_in_the_log() {
    let mut records = vec![topic("a", ID)];
    records.extend([3, 1, 0, 2].map(|index| partition(ID, index).into()));
    let (image, _) = fold(&MetadataImage::default(), records);
    let topic = image.topics.by_name("a").unwrap();
    let indexes: Vec<_> = topic.partitions.iter().map(|p| p.index).collect();
    assert_eq!(indexes, [0, 1, 2, 3]);
    assert_eq!(topic.partition(2).unwrap().index, 2);
    assert!(topic.partition(4).is_none());
    assert!(topic.partition(-1).is_none());
    assert_eq!(image.topics.partition_count(), 4);
}

#[test]
fn records_that_contradict_the_image_are_rejected() {
    let base = one_topic();
    let broker = record::RegisterBroker { broker_id: 1, broker_epoch: 7, ..Default::default() };
    let base = fold(&base, vec![broker.into()]).0;
    let nowhere = Uuid(9);
    let cases: Vec<(MetadataRecord, ApplyError)> = vec![
        (topic("a", nowhere), ApplyError::TopicExists { name: "a".into(), id: nowhere }),
        (topic("b", ID), ApplyError::TopicExists { name: "b".into(), id: ID }),
        (partition(nowhere, 0).into(), ApplyError::UnknownTopic(nowhere)),
        (partition(ID, -1).into(), ApplyError::MalformedPartition { topic_id: ID, partition: -1 }),
        (record::RemoveTopic { topic_id: nowhere }.into(), ApplyError::UnknownTopic(nowhere)),
        (
            record::PartitionChange { topic_id: nowhere, ..change() }.into(),
            ApplyError::UnknownTopic(nowhere),
        ),
        (
            record::PartitionChange { partition_id: 5, ..change() }.into(),
            ApplyError::UnknownPartition { topic_id: ID, partition: 5 },
        ),
        (
            record::PartitionChange { replicas: Some(vec![1]), ..change() }.into(),
            ApplyError::MalformedPartition { topic_id: ID, partition: 0 },
        ),
        (
            record::FenceBroker { id: 1, epoch: 6 }.into(),
            ApplyError::UnknownBroker { id: 1, epoch: 6 },
        ),
        (
            record::UnfenceBroker { id: 2, epoch: 7 }.into(),
            ApplyError::UnknownBroker { id: 2, epoch: 7 },
        ),
        (record::RemoveAccessControlEntry { id: ID }.into(), ApplyError::UnknownAcl(ID)),
        (
            record::FeatureLevel { name: "metadata.version".into(), feature_level: 34 }.into(),
            ApplyError::UnsupportedMetadataVersion(34),
        ),
        (record::EndTransaction {}.into(), ApplyError::Transaction),
        (record::AbortTransaction::default().into(), ApplyError::Transaction),
    ];
    for (record, error) in cases {
        assert_eq!(fails(&base, record), error);
    }
    let odd = record::Partition { directories: vec![ID], ..partition(ID, 1) };
    assert_eq!(fails(&base, odd), ApplyError::MalformedPartition { topic_id: ID, partition: 1 });
}

#[test]
fn partitions_without_directories_have_them_migrating() {
    let record = record::Partition { directories: vec![], ..partition(ID, 0) };
    let (image, _) = fold(&MetadataImage::default(), vec![topic("a", ID), record.into()]);
    let partition = image.topics.by_name("a").unwrap().partition(0).unwrap();
    assert_eq!(partition.directories, [DIRECTORY_MIGRATING; 2]);
}

#[test]
fn metadata_transactions_apply_when_they_end() {
    let mut state = ImageBuilder::new(&MetadataImage::default());
    state.apply(topic("kept", Uuid(1))).unwrap();
    state.apply(record::BeginTransaction::default().into()).unwrap();
    state.apply(topic("aborted", Uuid(2))).unwrap();
    assert!(state.in_transaction());
    state.apply(record::AbortTransaction::default().into()).unwrap();
    state.apply(record::BeginTransaction::default().into()).unwrap();
    state.apply(topic("committed", Uuid(3))).unwrap();
    assert_eq!(
        state.clone().apply(record::BeginTransaction::default().into()),
        Err(ApplyError::Transaction)
    );
    state.apply(record::EndTransaction {}.into()).unwrap();
    assert!(!state.in_transaction());
    let MetadataUpdate { image, delta } = state.finish(Provenance::NONE);
    let names: Vec<_> = image.topics.iter().map(|topic| topic.name.to_string()).collect();
    assert_eq!(names, ["committed", "kept"]);
    assert_eq!(delta.topics_created().count(), 2);
}

#[test]
fn brokers_register_change_and_unregister() {
    let register = record::RegisterBroker {
        broker_id: 1,
        broker_epoch: 7,
        log_dirs: vec![Uuid(500)],
        ..Default::default()
    };
    let (fenced, delta) = fold(&MetadataImage::default(), vec![register.into()]);
    assert!(!fenced.cluster.is_active(1));
    assert_eq!(delta.cluster.as_ref(), Some(&fenced.cluster));
    let changes = [
        record::BrokerRegistrationChange { fenced: -1, ..Default::default() },
        record::BrokerRegistrationChange { in_controlled_shutdown: 1, ..Default::default() },
    ];
    let mut image = fenced;
    for (change, active) in changes.into_iter().zip([true, false]) {
        let change = record::BrokerRegistrationChange { broker_id: 1, broker_epoch: 7, ..change };
        image = fold(&image, vec![change.into()]).0;
        assert_eq!(image.cluster.is_active(1), active);
    }
    let gone = record::UnregisterBroker { broker_id: 1, broker_epoch: 7 };
    let (image, delta) = fold(&image, vec![gone.into()]);
    assert!(image.cluster.brokers.is_empty());
    assert_eq!(delta.cluster.as_ref(), Some(&image.cluster));
}

#[test]
fn configuration_is_set_and_removed() {
    let set = config(ResourceKind::BROKER, "", "log.retention.ms", Some("5"));
    let (image, delta) = fold(&MetadataImage::default(), vec![set.clone()]);
    assert_eq!(image.configs.get(&ConfigResource::broker("")).unwrap()["log.retention.ms"], "5");
    assert!(!delta.is_empty());
    let (same, delta) = fold(&image, vec![set]);
    assert!(same.is_same_state(&image));
    assert_eq!(delta.configs.len(), 1, "writing the same value again makes brokers reload it");
    let unset = config(ResourceKind::BROKER, "", "log.retention.ms", None);
    let (image, _) = fold(&image, vec![unset.clone(), unset]);
    assert!(image.is_empty());
}

#[test]
fn eligible_leader_replicas_are_cleared_by_topic_or_all() {
    let with_elr = |id, index| record::Partition {
        eligible_leader_replicas: Some(vec![2]),
        ..partition(id, index)
    };
    let other = Uuid(3000);
    let records = vec![
        topic("a", ID),
        topic("b", other),
        with_elr(ID, 0).into(),
        partition(ID, 1).into(),
        with_elr(other, 0).into(),
    ];
    let base = fold(&MetadataImage::default(), records).0;
    for (name, cleared) in [("a", vec![ID]), ("", vec![ID, other]), ("c", vec![])] {
        let record = record::ClearElr { topic_name: name.into() };
        let (_, delta) = fold(&base, vec![record.into()]);
        let topics: Vec<_> = delta.partitions_changed().map(|of| of.topic.id).collect();
        assert_eq!(topics, cleared);
        assert!(delta.partitions_changed().all(|of| of.partition.elr.is_empty()));
    }
}

#[test]
fn images_share_topics_that_do_not_change() {
    let mut records = Vec::new();
    for i in 0..1000_u128 {
        records.push(topic(&format!("t{i}"), Uuid(i + 100)));
        records.push(partition(Uuid(i + 100), 0).into());
    }
    let base = fold(&MetadataImage::default(), records).0;
    let (next, _) = fold(&base, vec![topic("new", Uuid(5000))]);
    let shared = base
        .topics
        .iter()
        .filter(|topic| next.topics.by_id(topic.id).is_some_and(|other| Arc::ptr_eq(topic, other)));
    assert_eq!(shared.count(), 1000);
    assert!(Arc::ptr_eq(&base.cluster, &next.cluster));
    let names: Vec<_> = next.topics.iter_from("t998").map(|t| t.name.to_string()).collect();
    assert_eq!(names, ["t998", "t999"]);
}
