//! `--execute`. Everything that can be checked is checked before the first change.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::ExitCode;

use millrace_admin::admin::Admin;
use millrace_admin::reassignment::planner::{Refusal, State};
use millrace_admin::reassignment::requests::{
    self, LOG_DIR_RATE, RATES, Reassignment, Reassignments, THROTTLED_REPLICAS, without,
};
use millrace_admin::reassignment::snapshot::{Permission, Snapshot, room_in};
use millrace_admin::text::{join, plural, show_bytes};
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::RequestError;
use millrace_formats::types::NodeId;
use millrace_protocol::ErrorCode;

use super::plan_file::Plan;
use super::{
    ReassignArgs, UNKNOWN_PARTITION, current_plan, log_dir_moves, print_plan, print_refused,
    record_partitions, require_running, require_topics,
};
use crate::commands::error::{CommandError, invalid};
use crate::output::Output;

const REFUSED: &str = "Error reassigning partition(s):";

pub(super) fn run(
    args: &ReassignArgs,
    plan: &Plan,
    admin: &mut Admin,
    out: &mut Output<'_>,
) -> Result<ExitCode, CommandError> {
    // The reassignments of other topics get the throttle too.
    let moving = if args.additional { requests::list(admin)? } else { Reassignments::new() };
    let mut topics = plan.topics();
    topics.extend(moving.keys().map(|partition| partition.topic.as_str()));
    let snapshot = Snapshot::read(admin, Some(&topics))?;
    if !args.additional && !snapshot.moving.is_empty() {
        out.error(
            "Cannot execute because there is an existing partition assignment.  Use --additional to override this and create a new \
             partition assignment in addition to the existing one. The --additional flag can also be used to change the throttle by \
             resubmitting the current reassignment.",
        )?;
        return Ok(ExitCode::FAILURE);
    }
    let current = current_plan(&snapshot, plan.replicas.keys());
    check(args, plan, &current, &snapshot)?;
    if args.disallow_replication_factor_change && !requests::ask(admin, requests::can_keep_factor)?
    {
        return invalid(
            "--disallow-replication-factor-change needs a cluster of Kafka 4.1 or later",
        );
    }
    writeln!(out, "Current partition replica assignment\n")?;
    print_plan("current", &current, out)?;
    writeln!(out, "\nSave this to use as the --reassignment-json-file option during rollback")?;
    // A user who cannot see the way back must not start.
    out.flush()?;
    let refused = foreseen_refusals(args, plan, &current, &snapshot);
    if !refused.is_empty() {
        return print_refused(REFUSED, &refused, out);
    }
    set_throttles(args, plan, &current, &snapshot, admin, out)?;
    let targets: Vec<_> = plan.replicas.iter().map(|(name, ids)| (name, Some(&ids[..]))).collect();
    let refused = requests::alter(admin, &targets, args.disallow_replication_factor_change)?;
    record_partitions("started", plan.replicas.keys().filter(|it| !refused.contains_key(it)), out);
    if !refused.is_empty() {
        return print_refused(REFUSED, &refused, out);
    }
    let (ending, names) = (plural(plan.replicas.len()), join(plan.replicas.keys()));
    out.line(format!("Successfully started partition reassignment{ending} for {names}"))?;
    log_dir_moves::start(plan.log_dirs.clone(), args.timeout, admin, out)
}

/// As in Kafka, a negative rate means no throttle.
fn rates(args: &ReassignArgs) -> [Option<i64>; 2] {
    [args.throttle, args.replica_alter_log_dirs_throttle].map(|it| it.filter(|rate| *rate >= 0))
}

fn check(
    args: &ReassignArgs,
    plan: &Plan,
    current: &Plan,
    snapshot: &Snapshot,
) -> Result<(), CommandError> {
    require_running(snapshot, &plan.brokers())?;
    require_topics(snapshot, &plan.topics())?;
    let missing = plan.replicas.keys().filter(|name| !current.replicas.contains_key(name));
    let missing = missing.map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if !missing.is_empty() {
        return invalid(format!("{UNKNOWN_PARTITION}: Unable to find partition: {missing}"));
    }
    snapshot.require(Permission::Alter, "moving replicas")?;
    let [rate, log_dir_rate] = rates(args);
    if rate.or(log_dir_rate).is_some() {
        snapshot.require(Permission::AlterConfigs, "a throttle")?;
    }
    for topic in snapshot.metadata.topics.keys().filter(|_| rate.is_some()) {
        snapshot.require_on_topic(topic, Permission::AlterConfigs, "a throttle")?;
    }
    if !args.overrides.allow_single_rack {
        check_racks(plan, current, snapshot)?;
    }
    check_log_dirs(plan, snapshot, args.overrides.allow_full_disk)?;
    if args.overrides.allow_full_disk { Ok(()) } else { check_room(plan, current, snapshot) }
}

fn check_racks(plan: &Plan, current: &Plan, snapshot: &Snapshot) -> Result<(), Refusal> {
    let racks: BTreeSet<_> = snapshot.brokers.values().filter_map(|it| it.rack.as_ref()).collect();
    for (name, ids) in plan.replicas.iter().filter(|(_, ids)| ids.len() > 1 && racks.len() > 1) {
        let before = &current.replicas[name];
        let is_reordered = before.len() == ids.len() && without(ids, before).is_empty();
        let rack_of = |id: &NodeId| &snapshot.brokers[id].rack;
        if let Some(rack) = rack_of(&ids[0])
            && ids.iter().all(|id| rack_of(id) == rack_of(&ids[0]))
            && !is_reordered
        {
            return Err(Refusal::SingleRack { partition: name.clone(), rack: rack.clone() });
        }
    }
    Ok(())
}

fn too_full(place: &str, bytes: u64, room: u64) -> Result<(), CommandError> {
    let (bytes, room) = (show_bytes(bytes), show_bytes(room));
    invalid(format!(
        "the plan would fill {place}, which gets {bytes} and has room for {room}: change the plan, or use --allow-full-disk"
    ))
}

fn check_room(plan: &Plan, current: &Plan, snapshot: &Snapshot) -> Result<(), CommandError> {
    let mut arriving: BTreeMap<NodeId, (u64, u64)> = BTreeMap::new();
    for (name, ids) in &plan.replicas {
        for id in without(ids, &current.replicas[name]) {
            let (sum, largest) = arriving.entry(id).or_default();
            *sum = snapshot.size(name).saturating_add(*sum);
            *largest = snapshot.size(name).max(*largest);
        }
    }
    let rooms = snapshot.rooms();
    // The controller has a better message for a cordoned broker.
    arriving.retain(|id, _| snapshot.brokers[id].state() != State::Barred);
    arriving.into_iter().try_for_each(|(id, (sum, largest))| match rooms[&id] {
        room if sum > room.total => too_full(&format!("broker {id}"), sum, room.total),
        room if !room.fits(largest) => {
            too_full(&format!("a disk of broker {id}"), largest, room.largest)
        }
        _ => Ok(()),
    })
}

fn check_log_dirs(plan: &Plan, snapshot: &Snapshot, may_fill: bool) -> Result<(), CommandError> {
    let mut arriving: BTreeMap<(NodeId, &str), u64> = BTreeMap::new();
    for ((id, name), path) in &plan.log_dirs {
        let dirs = &snapshot.brokers[id].dirs;
        let place = || format!("log directory {path} of broker {id}");
        let Some(dir) = dirs.iter().find(|dir| dir.path == *path) else {
            let known = join(dirs.iter().map(|dir| &dir.path));
            return invalid(format!("there is no {} for {name}: use one of {known}", place()));
        };
        if dir.replica(name).is_some() {
            continue;
        }
        if dir.error_code != 0 || dir.is_cordoned {
            let state = if dir.is_cordoned { "cordoned" } else { "offline" };
            return invalid(format!("{} is {state}: choose another one for {name}", place()));
        }
        let bytes = arriving.entry((*id, path)).or_default();
        *bytes = snapshot.size(name).saturating_add(*bytes);
        if *bytes > room_in(dir) && !may_fill {
            return too_full(&place(), *bytes, room_in(dir));
        }
    }
    Ok(())
}

/// The controller would refuse these partitions with the same words, but start the others.
fn foreseen_refusals(
    args: &ReassignArgs,
    plan: &Plan,
    current: &Plan,
    snapshot: &Snapshot,
) -> BTreeMap<NamedPartition, RequestError> {
    let refusals = plan.replicas.iter().filter_map(|(name, ids)| {
        let moving = snapshot.moving.get(name);
        let factor = moving.map_or(current.replicas[name].len(), |it| it.target().len());
        let cordoned = ids.iter().filter(|id| snapshot.brokers[id].state() == State::Barred).min();
        let detail = match cordoned {
            Some(id) => format!(
                ": The manual partition assignment includes broker {id}, but all its log directories are cordoned."
            ),
            None if args.disallow_replication_factor_change && factor != ids.len() => {
                format!(": The replication factor is changed from {factor} to {}", ids.len())
            }
            None => return None,
        };
        let (what, code) = (name.to_string(), ErrorCode::InvalidReplicaAssignment.code());
        Some((name.clone(), RequestError::ErrorResponse { what, code, detail }))
    });
    refusals.collect()
}

fn set_throttles(
    args: &ReassignArgs,
    plan: &Plan,
    current: &Plan,
    snapshot: &Snapshot,
    admin: &mut Admin,
    out: &mut Output<'_>,
) -> Result<(), CommandError> {
    let [rate, log_dir_rate] = rates(args);
    out.set("throttle", rate);
    out.set("log_dir_throttle", log_dir_rate);
    if rate.or(log_dir_rate).is_some() {
        out.line(
            "Warning: You must run --verify periodically, until the reassignment completes, to ensure the throttle is removed.",
        )?;
    }
    if let Some(rate) = rate {
        let mut moves = snapshot.moving.clone();
        for (name, target) in &plan.replicas {
            let origin = moves.get(name).map_or(current.replicas[name].clone(), |it| it.origin());
            moves.insert(name.clone(), Reassignment::between(&origin, target));
        }
        throttle_replicas(&moves, admin)?;
        let ids: BTreeSet<_> = moves.values().flat_map(|it| &it.replicas).collect();
        let is_running = |id: &&NodeId| snapshot.brokers.get(id).is_some_and(|it| it.is_running);
        for id in ids.into_iter().filter(is_running) {
            let changes = RATES.map(|key| (key, Some(rate.to_string())));
            requests::change_broker(admin, *id, changes.into())?;
        }
        out.line(format!("The inter-broker throttle limit was set to {rate} B/s"))?;
    }
    if let Some(rate) = log_dir_rate {
        for id in plan.log_dirs.keys().map(|(id, _)| *id).collect::<BTreeSet<_>>() {
            requests::change_broker(admin, id, vec![(LOG_DIR_RATE, Some(rate.to_string()))])?;
        }
        out.line(format!("The replica-alter-dir throttle limit was set to {rate} B/s"))?;
    }
    Ok(())
}

fn throttle_replicas(moves: &Reassignments, admin: &mut Admin) -> Result<(), RequestError> {
    let changes = requests::throttled_replicas(moves).into_iter().map(|(topic, lists)| {
        let values = THROTTLED_REPLICAS.into_iter().zip(lists.map(|items| Some(join(items))));
        (topic, values.collect())
    });
    requests::change_topics(admin, &changes.collect::<Vec<_>>())
}
