//! What a cluster costs without clients.

use std::time::Duration;

use millrace_client::blocking_client::BlockingClient;

use super::wait::wait_until_in_sync;
use crate::cli::target::RunningTarget;
use crate::client::setup::{REQUEST_TIMEOUT, SetupError};
use crate::clock::{Clock, sleep};
use crate::measure::broker_process::listening_pid;
use crate::measure::process::ProcessSample;
use crate::report::clusters::IdleRow;
use crate::session::SessionError;
use crate::wire;

const TOPIC: &str = "millrace-bench-idle";
/// Brokers still write checkpoints for some time after they have created partitions.
const SETTLE_TIME: Duration = Duration::from_secs(15);
/// As long as the longest interval of periodic work, which is the check for followers that lag behind.
const MEASURED_TIME: Duration = Duration::from_secs(30);

/// Creates `partitions`, each with `replicas`, and measures the CPU time of each broker.
pub fn measure(
    target: &RunningTarget,
    partitions: i32,
    replicas: i16,
) -> Result<IdleRow, SessionError> {
    let connect = |timeout| BlockingClient::connect_any(&target.address, &wire::settings(timeout));
    let mut client = connect(REQUEST_TIMEOUT * 6).map_err(SetupError::from)?;
    client.create_topic(TOPIC, partitions, replicas, &[]).map_err(SetupError::from)?;
    wait_until_in_sync(&mut client, TOPIC, usize::try_from(partitions).unwrap_or(0))?;
    let nodes = client.metadata(TOPIC).map_err(SetupError::from)?.nodes;
    sleep(SETTLE_TIME);
    let pids: Vec<u32> = nodes.iter().filter_map(|node| listening_pid(&node.address)).collect();
    let cpu_us = || -> Vec<u64> {
        let samples = pids.iter().map(|pid| ProcessSample::read(*pid));
        samples.map(|sample| sample.map_or(0, |sample| sample.cpu_us)).collect()
    };
    let (clock, before) = (Clock::start(), cpu_us());
    sleep(MEASURED_TIME);
    let elapsed_us = clock.now_ns() as f64 / 1e3;
    let used = cpu_us().into_iter().zip(before).map(|(after, before)| after.saturating_sub(before));
    let cores = used.map(|us| us as f64 / elapsed_us).collect();
    client.delete_topic(TOPIC).map_err(SetupError::from)?;
    Ok(IdleRow { target: target.label.clone(), partitions, cores })
}
