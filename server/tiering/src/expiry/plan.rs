//! Decides where a tiered log starts, and which remote segments are deleted.

use std::ops::Range;

use millrace_engine::shard::tiering::TieredLog;
use millrace_formats::types::{Offset, TimestampMs};
use millrace_metadata::MetadataImage;
use millrace_metadata::support::is_tiered;

use crate::catalog::{History, RemoteSegment, SegmentState, Segments};
use crate::local_log::history_from;

/// Records that expire together.
struct Stretch {
    end: Offset,
    bytes: u64,
    newest_ms: TimestampMs,
}

/// The first offsets from `start` on that are in neither tier.
pub(super) fn hole(log: &TieredLog, segments: &Segments, start: Offset) -> Option<Range<Offset>> {
    let history = history_from(log, start);
    let covered = segments.covered_end(history, log.local_start);
    let shared = segments.finished_from(covered).map(|it| it.shared_with(history));
    let next = shared.filter(|it| !it.is_empty()).map(|it| it.start).find(|it| *it > covered);
    (covered < log.local_start).then(|| covered..next.unwrap_or(Offset::MAX).min(log.local_start))
}

/// The log start after total retention. It never passes records whose fate is unknown.
pub(crate) fn retained_start(log: &TieredLog, segments: &Segments, now_ms: TimestampMs) -> Offset {
    let start = start_after_deletions(log, segments);
    if !log.config.cleanup_policy.delete {
        return start;
    }
    let mut stretches = remote_stretches(log, segments, start);
    let mut bytes = log.local_bytes + stretches.iter().map(|it| it.bytes).sum::<u64>();
    if stretches.last().map_or(start, |it| it.end) >= log.local_start {
        let local = log.sealed.iter();
        stretches.extend(local.map(|it| Stretch {
            end: it.next_offset,
            bytes: it.bytes,
            newest_ms: it.newest_ms(),
        }));
    }
    let expired = stretches.iter().take_while(|it| {
        bytes = bytes.saturating_sub(it.bytes);
        let is_excess = u64::try_from(log.config.retention_bytes).is_ok_and(|max| bytes >= max);
        it.end <= log.offsets.high_watermark()
            && (it.end <= start || is_excess || is_old(log, it.newest_ms, now_ms))
    });
    expired.map(|it| it.end).fold(start, Offset::max)
}

/// The segments that the leader of `log` starts to delete, oldest first.
pub(super) fn obsolete<'a>(
    log: &'a TieredLog,
    segments: &'a Segments,
    now_ms: TimestampMs,
) -> impl Iterator<Item = RemoteSegment> {
    let start = log.offsets.log_start();
    let is_settled = log.settled_start >= start;
    let last_epoch = |segment: &RemoteSegment| segment.epochs.last().map(|it| it.epoch);
    // An upload may yet finish, and replicas then rely on it. That is harmless only if other segments have the same records.
    let is_replaced = move |segment: &RemoteSegment| {
        let history = history_from(log, segment.start.max(start));
        !segment.is_finished()
            && segment.is_within(history)
            && segments.covered_end(history, log.local_start) >= segment.end
    };
    // The log start may never reach the end of a history that an unclean election has abandoned.
    let first_epoch = log.epochs.epoch_of(start).filter(|_| hole(log, segments, start).is_none());
    let is_abandoned = move |segment: &RemoteSegment| {
        last_epoch(segment) < first_epoch && is_old(log, newest_ms(segment), now_ms)
    };
    segments.iter().filter(move |it| {
        if it.state >= SegmentState::DeleteStarted
            || last_epoch(it) > Some(log.version.leader_epoch)
        {
            false
        } else if log.is_tiered {
            it.end <= log.settled_start || (is_settled && (is_replaced(it) || is_abandoned(it)))
        } else {
            is_settled && !log.config.remote_storage_enable
        }
    })
}

/// The segments whose deletion has started, and that have records of `log` which no finished segment has.
pub(super) fn still_needed<'a>(
    log: &'a TieredLog,
    segments: &'a Segments,
) -> impl Iterator<Item = RemoteSegment> {
    let started =
        segments.unfinished().filter(|it| log.is_tiered && it.state == SegmentState::DeleteStarted);
    started.filter(|segment| {
        let history = history_from(log, segment.start.max(log.offsets.log_start()));
        let shared = segment.shared_with(history);
        !shared.is_empty() && segments.covered_end(history, Offset::MAX) < shared.end
    })
}

/// Whether the shard of `log` has the leader of `image`, and agrees with it if tiering is off.
pub(super) fn is_current(log: &TieredLog, image: &MetadataImage) -> bool {
    let epoch = image.topics.partition(log.version.partition).map(|it| it.leader_epoch);
    epoch == Some(log.version.leader_epoch)
        && (log.is_tiered || !is_tiered(&image.configs, &log.topic))
}

/// Whether late requests of a segment's upload have had their time, so that its deletion can finish.
pub(super) fn is_past_grace(
    segment: &RemoteSegment,
    interval_ms: u64,
    now_ms: TimestampMs,
) -> bool {
    const GRACE_ROUNDS: u64 = 20;
    const GRACE_MS_MIN: u64 = 30_000;
    // A time far in the future comes from a wrong clock.
    segment.state == SegmentState::DeleteStarted
        && now_ms.abs_diff(segment.changed_ms)
            >= interval_ms.saturating_mul(GRACE_ROUNDS).max(GRACE_MS_MIN)
}

/// Skips the segments that an earlier leader has deleted, in case this replica has missed the new log start.
fn start_after_deletions(log: &TieredLog, segments: &Segments) -> Offset {
    let start = log.offsets.log_start();
    let deleted_end = segments.deleted_end().filter(|end| *end > start);
    let skipped = deleted_end.and_then(|end| {
        hole(log, segments, start).filter(|hole| hole.start == start).map(|hole| hole.end.min(end))
    });
    skipped.unwrap_or(start)
}

/// The remote records from `start` to the local start or the first hole. Each offset counts once.
fn remote_stretches(log: &TieredLog, segments: &Segments, start: Offset) -> Vec<Stretch> {
    let history = History { end: log.local_start, ..history_from(log, start) };
    let (mut stretches, mut covered) = (Vec::new(), start);
    for segment in segments.finished_from(start) {
        if segment.start > covered {
            break;
        }
        let end = segment.shared_with(history).end;
        if end > covered {
            // The catalog has no positions, so the size of a part is estimated from its offsets.
            let bytes = u64::from(segment.bytes).saturating_mul(end.abs_diff(covered))
                / segment.end.abs_diff(segment.start);
            stretches.push(Stretch { end, bytes, newest_ms: newest_ms(&segment) });
            covered = end;
        }
    }
    stretches
}

fn newest_ms(segment: &RemoteSegment) -> TimestampMs {
    if segment.max_timestamp >= 0 { segment.max_timestamp } else { segment.changed_ms }
}

fn is_old(log: &TieredLog, newest_ms: TimestampMs, now_ms: TimestampMs) -> bool {
    let config = &log.config;
    config.cleanup_policy.delete
        && config.retention_ms >= 0
        && now_ms.saturating_sub(newest_ms) > config.retention_ms
}
