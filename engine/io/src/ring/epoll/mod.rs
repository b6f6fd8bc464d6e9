//! The backend for hosts without io_uring: non-blocking sockets with epoll, and threads for files.
//!
//! `sockets` tries transfers when they can succeed, `file_threads` runs file operations, and `system_calls` executes both kinds.

#![expect(unsafe_code, reason = "the kernel accesses the memory that operations refer to")]

mod file_threads;
mod sockets;
mod system_calls;

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use self::file_threads::FileThreads;
use self::sockets::Sockets;
pub(super) use self::system_calls::send_now;
use super::buffers::BufferRing;
use super::operation::{Completion, Completions, Operation, WaitMode};
use super::options::RingOptions;
use super::wake::RingWaker;

/// The counterpart of an io_uring. Its methods are those of [`super::queues::Queues`].
pub(super) struct Epoll {
    sockets: Sockets,
    file_threads: FileThreads,
    completions: Completions,
    /// Declared after the threads, so that they have ended when it is dropped.
    held_files: Vec<Arc<OwnedFd>>,
    enters: u64,
    has_skipped_wait: bool,
}

impl Epoll {
    pub(super) fn new(waker: &Arc<RingWaker>, options: RingOptions) -> io::Result<Self> {
        Ok(Self {
            sockets: Sockets::new(waker)?,
            file_threads: FileThreads::new(Arc::clone(waker), options)?,
            completions: Completions::new(),
            held_files: Vec::new(),
            enters: 0,
            has_skipped_wait: false,
        })
    }

    /// File operations start at once, so that the disk works while the shard sends responses.
    ///
    /// # Safety
    /// See [`super::queues::Queues::push`].
    pub(super) unsafe fn push(&mut self, user_data: u64, fd: RawFd, operation: Operation) {
        match operation {
            // SAFETY: guaranteed by the caller.
            Operation::File(file) => unsafe { self.file_threads.push(user_data, fd, file) },
            // SAFETY: guaranteed by the caller.
            Operation::Socket(socket) => unsafe { self.sockets.push(user_data, fd, socket) },
        }
    }

    pub(super) fn cancel(&mut self, user_data: u64, fd: RawFd) {
        self.sockets.cancel(user_data, fd, &mut self.completions);
    }

    pub(super) fn cancel_all(&mut self) {
        self.sockets.cancel_all(&mut self.completions);
    }

    pub(super) fn close(&mut self, fd: OwnedFd, in_background: bool) {
        if in_background {
            self.file_threads.close(fd);
        } else {
            self.sockets.forget(fd.as_raw_fd());
        }
    }

    pub(super) fn detach(&mut self, socket: BorrowedFd<'_>) {
        self.sockets.detach(socket);
    }

    pub(super) fn enter(&mut self, wait: WaitMode, buffers: &BufferRing) -> io::Result<()> {
        self.sockets.transfer(buffers, &mut self.completions);
        // After sends, an idle shard is back in a moment, and can sleep then. Never skipping twice keeps other sockets from starving.
        self.has_skipped_wait =
            !self.has_skipped_wait && wait != WaitMode::NoWait && !self.completions.is_empty();
        if self.has_skipped_wait {
            return Ok(());
        }
        self.enters += 1;
        let may_sleep = wait != WaitMode::NoWait
            && self.completions.is_empty()
            && self.file_threads.prepare_to_sleep();
        let timeout = match wait {
            WaitMode::Forever if may_sleep => None,
            WaitMode::Timeout(duration) | WaitMode::Pause(duration) if may_sleep => Some(duration),
            _ => Some(Duration::ZERO),
        };
        let waited = self.sockets.wait(timeout);
        self.file_threads.mark_awake();
        self.sockets.transfer(buffers, &mut self.completions);
        self.file_threads.collect(&mut self.completions);
        waited
    }

    pub(super) fn enters(&self) -> u64 {
        self.enters
    }

    #[inline]
    pub(super) fn next_completion(&mut self) -> Option<(u64, Completion)> {
        self.completions.pop_front()
    }

    /// If the process is killed, its descriptors stay open until the last file thread has returned from its system call.
    pub(super) fn hold_files(&mut self, files: &[Arc<OwnedFd>]) {
        self.held_files = files.to_vec();
    }

    pub(super) fn finish(&mut self) {
        self.file_threads.stop();
        self.held_files.clear();
    }
}
