//! `millrace-bench`: load generator and latency profiler for brokers that speak the Kafka protocol.

mod baseline;
mod batch;
mod budget;
mod cli;
mod client;
mod clock;
mod command_error;
mod compare;
mod console_viewer;
mod exit_status;
mod greedy_client;
mod growth;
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
mod wait;
mod wire;
mod workload;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};
use millrace_formats::deprecated::command_line;
use millrace_formats::deprecated::table::BENCH;
use millrace_security::local_files::refuse_urls;

use cli::{Cli, Command, workload_file};
use command_error::CommandError;
use exit_status::{EXIT_FAILURE, EXIT_INCOMPLETE, EXIT_USAGE};

fn main() -> ExitCode {
    millrace_security::sasl::kerberos::adopt_java_configuration();
    if let Err(error) = sys::install_signal_handlers() {
        terminal::print_error(&format!(
            "warning: cannot install signal handlers, so an interrupt discards the results: {error}"
        ));
    }
    let outcome = execute(std::env::args_os().collect());
    cli::target::remove_empty_data_dir();
    outcome.unwrap_or_else(|error| {
        let status = if error.is_usage_error() { EXIT_USAGE } else { EXIT_FAILURE };
        if status == EXIT_FAILURE && sys::is_interrupted() {
            terminal::print_error(&format!("interrupted: {error}"));
            return ExitCode::from(EXIT_INCOMPLETE);
        }
        terminal::print_error(&format!("error: {error}"));
        ExitCode::from(status)
    })
}

fn execute(args: Vec<OsString>) -> Result<ExitCode, CommandError> {
    fn to_exit_code<E: std::fmt::Display>(
        outcome: Result<(), E>,
    ) -> Result<ExitCode, CommandError> {
        outcome.map(|()| ExitCode::SUCCESS).map_err(|error| CommandError::Other(error.to_string()))
    }
    let args = workload_file::expand(args, &Cli::command()).map_err(CommandError::Usage)?;
    let line = command_line::translate(BENCH, args, &mut std::io::stderr());
    let matches = refuse_urls(Cli::command()).get_matches_from(&line);
    match Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command {
        Command::Run(args) => args.execute(),
        Command::Compare(ref args)
            if let Some(counts) = &args.shards
                && !args.headline =>
        {
            cli::table::sweep::execute(args, counts, &line[2..], &Cli::command())
        }
        Command::Compare(args) if args.has_scenarios() => {
            cli::table::execute(&args, &line[2..], &Cli::command())
        }
        Command::Compare(args) => args.execute(),
        Command::Clusters(args) => args.execute(),
        Command::Restarts(args) => args.execute(),
        Command::Growth(args) => args.execute(),
        Command::StreamsGroups(args) => args.execute(),
        Command::Mirroring(args) => args.execute(),
        Command::Scrapes(args) => args.execute(),
        Command::Tiering(args) => args.execute(),
        Command::DiskLimits(args) => args.execute(),
        Command::PerfTools(args) => args.execute(),
        Command::Knee(args) => args.execute(),
        Command::Verify(args) => args.execute(),
        Command::Scenario(args) => {
            match args.expand(&Cli::command()).map_err(CommandError::Usage)? {
                Some(args) => execute(args),
                None => Ok(ExitCode::SUCCESS),
            }
        }
        Command::Report(args) => to_exit_code(args.execute()),
        Command::Baseline(args) => args.execute(),
        Command::MemoryWarmer(args) => to_exit_code(args.execute()),
        Command::Stub(args) => to_exit_code(args.execute()),
    }
}
