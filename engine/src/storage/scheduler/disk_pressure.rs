//! Deletes files early while the disk is full. Usually, deleted files are kept for `file.delete.delay.ms`,
//! because reads may still need them. Repeats operations that cannot be given up.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::path::Path;
use std::task::{Poll, Waker};

use futures_lite::future;
use millrace_base::limits::{FULL_DISK_RETRY_MS, IMMEDIATE_DELETION_MS};
use millrace_formats::types::Nanos;
use millrace_io::Env;

use crate::shard::event::StorageError;
use crate::storage::{Storage, is_full, storage_error};

#[derive(Debug, Default)]
pub struct DiskPressure {
    /// When a write last failed because the disk was full.
    last_disk_full: Cell<Option<Nanos>>,
    /// Delayed deletions, by their numbers.
    waiters: RefCell<BTreeMap<u64, Waker>>,
    next_waiter: Cell<u64>,
}

impl DiskPressure {
    /// Reports that the disk is full, which ends all delays.
    pub fn note_disk_full(&self, now: Nanos) {
        self.last_disk_full.set(Some(now));
        for waker in self.waiters.take().into_values() {
            waker.wake();
        }
    }

    /// Whether the disk was full a moment ago.
    pub fn is_active(&self, now: Nanos) -> bool {
        self.last_disk_full.get().is_some_and(|last| now.ms_since(last) < IMMEDIATE_DELETION_MS)
    }

    /// Waits until `at`, or until the disk is full.
    pub async fn delay_deletion(&self, env: &Env, at: Nanos) {
        let number = self.next_waiter.replace(self.next_waiter.get() + 1);
        let disk_full = poll_fn(|context| {
            if self.is_active(env.now()) {
                return Poll::Ready(());
            }
            self.waiters.borrow_mut().insert(number, context.waker().clone());
            Poll::Pending
        });
        future::or(disk_full, env.sleep_until(at)).await;
        self.waiters.borrow_mut().remove(&number);
    }
}

impl Storage {
    /// Whether the disk was full a moment ago.
    pub(crate) fn must_free_space(&self) -> bool {
        self.0.disk_pressure.is_active(self.env().now())
    }

    /// Repeats an operation until the disk has space for it or the broker stops. On a copy-on-write file system, even removing a file
    /// or flushing a directory needs space.
    pub(crate) async fn retry_while_full<T>(
        &self,
        operation: impl AsyncFn() -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            match operation().await {
                Err(error) if is_full(&error) && !self.is_stopping() => self.wait_for_space().await,
                result => return result,
            }
        }
    }

    /// Starts the delayed deletions, and waits before another attempt.
    pub(crate) async fn wait_for_space(&self) {
        self.note_disk_full();
        self.env().sleep_until(self.env().now().plus_ms(FULL_DISK_RETRY_MS)).await;
    }

    /// Flushes a directory after a change that cannot be undone or repeated, so a failure is never one that more space would cure.
    pub(crate) async fn sync_dir_when_possible(&self, dir: &Path) -> Result<(), StorageError> {
        let synced = self.retry_while_full(async || self.env().sync_dir(dir).await).await;
        synced.map_err(|error| StorageError {
            is_full: false,
            ..storage_error("flush directory", dir, error)
        })
    }
}
