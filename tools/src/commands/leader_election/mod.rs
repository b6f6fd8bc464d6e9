//! `kafka-leader-election`.

mod last_epochs;
mod longest_log;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{ArgGroup, Args};
use millrace_admin::admin::Admin;
use millrace_admin::fan_out::Outcomes;
use millrace_admin::reassignment::requests::{self, Election};
use millrace_client::partition::NamedPartition;
use millrace_protocol::ErrorCode;
use serde::Deserialize;
use serde_json::json;

use super::connection::ConnectionArgs;
use super::error::{CommandError, exception, invalid, print_warning};
use super::json_file;
use crate::output::Output;

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum ElectionType {
    /// The first replica leads, if it is in sync.
    Preferred,
    /// A partition without a leader gets the running replica with the most recent log. Records that it lacks are lost.
    Unclean,
}

impl From<ElectionType> for Election {
    fn from(kind: ElectionType) -> Self {
        match kind {
            ElectionType::Preferred => Self::Preferred,
            ElectionType::Unclean => Self::Unclean,
        }
    }
}

#[derive(Args)]
#[command(mut_arg("command_config", |flag| flag.visible_alias("admin.config")))]
#[command(group = ArgGroup::new("partitions").required(true).args(["topic", "all_topic_partitions", "path_to_json_file"]))]
pub(super) struct ElectionArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// The kind of election.
    #[arg(long, ignore_case = true, value_name = "TYPE")]
    election_type: ElectionType,
    /// The topic of the partition.
    #[arg(long, requires = "partition")]
    topic: Option<String>,
    /// The partition.
    #[arg(long, allow_negative_numbers = true, conflicts_with_all = ["all_topic_partitions", "path_to_json_file"])]
    partition: Option<i32>,
    /// All partitions that need this election.
    #[arg(long)]
    all_topic_partitions: bool,
    /// A file such as {"partitions": [{"topic": "orders", "partition": 0}]}.
    #[arg(long, value_name = "FILE")]
    path_to_json_file: Option<PathBuf>,
}

#[derive(Deserialize)]
struct ElectionFile {
    partitions: Vec<ElectionEntry>,
}

#[derive(Deserialize)]
struct ElectionEntry {
    topic: String,
    partition: i32,
}

impl ElectionArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        let partitions = match (&self.path_to_json_file, &self.topic, self.partition) {
            (Some(path), ..) => Some(read_partitions(path)?),
            (_, Some(topic), Some(index)) => Some(vec![NamedPartition::new(topic, index)]),
            _ => None,
        };
        let (admin, partitions) = (&mut self.connection.admin()?, partitions.as_deref());
        let elect =
            |admin: &mut Admin| requests::elect(admin, self.election_type.into(), partitions);
        let outcomes = match self.election_type {
            ElectionType::Preferred => elect(admin),
            ElectionType::Unclean => longest_log::with_first(admin, partitions, elect),
        };
        if let Err(error) = &outcomes
            && error.code() == Some(ErrorCode::ClusterAuthorizationFailed)
        {
            out.error("Not authorized to perform leader election")?;
            return Ok(ExitCode::FAILURE);
        }
        let outcomes = outcomes?;
        let visible = &admin.cluster.last_metadata().topics;
        let is_hidden = outcomes
            .iter()
            .any(|(it, outcome)| outcome.is_ok() && !visible.contains_key(&it.topic));
        if self.election_type == ElectionType::Unclean && is_hidden {
            print_warning(
                "the first running replica was elected, because comparing the logs needs Describe on the topics",
            );
        }
        self.print(&outcomes, out)
    }

    fn print(
        &self,
        outcomes: &Outcomes<()>,
        out: &mut Output<'_>,
    ) -> Result<ExitCode, CommandError> {
        let kind =
            if self.election_type == ElectionType::Unclean { "UNCLEAN" } else { "PREFERRED" };
        let (mut elected, mut unchanged, mut failures) = (Vec::new(), Vec::new(), Vec::new());
        for (partition, outcome) in outcomes {
            match outcome {
                Ok(()) => elected.push(partition),
                Err(error) if error.code() == Some(ErrorCode::ElectionNotNeeded) => {
                    unchanged.push(partition);
                }
                Err(error) => failures.push((partition, exception(error))),
            }
        }
        let success = format!("Successfully completed leader election ({kind})");
        for (field, text, partitions) in [
            ("elected", success.as_str(), elected),
            ("unchanged", "Valid replica already elected", unchanged),
        ] {
            let as_json = |it: &&NamedPartition| json!({"topic": it.topic, "partition": it.index});
            out.extend(field, partitions.iter().map(as_json));
            let names: Vec<_> = partitions.iter().map(ToString::to_string).collect();
            if !names.is_empty() {
                out.line(format!("{text} for partitions {}", names.join(", ")))?;
            }
        }
        for (partition, cause) in &failures {
            out.error(format!(
                "Error completing leader election ({kind}) for partition: {partition}: {cause}"
            ))?;
        }
        Ok(if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

/// The result is sorted.
fn read_partitions(path: &Path) -> Result<Vec<NamedPartition>, CommandError> {
    let mut partitions = BTreeSet::new();
    for entry in json_file::read::<ElectionFile>(path)?.partitions {
        if let Some(twice) = partitions.replace(NamedPartition::new(&entry.topic, entry.partition))
        {
            return invalid(format!("{} has the partition {twice} twice", path.display()));
        }
    }
    Ok(Vec::from_iter(partitions))
}
