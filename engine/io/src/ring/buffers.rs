//! Provided buffers for receiving: the backend picks one when data has arrived, so a connection that waits
//! for data holds no memory. With io_uring the kernel does that (`IORING_REGISTER_PBUF_RING`).

#![expect(unsafe_code, reason = "memory shared with the kernel")]

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::cell::{Cell, RefCell};
use std::io;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU16, Ordering};

use io_uring::Submitter;
use io_uring::types::BufRingEntry;

use super::operation::Completion;

/// The only buffer group of the io_uring.
pub(super) const BUFFER_GROUP_ID: u16 = 0;

/// Zeroed, page-aligned memory.
struct Region {
    memory: NonNull<u8>,
    layout: Layout,
}

impl Region {
    fn new(bytes: usize) -> Self {
        let layout = Layout::from_size_align(bytes, rustix::param::page_size()).expect("a few MiB");
        assert!(layout.size() > 0);
        // SAFETY: the size is not zero.
        let memory = unsafe { alloc_zeroed(layout) };
        let memory = NonNull::new(memory).unwrap_or_else(|| handle_alloc_error(layout));
        Self { memory, layout }
    }

    fn at(&self, offset: usize) -> *mut u8 {
        assert!(offset < self.layout.size());
        // SAFETY: within the region, as checked above.
        unsafe { self.memory.as_ptr().add(offset) }
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        // SAFETY: allocated in `new` with this layout. The io_uring that used it is closed.
        unsafe { dealloc(self.memory.as_ptr(), self.layout) }
    }
}

/// The buffers that can be filled.
enum FreeBuffers {
    /// The ring through which they are provided to the kernel.
    Shared { entries: Region, tail: Cell<u16> },
    /// The most recently used one, which the processor has cached, is last.
    Stack(RefCell<Vec<u16>>),
}

/// The receive buffers of a shard.
pub(super) struct BufferRing {
    free: FreeBuffers,
    memory: Region,
    count: u16,
    buffer_bytes: u32,
    /// Buffers that have been filled and not recycled yet.
    in_use: Cell<u16>,
}

impl BufferRing {
    /// Provides the buffers to the io_uring of `submitter`, or else to [`BufferRing::fill`].
    pub(super) fn new(
        submitter: Option<&Submitter<'_>>,
        count: u16,
        buffer_bytes: u32,
    ) -> io::Result<Self> {
        assert!(count.is_power_of_two());
        assert!(buffer_bytes > 0);
        let free = match submitter {
            Some(submitter) => {
                let entries = Region::new(usize::from(count) * size_of::<BufRingEntry>());
                let address = entries.memory.as_ptr() as u64;
                // SAFETY: the region is page-aligned, holds `count` entries and outlives the io_uring, which
                // `core::Inner` declares before the buffers.
                unsafe {
                    submitter.register_buf_ring_with_flags(address, count, BUFFER_GROUP_ID, 0)
                }?;
                FreeBuffers::Shared { entries, tail: Cell::new(0) }
            }
            None => FreeBuffers::Stack(RefCell::default()),
        };
        let memory = Region::new(usize::from(count) * buffer_bytes as usize);
        let buffers = Self { free, memory, count, buffer_bytes, in_use: Cell::new(count) };
        for id in 0..count {
            buffers.recycle(id);
        }
        Ok(buffers)
    }

    fn address(&self, id: u16) -> *mut u8 {
        assert!(id < self.count);
        self.memory.at(usize::from(id) * self.buffer_bytes as usize)
    }

    /// Calls `receive` with the address and the length of a free buffer, which the completion gets if it has data.
    pub(super) fn fill(&self, receive: impl FnOnce(*mut u8, u32) -> Completion) -> Completion {
        let FreeBuffers::Stack(free) = &self.free else {
            unreachable!("the kernel has the buffers")
        };
        let mut free = free.borrow_mut();
        let Some(&id) = free.last() else { return Completion::new(-libc::ENOBUFS) };
        let completion = receive(self.address(id), self.buffer_bytes);
        Completion { buffer: free.pop_if(|_| completion.result > 0), ..completion }
    }

    /// Accounts for the buffer that a completion has brought, if any.
    pub(super) fn count_selected(&self, completion: Completion) {
        if completion.buffer.is_some() {
            self.in_use.set(self.in_use.get() + 1);
        }
    }

    #[cfg(test)]
    pub(super) fn in_use(&self) -> u16 {
        self.in_use.get()
    }

    /// Lets a buffer be filled again.
    pub(super) fn recycle(&self, id: u16) {
        self.in_use.set(self.in_use.get() - 1);
        match &self.free {
            FreeBuffers::Shared { entries, tail } => self.provide(id, entries, tail),
            FreeBuffers::Stack(free) => free.borrow_mut().push(id),
        }
    }

    fn provide(&self, id: u16, entries: &Region, own_tail: &Cell<u16>) {
        let base: *mut BufRingEntry = entries.memory.as_ptr().cast();
        let tail = own_tail.get();
        // SAFETY: the index is below `count`, the number of entries in the region.
        let entry = unsafe { base.add(usize::from(tail & (self.count - 1))) };
        let address = self.address(id) as u64;
        // SAFETY: the pointer is aligned like the region, zeroed memory is a valid entry, and the kernel
        // does not read the entry before the tail has moved past it.
        let entry = unsafe { &mut *entry };
        entry.set_addr(address);
        entry.set_len(self.buffer_bytes);
        entry.set_bid(id);
        // SAFETY: `base` is the first entry of the registered ring.
        let shared_tail = unsafe { BufRingEntry::tail(base) };
        // SAFETY: the tail is aligned and lives as long as the region; the kernel only reads it.
        let shared_tail = unsafe { AtomicU16::from_ptr(shared_tail.cast_mut()) };
        own_tail.set(tail.wrapping_add(1));
        shared_tail.store(own_tail.get(), Ordering::Release);
    }

    /// The first `len` bytes of a buffer that the kernel has filled.
    pub(super) fn data(&self, id: u16, len: u32) -> &[u8] {
        assert!(len <= self.buffer_bytes);
        let start = self.address(id);
        // SAFETY: in bounds and initialized. The kernel does not write to the buffer until it is
        // recycled, which happens when `receive::ReceivedBytes` is dropped.
        unsafe { std::slice::from_raw_parts(start, len as usize) }
    }
}
