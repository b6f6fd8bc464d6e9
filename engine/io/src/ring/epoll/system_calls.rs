//! Executes operations with ordinary system calls.

#![expect(unsafe_code, reason = "the kernel accesses the memory that operations refer to")]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::ptr::null_mut;

use crate::ring::buffers::BufferRing;
use crate::ring::operation::{Completion, FileOperation, SocketOperation, WriteOptions};

const SEND_FLAGS: i32 = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
/// The shortest time slice that the kernel grants, in nanoseconds.
const TIME_SLICE_NS: u64 = 100_000;

/// Converts the return value of the system call that this thread has just made. No call transfers 2 GiB or more.
fn result_of(returned: impl TryInto<i32>) -> i32 {
    match returned.try_into() {
        Ok(result) if result >= 0 => result,
        _ => -io::Error::last_os_error().raw_os_error().unwrap_or(libc::EIO),
    }
}

/// Tries an operation without waiting. Returns `None` if the socket is not ready.
///
/// # Safety
/// The memory that the operation refers to must be valid, and must not be used in a conflicting way.
pub(super) unsafe fn try_socket_operation(
    socket: BorrowedFd<'_>,
    operation: SocketOperation,
    buffers: &BufferRing,
) -> Option<Completion> {
    let fd = socket.as_raw_fd();
    let completion = match operation {
        SocketOperation::Accept => {
            // SAFETY: the peer's address is not requested.
            let accepted = unsafe { libc::accept4(fd, null_mut(), null_mut(), libc::SOCK_CLOEXEC) };
            Completion::new(result_of(accepted))
        }
        SocketOperation::Connect { address, len } => {
            if let Err(error) = rustix::io::ioctl_fionbio(socket, true) {
                return Some(Completion::new(-error.raw_os_error()));
            }
            // Repeating the call returns the result of the attempt.
            // SAFETY: guaranteed by the caller.
            match -result_of(unsafe { libc::connect(fd, address, len) }) {
                libc::EINPROGRESS | libc::EALREADY => return None,
                libc::EISCONN => return Some(Completion::new(0)),
                error => return Some(Completion::new(-error)),
            }
        }
        SocketOperation::ReceiveProvided { len_max, .. } => {
            // SAFETY: a free buffer has `len` bytes that nothing else uses.
            buffers.fill(|buffer, len| unsafe { receive(fd, buffer, len.min(len_max)) })
        }
        // SAFETY: guaranteed by the caller.
        SocketOperation::Receive { buffer, len, .. } => unsafe { receive(fd, buffer, len) },
        SocketOperation::Send { buffer, len } => {
            // SAFETY: guaranteed by the caller.
            Completion::new(unsafe { transfer(libc::SYS_sendto, fd, buffer, len, SEND_FLAGS) })
        }
        SocketOperation::SendMessage { message } => {
            // SAFETY: guaranteed by the caller.
            Completion::new(result_of(unsafe { libc::sendmsg(fd, message, SEND_FLAGS) }))
        }
        SocketOperation::AwaitEvent => {
            let mut polled = libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
            // SAFETY: the array has one entry, which outlives the call.
            match result_of(unsafe { libc::poll(&raw mut polled, 1, 0) }) {
                0 => return None,
                result => Completion::new(result),
            }
        }
    };
    (completion.result != -libc::EAGAIN).then_some(completion)
}

/// Sends as much as the socket takes without waiting.
pub(crate) fn send_now(fd: RawFd, bytes: &[u8]) -> Completion {
    let len = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    // SAFETY: the call only reads, and no more than the slice holds.
    Completion::new(unsafe { transfer(libc::SYS_sendto, fd, bytes.as_ptr(), len, SEND_FLAGS) })
}

/// # Safety
/// `buffer` must point to `len` bytes that nothing else uses.
unsafe fn receive(fd: RawFd, buffer: *mut u8, len: u32) -> Completion {
    // SAFETY: guaranteed by the caller.
    let result = unsafe { transfer(libc::SYS_recvfrom, fd, buffer, len, libc::MSG_DONTWAIT) };
    Completion { has_more: u32::try_from(result) == Ok(len), ..Completion::new(result) }
}

/// `sendto` or `recvfrom` without an address, and without the work of libc for threads that may be cancelled.
///
/// # Safety
/// `buffer` must point to `len` bytes that the call may access.
unsafe fn transfer(call: libc::c_long, fd: RawFd, buffer: *const u8, len: u32, flags: i32) -> i32 {
    // SAFETY: guaranteed by the caller.
    result_of(unsafe { libc::syscall(call, fd, buffer, len as usize, flags, 0_usize, 0_usize) })
}

/// Executes an operation and waits for it. Returns its result or a negated error number.
///
/// # Safety
/// The memory that the operation refers to must be valid, and must not be used in a conflicting way.
pub(super) unsafe fn run_file_operation(fd: RawFd, operation: FileOperation) -> i32 {
    match operation {
        FileOperation::Read { buffer, len, offset } => {
            // SAFETY: guaranteed by the caller.
            result_of(unsafe { libc::pread(fd, buffer.cast(), len as usize, offset.cast_signed()) })
        }
        FileOperation::Write { buffer, len, options } => {
            let iovec = libc::iovec { iov_base: buffer.cast_mut().cast(), iov_len: len as usize };
            // SAFETY: guaranteed by the caller; the array outlives the call.
            unsafe { write(fd, &raw const iovec, 1, options) }
        }
        FileOperation::WriteVectored { iovecs, count, options } => {
            // SAFETY: guaranteed by the caller.
            unsafe { write(fd, iovecs, count.cast_signed(), options) }
        }
        // SAFETY: the call takes no pointer.
        FileOperation::Sync => result_of(unsafe { libc::fsync(fd) }),
        // SAFETY: the call takes no pointer.
        FileOperation::SyncData => result_of(unsafe { libc::fdatasync(fd) }),
        FileOperation::DropCache => {
            // SAFETY: the call takes no pointer. It returns the error number.
            -unsafe { libc::posix_fadvise(fd, 0, 0, libc::POSIX_FADV_DONTNEED) }
        }
        FileOperation::Allocate { len } => {
            // SAFETY: the call takes no pointer.
            result_of(unsafe { libc::fallocate(fd, 0, 0, len.cast_signed()) })
        }
        FileOperation::Truncate { len } => {
            // SAFETY: the call takes no pointer.
            result_of(unsafe { libc::ftruncate(fd, len.cast_signed()) })
        }
        FileOperation::Open { path, flags, mode } => {
            // SAFETY: guaranteed by the caller.
            result_of(unsafe { libc::open(path, flags, mode) })
        }
        // SAFETY: guaranteed by the caller.
        FileOperation::CreateDir { path, mode } => result_of(unsafe { libc::mkdir(path, mode) }),
        // SAFETY: guaranteed by the caller.
        FileOperation::Unlink { path } => result_of(unsafe { libc::unlink(path) }),
        // SAFETY: guaranteed by the caller.
        FileOperation::Rename { from, to } => result_of(unsafe { libc::rename(from, to) }),
    }
}

/// # Safety
/// `iovecs` must point to `count` entries, and these to memory that does not change during the call.
unsafe fn write(fd: RawFd, iovecs: *const libc::iovec, count: i32, options: WriteOptions) -> i32 {
    let offset = options.offset.cast_signed();
    if options.is_durable {
        // SAFETY: guaranteed by the caller.
        let written = unsafe { libc::pwritev2(fd, iovecs, count, offset, libc::RWF_DSYNC) };
        match -result_of(written) {
            // Sandboxes may lack the call or the flag.
            libc::EOPNOTSUPP | libc::ENOSYS => {}
            negated => return -negated,
        }
    }
    // SAFETY: guaranteed by the caller.
    let written = result_of(unsafe { libc::pwritev(fd, iovecs, count, offset) });
    if !options.is_durable || written < 0 {
        return written;
    }
    // SAFETY: the call takes no pointer.
    let flushed = result_of(unsafe { libc::fdatasync(fd) });
    if flushed < 0 { flushed } else { written }
}

/// Asks for a short time slice, with which the calling thread preempts a busy shard as soon as it wakes (Linux 6.12). It gets no
/// more processor time than before.
pub(super) fn shorten_time_slice() -> io::Result<()> {
    let checked = |returned: libc::c_long| Completion::new(result_of(returned)).unit();
    // SAFETY: it consists of integers only, so all zeros is a valid value.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    let (pointer, size) = (&raw mut attributes, size_of::<libc::sched_attr>());
    // SAFETY: the kernel writes at most `size` bytes, and only during the call.
    checked(unsafe { libc::syscall(libc::SYS_sched_getattr, 0, pointer, size, 0) })?;
    attributes.sched_runtime = TIME_SLICE_NS;
    // SAFETY: the attributes are valid during the call, and contain their size.
    checked(unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) })
}
