//! Limits of the storage jobs of one shard.

/// Segment and WAL files that stay open between jobs.
pub const OPEN_FILES_MAX: usize = 2_000;
/// Partitions opened concurrently.
pub const CONCURRENT_OPENS_MAX: usize = 16;
/// Logs that a shard may recover concurrently, however little memory it has. Each one needs several large buffers.
pub const CONCURRENT_SCANS_MIN: usize = 2;
/// Concurrent reads of the write-ahead log for one partition that is being recovered.
pub const CONCURRENT_REDO_READS_MAX: usize = 16;
/// Concurrent cold reads, timestamp searches and reads of coordinator logs.
pub const CONCURRENT_READS_MAX: usize = 64;
/// Concurrent jobs that write to segments.
pub const CONCURRENT_WRITES_MAX: usize = 64;
/// Concurrent operations on small files and directories by jobs that have no other limit.
pub const CONCURRENT_DIRECTORY_OPERATIONS_MAX: usize = 64;
/// Deleted files that are truncated step by step at the same time.
pub const CONCURRENT_REMOVALS_MAX: usize = 4;
/// Deleted segments that a partition keeps for reuse.
pub const SPARE_SEGMENTS_MAX: usize = 256;
/// Concurrent write operations of followers that are behind. With two, the disk has work while the shard prepares the next one.
pub const CONCURRENT_CATCH_UP_WRITES_MAX: usize = 2;
/// Memory for the indexes of sealed segments, in bytes.
pub const INDEX_CACHE_BYTES: usize = 16 * 1024 * 1024;
/// Size in bytes above which an index file is considered corrupt (`segment.index.bytes` is 10 MiB by
/// default).
pub const INDEX_FILE_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Size in bytes above which a producer snapshot or checkpoint file is considered corrupt.
pub const SMALL_FILE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Memory for read-ahead, in bytes.
pub const READ_AHEAD_BYTES: usize = 16 * 1024 * 1024;
/// Bytes that were read ahead are not evicted for this long, in milliseconds.
pub const READ_AHEAD_KEEP_MS: u64 = 5_000;
/// A shard evicts at most one such byte for this many that it delivers, unless other shards need the memory.
pub const READ_AHEAD_WASTE_DIVISOR: usize = 16;
/// The first reader of a block loads it into the read cache only if it has read at most this part of it.
pub const READ_CACHE_OVERLAP_DIVISOR: u64 = 8;
/// How long a block of the read cache waits for its next reader before it is offered to the kernel again, in milliseconds.
pub const READ_CACHE_HOLD_MS: u64 = 250;
/// Blocks of the read cache whose page faults the background thread takes at a time.
pub const READ_CACHE_PREFAULT_BLOCKS: usize = 8;
/// Time after its last use during which a block of the read cache is not evicted, in milliseconds.
pub const READ_CACHE_KEEP_MS_MIN: u64 = 10_000;
/// Records that no reader has asked for take at most this part of the read cache. Reusing their blocks is much cheaper than new memory.
pub const READ_CACHE_WRITTEN_DIVISOR: usize = 16;
/// How long after a read of older records appends fill the read cache at any cost.
pub const READ_CACHE_WANTED_MS: u64 = 60_000;
/// Otherwise they fill one block in this many milliseconds. With its page faults, that takes up to 2 ms.
pub const READ_CACHE_UNWANTED_BLOCK_MS: u64 = 100;
/// After a pause, they fill this many at once, because partitions with the same load complete their blocks together.
pub const READ_CACHE_UNWANTED_BLOCKS_MAX: u64 = 32;
/// Size of a read operation while the shard writes, in bytes.
pub const QUEUED_READ_BYTES: usize = 256 * 1024;
/// Time between the starts of cold reads while the shard writes, in nanoseconds per byte. Sending takes about a quarter of that.
pub const QUEUED_NS_PER_BYTE: u64 = 2;
/// Disk operations no longer take turns when this many bytes have been read since the last write.
pub const QUEUED_BYTES_AFTER_WRITE: u64 = 16 * 1024 * 1024;
/// How long after a write has been noticed cold reads start at the limited rate, in milliseconds.
pub const QUEUED_MS_AFTER_WRITE: u64 = 32;
/// Bytes that may be read at full speed for each byte that the shard writes.
pub const UNQUEUED_BYTES_PER_WRITTEN: u64 = 3;
/// The most that these add up to, in bytes.
pub const UNQUEUED_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Sequential readers whose position in a segment is cached.
pub const READ_CURSORS_MAX: usize = 4_096;
/// Size of the result of one cold read in bytes. A larger batch is returned alone.
pub const COLD_READ_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Smallest read operation of a cold read, in bytes.
pub const COLD_READ_STEP_BYTES_MIN: usize = 64 * 1024;
/// Bytes of one segment that are written and not flushed at any time. If valid batches extend further than
/// this after a corrupt range, the corruption cannot be a torn write.
pub const UNFLUSHED_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Largest index file that is rebuilt from a segment, in bytes. The same as the default of Kafka's
/// `segment.index.bytes`.
pub const REBUILT_INDEX_BYTES_MAX: u32 = 10 * 1024 * 1024;
/// Time between two verifications of a segment in which reads fail, in milliseconds.
pub const VERIFY_INTERVAL_MS_MIN: u64 = 10_000;
/// How long the metadata wait for the directories of removed partitions, in milliseconds. It delays a failover by as much.
pub const REMOVAL_WAIT_MS_MAX: u64 = 500;
/// Largest segment file in bytes. Positions in an index have 32 bits.
pub const SEGMENT_FILE_BYTES_MAX: u64 = u32::MAX as u64;

const _: () = assert!(COLD_READ_STEP_BYTES_MIN.is_multiple_of(millrace_base::limits::BLOCK_BYTES));

const fn check_relations(is_small: bool) {
    assert!(COLD_READ_STEP_BYTES_MIN <= millrace_base::limits::READ_BYTES_MAX.of(is_small));
    assert!(READ_AHEAD_BYTES >= 2 * millrace_base::limits::READ_BYTES_MAX.of(is_small));
}

const _: () = check_relations(false);
const _: () = check_relations(true);
