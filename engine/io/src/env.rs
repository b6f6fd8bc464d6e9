//! The environment of a shard: its clocks, tasks and files.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::Few;
use millrace_formats::types::{Nanos, ShardId, TimestampMs};

use crate::dispatch::{dispatch, real_or_simulated};
use crate::file::{DirEntry, File, OpenMode};
use crate::memory::{AlignedSlice, Pool, ReadTarget};
use crate::ring::{RingEnv, RingFile, reactor};
use crate::shortage::Shortages;
#[cfg(feature = "simulation")]
use crate::sim::env::{SimEnv, SimFile};
use crate::wake::{Pause, Wake};

real_or_simulated! {
    /// The environment of one shard. Cheap to clone. It stays on the shard's thread.
    #[derive(Clone)]
    Env(RingEnv, SimEnv)
}

real_or_simulated! {
    /// A file that [`Env::open`] has opened.
    #[derive(Clone)]
    EnvFile(RingFile, SimFile)
}

/// An operation on a path. It is boxed, so that its code and its destructor are not compiled into each of its many callers.
type PathOperation<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + 'a>>;

impl Env {
    /// Returns the shard's index.
    pub fn shard(&self) -> ShardId {
        dispatch!(self, it => it.shard())
    }

    /// Whether the kernel may take back the memory of caches. A simulation must not depend on when it does.
    pub const fn offers_memory(&self) -> bool {
        matches!(self, Self::Ring(_))
    }

    /// Returns the controls of a simulated shard.
    ///
    /// # Panics
    /// If the shard is real.
    #[cfg(feature = "simulation")]
    pub fn simulated(&self) -> &SimEnv {
        let Self::Sim(it) = self else { panic!("the shard is not simulated") };
        it
    }

    #[cfg(test)]
    pub(crate) fn ring(&self) -> &crate::ring::Ring {
        let Self::Ring(it) = self else { panic!("the shard is simulated") };
        it.ring()
    }

    /// Returns the monotonic time.
    pub fn now(&self) -> Nanos {
        dispatch!(self, it => it.now())
    }

    /// Returns the wall-clock time in milliseconds since the Unix epoch.
    pub fn wall_ms(&self) -> TimestampMs {
        dispatch!(self, it => it.wall_ms())
    }

    /// Returns 64 random bits.
    pub fn random(&self) -> u64 {
        dispatch!(self, it => it.random())
    }

    /// Starts a task on this shard's thread.
    pub fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let task = Box::pin(task);
        dispatch!(self, it => it.spawn(task))
    }

    /// Submits the operations of the tasks that can run now, before tasks that are woken later run. Otherwise all are submitted
    /// together, and the kernel passes writes to the device only after it has executed the others.
    pub fn submit_early(&self) {
        match self {
            Self::Ring(it) => reactor::submit_early(it.ring()),
            #[cfg(feature = "simulation")]
            Self::Sim(_) => {}
        }
    }

    /// Begins a pause, so that the shard handles what arrives meanwhile together. Operations other than receives are still submitted,
    /// and a timer ends the pause. A backend may ignore this.
    pub fn defer_wake_ups(&self, pause: Pause) {
        match self {
            Self::Ring(it) => it.ring().defer_wake_ups(pause),
            #[cfg(feature = "simulation")]
            Self::Sim(_) => {}
        }
    }

    /// Waits until `deadline`.
    pub async fn sleep_until(&self, deadline: Nanos) {
        dispatch!(self, it => it.sleep_until(deadline).await)
    }

    /// Runs a computation that a client waits for on another thread, because it would take too long for this shard's thread.
    /// Computations run one after the other. Dropping the future does not stop the computation.
    pub async fn compute_for_client<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        dispatch!(self, it => it.compute_for_client(work).await)
    }

    /// Runs a computation that no client waits for on another thread, which only uses processor time that is left over.
    pub async fn compute_in_background<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        dispatch!(self, it => it.compute_in_background(work).await)
    }

    /// Returns the shard's memory pool.
    pub fn pool(&self) -> &Arc<Pool> {
        dispatch!(self, it => it.pool())
    }

    /// Returns the state of the shard's file operations that wait for descriptors or memory.
    pub fn shortages(&self) -> &Shortages {
        dispatch!(self, it => it.shortages())
    }

    /// Returns how often the shard has slept, and how many system calls it took to wait, to submit operations and to wake it.
    pub fn sleeps_and_system_calls(&self) -> (u64, u64) {
        match self {
            Self::Ring(it) => it.ring().sleeps_and_system_calls(),
            #[cfg(feature = "simulation")]
            Self::Sim(_) => (0, 0),
        }
    }

    /// Lets a simulated shard spend the time that this many batches of clients cost.
    #[inline]
    #[cfg_attr(
        not(feature = "simulation"),
        expect(unused_variables, reason = "real batches take real time")
    )]
    pub fn spend_on_batches(&self, count: usize) {
        #[cfg(feature = "simulation")]
        if let Self::Sim(it) = self {
            it.spend_on_batches(count);
        }
    }

    /// For how long the shard's thread has been busy, and the one that computes for its clients. That is their CPU time, and for a pinned
    /// shard also the time that it has waited for its core. A simulated shard counts only the costs of batches.
    #[must_use]
    pub fn busy_times(&self) -> [Nanos; 2] {
        match self {
            Self::Ring(it) => it.busy_times(),
            #[cfg(feature = "simulation")]
            Self::Sim(it) => [it.cpu_time(), Nanos(0)],
        }
    }

    /// Returns a handle that wakes this shard from any thread, which completes [`Env::notified`].
    pub fn waker(&self) -> Arc<dyn Wake> {
        dispatch!(self, it => it.waker())
    }

    /// Completes [`Env::notified`] from the shard's own thread, without a system call.
    pub fn notify(&self) {
        dispatch!(self, it => it.notify())
    }

    /// Waits for the next [`Env::notify`] or wake-up; returns immediately if there was one since the last
    /// wait. Only the shard's driver may wait, and it must read its queues *after* this returns.
    pub async fn notified(&self) {
        dispatch!(self, it => it.notified().await)
    }

    /// Whether the shard has to leave the messages of other shards in its queue until a wake-up. With that, a simulation in one thread
    /// lets messages cross.
    pub fn delays_messages(&self) -> bool {
        match self {
            Self::Ring(_) => false,
            #[cfg(feature = "simulation")]
            Self::Sim(it) => it.delays_messages(),
        }
    }

    /// Opens a file for direct I/O.
    pub fn open<'a>(&'a self, path: &'a Path, mode: OpenMode) -> PathOperation<'a, EnvFile> {
        Box::pin(async move {
            match self {
                Self::Ring(it) => it.file_system().open(path, mode).await.map(EnvFile::Ring),
                #[cfg(feature = "simulation")]
                Self::Sim(it) => it.open(path, mode).await.map(EnvFile::Sim),
            }
        })
    }

    /// Reads a small file as a whole, such as a checkpoint, snapshot or index. Returns `InvalidData` if it is
    /// larger than `bytes_max`.
    pub fn read_file<'a>(&'a self, path: &'a Path, bytes_max: usize) -> PathOperation<'a, Vec<u8>> {
        Box::pin(
            async move { dispatch!(self, it => it.file_system().read_file(path, bytes_max).await) },
        )
    }

    /// Replaces a small file atomically and durably: writes and flushes a file with the suffix `.tmp`,
    /// renames it, and flushes the directory.
    pub fn write_file_atomically<'a>(
        &'a self,
        path: &'a Path,
        bytes: Bytes,
    ) -> PathOperation<'a, ()> {
        Box::pin(async move {
            dispatch!(self, it => it.file_system().write_file_atomically(path, bytes).await)
        })
    }

    /// Creates a small file, after removing any file of that name. Neither its name nor its content is durable before
    /// [`Env::sync_file_system`].
    pub fn write_unflushed<'a>(&'a self, path: &'a Path, bytes: Bytes) -> PathOperation<'a, ()> {
        Box::pin(async move {
            dispatch!(self, it => it.file_system().write_unflushed(path, bytes).await.map(drop))
        })
    }

    /// Creates a directory whose parent exists. Returns false if it exists already. This is not durable before [`Env::sync_dir`].
    pub fn create_one_dir<'a>(&'a self, path: &'a Path) -> PathOperation<'a, bool> {
        Box::pin(async move { dispatch!(self, it => it.file_system().create_one_dir(path).await) })
    }

    /// Creates a directory and missing parents, durably. Succeeds if it exists already.
    pub fn create_dir<'a>(&'a self, path: &'a Path) -> PathOperation<'a, ()> {
        Box::pin(async move { dispatch!(self, it => it.file_system().create_dir(path).await) })
    }

    /// Asks btrfs to overwrite the files that are created in a directory from now on in place, which needs no free space. Other file
    /// systems do that anyway, or cannot.
    pub fn disable_copy_on_write<'a>(&'a self, dir: &'a Path) -> PathOperation<'a, ()> {
        Box::pin(async move {
            match self {
                Self::Ring(it) => it.file_system().disable_copy_on_write(dir).await,
                #[cfg(feature = "simulation")]
                Self::Sim(_) => Ok(()),
            }
        })
    }

    /// Returns the entries of a directory, sorted by name.
    pub fn list_dir<'a>(&'a self, path: &'a Path) -> PathOperation<'a, Vec<DirEntry>> {
        Box::pin(async move { dispatch!(self, it => it.file_system().list_dir(path).await) })
    }

    /// Like [`Env::list_dir`] for several directories, which share one turn of the helper thread.
    pub fn list_dirs<'a>(&'a self, paths: &'a [PathBuf]) -> PathOperation<'a, Vec<Vec<DirEntry>>> {
        Box::pin(async move { dispatch!(self, it => it.file_system().list_dirs(paths).await) })
    }

    /// Removes a file.
    pub fn remove_file<'a>(&'a self, path: &'a Path) -> PathOperation<'a, ()> {
        Box::pin(async move { dispatch!(self, it => it.file_system().remove_file(path).await) })
    }

    /// Removes a directory with everything in it.
    pub fn remove_dir<'a>(&'a self, path: &'a Path) -> PathOperation<'a, ()> {
        Box::pin(async move { dispatch!(self, it => it.file_system().remove_dir(path).await) })
    }

    /// Removes a directory if it has only files, of at most `bytes_max` together. Returns false if it has changed nothing.
    pub fn remove_small_dir<'a>(
        &'a self,
        path: &'a Path,
        bytes_max: u64,
    ) -> PathOperation<'a, bool> {
        Box::pin(async move {
            dispatch!(self, it => it.file_system().remove_small_dir(path, bytes_max).await)
        })
    }

    /// Renames a file or directory. This is not durable before [`Env::sync_dir`] of both directories.
    pub fn rename<'a>(&'a self, from: &'a Path, to: &'a Path) -> PathOperation<'a, ()> {
        Box::pin(async move { dispatch!(self, it => it.file_system().rename(from, to).await) })
    }

    /// Gives a file a second name. This is not durable before [`Env::sync_dir`] of the new name's directory.
    pub fn link_file<'a>(&'a self, from: &'a Path, to: &'a Path) -> PathOperation<'a, ()> {
        Box::pin(async move { dispatch!(self, it => it.file_system().link_file(from, to).await) })
    }

    /// Whether a path is a file, and no symbolic link, on a file system that overwrites blocks without allocating new ones.
    pub fn overwrites_in_place<'a>(&'a self, path: &'a Path) -> PathOperation<'a, bool> {
        Box::pin(
            async move { dispatch!(self, it => it.file_system().overwrites_in_place(path).await) },
        )
    }

    /// The free space of the file system that has a path, or `u64::MAX` if it reports no size.
    pub fn free_bytes<'a>(&'a self, path: &'a Path) -> PathOperation<'a, u64> {
        Box::pin(async move { dispatch!(self, it => it.file_system().free_bytes(path).await) })
    }

    /// Makes creations, renames and removals in a directory durable.
    pub fn sync_dir<'a>(&'a self, path: &'a Path) -> PathOperation<'a, ()> {
        Box::pin(async move { dispatch!(self, it => it.file_system().sync_dir(path).await) })
    }

    /// Identifies the file system of a file or directory. Returns `None` if [`Env::sync_file_system`] is not reliable there.
    pub fn flushable_file_system<'a>(&'a self, path: &'a Path) -> PathOperation<'a, Option<u64>> {
        Box::pin(async move { dispatch!(self, it => it.flushable_file_system(path).await) })
    }

    /// Makes all completed changes on the file system of `file` durable. Fails if any write to that file system has failed in the
    /// background since `file` was opened.
    pub async fn sync_file_system(&self, file: &EnvFile) -> io::Result<()> {
        match (self, file) {
            (Self::Ring(it), EnvFile::Ring(file)) => it.sync_file_system(file).await,
            #[cfg(feature = "simulation")]
            (Self::Sim(it), EnvFile::Sim(file)) => it.sync_file_system(file).await,
            #[cfg(feature = "simulation")]
            _ => unreachable!("a simulation shares nothing with real shards"),
        }
    }
}

impl File for EnvFile {
    async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        dispatch!(self, it => it.read_at(position, len).await)
    }

    async fn read_into<T: ReadTarget>(
        &self,
        position: u64,
        target: T,
        range: Range<usize>,
    ) -> io::Result<(T, usize)> {
        dispatch!(self, it => it.read_into(position, target, range).await)
    }

    async fn write_at(
        &self,
        position: u64,
        slices: impl Into<Few<AlignedSlice>>,
    ) -> io::Result<()> {
        dispatch!(self, it => it.write_at(position, slices).await)
    }

    async fn write_durably(
        &self,
        position: u64,
        slices: impl Into<Few<AlignedSlice>>,
    ) -> io::Result<()> {
        dispatch!(self, it => it.write_durably(position, slices).await)
    }

    async fn sync_data(&self) -> io::Result<()> {
        dispatch!(self, it => it.sync_data().await)
    }

    fn prioritize_writes(&self) {
        dispatch!(self, it => it.prioritize_writes())
    }

    async fn allocate(&self, len: u64) -> io::Result<()> {
        dispatch!(self, it => it.allocate(len).await)
    }

    async fn truncate(&self, len: u64) -> io::Result<()> {
        dispatch!(self, it => it.truncate(len).await)
    }

    async fn size(&self) -> io::Result<u64> {
        dispatch!(self, it => it.size().await)
    }

    fn link_count(&self) -> io::Result<u64> {
        dispatch!(self, it => it.link_count())
    }

    async fn modified_ms(&self) -> io::Result<TimestampMs> {
        dispatch!(self, it => it.modified_ms().await)
    }

    async fn written_end(&self) -> io::Result<u64> {
        dispatch!(self, it => it.written_end().await)
    }
}
