//! `kafka-streams-groups`.

mod describe;
mod internal_topics;

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;

use clap::{ArgGroup, Args};
use millrace_admin::groups::GroupKind;
use millrace_admin::groups::streams::{committed_inputs, describe_group};
use millrace_client::cluster::Cluster;
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::RequestError;
use millrace_formats::codec::Str;
use millrace_formats::text::escape::escape;

use super::consumer_groups::args::{Action, CommonArgs};
use super::consumer_groups::reset::{Scope, selected_partitions};
use super::consumer_groups::{delete, list, parse_topics, print_command_failure};
use super::error::{CommandError, exception, invalid};
use crate::output::Output;

const TYPE: &str = "streams";
const STATES: [&str; 6] = ["Empty", "NotReady", "Stable", "Assigning", "Reconciling", "Dead"];

#[derive(Args)]
#[command(group = ArgGroup::new("inputs").args(["input_topic", "all_input_topics"]).conflicts_with_all(["list", "describe", "delete"]))]
#[command(group = ArgGroup::new("change").multiple(true).args(["delete", "execute"]))]
#[command(mut_arg("reset_offsets", |flag| flag.requires("mode")))]
#[command(mut_arg("delete_offsets", |flag| flag.requires("inputs")))]
#[command(mut_arg("group", |flag| flag.help("The group, which is the application.id. Can be repeated")))]
pub(super) struct StreamsGroupsArgs {
    #[command(flatten)]
    common: CommonArgs,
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
    #[arg(long, requires = "change", conflicts_with_all = ["delete_internal_topic", "delete_offsets"])]
    delete_all_internal_topics: bool,
}

impl StreamsGroupsArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        match self.execute(&mut self.common.connect()?, out) {
            Err(CommandError::Request(error)) => {
                print_command_failure(TYPE, &exception(&error), out)?;
                Ok(ExitCode::FAILURE)
            }
            result => result.map(|()| ExitCode::SUCCESS),
        }
    }

    fn execute(&self, cluster: &mut Cluster, out: &mut Output<'_>) -> Result<(), CommandError> {
        match self.common.action(|| list::states_of_type(cluster, TYPE))? {
            Action::List(states) => list::print_type(cluster, (TYPE, &STATES), states, out),
            Action::Describe(plan) => describe::print(plan, cluster, out),
            Action::Delete(groups) => self.delete_groups(cluster, &groups, out),
            Action::ResetOffsets(groups) => self.reset_groups(cluster, &groups, out),
            Action::DeleteOffsets(group) => {
                let mut selected = parse_topics(&self.input_topic)?;
                if self.all_input_topics {
                    selected.1 = committed_inputs(cluster, group)?;
                }
                delete::delete_offsets(cluster, group, selected, out)
            }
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
        let refuse = |group: &str| match existing.get(group) {
            Some(state) => delete::refuse_unless_empty("Streams", group, state),
            None => Some(format!(
                "java.lang.IllegalArgumentException: Group '{group}' does not exist or is not a streams group."
            )),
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
        let reset = self.common.reset(self, cluster, groups, out)?;
        topics.retain(|group, _| reset.contains(group));
        internal_topics::delete(cluster, &topics, out).map(drop)
    }
}

impl Scope for StreamsGroupsArgs {
    const KIND: GroupKind = GroupKind::Streams;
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
