//! Carries out a plan, a few partitions at a time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use millrace_client::clock::{now, sleep};
use millrace_client::metadata::ClusterMetadata;
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::RequestError;
use millrace_formats::types::NodeId;
use millrace_protocol::ErrorCode;

use super::throttle::Throttle;
use super::{Event, Observer, Progress, Task};
use crate::admin::Admin;
use crate::broker_dirs;
use crate::error::{AdminError, invalid};
use crate::reassignment::planner::Move;
use crate::reassignment::requests::{self, BATCH_MAX, Reassignment, Reassignments};
use crate::reassignment::snapshot::{self, Snapshot};
use crate::text::join;

const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// How long a broker and the controller may disagree.
const METADATA_LAG_MAX: Duration = Duration::from_secs(15);

struct ActiveMove {
    planned: Move,
    /// Since when it is neither in progress nor complete.
    unclear_since: Option<Instant>,
}

pub(super) struct Mover<'a> {
    task: &'a Task,
    admin: &'a mut Admin,
    throttle: &'a mut Throttle,
    queue: VecDeque<Move>,
    active: BTreeMap<NamedPartition, ActiveMove>,
    /// Without the bytes of active moves.
    progress: Progress,
    /// Whether the cluster has changed so that a move of the plan was left out.
    is_outdated: bool,
}

impl<'a> Mover<'a> {
    /// Also takes over the task's reassignments in progress, which an interrupted run has left.
    pub(super) fn new(
        task: &'a Task,
        admin: &'a mut Admin,
        throttle: &'a mut Throttle,
        snapshot: &Snapshot,
        moves: Vec<Move>,
    ) -> Self {
        let adopted = task.own_moves(snapshot);
        let all = || adopted.iter().chain(&moves);
        let progress = Progress {
            moves_total: all().count(),
            bytes_total: all().map(Move::bytes_to_copy).fold(0, u64::saturating_add),
            ..Progress::default()
        };
        let active = adopted.into_iter().map(|planned| {
            (planned.partition.clone(), ActiveMove { planned, unclear_since: None })
        });
        let (active, queue) = (active.collect(), moves.into());
        Self { task, admin, throttle, queue, active, progress, is_outdated: false }
    }

    /// Returns whether every move of the plan was made.
    pub(super) fn run(mut self, observer: &mut Observer<'_>) -> Result<bool, AdminError> {
        let (mut pause, mut report_at, mut is_first) = (POLL_MIN, now(), true);
        while !(self.queue.is_empty() && self.active.is_empty()) {
            observer(Event::Polling)?;
            let moving = requests::list(self.admin)?;
            let next = self.queue.iter().take(BATCH_MAX).map(|it| &it.partition);
            let topics = self.active.keys().chain(next).map(|it| it.topic.as_str()).collect();
            let metadata = snapshot::metadata(self.admin, Some(&topics))?;
            let before = (self.queue.len(), self.active.len());
            // While the end of a move is unclear, a user may just have cancelled the task.
            if self.collect_ended(&moving, &metadata)? {
                let next = self.take_next(&moving, &metadata);
                if !next.is_empty() || std::mem::take(&mut is_first) {
                    self.start(next, &moving)?;
                }
            }
            if now() >= report_at && !(self.queue.is_empty() && self.active.is_empty()) {
                let other_moves = moving.keys().filter(|it| !self.active.contains_key(it)).count();
                observer(Event::Progress(&Progress { other_moves, ..self.measure(&metadata) }))?;
                report_at = now() + REPORT_INTERVAL;
            }
            let has_changed = before != (self.queue.len(), self.active.len());
            pause = if has_changed { POLL_MIN } else { (pause * 3 / 2).min(POLL_MAX) };
            sleep(pause);
        }
        observer(Event::Progress(&self.progress))?;
        Ok(!self.is_outdated)
    }

    /// Returns whether all moves that remain active are in progress.
    fn collect_ended(
        &mut self,
        moving: &Reassignments,
        metadata: &ClusterMetadata,
    ) -> Result<bool, AdminError> {
        let mut is_clear = true;
        for (name, mut active) in std::mem::take(&mut self.active) {
            let replicas = snapshot::find(metadata, &name).map(|it| &it.replica_nodes);
            if moving.get(&name).is_some_and(|it| it.target() == active.planned.to) {
                active.unclear_since = None;
            } else if replicas.is_none_or(|ids| *ids == active.planned.to) {
                // A deleted topic needs no move either.
                self.progress.moves_done += 1;
                let bytes = active.planned.bytes_to_copy();
                self.progress.bytes_done = self.progress.bytes_done.saturating_add(bytes);
                continue;
            } else if now() > *active.unclear_since.get_or_insert_with(now) + METADATA_LAG_MAX {
                return invalid(format!(
                    "another command has cancelled or changed the move of {name} to {}",
                    join(&active.planned.to)
                ));
            } else {
                is_clear = false;
            }
            self.active.insert(name, active);
        }
        Ok(is_clear)
    }

    /// The moves that can start now. All reassignments of the cluster count for the limit, but moves that copy nothing do not.
    fn take_next(&mut self, moving: &Reassignments, metadata: &ClusterMetadata) -> Vec<Move> {
        let copying = moving.values().filter(|it| !it.adding.is_empty()).count();
        let mut free = usize::from(self.task.max_moves).saturating_sub(copying);
        let (mut next, mut waiting) = (Vec::new(), Vec::new());
        for planned in self.queue.drain(..self.queue.len().min(BATCH_MAX)) {
            let copies = usize::from(planned.added().next().is_some());
            let is_possible = snapshot::find(metadata, &planned.partition).is_some_and(|found| {
                let has_destinations = planned.added().all(|id| metadata.node(id).is_some());
                found.replica_nodes == planned.from && found.leader_id >= 0 && has_destinations
            });
            if copies > free || moving.contains_key(&planned.partition) {
                waiting.push(planned);
            } else if is_possible {
                free -= copies;
                next.push(planned);
            } else {
                self.is_outdated = true;
            }
        }
        waiting.into_iter().rev().for_each(|planned| self.queue.push_front(planned));
        next
    }

    fn start(&mut self, next: Vec<Move>, moving: &Reassignments) -> Result<(), RequestError> {
        if !self.task.no_throttle {
            let all = self.active.values().map(|active| &active.planned).chain(&next);
            let copying = all.filter(|it| it.added().next().is_some());
            let moves =
                copying.map(|it| (it.partition.clone(), Reassignment::between(&it.from, &it.to)));
            self.throttle.apply(self.admin, &moves.collect(), moving)?;
        }
        let mut refused = self.request(&next)?;
        for planned in next {
            match refused.remove(&planned.partition) {
                Some(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                    self.is_outdated = true;
                }
                Some(error) => return Err(error),
                None => {
                    let name = planned.partition.clone();
                    self.active.insert(name, ActiveMove { planned, unclear_since: None });
                }
            }
        }
        Ok(())
    }

    /// Returns the partitions that the controller has refused. It learns only from a heartbeat that a broker is no longer cordoned.
    fn request(
        &mut self,
        moves: &[Move],
    ) -> Result<BTreeMap<NamedPartition, RequestError>, RequestError> {
        let mut targets: Vec<_> =
            moves.iter().map(|it| (&it.partition, Some(&it.to[..]))).collect();
        // Outdated metadata can show the extra replica of a reassignment, which must not stay for good.
        let keeps_factor = self.task.goal.replication_factor.is_none();
        let deadline = now() + METADATA_LAG_MAX;
        let may_pass = |it: &RequestError| it.code() == Some(ErrorCode::InvalidReplicaAssignment);
        loop {
            let refused = requests::alter(self.admin, &targets, keeps_factor)?;
            if !refused.values().any(may_pass) || now() >= deadline {
                return Ok(refused);
            }
            targets.retain(|(name, _)| refused.contains_key(name));
            sleep(POLL_MAX);
        }
    }

    /// The progress, including what the active moves have copied.
    fn measure(&mut self, metadata: &ClusterMetadata) -> Progress {
        let mut progress = Progress { moves_active: self.active.len(), ..self.progress.clone() };
        let moves = || self.active.values().map(|active| &active.planned);
        for id in moves().flat_map(Move::added).collect::<BTreeSet<NodeId>>() {
            let Some(node) = metadata.node(id) else {
                progress.stopped_brokers.push(id);
                continue;
            };
            let arriving = || moves().filter(|it| it.added().any(|added| added == id));
            let names: Vec<_> = arriving().map(|it| it.partition.clone()).collect();
            // A broker that does not answer only makes the figure too low.
            let dirs = self
                .admin
                .cluster
                .with_broker(&node.address, |client| broker_dirs::describe(client, Some(&names)));
            for planned in arriving() {
                let copied = dirs.as_ref().map_or(0, |dirs| planned.bytes_in(dirs));
                progress.bytes_done = progress.bytes_done.saturating_add(copied);
            }
        }
        progress
    }
}
