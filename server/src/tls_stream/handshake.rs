//! The TLS handshake. Its signatures and key exchanges take up to milliseconds, so they run on a helper thread.

use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use millrace_io::Env;
use millrace_io::network::StreamSocket;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};

use super::{RECORD_BYTES, TlsSession, TlsStream};
use crate::handshake_memory::{HandshakeMemory, SlowHandshake};
use crate::limits::{HANDSHAKE_MEMORY_BYTES, HANDSHAKE_RECEIVE_BYTES};
use crate::memory_budget::MemoryBudget;
use crate::tls::{explain, server_name};

/// How much a peer may send before its handshake is complete: a message of the largest size that rustls accepts, and the others. Bytes.
pub(super) const HANDSHAKE_BYTES_MAX: usize = 96 * 1024;
/// The first byte of a TLS connection.
const HANDSHAKE_RECORD: u8 = 22;
/// A record starts with its type, its version and its length.
const HEADER_BYTES: usize = 5;

/// What a large handshake reserves: rustls keeps a message while it is incomplete, and again in the transcript. Bytes.
const LARGE_HANDSHAKE_MEMORY_BYTES: usize = 3 * HANDSHAKE_BYTES_MAX;

/// What the handshakes of one listener share on a shard.
#[derive(Debug)]
pub struct HandshakeBudget {
    /// Handshakes take turns, so that other jobs of the helper thread wait for one of them at most.
    turns: MemoryBudget,
    /// For clients that send more than [`HANDSHAKE_RECEIVE_BYTES`]. Others need none, so that these cannot lock them out.
    pub(super) memory: MemoryBudget,
}

impl Default for HandshakeBudget {
    fn default() -> Self {
        Self { turns: MemoryBudget::new(1), memory: MemoryBudget::new(HANDSHAKE_MEMORY_BYTES) }
    }
}

/// A TLS handshake has failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The client has left without a byte, like a health check.
    #[error("the client closed the connection")]
    Unused,
    /// The peer has left in the middle.
    #[error("the peer closed the connection (check that it uses TLS and trusts the certificate)")]
    Closed,
    /// The client has sent something else.
    #[error("the client does not use TLS (set security.protocol to SSL or SASL_SSL in the client)")]
    Plaintext,
    /// The peer has sent too much.
    #[error("the handshake is larger than {HANDSHAKE_BYTES_MAX} bytes")]
    TooLarge,
    /// The client has kept memory that others need.
    #[error(transparent)]
    Slow(#[from] SlowHandshake),
    /// One side has refused the other.
    #[error("{}", explain(.0))]
    Refused(#[from] rustls::Error),
    /// Receiving or sending failed.
    #[error("{0}")]
    Io(#[from] io::Error),
}

impl<S: StreamSocket> TlsStream<S> {
    /// The server's side of a handshake. The caller sets the deadline.
    ///
    /// # Errors
    /// Why the handshake has failed.
    pub async fn accept(
        env: &Env,
        stream: S,
        config: Arc<ServerConfig>,
        budget: &HandshakeBudget,
    ) -> Result<Self, HandshakeError> {
        let mut handshake = Handshake::new(env, stream, Some(budget));
        // A client that says nothing, or not enough, costs no state.
        match handshake.receive_record(true).await {
            Err(HandshakeError::Closed | HandshakeError::Io(_)) if handshake.input.is_empty() => {
                return Err(HandshakeError::Unused);
            }
            result => result?,
        }
        handshake.complete(Box::new(ServerConnection::new(config)?.into())).await
    }

    /// The client's side of a handshake with `host`. The caller sets the deadline.
    ///
    /// # Errors
    /// Why the handshake has failed. In TLS 1.3, the server's refusal of the client's certificate is an error of the first receive.
    pub async fn connect(
        env: &Env,
        stream: S,
        config: Arc<ClientConfig>,
        host: &str,
    ) -> Result<Self, HandshakeError> {
        let name = server_name(host)?;
        let start = move || ClientConnection::new(config, name).map(|tls| Box::new(tls.into()));
        Handshake::new(env, stream, None).complete(env.compute_for_client(start).await??).await
    }
}

struct Handshake<'a, S> {
    env: &'a Env,
    stream: S,
    /// `None` on the client's side.
    budget: Option<&'a HandshakeBudget>,
    memory: Option<HandshakeMemory>,
    input: Vec<u8>,
    received_bytes: usize,
}

impl<'a, S: StreamSocket> Handshake<'a, S> {
    const fn new(env: &'a Env, stream: S, budget: Option<&'a HandshakeBudget>) -> Self {
        Self { env, stream, budget, memory: None, input: Vec::new(), received_bytes: 0 }
    }

    /// Waits until more may be received, and returns how much.
    async fn allowance(&mut self) -> u32 {
        let Some(budget) = self.budget.filter(|_| self.memory.is_none()) else {
            return RECORD_BYTES as u32;
        };
        if self.received_bytes < HANDSHAKE_RECEIVE_BYTES as usize {
            return HANDSHAKE_RECEIVE_BYTES - self.received_bytes as u32;
        }
        self.memory =
            Some(HandshakeMemory::reserve(&budget.memory, LARGE_HANDSHAKE_MEMORY_BYTES).await);
        RECORD_BYTES as u32
    }

    /// Waits until the input starts with a whole record, or with something that rustls will refuse.
    async fn receive_record(&mut self, is_first: bool) -> Result<(), HandshakeError> {
        loop {
            if is_first && self.input.first().is_some_and(|byte| *byte != HANDSHAKE_RECORD) {
                return Err(HandshakeError::Plaintext);
            }
            if record_bytes(&self.input).is_some() {
                return Ok(());
            }
            let allowance = self.allowance().await;
            let receive = self.stream.recv_up_to(allowance);
            let received = match &mut self.memory {
                Some(memory) => memory.watch(self.env, receive).await??,
                None => receive.await?,
            };
            if received.is_empty() {
                return Err(HandshakeError::Closed);
            }
            self.received_bytes += received.len();
            if self.received_bytes > HANDSHAKE_BYTES_MAX {
                return Err(HandshakeError::TooLarge);
            }
            self.input.extend_from_slice(&received);
        }
    }

    async fn complete(mut self, mut tls: Box<Connection>) -> Result<TlsStream<S>, HandshakeError> {
        // rustls gets one record at a time, and gives it away at once.
        tls.set_buffer_limit(None);
        let mut session = TlsSession { tls, ciphertext: BytesMut::new(), has_ended: false };
        let mut result = Ok(());
        loop {
            // After an error, this is the alert that tells the peer why.
            let mut output = Vec::new();
            session.take_output(&mut output)?;
            let sent = if output.is_empty() {
                Ok(())
            } else {
                self.stream.send(vec![output.into()]).await.map(drop)
            };
            result?;
            sent?;
            if !session.tls.is_handshaking() {
                break;
            }
            self.receive_record(false).await?;
            let mut turn = self.budget.map(|budget| budget.turns.reservation());
            if let Some(turn) = &mut turn {
                turn.reserve(1).await;
            }
            let mut input = std::mem::take(&mut self.input);
            let job = move || {
                let result = process(&mut session.tls, &mut input);
                (session, input, result)
            };
            (session, self.input, result) = self.env.compute_for_client(job).await?;
        }
        session.ciphertext = BytesMut::from(&self.input[..]);
        Ok(TlsStream::from_parts(self.env, self.stream, session))
    }
}

/// The size of the first record if it is complete, or that of its header if this is invalid.
fn record_bytes(input: &[u8]) -> Option<usize> {
    let &[kind, _, _, high, low] = input.first_chunk::<HEADER_BYTES>()?;
    let length = usize::from(u16::from_be_bytes([high, low]));
    let is_valid = (20..=23).contains(&kind)
        && HEADER_BYTES + length <= RECORD_BYTES + super::RECORD_OVERHEAD_BYTES_MAX;
    Some(HEADER_BYTES + if is_valid { length } else { 0 }).filter(|bytes| *bytes <= input.len())
}

/// Processes and removes whole records until the handshake is complete.
fn process(tls: &mut Connection, input: &mut Vec<u8>) -> Result<(), HandshakeError> {
    let mut rest = &input[..];
    while tls.is_handshaking()
        && let Some(bytes) = record_bytes(rest)
    {
        let mut record;
        (record, rest) = rest.split_at(bytes);
        while !record.is_empty() {
            if tls.read_tls(&mut record)? == 0 {
                return Err(HandshakeError::Closed);
            }
            tls.process_new_packets()?;
        }
    }
    *input = rest.to_vec();
    Ok(())
}
