//! Fills the read cache with records that have just been written. The background thread copies them, so producers do not wait for that.

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::rc::{Rc, Weak};

use bytes::Bytes;
use millrace_formats::types::Nanos;
use millrace_io::memory::discardable::EmptyBlock;
use millrace_io::memory::lending::{Allowance, Lender};

use super::{BlockKey, Entry, ReadCache, report_lack_of_memory};
use crate::shard::event::WrittenRange;
use crate::storage::limits::{
    READ_CACHE_UNWANTED_BLOCK_MS, READ_CACHE_UNWANTED_BLOCKS_MAX, READ_CACHE_WANTED_MS,
};

/// The blocks that came from appends.
pub(super) struct WrittenBlocks {
    /// Oldest first.
    cached: VecDeque<(BlockKey, Weak<Entry>)>,
    /// The equal share of a shard in the memory for these blocks.
    share_bytes: usize,
    /// The records that wait for the background thread, or have failed there.
    waiting_bytes: usize,
    pub waiting_allowance: Allowance,
    /// Each block that no reader wants moves this time on.
    paid_until: Nanos,
    wanted_until: Nanos,
}

impl WrittenBlocks {
    pub fn new(share_bytes: usize, waiting_bytes_max: usize) -> Self {
        let (cached, waiting_bytes, paid_until, wanted_until) = Default::default();
        let waiting_allowance = Lender::default().allowance(waiting_bytes_max, 1);
        Self { cached, share_bytes, waiting_bytes, waiting_allowance, paid_until, wanted_until }
    }

    /// Borrows or returns memory so that `more` bytes can wait, and returns whether any can.
    fn adjust_loan(&mut self, more: usize) -> bool {
        let used = self.waiting_bytes;
        used < self.waiting_allowance.adjust(used + more, used)
    }

    pub fn note_reader(&mut self, now: Nanos) {
        self.wanted_until = now.plus_ms(READ_CACHE_WANTED_MS);
    }

    /// Fast producers would otherwise pay for copies and page faults although all consumers keep up, or there are none.
    fn admit(&mut self, now: Nanos, block_bytes: usize) -> bool {
        let has_room = self.adjust_loan(block_bytes);
        if !has_room || now < self.wanted_until {
            return has_room;
        }
        let paid_until = self.paid_until.max(now).plus_ms(READ_CACHE_UNWANTED_BLOCK_MS);
        let is_admitted = paid_until.ms_since(now)
            <= READ_CACHE_UNWANTED_BLOCKS_MAX * READ_CACHE_UNWANTED_BLOCK_MS;
        if is_admitted {
            self.paid_until = paid_until;
        }
        is_admitted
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
    /// Caches the whole blocks of a range, as far as the background thread keeps up. They may take the part of the cache of `shares` shards.
    pub fn add_written(self: &Rc<Self>, incarnation: u64, range: WrittenRange, shares: usize) {
        let cached_max = self.written.borrow().share_bytes * shares / self.block_bytes;
        let Some(cached_max) = NonZeroUsize::new(cached_max) else { return };
        let WrittenRange { segment, position, slices, .. } = range;
        let mut slices = VecDeque::from(slices);
        let mut start = position.next_multiple_of(self.block_bytes as u64);
        drop(split_off(&mut slices, (start - position) as usize));
        let is_admitted = || self.written.borrow_mut().admit(self.env.now(), self.block_bytes);
        while let Some(content) = split_off(&mut slices, self.block_bytes)
            && is_admitted()
            && let Some(empty) = self.block_for_written(cached_max)
        {
            self.copy_in_background(((incarnation, segment), start), content, empty);
            start += self.block_bytes as u64;
        }
        self.written.borrow_mut().adjust_loan(0);
    }

    /// Reuses the oldest block from an append if there are too many. One that readers have just used stays, as if they had loaded it.
    fn block_for_written(self: &Rc<Self>, cached_max: NonZeroUsize) -> Option<EmptyBlock> {
        let mut written = self.written.borrow_mut();
        let excess = (written.cached.len() + 1).saturating_sub(cached_max.get());
        for (key, entry) in written.cached.drain(..excess) {
            if entry.upgrade().is_some_and(|entry| !entry.is_recently_used(self.env.now())) {
                self.entries.borrow_mut().remove(&key);
            }
        }
        self.unused_block()
    }

    /// A reader that comes earlier removes the entry and reads from disk: the background thread may get no processor for a long time.
    fn copy_in_background(self: &Rc<Self>, key: BlockKey, content: Vec<Bytes>, empty: EmptyBlock) {
        let entry = Rc::new(Entry::empty(None));
        entry.verified.add(key.1..key.1 + self.block_bytes as u64);
        let mut written = self.written.borrow_mut();
        written.waiting_bytes += self.block_bytes;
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
                    let mut written = own.written.borrow_mut();
                    written.waiting_bytes -= own.block_bytes;
                    written.adjust_loan(0);
                }
                Ok((Err(error), _)) | Err(error) => report_lack_of_memory(&error),
            }
        });
    }
}
