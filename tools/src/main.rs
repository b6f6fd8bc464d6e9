//! The command line tool `millrace-tools`.

mod commands;
mod help;
mod output;
mod terminal;

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use millrace_formats::deprecated::command_line;
use millrace_formats::deprecated::table::TOOLS;
use millrace_offline::backup::command::{BackupArgs, RestoreArgs};
use millrace_offline::inspect::{self, Detail};
use millrace_offline::{compare, repair, verify};
use millrace_security::local_files;
use serde_json::{Value, json};

use crate::output::{Messages, Output};
use crate::terminal::EscapedLines;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const EXAMPLES: &str = "\
Examples:
  List the topics of a cluster:
    millrace-tools topics --bootstrap-server localhost:9092 --list
  Verify every record of a stopped broker:
    millrace-tools verify millrace-data --deep
  Compare the replicas of three stopped brokers:
    millrace-tools compare broker-1/data broker-2/data broker-3/data
  Print the records of a partition:
    millrace-tools inspect millrace-data/orders-0 --records
  Back up a broker while it runs, and restore it:
    millrace-tools backup millrace-data --to backups/monday
    millrace-tools restore backups/monday --to restored-data";

#[cfg(not(feature = "simulate"))]
const NO_SIMULATOR: &str = "The simulator is not part of this build. To get it, run: cargo build --release -p millrace-tools --features simulate";

/// Administers clusters of millrace and Apache Kafka with Kafka's commands. Also inspects, verifies and repairs their log directories while no
/// broker uses them, and backs them up at any time. Only `repair --accept-loss`, `detach-wal`, and `storage recover-quorum` and `storage adopt`
/// with `--execute` change existing files.
#[derive(Parser)]
#[command(name = "millrace-tools", version = millrace_version::TEXT, after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Prints the content of a log directory, a partition directory or a single file.
    Inspect {
        /// A log directory, a partition directory, or a file in one of them.
        path: PathBuf,
        /// Print every batch of segments, and every entry of indexes and of the write-ahead log.
        #[arg(long)]
        batches: bool,
        /// Print every record too. Records of the metadata log and of `__consumer_offsets` are
        /// decoded.
        #[arg(long)]
        records: bool,
    },
    /// Checks all partitions of a log directory: checksums, offsets, indexes, producer snapshots
    /// and the write-ahead log. Exits with 1 if there is a problem.
    Verify {
        /// The log directory.
        dir: PathBuf,
        /// Also decompress every batch and read every record.
        #[arg(long)]
        deep: bool,
    },
    /// Compares the replicas of each partition in the log directories of stopped brokers of a cluster. Exits
    /// with 1 if there is a difference.
    Compare {
        /// The log directories of at least two brokers, of millrace or Apache Kafka.
        #[arg(required = true, num_args = 2..)]
        dirs: Vec<PathBuf>,
        /// Also require that all replicas end at the same offset. Without this option, a replica may lack the last
        /// records, and records after the high watermark may differ.
        #[arg(long)]
        complete: bool,
    },
    /// Finds corrupt records, and with `--accept-loss` replaces them with empty batches that cover
    /// their offsets. Partitions that the broker has reported as missing start again empty, at the
    /// offset that they had reached. Every changed file is backed up. Exits with 1 if corrupt records remain.
    Repair {
        /// The log directory.
        dir: PathBuf,
        /// Give up the corrupt records and replace them with empty batches.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Makes a log directory independent of its directory in `millrace.wal.dirs`, so that the volume can be replaced, or
    /// Apache Kafka or an earlier release can start. Exits with 1 if that could lose records.
    DetachWal {
        /// The log directory.
        dir: PathBuf,
        /// After an unclean shutdown, give up the records that only the write-ahead log has.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Makes a consistent copy of a broker's log directories, while it runs or not. The copy has every record that
    /// was acknowledged before. Exits with 1 if records are corrupt or missing, and with 2 if there is no backup.
    Backup(BackupArgs),
    /// Verifies a backup and copies it into empty log directories. Exits with 1 if `backup` did, and with 2 if the
    /// backup is incomplete or corrupt.
    Restore(RestoreArgs),
    /// Prints a script with which a shell completes the commands and their flags.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Writes a manual page for each command.
    #[command(hide = true)]
    ManualPages {
        /// An existing directory.
        dir: PathBuf,
    },
    /// Runs a whole broker in a deterministic simulation, crashes it repeatedly, and checks that it
    /// keeps every promise to its clients. Exits with 1 if a check fails.
    #[cfg(feature = "simulate")]
    Simulate(millrace_simulator::Args),
    #[cfg(not(feature = "simulate"))]
    #[command(about = NO_SIMULATOR)]
    Simulate {
        #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<std::ffi::OsString>,
    },
}

fn main() -> ExitCode {
    local_files::make_private();
    millrace_security::sasl::kerberos::adopt_java_configuration();
    let args: Vec<_> = std::env::args_os().collect();
    if let Some(code) = commands::run_if_selected(&args) {
        return code;
    }

    let args = command_line::translate(TOOLS, args, &mut io::stderr());
    let matches = program().get_matches_from(args);
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let only_prints = matches!(cli.command, Command::Inspect { .. } | Command::Completions { .. });
    // The other commands report their progress.
    let buffer_bytes = if only_prints { 64 * 1024 } else { 0 };
    let stdout = &mut io::BufWriter::with_capacity(buffer_bytes, io::stdout().lock());
    let mut out = Output::new(stdout, &matches);
    if !only_prints {
        out.outlive_reader();
    }
    let result = run(&cli.command, &mut out);
    let result =
        result.and_then(|code| if only_prints { out.flush().map(|()| code) } else { Ok(code) });
    if let Err(error) = &result {
        out.record_error(&error.to_string());
    }
    // The exit code says what has happened to the files, even if that cannot be printed.
    drop(out.finish());
    match result {
        Ok(code) => code,
        // The reader of our output has closed the pipe, as `head` does.
        Err(error) if only_prints && error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => {
            // There is no other place to report an error of standard error.
            drop(writeln!(EscapedLines(io::stderr()), "millrace-tools: {error}"));
            ExitCode::from(2)
        }
    }
}

fn run(command: &Command, output: &mut Output<'_>) -> io::Result<ExitCode> {
    let out = &mut EscapedLines(Messages::new(output));
    let (is_ok, summary) = match command {
        Command::Inspect { path, batches, records } => {
            let detail = Detail { batches: *batches || *records, records: *records };
            inspect::inspect(path, detail, out)?;
            (true, Value::Null)
        }
        Command::Verify { dir, deep } => {
            let summary = verify::verify(dir, *deep, out)?;
            (summary.is_ok(), json!(summary))
        }
        Command::Compare { dirs, complete } => {
            let summary = compare::compare(dirs, *complete, out)?;
            (summary.differences == 0, json!(summary))
        }
        Command::DetachWal { dir, accept_loss } => {
            (millrace_offline::wal_dir::detach(dir, *accept_loss, out)?, Value::Null)
        }
        Command::Backup(args) => args.run(out).map(|it| (it.problems.is_empty(), json!(it)))?,
        Command::Restore(args) => args.run(out).map(|it| (it.problems.is_empty(), json!(it)))?,
        Command::Repair { dir, accept_loss } => {
            let summary = repair::repair(dir, *accept_loss, out)?;
            (summary.corrupt_ranges == summary.repaired_ranges, json!(summary))
        }
        Command::Completions { shell } => return help::completions(*shell, program(), output),
        Command::ManualPages { dir } => return help::manual_pages(program(), dir),
        #[cfg(feature = "simulate")]
        // Its reports have several lines, and contain only its own text.
        Command::Simulate(args) => return millrace_simulator::run_command(args, &mut out.0),
        #[cfg(not(feature = "simulate"))]
        Command::Simulate { .. } => return Err(io::Error::other(NO_SIMULATOR)),
    };
    output.set_all(summary);
    output.set("ok", is_ok);
    Ok(if is_ok { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn program() -> clap::Command {
    commands::with_subcommands(Cli::command())
}
