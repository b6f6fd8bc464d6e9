//! Saves a segment whose deletion was recorded late, by a leader that had not seen that tiering is on again.
//!
//! Such a leader leaves the objects alone. But no record can undo a deletion, so they are copied to a new segment.

use millrace_engine::shard::tiering::TieredLog;
use millrace_store::ObjectWriter;
use millrace_store::config::PART_BYTES_MIN;

use crate::catalog::{RemoteSegment, SegmentState};
use crate::upload::steps;
use crate::{Tiering, TieringError, local_log, manifest, ownership};

const PIECE_BYTES: u64 = 1 << 20;

/// Returns false if the objects are gone.
pub(super) async fn copy_segment(
    tiering: &Tiering,
    log: &TieredLog,
    old: &RemoteSegment,
) -> Result<bool, TieringError> {
    let Tiering { host, catalog, .. } = tiering;
    let (partition, topic) = (log.version.partition, &*log.topic);
    let Ok(from) = tiering.keys(partition, topic, old) else { return Ok(false) };
    ownership::ensure(tiering).await?;
    let (mut own, checksums) = match manifest::inspect(tiering, &from).await {
        Err(TieringError::Store(error)) if error.is_object_lost() => return Ok(false),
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
    if let Some(summary) = &mut own.segment {
        summary.name.id = new.id;
    }
    let indexes = copy_object(tiering, &from.indexes, to.indexes, own.indexes_bytes()).await?;
    let bytes = own.chunks.stored_bytes();
    let batches = async { Ok((copy_object(tiering, &from.log, to.log, bytes).await?, own)) };
    steps::complete(tiering, log, &new, indexes, checksums, batches, None).await?;
    tracing::info!(partition = %local_log::name(log), offset = old.start, "copied a remote segment that is in use again after its deletion has started");
    Ok(true)
}

async fn copy_object<'a>(
    tiering: &'a Tiering,
    from: &str,
    to: String,
    bytes: u64,
) -> Result<ObjectWriter<'a>, TieringError> {
    let mut writer = ObjectWriter::new(&*tiering.store, to, PART_BYTES_MIN);
    for start in (0..bytes).step_by(PIECE_BYTES as usize) {
        writer
            .write(tiering.store.get_range(from, start..bytes.min(start + PIECE_BYTES)).await?)
            .await?;
    }
    Ok(writer)
}
