//! Listening sockets.

#![expect(unsafe_code, reason = "queueing an operation")]

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::rc::Rc;

use super::core::Ring;
use super::descriptor::Descriptor;
use super::op::{Op, Payload, ResumableOp};
use super::operation::{Close, Completion, SocketOperation};
use super::stream::Stream;
use super::sys;
use crate::clock::monotonic;
use crate::timers::Sleep;

/// How long to retry binding an address that is in use. After a process with an io_uring has been killed,
/// its ports stay busy for some milliseconds, until the kernel has torn down the ring.
const BIND_TIMEOUT_MS: u64 = 1000;
const BIND_RETRY_MS: u64 = 5;

/// An accept. If the future is dropped, the accepted connection is closed.
struct AcceptPayload;

impl Payload for AcceptPayload {
    fn discard(self, completion: Completion, ring: &Ring) {
        if completion.result >= 0 {
            ring.close(sys::owned_fd(completion.result), Close::Soon);
        }
    }
}

/// A listening TCP socket.
pub struct Listener {
    ring: Ring,
    socket: Rc<Descriptor<TcpListener>>,
    /// Survives a dropped `accept`, so that no connection is lost.
    pending_accept: ResumableOp<AcceptPayload>,
}

impl Listener {
    /// Listens on `address`. Several shards may listen on the same one (`SO_REUSEPORT`): the kernel
    /// distributes connections among them. Retries for a second while the address is in use.
    ///
    /// # Errors
    /// The error of `bind(2)` or `listen(2)`, for example `AddrInUse` or `PermissionDenied`.
    pub async fn bind(ring: &Ring, address: SocketAddr, backlog: u32) -> io::Result<Self> {
        let deadline = monotonic().plus_ms(BIND_TIMEOUT_MS);
        let socket = loop {
            match sys::listen(address, backlog) {
                Err(error)
                    if error.kind() == io::ErrorKind::AddrInUse && monotonic() < deadline =>
                {
                    Sleep::new(ring.clone(), monotonic().plus_ms(BIND_RETRY_MS)).await;
                }
                bound => break bound?,
            }
        };
        let socket = Descriptor::new(socket, ring, Close::Immediately);
        Ok(Self { ring: ring.clone(), socket, pending_accept: ResumableOp::idle() })
    }

    /// The bound address. It contains the port that the kernel has chosen if port 0 was requested.
    ///
    /// # Errors
    /// The error of `getsockname(2)`.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn start(&self) -> Op<AcceptPayload> {
        // SAFETY: the operation contains no address.
        unsafe { self.ring.start(self.socket.clone(), SocketOperation::Accept, AcceptPayload) }
    }

    /// Waits for the next connection. No connection is lost if the future is dropped. Only one task may
    /// accept at a time.
    ///
    /// # Errors
    /// The error of `accept(2)`. The caller should continue to accept: after a pause if the process has no
    /// file descriptor left, immediately otherwise.
    pub async fn accept(&self) -> io::Result<Stream> {
        loop {
            let (completion, AcceptPayload) =
                self.pending_accept.start_or_resume(|| self.start()).await;
            if completion.is_retry() {
                continue;
            }
            completion.count()?;
            let socket = TcpStream::from(sys::owned_fd(completion.result));
            return Ok(Stream::from_accepted(&self.ring, socket));
        }
    }
}

impl std::fmt::Debug for Listener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Listener").field("socket", &**self.socket).finish_non_exhaustive()
    }
}
