//! `kafka-reassign-partitions`.

mod execute;
mod log_dir_moves;
mod plan_file;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{ArgGroup, Args};
use millrace_admin::admin::Admin;
use millrace_admin::reassignment::planner::{self, Goal, Overrides, State};
use millrace_admin::reassignment::requests;
use millrace_admin::reassignment::snapshot::{self, Snapshot};
use millrace_admin::text::join;
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::RequestError;
use millrace_formats::text::escape::escape_utf16;
use millrace_protocol::ErrorCode;
use serde_json::json;

use self::plan_file::{Plan, bracketed, duplicates};
use super::connection::AdminArgs;
use super::error::{CommandError, exception, invalid, message};
use super::log_dirs::parse_broker_list;
use super::overrides::OverrideArgs;
use crate::output::Output;

const NOT_FOR_EXECUTE: [&str; 4] = ["generate", "verify", "cancel", "list"];
const NOT_FOR_GENERATE: [&str; 4] = ["execute", "verify", "cancel", "list"];
const UNKNOWN_PARTITION: &str = "org.apache.kafka.common.errors.UnknownTopicOrPartitionException";

#[derive(Args)]
#[command(
    group = ArgGroup::new("action").required(true).args(["generate", "execute", "verify", "cancel", "list"]),
    group = ArgGroup::new("of_execute").multiple(true).conflicts_with_all(NOT_FOR_EXECUTE).args([
        "additional", "throttle", "replica_alter_log_dirs_throttle", "disallow_replication_factor_change",
        "allow_single_rack", "allow_full_disk",
    ]),
)]
pub(super) struct ReassignArgs {
    #[command(flatten)]
    connection: AdminArgs,
    /// Propose replicas for topics on the given brokers. It changes nothing.
    #[arg(long, requires_all = ["topics_to_move_json_file", "broker_list"], conflicts_with = "bootstrap_controller")]
    generate: bool,
    /// Start the reassignments of a plan.
    #[arg(long, requires = "reassignment_json_file", conflicts_with = "bootstrap_controller")]
    execute: bool,
    /// Print the state of a plan, and remove all throttles if no reassignment is in progress.
    #[arg(long, requires = "reassignment_json_file", conflicts_with = "bootstrap_controller")]
    verify: bool,
    /// Cancel the reassignments of a plan, and remove all throttles.
    #[arg(long, requires = "reassignment_json_file")]
    cancel: bool,
    /// List the reassignments in progress.
    #[arg(long)]
    list: bool,
    /// The plan: {"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[1,2],"log_dirs":["any","/data"]}]}.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["generate", "list"])]
    reassignment_json_file: Option<PathBuf>,
    /// The topics for --generate: {"version":1,"topics":[{"topic":"t"}]}.
    #[arg(long, value_name = "FILE", conflicts_with_all = NOT_FOR_GENERATE)]
    topics_to_move_json_file: Option<PathBuf>,
    /// The brokers for --generate.
    #[arg(long, value_name = "ID,...", conflicts_with_all = NOT_FOR_GENERATE)]
    broker_list: Option<String>,
    /// Let --generate ignore racks.
    #[arg(long, conflicts_with_all = NOT_FOR_GENERATE)]
    disable_rack_aware: bool,
    /// Execute the plan although reassignments are in progress. This can also change their throttle.
    #[arg(long)]
    additional: bool,
    /// Limit the moves between brokers to this rate for each broker.
    #[arg(long, value_name = "BYTES_PER_SECOND", allow_negative_numbers = true)]
    throttle: Option<i64>,
    /// Limit the moves between the log directories of a broker to this rate.
    #[arg(long, value_name = "BYTES_PER_SECOND", allow_negative_numbers = true)]
    replica_alter_log_dirs_throttle: Option<i64>,
    /// Refuse a plan that changes the number of replicas of a partition.
    #[arg(long)]
    disallow_replication_factor_change: bool,
    #[command(flatten)]
    overrides: OverrideArgs,
    /// How long to wait until the moves between log directories have started.
    #[arg(long, value_name = "MS", default_value_t = 10_000, conflicts_with_all = ["generate", "verify", "list"])]
    timeout: u64,
    /// Let --verify and --cancel keep the throttles.
    #[arg(long, conflicts_with_all = ["generate", "execute", "list"])]
    preserve_throttles: bool,
}

impl ReassignArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        let text = match self.act(&mut self.connection.admin()?, out) {
            Ok(code) => return Ok(code),
            Err(CommandError::Request(error)) => exception(&error),
            Err(CommandError::Invalid(text)) => text,
            Err(error) => return Err(error),
        };
        out.record_error(&text);
        out.line(format!("Error: {text}"))?;
        Ok(ExitCode::FAILURE)
    }

    fn act(&self, admin: &mut Admin, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        match (&self.reassignment_json_file, &self.topics_to_move_json_file) {
            (Some(path), _) => {
                let plan = Plan::read(path, self.execute)?;
                if self.execute {
                    return execute::run(self, &plan, admin, out);
                } else if self.cancel {
                    return verify::cancel(self, &plan, admin, out);
                }
                verify::run(self, &plan, admin, out)?;
            }
            (None, Some(path)) => self.propose(path, admin, out)?,
            (None, None) => list(admin, out)?,
        }
        Ok(ExitCode::SUCCESS)
    }

    fn propose(
        &self,
        path: &Path,
        admin: &mut Admin,
        out: &mut Output<'_>,
    ) -> Result<(), CommandError> {
        let ids = parse_broker_list(self.broker_list.as_deref().unwrap_or_default())?;
        let repeated = duplicates(&ids);
        if !repeated.is_empty() {
            let repeated = bracketed(repeated);
            return invalid(format!("Broker list contains duplicate entries: {repeated}"));
        }
        let topics = plan_file::read_topics(path)?;
        let topics = topics.iter().map(String::as_str).collect();
        let snapshot = Snapshot::read(admin, Some(&topics))?;
        require_topics(&snapshot, &topics)?;
        require_running(&snapshot, &ids)?;
        let has_rack = |id| snapshot.brokers[id].rack.is_some();
        if !self.disable_rack_aware && ids.iter().any(has_rack) && !ids.iter().all(has_rack) {
            return invalid(
                "Not all brokers have rack information. Add --disable-rack-aware in command line to make replica assignment without \
                 rack information.",
            );
        }
        let mut layout = snapshot.layout(|_| true);
        for (id, broker) in &mut layout.brokers {
            broker.state = if ids.contains(id) { broker.state } else { State::Leaving };
            broker.rack.take_if(|_| self.disable_rack_aware);
        }
        // --execute checks these, where the user can override it.
        let overrides = Overrides { allow_single_rack: true, allow_full_disk: true };
        let goal = Goal { replication_factor: None, balances: true, overrides };
        let moves = planner::plan(&layout, goal)?;
        let current = current_plan(&snapshot, layout.partitions.iter().map(|it| &it.name));
        let mut proposed = Plan::default();
        proposed.replicas.extend(layout.partitions.into_iter().map(|it| (it.name, it.replicas)));
        proposed.replicas.extend(moves.into_iter().map(|it| (it.partition, it.to)));
        out.line("Current partition replica assignment")?;
        print_plan("current", &current, out)?;
        writeln!(out, "\nProposed partition reassignment configuration")?;
        Ok(print_plan("proposed", &proposed, out)?)
    }
}

fn list(admin: &mut Admin, out: &mut Output<'_>) -> Result<(), CommandError> {
    let moving = requests::list(admin)?;
    out.extend(
        "reassignments",
        moving.iter().map(|(name, it)| {
            json!({"topic": name.topic, "partition": name.index, "replicas": it.replicas, "adding": it.adding, "removing": it.removing})
        }),
    );
    out.line(match moving.is_empty() {
        true => "No partition reassignments found.",
        false => "Current partition reassignments:",
    })?;
    for (name, it) in &moving {
        let lists =
            [("replicas", &it.replicas), ("adding", &it.adding), ("removing", &it.removing)];
        let lists = lists.iter().filter(|(_, ids)| !ids.is_empty());
        let lists: Vec<_> = lists.map(|(title, ids)| format!("{title}: {}.", join(*ids))).collect();
        out.line(format!("{name}: {}", lists.join(" ")))?;
    }
    Ok(())
}

fn require_topics(snapshot: &Snapshot, topics: &BTreeSet<&str>) -> Result<(), CommandError> {
    topics.iter().try_for_each(|topic| match snapshot.metadata.topic(topic) {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            invalid(format!("{UNKNOWN_PARTITION}: Topic {topic} not found."))
        }
        found => Ok(found.map(drop)?),
    })
}

fn require_running<'a>(
    snapshot: &Snapshot,
    ids: impl IntoIterator<Item = &'a i32>,
) -> Result<(), CommandError> {
    let is_running = |id| snapshot.brokers.get(id).is_some_and(|broker| broker.is_running);
    let unknown = ids.into_iter().find(|id| !is_running(*id));
    unknown.map_or(Ok(()), |id| invalid(format!("Unknown broker id {id}")))
}

/// The replicas and log directories that these partitions have, if they exist.
fn current_plan<'a>(snapshot: &Snapshot, names: impl Iterator<Item = &'a NamedPartition>) -> Plan {
    let mut plan = Plan::default();
    for name in names {
        let Some(found) = snapshot::find(&snapshot.metadata, name) else { continue };
        plan.log_dirs.extend(found.replica_nodes.iter().filter_map(|id| {
            Some(((*id, name.clone()), snapshot.stored(*id, name)?.0.path.clone()))
        }));
        plan.replicas.insert(name.clone(), found.replica_nodes.clone());
    }
    plan
}

fn print_plan(field: &str, plan: &Plan, out: &mut Output<'_>) -> io::Result<()> {
    let file = plan.to_file();
    out.set(field, &file);
    writeln!(out, "{}", escape_utf16(&serde_json::to_string(&file)?))
}

fn record_partitions<'a>(
    field: &str,
    names: impl IntoIterator<Item = &'a NamedPartition>,
    out: &mut Output<'_>,
) {
    out.extend(
        field,
        names.into_iter().map(|it| json!({"topic": it.topic, "partition": it.index})),
    );
}

fn print_refused(
    title: &str,
    refused: &BTreeMap<NamedPartition, RequestError>,
    out: &mut Output<'_>,
) -> Result<ExitCode, CommandError> {
    out.line(title)?;
    refused
        .iter()
        .try_for_each(|(name, error)| out.error(format!("{name}: {}", message(error))))?;
    Ok(ExitCode::FAILURE)
}
