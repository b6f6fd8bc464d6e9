//! Selects the segments that can be deleted because of their age, their size or a client's request.

use millrace_base::limits::PRUNED_SEGMENT_BYTES;
use millrace_formats::types::{Offset, TimestampMs};

use super::Partition;
use crate::log::file_names::is_internal_topic;
use crate::log::segment::{OpenSegment, SealedSegment};

/// A segment does not end early before it has this size, which is the least `segment.bytes`, and this part of its log.
const EARLY_ROLL_BYTES_MIN: u64 = 1 << 20;
const EARLY_ROLL_LOG_DIVISOR: u64 = 8;

impl<W> Partition<W> {
    /// Lets segments end at about this size. Retention deletes only whole segments, so it could not free a disk that active ones fill.
    pub fn limit_segments(&mut self, bytes: u64) {
        let has_retention = self.config.cleanup_policy.delete && !is_internal_topic(&self.topic);
        self.early_roll_bytes =
            if has_retention { bytes.max(EARLY_ROLL_BYTES_MIN) } else { u64::MAX };
    }

    /// The active segment has reached that size. A large log raises the size instead, so that it does not get many small segments.
    #[cold]
    pub(super) fn must_roll_early(&mut self) -> bool {
        self.early_roll_bytes = self.early_roll_bytes.max(self.bytes() / EARLY_ROLL_LOG_DIVISOR);
        self.active().bytes() >= self.early_roll_bytes
    }

    /// Removes and returns the sealed segments that `retention.ms`, `retention.bytes` or the log start offset no
    /// longer keep, oldest first. The log then starts after them, unless it is tiered. The caller deletes their files.
    pub fn take_expired_segments(&mut self, now_ms: TimestampMs) -> Vec<SealedSegment> {
        let count = self.count_expired(now_ms).min(self.count_deletable());
        if let Some(last) = self.sealed[..count].last()
            && !self.is_uploading()
            && !self.has_remote_part()
        {
            self.advance_log_start(last.next_offset);
        }
        let released = self.sealed.ending_by(self.tier.deletable_end()).len();
        self.sealed.take_oldest(count.min(released))
    }

    /// Whether segments expire by `local.retention.*`, and stay in the log afterwards.
    fn is_uploading(&self) -> bool {
        self.tier.is_on() && !self.config.remote_log_copy_disable
    }

    /// Starts a new segment if retention keeps no record of the log, not even in the active segment, or if that is partly pruned.
    /// Returns whether a segment has to be sealed before it can be deleted.
    pub fn roll_if_expired(&mut self, now_ms: TimestampMs) -> bool {
        let expired = self.count_expired(now_ms);
        let is_waiting = expired > self.count_deletable();
        // The file may have corrupt data after a lost end, which must not be sealed.
        let is_known = self.unrecoverable_tail.is_none();
        let is_pruned = self.is_active_segment_pruned();
        // While uploads are behind, rolling would only make small segments.
        let is_next = self.sealed.ending_by(self.tier.deletable_end()).len() == self.sealed.len();
        let is_due = is_pruned || (is_next && expired == self.sealed.len() + self.open.len());
        if is_due && is_known && self.can_write() {
            self.roll();
        }
        is_waiting || is_pruned
    }

    /// Whether a coordinator has pruned the start of a large active segment. Until that segment is deleted, every load reads all of it.
    fn is_active_segment_pruned(&self) -> bool {
        self.offsets.log_start() > self.active().base_offset
            && self.active().bytes() >= PRUNED_SEGMENT_BYTES.get() as u64
            && is_internal_topic(&self.topic)
    }

    /// The number of segments at the start of the log that retention does not keep.
    fn count_expired(&self, now_ms: TimestampMs) -> usize {
        let config = &self.config;
        let (retention_ms, retention_bytes) = if self.is_uploading() {
            (config.local_retention_ms_max(), config.local_retention_bytes_max())
        } else if config.cleanup_policy.delete {
            (config.retention_ms, config.retention_bytes)
        } else {
            (-1, -1)
        };
        let active = self.active().base_offset;
        let mut bytes = self.bytes();
        let open = self.open.iter().map(OpenSegment::to_sealed);
        self.sealed
            .iter()
            .copied()
            .chain(open)
            .take_while(|segment| {
                let is_active = segment.base_offset == active;
                let is_before_start = !is_active && segment.next_offset <= self.offsets.log_start();
                // The file in the place of lost segments is younger than their records, so it expires with the next segment.
                let dated = if segment.is_lost() { self.segment_after(segment) } else { *segment };
                let is_old =
                    retention_ms >= 0 && now_ms.saturating_sub(dated.newest_ms()) > retention_ms;
                let excess = bytes.saturating_sub(segment.bytes);
                let is_excess = u64::try_from(retention_bytes).is_ok_and(|max| excess >= max);
                bytes = excess;
                let is_expired = is_before_start || is_old || is_excess;
                is_expired
                    && segment.next_offset <= self.offsets.high_watermark()
                    && self.replacing_from.is_none_or(|from| segment.base_offset < from)
                    && !(is_active && segment.bytes == 0)
            })
            .count()
    }

    fn segment_after(&self, segment: &SealedSegment) -> SealedSegment {
        let next = self.sealed.iter().find(|it| it.base_offset > segment.base_offset);
        next.copied().unwrap_or_else(|| self.open[0].to_sealed())
    }

    /// The number of segments whose files can be deleted. The last sealed segment is kept until the active one has a file. The first
    /// file tells recovery where the log begins, and thus which entries of the write-ahead log belong to deleted segments.
    fn count_deletable(&self) -> usize {
        self.sealed.len().saturating_sub(usize::from(!self.active().has_file))
    }

    /// Moves the log start offset forward, and returns it.
    pub fn advance_log_start(&mut self, offset: Offset) -> Offset {
        self.offsets.advance_log_start(offset);
        self.epochs.truncate_start(self.offsets.log_start());
        self.offsets.log_start()
    }
}

#[cfg(test)]
mod tests {
    use millrace_metadata::topic_config::TopicConfig;

    use crate::partition::test_partition::{append, flush, partition};

    fn config(retention_ms: i64, retention_bytes: i64) -> TopicConfig {
        TopicConfig { retention_ms, retention_bytes, ..TopicConfig::default() }
    }

    #[test]
    fn expired_active_segment_is_rolled_and_deleted() {
        let mut partition = partition(config(500, -1));
        append(&mut partition, 1_000, 1_000);
        append(&mut partition, 1_100, 1_100);
        assert!(!partition.roll_if_expired(5_000), "the records are not durable");
        flush(&mut partition);
        assert!(!partition.roll_if_expired(1_600), "the newest record is 500 ms old");
        assert!(partition.roll_if_expired(1_601));
        assert!(partition.take_expired_segments(1_601).is_empty(), "the segment is not sealed");
        flush(&mut partition);
        let deleted = partition.take_expired_segments(1_601);
        assert_eq!(deleted.iter().map(|s| s.next_offset).collect::<Vec<_>>(), [2]);
        assert_eq!((partition.offsets.log_start(), partition.active().base_offset), (2, 2));
        assert!(!partition.roll_if_expired(9_999), "an empty segment does not expire");
        append(&mut partition, 2_000, 2_000);
        assert_eq!(partition.offsets.log_end(), 3);
    }

    #[test]
    fn last_file_is_kept_until_there_is_another() {
        let mut partition = partition(config(500, -1));
        append(&mut partition, 1_000, 1_000);
        flush(&mut partition);
        assert!(partition.roll_if_expired(2_000));
        assert!(partition.seal().is_some());
        append(&mut partition, 2_000, 2_000);
        partition.advance_durable(2);
        assert!(partition.take_expired_segments(2_000).is_empty());
        assert!(partition.roll_if_expired(2_000), "the shard has to write the active segment");
        flush(&mut partition);
        assert_eq!(partition.take_expired_segments(2_000).len(), 1);
    }

    #[test]
    fn pruned_segment_of_a_coordinator_is_rolled_once_it_is_large() {
        for (topic, is_rolled) in [("__share_group_state", true), ("orders", false)] {
            let mut partition = partition(config(-1, -1));
            partition.topic = topic.into();
            append(&mut partition, 1_000, 1_000);
            flush(&mut partition);
            partition.advance_log_start(1);
            while partition.active().bytes() < super::PRUNED_SEGMENT_BYTES.get() as u64 {
                assert!(!partition.roll_if_expired(1_000));
                append(&mut partition, 1_000, 1_000);
            }
            assert_eq!(partition.roll_if_expired(1_000), is_rolled);
            flush(&mut partition);
            assert!(partition.take_expired_segments(1_000).is_empty());
            partition.advance_log_start(partition.offsets.log_end());
            assert_eq!(partition.take_expired_segments(1_000).len(), usize::from(is_rolled));
        }
    }

    #[test]
    fn retention_follows_the_policy() {
        let compact = |mut config: TopicConfig, delete| {
            (config.cleanup_policy.compact, config.cleanup_policy.delete) = (true, delete);
            config
        };
        for (config, timestamp, is_expired) in [
            (config(0, -1), 1_000, true),
            (config(0, -1), 2_001, false),
            (config(-1, 0), 1_000, true),
            (config(-1, 1), 1_000, false),
            (config(-1, -1), 0, false),
            (config(500, -1), -1, true),
            (config(1_500, -1), -1, false),
            (compact(config(0, 0), false), 1_000, false),
            (compact(config(0, 0), true), 1_000, true),
        ] {
            let case = format!("{config:?}, timestamp {timestamp}");
            let mut partition = partition(config);
            append(&mut partition, timestamp, 1_000);
            flush(&mut partition);
            assert_eq!(partition.roll_if_expired(2_000), is_expired, "{case}");
        }
    }

    #[test]
    fn last_segment_stays_until_its_successor_has_a_file() {
        let mut partition = partition(config(0, -1));
        append(&mut partition, 1_000, 1_000);
        flush(&mut partition);
        assert!(partition.roll_if_expired(2_000));
        while partition.seal().is_some() {}
        assert_eq!(partition.sealed().len(), 1);
        assert!(partition.take_expired_segments(2_000).is_empty());
        assert!(partition.roll_if_expired(2_000), "it is still to be deleted");
        flush(&mut partition);
        assert_eq!(partition.take_expired_segments(2_000).len(), 1);
    }
}
