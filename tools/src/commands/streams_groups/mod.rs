//! `kafka-streams-groups`.

mod describe;
mod group;
mod internal_topics;

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;

use clap::{ArgGroup, Args};
use millrace_client::cluster::Cluster;
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::RequestError;
use millrace_engine::codec::Str;
use millrace_engine::text::escape::escape;

use self::group::{describe_group, source_topics};
use super::connection::ConnectionArgs;
use super::consumer_groups::reset::{ResetArgs, Scope, selected_partitions};
use super::consumer_groups::{connect, delete, list, parse_topics, print_failure};
use super::error::{CommandError, exception, invalid};
use crate::output::Output;

const TYPE: &str = "streams";
const STATES: [&str; 6] = ["Empty", "NotReady", "Stable", "Assigning", "Reconciling", "Dead"];

#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true).args(["list", "describe", "delete", "reset_offsets", "delete_offsets"]))]
#[command(group = ArgGroup::new("groups").args(["group", "all_groups"]))]
#[command(group = ArgGroup::new("view").args(["offsets", "members", "state"]))]
#[command(group = ArgGroup::new("inputs").args(["input_topic", "all_input_topics"]).conflicts_with_all(["list", "describe", "delete"]))]
#[command(group = ArgGroup::new("mode").args(["execute", "dry_run"]))]
#[command(group = ArgGroup::new("change").args(["delete", "execute"]))]
pub(super) struct StreamsGroupsArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// List streams groups.
    #[arg(long)]
    list: bool,
    /// Print the lag, the members or the state of groups.
    #[arg(long, requires = "groups")]
    describe: bool,
    /// Delete groups without members.
    #[arg(long, requires = "groups")]
    delete: bool,
    /// Change the offsets of groups without members. It needs --execute or --dry-run.
    #[arg(long, requires_all = ["groups", "target", "mode"])]
    reset_offsets: bool,
    /// Delete the offsets that a group has committed for topics.
    #[arg(long, requires_all = ["group", "inputs"], conflicts_with = "all_groups")]
    delete_offsets: bool,
    /// The group, which is the application.id. Can be repeated.
    #[arg(long, conflicts_with = "list")]
    group: Vec<String>,
    /// All streams groups.
    #[arg(long)]
    all_groups: bool,
    /// A topic, or some of its partitions as in orders:0,2. Can be repeated.
    #[arg(long, value_name = "TOPIC")]
    input_topic: Vec<String>,
    /// All source topics for which the group has offsets.
    #[arg(long)]
    all_input_topics: bool,
    /// Also delete this repartition or changelog topic of the group. Can be repeated.
    #[arg(long, value_name = "TOPIC", requires = "execute", conflicts_with_all = ["dry_run", "list", "describe", "delete", "delete_offsets"])]
    delete_internal_topic: Vec<String>,
    /// Also delete all repartition and changelog topics of the groups.
    #[arg(long, requires = "change", conflicts_with = "delete_internal_topic")]
    delete_all_internal_topics: bool,
    /// Describe the lag. This is the default.
    #[arg(long, conflicts_with_all = ["list", "delete", "reset_offsets", "delete_offsets"])]
    offsets: bool,
    /// Describe the members and their tasks.
    #[arg(long, conflicts_with_all = ["list", "delete", "reset_offsets", "delete_offsets"])]
    members: bool,
    /// Describe or list the state. With --list, a comma-separated list of states selects groups.
    #[arg(long, num_args = 0..=1, default_missing_value = "", conflicts_with_all = ["delete", "reset_offsets", "delete_offsets"])]
    state: Option<String>,
    /// Also describe offsets, epochs and targets.
    #[arg(long, conflicts_with_all = ["list", "delete", "reset_offsets", "delete_offsets"])]
    verbose: bool,
    /// How long to retry a request.
    #[arg(long, value_name = "MS")]
    timeout: Option<u64>,
    #[command(flatten)]
    reset: ResetArgs,
}

impl StreamsGroupsArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        match self.execute(&mut connect(&self.connection, self.timeout)?, out) {
            Err(CommandError::Request(error)) => {
                let cause = exception(&error);
                print_failure(
                    &format!("Executing streams group command failed due to {cause}"),
                    out,
                )?;
                Ok(ExitCode::FAILURE)
            }
            result => result.map(|()| ExitCode::SUCCESS),
        }
    }

    fn execute(&self, cluster: &mut Cluster, out: &mut Output<'_>) -> Result<(), CommandError> {
        if self.list {
            return list::print_type(cluster, (TYPE, &STATES), self.state.as_deref(), out);
        }
        let groups: BTreeSet<String> = if self.all_groups {
            list::states_of_type(cluster, TYPE)?.into_keys().collect()
        } else {
            self.group.iter().cloned().collect()
        };
        if self.describe {
            describe::print(self, cluster, &groups, out)
        } else if self.delete {
            self.delete_groups(cluster, &groups, out)
        } else if self.reset_offsets {
            self.reset_groups(cluster, &groups, out)
        } else if let [group] = self.group.as_slice() {
            let mut selected = parse_topics(&self.input_topic)?;
            if self.all_input_topics {
                selected.1 = committed_inputs(cluster, group)?;
            }
            delete::delete_offsets(cluster, group, selected, out)
        } else {
            invalid("--delete-offsets takes one --group")
        }
    }

    fn delete_groups(
        &self,
        cluster: &mut Cluster,
        groups: &BTreeSet<String>,
        out: &mut Output<'_>,
    ) -> Result<(), CommandError> {
        let existing = list::states_of_type(cluster, TYPE)?;
        let found = groups.iter().filter(|group| existing.contains_key(*group));
        let mut topics = internal_topics::select(self, cluster, found, out)?;
        let refuse = |group: &str| {
            let (kind, text) = match existing.get(group).map(Str::as_str) {
                Some("Empty") => return None,
                Some(_) => (
                    "org.apache.kafka.common.errors.GroupNotEmptyException",
                    format!("Streams group '{group}' is not EMPTY."),
                ),
                None => (
                    "java.lang.IllegalArgumentException",
                    format!("Group '{group}' does not exist or is not a streams group."),
                ),
            };
            Some(format!("{kind}: {text}"))
        };
        let deleted = delete::delete_groups(cluster, (TYPE, groups), refuse, out)?;
        topics.retain(|group, _| deleted.contains(group));
        if internal_topics::delete(cluster, &topics, out)? && !topics.is_empty() {
            let names = topics.keys().map(|name| escape(name)).collect::<Vec<_>>().join("', '");
            let what = "Deletion of associated internal topics of the streams groups";
            writeln!(out, "{what} ('{names}') was successful.")?;
        }
        Ok(())
    }

    fn reset_groups(
        &self,
        cluster: &mut Cluster,
        groups: &BTreeSet<String>,
        out: &mut Output<'_>,
    ) -> Result<(), CommandError> {
        let mut topics = internal_topics::select(self, cluster, groups.iter(), out)?;
        let reset = self.reset.run(self, cluster, (groups, &self.group), out)?;
        topics.retain(|group, _| reset.contains(group));
        internal_topics::delete(cluster, &topics, out).map(drop)
    }
}

/// The partitions of source topics for which a group has offsets.
fn committed_inputs(
    cluster: &mut Cluster,
    group: &str,
) -> Result<Vec<NamedPartition>, RequestError> {
    let described = describe_group(cluster, group)?;
    let sources = source_topics(&described);
    let committed = cluster.retry(|cluster| cluster.committed_offsets(group, None))?;
    Ok(committed.into_keys().filter(|it| sources.contains(&*it.topic)).collect())
}

impl Scope for StreamsGroupsArgs {
    const FLAGS: &str = "--all-input-topics, --input-topic";
    const WIDTHS: [usize; 2] = [30, 15];

    fn is_given(&self) -> bool {
        self.all_input_topics || !self.input_topic.is_empty()
    }

    fn state(cluster: &mut Cluster, group: &str) -> Result<Str, RequestError> {
        Ok(describe_group(cluster, group)?.group_state)
    }

    fn partitions(
        &self,
        cluster: &mut Cluster,
        group: &str,
        committed: &[NamedPartition],
    ) -> Result<Vec<NamedPartition>, CommandError> {
        if self.all_input_topics {
            return Ok(committed_inputs(cluster, group)?);
        }
        let selected = selected_partitions(cluster, &self.input_topic)?;
        match selected.iter().find(|it| !committed.iter().any(|own| own.topic == it.topic)) {
            Some(other) => {
                invalid(format!("group '{group}' has no offsets for topic {}", other.topic))
            }
            None => Ok(selected),
        }
    }
}
