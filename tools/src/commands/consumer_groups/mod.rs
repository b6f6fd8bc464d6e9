//! `kafka-consumer-groups`.

pub(super) mod delete;
pub(super) mod describe;
pub(super) mod group;
pub(super) mod list;
mod markers;
pub(super) mod reset;
mod reset_file;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::process::ExitCode;

use clap::{ArgGroup, Args};
use millrace_client::cluster::Cluster;
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::RequestError;
use millrace_engine::codec::Str;
use millrace_engine::text::escape::escape;

use super::connection::{ADMIN_CLIENT_ID, ConnectionArgs, REQUEST_TIMEOUT};
use super::error::{CommandError, exception, invalid};
use crate::output::Output;

/// The default of `--timeout`.
const TIMEOUT_MS: u64 = 30_000;

#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true).args(["list", "describe", "delete", "reset_offsets", "delete_offsets"]))]
#[command(group = ArgGroup::new("groups").args(["group", "all_groups"]))]
#[command(group = ArgGroup::new("view").args(["offsets", "members", "state"]))]
pub(super) struct GroupsArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// List consumer groups.
    #[arg(long)]
    list: bool,
    /// Print the offsets and the lag, the members or the state of groups.
    #[arg(long, requires = "groups")]
    describe: bool,
    /// Delete groups without members.
    #[arg(long, requires = "groups")]
    delete: bool,
    /// Change the offsets of groups without members.
    #[arg(long, requires_all = ["groups", "target"])]
    reset_offsets: bool,
    /// Delete the offsets that a group has committed for topics.
    #[arg(long, requires_all = ["group", "topic"], conflicts_with = "all_groups")]
    delete_offsets: bool,
    /// The group. Can be repeated.
    #[arg(long, conflicts_with = "list")]
    group: Vec<String>,
    /// All consumer groups.
    #[arg(long)]
    all_groups: bool,
    /// A topic, or some of its partitions as in orders:0,2. Can be repeated.
    #[arg(long, conflicts_with_all = ["list", "describe", "delete"])]
    topic: Vec<String>,
    /// Reset all topics for which the group has offsets.
    #[arg(long, conflicts_with_all = ["topic", "list", "describe", "delete", "delete_offsets"])]
    all_topics: bool,
    /// Describe offsets and lag. This is the default.
    #[arg(long, conflicts_with_all = ["list", "delete", "reset_offsets", "delete_offsets"])]
    offsets: bool,
    /// Describe the members.
    #[arg(long, conflicts_with_all = ["list", "delete", "reset_offsets", "delete_offsets"])]
    members: bool,
    /// Describe or list the state. With --list, a comma-separated list of states selects groups.
    #[arg(long, num_args = 0..=1, default_missing_value = "", conflicts_with_all = ["delete", "reset_offsets", "delete_offsets"])]
    state: Option<String>,
    /// List the type. classic or consumer selects groups.
    #[arg(long = "type", value_name = "TYPE", num_args = 0..=1, default_missing_value = "")]
    #[arg(conflicts_with_all = ["describe", "delete", "reset_offsets", "delete_offsets"])]
    kind: Option<String>,
    /// Also describe epochs and assignments.
    #[arg(long, conflicts_with_all = ["list", "delete", "reset_offsets", "delete_offsets"])]
    verbose: bool,
    /// How long to retry a request.
    #[arg(long, value_name = "MS")]
    timeout: Option<u64>,
    #[command(flatten)]
    reset: reset::ResetArgs,
}

impl GroupsArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        match self.execute(&mut connect(&self.connection, self.timeout)?, out) {
            // Kafka's tool exits with 0 unless the command line is wrong.
            Err(CommandError::Request(error)) => print_command_failure(&exception(&error), out)?,
            result => result?,
        }
        Ok(ExitCode::SUCCESS)
    }

    fn execute(&self, cluster: &mut Cluster, out: &mut Output<'_>) -> Result<(), CommandError> {
        if self.list {
            return list::print(self, cluster, out);
        }
        let groups: BTreeSet<String> = if self.all_groups {
            list::consumer_groups(cluster)?.into_keys().collect()
        } else {
            self.group.iter().cloned().collect()
        };
        if self.describe {
            describe::print(self, cluster, &groups, out)
        } else if self.delete {
            delete::delete_groups(cluster, ("consumer", &groups), |_| None, out).map(drop)
        } else if self.reset_offsets {
            self.reset.run(self, cluster, (&groups, &self.group), out).map(drop)
        } else if let [group] = self.group.as_slice() {
            delete::delete_offsets(cluster, group, parse_topics(&self.topic)?, out)
        } else {
            invalid("--delete-offsets takes one --group")
        }
    }
}

impl reset::Scope for GroupsArgs {
    const FLAGS: &str = "--all-topics, --topic";
    const WIDTHS: [usize; 2] = [15, 0];

    fn is_given(&self) -> bool {
        self.all_topics || !self.topic.is_empty()
    }

    fn state(cluster: &mut Cluster, group: &str) -> Result<Str, RequestError> {
        Ok(group::describe_group(cluster, group)?.state)
    }

    fn partitions(
        &self,
        cluster: &mut Cluster,
        _: &str,
        committed: &[NamedPartition],
    ) -> Result<Vec<NamedPartition>, CommandError> {
        if self.all_topics {
            Ok(committed.to_vec())
        } else {
            reset::selected_partitions(cluster, &self.topic)
        }
    }
}

/// `timeout_ms` is the value of `--timeout`.
pub(super) fn connect(
    connection: &ConnectionArgs,
    timeout_ms: Option<u64>,
) -> Result<Cluster, CommandError> {
    let mut properties = connection.properties(&[])?;
    let timeout = timeout_ms.or(properties.take_number("default.api.timeout.ms")?);
    properties.override_with("default.api.timeout.ms", timeout.or(Some(TIMEOUT_MS)));
    Ok(connection.cluster(ADMIN_CLIENT_ID, REQUEST_TIMEOUT, properties)?)
}

/// Divides the values of `--topic` into whole topics and single partitions.
pub(super) fn parse_topics(
    flags: &[String],
) -> Result<(Vec<String>, Vec<NamedPartition>), CommandError> {
    let (mut topics, mut partitions) = (Vec::new(), Vec::new());
    for flag in flags {
        let Some((topic, indexes)) = flag.split_once(':') else {
            topics.push(flag.clone());
            continue;
        };
        for text in indexes.split(',') {
            let index = text.parse().or_else(|_| {
                invalid(format!("--topic {flag} has the invalid partition `{text}`"))
            })?;
            partitions.push(NamedPartition::new(topic, index));
        }
    }
    Ok((topics, partitions))
}

/// Kafka's tool prints errors to standard output.
pub(super) fn print_failure(text: &str, out: &mut Output<'_>) -> io::Result<()> {
    out.record_error(text);
    writeln!(out, "\nError: {}", escape(text))
}

fn print_command_failure(cause: &str, out: &mut Output<'_>) -> io::Result<()> {
    print_failure(&format!("Executing consumer group command failed due to {cause}"), out)
}
