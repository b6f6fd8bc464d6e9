//! Everything nondeterministic that a shard uses, behind one trait with two implementations.
//!
//! [`Env`] provides files, sockets, clocks, random numbers and tasks. [`ring`] implements it with io_uring or epoll on the
//! threads that [`runtime`] starts; [`sim`] simulates it from a seed in a single thread. Types that do I/O
//! have an `Env` type parameter; types without one cannot do I/O.

pub mod backend;
pub mod clock;
#[cfg(test)]
mod conformance_tests;
pub(crate) mod disk_turns;
pub mod host_check;
pub mod join_all;
pub mod network;
pub mod notify;
pub mod ring;
pub mod runtime;
pub mod shard_queue;
pub mod shortage;
pub mod sim;
pub(crate) mod taken_names;
mod task_panic;
pub mod timers;
pub mod write_progress;

use std::future::Future;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use self::network::Network;
use self::shortage::{Shortage, Shortages};
use crate::memory::{AlignedSlice, Pool, ReadTarget};
use crate::types::{Nanos, TimestampMs};

/// Whether an operation failed because the system lacked memory or file descriptors, which says nothing about the disk.
pub(crate) fn lacks_resources(error: &io::Error) -> bool {
    Shortage::of(error).is_some() || error.kind() == io::ErrorKind::Interrupted
}

/// The name under which the new content of a file is written before it replaces the old one.
pub(crate) fn temporary_path(path: &Path) -> PathBuf {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    temporary.into()
}

/// How to open a file. All modes use direct I/O where the file system has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading and writing.
    ReadWrite,
    /// Creates a file, which must not exist, for reading and writing. The file's name is not durable before
    /// [`Env::sync_dir`].
    CreateNew,
    /// Opens an existing file for reading.
    ReadOnly,
}

/// A time in which a shard does not receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pause {
    /// When it ends at the latest.
    pub until: Nanos,
    /// Whether the shard sleeps through completions and wake-ups. Otherwise the first one ends the pause, usually that of a commit.
    pub is_fixed: bool,
}

/// The environment of one shard. Cheap to clone. It stays on the shard's thread.
pub trait Env: Network + Clone + 'static {
    /// An open file.
    type File: File;

    /// Whether the kernel may take back the memory of caches. A simulation must not depend on when it does.
    const OFFERS_MEMORY: bool = true;

    /// Returns the monotonic time.
    fn now(&self) -> Nanos;
    /// Returns the wall-clock time in milliseconds since the Unix epoch.
    fn wall_ms(&self) -> TimestampMs;
    /// Returns 64 random bits.
    fn random(&self) -> u64;
    /// Starts a task on this shard's thread.
    fn spawn(&self, task: impl Future<Output = ()> + 'static);
    /// Submits the operations of the tasks that can run now, before tasks that are woken later run. Otherwise all are submitted
    /// together, and the kernel passes writes to the device only after it has executed the others.
    fn submit_early(&self) {}
    /// Begins a pause, so that the shard handles what arrives meanwhile together. Operations other than receives are still submitted,
    /// and a timer ends the pause. A backend may ignore this.
    fn defer_wake_ups(&self, _pause: Pause) {}
    /// Waits until `deadline`.
    fn sleep_until(&self, deadline: Nanos) -> impl Future<Output = ()>;
    /// Runs a computation that a client waits for on another thread, because it would take too long for this shard's thread.
    /// Computations run one after the other. Dropping the future does not stop the computation.
    fn compute_for_client<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>>;
    /// Runs a computation that no client waits for on another thread, which only uses processor time that is left over.
    fn compute_in_background<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>>;
    /// Returns the shard's memory pool.
    fn pool(&self) -> &Arc<Pool>;
    /// Returns the state of the shard's file operations that wait for descriptors or memory.
    fn shortages(&self) -> &Shortages;
    /// Returns how often the shard has slept, and how many system calls it took to wait, to submit operations and to wake it.
    fn sleeps_and_system_calls(&self) -> (u64, u64) {
        (0, 0)
    }
    /// Returns a handle that wakes this shard from any thread, which completes [`Env::notified`].
    fn waker(&self) -> Arc<dyn Wake>;
    /// Completes [`Env::notified`] from the shard's own thread, without a system call.
    fn notify(&self);
    /// Waits for the next [`Env::notify`] or wake-up; returns immediately if there was one since the last
    /// wait. Only the shard's driver may wait, and it must read its queues *after* this returns.
    fn notified(&self) -> impl Future<Output = ()>;
    /// Whether the shard has to leave the messages of other shards in its queue until a wake-up. With that, a simulation in one thread
    /// lets messages cross.
    fn delays_messages(&self) -> bool {
        false
    }

    /// Opens a file for direct I/O.
    fn open(&self, path: &Path, mode: OpenMode) -> impl Future<Output = io::Result<Self::File>>;
    /// Reads a small file as a whole, such as a checkpoint, snapshot or index. Returns `InvalidData` if it is
    /// larger than `bytes_max`.
    fn read_file(&self, path: &Path, bytes_max: usize)
    -> impl Future<Output = io::Result<Vec<u8>>>;
    /// Replaces a small file atomically and durably: writes and flushes a file with the suffix `.tmp`,
    /// renames it, and flushes the directory.
    fn write_file_atomically(
        &self,
        path: &Path,
        bytes: Bytes,
    ) -> impl Future<Output = io::Result<()>>;
    /// Creates a small file, after removing any file of that name. Neither its name nor its content is durable before
    /// [`Env::sync_file_system`].
    fn write_unflushed(&self, path: &Path, bytes: Bytes) -> impl Future<Output = io::Result<()>>;
    /// Creates a directory whose parent exists. Returns false if it exists already. This is not durable before [`Env::sync_dir`].
    fn create_one_dir(&self, path: &Path) -> impl Future<Output = io::Result<bool>>;
    /// Creates a directory and missing parents, durably. Succeeds if it exists already.
    fn create_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>>;
    /// Asks btrfs to overwrite the files that are created in a directory from now on in place, which needs no free space. Other file
    /// systems do that anyway, or cannot.
    fn disable_copy_on_write(&self, _dir: &Path) -> impl Future<Output = io::Result<()>> {
        async { Ok(()) }
    }
    /// Returns the entries of a directory, sorted by name.
    fn list_dir(&self, path: &Path) -> impl Future<Output = io::Result<Vec<DirEntry>>>;
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> impl Future<Output = io::Result<()>>;
    /// Removes a directory with everything in it.
    fn remove_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>>;
    /// Renames a file or directory. This is not durable before [`Env::sync_dir`] of both directories.
    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>>;
    /// Gives a file a second name. This is not durable before [`Env::sync_dir`] of the new name's directory.
    fn link_file(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>>;
    /// Makes creations, renames and removals in a directory durable.
    fn sync_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>>;
    /// Identifies the file system of a file or directory. Returns `None` if [`Env::sync_file_system`] is not reliable there.
    fn flushable_file_system(&self, path: &Path) -> impl Future<Output = io::Result<Option<u64>>>;
    /// Makes all completed changes on the file system of `file` durable. Fails if any write to that file system has failed in the
    /// background since `file` was opened.
    fn sync_file_system(&self, file: &Self::File) -> impl Future<Output = io::Result<()>>;
}

/// One entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirEntry {
    /// The directory's path joined with the name.
    pub path: PathBuf,
    /// The name within the directory.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_dir: bool,
}

/// An open file. Clones share it, and dropping the last one closes it.
///
/// Positions and lengths of reads and writes must be multiples of [`crate::limits::BLOCK_BYTES`].
pub trait File: Clone + 'static {
    /// Reads `len` bytes at `position`, or fewer at the end of the file.
    fn read_at(&self, position: u64, len: usize) -> impl Future<Output = io::Result<Bytes>>;
    /// Reads the bytes at `position` into a range of `target`. Returns that with their number, which is lower at the end of the file.
    fn read_into<T: ReadTarget>(
        &self,
        position: u64,
        mut target: T,
        range: Range<usize>,
    ) -> impl Future<Output = io::Result<(T, usize)>> {
        async move {
            let bytes = self.read_at(position, range.len()).await?;
            target.bytes()[range][..bytes.len()].copy_from_slice(&bytes);
            Ok((target, bytes.len()))
        }
    }
    /// Writes all slices, one after the other, from `position` on. This is not durable before
    /// [`File::sync_data`].
    fn write_at(
        &self,
        position: u64,
        slices: Vec<AlignedSlice>,
    ) -> impl Future<Output = io::Result<()>>;
    /// Does the same as [`File::write_at`] and makes these bytes durable. Unlike [`File::sync_data`], it may
    /// leave earlier writes undurable.
    fn write_durably(
        &self,
        position: u64,
        slices: Vec<AlignedSlice>,
    ) -> impl Future<Output = io::Result<()>> {
        async move {
            self.write_at(position, slices).await?;
            self.sync_data().await
        }
    }
    /// Makes completed writes durable, with the metadata that is needed to read them (size, extents).
    fn sync_data(&self) -> impl Future<Output = io::Result<()>>;
    /// Keeps writes to this file from waiting for other operations of the shard. It is meant for one write at a time.
    fn prioritize_writes(&self) {}
    /// Reserves disk space for bytes `0..len`, and extends the file with zeros if it is shorter.
    fn allocate(&self, len: u64) -> impl Future<Output = io::Result<()>>;
    /// Sets the file's length. This is not durable before [`File::sync_data`].
    fn truncate(&self, len: u64) -> impl Future<Output = io::Result<()>>;
    /// Returns the file's length in bytes.
    fn size(&self) -> impl Future<Output = io::Result<u64>>;
    /// Returns how many names the file has. A file with more than one must not be changed.
    ///
    /// # Errors
    /// The system's error.
    fn link_count(&self) -> io::Result<u64>;
    /// Returns when the file was last modified, in milliseconds since the Unix epoch.
    fn modified_ms(&self) -> impl Future<Output = io::Result<TimestampMs>>;
    /// Returns a position after which the file contains only zeros, such as the end of the last extent with
    /// data. Returns the file's length if the file system does not know.
    fn written_end(&self) -> impl Future<Output = io::Result<u64>>;
}

/// Wakes a shard from any thread.
pub trait Wake: Send + Sync {
    /// Makes the shard run an event-loop iteration soon.
    fn wake(&self);
}
