//! The program `millrace-simulator`.

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Parser;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs brokers in a deterministic simulation, crashes them repeatedly, and checks that they keep every promise to their clients. Exits
/// with 1 if a check fails.
#[derive(Parser)]
#[command(name = "millrace-simulator", version = millrace_version::TEXT)]
struct Cli {
    #[command(flatten)]
    args: millrace_simulator::Args,
}

fn main() -> ExitCode {
    millrace_simulator::run_command(&Cli::parse().args, &mut io::stdout().lock()).unwrap_or_else(
        |error| {
            // There is no other place to report an error of standard error.
            drop(writeln!(io::stderr(), "millrace-simulator: {error}"));
            ExitCode::from(2)
        },
    )
}
