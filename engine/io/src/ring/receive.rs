//! Receiving on a connection.
//!
//! A receive operation takes one of the shard's provided buffers, and only when data has arrived. There is
//! none while the caller does not ask for data, so TCP flow control slows the peer down. A multishot
//! receive would continue to fill buffers for a paused connection, and would save little: all receives of
//! an event-loop iteration are submitted with one system call anyway.

#![expect(unsafe_code, reason = "the kernel writes the data received")]

use std::cell::Cell;
use std::io;
use std::ops::Deref;

use bytes::BytesMut;
use millrace_formats::types::Nanos;

use super::core::Ring;
use super::descriptor::SharedFd;
use super::op::{Op, Payload, ResumableOp};
use super::operation::{Completion, SocketOperation};
use super::transfer_lock::TransferLock;
use crate::clock::monotonic;

/// Bytes received at once while all provided buffers are in use.
const OVERFLOW_BYTES: usize = 16 * 1024;
/// An accepted connection is new for this long. Its receives have low priority, so that many clients that
/// connect at once do not delay the requests of established connections.
const NEW_CONNECTION_MS: u64 = 1000;

/// A receive into a provided buffer. If the future is dropped, so is the data.
struct ReceivePayload;

impl Payload for ReceivePayload {
    fn discard(self, completion: Completion, ring: &Ring) {
        if let Some(id) = completion.buffer {
            ring.buffers().recycle(id);
        }
    }
}

impl Payload for BytesMut {}

/// Data of one receive operation; empty if the peer has closed the connection.
///
/// It usually occupies one of the buffers that all connections of the shard share, until it is dropped:
/// copy what is needed and drop it soon.
pub struct ReceivedBytes {
    ring: Ring,
    buffer: ReceiveBuffer,
}

enum ReceiveBuffer {
    Provided { id: u16, len: u32 },
    Owned(BytesMut),
}

impl Deref for ReceivedBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.buffer {
            ReceiveBuffer::Provided { id, len } => self.ring.buffers().data(*id, *len),
            ReceiveBuffer::Owned(bytes) => bytes,
        }
    }
}

impl Drop for ReceivedBytes {
    fn drop(&mut self) {
        if let ReceiveBuffer::Provided { id, .. } = self.buffer {
            self.ring.buffers().recycle(id);
        }
    }
}

impl std::fmt::Debug for ReceivedBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReceivedBytes").field("len", &self.len()).finish()
    }
}

/// The receiving direction of a connection.
pub(super) struct ReceiveHalf {
    ring: Ring,
    socket: SharedFd,
    /// When the connection was accepted; `None` if it is no longer new, or was opened by this side.
    new_since: Cell<Option<Nanos>>,
    /// Survives a dropped `recv`, so that no data is lost.
    pending: ResumableOp<ReceivePayload>,
    /// Whether the last receive has left data in the socket.
    has_more: Cell<bool>,
    lock: TransferLock,
}

impl ReceiveHalf {
    pub(super) fn new(ring: Ring, socket: SharedFd, new_since: Option<Nanos>) -> Self {
        Self {
            ring,
            socket,
            new_since: Cell::new(new_since),
            pending: ResumableOp::idle(),
            has_more: Cell::new(false),
            lock: TransferLock::default(),
        }
    }

    fn has_more(&self) -> bool {
        self.has_more.get()
    }

    #[cfg(test)]
    pub(super) fn stay_new(&self) {
        self.new_since.set(Some(Nanos::NEVER));
    }

    fn is_new(&self) -> bool {
        let is_new = |since: &Nanos| monotonic().ms_since(*since) < NEW_CONNECTION_MS;
        let since = self.new_since.get().filter(is_new);
        self.new_since.set(since);
        since.is_some()
    }

    #[inline]
    fn start(&self, len_max: u32) -> Op<ReceivePayload> {
        let (len_max, expects_data) = (len_max.min(1 << 30), self.has_more());
        let operation = SocketOperation::ReceiveProvided { len_max, expects_data }.into();
        let socket = Some(SharedFd::clone(&self.socket));
        // SAFETY: the operation contains no address; the kernel writes to a provided buffer.
        unsafe { self.ring.start_op(socket, operation, ReceivePayload, self.is_new()) }
    }

    /// Receives up to `len` bytes into the spare capacity of `bytes`; `wait_all` lets the backend wait for
    /// all of them.
    async fn receive_append(
        &self,
        mut bytes: BytesMut,
        len: usize,
        wait_all: bool,
    ) -> (Completion, BytesMut) {
        let filled = bytes.len();
        let spare = bytes.spare_capacity_mut();
        let len = len.min(spare.len()).min(1 << 30);
        let size = u32::try_from(len).expect("below 2^31");
        let (buffer, expects_data) = (spare.as_mut_ptr().cast(), self.has_more());
        let operation = SocketOperation::Receive { buffer, len: size, expects_data, wait_all };
        // SAFETY: the address points to `size` bytes of spare capacity on the heap, which the operation
        // owns.
        let op = unsafe { self.ring.start(SharedFd::clone(&self.socket), operation, bytes) };
        let (completion, mut bytes) = op.await;
        let count = usize::try_from(completion.result).unwrap_or_default().min(len);
        // SAFETY: the kernel has written `count` bytes after the first `filled`, within the capacity.
        unsafe { bytes.set_len(filled + count) };
        self.has_more.set(completion.has_more);
        (completion, bytes)
    }

    /// Receives up to `len_max` bytes, which must not be 0, but no more than a buffer holds.
    pub(super) async fn recv(&self, len_max: u32) -> io::Result<ReceivedBytes> {
        let _guard = self.lock.try_lock(false)?;
        self.recv_locked(len_max).await
    }

    async fn recv_locked(&self, len_max: u32) -> io::Result<ReceivedBytes> {
        loop {
            let (completion, ReceivePayload) =
                self.pending.start_or_resume(|| self.start(len_max)).await;
            if completion.is_retry() {
                continue;
            }
            let ring = self.ring.clone();
            if completion.result == -libc::ENOBUFS {
                // Data has arrived, but all provided buffers are in use. Receive into a small buffer of
                // our own instead of waiting for other connections to release theirs.
                let own = BytesMut::with_capacity(OVERFLOW_BYTES);
                self.has_more.set(true);
                let len = OVERFLOW_BYTES.min(len_max as usize);
                let (completion, own) = self.receive_append(own, len, false).await;
                if completion.is_retry() {
                    continue;
                }
                completion.count()?;
                return Ok(ReceivedBytes { ring, buffer: ReceiveBuffer::Owned(own) });
            }
            self.has_more.set(completion.has_more);
            let len = completion.count()?;
            let buffer = match completion.buffer {
                Some(id) => {
                    ReceiveBuffer::Provided { id, len: u32::try_from(len).unwrap_or_default() }
                }
                None => ReceiveBuffer::Owned(BytesMut::new()),
            };
            return Ok(ReceivedBytes { ring, buffer });
        }
    }

    pub(super) async fn recv_into(
        &self,
        mut bytes: BytesMut,
        len_min: usize,
    ) -> io::Result<(BytesMut, usize)> {
        assert!(bytes.capacity() - bytes.len() >= len_min.max(1), "not enough spare capacity");
        let guard = self.lock.try_lock(true)?;
        let before = bytes.len();
        if self.pending.is_pending() {
            // A `recv` was dropped while it waited. Its data comes first.
            let first = self.recv_locked(u32::MAX).await?;
            bytes.extend_from_slice(&first);
        }
        loop {
            let received = bytes.len() - before;
            if received >= len_min.max(1) {
                break;
            }
            let (len, wait_all) = match len_min {
                0 => (bytes.capacity() - bytes.len(), false),
                len_min => (len_min - received, true),
            };
            let (completion, filled) = self.receive_append(bytes, len, wait_all).await;
            bytes = filled;
            if !completion.is_retry() && completion.count()? == 0 {
                break;
            }
        }
        guard.finish();
        let received = bytes.len() - before;
        Ok((bytes, received))
    }
}
