//! Saves a segment whose deletion was recorded late, by a leader that had not seen that tiering is on again.
//!
//! Such a leader leaves the objects alone. But no record can undo a deletion, so they are copied to a new segment.

use millrace_engine::shard::tiering::TieredLog;
use millrace_store::config::PART_BYTES_MIN;
use millrace_store::format::{CHECKSUMS_BYTES, MANIFEST_BYTES_MAX, Manifest, ObjectKeys};
use millrace_store::{ErrorKind, ObjectWriter, StoreError};

use crate::catalog::{RemoteSegment, SegmentState};
use crate::host::Urgency;
use crate::{Tiering, TieringError, local_log, ownership};

const PIECE_BYTES: u64 = 1 << 20;

/// Returns false if the objects are gone.
pub(super) async fn copy_segment(
    tiering: &Tiering,
    log: &TieredLog,
    old: &RemoteSegment,
) -> Result<bool, TieringError> {
    let Tiering { host, catalog, store, .. } = tiering;
    let (partition, topic) = (log.version.partition, &*log.topic);
    let Ok(from) = tiering.keys(partition, topic, old) else { return Ok(false) };
    ownership::ensure(tiering).await?;
    let (mut manifest, index_bytes) = match inspect(tiering, &from).await {
        Err(TieringError::Store(error)) if is_gone(&error) => return Ok(false),
        found => found?,
    };
    let new = RemoteSegment {
        id: host.random_id(),
        state: SegmentState::CopyStarted,
        plugin_data: None,
        ..old.clone()
    };
    let to = tiering.keys(partition, topic, &new)?;
    catalog.add(partition, topic, &new).await?;
    copy_object(tiering, &from.indexes, to.indexes, index_bytes).await?;
    match store.get(&from.checksums, CHECKSUMS_BYTES).await {
        // Kafka writes none.
        Err(error) if is_gone(&error) => {}
        found => store.put(&to.checksums, vec![found?.bytes]).await?,
    }
    copy_object(tiering, &from.log, to.log, manifest.chunks.stored_bytes()).await?;
    if let Some(summary) = &mut manifest.segment {
        summary.name.id = new.id;
    }
    let manifest = host.compute(Urgency::Client, move || manifest.encode()).await??;
    ownership::ensure(tiering).await?;
    store.put(&to.manifest, vec![manifest]).await?;
    catalog.finish(partition, new.id, None).await?;
    tracing::info!(partition = %local_log::name(log), offset = old.start, "copied a remote segment that is in use again after its deletion has started");
    Ok(true)
}

/// Returns the manifest and the size of the indexes, and checks that the objects are complete.
async fn inspect(tiering: &Tiering, keys: &ObjectKeys) -> Result<(Manifest, u64), TieringError> {
    let bytes = tiering.store.get(&keys.manifest, MANIFEST_BYTES_MAX).await?.bytes;
    let manifest =
        tiering.host.compute(Urgency::Client, move || Manifest::decode(&bytes)).await??;
    let mut index_bytes = 0;
    let _ = manifest.indexes.clone().map(|range| index_bytes = range.end.max(index_bytes));
    for (key, end) in [(&keys.indexes, index_bytes), (&keys.log, manifest.chunks.stored_bytes())] {
        tiering.store.get_range(key, end.saturating_sub(1)..end).await?;
    }
    Ok((manifest, index_bytes))
}

async fn copy_object(
    tiering: &Tiering,
    from: &str,
    to: String,
    bytes: u64,
) -> Result<(), TieringError> {
    let mut writer = ObjectWriter::new(&*tiering.store, to, PART_BYTES_MIN);
    for start in (0..bytes).step_by(PIECE_BYTES as usize) {
        writer
            .write(tiering.store.get_range(from, start..bytes.min(start + PIECE_BYTES)).await?)
            .await?;
    }
    ownership::ensure(tiering).await?;
    Ok(writer.finish().await?)
}

const fn is_gone(error: &StoreError) -> bool {
    matches!(error.kind, ErrorKind::NotFound | ErrorKind::Corrupt)
}
