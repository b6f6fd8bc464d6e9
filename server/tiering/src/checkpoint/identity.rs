//! Recognizes a cluster that has lost its disks, and has started again with the same id. It would overwrite what a restore needs.

use bytes::Bytes;
use millrace_formats::types::TopicId;
use millrace_metadata::controller::topic_name::REMOTE_LOG_METADATA;
use millrace_metadata::support::is_tiered;
use millrace_store::StoreError;

use super::format::{self, Content, OBJECT_BYTES_MAX, ObjectName, SavedMetadata};
use crate::host::Urgency;
use crate::{Tiering, TieringError};

/// Checks that this cluster has any of the topics that `cluster_id` has saved last. Their ids are random, and some are internal.
pub(crate) async fn check(tiering: &Tiering, cluster_id: &str) -> Result<(), TieringError> {
    let Tiering { host, store, config, .. } = tiering;
    let folder = format::folder(&config.key_prefix, cluster_id);
    let names = ObjectName::list(&**store, &folder).await?;
    for name in names.iter().rev().filter(|it| it.content == Content::Metadata) {
        let object = store.get(&name.key(&folder), OBJECT_BYTES_MAX).await?;
        let Ok(topics) =
            host.compute(Urgency::Background, move || topic_ids(&object.bytes)).await?
        else {
            continue;
        };
        let is_same = || {
            topics.is_empty() || topics.iter().any(|id| host.image().topics.by_id(*id).is_some())
        };
        if is_same() || host.barrier().await.map(|()| is_same())? {
            break;
        }
        return Err(TieringError::NotOwner(format!(
            "{} belongs to an earlier cluster, whose topics this one lacks (get them back with `millrace-tools storage restore`, \
             or use another rsm.config.key.prefix)",
            config.location()
        )));
    }
    Ok(())
}

/// Empty if the cluster has no records in the bucket.
fn topic_ids(bytes: &Bytes) -> Result<Vec<TopicId>, StoreError> {
    let image = format::decode::<SavedMetadata>(bytes)?.image()?;
    let has_records = image.topics.by_name(REMOTE_LOG_METADATA).is_some()
        && image.topics.iter().any(|it| is_tiered(&image.configs, &it.name));
    Ok(image.topics.iter().map(|it| it.id).filter(|_| has_records).collect())
}
