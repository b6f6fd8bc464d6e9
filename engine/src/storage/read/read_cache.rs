//! Keeps what sequential readers have read from segment files, and what was last written to them, in memory that the kernel can take back.
//!
//! The cache has aligned blocks of the files as they are on disk, and their first readers verify those that come from there. It only has blocks
//! that end within the content of their segment, which appends never change. See `docs/internals/decisions/0031-read-cache.md`.

mod written;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use millrace_base::limits::{BLOCK_BYTES, CACHED_WRITE_BYTES};
use millrace_formats::types::{Nanos, Offset};
use millrace_io::Env;
use millrace_io::EnvFile;
use millrace_io::memory::discardable::{DiscardableBlock, DiscardablePool, EmptyBlock};
use millrace_io::memory::lending::{Allowance, Lender};
use written::WrittenBlocks;

use crate::storage::limits::{
    READ_AHEAD_BYTES, READ_CACHE_HOLD_MS, READ_CACHE_KEEP_MS_MIN, READ_CACHE_OVERLAP_DIVISOR,
    READ_CACHE_PREFAULT_BLOCKS, READ_CACHE_WRITTEN_DIVISOR,
};
use crate::storage::lru_cache::LruCache;
use crate::storage::read::read_queue::ReadQueue;
use crate::storage::read::segment_reader::{Preloaded, VerifiedRange};
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::scheduler::semaphore::Semaphore;

/// The incarnation of a partition's directory, and the base offset of a segment.
pub type SegmentKey = (u64, Offset);

/// A segment, and the position of the first byte of a block in it.
type BlockKey = (SegmentKey, u64);

struct Entry {
    /// Its permit is taken until a read from disk has ended.
    reading: Semaphore,
    /// `None` until it is filled, and if that has failed.
    block: RefCell<Option<DiscardableBlock>>,
    /// `None` until a reader asks for a block that was written.
    last_used: Cell<Option<Nanos>>,
    verified: VerifiedRange,
}

impl Entry {
    fn empty(last_used: Option<Nanos>) -> Self {
        let (reading, last_used) = (Semaphore::new(1), Cell::new(last_used));
        Self { reading, block: RefCell::new(None), last_used, verified: VerifiedRange::default() }
    }

    fn is_recently_used(&self, now: Nanos) -> bool {
        self.last_used.get().is_some_and(|used| now.ms_since(used) < READ_CACHE_KEEP_MS_MIN)
    }
}

/// What the cache may spend on new memory for a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Demand {
    /// The range may never be read again, so only processor time that is left over.
    FirstRead,
    /// A busy core would otherwise read it from disk forever.
    RepeatedRead,
}

/// The read cache of one shard.
pub struct ReadCache {
    env: Env,
    read_queue: Rc<ReadQueue>,
    block_bytes: usize,
    entries: RefCell<LruCache<BlockKey, Rc<Entry>>>,
    written: RefCell<WrittenBlocks>,
    /// The background thread gets one copy at a time, so that its other work waits for no more.
    copying: Semaphore,
    pool: RefCell<DiscardablePool>,
    pub allowance: RefCell<Allowance>,
    watches_loan: Cell<bool>,
    /// Blocks that can be filled without page faults.
    prefaulted: RefCell<Vec<EmptyBlock>>,
    /// For each [`Demand`]. Stays set after a failure.
    is_prefaulting: [Cell<bool>; 2],
    loaded_bytes: Cell<u64>,
    /// A slice of each block that has just been read, oldest first. It keeps the block from being offered to the kernel.
    held: RefCell<VecDeque<(BlockKey, Bytes)>>,
    held_max: Cell<usize>,
}

impl ReadCache {
    /// Creates a cache with an allowance of `bytes_max`, which holds at most `waiting_bytes_max` of records that it has yet to copy.
    pub fn new(
        env: Env,
        read_queue: Rc<ReadQueue>,
        bytes_max: usize,
        waiting_bytes_max: usize,
    ) -> Rc<Self> {
        let block_bytes = (bytes_max / READ_CACHE_PREFAULT_BLOCKS).max(BLOCK_BYTES);
        let block_bytes = (CACHED_WRITE_BYTES.get() as usize).min(1 << block_bytes.ilog2());
        Rc::new(Self {
            read_queue,
            block_bytes,
            // The pool limits their number.
            entries: RefCell::new(LruCache::new(usize::MAX)),
            written: RefCell::new(WrittenBlocks::new(
                bytes_max / READ_CACHE_WRITTEN_DIVISOR,
                waiting_bytes_max,
            )),
            copying: Semaphore::new(1),
            pool: RefCell::new(DiscardablePool::new(
                block_bytes,
                bytes_max / block_bytes,
                env.offers_memory(),
            )),
            allowance: RefCell::new(Lender::default().allowance(bytes_max, 1)),
            watches_loan: Cell::new(false),
            env,
            prefaulted: RefCell::default(),
            is_prefaulting: Default::default(),
            loaded_bytes: Cell::new(0),
            held: RefCell::default(),
            held_max: Cell::new(0),
        })
    }

    /// Replaces the limit of records that wait for their copy.
    pub fn limit_waiting_records(&self, allowance: Allowance) {
        self.written.borrow_mut().waiting_allowance = allowance;
    }

    /// Offering a block interrupts all running shards. From now on, about `bytes` of blocks are not offered between their reads.
    pub fn hold_blocks_in_use(&self, bytes: usize) {
        self.held_max.set(bytes.min(READ_AHEAD_BYTES).div_ceil(self.block_bytes));
    }

    fn hold(self: &Rc<Self>, key: BlockKey, bytes: &Bytes) {
        let mut held = self.held.borrow_mut();
        if self.held_max.get() == 0 || held.iter().any(|(other, _)| *other == key) {
            return;
        }
        if held.is_empty() {
            let own = Rc::clone(self);
            self.env.spawn(async move {
                own.env.sleep_until(own.env.now().plus_ms(READ_CACHE_HOLD_MS)).await;
                own.held.borrow_mut().clear();
            });
        } else if held.len() == self.held_max.get() {
            held.pop_front();
        }
        held.push_back((key, bytes.clone()));
    }

    /// Returns the start of the next block if loading the one with `position` would read much again, and otherwise `position`.
    pub fn skip_begun_block(&self, segment: SegmentKey, position: u64) -> u64 {
        let (block_bytes, within) = (self.block_bytes as u64, position % self.block_bytes as u64);
        let is_cheap = within <= block_bytes / READ_CACHE_OVERLAP_DIVISOR
            || self.entries.borrow_mut().get(&(segment, position - within)).is_some();
        if is_cheap { position } else { position - within + block_bytes }
    }

    /// The positions of the blocks that overlap a range.
    fn blocks(&self, range: &Range<u64>) -> impl Iterator<Item = u64> + use<> {
        (range.start - range.start % self.block_bytes as u64..range.end).step_by(self.block_bytes)
    }

    /// A consumer reads older records, so appends are worth caching.
    pub fn note_reader(&self) {
        self.written.borrow_mut().note_reader(self.env.now());
    }

    /// Returns a range from its start on, as far as it is cached. Waits for blocks that are being read.
    pub async fn get(self: &Rc<Self>, segment: SegmentKey, range: Range<u64>) -> Vec<Preloaded> {
        let mut parts = Vec::new();
        for start in self.blocks(&range) {
            let Some(entry) = self.entries.borrow_mut().get(&(segment, start)) else { break };
            drop(entry.reading.acquire().await);
            entry.last_used.set(Some(self.env.now()));
            let within = |position: u64| {
                usize::try_from(position.saturating_sub(start))
                    .map_or(self.block_bytes, |at| at.min(self.block_bytes))
            };
            let wanted = within(range.start)..within(range.end);
            match entry.block.borrow_mut().as_mut().and_then(|block| block.get(wanted)) {
                Some(bytes) => {
                    self.hold((segment, start), &bytes);
                    parts.push(Preloaded { bytes, verified: Some(entry.verified.clone()) })
                }
                None => {
                    self.entries.borrow_mut().remove(&(segment, start));
                    break;
                }
            }
        }
        parts
    }

    /// Reads the missing blocks of a range in the background. The segment's content ends at `content_end`. Returns false if the
    /// start of the range will not be in the cache.
    pub fn load(
        self: &Rc<Self>,
        (segment, file): (SegmentKey, &EnvFile),
        range: &Range<u64>,
        content_end: u64,
        demand: Demand,
    ) -> bool {
        // A block from an append may extend into the tail.
        let is_available = |start: &u64| {
            let is_cached = self.entries.borrow_mut().get(&(segment, *start)).is_some();
            is_cached
                || (start + self.block_bytes as u64 <= content_end
                    && self.load_block((segment, *start), file, demand))
        };
        self.blocks(range).take_while(is_available).count() > 0
    }

    fn load_block(
        self: &Rc<Self>,
        (segment, start): BlockKey,
        file: &EnvFile,
        demand: Demand,
    ) -> bool {
        let empty = self.prefaulted.borrow_mut().pop();
        self.prefault(demand);
        let Some(empty) = empty else { return false };
        let entry = Rc::new(Entry::empty(Some(self.env.now())));
        let permit = entry.reading.acquire();
        self.entries.borrow_mut().insert((segment, start), Rc::clone(&entry), 1);
        self.loaded_bytes.update(|bytes| bytes + self.block_bytes as u64);
        let (file, read_queue, len) = (file.clone(), Rc::clone(&self.read_queue), self.block_bytes);
        self.env.spawn(async move {
            let _permit = permit.await;
            let read = read_queue.read_into(&file, (start, len), || empty.into_writable()).await;
            // Otherwise the reader tries itself.
            if let Ok((block, count)) = read
                && count == len
            {
                entry.block.replace(Some(block.finish()));
            }
        });
        true
    }

    /// Prepares more blocks on another thread if few are left. While there are none, readers bypass the cache.
    fn prefault(self: &Rc<Self>, demand: Demand) {
        let is_running = &self.is_prefaulting[demand as usize];
        if is_running.get() || self.prefaulted.borrow().len() > READ_CACHE_PREFAULT_BLOCKS {
            return;
        }
        let mut blocks: Vec<_> =
            std::iter::from_fn(|| self.unused_block()).take(READ_CACHE_PREFAULT_BLOCKS).collect();
        if blocks.is_empty() {
            return;
        }
        is_running.set(true);
        let own = Rc::clone(self);
        self.env.spawn(async move {
            let work = move || (blocks.iter_mut().try_for_each(EmptyBlock::prefault), blocks);
            let prefaulted = match demand {
                Demand::FirstRead => own.env.compute_in_background(work).await,
                Demand::RepeatedRead => own.env.compute_for_client(work).await,
            };
            match prefaulted {
                Ok((Ok(()), blocks)) => {
                    own.prefaulted.borrow_mut().extend(blocks);
                    own.is_prefaulting[demand as usize].set(false);
                    own.prefault(demand);
                }
                Ok((Err(error), _)) | Err(error) => report_lack_of_memory(&error),
            }
        });
    }

    /// Borrows memory or evicts blocks if necessary.
    fn unused_block(self: &Rc<Self>) -> Option<EmptyBlock> {
        let mut pool = self.pool.borrow_mut();
        let used = pool.bytes();
        let limit = self.allowance.borrow_mut().adjust(used + self.block_bytes, used);
        pool.set_bytes_max(limit);
        if used > limit {
            self.shrink(&mut pool);
        }
        if self.allowance.borrow().has_loan() && !self.watches_loan.replace(true) {
            self.env.spawn(Rc::clone(self).watch_loan());
        }
        loop {
            match pool.take() {
                Ok(None) => {}
                Ok(block) => return block,
                Err(error) => report_lack_of_memory(&error),
            }
            self.evict_oldest()?;
        }
    }

    /// Spares a block that was used recently: a replay of more than fits would otherwise evict everything before it is used again.
    fn evict_oldest(&self) -> Option<Rc<Entry>> {
        let mut entries = self.entries.borrow_mut();
        let oldest = entries.least_recently_used();
        let (key, _) = oldest.filter(|(_, entry)| !entry.is_recently_used(self.env.now()))?;
        entries.remove(&key)
    }

    /// Gives up one block. Returns false if all are needed.
    fn shrink(&self, pool: &mut DiscardablePool) -> bool {
        let release =
            || self.evict_oldest().is_some() || self.prefaulted.borrow_mut().pop().is_some();
        pool.shrink() || (release() && pool.shrink())
    }

    /// Returns borrowed memory that other shards need, one block at a time. Nothing else might wake this shard.
    async fn watch_loan(self: Rc<Self>) {
        let mut pause_ms = READ_CACHE_KEEP_MS_MIN;
        while self.allowance.borrow().has_loan() {
            self.env.sleep_until(self.env.now().plus_ms(pause_ms)).await;
            let mut pool = self.pool.borrow_mut();
            let used = pool.bytes();
            let shrinks =
                used > self.allowance.borrow_mut().adjust(used, used) && self.shrink(&mut pool);
            pause_ms = if shrinks { 1 } else { READ_CACHE_KEEP_MS_MIN };
        }
        self.watches_loan.set(false);
    }

    /// Size of the cached blocks in bytes. It includes those that the kernel has discarded, until a reader notices that.
    pub fn bytes(&self) -> usize {
        self.entries.borrow().len() * self.block_bytes
    }

    /// Bytes that were read from disk into the cache since the start.
    pub fn loaded_bytes(&self) -> u64 {
        self.loaded_bytes.get()
    }

    /// Forgets a segment whose file was replaced or deleted, or seems to be corrupt.
    pub fn evict_segment(&self, dir: &PartitionDir, base: Offset) {
        let segment = (dir.incarnation, base);
        self.entries.borrow_mut().remove_range((segment, 0)..=(segment, u64::MAX));
    }

    pub fn evict_dir(&self, dir: &PartitionDir) {
        let (first, last) = ((dir.incarnation, Offset::MIN), (dir.incarnation, Offset::MAX));
        self.entries.borrow_mut().remove_range((first, 0)..=(last, u64::MAX));
    }
}

fn report_lack_of_memory(error: &io::Error) {
    tracing::warn!(%error, "cannot get discardable memory: the read cache of this shard stops growing");
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use millrace_io::sim::Sim;
    use millrace_io::{File, OpenMode};

    use super::*;
    use crate::shard::event::WrittenRange;
    use crate::storage::limits::{
        READ_CACHE_UNWANTED_BLOCK_MS, READ_CACHE_UNWANTED_BLOCKS_MAX, READ_CACHE_WANTED_MS,
    };

    const BLOCK: u64 = 64 * 1024;
    const BLOCKS: u64 = READ_CACHE_PREFAULT_BLOCKS as u64;
    const FILE_BYTES: u64 = 4 * BLOCKS * BLOCK;
    const SEGMENT: SegmentKey = (1, 0);

    struct Fixture {
        cache: Rc<ReadCache>,
        file: EnvFile,
    }

    impl Fixture {
        /// Loads blocks as a reader does, and returns how many of them are cached then.
        async fn replay(&self, blocks: Range<u64>) -> u64 {
            let mut cached = 0;
            for start in blocks.map(|index| index * BLOCK) {
                self.cache.load(
                    (SEGMENT, &self.file),
                    &(start..start + 1),
                    FILE_BYTES - 1,
                    Demand::FirstRead,
                );
                let parts = self.cache.get(SEGMENT, start..start + BLOCK).await;
                assert!(parts.iter().flat_map(|part| &part.bytes).all(|byte| *byte == 7));
                assert!(
                    parts
                        .iter()
                        .flat_map(|part| &part.verified)
                        .all(|it| !it.covers(start..start + 1))
                );
                cached += parts.len() as u64;
            }
            cached
        }

        async fn pause(&self, ms: u64) {
            self.cache.env.sleep_until(self.cache.env.now().plus_ms(ms)).await;
        }

        /// Replaces the cache by one that takes eight blocks from appends.
        fn enlarge(&mut self) {
            let (env, read_queue) = (self.cache.env.clone(), Rc::clone(&self.cache.read_queue));
            self.cache = ReadCache::new(env, read_queue, 256 << 20, 1);
        }

        /// Returns whether the block is cached.
        async fn append(&self, index: usize) -> bool {
            let position = (index * self.cache.block_bytes) as u64;
            let (dir, slices) =
                (Path::new("/d").into(), vec![vec![7; self.cache.block_bytes].into()]);
            let range = WrittenRange { dir, segment: SEGMENT.1, position, slices };
            self.cache.add_written(SEGMENT.0, range, 1);
            self.pause(READ_CACHE_UNWANTED_BLOCK_MS / 4).await;
            self.cache.entries.borrow_mut().get(&(SEGMENT, position)).is_some()
        }

        /// Lets the cache prepare blocks.
        async fn warm_up(&self) {
            self.cache.prefault(Demand::FirstRead);
            self.pause(1_000).await;
        }
    }

    fn run(test: impl AsyncFnOnce(Fixture) + 'static) {
        let sim = Sim::new(1);
        let env = sim.env(0);
        let test = async move {
            env.create_dir(Path::new("/d")).await.unwrap();
            let file = env.open(Path::new("/d/log"), OpenMode::CreateNew).await.unwrap();
            let mut content = env.pool().buffer(FILE_BYTES as usize);
            content.as_mut_slice().fill(7);
            file.write_at(0, vec![content.into_aligned_slice()]).await.unwrap();
            let read_queue = Rc::new(ReadQueue::new(env.pool().clone()));
            let fixture = Fixture {
                cache: ReadCache::new(env, read_queue, (BLOCKS * BLOCK) as usize, 0),
                file,
            };
            fixture.warm_up().await;
            test(fixture).await;
        };
        sim.run(test).unwrap();
    }

    #[test]
    fn long_replay_evicts_only_blocks_that_are_no_longer_used() {
        run(async |it| {
            for _ in 0..2 {
                assert_eq!(it.replay(0..4 * BLOCKS).await, BLOCKS);
                assert_eq!(it.cache.loaded_bytes(), BLOCKS * BLOCK);
            }
            it.pause(READ_CACHE_KEEP_MS_MIN).await;
            assert_eq!(it.replay(0..1).await, 1);
            it.warm_up().await;
            assert_eq!(it.replay(BLOCKS..2 * BLOCKS).await, BLOCKS - 1);
            assert_eq!((it.replay(0..1).await, it.cache.bytes() as u64), (1, BLOCKS * BLOCK));
        });
    }

    #[test]
    fn busy_shard_borrows_blocks_and_returns_them_once_they_are_old() {
        run(async |it| {
            let (lender, share) = (Lender::default(), (BLOCKS * BLOCK) as usize);
            it.cache.allowance.replace(lender.allowance(share, 7));
            for block in 0..3 * BLOCKS {
                it.warm_up().await;
                assert_eq!(it.replay(0..block + 1).await, block + 1);
            }
            let mut other = lender.allowance(share, 7);
            let mut compete = async |used: Range<u64>| {
                for _ in 0..20 {
                    other.adjust(usize::MAX, 0);
                    it.pause(READ_CACHE_KEEP_MS_MIN / 2).await;
                    assert_eq!(it.replay(used.clone()).await, used.end - used.start);
                }
                (other.adjust(usize::MAX, 0), it.cache.pool.borrow().bytes())
            };
            compete(0..3 * BLOCKS).await;
            let (theirs, own) = compete(0..0).await;
            assert!(
                own.abs_diff(theirs) <= share / 2 && own + theirs <= 9 * share / 2,
                "{own}, {theirs}"
            );
            assert_eq!(it.replay(3 * BLOCKS - 4..3 * BLOCKS).await, 4);
            assert_eq!(it.cache.loaded_bytes(), 3 * BLOCKS * BLOCK);
        });
    }

    #[test]
    fn only_repeated_reads_fill_the_cache_while_no_processor_time_is_left_over() {
        run(async |mut it| {
            it.enlarge();
            it.cache.is_prefaulting[Demand::FirstRead as usize].set(true);
            let load = |demand| it.cache.load((SEGMENT, &it.file), &(0..1), FILE_BYTES, demand);
            for demand in [Demand::FirstRead, Demand::RepeatedRead] {
                assert!(!load(demand));
                it.pause(1_000).await;
                assert_eq!(load(demand), demand == Demand::RepeatedRead);
            }
        });
    }

    #[test]
    fn block_that_can_still_grow_is_not_cached() {
        run(async |it| assert_eq!(it.replay(4 * BLOCKS - 2..4 * BLOCKS).await, 1));
    }

    #[test]
    fn fast_appends_are_cached_only_while_older_records_are_read() {
        run(async |mut it| {
            it.enlarge();
            let mut next = 0..;
            let mut cached_of = async |blocks: u64| {
                let mut cached = 0;
                for index in next.by_ref().take(blocks as usize) {
                    cached += u64::from(it.append(index).await);
                }
                cached
            };
            let burst = READ_CACHE_UNWANTED_BLOCKS_MAX;
            assert_eq!(cached_of(burst).await, burst);
            cached_of(burst).await;
            assert!((4..=6).contains(&cached_of(20).await), "a quarter");
            it.cache.note_reader();
            assert_eq!(cached_of(2 * burst).await, 2 * burst);
            it.pause(READ_CACHE_WANTED_MS).await;
            assert!(cached_of(2 * burst).await < 2 * burst);
        });
    }

    #[test]
    fn discarded_block_is_read_again() {
        run(async |it| {
            assert_eq!(it.replay(0..3).await, 3);
            let entry = it.cache.entries.borrow_mut().get(&(SEGMENT, BLOCK)).unwrap();
            entry.block.borrow_mut().as_mut().unwrap().discard(0);
            let parts = it.cache.get(SEGMENT, 10..3 * BLOCK).await;
            assert_eq!(parts.iter().map(|part| part.bytes.len() as u64).sum::<u64>(), BLOCK - 10);
            assert_eq!((it.replay(0..3).await, it.cache.loaded_bytes()), (3, 4 * BLOCK));
        });
    }

    #[test]
    fn blocks_are_not_offered_between_reads_but_soon_after_the_last_one() {
        run(async |it| {
            it.cache.hold_blocks_in_use(2 * BLOCK as usize);
            let leased = || {
                let entries = it.cache.entries.borrow();
                let blocks = entries.range(..).map(|(_, entry)| entry.block.borrow());
                blocks.filter(|block| block.as_ref().unwrap().is_leased()).count()
            };
            assert_eq!((it.replay(0..3).await, leased()), (3, 2));
            it.pause(READ_CACHE_HOLD_MS + 1).await;
            assert_eq!(leased(), 0);
        });
    }
}
