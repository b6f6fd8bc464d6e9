//! Accepts storage jobs in the order in which the shard issues them, and runs them.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use millrace_base::limits::DECOMPRESSION_STEPS;
use millrace_formats::record::convert::convert_produce;
use millrace_formats::record::validate::{BatchValidationError, ProduceRules};
use millrace_io::taken_names::{Removal, wait_for_removals};

use crate::partition::AppendError;
use crate::shard::event::{Commit, Conversion, ConvertedBatch, Event, Job, Open, StorageError};
use crate::shard::tiering::job::TieringWork;
use crate::storage::Storage;
use crate::storage::integrity::scrub;
use crate::storage::read::cold_read;
use crate::storage::read::read_log;
use crate::storage::read::timestamp_search;
use crate::storage::recovery::open_partition;
use crate::storage::recovery::segment_checkpoints;
use crate::storage::scheduler::latest_wins_queue::QueuedWrite;
use crate::storage::scheduler::partition_dirs::DirGuard;
use crate::storage::scheduler::partition_dirs::DirRemoval;
use crate::storage::scheduler::semaphore::Acquire;
use crate::storage::tiering;
use crate::storage::write::checkpoint_files;
use crate::storage::write::commit;
use crate::storage::write::compact;
use crate::storage::write::delete;
use crate::storage::write::flush;
use crate::storage::write::metadata_snapshot;
use crate::storage::write::quarantine;
use crate::storage::write::seal;
use crate::storage::write::segment_write::WriteOptions;
use crate::storage::write::wal_file;

/// The state of a job that waits for its turn. Bytes.
const WAITING_JOB_BYTES_MAX: usize = 4 * 1024;

/// A job that holds its place in all queues whose order matters.
pub struct QueuedJob {
    job: Job,
    ordering: OrderingToken,
    _running: RunningJobGuard,
    _opening: Option<Rc<()>>,
}

/// What a job holds from the moment in which it was accepted, so that jobs may run in any order after that.
enum OrderingToken {
    None,
    Dir(DirGuard),
    /// Access to the files of sealed segments.
    SealedFiles(DirGuard, Acquire),
    Removal(DirRemoval),
    /// The earlier removals of a directory with this name, on any shard.
    Open(DirGuard, Vec<Removal>),
    /// The end of the directory's last incarnation, and the next one.
    Reopen(DirRemoval, DirGuard),
    Epochs(DirGuard, QueuedWrite),
    Checkpoint(QueuedWrite),
    /// The incarnations of the directories at that time.
    Incarnations(Vec<u64>),
    SegmentDeletion(DirGuard, Acquire),
}

/// Counts a job as running until dropped.
pub(crate) struct RunningJobGuard(Storage);

impl Drop for RunningJobGuard {
    fn drop(&mut self) {
        let Self(storage) = self;
        storage.0.running_jobs.update(|count| count - 1);
        storage.env().notify();
    }
}

impl Storage {
    pub(crate) fn track_running(&self) -> RunningJobGuard {
        self.0.running_jobs.set(self.0.running_jobs.get() + 1);
        RunningJobGuard(self.clone())
    }

    /// Accepts a job. Must be called in the order in which the shard issued the jobs. Does no I/O.
    #[must_use]
    pub fn enqueue(&self, job: Job) -> QueuedJob {
        let dirs = &self.0.partition_dirs;
        let ordering = match &job {
            Job::Seal { dir, seal } => {
                let dir = dirs.acquire(dir);
                self.0.index_cache.insert_sealed(&dir, seal);
                dir.transaction_indexes.insert_unwritten(seal.segment, &seal.aborted);
                let snapshot = seal.snapshot.clone().filter(|_| !seal.is_active);
                dir.unwritten_snapshots.borrow_mut().extend(snapshot);
                let access = dir.sealed_files.share();
                OrderingToken::SealedFiles(dir, access)
            }
            Job::Flush { dir, .. } => OrderingToken::Dir(dirs.acquire(dir)),
            Job::Compact(request) => OrderingToken::Dir(dirs.acquire(&request.dir)),
            Job::WriteMetadataSnapshot(request) => OrderingToken::Dir(dirs.acquire(&request.dir)),
            Job::Read { dir, .. }
            | Job::Search { dir, .. }
            | Job::ReadCoordinatorLog { dir, .. } => {
                let dir = dirs.acquire(dir);
                let access = dir.sealed_files.share();
                OrderingToken::SealedFiles(dir, access)
            }
            Job::DeleteSegments { dir, .. } => {
                let dir = dirs.acquire(dir);
                let turn = dir.segment_deletions.acquire();
                OrderingToken::SegmentDeletion(dir, turn)
            }
            Job::Tiering(request) => {
                let dir = dirs.acquire(&request.dir);
                if matches!(request.work, TieringWork::Read(..)) {
                    let access = dir.sealed_files.share();
                    OrderingToken::SealedFiles(dir, access)
                } else {
                    // A deletion would rename the indexes and snapshots that the job needs.
                    let turn = dir.segment_deletions.acquire();
                    OrderingToken::SegmentDeletion(dir, turn)
                }
            }
            Job::Open(open) if open.truncation.is_some() => {
                // Nothing that was read or opened before may be used for the log that is left.
                let end = dirs.begin_removal(&open.dir);
                OrderingToken::Reopen(end, dirs.acquire(&open.dir))
            }
            Job::Open(open) => {
                let earlier = self.0.disk_queues.borrow().taken_names.removals_of(&open.dir);
                OrderingToken::Open(dirs.acquire(&open.dir), earlier)
            }
            Job::RemoveDirectory { dir, .. } => self.begin_removal(dir),
            Job::Quarantine(request) => self.begin_removal(&request.dir),
            Job::Commit(_)
            | Job::CreateWalFile(_)
            | Job::EraseWalFile(_)
            | Job::RemoveWalFile(_)
            | Job::Convert(_) => OrderingToken::None,
            Job::WriteEpochs { dir, .. } => {
                let dir = dirs.acquire(dir);
                let write = dir.epoch_writer.enqueue();
                OrderingToken::Epochs(dir, write)
            }
            Job::Scrub { logs, .. } => OrderingToken::Incarnations(
                logs.iter().map(|log| dirs.acquire(&log.dir).incarnation).collect(),
            ),
            Job::WriteSegmentCheckpoints(_) => {
                OrderingToken::Checkpoint(self.0.checkpoint_writers.segment_checkpoints.enqueue())
            }
            Job::WriteCheckpoint { file, .. } => {
                OrderingToken::Checkpoint(self.0.checkpoint_writers.for_file(*file).enqueue())
            }
        };
        let opening = matches!(job, Job::Open(_)).then(|| Rc::clone(&self.0.opening_jobs));
        QueuedJob { job, ordering, _running: self.track_running(), _opening: opening }
    }

    fn begin_removal(&self, dir: &Arc<Path>) -> OrderingToken {
        let name = self.0.disk_queues.borrow().taken_names.take(dir, self.env().now());
        OrderingToken::Removal(self.0.partition_dirs.begin_removal(dir).holding(name))
    }

    /// Runs a job. Most jobs emit one event at their end. Reading a log emits several, and jobs without a
    /// result emit one only if they fail.
    pub async fn run_queued(&self, queued: QueuedJob, emit: &dyn Fn(Event)) {
        match queued {
            QueuedJob { job: Job::Commit(commit), _running, .. } => {
                emit(Event::Committed(self.commit(commit).await));
            }
            QueuedJob {
                job:
                    Job::Flush {
                        partition, writes, truncate_to_content: false, fsync, priority, ..
                    },
                ordering: OrderingToken::Dir(dir),
                _running,
                ..
            } => {
                let options = WriteOptions { fsync, truncate_to_content: false, priority };
                emit(flush::flush(self, &dir, partition, writes, options).await);
            }
            queued => Box::pin(self.run_compactly(queued, emit)).await,
        }
    }

    /// Like [`Storage::run_queued`] for a job that commits no appends. All partitions can have such a job at once, so those need little
    /// memory while they wait for their turn.
    pub(crate) async fn run_compactly(&self, queued: QueuedJob, emit: &dyn Fn(Event)) {
        let QueuedJob { job, ordering, _running: running, _opening } = queued;
        let event = match (job, ordering) {
            (Job::Flush { partition, writes, fsync, priority, .. }, OrderingToken::Dir(dir)) => {
                let options = WriteOptions { fsync, truncate_to_content: true, priority };
                Some(flush::trim(self, &dir, partition, writes, options).await)
            }
            (Job::Seal { seal, .. }, OrderingToken::SealedFiles(dir, access)) => {
                let _access = access.await;
                failure_unless_removed(&dir, seal::seal(self, &dir, seal).await)
            }
            (Job::Open(request), OrderingToken::Open(dir, earlier)) => {
                wait_for_removals(self.env(), earlier).await;
                Some(self.open_partition(&dir, request).await)
            }
            (Job::RemoveDirectory { at, .. }, OrderingToken::Removal(removal)) => {
                return delete::delete_partition(self, removal, at, running, emit).await;
            }
            (job, ordering) => {
                let other = Box::pin(self.run_other(job, ordering, running, emit));
                debug_assert!(
                    size_of_val(&*other) <= WAITING_JOB_BYTES_MAX,
                    "{}",
                    size_of_val(&*other)
                );
                return other.await;
            }
        };
        if let Some(event) = event {
            emit(event);
        }
    }

    /// Runs a [`Job::Commit`], which needs no place in any queue.
    pub(crate) fn commit(&self, entry: Commit) -> impl Future<Output = Result<(), StorageError>> {
        commit::commit(self, entry)
    }

    /// Runs any other job. One request can start a read for each partition, so large states are allocated only when they are needed.
    async fn run_other(
        &self,
        job: Job,
        ordering: OrderingToken,
        running: RunningJobGuard,
        emit: &dyn Fn(Event),
    ) {
        let event = match (job, ordering) {
            (Job::Compact(request), OrderingToken::Dir(dir)) => {
                let partition = request.partition;
                let result = Box::pin(compact::compact(self, &dir, *request, emit)).await;
                let result = if dir.is_removed() { Ok(None) } else { result };
                Some(Event::Compacted { partition, result })
            }
            (Job::WriteMetadataSnapshot(request), OrderingToken::Dir(dir)) => {
                let result = Box::pin(metadata_snapshot::write(self, &dir, *request)).await;
                Some(Event::MetadataSnapshotWritten(result))
            }
            (Job::Open(request), OrderingToken::Reopen(end, dir)) => {
                self.end_incarnation(&end).await;
                end.release_name();
                Some(self.open_partition(&dir, request).await)
            }
            (
                job @ (Job::Read { .. } | Job::Search { .. } | Job::ReadCoordinatorLog { .. }),
                OrderingToken::SealedFiles(dir, access),
            ) => {
                let _access = access.await;
                self.run_read(job, &dir, emit).await
            }
            (
                Job::DeleteSegments { segments, at, recycle_ms, .. },
                OrderingToken::SegmentDeletion(dir, turn),
            ) => {
                let times = (at, recycle_ms);
                let result = delete::delete_segments(self, (dir, turn), &segments, times, running);
                result.await.err().map(Event::JobFailed)
            }
            (
                Job::Tiering(request),
                OrderingToken::SealedFiles(dir, turn) | OrderingToken::SegmentDeletion(dir, turn),
            ) => {
                let _turn = turn.await;
                Some(Box::pin(tiering::run(self, &dir, *request)).await)
            }
            (Job::Quarantine(request), OrderingToken::Removal(removal)) => {
                return Box::pin(quarantine::quarantine_partition(self, removal, *request, emit))
                    .await;
            }
            (Job::Convert(conversion), _) => {
                let partition = conversion.partition;
                let result = convert(self, *conversion).await;
                Some(Event::Converted { partition, result })
            }
            (Job::CreateWalFile(file), _) => {
                let result = Box::pin(wal_file::create(self, file)).await;
                Some(Event::WalFile { file, result })
            }
            (Job::RemoveWalFile(file), _) => {
                wal_file::remove(self, file).await.err().map(Event::JobFailed)
            }
            (Job::EraseWalFile(erasure), _) => {
                let result = Box::pin(self.erase_wal_file(&erasure)).await;
                Some(Event::WalFileErased(erasure, result))
            }
            (Job::WriteEpochs { text, .. }, OrderingToken::Epochs(dir, write)) => {
                let result = checkpoint_files::write_epochs(self, &dir, write, text, emit).await;
                failure_unless_removed(&dir, result)
            }
            (Job::Scrub { logs, bytes_per_second }, OrderingToken::Incarnations(incarnations)) => {
                // A scrub takes hours, and must not delay the shutdown of the broker.
                drop(running);
                let scrub = scrub::Scrub::new(self, bytes_per_second);
                Some(Event::Scrubbed(Box::pin(scrub.run(logs, &incarnations)).await))
            }
            (job, OrderingToken::Checkpoint(write)) => {
                Box::pin(self.write_checkpoint(job, write)).await
            }
            // `enqueue` gives every job the token that it needs.
            _ => None,
        };
        if let Some(event) = event {
            emit(event);
        }
    }

    /// Runs a job that replaces one of the shard's checkpoint files.
    async fn write_checkpoint(&self, job: Job, write: QueuedWrite) -> Option<Event> {
        match job {
            Job::WriteCheckpoint { file, entries, is_awaited } => {
                match checkpoint_files::write_offsets(self, file, write, &entries).await {
                    Ok(is_written) => {
                        (is_written && is_awaited).then_some(Event::CheckpointWritten(file))
                    }
                    Err(error) => Some(Event::JobFailed(error)),
                }
            }
            Job::WriteSegmentCheckpoints(content) => {
                let result =
                    segment_checkpoints::write_segment_checkpoints(self, write, content).await;
                result.err().map(Event::JobFailed)
            }
            _ => None,
        }
    }

    async fn open_partition(&self, dir: &DirGuard, request: Box<Open>) -> Event {
        let partition = request.partition;
        let result = open_partition::open(self, dir, request).await.map(Box::new);
        Event::Opened { partition, result }
    }

    /// Runs a job that reads segments, which may have been replaced since it was planned.
    async fn run_read(&self, job: Job, dir: &DirGuard, emit: &dyn Fn(Event)) -> Option<Event> {
        match job {
            Job::Read { read, slot, plan, .. } => {
                let plan = dir.sealed_files.redirect_read(plan);
                let result = cold_read::read(self, dir, plan).await;
                Some(Event::ReadDone { read, slot, result })
            }
            Job::Search { query, slot, on_disk, in_memory, target, .. } => {
                let on_disk = dir.sealed_files.redirect_searches(on_disk);
                let result =
                    timestamp_search::search(self, dir, &on_disk, &in_memory, target).await;
                Some(Event::SearchDone { query, slot, result })
            }
            Job::ReadCoordinatorLog { partition, segments, recent, .. } => {
                let segments = dir.sealed_files.redirect_segments(segments);
                Box::pin(read_log::read_log(self, dir, partition, (&segments, recent), emit)).await;
                None
            }
            _ => None,
        }
    }
}

/// Converts a batch on a helper thread, because compressing takes long.
async fn convert(storage: &Storage, conversion: Conversion) -> Result<ConvertedBatch, AppendError> {
    let Conversion { records, rules, target, now_ms, .. } = conversion;
    let mut steps = DECOMPRESSION_STEPS.into_iter();
    loop {
        let limit = steps.next().unwrap_or_default().min(rules.decompressed_bytes_max);
        let (records, limited) =
            (records.clone(), ProduceRules { decompressed_bytes_max: limit, ..rules });
        let work = move || convert_produce(&records, &limited, target, now_ms);
        let result = storage.decompress_within(limit, work).await.map_err(|error| {
            tracing::error!(%error, "cannot convert a batch to the compression of its topic");
            AppendError::Storage
        })?;
        let exceeds_limit =
            matches!(result, Err(BatchValidationError::TooLarge { max, .. }) if max == limit);
        if !exceeds_limit || limit == rules.decompressed_bytes_max || steps.len() == 0 {
            let (records, validated) = result?;
            return Ok(ConvertedBatch { records, validated });
        }
    }
}

/// The event of a job without a result.
fn failure_unless_removed(dir: &DirGuard, result: Result<(), StorageError>) -> Option<Event> {
    result.err().filter(|_| !dir.is_removed()).map(Event::JobFailed)
}
