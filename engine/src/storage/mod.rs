//! Everything a shard does on disk. Jobs do all I/O and all waiting: a job owns its input, does not see the shard's state,
//! and reports its result as an event.
//!
//! [`Storage::enqueue`] is called in the order in which the shard requests jobs and fixes every order that matters: jobs of
//! successive incarnations of a directory, versions of a file. [`Storage::run_queued`] may then be polled in any order.

mod descriptor_budget;
mod first_segment;
pub(crate) mod handover;
pub mod integrity;
mod largest_timestamp;
pub mod limits;
mod lru_cache;
mod open_files;
pub(crate) mod read;
pub mod recovery;
pub mod recycling;
pub(crate) mod scheduler;
mod sealed_files;
mod tiering;
mod transaction_indexes;
pub mod write;

use std::cell::{Cell, OnceCell, RefCell};
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

pub use descriptor_budget::DescriptorBudget;
use integrity::corrupt_ranges::CorruptRanges;
use millrace_formats::types::{LogId, Offset, ShardId};
use millrace_io::EnvFile;
use millrace_io::disk_turns::DiskQueues;
use millrace_io::memory::lending::Lenders;
use millrace_io::shortage::Shortage;
use millrace_io::write_progress::{RunningWrite, WriteKind, WriteProgress};
use millrace_io::{Env, lacks_resources};
use open_files::OpenFiles;
use read::index_cache::IndexCache;
use read::read_ahead::ReadAhead;
use read::read_cache::ReadCache;
use read::read_queue::ReadQueue;
pub use read::timestamp_search::search_batch;
use scheduler::disk_pressure::DiskPressure;
use scheduler::partition_dirs::PartitionDirs;
pub use scheduler::run_jobs::QueuedJob;
use scheduler::semaphore::{Acquire, Semaphore};
use write::checkpoint_files::CheckpointWriters;
use write::shared_flush::SharedFlush;

use crate::decompression_budget::DecompressionBudget;
use crate::log::offset_checkpoint::LogOffsets;
use crate::shard::event::{Event, Job, StorageError, WrittenRange};

/// Settings of a shard's storage.
#[derive(Debug, Clone)]
pub struct StorageSettings {
    /// The shard, which is part of the names of its WAL and checkpoint files.
    pub shard: ShardId,
    /// The log directory.
    pub log_dir: Arc<Path>,
    /// The directory of the write-ahead log, if that is on another volume.
    pub wal_dir: Option<Arc<Path>>,
    /// Whether records are flushed before they are acknowledged.
    pub fsync: bool,
    /// Whether the broker was shut down cleanly before this start, so that index files and producer snapshots are complete.
    pub was_clean: bool,
    /// Whether records were not flushed before this start, so that a power failure may have lost any of them after the last flush.
    pub may_have_holes: bool,
    /// Offsets below which everything had been flushed before this start, from the checkpoint files.
    pub recovery_points: Arc<LogOffsets>,
    /// Limit for cached indexes, for data that is read ahead, and for records that wait to be copied to the read cache. Bytes, each.
    pub cache_bytes: usize,
    /// Limit for the read cache, whose memory the kernel can take back. Bytes.
    pub read_cache_bytes: usize,
}

struct Inner {
    env: Env,
    settings: StorageSettings,
    partition_dirs: PartitionDirs,
    corrupt_ranges: CorruptRanges,
    verify_permits: Semaphore,
    open_files: OpenFiles,
    index_cache: IndexCache,
    read_queue: Rc<ReadQueue>,
    read_ahead: ReadAhead,
    read_cache: Rc<ReadCache>,
    open_permits: Semaphore,
    /// For logs that are being recovered. Their buffers take about four times as much memory as one of the caches.
    scan_permits: Semaphore,
    read_permits: Semaphore,
    write_permits: Semaphore,
    /// Held for one operation on a small file or a directory, never while waiting for anything else.
    directory_permits: Semaphore,
    removal_permits: Semaphore,
    /// For deleted partitions whose files are removed one by one.
    large_dir_removals: Semaphore,
    /// Writes that no append waits for take turns, so that commits wait for one of them at most.
    background_writes: Semaphore,
    /// Followers that are behind have permits of their own, so that they cannot take all `write_permits`.
    catch_up_writes: Semaphore,
    disk_queues: RefCell<Arc<DiskQueues>>,
    write_progress: OnceCell<Arc<WriteProgress>>,
    checkpoint_writers: CheckpointWriters,
    shared_flush: SharedFlush<EnvFile>,
    disk_pressure: DiskPressure,
    /// Held to change the size of the file that reserves space for recovery.
    reserve_changes: Semaphore,
    /// See [`Storage::write_with_reserve`].
    lent_bytes: Cell<u64>,
    checkpoint_removal: Semaphore,
    move_permits: Semaphore,
    /// See [`Storage::share_cleaner_rate`].
    cleanings: RefCell<Arc<AtomicUsize>>,
    decompression: RefCell<DecompressionBudget>,
    /// Whether the segment checkpoints from before this start were removed.
    has_removed_checkpoints: Cell<bool>,
    /// See [`Storage::take_over_from_kafka`].
    is_from_kafka: Cell<bool>,
    /// See [`Storage::link_wal_volume`].
    data_progress: Cell<Option<(LogId, Offset)>>,
    running_jobs: Cell<usize>,
    /// Each of them that opens a partition has a clone.
    opening_jobs: Rc<()>,
    wal_bytes: Cell<u64>,
    /// Up to where the WAL file in use is filled. Before the first commit, [`u64::MAX`].
    wal_position: Cell<u64>,
    segment_bytes: Cell<u64>,
    recycled_segments: Cell<u64>,
    has_sealed_old_bytes: Cell<bool>,
    is_stopping: Cell<bool>,
}

/// The storage of one shard. Clones share it.
pub struct Storage(Rc<Inner>);

impl Clone for Storage {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl Storage {
    /// A storage without jobs, which has all the file descriptors that it can use.
    #[must_use]
    pub fn new(env: Env, settings: StorageSettings) -> Self {
        Self::with_descriptors(env, settings, DescriptorBudget::FULL)
    }

    /// A storage without jobs, which uses at most this many file descriptors.
    #[must_use]
    pub fn with_descriptors(env: Env, settings: StorageSettings, descriptors: usize) -> Self {
        let budget = DescriptorBudget::new(descriptors);
        let read_queue = Rc::new(ReadQueue::new(Arc::clone(env.pool())));
        Self(Rc::new(Inner {
            open_files: OpenFiles::new(env.clone(), budget.open_files),
            read_ahead: ReadAhead::new(env.clone(), Rc::clone(&read_queue), settings.cache_bytes),
            read_cache: ReadCache::new(
                env.clone(),
                Rc::clone(&read_queue),
                settings.read_cache_bytes,
                settings.cache_bytes,
            ),
            read_queue,
            env,
            partition_dirs: PartitionDirs::default(),
            corrupt_ranges: CorruptRanges::default(),
            verify_permits: Semaphore::new(1),
            catch_up_writes: Semaphore::new(limits::CONCURRENT_CATCH_UP_WRITES_MAX),
            index_cache: IndexCache::new(settings.cache_bytes),
            scan_permits: Semaphore::new(
                (settings.cache_bytes / millrace_base::limits::READ_BYTES_MAX.get())
                    .max(limits::CONCURRENT_SCANS_MIN),
            ),
            settings,
            open_permits: Semaphore::new(budget.opens),
            read_permits: Semaphore::new(budget.reads),
            write_permits: Semaphore::new(budget.writes),
            directory_permits: Semaphore::new(budget.directory_operations),
            removal_permits: Semaphore::new(limits::CONCURRENT_REMOVALS_MAX),
            large_dir_removals: Semaphore::new(limits::CONCURRENT_REMOVALS_MAX),
            background_writes: Semaphore::new(1),
            checkpoint_writers: CheckpointWriters::default(),
            shared_flush: SharedFlush::default(),
            disk_pressure: DiskPressure::default(),
            reserve_changes: Semaphore::new(1),
            lent_bytes: Cell::new(0),
            checkpoint_removal: Semaphore::new(1),
            move_permits: Semaphore::new(1),
            cleanings: RefCell::default(),
            decompression: RefCell::default(),
            disk_queues: RefCell::default(),
            write_progress: OnceCell::new(),
            has_removed_checkpoints: Cell::new(false),
            is_from_kafka: Cell::new(false),
            data_progress: Cell::new(None),
            running_jobs: Cell::new(0),
            opening_jobs: Rc::default(),
            wal_bytes: Cell::new(0),
            wal_position: Cell::new(u64::MAX),
            segment_bytes: Cell::new(0),
            recycled_segments: Cell::new(0),
            has_sealed_old_bytes: Cell::new(false),
            is_stopping: Cell::new(false),
        }))
    }

    /// Declares that only Apache Kafka has used the log directory before, so that its transaction indexes need no rebuild.
    pub fn take_over_from_kafka(&self) {
        self.0.is_from_kafka.set(true);
    }

    /// Makes a cleaning divide its I/O rate and its temporary disk space by this number of cleanings in the broker.
    pub fn share_cleaner_rate(&self, cleanings: &Arc<AtomicUsize>) {
        self.0.cleanings.replace(Arc::clone(cleanings));
    }

    /// Makes this one of the shards that use `budget`.
    pub fn share_decompression(&self, budget: &DecompressionBudget) {
        self.0.decompression.replace(budget.clone());
    }

    /// Runs `work`, which decompresses at most `limit` bytes, once there is memory for them. It never runs at idle priority,
    /// because producers may be waiting for that memory.
    async fn decompress_within<T: Send + 'static>(
        &self,
        limit: u64,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let _grant = if limit > millrace_base::limits::DECOMPRESSION_STEPS[0] {
            let budget = self.0.decompression.borrow().clone();
            Some(budget.grant(self.env(), limit).await)
        } else {
            None
        };
        self.env().compute_for_client(work).await
    }

    /// Makes this one of the `shards` that use its log directory.
    pub(crate) fn share_disk(&self, queues: &Arc<DiskQueues>, shards: usize) {
        self.0.shared_flush.set_shards(shards);
        self.0.disk_queues.replace(Arc::clone(queues));
    }

    /// Counts writes in `progress` from now on.
    pub(crate) fn show_writes(&self, progress: &Arc<WriteProgress>) {
        self.0.write_progress.get_or_init(|| Arc::clone(progress));
    }

    fn begin_write(&self, kind: WriteKind) -> Option<RunningWrite<'_>> {
        self.0.write_progress.get().map(|progress| progress.begin(kind))
    }

    fn env(&self) -> &Env {
        &self.0.env
    }

    /// Runs an operation on a small file or a directory when there are descriptors for it. All partitions may ask for one at once.
    async fn in_turn<T>(&self, operation: impl Future<Output = T>) -> T {
        let _permit = self.0.directory_permits.acquire().await;
        operation.await
    }

    /// Lets the caches borrow memory from the other shards. They must not have borrowed any yet.
    pub fn share_memory(&self, lenders: &Lenders, shards: ShardId) {
        let bytes = self.0.settings.cache_bytes;
        self.0.index_cache.allowance.replace(lenders.indexes.allowance(bytes, shards));
        self.0.read_ahead.allowance.replace(lenders.read_ahead.allowance(bytes, shards));
        let cache_bytes = self.0.settings.read_cache_bytes;
        self.0.read_cache.allowance.replace(lenders.read_cache.allowance(cache_bytes, shards));
        self.0.read_cache.limit_waiting_records(lenders.uncached.allowance(bytes, shards));
        if shards > 1 {
            self.0.read_cache.hold_blocks_in_use(bytes);
        }
    }

    /// Returns borrowed memory that is not in use, or that other shards need.
    pub(crate) fn return_memory(&self) {
        self.0.index_cache.fit();
        self.0.read_ahead.fit();
    }

    /// The log directory of the shard.
    #[must_use]
    pub fn log_dir(&self) -> &Path {
        &self.0.settings.log_dir
    }

    fn settings(&self) -> &StorageSettings {
        &self.0.settings
    }

    /// Number of unfinished jobs, except those that only wait for the time to delete something.
    #[must_use]
    pub fn running_jobs(&self) -> usize {
        self.0.running_jobs.get()
    }

    /// Reports that the disk is full: delayed deletions are carried out now.
    pub fn note_disk_full(&self) {
        self.0.disk_pressure.note_disk_full(self.env().now());
    }

    /// Ends or speeds up work in the background, because the broker is shutting down.
    pub fn prepare_stop(&self) {
        self.0.is_stopping.set(true);
    }

    /// Whether the broker is shutting down.
    pub(crate) fn is_stopping(&self) -> bool {
        self.0.is_stopping.get()
    }

    /// Waits until no other partition is being moved to another log directory.
    pub(crate) fn acquire_move(&self) -> Acquire {
        self.0.move_permits.acquire()
    }

    /// Opens the partition in this directory before others, because a client waits for it.
    pub fn prioritize_open(&self, dir: &Arc<Path>) {
        let incarnation = self.0.partition_dirs.acquire(dir).incarnation;
        self.0.open_permits.prioritize(incarnation);
        self.0.scan_permits.prioritize(incarnation);
    }

    /// Copies what has just been written to the read cache, if a processor has time for that. It may take the memory of `shares` shards.
    pub fn cache_written(&self, range: WrittenRange, shares: usize) {
        let incarnation = self.0.partition_dirs.acquire(&range.dir).incarnation;
        self.0.read_cache.add_written(incarnation, range, shares);
    }

    /// Number of files that are kept open.
    #[must_use]
    pub fn open_files(&self) -> usize {
        self.0.open_files.len()
    }

    /// Number of reads that found their data read ahead.
    #[must_use]
    pub fn read_ahead_hits(&self) -> u64 {
        self.0.read_ahead.hits()
    }

    /// Size of the blocks in the read cache, and how much has been read into it since the start. Bytes.
    #[must_use]
    pub fn read_cache_bytes(&self) -> (usize, u64) {
        (self.0.read_cache.bytes(), self.0.read_cache.loaded_bytes())
    }

    /// Memory of the cached indexes of sealed segments. Bytes.
    #[must_use]
    pub fn cached_index_bytes(&self) -> usize {
        self.0.index_cache.bytes()
    }

    /// Number of known ranges of corrupt records.
    #[must_use]
    pub fn corrupt_ranges(&self) -> u64 {
        self.0.corrupt_ranges.count()
    }

    /// Sets whether cold reads give way to the writes that they notice from now on.
    pub(crate) fn set_reads_give_way(&self, gives_way: bool) {
        self.0.read_queue.gives_way.set(gives_way);
    }

    /// Bytes written to the write-ahead log since the start.
    #[must_use]
    pub fn wal_bytes(&self) -> u64 {
        self.0.wal_bytes.get()
    }

    /// Bytes of records written to segment files since the start, except by the log cleaner.
    #[must_use]
    pub fn segment_bytes(&self) -> u64 {
        self.0.segment_bytes.get()
    }

    /// Segments that have reused the file of a deleted one since the start.
    #[must_use]
    pub fn recycled_segments(&self) -> u64 {
        self.0.recycled_segments.get()
    }

    /// Enqueues and runs a job: see [`Storage::run_queued`].
    pub async fn run(&self, job: Job, emit: &dyn Fn(Event)) {
        self.run_queued(self.enqueue(job), emit).await;
    }
}

/// An I/O error as the shard sees it.
fn storage_error(action: &'static str, path: &Path, error: io::Error) -> StorageError {
    let is_full = is_full(&error);
    let path = path.display().to_string();
    let reason = match Shortage::of(&error) {
        Some(shortage) => format!("{error}: {shortage}"),
        None => error.to_string(),
    };
    StorageError { action, path, reason, is_full, is_corruption: false, is_read_error: false }
}

/// A file could not be read. `action` is what was attempted.
fn read_error(action: &'static str, path: &Path, error: io::Error) -> StorageError {
    let is_read_error = !lacks_resources(&error);
    StorageError { is_read_error, ..storage_error(action, path, error) }
}

/// Whether the disk or a quota is full.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The operation succeeded, but what is on disk is invalid.
fn corruption_error(action: &'static str, path: &Path, reason: impl Into<String>) -> StorageError {
    let path = path.display().to_string();
    StorageError {
        action,
        path,
        reason: reason.into(),
        is_full: false,
        is_corruption: true,
        is_read_error: false,
    }
}

/// Classifies errors of file systems without direct I/O.
#[derive(Debug, Clone, Copy)]
pub struct DirectIo;

impl DirectIo {
    /// Whether a file could not be opened because the file system does not support direct I/O.
    #[must_use]
    pub fn is_unsupported(error: &io::Error) -> bool {
        error.kind() == io::ErrorKind::Unsupported
    }
}

/// Why a job that takes long ended early.
pub(crate) enum Abort {
    /// Nothing needs its result any more, or the broker is shutting down.
    Cancelled,
    Failed(StorageError),
}

impl From<StorageError> for Abort {
    fn from(error: StorageError) -> Self {
        Self::Failed(error)
    }
}

/// Turns the error for a missing file into none.
pub(crate) fn none_if_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// State that is shared within a shard.
type Shared<T> = Rc<RefCell<T>>;
