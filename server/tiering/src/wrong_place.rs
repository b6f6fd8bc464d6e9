//! Recognizes a bucket or prefix that is not the one to which this cluster has uploaded, as after a typing error.

use millrace_base::inject_fault;
use millrace_formats::types::{Nanos, Offset, TopicPartition};
use millrace_metadata::MetadataImage;
use millrace_metadata::controller::topic_name::REMOTE_LOG_METADATA;
use millrace_metadata::support::is_tiered;
use millrace_metadata::topics::TopicImage;
use millrace_store::ErrorKind;

use crate::catalog::Segments;
use crate::host::{Bound, Led};
use crate::{Tiering, TieringError, expiry, holder, local_log};

/// The topics share this many lookups. Each gets at least those of one partition, because the objects of all others may be lost.
const SHARED_LOOKUPS: usize = 32;
/// How long a check waits for logs that are still opening, and its pauses meanwhile.
const OPENING_MS_MAX: u64 = 10_000;
const OPENING_PAUSE_MS: u64 = 200;

/// The topics that the catalog can have segments of.
pub(crate) fn tiered_topics(image: &MetadataImage) -> Vec<&TopicImage> {
    let has_catalog = image.topics.by_name(REMOTE_LOG_METADATA).is_some();
    let topics =
        image.topics.iter().filter(|it| has_catalog && is_tiered(&image.configs, &it.name));
    topics.map(|it| -> &TopicImage { it }).collect()
}

/// Fails if the catalog has finished segments, and the store has none of those that are tried. A place that the cluster `has_claimed` may
/// lack expired segments, and also passes while the catalog is not available.
pub(crate) async fn check(tiering: &Tiering, has_claimed: bool) -> Result<(), TieringError> {
    if inject_fault!(TrustAnyPrefix) {
        return Ok(());
    }
    let Tiering { host, store, catalog, config, .. } = tiering;
    let (image, began, mut example) = (host.image(), host.now(), None);
    let topics = tiered_topics(&image);
    for topic in &topics {
        let mut missing = 0;
        for partition in &topic.partitions {
            let id = TopicPartition { topic_id: topic.id, partition: partition.index };
            let segments = match catalog.since(id, began).await {
                Err(_) if has_claimed => return Ok(()),
                segments => segments?,
            };
            let ends = [segments.finished_from(0).last(), segments.finished_from(0).next()];
            for segment in ends.into_iter().flatten() {
                let Ok(keys) = tiering.keys(id, &topic.name, &segment) else { continue };
                match store.get_range(&keys.manifest, 0..1).await {
                    Err(error) if error.kind == ErrorKind::NotFound => {}
                    Err(error) if error.kind != ErrorKind::Corrupt => return Err(error.into()),
                    _ => return Ok(()),
                }
                let log = Led { partition: id, epoch: partition.leader_epoch };
                if !has_claimed
                    || segment.end > retained_start(tiering, log, &segments, began).await
                {
                    missing += 1;
                    example.get_or_insert(keys.manifest);
                }
            }
            if missing > SHARED_LOOKUPS / topics.len() {
                break;
            }
        }
    }
    let Some(example) = example else { return Ok(()) };
    Err(TieringError::NotAdmitted(format!(
        "{} lacks the segments that this cluster has uploaded, such as {} (correct the bucket or rsm.config.key.prefix, or copy \
         the objects there; if they are lost for good, run {})",
        config.location(),
        config.describe(&example),
        holder::command(tiering).await?
    )))
}

/// The offset before which the records of a log have expired, as far as this broker can tell.
async fn retained_start(tiering: &Tiering, log: Led, segments: &Segments, began: Nanos) -> Offset {
    let host = &*tiering.host;
    loop {
        if let Ok(local) = local_log::describe(host, log.partition).await {
            return expiry::retained_start(&local, segments, host.wall_ms());
        }
        match host.bound(log, Bound::Start).await {
            Err(_) if host.now() < began.plus_ms(OPENING_MS_MAX) => {
                host.sleep_ms(OPENING_PAUSE_MS).await
            }
            start => return start.unwrap_or(0),
        }
    }
}
