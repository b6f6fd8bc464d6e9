//! `millrace-bench compare --headline`: the main workloads in their steady state.

use std::ffi::OsString;
use std::io;

use super::row::{Row, RowScenario, shards_flag, title_with_shards};
use crate::baseline::{QUICK_DURATION, flushed_writes, loopback};
use crate::cli::compare::CompareArgs;
use crate::cli::target::TargetSpec;
use crate::report::scenario_table::MachineLimit;
use crate::result::RunResult;
use crate::result::rates::has_constant_rate;
use crate::sys;
use crate::target::kafka::FlushPolicy;

/// Scenarios with their titles.
const WORKLOADS: [(&str, &str); 8] = [
    ("small-produce", "small produce"),
    ("bulk-produce", "bulk produce"),
    ("app", "app"),
    ("app-zstd", "app with zstd"),
    ("replay-recent", "first replay of 1 GiB"),
    ("replay-repeated", "repeated replay of 1 GiB"),
    ("app-moderate", "app at 20,000 records/s"),
    ("cluster-app", "app in a cluster of three"),
];
/// These are also compared with a Kafka that flushes before it acknowledges, as millrace does.
const FLUSHED_WORKLOADS: [&str; 3] = ["small-produce", "bulk-produce", "app"];

/// These follow the defaults of every table, which already shorten the delay before files are removed.
const FLAGS: [&str; 5] = [
    "--pairs=5",
    "--duration=30s",
    "--warmup=1s",
    "--millrace-override=log.retention.check.interval.ms=500",
    "--kafka-override=log.retention.check.interval.ms=500",
];

/// `given` are the flags of the command line.
pub fn rows(
    args: &CompareArgs,
    targets: &[TargetSpec; 2],
    given: &[OsString],
    cli: &clap::Command,
) -> Result<Vec<Row>, String> {
    let flags = [&FLAGS.map(OsString::from), given].concat();
    let row = |name: &str, targets: &[TargetSpec; 2], shards: Option<u16>| {
        let mut flags = flags.clone();
        flags.extend(shards.map(|count| shards_flag(count).into()));
        let mut scenario = RowScenario::read(name, &flags, cli)?;
        let known = WORKLOADS.iter().find(|(known, _)| *known == name);
        let title = known.map_or(scenario.title.as_str(), |(_, title)| title);
        scenario.title = shards.map_or(title.to_owned(), |count| title_with_shards(title, count));
        Ok::<_, String>(scenario.to_row(targets))
    };
    let mut names: Vec<&str> = args.scenario.iter().map(String::as_str).collect();
    if names.is_empty() {
        names.extend(WORKLOADS.map(|(name, _)| name));
    }
    let cores = sys::available_cores().saturating_sub(args.load.threads);
    let counts = match &args.shards {
        Some(counts) => counts.resolve(cores).into_iter().map(Some).collect(),
        None => vec![None],
    };
    let mut rows = Vec::new();
    for name in &names {
        rows.extend(counts.iter().map(|shards| row(name, targets, *shards)));
    }
    if targets[1] == TargetSpec::Kafka(FlushPolicy::Default) {
        let flushing = [targets[0].clone(), TargetSpec::Kafka(FlushPolicy::EveryAppend)];
        names.retain(|name| FLUSHED_WORKLOADS.contains(name));
        rows.extend(names.iter().map(|name| row(name, &flushing, counts[0])));
    }
    rows.into_iter().collect()
}

/// Measures what the machine can do without a broker. A constant rate has no such limit, and that of `--disk-limit` is known.
pub fn machine_limit(args: &CompareArgs, run: &RunResult) -> io::Result<Option<MachineLimit>> {
    if args.no_baseline || has_constant_rate(run) || run.target.disk_limit.is_some() {
        return Ok(None);
    }
    let (name, bytes_per_s, copies) = if run.produce.is_some() {
        let limit = flushed_writes::measure_limit(args.start.directory(), QUICK_DURATION)?;
        ("flushed overwrites", limit, args.load.replication_factor)
    } else {
        ("one loopback connection", loopback::stream(QUICK_DURATION)?.bytes_per_s, 1)
    };
    Ok(Some(MachineLimit { name, bytes_per_s, copies }))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;
    use crate::cli::{Cli, Command};

    fn read(flags: &str) -> Vec<Row> {
        let line = format!("bench compare --headline {flags}");
        let line: Vec<_> = line.split(' ').map(OsString::from).collect();
        let Command::Compare(args) = Cli::parse_from(&line).command else { panic!("{line:?}") };
        rows(&args, &args.target_pair().unwrap(), &line[2..], &Cli::command()).unwrap()
    }

    #[test]
    fn every_row_is_valid_and_has_long_runs() {
        let rows = read("millrace kafka");
        assert_eq!(rows.len(), WORKLOADS.len() + FLUSHED_WORKLOADS.len());
        for plan in rows.into_iter().flat_map(|row| row.sides.unwrap()) {
            assert!(plan.args.load.duration.as_secs() >= 30 && plan.retention.is_some());
        }
    }

    #[test]
    fn flushing_kafka_is_compared_with_the_fewest_shards() {
        let rows = read("millrace kafka --scenario=app --shards=15,1");
        let rows: Vec<_> =
            rows.iter().map(|row| (&*row.title, row.reference.ends_with("flushing"))).collect();
        assert_eq!(
            rows,
            [("app, 1 shard", false), ("app, 15 shards", false), ("app, 1 shard", true)]
        );
        assert_eq!(read("millrace millrace:old --scenario=app").len(), 1);
    }
}
