//! The io_uring backend: the submission queue and the completion queue that a shard shares with the kernel.

#![expect(unsafe_code, reason = "the kernel accesses the memory that submitted entries refer to")]

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, IntoRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use io_uring::types::{CancelBuilder, Fd, FsyncFlags, SubmitArgs, Timespec};
use io_uring::{IoUring, Probe, Submitter, cqueue, opcode, squeue};

use super::buffers::BUFFER_GROUP_ID;
use super::operation::{
    Completion, DETACHED, FileOperation, Operation, SocketOperation, WaitMode, WriteOptions,
};

/// `IORING_RECVSEND_POLL_FIRST`: wait for data before trying to receive.
const POLL_FIRST: u16 = 1;
/// This many completions end a pause. A larger round would save no more, and could use up the receive buffers.
const PAUSE_COMPLETIONS_MAX: usize = 64;
const SEND_FLAGS: i32 = libc::MSG_WAITALL | libc::MSG_NOSIGNAL;

pub(super) struct Uring {
    uring: IoUring,
    /// Entries that did not fit into the submission queue, oldest first.
    backlog: VecDeque<squeue::Entry>,
    /// `io_uring_enter` calls so far.
    enters: u64,
}

impl Uring {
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

    /// Whether the kernel has `IORING_OP_FTRUNCATE` (Linux 6.9).
    pub(super) fn can_truncate(&self) -> io::Result<bool> {
        let mut probe = Probe::new();
        self.uring.submitter().register_probe(&mut probe)?;
        Ok(probe.is_supported(opcode::Ftruncate::CODE))
    }

    /// If the process ends, the kernel closes registered files after the last operation of this io_uring has completed.
    pub(super) fn hold_files(&self, files: &[Arc<OwnedFd>]) -> io::Result<()> {
        let fds: Vec<RawFd> = files.iter().map(AsRawFd::as_raw_fd).collect();
        if fds.is_empty() { Ok(()) } else { self.submitter().register_files(&fds) }
    }

    /// The kernel destroys an io_uring in the background, so its files would stay locked for a moment after a clean shutdown.
    pub(super) fn release_files(&self) -> io::Result<()> {
        match self.submitter().unregister_files() {
            // It holds none.
            Err(error) if error.raw_os_error() == Some(libc::ENXIO) => Ok(()),
            unregistered => unregistered,
        }
    }

    pub(super) fn submitter(&self) -> Submitter<'_> {
        self.uring.submitter()
    }

    pub(super) fn enters(&self) -> u64 {
        self.enters
    }

    /// # Safety
    /// See [`super::queues::Queues::push`].
    pub(super) unsafe fn push(&mut self, user_data: u64, fd: RawFd, operation: Operation) {
        let entry = match operation {
            Operation::File(operation) => file_entry(Fd(fd), operation),
            Operation::Socket(operation) => socket_entry(Fd(fd), operation),
        };
        // SAFETY: guaranteed by the caller.
        unsafe { self.push_entry(entry.user_data(user_data)) };
    }

    pub(super) fn cancel(&mut self, user_data: u64) {
        let entry = opcode::AsyncCancel::new(user_data).build();
        // SAFETY: a cancellation refers to no memory.
        unsafe { self.push_entry(entry.user_data(DETACHED)) };
    }

    pub(super) fn cancel_all(&mut self) {
        let entry = opcode::AsyncCancel2::new(CancelBuilder::any().all()).build();
        // SAFETY: a cancellation refers to no memory.
        unsafe { self.push_entry(entry.user_data(DETACHED)) };
    }

    pub(super) fn close(&mut self, fd: OwnedFd, in_background: bool) {
        let flags = if in_background { squeue::Flags::ASYNC } else { squeue::Flags::empty() };
        let entry = opcode::Close::new(Fd(fd.into_raw_fd())).build().flags(flags);
        // SAFETY: a close refers to no memory.
        unsafe { self.push_entry(entry.user_data(DETACHED)) };
    }

    /// Appends an entry to the submission queue. The kernel sees it at the next [`Uring::enter`], or
    /// earlier if the queue is full.
    ///
    /// # Safety
    /// Memory that the entry refers to must stay valid, and must not be used in a conflicting way, until
    /// the operation's completion has been taken from the completion queue.
    unsafe fn push_entry(&mut self, entry: squeue::Entry) {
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
        // SAFETY: entries reach this function through `push_entry` only, whose callers guarantee it.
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
        let wait_for = |completions, duration: Duration| {
            let time = Timespec::from(duration);
            submitter.submit_with_args(completions, &SubmitArgs::new().timespec(&time))
        };
        let entered = match wait {
            WaitMode::NoWait => submitter.submit(),
            WaitMode::Forever => submitter.submit_and_wait(1),
            WaitMode::Timeout(duration) => wait_for(1, duration),
            WaitMode::Pause(duration) => wait_for(PAUSE_COMPLETIONS_MAX, duration),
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

    /// Whether [`Uring::enter`] would submit entries or post completions.
    pub(super) fn has_work(&mut self) -> bool {
        if !self.backlog.is_empty() {
            return true;
        }
        let queue = self.uring.submission();
        !queue.is_empty() || queue.taskrun() || queue.cq_overflow()
    }

    /// Whether the kernel has completions that it posts at the next [`Uring::enter`].
    pub(super) fn has_pending_completions(&mut self) -> bool {
        self.uring.submission().taskrun()
    }

    /// Takes the oldest completion, with its `user_data`.
    #[inline]
    pub(super) fn next_completion(&mut self) -> Option<(u64, Completion)> {
        let entry = self.uring.completion().next()?;
        let (buffer, has_more) =
            (cqueue::buffer_select(entry.flags()), cqueue::sock_nonempty(entry.flags()));
        Some((entry.user_data(), Completion { result: entry.result(), buffer, has_more }))
    }
}

fn file_entry(fd: Fd, operation: FileOperation) -> squeue::Entry {
    let flags = |options: WriteOptions| if options.is_durable { libc::RWF_DSYNC } else { 0 };
    match operation {
        FileOperation::Read { buffer, len, offset } => {
            opcode::Read::new(fd, buffer, len).offset(offset).build()
        }
        FileOperation::Write { buffer, len, options } => opcode::Write::new(fd, buffer, len)
            .offset(options.offset)
            .rw_flags(flags(options))
            .build(),
        FileOperation::WriteVectored { iovecs, count, options } => {
            opcode::Writev::new(fd, iovecs, count)
                .offset(options.offset)
                .rw_flags(flags(options))
                .build()
        }
        FileOperation::Sync => opcode::Fsync::new(fd).build(),
        FileOperation::SyncData => opcode::Fsync::new(fd).flags(FsyncFlags::DATASYNC).build(),
        FileOperation::DropCache => opcode::Fadvise::new(fd, 0, libc::POSIX_FADV_DONTNEED).build(),
        FileOperation::Allocate { len } => opcode::Fallocate::new(fd, len).build(),
        FileOperation::Truncate { len } => opcode::Ftruncate::new(fd, len).build(),
        FileOperation::Open { path, flags, mode } => {
            opcode::OpenAt::new(fd, path).flags(flags).mode(mode).build()
        }
        FileOperation::CreateDir { path, mode } => {
            opcode::MkDirAt::new(fd, path).mode(mode).build()
        }
        FileOperation::Unlink { path } => opcode::UnlinkAt::new(fd, path).build(),
        FileOperation::Rename { from, to } => opcode::RenameAt::new(fd, from, fd, to).build(),
    }
}

fn socket_entry(fd: Fd, operation: SocketOperation) -> squeue::Entry {
    let poll_first = |expects_data| if expects_data { 0 } else { POLL_FIRST };
    let null = std::ptr::null_mut::<u8>();
    match operation {
        SocketOperation::Accept => {
            opcode::Accept::new(fd, null.cast(), null.cast()).flags(libc::SOCK_CLOEXEC).build()
        }
        SocketOperation::Connect { address, len } => opcode::Connect::new(fd, address, len).build(),
        SocketOperation::ReceiveProvided { len_max, expects_data } => {
            opcode::Recv::new(fd, null, len_max)
                .buf_group(BUFFER_GROUP_ID)
                .ioprio(poll_first(expects_data))
                .build()
                .flags(squeue::Flags::BUFFER_SELECT)
        }
        SocketOperation::Receive { buffer, len, expects_data, wait_all } => {
            opcode::Recv::new(fd, buffer, len)
                .ioprio(poll_first(expects_data))
                .flags(if wait_all { libc::MSG_WAITALL } else { 0 })
                .build()
        }
        SocketOperation::Send { buffer, len } => {
            opcode::Send::new(fd, buffer, len).flags(SEND_FLAGS).build()
        }
        SocketOperation::SendMessage { message } => {
            opcode::SendMsg::new(fd, message).flags(SEND_FLAGS.cast_unsigned()).build()
        }
        SocketOperation::AwaitEvent => {
            opcode::PollAdd::new(fd, libc::POLLIN.cast_unsigned().into()).build()
        }
    }
}
