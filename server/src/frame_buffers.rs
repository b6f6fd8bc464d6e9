//! Reuses the memory of a shard's small requests and responses.

use std::cell::RefCell;
use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use millrace_formats::codec::Writer;

/// Sizes are powers of two from this one on, so a frame holds less than twice what it needs. Bytes.
const SIZE_MIN: usize = 256;
const SIZE_COUNT: usize = 6;
/// What is kept of each size. Bytes.
const KEPT_BYTES_MAX: usize = 32 * 1024;
const KEPT_LISTS_MAX: usize = 64;
const LIST_CAPACITY_MAX: usize = 16;

/// Buffers need not be returned: an empty handle to each one takes it back when all its slices are gone.
#[derive(Debug, Default)]
pub(crate) struct FrameBuffers {
    /// For each size, oldest first.
    handles: RefCell<[VecDeque<BytesMut>; SIZE_COUNT]>,
    lists: RefCell<Vec<Vec<Bytes>>>,
}

impl FrameBuffers {
    /// Returns an empty buffer with at least this capacity.
    pub fn take(&self, capacity: usize) -> BytesMut {
        let size = capacity.max(SIZE_MIN).next_power_of_two();
        let mut all = self.handles.borrow_mut();
        let Some(handles) = all.get_mut((size / SIZE_MIN).ilog2() as usize) else {
            return BytesMut::with_capacity(capacity);
        };
        if let Some(newest) = handles.back_mut()
            && newest.try_reclaim(size)
        {
            return newest.split_off(0);
        }
        let free = handles.pop_front_if(|oldest| oldest.try_reclaim(size));
        if handles.len() * size >= KEPT_BYTES_MAX {
            handles.pop_front();
        }
        let mut handle = free.unwrap_or_else(|| BytesMut::with_capacity(size));
        let buffer = handle.split_off(0);
        handles.push_back(handle);
        buffer
    }

    /// Returns a writer for a response that probably copies no more than `bytes`.
    #[inline]
    pub fn writer(&self, bytes: usize) -> Writer {
        Writer::framed_in(self.take(bytes), self.lists.borrow_mut().pop().unwrap_or_default())
    }

    /// Takes back the empty list of a response's parts.
    pub fn keep_list(&self, list: Vec<Bytes>) {
        let mut lists = self.lists.borrow_mut();
        if lists.len() < KEPT_LISTS_MAX && (1..=LIST_CAPACITY_MAX).contains(&list.capacity()) {
            lists.push(list);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(buffers: &FrameBuffers, len: usize, byte: u8) -> Bytes {
        let mut buffer = buffers.take(len);
        assert!(buffer.is_empty() && (len..=SIZE_MIN.max(2 * len)).contains(&buffer.capacity()));
        buffer.resize(len, byte);
        buffer.freeze()
    }

    #[test]
    fn frames_that_stay_in_use_are_neither_overwritten_nor_in_the_way() {
        let buffers = FrameBuffers::default();
        let lengths = || [1, 256, 257, 3_000, 8_192].into_iter().cycle().take(2_000);
        let held: Vec<_> = lengths().map(|len| frame(&buffers, len, 1).slice(len - 1..)).collect();
        let reuse = || lengths().for_each(|len| drop(frame(&buffers, len, 2)));
        reuse();
        assert_eq!(allocation_counter::measure(reuse).count_total, 0);
        assert!(held.iter().all(|slice| slice[..] == [1]));
    }

    #[test]
    fn neither_bursts_nor_buffers_that_have_grown_stay_in_memory() {
        let buffers = FrameBuffers::default();
        let kept = allocation_counter::measure(|| {
            drop(Vec::from_iter((0..2_000).map(|step| frame(&buffers, step * 10, 1))));
            buffers.take(10).resize(1 << 20, 0);
        });
        assert!(kept.bytes_current < 256 * 1024, "{kept:?}");
    }
}
