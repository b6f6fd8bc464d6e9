//! Operations as futures that may be dropped at any time.

#![expect(unsafe_code, reason = "queueing an operation hands memory to the kernel")]

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use super::core::Ring;
use super::descriptor::SharedFd;
use super::operation::{Completion, FileOperation, Operation, SocketOperation};

/// Memory that the kernel uses while an operation is in flight. It is owned by the operation, and must be
/// behind a pointer, so that moving the payload does not move the memory.
pub(super) trait Payload: Unpin + 'static {
    /// Called instead of returning the completion if the future has been dropped. Operations that return
    /// a descriptor or a receive buffer release it here.
    fn discard(self, completion: Completion, ring: &Ring)
    where
        Self: Sized,
    {
        let _nothing_to_release = (completion, ring);
    }
}

impl Payload for () {}
impl Payload for Vec<u8> {}
impl Payload for std::ffi::CString {}
impl Payload for (std::ffi::CString, std::ffi::CString) {}

/// An operation in flight. If it is dropped before it completes, the ring keeps the payload and the
/// descriptor until the completion arrives. Operations on sockets are cancelled then, because they may wait
/// for a peer forever; others are left to complete.
pub(super) struct Op<P: Payload> {
    ring: Ring,
    user_data: u64,
    payload: Option<P>,
    /// `None` for operations on paths.
    fd: Option<SharedFd>,
    cancel_on_drop: bool,
}

impl Ring {
    /// Queues an operation on a descriptor.
    ///
    /// # Safety
    /// Every address in `operation` must point to memory that `payload` owns *behind a pointer*, and that
    /// nothing else uses in a conflicting way until the payload is dropped.
    pub(super) unsafe fn start<P: Payload>(
        &self,
        fd: SharedFd,
        operation: impl Into<Operation>,
        payload: P,
    ) -> Op<P> {
        // SAFETY: guaranteed by the caller.
        unsafe { self.start_op(Some(fd), operation.into(), payload, false) }
    }

    /// Queues an operation on paths.
    ///
    /// # Safety
    /// The same as for [`Ring::start`].
    pub(super) unsafe fn start_on_path<P: Payload>(
        &self,
        operation: FileOperation,
        payload: P,
    ) -> Op<P> {
        // SAFETY: guaranteed by the caller.
        unsafe { self.start_op(None, operation.into(), payload, false) }
    }

    /// Queues an operation. With `is_low_priority`, its completion may be delivered later than others (see [`Ring::submit`]).
    ///
    /// # Safety
    /// The same as for [`Ring::start`].
    pub(super) unsafe fn start_op<P: Payload>(
        &self,
        fd: Option<SharedFd>,
        operation: Operation,
        payload: P,
        is_low_priority: bool,
    ) -> Op<P> {
        let number = fd.as_ref().map_or(libc::AT_FDCWD, |fd| fd.as_raw_fd());
        // SAFETY: the operation owns the payload and shares the descriptor until it has completed.
        let user_data = unsafe { self.submit(number, operation, is_low_priority) };
        let cancel_on_drop = matches!(operation, Operation::Socket(_));
        Op { ring: self.clone(), user_data, payload: Some(payload), fd, cancel_on_drop }
    }

    pub(super) fn sync(&self, fd: SharedFd) -> Op<()> {
        // SAFETY: the operation contains no address.
        unsafe { self.start(fd, FileOperation::Sync, ()) }
    }

    pub(super) async fn sync_data(&self, fd: SharedFd) -> io::Result<()> {
        loop {
            // SAFETY: the operation contains no address.
            let op = unsafe { self.start(SharedFd::clone(&fd), FileOperation::SyncData, ()) };
            let (completion, ()) = op.await;
            // After any other error a flush must not be repeated: the kernel may have dropped the data that
            // it failed to write, and would then report success.
            if completion.result != -libc::EINTR {
                return completion.unit();
            }
        }
    }

    pub(super) fn drop_cache(&self, fd: SharedFd) -> Op<()> {
        // SAFETY: the operation contains no address.
        unsafe { self.start(fd, FileOperation::DropCache, ()) }
    }

    pub(super) fn fallocate(&self, fd: SharedFd, len: u64) -> Op<()> {
        // SAFETY: the operation contains no address.
        unsafe { self.start(fd, FileOperation::Allocate { len }, ()) }
    }

    /// Must not be used unless [`Ring::can_truncate`].
    pub(super) fn ftruncate(&self, fd: SharedFd, len: u64) -> Op<()> {
        // SAFETY: the operation contains no address.
        unsafe { self.start(fd, FileOperation::Truncate { len }, ()) }
    }

    pub(super) fn await_event(&self, eventfd: SharedFd) -> Op<()> {
        // SAFETY: the operation contains no address.
        unsafe { self.start(eventfd, SocketOperation::AwaitEvent, ()) }
    }

    /// Reads up to the length of `buffer` from a descriptor.
    pub(super) fn read(&self, fd: SharedFd, mut buffer: Vec<u8>, offset: u64) -> Op<Vec<u8>> {
        let len = u32::try_from(buffer.len()).expect("small reads only");
        let operation = FileOperation::Read { buffer: buffer.as_mut_ptr(), len, offset };
        // SAFETY: the operation owns the vector, whose `len` bytes are on the heap.
        unsafe { self.start(fd, operation, buffer) }
    }
}

impl<P: Payload> Future for Op<P> {
    type Output = (Completion, P);

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        assert!(self.payload.is_some(), "polled after completion");
        let completion = ready!(self.ring.poll_completion(self.user_data, cx));
        let payload = self.payload.take().expect("checked above");
        Poll::Ready((completion, payload))
    }
}

impl<P: Payload> Drop for Op<P> {
    fn drop(&mut self) {
        if let Some(payload) = self.payload.take() {
            let fd = self.fd.take();
            if let Some(socket) = fd.as_ref().filter(|_| self.cancel_on_drop) {
                self.ring.cancel(self.user_data, socket.as_raw_fd());
            }
            self.ring.orphan(self.user_data, move |completion, ring| {
                payload.discard(completion, ring);
                drop(fd);
            });
        }
    }
}

/// An operation that stays in flight when the future that waits for it is dropped. The next caller gets its
/// result, so that no received data and no accepted connection is lost.
pub(super) struct ResumableOp<P: Payload>(RefCell<Option<Op<P>>>);

impl<P: Payload> ResumableOp<P> {
    pub(super) fn idle() -> Self {
        Self(RefCell::new(None))
    }

    pub(super) fn is_pending(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Waits for the pending operation, or for the one that `start` returns if there is none. At most one
    /// caller may wait at a time.
    pub(super) async fn start_or_resume(&self, start: impl Fn() -> Op<P>) -> (Completion, P) {
        poll_fn(|cx| {
            let mut pending = self.0.borrow_mut();
            let result = ready!(Pin::new(pending.get_or_insert_with(&start)).poll(cx));
            *pending = None;
            Poll::Ready(result)
        })
        .await
    }
}
