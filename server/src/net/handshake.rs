//! The limits of a connection while its client authenticates with SASL.

use millrace_io::event::race;
use millrace_io::network::StreamSocket;

use super::connection::Connection;
use super::disconnect::CloseReason;
use crate::api;
use crate::handshake_memory::HandshakeMemory;
use crate::limits::HANDSHAKE_RECEIVE_BYTES;

impl<S: StreamSocket> Connection<S> {
    /// Receives and starts requests until the client is authenticated.
    pub(super) async fn authenticate(&self) -> Result<(), CloseReason> {
        let timeout_ms = self.node.config.network.handshake_timeout_ms;
        let timeout = async {
            self.node.client.env().sleep_until(self.now().plus_ms(timeout_ms)).await;
            Err(CloseReason::HandshakeTimeout(timeout_ms))
        };
        race(self.receive_handshake(), timeout).await
    }

    /// One frame at a time, because each changes what the next one may be.
    async fn receive_handshake(&self) -> Result<(), CloseReason> {
        let bytes_max = self.node.sasl.frame_bytes_max(&self.peer);
        let mut memory = None;
        loop {
            self.await_responses().await;
            if self.peer.is_authenticated() {
                return Ok(());
            }
            let frame = self.session.borrow_mut().next_handshake_frame(bytes_max)?;
            if let Some(frame) = frame {
                let response = api::dispatch(&self.node, &self.peer, frame, self.now())?;
                self.session.borrow_mut().push(response, 0, false);
                continue;
            }
            // Small frames need no reservation, so that clients with large ones cannot lock others out.
            let buffered = self.session.borrow().received_bytes();
            if buffered < HANDSHAKE_RECEIVE_BYTES as usize {
                memory = None;
            } else if memory.is_none() {
                let frame_bytes = self.session.borrow().announced_bytes();
                let budget = self.node.sasl.memory(&self.peer.listener, frame_bytes);
                // The buffer doubles when it grows.
                memory = Some(HandshakeMemory::reserve(&budget, 2 * frame_bytes).await);
            }
            let receive = self.stream.recv_up_to(HANDSHAKE_RECEIVE_BYTES);
            let received = match &mut memory {
                Some(memory) => memory.watch(self.node.client.env(), receive).await??,
                None => receive.await?,
            };
            self.record_received(received.len())?;
            self.session.borrow_mut().receive(&received);
        }
    }
}
