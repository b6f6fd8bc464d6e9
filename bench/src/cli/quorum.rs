//! `millrace-bench clusters --quorum`: the speed and cost of controllers.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::disk_limits::scenario_load;
use super::load::LoadArgs;
use super::side_by_side::SideBySideArgs;
use super::target::TargetSpec;
use crate::command_error::CommandError;
use crate::quorum::{combined, footprint};
use crate::report::figures::{self, Figures, Unit};
use crate::target::cluster::ClusterSpec;
use crate::target::quorum::{NODE_IDS, Quorum};
use crate::target::start_error::StartError;
use crate::terminal;
use crate::units::parse;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// All of the following.
    All,
    /// From three empty nodes to the first acknowledgement.
    Start,
    /// Whether a pause of 2 s fences a broker.
    Pause,
    /// Kills of a partition's leader, and of the active controller.
    Kill,
    /// Elections under full produce load.
    Load,
    /// Creating many partitions, and a controlled shutdown with them.
    Partitions,
    /// Memory and CPU time of nodes that are only controllers.
    Footprint,
}

#[derive(Debug, Args)]
pub struct QuorumArgs {
    /// Measure the controllers instead, with three nodes of one target at a time. Each kill is repeated --runs times.
    #[arg(
        long,
        value_name = "PART",
        value_delimiter = ',',
        conflicts_with_all = [
            "cluster", "controller", "disk_limit", "acls", "file_system", "memory_limit", "wal_volume", "secure", "command_config"
        ]
    )]
    quorum: Vec<Part>,
    /// How many partitions to create before the controlled shutdown. Each node has a replica of all.
    #[arg(long, default_value_t = 10_000, requires = "quorum", value_parser = clap::value_parser!(i32).range(1..=100_000))]
    quorum_partitions: i32,
    /// With how many partitions to measure the memory of controllers. Their brokers only send heartbeats.
    #[arg(long, default_value_t = 100_000, requires = "quorum", value_parser = clap::value_parser!(i32).range(1..=2_000_000))]
    footprint_partitions: i32,
    /// Length of the full load, and of the measurement of idle controllers.
    #[arg(long, default_value = "15s", requires = "quorum", value_parser = parse::duration)]
    quorum_duration: Duration,
}

impl QuorumArgs {
    pub fn is_selected(&self) -> bool {
        !self.quorum.is_empty()
    }

    fn has(&self, part: Part) -> bool {
        self.quorum.contains(&part) || self.quorum.contains(&Part::All)
    }

    pub fn execute(
        &self,
        targets: &[TargetSpec],
        runs: u16,
        common: &SideBySideArgs,
    ) -> Result<ExitCode, CommandError> {
        let specs = targets.iter().map(|target| common.start.quorum(target));
        let specs = specs.collect::<Result<Vec<_>, _>>()?;
        let (mut notes, mut results) = (Vec::new(), Vec::new());
        let _memory_warmer = common.warm_memory(&mut notes)?;
        let measured = specs.iter().try_for_each(|spec| {
            let mut figures = Figures { target: spec.label.clone(), figures: Vec::new() };
            let measured = self.measure(spec, runs, common.client_core, &mut figures);
            results.push(figures);
            measured
        });
        common.finish(measured.map_err(Into::into), &figures::lines(&results), &notes, &results)
    }

    fn measure(
        &self,
        spec: &ClusterSpec,
        runs: u16,
        core: Option<usize>,
        figures: &mut Figures,
    ) -> Result<(), StartError> {
        let begin = |part: Part| {
            if let Some(name) = part.to_possible_value().filter(|_| self.has(part)) {
                terminal::print_line(&format!("{}: {}", name.get_name(), spec.label));
            }
            self.has(part)
        };
        let on_combined_nodes = |quorum: &mut Quorum<'_>, figures: &mut Figures| {
            let (is_reported, seconds) = (begin(Part::Start), combined::start(quorum)?);
            if is_reported {
                figures.add("three empty nodes, until an acknowledgement", Unit::Seconds, seconds);
            }
            if begin(Part::Pause) {
                combined::pause(quorum, figures)?;
            }
            if begin(Part::Kill) {
                for run in 0..runs {
                    combined::kill(quorum, false, run, figures)?;
                    combined::kill(quorum, true, run, figures)?;
                }
            }
            if begin(Part::Load) {
                combined::load(quorum, &self.load()?, core, figures)?;
            }
            if begin(Part::Partitions) {
                combined::many_partitions(quorum, self.quorum_partitions, figures)?;
            }
            Ok(())
        };
        if self.quorum.iter().any(|part| *part != Part::Footprint) {
            let mut quorum = Quorum::prepare(spec, true)?;
            on_combined_nodes(&mut quorum, figures).map_err(|error| quorum.explain(&error))?;
        }
        if begin(Part::Footprint) {
            let mut quorum = Quorum::prepare(spec, false)?;
            let (time, partitions) = (self.quorum_duration, self.footprint_partitions);
            let measured = footprint::measure(&mut quorum, time, partitions, figures);
            measured.map_err(|error| quorum.explain(&error))?;
        }
        Ok(())
    }

    fn load(&self) -> Result<LoadArgs, StartError> {
        Ok(LoadArgs {
            duration: self.quorum_duration,
            await_writes: false,
            replication_factor: NODE_IDS.len() as i16,
            ..scenario_load("bulk-produce").map_err(StartError::Usage)?
        })
    }
}
