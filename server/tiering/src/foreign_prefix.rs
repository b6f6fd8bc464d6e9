//! Recognizes the prefix of another Kafka cluster. It has no owner object, but only the cluster that has moved from Kafka knows its topics.

use millrace_engine::metadata::support::is_tiered;
use millrace_store::format::SegmentName;

use crate::ownership::Owner;
use crate::{Tiering, TieringError};

/// The bucket may have any number of unrelated objects.
const KEYS_MAX: usize = 1_000;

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
