//! `storage quarantine` and `storage adopt` (docs/operate/quarantine.md).

use std::path::{Path, PathBuf};

use clap::Args;
use millrace_offline::quarantine::adopt::{self, Request};
use millrace_offline::quarantine::{self, Quarantined};
use serde_json::json;

use super::{ConfigArg, load_config};
use crate::commands::error::{CommandError, invalid};
use crate::commands::table::{self, Column, or_missing};
use crate::output::{Messages, Output};
use crate::terminal::EscapedLines;

pub(super) fn list(config: &Path, out: &mut Output<'_>) -> Result<(), CommandError> {
    let all = quarantine::list(&load_config(config)?.dirs)?;
    let column = |title: &'static str, cell: fn(&Quarantined) -> String| {
        Column::fitted(title, title.len(), all.iter().map(cell))
    };
    let columns = [
        column("TOPIC", |it| it.topic.clone()),
        column("PARTITION", |it| it.partition.to_string()),
        column("TOPIC-ID", |it| or_missing(it.topic_id.as_ref())),
        column("START-OFFSET", |it| it.start_offset.to_string()),
        column("END-OFFSET", |it| it.end_offset.to_string()),
        column("LAST-EPOCH", |it| it.last_epoch.to_string()),
        column("BYTES", |it| it.bytes.to_string()),
        column("DIRECTORY", |it| it.directory.display().to_string()),
        column("REASON", |it| or_missing(it.reason.as_ref())),
    ];
    table::print(&columns, out)?;
    out.set("directories", &all);
    Ok(())
}

#[derive(Args)]
pub(super) struct AdoptArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// The topic that the records belonged to.
    #[arg(long)]
    topic: String,
    /// Only this partition.
    #[arg(long)]
    partition: Option<i32>,
    /// Only this quarantined directory.
    #[arg(long, value_name = "DIRECTORY")]
    from: Option<PathBuf>,
    /// The topic that gets the records, if it has another name.
    #[arg(long, value_name = "TOPIC")]
    into: Option<String>,
    /// Copy the records, instead of only checking them.
    #[arg(long)]
    execute: bool,
}

impl AdoptArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<(), CommandError> {
        let config = load_config(&self.config.config)?;
        let request = Request {
            node_id: config.node_id,
            dirs: config.dirs,
            metadata_dir: config.metadata_dir,
            topic: self.topic.clone(),
            into: self.into.as_ref().unwrap_or(&self.topic).clone(),
            partition: self.partition,
            from: self.from.clone(),
        };
        let report = &mut EscapedLines(Messages::new(out));
        // A closed pipe is an error too, because the command may not have done its work.
        let adopted = adopt::adopt(&request, self.execute, report);
        let partitions = adopted.or_else(|error| invalid(error.to_string()))?;
        out.set_all(json!({ "partitions": partitions, "executed": self.execute }));
        Ok(())
    }
}
