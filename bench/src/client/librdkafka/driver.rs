//! The event loop of a run with librdkafka: schedules the producers, and records the events of all instances.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode;

use super::consumer::{ConsumerTask, ConsumerThread, commit_start_offsets};
use super::event::{self, Event, EventSink};
use super::producer::{Producer, ProducerConfig, Values};
use super::request_counter::RequestCounter;
use crate::batch::stamp::{STAMP_BYTES, new_run_id};
use crate::client::end_to_end::EndToEndTracker;
use crate::client::group_protocol::GroupProtocol;
use crate::client::outcome::RunOutcome;
use crate::client::read_position::start_positions;
use crate::client::run_error::RunError;
use crate::client::run_progress::{RunAction, RunProgress, is_awaiting_arrivals};
use crate::client::run_window::start_recorder;
use crate::client::schedule::Schedule;
use crate::client::setup::Target;
use crate::clock::Clock;
use crate::measure::recorder::{AckedBatch, Recorder};
use crate::measure::second_stats::SecondStats;
use crate::sys::Poll;
use crate::workload::{LoadModel, ReadFrom, Workload};

/// Bounds the delay until interrupts are noticed.
const POLL_TIMEOUT_MAX_NS: u64 = 100_000_000;
/// Maximum time that events wait in an open loop. The delay does not matter, because events contain their times.
const EVENT_DELAY_MAX_NS: u64 = 5_000_000;
/// Time for all groups to assign their partitions.
const JOIN_TIMEOUT_NS: u64 = 60_000_000_000;

pub struct Driver<'w> {
    workload: &'w Workload,
    clock: Clock,
    broker_pids: Vec<u32>,
    begin_ns: u64,
    events: Receiver<Event>,
    producers: Vec<Producer>,
    consumers: Vec<JoinHandle<()>>,
    stop: Arc<AtomicBool>,
    /// By instance: producers first, then consumers.
    request_counters: Vec<RequestCounter>,
    recorder: Recorder,
    end_to_end: EndToEndTracker,
    has_stamps: bool,
    poll: Poll,
    idle_since_ns: Option<u64>,
    abort_reason: Option<String>,
}

struct InstanceFactory<'s> {
    workload: &'s Workload,
    target: &'s Target,
    clock: Clock,
    run_id: u32,
    events: Sender<Event>,
    stop: Arc<AtomicBool>,
}

impl InstanceFactory<'_> {
    fn event_sink(&self, instance: usize, request_type: &'static str) -> EventSink {
        EventSink { clock: self.clock, events: self.events.clone(), instance, request_type }
    }

    /// Consumers without a group divide the partitions among themselves.
    fn start_consumers(&self) -> Result<Vec<JoinHandle<()>>, RunError> {
        let Self { workload, target, run_id, .. } = self;
        let mut consumers = Vec::new();
        if workload.consumers == 0 {
            return Ok(consumers);
        }
        let positions = start_positions(workload, target)?;
        for index in 0..workload.total_consumers() {
            let group = format!("{}-{run_id:08x}-{}", workload.topic, index / workload.consumers);
            if workload.groups > 0 && index % workload.consumers == 0 {
                commit_start_offsets(workload, target, &group, &positions)?;
            }
            let own = positions.iter().skip(index).step_by(workload.consumers);
            let own: BTreeMap<_, _> = if workload.groups > 0 {
                positions.clone()
            } else {
                own.map(|(partition, position)| (*partition, *position)).collect()
            };
            let task = ConsumerTask {
                positions: own,
                group,
                run_id: *run_id,
                stop: Arc::clone(&self.stop),
            };
            let event_sink = self.event_sink(workload.producers + index, "Fetch");
            consumers.push(ConsumerThread::start(workload, target, event_sink, task)?);
        }
        Ok(consumers)
    }
}

/// Waits until the partitions of each group are evenly assigned to its members.
fn wait_for_groups(
    workload: &Workload,
    partitions: usize,
    clock: Clock,
    events: &Receiver<Event>,
) -> Result<(), RunError> {
    let deadline_ns = clock.now_ns() + JOIN_TIMEOUT_NS;
    // In the consumer protocol, a member that gets no partition may have no rebalance.
    let initial = (workload.group_protocol == GroupProtocol::Consumer).then_some(0);
    let mut assigned = vec![initial; workload.consumers * workload.groups];
    let (share_min, share_max) =
        (partitions / workload.consumers, partitions.div_ceil(workload.consumers));
    let is_balanced = |group: &[Option<usize>]| {
        let counts: Vec<usize> = group.iter().flatten().copied().collect();
        counts.len() == group.len()
            && counts.iter().sum::<usize>() == partitions
            && counts.iter().all(|count| (share_min..=share_max).contains(count))
    };
    while !assigned.chunks(workload.consumers).all(is_balanced) {
        let left_ns = deadline_ns.saturating_sub(clock.now_ns());
        match events.recv_timeout(Duration::from_nanos(left_ns)) {
            Ok(Event::Assigned { consumer, partitions }) => {
                assigned[consumer - workload.producers] = Some(partitions);
            }
            Ok(Event::FetchFailed(code)) => {
                let text =
                    format!("a consumer group could not be formed: {}", event::error_name(code));
                return Err(RunError::Incompatible(text));
            }
            Ok(_) => {}
            Err(_) => {
                let text = "the consumer groups were not balanced within a minute";
                return Err(RunError::Incompatible(text.into()));
            }
        }
    }
    Ok(())
}

impl<'w> Driver<'w> {
    /// Starts all instances. Sends no records yet.
    pub fn new(
        workload: &'w Workload,
        target: &Target,
        broker_pids: &[u32],
    ) -> Result<Self, RunError> {
        let clock = Clock::start();
        let (sender, events) = channel();
        let run_id = new_run_id(workload.seed, clock.start_unix_ns());
        let stop = Arc::new(AtomicBool::new(false));
        let factory = InstanceFactory {
            workload,
            target,
            clock,
            run_id,
            events: sender,
            stop: Arc::clone(&stop),
        };
        let has_stamps = workload.sizes.smallest() >= STAMP_BYTES;
        let config = ProducerConfig {
            clock,
            run_id,
            topic: workload.topic.as_str().into(),
            values: Rc::new(Values::new(workload)),
        };
        let mut producers = Vec::new();
        for index in 0..workload.producers {
            let event_sink = factory.event_sink(index, "Produce");
            producers.push(Producer::start(config.clone(), workload, target, event_sink)?);
        }
        let consumers = factory.start_consumers()?;
        if workload.groups > 0 {
            wait_for_groups(workload, target.partitions(), clock, &events)?;
        }
        let has_both = workload.consumers > 0 && workload.producers > 0;
        let end_to_end = if has_both
            && !has_stamps
            && workload.acks != 0
            && workload.read_from == ReadFrom::Latest
        {
            EndToEndTracker::new(workload.groups.max(1), 1)
        } else {
            EndToEndTracker::default()
        };
        let (begin_ns, recorder) = start_recorder(workload, clock);
        for (index, producer) in producers.iter_mut().enumerate() {
            if let LoadModel::Open(steps) = &workload.load_model {
                producer.set_schedule(Schedule::new(begin_ns, steps, index, workload.producers));
            }
        }
        let instances = workload.producers + workload.total_consumers();
        let poll = Poll::new(1)
            .map_err(|source| RunError::Io { what: "cannot create an epoll set", source })?;
        Ok(Self {
            workload,
            clock,
            broker_pids: broker_pids.to_vec(),
            begin_ns,
            events,
            producers,
            consumers,
            stop,
            request_counters: vec![RequestCounter::new(begin_ns); instances],
            recorder,
            end_to_end,
            has_stamps,
            poll,
            idle_since_ns: None,
            abort_reason: None,
        })
    }

    /// The clock of the run, and the measured window in nanoseconds of that clock.
    pub fn window(&self) -> (Clock, Range<u64>) {
        (self.clock, self.recorder.window.clone())
    }

    /// Runs the workload to its end. Calls `on_second` at the end of each second.
    pub fn run(mut self, mut on_second: impl FnMut(&SecondStats)) -> RunOutcome {
        let mut progress = RunProgress::new(self.clock, &self.broker_pids, self.begin_ns);
        loop {
            let now_ns = self.clock.now_ns();
            match progress.advance(now_ns, false, &mut self.recorder, &mut on_second) {
                RunAction::Continue => {}
                RunAction::EndLoad => self.producers.iter_mut().for_each(Producer::end_load),
                RunAction::StopSending => self.producers.iter_mut().for_each(Producer::stop),
            }
            if progress.end_ns().is_some() && self.is_finished(now_ns) {
                break;
            }
            let wake_ns = progress.wake_ns(now_ns, &self.recorder.window);
            self.run_iteration(now_ns, wake_ns);
            if let Some(reason) = self.abort_reason.take() {
                progress.abort(reason, &mut self.recorder);
                break;
            }
        }
        self.stop.store(true, Ordering::Relaxed);
        let finished = progress.finish(&mut self.recorder);
        let unacknowledged = self.producers.iter().map(|producer| producer.outstanding).sum();
        let unsent = self.producers.iter().map(|producer| producer.unsent(finished.end_ns)).sum();
        drop(self.producers);
        for consumer in self.consumers.drain(..) {
            if consumer.join().is_err() {
                self.recorder.record_error("a consumer thread panicked");
            }
        }
        let window = self.recorder.window.clone();
        let (producer_counters, consumer_counters) =
            self.request_counters.split_at(self.workload.producers);
        let count = |instances: &[RequestCounter]| {
            instances.iter().map(|requests| requests.count_in(&window)).sum()
        };
        self.recorder.counters.produce_requests = count(producer_counters);
        self.recorder.counters.fetch_requests = count(consumer_counters);
        RunOutcome {
            resource_usage: finished.resource_usage,
            complete_writes: None,
            other_clients_records: None,
            abort_reason: finished.abort_reason,
            unsent,
            unacknowledged,
            start_unix_ns: self.clock.start_unix_ns(),
            is_untracked: !self.has_stamps && !self.end_to_end.is_enabled(),
            recorder: self.recorder,
            reconnects: 0,
            stages: Err(None),
        }
    }

    fn is_finished(&mut self, now_ns: u64) -> bool {
        if !self.producers.iter().all(|producer| producer.is_idle(now_ns)) {
            return false; // librdkafka reports every record within message.timeout.ms.
        }
        let idle_ns = *self.idle_since_ns.get_or_insert(now_ns);
        let is_tracked = self.has_stamps || self.end_to_end.is_enabled();
        let records = (self.recorder.produce.len(), self.recorder.end_to_end.len());
        !is_awaiting_arrivals(self.workload, records, is_tracked, (idle_ns, now_ns))
    }

    /// Passes scheduled records to the producers, then handles the events that have arrived.
    fn run_iteration(&mut self, now_ns: u64, wake_ns: u64) {
        let mut wake_ns = wake_ns.min(now_ns + POLL_TIMEOUT_MAX_NS);
        if now_ns < self.begin_ns {
            wake_ns = wake_ns.min(self.begin_ns);
        } else {
            for producer in &mut self.producers {
                match producer.send_due(&mut self.recorder) {
                    Ok(at_ns) => wake_ns = wake_ns.min(at_ns),
                    Err(code) => {
                        self.abort_reason =
                            Some(format!("sending failed: {}", event::error_name(Some(code))));
                        return;
                    }
                }
            }
        }
        if self.workload.load_model == LoadModel::Closed {
            // An acknowledgement allows the next record, so wait for events.
            let left_ns = wake_ns.saturating_sub(self.clock.now_ns());
            match self.events.recv_timeout(Duration::from_nanos(left_ns)) {
                Ok(event) => self.handle_event(event),
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {}
            }
        } else {
            let poll_ns = wake_ns.min(now_ns + EVENT_DELAY_MAX_NS);
            let left_ns = poll_ns.saturating_sub(self.clock.now_ns());
            if let Err(error) = self.poll.wait(left_ns, &mut Vec::new()) {
                self.abort_reason = Some(format!("epoll failed: {error}"));
            }
            if wake_ns <= poll_ns {
                self.recorder.record_wakeup(wake_ns, self.clock.now_ns());
            }
        }
        while let Ok(event) = self.events.try_recv() {
            self.handle_event(event);
        }
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Acked { producer, context, at_ns, partition, offset } => {
                self.producers[producer].outstanding -= 1;
                let acked = AckedBatch {
                    records: 1,
                    bytes: context.bytes,
                    batch_bytes: 0,
                    sent_ns: context.sent_ns,
                    acked_ns: at_ns,
                };
                let scheduled = std::iter::once((context.scheduled_ns, 1));
                self.recorder.record_ack(&acked, scheduled.clone());
                if self.end_to_end.is_enabled() && offset >= 0 {
                    self.end_to_end.record_ack(partition, offset, scheduled, &mut self.recorder);
                }
            }
            Event::DeliveryFailed { producer, code } => {
                self.producers[producer].outstanding -= 1;
                let name = format!("produce: {}", event::error_name(code));
                self.recorder.record_error(&name);
                let has_timed_out = code == Some(RDKafkaErrorCode::MessageTimedOut);
                if has_timed_out && !self.workload.reconnect {
                    let seconds = Duration::from_nanos(self.workload.timeout_ns).as_secs_f64();
                    self.abort_reason =
                        Some(format!("no acknowledgement of a record within {seconds} s"));
                }
            }
            Event::Consumed(arrivals) => {
                for arrival in arrivals {
                    self.record_consumed(&arrival);
                }
            }
            Event::FetchFailed(code) => {
                self.recorder.record_error(format!("fetch: {}", event::error_name(code)))
            }
            Event::Assigned { .. } => {}
            Event::RequestCount { instance, at_ns, count } => {
                self.request_counters[instance].record(at_ns, count)
            }
            Event::AllBrokersDown(reason) => {
                self.recorder.record_error("connection lost");
                if !self.workload.reconnect {
                    self.abort_reason = Some(format!("all brokers are down: {reason}"));
                }
            }
        }
    }

    fn record_consumed(&mut self, arrival: &event::ConsumedRecord) {
        let event::ConsumedRecord { at_ns, partition, offset, bytes, scheduled_ns, predates_run } =
            *arrival;
        self.recorder.record_consumed(1, bytes, 0, at_ns);
        if predates_run {
            return;
        }
        if self.end_to_end.is_enabled() {
            self.end_to_end.record_arrival(partition, offset, at_ns, &mut self.recorder);
        } else if let Some(scheduled_ns) = scheduled_ns {
            self.recorder.record_arrival(scheduled_ns, 1, at_ns);
        }
    }
}
