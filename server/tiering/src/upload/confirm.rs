//! Tells a replica which of its records the store has. Only this allows local retention to delete anything.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use millrace_engine::shard::tiering::{ConfirmUploaded, MeasureRecords, TieredLog};
use millrace_formats::types::{Nanos, NodeId, Offset};
use millrace_store::{ErrorKind, StoreError};

use super::plan;
use crate::catalog::{RemoteSegment, SegmentState, recover};
use crate::checkpoint::format::{Content, ObjectName, folder};
use crate::local_log::{self, history_from};
use crate::slots::Slots;
use crate::{Tiering, TieringError, manifest, ownership};

/// Longer than a write to the catalog is usually under way. After a later one, reads fail until the leader has copied the segments.
const HOLD_MS: u64 = 60_000;
const LOOKUPS_MAX: usize = 8;

/// Delays confirmations after tiering was turned off and on again: a leader may still be deleting the earlier segments.
#[derive(Default)]
pub(super) struct Hold {
    was_off: Cell<bool>,
    changes: Cell<u32>,
    until: Cell<Nanos>,
}

impl Hold {
    /// The part of `uploaded_end` on which the log can rely.
    fn limit(&self, log: &TieredLog, uploaded_end: Offset, now: Nanos) -> Offset {
        let changes = log.version.tiering_changes;
        let has_toggled = changes.saturating_sub(self.changes.replace(changes)) > 1;
        if (self.was_off.take() || has_toggled) && uploaded_end > log.local_start {
            self.until.set(now.plus_ms(HOLD_MS));
        }
        if now < self.until.get() { log.local_start } else { uploaded_end }
    }
}

/// Confirms what the catalog has had since the log was `described`.
pub(super) async fn confirm(
    tiering: &Rc<Tiering>,
    log: &TieredLog,
    described: Nanos,
    hold: &Hold,
    lookups: &Slots,
) -> Result<(), TieringError> {
    if !log.is_tiered {
        hold.was_off.set(true);
        return Ok(());
    }
    let (host, partition) = (&tiering.host, log.version.partition);
    let catalog = || tiering.catalog.since(partition, described);
    let recorded = hold.limit(log, plan::uploaded_end(log, &*catalog().await?), described);
    let mut found = log.uploaded_end.clamp(log.local_start, recorded);
    let mut result = Ok(());
    while found < recorded && result.is_ok() {
        let _slot = lookups.take_one_of(LOOKUPS_MAX).await;
        result = look_up(tiering, log, found).await.map(|end| found = end);
        if log.is_leader
            && let Err(TieringError::Store(error)) = &result
            && error.is_object_lost()
        {
            result = give_up(tiering, log, found, error.kind).await.and(result);
        }
    }
    let segments = catalog().await?;
    let remote_start = segments.finished_from(0).next().map(|it| it.start);
    // The first confirmation may move the log start past this gap, which must not come from lost metadata.
    let gap = log.offsets.log_start()..remote_start.unwrap_or(Offset::MAX).min(log.local_start);
    if log.uploaded_end == 0 && !gap.is_empty() && !recover(tiering, partition, gap) {
        return result;
    }
    let confirmation = ConfirmUploaded {
        log: log.version,
        uploaded_end: found.min(plan::uploaded_end(log, &segments)),
        remote_start,
    };
    drop(segments);
    host.call(host.owner(partition), confirmation).await?;
    result
}

/// Returns the end of the remote segment at `offset`, if this broker finds all its objects in the store, and it is large enough for the local
/// records. The catalog alone would not reveal a bucket that was emptied, one that differs between brokers, or a leader that lacked records.
async fn look_up(
    tiering: &Tiering,
    log: &TieredLog,
    offset: Offset,
) -> Result<Offset, TieringError> {
    ownership::ensure(tiering).await?;
    let (segment, end) = segment_at(tiering, log, offset)?;
    let keys = tiering.keys(log.version.partition, &log.topic, &segment)?;
    manifest::inspect(tiering, &keys).await?;
    let (host, bytes) = (&tiering.host, u64::from(segment.bytes));
    let is_same_file = (log.sealed.iter()).any(|it| {
        (it.base_offset, it.next_offset, it.bytes) == (segment.start, segment.end, bytes)
    });
    let call = MeasureRecords { log: log.version, offsets: segment.start..end };
    if !is_same_file && host.call(host.owner(log.version.partition), call).await? > bytes {
        return Err(StoreError::corrupt(format!(
            "{} lacks records that this replica has at the offsets {} to {} (let this replica lead, so that it uploads them again)",
            tiering.config.describe(&keys.log),
            segment.start,
            end - 1
        ))
        .into());
    }
    Ok(end)
}

/// Starts the deletion of a segment that is missing or incomplete, if the leader can upload all its records again. Otherwise local retention
/// would stop there for ever.
async fn give_up(
    tiering: &Tiering,
    log: &TieredLog,
    offset: Offset,
    fault: ErrorKind,
) -> Result<(), TieringError> {
    let (segment, _) = segment_at(tiering, log, offset)?;
    let is_local = segment.start.max(log.offsets.log_start()) >= log.local_start;
    if is_local
        && !log.config.remote_log_copy_disable
        && (fault == ErrorKind::Corrupt || is_right_bucket(tiering, log, &segment).await?)
    {
        tracing::warn!(partition = %local_log::name(log), offset, "the store has lost a segment, or a part of it: uploading it again");
        let state = SegmentState::DeleteStarted;
        tiering.catalog.set_state(log.version.partition, &[segment.id], state).await?;
    }
    Ok(())
}

/// Whether the store has something that is older than the `lost` segment, and objects of the log's other replicas. A broker with a wrong
/// bucket or prefix must not replace segments that are intact in the right one.
async fn is_right_bucket(
    tiering: &Tiering,
    log: &TieredLog,
    lost: &RemoteSegment,
) -> Result<bool, TieringError> {
    let Tiering { host, store, config, .. } = tiering;
    let is_first = lost.start <= log.offsets.log_start();
    if !is_first {
        look_up(tiering, log, lost.start - 1).await?;
    }
    let names = ObjectName::list(&**store, &folder(&config.key_prefix, host.cluster_id())).await?;
    // A checkpoint is written up to two intervals after the time in its name.
    let round_ms = host.settings().checkpoint_interval_ms.cast_signed().saturating_mul(2);
    if is_first
        && !names.iter().any(|it| {
            it.content == Content::Checkpoint
                && it.number < lost.changed_ms.saturating_sub(round_ms)
        })
    {
        return Ok(false);
    }
    let shares_it = |id: &NodeId| *id == host.node_id() || names.iter().any(|it| it.broker == *id);
    let image = host.image();
    Ok(image
        .topics
        .partition(log.version.partition)
        .is_some_and(|it| it.replicas.iter().all(shares_it)))
}

fn segment_at(
    tiering: &Tiering,
    log: &TieredLog,
    offset: Offset,
) -> Result<(Arc<RemoteSegment>, Offset), TieringError> {
    let segments = tiering.catalog.cached(log.version.partition).unwrap_or_default();
    let found = segments.find(offset, history_from(log, offset.min(log.local_start)));
    found.map(|(segment, end)| (Arc::new(segment), end)).ok_or(TieringError::SegmentDeleted)
}
