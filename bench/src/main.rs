//! `millrace-bench`: load generator and latency profiler for brokers that speak the Kafka protocol.

mod baseline;
mod batch;
mod budget;
mod cli;
mod client;
mod clock;
mod compare;
mod console_viewer;
mod exit_status;
mod greedy_client;
mod measure;
mod memory_warmer;
mod perf_tools;
mod quorum;
mod replication;
mod report;
mod restart;
mod result;
mod scenario;
mod session;
mod stages;
mod streams_groups;
mod stub;
mod sweep;
mod sys;
mod target;
mod terminal;
mod tiering;
mod units;
mod verify;
mod wire;
mod workload;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use millrace_formats::deprecated::command_line;
use millrace_formats::deprecated::table::BENCH;

use cli::{Cli, Command, workload_file};
use exit_status::{CommandError, EXIT_FAILURE, EXIT_INCOMPLETE, EXIT_USAGE};

struct CliFailure {
    text: String,
    status: u8,
}

impl CliFailure {
    /// For a wrong command line, or a wrong file that it refers to.
    fn usage(text: String) -> Self {
        Self { text, status: EXIT_USAGE }
    }
}

impl<E: CommandError> From<E> for CliFailure {
    fn from(error: E) -> Self {
        let status = if error.is_usage_error() { EXIT_USAGE } else { EXIT_FAILURE };
        Self { text: error.to_string(), status }
    }
}

fn main() -> ExitCode {
    if let Err(error) = sys::install_signal_handlers() {
        terminal::print_error(&format!(
            "warning: cannot install signal handlers, so an interrupt discards the results: {error}"
        ));
    }
    let outcome = execute(std::env::args_os().collect());
    cli::target::remove_empty_data_dir();
    outcome.unwrap_or_else(|failure| {
        if failure.status == EXIT_FAILURE && sys::is_interrupted() {
            terminal::print_error(&format!("interrupted: {}", failure.text));
            return ExitCode::from(EXIT_INCOMPLETE);
        }
        terminal::print_error(&format!("error: {}", failure.text));
        ExitCode::from(failure.status)
    })
}

fn execute(args: Vec<OsString>) -> Result<ExitCode, CliFailure> {
    fn to_failure<T, E: std::fmt::Display>(outcome: Result<T, E>) -> Result<T, CliFailure> {
        outcome.map_err(|error| CliFailure { text: error.to_string(), status: EXIT_FAILURE })
    }
    fn to_exit_code<E: std::fmt::Display>(outcome: Result<(), E>) -> Result<ExitCode, CliFailure> {
        to_failure(outcome).map(|()| ExitCode::SUCCESS)
    }
    let args = workload_file::expand(args, &Cli::command()).map_err(CliFailure::usage)?;
    let line = command_line::translate(BENCH, args, &mut std::io::stderr());
    match Cli::parse_from(&line).command {
        Command::Run(args) => Ok(args.execute()?),
        Command::Compare(ref args) if let Some(counts) = &args.shards => {
            Ok(cli::table::sweep::execute(args, counts, &line[2..], &Cli::command())?)
        }
        Command::Compare(args) if args.has_scenarios() => {
            Ok(cli::table::execute(&args, &line[2..], &Cli::command())?)
        }
        Command::Compare(args) => Ok(args.execute()?),
        Command::Clusters(args) => Ok(args.execute()?),
        Command::Restarts(args) => Ok(args.execute()?),
        Command::StreamsGroups(args) => Ok(args.execute()?),
        Command::Tiering(args) => Ok(args.execute()?),
        Command::DiskLimits(args) => Ok(args.execute()?),
        Command::PerfTools(args) => Ok(args.execute()?),
        Command::Knee(args) => Ok(args.execute()?),
        Command::Verify(args) => Ok(args.execute()?),
        Command::Scenario(args) => match args.expand(&Cli::command()).map_err(CliFailure::usage)? {
            Some(args) => execute(args),
            None => Ok(ExitCode::SUCCESS),
        },
        Command::Report(args) => to_exit_code(args.execute()),
        Command::Baseline(args) => Ok(args.execute()?),
        Command::MemoryWarmer(args) => to_exit_code(args.execute()),
        Command::Stub(args) => to_exit_code(args.execute()),
    }
}
