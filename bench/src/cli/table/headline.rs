//! `millrace-bench compare --headline`: the main workloads with default settings.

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

/// These are also measured while retention deletes segments, which millrace then overwrites.
const RECYCLING_WORKLOADS: [&str; 2] = ["bulk-produce", "app"];
/// These are measured with each of the algorithms, because sending is most of their cost.
const REPLAYS: [&str; 2] = ["replay-recent", "replay-repeated"];
const CONGESTION_CONTROLS: [&str; 2] = ["bbr", "cubic"];
/// The default of a server with 16 cores.
const SHARDS: u16 = 15;

/// These follow the defaults of every table, which already shorten the delay before files are removed.
const FLAGS: [&str; 3] = ["--pairs=5", "--duration=10s", "--warmup=1s"];
const RETENTION_FLAGS: [&str; 4] = [
    "--retention=768MiB",
    "--duration=30s",
    "--millrace-override=log.retention.check.interval.ms=500",
    "--kafka-override=log.retention.check.interval.ms=500",
];

/// How a row differs from its scenario.
#[derive(Clone, Copy)]
struct Variation {
    shards: u16,
    has_retention: bool,
    congestion_control: Option<&'static str>,
}

impl Variation {
    fn flags(self, given: &[OsString]) -> Vec<OsString> {
        let retention = RETENTION_FLAGS.iter().filter(|_| self.has_retention);
        let mut flags = Vec::from_iter(FLAGS.iter().chain(retention).map(OsString::from));
        flags.extend_from_slice(given);
        flags.extend(self.congestion_control.map(|it| format!("--congestion-control={it}").into()));
        flags.push(shards_flag(self.shards).into());
        flags
    }

    fn title(self, workload: &str) -> String {
        let retention = if self.has_retention { " while retention deletes" } else { "" };
        let algorithm = self.congestion_control.map(|it| format!(" with {}", it.to_uppercase()));
        let title = format!("{workload}{retention}{}", algorithm.unwrap_or_default());
        title_with_shards(&title, self.shards)
    }
}

/// `given` are the flags of the command line.
pub fn rows(
    args: &CompareArgs,
    targets: &[TargetSpec; 2],
    given: &[OsString],
    cli: &clap::Command,
) -> Result<Vec<Row>, String> {
    let row = |name: &str, targets: &[TargetSpec; 2], variation: Variation| {
        let mut scenario = RowScenario::read(name, &variation.flags(given), cli)?;
        let known = WORKLOADS.iter().find(|(known, _)| *known == name);
        scenario.title = variation.title(known.map_or(scenario.title.as_str(), |(_, title)| title));
        Ok::<_, String>(scenario.to_row(targets))
    };
    let mut names: Vec<&str> = args.scenario.iter().map(String::as_str).collect();
    if names.is_empty() {
        names.extend(WORKLOADS.map(|(name, _)| name));
    }
    let cores = sys::available_cores().saturating_sub(args.load.threads);
    let counts = match &args.shards {
        Some(counts) => counts.resolve(cores),
        None => vec![args.start.shards().unwrap_or(SHARDS)],
    };
    let has_retention = args.retention.is_some();
    let usual = |shards| Variation { shards, has_retention, congestion_control: None };
    let mut rows = Vec::new();
    for (name, shards) in names.iter().flat_map(|name| counts.iter().map(move |it| (*name, *it))) {
        if REPLAYS.contains(&name) && args.start.congestion_control.is_none() {
            let with = |name| Variation { congestion_control: Some(name), ..usual(shards) };
            rows.extend(CONGESTION_CONTROLS.map(|it| row(name, targets, with(it))));
        } else {
            rows.push(row(name, targets, usual(shards)));
        }
        if RECYCLING_WORKLOADS.contains(&name) && !has_retention {
            rows.push(row(name, targets, Variation { has_retention: true, ..usual(shards) }));
        }
    }
    if targets[1] == TargetSpec::Kafka(FlushPolicy::Default) {
        let flushing = [targets[0].clone(), TargetSpec::Kafka(FlushPolicy::EveryAppend)];
        names.retain(|name| FLUSHED_WORKLOADS.contains(name));
        rows.extend(names.iter().map(|name| row(name, &flushing, usual(counts[0]))));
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
    use crate::cli::table::row::SidePlan;
    use crate::cli::{Cli, Command};

    fn read(flags: &str) -> Vec<Row> {
        let line = format!("bench compare --headline {flags}");
        let line: Vec<_> = line.split(' ').map(OsString::from).collect();
        let Command::Compare(args) = Cli::parse_from(&line).command else { panic!("{line:?}") };
        rows(&args, &args.target_pair().unwrap(), &line[2..], &Cli::command()).unwrap()
    }

    fn titles(flags: &str) -> Vec<String> {
        read(flags).into_iter().map(|row| row.title).collect()
    }

    #[test]
    fn rows_have_default_topics_unless_their_title_says_otherwise() {
        let rows = read("millrace kafka");
        assert_eq!(rows.len(), 15);
        for row in rows {
            let has_retention = row.title.contains("retention");
            for SidePlan { args, retention, .. } in row.sides.unwrap() {
                assert!(args.load.duration.as_secs() >= if has_retention { 30 } else { 10 });
                assert_eq!(args.start.shards(), Some(15));
                assert_eq!(
                    [retention.is_some(), !args.load.topic_config.is_empty()],
                    [has_retention; 2]
                );
            }
        }
    }

    #[test]
    fn replays_have_a_row_for_each_congestion_control_unless_one_is_given() {
        let flags =
            "millrace kafka --scenario=replay-repeated --millrace-override=millrace.shards=3";
        let title = |with| format!("repeated replay of 1 GiB{with}, 3 shards");
        assert_eq!(titles(flags), [title(" with BBR"), title(" with CUBIC")]);
        assert_eq!(titles(&format!("{flags} --congestion-control=reno")), [title("")]);
    }

    #[test]
    fn flushing_kafka_is_compared_with_the_fewest_shards() {
        let rows = read("millrace kafka --scenario=small-produce --shards=15,1");
        let rows: Vec<_> =
            rows.iter().map(|row| (&*row.title, row.reference.ends_with("flushing"))).collect();
        let [one, many] = ["small produce, 1 shard", "small produce, 15 shards"];
        assert_eq!(rows, [(one, false), (many, false), (one, true)]);
        assert_eq!(
            titles("millrace millrace:old --scenario=app --retention=1GiB"),
            ["app while retention deletes, 15 shards"]
        );
    }
}
