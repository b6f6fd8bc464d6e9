//! The memory and the CPU time of nodes that are only controllers.

use std::time::Duration;

use super::requests::{seconds, topics_of};
use super::stand_ins::StandIns;
use crate::clock::Clock;
use crate::measure::process::ProcessSample;
use crate::report::figures::{Figures, Unit};
use crate::target::quorum::{NODE_IDS, Quorum};
use crate::target::start_error::StartError;

/// Starts the controllers, and measures them without partitions and with `partitions`. They get half of `time` to settle before
/// each measurement. Each figure is that of the controller that needs most.
pub fn measure(
    quorum: &mut Quorum<'_>,
    time: Duration,
    partitions: i32,
    figures: &mut Figures,
) -> Result<(), StartError> {
    quorum.start()?;
    let mut brokers = StandIns::register(quorum)?;
    let sample = || NODE_IDS.map(|id| ProcessSample::read(quorum.pid(id)).unwrap_or_default());
    let memory = || sample().iter().map(|it| it.rss_bytes).max().unwrap_or(0) as f64;
    brokers.idle(time / 2)?;
    let (clock, before) = (Clock::start(), sample());
    brokers.idle(time)?;
    let used = sample().into_iter().zip(before).map(|(a, b)| a.cpu_us.saturating_sub(b.cpu_us));
    let cores = used.max().unwrap_or(0) as f64 / 1e6 / seconds(clock);
    figures.add("idle controller: CPU time", Unit::Cores, cores);
    figures.add("idle controller: resident memory", Unit::Bytes, memory());

    for (topic, size) in topics_of(partitions) {
        brokers.create_topic(&topic, size)?;
    }
    brokers.idle(time / 2)?;
    let name = format!("controller with {partitions} partitions: resident memory");
    figures.add(&name, Unit::Bytes, memory());
    Ok(())
}
