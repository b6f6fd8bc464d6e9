//! TLS as a stream that wraps another one, on any backend.
//!
//! rustls works on memory: ciphertext is received in large blocks and decrypted record by record, straight into the caller's buffer, and
//! responses are encrypted a block at a time. A connection that waits for a request holds no block.

mod either;
mod handshake;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, BufRead, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::rc::Rc;

use bytes::{Buf, Bytes, BytesMut};
use millrace_io::Env;
use millrace_io::event::{race, yield_now};
use millrace_io::network::{SocketOptions, StreamSocket};
use rustls::Connection;

pub use self::either::{Either, EitherStream};
pub use self::handshake::{HandshakeBudget, HandshakeError};
use crate::tls::explain;

/// The most plaintext in a record. Bytes.
const RECORD_BYTES: usize = 16 * 1024;
/// The most that a header, padding and a tag add to it. Bytes.
const RECORD_OVERHEAD_BYTES_MAX: usize = 5 + 2048;
/// The usual overhead of a record is below this. Bytes.
const RECORD_OVERHEAD_BYTES: usize = 32;
/// How much is received or sent at once. A block stays in the processor's cache between the kernel and the cipher. Bytes.
const BLOCK_BYTES: usize = 256 * 1024;
/// How long a closed connection may take to send its last message. Milliseconds.
const CLOSE_TIMEOUT_MS: u64 = 1_000;

/// A connection whose handshake is complete.
pub struct TlsStream<S> {
    env: Env,
    inner: Rc<S>,
    session: RefCell<TlsSession>,
    /// Stays set if a send has failed or was abandoned, because no record can follow a partial one.
    is_sending: Cell<bool>,
}

/// The state of a connection, without I/O.
pub(crate) struct TlsSession {
    tls: Box<Connection>,
    /// Received bytes that rustls has not read yet.
    ciphertext: BytesMut,
    /// Whether the peer has sent everything.
    has_ended: bool,
}

/// Gives rustls received bytes. Their end is not that of the stream.
struct Received<'a, 'b>(&'a mut &'b [u8]);

impl Read for Received<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.0.is_empty() { Err(io::ErrorKind::WouldBlock.into()) } else { self.0.read(buffer) }
    }
}

impl TlsSession {
    /// Appends plaintext to `out` until that has `len_max` bytes or `input` is used up.
    fn decrypt(&mut self, input: &mut &[u8], out: &mut BytesMut, len_max: usize) -> io::Result<()> {
        while out.len() < len_max {
            let mut reader = self.tls.reader();
            match reader.fill_buf() {
                Ok([]) => {
                    self.has_ended = true;
                    *input = &[];
                    break;
                }
                Ok(plaintext) => {
                    let count = plaintext.len().min(len_max - out.len());
                    out.extend_from_slice(&plaintext[..count]);
                    reader.consume(count);
                    continue;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            // Reading without input lets rustls shrink its buffer.
            match self.tls.read_tls(&mut Received(input)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                result => result?,
            };
            let state = self.tls.process_new_packets();
            state.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, explain(&error)))?;
        }
        Ok(())
    }

    /// Like [`TlsSession::decrypt`], for the bytes that were received earlier.
    fn decrypt_stored(&mut self, out: &mut BytesMut, len_max: usize) -> io::Result<()> {
        let mut stored = std::mem::take(&mut self.ciphertext);
        let mut input = &stored[..];
        self.decrypt(&mut input, out, len_max)?;
        let used = stored.len() - input.len();
        stored.advance(used);
        self.ciphertext = stored;
        Ok(())
    }

    /// Moves the stored bytes out of their block, which may be much larger.
    fn release_block(&mut self) {
        if self.ciphertext.len() <= RECORD_BYTES {
            self.ciphertext = BytesMut::from(&self.ciphertext[..]);
        }
    }

    /// Appends what rustls wants to send.
    fn take_output(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        while self.tls.wants_write() {
            self.tls.write_tls(out)?;
        }
        Ok(())
    }

    /// Encrypts and removes the first `bytes` of `parts`. Small parts share records.
    fn encrypt(&mut self, parts: &mut VecDeque<Bytes>, bytes: usize) -> io::Result<Vec<u8>> {
        let records = bytes.div_ceil(RECORD_BYTES);
        let mut out = Vec::with_capacity(bytes + records * RECORD_OVERHEAD_BYTES);
        let mut left = bytes;
        while left > 0 {
            let mut missing = left.min(RECORD_BYTES);
            let pieces = parts.iter().map_while(|part| {
                let count = (missing > 0).then(|| part.len().min(missing))?;
                missing -= count;
                Some(IoSlice::new(&part[..count]))
            });
            let mut written = self.tls.writer().write_vectored(&pieces.collect::<Vec<_>>())?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            left -= written;
            while let Some(part) = parts.front_mut() {
                if part.len() > written {
                    part.advance(written);
                    break;
                }
                written -= part.len();
                parts.pop_front();
            }
            self.take_output(&mut out)?;
        }
        Ok(out)
    }
}

impl<S: StreamSocket> TlsStream<S> {
    pub(crate) fn from_parts(env: &Env, inner: S, session: TlsSession) -> Self {
        Self {
            env: env.clone(),
            inner: Rc::new(inner),
            session: RefCell::new(session),
            is_sending: Cell::new(false),
        }
    }

    /// Takes a stream apart that has no transfer in progress.
    pub(crate) fn into_parts(self) -> io::Result<(S, TlsSession)> {
        let inner = Rc::into_inner(self.inner).filter(|_| !self.is_sending.get());
        Ok((inner.ok_or(io::ErrorKind::ResourceBusy)?, self.session.into_inner()))
    }

    /// The verified certificate of the peer, if it has presented one.
    #[must_use]
    pub fn peer_certificate(&self) -> Option<Vec<u8>> {
        Some(self.session.borrow().tls.peer_certificates()?.first()?.to_vec())
    }

    /// Receives a block of ciphertext, of which `plaintext_min` bytes of plaintext are sure to come.
    async fn receive_block(&self, plaintext_min: usize, plaintext_max: usize) -> io::Result<()> {
        // rustls may have most of the next record already.
        let len_min = plaintext_min.saturating_sub(RECORD_BYTES + RECORD_OVERHEAD_BYTES_MAX);
        let records = plaintext_max.div_ceil(RECORD_BYTES);
        let capacity = (plaintext_max + records * RECORD_OVERHEAD_BYTES).min(BLOCK_BYTES);
        let mut block = std::mem::take(&mut self.session.borrow_mut().ciphertext);
        block.reserve(capacity);
        let (block, count) = self.inner.recv_into(block, len_min.min(capacity)).await?;
        let mut session = self.session.borrow_mut();
        session.ciphertext = block;
        session.has_ended |= count == 0;
        Ok(())
    }
}

/// Frames have sizes, so a peer that closes without `close_notify` cannot truncate one unnoticed, and that is an ordinary end.
impl<S: StreamSocket> StreamSocket for TlsStream<S> {
    type Received = BytesMut;

    fn peer_addr(&self) -> Option<SocketAddr> {
        self.inner.peer_addr()
    }

    fn configure(&self, options: SocketOptions) -> io::Result<()> {
        self.inner.configure(options)
    }

    fn acknowledged_bytes(&self) -> io::Result<u64> {
        self.inner.acknowledged_bytes()
    }

    fn arrived_bytes(&self) -> io::Result<u64> {
        self.inner.arrived_bytes()
    }

    fn is_all_acknowledged(&self) -> io::Result<bool> {
        self.inner.is_all_acknowledged()
    }

    /// Counts ciphertext, which is slightly more.
    fn unread_bytes(&self) -> io::Result<usize> {
        Ok(self.session.borrow().ciphertext.len() + self.inner.unread_bytes()?)
    }

    /// Sends `close_notify` in the background first, without which OpenSSL reports an error.
    fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        if how == Shutdown::Read || self.is_sending.replace(true) {
            return self.inner.shutdown(how);
        }
        let (mut session, mut last) = (self.session.borrow_mut(), Vec::new());
        session.tls.send_close_notify();
        session.take_output(&mut last)?;
        let (env, inner) = (self.env.clone(), Rc::clone(&self.inner));
        self.env.spawn(async move {
            let sent = async { drop(inner.send(vec![last.into()]).await) };
            race(sent, env.sleep_until(env.now().plus_ms(CLOSE_TIMEOUT_MS))).await;
            drop(inner.shutdown(how));
        });
        Ok(())
    }

    fn abort(&self) -> io::Result<()> {
        self.inner.abort()
    }

    async fn recv_up_to(&self, len_max: u32) -> io::Result<BytesMut> {
        let (mut out, len_max) = (BytesMut::new(), len_max as usize);
        {
            let mut session = self.session.borrow_mut();
            session.decrypt_stored(&mut out, len_max)?;
            if session.ciphertext.is_empty() {
                session.ciphertext = BytesMut::new();
            }
        }
        while out.is_empty() && !self.session.borrow().has_ended {
            let wanted = len_max.clamp(RECORD_BYTES + RECORD_OVERHEAD_BYTES, BLOCK_BYTES);
            let received = self.inner.recv_up_to(u32::try_from(wanted).unwrap_or(u32::MAX)).await?;
            let (mut session, mut input) = (self.session.borrow_mut(), &received[..]);
            session.has_ended |= input.is_empty();
            if input.len() > RECORD_BYTES {
                out.reserve(input.len().min(len_max));
            }
            session.decrypt(&mut input, &mut out, len_max)?;
            session.ciphertext.extend_from_slice(input);
        }
        Ok(out)
    }

    async fn recv_into(
        &self,
        mut bytes: BytesMut,
        len_min: usize,
    ) -> io::Result<(BytesMut, usize)> {
        let (start, capacity) = (bytes.len(), bytes.capacity());
        loop {
            self.session.borrow_mut().decrypt_stored(&mut bytes, capacity)?;
            let count = bytes.len() - start;
            if count >= len_min.max(1) || self.session.borrow().has_ended {
                self.session.borrow_mut().release_block();
                return Ok((bytes, count));
            }
            self.receive_block(len_min.saturating_sub(count), capacity - bytes.len()).await?;
        }
    }

    async fn send(&self, parts: Vec<Bytes>) -> io::Result<Vec<Bytes>> {
        if self.is_sending.replace(true) {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let mut left: usize = parts.iter().map(Bytes::len).sum();
        let mut parts = VecDeque::from(parts);
        while left > 0 {
            let bytes = left.min(BLOCK_BYTES);
            let block = self.session.borrow_mut().encrypt(&mut parts, bytes)?;
            self.inner.send(vec![block.into()]).await?;
            left -= bytes;
            if left > 0 {
                // A send that the socket takes at once does not let other connections run.
                yield_now().await;
            }
        }
        self.is_sending.set(false);
        parts.clear();
        Ok(parts.into())
    }
}
