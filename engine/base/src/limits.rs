//! Limits and sizes of the engine. Relations between them are checked at compile time.

use crate::Limit;

/// The unit of direct I/O in bytes: the largest logical block size of common disks.
pub const BLOCK_BYTES: usize = 4096;

/// Size in bytes of the chunks in which the newest records of a partition are kept in memory.
pub const CHUNK_BYTES: Limit<usize> = Limit::new(64 * 1024, 8 * 1024);

/// Copies of at least this many bytes into a chunk bypass the processor's caches. Smaller appends are often read again at once, for the
/// write-ahead log.
pub const NON_TEMPORAL_BYTES_MIN: Limit<usize> = Limit::new(8 * 1024, 1024);

/// Largest record batch in bytes. A higher `max.message.bytes` has no effect.
pub const BATCH_BYTES_MAX: usize = 100 * 1024 * 1024;

/// Largest decompressed size of a batch in bytes. A little more than the largest uncompressed batch.
pub const DECOMPRESSED_BYTES_MAX: u64 = 128 * 1024 * 1024;

/// The limits in bytes with which cleanings and conversions try to decompress a batch, one after the other. All but the first
/// are granted from a budget of [`DECOMPRESSED_BYTES_MAX`] for the whole broker.
pub const DECOMPRESSION_STEPS: [u64; 3] =
    [4 * 1024 * 1024, 16 * 1024 * 1024, DECOMPRESSED_BYTES_MAX];

/// Capacity of the queue to a shard for each other shard. If it is full, the sender waits.
pub const SHARD_QUEUE_MESSAGES_MAX: Limit<usize> = Limit::new(4096, 128);
/// Largest capacity of the queue to a shard, whose memory is resident.
pub const SHARD_INCOMING_MESSAGES_MAX: Limit<usize> =
    Limit::new(2 * SHARD_QUEUE_MESSAGES_MAX.usual, 2 * SHARD_QUEUE_MESSAGES_MAX.small);

/// Calls that a shard accepts in one event-loop iteration.
pub const ITERATION_CALLS_MAX: Limit<usize> = Limit::new(1024, 32);

/// If an iteration acknowledges at least this many appends, a direct commit that it starts is submitted first, with a system call
/// of its own.
pub const EARLY_SUBMISSION_ACKS_MIN: usize = 8;

/// Batches of a shard that are converted to the compression of their topic at a time. One is enough to keep the helper
/// thread busy; more hide the time until the shard takes the result.
pub const CONVERSIONS_MAX: usize = 4;

/// The replicas that a shard gets while its log directory has other shards. Starts and passes over all partitions use one core for each shard.
pub const PACKED_REPLICAS_MAX: usize = 4_000;

/// How often a shard that is awake measures its use of a core. Milliseconds.
pub const LOAD_SAMPLE_MS: u64 = 250;

/// How long partitions that are about to move wait for their background work, or for their followers. Milliseconds.
pub const HANDOVER_WAIT_MS: u64 = 100;

/// The longest time for which calls wait for the disk before their partition moves. It stays on its shard otherwise. Milliseconds.
pub const HANDOVER_PAUSE_MS_MAX: u64 = 500;

/// Size of every WAL file in bytes.
pub const WAL_FILE_BYTES: Limit<u64> = Limit::new(8 * 1024 * 1024, 256 * 1024);

/// The pause after each part of a WAL file that is filled with zeros while there is time for it. Milliseconds.
pub const WAL_ZEROS_PAUSE_MS: u64 = 10;

/// This many milliseconds after a deletion, a shard begins to erase its WAL. The deletions in that time share one erasure.
pub const WAL_ERASURE_DELAY_MS: Limit<u64> = Limit::new(30_000, 100);

/// A clean shutdown erases this many of a shard's used WAL files. Removing the others is faster.
pub const KEPT_WAL_FILES: usize = 2;

/// How long replies wait for the checkpoint of a new log start offset, whatever their timeout is. Milliseconds.
pub const LOG_START_WAIT_MS: u64 = 1_000;

/// Largest WAL entry in bytes. What does not fit is left for the next commit.
pub const WAL_ENTRY_BYTES_MAX: Limit<u64> = Limit::new(4 * 1024 * 1024, 128 * 1024);

/// Recovery merges consecutive redo records of a partition up to this number and this many bytes, and reads them together.
pub const REDO_EXTENTS_MAX: Limit<usize> = Limit::new(128, 4);
/// See [`REDO_EXTENTS_MAX`].
pub const REDO_MERGED_BYTES_MAX: Limit<usize> =
    Limit::new(READ_BYTES_MAX.usual / 4, READ_BYTES_MAX.small / 4);

/// If a commit has at least this many bytes of a partition, they are written out-of-line: they get blocks of
/// their own in the WAL entry, instead of being copied into it.
pub const OUT_OF_LINE_BYTES_MIN: Limit<u64> = Limit::new(32 * 1024, 2 * 1024);

/// For batches of at least this many bytes, the checksum of the WAL entry is derived from the batch's own
/// checksum, which was verified on arrival, instead of being computed from the bytes again.
pub const REUSED_CHECKSUM_BYTES_MIN: Limit<usize> = Limit::new(16 * 1024, 512);

/// If a commit has at least this many bytes of a partition, it writes them directly to the segment instead of the WAL. This is
/// a commit of its own, so that smaller appends do not wait for it.
pub const DIRECT_APPEND_BYTES_MAX: Limit<u64> = Limit::new(96 * 1024, 8 * 1024);

/// While this many partitions are being committed on their own, the disk is busy. Other large appends wait and then start together, so
/// that they share flushes and wake-ups.
pub const BUSY_DISK_WRITES: usize = 3;

/// With fewer bytes of a partition, a commit always uses the WAL. From here to [`DIRECT_APPEND_BYTES_MAX`], the shard uses what
/// is faster if its disk does not keep up.
pub const DIRECT_APPEND_BYTES_MIN: Limit<u64> = Limit::new(16 * 1024, 2 * 1024);

/// A shard measures a commit strategy for at least this many milliseconds. Throttled volumes allow bursts and then stall, typically
/// ten times a second, so a shorter measurement would not find their limit.
pub const STRATEGY_WINDOW_MS: Limit<u64> = Limit::new(300, 2);

/// If commits through the WAL run for at least this share of the time, other strategies are tried. Simulations try them at any load.
pub const SATURATED_TIME_PERCENT: Limit<u64> = Limit::new(75, 0);

/// After a change of the strategy, this many milliseconds are not measured, because the bytes that are only in the WAL first build up
/// or have to be written.
pub const STRATEGY_WARMUP_MS: Limit<u64> = Limit::new(100, 1);

/// A slower strategy is tried again after this many windows. The number doubles each time.
pub const STRATEGY_TRIAL_WINDOWS_MIN: u32 = 8;
/// See [`STRATEGY_TRIAL_WINDOWS_MIN`].
pub const STRATEGY_TRIAL_WINDOWS_MAX: u32 = 256;

/// A strategy with less than half of the best throughput is not tried again for this many milliseconds, because clients notice each trial.
pub const SLOW_STRATEGY_RETRY_MS: Limit<u64> =
    Limit::new(64 * STRATEGY_WINDOW_MS.usual, 64 * STRATEGY_WINDOW_MS.small);

/// A shard reports its commits to the first one of its log directory at this interval. Milliseconds.
pub const WORK_REPORT_MS: Limit<u64> = Limit::new(20, 1);

/// While the shards of a log directory commit more bytes per millisecond, each uses its own WAL. This is twice the bandwidth of a basic
/// cloud volume, which allows bursts.
pub const SHARED_WAL_BYTES_PER_MS_MAX: Limit<u64> = Limit::new(256_000, 4_000);
/// The same while the first of them spends a larger share of its time on events. Its connections take about as much again.
pub const SHARED_WAL_HOST_PERCENT_MAX: u64 = 25;
/// They share a WAL again below this share of both limits.
pub const SHARED_WAL_RETURN_PERCENT: u64 = 70;

/// After the shared WAL was full or nearly so, a shard uses its own for this many milliseconds. The time doubles while that is repeated.
pub const SHARED_WAL_RETRY_MS_MIN: Limit<u64> = Limit::new(1_000, 2);
/// See [`SHARED_WAL_RETRY_MS_MIN`].
pub const SHARED_WAL_RETRY_MS_MAX: Limit<u64> = Limit::new(64_000, 8);

/// A shard sends further appends to the shared WAL while fewer parts and bytes than these have no result.
pub const PIPELINED_PARTS_MAX: usize = 16;
/// See [`PIPELINED_PARTS_MAX`].
pub const PIPELINED_PART_BYTES_MAX: Limit<u64> = DIRECT_APPEND_BYTES_MIN;

/// With the mixed strategy, a commit writes one in this many of the waiting partitions, and at least one. Shorter turns save operations,
/// but the disk has fewer writes to work on at a time.
pub const MIXED_TURNS: usize = 12;
/// Has no effect.
#[deprecated = "partitions take turns in the order of their appends: see `MIXED_TURNS`"]
pub const SKIPPED_COMMITS_MAX: u32 = 5;

/// The mixed strategy allows itself one write to a segment for this many bytes that the disk writes. Such a write takes two operations,
/// and the basic volumes of the large clouds allow one for about 42 kB (125 MB/s and 3,000 a second). The value is a little below twice
/// that, because a large write or entry of the WAL earns nothing beyond the deficit that it pays off.
pub const MIXED_BYTES_PER_WRITE: Limit<u64> = Limit::new(76 * 1024, 7 * 1024);

/// When its writes are short of that by more than this many bytes in all, a commit uses the WAL. Each such commit interrupts the turns,
/// so it should be rare, but not so rare that a volume throttles the operations in between.
pub const MIXED_DEFICIT_BYTES_MAX: Limit<u64> = Limit::new(1024 * 1024, 8 * 1024);

/// If only the WAL holds at least this many bytes of a partition, they are flushed to the segment. Each partition has a threshold of its
/// own, down to half of this.
pub const FLUSH_BYTES: Limit<u64> = Limit::new(1024 * 1024, 128 * 1024);

/// With this many, flushes in the background do not keep up, so they become urgent.
pub const URGENT_FLUSH_BYTES: Limit<u64> =
    Limit::new(FLUSH_BYTES.usual / 2 * 3, FLUSH_BYTES.small / 2 * 3);

/// A partition that is moved to another log directory stops accepting appends while the last records are copied. These are
/// at most this many bytes, and what is appended while the copy catches up.
pub const MOVE_TAIL_BYTES_MAX: Limit<u64> = Limit::new(16 * 1024 * 1024, 128 * 1024);

/// Largest write operation on a segment file in bytes; larger writes are split. A flush waits for all writes that the device has
/// accepted before it, so large writes would delay the flushes of commits.
pub const SEGMENT_WRITE_BYTES: Limit<usize> = Limit::new(512 * 1024, 16 * 1024);

/// The same for writes that nothing waits for. Each part is flushed before the next one is written, so the flush of a commit
/// waits for one of them at most.
pub const BACKGROUND_WRITE_BYTES: Limit<usize> = Limit::new(128 * 1024, 8 * 1024);

/// The same for followers that are behind, and for large appends while there are no small ones.
pub const BULK_WRITE_BYTES: Limit<usize> = Limit::new(2 * 1024 * 1024, 32 * 1024);

/// A shard expects more small appends for this many milliseconds after it has committed some.
pub const SMALL_APPENDS_EXPECTED_MS: Limit<u64> = Limit::new(250, 2);

/// A follower that is behind fetches more of a partition while at most this many bytes are not in its segments. Without a limit, it
/// would fill the memory of the shard, and appends of clients would wait for it.
pub const CATCH_UP_UNWRITTEN_BYTES_MAX: Limit<u64> = Limit::new(4 * 1024 * 1024, 64 * 1024);

/// Smallest and largest step in bytes by which the reserved space of a segment file grows.
pub const ALLOCATE_STEP_MIN: Limit<u64> = Limit::new(256 * 1024, 16 * 1024);
/// See [`ALLOCATE_STEP_MIN`].
pub const ALLOCATE_STEP_MAX: u64 = 64 * 1024 * 1024;

/// Time between two writes of a shard's recovery points in milliseconds, at least.
pub const CHECKPOINT_INTERVAL_MS_MIN: u64 = 1_000;

/// The segment checkpoints of a shard are written whenever this many bytes have been written to its segments.
/// Recovery after a crash reads at most that much, in addition to the WAL.
pub const SEGMENT_CHECKPOINT_INTERVAL_BYTES: Limit<u64> = Limit::new(256 * 1024 * 1024, 64 * 1024);

/// Segments with fewer bytes have no checkpoint, because recovery reads them quickly anyway.
pub const SEGMENT_CHECKPOINT_SEGMENT_BYTES_MIN: Limit<u64> = Limit::new(256 * 1024, 4 * 1024);

/// Entries of each index in a segment checkpoint. A longer index is thinned out to every second entry, every
/// third, and so on.
pub const SEGMENT_CHECKPOINT_INDEX_ENTRIES_MAX: usize = 256;

/// A segment is rolled when it has this many aborted transactions, because they stay in memory until it is sealed.
pub const ABORTED_TRANSACTIONS_MAX: usize = 8_192;

/// Partitions with more idempotent producers have no segment checkpoint.
pub const SEGMENT_CHECKPOINT_PRODUCERS_MAX: usize = 1_024;

/// Total size of a shard's segment checkpoints in bytes. Partitions that do not fit have none.
pub const SEGMENT_CHECKPOINTS_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Time between two searches for a log to clean, at least. Milliseconds.
pub const CLEANER_BACKOFF_MS_MIN: u64 = 10;

/// While a log is cleaned, at most this part of the memory for recent records is used for deduplicating keys.
pub const CLEANER_MEMORY_DIVISOR: usize = 4;

/// Largest offset map in bytes. Only simulations have a limit apart from the cleaner's memory, so that few keys exceed the map.
pub const OFFSET_MAP_BYTES_MAX: Limit<usize> = Limit::new(usize::MAX, 256);

/// The cleaner sorts at most this many keys at a time, which takes about a second and cannot be cancelled.
pub const SORTED_RUN_ENTRIES_MAX: Limit<usize> = Limit::new(32 * 1024 * 1024, 16);

/// The sorted keys of the running cleanings take at most this part of the free disk space.
pub const SPILL_FREE_SPACE_DIVISOR: u64 = 2;

/// Appends that wait for followers are checked at most this often for those that have timed out. Milliseconds.
pub const APPEND_TIMEOUT_CHECK_MS: u64 = 100;

/// After this time without appends, in milliseconds, the records of a partition are flushed to the segment
/// and their memory is released, unless consumers have read them in that time.
pub const IDLE_MS: u64 = 5_000;

/// With at least this many storage jobs on a shard, those that open or close partitions share flushes of the file system.
pub const SHARED_FLUSH_JOBS_MIN: Limit<usize> = Limit::new(256, 4);
/// The shards of a log directory divide that number, down to this one.
pub const SHARED_FLUSH_SHARD_JOBS_MIN: Limit<usize> = Limit::new(16, 4);
/// How long a shared flush waits for more jobs, in milliseconds.
pub const SHARED_FLUSH_DELAY_MS: Limit<u64> = Limit::new(20, 1);
/// A shutdown of many partitions writes no indexes and no snapshot for an active segment of at most this many bytes. A start reads
/// that much of the segment anyway, because its offset index has no entry.
pub const UNINDEXED_SEGMENT_BYTES_MAX: Limit<u64> = Limit::new(32 * 1024, 2 * 1024);

/// How many partitions, groups and offsets a shard copies at a time for monitoring. This takes much less than a millisecond.
pub const INVENTORY_SLICE_ITEMS: Limit<usize> = Limit::new(64, 4);
/// A slice of the list of tiered logs ends once it has this many local segments.
pub const TIERED_LIST_SEGMENTS: Limit<usize> = Limit::new(8_192, 64);

/// An active segment that retention has rolled is deleted after this many milliseconds, when it is sealed.
pub const ROLLED_SEGMENT_CHECK_MS: u64 = 1_000;

/// Calls that wait in one transaction coordinator for the markers of previous transactions. Further calls get a retriable error.
pub const TRANSACTION_WAITING_CALLS_MAX: usize = 1_000;

/// Calls do not wait for the markers of a transaction whose outcome is older than this. Milliseconds.
pub const MARKER_LATE_MS: i64 = 1_000;

/// The first pause before markers are sent again. It doubles with each attempt. Milliseconds.
pub const MARKER_RETRY_MS_MIN: u64 = 10;

/// The longest pause before markers are sent again. Milliseconds.
pub const MARKER_RETRY_MS_MAX: u64 = 500;

/// Calls that wait for a coordinator to be loaded. Further calls are rejected with a retriable error.
pub const LOADING_CALLS_MAX: usize = 10_000;

/// The estimated memory of a share partition in its share coordinator, without its ranges of offsets. Bytes.
pub const SHARE_STATE_BYTES: usize = 256;
/// The ranges of offsets that a share coordinator stores for one share partition. Their snapshot has 1 MB.
pub const SHARE_STATE_BATCHES_MAX: usize = 50_000;

/// How many cold snapshots a share coordinator repeats at a time. This takes about a millisecond.
pub const COLD_SNAPSHOTS_MAX: Limit<usize> = Limit::new(1_024, 4);

/// The pause before it repeats more of them. Milliseconds.
pub const COLD_SNAPSHOT_PAUSE_MS: u64 = 100;

/// The size from which the active segment of a coordinator's log is rolled, if its start has been pruned. Bytes.
pub const PRUNED_SEGMENT_BYTES: Limit<usize> = Limit::new(1 << 20, 1 << 10);

/// How many partitions are flushed concurrently to free WAL files, as pairs of a fill level of the WAL in
/// eighths and a number of partitions. Flushing starts early and with few partitions, because commits wait
/// for the same disk.
pub const RECLAIM_FLUSHES: [(usize, usize); 4] = [(3, 1), (5, 2), (6, 4), (7, 16)];

/// From this number of partitions on, flushes to free WAL files are urgent. Background writes would run one at a time.
pub const URGENT_RECLAIM_FLUSHES: usize = 2;

/// From this number on, a WAL is too full to be shared.
pub const CROWDED_RECLAIM_FLUSHES: usize = 16;

/// The number of partitions flushed concurrently to free memory, unless it is nearly full.
pub const MEMORY_RECLAIM_FLUSHES: usize = 4;
/// The same when memory is nearly full. It exceeds what the storage writes at a time, and bounds the work of an iteration.
pub const MEMORY_RECLAIM_FLUSHES_MAX: usize = 128;

/// The number of partitions flushed concurrently when the WAL is full.
pub const RECLAIM_FLUSHES_MAX: usize = 64;

/// Free memory in bytes that an idle shard keeps for the next burst.
pub const IDLE_FREE_BYTES: usize = 2 * 1024 * 1024;

/// When fewer bytes of chunks are free, a background thread allocates this many more: the size of a huge page.
pub const PREFAULT_BYTES: Limit<usize> = Limit::new(2 * 1024 * 1024, 32 * 1024);

/// Nothing is allocated ahead for a shard whose tails have fewer bytes, so that a broker with little traffic stays small.
pub const PREFAULT_TAIL_BYTES_MIN: Limit<usize> = Limit::new(2 * IDLE_FREE_BYTES, 512 * 1024);

/// If the background thread is not available, the next attempt follows after this many milliseconds.
pub const PREFAULT_RETRY_MS: u64 = 1_000;

/// Delay in milliseconds before a write that failed because the disk was full is retried.
pub const FULL_DISK_RETRY_MS: u64 = 1_000;

/// After a write failed because the disk was full, no WAL file is created for this many milliseconds. Blocked
/// partitions retry several times meanwhile, and get freed space first.
pub const WAL_GROWTH_HOLD_MS: u64 = 3 * FULL_DISK_RETRY_MS;

/// Deleted files are truncated in steps of this many bytes before they are removed, because other operations may wait until the
/// disk has freed them.
pub const REMOVAL_STEP_BYTES: Limit<u64> = Limit::new(4 * 1024 * 1024, 64 * 1024);
/// The pause after each step, as a multiple of its duration.
pub const REMOVAL_PAUSE_FACTOR: u64 = 4;
/// How often a partition with recycled files checks whether their old bytes are due, in milliseconds.
pub const RECYCLING_CHECK_MS: Limit<u64> = Limit::new(500, 20);
/// Gradual removals that the shards of a log directory run together, and likewise writes of followers that are behind.
pub const DISK_TURNS_MAX: Limit<u64> = Limit::new(8, 4);

/// After a write failed because the disk was full, files are deleted without the usual delay for this many
/// milliseconds.
pub const IMMEDIATE_DELETION_MS: u64 = 2 * FULL_DISK_RETRY_MS;

/// Space in bytes that is kept reserved after the end of the metadata log, so that topics can be deleted on a
/// full disk.
pub const METADATA_RESERVED_BYTES: Limit<u64> = Limit::new(1024 * 1024, 64 * 1024);

/// The same for each partition of `__remote_log_metadata`, so that uploads can free a full disk. An upload takes about 400 bytes.
pub const CATALOG_RESERVED_BYTES: Limit<u64> = Limit::new(512 * 1024, 16 * 1024);

/// How many bytes of its log before a snapshot a controller keeps in memory, so that a reader that lags a little does not need the
/// snapshot.
pub const METADATA_RETAINED_BYTES: Limit<usize> = Limit::new(2 << 20, 1024);

/// A request from one controller to another ends with the message that exceeds this many bytes. It is also the size of a snapshot's parts.
pub const QUORUM_REQUEST_BYTES: Limit<usize> = Limit::new(256 << 10, 2048);

/// If a write of a coordinator takes longer than this many milliseconds, the disk counts as stalled, and no
/// session expires until the write has completed.
pub const STALLED_WRITE_MS: u64 = 1_000;

/// A stall moves a deadline of a group to at most this many milliseconds after its end. It is librdkafka's longest pause before it
/// connects again.
pub const STALL_GRACE_MS: u64 = 10_000;

/// Smallest distance between two entries of an offset index in bytes. Smaller values of
/// `index.interval.bytes` have no effect.
pub const INDEX_INTERVAL_BYTES_MIN: Limit<u32> = Limit::new(32 * 1024, 2 * 1024);

/// Bytes at the end of a partition that stay in memory for consumers even if memory is short.
pub const TAIL_CACHE_BYTES: Limit<u64> = Limit::new(1024 * 1024, 32 * 1024);

/// The longest time that a commit waits for the next fetch of a follower. Milliseconds.
pub const FETCH_WAIT_MS_MAX: u64 = 2;

/// After this time, a shard measures the stages of another replicated append, because its partition may be gone. Milliseconds.
pub const REPLICATION_SAMPLE_MS_MAX: u64 = 10_000;

/// Time between two replicated appends whose stages a shard measures. Milliseconds.
pub const REPLICATION_SAMPLE_INTERVAL_MS: u64 = 10;

/// Records are offered to the read cache in aligned ranges of their segment that have a multiple of this size, a huge page.
/// Its blocks have that size too, unless it is very small. Bytes.
pub const CACHED_WRITE_BYTES: Limit<u64> = Limit::new(2 * 1024 * 1024, 16 * 1024);

/// A partition that has not been read for this many milliseconds keeps only [`TAIL_CACHE_BYTES`] in memory. This is longer than
/// the default session timeout of consumers, so their successors still find the records in memory.
pub const UNREAD_MS: u64 = 60_000;

/// Records that are read are slices of memory chunks and buffers. Slices smaller than this part of their chunk or buffer
/// are copied, because each slice keeps the whole of it in use.
pub const COPIED_SLICE_DIVISOR: usize = 8;

/// Largest read operation on a segment file in bytes.
pub const READ_BYTES_MAX: Limit<usize> = Limit::new(1024 * 1024, 64 * 1024);

/// Longest topic name in characters (`Topic.MAX_NAME_LENGTH` in Kafka).
pub const TOPIC_NAME_CHARS_MAX: usize = 249;

/// Partitions of one topic in a request, and of the whole broker.
pub const PARTITIONS_MAX: i32 = 100_000;

/// Maximum number of producers whose first write of a transaction a partition expects.
pub const VERIFICATIONS_MAX: usize = 4_096;

/// How many of its last transaction markers a partition remembers, to leave them out of the lag of consumers.
pub const RECENT_MARKERS_MAX: usize = 512;

const _: () = assert!(BLOCK_BYTES.is_power_of_two());

const fn check_relations(is_small: bool) {
    assert!(CHUNK_BYTES.of(is_small).is_multiple_of(BLOCK_BYTES));
    assert!(CHUNK_BYTES.of(is_small).is_power_of_two());
    assert!(SEGMENT_WRITE_BYTES.of(is_small).is_multiple_of(CHUNK_BYTES.of(is_small)));
    assert!(BACKGROUND_WRITE_BYTES.of(is_small).is_multiple_of(CHUNK_BYTES.of(is_small)));
    assert!(BULK_WRITE_BYTES.of(is_small).is_multiple_of(CHUNK_BYTES.of(is_small)));
    assert!(READ_BYTES_MAX.of(is_small).is_multiple_of(BLOCK_BYTES));
    assert!(ITERATION_CALLS_MAX.of(is_small) <= SHARD_QUEUE_MESSAGES_MAX.of(is_small));
    assert!(WAL_ENTRY_BYTES_MAX.of(is_small) + BLOCK_BYTES as u64 <= WAL_FILE_BYTES.of(is_small));
    assert!(DIRECT_APPEND_BYTES_MAX.of(is_small) <= WAL_ENTRY_BYTES_MAX.of(is_small) / 2);
}

const _: () = check_relations(false);
const _: () = check_relations(true);
const _: () = assert!(BATCH_BYTES_MAX as u64 <= DECOMPRESSED_BYTES_MAX);
