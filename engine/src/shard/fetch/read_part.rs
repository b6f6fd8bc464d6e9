//! What a read returns of one partition.

use bytes::Bytes;
use millrace_base::Few;
use millrace_formats::types::{NodeId, Offset, ProducerId};

use crate::partition::epochs::EpochEnd;
use crate::partition::reading::Isolation;
use crate::shard::call::ReadItem;
use crate::shard::tiering::RemoteRead;

/// The result of reading one partition.
#[derive(Debug, Clone, Default)]
pub struct ReadPart {
    /// Whole batches in order. Empty at the end of the log.
    pub records: Few<Bytes>,
    /// Total size of the records. Bytes.
    pub bytes: usize,
    /// Memory that cannot be reused while the records are held. Bytes.
    pub pinned_bytes: usize,
    /// The size of the first batch if it exceeds [`Read::first_batch_bytes_max`], or else 0. Bytes.
    pub unread_bytes: usize,
    /// The offset after the last record, where the next read continues.
    pub next_offset: Offset,
    /// Whether the records were read from disk.
    pub is_from_disk: bool,
    /// Whether the offset is before the active segment.
    pub is_in_older_segment: bool,
    /// The high watermark.
    pub high_watermark: Offset,
    /// Whether the reader is a follower whose earlier reads have found a lower high watermark.
    pub has_new_high_watermark: bool,
    /// The last stable offset.
    pub last_stable_offset: Offset,
    /// The first offset of the log.
    pub log_start_offset: Offset,
    /// The offset after the last record of the log.
    pub log_end_offset: Offset,
    /// The position of [`Self::visible_end`] in the log, if it is known. Bytes.
    pub end_position: Option<u64>,
    /// Aborted transactions with records in the result: producer id and first offset. Only for [`Isolation::Committed`].
    pub aborted: Vec<(ProducerId, Offset)>,
    /// The point where the reader's log diverges from this one (KIP-595).
    pub diverging: Option<EpochEnd>,
    /// The replica that the consumer should read from instead of this one (KIP-392).
    pub preferred_replica: Option<NodeId>,
    /// Set if there are no records because they have to be read from the remote tier.
    pub remote: Option<Box<RemoteRead>>,
}

impl ReadPart {
    /// The offset after the last record that the reader may see.
    #[must_use]
    pub fn visible_end(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::Uncommitted => self.high_watermark,
            Isolation::Committed => self.last_stable_offset,
            Isolation::LogEnd => self.log_end_offset,
        }
    }

    /// How much a partition counts towards `fetch.min.bytes` if a fetch wants at most `bytes_max` from it. As in Kafka,
    /// these are all visible records up to that limit, whether or not they were returned. A fetch does not wait for more
    /// if it reads from a segment that is complete.
    #[must_use]
    pub fn available_bytes(&self, bytes_max: usize, isolation: Isolation) -> usize {
        if self.next_offset >= self.visible_end(isolation) {
            self.bytes
        } else if self.is_in_older_segment {
            usize::MAX
        } else {
            // The next batch did not fit.
            self.bytes.max(bytes_max)
        }
    }
}

/// Removes the batches that exceed the limits of a whole response, which several shards have read. Only the first partition with records
/// may exceed them.
pub fn enforce_limits<'a>(
    parts: impl Iterator<Item = (&'a ReadItem, &'a mut ReadPart)>,
    bytes_max: usize,
) {
    let mut left = bytes_max;
    for (position, (item, part)) in parts.filter(|(_, part)| part.bytes > 0).enumerate() {
        let limit = left.min(item.bytes_max);
        if position > 0 && part.bytes > limit {
            part.truncate(limit, item.offset);
        }
        left = left.saturating_sub(part.bytes);
    }
}
