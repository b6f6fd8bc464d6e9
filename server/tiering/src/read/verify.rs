//! Verifies downloaded batches. Their checksums cover neither offsets nor leader epochs, so their neighbours have to confirm these.

use std::ops::Range;

use bytes::Bytes;
use millrace_base::inject_fault;
use millrace_base::limits::BATCH_BYTES_MAX;
use millrace_engine::partition::epochs::LeaderEpochs;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::types::{LeaderEpoch, Offset, TimestampMs};

use crate::catalog::RemoteSegment;

/// The position of a batch in its segment. Earlier batches have only records before `offset`.
#[derive(Debug, Clone, Copy)]
pub struct BlockStart {
    pub position: usize,
    pub offset: Offset,
    /// Whether `offset` is the end of the preceding batch. Otherwise this is an entry of the offset index.
    pub is_verified: bool,
}

/// Consecutive, intact batches. There are none if the offset index does not match the segment here.
pub struct Block {
    pub position: usize,
    pub bytes: Bytes,
    /// The memory that a slice of `bytes` keeps in use.
    pub pinned_bytes: usize,
    pub batches: Vec<Batch>,
}

pub struct Batch {
    pub offsets: Range<Offset>,
    /// Its positions in the block.
    pub range: Range<usize>,
    pub max_timestamp: TimestampMs,
    pub is_transactional: bool,
}

/// Why a batch cannot be used.
pub enum Unverified {
    /// This many bytes are needed from its start on.
    Incomplete(usize),
    Corrupt(&'static str),
}

impl Block {
    /// Takes the batches up to the first one that cannot be used. That is an error only for the block that begins with it.
    pub fn verify(
        bytes: &Bytes,
        start: BlockStart,
        segment: &RemoteSegment,
        epochs: &LeaderEpochs,
    ) -> Result<Self, Unverified> {
        let mut verifier = Verifier { segment, epochs, next: start, previous_epoch: -1 };
        let (mut batches, mut end) = (Vec::new(), 0);
        while end < bytes.len() {
            let header = match verifier.check(&bytes[end..]) {
                Ok(header) => header,
                Err(Unverified::Corrupt(_)) if !start.is_verified => break,
                Err(reason) if batches.is_empty() => return Err(reason),
                Err(_) => break,
            };
            batches.push(Batch {
                offsets: header.base_offset..header.next_offset(),
                range: end..end + header.size_bytes(),
                max_timestamp: header.max_timestamp,
                is_transactional: header.is_transactional(),
            });
            end += header.size_bytes();
        }
        batches.shrink_to_fit();
        Ok(Self {
            position: start.position,
            bytes: bytes.slice(..end),
            pinned_bytes: bytes.len(),
            batches,
        })
    }

    /// The batches with any of these offsets.
    pub fn batches_in(&self, offsets: Range<Offset>) -> &[Batch] {
        let rest =
            &self.batches[self.batches.partition_point(|it| it.offsets.end <= offsets.start)..];
        &rest[..rest.partition_point(|it| it.offsets.start < offsets.end)]
    }

    pub fn next_offset(&self) -> Offset {
        self.batches.last().map_or(0, |last| last.offsets.end)
    }
}

struct Verifier<'a> {
    segment: &'a RemoteSegment,
    epochs: &'a LeaderEpochs,
    next: BlockStart,
    previous_epoch: LeaderEpoch,
}

impl Verifier<'_> {
    fn check(&mut self, bytes: &[u8]) -> Result<BatchHeader, Unverified> {
        let header = BatchHeader::parse_stored(bytes).or(Err(Unverified::Corrupt("header")))?;
        let (size, left) = (header.size_bytes(), self.segment.bytes as usize - self.next.position);
        if size > left.min(BATCH_BYTES_MAX) {
            return Err(Unverified::Corrupt("length"));
        }
        let with_next_header = left.min(size + HEADER_BYTES);
        let rest =
            bytes.get(size..with_next_header).ok_or(Unverified::Incomplete(with_next_header))?;
        if !header.is_intact(bytes) && !inject_fault!(SkipRemoteCrc) {
            return Err(Unverified::Corrupt("checksum"));
        }
        let following = BatchHeader::parse_stored(rest).ok();
        let following_offset =
            if size == left { Some(self.segment.end) } else { following.map(|it| it.base_offset) };
        if !self.has_right_offset(&header, following_offset) {
            return Err(Unverified::Corrupt("offset"));
        }
        // Messages of older formats have no epoch. If two batches agree, the list of epochs is wrong.
        let epoch = header.partition_leader_epoch;
        let expected = self.epochs.epoch_of(header.base_offset).unwrap_or(epoch);
        let following_epoch = following.map_or(-1, |it| it.partition_leader_epoch);
        if ![expected, -1, self.previous_epoch, following_epoch].contains(&epoch) {
            return Err(Unverified::Corrupt("leader epoch"));
        }
        let position = self.next.position + size;
        self.next = BlockStart { position, offset: header.next_offset(), is_verified: true };
        self.previous_epoch = epoch;
        Ok(header)
    }

    fn has_right_offset(&self, header: &BatchHeader, following: Option<Offset>) -> bool {
        let (base, end, expected) = (header.base_offset, header.next_offset(), self.next.offset);
        if base < self.segment.start || end <= base || end > self.segment.end {
            false
        } else if self.next.is_verified {
            // Compaction leaves gaps, but a batch whose offset was raised overlaps with the next one.
            base == expected || (base > expected && following.is_some_and(|next| next >= end))
        } else {
            // An entry of an older version of Kafka may have the offset of a later batch.
            header.last_offset() == expected || (base <= expected && following == Some(end))
        }
    }
}
