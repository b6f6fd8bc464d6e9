//! Recognizes a bucket or prefix that is not the one to which this cluster has uploaded, as after a typing error.

use millrace_engine::metadata::controller::topic_name::REMOTE_LOG_METADATA;
use millrace_engine::metadata::support::is_tiered;
use millrace_engine::types::TopicPartition;
use millrace_store::ErrorKind;

use crate::{Tiering, TieringError, holder};

/// The place is the wrong one if it lacks this many segments, and has none.
const LOOKUPS_MAX: usize = 32;

/// Fails if the catalog has finished segments, and the store has none of those that are tried. A place that the cluster `has_claimed` also
/// passes while the catalog is not available.
pub(crate) async fn check(tiering: &Tiering, has_claimed: bool) -> Result<(), TieringError> {
    let Tiering { host, store, catalog, config, .. } = tiering;
    let (image, began, mut missing) = (host.image(), host.now(), Vec::new());
    if image.topics.by_name(REMOTE_LOG_METADATA).is_none() {
        return Ok(());
    }
    let topics = image.topics.iter().filter(|it| is_tiered(&image.configs, &it.name));
    let partitions = topics.flat_map(|it| it.partitions.iter().map(move |p| (it, p.index)));
    let mut partitions = Vec::from_iter(partitions);
    // The topics take turns, so that one whose objects are lost does not use up the lookups.
    partitions.sort_unstable_by_key(|(topic, partition)| (*partition, topic.id));
    for (topic, partition) in partitions {
        let id = TopicPartition { topic_id: topic.id, partition };
        let segments = match catalog.since(id, began).await {
            Err(_) if has_claimed => return Ok(()),
            segments => segments?,
        };
        for segment in [segments.finished_from(0).last(), segments.finished_from(0).next()]
            .into_iter()
            .flatten()
        {
            let Ok(keys) = tiering.keys(id, &topic.name, &segment) else { continue };
            match store.get_range(&keys.manifest, 0..1).await {
                Err(error) if error.kind == ErrorKind::NotFound => missing.push(keys.manifest),
                Err(error) if error.kind != ErrorKind::Corrupt => return Err(error.into()),
                _ => return Ok(()),
            }
        }
        if missing.len() >= LOOKUPS_MAX {
            break;
        }
    }
    let Some(example) = missing.first() else { return Ok(()) };
    Err(TieringError::NotAdmitted(format!(
        "{} lacks the segments that this cluster has uploaded, such as {} (correct the bucket or rsm.config.key.prefix, or copy \
         the objects there; if they are lost for good, run {})",
        config.location(),
        config.describe(example),
        holder::command(tiering).await?
    )))
}
