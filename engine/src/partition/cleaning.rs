//! Decides what of a compacted log can be cleaned, by the rules of Apache Kafka's log cleaner.

use std::collections::BTreeMap;

use millrace_formats::types::{Offset, ProducerId, TimestampMs};

use super::Partition;
use crate::compaction::LastRecord;
use crate::log::segment::SealedSegment;

/// The part of a log that was cleaned, and the part that can be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DirtyLog {
    /// Records before this offset were cleaned before.
    pub first_dirty_offset: Offset,
    /// Base offset of the first segment that cannot be cleaned yet.
    pub first_uncleanable_offset: Offset,
    /// Size of the segments that begin before the first dirty offset. Bytes.
    pub clean_bytes: u64,
    /// Size of the segments with dirty records that can be cleaned. Bytes.
    pub cleanable_bytes: u64,
    /// For how long the oldest dirty record has exceeded `max.compaction.lag.ms`. Milliseconds.
    pub overdue_ms: i64,
}

impl DirtyLog {
    /// The part of the log that is dirty, from 0 to 1.
    #[must_use]
    pub fn dirty_ratio(&self) -> f64 {
        match self.clean_bytes + self.cleanable_bytes {
            0 => 0.0,
            total => self.cleanable_bytes as f64 / total as f64,
        }
    }
}

impl<W> Partition<W> {
    /// Returns what can be cleaned now. The records before `clean_offset` were cleaned before. None if the topic is not
    /// compacted, or its compaction is suspended.
    #[must_use]
    pub fn dirty_log(&self, clean_offset: Option<Offset>, now_ms: TimestampMs) -> Option<DirtyLog> {
        if !self.config.cleanup_policy.compact
            // The lag alone would not keep the tombstones of earlier cleanings.
            || self.config.min_compaction_lag_ms == i64::MAX
            || self.unrecoverable_tail.is_some()
            || self.tier.is_in_use()
        {
            return None;
        }
        let log_start = self.offsets.log_start();
        let is_valid = |offset: &Offset| (log_start..=self.offsets.log_end()).contains(offset);
        let first_dirty_offset = clean_offset.filter(is_valid).unwrap_or(log_start);
        let dirty = self.sealed.partition_point(|old| old.next_offset <= first_dirty_offset);
        let dirty = self.sealed.get(dirty..).unwrap_or_default();
        let min_lag_ms = self.config.min_compaction_lag_ms;
        let is_cleanable = |segment: &&SealedSegment| {
            segment.next_offset <= self.offsets.last_stable()
                && (min_lag_ms == 0 || segment.max_timestamp <= now_ms.saturating_sub(min_lag_ms))
        };
        let cleanable = dirty.iter().take_while(is_cleanable);
        let first_uncleanable_offset =
            cleanable.clone().last().map_or(first_dirty_offset, |last| last.next_offset);
        let clean = self.sealed.iter().take_while(|old| old.base_offset < first_dirty_offset);
        let oldest = dirty.iter().map(SealedSegment::oldest_ms).filter(|time| *time > 0);
        let clean_until = now_ms.saturating_sub(self.config.max_compaction_lag_ms);
        let overdue_ms = oldest.min().map_or(0, |oldest| clean_until.saturating_sub(oldest).max(0));
        Some(DirtyLog {
            first_dirty_offset,
            first_uncleanable_offset,
            clean_bytes: clean.map(|segment| segment.bytes).sum(),
            cleanable_bytes: cleanable.map(|segment| segment.bytes).sum(),
            overdue_ms,
        })
    }

    /// Starts to clean the log, and returns the segments to clean. Retention deletes none of them until the end of the
    /// cleaning.
    pub fn begin_cleaning(&mut self, dirty: &DirtyLog) -> Vec<SealedSegment> {
        let is_cleanable =
            |segment: &&SealedSegment| segment.next_offset <= dirty.first_uncleanable_offset;
        let segments: Vec<_> = self.sealed.iter().take_while(is_cleanable).copied().collect();
        self.replacing_from = segments.first().map(|first| first.base_offset);
        segments
    }

    /// Ends a cleaning.
    pub fn finish_cleaning(&mut self) {
        self.replacing_from = None;
    }

    /// The last record of each idempotent producer. The cleaner keeps its batch, which has the last sequence number.
    #[must_use]
    pub fn last_records_of_producers(&self) -> BTreeMap<ProducerId, LastRecord> {
        let last_record = |(id, producer): (ProducerId, &super::producers::ProducerState)| {
            let data_offset = producer.batches().last().map(|batch| batch.last_offset);
            (id, LastRecord { data_offset, epoch: producer.epoch() })
        };
        self.producers.iter().map(last_record).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use millrace_formats::types::{TopicPartition, Uuid};
    use millrace_metadata::topic_config::TopicConfig;

    use super::*;
    use crate::partition::RecoveredLog;

    const HOUR_MS: i64 = 3_600_000;

    /// A compacted log with three sealed segments of 100 records and 1,000 bytes, one written in each hour. The active
    /// segment begins at offset 300.
    fn log(change_config: impl Fn(&mut TopicConfig)) -> Partition<()> {
        let mut config = TopicConfig::default();
        config.cleanup_policy.compact = true;
        config.cleanup_policy.delete = false;
        change_config(&mut config);
        let config = Arc::new(config);
        let sealed = (0..3).map(|number| SealedSegment {
            base_offset: number * 100,
            next_offset: (number + 1) * 100,
            bytes: 1_000,
            first_timestamp: (number + 1) * HOUR_MS,
            max_timestamp: (number + 2) * HOUR_MS - 1,
            modified_ms: 0,
        });
        let recovered = RecoveredLog {
            log_start_offset: 0,
            sealed: sealed.collect(),
            ..RecoveredLog::empty(300, &config)
        };
        let id = TopicPartition { topic_id: Uuid(7), partition: 0 };
        let dir = Arc::from(Path::new("/d/orders-0"));
        Partition::new(id, Arc::from("orders"), dir, config, 0, recovered)
    }

    fn range(dirty: &DirtyLog) -> (Offset, Offset) {
        (dirty.first_dirty_offset, dirty.first_uncleanable_offset)
    }

    #[test]
    fn all_sealed_segments_after_the_clean_part_are_cleanable() {
        let log = log(|_| {});
        let now_ms = 10 * HOUR_MS;
        let dirty = log.dirty_log(None, now_ms).unwrap();
        assert_eq!((range(&dirty), dirty.dirty_ratio()), ((0, 300), 1.0));
        let dirty = log.dirty_log(Some(200), now_ms).unwrap();
        assert_eq!(
            (range(&dirty), dirty.clean_bytes, dirty.cleanable_bytes),
            ((200, 300), 2_000, 1_000)
        );
        let dirty = log.dirty_log(Some(300), now_ms).unwrap();
        assert_eq!((range(&dirty), dirty.dirty_ratio()), ((300, 300), 0.0));
        // The last cleaning ended in the middle of a segment, because the offset map was full.
        let dirty = log.dirty_log(Some(150), now_ms).unwrap();
        assert_eq!(
            (range(&dirty), dirty.clean_bytes, dirty.cleanable_bytes),
            ((150, 300), 2_000, 2_000)
        );
    }

    #[test]
    fn a_clean_offset_outside_of_the_log_is_ignored() {
        let mut log = log(|_| {});
        assert_eq!(range(&log.dirty_log(Some(301), 0).unwrap()), (0, 300));
        log.advance_log_start(120);
        assert_eq!(range(&log.dirty_log(Some(100), 0).unwrap()), (120, 300));
        assert_eq!(range(&log.dirty_log(None, 0).unwrap()), (120, 300));
    }

    #[test]
    fn recent_segments_wait_for_the_minimum_lag() {
        let log = log(|config| config.min_compaction_lag_ms = HOUR_MS);
        for (now_ms, end) in [(3 * HOUR_MS - 2, 0), (3 * HOUR_MS - 1, 100), (4 * HOUR_MS, 200)] {
            let dirty = log.dirty_log(None, now_ms).unwrap();
            assert_eq!(range(&dirty), (0, end), "at {now_ms}");
        }
        assert_eq!(range(&log.dirty_log(Some(200), 4 * HOUR_MS).unwrap()), (200, 200));
    }

    #[test]
    fn dirty_records_become_overdue_after_the_maximum_lag() {
        let log = log(|config| config.max_compaction_lag_ms = 5 * HOUR_MS);
        let overdue_ms =
            |clean_offset, now_ms| log.dirty_log(Some(clean_offset), now_ms).unwrap().overdue_ms;
        assert_eq!(overdue_ms(0, 6 * HOUR_MS), 0);
        assert_eq!(overdue_ms(0, 6 * HOUR_MS + 1), 1);
        assert_eq!(overdue_ms(100, 6 * HOUR_MS + 1), 0);
        assert_eq!(overdue_ms(300, 60 * HOUR_MS), 0, "everything is clean");
    }

    #[test]
    fn the_largest_timestamp_replaces_an_unknown_first_one() {
        let mut log = log(|config| config.max_compaction_lag_ms = 5 * HOUR_MS);
        for segment in log.sealed.take_oldest(3) {
            log.sealed.push(SealedSegment { first_timestamp: -1, ..segment });
        }
        let overdue_ms = |now_ms| log.dirty_log(None, now_ms).unwrap().overdue_ms;
        assert_eq!((overdue_ms(7 * HOUR_MS - 1), overdue_ms(7 * HOUR_MS)), (0, 1));
    }

    #[test]
    fn logs_that_are_not_compacted_are_never_dirty() {
        let log = log(|config| config.cleanup_policy.compact = false);
        assert_eq!(log.dirty_log(None, 0), None);
    }

    #[test]
    fn suspended_compaction_leaves_the_clean_part_alone_too() {
        let log = log(|config| config.min_compaction_lag_ms = i64::MAX);
        assert_eq!(log.dirty_log(Some(200), 1_000 * HOUR_MS), None);
    }

    #[test]
    fn retention_waits_for_a_running_cleaning() {
        let mut log = log(|config| config.cleanup_policy.delete = true);
        let now_ms = 1_000 * HOUR_MS;
        let dirty = log.dirty_log(None, now_ms).unwrap();
        assert_eq!(log.begin_cleaning(&dirty).len(), 3);
        assert_eq!(log.take_expired_segments(now_ms), []);
        log.finish_cleaning();
        assert!(!log.take_expired_segments(now_ms).is_empty());
    }
}
