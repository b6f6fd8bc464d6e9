//! A stream with or without TLS, for connections whose protocol is configured.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::ops::Deref;

use bytes::{Bytes, BytesMut};
use millrace_io::network::{SocketOptions, StreamSocket};

use super::TlsStream;

/// Something of a plaintext stream, or of a TLS stream.
pub enum Either<P, T> {
    /// Without TLS.
    Plain(P),
    /// With TLS.
    Tls(T),
}

/// A connection of the environment, with or without TLS.
pub type EitherStream<S> = Either<S, TlsStream<S>>;

macro_rules! either {
    ($value:expr, $inner:ident => $body:expr) => {
        match $value {
            Either::Plain($inner) => $body,
            Either::Tls($inner) => $body,
        }
    };
}

impl<P: Deref<Target = [u8]>> Deref for Either<P, BytesMut> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        either!(self, received => received)
    }
}

impl<S: StreamSocket> StreamSocket for EitherStream<S> {
    type Received = Either<S::Received, BytesMut>;

    fn peer_addr(&self) -> Option<SocketAddr> {
        either!(self, stream => stream.peer_addr())
    }

    fn configure(&self, options: SocketOptions) -> io::Result<()> {
        either!(self, stream => stream.configure(options))
    }

    fn acknowledged_bytes(&self) -> io::Result<u64> {
        either!(self, stream => stream.acknowledged_bytes())
    }

    fn arrived_bytes(&self) -> io::Result<u64> {
        either!(self, stream => stream.arrived_bytes())
    }

    fn is_all_acknowledged(&self) -> io::Result<bool> {
        either!(self, stream => stream.is_all_acknowledged())
    }

    fn unread_bytes(&self) -> io::Result<usize> {
        either!(self, stream => stream.unread_bytes())
    }

    fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        either!(self, stream => stream.shutdown(how))
    }

    fn abort(&self) -> io::Result<()> {
        either!(self, stream => stream.abort())
    }

    async fn recv_up_to(&self, len_max: u32) -> io::Result<Self::Received> {
        match self {
            Self::Plain(stream) => stream.recv_up_to(len_max).await.map(Either::Plain),
            Self::Tls(stream) => stream.recv_up_to(len_max).await.map(Either::Tls),
        }
    }

    async fn recv_into(&self, bytes: BytesMut, len_min: usize) -> io::Result<(BytesMut, usize)> {
        either!(self, stream => stream.recv_into(bytes, len_min).await)
    }

    async fn send(&self, parts: Vec<Bytes>) -> io::Result<Vec<Bytes>> {
        either!(self, stream => stream.send(parts).await)
    }
}
