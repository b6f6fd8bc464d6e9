//! Keeps free blocks, because the first access to a new page is very slow on virtual machines.

use std::fmt;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use crossbeam_queue::ArrayQueue;
use millrace_base::limits::{BLOCK_BYTES, CHUNK_BYTES, PREFAULT_TAIL_BYTES_MIN};

use super::{Block, Buffer, Chunk, huge_pages};

/// Size classes are powers of two from one block to 4 MiB.
const SIZE_CLASS_COUNT: usize = 11;

/// See [`set_allocator_trim`].
static TRIM_ALLOCATOR: OnceLock<fn()> = OnceLock::new();

/// Registers a function that makes the allocator return freed memory to the system. Most keep it until they are
/// used again, which in an idle process is never.
pub fn set_allocator_trim(collect: fn()) {
    // There is one allocator, so later calls are ignored.
    TRIM_ALLOCATOR.get_or_init(|| collect);
}

/// Raw memory waiting for its next use.
struct FreeBlock(NonNull<u8>);

// SAFETY: a free block has no owner, and the caller that takes it from the list becomes its owner.
unsafe impl Send for FreeBlock {}

/// A shard's memory: a limited number of free blocks of each size class.
pub struct Pool {
    /// Made on demand. In an unused shard, each large queue would occupy a huge page.
    size_classes: [OnceLock<ArrayQueue<FreeBlock>>; SIZE_CLASS_COUNT],
    /// Memory above this, in use and free, is returned to the system.
    bytes_max: AtomicUsize,
    free_bytes: AtomicUsize,
    used_bytes: AtomicUsize,
    neighbours: OnceLock<Box<[Weak<Pool>]>>,
}

impl Pool {
    /// A pool that keeps returned memory for reuse as long as all of its memory, in use and free, has
    /// no more than `bytes_max` bytes. Callers have to limit the memory in use.
    #[must_use]
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            size_classes: Default::default(),
            bytes_max: AtomicUsize::new(bytes_max),
            free_bytes: AtomicUsize::new(0),
            used_bytes: AtomicUsize::new(0),
            neighbours: OnceLock::new(),
        })
    }

    /// Lets the pools of each NUMA node take free blocks above the size of a chunk from each other. A consumer that replays visits one
    /// shard after the other, and each would otherwise need read buffers of its own.
    pub(crate) fn connect(pools: &[(u32, Arc<Self>)]) {
        for (index, (node, pool)) in pools.iter().enumerate() {
            let others = pools[index + 1..].iter().chain(&pools[..index]);
            let near = others.filter(|(other, _)| other == node).map(|(_, it)| Arc::downgrade(it));
            pool.neighbours.get_or_init(|| near.collect());
        }
    }

    /// Returns the limit, including borrowed memory.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max.load(Ordering::Relaxed)
    }

    /// Changes the limit, because the shard has borrowed or returned memory.
    pub fn set_bytes_max(&self, bytes_max: usize) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
        self.trim(bytes_max.saturating_sub(self.used_bytes()));
    }

    /// Memory in use. Bytes.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.used_bytes.load(Ordering::Relaxed)
    }

    /// Memory that is kept for reuse. Bytes.
    #[must_use]
    pub fn free_bytes(&self) -> usize {
        self.free_bytes.load(Ordering::Relaxed)
    }

    /// Like [`Pool::trim`], for an idle shard. The allocator releases its free memory, too.
    pub fn release_idle(&self, keep: usize) {
        if self.trim(keep) > 0
            && let Some(collect) = TRIM_ALLOCATOR.get()
        {
            collect();
        }
    }

    /// Releases free memory above `keep` bytes to the allocator, largest blocks first. Returns the number of bytes.
    pub fn trim(&self, keep: usize) -> usize {
        let mut freed = 0;
        for (i, class) in self.size_classes.iter().enumerate().rev() {
            let len = BLOCK_BYTES << i;
            while self.free_bytes.load(Ordering::Relaxed) > keep
                && let Some(FreeBlock(memory)) = class.get().and_then(ArrayQueue::pop)
            {
                self.free_bytes.fetch_sub(len, Ordering::Relaxed);
                Block::free(memory, len);
                freed += len;
            }
        }
        freed
    }

    /// A buffer of `len` bytes, its memory rounded up to a size class.
    /// Its old content is arbitrary.
    #[must_use]
    pub fn buffer(self: &Arc<Self>, len: usize) -> Buffer {
        Buffer { block: self.allocate(len), len }
    }

    /// An empty chunk of [`CHUNK_BYTES`].
    #[must_use]
    pub fn chunk(self: &Arc<Self>) -> Chunk {
        Chunk { block: Arc::new(self.allocate(CHUNK_BYTES.get())), len: 0 }
    }

    /// An empty chunk with space for `bytes`, or a whole one if that is more than a quarter of [`CHUNK_BYTES`].
    #[must_use]
    pub fn chunk_for(self: &Arc<Self>, bytes: usize) -> Chunk {
        let capacity = if bytes > CHUNK_BYTES.get() / 4 { CHUNK_BYTES.get() } else { bytes };
        Chunk { block: Arc::new(self.allocate(capacity)), len: 0 }
    }

    /// Whether less than `bytes` of chunks are free, although the pool could keep that much more.
    #[must_use]
    pub fn lacks_free_chunks(&self, bytes: usize) -> bool {
        self.size_class(CHUNK_BYTES.get())
            .is_some_and(|free| free.get().map_or(0, ArrayQueue::len) * CHUNK_BYTES.get() < bytes)
            && self.used_bytes() + self.free_bytes() + bytes <= self.bytes_max()
    }

    /// Allocates `bytes` of new chunks and writes to them, so that later accesses cause no page faults. Dropping them adds them to
    /// the free ones.
    #[must_use]
    pub fn prefault_chunks(self: &Arc<Self>, bytes: usize) -> Vec<Chunk> {
        let new_chunk = |_| {
            self.used_bytes.fetch_add(CHUNK_BYTES.get(), Ordering::Relaxed);
            // The compiler would omit writing zeros to memory that it knows to be zeroed.
            let memory = std::hint::black_box(Block::allocate(CHUNK_BYTES.get()));
            let block = Block { memory, len: CHUNK_BYTES.get(), pool: Arc::clone(self) };
            block.zero(0..CHUNK_BYTES.get());
            Chunk { block: Arc::new(block), len: 0 }
        };
        (0..bytes / CHUNK_BYTES.get()).map(new_chunk).collect()
    }

    fn allocate(self: &Arc<Self>, len: usize) -> Block {
        let len = len.max(BLOCK_BYTES).next_power_of_two();
        self.used_bytes.fetch_add(len, Ordering::Relaxed);
        let memory = self.take_free(len).unwrap_or_else(|| {
            // Free blocks of other sizes count towards the limit.
            let used = self.used_bytes();
            if used >= PREFAULT_TAIL_BYTES_MIN.get() {
                huge_pages::note_load();
            }
            self.trim(self.bytes_max().saturating_sub(used));
            let mut neighbours = self
                .neighbours
                .get()
                .filter(|_| len > CHUNK_BYTES.get() && used <= self.bytes_max())
                .into_iter()
                .flatten();
            let taken = neighbours.find_map(|pool| pool.upgrade()?.take_free(len));
            taken.unwrap_or_else(|| Block::allocate(len))
        });
        Block { memory, len, pool: Arc::clone(self) }
    }

    fn take_free(&self, len: usize) -> Option<NonNull<u8>> {
        let FreeBlock(memory) = self.size_class(len)?.get()?.pop()?;
        self.free_bytes.fetch_sub(len, Ordering::Relaxed);
        Some(memory)
    }

    fn size_class(&self, len: usize) -> Option<&OnceLock<ArrayQueue<FreeBlock>>> {
        let index = (len / BLOCK_BYTES).trailing_zeros() as usize;
        self.size_classes.get(index)
    }

    pub(super) fn free(&self, memory: NonNull<u8>, len: usize) {
        let used = self.used_bytes.fetch_sub(len, Ordering::Relaxed) - len;
        let free = self.free_bytes.fetch_add(len, Ordering::Relaxed) + len;
        let keep = used + free <= self.bytes_max();
        let new_queue = || ArrayQueue::new((self.bytes_max() / len).clamp(64, 16_384));
        let class = self.size_class(len).filter(|_| keep).map(|it| it.get_or_init(new_queue));
        let kept = class.is_some_and(|class| class.push(FreeBlock(memory)).is_ok());
        if !kept {
            self.free_bytes.fetch_sub(len, Ordering::Relaxed);
            Block::free(memory, len);
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        for (i, class) in self.size_classes.iter().enumerate() {
            while let Some(FreeBlock(memory)) = class.get().and_then(ArrayQueue::pop) {
                Block::free(memory, BLOCK_BYTES << i);
            }
        }
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").field("used_bytes", &self.used_bytes()).finish_non_exhaustive()
    }
}

/// The NUMA node on which this thread runs, or 0 if that is unknown.
pub(crate) fn numa_node() -> u32 {
    let (mut node, unused) = (0_u32, std::ptr::null_mut::<u32>());
    // SAFETY: the kernel writes only to `node`, which outlives the call.
    unsafe { libc::syscall(libc::SYS_getcpu, unused, &raw mut node, unused) };
    node
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_blocks_are_released_for_blocks_of_another_size() {
        let pool = Pool::new(4 * CHUNK_BYTES.get());
        let chunks: Vec<_> = (0..4).map(|_| pool.chunk()).collect();
        drop(chunks);
        assert_eq!(pool.free_bytes.load(Ordering::Relaxed), 4 * CHUNK_BYTES.get());
        let large = pool.buffer(2 * CHUNK_BYTES.get());
        assert_eq!(pool.free_bytes.load(Ordering::Relaxed), 2 * CHUNK_BYTES.get());
        drop(large);
        assert_eq!(pool.free_bytes.load(Ordering::Relaxed), 4 * CHUNK_BYTES.get());
        // Above the limit, the pool keeps no free blocks.
        let _much = [pool.buffer(4 * CHUNK_BYTES.get()), pool.buffer(4 * CHUNK_BYTES.get())];
        assert_eq!(pool.free_bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn chunks_are_prefaulted_only_within_the_limit() {
        let (pool, step) = (Pool::new(5 * CHUNK_BYTES.get()), 2 * CHUNK_BYTES.get());
        let mut used = Vec::new();
        for _ in 0..2 {
            assert!(pool.lacks_free_chunks(step));
            drop(pool.prefault_chunks(step));
            assert!(!pool.lacks_free_chunks(step));
            used.extend([pool.chunk(), pool.chunk()]);
        }
        assert_eq!(pool.trim(0), 0, "the prefaulted chunks are in use");
        assert!(!pool.lacks_free_chunks(step));
    }

    #[test]
    fn more_than_the_bound_goes_back_to_the_system() {
        let pool = Pool::new(CHUNK_BYTES.get());
        let chunks: Vec<_> = (0..4).map(|_| pool.chunk()).collect();
        drop(chunks);
        assert!(pool.free_bytes.load(Ordering::Relaxed) <= CHUNK_BYTES.get());
        pool.trim(0);
        assert_eq!(pool.free_bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn large_buffers_pass_between_the_pools_of_a_node() {
        let pools = [0, 0, 1].map(|node| (node, Pool::new(1 << 22)));
        Pool::connect(&pools);
        let free = || {
            pools
                .each_ref()
                .map(|(_, pool)| pool.free_bytes.load(Ordering::Relaxed) / CHUNK_BYTES.get())
        };
        pools.iter().for_each(|(_, pool)| drop(pool.buffer(4 * CHUNK_BYTES.get())));
        assert_eq!(free(), [0, 4, 4]);
        pools.iter().for_each(|(_, pool)| drop(pool.chunk()));
        assert_eq!(free(), [1, 5, 5]);
    }
}
