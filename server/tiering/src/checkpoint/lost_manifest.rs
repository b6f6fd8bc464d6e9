//! Writes the manifest of a segment again, from its record and its other objects.

use millrace_formats::types::TopicPartition;
use millrace_store::ErrorKind;
use millrace_store::format::{
    CHECKSUMS_BYTES, ChunkIndex, MANIFEST_BYTES_MAX, Manifest, ObjectKeys, StoredManifest,
};

use crate::catalog::RemoteSegment;
use crate::host::Urgency;
use crate::{Tiering, TieringError, manifest};

const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Returns false if the other objects are missing or do not tell its content. So it is for a segment that Kafka has uploaded, which has
/// no checksums, and for a compressed one, whose chunks only the manifest lists.
pub(super) async fn rewrite(
    tiering: &Tiering,
    (partition, topic): (TopicPartition, &str),
    segment: &RemoteSegment,
    keys: &ObjectKeys,
) -> Result<bool, TieringError> {
    let Tiering { host, store, config, .. } = tiering;
    // A listing may be outdated.
    match store.get(&keys.manifest, MANIFEST_BYTES_MAX).await {
        Err(error) if error.kind == ErrorKind::NotFound => {}
        found => return Ok(found.map(|_| true)?),
    }
    let bytes = u64::from(segment.bytes);
    let download = async {
        if *store.get_range(&keys.log, 0..bytes.min(4)).await? == ZSTD_MAGIC {
            return Ok(None);
        }
        let checksums = store.get(&keys.checksums, CHECKSUMS_BYTES).await?;
        store.get_range(&keys.log, bytes.saturating_sub(1)..bytes).await?;
        let indexes = store.get(&keys.indexes, host.settings().upload_bytes()).await;
        indexes.map(|indexes| Some((checksums.bytes, indexes.bytes)))
    };
    let (checksums, indexes) = match download.await {
        Ok(Some(objects)) => objects,
        Err(error) if !error.is_object_lost() => {
            return Err(error.into());
        }
        _ => return Ok(false),
    };
    let chunks = ChunkIndex::plain(config.chunk_bytes, bytes);
    let segment = Some(segment.summary(partition, topic));
    let encode = move || {
        let (_, indexes) = StoredManifest::split_indexes(&checksums, indexes)?.join();
        StoredManifest::replacing(&Manifest { chunks, indexes, segment }, checksums).ok()
    };
    let Some(stored) = host.compute(Urgency::Background, encode).await? else { return Ok(false) };
    manifest::upload(tiering, keys, StoredManifest { checksums: None, ..stored }).await?;
    let object = config.describe(&keys.manifest);
    tracing::warn!(
        object,
        "wrote a manifest again that had disappeared (exempt the prefix from lifecycle rules)"
    );
    Ok(true)
}
