//! Serializes the writes to one file, and skips all but the latest of those that wait.

use std::cell::Cell;

use crate::storage::scheduler::semaphore::Acquire;
use crate::storage::scheduler::semaphore::Permit;
use crate::storage::scheduler::semaphore::Semaphore;

#[derive(Debug)]
pub struct LatestWinsQueue {
    semaphore: Semaphore,
    latest: Cell<u64>,
    /// The sequence number of the last write that has reported its success.
    written: Cell<u64>,
}

/// A write in the queue.
pub struct QueuedWrite {
    acquire: Acquire,
    pub sequence: u64,
}

impl Default for LatestWinsQueue {
    fn default() -> Self {
        Self { semaphore: Semaphore::new(1), latest: Cell::new(0), written: Cell::new(0) }
    }
}

impl LatestWinsQueue {
    /// Adds a write to the queue. The order of these calls decides which write is the latest.
    pub fn enqueue(&self) -> QueuedWrite {
        let sequence = self.latest.get() + 1;
        self.latest.set(sequence);
        QueuedWrite { acquire: self.semaphore.acquire(), sequence }
    }

    /// Waits for the writes in the queue, and holds back later ones.
    pub fn lock(&self) -> Acquire {
        self.semaphore.acquire()
    }

    /// Waits until earlier writes are done. Returns `None` if a later write makes this one unnecessary.
    pub async fn acquire(&self, write: QueuedWrite) -> Option<Permit> {
        let permit = write.acquire.await;
        (self.latest.get() == write.sequence).then_some(permit)
    }

    /// The sequence numbers of the last write that was queued, and of the last one that has succeeded.
    pub fn progress(&self) -> (u64, u64) {
        (self.latest.get(), self.written.get())
    }

    pub fn note_written(&self, sequence: u64) {
        self.written.set(sequence);
    }

    /// Queues the write with this sequence number again. It does not become the latest by that.
    pub fn repeat(&self, sequence: u64) -> QueuedWrite {
        QueuedWrite { acquire: self.semaphore.acquire(), sequence }
    }
}
