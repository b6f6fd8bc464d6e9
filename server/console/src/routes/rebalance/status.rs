//! What each broker holds, and the reassignments in progress, including those of other clients.

use millrace_admin::admin::Admin;
use millrace_admin::reassignment::planner::Move;
use millrace_admin::reassignment::requests;
use millrace_admin::reassignment::snapshot::dirs_of;
use millrace_admin::rebalance::{Load, rate_of_tasks};
use serde::Serialize;

use super::{MOVES_MAX, MoveRow};
use crate::call::{Call, Reply};
use crate::error::ApiError;
use crate::host::{Operation, Resource};
use crate::monitor::Snapshot;
use crate::rebalancer::Run;
use crate::routes::visible::Visible;

#[derive(Serialize)]
struct Balance<'a> {
    notices: &'a [String],
    may_watch: bool,
    may_move: bool,
    brokers: Vec<BrokerRow<'a>>,
    run: Option<Run>,
}

#[derive(Serialize)]
struct BrokerRow<'a> {
    id: i32,
    rack: Option<&'a str>,
    is_fenced: bool,
    load: Load,
}

#[derive(Serialize)]
struct Moves {
    items: Vec<MoveRow>,
    total: usize,
    throttle: Option<u64>,
}

pub(super) fn balance(call: &Call<'_>) -> Result<Reply, ApiError> {
    let visible = Visible::of(call)?;
    let snapshot = &visible.snapshot;
    let brokers = snapshot.brokers.iter().map(|it| &it.metadata);
    let mut brokers: Vec<_> = brokers
        .map(|it| BrokerRow {
            id: it.id,
            rack: it.rack.as_deref(),
            is_fenced: it.is_fenced,
            load: Load::default(),
        })
        .collect();
    for partition in visible.topics().flat_map(|it| &it.topic.partitions) {
        let bytes = partition.log.filter(|_| visible.cluster).map_or(0, |it| it.size_bytes);
        for (position, id) in partition.metadata.replicas.iter().enumerate() {
            if let Some(broker) = brokers.iter_mut().find(|it| it.id == *id) {
                broker.load.add_replica(position, bytes);
            }
        }
    }
    Reply::json(&Balance {
        notices: &snapshot.notices,
        may_watch: visible.cluster,
        may_move: call.may(Operation::Alter, Resource::Cluster, "")?,
        brokers,
        // Its figures are sums over all topics.
        run: call.console.rebalancer.latest(&call.user).filter(|_| visible.is_everything()),
    })
}

pub(super) fn moves(call: &Call<'_>) -> Result<Reply, ApiError> {
    let admin = &mut call.admin();
    let moving = requests::list(admin)?;
    let snapshot = call.console.monitor.snapshot()?;
    let topics: Vec<_> = moving.keys().map(|it| it.topic.as_str()).collect();
    let permitted = call.permitted(Operation::Describe, Resource::Topic, &topics)?;
    let shown = moving.iter().zip(&permitted).filter(|it| *it.1).take(MOVES_MAX);
    let moves = shown.map(|((name, it), _)| {
        let log =
            snapshot.topic(&name.topic).and_then(|it| it.partitions.get(name.index as usize)?.log);
        let bytes = log.map_or(0, |it| it.size_bytes);
        Move { partition: name.clone(), from: it.origin(), to: it.target(), bytes }
    });
    let items = measure(admin, &snapshot, &moves.collect::<Vec<_>>());
    let may_read = call.may(Operation::DescribeConfigs, Resource::Cluster, "")?;
    let mut asked = snapshot.brokers.iter().filter(|it| may_read && it.report.is_some());
    let throttle = asked.find_map(|it| rate_of_tasks(admin, it.metadata.id).ok()?);
    Reply::json(&Moves { items, total: permitted.iter().filter(|it| **it).count(), throttle })
}

/// Asks the destinations what they have copied, except those that send no reports and might hang.
fn measure(admin: &mut Admin, snapshot: &Snapshot, moves: &[Move]) -> Vec<MoveRow> {
    let mut rows: Vec<_> = moves.iter().map(MoveRow::new).collect();
    for broker in &snapshot.brokers {
        let id = broker.metadata.id;
        let arrives = |planned: &&Move| planned.added().any(|it| it == id);
        let names: Vec<_> = moves.iter().filter(arrives).map(|it| it.partition.clone()).collect();
        let is_asked = !names.is_empty() && broker.report.is_some();
        let dirs = if is_asked { dirs_of(admin, id, Some(&names)).ok() } else { None };
        for (planned, row) in moves.iter().zip(&mut rows).filter(|it| arrives(&it.0)) {
            match &dirs {
                Some(dirs) => {
                    row.copied_bytes = row.copied_bytes.saturating_add(planned.bytes_in(dirs))
                }
                None => row.waits_for.push(id),
            }
        }
    }
    rows
}
