//! The protocol state of one connection, without I/O: splits received bytes into frames and returns
//! responses in the order of their requests.
//!
//! Kafka processes one request of a connection at a time. So does this broker, except that a Produce request can
//! start while earlier Produce requests are in progress. Starting a request sends its batches to the shards, so
//! they stay in order, and one flush can cover several requests.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, Bytes, BytesMut};
use millrace_base::Few;
use millrace_formats::codec::Frame;

use crate::api::{self, Outcome, RequestError, ResponseFuture};
use crate::limits::{
    CROWDED_RECEIVE_BYTES, DIRECT_RECEIVE_BYTES, FRAME_GROWTH_FACTOR, FRAME_INITIAL_BYTES,
    LARGE_FRAME_START_BYTES, PIPELINED_BYTES_MAX, PIPELINED_REQUESTS_MAX, RECEIVE_BYTES,
};
use crate::memory_budget::Reservation;
use crate::protocol::frame::{FrameError, SIZE_BYTES, frame_size};
use crate::stages::CompletedRequest;

/// What the connection has to do next.
#[derive(Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Start this request.
    Begin {
        /// The header and body of the request.
        frame: Bytes,
        /// Whether the next request can start before this one has completed.
        is_pipelined: bool,
    },
    /// Wait for earlier requests to complete.
    Wait,
    /// Receive more bytes.
    Receive,
    /// Receive the rest of a large frame directly into the buffer of the frame, to avoid a copy. See
    /// [`Session::capacity_for`] and [`Session::take_buffer`].
    ReceiveDirect {
        /// The size of the frame, including the size prefix. Bytes.
        frame_bytes: usize,
    },
}

/// The received bytes are not a Kafka request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// The size of a frame is invalid.
    #[error("{0}")]
    Frame(#[from] FrameError),
    /// A client that is not authenticated has announced a frame of this size.
    #[error("request of {0} bytes before authentication exceeds sasl.server.max.receive.size")]
    HandshakeTooLarge(usize),
    /// The client started a TLS handshake.
    #[error(
        "TLS handshake on a PLAINTEXT listener (set security.protocol to PLAINTEXT or SASL_PLAINTEXT in the client)"
    )]
    Tls,
    /// The client sent an HTTP request, for example a browser or a health check.
    #[error("HTTP request on a Kafka listener")]
    Http,
}

/// Responses that are ready to be sent together.
#[derive(Debug, Default)]
pub struct ResponseBatch {
    /// The encoded responses, for a scatter-gather send.
    pub parts: Vec<Bytes>,
    /// The total size of `parts`. Bytes.
    pub bytes: usize,
    /// The total size of the requests that have completed. Bytes.
    pub request_bytes: usize,
    /// The memory of fetched records. There is at most one Fetch response, because no request starts before
    /// a Fetch has completed.
    pub memory: Option<Reservation>,
    /// The Produce and Fetch requests among them, for statistics.
    pub completed: Few<CompletedRequest>,
    /// An error after which the connection must be closed, once the responses have been sent.
    pub fatal_error: Option<RequestError>,
}

impl ResponseBatch {
    fn push(&mut self, frame: Frame) {
        self.bytes += frame.len;
        if self.parts.is_empty() {
            self.parts = frame.parts;
        } else {
            self.parts.extend(frame.parts);
        }
    }
}

struct InFlightRequest {
    response: ResponseFuture,
    bytes: usize,
}

/// The protocol state of a connection.
pub struct Session {
    received: BytesMut,
    frame_bytes_max: usize,
    /// The size of the last frame with its prefix, or 0 before the first one. The next one is probably similar. Bytes.
    last_frame_bytes: usize,
    in_flight: VecDeque<InFlightRequest>,
    in_flight_bytes: usize,
    /// The last request in progress is not pipelined, so no other one can start.
    is_exclusive: bool,
    /// Whether the client has produced with `acks=0`.
    has_omitted_responses: bool,
    /// Wakes the sender when a request has been started.
    sender_waker: Option<Waker>,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session")
            .field("received", &self.received.len())
            .field("in_flight", &self.in_flight.len())
            .finish_non_exhaustive()
    }
}

impl Session {
    /// Creates a session that accepts frames of up to `frame_bytes_max` (`socket.request.max.bytes`).
    #[must_use]
    pub fn new(frame_bytes_max: usize) -> Self {
        Self {
            received: BytesMut::new(),
            frame_bytes_max,
            last_frame_bytes: 0,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            is_exclusive: false,
            has_omitted_responses: false,
            sender_waker: None,
        }
    }

    /// Continues the session of another shard, which had these bytes left.
    pub(super) fn resume(&mut self, received: BytesMut, has_omitted_responses: bool) {
        self.return_buffer(received);
        self.has_omitted_responses = has_omitted_responses;
    }

    /// Appends received bytes.
    pub fn receive(&mut self, bytes: &[u8]) {
        self.receive_with(bytes, BytesMut::with_capacity);
    }

    /// The same, with a new buffer from `allocate` if one is needed.
    pub(super) fn receive_with(&mut self, bytes: &[u8], allocate: impl FnOnce(usize) -> BytesMut) {
        if self.received.is_empty()
            && let Some(prefix) = bytes.first_chunk::<SIZE_BYTES>()
            && let Ok(size) = frame_size(*prefix, self.frame_bytes_max)
        {
            // Allocate enough for the rest of the frame, so that it need not be copied later.
            let capacity =
                (SIZE_BYTES + size).min(bytes.len() * FRAME_GROWTH_FACTOR).max(bytes.len());
            self.received = allocate(capacity);
        }
        self.received.extend_from_slice(bytes);
    }

    /// Whether an incomplete frame has been received.
    #[must_use]
    pub fn has_partial_frame(&self) -> bool {
        !self.received.is_empty()
    }

    /// Whether no request is in progress.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Whether the client has sent requests without a response, which it would never send again.
    #[must_use]
    pub(super) const fn has_omitted_responses(&self) -> bool {
        self.has_omitted_responses
    }

    /// Returns what to do next.
    ///
    /// # Errors
    /// [`SessionError`] if the received bytes are not a Kafka request. The connection must be closed.
    pub fn next_step(&mut self) -> Result<NextStep, SessionError> {
        let Some(prefix) = self.received.first_chunk::<SIZE_BYTES>() else {
            return Ok(NextStep::Receive);
        };
        let size = self.size_of(*prefix)?;
        let missing = (SIZE_BYTES + size).saturating_sub(self.received.len());
        // A copy would bring the start of the next frame, which would double the large buffer and keep it alive.
        if missing >= DIRECT_RECEIVE_BYTES
            || (missing > 0 && self.received.len() > FRAME_INITIAL_BYTES)
        {
            return Ok(NextStep::ReceiveDirect { frame_bytes: SIZE_BYTES + size });
        }
        if missing > 0 {
            return Ok(NextStep::Receive);
        }
        let frame = self.received.get(SIZE_BYTES..).unwrap_or_default();
        let is_pipelined = api::is_pipelined(frame);
        if !self.can_start(is_pipelined) {
            return Ok(NextStep::Wait);
        }
        Ok(NextStep::Begin { frame: self.take_frame(size), is_pipelined })
    }

    /// How many received bytes belong to no started request.
    #[must_use]
    pub fn received_bytes(&self) -> usize {
        self.received.len()
    }

    /// The size of the frame that is being received, with its prefix, or 0 if that is incomplete or invalid. Bytes.
    #[must_use]
    pub fn announced_bytes(&self) -> usize {
        let size = self.received.first_chunk().and_then(|prefix| self.size_of(*prefix).ok());
        size.map_or(0, |size| SIZE_BYTES + size)
    }

    /// The API key of the frame that is being received, if it has arrived.
    #[must_use]
    pub fn announced_api_key(&self) -> Option<[u8; 2]> {
        self.received.get(SIZE_BYTES..)?.first_chunk().copied()
    }

    /// Takes the next frame of a client that is not authenticated, if it is complete.
    ///
    /// # Errors
    /// [`SessionError`] if the received bytes are not a frame of at most `bytes_max`. The connection must be closed.
    pub fn next_handshake_frame(
        &mut self,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, SessionError> {
        let Some(prefix) = self.received.first_chunk::<SIZE_BYTES>() else { return Ok(None) };
        match self.size_of(*prefix)? {
            size if size > bytes_max => Err(SessionError::HandshakeTooLarge(size)),
            size => Ok((self.received.len() >= SIZE_BYTES + size).then(|| self.take_frame(size))),
        }
    }

    /// Takes a complete frame.
    fn take_frame(&mut self, size: usize) -> Bytes {
        self.last_frame_bytes = SIZE_BYTES + size;
        self.received.advance(SIZE_BYTES);
        // The last frame gets the buffer, because idle connections hold no memory.
        let is_last = self.received.len() == size;
        if is_last { std::mem::take(&mut self.received) } else { self.received.split_to(size) }
            .freeze()
    }

    /// How many bytes [`NextStep::Receive`] receives at most. Only the start of a large frame, because the rest can be received
    /// directly into the buffer of the frame once its size is known. No budget covers these bytes, so a connection that `is_crowded`
    /// by others receives little more than the rest of a small frame.
    #[must_use]
    pub fn receive_bytes_max(&self, is_crowded: bool) -> u32 {
        if self.last_frame_bytes > SIZE_BYTES + FRAME_INITIAL_BYTES && self.received.is_empty() {
            LARGE_FRAME_START_BYTES
        } else if is_crowded {
            let missing = self.announced_bytes().saturating_sub(self.received.len());
            let bytes = missing.clamp(CROWDED_RECEIVE_BYTES, DIRECT_RECEIVE_BYTES);
            u32::try_from(bytes).unwrap_or(u32::MAX)
        } else {
            u32::MAX
        }
    }

    fn size_of(&self, prefix: [u8; SIZE_BYTES]) -> Result<usize, SessionError> {
        if self.last_frame_bytes == 0 {
            match &prefix {
                [0x16, 0x03, ..] => return Err(SessionError::Tls),
                b"GET " | b"POST" | b"HEAD" | b"PUT " | b"OPTI" | b"CONN" | b"DELE" | b"PATC"
                | b"PRI " => return Err(SessionError::Http),
                _ => {}
            }
        }
        Ok(frame_size(prefix, self.frame_bytes_max)?)
    }

    /// The buffer capacity for a frame of `frame_bytes` that is being received. It grows with the bytes that
    /// have arrived, including `unread` bytes in the kernel, so that clients cannot occupy memory by announcing
    /// large frames. The previous frame counts, too, so that one of similar size gets its whole buffer at once.
    #[must_use]
    pub fn capacity_for(&self, frame_bytes: usize, unread: usize) -> usize {
        let arrived = self.received.len().saturating_add(unread);
        let capacity = arrived.saturating_mul(FRAME_GROWTH_FACTOR);
        let expected = (2 * self.last_frame_bytes).clamp(FRAME_INITIAL_BYTES, RECEIVE_BYTES);
        frame_bytes.min(capacity.max(expected))
    }

    fn can_start(&self, is_pipelined: bool) -> bool {
        if self.in_flight.is_empty() {
            return true;
        }
        is_pipelined
            && !self.is_exclusive
            && self.in_flight.len() < PIPELINED_REQUESTS_MAX
            && self.in_flight_bytes < PIPELINED_BYTES_MAX
    }

    /// Takes the buffer of the frame that is being received, with at least `capacity`, and returns how many
    /// bytes to receive at least. The buffer must be returned with [`Session::return_buffer`].
    pub fn take_buffer(&mut self, capacity: usize) -> (BytesMut, usize) {
        let mut buffer = std::mem::take(&mut self.received);
        let free = capacity.saturating_sub(buffer.len());
        // `BytesMut::reserve` could allocate more than the frame needs, which the frame would then hold.
        if buffer.capacity() < capacity {
            let mut larger = BytesMut::with_capacity(capacity);
            larger.extend_from_slice(&buffer);
            buffer = larger;
        }
        (buffer, free.min(RECEIVE_BYTES))
    }

    /// Returns the buffer, with the received bytes appended.
    pub fn return_buffer(&mut self, buffer: BytesMut) {
        self.received = buffer;
    }

    /// Adds a request that has been started. `bytes` is the size of its frame.
    pub fn push(&mut self, response: ResponseFuture, bytes: usize, is_pipelined: bool) {
        self.in_flight.push_back(InFlightRequest { response, bytes });
        self.in_flight_bytes += bytes;
        self.is_exclusive = !is_pipelined;
        if let Some(sender) = self.sender_waker.take() {
            sender.wake();
        }
    }

    /// Polls requests in order and collects the responses of those that have completed, up to about
    /// `bytes_max`. Pending while the oldest request is in progress.
    pub fn poll_responses(
        &mut self,
        cx: &mut Context<'_>,
        bytes_max: usize,
    ) -> Poll<ResponseBatch> {
        let Some(oldest) = self.in_flight.front_mut() else {
            self.sender_waker = Some(cx.waker().clone());
            return Poll::Pending;
        };
        let mut outcome = ready!(oldest.response.as_mut().poll(cx));
        let mut responses = ResponseBatch::default();
        loop {
            if let Some(request) = self.in_flight.pop_front() {
                self.in_flight_bytes -= request.bytes;
                responses.request_bytes += request.bytes;
            }
            match outcome {
                Outcome::Response(frame) => responses.push(frame),
                Outcome::Produced(frame, trace) => {
                    responses.push(frame);
                    responses.completed.push(CompletedRequest::Produce(trace));
                }
                Outcome::Fetched(frame, trace, memory) => {
                    responses.push(frame);
                    responses.completed.push(CompletedRequest::Fetch(trace));
                    responses.memory = Some(memory).filter(|memory| memory.bytes() > 0);
                }
                Outcome::Acquired(frame, memory) => {
                    responses.push(frame);
                    responses.memory = Some(memory).filter(|memory| memory.bytes() > 0);
                }
                Outcome::NoResponse => self.has_omitted_responses = true,
                Outcome::Close(error) => responses.fatal_error = Some(error),
            }
            let has_room = responses.bytes < bytes_max && responses.fatal_error.is_none();
            let next = self.in_flight.front_mut().filter(|_| has_room);
            match next.map(|next| next.response.as_mut().poll(cx)) {
                Some(Poll::Ready(next)) => outcome = next,
                _ => return Poll::Ready(responses),
            }
        }
    }
}

#[cfg(test)]
#[path = "session_tests.rs"]
mod tests;
