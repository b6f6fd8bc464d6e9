//! Sending on a connection.

#![expect(unsafe_code, reason = "the kernel reads the data to send")]

use std::io;

use bytes::{Buf, Bytes};

use super::core::Ring;
use super::descriptor::SharedFd;
use super::op::{Op, Payload};
use super::operation::{Completion, SocketOperation};
use super::transfer_lock::TransferLock;

/// Slices in one operation at most (`UIO_MAXIOV` of the kernel).
const IOVECS_MAX: usize = 1024;

impl Payload for Vec<Bytes> {}

/// A gathering send: the message header, the array it points to, and the data that the array points to.
struct SendPayload {
    message: Box<libc::msghdr>,
    iovecs: Vec<libc::iovec>,
    parts: Vec<Bytes>,
}

impl Payload for SendPayload {}

enum SendOp {
    Single(Op<Vec<Bytes>>),
    Gather(Op<SendPayload>),
}

/// The sending direction of a connection.
pub(super) struct SendHalf {
    ring: Ring,
    socket: SharedFd,
    lock: TransferLock,
}

impl SendHalf {
    pub(super) fn new(ring: Ring, socket: SharedFd) -> Self {
        Self { ring, socket, lock: TransferLock::default() }
    }

    fn start(&self, parts: Vec<Bytes>) -> SendOp {
        let socket = SharedFd::clone(&self.socket);
        if let [part] = parts.as_slice() {
            let len = u32::try_from(part.len().min(1 << 30)).expect("below 2^31");
            let operation = SocketOperation::Send { buffer: part.as_ptr(), len };
            // SAFETY: moving a `Bytes` does not move its data, and the operation holds a reference to it.
            return SendOp::Single(unsafe { self.ring.start(socket, operation, parts) });
        }
        let iovec = |part: &Bytes| libc::iovec {
            iov_base: part.as_ptr().cast_mut().cast(),
            iov_len: part.len(),
        };
        let mut iovecs: Vec<_> = parts.iter().take(IOVECS_MAX).map(iovec).collect();
        // SAFETY: all zeros is a valid msghdr: null pointers and lengths of 0.
        let mut message: Box<libc::msghdr> = Box::new(unsafe { std::mem::zeroed() });
        message.msg_iov = iovecs.as_mut_ptr();
        message.msg_iovlen = iovecs.len();
        let operation = SocketOperation::SendMessage { message: &raw const *message };
        let payload = SendPayload { message, iovecs, parts };
        // SAFETY: the header, the array and the data are on the heap, and the operation owns them.
        SendOp::Gather(unsafe { self.ring.start(socket, operation, payload) })
    }

    pub(super) async fn send(&self, mut parts: Vec<Bytes>) -> io::Result<()> {
        let guard = self.lock.try_lock(true)?;
        parts.retain(|part| !part.is_empty());
        while !parts.is_empty() {
            let (completion, returned) = self.send_some(parts).await;
            parts = returned;
            if !completion.is_retry() {
                advance(&mut parts, completion.count()?);
            }
        }
        guard.finish();
        Ok(())
    }

    /// Sends with one operation. Returns all parts, sent or not.
    async fn send_some(&self, parts: Vec<Bytes>) -> (Completion, Vec<Bytes>) {
        match self.start(parts) {
            SendOp::Single(op) => op.await,
            SendOp::Gather(op) => {
                let (completion, payload) = op.await;
                // Both were kept for the kernel only.
                drop((payload.message, payload.iovecs));
                (completion, payload.parts)
            }
        }
    }
}

/// Removes the first `count` bytes, which have been sent.
fn advance(parts: &mut Vec<Bytes>, mut count: usize) {
    let whole = parts.iter().take_while(|part| {
        let is_sent = part.len() <= count;
        if is_sent {
            count -= part.len();
        }
        is_sent
    });
    let whole = whole.count();
    parts.drain(..whole);
    if let Some(first) = parts.first_mut() {
        first.advance(count);
    }
}
