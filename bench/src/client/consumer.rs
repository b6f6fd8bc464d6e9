//! A consumer on one connection: keeps one fetch request in flight for all of its partitions.

use std::io;

use super::arrival::Arrival;
use super::connection::Connection;
use super::end_to_end::EndToEndTracker;
use super::schedule::Schedule;
use crate::clock::Clock;
use crate::measure::recorder::Recorder;
use crate::sys::Poll;
use crate::wire::reader::Malformed;

/// The requests and the session of a consumer: Fetch or ShareFetch.
pub trait Fetcher {
    fn has_partitions(&self) -> bool;

    /// The offsets to commit, by partition.
    fn offsets(&self) -> Vec<(i32, i64)>;

    fn enqueue_request(
        &mut self,
        connection: &mut Connection,
        correlation_id: i32,
    ) -> io::Result<()>;

    fn handle_response(
        &mut self,
        frame: &[u8],
        arrival: &mut Arrival<'_>,
    ) -> Result<Received, Malformed>;

    /// Lets the next request open a new session.
    fn reset_session(&mut self);
}

/// The properties of a response that delay the next request.
#[derive(Default)]
pub struct Received {
    pub bytes: usize,
    pub pause_ns: u64,
}

pub struct Consumer {
    clock: Clock,
    fetcher: Box<dyn Fetcher>,
    connection: Connection,
    run_id: u32,
    is_fetch_in_flight: bool,
    correlation_id: i32,
    fetch_sent_ns: u64,
    /// Maximum rate, bytes per second.
    rate: Option<f64>,
    next_fetch_ns: u64,
    is_disconnected: bool,
}

impl Consumer {
    pub fn new(
        clock: Clock,
        fetcher: Box<dyn Fetcher>,
        connection: Connection,
        run_id: u32,
        rate: Option<f64>,
    ) -> Self {
        Self {
            clock,
            next_fetch_ns: if fetcher.has_partitions() { 0 } else { u64::MAX },
            fetcher,
            connection,
            run_id,
            is_fetch_in_flight: false,
            correlation_id: 0,
            fetch_sent_ns: 0,
            rate,
            is_disconnected: false,
        }
    }

    pub fn oldest_sent_ns(&self) -> Option<u64> {
        self.is_fetch_in_flight.then_some(self.fetch_sent_ns)
    }

    /// The next offset of each partition.
    pub fn offsets(&self) -> Vec<(i32, i64)> {
        self.fetcher.offsets()
    }

    /// When to send the next fetch, or `u64::MAX` if only a response can unblock the consumer.
    pub fn wake_ns(&self) -> u64 {
        if self.is_fetch_in_flight || self.is_disconnected { u64::MAX } else { self.next_fetch_ns }
    }

    pub fn handle_disconnect(&mut self) {
        self.is_disconnected = true;
        self.is_fetch_in_flight = false;
        self.fetcher.reset_session();
    }

    pub fn replace_connection(&mut self, connection: Connection) {
        self.connection = connection;
        self.is_disconnected = false;
    }

    /// Sends the next fetch if it is due.
    pub fn send_fetch(&mut self, poll: &Poll, now_ns: u64) -> io::Result<()> {
        if now_ns >= self.wake_ns() {
            self.correlation_id = self.correlation_id.wrapping_add(1);
            self.fetcher.enqueue_request(&mut self.connection, self.correlation_id)?;
            self.is_fetch_in_flight = true;
            self.fetch_sent_ns = self.clock.now_ns();
        }
        if self.is_disconnected || self.connection.is_flushed() {
            return Ok(());
        }
        self.connection.flush(poll)
    }

    /// Handles the responses that have arrived. Returns `false` if the broker closed the connection.
    pub fn receive(
        &mut self,
        (recorder, tracker): (&mut Recorder, &mut EndToEndTracker),
        schedules: &[Option<Schedule>],
    ) -> io::Result<bool> {
        if !self.connection.read()? {
            return Ok(false);
        }
        while let Some(range) = self.connection.next_frame()? {
            let (frame, now_ns) = (self.connection.frame(range), self.clock.now_ns());
            let correlation_id = frame.first_chunk().map_or(0, |id| i32::from_be_bytes(*id));
            if !self.is_fetch_in_flight || correlation_id != self.correlation_id {
                return Err(io::Error::other(format!(
                    "unexpected correlation id {correlation_id}"
                )));
            }
            self.is_fetch_in_flight = false;
            let mut arrival = Arrival { run_id: self.run_id, now_ns, recorder, tracker, schedules };
            let received =
                self.fetcher.handle_response(frame, &mut arrival).map_err(io::Error::other)?;
            let limit_ns = self.rate.map_or(0, |rate| (received.bytes as f64 / rate * 1e9) as u64);
            self.next_fetch_ns = self
                .fetch_sent_ns
                .saturating_add(limit_ns)
                .max(now_ns.saturating_add(received.pause_ns));
            recorder.record_fetch_response(now_ns);
        }
        Ok(true)
    }
}
