//! `kafka-leader-election`.

mod longest_log;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{ArgGroup, Args, ValueEnum};
use millrace::protocol::ErrorCode;
use millrace::protocol::messages::elect_leaders::{ElectLeadersRequest, ElectLeadersRequestTopic};
use millrace_client::admin::CONTROLLER_TIMEOUT_MS;
use millrace_client::partition::{NamedPartition, by_topic};
use millrace_client::request_error::{RequestError, check_error_code};
use serde::Deserialize;
use serde_json::json;

use super::admin::Admin;
use super::connection::ConnectionArgs;
use super::error::{CommandError, exception, invalid};
use super::json_file;
use crate::output::Output;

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

/// With the numbers of the protocol.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ElectionType {
    /// The first replica leads, if it is in sync.
    Preferred = 0,
    /// A partition without a leader gets the running replica with the longest log. Records that it lacks are lost.
    Unclean = 1,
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

type Outcomes = BTreeMap<NamedPartition, Result<(), RequestError>>;

impl ElectionArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        let partitions = match (&self.path_to_json_file, &self.topic, self.partition) {
            (Some(path), ..) => Some(read_partitions(path)?),
            (_, Some(topic), Some(index)) => Some([NamedPartition::new(topic, index)].into()),
            _ => None,
        };
        let (admin, partitions) = (&mut self.connection.admin()?, partitions.as_ref());
        let elect = |admin: &mut Admin| self.elect(admin, partitions);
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
        self.print(&outcomes?, out)
    }

    fn elect(
        &self,
        admin: &mut Admin,
        partitions: Option<&BTreeSet<NamedPartition>>,
    ) -> Result<Outcomes, RequestError> {
        let request = ElectLeadersRequest {
            election_type: self.election_type as i8,
            topic_partitions: partitions.map(|all| {
                let indexes = all.iter().map(|partition| (partition, partition.index));
                by_topic(indexes, |topic, partitions| ElectLeadersRequestTopic {
                    topic,
                    partitions,
                })
            }),
            timeout_ms: CONTROLLER_TIMEOUT_MS,
        };
        let what = "electing leaders";
        let response = admin.ask(|client| {
            let response = client.request(&request)?;
            check_error_code(what, response.error_code, None).map(|()| response)
        })?;
        let outcomes = response.replica_election_results.iter().flat_map(|topic| {
            topic.partition_result.iter().map(|it| {
                let outcome = check_error_code(what, it.error_code, it.error_message.as_ref());
                (NamedPartition::new(&topic.topic, it.partition_id), outcome)
            })
        });
        Ok(outcomes.collect())
    }

    fn print(&self, outcomes: &Outcomes, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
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

fn read_partitions(path: &Path) -> Result<BTreeSet<NamedPartition>, CommandError> {
    let mut partitions = BTreeSet::new();
    for entry in json_file::read::<ElectionFile>(path)?.partitions {
        if let Some(twice) = partitions.replace(NamedPartition::new(&entry.topic, entry.partition))
        {
            return invalid(format!("{} has the partition {twice} twice", path.display()));
        }
    }
    Ok(partitions)
}
