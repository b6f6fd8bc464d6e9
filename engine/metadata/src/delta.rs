//! Updates of the metadata: a new image together with what it changes.
//!
//! The delta is computed once, where the records are folded, so that the work of applying an update
//! depends on the size of the change and not on the number of topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_formats::types::{ProducerId, TopicId, TopicPartition};

use super::access::{AccessControl, Quotas};
use super::cluster::Cluster;
use super::configs::{ConfigMap, ConfigResource};
use super::features::Features;
use super::image::{MetadataImage, Provenance};
use super::topics::{PartitionImage, TopicImage};

/// A new image and how it differs from the previous one. A clone copies two pointers.
#[derive(Debug, Clone, PartialEq)]
pub struct MetadataUpdate {
    /// The metadata after the update. Its [provenance](Provenance) has the offset and
    /// the leader epoch of the last record.
    pub image: Arc<MetadataImage>,
    /// The difference between the previous image and this one.
    pub delta: Arc<MetadataDelta>,
}

impl MetadataUpdate {
    /// Compares two whole images, which need not follow each other. This takes time proportional to
    /// their size; updates of consecutive records come from an
    /// [`ImageBuilder`](super::image_builder::ImageBuilder).
    #[must_use]
    pub fn between(old: &MetadataImage, image: Arc<MetadataImage>) -> Self {
        let mut keys = ChangedKeys::default();
        for image in [old, &image] {
            keys.topics.extend(image.topics.iter_by_id().map(|topic| topic.id));
            keys.configs.extend(image.configs.iter().map(|(resource, _)| resource.clone()));
        }
        keys.configs.retain(|resource| old.configs.get(resource) != image.configs.get(resource));
        let delta = Arc::new(keys.delta(old, &image));
        Self { image, delta }
    }

    /// The update for a reader that has no metadata yet: everything in the image is new.
    #[must_use]
    pub fn initial(image: Arc<MetadataImage>) -> Self {
        Self::between(&MetadataImage::default(), image)
    }

    /// Whether the update changes nothing but the position of the `previous` image, like a no-op record.
    pub fn only_advances(&self, previous: &MetadataImage) -> bool {
        self.delta.is_empty()
            && previous.provenance != Provenance::NONE
            && previous.recovery() == self.image.recovery()
    }

    /// Splits an update that deletes topics and creates others with their names: the second part creates these topics, and the first
    /// part has everything else. Returns `None` if there are no such topics. `previous` belongs to the update before this one.
    #[must_use]
    pub(super) fn split_recreated_topics(&self, previous: Provenance) -> Option<(Self, Self)> {
        let deleted: BTreeSet<_> = self.delta.topics_deleted().map(|topic| &topic.name).collect();
        let created = self.delta.topics_created().filter(|topic| deleted.contains(&topic.name));
        let recreated: BTreeSet<TopicId> = created.map(|topic| topic.id).collect();
        if recreated.is_empty() {
            return None;
        }
        let mut image = (*self.image).clone();
        // With a later offset, the missing topics would seem deleted to a reader that has waited for their creation.
        image.provenance = previous;
        let topics = Arc::make_mut(&mut image.topics);
        recreated.iter().for_each(|id| drop(topics.remove(*id)));
        let (later, now) =
            self.delta.topics.clone().into_iter().partition(|(id, _)| recreated.contains(id));
        let first = MetadataDelta { topics: now, ..(*self.delta).clone() };
        let second = MetadataDelta { topics: later, ..MetadataDelta::default() };
        Some((
            Self { image: Arc::new(image), delta: Arc::new(first) },
            Self { image: Arc::clone(&self.image), delta: Arc::new(second) },
        ))
    }
}

/// The difference between two images.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct MetadataDelta {
    /// Topics that were created, deleted or changed.
    pub topics: BTreeMap<TopicId, TopicChange>,
    /// The new configuration of each resource whose configuration was written; `None` if nothing is
    /// set any more. Writing the same values again counts, because it makes a Kafka broker reload
    /// files that its configuration names, such as key stores (KAFKA-14136).
    pub configs: BTreeMap<ConfigResource, Option<Arc<ConfigMap>>>,
    /// The brokers and controllers, if any changed.
    pub cluster: Option<Arc<Cluster>>,
    /// The finalized features, if they changed.
    pub features: Option<Arc<Features>>,
    /// The quotas, if they changed.
    pub quotas: Option<Arc<Quotas>>,
    /// Access control entries, credentials and tokens, if they changed.
    pub access: Option<Arc<AccessControl>>,
    /// The first unallocated producer id, if it changed.
    pub next_producer_id: Option<ProducerId>,
    /// Whether records of the log have caused the difference. Otherwise two images were compared, and what the newer one lacks may have
    /// been lost with the majority of the quorum.
    pub is_replayed: bool,
}

/// A topic before and after an update. At least one of the two exists, and they differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicChange {
    /// The topic before the update; `None` if the update created it.
    pub before: Option<Arc<TopicImage>>,
    /// The topic after the update; `None` if the update deleted it.
    pub after: Option<Arc<TopicImage>>,
}

/// A partition and its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionOfTopic<'a> {
    /// The topic.
    pub topic: &'a Arc<TopicImage>,
    /// One of its partitions.
    pub partition: &'a Arc<PartitionImage>,
}

impl<'a> PartitionOfTopic<'a> {
    /// All partitions of a topic.
    pub fn all(topic: &'a Arc<TopicImage>) -> impl Iterator<Item = Self> {
        topic.partitions.iter().map(move |partition| Self { topic, partition })
    }

    /// The id of the partition.
    #[must_use]
    pub fn id(&self) -> TopicPartition {
        TopicPartition { topic_id: self.topic.id, partition: self.partition.index }
    }
}

impl MetadataDelta {
    /// Whether nothing changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self { is_replayed: self.is_replayed, ..Self::default() }
    }

    /// The created topics.
    pub fn topics_created(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        let is_new = |change: &&TopicChange| change.before.is_none();
        self.topics.values().filter(is_new).filter_map(|change| change.after.as_ref())
    }

    /// The deleted topics, as they last were.
    pub fn topics_deleted(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        let is_deleted = |change: &&TopicChange| change.after.is_none();
        self.topics.values().filter(is_deleted).filter_map(|change| change.before.as_ref())
    }

    /// The created partitions, including those of created topics.
    pub fn partitions_created(&self) -> impl Iterator<Item = PartitionOfTopic<'_>> {
        self.topics.values().flat_map(|change| only_in(change.after.as_ref(), &change.before))
    }

    /// The deleted partitions as they last were, including those of deleted topics.
    pub fn partitions_deleted(&self) -> impl Iterator<Item = PartitionOfTopic<'_>> {
        self.topics.values().flat_map(|change| only_in(change.before.as_ref(), &change.after))
    }

    /// The partitions that existed before and have changed, as they are now.
    pub fn partitions_changed(&self) -> impl Iterator<Item = PartitionOfTopic<'_>> {
        let kept = self
            .topics
            .values()
            .filter_map(|change| change.before.as_ref().zip(change.after.as_ref()));
        kept.flat_map(|(before, after)| {
            let has_changed = |partition: &&Arc<PartitionImage>| {
                before.partition(partition.index).is_some_and(|old| old != *partition)
            };
            let changed = after.partitions.iter().filter(has_changed);
            changed.map(|partition| PartitionOfTopic { topic: after, partition })
        })
    }
}

/// The partitions of `topic` that `other`, the same topic in another image, does not have.
fn only_in<'a>(
    topic: Option<&'a Arc<TopicImage>>,
    other: &'a Option<Arc<TopicImage>>,
) -> impl Iterator<Item = PartitionOfTopic<'a>> {
    let is_missing = |partition: &&Arc<PartitionImage>| {
        other.as_ref().is_none_or(|other| other.partition(partition.index).is_none())
    };
    topic.into_iter().flat_map(move |topic| {
        let missing = topic.partitions.iter().filter(is_missing);
        missing.map(move |partition| PartitionOfTopic { topic, partition })
    })
}

/// The entries of the large tables that records have written. Images can differ in no others.
#[derive(Debug, Clone, Default)]
pub(super) struct ChangedKeys {
    pub(super) topics: BTreeSet<TopicId>,
    pub(super) configs: BTreeSet<ConfigResource>,
}

impl ChangedKeys {
    /// The difference between two images, looking only at these keys of the large tables.
    pub(super) fn delta(self, old: &MetadataImage, new: &MetadataImage) -> MetadataDelta {
        let topics = self.topics.into_iter().filter_map(|id| {
            let (before, after) = (old.topics.by_id(id), new.topics.by_id(id));
            let change = TopicChange { before: before.cloned(), after: after.cloned() };
            (before != after).then_some((id, change))
        });
        let configs = self.configs.into_iter().map(|resource| {
            let values = new.configs.get(&resource).cloned();
            (resource, values)
        });
        let next_producer_id = new.next_producer_id;
        MetadataDelta {
            topics: topics.collect(),
            configs: configs.collect(),
            cluster: if_changed(&old.cluster, &new.cluster),
            features: if_changed(&old.features, &new.features),
            quotas: if_changed(&old.quotas, &new.quotas),
            access: if_changed(&old.access, &new.access),
            next_producer_id: (next_producer_id != old.next_producer_id)
                .then_some(next_producer_id),
            is_replayed: false,
        }
    }
}

fn if_changed<T: PartialEq>(old: &Arc<T>, new: &Arc<T>) -> Option<Arc<T>> {
    // Updates share the parts that they do not change, so most comparisons end with the pointers.
    (!Arc::ptr_eq(old, new) && old != new).then(|| Arc::clone(new))
}
