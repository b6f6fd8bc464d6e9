//! Waking a shard from other threads, with a system call only if the shard is asleep.
//!
//! The protocol uses two flags, both accessed with sequential consistency:
//! * A waker first publishes its message (pushes it to a queue), then sets `wake_pending`. If the flag was
//!   clear and `asleep` is set, it clears `asleep` and writes to the eventfd.
//! * Before the shard sleeps, it sets `asleep` and then checks `wake_pending`; if that is set, it does not
//!   sleep. When the shard takes a pending wake-up, it clears the flag first and reads its queues after.
//!
//! Whichever of the two flags is set first, the other side sees it, so no message is left unread while the
//! shard sleeps. A waker that finds `wake_pending` already set does nothing: the shard has yet to clear
//! the flag, and will read its queues after that.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::wake::Wake;

/// Wakes one shard from any thread.
#[derive(Debug)]
pub struct RingWaker {
    eventfd: File,
    wake_pending: AtomicBool,
    asleep: AtomicBool,
    eventfd_writes: AtomicU64,
}

impl RingWaker {
    /// Creates a waker for a shard, which may start later.
    ///
    /// # Errors
    /// The process has no file descriptor left.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            eventfd: super::sys::eventfd()?,
            wake_pending: AtomicBool::new(false),
            asleep: AtomicBool::new(false),
            eventfd_writes: AtomicU64::new(0),
        })
    }

    /// Number of wake-ups that needed a system call.
    #[must_use]
    pub fn eventfd_writes(&self) -> u64 {
        self.eventfd_writes.load(Ordering::Relaxed)
    }

    pub(super) fn eventfd(&self) -> &File {
        &self.eventfd
    }

    /// Ends the shard's sleep, without notifying its driver.
    pub(super) fn interrupt_sleep(&self) {
        // The write fails only if the counter would overflow, and then a wake-up is under way anyway.
        if let Err(error) = rustix::io::write(&self.eventfd, &1_u64.to_ne_bytes()) {
            tracing::error!(%error, "cannot wake a shard: writing to its eventfd failed");
        }
    }

    /// Clears a pending wake-up and returns whether there was one. The shard must read its queues after
    /// this call, not before.
    pub(super) fn take_pending_wake(&self) -> bool {
        self.wake_pending.load(Ordering::Relaxed) && self.wake_pending.swap(false, Ordering::SeqCst)
    }

    /// Marks the shard asleep. Returns false if a wake-up is pending, in which case it must not sleep.
    pub(super) fn prepare_to_sleep(&self) -> bool {
        self.asleep.store(true, Ordering::SeqCst);
        let may_sleep = !self.wake_pending.load(Ordering::SeqCst);
        if !may_sleep {
            self.mark_awake();
        }
        may_sleep
    }

    pub(super) fn mark_awake(&self) {
        self.asleep.store(false, Ordering::SeqCst);
    }
}

impl Wake for RingWaker {
    fn wake(&self) {
        let was_clear = !self.wake_pending.swap(true, Ordering::SeqCst);
        if was_clear && self.asleep.swap(false, Ordering::SeqCst) {
            self.eventfd_writes.fetch_add(1, Ordering::Relaxed);
            self.interrupt_sleep();
        }
    }
}

impl AsRawFd for RingWaker {
    fn as_raw_fd(&self) -> RawFd {
        self.eventfd.as_raw_fd()
    }
}
