//! The `sticky` assignor. The numbers of active tasks of any two members differ by at most one. Within that rule a task stays on its
//! member, or else goes to one that has its state. No process gets a task twice, in whichever role.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::layout::TaskRange;
use super::task::{Role, TaskId, TaskOffsets, Tasks};

/// A member as the assignor sees it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) process_id: &'a str,
    /// Its last target.
    pub(super) previous: &'a Tasks,
    /// The tasks whose state its process has on disk.
    pub(super) offsets: Option<&'a TaskOffsets>,
}

/// A task while it is being placed. Members and processes are indexes.
struct Placement {
    id: TaskId,
    is_stateful: bool,
    was_active_on: Option<usize>,
    /// Members that have its state, the most promising first.
    holders: Vec<usize>,
    /// The members that get it, the active one first.
    placed: Vec<usize>,
}

struct Plan {
    targets: Vec<Tasks>,
    /// For each member, its position among those of its process, and that process.
    seats: Vec<(usize, usize)>,
    /// The members by their number of tasks. Ties alternate between processes.
    by_load: BTreeSet<(usize, (usize, usize), usize)>,
}

impl Plan {
    fn new(members: &[Candidate<'_>]) -> Self {
        let mut processes = BTreeMap::new();
        let seat = |member: &Candidate<'_>| {
            let next = processes.len();
            let (size, process) =
                processes.entry(member.process_id.to_owned()).or_insert((0, next));
            *size += 1;
            (*size - 1, *process)
        };
        let seats: Vec<_> = members.iter().map(seat).collect();
        let by_load = seats.iter().enumerate().map(|(member, seat)| (0, *seat, member)).collect();
        Self { targets: vec![Tasks::new(); members.len()], seats, by_load }
    }

    fn load(&self, member: usize) -> usize {
        self.targets[member].len()
    }

    fn may_run(&self, member: usize, task: &Placement) -> bool {
        task.placed.iter().all(|other| self.seats[*other].1 != self.seats[member].1)
    }

    fn least_loaded(&self, task: &Placement) -> Option<usize> {
        self.by_load.iter().map(|(.., member)| *member).find(|member| self.may_run(*member, task))
    }

    fn change(&mut self, member: usize, change: impl FnOnce(&mut Tasks) -> bool) {
        let seat = self.seats[member];
        self.by_load.remove(&(self.load(member), seat, member));
        change(&mut self.targets[member]);
        self.by_load.insert((self.load(member), seat, member));
    }

    fn give(&mut self, member: usize, role: Role, task: &mut Placement) {
        self.change(member, |target| target.insert((role, task.id.clone())));
        task.placed.push(member);
    }

    /// Gives each task to the least loaded members until it has `copies`.
    fn fill(&mut self, role: Role, tasks: &mut [Placement], copies: usize) {
        // One subtopology after the other, so that each is spread evenly.
        tasks.sort_by(|a, b| a.id.cmp(&b.id));
        for task in tasks {
            while task.placed.len() < copies
                && let Some(member) = self.least_loaded(task)
            {
                self.give(member, role, task);
            }
        }
    }

    fn place_active(&mut self, tasks: &mut [Placement]) {
        let members = self.targets.len();
        let (share, mut extra) = (tasks.len() / members, tasks.len() % members);
        sort_by_partition(tasks);
        for is_first_pass in [true, false] {
            for task in tasks.iter_mut().filter(|task| task.placed.is_empty()) {
                let has_room = |member: &usize| self.load(*member) < share + usize::from(extra > 0);
                let preferred =
                    if is_first_pass { task.was_active_on.as_slice() } else { &task.holders };
                if let Some(member) = preferred.iter().copied().find(has_room) {
                    extra -= usize::from(self.load(member) == share);
                    self.give(member, Role::Active, task);
                }
            }
        }
        self.fill(Role::Active, tasks, 1);
    }

    fn place_standby(&mut self, tasks: &mut [Placement], replicas: usize) {
        let active: usize = self.targets.iter().map(Tasks::len).sum();
        let load_max = (active + tasks.len() * replicas).div_ceil(self.targets.len());
        sort_by_partition(tasks);
        for task in &mut *tasks {
            for member in std::mem::take(&mut task.holders) {
                let is_wanted = task.placed.len() <= replicas;
                if is_wanted && self.load(member) < load_max && self.may_run(member, task) {
                    self.give(member, Role::Standby, task);
                }
            }
        }
        self.fill(Role::Standby, tasks, 1 + replicas);
        // The last tasks may have been left with members that were full.
        for task in tasks {
            for at in 1..task.placed.len() {
                let member = task.placed[at];
                if let Some(other) =
                    self.least_loaded(task).filter(|it| self.load(*it) + 1 < self.load(member))
                {
                    self.change(member, |target| target.remove(&(Role::Standby, task.id.clone())));
                    self.change(other, |target| target.insert((Role::Standby, task.id.clone())));
                    task.placed[at] = other;
                }
            }
        }
    }
}

/// In this order, a member that has too many tasks gives up some of each subtopology.
fn sort_by_partition(tasks: &mut [Placement]) {
    tasks.sort_by_key(|task| task.id.partition);
}

/// Returns the target of each member.
pub(super) fn assign(
    members: &[Candidate<'_>],
    subtopologies: &BTreeMap<Arc<str>, TaskRange>,
    standby_replicas: usize,
) -> Vec<Tasks> {
    let mut plan = Plan::new(members);
    let Some(other_processes) = plan.seats.iter().map(|(_, process)| *process).max() else {
        return Vec::new();
    };
    let mut tasks = placements(members, subtopologies);
    plan.place_active(&mut tasks);
    tasks.retain(|task| task.is_stateful);
    plan.place_standby(&mut tasks, standby_replicas.min(other_processes));
    plan.targets
}

fn placements(
    members: &[Candidate<'_>],
    subtopologies: &BTreeMap<Arc<str>, TaskRange>,
) -> Vec<Placement> {
    // A member that has run a task ranks above one that has only reported its state.
    let mut holders = BTreeMap::<&TaskId, Vec<_>>::new();
    for (index, member) in members.iter().enumerate() {
        let offset = |id: &TaskId| Reverse(member.offsets.and_then(|all| all.get(id)).copied());
        let run = member.previous.iter().map(|(role, id)| (*role, id));
        let reported = member.offsets.into_iter().flatten().map(|(id, _)| (Role::Warmup, id));
        for (role, id) in run.chain(reported) {
            holders.entry(id).or_default().push((role, offset(id), index));
        }
    }
    let mut tasks = Vec::new();
    for (subtopology, range) in subtopologies {
        for partition in 0..range.count {
            let id = TaskId { subtopology: Arc::clone(subtopology), partition };
            let mut ranked = holders.remove(&id).unwrap_or_default();
            ranked.sort_unstable();
            tasks.push(Placement {
                id,
                is_stateful: range.is_stateful,
                was_active_on: ranked.first().filter(|it| it.0 == Role::Active).map(|it| it.2),
                holders: ranked.into_iter().map(|(.., member)| member).collect(),
                placed: Vec::new(),
            });
        }
    }
    tasks
}
