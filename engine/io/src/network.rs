//! TCP, as a part of [`Env`](super::Env).
//!
//! Code that serves or opens connections is generic over [`StreamSocket`], so a stream can wrap another one, as TLS does. Transfers own
//! their buffers, which suits backends that report completions (io_uring) and those that report readiness (epoll).

use std::future::Future;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::ops::Deref;

use bytes::{Bytes, BytesMut};

/// Options of a connection. `None` leaves the size of a buffer to the kernel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SocketOptions {
    /// The size of the send buffer in bytes (`SO_SNDBUF`).
    pub send_buffer_bytes: Option<i32>,
    /// The size of the receive buffer in bytes (`SO_RCVBUF`).
    pub receive_buffer_bytes: Option<i32>,
    /// How many bytes may wait in the send buffer besides those in flight (`TCP_NOTSENT_LOWAT`).
    pub unsent_bytes_max: Option<u32>,
}

/// A connection. Dropping it closes it. One task may receive while another one sends.
///
/// All errors are those of the operating system.
pub trait StreamSocket: 'static {
    /// The data of one receive. It may occupy a buffer that all connections share, so copy what is needed and drop it soon.
    type Received: Deref<Target = [u8]>;

    /// Returns the peer's address, or `None` if the peer had already disconnected when the connection was accepted.
    fn peer_addr(&self) -> Option<SocketAddr>;
    /// Applies the options, and lets small messages be sent at once (`TCP_NODELAY`).
    fn configure(&self, options: SocketOptions) -> io::Result<()>;
    /// Returns how many sent bytes the peer's kernel has acknowledged. The number stops growing soon after the peer stops reading.
    fn acknowledged_bytes(&self) -> io::Result<u64>;
    /// Whether the peer's kernel has acknowledged all sent bytes.
    fn is_all_acknowledged(&self) -> io::Result<bool>;
    /// Returns how many bytes have arrived from the peer, including those of a receive in progress.
    fn arrived_bytes(&self) -> io::Result<u64>;
    /// Returns how many bytes can be received without waiting.
    fn unread_bytes(&self) -> io::Result<usize>;
    /// Shuts down one or both directions. Transfers in progress end.
    fn shutdown(&self, how: Shutdown) -> io::Result<()>;
    /// Resets the connection, which discards the data that the peer has not received yet.
    fn abort(&self) -> io::Result<()>;
    /// Waits for data, and receives at most `len_max` bytes, which must not be 0. The result is empty at the end of the stream. No data
    /// is lost if the future is dropped.
    fn recv_up_to(&self, len_max: u32) -> impl Future<Output = io::Result<Self::Received>>;
    /// Appends received data to `bytes`, without exceeding its capacity: at least `len_min` bytes (0 means whatever arrives first), fewer
    /// only at the end of the stream. Returns the buffer and the number of bytes appended. The spare capacity must be at least `len_min`,
    /// and not 0. If the future is dropped before it ends, the connection cannot receive any more.
    fn recv_into(
        &self,
        bytes: BytesMut,
        len_min: usize,
    ) -> impl Future<Output = io::Result<(BytesMut, usize)>>;
    /// Sends all parts in order, and returns their empty list. If the future is dropped before it ends, the connection cannot send any more.
    fn send(&self, parts: Vec<Bytes>) -> impl Future<Output = io::Result<Vec<Bytes>>>;
}
