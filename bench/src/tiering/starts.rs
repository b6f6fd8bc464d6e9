//! The start of a broker with many remote segments.

use std::convert::Infallible;

use super::plan::Plan;
use super::remote_topic::RemoteTopic;
use super::segment_records::announce;
use super::table::{Figures, Table};
use crate::command_error::CommandError;
use crate::measure::process::ProcessSample;
use crate::target::start_error::StartError;
use crate::terminal;
use crate::wait::wait_for;

/// Afterwards, the topic is of no use for other measurements.
pub fn measure(plan: &Plan, mut topic: RemoteTopic) -> Result<[Table; 2], CommandError> {
    let [few] =
        plan.in_turn("starts with few segments", [true], |keep| run(&mut topic, keep, 0))?;
    terminal::print_line(&format!("announcing {} segments", plan.segments));
    announce(&topic, plan.segments).map_err(StartError::from)?;
    // The first start leaves a complete snapshot for the second.
    let [without, with] = plan.in_turn("starts with many segments", [false, true], |keep| {
        run(&mut topic, keep, plan.segments)
    })?;
    Ok([("many, with a snapshot", with), ("many, without a snapshot", without)]
        .map(|(name, runs)| Table::new("starts", [("few segments", &few), (name, &runs)])))
}

fn run(
    topic: &mut RemoteTopic,
    keep_snapshots: bool,
    announced: i64,
) -> Result<Figures, CommandError> {
    let clock = topic.restart(keep_snapshots)?;
    let start_ms = clock.now_ns() as f64 / 1e6;
    topic.await_record()?;
    let record_ms = clock.now_ns() as f64 / 1e6;
    // The broker deletes the few segments that it sees between their two records, as abandoned uploads.
    let segments = topic.await_segments(announced * 99 / 100 + 1)?;
    if announced > 0 {
        wait_for("a snapshot", || Ok::<_, Infallible>(topic.snapshots().pop()))?;
    }
    let process = topic.broker_pid().and_then(ProcessSample::read);
    let setting = topic.target.broker_configs.get("millrace.memory.bytes");
    let mib =
        |bytes: Option<u64>| bytes.map_or(f64::NAN, |bytes| bytes as f64 / f64::from(1 << 20));
    Ok(vec![
        ("known segments", segments),
        ("start, ms", start_ms),
        ("start and first remote record, ms", record_ms),
        ("peak memory, MiB", mib(process.map(|process| process.rss_max_bytes))),
        ("millrace.memory.bytes, MiB", mib(setting.and_then(|bytes| bytes.parse().ok()))),
    ])
}
