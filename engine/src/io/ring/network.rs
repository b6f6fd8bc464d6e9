//! [`Network`] over a shard's io_uring or epoll.

use std::future::Future;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};

use bytes::{Bytes, BytesMut};

use super::{Listener, ReceivedBytes, RingEnv, Stream};
use crate::io::network::{ListenSocket, Network, SocketOptions, StreamSocket};

impl Network for RingEnv {
    type Detached = TcpStream;
    type Listener = Listener;
    type Stream = Stream;

    async fn listen(&self, address: SocketAddr, backlog: u32) -> io::Result<Listener> {
        Listener::bind(self.ring(), address, backlog).await
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Stream> {
        Stream::connect(self.ring(), address).await
    }

    fn detach(&self, stream: Stream) -> io::Result<TcpStream> {
        stream.detach().ok_or_else(|| io::ErrorKind::ResourceBusy.into())
    }

    fn attach(&self, socket: TcpStream) -> Stream {
        Stream::attach(self.ring(), socket)
    }

    fn run_blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> {
        Self::run_blocking(self, job)
    }
}

impl ListenSocket for Listener {
    type Stream = Stream;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Self::local_addr(self)
    }

    fn accept(&self) -> impl Future<Output = io::Result<Stream>> {
        Self::accept(self)
    }
}

// Transfers return the futures of the stream itself, so the trait adds no state to those of a connection.
impl StreamSocket for Stream {
    type Received = ReceivedBytes;

    fn peer_addr(&self) -> Option<SocketAddr> {
        Self::peer_addr(self)
    }

    fn configure(&self, options: SocketOptions) -> io::Result<()> {
        self.set_nodelay(true)?;
        options.send_buffer_bytes.map_or(Ok(()), |bytes| self.set_send_buffer_bytes(bytes))?;
        options.receive_buffer_bytes.map_or(Ok(()), |bytes| self.set_receive_buffer_bytes(bytes))
    }

    fn acknowledged_bytes(&self) -> io::Result<u64> {
        Self::acknowledged_bytes(self)
    }

    fn arrived_bytes(&self) -> io::Result<u64> {
        Self::arrived_bytes(self)
    }

    fn is_all_acknowledged(&self) -> io::Result<bool> {
        Self::is_all_acknowledged(self)
    }

    fn unread_bytes(&self) -> io::Result<usize> {
        Self::unread_bytes(self)
    }

    fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        Self::shutdown(self, how)
    }

    fn abort(&self) -> io::Result<()> {
        Self::abort(self)
    }

    fn recv_up_to(&self, len_max: u32) -> impl Future<Output = io::Result<ReceivedBytes>> {
        Self::recv_up_to(self, len_max)
    }

    fn recv_into(
        &self,
        bytes: BytesMut,
        len_min: usize,
    ) -> impl Future<Output = io::Result<(BytesMut, usize)>> {
        Self::recv_into(self, bytes, len_min)
    }

    fn send(&self, parts: Vec<Bytes>) -> impl Future<Output = io::Result<()>> {
        Self::send(self, parts)
    }
}
