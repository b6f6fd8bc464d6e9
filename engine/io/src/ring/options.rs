//! The sizes of a shard's backend.

/// All shards of a disk together have as many helper threads as this many single shards.
const DISK_THREADS_FACTOR: usize = 8;

/// Sizes of a shard's queues and buffers.
#[derive(Debug, Clone, Copy)]
pub struct RingOptions {
    /// Entries of io_uring's submission queue.
    pub entries: u32,
    /// Number of provided receive buffers, which all connections of the shard share. A power of two.
    pub receive_buffers: u16,
    /// Size of each receive buffer in bytes.
    pub receive_buffer_bytes: u32,
    /// How many shards use the same disk, and divide its helper threads.
    pub shards_per_disk: usize,
}

impl RingOptions {
    /// The shard's part of the threads of one kind, of which a single shard may have `alone`. With two, one slow operation does not
    /// delay all others.
    pub(super) fn threads_max(&self, alone: usize) -> usize {
        (alone * DISK_THREADS_FACTOR / self.shards_per_disk.max(1)).max(2).min(alone)
    }
}

impl Default for RingOptions {
    fn default() -> Self {
        Self {
            entries: 256,
            receive_buffers: 64,
            receive_buffer_bytes: 64 * 1024,
            shards_per_disk: 1,
        }
    }
}
