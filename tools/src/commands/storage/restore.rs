//! `storage restore`, which builds a node from the bucket of tiered storage.

use std::io;
use std::path::PathBuf;

use clap::Args;
use futures_lite::future::block_on;
use millrace_client::clock::unix_ms;
use millrace_config::{HostEnvironment, load_file};
use millrace_formats::types::Uuid;
use millrace_offline::bucket_restore::report::Report;
use millrace_offline::bucket_restore::{Options, Restore};

use super::{ConfigArg, config_error};
use crate::commands::error::{CommandError, invalid, print_error};
use crate::output::Output;

#[derive(Args)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// A new id from random-uuid, which is the same on all nodes.
    #[arg(long, short = 't', allow_hyphen_values = true, value_name = "ID")]
    cluster_id: Option<Uuid>,
    /// The node ids of the new brokers. The default is those of the old ones.
    #[arg(long, value_delimiter = ',', value_name = "ID,...", value_parser = clap::value_parser!(i32).range(0..))]
    brokers: Vec<i32>,
    /// Keep transactions although these topics lack parts of them.
    #[arg(long, value_delimiter = ',', value_name = "TOPIC,...")]
    partial_transactions: Vec<String>,
    /// Continue despite the losses in the report, such as corrupt objects.
    #[arg(long)]
    accept_loss: bool,
    /// Continue although the old cluster has written a checkpoint recently, or a restore with another id has begun.
    #[arg(long)]
    take_over: bool,
    /// Where a restore of many segments saves what it has read. The default is the configuration file with .restore-progress appended.
    #[arg(long, value_name = "FILE")]
    progress_file: Option<PathBuf>,
    /// Take the bucket from the old cluster for good, and write the directories.
    #[arg(long, requires = "cluster_id")]
    execute: bool,
}

impl RestoreArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<(), CommandError> {
        let loaded = load_file(Some(&self.config.config), &[], &HostEnvironment::detect());
        let config = loaded.map_err(config_error)?.config;
        let options =
            Options {
                brokers: self.brokers.clone(),
                partial_topics: self.partial_transactions.clone(),
                accepts_loss: self.accept_loss,
                takes_over: self.take_over,
                progress_file: Some(self.progress_file.clone().unwrap_or_else(|| {
                    self.config.config.with_added_extension("restore-progress")
                })),
                now_ms: unix_ms(),
            };
        let report =
            Restore::new(&config, options, print_error).and_then(|restore| match self.cluster_id {
                Some(id) if self.execute => block_on(restore.execute(id)),
                _ => block_on(restore.examine()).map(Some),
            });
        let report = report.or_else(|error| invalid(error.to_string()))?;
        out.set("executed", self.execute && report.is_some());
        let Some(report) = report else {
            return Ok(out.line("The directories already belong to this cluster.")?);
        };
        out.set_all(&report);
        print(&report, out)?;
        Ok(out.line(match self.execute {
            true => "This node is restored. In a cluster, restore all nodes with the same --cluster-id before you start them.",
            false => "Nothing was changed. To restore, add --execute, and --cluster-id with a new id from random-uuid.",
        })?)
    }
}

fn print(report: &Report, out: &mut Output<'_>) -> io::Result<()> {
    let time = |ms: i64| {
        let time = jiff::Timestamp::from_millisecond(ms).ok().filter(|_| ms >= 0);
        time.map_or_else(|| "none".to_owned(), |time| time.to_string())
    };
    for it in &report.partitions {
        let missing =
            it.missing_offsets.map_or_else(|| "unknown".to_owned(), |count| count.to_string());
        out.line(format!(
            "Topic: {}  Partition: {}  Tiered: {}  Start: {}  End: {}  Missing: {missing}  Aborted: {}",
            it.topic, it.partition, it.tiered, it.start_offset, it.end_offset, it.aborted_transactions
        ))?;
    }
    let missing =
        report.partitions.iter().filter_map(|it| it.missing_offsets).fold(0, i64::saturating_add);
    let limit = report.cut_limited_by.as_ref().map(|name| format!(", limited by {name}"));
    out.line(format!("OldClusterId:    {}", report.source_cluster_id))?;
    out.line(format!("LastCheckpoint:  {}", time(report.checkpoint_ms)))?;
    out.line(format!("TransactionCut:  {}{}", time(report.cut_ms), limit.unwrap_or_default()))?;
    out.line(format!("MissingOffsets:  at least {missing}"))?;
    out.line(format!(
        "GroupOffsets:    {} ({} lowered)",
        report.group_offsets, report.lowered_offsets
    ))?;
    out.line(format!("Brokers:         {:?}", report.brokers))?;
    report.warnings.iter().try_for_each(|text| out.line(format!("Warning: {text}")))?;
    report.losses.iter().try_for_each(|text| out.line(format!("Loss: {text}")))
}
