//! Sending on a connection.

#![expect(unsafe_code, reason = "the kernel reads the data to send")]

use std::cell::{Cell, RefCell};
use std::io;
use std::net::TcpStream;
use std::os::fd::{AsFd, AsRawFd};
use std::rc::{Rc, Weak};

use bytes::{Buf, Bytes};

use super::core::Ring;
use super::descriptor::Descriptor;
use super::epoll::send_now;
use super::op::{Op, Payload};
use super::operation::{Completion, SocketOperation};
use super::queues::Backend;
use super::reactor::spawn;
use super::sys;
use super::transfer_lock::TransferLock;
use crate::clock::monotonic;
use crate::memory::spliceable::{self, HeldBlocks};
use crate::timers::Sleep;

/// Slices in one operation at most (`UIO_MAXIOV` of the kernel).
const IOVECS_MAX: usize = 1024;

/// A connection keeps a header with room for this many slices.
const KEPT_IOVECS_MAX: usize = 8;
/// Larger sends are operations, so that the reactor runs between the blocks that TLS encrypts. Bytes.
const DIRECT_SEND_BYTES_MAX: usize = 32 * 1024;
/// A splice cannot wait for room in the socket, so an operation with this many bytes does.
const WAITING_SEND_BYTES: usize = 4096;
/// How often a connection that sends nothing more checks whether its blocks have arrived.
const HELD_CHECK_MS: u64 = 1_000;

/// The message header of a gathering send, and the array that it points to.
struct Header {
    message: libc::msghdr,
    iovecs: Vec<libc::iovec>,
}

/// The data of a send, with a header if it has several parts.
struct SendPayload(Vec<Bytes>, Option<Box<Header>>);

impl Payload for SendPayload {}

/// The sending direction of a connection.
pub(super) struct SendHalf {
    ring: Ring,
    socket: Rc<Descriptor<TcpStream>>,
    lock: TransferLock,
    spare_header: Cell<Option<Box<Header>>>,
    /// The [`Ring::polls`] at the last send without an operation.
    last_direct_send: Cell<Option<u64>>,
    held: Rc<RefCell<HeldBlocks>>,
}

impl SendHalf {
    pub(super) fn new(ring: Ring, socket: Rc<Descriptor<TcpStream>>) -> Self {
        let (lock, spare_header, last_direct_send, held) = Default::default();
        Self { ring, socket, lock, spare_header, last_direct_send, held }
    }

    /// With epoll, an operation would only postpone the same system call. A second send in one poll still needs one, so that its task yields.
    fn send_directly(&self, parts: &[Bytes]) -> Option<Completion> {
        let [part] = parts else { return None };
        let poll = Some(self.ring.polls());
        let is_suitable =
            self.ring.backend() == Backend::Epoll && part.len() <= DIRECT_SEND_BYTES_MAX;
        (is_suitable && self.last_direct_send.replace(poll) != poll)
            .then(|| send_now(self.socket.as_raw_fd(), part))
    }

    /// Splices the first part as far as possible. Returns how much the socket has taken, and whether to splice again.
    #[cold]
    fn splice(&self, parts: &mut Vec<Bytes>) -> (usize, bool) {
        if self.ring.splicer().is_denied() || !self.held.borrow_mut().hold(&parts[0]) {
            return (0, false);
        }
        // The task has the only weak reference.
        if Rc::weak_count(&self.held) == 0 {
            let (held, socket) = (Rc::downgrade(&self.held), Rc::downgrade(&self.socket));
            spawn(&self.ring, Box::pin(release_when_idle(self.ring.clone(), held, socket)));
        }
        let Ok(spliced) = self.ring.splicer().send(self.socket.as_fd(), &parts[0]) else {
            return (0, false);
        };
        advance(parts, spliced.count);
        if spliced.is_full && parts[0].len() > WAITING_SEND_BYTES {
            let first = parts[0].split_to(WAITING_SEND_BYTES);
            parts.insert(0, first);
        }
        // A small send buffer would need a new pipe for each step.
        (spliced.count, spliced.count >= spliceable::PART_BYTES_MIN)
    }

    /// Sends the first `count` parts.
    fn start(&self, parts: Vec<Bytes>, count: usize) -> Op<SendPayload> {
        let (operation, header) = if let [part] = &parts[..count] {
            let len = u32::try_from(part.len().min(1 << 30)).expect("below 2^31");
            (SocketOperation::Send { buffer: part.as_ptr(), len }, None)
        } else {
            let header = self.header_for(&parts[..count]);
            (SocketOperation::SendMessage { message: &raw const header.message }, Some(header))
        };
        // SAFETY: the header, its array and the data are on the heap, and the operation owns them.
        unsafe { self.ring.start(self.socket.clone(), operation, SendPayload(parts, header)) }
    }

    fn header_for(&self, parts: &[Bytes]) -> Box<Header> {
        let mut header = self.spare_header.take().unwrap_or_else(|| {
            // SAFETY: all zeros is a valid msghdr: null pointers and lengths of 0.
            Box::new(Header { message: unsafe { std::mem::zeroed() }, iovecs: Vec::new() })
        });
        let iovec = |part: &Bytes| libc::iovec {
            iov_base: part.as_ptr().cast_mut().cast(),
            iov_len: part.len(),
        };
        header.iovecs.clear();
        header.iovecs.extend(parts.iter().take(IOVECS_MAX).map(iovec));
        header.message.msg_iov = header.iovecs.as_mut_ptr();
        header.message.msg_iovlen = header.iovecs.len();
        header
    }

    pub(super) async fn send(&self, mut parts: Vec<Bytes>) -> io::Result<Vec<Bytes>> {
        let guard = self.lock.try_lock(true)?;
        let mut left: usize = parts.iter().map(Bytes::len).sum();
        if !self.held.borrow().is_empty() && sys::is_all_acknowledged(&self.socket)? {
            self.held.take();
        }
        let (mut direct, mut may_splice) =
            (self.send_directly(&parts), left >= spliceable::PART_BYTES_MIN);
        while left > 0 {
            let spliced = may_splice.then(|| parts.iter().position(|it| spliceable::contains(it)));
            let copied = spliced.flatten().unwrap_or(parts.len());
            let completion = if let Some(completion) = direct.take() {
                completion
            } else if copied == 0 {
                let (count, is_worthwhile) = self.splice(&mut parts);
                (left, may_splice) = (left - count, is_worthwhile);
                continue;
            } else {
                let (completion, SendPayload(returned, header)) = self.start(parts, copied).await;
                parts = returned;
                if header.as_ref().is_some_and(|it| it.iovecs.capacity() <= KEPT_IOVECS_MAX) {
                    self.spare_header.set(header);
                }
                completion
            };
            let count = if completion.is_retry() { 0 } else { completion.count()? };
            left -= count;
            if left > 0 {
                advance(&mut parts, count);
            }
        }
        guard.finish();
        parts.clear();
        Ok(parts)
    }
}

async fn release_when_idle(
    ring: Ring,
    held: Weak<RefCell<HeldBlocks>>,
    socket: Weak<Descriptor<TcpStream>>,
) {
    loop {
        Sleep::new(ring.clone(), monotonic().plus_ms(HELD_CHECK_MS)).await;
        let Some((held, socket)) = held.upgrade().zip(socket.upgrade()) else { return };
        if sys::is_all_acknowledged(&socket).unwrap_or(true) {
            return drop(held.take());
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
