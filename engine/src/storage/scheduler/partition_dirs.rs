//! Incarnations of partition directories.
//!
//! A topic may be deleted and created again with the same name while jobs of the old topic still run. Each
//! job holds a guard on the current incarnation of its directory. A removal ends the incarnation, waits until
//! all guards are dropped, and only then releases the name, so that a job of the old topic never writes to
//! the new partition.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use millrace_formats::types::Offset;
use millrace_io::taken_names::TakenName;

use crate::storage::first_segment::FirstSegmentMarker;
use crate::storage::recycling::state::Recycling;
use crate::storage::scheduler::latest_wins_queue::LatestWinsQueue;
use crate::storage::scheduler::semaphore::Semaphore;
use crate::storage::sealed_files::SealedFiles;
use crate::storage::transaction_indexes::TransactionIndexes;
use crate::storage::write::delete::DelayedRemoval;

/// One incarnation of a partition's directory.
#[derive(Debug)]
pub struct PartitionDir {
    /// Unique for each incarnation within the shard.
    pub incarnation: u64,
    pub path: Arc<Path>,
    /// Writes to `leader-epoch-checkpoint`.
    pub epoch_writer: LatestWinsQueue,
    /// Serializes deletions of segments. If a later one ran first, a crash could leave a gap in the log.
    pub segment_deletions: Semaphore,
    /// Held while a segment is renamed for its deletion or replaced by a copy, and never while waiting for another job.
    pub segment_names: Semaphore,
    /// Whether a deletion of segments has started and not finished.
    pub is_deleting_segments: Cell<bool>,
    pub first_segment: FirstSegmentMarker,
    /// The producer snapshots at the ends of sealed segments that have no file yet, by offset.
    pub unwritten_snapshots: RefCell<BTreeMap<Offset, Bytes>>,
    /// Held to write a producer snapshot.
    pub snapshot_writes: Semaphore,
    /// Access to the files of sealed segments.
    pub sealed_files: SealedFiles,
    pub transaction_indexes: TransactionIndexes,
    /// Cloned by jobs that read segments for so long that these may be deleted meanwhile.
    pub long_reads: Rc<()>,
    /// The same for the one segment that the scrub reads.
    pub scrubbed: Cell<Option<Offset>>,
    pub recycling: Recycling,
    /// Deleted segments whose files wait for their removal, by the base offset of the first.
    pub delayed_removals: RefCell<BTreeMap<Offset, DelayedRemoval>>,
    guards: Cell<usize>,
    /// Those of the guards whose jobs remove old bytes, which can take long.
    slow_guards: Cell<usize>,
    is_leaving: Cell<bool>,
    is_removed: Cell<bool>,
    is_name_free: Cell<bool>,
    /// The incarnation before this one, until it has released the name.
    previous: RefCell<Option<Rc<PartitionDir>>>,
    waiters: RefCell<Vec<Waker>>,
}

impl PartitionDir {
    /// Whether the partition is being removed, so that errors of its jobs do not matter.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.is_removed.get()
    }

    /// Whether a job may be reading a deleted segment, whose file must then stay unchanged.
    pub fn may_be_read(&self, base: Offset) -> bool {
        Rc::strong_count(&self.long_reads) > 1 || self.scrubbed.get() == Some(base)
    }

    /// Whether the partition is about to move to another shard, so that work which takes long must not continue here.
    pub fn is_leaving(&self) -> bool {
        self.is_leaving.get()
    }

    pub fn set_leaving(&self, is_leaving: bool) {
        self.is_leaving.set(is_leaving);
        self.wake();
    }

    /// Whether a job is running that can take long.
    pub fn has_slow_jobs(&self) -> bool {
        self.slow_guards.get() > 0
            || Rc::strong_count(&self.long_reads) > 1
            || self.scrubbed.get().is_some()
    }

    fn wake(&self) {
        for waker in self.waiters.take() {
            waker.wake();
        }
    }

    async fn wait_until(&self, mut is_met: impl FnMut(&Self) -> bool) {
        poll_fn(|cx| {
            if is_met(self) {
                return Poll::Ready(());
            }
            self.waiters.borrow_mut().push(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Waits until the previous incarnation has released the name.
    pub async fn wait_for_previous(&self) {
        let previous = self.previous.borrow().clone();
        if let Some(previous) = previous {
            previous.wait_until(|previous| previous.is_name_free.get()).await;
            *self.previous.borrow_mut() = None;
        }
    }
}

/// Keeps an incarnation of a directory from being removed.
#[derive(Debug)]
pub struct DirGuard {
    dir: Rc<PartitionDir>,
    is_slow: bool,
}

impl DirGuard {
    /// Lets the directory be removed or moved to another shard during a wait. Returns a guard for slow work unless that has begun.
    pub async fn release_during(self, wait: impl Future<Output = ()>) -> Option<Self> {
        let dir = Rc::clone(&self.dir);
        drop(self);
        wait.await;
        dir.wait_until(|dir| !dir.is_leaving() || dir.is_removed()).await;
        (!dir.is_removed()).then(|| Self::of(dir, true))
    }

    /// Whether no job has a guard.
    pub fn is_only_guard(&self) -> bool {
        self.guards.get() == 1
    }

    fn new(dir: Rc<PartitionDir>) -> Self {
        Self::of(dir, false)
    }

    fn of(dir: Rc<PartitionDir>, is_slow: bool) -> Self {
        dir.guards.update(|count| count + 1);
        dir.slow_guards.update(|count| count + usize::from(is_slow));
        Self { dir, is_slow }
    }
}

impl std::ops::Deref for DirGuard {
    type Target = PartitionDir;

    fn deref(&self) -> &PartitionDir {
        &self.dir
    }
}

impl Clone for DirGuard {
    fn clone(&self) -> Self {
        Self::of(Rc::clone(&self.dir), self.is_slow)
    }
}

impl Drop for DirGuard {
    fn drop(&mut self) {
        self.slow_guards.update(|count| count - usize::from(self.is_slow));
        let remaining = self.guards.get() - 1;
        self.guards.set(remaining);
        if remaining == 0 {
            self.wake();
        }
    }
}

/// The removal of a directory.
#[derive(Debug)]
pub struct DirRemoval {
    dirs: PartitionDirs,
    dir: Rc<PartitionDir>,
    _name: Option<TakenName>,
}

impl DirRemoval {
    /// Also keeps other shards from using the name, until the removal is dropped.
    pub(crate) fn holding(self, name: TakenName) -> Self {
        Self { _name: Some(name), ..self }
    }

    pub fn dir(&self) -> &PartitionDir {
        &self.dir
    }

    /// Waits until the previous incarnation has been removed and no job uses this one.
    pub async fn wait_for_guards(&self) {
        self.dir.wait_for_previous().await;
        self.dir.wait_until(|dir| dir.guards.get() == 0).await;
    }

    /// Lets the next incarnation use the name.
    pub fn release_name(&self) {
        self.dir.is_name_free.set(true);
        self.dir.wake();
        let mut table = self.dirs.0.borrow_mut();
        if table.current.get(&self.dir.path).is_some_and(|dir| Rc::ptr_eq(dir, &self.dir)) {
            table.current.remove(&self.dir.path);
        }
    }
}

#[derive(Debug, Default)]
struct DirTable {
    current: BTreeMap<Arc<Path>, Rc<PartitionDir>>,
    next_incarnation: u64,
}

impl DirTable {
    fn current_or_new(&mut self, path: &Arc<Path>) -> Rc<PartitionDir> {
        let current = self.current.get(path);
        if let Some(current) = current
            && !current.is_removed()
        {
            return Rc::clone(current);
        }
        let previous = current.cloned();
        self.next_incarnation += 1;
        let dir = Rc::new(PartitionDir {
            incarnation: self.next_incarnation,
            path: Arc::clone(path),
            epoch_writer: LatestWinsQueue::default(),
            segment_deletions: Semaphore::new(1),
            is_deleting_segments: Cell::new(false),
            first_segment: FirstSegmentMarker::default(),
            unwritten_snapshots: RefCell::default(),
            snapshot_writes: Semaphore::new(1),
            sealed_files: SealedFiles::default(),
            transaction_indexes: TransactionIndexes::default(),
            long_reads: Rc::default(),
            scrubbed: Cell::default(),
            segment_names: Semaphore::new(1),
            recycling: Recycling::default(),
            delayed_removals: RefCell::default(),
            guards: Cell::new(0),
            slow_guards: Cell::new(0),
            is_leaving: Cell::new(false),
            is_removed: Cell::new(false),
            is_name_free: Cell::new(false),
            previous: RefCell::new(previous),
            waiters: RefCell::default(),
        });
        self.current.insert(Arc::clone(path), Rc::clone(&dir));
        dir
    }
}

/// The partition directories that jobs of a shard have used. Clones share the table.
#[derive(Debug, Clone, Default)]
pub struct PartitionDirs(Rc<RefCell<DirTable>>);

impl PartitionDirs {
    /// Returns a guard on the current incarnation of a directory.
    #[must_use]
    pub fn acquire(&self, path: &Arc<Path>) -> DirGuard {
        DirGuard::new(self.0.borrow_mut().current_or_new(path))
    }

    /// Returns guards on the current incarnations of all directories.
    pub fn acquire_all(&self) -> Vec<DirGuard> {
        let table = self.0.borrow();
        table.current.values().filter(|dir| !dir.is_removed()).cloned().map(DirGuard::new).collect()
    }

    /// Ends the current incarnation of a directory. The next [`PartitionDirs::acquire`] starts a new one.
    #[must_use]
    pub fn begin_removal(&self, path: &Arc<Path>) -> DirRemoval {
        let dir = self.0.borrow_mut().current_or_new(path);
        dir.is_removed.set(true);
        DirRemoval { dirs: self.clone(), dir, _name: None }
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn new_incarnation_waits_until_the_old_one_is_removed() {
        let dirs = PartitionDirs::default();
        let path: Arc<Path> = Arc::from(Path::new("/d/a-0"));
        let old = dirs.acquire(&path);
        let removal = dirs.begin_removal(&path);
        let new = dirs.acquire(&path);
        assert!(old.is_removed() && !new.is_removed() && old.incarnation != new.incarnation);
        block_on(async {
            assert!(poll_once(new.wait_for_previous()).await.is_none());
            assert!(poll_once(removal.wait_for_guards()).await.is_none());
            drop(old);
            removal.wait_for_guards().await;
            assert!(poll_once(new.wait_for_previous()).await.is_none());
            removal.release_name();
            new.wait_for_previous().await;
        });
        assert_eq!(dirs.acquire(&path).incarnation, new.incarnation);
    }
}
