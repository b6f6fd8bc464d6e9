//! Recognizes the prefix of another Kafka cluster. It has no owner object, but only the cluster that has moved from Kafka knows its topics
//! and its uploads.

use millrace_formats::types::TopicPartition;
use millrace_metadata::support::is_tiered;
use millrace_store::format::{ObjectKeys, SegmentName};

use crate::holder::{self, Holder};
use crate::ownership::Owner;
use crate::{Tiering, TieringError, wrong_place};

/// The bucket may have any number of unrelated objects.
const KEYS_MAX: usize = 1_000;
/// The partitions that are searched for later uploads, and the keys of each.
const LISTINGS_MAX: usize = 100;
const LATER_KEYS_MAX: usize = 100;

/// Fails if a prefix without an owner has segments, and none of them belongs to a topic of this cluster.
pub(crate) async fn check(tiering: &Tiering) -> Result<(), TieringError> {
    let Tiering { host, store, config, .. } = tiering;
    let prefix = config.key_prefix.as_str();
    let folder = prefix.trim_end_matches(|c| c != '/');
    let objects = store.list(folder, (folder != prefix).then_some(prefix), KEYS_MAX).await;
    // Unrelated objects can prevent a listing, as `lost+found` does. That must not stop uploads, which harm no other cluster's topics.
    let objects = objects.unwrap_or_default();
    let names =
        Vec::from_iter(objects.iter().filter_map(|it| SegmentName::of_key(prefix, &it.key)));
    let is_known = || names.iter().any(|it| host.image().topics.by_id(it.topic_id).is_some());
    if names.is_empty() || is_known() || host.barrier().await.map(|()| is_known())? {
        return Ok(());
    }
    // Kafka often leaves the objects of deleted topics.
    let image = host.image();
    for topic in image.topics.iter().filter(|it| is_tiered(&image.configs, &it.name)) {
        let folder = SegmentName::topic_folder(prefix, &topic.name, topic.id);
        if !store.list(&folder, None, 1).await?.is_empty() {
            return Ok(());
        }
    }
    // Another broker of this cluster may have begun to upload meanwhile.
    if Owner::read(&**store, prefix).await?.is_some() {
        return Ok(());
    }
    Err(TieringError::NotOwner(format!(
        "{} belongs to another cluster: it has only segments of unknown topics, such as {} with the id {} \
         (use another bucket or rsm.config.key.prefix)",
        config.location(),
        names[0].topic.escape_debug(),
        names[0].topic_id
    )))
}

/// Fails if a prefix that only Kafka has used continues a partition with a segment that the catalog lacks. This cluster is then a copy, and
/// its original has run since.
pub(crate) async fn check_later_uploads(tiering: &Tiering) -> Result<(), TieringError> {
    let Tiering { host, store, catalog, config, .. } = tiering;
    let (prefix, image, began) = (config.key_prefix.as_str(), host.image(), host.now());
    if Holder::read(&**store, prefix, host.cluster_id()).await?.0.is_some() {
        return Ok(());
    }
    let mut ends = Vec::new();
    for topic in wrong_place::tiered_topics(&image) {
        for partition in &topic.partitions {
            let id = TopicPartition { topic_id: topic.id, partition: partition.index };
            let last = catalog.since(id, began).await?.finished_from(0).last();
            ends.extend(last.map(|it| (it.changed_ms, id, &topic.name, it.end)));
        }
    }
    // The partitions with the most recent uploads are the most likely to have had another one.
    ends.sort_unstable();
    for (_, id, topic, end) in ends.into_iter().rev().take(LISTINGS_MAX) {
        let folder = SegmentName::topic_folder(prefix, topic, id.topic_id);
        let folder = format!("{folder}{}/", id.partition);
        let later =
            store.list(&folder, Some(&format!("{folder}{end:020}")), LATER_KEYS_MAX).await?;
        for object in later.iter().filter(|it| it.key.ends_with(ObjectKeys::MANIFEST_SUFFIX)) {
            // An upload is recorded before it writes its objects.
            if let Some(name) = SegmentName::of_key(prefix, &object.key)
                && catalog.current(id).await?.get(name.start_offset, name.id).is_none()
            {
                return Err(TieringError::NotAdmitted(format!(
                    "another copy of this cluster has uploaded {} (in a drill, leave it so; if the original is gone for good, run {})",
                    config.describe(&object.key),
                    holder::command(tiering).await?
                )));
            }
        }
    }
    Ok(())
}
