//! A socket with or without TLS. It may be blocking or not.

use std::io::{self, BufRead, BufReader, IoSlice, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use millrace_security::tls::server_name;
use rustls::{ClientConfig, ClientConnection};

/// The most encrypted bytes of one system call. By itself, rustls reads a few KiB at a time.
const TLS_BUFFER_BYTES: usize = 256 << 10;

/// A connected socket. With TLS, written bytes may stay in a buffer until `flush`, and an error may contain a [`rustls::Error`].
pub struct Stream {
    /// Only TLS uses the buffer.
    socket: BufReader<TcpStream>,
    tls: Option<Box<ClientConnection>>,
}

impl Stream {
    pub(crate) fn plain(socket: TcpStream) -> Self {
        Self { socket: BufReader::with_capacity(0, socket), tls: None }
    }

    /// Completes a TLS handshake with `host` on a blocking socket.
    pub(crate) fn encrypted(
        mut socket: TcpStream,
        config: &Arc<ClientConfig>,
        host: &str,
    ) -> io::Result<Self> {
        let tls =
            server_name(host).and_then(|name| ClientConnection::new(Arc::clone(config), name));
        let mut tls = Box::new(tls.map_err(io::Error::other)?);
        tls.set_buffer_limit(Some(TLS_BUFFER_BYTES));
        while tls.is_handshaking() {
            tls.complete_io(&mut socket)?;
        }
        Ok(Self { socket: BufReader::with_capacity(TLS_BUFFER_BYTES, socket), tls: Some(tls) })
    }

    /// The socket, for its options and for polling.
    pub fn socket(&self) -> &TcpStream {
        self.socket.get_ref()
    }

    /// Whether the stream uses TLS.
    pub fn is_encrypted(&self) -> bool {
        self.tls.is_some()
    }

    /// Whether `flush` has something to write.
    pub fn has_buffered_output(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.wants_write())
    }

    /// Whether `read` has a result without the socket. Polling the socket does not report that.
    pub fn has_buffered_input(&mut self) -> io::Result<bool> {
        let Some(tls) = &mut self.tls else { return Ok(false) };
        loop {
            let state = tls.process_new_packets().map_err(io::Error::other)?;
            if state.plaintext_bytes_to_read() > 0 || state.peer_has_closed() {
                return Ok(true);
            }
            if self.socket.buffer().is_empty() {
                return Ok(false);
            }
            tls.read_tls(&mut self.socket)?;
        }
    }

    /// Waits like `read`, but consumes nothing. Returns `false` if the socket is closed.
    pub(crate) fn peek(&mut self) -> io::Result<bool> {
        if self.tls.is_none() {
            return Ok(self.socket().peek(&mut [0])? > 0);
        }
        // A readable socket may have only a session ticket, or a part of a record.
        while !self.has_buffered_input()? {
            if self.socket.fill_buf()?.is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.tls.is_some() && !self.peek()? {
            return Ok(0);
        }
        match &mut self.tls {
            Some(tls) => tls.reader().read(buffer),
            None => self.socket.get_mut().read(buffer),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.tls {
            Some(_) => self.write_vectored(&[IoSlice::new(bytes)]),
            None => self.socket.get_mut().write(bytes),
        }
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush()?;
        match &mut self.tls {
            Some(tls) => tls.writer().write_vectored(slices),
            None => self.socket.get_mut().write_vectored(slices),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return Ok(()) };
        while tls.wants_write() {
            match tls.write_tls(self.socket.get_mut()) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

impl Drop for Stream {
    /// Ends the TLS session if that needs no waiting, so that the broker does not see a truncated stream.
    fn drop(&mut self) {
        let Some(tls) = &mut self.tls else { return };
        tls.send_close_notify();
        self.socket().set_nonblocking(true).and_then(|()| self.flush()).ok();
    }
}
