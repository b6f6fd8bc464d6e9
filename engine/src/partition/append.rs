//! Appends: validates a batch, assigns its offset, and copies it once into the log's memory.

use std::sync::Arc;

use bytes::Bytes;
use millrace_base::inject_fault;
use millrace_base::limits::{
    ABORTED_TRANSACTIONS_MAX, BATCH_BYTES_MAX, DECOMPRESSED_BYTES_MAX, INDEX_INTERVAL_BYTES_MIN,
};
use millrace_formats::record::batch::{BatchHeader, stamp_leader, stamp_timestamps};
use millrace_formats::record::compression::CompressionType;
use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::record::convert::Compression;
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::record::validate::{
    BatchValidationError, ProduceRules, ValidatedBatch, validate_produce,
};
pub use millrace_formats::types::Clock;
use millrace_formats::types::{Offset, TimestampMs};
use millrace_io::memory::Pool;
use millrace_metadata::topic_config::{TopicCompression, TopicConfig};

use super::Partition;
use super::producer_snapshot;
use super::producers::{Origin, ProducerError, SequenceCheck};
use crate::log::index::IndexRules;
use crate::log::segment::OpenSegment;
use crate::log::tail::BatchPosition;

/// The reason why a batch was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The partition is not on this shard, or another broker leads it.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// The log directory is offline.
    #[error("the log directory failed")]
    Storage,
    /// Fewer replicas are in sync than `min.insync.replicas`, so nothing was appended.
    #[error("fewer replicas are in sync than min.insync.replicas")]
    NotEnoughReplicas,
    /// The batch was appended, but the in-sync followers have not copied it in time.
    #[error("the in-sync replicas have not copied the batch in time")]
    TimedOut,
    /// Only a mirror may write to the topic.
    #[error(
        "the topic is a read-only mirror: write to the source, or run `millrace-tools cluster-mirrors --stop`"
    )]
    Mirrored,
    /// The batch is malformed or violates the topic's settings.
    #[error(transparent)]
    Batch(#[from] BatchValidationError),
    /// The sequence, epoch or transaction state of the producer is wrong.
    #[error(transparent)]
    Producer(#[from] ProducerError),
    /// The batch is larger than a segment.
    #[error("the batch has {bytes} bytes, a segment of this topic has at most {segment_bytes}")]
    LargerThanSegment {
        /// Size of the batch.
        bytes: u64,
        /// `segment.bytes`.
        segment_bytes: u64,
    },
}

/// The result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Admitted {
    /// Offset of its first record.
    pub base_offset: Offset,
    /// The offset after its last record. The append can be acknowledged once the log is committed up to here.
    pub end: Offset,
    /// The append time if it replaced the timestamps of the records, else -1.
    pub log_append_time_ms: TimestampMs,
}

/// The rules that a topic has for produced batches.
#[must_use]
pub fn produce_rules(
    config: &TopicConfig,
    validate_compressed: bool,
    zstd_allowed: bool,
) -> ProduceRules {
    ProduceRules {
        // A larger batch could not be read again.
        batch_bytes_max: usize::try_from(config.max_message_bytes)
            .unwrap_or_default()
            .min(BATCH_BYTES_MAX),
        timestamp_type: config.message_timestamp_type,
        timestamp_before_max_ms: config.message_timestamp_before_max_ms,
        timestamp_after_max_ms: config.message_timestamp_after_max_ms,
        compacted: config.cleanup_policy.compact,
        validate_compressed,
        decompressed_bytes_max: DECOMPRESSED_BYTES_MAX,
        record_bytes_max: u64::try_from(config.max_decompressed_message_bytes)
            .ok()
            .filter(|max| *max < DECOMPRESSED_BYTES_MAX),
        zstd_allowed,
    }
}

/// The compression that a topic converts batches to; `None` if it keeps that of the producer.
#[must_use]
pub fn stored_compression(config: &TopicConfig) -> Option<Compression> {
    let (codec, level) = match config.compression_type {
        TopicCompression::Producer => return None,
        TopicCompression::Uncompressed => (CompressionType::None, None),
        TopicCompression::Gzip => {
            let level = config.compression_gzip_level;
            (CompressionType::Gzip, Some(level).filter(|level| *level != -1))
        }
        TopicCompression::Snappy => (CompressionType::Snappy, None),
        TopicCompression::Lz4 => (CompressionType::Lz4, Some(config.compression_lz4_level)),
        TopicCompression::Zstd => (CompressionType::Zstd, Some(config.compression_zstd_level)),
    };
    Some(Compression { codec, level })
}

impl<W> Partition<W> {
    /// Appends a batch from a client.
    ///
    /// # Errors
    /// If the batch is rejected. The partition is unchanged then.
    pub fn append(
        &mut self,
        pool: &Arc<Pool>,
        now: Clock,
        records: &Bytes,
        rules: &ProduceRules,
    ) -> Result<Admitted, AppendError> {
        let validated = validate_produce(records, rules, now.wall_ms)?;
        self.append_validated(pool, now, records, &validated)
    }

    /// Appends a batch from a client that has been validated.
    ///
    /// # Errors
    /// If the state of its producer does not allow it, or it does not fit into a segment. The partition is unchanged then.
    pub fn append_validated(
        &mut self,
        pool: &Arc<Pool>,
        now: Clock,
        records: &[u8],
        validated: &ValidatedBatch,
    ) -> Result<Admitted, AppendError> {
        let records = records.get(..validated.header.size_bytes()).unwrap_or_default();
        let (head, body) =
            records.split_first_chunk::<HEADER_BYTES>().expect("a validated batch has a header");
        let mut head = *head;
        let mut header = validated.header;
        if let Some((kind, max_timestamp)) = validated.restamp {
            stamp_timestamps(&mut head, body.len(), kind, max_timestamp);
            header.max_timestamp = max_timestamp;
        }
        let log_append_time_ms = validated.log_append_time.unwrap_or(-1);
        self.producers.check_first_sequence(&header, self.offsets.log_end() == 0, now.wall_ms)?;
        let admit = self.producers.check(&header, Origin::Client)?;
        if let SequenceCheck::Duplicate { base_offset, last_offset, timestamp } = admit {
            let log_append_time_ms = if log_append_time_ms == -1 { -1 } else { timestamp };
            return Ok(Admitted { base_offset, end: last_offset + 1, log_append_time_ms });
        }
        let bytes = records.len() as u64;
        let segment_bytes = u64::try_from(self.config.segment_bytes_max()).unwrap_or_default();
        if bytes > segment_bytes {
            return Err(AppendError::LargerThanSegment { bytes, segment_bytes });
        }
        let base_offset = self.append_batch(pool, now, &mut header, &mut head, body);
        Ok(Admitted { base_offset, end: self.offsets.log_end(), log_append_time_ms })
    }

    /// Appends a batch that a coordinator or the controller built.
    ///
    /// # Panics
    /// If `batch` is not exactly one batch.
    pub fn append_internal(&mut self, pool: &Arc<Pool>, now: Clock, batch: &Bytes) -> Admitted {
        let (head, body) =
            batch.split_first_chunk::<HEADER_BYTES>().expect("a built batch is whole");
        let mut header = BatchHeader::parse(head).expect("a built batch has a valid header");
        assert_eq!(header.size_bytes(), batch.len());
        let base_offset = self.append_batch(pool, now, &mut header, &mut head.clone(), body);
        if let Some(end) = EndTransactionMarker::from_batch(&header, batch) {
            let ended =
                self.producers.end_transaction(&header, end, base_offset, header.max_timestamp);
            self.index_transaction(ended);
        }
        Admitted { base_offset, end: self.offsets.log_end(), log_append_time_ms: -1 }
    }

    fn append_batch(
        &mut self,
        pool: &Arc<Pool>,
        now: Clock,
        header: &mut BatchHeader,
        head: &mut [u8; HEADER_BYTES],
        body: &[u8],
    ) -> Offset {
        let mut base_offset = self.offsets.log_end();
        if inject_fault!(ReuseOffset) && base_offset % 64 == 63 {
            base_offset -= 1;
        }
        header.base_offset = base_offset;
        header.partition_leader_epoch = self.leader_epoch;
        stamp_leader(head, base_offset, self.leader_epoch);
        self.store_batch(pool, now, header, head, body);
        self.led_batches += 1;
        if header.has_producer_id() && !header.is_control() {
            self.producers.update(header, base_offset, header.max_timestamp, now.wall_ms);
        }
        base_offset
    }

    /// Copies a batch that has its offset and leader epoch into the log.
    pub(super) fn store_batch(
        &mut self,
        pool: &Arc<Pool>,
        now: Clock,
        header: &BatchHeader,
        head: &[u8],
        body: &[u8],
    ) {
        let bytes = (head.len() + body.len()) as u64;
        self.roll_if_needed(now, header, bytes);
        let is_compressed = header.compression_type() != Some(CompressionType::None);
        self.work.appended(now.monotonic, bytes, is_compressed && self.is_leader());
        self.epochs.assign(header.partition_leader_epoch, header.base_offset);
        // Offsets that compaction has removed before the batch are found in it.
        let log_end = self.offsets.log_end();
        let active = self.active_mut();
        let base_offset = log_end.max(active.base_offset).min(header.base_offset);
        let mark = BatchPosition {
            base_offset,
            position: active.tail.end(),
            max_timestamp: header.max_timestamp,
        };
        active.tail.append(pool, mark, &[head, body]);
        active.record_append(now.wall_ms, mark, header.next_offset(), bytes);
        self.offsets.appended(header.next_offset());
        self.last_append = now.monotonic;
        self.arrivals.note(now.wall_ms, log_end);
        self.appended_records += u64::try_from(header.record_count).unwrap_or_default();
        self.appended_bytes += bytes;
    }

    /// Starts a new segment if the active one is full or old, like `LogSegment.shouldRoll` in Kafka.
    fn roll_if_needed(&mut self, now: Clock, header: &BatchHeader, bytes: u64) {
        if header.last_offset() - self.offsets.log_end() > i64::from(i32::MAX) {
            // Compaction has removed so many records that a segment cannot contain the offsets before and after them.
            return self.roll_to(header.first_offset_min());
        }
        if self.active().bytes() >= self.early_roll_bytes && self.must_roll_early() {
            return self.roll();
        }
        let active = self.active();
        if active.bytes() == 0 {
            return;
        }
        let segment_bytes = u64::try_from(self.config.segment_bytes_max()).unwrap_or(u64::MAX);
        let is_full = active.bytes() + bytes > segment_bytes;
        let age_ms = match active.first_timestamp {
            // The age depends on the timestamps of batches, so copied logs are split at the same offsets.
            Some(first) if first >= 0 => header.max_timestamp.saturating_sub(first),
            _ => active.first_append_ms.map_or(0, |first| now.wall_ms.saturating_sub(first)),
        };
        let is_old = age_ms > self.segment_ms_max();
        let offset_delta = header.last_offset() - active.base_offset;
        let is_index_full =
            active.index.is_full() || active.aborted.len() >= ABORTED_TRANSACTIONS_MAX;
        if is_full || is_old || is_index_full || offset_delta > i64::from(i32::MAX) {
            self.roll();
        }
    }

    /// The age at which the active segment is closed. `segment.jitter.ms` shortens it by a different time for each segment, so that
    /// partitions that were created together do not roll together.
    fn segment_ms_max(&self) -> i64 {
        let segment_ms = self.config.segment_ms_max();
        let segment_jitter_ms = self.config.segment_jitter_ms;
        let Ok(jitter_max @ 1..) = u64::try_from(segment_jitter_ms.min(segment_ms)) else {
            return segment_ms;
        };
        let (partition, offset) = (self.id.partition, self.active().base_offset);
        let seed = self.id.topic_id.0 as u64 ^ u64::from(partition.unsigned_abs()) ^ offset as u64;
        // The upper half of a multiplicative (Fibonacci) hash.
        let random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        segment_ms.saturating_sub_unsigned(random % jitter_max)
    }

    /// Starts a new active segment. The old one is sealed once it is in its file.
    pub fn roll(&mut self) {
        self.roll_to(self.offsets.log_end());
    }

    /// Starts a new active segment at `base_offset`. The records between the end of the log and this offset were compacted
    /// away.
    fn roll_to(&mut self, base_offset: Offset) {
        let snapshot = producer_snapshot::encode(&self.producers.snapshot()).into();
        self.active_mut().snapshot_at_end = Some(snapshot);
        self.rolled_bytes += self.active().bytes();
        self.active_mut().next_offset = base_offset;
        let next = OpenSegment::new(base_offset, index_rules(&self.config));
        self.open.push(next);
    }
}

/// How densely to index the segments of a topic.
#[must_use]
pub fn index_rules(config: &TopicConfig) -> IndexRules {
    IndexRules {
        // Disk reads are large, so a denser index would cost memory without saving reads.
        interval_bytes: u32::try_from(config.index_interval_bytes)
            .unwrap_or_default()
            .max(INDEX_INTERVAL_BYTES_MIN.get()),
        file_bytes_max: u32::try_from(config.segment_index_bytes).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use millrace_metadata::topic_config::TopicConfig;

    use crate::partition::test_partition::{append, partition};

    #[test]
    fn segments_roll_by_timestamps_or_else_by_their_age() {
        let config = TopicConfig { segment_ms: 1_000, ..TopicConfig::default() };
        for timestamps in [[5_000, 6_000, 6_001], [-1, -1, -1]] {
            let mut partition = partition(config.clone());
            for ((timestamp, now_ms), segments) in
                timestamps.into_iter().zip([100, 1_100, 1_101]).zip([1, 1, 2])
            {
                append(&mut partition, timestamp, now_ms);
                assert_eq!(partition.open_segments().count(), segments, "{timestamp} at {now_ms}");
            }
        }
    }
}
