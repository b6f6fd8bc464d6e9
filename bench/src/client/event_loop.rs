//! The event loop of the built-in client. It drives the producers, consumers and group members of one thread.

use std::io::{self, ErrorKind};
use std::time::Duration;

use super::client_pool::{self, ClientFactory, ClientPool};
use super::consumer::Consumer;
use super::consumer_plan::ConsumerPlan;
use super::end_to_end::EndToEndTracker;
use super::producer::Producer;
use super::run_error::RunError;
use super::run_window::recorder_from;
use super::schedule::Schedule;
use crate::clock::Clock;
use crate::measure::recorder::Recorder;
use crate::sys::{Poll, PollEvent};
use crate::workload::{LoadModel, Workload};

/// Bounds the delay until interrupts and timeouts are noticed.
pub const POLL_TIMEOUT_MAX_NS: u64 = 100_000_000;
const RECONNECT_BACKOFF_NS: u64 = 50_000_000;

pub struct EventLoop {
    workload: Workload,
    clock: Clock,
    poll: Poll,
    pub clients: ClientPool,
    /// Those of all threads, because a consumer gets the records of every producer.
    schedules: Vec<Option<Schedule>>,
    pub recorder: Recorder,
    end_to_end: EndToEndTracker,
    begin_ns: u64,
    /// When to call `send_due` of each producer again.
    producer_wake_ns: Vec<u64>,
    members_wake_ns: u64,
    /// Tokens of broken connections, with the time of the next attempt to reconnect.
    disconnected: Vec<(usize, u64)>,
    pub reconnects: u64,
    /// From the start until the end or a failure.
    pub is_running: bool,
}

impl EventLoop {
    /// Events of `poll` whose token belongs to no client only end an iteration.
    pub fn new(workload: Workload, clock: Clock, poll: Poll) -> Self {
        Self {
            workload,
            clock,
            poll,
            clients: ClientPool::default(),
            schedules: Vec::new(),
            recorder: Recorder::new(0..0, &[]),
            end_to_end: EndToEndTracker::default(),
            begin_ns: 0,
            producer_wake_ns: Vec::new(),
            members_wake_ns: 0,
            disconnected: Vec::new(),
            reconnects: 0,
            is_running: false,
        }
    }

    /// `indexes` are those among all producers of the workload.
    pub fn connect_producers(
        &mut self,
        factory: &ClientFactory,
        indexes: Vec<usize>,
    ) -> Result<(), RunError> {
        factory.connect_producers(&mut self.clients, &self.poll, indexes)
    }

    /// Must follow [`Self::connect_producers`].
    pub fn connect_consumers(
        &mut self,
        factory: &ClientFactory,
        plans: Vec<ConsumerPlan>,
    ) -> Result<(), RunError> {
        factory.connect_consumers(&mut self.clients, &self.poll, plans)
    }

    /// Lets the load begin at `begin_ns`.
    pub fn start(&mut self, begin_ns: u64, end_to_end: EndToEndTracker) {
        let Workload { load_model, producers, .. } = &self.workload;
        let schedule = |index| match load_model {
            LoadModel::Closed => None,
            LoadModel::Open(steps) => Some(Schedule::new(begin_ns, steps, index, *producers)),
        };
        self.schedules = (0..*producers).map(schedule).collect();
        for producer in &mut self.clients.producers {
            producer.choose_schedule(&self.schedules);
        }
        self.producer_wake_ns = vec![begin_ns; self.clients.producers.len()];
        self.recorder = recorder_from(&self.workload, begin_ns);
        (self.begin_ns, self.end_to_end, self.is_running) = (begin_ns, end_to_end, true);
    }

    /// Stops a closed loop. An open loop still sends the records that were scheduled before the end.
    pub fn end_load(&mut self, window_end_ns: u64) {
        self.recorder.window.end = window_end_ns;
        if self.workload.load_model == LoadModel::Closed {
            self.clients.producers.iter_mut().for_each(Producer::stop);
        } else {
            self.producer_wake_ns.fill(0);
        }
    }

    pub fn stop_sending(&mut self, window_end_ns: u64) {
        self.recorder.window.end = window_end_ns;
        self.clients.producers.iter_mut().for_each(Producer::stop);
        // The producers still have to commit their open transactions.
        self.producer_wake_ns.fill(0);
    }

    /// Sends what is due, then waits for responses and handles them.
    pub fn run_iteration(
        &mut self,
        wake_ns: u64,
        ready: &mut Vec<PollEvent>,
    ) -> Result<(), String> {
        let (now_ns, mut wake_ns) = (self.clock.now_ns(), wake_ns);
        if now_ns >= self.begin_ns {
            for index in 0..self.clients.producers.len() {
                if self.producer_wake_ns[index] <= now_ns {
                    self.run_producer(index, now_ns)?;
                }
            }
        }
        // Records that are read only once must be read within the measured window.
        let is_early = self.workload.prefilled.is_some() && now_ns < self.recorder.window.start;
        if is_early {
            wake_ns = wake_ns.min(self.recorder.window.start);
        }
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
