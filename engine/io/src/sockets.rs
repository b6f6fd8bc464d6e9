//! The sockets of an [`Env`].

use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::ops::Deref;

use bytes::{Bytes, BytesMut};

use crate::dispatch::{dispatch, real_or_simulated};
use crate::env::Env;
use crate::network::{SocketOptions, StreamSocket};
use crate::ring;
#[cfg(feature = "simulation")]
use crate::sim;

real_or_simulated! {
    /// A listening socket. Dropping it closes it.
    EnvListener(ring::Listener, sim::SimListener)
}

real_or_simulated! {
    /// A TCP connection.
    EnvStream(ring::Stream, sim::SimStream)
}

real_or_simulated! {
    /// A connection on its way to another shard.
    DetachedStream(TcpStream, sim::DetachedStream)
}

real_or_simulated! {
    /// The data of one receive.
    Received(ring::ReceivedBytes, Bytes)
}

impl Env {
    /// Listens on `address`. Several shards may listen on the same one, and each gets a part of the connections.
    pub async fn listen(&self, address: SocketAddr, backlog: u32) -> io::Result<EnvListener> {
        match self {
            Self::Ring(it) => {
                ring::Listener::bind(it.ring(), address, backlog).await.map(EnvListener::Ring)
            }
            #[cfg(feature = "simulation")]
            Self::Sim(it) => it.listen(address).map(EnvListener::Sim),
        }
    }

    /// Opens a connection to `address`.
    pub async fn connect(&self, address: SocketAddr) -> io::Result<EnvStream> {
        match self {
            Self::Ring(it) => ring::Stream::connect(it.ring(), address).await.map(EnvStream::Ring),
            #[cfg(feature = "simulation")]
            Self::Sim(it) => it.connect(address).await.map(EnvStream::Sim),
        }
    }

    /// Lets go of a connection without closing it.
    ///
    /// # Errors
    /// If a transfer is in progress. The connection is closed then.
    pub fn detach(&self, stream: EnvStream) -> io::Result<DetachedStream> {
        match stream {
            EnvStream::Ring(it) => it
                .detach()
                .map(DetachedStream::Ring)
                .ok_or_else(|| io::ErrorKind::ResourceBusy.into()),
            #[cfg(feature = "simulation")]
            EnvStream::Sim(it) => Ok(DetachedStream::Sim(sim::DetachedStream::new(it))),
        }
    }

    /// Takes over a connection from another shard of the process.
    pub fn attach(&self, detached: DetachedStream) -> EnvStream {
        match (self, detached) {
            (Self::Ring(it), DetachedStream::Ring(detached)) => {
                EnvStream::Ring(ring::Stream::attach(it.ring(), detached))
            }
            #[cfg(feature = "simulation")]
            (Self::Sim(_), DetachedStream::Sim(detached)) => {
                EnvStream::Sim(detached.take().expect("a simulation has one thread"))
            }
            #[cfg(feature = "simulation")]
            _ => unreachable!("a simulation shares nothing with real shards"),
        }
    }

    /// Runs a job that waits for the outside world, such as resolving a host name, on another thread. It delays neither file operations
    /// nor other such jobs. Dropping the future does not stop the job.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        match self {
            Self::Ring(it) => it.run_blocking(job).await,
            #[cfg(feature = "simulation")]
            Self::Sim(it) => it.compute_for_client(job).await,
        }
    }

    /// Like [`Self::run_blocking`], on the threads for this kind of work. Dropping the future drops a job that has not begun.
    pub async fn run_for_login<T: Send + 'static>(
        &self,
        work: ring::LoginWork,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        match self {
            Self::Ring(it) => it.run_for_login(work, job).await,
            #[cfg(feature = "simulation")]
            Self::Sim(it) => it.compute_for_client(job).await,
        }
    }
}

impl EnvListener {
    /// Returns the bound address, with the port that was chosen if port 0 was requested.
    ///
    /// # Errors
    /// The error of the operating system.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        dispatch!(self, it => it.local_addr())
    }

    /// Waits for the next connection. No connection is lost if the future is dropped. Only one task may accept at a time.
    pub async fn accept(&self) -> io::Result<EnvStream> {
        match self {
            Self::Ring(it) => it.accept().await.map(EnvStream::Ring),
            #[cfg(feature = "simulation")]
            Self::Sim(it) => it.accept().await.map(EnvStream::Sim),
        }
    }
}

impl StreamSocket for EnvStream {
    type Received = Received;

    fn peer_addr(&self) -> Option<SocketAddr> {
        dispatch!(self, it => it.peer_addr())
    }

    fn configure(&self, options: SocketOptions) -> io::Result<()> {
        dispatch!(self, it => it.configure(options))
    }

    fn acknowledged_bytes(&self) -> io::Result<u64> {
        dispatch!(self, it => it.acknowledged_bytes())
    }

    fn is_all_acknowledged(&self) -> io::Result<bool> {
        dispatch!(self, it => it.is_all_acknowledged())
    }

    fn arrived_bytes(&self) -> io::Result<u64> {
        dispatch!(self, it => it.arrived_bytes())
    }

    fn unread_bytes(&self) -> io::Result<usize> {
        dispatch!(self, it => it.unread_bytes())
    }

    fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        dispatch!(self, it => it.shutdown(how))
    }

    fn abort(&self) -> io::Result<()> {
        dispatch!(self, it => it.abort())
    }

    async fn recv_up_to(&self, len_max: u32) -> io::Result<Self::Received> {
        match self {
            Self::Ring(it) => it.recv_up_to(len_max).await.map(Received::Ring),
            #[cfg(feature = "simulation")]
            Self::Sim(it) => it.recv_up_to(len_max).await.map(Received::Sim),
        }
    }

    async fn recv_into(&self, bytes: BytesMut, len_min: usize) -> io::Result<(BytesMut, usize)> {
        dispatch!(self, it => it.recv_into(bytes, len_min).await)
    }

    async fn send(&self, parts: Vec<Bytes>) -> io::Result<Vec<Bytes>> {
        dispatch!(self, it => it.send(parts).await)
    }
}

impl Deref for Received {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        dispatch!(self, it => it)
    }
}
