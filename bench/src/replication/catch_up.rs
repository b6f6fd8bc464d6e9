//! How fast a follower catches up, and how that affects producers.

use std::thread;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::request_error::RequestError;

use super::wait::wait_until_in_sync;
use crate::cli::load::LoadArgs;
use crate::cli::target::RunningTarget;
use crate::client::setup::{REQUEST_TIMEOUT, SetupError};
use crate::clock::Clock;
use crate::compare::stats::median;
use crate::measure::broker_process::listening_pid;
use crate::measure::second_stats::SecondStats;
use crate::report::clusters::CatchUpRow;
use crate::session::SessionError;
use crate::sys::{self, Signal};
use crate::terminal;
use crate::wire;

const PARTITIONS: usize = 6;
const TOPIC: &str = "millrace-bench-catch-up";
/// Until a suspended follower has left the in-sync replicas, all appends wait. Kafka allows 30 s, and checks every 15 s.
const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(90);

/// Suspends a broker while others write `bytes`, and measures the latency of `load` while it catches up.
pub fn measure(
    target: &RunningTarget,
    load: &LoadArgs,
    bytes: u64,
    disk_bytes_per_s: f64,
    core: Option<usize>,
) -> Result<CatchUpRow, SessionError> {
    let mut client = BlockingClient::connect_any(&target.address, &wire::settings(REQUEST_TIMEOUT))
        .map_err(SetupError::from)?;
    let nodes = client.metadata(TOPIC).map_err(SetupError::from)?.nodes;
    let unusable = |problem: &str| SessionError::Usage(format!("{}: {problem}", target.label));
    let Some((follower, leaders)) = nodes.split_last().filter(|(_, leaders)| !leaders.is_empty())
    else {
        return Err(unusable("a follower needs a cluster of at least two brokers"));
    };
    let pid =
        listening_pid(&follower.address).ok_or_else(|| unusable("the follower is not here"))?;
    let replicas = |partition: usize| {
        let mut replicas: Vec<i32> = leaders.iter().map(|node| node.id).collect();
        replicas.rotate_left(partition % leaders.len());
        replicas.push(follower.id);
        replicas
    };
    let assignment: Vec<_> = (0..PARTITIONS).map(replicas).collect();
    let mut client = BlockingClient::connect(&leaders[0].address, &wire::settings(REQUEST_TIMEOUT))
        .map_err(SetupError::from)?;
    client.create_assigned_topic(TOPIC, &assignment, &[]).map_err(SetupError::from)?;
    let row = Measurement { target, load, core, pid, disk_bytes_per_s }.run(&mut client, bytes);
    if let Err(error) = client.delete_topic(TOPIC) {
        terminal::print_error(&format!("warning: cannot delete topic `{TOPIC}`: {error}"));
    }
    row
}

struct Measurement<'m> {
    target: &'m RunningTarget,
    load: &'m LoadArgs,
    core: Option<usize>,
    /// The broker that follows all partitions.
    pid: u32,
    disk_bytes_per_s: f64,
}

impl Measurement<'_> {
    fn run(&self, client: &mut BlockingClient, bytes: u64) -> Result<CatchUpRow, SessionError> {
        wait_until_in_sync(client, TOPIC, PARTITIONS)?;
        let load = LoadArgs { topic: Some(TOPIC.into()), timeout: TIMEOUT, ..self.load.clone() };
        let before = self.produce(&load)?;
        let signal = |signal| {
            let sent = sys::send_signal(self.pid, signal);
            sent.map_err(|error| SessionError::Usage(format!("cannot signal a broker: {error}")))
        };
        signal(Signal::Stop)?;
        let prefill = LoadArgs { prefill: Some(bytes), ..load.clone() };
        let written = self.produce(&prefill);
        signal(Signal::Continue)?;
        let bytes = bytes + produced_bytes(&written?);
        let clock = Clock::start();
        let address = client.address().to_owned();
        let waiting = thread::Builder::new().name("in-sync".into()).spawn(move || {
            let client = BlockingClient::connect(&address, &wire::settings(REQUEST_TIMEOUT));
            wait_until_in_sync(&mut client.map_err(SetupError::from)?, TOPIC, PARTITIONS)
        });
        let waiting = waiting.map_err(|error| {
            SessionError::Setup(
                RequestError::Connect { address: "a thread".into(), source: error }.into(),
            )
        })?;
        let mut during = Vec::new();
        while !waiting.is_finished() && !sys::is_interrupted() {
            let start_s = clock.now_ns() as f64 / 1e9;
            let shift = |second: SecondStats| SecondStats { at_s: start_s + second.at_s, ..second };
            during.extend(self.produce(&load)?.into_iter().map(shift));
        }
        let waited = waiting
            .join()
            .unwrap_or_else(|_| Err(SessionError::Usage("a thread panicked".into())))?;
        during.retain(|second| second.at_s <= waited.as_secs_f64().max(1.5));
        Ok(CatchUpRow {
            target: self.target.label.clone(),
            bytes: bytes + produced_bytes(&during),
            disk_bytes_per_s: self.disk_bytes_per_s,
            seconds: waited.as_secs_f64(),
            p99_before_us: median_p99(&before),
            p99_during_us: median_p99(&during),
        })
    }

    /// Returns the measured seconds.
    fn produce(&self, load: &LoadArgs) -> Result<Vec<SecondStats>, SessionError> {
        let measured = self.target.session(load, self.core).measure(|_| ())?;
        if let Some(reason) = measured.result.incomplete_reason {
            return Err(SessionError::Prefill(reason));
        }
        let seconds = measured.result.seconds.into_iter();
        Ok(seconds.filter(|second| second.produced_records > 0).collect())
    }
}

fn produced_bytes(seconds: &[SecondStats]) -> u64 {
    seconds.iter().map(|second| second.produced_bytes).sum()
}

fn median_p99(seconds: &[SecondStats]) -> f64 {
    let values: Vec<f64> = seconds.iter().map(|second| second.produce_latency_us.p99).collect();
    median(&values).unwrap_or(0.0)
}
