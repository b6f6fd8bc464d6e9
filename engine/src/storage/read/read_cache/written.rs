//! Fills the read cache with records that have just been written. The background thread copies them, so producers do not wait for that.

use std::collections::VecDeque;
use std::rc::{Rc, Weak};

use bytes::Bytes;
use millrace_formats::types::Nanos;
use millrace_io::memory::discardable::{DiscardableBlock, EmptyBlock};

use super::{BlockKey, Entry, ReadCache, report_lack_of_memory};
use crate::shard::event::WrittenRange;
use crate::storage::limits::{
    READ_CACHE_LOSS_PAUSE_MS, READ_CACHE_UNREAD_AGE_MS, READ_CACHE_WANTED_MS,
};

/// The blocks that came from appends.
pub(super) struct WrittenBlocks {
    /// Oldest first.
    cached: VecDeque<(BlockKey, Weak<Entry>)>,
    cached_max: usize,
    /// When the last `cached_max` were copied, also those that retention has evicted.
    copied_at: VecDeque<Nanos>,
    /// How many more may wait for the background thread. Their records stay in memory until then.
    free_slots: usize,
    /// Until then, appends are not cached unless readers want them.
    paused_until: Nanos,
    wanted_until: Nanos,
}

impl WrittenBlocks {
    pub fn new(cached_max: usize, waiting_max: usize) -> Self {
        let free_slots = if cached_max == 0 { 0 } else { waiting_max };
        let (cached, copied_at, paused_until, wanted_until) = Default::default();
        Self { cached, cached_max, copied_at, free_slots, paused_until, wanted_until }
    }

    pub fn note_reader(&mut self, now: Nanos) {
        (self.paused_until, self.wanted_until) = (now, now.plus_ms(READ_CACHE_WANTED_MS));
    }

    /// Fast producers without readers would pay for copies that last seconds, and evict the records of partitions that have readers.
    fn takes_unread(&self, now: Nanos) -> bool {
        self.copied_at.len() < self.cached_max
            || now < self.wanted_until
            || self
                .copied_at
                .front()
                .is_none_or(|oldest| now.ms_since(*oldest) >= READ_CACHE_UNREAD_AGE_MS)
    }
}

/// Removes the first `len` bytes, unless there are fewer.
fn split_off(slices: &mut VecDeque<Bytes>, mut len: usize) -> Option<Vec<Bytes>> {
    let mut first = Vec::new();
    while len > 0 {
        let slice = slices.front_mut()?;
        let count = len.min(slice.len());
        first.push(slice.split_to(count));
        len -= count;
        if slice.is_empty() {
            slices.pop_front();
        }
    }
    Some(first)
}

impl ReadCache {
    /// Caches the whole blocks of a range, as far as the background thread keeps up.
    pub fn add_written(self: &Rc<Self>, incarnation: u64, range: WrittenRange) {
        let WrittenRange { segment, position, slices, has_readers, .. } = range;
        if self.is_paused() {
            return;
        }
        let mut slices = VecDeque::from(slices);
        let mut start = position.next_multiple_of(self.block_bytes as u64);
        drop(split_off(&mut slices, (start - position) as usize));
        while self.written.borrow().free_slots > 0
            && (has_readers || self.written.borrow().takes_unread(self.env.now()))
            && let Some(content) = split_off(&mut slices, self.block_bytes)
            && let Some(empty) = self.block_for_written()
        {
            self.copy_in_background(((incarnation, segment), start), content, empty);
            start += self.block_bytes as u64;
        }
    }

    /// Memory that the kernel has taken back costs page faults to fill again. Without readers, each such block therefore causes a pause.
    fn is_paused(&self) -> bool {
        let (mut written, now) = (self.written.borrow_mut(), self.env.now());
        let is_lost = |entry: Rc<Entry>| {
            entry.block.borrow().as_ref().is_some_and(DiscardableBlock::seems_discarded)
        };
        while now >= written.wanted_until
            && let Some((key, entry)) =
                written.cached.pop_front_if(|(_, entry)| entry.upgrade().is_none_or(is_lost))
        {
            if entry.strong_count() > 0 {
                self.entries.borrow_mut().remove(&key);
                written.paused_until =
                    written.paused_until.max(now).plus_ms(READ_CACHE_LOSS_PAUSE_MS);
            }
        }
        now < written.paused_until
    }

    /// Reuses the oldest block from an append if there are too many. One that readers have just used stays, as if they had loaded it.
    fn block_for_written(self: &Rc<Self>) -> Option<EmptyBlock> {
        let mut written = self.written.borrow_mut();
        if written.cached.len() >= written.cached_max
            && let Some((key, entry)) = written.cached.pop_front()
            && entry.upgrade().is_some_and(|entry| !entry.is_recently_used(self.env.now()))
        {
            self.entries.borrow_mut().remove(&key);
        }
        self.unused_block()
    }

    /// A reader that comes earlier removes the entry and reads from disk: the background thread may get no processor for a long time.
    fn copy_in_background(self: &Rc<Self>, key: BlockKey, content: Vec<Bytes>, empty: EmptyBlock) {
        let entry = Rc::new(Entry::empty(None));
        entry.verified.add(key.1..key.1 + self.block_bytes as u64);
        let mut written = self.written.borrow_mut();
        written.free_slots -= 1;
        if written.copied_at.len() == written.cached_max {
            written.copied_at.pop_front();
        }
        written.copied_at.push_back(self.env.now());
        written.cached.push_back((key, Rc::downgrade(&entry)));
        self.entries.borrow_mut().insert(key, Rc::clone(&entry), 1);
        let own = Rc::clone(self);
        self.env.spawn(async move {
            let _turn = own.copying.acquire().await;
            // The content comes back, because only shards may return memory to their pools.
            let work = move || (empty.fill(&content), content);
            match own.env.compute_in_background(work).await {
                Ok((Ok(block), _)) => {
                    entry.block.replace(Some(block));
                    own.written.borrow_mut().free_slots += 1;
                }
                Ok((Err(error), _)) | Err(error) => report_lack_of_memory(&error),
            }
        });
    }
}
