//! The rows of the table, from the section `row` of scenarios.

use std::ffi::OsString;
use std::num::NonZeroU16;

use clap::Parser;
use serde::Deserialize;

use crate::cli::compare::CompareArgs;
use crate::cli::scenario::find;
use crate::cli::target::TargetSpec;
use crate::cli::workload_file::{Invocation, to_flags};
use crate::scenario::SCENARIOS;

/// These override the flags of a scenario. The settings remove waits from the time between runs.
const TABLE_FLAGS: [&str; 9] = [
    "--pairs=3",
    "--duration=2s",
    "--warmup=500ms",
    "--initial-warmup=16s",
    "--millrace-override=group.initial.rebalance.delay.ms=0",
    "--millrace-override=log.segment.delete.delay.ms=100",
    "--kafka-override=group.initial.rebalance.delay.ms=0",
    "--kafka-override=log.segment.delete.delay.ms=100",
    "--kafka-override=log.initial.task.delay.ms=100",
];

/// The section `row`. `docs/reference/bench/scenarios/table.md` describes it.
#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RowSection {
    title: Option<String>,
    all_cores: bool,
    /// The number of partitions.
    pub restarts: Option<NonZeroU16>,
    wal_volume: bool,
    pub small_disk: bool,
    pub latency_only: bool,
    pub footprint_only: bool,
    pub overhead: bool,
    pub kafka_warmup_s: u16,
    flags: toml::Table,
    variant: Option<VariantSection>,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct VariantSection {
    title: String,
    flags: toml::Table,
}

#[derive(Parser)]
#[command(no_binary_name = true, args_override_self = true)]
struct RowCommandLine {
    #[command(flatten)]
    args: CompareArgs,
}

pub struct Row {
    pub title: String,
    /// Set if the first target is compared with itself.
    pub variant_title: Option<String>,
    /// Fails if the flags of the command line do not go with those of the scenario.
    pub sides: Result<[SidePlan; 2], String>,
}

/// What one side of a row runs.
pub struct SidePlan {
    pub target: TargetSpec,
    pub args: CompareArgs,
    pub section: RowSection,
}

impl SidePlan {
    pub fn has_wal_volume(&self) -> bool {
        self.section.wal_volume && matches!(self.target, TargetSpec::Millrace(_))
    }
}

/// Reads the scenarios `names`, or all that have a row. `flags` are those of the command line.
pub fn read_all(
    names: &[String],
    targets: &[TargetSpec; 2],
    flags: &[OsString],
    cli: &clap::Command,
) -> Result<Vec<Row>, String> {
    let mut names: Vec<&str> = names.iter().map(String::as_str).collect();
    if names.is_empty() {
        for scenario in SCENARIOS {
            names.extend(scenario.row()?.map(|_| scenario.name));
        }
    }
    let read = |name| {
        let row = to_row(name, find(name, cli)?, targets, flags);
        row.map_err(|error| format!("scenario {name}: {error}"))
    };
    names.into_iter().map(read).collect()
}

fn to_row(
    name: &str,
    scenario: Invocation,
    [first, second]: &[TargetSpec; 2],
    given: &[OsString],
) -> Result<Row, String> {
    if scenario.command != "run" {
        return Err(format!("it is a scenario for {}, which compares nothing", scenario.command));
    }
    let section = scenario.row.map(toml::Value::try_into::<RowSection>).transpose();
    let section = section.map_err(|error| format!("[row]: {error}"))?.unwrap_or_default();
    let mut line = scenario.flags;
    line.extend(TABLE_FLAGS.map(str::to_owned));
    let needed = to_flags(&section.flags)?;
    let plan = |side: usize, target: &TargetSpec, last: &toml::Table| {
        let line = line.iter().map(OsString::from).chain(given.iter().cloned());
        let line = line.chain(needed.iter().map(OsString::from));
        let line = line.chain(to_flags(last)?.into_iter().map(OsString::from));
        let first_line = |error: clap::Error| {
            let text = error.to_string();
            text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned()
        };
        let mut args = RowCommandLine::try_parse_from(line).map_err(first_line)?.args;
        args.load.check()?;
        args.start = args.start.for_pair()[side].clone();
        if section.all_cores {
            (args.start.broker_core, args.client_core) = (None, None);
        }
        Ok::<_, String>(SidePlan { target: target.clone(), args, section: section.clone() })
    };
    // Two builds are compared with each other in every row.
    let is_other_build = matches!(second, TargetSpec::Millrace(_)) && second != first;
    let variant = section.variant.as_ref().filter(|_| !is_other_build);
    let unchanged = toml::Table::new();
    let reference = match variant {
        Some(variant) => plan(1, first, &variant.flags),
        None => plan(1, second, &unchanged),
    };
    Ok(Row {
        sides: plan(0, first, &unchanged).and_then(|own| Ok([own, reference?])),
        title: section.title.clone().unwrap_or_else(|| name.to_owned()),
        variant_title: variant.map(|variant| variant.title.clone()),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;
    use crate::target::kafka::FlushPolicy;

    const TARGETS: [TargetSpec; 2] =
        [TargetSpec::Millrace(None), TargetSpec::Kafka(FlushPolicy::Default)];

    fn read(names: &[&str], flags: &[&str]) -> Result<Vec<Row>, String> {
        let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
        let flags: Vec<_> = flags.iter().map(OsString::from).collect();
        read_all(&names, &TARGETS, &flags, &Cli::command())
    }

    #[test]
    fn every_predefined_row_is_valid() {
        let rows = read(&[], &["--all-scenarios"]).expect("valid rows");
        assert!(rows.len() > 20);
        for row in rows {
            assert_eq!(row.sides.err(), None, "{}", row.title);
        }
    }

    #[test]
    fn another_build_replaces_the_variant() {
        let builds = [TargetSpec::Millrace(None), TargetSpec::Millrace(Some("old".into()))];
        let rows = read_all(&["acls".into()], &builds, &[], &Cli::command()).expect("a row");
        assert_eq!(rows[0].variant_title, None);
        assert_eq!(rows[0].sides.as_ref().expect("valid")[1].target, builds[1]);
    }

    #[test]
    fn command_line_overrides_the_scenario_but_not_its_variant() {
        let flags = ["--duration=7s", "--greedy-client=1MB/s", "--client-core=1"];
        let rows = read(&["greedy-client", "cluster"], &flags).expect("valid rows");
        let [[with, without], cluster] = [0, 1].map(|at| rows[at].sides.as_ref().expect("valid"));
        assert_eq!(
            (with.args.load.greedy_client, without.args.load.greedy_client),
            (Some(1e6), None)
        );
        assert_eq!(without.args.load.duration, Duration::from_secs(7));
        assert_eq!((&without.target, &cluster[1].target), (&TARGETS[0], &TARGETS[1]));
        assert_eq!((with.args.client_core, cluster[0].args.client_core), (Some(1), None));
    }
}
