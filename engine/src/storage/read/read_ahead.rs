//! Read-ahead for sequential readers: remembers their positions, and reads the next part of the segment while
//! they process the last one.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use bytes::Bytes;

use crate::io::Env;
use crate::limits::READ_BYTES_MAX;
use crate::memory::{align_down, align_up};
use crate::storage::Shared;
use crate::storage::limits::READ_AHEAD_BYTES;
use crate::storage::limits::READ_CURSORS_MAX;
use crate::storage::lru_cache::LruCache;
use crate::storage::read::read_queue::ReadQueue;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::types::Offset;

/// A read in flight, or its result.
#[derive(Debug, Default)]
struct Prefetch {
    /// `Some(None)` if the read failed; the reader then tries itself.
    result: RefCell<Option<Option<Bytes>>>,
    waiters: RefCell<Vec<Waker>>,
}

/// The incarnation of a partition's directory, the base offset of a segment, and an offset or position in it.
type OffsetKey = (u64, Offset, Offset);
type PositionKey = (u64, Offset, u64);

pub struct ReadAhead<E: Env> {
    env: E,
    read_queue: Rc<ReadQueue>,
    /// Positions of batches by their first offset.
    cursors: RefCell<LruCache<OffsetKey, u64>>,
    prefetched: Shared<LruCache<PositionKey, Rc<Prefetch>>>,
    hits: Cell<u64>,
    /// Size of one read. Smaller than usual if the cache is small, so that it holds at least two.
    read_bytes: usize,
}

impl<E: Env> ReadAhead<E> {
    /// Creates a cache that never uses more than `cache_bytes`.
    pub fn new(env: E, read_queue: Rc<ReadQueue>, cache_bytes: usize) -> Self {
        let bytes_max = READ_AHEAD_BYTES.min(cache_bytes);
        let prefetched = Rc::new(RefCell::new(LruCache::new(bytes_max)));
        let cursors = RefCell::new(LruCache::new(READ_CURSORS_MAX));
        let read_bytes = READ_BYTES_MAX.min(align_down(bytes_max as u64 / 2) as usize);
        Self { env, read_queue, cursors, prefetched, hits: Cell::new(0), read_bytes }
    }

    /// Returns the position of the batch that starts with `offset`, if an earlier read ended there.
    pub fn cursor(&self, dir: &PartitionDir, segment: Offset, offset: Offset) -> Option<u64> {
        self.cursors.borrow_mut().get(&(dir.incarnation, segment, offset))
    }

    /// Remembers that a read ended at `position`, before the batch that starts with `offset`.
    pub fn set_cursor(&self, dir: &PartitionDir, segment: Offset, offset: Offset, position: u64) {
        self.cursors.borrow_mut().insert((dir.incarnation, segment, offset), position, 1);
    }

    /// Reads from `position` on in the background, at most up to `to`, which is within the segment's content.
    pub fn prefetch(
        &self,
        dir: &PartitionDir,
        segment: Offset,
        file: &E::File,
        position: u64,
        to: u64,
    ) {
        let start = align_down(position);
        let key = (dir.incarnation, segment, start);
        if position >= to
            || self.read_bytes == 0
            || self.prefetched.borrow_mut().get(&key).is_some()
        {
            return;
        }
        let content = to - start;
        let len = usize::try_from(align_up(content))
            .map_or(self.read_bytes, |len| len.min(self.read_bytes));
        let prefetch = Rc::new(Prefetch::default());
        self.prefetched.borrow_mut().insert(key, Rc::clone(&prefetch), len);
        let (file, read_queue) = (file.clone(), Rc::clone(&self.read_queue));
        self.env.spawn(async move {
            let read = read_queue.read_at(&file, start, len).await.ok();
            // The file may still change after its content.
            let content = usize::try_from(content).unwrap_or(usize::MAX);
            let read = read.map(|bytes| bytes.slice(..bytes.len().min(content)));
            *prefetch.result.borrow_mut() = Some(read);
            for waker in prefetch.waiters.take() {
                waker.wake();
            }
        });
    }

    /// Returns prefetched bytes that include `position`, and the position of the first one. Waits if the read
    /// is in flight.
    pub async fn get_prefetched(
        &self,
        dir: &PartitionDir,
        segment: Offset,
        position: u64,
    ) -> Option<(u64, Bytes)> {
        let start = align_down(position);
        let key = (dir.incarnation, segment, start);
        let prefetch = self.prefetched.borrow_mut().get(&key)?;
        let read = poll_fn(|cx| match &*prefetch.result.borrow() {
            Some(read) => Poll::Ready(read.clone()),
            None => {
                prefetch.waiters.borrow_mut().push(cx.waker().clone());
                Poll::Pending
            }
        })
        .await;
        let is_useful = read.as_ref().is_some_and(|b| start + b.len() as u64 > position);
        if !is_useful {
            self.prefetched.borrow_mut().remove(&key);
            return None;
        }
        self.hits.set(self.hits.get() + 1);
        read.map(|bytes| (start, bytes))
    }

    /// Number of reads that found prefetched data.
    pub fn hits(&self) -> u64 {
        self.hits.get()
    }

    /// Forgets a segment whose file was replaced.
    pub fn evict_segment(&self, dir: &PartitionDir, segment: Offset) {
        let all = (dir.incarnation, segment, 0)..=(dir.incarnation, segment, u64::MAX);
        self.prefetched.borrow_mut().remove_range(all);
        let all = (dir.incarnation, segment, Offset::MIN)..=(dir.incarnation, segment, Offset::MAX);
        self.cursors.borrow_mut().remove_range(all);
    }

    pub fn evict_dir(&self, dir: &PartitionDir) {
        let all = (dir.incarnation, Offset::MIN, 0)..=(dir.incarnation, Offset::MAX, u64::MAX);
        self.prefetched.borrow_mut().remove_range(all);
        let all = (dir.incarnation, Offset::MIN, Offset::MIN)
            ..=(dir.incarnation, Offset::MAX, Offset::MAX);
        self.cursors.borrow_mut().remove_range(all);
    }
}
