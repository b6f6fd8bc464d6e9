//! Divides `millrace.socket.memory.bytes` among the connections that can fill their buffers.
//!
//! The kernel lets a buffer grow to several MiB. A connection therefore gets a grant for each direction with its first large transfer, and
//! adjusts it with later ones. Idle connections and those with small requests count for nothing.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use millrace_config::BrokerConfig;
use millrace_io::network::{SocketOptions, StreamSocket};

use super::disconnect::CloseReason;

/// A smaller buffer has no room for a segment on loopback. Bytes.
const GRANT_BYTES_MIN: usize = 64 * 1024;
/// About what the kernel lets a buffer grow to by default. Bytes.
const GRANT_BYTES_MAX: usize = 8 << 20;
/// What a connection may hold of received bytes while it waits for their memory, unless it is crowded. Bytes.
const RECEIVED_BYTES_MAX: usize = 128 * 1024;

/// The memory for the buffers of all shards.
#[derive(Debug)]
pub(super) struct SocketMemory {
    bytes_max: usize,
    granted_bytes: AtomicUsize,
    grants: AtomicUsize,
    connections: AtomicUsize,
    /// Each connection that waits for the memory of a request has a clone.
    waiting: Arc<()>,
}

impl SocketMemory {
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            bytes_max,
            granted_bytes: 0.into(),
            grants: 0.into(),
            connections: 0.into(),
            waiting: Arc::default(),
        })
    }
}

/// The part of one buffer, until it is dropped.
#[derive(Debug)]
struct Grant {
    memory: Arc<SocketMemory>,
    bytes: Cell<usize>,
}

impl Grant {
    /// Takes an equal share of half of the memory. The other half is for newcomers, because a connection that waits keeps its grant.
    /// Returns the new limit of the buffer, unless the socket needs no change.
    fn adjust(&self) -> Option<usize> {
        let SocketMemory { bytes_max, granted_bytes, grants, .. } = &*self.memory;
        let before = self.bytes.get();
        if before == 0 {
            grants.fetch_add(1, Relaxed);
        }
        let available = (bytes_max + before).saturating_sub(granted_bytes.load(Relaxed));
        let share = (bytes_max / 2 / grants.load(Relaxed).max(1)).min(available / 2);
        let bytes = 1 << share.clamp(GRANT_BYTES_MIN, GRANT_BYTES_MAX).ilog2();
        if bytes == before {
            return None;
        }
        self.bytes.set(bytes);
        granted_bytes.fetch_add(bytes.wrapping_sub(before), Relaxed);
        (before > 0 || bytes < GRANT_BYTES_MAX).then_some(bytes)
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        if self.bytes.get() > 0 {
            self.memory.granted_bytes.fetch_sub(self.bytes.get(), Relaxed);
            self.memory.grants.fetch_sub(1, Relaxed);
        }
    }
}

/// The grants of a connection. A direction has none if nothing limits it, or if the size of its buffer is configured.
#[derive(Debug, Default)]
pub(super) struct BufferGrants {
    receive: Option<Grant>,
    send: Option<Grant>,
    memory: Option<Arc<SocketMemory>>,
}

impl Drop for BufferGrants {
    fn drop(&mut self) {
        if let Some(memory) = &self.memory {
            memory.connections.fetch_sub(1, Relaxed);
        }
    }
}

impl BufferGrants {
    pub fn new(memory: Option<&Arc<SocketMemory>>, config: &BrokerConfig) -> Self {
        let grant = |configured: Option<u32>| {
            let memory = Arc::clone(memory.filter(|_| configured.is_none())?);
            Some(Grant { memory, bytes: Cell::new(0) })
        };
        if let Some(memory) = memory {
            memory.connections.fetch_add(1, Relaxed);
        }
        let network = &config.network;
        Self {
            receive: grant(network.receive_buffer_bytes),
            send: grant(network.send_buffer_bytes),
            memory: memory.cloned(),
        }
    }

    /// Whether the broker has too many connections to let each one receive ahead.
    pub fn is_crowded(&self) -> bool {
        let memory = self.memory.as_ref();
        memory.is_some_and(|it| it.connections.load(Relaxed) > it.bytes_max / RECEIVED_BYTES_MAX)
    }

    /// The buffer of a connection fills up while it waits for the memory of a request, so only so many may wait.
    pub fn begin_wait(&self) -> Result<Option<Arc<()>>, CloseReason> {
        let Some(memory) = &self.memory else { return Ok(None) };
        let has_room = Arc::strong_count(&memory.waiting) <= memory.bytes_max / GRANT_BYTES_MIN;
        has_room.then(|| Some(Arc::clone(&memory.waiting))).ok_or(CloseReason::TooManyWaiting)
    }

    /// The client sends much at once.
    pub fn on_large_receive(&self, socket: &impl StreamSocket) {
        if let Some(bytes) = self.receive.as_ref().and_then(Grant::adjust) {
            // The kernel doubles the size.
            let receive_buffer_bytes = i32::try_from(bytes / 2).ok();
            configure(socket, SocketOptions { receive_buffer_bytes, ..SocketOptions::default() });
        }
    }

    /// A large response is about to be sent. Bytes in flight are not limited, so distant consumers stay fast.
    pub fn on_large_send(&self, socket: &impl StreamSocket) {
        if let Some(bytes) = self.send.as_ref().and_then(Grant::adjust) {
            let unsent_bytes_max = u32::try_from(bytes).ok();
            configure(socket, SocketOptions { unsent_bytes_max, ..SocketOptions::default() });
        }
    }
}

fn configure(socket: &impl StreamSocket, options: SocketOptions) {
    if let Err(error) = socket.configure(options) {
        tracing::debug!(%error, "cannot limit the buffer of a connection");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(memory: &Arc<SocketMemory>) -> Grant {
        Grant { memory: Arc::clone(memory), bytes: Cell::new(0) }
    }

    #[test]
    fn only_as_many_connections_wait_as_their_buffers_have_room() {
        let memory = Some(SocketMemory::new(3 * GRANT_BYTES_MIN));
        let buffers = BufferGrants { receive: None, send: None, memory };
        let mut places = Vec::from_iter((0..10).map_while(|_| buffers.begin_wait().ok()));
        assert_eq!(places.len(), 3);
        places.pop();
        assert!(buffers.begin_wait().is_ok() && BufferGrants::default().begin_wait().is_ok());
    }

    #[test]
    fn connections_that_never_adjust_again_stay_within_the_limit_and_their_minimum() {
        let memory = SocketMemory::new(32 << 20);
        let mut grants = Vec::new();
        for count in 1..=1_000 {
            grants.push(grant(&memory));
            assert_eq!(
                grants[count - 1].adjust().is_none(),
                count <= 2,
                "the first are not limited"
            );
            let above_minimum =
                grants.iter().map(|it| it.bytes.get()).filter(|it| *it > GRANT_BYTES_MIN);
            assert!(above_minimum.sum::<usize>() <= 32 << 20, "{count}");
        }
        assert_eq!(grants[0].adjust(), Some(GRANT_BYTES_MIN));
        grants.truncate(1);
        assert_eq!([grants[0].adjust(), grants[0].adjust()], [Some(GRANT_BYTES_MAX), None]);
        grants.clear();
        assert_eq!([&memory.granted_bytes, &memory.grants].map(|it| it.load(Relaxed)), [0, 0]);
    }
}
