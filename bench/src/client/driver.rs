//! A run of the built-in client: divides the clients among the event loops, takes them through the phases of the run, and merges what
//! they record.

use std::iter::repeat;
use std::ops::Range;
use std::sync::Arc;

use super::client_pool::ClientFactory;
use super::consumer_plan::ConsumerPlanner;
use super::end_to_end::EndToEndTracker;
use super::event_loop::EventLoop;
use super::event_loops::EventLoops;
use super::outcome::RunOutcome;
use super::producer::Producer;
use super::run_error::RunError;
use super::run_progress::{RunAction, RunProgress, is_awaiting_arrivals};
use super::run_window::start_recorder;
use super::setup::Target;
use super::share_groups::ShareGroups;
use crate::batch::stamp;
use crate::clock::Clock;
use crate::measure::recorder::Recorder;
use crate::measure::resource_usage::ResourceUsage;
use crate::measure::second_stats::SecondStats;
use crate::sys;
use crate::workload::{ReadFrom, Workload};

/// With `--reconnect`, how long after the end of the load to wait for brokers that are down.
const RECONNECT_DRAIN_TIMEOUT_NS: u64 = 10_000_000_000;

pub struct Driver<'w> {
    workload: &'w Workload,
    clock: Clock,
    loops: EventLoops,
    /// Follows `loops`, so that the groups are deleted after the connections are closed.
    _share_groups: Option<ShareGroups>,
    /// Gets the time series from the loops each second, and the rest at the end.
    recorder: Recorder,
    end_to_end: EndToEndTracker,
    /// Whether the end-to-end latency can be measured.
    is_tracked: bool,
    broker_pids: Vec<u32>,
    begin_ns: u64,
    /// Since when no produce request has been in flight.
    idle_since_ns: Option<u64>,
    /// The CPU time of each thread at the start of the measured window, and then at its end.
    thread_cpu_us: Vec<Vec<u64>>,
}

/// Gives `clients` to the threads in turn, beginning with thread `first`.
fn divide<T>(clients: impl IntoIterator<Item = T>, threads: usize, first: usize) -> Vec<Vec<T>> {
    let mut parts: Vec<_> = (0..threads).map(|_| Vec::new()).collect();
    for (turn, client) in (first..).zip(clients) {
        parts[turn % threads].push(client);
    }
    parts
}

impl<'w> Driver<'w> {
    pub fn new(
        workload: &'w Workload,
        target: &Target,
        broker_pids: &[u32],
    ) -> Result<Self, RunError> {
        let (clock, threads) = (Clock::start(), workload.used_threads());
        let run_id = stamp::new_run_id(workload.seed, clock.start_unix_ns());
        let factory = Arc::new(ClientFactory {
            workload: workload.clone(),
            target: target.clone(),
            clock,
            run_id,
        });
        let mut loops = EventLoops::new(workload, clock)?;
        let (parts, shared) = (divide(0..workload.producers, threads, 0), Arc::clone(&factory));
        let connected = loops.each_with(parts, move |it, part| it.connect_producers(&shared, part));
        connected.into_iter().collect::<Result<(), _>>()?;
        let (plans, share_groups) = ConsumerPlanner { workload, target, run_id }.plan()?;
        let parts = divide(plans, threads, workload.producers);
        let connected =
            loops.each_with(parts, move |it, part| it.connect_consumers(&factory, part));
        connected.into_iter().collect::<Result<(), _>>()?;

        let has_stamps = loops.each(|it| it.clients.has_stamps).contains(&true);
        let has_both = workload.consumers > 0 && workload.producers > 0;
        let needs_tracker = !has_stamps && workload.acks != 0;
        let end_to_end = if has_both && needs_tracker && workload.read_from == ReadFrom::Latest {
            EndToEndTracker::new(workload.groups.max(1), threads)
        } else {
            EndToEndTracker::default()
        };
        let (begin_ns, recorder) = start_recorder(workload, clock);
        Ok(Self {
            workload,
            clock,
            loops,
            _share_groups: share_groups,
            recorder,
            is_tracked: has_stamps || end_to_end.is_enabled(),
            end_to_end,
            broker_pids: broker_pids.to_vec(),
            begin_ns,
            idle_since_ns: None,
            thread_cpu_us: Vec::new(),
        })
    }

    /// The clock of the run, and the measured window in nanoseconds of that clock.
    pub fn window(&self) -> (Clock, Range<u64>) {
        (self.clock, self.recorder.window.clone())
    }

    /// Runs the workload to its end. Calls `on_second` at the end of each second.
    pub fn run(mut self, mut on_second: impl FnMut(&SecondStats)) -> RunOutcome {
        let (begin_ns, end_to_end) = (self.begin_ns, self.end_to_end.clone());
        let mut progress = RunProgress::new(self.clock, &self.broker_pids, begin_ns);
        self.loops.each(move |it| it.start(begin_ns, end_to_end));
        let has_limit = self.workload.limit_bytes.is_some() || self.workload.prefilled.is_some();
        loop {
            let now_ns = self.clock.now_ns();
            let limit_reached = self.is_limit_reached();
            if progress.is_second_over(now_ns) {
                self.collect_second();
            }
            let action =
                progress.advance(now_ns, limit_reached, &mut self.recorder, &mut on_second);
            let ends = repeat(self.recorder.window.end);
            match action {
                RunAction::Continue => {}
                RunAction::EndLoad => drop(self.loops.each_with(ends, EventLoop::end_load)),
                RunAction::StopSending => drop(self.loops.each_with(ends, EventLoop::stop_sending)),
            }
            self.sample_threads(now_ns);
            if progress.end_ns().is_some_and(|end_ns| self.is_finished(now_ns, end_ns)) {
                break;
            }
            let wake_ns = progress.wake_ns(now_ns, &self.recorder.window);
            if let Err(reason) = self.loops.work(wake_ns, has_limit || progress.end_ns().is_some())
            {
                progress.abort(reason, &mut self.recorder);
                break;
            }
        }
        self.finish(progress)
    }

    fn finish(mut self, progress: RunProgress) -> RunOutcome {
        self.loops.each(|it| it.is_running = false);
        self.sample_threads(u64::MAX);
        self.collect_second();
        let finished = progress.finish(&mut self.recorder);
        for part in
            self.loops.each(|it| std::mem::replace(&mut it.recorder, Recorder::new(0..0, &[])))
        {
            self.recorder.add_totals(&part);
        }
        let times =
            self.thread_cpu_us[0].iter().zip(self.thread_cpu_us.last().into_iter().flatten());
        let busiest_thread_cpu_us = times.map(|(start, end)| end.saturating_sub(*start)).max();
        let end_ns = finished.end_ns;
        RunOutcome {
            resource_usage: ResourceUsage { busiest_thread_cpu_us, ..finished.resource_usage },
            complete_writes: None,
            other_clients_records: None,
            abort_reason: finished.abort_reason,
            unsent: self.sum_of_producers(move |producer| producer.unsent(end_ns)),
            unacknowledged: self.sum_of_producers(Producer::in_flight_records),
            start_unix_ns: self.clock.start_unix_ns(),
            is_untracked: !self.is_tracked,
            reconnects: self.sum(|it| it.reconnects),
            recorder: self.recorder,
            stages: Err(None),
        }
    }

    fn sum(&mut self, read: impl Fn(&mut EventLoop) -> u64 + Clone + Send + 'static) -> u64 {
        self.loops.each(read).into_iter().sum()
    }

    fn sum_of_producers(&mut self, read: impl Fn(&Producer) -> u64 + Copy + Send + 'static) -> u64 {
        self.sum(move |it| it.clients.producers.iter().map(read).sum())
    }

    fn collect_second(&mut self) {
        for part in self.loops.each(|it| it.recorder.take_second()) {
            self.recorder.add_second(&part);
        }
    }

    /// Reads the CPU times of the threads if the next edge of the measured window has passed.
    fn sample_threads(&mut self, now_ns: u64) {
        let edges = [self.recorder.window.start, self.recorder.window.end];
        if edges.get(self.thread_cpu_us.len()).is_some_and(|edge_ns| now_ns >= *edge_ns) {
            self.thread_cpu_us
                .push(self.loops.each(|_| sys::thread_usage().unwrap_or_default().cpu_us));
        }
    }

    /// Whether `limit_bytes` of the workload have been acknowledged, or all prefilled records have been read.
    fn is_limit_reached(&mut self) -> bool {
        let Workload { limit_bytes, prefilled, groups, .. } = self.workload;
        let to_read = prefilled.as_ref().map(|it| it.records * *groups.max(&1) as u64);
        limit_bytes.is_some_and(|limit| self.sum(|it| it.recorder.counters.acked_bytes) >= limit)
            || to_read.is_some_and(|records| {
                self.sum(|it| it.recorder.counters.consumed_records) >= records
            })
    }

    /// Whether all records have been acknowledged and have reached the consumers, or the time for that is over.
    fn is_finished(&mut self, now_ns: u64, end_ns: u64) -> bool {
        if self.sum_of_producers(move |producer| (!producer.is_idle(now_ns)).into()) > 0 {
            // A broker that stays down must not keep the run from ending.
            return self.workload.reconnect && now_ns > end_ns + RECONNECT_DRAIN_TIMEOUT_NS;
        }
        let idle_ns = *self.idle_since_ns.get_or_insert(now_ns);
        let records =
            (self.sum(|it| it.recorder.produce.len()), self.sum(|it| it.recorder.end_to_end.len()));
        !is_awaiting_arrivals(self.workload, records, self.is_tracked, (idle_ns, now_ns))
    }
}
