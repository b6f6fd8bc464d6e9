//! `kafka-share-groups`.

mod delete;
mod describe;

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::{ArgGroup, Args};
use millrace::protocol::ErrorCode;
use millrace_client::cluster::Cluster;
use millrace_client::offsets::Offsets;
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::RequestError;
use millrace_engine::codec::Str;

use self::describe::{describe_group, progress};
use super::connection::ConnectionArgs;
use super::consumer_groups::reset::{ResetArgs, Scope, selected_partitions};
use super::consumer_groups::{connect, list, print_failure};
use super::error::{CommandError, exception, invalid, message};
use crate::output::Output;

const TYPE: &str = "share";
const STATES: [&str; 3] = ["Empty", "Stable", "Dead"];

#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true).args(["list", "describe", "delete", "reset_offsets", "delete_offsets"]))]
#[command(group = ArgGroup::new("groups").args(["group", "all_groups"]))]
#[command(group = ArgGroup::new("view").args(["offsets", "members", "state"]))]
#[command(group = ArgGroup::new("scope").args(["topic", "all_topics", "from_file"]).conflicts_with_all(["list", "describe", "delete"]))]
#[command(group = ArgGroup::new("mode").args(["execute", "dry_run"]))]
pub(super) struct ShareGroupsArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// List share groups.
    #[arg(long)]
    list: bool,
    /// Print the start offsets and the lag, the members or the state of groups.
    #[arg(long, requires = "groups")]
    describe: bool,
    /// Delete groups without members.
    #[arg(long, requires = "groups")]
    delete: bool,
    /// Change the start offsets of a group without members, or of a new one. It needs --execute or --dry-run.
    #[arg(long, requires_all = ["group", "target", "mode"], conflicts_with = "all_groups")]
    reset_offsets: bool,
    /// Delete the state that a group without members has for topics.
    #[arg(long, requires_all = ["group", "topic"], conflicts_with_all = ["all_groups", "all_topics"])]
    delete_offsets: bool,
    /// The group. Can be repeated with --describe and --delete.
    #[arg(long, conflicts_with = "list")]
    group: Vec<String>,
    /// All share groups.
    #[arg(long)]
    all_groups: bool,
    /// A topic. --reset-offsets also takes some of its partitions, as in orders:0,2. Can be repeated.
    #[arg(long)]
    topic: Vec<String>,
    /// Reset all topics of the group.
    #[arg(long)]
    all_topics: bool,
    /// Describe start offsets and lag. This is the default.
    #[arg(long, conflicts_with_all = ["list", "delete", "reset_offsets", "delete_offsets"])]
    offsets: bool,
    /// Describe the members.
    #[arg(long, conflicts_with_all = ["list", "delete", "reset_offsets", "delete_offsets"])]
    members: bool,
    /// Describe or list the state. With --list, a comma-separated list of states selects groups.
    #[arg(long, num_args = 0..=1, default_missing_value = "", conflicts_with_all = ["delete", "reset_offsets", "delete_offsets"])]
    state: Option<String>,
    /// Also describe epochs.
    #[arg(long, conflicts_with_all = ["list", "delete", "reset_offsets", "delete_offsets"])]
    verbose: bool,
    /// How long to retry a request.
    #[arg(long, value_name = "MS")]
    timeout: Option<u64>,
    #[command(flatten)]
    reset: ResetArgs,
}

impl ShareGroupsArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        match self.execute(&mut connect(&self.connection, self.timeout)?, out) {
            // Kafka's tool exits with 0 after these errors.
            Err(CommandError::Request(error)) => {
                let cause = if self.describe { exception(&error) } else { message(&error) };
                print_failure(
                    &format!("Executing share group command failed due to {cause}"),
                    out,
                )?;
            }
            result => result?,
        }
        Ok(ExitCode::SUCCESS)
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
        match self.group.as_slice() {
            _ if self.describe => describe::print(self, cluster, &groups, out),
            _ if self.delete => delete::delete_groups(cluster, &groups, out),
            [group] if self.delete_offsets => {
                delete::delete_offsets(cluster, group, &self.topic, out)
            }
            [group] => match describe_group(cluster, group) {
                Ok(found) if !found.members.is_empty() => {
                    invalid(format!("Share group '{group}' is not empty."))
                }
                Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) => {
                    invalid(message(&error))
                }
                _ => self.reset.run(self, cluster, (&groups, &self.group), out).map(drop),
            },
            _ => invalid("--reset-offsets and --delete-offsets take one --group"),
        }
    }
}

impl Scope for ShareGroupsArgs {
    const FLAGS: &str = "--all-topics, --topic";
    const WIDTHS: [usize; 2] = [15, 0];

    fn is_given(&self) -> bool {
        self.all_topics || !self.topic.is_empty()
    }

    fn state(cluster: &mut Cluster, group: &str) -> Result<Str, RequestError> {
        Ok(describe_group(cluster, group)?.state)
    }

    fn committed(cluster: &mut Cluster, group: &str) -> Result<Offsets, RequestError> {
        // A partition with an error must not count as one without an offset, which --to-current would move to its end.
        cluster.retry(|cluster| {
            let mut offsets = Offsets::new();
            for (partition, found) in
                cluster.with_coordinator(group, |it| it.share_offsets(group))?
            {
                offsets.extend(found?.start_offset.map(|offset| (partition, offset)));
            }
            Ok(offsets)
        })
    }

    fn commit(cluster: &mut Cluster, group: &str, offsets: &Offsets) -> Result<(), RequestError> {
        cluster.retry(|cluster| {
            cluster.with_coordinator(group, |it| it.alter_share_offsets(group, offsets))
        })
    }

    fn partitions(
        &self,
        cluster: &mut Cluster,
        group: &str,
        _: &[NamedPartition],
    ) -> Result<Vec<NamedPartition>, CommandError> {
        if self.all_topics {
            // These include the partitions without a start offset.
            Ok(progress(cluster, group)?.into_keys().collect())
        } else {
            selected_partitions(cluster, &self.topic)
        }
    }
}
