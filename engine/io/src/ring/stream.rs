//! TCP connections.

#![expect(unsafe_code, reason = "the kernel reads the address to connect to")]

use std::future::Future;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use millrace_formats::types::Nanos;
use rustix::io::ioctl_fionread;
use socket2::{SockAddr, SockRef};

use super::core::Ring;
use super::descriptor::Descriptor;
use super::op::Payload;
use super::operation::{Close, SocketOperation};
use super::receive::{ReceiveHalf, ReceivedBytes};
use super::send::SendHalf;
use super::sys;
use crate::clock::monotonic;
use crate::network::{SocketOptions, StreamSocket};

impl Payload for Box<SockAddr> {}

struct Connection {
    socket: Rc<Descriptor<TcpStream>>,
    peer: Option<SocketAddr>,
    receive: ReceiveHalf,
    send: SendHalf,
}

/// A TCP connection. Clones share it, and dropping the last one closes it. One task may receive while
/// another one sends.
#[derive(Clone)]
pub struct Stream(Rc<Connection>);

impl Stream {
    pub(super) fn from_accepted(ring: &Ring, socket: TcpStream) -> Self {
        Self::new(ring, Descriptor::new(socket, ring, Close::Soon), Some(monotonic()))
    }

    pub(crate) fn attach(ring: &Ring, socket: TcpStream) -> Self {
        Self::new(ring, Descriptor::new(socket, ring, Close::Soon), None)
    }

    /// Returns the socket, unless a clone or an operation uses it.
    pub(crate) fn detach(self) -> Option<TcpStream> {
        let socket = Rc::clone(&self.0.socket);
        drop(self);
        Rc::into_inner(socket)?.detach()
    }

    fn new(ring: &Ring, socket: Rc<Descriptor<TcpStream>>, accepted_at: Option<Nanos>) -> Self {
        let peer = socket.peer_addr().ok();
        Self(Rc::new(Connection {
            peer,
            receive: ReceiveHalf::new(ring.clone(), socket.clone(), accepted_at),
            send: SendHalf::new(ring.clone(), socket.clone()),
            socket,
        }))
    }

    /// Opens a connection to `address`.
    ///
    /// # Errors
    /// The error of `socket(2)` or `connect(2)`.
    pub async fn connect(ring: &Ring, address: SocketAddr) -> io::Result<Self> {
        let raw = Box::new(SockAddr::from(address));
        let socket = Descriptor::new(TcpStream::from(sys::tcp_socket(address)?), ring, Close::Soon);
        let operation = SocketOperation::Connect { address: raw.as_ptr().cast(), len: raw.len() };
        // SAFETY: the address is in a box that the operation owns.
        let op = unsafe { ring.start(socket.clone(), operation, raw) };
        op.await.0.unit()?;
        Ok(Self::new(ring, socket, None))
    }

    /// Keeps an accepted connection new for good, however long the test takes.
    #[cfg(test)]
    pub(super) fn stay_new(&self) {
        self.0.receive.stay_new();
    }

    #[cfg(test)]
    pub(super) fn local_addr(&self) -> SocketAddr {
        self.socket().local_addr().expect("a connected socket")
    }

    #[cfg(test)]
    pub(super) fn recv(&self) -> impl Future<Output = io::Result<ReceivedBytes>> {
        self.recv_up_to(u32::MAX)
    }

    fn socket(&self) -> &TcpStream {
        &self.0.socket
    }
}

impl StreamSocket for Stream {
    type Received = ReceivedBytes;

    fn configure(&self, options: SocketOptions) -> io::Result<()> {
        self.socket().set_nodelay(true)?;
        options
            .unsent_bytes_max
            .map_or(Ok(()), |it| SockRef::from(self.socket()).set_tcp_notsent_lowat(it))?;
        // The kernel doubles both sizes.
        let (socket, size) = (SockRef::from(self.socket()), |it: i32| it.cast_unsigned() as usize);
        options.send_buffer_bytes.map_or(Ok(()), |it| socket.set_send_buffer_size(size(it)))?;
        options.receive_buffer_bytes.map_or(Ok(()), |it| socket.set_recv_buffer_size(size(it)))
    }

    fn peer_addr(&self) -> Option<SocketAddr> {
        self.0.peer
    }

    fn acknowledged_bytes(&self) -> io::Result<u64> {
        sys::tcp_info(self.socket()).map(|info| info.tcpi_bytes_acked)
    }

    fn arrived_bytes(&self) -> io::Result<u64> {
        sys::tcp_info(self.socket()).map(|info| info.tcpi_bytes_received)
    }

    fn unread_bytes(&self) -> io::Result<usize> {
        Ok(usize::try_from(ioctl_fionread(self.socket())?).unwrap_or(usize::MAX))
    }

    fn is_all_acknowledged(&self) -> io::Result<bool> {
        sys::is_all_acknowledged(self.socket())
    }

    fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        self.socket().shutdown(how)
    }

    fn abort(&self) -> io::Result<()> {
        SockRef::from(self.socket()).set_linger(Some(Duration::ZERO))?;
        self.shutdown(Shutdown::Both)
    }

    fn recv_up_to(&self, len_max: u32) -> impl Future<Output = io::Result<ReceivedBytes>> {
        self.0.receive.recv(len_max)
    }

    fn recv_into(
        &self,
        bytes: BytesMut,
        len_min: usize,
    ) -> impl Future<Output = io::Result<(BytesMut, usize)>> {
        self.0.receive.recv_into(bytes, len_min)
    }

    fn send(&self, parts: Vec<Bytes>) -> impl Future<Output = io::Result<Vec<Bytes>>> {
        self.0.send.send(parts)
    }
}

impl std::fmt::Debug for Stream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stream").field("peer", &self.0.peer).finish_non_exhaustive()
    }
}
