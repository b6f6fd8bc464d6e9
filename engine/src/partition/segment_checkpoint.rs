//! Segment checkpoints: what is known about an active segment at some offset. Recovery after a crash starts there
//! instead of reading the whole segment.
//!
//! A checkpoint describes the end of the log when it was taken. Those last batches may not have been durable, so recovery
//! starts at an earlier batch that was, and uses the checkpoint only if it reaches exactly the same position and offset.
//!
//! ```text
//! file := magic u64 BE | crc32c u32 BE of what follows | rkyv archive of Vec<(PartitionKey, SegmentCheckpoint)>
//! ```

use millrace_base::limits::{
    SEGMENT_CHECKPOINT_INDEX_ENTRIES_MAX, SEGMENT_CHECKPOINT_PRODUCERS_MAX,
    SEGMENT_CHECKPOINT_SEGMENT_BYTES_MIN,
};
use millrace_formats::types::{Generation, LeaderEpoch, Offset, TimestampMs, TopicPartition, Uuid};
use rkyv::rancor::Error;
use rkyv::util::AlignedVec;
use rkyv::{Archive, Deserialize, Serialize};

use super::Partition;
use super::epochs::{EpochStart, LeaderEpochs};
use super::producer_snapshot::{self, SnapshotError};
use super::producers::ProducerSnapshotEntry;
use crate::log::index::{IndexRules, OffsetPosition, SegmentIndex, TimestampOffset};

/// First bytes of the file: "millrSCP".
const MAGIC: u64 = 0x6d69_6c6c_7253_4350;
const HEADER_BYTES: usize = 12;

/// What is known about an active segment at one position.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct SegmentCheckpoint {
    /// Generation of the log.
    pub generation: Generation,
    /// Base offset of the segment.
    pub segment: Offset,
    /// Position in the segment file that the checkpoint describes: the end of a batch.
    pub position: u64,
    /// Offset of the next record at that position.
    pub offset: Offset,
    /// Position of a batch that was durable in the segment file. Recovery reads on from there.
    pub replay_from: u32,
    /// Last offset of that batch.
    pub replay_from_last_offset: Offset,
    offset_index: Vec<u8>,
    time_index: Vec<u8>,
    bytes_since_index_entry: u64,
    largest_timestamp: (TimestampMs, Offset),
    /// Timestamp of the first batch in the segment.
    pub first_timestamp: Option<TimestampMs>,
    /// Largest timestamp, or -1.
    pub max_timestamp: TimestampMs,
    epochs: Vec<(LeaderEpoch, Offset)>,
    producers: Vec<u8>,
}

/// Topic id and partition index.
type PartitionKey = ([u8; 16], i32);

impl SegmentCheckpoint {
    /// Approximate size in the file. Bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let lists = self.offset_index.len() + self.time_index.len() + self.producers.len();
        size_of::<Self>() + lists + size_of_val(self.epochs.as_slice())
    }

    /// The indexes of the segment up to the checkpoint.
    #[must_use]
    pub fn index(&self, rules: IndexRules) -> SegmentIndex {
        let files = (self.offset_index.clone(), self.time_index.clone());
        let (timestamp, offset) = self.largest_timestamp;
        let largest = Some(TimestampOffset { timestamp, offset });
        SegmentIndex::resume(self.segment, rules, files, self.bytes_since_index_entry, largest)
    }

    /// The leader epochs up to the checkpoint.
    #[must_use]
    pub fn epochs(&self) -> LeaderEpochs {
        let mut epochs = LeaderEpochs::default();
        for &(epoch, start_offset) in &self.epochs {
            epochs.assign(epoch, start_offset);
        }
        epochs
    }

    /// The state of idempotent producers at the checkpoint.
    ///
    /// # Errors
    /// If the producer state is malformed.
    pub fn producers(&self) -> Result<Vec<ProducerSnapshotEntry>, SnapshotError> {
        producer_snapshot::decode(&self.producers)
    }
}

impl<W> Partition<W> {
    /// A checkpoint at the end of the log. `None` if recovery would save little time, or has to read the whole segment to find
    /// its aborted transactions.
    #[must_use]
    pub fn segment_checkpoint(&self) -> Option<SegmentCheckpoint> {
        let active = self.active();
        if self.unrecoverable_tail.is_some()
            || !active.aborted.is_empty()
            || active.written < SEGMENT_CHECKPOINT_SEGMENT_BYTES_MIN.get()
            || self.producers.len() > SEGMENT_CHECKPOINT_PRODUCERS_MAX
        {
            return None;
        }
        let (offset_index, time_index) = active.index.sampled(SEGMENT_CHECKPOINT_INDEX_ENTRIES_MAX);
        let replay_from = active.index.last_sampled_before(&offset_index, active.written)?;
        let OffsetPosition { offset: replay_from_last_offset, position: replay_from } = replay_from;
        let TimestampOffset { timestamp, offset } = active.index.largest_timestamp();
        let starts = self.epochs.starts().iter();
        Some(SegmentCheckpoint {
            generation: self.log_id().generation,
            segment: active.base_offset,
            position: active.bytes(),
            offset: active.next_offset,
            replay_from,
            replay_from_last_offset,
            offset_index,
            time_index,
            bytes_since_index_entry: active.index.bytes_since_index_entry(),
            largest_timestamp: (timestamp, offset),
            first_timestamp: active.first_timestamp,
            max_timestamp: active.max_timestamp,
            epochs: starts
                .map(|&EpochStart { epoch, start_offset }| (epoch, start_offset))
                .collect(),
            producers: producer_snapshot::encode(&self.producers.snapshot()),
        })
    }
}

/// Encodes a file of segment checkpoints.
#[must_use]
pub fn encode(
    checkpoints: impl IntoIterator<Item = (TopicPartition, SegmentCheckpoint)>,
) -> Vec<u8> {
    let key = |id: TopicPartition| (id.topic_id.to_bytes(), id.partition);
    let entries: Vec<(PartitionKey, SegmentCheckpoint)> =
        checkpoints.into_iter().map(|(id, checkpoint)| (key(id), checkpoint)).collect();
    let archive = rkyv::to_bytes::<Error>(&entries).expect("serialising to memory cannot fail");
    let mut out = Vec::with_capacity(HEADER_BYTES + archive.len());
    out.extend_from_slice(&MAGIC.to_be_bytes());
    out.extend_from_slice(&crc32c::crc32c(&archive).to_be_bytes());
    out.extend_from_slice(&archive);
    out
}

/// Decodes a file of segment checkpoints. `None` if it is corrupt or has another version; recovery then reads whole logs.
#[must_use]
pub fn decode(bytes: &[u8]) -> Option<Vec<(TopicPartition, SegmentCheckpoint)>> {
    let (magic, rest) = bytes.split_first_chunk::<8>()?;
    let (crc, archive) = rest.split_first_chunk::<4>()?;
    if u64::from_be_bytes(*magic) != MAGIC || u32::from_be_bytes(*crc) != crc32c::crc32c(archive) {
        return None;
    }
    let mut aligned: AlignedVec = AlignedVec::with_capacity(archive.len());
    aligned.extend_from_slice(archive);
    let entries =
        rkyv::from_bytes::<Vec<(PartitionKey, SegmentCheckpoint)>, Error>(&aligned).ok()?;
    let entry = |((topic_id, partition), checkpoint): (PartitionKey, SegmentCheckpoint)| {
        (TopicPartition { topic_id: Uuid::from_bytes(topic_id), partition }, checkpoint)
    };
    Some(entries.into_iter().map(entry).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint() -> SegmentCheckpoint {
        SegmentCheckpoint {
            generation: 3,
            segment: 100,
            position: 9_000,
            offset: 190,
            replay_from: 4_000,
            replay_from_last_offset: 150,
            offset_index: vec![0, 0, 0, 50, 0, 0, 15, 160],
            time_index: vec![1; 12],
            bytes_since_index_entry: 5_000,
            largest_timestamp: (77, 180),
            first_timestamp: Some(5),
            max_timestamp: 77,
            epochs: vec![(1, 0), (3, 120)],
            producers: producer_snapshot::encode(&[]),
        }
    }

    #[test]
    fn decoding_reverses_encoding() {
        let id = TopicPartition { topic_id: Uuid(7), partition: 3 };
        let bytes = encode([(id, checkpoint())]);
        let read = decode(&bytes).expect("the bytes are whole");
        assert_eq!(read, [(id, checkpoint())]);
        let (_, read) = &read[0];
        assert_eq!(read.epochs().latest(), Some(EpochStart { epoch: 3, start_offset: 120 }));
        assert!(read.producers().expect("they were encoded").is_empty());
        let rules = IndexRules { interval_bytes: 4_096, file_bytes_max: 1 << 20 };
        let entry = OffsetPosition { offset: 150, position: 4_000 };
        assert_eq!(read.index(rules).offsets().entry(0), Some(entry));
    }

    #[test]
    fn corrupt_files_are_ignored() {
        let id = TopicPartition { topic_id: Uuid(7), partition: 3 };
        let bytes = encode([(id, checkpoint())]);
        for at in 0..bytes.len() {
            let mut other = bytes.clone();
            other[at] ^= 4;
            assert_eq!(decode(&other), None, "a bit of byte {at}");
            assert_eq!(decode(&bytes[..at]), None, "{at} bytes");
        }
    }
}
