//! Decides what the store has of a log, and which segments are uploaded next.

use millrace_engine::log::segment::SealedSegment;
use millrace_engine::partition::epochs::{EpochStart, LeaderEpochs};
use millrace_engine::shard::tiering::TieredLog;
use millrace_formats::types::{Offset, TimestampMs};
use millrace_metadata::topic_config::TopicConfig;

use crate::catalog::Segments;
use crate::local_log::history_from;

/// The first local offset that no finished segment of this replica's history has.
pub(super) fn uploaded_end(log: &TieredLog, segments: &Segments) -> Offset {
    segments.covered_end(history_from(log, log.local_start), log.local_start)
}

/// The segments that this broker has to upload now, oldest first.
pub(super) fn due(log: &TieredLog, uploaded_end: Offset, now_ms: TimestampMs) -> &[SealedSegment] {
    if !log.is_leader || !log.is_tiered || log.config.remote_log_copy_disable {
        return &[];
    }
    let first =
        log.sealed.partition_point(|it| it.next_offset <= uploaded_end.max(log.local_start));
    let (uploaded, rest) = log.sealed.split_at(first);
    let mut later_bytes = log.local_bytes.saturating_sub(uploaded.iter().map(|it| it.bytes).sum());
    let due = rest.iter().take_while(|segment| {
        later_bytes = later_bytes.saturating_sub(segment.bytes);
        segment.next_offset <= log.offsets.last_stable()
            && has_lagged(&log.config, now_ms.saturating_sub(segment.newest_ms()), later_bytes)
    });
    &rest[..due.count()]
}

/// Whether a segment has reached either copy lag (KIP-1241). A timestamp in the future does not delay it.
fn has_lagged(config: &TopicConfig, age_ms: i64, later_bytes: u64) -> bool {
    let resolve = |lag: i64, local_retention| if lag < 0 { local_retention } else { lag };
    let lag_ms = resolve(config.remote_copy_lag_ms, config.local_retention_ms_max());
    let lag_bytes = resolve(config.remote_copy_lag_bytes, config.local_retention_bytes_max());
    (lag_ms >= 0 && !(0..lag_ms).contains(&age_ms))
        || u64::try_from(lag_bytes).is_ok_and(|lag| later_bytes >= lag)
}

/// The epochs of a segment's records. Kafka needs at least one, so records that precede all known epochs get epoch 0.
pub(super) fn epochs_of(segment: &SealedSegment, mut epochs: LeaderEpochs) -> Box<[EpochStart]> {
    epochs.truncate_start(segment.base_offset);
    epochs.truncate_end(segment.next_offset);
    if epochs.latest().is_none() {
        epochs.assign(0, segment.base_offset);
    }
    epochs.starts().into()
}
