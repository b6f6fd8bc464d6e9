//! The rows of the table, from the section `row` of scenarios.

use std::ffi::OsString;
use std::num::NonZeroU16;

use clap::Parser;
use serde::Deserialize;

use super::steady_state::Retention;
use crate::cli::compare::CompareArgs;
use crate::cli::scenario::find;
use crate::cli::target::TargetSpec;
use crate::cli::workload_file::{Invocation, to_flags};
use crate::scenario::SCENARIOS;
use crate::units::format;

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
    /// The name of the second side.
    pub reference: String,
    /// Whether the first target is compared with itself.
    pub has_variant: bool,
    /// Fails if the flags of the command line do not go with those of the scenario.
    pub sides: Result<[SidePlan; 2], String>,
}

/// What one side of a row runs.
pub struct SidePlan {
    /// In messages.
    pub name: String,
    pub target: TargetSpec,
    pub args: CompareArgs,
    pub section: RowSection,
    /// Set if retention deletes segments during the row.
    pub retention: Option<Retention>,
}

impl SidePlan {
    pub fn has_wal_volume(&self) -> bool {
        self.section.wal_volume && matches!(self.target, TargetSpec::Millrace(_))
    }
}

pub fn shards_flag(shards: u16) -> String {
    format!("--millrace-override=millrace.shards={shards}")
}

pub fn title_with_shards(title: &str, shards: u16) -> String {
    format!("{title}, {}", format::count(shards.into(), "shard"))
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
    let read = |name| Ok(RowScenario::read(name, flags, cli)?.to_row(targets));
    names.into_iter().map(read).collect()
}

/// A scenario together with the command line.
pub struct RowScenario {
    pub title: String,
    section: RowSection,
    line: Vec<OsString>,
}

impl RowScenario {
    /// `given` are the flags of the command line.
    pub fn read(name: &str, given: &[OsString], cli: &clap::Command) -> Result<Self, String> {
        Self::new(name, find(name, cli)?, given)
            .map_err(|error| format!("scenario {name}: {error}"))
    }

    fn new(name: &str, scenario: Invocation, given: &[OsString]) -> Result<Self, String> {
        if scenario.command != "run" {
            return Err(format!(
                "it is a scenario for {}, and a row needs one for run",
                scenario.command
            ));
        }
        let section = scenario.row.map(toml::Value::try_into::<RowSection>).transpose();
        let section = section.map_err(|error| format!("[row]: {error}"))?.unwrap_or_default();

        let mut line: Vec<_> = scenario.flags.into_iter().map(OsString::from).collect();
        line.extend(TABLE_FLAGS.map(OsString::from));
        line.extend_from_slice(given);
        line.extend(to_flags(&section.flags)?.into_iter().map(OsString::from));
        Ok(Self { title: section.title.clone().unwrap_or_else(|| name.to_owned()), section, line })
    }

    /// The flags `last` override all others.
    pub fn plan(
        &self,
        side: usize,
        target: &TargetSpec,
        last: &[String],
    ) -> Result<SidePlan, String> {
        let line = self.line.iter().cloned().chain(last.iter().map(OsString::from));
        let first_line = |error: clap::Error| {
            let text = error.to_string();
            text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned()
        };
        let mut args = RowCommandLine::try_parse_from(line).map_err(first_line)?.args;
        args.load.check()?;
        args.start = args.start.for_pair()[side.min(1)].clone();
        if self.section.all_cores {
            (args.start.broker_core, args.client_core) = (None, None);
        }
        let retention = args.retention.map(|bytes| Retention::apply(&mut args.load, bytes));
        Ok(SidePlan {
            name: target.name(),
            target: target.clone(),
            args,
            section: self.section.clone(),
            retention,
        })
    }

    pub fn to_row(&self, [first, second]: &[TargetSpec; 2]) -> Row {
        // Two builds are compared with each other in every row.
        let is_other_build = matches!(second, TargetSpec::Millrace(_)) && second != first;
        let variant = self.section.variant.as_ref().filter(|_| !is_other_build);

        let reference = match variant {
            Some(variant) => to_flags(&variant.flags).and_then(|last| self.plan(1, first, &last)),
            None => self.plan(1, second, &[]),
        };
        Row {
            sides: self.plan(0, first, &[]).and_then(|own| Ok([own, reference?])),
            title: self.title.clone(),
            has_variant: variant.is_some(),
            reference: variant.map_or_else(|| second.name(), |variant| variant.title.clone()),
        }
    }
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
        assert!(!rows[0].has_variant);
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
