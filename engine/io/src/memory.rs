//! Aligned memory that the disk, the network and readers share without copying.
//!
//! A [`Block`] is aligned to 4 KiB. It comes from a [`Pool`], and returns to it when the last reference is dropped, on any shard. There are
//! two ways to write one:
//! * [`Buffer`]: one owner fills it, and then freezes it into [`Bytes`] (reads from disk, entries of the write-ahead log).
//! * [`Chunk`]: one owner appends to it, while readers and the disk use the earlier bytes (the tail of a partition).

// See docs/internals/decisions/0002-aligned-memory.md.
#![expect(unsafe_code, reason = "aligned allocation and append-while-shared need raw memory")]

pub mod discardable;
pub mod huge_pages;
pub mod lending;
mod non_temporal;
mod numa;
mod pool;
pub mod spliceable;

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::fmt;
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::limits::{BLOCK_BYTES, NON_TEMPORAL_BYTES_MIN};
pub(crate) use pool::numa_node;
pub use pool::{Pool, set_allocator_trim};

/// Rounds up to the disk's block.
#[must_use]
pub const fn align_up(bytes: u64) -> u64 {
    bytes.next_multiple_of(BLOCK_BYTES as u64)
}

/// Rounds down to the disk's block.
#[must_use]
pub const fn align_down(bytes: u64) -> u64 {
    bytes - bytes % BLOCK_BYTES as u64
}

/// Aligned memory whose length is a power of two.
struct Block {
    memory: NonNull<u8>,
    len: usize,
    pool: Arc<Pool>,
}

// SAFETY: a block is plain memory. `Buffer` and `Chunk` give mutable access to one owner only.
unsafe impl Send for Block {}
// SAFETY: as above: shared access reads only what has been written before it was shared.
unsafe impl Sync for Block {}

impl Block {
    fn layout(len: usize) -> Layout {
        Layout::from_size_align(len, BLOCK_BYTES).expect("a size class is a valid layout")
    }

    fn allocate(len: usize) -> NonNull<u8> {
        let layout = Self::layout(len);
        // SAFETY: the layout's size is a size class, never zero.
        let memory = unsafe { alloc_zeroed(layout) };
        NonNull::new(memory).unwrap_or_else(|| handle_alloc_error(layout))
    }

    fn free(memory: NonNull<u8>, len: usize) {
        // SAFETY: `memory` came from `allocate` with the same length, and its last holder is gone.
        unsafe { dealloc(memory.as_ptr(), Self::layout(len)) }
    }

    /// The bytes in `range`, which must have been written and must not change any more.
    fn slice(&self, range: Range<usize>) -> &[u8] {
        assert!(range.start <= range.end);
        assert!(range.end <= self.len);
        // SAFETY: the start is within the block, checked above.
        let start = unsafe { self.memory.as_ptr().add(range.start) };
        // SAFETY: in bounds and initialised (blocks are zeroed when allocated); writers append only after
        // the shared bytes, so nothing writes here while the slice lives.
        unsafe { std::slice::from_raw_parts(start, range.end - range.start) }
    }

    /// Copies into the block at `at`. The caller is the block's only writer, and no reader has access to this range.
    fn copy_in(&self, at: usize, source: &[u8]) {
        assert!(at + source.len() <= self.len);
        // SAFETY: the start is within the block, checked above.
        let target = unsafe { self.memory.as_ptr().add(at) };
        // SAFETY: in bounds and initialised; no slice of this part was ever handed out.
        let target = unsafe { std::slice::from_raw_parts_mut(target, source.len()) };
        if source.len() >= NON_TEMPORAL_BYTES_MIN.get() {
            non_temporal::copy(source, target);
        } else {
            target.copy_from_slice(source);
        }
    }

    fn zero(&self, range: Range<usize>) {
        assert!(range.start <= range.end);
        assert!(range.end <= self.len);
        // SAFETY: the start is within the block, checked above.
        let target = unsafe { self.memory.as_ptr().add(range.start) };
        // SAFETY: in bounds; the caller is the one writer of this part.
        unsafe { std::ptr::write_bytes(target, 0, range.end - range.start) }
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        self.pool.free(self.memory, self.len);
    }
}

/// The only owner of memory that the disk can read into.
///
/// # Safety
/// [`ReadTarget::bytes`] must return aligned memory that stays valid and in place until the owner is dropped, even if that is moved.
pub unsafe trait ReadTarget: Unpin + 'static {
    /// The bytes, to be written.
    fn bytes(&mut self) -> &mut [u8];
}

// SAFETY: a block is aligned, and on the heap.
unsafe impl ReadTarget for Buffer {
    fn bytes(&mut self) -> &mut [u8] {
        self.as_mut_slice()
    }
}

/// Aligned memory with one owner who may write it.
pub struct Buffer {
    block: Block,
    len: usize,
}

impl Buffer {
    /// The bytes.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        self.block.slice(0..self.len)
    }

    /// The bytes, to be written.
    #[must_use]
    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        // SAFETY: in bounds and initialised; `&mut self` is the only way to this memory.
        unsafe { std::slice::from_raw_parts_mut(self.block.memory.as_ptr(), self.len) }
    }

    /// Length in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Keeps only the first `len` bytes.
    pub fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
    }

    /// Shared bytes, not copied.
    #[must_use]
    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(SharedSlice { block: Arc::new(self.block), range: 0..self.len })
    }

    /// The whole buffer, to be written to disk; its length must be a multiple of the block.
    #[must_use]
    pub fn into_aligned_slice(self) -> AlignedSlice {
        assert!(self.len.is_multiple_of(BLOCK_BYTES), "direct I/O is done in blocks");
        AlignedSlice { range: 0..self.len, block: Arc::new(self.block) }
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Buffer").field("len", &self.len).finish_non_exhaustive()
    }
}

/// Memory that grows at its end while its beginning is shared.
pub struct Chunk {
    block: Arc<Block>,
    len: usize,
}

impl Chunk {
    /// Bytes written.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether nothing is written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Free space, in bytes.
    #[must_use]
    pub fn remaining_bytes(&self) -> usize {
        self.block.len - self.len
    }

    /// Copies as much of `source` as fits, and returns the number of bytes.
    pub fn append(&mut self, source: &[u8]) -> usize {
        let count = source.len().min(self.remaining_bytes());
        let source = source.get(..count).unwrap_or_default();
        // Only `&mut self` writes, and only after `len`, up to which slices are handed out.
        self.block.copy_in(self.len, source);
        self.len += count;
        count
    }

    /// Shares a range without copying it.
    ///
    /// # Panics
    /// If the range exceeds the written bytes.
    #[must_use]
    pub fn share(&self, range: Range<usize>) -> SharedSlice {
        assert!(range.end <= self.len);
        SharedSlice { block: Arc::clone(&self.block), range }
    }

    /// The same as [`Bytes`].
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> Bytes {
        Bytes::from_owner(self.share(range))
    }

    /// The written bytes.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        self.block.slice(0..self.len)
    }

    /// The blocks that hold `range`, to be written to disk: the start is rounded down and the end is rounded up.
    ///
    /// A last block that can still grow is a copy, padded with zeros. Memory must not change while it is written, because btrfs, iSCSI
    /// and disks with protection information compute a checksum of it before it is transferred.
    ///
    /// # Panics
    /// If the range exceeds the written bytes.
    pub fn aligned_slices(&self, range: Range<usize>) -> impl Iterator<Item = AlignedSlice> {
        assert!(range.end <= self.len);
        let start = range.start - range.start % BLOCK_BYTES;
        let end = range.end.next_multiple_of(BLOCK_BYTES);
        let shared_end = if end > self.len { end - BLOCK_BYTES } else { end };
        let shared = (start < shared_end)
            .then(|| AlignedSlice { block: Arc::clone(&self.block), range: start..shared_end });
        let copied = (shared_end < end).then(|| {
            let copy = self.block.pool.buffer(BLOCK_BYTES);
            copy.block.copy_in(0, self.block.slice(shared_end..self.len));
            copy.block.zero(self.len - shared_end..BLOCK_BYTES);
            copy.into_aligned_slice()
        });
        shared.into_iter().chain(copied)
    }
}

impl fmt::Debug for Chunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Chunk").field("len", &self.len).finish_non_exhaustive()
    }
}

/// Whole blocks on their way to the disk: address and length are multiples of the block, and the bytes never change.
#[derive(Clone)]
pub struct AlignedSlice {
    block: Arc<Block>,
    range: Range<usize>,
}

impl AlignedSlice {
    /// Total length of several slices in bytes.
    #[must_use]
    pub fn total_len(slices: &[Self]) -> u64 {
        slices.iter().map(|slice| slice.len() as u64).sum()
    }

    /// Length in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.range.len()
    }

    /// Whether there is nothing to write.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.range.is_empty()
    }

    /// The address of the first byte, for the kernel.
    #[must_use]
    pub fn as_ptr(&self) -> *const u8 {
        // SAFETY: the range was checked against the block when the slice was created.
        unsafe { self.block.memory.as_ptr().add(self.range.start) }
    }

    /// The bytes.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        self.block.slice(self.range.clone())
    }

    /// A copy of the bytes, for simulated disks.
    #[must_use]
    pub fn to_vec(&self) -> Vec<u8> {
        self.as_slice().to_vec()
    }
}

impl fmt::Debug for AlignedSlice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AlignedSlice").field("len", &self.len()).finish_non_exhaustive()
    }
}

/// Bytes that never change. Unlike [`Bytes`], it needs no allocation.
pub struct SharedSlice {
    block: Arc<Block>,
    range: Range<usize>,
}

impl fmt::Debug for SharedSlice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedSlice").field("len", &self.range.len()).finish_non_exhaustive()
    }
}

impl AsRef<[u8]> for SharedSlice {
    fn as_ref(&self) -> &[u8] {
        self.block.slice(self.range.clone())
    }
}

#[cfg(test)]
mod tests {
    use millrace_base::limits::CHUNK_BYTES;

    use super::*;

    #[test]
    fn a_chunk_grows_while_its_beginning_is_shared() {
        let pool = Pool::new(1 << 20);
        let mut chunk = pool.chunk();
        assert_eq!(chunk.append(b"abc"), 3);
        let first = chunk.slice(0..3);
        assert_eq!(chunk.append(&[7; CHUNK_BYTES.usual]), CHUNK_BYTES.get() - 3);
        assert_eq!(chunk.remaining_bytes(), 0);
        assert_eq!(first, "abc");
        drop(chunk);
        assert_eq!(first, "abc");
        assert_eq!(pool.used_bytes(), CHUNK_BYTES.get());
        drop(first);
        assert_eq!(pool.used_bytes(), 0);
    }

    #[test]
    fn partial_block_is_padded_with_zeros_and_does_not_change_with_later_appends() {
        let pool = Pool::new(1 << 20);
        let mut dirty = pool.chunk();
        dirty.append(&[9; CHUNK_BYTES.usual]);
        drop(dirty);
        pool.buffer(BLOCK_BYTES).as_mut_slice().fill(9);
        let mut chunk = pool.chunk();
        chunk.append(&[1; BLOCK_BYTES + 10]);
        let slices: Vec<_> = chunk.aligned_slices(5..BLOCK_BYTES + 10).collect();
        chunk.append(&[2; 10]);
        let [whole, slice] = slices.as_slice() else { panic!("{slices:?}") };
        assert_eq!(whole.as_ptr(), chunk.as_slice().as_ptr(), "whole blocks are not copied");
        assert_eq!(slice.len(), BLOCK_BYTES);
        assert!((slice.as_ptr() as usize).is_multiple_of(BLOCK_BYTES));
        let bytes = slice.to_vec();
        assert!(bytes[..10].iter().all(|&b| b == 1));
        assert!(bytes[10..].iter().all(|&b| b == 0));
    }

    #[test]
    fn a_buffer_becomes_bytes_and_returns_to_the_pool() {
        let pool = Pool::new(1 << 20);
        let mut buffer = pool.buffer(5000);
        buffer.as_mut_slice().fill(3);
        let bytes = buffer.freeze();
        assert_eq!(bytes.len(), 5000);
        assert!(bytes.iter().all(|&b| b == 3));
        assert_eq!(pool.used_bytes(), 8192);
        drop(bytes);
        assert_eq!(pool.used_bytes(), 0);
    }
}
