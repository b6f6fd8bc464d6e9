//! One flush of the whole file system for many jobs, instead of flushes for each file and directory.
//!
//! A job that shares flushes does its work without any, releases its permit, and reports its result after a flush of the file system
//! that began later. The shard therefore sees only durable results, as with any other job.
//! `docs/internals/decisions/0035-shared-flushes.md` explains which jobs can do that.

use std::cell::{Cell, OnceCell, RefCell};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;
use millrace_base::limits::{
    SHARED_FLUSH_DELAY_MS, SHARED_FLUSH_JOBS_MIN, SHARED_FLUSH_SHARD_JOBS_MIN,
};
use millrace_io::EnvFile;
use millrace_io::{OpenMode, temporary_path};

use crate::log::meta_properties::META_PROPERTIES;
use crate::shard::event::StorageError;
use crate::storage::scheduler::semaphore::Semaphore;
use crate::storage::write::seal::replace_file;
use crate::storage::{Storage, storage_error};

/// The flushes of the file system that holds a shard's log directory.
pub struct SharedFlush<F> {
    /// `None` if the file system cannot be flushed as a whole.
    file_system: OnceCell<Option<FileSystem<F>>>,
    /// Their turn is also held while the file system is examined.
    whole: Rounds,
    /// The flushes of the log directory alone.
    names: Rounds,
    /// Each job that shares flushes has a clone.
    sharing_jobs: Rc<()>,
    jobs_min: Cell<usize>,
    /// A later flush proves nothing about one that has failed.
    failure: OnceCell<StorageError>,
}

/// Flushes that run one at a time. The jobs that arrive during one share the next.
struct Rounds {
    turn: Semaphore,
    started: Cell<u64>,
    completed: Cell<u64>,
}

impl Rounds {
    fn new() -> Self {
        Self { turn: Semaphore::new(1), started: Cell::new(0), completed: Cell::new(0) }
    }

    /// Waits for a flush that begins after this call. Unless another job does it, runs `prepare` and then `flush`.
    async fn join<E>(
        &self,
        prepare: impl AsyncFnOnce() -> Result<(), E>,
        flush: impl AsyncFnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let earlier = self.started.get();
        let _turn = self.turn.acquire().await;
        if self.completed.get() <= earlier {
            prepare().await?;
            self.started.update(|started| started + 1);
            flush().await?;
            self.completed.set(self.started.get());
        }
        Ok(())
    }
}

struct FileSystem<F> {
    id: u64,
    /// Any of its files. It stays open, because a flush reports only the errors since it was opened.
    file: F,
}

impl<F> Default for SharedFlush<F> {
    fn default() -> Self {
        Self {
            file_system: OnceCell::new(),
            whole: Rounds::new(),
            names: Rounds::new(),
            sharing_jobs: Rc::default(),
            jobs_min: Cell::new(SHARED_FLUSH_JOBS_MIN.get()),
            failure: OnceCell::new(),
        }
    }
}

impl<F> SharedFlush<F> {
    /// Notes how many shards the log directory has. They open and close their partitions at the same time.
    pub fn set_shards(&self, shards: usize) {
        self.jobs_min
            .set((SHARED_FLUSH_JOBS_MIN.get() / shards).max(SHARED_FLUSH_SHARD_JOBS_MIN.get()));
    }
}

/// How one job makes its changes durable. By default it flushes each of them.
#[derive(Debug, Default)]
pub(crate) struct Flushes {
    sharing: Option<Rc<()>>,
    /// Files whose new content waits in a temporary file.
    replaced: RefCell<Vec<PathBuf>>,
}

impl Flushes {
    /// Whether the job may leave changes to [`Flushes::finish`]. If so, everything that earlier processes wrote is durable already.
    pub fn is_shared(&self) -> bool {
        self.sharing.is_some()
    }

    /// Replaces a small file atomically. With shared flushes, it keeps its old content until [`Flushes::finish`].
    pub async fn replace_file(
        &self,
        storage: &Storage,
        path: &Path,
        content: Bytes,
    ) -> Result<(), StorageError> {
        if !self.is_shared() {
            return replace_file(storage, path, content).await;
        }
        let written = storage.env().write_unflushed(&temporary_path(path), content).await;
        written.map_err(|error| storage_error("write", path, error))?;
        self.replaced.borrow_mut().push(path.to_owned());
        Ok(())
    }

    /// Makes the changes of the job durable. That includes a job that has failed, because its next attempt trusts the names that it finds.
    pub async fn finish<T>(
        self,
        storage: &Storage,
        result: Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        if !self.is_shared() {
            return result;
        }
        storage.flush_file_system().await?;
        let (value, replaced) = (result?, self.replaced.take());
        if replaced.is_empty() {
            return Ok(value);
        }
        let rename_all = async {
            for path in &replaced {
                let renamed = storage.env().rename(&temporary_path(path), path).await;
                renamed.map_err(|error| storage_error("write", path, error))?;
            }
            Ok(value)
        };
        let result = storage.in_turn(Box::pin(rename_all)).await;
        storage.flush_file_system().await?;
        result
    }
}

impl Storage {
    /// Makes the names in the log directory durable.
    pub(super) async fn flush_log_dir(&self) -> io::Result<()> {
        let flush = async || self.in_turn(self.env().sync_dir(self.log_dir())).await;
        self.0.shared_flush.names.join(async || Ok(()), flush).await
    }

    /// Whether so many jobs are running that they should share flushes. A job asks before it waits for anything.
    pub(crate) fn has_many_jobs(&self) -> bool {
        self.running_jobs() >= self.0.shared_flush.jobs_min.get()
    }

    /// Like [`Storage::has_many_jobs`], but reads and writes do not make a new partition wait for the whole file system.
    pub(crate) fn opens_many_partitions(&self) -> bool {
        Rc::strong_count(&self.0.opening_jobs) > self.0.shared_flush.jobs_min.get()
    }

    /// Decides how a job flushes its changes in the directory of a partition.
    pub(crate) async fn flushes_in(&self, dir: &Path, wants_to_share: bool) -> Flushes {
        let sharing = if wants_to_share { Box::pin(self.begin_sharing(dir)).await } else { None };
        Flushes { sharing, ..Flushes::default() }
    }

    async fn begin_sharing(&self, dir: &Path) -> Option<Rc<()>> {
        let shared = &self.0.shared_flush;
        if shared.file_system.get().is_none() {
            let _turn = shared.whole.turn.acquire().await;
            if shared.file_system.get().is_none() {
                let opened = Box::pin(self.open_file_system()).await.unwrap_or_else(|error| {
                    tracing::info!(log_dir = %self.log_dir().display(), %error,
                        "cannot flush the file system as a whole: flushing each file instead");
                    None
                });
                shared.file_system.get_or_init(|| opened);
            }
        }
        let file_system = shared.file_system.get()?.as_ref()?;
        // The directory may be a mount point or a symbolic link.
        let is_inside = match self.in_turn(self.env().flushable_file_system(dir)).await {
            Ok(id) => id == Some(file_system.id),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        if !is_inside || shared.failure.get().is_some() {
            return None;
        }
        let is_first = || Rc::strong_count(&shared.sharing_jobs) == 1;
        if is_first() {
            let _turn = shared.whole.turn.acquire().await;
            // This takes the errors that other files have had meanwhile. No job depends on it.
            if is_first()
                && let Err(error) = Box::pin(self.env().sync_file_system(&file_system.file)).await
            {
                tracing::warn!(log_dir = %self.log_dir().display(), %error, "the file system reports an earlier write error");
            }
        }
        Some(Rc::clone(&shared.sharing_jobs))
    }

    /// Finds out whether the file system of the log directory can be flushed as a whole, and does so.
    async fn open_file_system(&self) -> io::Result<Option<FileSystem<EnvFile>>> {
        let (env, path) = (self.env(), self.log_dir().join(META_PROPERTIES));
        let Some(id) = env.flushable_file_system(self.log_dir()).await? else { return Ok(None) };
        if env.flushable_file_system(&path).await? != Some(id) {
            return Ok(None);
        }
        let file = env.open(&path, OpenMode::ReadOnly).await?;
        env.sync_file_system(&file).await?;
        Ok(Some(FileSystem { id, file }))
    }

    /// Waits for a flush of the file system that begins after this call.
    async fn flush_file_system(&self) -> Result<(), StorageError> {
        let (env, shared) = (self.env(), &self.0.shared_flush);
        let file_system = shared.file_system.get().and_then(Option::as_ref);
        let file = &file_system.expect("jobs share flushes only if that is possible").file;
        let prepare = async || {
            shared.failure.get().cloned().map_or(Ok(()), Err)?;
            env.sleep_until(env.now().plus_ms(SHARED_FLUSH_DELAY_MS.get())).await;
            Ok(())
        };
        let flush = async || {
            Box::pin(env.sync_file_system(file)).await.map_err(|error| {
                let failure = storage_error("flush the file system of", self.log_dir(), error);
                // Jobs are repeated after a full disk, and would then trust what this flush has lost.
                shared.failure.get_or_init(|| StorageError { is_full: false, ..failure }).clone()
            })
        };
        shared.whole.join(prepare, flush).await
    }
}
