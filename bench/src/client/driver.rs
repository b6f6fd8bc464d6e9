//! The event loop of the built-in client. One thread drives all producers, consumers and group members.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::time::Duration;

use super::client_pool::{self, ClientFactory, ClientPool};
use super::consumer::Consumer;
use super::end_to_end::EndToEndTracker;
use super::outcome::RunOutcome;
use super::producer::Producer;
use super::run_error::RunError;
use super::run_progress::{RunAction, RunProgress, is_awaiting_arrivals};
use super::run_window::start_recorder;
use super::schedule::Schedule;
use super::setup::Target;
use crate::batch::stamp;
use crate::clock::Clock;
use crate::measure::recorder::Recorder;
use crate::measure::second_stats::SecondStats;
use crate::sys::{Poll, PollEvent};
use crate::workload::{LoadModel, ReadFrom, Workload};

/// Bounds the delay until interrupts and timeouts are noticed.
const POLL_TIMEOUT_MAX_NS: u64 = 100_000_000;
const RECONNECT_BACKOFF_NS: u64 = 50_000_000;
/// With `--reconnect`, how long after the end of the load to wait for brokers that are down.
const RECONNECT_DRAIN_TIMEOUT_NS: u64 = 10_000_000_000;

pub struct Driver<'w> {
    workload: &'w Workload,
    clock: Clock,
    poll: Poll,
    clients: ClientPool,
    schedules: Vec<Option<Schedule>>,
    recorder: Recorder,
    end_to_end: EndToEndTracker,
    broker_pids: Vec<u32>,
    begin_ns: u64,
    /// When to call `send_due` of each producer again.
    producer_wake_ns: Vec<u64>,
    members_wake_ns: u64,
    /// Since when no produce request has been in flight.
    idle_since_ns: Option<u64>,
    /// Tokens of broken connections, with the time of the next attempt to reconnect.
    disconnected: Vec<(usize, u64)>,
    reconnects: u64,
}

impl<'w> Driver<'w> {
    pub fn new(
        workload: &'w Workload,
        target: &Target,
        broker_pids: &[u32],
    ) -> Result<Self, RunError> {
        let clock = Clock::start();
        let count = workload.producers + 2 * workload.total_consumers();
        let poll = Poll::new(count.max(16))
            .map_err(|source| RunError::Io { what: "cannot create an epoll set", source })?;
        let run_id = stamp::new_run_id(workload.seed, clock.start_unix_ns());
        let factory = ClientFactory { workload, target, clock, run_id, poll: &poll };
        let clients = factory.connect_all()?;
        let has_both = !clients.consumers.is_empty() && workload.producers > 0;
        let needs_tracker = !clients.has_stamps && workload.acks != 0;
        let end_to_end = if has_both && needs_tracker && workload.read_from == ReadFrom::Latest {
            EndToEndTracker::new(workload.groups.max(1))
        } else {
            EndToEndTracker::default()
        };
        let (begin_ns, recorder) = start_recorder(workload, clock);
        let mut driver = Self {
            workload,
            clock,
            poll,
            clients,
            schedules: Vec::new(),
            recorder,
            end_to_end,
            broker_pids: broker_pids.to_vec(),
            begin_ns,
            producer_wake_ns: Vec::new(),
            members_wake_ns: 0,
            idle_since_ns: None,
            disconnected: Vec::new(),
            reconnects: 0,
        };
        driver.schedule_producers();
        Ok(driver)
    }

    fn schedule_producers(&mut self) {
        let producers = self.clients.producers.len();
        for (index, producer) in self.clients.producers.iter_mut().enumerate() {
            let schedule = match &self.workload.load_model {
                LoadModel::Closed => None,
                LoadModel::Open(steps) => {
                    Some(Schedule::new(self.begin_ns, steps, index, producers))
                }
            };
            self.schedules.push(schedule.clone());
            producer.set_schedule(schedule);
        }
        self.producer_wake_ns = vec![self.begin_ns; producers];
    }

    /// The clock of the run, and the measured window in nanoseconds of that clock.
    pub fn window(&self) -> (Clock, Range<u64>) {
        (self.clock, self.recorder.window.clone())
    }

    /// Runs the workload to its end. Calls `on_second` at the end of each second.
    pub fn run(mut self, mut on_second: impl FnMut(&SecondStats)) -> RunOutcome {
        let mut ready = Vec::new();
        let mut progress = RunProgress::new(self.clock, &self.broker_pids, self.begin_ns);
        loop {
            let now_ns = self.clock.now_ns();
            let limit_reached = self.is_limit_reached();
            match progress.advance(now_ns, limit_reached, &mut self.recorder, &mut on_second) {
                RunAction::Continue => {}
                RunAction::EndLoad => self.end_load(),
                RunAction::StopSending => {
                    self.clients.producers.iter_mut().for_each(Producer::stop);
                    // The producers still have to commit their open transactions.
                    self.producer_wake_ns.fill(0);
                }
            }
            if progress.end_ns().is_some_and(|end_ns| self.is_finished(now_ns, end_ns)) {
                break;
            }
            let wake_ns = progress.wake_ns(now_ns, &self.recorder.window);
            if let Err(reason) = self.run_iteration(now_ns, wake_ns, &mut ready) {
                progress.abort(reason, &mut self.recorder);
                break;
            }
        }
        let finished = progress.finish(&mut self.recorder);
        let producers = &self.clients.producers;
        RunOutcome {
            resource_usage: finished.resource_usage,
            complete_writes: None,
            other_clients_records: None,
            abort_reason: finished.abort_reason,
            unsent: producers.iter().map(|producer| producer.unsent(finished.end_ns)).sum(),
            unacknowledged: producers.iter().map(Producer::in_flight_records).sum(),
            start_unix_ns: self.clock.start_unix_ns(),
            is_untracked: !self.clients.has_stamps && !self.end_to_end.is_enabled(),
            recorder: self.recorder,
            reconnects: self.reconnects,
            stages: Err(None),
        }
    }

    /// Stops a closed loop. An open loop still sends the records that were scheduled before the end.
    fn end_load(&mut self) {
        if self.workload.load_model == LoadModel::Closed {
            self.clients.producers.iter_mut().for_each(Producer::stop);
        } else {
            self.producer_wake_ns.fill(0);
        }
    }

    /// Whether `limit_bytes` of the workload have been acknowledged, or all prefilled records have been read.
    fn is_limit_reached(&self) -> bool {
        let Workload { limit_bytes, prefilled, groups, .. } = self.workload;
        let counters = &self.recorder.counters;
        let to_read = prefilled.as_ref().map(|it| it.records * *groups.max(&1) as u64);
        limit_bytes.is_some_and(|limit| counters.acked_bytes >= limit)
            || to_read.is_some_and(|records| counters.consumed_records >= records)
    }

    /// Whether all records have been acknowledged and have reached the consumers, or the time for that is over.
    fn is_finished(&mut self, now_ns: u64, end_ns: u64) -> bool {
        if !self.clients.producers.iter().all(|producer| producer.is_idle(now_ns)) {
            // A broker that stays down must not keep the run from ending.
            return self.workload.reconnect && now_ns > end_ns + RECONNECT_DRAIN_TIMEOUT_NS;
        }
        let idle_ns = *self.idle_since_ns.get_or_insert(now_ns);
        let is_tracked = self.clients.has_stamps || self.end_to_end.is_enabled();
        !is_awaiting_arrivals(self.workload, &self.recorder, is_tracked, (idle_ns, now_ns))
    }

    /// Sends what is due, then waits for responses and handles them.
    fn run_iteration(
        &mut self,
        now_ns: u64,
        wake_ns: u64,
        ready: &mut Vec<PollEvent>,
    ) -> Result<(), String> {
        let mut wake_ns = wake_ns;
        if now_ns >= self.begin_ns {
            for index in 0..self.clients.producers.len() {
                if self.producer_wake_ns[index] <= now_ns {
                    self.run_producer(index, now_ns)?;
                }
            }
        }
        // Records that are read only once must be read within the measured window.
        let is_early = self.workload.prefilled.is_some() && now_ns < self.recorder.window.start;
        for index in 0..if is_early { 0 } else { self.clients.consumers.len() } {
            if let Err(error) = self.clients.consumers[index].send_fetch(&self.poll, now_ns) {
                self.handle_disconnect(
                    self.clients.producers.len() + index,
                    &describe_failure("fetching", &error),
                )?;
            }
            wake_ns = wake_ns.min(self.clients.consumers[index].wake_ns().max(now_ns + 1));
        }
        self.run_members(now_ns)?;
        self.reconnect(now_ns);
        self.check_timeouts(now_ns)?;
        let reconnect_ns =
            self.disconnected.iter().map(|(_, at_ns)| *at_ns).min().unwrap_or(u64::MAX);
        let send_ns = self.producer_wake_ns.iter().copied().min().unwrap_or(u64::MAX);
        let wake_ns = wake_ns.min(send_ns).min(self.members_wake_ns).min(reconnect_ns);
        let sleep_ns = if self.workload.busy_poll {
            0
        } else {
            wake_ns.saturating_sub(self.clock.now_ns()).min(POLL_TIMEOUT_MAX_NS)
        };
        ready.clear();
        self.poll.wait(sleep_ns, ready).map_err(|error| format!("epoll failed: {error}"))?;
        for event in ready.iter() {
            self.handle_event(*event)?;
        }
        Ok(())
    }

    fn run_producer(&mut self, index: usize, now_ns: u64) -> Result<(), String> {
        let scheduled_ns = self.producer_wake_ns[index];
        let producer = &mut self.clients.producers[index];
        if scheduled_ns > 0 && producer.schedule().is_some() {
            self.recorder.record_wakeup(scheduled_ns, now_ns);
        }
        match producer.send_due(&self.poll, &mut self.recorder) {
            Ok(wake_ns) => {
                self.producer_wake_ns[index] = wake_ns;
                Ok(())
            }
            Err(error) => self.handle_disconnect(index, &describe_failure("sending", &error)),
        }
    }

    fn run_members(&mut self, now_ns: u64) -> Result<(), String> {
        if self.clients.members.is_empty() {
            self.members_wake_ns = u64::MAX;
        }
        if now_ns < self.members_wake_ns {
            return Ok(());
        }
        self.members_wake_ns = u64::MAX;
        for (member, consumers) in &mut self.clients.members {
            let offsets =
                self.clients.consumers[consumers.clone()].iter().flat_map(Consumer::offsets);
            let next_ns = member
                .send_due_requests(now_ns, offsets, &self.poll)
                .map_err(|error| format!("group coordinator: {error}"))?;
            self.members_wake_ns = self.members_wake_ns.min(next_ns);
        }
        Ok(())
    }

    fn handle_event(&mut self, event: PollEvent) -> Result<(), String> {
        let index = event.token as usize;
        let (producers, consumers) = (self.clients.producers.len(), self.clients.consumers.len());
        if self.disconnected.iter().any(|(token, _)| *token == index) {
            return Ok(());
        }
        let Self { clients, recorder, end_to_end, poll, schedules, .. } = self;
        let outcome = if let Some(producer) = clients.producers.get_mut(index) {
            let is_open =
                if event.readable { producer.receive(recorder, end_to_end) } else { Ok(true) };
            is_open.and_then(|is_open| {
                if is_open {
                    self.producer_wake_ns[index] = producer.send_due(poll, recorder)?;
                }
                Ok(is_open)
            })
        } else if let Some(consumer) = clients.consumers.get_mut(index - producers) {
            let is_open = if event.readable {
                consumer.receive((recorder, end_to_end), schedules)
            } else {
                Ok(true)
            };
            is_open.and_then(|is_open| {
                if is_open {
                    consumer.send_fetch(poll, self.clock.now_ns())?;
                }
                Ok(is_open)
            })
        } else if let Some((member, _)) = clients.members.get_mut(index - producers - consumers) {
            member.receive(recorder)
        } else {
            Ok(true)
        };
        match outcome {
            Ok(true) => Ok(()),
            Ok(false) => self.handle_disconnect(index, CONNECTION_CLOSED),
            Err(error) => self.handle_disconnect(index, &describe_failure("receiving", &error)),
        }
    }

    /// Schedules the reconnect of a broken connection. Without `--reconnect`, returns the reason as an error, which
    /// ends the run.
    fn handle_disconnect(&mut self, index: usize, reason: &str) -> Result<(), String> {
        let producers = self.clients.producers.len();
        if !self.workload.reconnect || index >= producers + self.clients.consumers.len() {
            return Err(reason.to_owned());
        }
        self.recorder.record_error("connection lost");
        if let Some(producer) = self.clients.producers.get_mut(index) {
            producer.handle_disconnect();
            self.producer_wake_ns[index] = u64::MAX;
        } else if let Some(consumer) = self.clients.consumers.get_mut(index - producers) {
            consumer.handle_disconnect();
        }
        self.disconnected.push((index, self.clock.now_ns() + RECONNECT_BACKOFF_NS));
        Ok(())
    }

    fn reconnect(&mut self, now_ns: u64) {
        let producers = self.clients.producers.len();
        for at in (0..self.disconnected.len()).rev() {
            let (index, try_ns) = self.disconnected[at];
            if try_ns > now_ns {
                continue;
            }
            match client_pool::reconnect(&self.poll, &self.clients.addresses[index], index) {
                Ok(connection) => {
                    self.disconnected.swap_remove(at);
                    self.reconnects += 1;
                    if let Some(producer) = self.clients.producers.get_mut(index) {
                        producer.replace_connection(connection);
                        self.producer_wake_ns[index] = 0;
                    } else if let Some(consumer) = self.clients.consumers.get_mut(index - producers)
                    {
                        consumer.replace_connection(connection);
                    }
                }
                Err(_) => self.disconnected[at].1 = now_ns + RECONNECT_BACKOFF_NS,
            }
        }
    }

    fn check_timeouts(&mut self, now_ns: u64) -> Result<(), String> {
        let fetch_wait_ns = u64::from(self.workload.fetch_wait_ms.unsigned_abs()) * 1_000_000;
        let timeout_ns = self.workload.timeout_ns;
        let is_late = |sent: Option<u64>, extra_ns: u64| {
            sent.is_some_and(|sent| now_ns > sent + timeout_ns + extra_ns)
        };
        let seconds = Duration::from_nanos(timeout_ns).as_secs_f64();
        let producers = self.clients.producers.len();
        for index in 0..producers {
            if let Some((sent_ns, request)) = self.clients.producers[index].oldest_request()
                && is_late(Some(sent_ns), 0)
            {
                let text = format!("no response to a {request} within {seconds} s");
                self.handle_disconnect(index, &text)?;
            }
        }
        for index in 0..self.clients.consumers.len() {
            if is_late(self.clients.consumers[index].oldest_sent_ns(), fetch_wait_ns) {
                let text = format!("no response to a fetch request within {seconds} s");
                self.handle_disconnect(producers + index, &text)?;
            }
        }
        Ok(())
    }
}

const CONNECTION_CLOSED: &str = "the broker closed a connection";

/// Describes an I/O error. A broker that closes a connection while requests are in flight causes a reset, or a broken
/// pipe on the next send.
fn describe_failure(action: &str, error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
            format!("{CONNECTION_CLOSED} ({error})")
        }
        _ => format!("{action} failed: {error}"),
    }
}
