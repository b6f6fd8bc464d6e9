//! Why connections are closed.

use std::io;

use millrace_formats::types::ShardId;

use super::session::SessionError;
use crate::api::{Peer, RequestError};
use crate::handshake_memory::SlowHandshake;
use crate::limits::MEMORY_WAIT_MS;

/// Why a connection was closed.
#[derive(Debug, thiserror::Error)]
pub enum CloseReason {
    /// The client closed the connection between two requests.
    #[error("the client closed the connection")]
    ClosedByClient,
    /// The client closed the connection before it had sent a complete request.
    #[error("the client closed the connection in the middle of a request")]
    Truncated,
    /// Receiving or sending failed.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The received bytes are not a Kafka request.
    #[error(transparent)]
    Malformed(#[from] SessionError),
    /// A request failed in a way that no response can express.
    #[error(transparent)]
    RequestError(#[from] RequestError),
    /// Neither side sent a byte for `connections.max.idle.ms`.
    #[error("idle for {0} ms (connections.max.idle.ms)")]
    Idle(u64),
    /// The TLS handshake has failed, or the client's certificate has no principal.
    #[error("TLS handshake failed: {0}")]
    Tls(String),
    /// The client has not authenticated in time.
    #[error(
        "the client has not completed its handshake within {0} ms (millrace.handshake.timeout.ms)"
    )]
    HandshakeTimeout(u64),
    /// The client has kept memory for a token that it did not send.
    #[error(transparent)]
    SlowHandshake(#[from] SlowHandshake),
    /// A request could not be received for lack of memory.
    #[error("no memory for the request within {MEMORY_WAIT_MS} ms (queued.max.request.bytes)")]
    MemoryTimeout,
    /// The same, and its socket has no room to wait.
    #[error(
        "too many requests wait for memory (millrace.memory.bytes, millrace.socket.memory.bytes)"
    )]
    TooManyWaiting,
    /// The client stopped reading a response while other clients needed its memory.
    #[error("the client stopped reading for {0} ms while other clients needed the memory")]
    Stalled(u64),
    /// The client stopped in the middle of a request while other clients needed its memory.
    #[error(
        "the client stopped sending a request for {0} ms while other clients needed the memory"
    )]
    StalledRequest(u64),
    /// The broker is shutting down.
    #[error("the broker is shutting down")]
    BrokerStopping,
    /// The connection stays open, and another shard serves it.
    #[error("the connection has moved to shard {0}")]
    Relocated(ShardId),
}

impl CloseReason {
    /// Whether this is worth a warning, unlike the normal end of a connection.
    #[must_use]
    pub fn is_error(&self) -> bool {
        match self {
            // A TLS record that is invalid, or an alert.
            Self::Io(error) => error.kind() == io::ErrorKind::InvalidData,
            Self::ClosedByClient | Self::Idle(_) | Self::BrokerStopping | Self::Relocated(_) => {
                false
            }
            Self::Truncated
            | Self::Malformed(_)
            | Self::RequestError(_)
            | Self::Tls(_)
            | Self::HandshakeTimeout(_)
            | Self::SlowHandshake(_)
            | Self::MemoryTimeout
            | Self::TooManyWaiting
            | Self::StalledRequest(_)
            | Self::Stalled(_) => true,
        }
    }
}

/// Logs why the connection of `peer` was closed.
pub fn log_disconnect(peer: &Peer, reason: &CloseReason) {
    let client = peer.address.map_or_else(|| "?".to_owned(), |address| address.to_string());
    if reason.is_error() {
        tracing::warn!(client, %reason, "connection closed");
    } else {
        tracing::debug!(client, %reason, "connection closed");
    }
}
