//! Connections with clients.
//!
//! Each connection is a pipeline:
//!
//! 1. Transport: `listener` accepts sockets, `connection` receives and sends bytes. All listeners are
//!    PLAINTEXT. A TLS handshake belongs in `Acceptor::serve`, before the `Connection` is created, which takes
//!    any `StreamSocket`; if it hands the session keys to the kernel (kTLS), the scatter-gather send path stays as it is.
//! 2. Authentication: the transport determines the [`Principal`](crate::api::Principal), or SASL does. Until then `handshake` limits time
//!    and memory, and `api::dispatch` allows only the requests of the connection's stage.
//! 3. `session` splits the bytes into frames and keeps responses in the order of their requests.
//! 4. `api::dispatch` decodes a request and creates its `RequestContext`. The handler checks authorization
//!    with that context and computes the response.

pub mod connection;
mod connection_rate;
pub mod disconnect;
mod frame_memory;
mod handshake;
pub mod listener;
mod placement;
pub mod session;
mod slow_sender;
mod socket_memory;
pub(crate) mod tls;
