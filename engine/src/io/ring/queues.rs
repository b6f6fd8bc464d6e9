//! The submission queue and the completion queue that a shard shares with the kernel.

#![expect(unsafe_code, reason = "the kernel accesses the memory that submitted entries refer to")]

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use io_uring::types::{SubmitArgs, Timespec};
use io_uring::{IoUring, Probe, Submitter, squeue};

use crate::io::shortage::Shortage;

/// The result of an operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Completion {
    /// The return value of the corresponding system call, or a negated error number.
    pub result: i32,
    /// `IORING_CQE_F_*` flags.
    pub flags: u32,
}

impl Completion {
    /// The result as a number of bytes.
    pub(super) fn count(self) -> io::Result<usize> {
        usize::try_from(self.result).map_err(|_| io::Error::from_raw_os_error(-self.result))
    }

    /// The result of an operation that returns nothing but an error.
    pub(super) fn unit(self) -> io::Result<()> {
        self.count().map(drop)
    }

    /// The resource for lack of which the operation has failed.
    pub(super) fn shortage(self) -> Option<Shortage> {
        Shortage::of(&self.count().err()?)
    }

    /// Whether the operation was interrupted and has to be submitted again.
    pub(super) fn is_retry(self) -> bool {
        self.result == -libc::EINTR || self.result == -libc::EAGAIN
    }
}

/// How long `io_uring_enter` waits for a completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitMode {
    NoWait,
    Timeout(Duration),
    Forever,
}

pub(super) struct Queues {
    uring: IoUring,
    /// Entries that did not fit into the submission queue, oldest first.
    backlog: VecDeque<squeue::Entry>,
    /// `io_uring_enter` calls so far.
    enters: u64,
}

impl Queues {
    /// Creates an io_uring with `entries` submission queue entries.
    ///
    /// With `DEFER_TASKRUN` (Linux 6.1) the kernel processes completions only when this thread enters the
    /// ring, and never interrupts it; `COOP_TASKRUN` (5.19) is the next best. `TASKRUN_FLAG` makes the
    /// kernel set a flag in shared memory when completions are pending, so that an iteration without any
    /// needs no system call.
    pub(super) fn new(entries: u32) -> io::Result<Self> {
        let mut builder = IoUring::builder();
        builder.dontfork().setup_cqsize(entries * 4).setup_submit_all().setup_taskrun_flag();
        let mut deferred = builder.clone();
        deferred.setup_single_issuer().setup_defer_taskrun();
        let uring = match deferred.build(entries) {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                builder.setup_coop_taskrun().build(entries)
            }
            built => built,
        }?;
        Ok(Self { uring, backlog: VecDeque::new(), enters: 0 })
    }

    /// Whether the kernel implements an opcode.
    pub(super) fn supports(&self, opcode: u8) -> io::Result<bool> {
        let mut probe = Probe::new();
        self.uring.submitter().register_probe(&mut probe)?;
        Ok(probe.is_supported(opcode))
    }

    pub(super) fn submitter(&self) -> Submitter<'_> {
        self.uring.submitter()
    }

    pub(super) fn enters(&self) -> u64 {
        self.enters
    }

    /// Appends an entry to the submission queue. The kernel sees it at the next [`Queues::enter`], or
    /// earlier if the queue is full.
    ///
    /// # Safety
    /// Memory that the entry refers to must stay valid, and must not be used in a conflicting way, until
    /// the operation's completion has been taken from the completion queue.
    pub(super) unsafe fn push(&mut self, entry: squeue::Entry) {
        if self.backlog.is_empty() && self.try_push(&entry) {
            return;
        }
        // The submission queue is full. What cannot be submitted now waits for the next `enter`.
        self.enters += 1;
        let submitted = self.uring.submit().is_ok();
        if !(submitted && self.backlog.is_empty() && self.try_push(&entry)) {
            self.backlog.push_back(entry);
        }
    }

    /// Returns false if the submission queue is full.
    fn try_push(&mut self, entry: &squeue::Entry) -> bool {
        let mut queue = self.uring.submission();
        // SAFETY: entries reach this function through `push` only, whose callers guarantee it.
        unsafe { queue.push(entry) }.is_ok()
    }

    fn push_backlog(&mut self) {
        while let Some(entry) = self.backlog.pop_front() {
            if !self.try_push(&entry) {
                self.backlog.push_front(entry);
                return;
            }
        }
    }

    /// Submits all queued entries, lets the kernel post completions, and waits for one if `wait` says so.
    ///
    /// # Errors
    /// An error of `io_uring_enter` that leaves the ring unusable.
    pub(super) fn enter(&mut self, wait: WaitMode) -> io::Result<()> {
        self.push_backlog();
        self.enters += 1;
        let submitter = self.uring.submitter();
        let entered = match wait {
            WaitMode::NoWait => submitter.submit(),
            WaitMode::Forever => submitter.submit_and_wait(1),
            WaitMode::Timeout(duration) => {
                let time = Timespec::from(duration);
                submitter.submit_with_args(1, &SubmitArgs::new().timespec(&time))
            }
        };
        match entered {
            Ok(_) => Ok(()),
            Err(error) => match error.raw_os_error() {
                // Interrupted by a signal; timed out; the completion queue has overflowed and has to be
                // emptied first; out of kernel memory for now.
                Some(libc::EINTR | libc::ETIME | libc::EBUSY | libc::EAGAIN | libc::ENOMEM) => {
                    Ok(())
                }
                _ => Err(error),
            },
        }
    }

    /// Whether [`Queues::enter`] would submit entries or post completions.
    pub(super) fn has_work(&mut self) -> bool {
        if !self.backlog.is_empty() {
            return true;
        }
        let queue = self.uring.submission();
        !queue.is_empty() || queue.taskrun() || queue.cq_overflow()
    }

    /// Whether the kernel has completions that it posts at the next [`Queues::enter`].
    pub(super) fn has_pending_completions(&mut self) -> bool {
        self.uring.submission().taskrun()
    }

    /// Moves up to `count_max` completions, with their `user_data`, from the completion queue to `batch`.
    pub(super) fn take_completions(
        &mut self,
        batch: &mut Vec<(u64, Completion)>,
        count_max: usize,
    ) {
        for entry in self.uring.completion().take(count_max) {
            let completion = Completion { result: entry.result(), flags: entry.flags() };
            batch.push((entry.user_data(), completion));
        }
    }
}
