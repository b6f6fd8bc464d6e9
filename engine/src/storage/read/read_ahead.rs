//! Read-ahead for sequential readers: remembers their positions, and reads the next part of the segment while
//! they process the last one. It also keeps what a read has brought beyond the last batch that was delivered.
//!
//! Consumers read their partitions in turns, so evicting the oldest bytes would evict those that are needed next. If memory is full,
//! further readers therefore get no read-ahead.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use millrace_base::limits::{BLOCK_BYTES, READ_BYTES_MAX};
use millrace_formats::types::{Nanos, Offset};
use millrace_io::Env;
use millrace_io::EnvFile;
use millrace_io::memory::lending::{Allowance, Lender};
use millrace_io::memory::{align_down, align_up};

use crate::storage::limits::{
    COLD_READ_STEP_BYTES_MIN, READ_AHEAD_BYTES, READ_AHEAD_KEEP_MS, READ_AHEAD_WASTE_DIVISOR,
    READ_CURSORS_MAX,
};
use crate::storage::lru_cache::LruCache;
use crate::storage::read::read_cache::SegmentKey;
use crate::storage::read::read_queue::ReadQueue;
use crate::storage::read::segment_reader::Chunk;
use crate::storage::scheduler::partition_dirs::PartitionDir;

/// A part of a segment that is in memory, or is being read.
#[derive(Debug)]
struct Extent {
    range: Range<u64>,
    buffer_bytes: usize,
    created: Nanos,
    /// Too short if the read failed; the reader then tries itself.
    bytes: RefCell<Option<Bytes>>,
    waiters: RefCell<Vec<Waker>>,
}

/// The incarnation of a partition's directory, the base offset of a segment, and an offset in it.
type OffsetKey = (u64, Offset, Offset);

pub struct ReadAhead {
    env: Env,
    read_queue: Rc<ReadQueue>,
    /// Positions of batches by their first offset.
    cursors: RefCell<LruCache<OffsetKey, u64>>,
    /// By their end.
    extents: RefCell<LruCache<(SegmentKey, u64), Rc<Extent>>>,
    pub allowance: RefCell<Allowance>,
    /// How much may be evicted unused.
    waste_bytes_left: Cell<usize>,
    hits: Cell<u64>,
}

impl ReadAhead {
    /// Creates a cache with an allowance of `cache_bytes`.
    pub fn new(env: Env, read_queue: Rc<ReadQueue>, cache_bytes: usize) -> Self {
        Self {
            env,
            read_queue,
            cursors: RefCell::new(LruCache::new(READ_CURSORS_MAX)),
            extents: RefCell::new(LruCache::new(usize::MAX)),
            allowance: RefCell::new(Lender::default().allowance(cache_bytes, 1)),
            waste_bytes_left: Cell::new(0),
            hits: Cell::new(0),
        }
    }

    /// Returns the position of the batch that starts with `offset`, if an earlier read ended there.
    pub fn cursor(&self, dir: &PartitionDir, segment: Offset, offset: Offset) -> Option<u64> {
        self.cursors.borrow_mut().get(&(dir.incarnation, segment, offset))
    }

    /// Remembers that a read ended at `position`, before the batch that starts with `offset`.
    pub fn set_cursor(&self, dir: &PartitionDir, segment: Offset, offset: Offset, position: u64) {
        self.cursors.borrow_mut().insert((dir.incarnation, segment, offset), position, 1);
    }

    fn used_bytes(&self) -> usize {
        self.extents.borrow().weight()
    }

    /// The limit, after trying to borrow enough for `wanted` bytes in all.
    fn limit(&self, wanted: usize) -> usize {
        let wanted = wanted.min(READ_AHEAD_BYTES);
        self.allowance.borrow_mut().adjust(wanted, self.used_bytes()).min(READ_AHEAD_BYTES)
    }

    /// Evicts the oldest extent if its reader seems to be gone, and if it has at most `bytes_max`. Returns its size.
    fn evict_abandoned(&self, bytes_max: usize) -> Option<usize> {
        let mut extents = self.extents.borrow_mut();
        let (key, _) = extents.least_recently_used().filter(|(_, oldest)| {
            oldest.buffer_bytes <= bytes_max
                && self.env.now().ms_since(oldest.created) >= READ_AHEAD_KEEP_MS
        })?;
        extents.remove(&key).map(|extent| extent.buffer_bytes)
    }

    /// Returns borrowed memory that is not in use, or that other shards need.
    pub fn fit(&self) {
        while self.used_bytes() > self.limit(self.used_bytes())
            && self.evict_abandoned(usize::MAX).is_some()
        {}
    }

    /// Returns how many of `bytes` fit into this many quarters of the limit.
    fn room(&self, bytes: usize, quarters: usize) -> usize {
        let limit = self.limit((self.used_bytes() + bytes).div_ceil(quarters) * 4) / 4 * quarters;
        while self.used_bytes() + bytes > limit
            && let Some(evicted) = self.evict_abandoned(self.waste_bytes_left.get())
        {
            self.waste_bytes_left.update(|left| left - evicted);
        }
        bytes.min(limit.saturating_sub(self.used_bytes()))
    }

    fn insert(&self, segment: SegmentKey, range: Range<u64>, buffer_bytes: usize) -> Rc<Extent> {
        let (key, created) = ((segment, range.end), self.env.now());
        let (bytes, waiters) = Default::default();
        let extent = Rc::new(Extent { range, buffer_bytes, created, bytes, waiters });
        self.extents.borrow_mut().insert(key, Rc::clone(&extent), buffer_bytes);
        extent
    }

    fn find(&self, segment: SegmentKey, position: u64) -> Option<Rc<Extent>> {
        let ends = (segment, position + 1)..=(segment, position + READ_BYTES_MAX.get() as u64);
        let extents = self.extents.borrow();
        extents.range(ends).map(|(_, it)| it).find(|it| it.range.start <= position).cloned()
    }

    /// The first position from this one on that has not been read ahead.
    pub fn first_missing(&self, segment: SegmentKey, mut position: u64) -> u64 {
        while let Some(extent) = self.find(segment, position) {
            position = extent.range.end;
        }
        position
    }

    /// Reads the beginning of a range of the segment's content in the background, if there is memory for it. The last quarter of
    /// that is left for bytes that have been read already.
    pub fn prefetch(&self, (segment, file): (SegmentKey, &EnvFile), range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        let start = align_down(range.start);
        let len = (align_up(range.end) - start).min(READ_BYTES_MAX.get() as u64) as usize;
        let room = self.room(len.next_power_of_two(), 3);
        if room < len.next_power_of_two().min(COLD_READ_STEP_BYTES_MIN) {
            return;
        }
        let len = len.min(1 << room.ilog2());
        let end = range.end.min(start + len as u64);
        let extent = self.insert(segment, start..end, len.next_power_of_two());
        let (file, read_queue) = (file.clone(), Rc::clone(&self.read_queue));
        self.env.spawn(async move {
            let mut bytes = read_queue.read_at(&file, start, len).await.unwrap_or_default();
            // The file may still change after its content.
            bytes.truncate((end - start) as usize);
            extent.bytes.replace(Some(bytes));
            extent.waiters.take().into_iter().for_each(Waker::wake);
        });
    }

    /// Returns bytes from `position` on that have been read ahead. Waits if the read is in flight.
    pub async fn get(&self, segment: SegmentKey, position: u64) -> Option<Bytes> {
        let extent = self.find(segment, position)?;
        let bytes = poll_fn(|cx| match &*extent.bytes.borrow() {
            Some(bytes) => Poll::Ready(bytes.clone()),
            None => {
                extent.waiters.borrow_mut().push(cx.waker().clone());
                Poll::Pending
            }
        })
        .await;
        if extent.range.start + bytes.len() as u64 != extent.range.end {
            self.extents.borrow_mut().remove(&(segment, extent.range.end));
            return None;
        }
        self.hits.set(self.hits.get() + 1);
        Some(bytes.slice((position - extent.range.start) as usize..))
    }

    /// Releases what a reader has `passed`, and keeps the rest of the last chunk that it has read itself.
    pub fn advance(&self, segment: SegmentKey, passed: Range<u64>, last_read: Option<Chunk>) {
        let earned = (passed.end - passed.start) as usize / READ_AHEAD_WASTE_DIVISOR;
        self.waste_bytes_left.update(|left| (left + earned).min(READ_AHEAD_BYTES));
        let ends = (segment, passed.start + 1)..(segment, passed.end + 1);
        self.extents.borrow_mut().remove_range(ends);
        let begun = self.find(segment, passed.end).and_then(|extent| {
            let (start, bytes) = (extent.range.start, extent.bytes.borrow().clone()?);
            self.extents.borrow_mut().remove(&(segment, extent.range.end));
            Some(Chunk { start, bytes, buffer_bytes: extent.buffer_bytes, verified: None })
        });
        for chunk in begun.into_iter().chain(last_read).filter(|it| it.end() > passed.end) {
            let range = chunk.start.max(passed.end)..chunk.end();
            let rest = chunk.bytes.slice((range.start - chunk.start) as usize..);
            // A slice keeps its whole buffer in use.
            let is_copied = rest.len() <= chunk.buffer_bytes / 2;
            let bytes = if is_copied { rest.len().max(BLOCK_BYTES) } else { chunk.buffer_bytes };
            if self.room(bytes, 4) == bytes {
                let rest = if is_copied { Bytes::copy_from_slice(&rest) } else { rest };
                self.insert(segment, range, bytes).bytes.replace(Some(rest));
            }
        }
    }

    /// Forgets the bytes of a segment, but not the positions of its readers.
    pub fn evict_bytes(&self, segment: SegmentKey) {
        self.extents.borrow_mut().remove_range((segment, 0)..=(segment, u64::MAX));
    }

    /// How often readers have found bytes that were read ahead.
    pub fn hits(&self) -> u64 {
        self.hits.get()
    }

    /// Forgets a segment whose file was replaced.
    pub fn evict_segment(&self, dir: &PartitionDir, segment: Offset) {
        self.evict_bytes((dir.incarnation, segment));
        let all = (dir.incarnation, segment, Offset::MIN)..=(dir.incarnation, segment, Offset::MAX);
        self.cursors.borrow_mut().remove_range(all);
    }

    pub fn evict_dir(&self, dir: &PartitionDir) {
        let all = ((dir.incarnation, Offset::MIN), 0)..=((dir.incarnation, Offset::MAX), u64::MAX);
        self.extents.borrow_mut().remove_range(all);
        let all = (dir.incarnation, Offset::MIN, Offset::MIN)
            ..=(dir.incarnation, Offset::MAX, Offset::MAX);
        self.cursors.borrow_mut().remove_range(all);
    }
}
