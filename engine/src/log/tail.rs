//! The tail of an active segment: the newest batches, in aligned memory that both the disk and readers use.
//!
//! Positions are byte positions in the segment file. The tail covers `start..end` without gaps, and its first chunk begins at a
//! block boundary. Bytes that are not in the segment file yet are only here and in the write-ahead log. The others are a
//! cache for consumers that are close to the end.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::Few;
use millrace_base::limits::{CHUNK_BYTES, COPIED_SLICE_DIVISOR, REUSED_CHECKSUM_BYTES_MIN};
use millrace_formats::record::crc;
use millrace_formats::record::layout::{ATTRIBUTES, CRC, MAGIC, MAGIC_AT};
use millrace_formats::types::{Offset, TimestampMs};
use millrace_io::memory::{AlignedSlice, Chunk, Pool, SharedSlice, align_down};

/// Position of a batch of the tail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchPosition {
    /// Offset of the batch's first record.
    pub base_offset: Offset,
    /// Position of the batch's first byte in the segment file.
    pub position: u64,
    /// Largest timestamp in the batch.
    pub max_timestamp: TimestampMs,
}

/// The newest bytes of one segment, in memory.
#[derive(Debug)]
pub struct Tail {
    /// Each has [`CHUNK_BYTES`], but a single one may be smaller, so that many partitions with few records fit into memory.
    chunks: VecDeque<Chunk>,
    /// Position of the first chunk's first byte, a multiple of the block size.
    chunks_start: u64,
    /// Position after the last byte.
    end: u64,
    /// Earlier bytes were read from the disk, and may be corrupt.
    first_appended: u64,
    /// The batches that can be read from memory, in order.
    batches: VecDeque<BatchPosition>,
    /// The bytes of the last, partial block while there is no chunk. The next chunk begins with them.
    partial_block: Bytes,
}

impl Tail {
    /// An empty tail that continues at `end`. `partial_block` has the bytes from the last block boundary to `end`, as the
    /// segment file has them.
    ///
    /// # Panics
    /// If `partial_block` has another length.
    #[must_use]
    pub fn new(end: u64, partial_block: Bytes) -> Self {
        assert_eq!(
            align_down(end) + partial_block.len() as u64,
            end,
            "the partial block ends where the tail continues"
        );
        Self {
            chunks: VecDeque::new(),
            chunks_start: align_down(end),
            end,
            first_appended: end,
            batches: VecDeque::new(),
            partial_block,
        }
    }

    /// Position after the last byte.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Memory held, in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let last = self.chunks.back().map_or(0, |last| last.len() + last.remaining_bytes());
        self.chunks.len().saturating_sub(1) * CHUNK_BYTES.get() + last
    }

    /// Position of the first appended byte in memory, which may be within a batch.
    #[must_use]
    pub fn memory_start(&self) -> u64 {
        self.chunks_start.max(self.first_appended)
    }

    /// The first batch that can be read from memory.
    #[must_use]
    pub fn first_batch(&self) -> Option<&BatchPosition> {
        self.batches.front()
    }

    /// Position of the first batch that can be read from memory, or the end if there is none.
    #[must_use]
    pub fn start(&self) -> u64 {
        self.batches.front().map_or(self.end, |batch| batch.position)
    }

    /// Appends one batch, which is given in pieces. This is the only copy of the payload, except while a small chunk grows.
    pub fn append(&mut self, pool: &Arc<Pool>, batch: BatchPosition, pieces: &[&[u8]]) {
        assert_eq!(batch.position, self.end, "batches follow each other without gaps");
        let bytes: usize = pieces.iter().map(|piece| piece.len()).sum();
        match self.chunks.back_mut() {
            Some(last) if bytes <= last.remaining_bytes() => {
                pieces.iter().for_each(|piece| self.end += last.append(piece) as u64);
            }
            _ => self.append_with_new_chunks(pool, pieces, bytes),
        }
        self.batches.push_back(batch);
    }

    fn append_with_new_chunks(&mut self, pool: &Arc<Pool>, pieces: &[&[u8]], bytes: usize) {
        if self.chunks.is_empty() {
            let mut chunk = pool.chunk_for(self.partial_block.len() + bytes);
            chunk.append(&self.partial_block);
            self.partial_block = Bytes::new();
            self.chunks_start = align_down(self.end);
            self.chunks.push_back(chunk);
        } else if self.memory_bytes() < CHUNK_BYTES.get()
            && let Some(small) = self.chunks.back_mut()
        {
            let mut larger = pool.chunk_for(small.len() + bytes);
            larger.append(small.as_slice());
            *small = larger;
        }
        for piece in pieces {
            let mut rest: &[u8] = piece;
            while !rest.is_empty() {
                if self.chunks.back().is_none_or(|chunk| chunk.remaining_bytes() == 0) {
                    self.chunks.push_back(pool.chunk());
                }
                let chunk = self.chunks.back_mut().expect("the last chunk has space left");
                let count = chunk.append(rest);
                rest = rest.get(count..).unwrap_or_default();
                self.end += count as u64;
            }
        }
    }

    /// The number of leading batches for which `is_before` holds. Most readers are at the end, where a binary search would miss the
    /// processor's cache at every step.
    fn partition_point(&self, is_before: impl Fn(&BatchPosition) -> bool) -> usize {
        const RECENT_BATCHES: usize = 8;
        let len = self.batches.len();
        match (len.saturating_sub(RECENT_BATCHES)..len).rfind(|at| is_before(&self.batches[*at])) {
            Some(last) => last + 1,
            None => self.batches.partition_point(is_before),
        }
    }

    /// The last batch in memory that begins at or before `offset`.
    #[must_use]
    pub fn find_batch(&self, offset: Offset) -> Option<usize> {
        self.partition_point(|batch| batch.base_offset <= offset).checked_sub(1)
    }

    /// The batch at `index`.
    #[must_use]
    pub fn batch(&self, index: usize) -> Option<&BatchPosition> {
        self.batches.get(index)
    }

    /// The batches from `index` on.
    pub fn batches_from(&self, index: usize) -> impl Iterator<Item = &BatchPosition> {
        self.batches.range(index.min(self.batches.len())..)
    }

    /// Position of the first batch that begins at or after `offset`, or the end.
    #[must_use]
    pub fn position_of(&self, offset: Offset) -> u64 {
        let index = self.partition_point(|batch| batch.base_offset < offset);
        self.batches.get(index).map_or(self.end, |batch| batch.position)
    }

    /// The last batch in memory that begins at or before `position`.
    #[must_use]
    pub fn last_batch_before(&self, position: u64) -> Option<&BatchPosition> {
        let index = self.partition_point(|batch| batch.position <= position);
        self.batches.get(index.checked_sub(1)?)
    }

    /// Position after the batch at `index`.
    #[must_use]
    pub fn batch_end(&self, index: usize) -> u64 {
        self.batches.get(index + 1).map_or(self.end, |batch| batch.position)
    }

    /// The bytes from one position to another, shared, in order.
    ///
    /// # Panics
    /// If the range is not in memory.
    #[must_use]
    pub fn slices(&self, from: u64, to: u64) -> Vec<Bytes> {
        self.chunk_ranges(from, to).map(|(chunk, range)| chunk.slice(range)).collect()
    }

    /// The same for a response, which may be held for long. See [`is_copied`].
    #[must_use]
    pub fn slices_for_reader(&self, from: u64, to: u64) -> Few<Bytes> {
        let slices = self.chunk_ranges(from, to).map(|(chunk, range)| {
            match is_copied(range.len(), CHUNK_BYTES.get()) {
                true => Bytes::copy_from_slice(&chunk.as_slice()[range]),
                false => chunk.slice(range),
            }
        });
        slices.collect()
    }

    /// The same for another shard, which copies them soon.
    #[must_use]
    pub fn share(&self, from: u64, to: u64) -> Few<SharedSlice> {
        self.chunk_ranges(from, to).map(|(chunk, range)| chunk.share(range)).collect()
    }

    /// Copies the bytes from one position to another into `target`, which has space for them.
    pub fn copy_to(&self, from: u64, to: u64, target: &mut [u8]) {
        let mut at = 0;
        for (chunk, range) in self.chunk_ranges(from, to) {
            let source = chunk.as_slice().get(range).expect("a part is within its chunk");
            target
                .get_mut(at..at + source.len())
                .expect("the target has space for the range")
                .copy_from_slice(source);
            at += source.len();
        }
    }

    /// Extends a CRC-32C by the bytes from one batch boundary to another. Large batches are not read for it, because their
    /// own checksums were verified on arrival.
    #[must_use]
    pub fn append_checksum(&self, mut crc: u32, from: u64, to: u64) -> u32 {
        let mut at = from;
        let first = self.batches.partition_point(|batch| batch.position < from);
        let ends =
            self.batches.iter().skip(first + 1).map(|batch| batch.position).chain([self.end]);
        for end in ends.take_while(|&end| end <= to) {
            crc = self.append_batch_checksum(crc, at, end);
            at = end;
        }
        assert_eq!(at, to, "whole batches, all in memory");
        crc
    }

    fn append_batch_checksum(&self, crc: u32, from: u64, to: u64) -> u32 {
        let len = index(to - from);
        let mut head = [0; ATTRIBUTES];
        if len >= REUSED_CHECKSUM_BYTES_MIN.get() {
            self.copy_to(from, from + ATTRIBUTES as u64, &mut head);
        }
        // Small batches are read, and so are messages of older formats, which have another kind of checksum.
        if head[MAGIC_AT] != MAGIC as u8 {
            let parts = self.chunk_ranges(from, to);
            return parts.fold(crc, |crc, (chunk, range)| {
                crc::append(crc, chunk.as_slice().get(range).unwrap_or_default())
            });
        }
        let own = u32::from_be_bytes([head[CRC], head[CRC + 1], head[CRC + 2], head[CRC + 3]]);
        crc::combine(crc::append(crc, &head), own, len - ATTRIBUTES)
    }

    fn chunk_ranges(
        &self,
        from: u64,
        to: u64,
    ) -> impl Iterator<Item = (&Chunk, std::ops::Range<usize>)> {
        assert!(from <= to);
        assert!(to <= self.end);
        assert!(from == to || from >= self.chunks_start, "the range is in memory");
        let (size, len) = (CHUNK_BYTES.get(), index(to - from));
        let from = if len == 0 { 0 } else { index(from - self.chunks_start) };
        (from / size..(from + len).div_ceil(size)).map(move |i| {
            (&self.chunks[i], from.saturating_sub(i * size)..size.min(from + len - i * size))
        })
    }

    /// The blocks that contain `from..to`, to be written to the segment file, and the position of the first one. The last
    /// batch is followed by zeros.
    ///
    /// # Panics
    /// If the range is not in memory.
    #[must_use]
    pub fn aligned_slices(&self, from: u64, to: u64) -> (u64, Vec<AlignedSlice>) {
        assert!(to <= self.end);
        assert!(from >= self.chunks_start, "the range is in memory");
        let chunks_start = self.chunks_start;
        let first = index((from - chunks_start) / CHUNK_BYTES.get() as u64);
        let mut pieces = Vec::new();
        for (i, chunk) in self.chunks.iter().enumerate().skip(first) {
            let start = chunks_start + (i * CHUNK_BYTES.get()) as u64;
            if start >= to {
                break;
            }
            let begin = index(from.max(start) - start);
            let end = index(to.min(start + CHUNK_BYTES.get() as u64) - start);
            pieces.extend(chunk.aligned_slices(begin..end));
        }
        (align_down(from), pieces)
    }

    /// Releases whole chunks before `position`, whose bytes are durable in the segment file. The last chunk stays. Returns the
    /// number of bytes released.
    pub fn release_before(&mut self, position: u64) -> usize {
        let mut released = 0;
        while self.chunks.len() > 1 && self.chunks_start + CHUNK_BYTES.get() as u64 <= position {
            self.chunks.pop_front();
            self.chunks_start += CHUNK_BYTES.get() as u64;
            released += CHUNK_BYTES.get();
        }
        while self.batches.front().is_some_and(|batch| batch.position < self.chunks_start) {
            self.batches.pop_front();
        }
        released
    }

    /// Releases all memory except the last partial block. Everything is durable in the segment file.
    pub fn release_all(&mut self) -> usize {
        let released = self.memory_bytes();
        if released > 0 {
            let mut partial_block = vec![0; index(self.end - align_down(self.end))];
            self.copy_to(align_down(self.end), self.end, &mut partial_block);
            self.partial_block = Bytes::from(partial_block);
            self.chunks.clear();
            self.chunks_start = align_down(self.end);
            self.batches = VecDeque::new();
        }
        released
    }
}

/// Whether a reader gets a copy of `len` bytes, because a slice would pin their whole block of memory.
pub(crate) const fn is_copied(len: usize, block_bytes: usize) -> bool {
    len < block_bytes / COPIED_SLICE_DIVISOR
}

/// A position within memory as an index.
fn index(position: u64) -> usize {
    usize::try_from(position).expect("positions in memory fit into usize")
}

#[cfg(test)]
mod tests {
    use millrace_base::limits::BLOCK_BYTES;
    use millrace_formats::record::layout::HEADER_BYTES;

    use super::*;

    fn bytes_at(from: u64, len: usize) -> Vec<u8> {
        (from..from + len as u64).map(|i| (i % 251) as u8).collect()
    }

    fn batch_at(base_offset: Offset, position: u64) -> BatchPosition {
        BatchPosition { base_offset, position, max_timestamp: base_offset * 10 }
    }

    fn collect(slices: &[Bytes]) -> Vec<u8> {
        slices.iter().flat_map(|slice| slice.to_vec()).collect()
    }

    #[test]
    fn what_is_appended_is_read_found_and_written() {
        let pool = Pool::new(1 << 22);
        let mut tail = Tail::new(4196, Bytes::from(bytes_at(4096, 100)));
        let sizes = [10, 70_000, 1, 4096, 65_536, 200_000];
        for (i, size) in sizes.into_iter().enumerate() {
            let position = tail.end();
            let body = bytes_at(position, size);
            let (head, rest) = body.split_at(size.min(7));
            tail.append(&pool, batch_at(i as i64 * 10, position), &[head, rest]);
        }
        let end = tail.end();
        assert_eq!(collect(&tail.slices(4196, end)), bytes_at(4196, (end - 4196) as usize));
        assert_eq!(collect(&tail.slices(5000, 5001)), bytes_at(5000, 1));
        assert!(tail.slices(end, end).is_empty());
        let (position, pieces) = tail.aligned_slices(4196, end);
        assert_eq!(position, 4096);
        let written: Vec<u8> = pieces.iter().flat_map(AlignedSlice::to_vec).collect();
        assert_eq!(written.len() % BLOCK_BYTES, 0);
        let (valid, zeros) = written.split_at((end - 4096) as usize);
        assert_eq!(valid, bytes_at(4096, valid.len()));
        assert!(zeros.iter().all(|&b| b == 0));
        assert_eq!(tail.find_batch(0), Some(0));
        assert_eq!(tail.find_batch(15), Some(1));
        assert_eq!(tail.find_batch(-1), None);
        assert_eq!(tail.position_of(11), tail.batch(2).unwrap().position);
        assert_eq!(tail.position_of(1000), end);
    }

    #[test]
    fn a_short_tail_takes_little_memory_and_keeps_its_bytes_while_it_grows() {
        let pool = Pool::new(1 << 22);
        let mut tail = Tail::new(4196, Bytes::from(bytes_at(4096, 100)));
        let mut shared = Vec::new();
        for i in 0..100 {
            let position = tail.end();
            tail.append(&pool, batch_at(i, position), &[&bytes_at(position, 999)]);
            let used = index(tail.end() - 4096);
            assert!((used..=BLOCK_BYTES.max(4 * used)).contains(&tail.memory_bytes()), "{used}");
            assert_eq!(collect(&tail.slices(4096, tail.end())), bytes_at(4096, used));
            shared.extend(tail.slices(position, tail.end()));
        }
        assert_eq!(collect(&shared), bytes_at(4196, 99_900));
        drop(shared);
        assert_eq!(pool.used_bytes(), tail.memory_bytes());
    }

    #[test]
    fn checksums_are_those_of_the_bytes() {
        let pool = Pool::new(1 << 22);
        let mut tail = Tail::new(4196, Bytes::from(bytes_at(4096, 100)));
        let sizes = [
            61,
            REUSED_CHECKSUM_BYTES_MIN.get(),
            100,
            200_000,
            REUSED_CHECKSUM_BYTES_MIN.get() - 1,
            70_001,
        ];
        let mut positions = Vec::new();
        for (size, i) in sizes.into_iter().zip(0..) {
            let position = tail.end();
            let mut batch = bytes_at(position, size);
            let own = crc32c::crc32c(&batch[ATTRIBUTES..]);
            batch[CRC..ATTRIBUTES].copy_from_slice(&own.to_be_bytes());
            let (head, body) = batch.split_at(HEADER_BYTES);
            tail.append(&pool, batch_at(i, position), &[head, body]);
            positions.push(position);
        }
        positions.push(tail.end());
        for (i, &from) in positions.iter().enumerate() {
            for &to in &positions[i..] {
                let read = crc32c::crc32c_append(77, &collect(&tail.slices(from, to)));
                assert_eq!(tail.append_checksum(77, from, to), read, "{from} {to}");
            }
        }
    }

    #[test]
    fn memory_is_released_in_whole_chunks_and_appending_continues() {
        let pool = Pool::new(1 << 22);
        let mut tail = Tail::new(0, Bytes::new());
        for i in 0..5_u64 {
            let position = tail.end();
            tail.append(&pool, batch_at(i as i64, position), &[&bytes_at(position, 40_000)]);
        }
        assert_eq!(tail.release_before(70_000), CHUNK_BYTES.get());
        assert_eq!(tail.start(), 80_000);
        assert_eq!(collect(&tail.slices(80_000, 200_000)), bytes_at(80_000, 120_000));
        tail.release_all();
        assert_eq!(tail.memory_bytes(), 0);
        assert_eq!(tail.start(), 200_000);
        tail.append(&pool, batch_at(5, 200_000), &[&bytes_at(200_000, 10)]);
        let (position, pieces) = tail.aligned_slices(200_000, 200_010);
        assert_eq!(position, align_down(200_000));
        let written = pieces[0].to_vec();
        assert_eq!(
            written[..200_010 - position as usize],
            bytes_at(position, 200_010 - position as usize)
        );
    }
}
