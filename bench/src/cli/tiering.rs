//! `millrace-bench tiering`: the speed and cost of tiered storage.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::command_error::CommandError;
use crate::tiering::plan::Plan;
use crate::tiering::remote_topic::RemoteTopic;
use crate::tiering::table::Table;
use crate::tiering::{reads, starts, uploads};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Row {
    /// Producers with and without uploads
    Uploads,
    /// A consumer of remote records, and a plain parallel download
    Reads,
    /// Producers and a consumer of recent records, beside that consumer
    Recent,
    /// Starts with many remote segments
    Starts,
}

/// Measures a millrace broker with tiered storage, against a SeaweedFS that it starts on loopback. Takes about five minutes.
#[derive(Debug, Args)]
#[command(args_override_self = true)]
pub struct TieringArgs {
    /// The measurements, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "uploads,reads,recent,starts")]
    rows: Vec<Row>,
    #[command(flatten)]
    plan: Plan,
}

impl TieringArgs {
    pub fn execute(&self) -> Result<ExitCode, CommandError> {
        let Plan { common, duration, backlog, store_size, .. } = &self.plan;
        let needs = [
            (common.start.cluster.is_none(), "tiering measures a single broker (omit --cluster)"),
            (*duration >= Duration::from_secs(1), "--duration must be at least 1s"),
            ((16 << 20..=4 << 30).contains(backlog), "--backlog must be from 16MiB to 4GiB"),
            (*backlog <= store_size / 2, "--store-size must be at least twice the --backlog"),
        ];
        if let Some((_, text)) = needs.into_iter().find(|(is_met, _)| !is_met) {
            return Err(CommandError::usage(text));
        }
        let (mut notes, mut tables) = (Vec::new(), Vec::new());
        let _memory_warmer = common.warm_memory(&mut notes)?;
        let measured = self.measure(&mut tables);
        let lines: Vec<String> = tables.iter().flat_map(Table::lines).collect();
        common.finish(measured, &lines, &notes, &tables)
    }

    fn measure(&self, tables: &mut Vec<Table>) -> Result<(), CommandError> {
        let Self { rows, plan } = self;
        if rows.contains(&Row::Uploads) {
            uploads::measure(plan, tables)?;
        }
        if rows.iter().all(|row| *row == Row::Uploads) {
            return Ok(());
        }
        let mut topic = RemoteTopic::create(plan)?;
        if rows.contains(&Row::Reads) {
            tables.push(reads::measure_speed(plan, &mut topic)?);
        }
        if rows.contains(&Row::Recent) {
            tables.extend(reads::measure_recent(plan, &topic)?);
        }
        if rows.contains(&Row::Starts) {
            tables.extend(starts::measure(plan, topic)?);
        }
        Ok(())
    }
}
