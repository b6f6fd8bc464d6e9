//! Memory that the kernel takes back when it needs it, without swapping and without killing a process (`MADV_FREE`).
//!
//! The kernel may replace a page with zeros at any time between `MADV_FREE` and the next write to that page. So each page has a *witness*,
//! its first byte that is not zero. Before a page is read, its witness is atomically overwritten with the same value. If that succeeds, the
//! page is intact, and it stays so until the next `MADV_FREE`, which follows when the block's last reader is gone.
//! See `docs/internals/decisions/0031-read-cache.md`.

use std::ffi::c_void;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use crossbeam_queue::SegQueue;

use super::{ReadTarget, huge_pages, non_temporal, numa, spliceable};

/// The smallest page of any kernel. Bytes.
const PAGE_BYTES: usize = 4096;
/// Blocks per mapping. A process may have only 65,530 mappings.
const SLAB_BLOCKS: usize = 64;
/// The witness of a page of zeros, which loses nothing if it is discarded.
const NO_WITNESS: u16 = u16::MAX;

/// A mapping with room for several blocks.
struct Slab {
    memory: *mut c_void,
    len: usize,
}

// SAFETY: a slab is plain memory, which is only accessed through the frames that divide it.
unsafe impl Send for Slab {}
// SAFETY: as above.
unsafe impl Sync for Slab {}

impl Slab {
    fn map(len: usize) -> io::Result<Self> {
        huge_pages::note_load();
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: the kernel chooses an unused address.
        let memory = unsafe { libc::mmap(std::ptr::null_mut(), len, access, flags, -1, 0) };
        if memory == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let pages = if numa::exempt_from_balancing(memory, len) {
            libc::MADV_HUGEPAGE
        } else {
            libc::MADV_NOHUGEPAGE
        };
        for advice in [pages, libc::MADV_DONTDUMP] {
            // SAFETY: the range is the new mapping, and neither advice changes its content. A kernel may lack them.
            unsafe { libc::madvise(memory, len, advice) };
        }
        Ok(Self { memory, len })
    }
}

impl Drop for Slab {
    fn drop(&mut self) {
        // SAFETY: this is the whole mapping, and its last frame is gone.
        unsafe { libc::munmap(self.memory, self.len) };
    }
}

/// A slab, and a position in it.
type Place = (Arc<Slab>, usize);

/// The memory of one block: whole pages that belong to no other frame.
struct Frame {
    place: Place,
    len: usize,
    /// Set from before a [`Lease`] is created until its `MADV_FREE` is complete.
    is_leased: AtomicBool,
    is_offered: bool,
    /// Sockets may refer to its pages.
    is_spliceable: AtomicBool,
    unused: Arc<SegQueue<Place>>,
}

impl Frame {
    fn address(&self, at: usize) -> *mut u8 {
        assert!(at <= self.len);
        self.place.0.memory.cast::<u8>().wrapping_add(self.place.1 + at)
    }

    /// Writes to every page, so that all of them exist and none can be discarded.
    ///
    /// # Safety
    /// Nothing else may access the frame.
    unsafe fn touch(&self) {
        for at in (0..self.len).step_by(PAGE_BYTES) {
            // SAFETY: within the frame, to which the caller has exclusive access.
            unsafe { self.address(at).write_volatile(0) };
        }
    }

    /// Allows the kernel to discard the pages.
    ///
    /// # Safety
    /// No reference to the frame's bytes may exist.
    unsafe fn offer(&self) -> io::Result<()> {
        if !self.is_offered {
            return Ok(());
        }
        // SAFETY: whole pages of this frame only, whose content may change as the caller guarantees.
        match unsafe { libc::madvise(self.address(0).cast(), self.len, libc::MADV_FREE) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }

    /// Also reads the pages. `MADV_FREE` marks them as unused, so the kernel would take the most popular blocks as early as all others.
    ///
    /// # Safety
    /// The same as for [`Self::offer`].
    unsafe fn offer_as_used(&self) -> io::Result<()> {
        // SAFETY: guaranteed by the caller.
        unsafe { self.offer() }?;
        for at in (0..self.len).step_by(PAGE_BYTES) {
            // SAFETY: within the frame, which nothing writes to meanwhile.
            unsafe { self.address(at).read_volatile() };
        }
        Ok(())
    }

    /// Lets sockets refer to the pages, if they make up a suitable block.
    fn allow_splicing(&self) {
        if self.is_offered && self.len == spliceable::BLOCK_BYTES {
            self.is_spliceable.store(true, Ordering::Relaxed);
            spliceable::insert(self.address(0).addr());
        }
    }

    /// Keeps the page with the witness at `at` from being discarded. Returns false if it is too late.
    ///
    /// # Safety
    /// No reference to that page may exist.
    unsafe fn claim(&self, at: usize) -> bool {
        // SAFETY: within the frame, and not accessed in another way as the caller guarantees.
        let witness = unsafe { AtomicU8::from_ptr(self.address(at)) };
        // Writing to a discarded page would allocate a new one.
        let value = witness.load(Ordering::Relaxed);
        value != 0
            && witness.compare_exchange(value, value, Ordering::SeqCst, Ordering::SeqCst).is_ok()
    }
}

impl Drop for Frame {
    fn drop(&mut self) {
        if *self.is_spliceable.get_mut() {
            spliceable::remove(self.address(0).addr());
            // SAFETY: whole pages of this frame, to which no reference is left. Sockets keep the old ones.
            if unsafe { libc::madvise(self.address(0).cast(), self.len, libc::MADV_DONTNEED) } != 0
            {
                return;
            }
        }
        self.unused.push(self.place.clone());
    }
}

/// While it exists, pages of the frame that have been written to or claimed keep their content.
struct Lease(Arc<Frame>);

impl Lease {
    /// Returns `None` while another thread is ending the previous lease.
    fn begin(frame: &Arc<Frame>) -> Option<Self> {
        (!frame.is_leased.swap(true, Ordering::Acquire)).then(|| Self(Arc::clone(frame)))
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        // SAFETY: references to the bytes borrow from the frame's only lease.
        let offered = unsafe { self.0.offer_as_used() };
        // The same call has succeeded in `EmptyBlock::prefault` or `EmptyBlock::fill`.
        drop(offered);
        self.0.is_leased.store(false, Ordering::Release);
    }
}

/// A limited number of blocks of one size. A block returns to the pool when it and all of its bytes are dropped.
pub struct DiscardablePool {
    block_bytes: usize,
    blocks_max: usize,
    /// The blocks that are in use or in `unused`.
    blocks: usize,
    can_grow: bool,
    /// Addresses without memory.
    vacant: Vec<Place>,
    is_offered: bool,
    unused: Arc<SegQueue<Place>>,
}

impl DiscardablePool {
    /// A pool of `blocks` blocks, which maps memory when it is needed. It is empty unless a block consists of whole pages. Unless
    /// it `is_offered`, the kernel never takes it back.
    #[must_use]
    pub fn new(block_bytes: usize, blocks: usize, is_offered: bool) -> Self {
        let can_grow = block_bytes > 0 && block_bytes.is_multiple_of(rustix::param::page_size());
        let (vacant, unused) = Default::default();
        Self { block_bytes, blocks_max: blocks, blocks: 0, can_grow, vacant, is_offered, unused }
    }

    /// The size of the blocks that have memory, whether they are in use or not.
    pub fn bytes(&self) -> usize {
        self.blocks * self.block_bytes
    }

    /// Changes the limit, without freeing any block.
    pub fn set_bytes_max(&mut self, bytes: usize) {
        self.blocks_max = bytes / self.block_bytes;
    }

    /// Returns the memory of an unused block to the kernel. Returns false if there is none.
    pub fn shrink(&mut self) -> bool {
        let Some((slab, at)) = self.unused.pop() else { return false };
        // SAFETY: whole pages within the slab, which belong to no frame.
        unsafe {
            libc::madvise(slab.memory.wrapping_byte_add(at), self.block_bytes, libc::MADV_DONTNEED)
        };
        self.vacant.push((slab, at));
        self.blocks -= 1;
        true
    }

    /// Returns a block, or `None` if all are in use.
    ///
    /// # Errors
    /// The error of `mmap`. The pool does not grow after that.
    pub fn take(&mut self) -> io::Result<Option<EmptyBlock>> {
        let len = self.block_bytes;
        if self.unused.is_empty() && self.can_grow && self.blocks < self.blocks_max {
            if self.vacant.is_empty() {
                let count = self.blocks_max.min(SLAB_BLOCKS);
                // Huge pages have to be aligned to their size.
                let slab =
                    Arc::new(Slab::map((count + 1) * len).inspect_err(|_| self.can_grow = false)?);
                let first = slab.memory.addr().next_multiple_of(len) - slab.memory.addr();
                self.vacant
                    .extend((0..count).map(|index| (Arc::clone(&slab), first + index * len)));
            }
            self.unused.push(self.vacant.pop().expect("a slab has room for a block"));
            self.blocks += 1;
        }
        Ok(self.unused.pop().map(|place| {
            let (is_leased, is_spliceable) = Default::default();
            let (is_offered, unused) = (self.is_offered, Arc::clone(&self.unused));
            EmptyBlock(Frame { place, len, is_leased, is_offered, is_spliceable, unused })
        }))
    }
}

/// A block without content.
pub struct EmptyBlock(Frame);

impl EmptyBlock {
    /// Takes the page faults, which can last milliseconds. The memory remains discardable.
    ///
    /// # Errors
    /// The kernel does not support `MADV_FREE`, and the block must not be used.
    pub fn prefault(&mut self) -> io::Result<()> {
        // SAFETY: `&mut self` is the only way to the frame.
        unsafe { self.0.touch() };
        // SAFETY: as above.
        unsafe { self.0.offer_as_used() }
    }

    /// Copies the content into the block, which may take page faults.
    ///
    /// # Errors
    /// The kernel does not support `MADV_FREE`.
    ///
    /// # Panics
    /// If the content has another length than the block.
    pub fn fill(self, content: &[Bytes]) -> io::Result<DiscardableBlock> {
        // SAFETY: `self` is the only way to the frame.
        unsafe { self.0.offer() }?;
        let mut block = self.into_writable();
        let mut rest = block.bytes();
        for slice in content {
            let (target, later) = rest.split_at_mut(slice.len());
            non_temporal::copy(slice, target);
            rest = later;
        }
        assert!(rest.is_empty());
        Ok(block.finish())
    }

    /// Keeps the kernel from discarding the block until it is filled.
    #[must_use]
    pub fn into_writable(self) -> WritableBlock {
        // SAFETY: `self` is the only way to the frame.
        unsafe { self.0.touch() };
        WritableBlock(Lease::begin(&Arc::new(self.0)).expect("an empty block has no lease"))
    }
}

/// A block that its only owner fills.
pub struct WritableBlock(Lease);

// SAFETY: the lease keeps the frame mapped, and frames consist of whole pages.
unsafe impl ReadTarget for WritableBlock {
    fn bytes(&mut self) -> &mut [u8] {
        let frame = &self.0.0;
        // SAFETY: every page was written to before the lease began, and `&mut self` is the only way to them.
        unsafe { std::slice::from_raw_parts_mut(frame.address(0), frame.len) }
    }
}

impl WritableBlock {
    /// Allows the kernel to discard the content.
    #[must_use]
    pub fn finish(mut self) -> DiscardableBlock {
        let witness = |page: &[u8]| {
            let at = page.iter().position(|byte| *byte != 0);
            at.and_then(|at| u16::try_from(at).ok()).unwrap_or(NO_WITNESS)
        };
        let witnesses: Box<[u16]> = self.bytes().chunks(PAGE_BYTES).map(witness).collect();
        let claimed = vec![false; witnesses.len()].into();
        let frame = Arc::clone(&self.0.0);
        DiscardableBlock { frame, witnesses, lease: Weak::new(), claimed, shared_bytes: 0 }
    }
}

/// A block whose content never changes, but may be lost while it is not being read.
pub struct DiscardableBlock {
    frame: Arc<Frame>,
    /// For each page, the position of its witness in it.
    witnesses: Box<[u16]>,
    lease: Weak<Lease>,
    /// The pages that have been claimed during `lease`.
    claimed: Box<[bool]>,
    /// The sum of all ranges that readers have got.
    shared_bytes: usize,
}

impl DiscardableBlock {
    /// Shares a range without copying it. Returns `None` if a part of it may have been discarded.
    ///
    /// # Panics
    /// If the range exceeds the block.
    pub fn get(&mut self, range: Range<usize>) -> Option<Bytes> {
        assert!(range.start <= range.end && range.end <= self.frame.len);
        let lease = match self.lease.upgrade() {
            Some(lease) => lease,
            None => {
                let lease = Arc::new(Lease::begin(&self.frame)?);
                self.lease = Arc::downgrade(&lease);
                self.claimed.fill(false);
                lease
            }
        };
        let pages = range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES);
        for page in pages {
            let witness = self.witnesses[page];
            if !self.claimed[page] && witness != NO_WITNESS {
                // SAFETY: pages are only shared after they have been claimed.
                let is_intact =
                    unsafe { self.frame.claim(page * PAGE_BYTES + usize::from(witness)) };
                self.claimed[page] = is_intact.then_some(true)?;
            }
        }
        // A block that is read only once would not make up for its new pages. The ranges of one reader overlap a little.
        self.shared_bytes += range.len();
        if self.shared_bytes > self.frame.len / 2 * 3 {
            self.frame.allow_splicing();
        }
        Some(Bytes::from_owner(Claimed { lease, range }))
    }

    /// Whether a reader still refers to the block.
    #[cfg(feature = "simulation")]
    pub fn is_leased(&self) -> bool {
        self.lease.strong_count() > 0
    }

    /// Discards a page as the kernel does. It must not be in use.
    #[cfg(feature = "simulation")]
    pub fn discard(&mut self, at: usize) {
        assert_eq!(self.lease.strong_count(), 0);
        let len = rustix::param::page_size();
        let page = self.frame.address(at - at % len).cast();
        // SAFETY: a page of this frame, to which no reference exists without a lease.
        assert_eq!(unsafe { libc::madvise(page, len, libc::MADV_DONTNEED) }, 0);
    }
}

/// The owner behind shared bytes.
struct Claimed {
    lease: Arc<Lease>,
    range: Range<usize>,
}

impl AsRef<[u8]> for Claimed {
    fn as_ref(&self) -> &[u8] {
        let start = self.lease.0.address(self.range.start);
        // SAFETY: within the frame. Each page has been claimed during the lease or consists of zeros, so none changes.
        unsafe { std::slice::from_raw_parts(start, self.range.len()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The largest page of any kernel.
    const PART: usize = 64 * 1024;

    /// Three parts: ones, zeros, and pages that begin with zeros.
    fn content() -> Vec<u8> {
        let sparse = (0..PART).map(|at| u8::from(at % PAGE_BYTES == PAGE_BYTES - 1));
        [vec![1; PART], vec![0; PART], sparse.collect()].concat()
    }

    fn filled(pool: &mut DiscardablePool) -> DiscardableBlock {
        let mut empty = pool.take().unwrap().unwrap();
        empty.prefault().unwrap();
        let mut block = empty.into_writable();
        block.bytes().copy_from_slice(&content());
        block.finish()
    }

    /// Makes the kernel reclaim what it can.
    fn reclaim(block: &DiscardableBlock) {
        // SAFETY: this advice does not change what a process may observe.
        unsafe { libc::madvise(block.frame.address(0).cast(), 3 * PART, libc::MADV_PAGEOUT) };
    }

    #[test]
    fn discarded_pages_are_never_returned() {
        let mut block = filled(&mut DiscardablePool::new(3 * PART, 1, true));
        block.discard(PART);
        assert_eq!(block.get(0..3 * PART).unwrap(), content(), "zeros cannot be lost");
        block.discard(2 * PART);
        assert_eq!(block.get(5..2 * PART + 1), None);
        assert_eq!(block.get(2 * PART..2 * PART + 1), None);
        assert_eq!(block.get(5..2 * PART).unwrap(), content()[5..2 * PART]);
    }

    #[test]
    fn kernel_does_not_reclaim_bytes_that_are_in_use() {
        let mut block = filled(&mut DiscardablePool::new(3 * PART, 1, true));
        let first = block.get(0..PART).unwrap();
        drop(block.get(0..10));
        reclaim(&block);
        assert_eq!(first, content()[..PART]);
        drop(first);
        reclaim(&block);
        assert!(block.get(0..PART).is_none_or(|bytes| bytes == content()[..PART]));
    }

    #[test]
    fn kernel_does_not_reclaim_memory_that_is_not_offered() {
        let mut block = filled(&mut DiscardablePool::new(3 * PART, 1, false));
        reclaim(&block);
        assert_eq!(block.get(0..3 * PART).unwrap(), content());
    }

    #[test]
    fn block_is_reused_only_after_its_last_reader() {
        let mut pool = DiscardablePool::new(3 * PART, 1, true);
        let bytes = filled(&mut pool).get(0..10).unwrap();
        assert!(pool.take().unwrap().is_none());
        drop(bytes);
        assert!(pool.take().unwrap().is_some());
        assert!(DiscardablePool::new(100, 1, true).take().unwrap().is_none());
    }
}
