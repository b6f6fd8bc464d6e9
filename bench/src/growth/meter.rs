//! Measures what steps cost a broker, including its starts.

use std::time::Duration;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::request_error::RequestError;

use crate::cli::target::RunningTarget;
use crate::client::setup::SetupError;
use crate::clock::sleep;
use crate::command_error::CommandError;
use crate::measure::process::ProcessSample;
use crate::target::broker::BrokerProcess;
use crate::wait::wait_for;
use crate::wire;

const TIMEOUT: Duration = Duration::from_secs(600);
/// A broker is idle if it takes at most a tick of the clock in this time.
const IDLE_TIME: Duration = Duration::from_millis(300);
const TICK_US: u64 = 10_000;

pub struct Cost {
    pub step: &'static str,
    pub cpu_s: f64,
    /// The peak of the process's resident memory so far.
    pub memory_bytes: u64,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Stop {
    Kill,
    Clean,
}

pub struct Meter<'t> {
    label: &'t str,
    pub address: &'t str,
    pub broker: &'t mut BrokerProcess,
    pub costs: Vec<Cost>,
    /// The CPU time of the process after the last step.
    cpu_us: u64,
}

impl<'t> Meter<'t> {
    pub fn new(target: &'t mut RunningTarget) -> Result<Self, CommandError> {
        let RunningTarget { label, address, broker, .. } = target;
        let Some(broker) = broker.as_mut().filter(|broker| broker.is_single_node()) else {
            return Err(CommandError::usage("growth is measured on a single broker"));
        };
        let mut meter = Self { label, address, broker, costs: Vec::new(), cpu_us: 0 };
        meter.skip()?;
        Ok(meter)
    }

    pub fn connect(&self) -> Result<BlockingClient, RequestError> {
        BlockingClient::connect(self.address, &wire::settings(TIMEOUT))
    }

    /// Sends requests on a new connection.
    pub fn send<T>(
        &self,
        requests: impl FnOnce(&mut BlockingClient) -> Result<T, RequestError>,
    ) -> Result<T, CommandError> {
        self.connect().and_then(|mut client| requests(&mut client)).map_err(|error| {
            CommandError::Run { label: self.label.into(), source: SetupError::from(error).into() }
        })
    }

    /// Asks until the answer is yes, also after errors.
    pub fn wait(
        &self,
        what: &str,
        mut ask: impl FnMut(&mut BlockingClient) -> Result<bool, RequestError>,
    ) -> Result<(), CommandError> {
        Ok(wait_for(what, || {
            let is_done = self.connect().and_then(|mut client| ask(&mut client));
            // Asking costs the broker time, too.
            if !matches!(is_done, Ok(true)) {
                sleep(IDLE_TIME);
            }
            is_done.map(|it| it.then_some(()))
        })?)
    }

    /// Records what the broker has done since the last step, once it is idle.
    pub fn end(&mut self, step: &'static str) -> Result<(), CommandError> {
        let before_us = self.cpu_us;
        let memory_bytes = self.skip()?.rss_max_bytes;
        self.costs.push(Cost { step, cpu_s: (self.cpu_us - before_us) as f64 / 1e6, memory_bytes });
        Ok(())
    }

    /// Waits until the broker is idle, and leaves its work so far out of the next step.
    pub fn skip(&mut self) -> Result<ProcessSample, CommandError> {
        let pids = self.broker.pids();
        let sample = wait_for("an idle broker", || {
            let before = ProcessSample::read_all(&pids);
            sleep(IDLE_TIME);
            let both = before.zip(ProcessSample::read_all(&pids));
            let is_idle = |(before, now): &(ProcessSample, ProcessSample)| {
                now.cpu_us <= before.cpu_us + TICK_US
            };
            // An error would be repeated.
            Ok::<_, String>(both.map_or(Some(None), |it| is_idle(&it).then_some(Some(it.1))))
        })?;
        let sample = sample.ok_or_else(|| CommandError::Other("the broker has ended".into()))?;
        self.cpu_us = sample.cpu_us;
        Ok(sample)
    }

    /// Starts the broker again. The start is a step that ends when `is_ready` says so.
    pub fn restart(
        &mut self,
        stop: Stop,
        is_ready: impl FnMut(&mut BlockingClient) -> Result<bool, RequestError>,
    ) -> Result<(), CommandError> {
        if stop == Stop::Clean {
            self.broker.stop(TIMEOUT)?;
        }
        self.broker.kill_and_restart()?;
        self.cpu_us = 0;
        self.wait("the start", is_ready)?;
        self.end(if stop == Stop::Clean { "clean start" } else { "start after a crash" })
    }
}
