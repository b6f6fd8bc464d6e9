//! Recognizes the blocks of the read cache that sockets may refer to instead of copying them, and limits how many they hold.
//!
//! The kernel does not report when a socket has finished with a page. So such a block never changes, and gets new pages before it is
//! used again. Responses are plain `Bytes`, which any shard may send, so a block is recognized by its address.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

/// The size and the alignment of these blocks.
pub(crate) const BLOCK_BYTES: usize = 2 << 20;
/// Shorter parts are copied, because each holds its whole block.
pub(crate) const PART_BYTES_MIN: usize = BLOCK_BYTES / 8;

/// The addresses of blocks. One may displace another, which is then copied until it is inserted again.
static BLOCKS: [AtomicUsize; 1024] = [const { AtomicUsize::new(0) }; _];
static HELD_BLOCKS: AtomicUsize = AtomicUsize::new(0);
static HELD_BLOCKS_MAX: AtomicUsize = AtomicUsize::new(0);

/// Sets how much all connections of the process may hold. The kernel cannot take that memory back.
pub fn set_held_bytes_max(bytes: usize) {
    HELD_BLOCKS_MAX.store(bytes / BLOCK_BYTES, Relaxed);
}

fn slot(block: usize) -> &'static AtomicUsize {
    &BLOCKS[block / BLOCK_BYTES % BLOCKS.len()]
}

fn block_of(part: &[u8]) -> usize {
    part.as_ptr().addr() / BLOCK_BYTES * BLOCK_BYTES
}

pub(super) fn insert(block: usize) {
    slot(block).store(block, Relaxed);
}

/// Has to precede any other use of the address.
pub(super) fn remove(block: usize) {
    let _was_displaced = slot(block).compare_exchange(block, 0, Relaxed, Relaxed);
}

/// Whether a socket may refer to these bytes.
#[inline]
pub(crate) fn contains(part: &[u8]) -> bool {
    part.len() >= PART_BYTES_MIN && slot(block_of(part)).load(Relaxed) == block_of(part)
}

/// The blocks that one socket may still refer to. They are not offered to the kernel, which would fail to take them, and in versions
/// before 6.14 never try again.
#[derive(Default)]
pub(crate) struct HeldBlocks(Vec<Bytes>);

impl HeldBlocks {
    /// Holds the block of a part. Returns false if the connections hold too many.
    pub fn hold(&mut self, part: &Bytes) -> bool {
        if self.0.last().is_some_and(|last| block_of(last) == block_of(part)) {
            return true;
        }
        let one_more = |held| (held < HELD_BLOCKS_MAX.load(Relaxed)).then_some(held + 1);
        let has_room = HELD_BLOCKS.fetch_update(Relaxed, Relaxed, one_more).is_ok();
        self.0.extend(has_room.then(|| part.clone()));
        has_room
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Drop for HeldBlocks {
    fn drop(&mut self) {
        if !self.is_empty() {
            HELD_BLOCKS.fetch_sub(self.0.len(), Relaxed);
        }
    }
}
