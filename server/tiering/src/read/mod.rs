//! Reads the remote part of logs.
//!
//! A segment is read in blocks of whole batches, which begin at entries of its offset index. Blocks can thus be downloaded and verified
//! in parallel, and a fetch only takes slices of them. Downloads are tasks of a cache: a fetch starts them, and need not wait for them.

mod aborted;
mod ahead;
mod block;
mod cache;
mod fetch;
mod layout;
mod objects;
mod producers;
mod rebuild;
mod remote_log;
mod search;
#[cfg(test)]
mod test_log;
#[cfg(test)]
mod tests;
mod turns;
// It is public for its fuzz target.
#[doc(hidden)]
pub mod verify;

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use cache::Cache;
pub use fetch::{FetchLimits, RemoteFetch};
use millrace_engine::log::transaction_index::AbortedTransaction;
use millrace_engine::shard::call::ReadError;
use millrace_engine::shard::tiering::LogVersion;
use millrace_formats::types::{Nanos, Offset, TopicPartition, Uuid};
use millrace_store::config::Compression;
use millrace_store::{ErrorKind, StoreConfig};

use crate::quota::Quota;
use crate::slots::Slots;
use crate::{Host, Tiering, TieringError};

/// The usual size of a block. Blocks are smaller if fewer than [`BLOCKS_MIN`] would fit into the memory.
const BLOCK_BYTES: usize = 2 << 20;
const BLOCKS_MIN: usize = 12;
/// Downloads are few, and each waits for the latency of the store. So blocks grow if [`LARGE_BLOCKS_MIN`] of them still fit.
const LARGE_BLOCK_BYTES_MAX: usize = 8 << 20;
/// Enough to read ahead in about 36 partitions.
const LARGE_BLOCKS_MIN: usize = 96;
/// How long a download waits for its reader before it may be evicted.
pub const PROTECTION_MS: u64 = 2_000;
const WARNING_INTERVAL_MS: u64 = 10_000;

/// A segment and a position in it.
type BlockKey = (Uuid, usize);

/// The state of all reads of one broker. Each cache has its own memory, because the loads of one wait for another.
pub(crate) struct Reads {
    block_bytes: usize,
    blocks: Rc<Cache<BlockKey, verify::Block>>,
    /// Decompressed chunks, which adjacent blocks share.
    chunks: Rc<Cache<BlockKey, Bytes>>,
    layouts: Rc<Cache<Uuid, layout::Layout>>,
    /// The transactions that were open at an offset and aborted later.
    aborted: Rc<Cache<(LogVersion, Offset), Vec<AbortedTransaction>>>,
    /// Offsets that were not in the catalog. This has only failures.
    misses: Rc<Cache<(TopicPartition, Offset), ()>>,
    readers: RefCell<ahead::Readers>,
    /// One request may search thousands of partitions, whose downloads would all be ahead of those of consumers.
    searches: Slots,
    quota: Quota,
    next_warning: Cell<Nanos>,
}

impl Reads {
    pub fn new(host: &Rc<dyn Host>, config: &StoreConfig) -> Self {
        let share = host.settings().read_bytes() as usize / 16;
        let chunk_shares = if config.compression == Compression::Off { 1 } else { 6 };
        let block_memory = (13 - chunk_shares) * share;
        let largest = (block_memory / LARGE_BLOCKS_MIN).clamp(BLOCK_BYTES, LARGE_BLOCK_BYTES_MAX);
        Self {
            block_bytes: (block_memory / BLOCKS_MIN).clamp(1_024, largest),
            blocks: Cache::new(host, block_memory, PROTECTION_MS),
            chunks: Cache::new(host, chunk_shares * share, 0),
            layouts: Cache::new(host, 2 * share, PROTECTION_MS),
            aborted: Cache::new(host, share, PROTECTION_MS),
            misses: Cache::new(host, 0, 0),
            readers: RefCell::default(),
            searches: Slots::default(),
            quota: Quota::default(),
            next_warning: Cell::default(),
        }
    }

    /// The memory that downloads occupy.
    pub fn cache_bytes(&self) -> u64 {
        (self.blocks.used() + self.chunks.used() + self.layouts.used() + self.aborted.used()) as u64
    }
}

impl Tiering {
    /// Counts and logs a failure. With the result, clients keep their position: they report corruption, and retry everything else.
    fn read_failed(&self, id: TopicPartition, error: &TieringError) -> ReadError {
        let (result, is_data_lost) = match error {
            TieringError::Corrupt(_) => (ReadError::Corrupt, true),
            TieringError::Store(it) if it.kind == ErrorKind::Corrupt => (ReadError::Corrupt, true),
            // Retention may just have deleted the object.
            TieringError::Store(it) => (ReadError::Storage, it.kind == ErrorKind::NotFound),
            _ => (ReadError::RemoteUnavailable, false),
        };
        let (mut stats, now) = (self.stats.borrow_mut(), self.host.now());
        stats.reads.errors += 1;
        stats.corrupt_reads += u64::from(is_data_lost);
        if now >= self.reads.next_warning.get() && !self.host.is_stopping() {
            self.reads.next_warning.set(now.plus_ms(WARNING_INTERVAL_MS));
            let image = self.host.image();
            let topic = image.topics.by_id(id.topic_id).map_or("", |topic| &*topic.name);
            tracing::warn!(topic, partition = id.partition, %error, "cannot read from remote storage");
        }
        result
    }
}

/// The result of a read if all that it needs is in memory. Otherwise its first download has started.
fn if_cached<T>(read: impl Future<Output = T>) -> Option<T> {
    match pin!(read).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => Some(result),
        Poll::Pending => None,
    }
}
