//! A producer on one connection: sends scheduled batches, matches the responses, and retries.

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;

use millrace_client::error_code;

use super::accumulator::{Drained, ProducerBatch, RecordAccumulator};
use super::connection::Connection;
use super::end_to_end::EndToEndTracker;
use super::schedule::Schedule;
use super::transaction::Transactions;
use crate::batch::encoded_batch::VariableFields;
use crate::batch::stamp::Stamp;
use crate::clock::Clock;
use crate::measure::lateness::Lateness;
use crate::measure::recorder::{AckedBatch, Recorder};
use crate::sys::Poll;
use crate::wire::produce::ProduceCodec;
use crate::wire::writer::set_frame_length;

/// Record data up to this size is copied into the request, which is cheaper than a slice of its own.
const COPY_BYTES_MAX: usize = 2048;
const RETRY_BACKOFF_NS: u64 = 20_000_000;

/// A producer id and the next sequence number of each partition.
#[derive(Clone, Debug)]
pub struct IdempotenceState {
    pub id: i64,
    pub epoch: i16,
    pub sequences: Vec<i32>,
}

#[derive(Clone)]
pub struct ProducerConfig {
    pub clock: Clock,
    pub codec: Rc<ProduceCodec>,
    pub run_id: u32,
    pub in_flight_max: usize,
    /// Whether to retry after retriable errors and broken connections.
    pub retry: bool,
}

struct InFlightRequest {
    correlation_id: i32,
    sent_ns: u64,
    batches: Vec<(ProducerBatch, i32)>,
}

pub struct Producer {
    config: ProducerConfig,
    index: u32,
    connection: Connection,
    schedule: Option<Schedule>,
    partitions: Rc<[i32]>,
    accumulator: RecordAccumulator,
    in_flight: VecDeque<InFlightRequest>,
    /// Sent again once no request is in flight, which keeps the sequence numbers in order.
    retries: VecDeque<(ProducerBatch, i32)>,
    retry_at_ns: u64,
    idempotence: Option<IdempotenceState>,
    transactions: Option<Transactions>,
    correlation_id: i32,
    lateness: Lateness,
    is_stopped: bool,
    is_disconnected: bool,
}

impl Producer {
    pub fn new(
        config: ProducerConfig,
        index: u32,
        connection: Connection,
        partitions: Rc<[i32]>,
        accumulator: RecordAccumulator,
        idempotence: Option<IdempotenceState>,
        transactions: Option<Transactions>,
    ) -> Self {
        Self {
            config,
            index,
            connection,
            schedule: None,
            partitions,
            accumulator,
            in_flight: VecDeque::new(),
            retries: VecDeque::new(),
            retry_at_ns: 0,
            idempotence,
            transactions,
            correlation_id: 0,
            lateness: Lateness::default(),
            is_stopped: false,
            is_disconnected: false,
        }
    }

    /// Takes its schedule from those of all producers. Without one it runs in a closed loop.
    pub fn choose_schedule(&mut self, schedules: &[Option<Schedule>]) {
        self.schedule.clone_from(&schedules[self.index as usize]);
    }

    pub fn stop(&mut self) {
        self.is_stopped = true;
        if let Some(transactions) = &mut self.transactions {
            transactions.complete();
        }
    }

    /// Whether all requests are complete and no record scheduled up to `now_ns` remains to be sent.
    pub fn is_idle(&self, now_ns: u64) -> bool {
        let is_drained =
            self.in_flight.is_empty() && self.retries.is_empty() && self.connection.is_flushed();
        let is_committed = !self.transactions.as_ref().is_some_and(Transactions::is_open);
        is_drained && is_committed && (self.is_stopped || self.unsent(now_ns) == 0)
    }

    pub fn in_flight_records(&self) -> u64 {
        let batches = self.in_flight.iter().flat_map(|sent| &sent.batches).chain(&self.retries);
        batches.map(|(batch, _)| batch.encoded.count as u64).sum()
    }

    /// When a request that has no response yet was sent, and its name.
    pub fn oldest_request(&self) -> Option<(u64, &'static str)> {
        let produce = self.in_flight.front().map(|sent| (sent.sent_ns, "produce request"));
        let sent_ns = || self.transactions.as_ref()?.oldest_sent_ns();
        produce.or_else(|| Some((sent_ns()?, "request to the transaction coordinator")))
    }

    /// Number of records scheduled up to `now_ns` that have not been sent.
    pub fn unsent(&self, now_ns: u64) -> u64 {
        let due = self.schedule.as_ref().map_or(0, |schedule| schedule.scheduled_count(now_ns));
        due.saturating_sub(self.accumulator.drained_records())
    }

    pub fn schedule(&self) -> Option<&Schedule> {
        self.schedule.as_ref()
    }

    /// Sends the batches that are ready, up to the limit of requests in flight. Returns when to call this again, or
    /// `u64::MAX` if only a response can unblock the producer.
    pub fn send_due(&mut self, poll: &Poll, recorder: &mut Recorder) -> io::Result<u64> {
        if self.is_disconnected {
            return Ok(u64::MAX);
        }
        let mut wake_ns = self.send_retries();
        let mut is_queued = wake_ns == 0;
        while self.retries.is_empty() && self.in_flight.len() < self.config.in_flight_max {
            let now_ns = self.config.clock.now_ns();
            let (batches, ready_ns) = match self.next_batches(now_ns) {
                Drained::Send(batches, ready_ns) => (batches, ready_ns),
                Drained::WaitUntil(at_ns) => {
                    wake_ns = at_ns;
                    break;
                }
            };
            let records: usize = batches.iter().map(|batch| batch.encoded.count).sum();
            let batches = batches.into_iter().map(|batch| self.assign_sequence(batch)).collect();
            self.enqueue(batches, now_ns);
            is_queued = true;
            if self.schedule.is_some() {
                recorder.record_send(records as u64, ready_ns, &mut self.lateness, now_ns);
            }
            if self.config.codec.acks == 0 {
                break; // With acks=0 the write below counts as the acknowledgement.
            }
        }
        if is_queued || !self.connection.is_flushed() {
            self.connection.flush(poll)?;
        }
        if let Some(transactions) = &mut self.transactions {
            let is_acknowledged = self.in_flight.is_empty() && self.retries.is_empty();
            let now_ns = self.config.clock.now_ns();
            wake_ns = wake_ns.min(transactions.send_due(is_acknowledged, now_ns, poll)?);
        }
        if self.config.codec.acks == 0 && self.connection.is_flushed() {
            let now_ns = self.config.clock.now_ns();
            while let Some(sent) = self.in_flight.pop_front() {
                for (batch, _) in &sent.batches {
                    self.record_ack(batch, sent.sent_ns, now_ns, recorder);
                }
                recorder.record_produce_response(now_ns);
                wake_ns = 0;
            }
        }
        Ok(wake_ns)
    }

    fn next_batches(&mut self, now_ns: u64) -> Drained {
        let schedule = self.schedule.as_ref();
        match &mut self.transactions {
            None if self.is_stopped => Drained::WaitUntil(u64::MAX),
            None => self.accumulator.drain(now_ns, schedule),
            Some(transactions) => {
                let wake_ns = if self.is_stopped {
                    u64::MAX
                } else {
                    transactions.fill(&mut self.accumulator, schedule, now_ns)
                };
                transactions
                    .next_batches()
                    .map_or(Drained::WaitUntil(wake_ns), |(batches, ready_ns)| {
                        Drained::Send(batches, ready_ns)
                    })
            }
        }
    }

    /// Retries one batch per request once nothing is in flight. Returns when to call this again, or 0 if a batch was
    /// sent.
    fn send_retries(&mut self) -> u64 {
        if self.retries.is_empty() || !self.in_flight.is_empty() {
            return u64::MAX;
        }
        let now_ns = self.config.clock.now_ns();
        if now_ns < self.retry_at_ns {
            return self.retry_at_ns;
        }
        while self.in_flight.len() < self.config.in_flight_max
            && let Some(batch) = self.retries.pop_front()
        {
            self.enqueue(vec![batch], now_ns);
        }
        0
    }

    fn assign_sequence(&mut self, batch: ProducerBatch) -> (ProducerBatch, i32) {
        let Some(idempotence) = &mut self.idempotence else { return (batch, -1) };
        let sequence = idempotence.sequences[batch.partition_index];
        // Sequence numbers wrap around to zero.
        idempotence.sequences[batch.partition_index] =
            sequence.wrapping_add(batch.encoded.count as i32) & i32::MAX;
        (batch, sequence)
    }

    fn enqueue(&mut self, batches: Vec<(ProducerBatch, i32)>, now_ns: u64) {
        let codec = &self.config.codec;
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let (producer_id, producer_epoch) = self
            .idempotence
            .as_ref()
            .map_or((-1, -1), |idempotence| (idempotence.id, idempotence.epoch));
        let mut request = self.connection.new_request();
        let transactional_id =
            self.transactions.as_ref().map(|all| all.id.transactional_id.as_str());
        codec.begin_request(
            self.correlation_id,
            transactional_id,
            batches.len(),
            &mut request.buffer,
        );
        for (batch, base_sequence) in &batches {
            let encoded = &batch.encoded;
            let first_number = batch.first_number();
            let scheduled_ns = self
                .schedule
                .as_ref()
                .map_or(now_ns, |schedule| schedule.scheduled_ns(first_number));
            let fields = VariableFields {
                timestamp_ms: self.config.clock.unix_ms(now_ns),
                producer_id,
                producer_epoch,
                base_sequence: *base_sequence,
                is_transactional: transactional_id.is_some(),
                stamp: Stamp {
                    run_id: self.config.run_id,
                    producer: self.index,
                    first_number,
                    scheduled_ns,
                },
            };
            codec.begin_partition(
                self.partitions[batch.partition_index],
                encoded.batch_bytes(),
                &mut request.buffer,
            );
            encoded.write_mutable_prefix(&fields, &mut request.buffer);
            let tail = encoded.immutable_range();
            if tail.len() <= COPY_BYTES_MAX {
                request.buffer.extend_from_slice(&encoded.bytes[tail]);
            } else {
                request.append_shared(&encoded.bytes, tail);
            }
            codec.end_partition(&mut request.buffer);
        }
        codec.end_request(&mut request.buffer);
        let shared_bytes = request.shared_bytes();
        set_frame_length(&mut request.buffer, 0, shared_bytes);
        self.connection.enqueue(request);
        self.in_flight.push_back(InFlightRequest {
            correlation_id: self.correlation_id,
            sent_ns: now_ns,
            batches,
        });
    }

    /// Handles the responses that have arrived. Returns `false` if the broker closed the connection.
    pub fn receive(
        &mut self,
        recorder: &mut Recorder,
        tracker: &mut EndToEndTracker,
    ) -> io::Result<bool> {
        if !self.connection.read()? {
            return Ok(false);
        }
        let now_ns = self.config.clock.now_ns();
        if !self.receive_from_coordinator(now_ns, recorder)? {
            return Ok(false);
        }
        let mut outcomes: Vec<(i32, i16, i64)> = Vec::new();
        while let Some(range) = self.connection.next_frame()? {
            outcomes.clear();
            let frame = self.connection.frame(range);
            let correlation = self
                .config
                .codec
                .decode_response(frame, |partition, code, offset| {
                    outcomes.push((partition, code, offset));
                })
                .map_err(io::Error::other)?;
            let was_full = self.in_flight.len() >= self.config.in_flight_max;
            let sent = self.in_flight.pop_front().filter(|sent| sent.correlation_id == correlation);
            let Some(sent) = sent else {
                let text = format!("unexpected correlation id {correlation}");
                return Err(io::Error::other(text));
            };
            if was_full {
                self.lateness.record_capacity(now_ns);
            }
            recorder.record_produce_response(now_ns);
            self.complete_request(sent, &outcomes, now_ns, (recorder, tracker))?;
        }
        Ok(true)
    }

    fn receive_from_coordinator(
        &mut self,
        now_ns: u64,
        recorder: &mut Recorder,
    ) -> io::Result<bool> {
        let (Some(transactions), Some(state)) = (&mut self.transactions, &mut self.idempotence)
        else {
            return Ok(true);
        };
        // Both connections have the same epoll token. This saves a system call for most Produce responses.
        if !self.in_flight.is_empty() && transactions.oldest_sent_ns().is_none() {
            return Ok(true);
        }
        let was_waiting = transactions.oldest_sent_ns().is_some();
        let is_open = transactions.receive(now_ns, recorder)?;
        if was_waiting && transactions.oldest_sent_ns().is_none() {
            self.lateness.record_capacity(now_ns);
        }
        let id = (transactions.id.producer_id, transactions.id.epoch);
        if id != (state.id, state.epoch) {
            (state.id, state.epoch) = id;
            state.sequences.fill(0);
        }
        Ok(is_open)
    }

    fn complete_request(
        &mut self,
        sent: InFlightRequest,
        outcomes: &[(i32, i16, i64)],
        now_ns: u64,
        (recorder, tracker): (&mut Recorder, &mut EndToEndTracker),
    ) -> io::Result<()> {
        for (batch, sequence) in sent.batches {
            let partition = self.partitions[batch.partition_index];
            let outcome = outcomes.iter().find(|outcome| outcome.0 == partition);
            let (code, offset) = outcome.map_or((-1, -1), |outcome| (outcome.1, outcome.2));
            if code == 0 || code == error_code::DUPLICATE_SEQUENCE_NUMBER {
                self.record_ack(&batch, sent.sent_ns, now_ns, recorder);
                if tracker.is_enabled() && offset >= 0 {
                    let scheduled_times = self.scheduled_times(&batch, sent.sent_ns);
                    tracker.record_ack(partition, offset, scheduled_times.into_iter(), recorder);
                }
                continue;
            }
            if let Some(transactions) = &mut self.transactions {
                self.retry_at_ns = transactions.retry_at_ns("produce", code, now_ns, recorder)?;
                self.retries.push_back((batch, sequence));
                continue;
            }
            recorder.record_error(format!("produce: {}", error_code::name(code)));
            // Batches after a rejected one are out of sequence until that one has been retried.
            let follows_rejected = !self.retries.is_empty() && error_code::is_sequence_error(code);
            if self.config.retry && (error_code::is_retriable(code) || follows_rejected) {
                self.retries.push_back((batch, sequence));
                self.retry_at_ns = now_ns + RETRY_BACKOFF_NS;
            }
        }
        Ok(())
    }

    fn scheduled_times(&self, batch: &ProducerBatch, sent_ns: u64) -> Vec<(u64, u64)> {
        match &self.schedule {
            Some(schedule) => {
                batch.scheduled_times(schedule).map(|scheduled_ns| (scheduled_ns, 1)).collect()
            }
            None => vec![(sent_ns, batch.encoded.count as u64)],
        }
    }

    fn record_ack(
        &self,
        batch: &ProducerBatch,
        sent_ns: u64,
        acked_ns: u64,
        recorder: &mut Recorder,
    ) {
        let acked = AckedBatch {
            records: batch.encoded.count as u64,
            bytes: batch.encoded.value_bytes,
            batch_bytes: batch.encoded.batch_bytes() as u64,
            sent_ns,
            acked_ns,
        };
        match &self.schedule {
            Some(schedule) => recorder.record_ack(
                &acked,
                batch.scheduled_times(schedule).map(|scheduled_ns| (scheduled_ns, 1)),
            ),
            None => recorder.record_ack(&acked, std::iter::once((sent_ns, acked.records))),
        }
    }

    /// Moves all requests in flight to the retries.
    pub fn handle_disconnect(&mut self) {
        self.is_disconnected = true;
        let mut batches: VecDeque<_> =
            self.in_flight.drain(..).flat_map(|sent| sent.batches).collect();
        batches.append(&mut self.retries);
        self.retries = batches;
    }

    pub fn replace_connection(&mut self, connection: Connection) {
        self.connection = connection;
        self.is_disconnected = false;
        self.retry_at_ns = 0;
    }
}
