//! A run with the Java clients: starts their load, and records their events.

use std::ops::Range;
use std::path::Path;
use std::sync::mpsc::TryRecvError;
use std::time::Duration;

use super::arguments::arguments;
use super::event::Event;
use super::process::JavaProcess;
use crate::batch::payload::Prng;
use crate::batch::stamp::new_run_id;
use crate::batch::value_pool::ValuePool;
use crate::client::group_join::JOIN_TIMEOUT;
use crate::client::outcome::RunOutcome;
use crate::client::run_error::RunError;
use crate::client::run_progress::RunProgress;
use crate::client::run_window::start_recorder;
use crate::client::setup::Target;
use crate::clock::{Clock, sleep};
use crate::measure::process::ProcessSample;
use crate::measure::recorder::{AckedBatch, Recorder};
use crate::measure::second_stats::SecondStats;
use crate::sys::{self, Rusage};
use crate::target::kafka;
use crate::terminal;
use crate::workload::{LoadModel, Workload};

/// Maximum time that events wait. The delay does not matter, because events contain their times.
const EVENT_DELAY_MAX: Duration = Duration::from_millis(20);
/// Time for the JVM to report the last records, beyond the timeout of their requests.
const EXIT_TIMEOUT_NS: u64 = 5_000_000_000;

pub struct Driver<'w> {
    workload: &'w Workload,
    clock: Clock,
    broker_pids: Vec<u32>,
    begin_ns: u64,
    recorder: Recorder,
    process: JavaProcess,
    is_finished: bool,
}

impl<'w> Driver<'w> {
    /// Waits until the clients are connected. Sends no records yet. `cache` is the directory for Kafka's libraries.
    pub fn new(
        workload: &'w Workload,
        target: &Target,
        broker_pids: &[u32],
        cache: Option<&Path>,
    ) -> Result<Self, RunError> {
        let LoadModel::Open(steps) = &workload.load_model else {
            return Err(RunError::Incompatible("--client java needs a constant --rate".into()));
        };
        let libraries = kafka::install(cache, &terminal::print_line);
        let libraries = libraries.map_err(|error| RunError::Java(error.to_string()))?;
        let clock = Clock::start();
        let run_id = new_run_id(workload.seed, clock.start_unix_ns());
        let arguments = arguments(workload, target, steps[0].rate, run_id);
        let io_error = |source| RunError::Io { what: "cannot start the Java clients", source };
        let mut process = JavaProcess::start(&libraries, &arguments).map_err(io_error)?;
        process.write(&encode_values(workload)).map_err(io_error)?;
        await_ready(&process).map_err(RunError::Java)?;
        let (begin_ns, recorder) = start_recorder(workload, clock);
        let broker_pids = broker_pids.to_vec();
        Ok(Self { workload, clock, broker_pids, begin_ns, recorder, process, is_finished: false })
    }

    /// The clock of the run, and the measured window in nanoseconds of that clock.
    pub fn window(&self) -> (Clock, Range<u64>) {
        (self.clock, self.recorder.window.clone())
    }

    /// Runs the workload to its end. Calls `on_second` at the end of each second.
    pub fn run(mut self, mut on_second: impl FnMut(&SecondStats)) -> RunOutcome {
        let mut progress = RunProgress::new(self.clock, &self.broker_pids, self.begin_ns);
        sleep(Duration::from_nanos(self.begin_ns.saturating_sub(self.clock.now_ns())));
        // If the JVM has exited, its events say why.
        self.process.write(&[0]).ok();
        // The first and the last sample of the JVM in the measured window.
        let (mut first, mut last) = (None, None);
        loop {
            let now_ns = self.clock.now_ns();
            if self.recorder.window.contains(&now_ns) && !self.is_finished {
                last = ProcessSample::read(self.process.pid()).or(last);
                first = first.or(last);
            }
            let received = self.receive(now_ns);
            progress.advance(now_ns, false, &mut self.recorder, &mut on_second);
            if sys::is_interrupted() || (self.is_finished && progress.end_ns().is_some()) {
                break;
            }
            if let Err(reason) = received {
                progress.abort(format!("Java clients: {reason}"), &mut self.recorder);
                break;
            }
            let wake_ns = progress.wake_ns(now_ns, &self.recorder.window);
            sleep(
                Duration::from_nanos(wake_ns.saturating_sub(self.clock.now_ns()))
                    .min(EVENT_DELAY_MAX),
            );
        }
        let mut finished = progress.finish(&mut self.recorder);
        if let Some((first, last)) = first.zip(last) {
            finished.resource_usage.client = Rusage {
                cpu_us: last.cpu_us.saturating_sub(first.cpu_us),
                context_switches: last.context_switches.saturating_sub(first.context_switches),
                rss_max_bytes: last.rss_max_bytes,
            };
        }
        RunOutcome {
            resource_usage: finished.resource_usage,
            complete_writes: None,
            other_clients_records: None,
            abort_reason: finished.abort_reason,
            // The producer sends every record however late it is, and a failure ends the run.
            unsent: 0,
            unacknowledged: 0,
            start_unix_ns: self.clock.start_unix_ns(),
            is_untracked: false,
            recorder: self.recorder,
            reconnects: 0,
            stages: Err(None),
        }
    }

    /// Records the events that have arrived.
    fn receive(&mut self, now_ns: u64) -> Result<(), String> {
        let Self { recorder, begin_ns, .. } = self;
        let deadline_ns = recorder.window.end + self.workload.timeout_ns + EXIT_TIMEOUT_NS;
        while !self.is_finished {
            match next_event(&self.process)? {
                None if now_ns > deadline_ns => {
                    return Err("they have not sent all records in time".into());
                }
                None => break,
                Some(Event::Acked { scheduled_ns, sent_ns, at_ns, bytes }) => {
                    let (sent_ns, acked_ns) = (*begin_ns + sent_ns, *begin_ns + at_ns);
                    let acked = AckedBatch { records: 1, bytes, batch_bytes: 0, sent_ns, acked_ns };
                    recorder.record_ack(&acked, std::iter::once((*begin_ns + scheduled_ns, 1)));
                }
                Some(Event::Consumed { scheduled_ns, at_ns, bytes }) => {
                    recorder.record_consumed(1, bytes, 0, *begin_ns + at_ns);
                    recorder.record_arrival(*begin_ns + scheduled_ns, 1, *begin_ns + at_ns);
                }
                Some(Event::Finished { produce_requests, fetch_requests }) => {
                    recorder.counters.produce_requests = produce_requests;
                    recorder.counters.fetch_requests = fetch_requests;
                    self.is_finished = true;
                }
                Some(Event::Ready | Event::Failed(_)) => {}
            }
        }
        Ok(())
    }
}

/// Fails with the reason if the JVM has ended.
fn next_event(process: &JavaProcess) -> Result<Option<Event>, String> {
    match process.events.try_recv() {
        Ok(Event::Failed(reason)) => Err(reason),
        Ok(event) => Ok(Some(event)),
        Err(TryRecvError::Empty) => Ok(None),
        Err(TryRecvError::Disconnected) => Err("the JVM has exited".into()),
    }
}

fn await_ready(process: &JavaProcess) -> Result<(), String> {
    let clock = Clock::start();
    while next_event(process)? != Some(Event::Ready) {
        if sys::is_interrupted() {
            return Err("interrupted".into());
        }
        if Duration::from_nanos(clock.now_ns()) > JOIN_TIMEOUT {
            return Err(format!("they were not ready within {} s", JOIN_TIMEOUT.as_secs()));
        }
        sleep(EVENT_DELAY_MAX);
    }
    Ok(())
}

/// The number of values, and each value after its length.
fn encode_values(workload: &Workload) -> Vec<u8> {
    let values =
        ValuePool::new(&workload.sizes, workload.payload, 1, &mut Prng::new(workload.seed));
    let mut bytes = (values.len() as u32).to_be_bytes().to_vec();
    for value in (0..values.len()).map(|index| values.value(index)) {
        bytes.extend((value.len() as u32).to_be_bytes());
        bytes.extend(value);
    }
    bytes
}
