//! A consumer on one connection: keeps one fetch request in flight for all of its partitions, and measures the
//! end-to-end latency of the records.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use millrace_client::error_code;

use super::connection::Connection;
use super::end_to_end::EndToEndTracker;
use super::read_position::ReadPosition;
use super::schedule::Schedule;
use crate::batch::batch_iter::{BatchIter, BatchView};
use crate::batch::record::RecordIter;
use crate::batch::stamp::Stamp;
use crate::clock::Clock;
use crate::measure::recorder::Recorder;
use crate::sys::Poll;
use crate::wire::fetch::{FetchCodec, FetchSession};

pub struct Consumer {
    clock: Clock,
    codec: Rc<FetchCodec>,
    connection: Connection,
    run_id: u32,
    positions: BTreeMap<i32, ReadPosition>,
    session: FetchSession,
    /// Partitions whose offset differs from the one in the fetch session.
    changed_offsets: Vec<(i32, i64)>,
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
        codec: Rc<FetchCodec>,
        connection: Connection,
        run_id: u32,
        positions: BTreeMap<i32, ReadPosition>,
        rate: Option<f64>,
    ) -> Self {
        Self {
            clock,
            codec,
            connection,
            run_id,
            positions,
            session: FetchSession { id: 0, epoch: 0 },
            changed_offsets: Vec::new(),
            is_fetch_in_flight: false,
            correlation_id: 0,
            fetch_sent_ns: 0,
            rate,
            next_fetch_ns: 0,
            is_disconnected: false,
        }
    }

    pub fn oldest_sent_ns(&self) -> Option<u64> {
        self.is_fetch_in_flight.then_some(self.fetch_sent_ns)
    }

    /// The next offset of each partition.
    pub fn offsets(&self) -> impl Iterator<Item = (i32, i64)> + '_ {
        self.positions.iter().map(|(partition, position)| (*partition, position.offset))
    }

    /// When to send the next fetch, or `u64::MAX` if only a response can unblock the consumer.
    pub fn wake_ns(&self) -> u64 {
        if self.is_fetch_in_flight || self.is_disconnected { u64::MAX } else { self.next_fetch_ns }
    }

    pub fn handle_disconnect(&mut self) {
        self.is_disconnected = true;
        self.is_fetch_in_flight = false;
        self.session = FetchSession { id: 0, epoch: 0 };
    }

    pub fn replace_connection(&mut self, connection: Connection) {
        self.connection = connection;
        self.is_disconnected = false;
    }

    /// Sends the next fetch if none is in flight and the rate limit allows it.
    pub fn send_fetch(&mut self, poll: &Poll) -> io::Result<()> {
        if self.is_disconnected {
            return Ok(());
        }
        let is_within_rate = self.rate.is_none() || self.clock.now_ns() >= self.next_fetch_ns;
        if !self.is_fetch_in_flight && is_within_rate && !self.positions.is_empty() {
            let is_full_fetch = self.session.id == 0 || self.session.epoch == 0;
            if is_full_fetch {
                self.changed_offsets.clear();
                self.changed_offsets
                    .extend(self.positions.iter().map(|(id, position)| (*id, position.offset)));
            }
            self.correlation_id = self.correlation_id.wrapping_add(1);
            let mut request = self.connection.new_request();
            self.codec.encode_request(
                self.correlation_id,
                self.session,
                &self.changed_offsets,
                &mut request.buffer,
            );
            self.changed_offsets.clear();
            self.connection.enqueue(request);
            self.is_fetch_in_flight = true;
            self.fetch_sent_ns = self.clock.now_ns();
            self.connection.flush(poll)?;
        } else if !self.connection.is_flushed() {
            self.connection.flush(poll)?;
        }
        Ok(())
    }

    /// Handles the responses that have arrived. Returns `false` if the broker closed the connection. `schedule_of`
    /// returns the schedule of a producer, or `None` in a closed loop.
    pub fn receive<'s>(
        &mut self,
        (recorder, tracker): (&mut Recorder, &mut EndToEndTracker),
        schedule_of: impl Fn(u32) -> Option<&'s Schedule>,
    ) -> io::Result<bool> {
        if !self.connection.read()? {
            return Ok(false);
        }
        while let Some(range) = self.connection.next_frame()? {
            let now_ns = self.clock.now_ns();
            let Self { codec, connection, positions, changed_offsets, run_id, .. } = self;
            let mut errors = Vec::new();
            let mut bytes = 0;
            let summary = codec
                .decode_response(connection.frame(range), |fetched| {
                    let Some(position) = positions.get_mut(&fetched.partition) else { return };
                    if fetched.error != 0 {
                        errors.push(fetched.error);
                        if fetched.error == error_code::OFFSET_OUT_OF_RANGE {
                            position.offset =
                                fetched.log_start_offset.max(position.rewind_to).max(0);
                            changed_offsets.push((fetched.partition, position.offset));
                        }
                        return;
                    }
                    let before = position.offset;
                    bytes += fetched.records.len();
                    let arrival =
                        ArrivalContext { run_id: *run_id, now_ns, partition: fetched.partition };
                    arrival.record_batches(
                        fetched.records,
                        position,
                        (recorder, tracker),
                        &schedule_of,
                    );
                    if position.offset >= position.rewind_at {
                        position.offset = position.rewind_to;
                    }
                    if position.offset != before {
                        changed_offsets.push((fetched.partition, position.offset));
                    }
                })
                .map_err(io::Error::other)?;
            if !self.is_fetch_in_flight || summary.correlation_id != self.correlation_id {
                let text = format!("unexpected correlation id {}", summary.correlation_id);
                return Err(io::Error::other(text));
            }
            self.is_fetch_in_flight = false;
            if let Some(rate) = self.rate {
                self.next_fetch_ns =
                    self.next_fetch_ns.max(self.fetch_sent_ns) + (bytes as f64 / rate * 1e9) as u64;
            }
            recorder.record_fetch_response(now_ns);
            self.session = match (summary.error, summary.session_id) {
                (0, 0) => FetchSession { id: 0, epoch: 0 },
                (0, id) => FetchSession { id, epoch: (self.session.epoch % i32::MAX) + 1 },
                (code, _) => {
                    errors.push(code);
                    FetchSession { id: 0, epoch: 0 }
                }
            };
            for code in errors {
                recorder.record_error(format!("fetch: {}", error_code::name(code)));
            }
        }
        Ok(true)
    }
}

struct ArrivalContext {
    run_id: u32,
    now_ns: u64,
    partition: i32,
}

impl ArrivalContext {
    fn record_batches<'s>(
        &self,
        records: &[u8],
        position: &mut ReadPosition,
        (recorder, tracker): (&mut Recorder, &mut EndToEndTracker),
        schedule_of: &impl Fn(u32) -> Option<&'s Schedule>,
    ) {
        for batch in BatchIter::new(records) {
            if batch.next_offset() <= position.offset {
                continue; // The first batch may start before the requested offset.
            }
            position.offset = batch.next_offset();
            if batch.is_control() {
                continue;
            }
            let count = u64::from(batch.record_count().unsigned_abs());
            let batch_bytes = batch.bytes().len() as u64;
            recorder.record_consumed(count, value_bytes(&batch), batch_bytes, self.now_ns);
            if position.rewind_at != i64::MAX {
                continue; // Records from before the run have no latency.
            }
            if tracker.is_enabled() {
                tracker.record_arrival(self.partition, batch.base_offset(), self.now_ns, recorder);
                continue;
            }
            let stamp = batch.first_value().and_then(Stamp::decode);
            let Some(stamp) = stamp.filter(|stamp| stamp.run_id == self.run_id) else { continue };
            match schedule_of(stamp.producer) {
                Some(schedule) => {
                    for number in stamp.first_number..stamp.first_number + count {
                        recorder.record_arrival(schedule.scheduled_ns(number), 1, self.now_ns);
                    }
                }
                None => recorder.record_arrival(stamp.scheduled_ns, count, self.now_ns),
            }
        }
    }
}

/// Size of the values in a batch. Compressed batches are not decompressed and count with their compressed size.
fn value_bytes(batch: &BatchView<'_>) -> u64 {
    if batch.is_compressed() {
        return batch.bytes().len() as u64;
    }
    RecordIter::new(batch.records()).map(|record| record.value.map_or(0, <[u8]>::len) as u64).sum()
}
