//! Tells a replica which of its records the store has. Only this allows local retention to delete anything.

use std::cell::Cell;
use std::rc::Rc;

use millrace_engine::shard::tiering::{ConfirmUploaded, TieredLog};
use millrace_engine::types::{Nanos, Offset};
use millrace_store::format::MANIFEST_BYTES_MAX;

use super::plan;
use crate::catalog::recover;
use crate::local_log::history_from;
use crate::slots::Slots;
use crate::{Tiering, TieringError, ownership};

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

/// Returns the end of the remote segment at `offset`, if this broker finds it in the store. The catalog alone would not reveal a bucket
/// that was emptied, or one that differs between brokers.
async fn look_up(
    tiering: &Tiering,
    log: &TieredLog,
    offset: Offset,
) -> Result<Offset, TieringError> {
    ownership::ensure(tiering).await?;
    let partition = log.version.partition;
    let segments = tiering.catalog.cached(partition).unwrap_or_default();
    let (segment, end) = segments
        .find(offset, history_from(log, log.local_start))
        .ok_or(TieringError::SegmentDeleted)?;
    let keys = tiering.keys(partition, &log.topic, segment)?;
    drop(segments);
    tiering.store.get(&keys.manifest, MANIFEST_BYTES_MAX).await?;
    Ok(end)
}
