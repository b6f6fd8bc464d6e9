//! Deltas compared with an independent comparison of whole images.

use std::collections::{BTreeMap, BTreeSet};

use millrace_formats::types::{TopicId, TopicPartition};
use proptest::prelude::*;

use super::*;
use crate::access::{AccessControl, Quotas};
use crate::cluster::Cluster;
use crate::configs::{ConfigMap, ConfigResource};
use crate::delta::{MetadataDelta, MetadataUpdate, PartitionOfTopic, TopicChange};
use crate::features::Features;
use crate::publisher::MetadataPublisher;
use crate::topics::{PartitionImage, TopicImage};

/// The content of an image in plain maps, which share no code with images and deltas.
#[derive(Debug, Clone, PartialEq, Default)]
struct Tables {
    topics: BTreeMap<TopicId, Arc<TopicImage>>,
    configs: BTreeMap<ConfigResource, Arc<ConfigMap>>,
    cluster: Arc<Cluster>,
    features: Arc<Features>,
    quotas: Arc<Quotas>,
    access: Arc<AccessControl>,
    next_producer_id: i64,
}

impl Tables {
    fn of(image: &MetadataImage) -> Self {
        Self {
            topics: image.topics.iter().map(|topic| (topic.id, Arc::clone(topic))).collect(),
            configs: image.configs.iter().map(|(k, v)| (k.clone(), Arc::clone(v))).collect(),
            cluster: Arc::clone(&image.cluster),
            features: Arc::clone(&image.features),
            quotas: Arc::clone(&image.quotas),
            access: Arc::clone(&image.access),
            next_producer_id: image.next_producer_id,
        }
    }

    fn apply(&mut self, delta: &MetadataDelta) {
        for (id, change) in &delta.topics {
            assert_eq!(self.topics.get(id), change.before.as_ref());
            set(&mut self.topics, id, change.after.as_ref());
        }
        for (resource, values) in &delta.configs {
            set(&mut self.configs, resource, values.as_ref());
        }
        replace(&mut self.cluster, delta.cluster.as_ref());
        replace(&mut self.features, delta.features.as_ref());
        replace(&mut self.quotas, delta.quotas.as_ref());
        replace(&mut self.access, delta.access.as_ref());
        replace(&mut self.next_producer_id, delta.next_producer_id.as_ref());
    }

    fn partitions(&self) -> BTreeMap<TopicPartition, Arc<PartitionImage>> {
        let of_topic = |topic: &Arc<TopicImage>| {
            let (topic_id, partitions) = (topic.id, topic.partitions.clone());
            partitions.into_iter().map(move |partition| {
                (TopicPartition { topic_id, partition: partition.index }, partition)
            })
        };
        self.topics.values().flat_map(of_topic).collect()
    }
}

fn set<K: Ord + Clone, V: Clone>(map: &mut BTreeMap<K, V>, key: &K, value: Option<&V>) {
    match value {
        Some(value) => drop(map.insert(key.clone(), value.clone())),
        None => drop(map.remove(key)),
    }
}

fn replace<T: Clone + PartialEq + std::fmt::Debug>(old: &mut T, new: Option<&T>) {
    if let Some(new) = new {
        assert_ne!(old, new, "a part that did not change is not in the delta");
        *old = new.clone();
    }
}

/// The keys whose values differ.
fn differences<K: Ord + Clone, V: PartialEq>(
    old: &BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
) -> BTreeSet<K> {
    let keys = old.keys().chain(new.keys()).filter(|key| old.get(key) != new.get(key));
    keys.cloned().collect()
}

fn ids<'a>(
    partitions: impl Iterator<Item = PartitionOfTopic<'a>>,
) -> BTreeMap<TopicPartition, Arc<PartitionImage>> {
    partitions.map(|of| (of.id(), Arc::clone(of.partition))).collect()
}

fn fold(base: &MetadataImage, records: &[MetadataRecord]) -> MetadataUpdate {
    let mut state = ImageBuilder::new(base);
    records.iter().for_each(|record| state.apply(record.clone()).unwrap());
    let offset = base.provenance.offset + records.len() as i64;
    state.finish(Provenance { offset, epoch: 3, timestamp_ms: 1_000 })
}

/// One update for each batch.
fn random_updates(batches: &[Vec<MetadataRecord>]) -> Vec<MetadataUpdate> {
    let mut image = Arc::default();
    let update = |batch: &Vec<MetadataRecord>| {
        let update = fold(&image, batch);
        image = Arc::clone(&update.image);
        update
    };
    batches.iter().map(update).collect()
}

/// The delta of two updates in a row, the first of which starts from `base`.
fn compose(base: &Tables, mut first: MetadataDelta, second: &MetadataDelta) -> MetadataDelta {
    fn newer<T: Clone + PartialEq>(base: &T, first: Option<T>, second: Option<&T>) -> Option<T> {
        second.cloned().or(first).filter(|value| value != base)
    }
    for (id, change) in &second.topics {
        let before = first.topics.remove(id).map_or_else(|| change.before.clone(), |c| c.before);
        if before != change.after {
            first.topics.insert(*id, TopicChange { before, after: change.after.clone() });
        }
    }
    first.configs.extend(second.configs.clone());
    MetadataDelta {
        cluster: newer(&base.cluster, first.cluster, second.cluster.as_ref()),
        features: newer(&base.features, first.features, second.features.as_ref()),
        quotas: newer(&base.quotas, first.quotas, second.quotas.as_ref()),
        access: newer(&base.access, first.access, second.access.as_ref()),
        next_producer_id: newer(
            &base.next_producer_id,
            first.next_producer_id,
            second.next_producer_id.as_ref(),
        ),
        ..first
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_delta_turns_the_old_image_into_the_new_one(seed: u64, count in 0..12_usize) {
        let mut old = Tables::default();
        for update in random_updates(&random_batches(seed, count)) {
            let (new, delta) = (Tables::of(&update.image), &update.delta);
            prop_assert_eq!(
                delta.topics.keys().copied().collect::<BTreeSet<_>>(),
                differences(&old.topics, &new.topics)
            );
            let written: BTreeSet<_> = delta.configs.keys().cloned().collect();
            prop_assert!(differences(&old.configs, &new.configs).is_subset(&written));

            let (before, after) = (old.partitions(), new.partitions());
            let mut created = after.clone();
            created.retain(|id, _| !before.contains_key(id));
            prop_assert_eq!(ids(delta.partitions_created()), created);
            let mut deleted = before.clone();
            deleted.retain(|id, _| !after.contains_key(id));
            prop_assert_eq!(ids(delta.partitions_deleted()), deleted);
            let mut changed = after;
            changed.retain(|id, new| before.get(id).is_some_and(|old| old != new));
            prop_assert_eq!(ids(delta.partitions_changed()), changed);

            let in_dir = |partition: &Arc<PartitionImage>| {
                partition.directories.iter().filter(|dir| **dir == LOG_DIR).count()
            };
            let replicas: usize = new.partitions().values().map(in_dir).sum();
            prop_assert_eq!(update.image.topics.dir_loads().replicas(LOG_DIR), replicas);

            old.apply(delta);
            prop_assert_eq!(&old, &new);
        }
    }

    #[test]
    fn composed_deltas_equal_the_direct_one(
        seed: u64, count in 1..10_usize, start in any::<prop::sample::Index>()
    ) {
        let batches = random_batches(seed, count);
        let (before, after) = batches.split_at(start.index(batches.len()));
        let base = fold(&MetadataImage::default(), &before.concat()).image;
        let direct = fold(&base, &after.concat());

        let tables = Tables::of(&base);
        let mut composed = MetadataDelta { is_replayed: true, ..MetadataDelta::default() };
        let mut image = Arc::clone(&base);
        for batch in after {
            let update = fold(&image, batch);
            composed = compose(&tables, composed, &update.delta);
            image = update.image;
        }
        prop_assert_eq!(&image, &direct.image);
        prop_assert_eq!(&composed, &*direct.delta);

        // A comparison of the whole images does not see configurations that were written again.
        let compared = MetadataUpdate::between(&base, image);
        composed.configs.retain(|resource, new| base.configs.get(resource) != new.as_ref());
        composed.is_replayed = false;
        prop_assert_eq!(&composed, &*compared.delta);
    }
}

#[test]
fn the_publisher_sends_one_update_at_a_time_and_first_a_whole_image() {
    let batches = random_batches(5, 3);
    let updates = random_updates(&batches);
    let mut publisher = MetadataPublisher::default();
    assert_eq!(publisher.next_update(), None);
    // The source has loaded the first two batches from its log.
    publisher.commit(updates[2].clone());
    publisher.commit(updates[3].clone());

    let first = publisher.next_update().unwrap();
    let mut tables = Tables::default();
    tables.apply(&first.delta);
    assert_eq!(tables, Tables::of(&updates[2].image));
    assert_eq!(publisher.next_update(), None, "the shards still apply the first update");
    assert_eq!(publisher.on_applied(), Some(updates[2].image.provenance.offset));
    assert_eq!(publisher.next_update().as_ref(), Some(&updates[3]));
    assert_eq!(publisher.on_applied(), Some(updates[3].image.provenance.offset));
    assert_eq!((publisher.on_applied(), publisher.next_update()), (None, None));
}

#[test]
fn a_topic_is_deleted_everywhere_before_its_name_is_used_again() {
    let topic = |name: &str, id| record::Topic { name: name.into(), topic_id: Uuid(id) }.into();
    let mut first = ImageBuilder::new(&MetadataImage::default());
    first.apply(topic("a", 200)).unwrap();
    let at = |offset| Provenance { offset, epoch: 1, timestamp_ms: 1 };
    let first = first.finish(at(0));
    let mut second = ImageBuilder::new(&first.image);
    second.apply(record::RemoveTopic { topic_id: Uuid(200) }.into()).unwrap();
    second.apply(topic("b", 201)).unwrap();
    second.apply(topic("a", 202)).unwrap();
    let second = second.finish(at(3));
    let mut publisher = MetadataPublisher::default();
    publisher.commit(first);
    publisher.commit(second.clone());
    publisher.next_update().unwrap();
    assert_eq!(publisher.on_applied(), Some(0));
    let deleted = publisher.next_update().unwrap();
    assert_eq!(deleted.delta.topics_deleted().count(), 1);
    assert!(
        deleted.image.topics.by_name("a").is_none() && deleted.image.topics.by_name("b").is_some()
    );
    assert_eq!(publisher.next_update(), None);
    // Tiered storage deletes the objects of a topic that an image lacks after the offset of its creation.
    assert_eq!(deleted.image.provenance, at(0));
    assert_eq!(publisher.on_applied(), Some(0));
    let created = publisher.next_update().unwrap();
    assert_eq!(created.image, second.image);
    assert_eq!(created.delta.topics.keys().collect::<Vec<_>>(), [&Uuid(202)]);
}
