//! `rebalance` and `decommission` (docs/reference/partition-commands.md). They keep no state outside of the cluster.

mod args;
mod checks;
mod mover;
mod report;
mod throttle;

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;

use millrace_client::partition::NamedPartition;
use millrace_engine::types::NodeId;
use serde_json::json;

use self::args::MoveArgs;
pub(super) use self::args::{DecommissionArgs, RebalanceArgs};
use self::mover::Mover;
use self::throttle::Throttle;
use super::admin::Admin;
use super::error::{CommandError, invalid, print_warning};
use super::reassignment::planner::{self, Goal, Layout, Move, State};
use super::reassignment::requests::{self, Reassignment};
use super::reassignment::snapshot::{self, Permission, Snapshot};
use super::reassignment::{plural, show_bytes};
use crate::output::Output;

/// What a run should achieve.
struct Task<'a> {
    args: &'a MoveArgs,
    /// Empty for all topics.
    topics: &'a [String],
    leaving: Option<NodeId>,
    goal: Goal,
}

impl Task<'_> {
    fn selects(&self, topic: &str) -> bool {
        self.topics.is_empty() || self.topics.iter().any(|it| it == topic)
    }

    /// Whether a reassignment in progress could be one of this task.
    fn owns(&self, name: &NamedPartition, reassignment: &Reassignment) -> bool {
        self.selects(&name.topic)
            && self.leaving.is_none_or(|id| reassignment.removing.contains(&id))
    }

    fn own_moves(&self, snapshot: &Snapshot) -> Vec<Move> {
        let own = snapshot.moving.iter().filter(|(name, it)| self.owns(name, it));
        own.map(|(name, it)| Move {
            partition: name.clone(),
            from: it.origin(),
            to: it.target(),
            bytes: snapshot.size(name),
        })
        .collect()
    }

    fn read(&self, admin: &mut Admin) -> Result<Snapshot, CommandError> {
        let topics: BTreeSet<_> = self.topics.iter().map(String::as_str).collect();
        Snapshot::read(admin, Some(&topics).filter(|topics| !topics.is_empty()))
    }

    /// The reassignments towards the broker that leaves. They are cancelled, because they never end if it is dead.
    fn obstacles<'s>(&self, snapshot: &'s Snapshot) -> Vec<(&'s NamedPartition, &'s Reassignment)> {
        let is_obstacle =
            |it: &Reassignment| self.leaving.is_some_and(|id| it.adding.contains(&id));
        snapshot.moving.iter().filter(|(_, it)| is_obstacle(it)).collect()
    }

    fn plan(&self, snapshot: &Snapshot, goal: Goal) -> Result<(Layout, Vec<Move>), CommandError> {
        let mut layout = snapshot.layout(|topic| self.selects(topic));
        if let Some(broker) = self.leaving.and_then(|id| layout.brokers.get_mut(&id)) {
            broker.state = State::Leaving;
        }
        for (name, obstacle) in self.obstacles(snapshot) {
            if let Ok(at) = layout.partitions.binary_search_by(|it| it.name.cmp(name)) {
                layout.partitions[at].replicas = obstacle.origin();
            }
        }
        let moves = planner::plan(&layout, goal)?;
        checks::leaders(snapshot, &moves)?;
        if self.args.execute {
            checks::permissions(self, snapshot, &moves)?;
        }
        Ok((layout, moves))
    }

    fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        let admin = &mut self.args.connection.admin()?;
        let snapshot = self.read(admin)?;
        checks::names(self, &snapshot)?;
        if self.args.cancel {
            return self.cancel(admin, &snapshot, out);
        }
        checks::hidden_topics(self, &snapshot, admin)?;
        checks::min_in_sync_replicas(self, &snapshot, admin)?;
        let (layout, moves) = self.plan(&snapshot, self.goal)?;
        let adopted = self.own_moves(&snapshot).len();
        report::print_plan(&layout, &moves, adopted, out)?;
        if !self.args.execute {
            if adopted + moves.len() + self.obstacles(&snapshot).len() == 0 {
                return self.print_next_steps(admin, &snapshot, out);
            }
            out.line("Nothing was changed. To carry out the plan, add --execute.")?;
            return Ok(ExitCode::SUCCESS);
        }
        let throttle = &mut Throttle::new(self.args.throttle);
        match self.execute(admin, throttle, snapshot, moves, out) {
            Ok(snapshot) => self.print_next_steps(admin, &snapshot, out),
            // Also for a closed pipe, which is no failure of other commands.
            Err(error) => invalid(format!(
                "{error}; run the same command again to continue, or with --cancel instead of --execute to clean up"
            )),
        }
    }

    /// Returns the cluster at the end.
    fn execute(
        &self,
        admin: &mut Admin,
        throttle: &mut Throttle,
        mut snapshot: Snapshot,
        mut moves: Vec<Move>,
        out: &mut Output<'_>,
    ) -> Result<Snapshot, CommandError> {
        if self.args.no_throttle {
            self.remove_throttle(admin, throttle, &snapshot)?;
        }
        let mut is_first = true;
        loop {
            let obstacles = self.obstacles(&snapshot);
            if moves.is_empty() && obstacles.is_empty() && self.own_moves(&snapshot).is_empty() {
                break;
            }
            if std::mem::take(&mut is_first) {
                self.print_limits(out)?;
            } else {
                out.line("The cluster has changed meanwhile, so more partitions have to move.")?;
            }
            let refused = requests::cancel(admin, obstacles.into_iter().map(|(name, _)| name))?;
            refused.into_values().next().map_or(Ok(()), Err)?;
            let is_complete = Mover::new(self, admin, throttle, &snapshot, moves).run(out)?;
            // Sizes change all the time, so only what is required can make a complete plan continue.
            let goal = Goal { balances: self.goal.balances && !is_complete, ..self.goal };
            snapshot = self.read(admin)?;
            moves = self.plan(&snapshot, goal)?.1;
        }
        self.remove_throttle(admin, throttle, &snapshot)?;
        self.elect_preferred_leaders(admin, &snapshot, out)?;
        Ok(snapshot)
    }

    /// Without these permissions, no run of this user can have set a throttle.
    fn remove_throttle(
        &self,
        admin: &mut Admin,
        throttle: &mut Throttle,
        snapshot: &Snapshot,
    ) -> Result<(), CommandError> {
        const NEEDED: [Permission; 2] = [Permission::DescribeConfigs, Permission::AlterConfigs];
        let is_granted = |granted: i32| NEEDED.iter().all(|it| it.is_in(granted));
        if !is_granted(snapshot.cluster_permissions) {
            return Ok(());
        }
        // A run for other topics may still need the rates of the brokers.
        let moving = snapshot.moving.keys().map(|name| name.topic.as_str()).collect();
        let others = snapshot::metadata(admin, Some(&moving))?.topics;
        let topics = snapshot.metadata.topics.iter().chain(&others);
        let topics = topics
            .filter(|(_, it)| it.error_code == 0 && is_granted(it.topic_authorized_operations));
        let topics = topics.map(|(name, _)| name.clone()).collect();
        let running = snapshot.brokers.iter().filter(|(_, broker)| broker.is_running);
        let mut brokers: BTreeSet<_> = running.map(|(id, _)| *id).collect();
        brokers.extend(self.own_moves(snapshot).iter().flat_map(|it| it.from.iter().chain(&it.to)));
        let mut throttled = requests::list(admin)?;
        throttled.retain(|name, it| !(self.args.no_throttle && self.owns(name, it)));
        Ok(throttle.remove(admin, topics, brokers, &throttled)?)
    }

    fn print_limits(&self, out: &mut Output<'_>) -> Result<(), CommandError> {
        let speed = match self.args.throttle {
            _ if self.args.no_throttle => "without a throttle".to_owned(),
            Some(rate) => format!("at {}/s for each broker", show_bytes(rate)),
            None => format!(
                "at the throttled rate of the brokers, or else {}/s for each",
                show_bytes(throttle::DEFAULT_RATE)
            ),
        };
        let count = usize::from(self.args.max_moves);
        writeln!(out, "Moving up to {count} partition{} at a time, {speed}.", plural(count))?;
        out.line("After an interruption, the same command continues.")?;
        Ok(out.flush()?)
    }

    fn elect_preferred_leaders(
        &self,
        admin: &mut Admin,
        snapshot: &Snapshot,
        out: &mut Output<'_>,
    ) -> Result<(), CommandError> {
        let mut names = Vec::new();
        for (topic, found) in &snapshot.metadata.topics {
            let misled = found.partitions.iter().filter(|it| {
                let preferred = it.replica_nodes.first();
                preferred.is_some_and(|id| *id != it.leader_id && it.isr_nodes.contains(id))
            });
            names.extend(misled.map(|it| NamedPartition::new(topic, it.partition_index)));
        }
        let elected = requests::elect_preferred(admin, &names)?;
        out.event(json!({"event": "elected", "partitions": elected}))?;
        if elected > 0 {
            writeln!(
                out,
                "Moved the leadership of {elected} partition{} to the preferred replica.",
                plural(elected)
            )?;
        }
        Ok(())
    }

    fn cancel(
        &self,
        admin: &mut Admin,
        snapshot: &Snapshot,
        out: &mut Output<'_>,
    ) -> Result<ExitCode, CommandError> {
        checks::permissions(self, snapshot, &[])?;
        let moves = self.own_moves(snapshot);
        let refused = requests::cancel(admin, moves.iter().map(|it| &it.partition))?;
        self.remove_throttle(admin, &mut Throttle::new(None), snapshot)?;
        refused.into_values().next().map_or(Ok(()), Err)?;
        let count = moves.len();
        out.event(json!({"event": "cancelled", "moves": count}))?;
        writeln!(
            out,
            "Cancelled {count} move{} and removed the throttle. Completed moves stay.",
            plural(count)
        )?;
        Ok(ExitCode::SUCCESS)
    }

    fn print_next_steps(
        &self,
        admin: &mut Admin,
        snapshot: &Snapshot,
        out: &mut Output<'_>,
    ) -> Result<ExitCode, CommandError> {
        let steps = self.leaving.map(|id| next_steps(id, admin, snapshot)).unwrap_or_default();
        out.event(json!({"event": "done", "next_steps": steps}))?;
        match self.leaving {
            Some(id) => writeln!(
                out,
                "Broker {id} has no replicas.{}",
                if steps.is_empty() { "" } else { " Next:" }
            )?,
            None if self.args.execute => out.line("Done.")?,
            None => {}
        }
        (1..).zip(&steps).try_for_each(|(number, step)| out.line(format!("  {number}. {step}")))?;
        Ok(ExitCode::SUCCESS)
    }
}

fn next_steps(id: NodeId, admin: &mut Admin, snapshot: &Snapshot) -> Vec<String> {
    let mut steps = Vec::new();
    match admin.locator.find_leader(&mut admin.cluster) {
        Ok(quorum) => {
            let voters = quorum.log.current_voters.iter().filter(|it| it.replica_id == id);
            steps.extend(voters.map(|voter| match voter.replica_directory_id.0 {
                0 => "It is also a voter of a static quorum, which cannot lose a voter: keep it as a controller, without the role broker".to_owned(),
                _ => format!(
                    "It is also a voter: metadata-quorum remove-controller --controller-id {id} --controller-directory-id {}",
                    voter.replica_directory_id
                ),
            }));
        }
        Err(error) => print_warning(&format!("cannot tell whether node {id} is a voter: {error}")),
    }
    if let Some(broker) = snapshot.brokers.get(&id) {
        if broker.is_running {
            steps.push("Stop it. Until then, new partitions can get replicas on it.".to_owned());
        }
        steps.push(format!("Remove its registration: cluster unregister --id {id}"));
    }
    steps
}
