//! `millrace-bench baseline`: what this machine can do without a broker.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use millrace_formats::deprecated::json::{Document, WithDeprecated};

use crate::baseline::flushed_writes::all_patterns;
use crate::command_error::CommandError;
use crate::exit_status::EXIT_INCOMPLETE;
use crate::target::disk_limit::{DiskLimit, LimitedGroup};
use crate::target::start_error::StartError;
use crate::units::parse;
use crate::{baseline, sys, terminal};

/// Measures the disk, loopback, CRC and memory throughput. No broker on this machine can be faster.
#[derive(Debug, Args)]
pub struct BaselineArgs {
    /// Directory on the disk to measure.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// Duration of each measurement. There are 32.
    #[arg(long, default_value = "2s", value_parser = parse::duration)]
    duration: Duration,
    /// Limit what this program can write to the disk per second, in bytes and operations, as `run --disk-limit` limits
    /// a broker. Needs root.
    #[arg(long, value_name = "BYTES,OPERATIONS")]
    disk_limit: Option<DiskLimit>,
    /// Also write the results to this file as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

impl BaselineArgs {
    pub fn execute(&self) -> Result<ExitCode, CommandError> {
        let _limited_group = self.limit_disk()?;
        let measured = baseline::measure(&self.dir, self.duration, &all_patterns());
        let baseline = match measured {
            Err(_) if sys::is_interrupted() => {
                terminal::print_error("interrupted: the baseline is incomplete");
                return Ok(ExitCode::from(EXIT_INCOMPLETE));
            }
            measured => measured?,
        };
        for line in baseline::format_lines(&baseline) {
            terminal::print_line(&line);
        }
        if let Some(path) = &self.json {
            let fields = WithDeprecated(Document::Baseline, &baseline);
            std::fs::write(path, serde_json::to_vec_pretty(&fields).map_err(io::Error::other)?)?;
        }
        Ok(ExitCode::SUCCESS)
    }

    fn limit_disk(&self) -> Result<Option<LimitedGroup>, StartError> {
        let Some(limit) = self.disk_limit else { return Ok(None) };
        let group = LimitedGroup::create(limit, &self.dir)?;
        group.add(std::process::id())?;
        Ok(Some(group))
    }
}
