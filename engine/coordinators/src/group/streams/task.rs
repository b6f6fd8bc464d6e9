//! The tasks of a streams group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most tasks that a topology may have. One record must be able to hold all of them.
pub const TASKS_MAX: usize = 50_000;
/// The longest id of a subtopology, which is compared for every task. Kafka Streams uses numbers. Bytes.
pub const SUBTOPOLOGY_ID_BYTES_MAX: usize = 255;

/// The work of one subtopology on one partition of each of its source topics.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskId {
    /// The id of the subtopology.
    pub subtopology: Arc<str>,
    /// The partition index.
    pub partition: i32,
}

/// What a member does for a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// It processes the records.
    Active,
    /// It keeps a copy of the state.
    Standby,
    /// It builds up the state in order to become active. Kafka's records and requests have room for that, but it is never assigned.
    Warmup,
}

impl Role {
    /// All roles, in the order of Kafka's fields.
    pub const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];
}

/// A task in a role.
pub type Task = (Role, TaskId);
/// Tasks in their roles.
pub type Tasks = BTreeSet<Task>;
/// For each task, the sum of offsets in its changelogs.
pub type TaskOffsets = BTreeMap<TaskId, i64>;

/// The tasks that have a role, as the partitions of each subtopology. `tasks` are in ascending order.
pub fn by_subtopology<'a>(
    tasks: impl IntoIterator<Item = &'a Task>,
    role: Role,
) -> Vec<(&'a Arc<str>, Vec<i32>)> {
    let mut all: Vec<(&Arc<str>, Vec<i32>)> = Vec::new();
    for (_, id) in tasks.into_iter().filter(|task| task.0 == role) {
        match all.last_mut() {
            Some((last, partitions)) if **last == id.subtopology => partitions.push(id.partition),
            _ => all.push((&id.subtopology, vec![id.partition])),
        }
    }
    all
}

/// The tasks for some partitions of a subtopology.
pub fn tasks_of(role: Role, subtopology: &str, partitions: &[i32]) -> impl Iterator<Item = Task> {
    let subtopology = Arc::<str>::from(subtopology);
    let id = move |&partition: &i32| TaskId { subtopology: Arc::clone(&subtopology), partition };
    partitions.iter().map(move |partition| (role, id(partition)))
}
