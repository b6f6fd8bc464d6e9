//! What commands have in common that measure several targets in turn and print tables.

use std::fmt::Display;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use super::load::LoadArgs;
use super::target::{RunningTarget, StartArgs, await_idle_disks, switch_to};
use crate::baseline::{self, flushed_writes};
use crate::command_error::CommandError;
use crate::exit_status::EXIT_INCOMPLETE;
use crate::report::save;
use crate::result::RunResult;
use crate::target::memory_warmer::MemoryWarmerProcess;
use crate::target::start_error::{StartError, io_error};
use crate::{sys, terminal};

#[derive(Debug, Args)]
pub struct SideBySideArgs {
    /// Pin the load generator to this core.
    #[arg(long, value_name = "CORE")]
    pub client_core: Option<usize>,
    /// Do not run the memory warmer (see `memory-warmer --help`).
    #[arg(long)]
    no_memory_warmer: bool,
    /// Also write the results to this file as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    #[command(flatten)]
    pub start: StartArgs,
}

impl SideBySideArgs {
    /// Starts the memory warmer unless it is disabled.
    pub fn warm_memory(
        &self,
        notes: &mut Vec<String>,
    ) -> Result<Option<MemoryWarmerProcess>, CommandError> {
        Ok(MemoryWarmerProcess::start_unless_disabled(self.no_memory_warmer, None, notes)?)
    }

    /// Must follow the start of the brokers, which would inherit the core.
    pub fn pin_client(&self) -> Result<(), StartError> {
        let Some(core) = self.client_core else { return Ok(()) };
        sys::pin_to_core(core)
            .map_err(|error| StartError::Usage(format!("--client-core {core}: {error}")))
    }

    /// Runs each workload on each target without measuring it. JVMs need this to compile their code.
    pub fn warm_up<N: Display>(
        &self,
        targets: &mut [RunningTarget],
        loads: &[(N, LoadArgs)],
        duration: Duration,
    ) -> Result<(), CommandError> {
        for side in 0..targets.len() {
            switch_to(targets, side, true)?;
            for (name, load) in loads {
                terminal::print_line(&format!("warming up {}: {name}", targets[side].label));
                let mut load = load.clone();
                load.set_warmup_only(duration);
                self.measure(&targets[side], &load)?;
            }
        }
        Ok(())
    }

    fn measure(&self, target: &RunningTarget, load: &LoadArgs) -> Result<RunResult, CommandError> {
        let measured = target.session(load, self.client_core).measure(|_| ());
        let label = target.label.clone();
        Ok(measured.map_err(|source| CommandError::Run { label, source })?.result)
    }

    /// Runs a workload `runs` times on each target, and returns the complete results by target. Calls `before_each` before each run.
    pub fn measure_in_turn(
        &self,
        targets: &mut [RunningTarget],
        (name, load): (&str, &LoadArgs),
        runs: u16,
        mut before_each: impl FnMut(&RunningTarget) -> Result<(), StartError>,
    ) -> Result<Vec<Vec<RunResult>>, CommandError> {
        let mut results = vec![Vec::new(); targets.len()];
        for run in 1..=runs {
            for side in 0..targets.len() {
                // Slow changes of the machine affect all targets equally if the order alternates.
                let side = if run % 2 == 1 { side } else { targets.len() - 1 - side };
                if sys::is_interrupted() {
                    return Ok(results);
                }
                switch_to(targets, side, true)?;
                terminal::print_line(&format!("{name}, run {run}: {}", targets[side].label));
                before_each(&targets[side])?;
                let result = self.measure(&targets[side], load)?;
                if result.incomplete_reason.is_none() {
                    results[side].push(result);
                }
            }
        }
        Ok(results)
    }

    /// What the disk of a broker can write and flush. An unlimited disk is measured each time, because disks of virtual machines
    /// are not equally fast at all times.
    pub fn disk_bytes_per_s(&self, target: &RunningTarget) -> Result<f64, StartError> {
        if let Some(limited) = target.disk_limit() {
            return Ok(limited.limit.bytes_per_s as f64);
        }
        let measured =
            flushed_writes::measure_limit(self.start.directory(), baseline::QUICK_DURATION);
        await_idle_disks();
        measured.map_err(io_error("cannot measure the disk"))
    }

    /// What the disk of a broker can append to new blocks and flush, with this many bytes in flight. `None` for a limited disk.
    pub fn append_bytes_per_s(
        &self,
        target: &RunningTarget,
        bytes_in_flight: usize,
    ) -> Result<Option<f64>, StartError> {
        if target.disk_limit().is_some() {
            return Ok(None);
        }
        let (directory, duration) = (self.start.directory(), baseline::QUICK_DURATION);
        let measured = flushed_writes::append_throughput(directory, bytes_in_flight, duration);
        await_idle_disks();
        measured.map(Some).map_err(io_error("cannot measure the disk"))
    }

    /// Prints the tables and notes, and writes the results to a file if one was requested. If a measurement has failed, the
    /// results before it are reported, and then its error is returned.
    pub fn finish(
        &self,
        measured: Result<(), CommandError>,
        lines: &[String],
        notes: &[String],
        results: &impl Serialize,
    ) -> Result<ExitCode, CommandError> {
        lines.iter().for_each(|line| terminal::print_line(line));
        notes.iter().for_each(|note| terminal::print_line(&format!("note: {note}")));
        if let Some(path) = &self.json {
            save::write_json(path, results)?;
        }
        measured?;
        if sys::is_interrupted() {
            terminal::print_error("interrupted: the results are incomplete");
            return Ok(ExitCode::from(EXIT_INCOMPLETE));
        }
        Ok(ExitCode::SUCCESS)
    }
}
