//! The backend that executes a shard's operations. It is chosen at run time, so that all code above it exists once.

#![expect(unsafe_code, reason = "the kernel accesses the memory that operations refer to")]

use std::fmt;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd, RawFd};
use std::sync::Arc;

use super::buffers::BufferRing;
use super::epoll::Epoll;
use super::locked_memory;
use super::operation::{Close, Completion, Operation, WaitMode};
use super::uring::Uring;

/// How shards wait for sockets and files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Backend {
    /// One io_uring for each shard.
    #[default]
    IoUring,
    /// epoll for sockets, and a bounded pool of threads for files.
    Epoll,
}

impl Backend {
    /// glommio registers buffers that shards never use. In a huge page, they count as 6 MiB of locked memory for each shard.
    pub(crate) fn runs_on_glommio(self) -> bool {
        self == Self::IoUring && !*locked_memory::IS_LIMITED
    }
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::IoUring => "io_uring",
            Self::Epoll => "epoll",
        })
    }
}

/// Takes operations, and returns their completions with the same `user_data`.
pub(super) enum Queues {
    Uring(Uring),
    Epoll(Epoll),
}

impl Queues {
    /// Queues an operation. It starts at the next [`Queues::enter`] or earlier.
    ///
    /// # Safety
    /// Until the operation's completion has been taken, `fd` must stay open, and memory that the operation refers to must stay valid
    /// and must not be used in a conflicting way.
    pub(super) unsafe fn push(&mut self, user_data: u64, fd: RawFd, operation: Operation) {
        match self {
            // SAFETY: guaranteed by the caller.
            Self::Uring(uring) => unsafe { uring.push(user_data, fd, operation) },
            // SAFETY: guaranteed by the caller.
            Self::Epoll(epoll) => unsafe { epoll.push(user_data, fd, operation) },
        }
    }

    /// Cancels an operation on the socket `fd`. It still completes, usually with `ECANCELED`.
    pub(super) fn cancel(&mut self, user_data: u64, fd: RawFd) {
        match self {
            Self::Uring(uring) => uring.cancel(user_data),
            Self::Epoll(epoll) => epoll.cancel(user_data, fd),
        }
    }

    /// Cancels at least all operations on sockets.
    pub(super) fn cancel_all(&mut self) {
        match self {
            Self::Uring(uring) => uring.cancel_all(),
            Self::Epoll(epoll) => epoll.cancel_all(),
        }
    }

    /// Closes a descriptor that has no operations.
    pub(super) fn close(&mut self, fd: OwnedFd, close: Close) {
        let in_background = close == Close::InBackground;
        match self {
            Self::Uring(_) if close == Close::Immediately => drop(fd),
            Self::Uring(uring) => uring.close(fd, in_background),
            Self::Epoll(epoll) => epoll.close(fd, in_background),
        }
    }

    pub(crate) fn detach(&mut self, socket: BorrowedFd<'_>) {
        if let Self::Epoll(epoll) = self {
            epoll.detach(socket);
        }
    }

    /// Starts all queued operations, collects completions, and waits for one if `wait` says so.
    ///
    /// # Errors
    /// An error of `io_uring_enter` or `epoll_wait` that leaves the backend unusable.
    pub(super) fn enter(&mut self, wait: WaitMode, buffers: &BufferRing) -> io::Result<()> {
        match self {
            Self::Uring(uring) => uring.enter(wait),
            Self::Epoll(epoll) => epoll.enter(wait, buffers),
        }
    }

    pub(super) fn enters(&self) -> u64 {
        match self {
            Self::Uring(uring) => uring.enters(),
            Self::Epoll(epoll) => epoll.enters(),
        }
    }

    /// Whether [`Queues::enter`] could start operations or collect completions. Only a system call shows that for epoll.
    pub(super) fn has_work(&mut self) -> bool {
        match self {
            Self::Uring(uring) => uring.has_work(),
            Self::Epoll(_) => true,
        }
    }

    /// Whether the next [`Queues::enter`] is known to bring completions.
    pub(super) fn has_pending_completions(&mut self) -> bool {
        match self {
            Self::Uring(uring) => uring.has_pending_completions(),
            Self::Epoll(_) => false,
        }
    }

    /// Takes the oldest completion, with its `user_data`.
    #[inline]
    pub(super) fn next_completion(&mut self) -> Option<(u64, Completion)> {
        match self {
            Self::Uring(uring) => uring.next_completion(),
            Self::Epoll(epoll) => epoll.next_completion(),
        }
    }

    /// See [`super::Ring::hold_files`].
    pub(super) fn hold_files(&mut self, files: &[Arc<OwnedFd>]) -> io::Result<()> {
        match self {
            Self::Uring(uring) => uring.hold_files(files),
            Self::Epoll(epoll) => {
                epoll.hold_files(files);
                Ok(())
            }
        }
    }

    /// Releases threads and held files, after the last operation has completed.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        match self {
            Self::Uring(uring) => uring.release_files(),
            Self::Epoll(epoll) => {
                epoll.finish();
                Ok(())
            }
        }
    }
}
