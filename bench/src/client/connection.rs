//! A non-blocking connection to a broker. Pipelined requests are sent with vectored writes, and responses are read
//! frame by frame from one reused buffer.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Read, Write};
use std::ops::Range;

use bytes::Bytes;
use millrace_client::blocking_client::BlockingClient;
use millrace_client::sasl_session::SaslSession;
use millrace_client::stream::Stream;
use millrace_formats::codec::{Message, Reader};
use millrace_protocol::frame::request_frame;
use millrace_protocol::header::get_response_header;
use millrace_protocol::messages::Request;

use super::outgoing_request::OutgoingRequest;
use crate::sys::Poll;
use crate::wire::client_id;

const FRAME_BYTES_MAX: usize = 512 << 20;
const WRITE_SLICES_MAX: usize = 64;
const READ_BYTES: usize = 64 << 10;

pub struct Connection {
    stream: Stream,
    sasl: Option<SaslSession>,
    /// With SASL, requests wait here until the session is known to be valid.
    held: VecDeque<OutgoingRequest>,
    token: u64,
    send_queue: VecDeque<OutgoingRequest>,
    /// The slice of the first queued request that is being written, and how many of its bytes have been.
    slice_index: usize,
    written: usize,
    /// Sent requests whose allocations can be reused.
    free_requests: Vec<OutgoingRequest>,
    is_write_registered: bool,
    input: Vec<u8>,
    /// The part of `input` that has been received but not returned as frames.
    filled: Range<usize>,
}

impl Connection {
    /// Registers the socket of `client` with `poll` under `token`.
    pub fn new(client: BlockingClient, token: u64, poll: &Poll) -> io::Result<Self> {
        let (stream, sasl) = client.into_parts()?;
        stream.socket().set_nonblocking(true)?;
        poll.add(stream.socket(), token, false)?;
        Ok(Self {
            stream,
            sasl,
            held: VecDeque::new(),
            token,
            send_queue: VecDeque::new(),
            slice_index: 0,
            written: 0,
            free_requests: Vec::new(),
            is_write_registered: false,
            input: vec![0; READ_BYTES],
            filled: 0..0,
        })
    }

    /// An empty request to fill and pass to `enqueue`.
    pub fn new_request(&mut self) -> OutgoingRequest {
        self.free_requests.pop().unwrap_or_default()
    }

    /// Queues a request for the next `flush`.
    pub fn enqueue(&mut self, mut request: OutgoingRequest) {
        request.finish();
        match self.sasl {
            Some(_) => self.held.push_back(request),
            None => self.send_queue.push_back(request),
        }
    }

    /// Moves the held requests to the send queue, unless the session has to be renewed first.
    fn release_held(&mut self) -> io::Result<()> {
        let Some(session) = self.sasl.as_mut().filter(|_| !self.held.is_empty()) else {
            return Ok(());
        };
        if let Some(frame) = session.begin_if_due().map_err(io::Error::other)? {
            self.enqueue_sasl_frame(&frame);
        } else if !session.is_authenticating() {
            self.send_queue.append(&mut self.held);
        }
        Ok(())
    }

    fn enqueue_sasl_frame(&mut self, frame: &[u8]) {
        let mut request = self.new_request();
        request.buffer.extend_from_slice(frame);
        request.finish();
        self.send_queue.push_back(request);
    }

    /// Queues a request that is rare enough to be encoded with the broker's message types.
    pub fn enqueue_message<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        correlation_id: i32,
    ) -> io::Result<()> {
        let frame = request_frame(request, version, correlation_id, Some(client_id()))
            .map_err(io::Error::other)?;
        let mut outgoing = self.new_request();
        outgoing.buffer.extend_from_slice(&frame.into_bytes());
        self.enqueue(outgoing);
        Ok(())
    }

    /// Decodes a range that `next_frame` returned as the response to an `R`.
    pub fn decode<R: Request>(&self, range: Range<usize>, version: i16) -> io::Result<R::Response> {
        let mut reader = Reader::trusted(Bytes::copy_from_slice(self.frame(range)));
        get_response_header(R::API, version, &mut reader).map_err(io::Error::other)?;
        R::Response::decode(version, &mut reader).map_err(io::Error::other)
    }

    /// Whether all requests have been written to the socket.
    pub fn is_flushed(&self) -> bool {
        self.send_queue.is_empty() && self.held.is_empty() && !self.stream.has_buffered_output()
    }

    /// Writes as much as the socket buffer takes. The rest is written when the socket becomes writable.
    pub fn flush(&mut self, poll: &Poll) -> io::Result<()> {
        self.release_held()?;
        self.write_queue()?;
        let needs_write = !self.send_queue.is_empty() || self.stream.has_buffered_output();
        if needs_write != self.is_write_registered {
            poll.modify(self.stream.socket(), self.token, needs_write)?;
            self.is_write_registered = needs_write;
        }
        Ok(())
    }

    fn write_queue(&mut self) -> io::Result<()> {
        while !self.send_queue.is_empty() {
            let mut slices = [IoSlice::new(&[]); WRITE_SLICES_MAX];
            let (count, bytes) =
                fill_slices(&mut slices, &self.send_queue, self.slice_index, self.written);
            match self.stream.write_vectored(&slices[..count]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(sent) => {
                    self.advance(sent);
                    // With TLS, a short write does not mean that the socket is full.
                    if sent < bytes && !self.stream.is_encrypted() {
                        break;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        match self.stream.flush() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            result => result,
        }
    }

    /// Removes `sent` bytes from the front of the queue.
    fn advance(&mut self, mut sent: usize) {
        while let Some(request) = self.send_queue.front() {
            let Some(slice) = request.slices_from(self.slice_index).next() else {
                self.slice_index = 0;
                self.written = 0;
                if let Some(mut done) = self.send_queue.pop_front() {
                    done.clear();
                    self.free_requests.push(done);
                }
                continue;
            };
            let remaining = slice.len() - self.written;
            if sent < remaining {
                self.written += sent;
                return;
            }
            sent -= remaining;
            self.slice_index += 1;
            self.written = 0;
        }
    }

    /// Reads from the socket once. Returns `false` if the peer closed the connection.
    pub fn read(&mut self) -> io::Result<bool> {
        let is_open = self.read_stream()?;
        // The end of the stream waits for the next call, so that the responses before it are handled.
        while is_open && self.stream.has_buffered_input()? && self.read_stream()? {}
        Ok(is_open)
    }

    fn read_stream(&mut self) -> io::Result<bool> {
        if self.filled.is_empty() {
            self.filled = 0..0;
        }
        if self.input.len() - self.filled.end < READ_BYTES / 4 {
            self.reserve_input();
        }
        match self.stream.read(&mut self.input[self.filled.end..]) {
            Ok(0) => Ok(false),
            Ok(count) => {
                self.filled.end += count;
                Ok(true)
            }
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted
                ) =>
            {
                Ok(true)
            }
            Err(error) => Err(error),
        }
    }

    fn reserve_input(&mut self) {
        self.input.copy_within(self.filled.clone(), 0);
        self.filled = 0..self.filled.len();
        // Doubling bounds the buffer by what has been received, whatever length a frame claims.
        if self.input.len() - self.filled.end < READ_BYTES {
            self.input.resize(self.input.len() * 2, 0);
        }
    }

    /// The range of the next complete response, without its length prefix.
    pub fn next_frame(&mut self) -> io::Result<Option<Range<usize>>> {
        while let Some(range) = self.split_frame()? {
            let frame = &self.input[range.clone()];
            let Some(session) = self.sasl.as_mut().filter(|session| session.expects(frame)) else {
                return Ok(Some(range));
            };
            match session.advance(frame).map_err(io::Error::other)? {
                Some(frame) => self.enqueue_sasl_frame(&frame),
                None => self.send_queue.append(&mut self.held),
            }
            // The broker has read everything, so small requests fit. Producers call `flush` for the rest.
            self.write_queue()?;
        }
        Ok(None)
    }

    fn split_frame(&mut self) -> io::Result<Option<Range<usize>>> {
        let Some(length) = self.input[self.filled.clone()].first_chunk::<4>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if !(4..=FRAME_BYTES_MAX).contains(&length) {
            return Err(io::Error::other(format!("invalid response size {length}")));
        }
        if self.filled.len() < 4 + length {
            return Ok(None);
        }
        let start = self.filled.start + 4;
        self.filled.start = start + length;
        Ok(Some(start..start + length))
    }

    /// The bytes of a range that `next_frame` returned. Valid until the next `read`.
    pub fn frame(&self, range: Range<usize>) -> &[u8] {
        &self.input[range]
    }
}

/// Fills `slices` from the front of `queue`. Returns the number of slices and their total size.
fn fill_slices<'a>(
    slices: &mut [IoSlice<'a>; WRITE_SLICES_MAX],
    queue: &'a VecDeque<OutgoingRequest>,
    first_slice: usize,
    written: usize,
) -> (usize, usize) {
    let (mut count, mut total) = (0, 0);
    let mut skip = written;
    for (index, request) in queue.iter().enumerate() {
        let first = if index == 0 { first_slice } else { 0 };
        for slice in request.slices_from(first) {
            if count == WRITE_SLICES_MAX {
                return (count, total);
            }
            let bytes = &slice[skip..];
            skip = 0;
            total += bytes.len();
            slices[count] = IoSlice::new(bytes);
            count += 1;
        }
    }
    (count, total)
}
