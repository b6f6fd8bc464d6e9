//! The flags that `kafka-consumer-groups`, `kafka-share-groups` and `kafka-streams-groups` have in common.

use std::collections::{BTreeMap, BTreeSet};

use clap::{ArgGroup, Args};
use millrace_client::cluster::Cluster;
use millrace_client::request_error::RequestError;

use super::reset::{ResetArgs, Scope};
use crate::commands::connection::{ADMIN_CLIENT_ID, ConnectionArgs, REQUEST_TIMEOUT};
use crate::commands::error::{CommandError, invalid};
use crate::output::Output;

/// The default of `--timeout`.
const TIMEOUT_MS: u64 = 30_000;

#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true).args(["list", "describe", "delete", "reset_offsets", "delete_offsets"]))]
#[command(group = ArgGroup::new("groups").args(["group", "all_groups"]))]
#[command(group = ArgGroup::new("view").args(["offsets", "members", "state"]))]
#[command(group = ArgGroup::new("mode").args(["execute", "dry_run"]))]
pub(in crate::commands) struct CommonArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// List the groups.
    #[arg(long)]
    list: bool,
    /// Print the offsets and the lag, the members or the state of groups.
    #[arg(long, requires = "groups")]
    pub(in crate::commands) describe: bool,
    /// Delete groups without members.
    #[arg(long, requires = "groups")]
    delete: bool,
    /// Change the offsets of groups without members, with --execute or --dry-run.
    #[arg(long, requires_all = ["groups", "target"])]
    reset_offsets: bool,
    /// Delete the offsets that a group has for topics.
    #[arg(long, requires = "group", conflicts_with = "all_groups")]
    delete_offsets: bool,
    /// The group. Can be repeated.
    #[arg(long, conflicts_with = "list")]
    group: Vec<String>,
    /// All groups that --list prints.
    #[arg(long)]
    all_groups: bool,
    /// Describe offsets and lag. This is the default.
    #[arg(long, conflicts_with_all = ["list", "delete", "reset_offsets", "delete_offsets"])]
    offsets: bool,
    /// Describe the members.
    #[arg(long, conflicts_with_all = ["list", "delete", "reset_offsets", "delete_offsets"])]
    members: bool,
    /// Describe or list the state. With --list, a comma-separated list of states selects groups.
    #[arg(long, num_args = 0..=1, default_missing_value = "", conflicts_with_all = ["delete", "reset_offsets", "delete_offsets"])]
    state: Option<String>,
    /// Describe more details, such as epochs.
    #[arg(long)]
    verbose: bool,
    /// How long to retry a request.
    #[arg(long, value_name = "MS")]
    timeout: Option<u64>,
    #[command(flatten)]
    reset: ResetArgs,
}

pub(in crate::commands) enum Action<'a> {
    /// Has the value of `--state`.
    List(Option<&'a str>),
    Describe(DescribePlan),
    Delete(BTreeSet<String>),
    ResetOffsets(BTreeSet<String>),
    DeleteOffsets(&'a str),
}

pub(in crate::commands) struct DescribePlan {
    pub(in crate::commands) groups: BTreeSet<String>,
    pub(in crate::commands) view: GroupView,
    pub(in crate::commands) is_verbose: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::commands) enum GroupView {
    Offsets,
    Members,
    State,
}

impl CommonArgs {
    pub(in crate::commands) fn connect(&self) -> Result<Cluster, CommandError> {
        let mut properties = self.connection.properties(&[])?;
        let timeout = self.timeout.or(properties.take_number("default.api.timeout.ms")?);
        properties.override_with("default.api.timeout.ms", timeout.or(Some(TIMEOUT_MS)));
        Ok(self.connection.cluster(ADMIN_CLIENT_ID, REQUEST_TIMEOUT, properties)?)
    }

    /// `list_all` returns the groups of `--all-groups`, by name.
    pub(in crate::commands) fn action<T>(
        &self,
        list_all: impl FnOnce() -> Result<BTreeMap<String, T>, RequestError>,
    ) -> Result<Action<'_>, CommandError> {
        if self.list {
            return Ok(Action::List(self.state.as_deref()));
        }
        let groups = if self.all_groups {
            list_all()?.into_keys().collect()
        } else {
            self.group.iter().cloned().collect()
        };
        Ok(if self.describe {
            Action::Describe(DescribePlan { groups, view: self.view()?, is_verbose: self.verbose })
        } else if self.delete {
            Action::Delete(groups)
        } else if self.reset_offsets {
            Action::ResetOffsets(groups)
        } else {
            Action::DeleteOffsets(self.only_group("--delete-offsets")?)
        })
    }

    fn view(&self) -> Result<GroupView, CommandError> {
        match self.state.as_deref() {
            Some("") => Ok(GroupView::State),
            Some(_) => invalid("--describe takes --state without a value"),
            None if self.members => Ok(GroupView::Members),
            None => Ok(GroupView::Offsets),
        }
    }

    pub(in crate::commands) fn only_group(&self, action: &str) -> Result<&str, CommandError> {
        match self.group.as_slice() {
            [group] => Ok(group),
            _ => invalid(format!("{action} takes one --group")),
        }
    }

    /// Returns the groups that were reset, which are none without `--execute`.
    pub(in crate::commands) fn reset<'a>(
        &self,
        scope: &impl Scope,
        cluster: &mut Cluster,
        groups: &'a BTreeSet<String>,
        out: &mut Output<'_>,
    ) -> Result<Vec<&'a str>, CommandError> {
        self.reset.run(scope, cluster, (groups, &self.group), out)
    }
}
