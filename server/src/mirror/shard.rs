//! Starts and cancels the fetchers of one shard.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use millrace_engine::rpc::ShardClient;
use millrace_formats::types::{LeaderEpoch, TopicPartition};
use millrace_io::event::{Event, race};

use super::fetcher::{Fetcher, PartitionCopy};
use super::plan::{FetcherId, Plan, Status};
use super::settings::MirrorSettings;
use super::source::Source;
use crate::cluster::connection::HostPort;

/// Cancels a task when it is dropped.
pub(crate) struct TaskGuard(Rc<Event>);

impl TaskGuard {
    pub fn spawn(client: &ShardClient, task: impl Future<Output = ()> + 'static) -> Self {
        let guard = Self(Rc::default());
        let (cancelled, task) = (Rc::clone(&guard.0), Box::pin(task));
        client.env().spawn(async move { race(cancelled.wait(), task).await });
        guard
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.0.raise();
    }
}

struct Running {
    settings: Arc<MirrorSettings>,
    response_bytes: i32,
    copies: BTreeMap<TopicPartition, Rc<PartitionCopy>>,
    _task: TaskGuard,
}

/// The fetchers of one shard, by mirror.
#[derive(Default)]
pub(crate) struct Fetchers(RefCell<BTreeMap<String, BTreeMap<FetcherId, Running>>>);

impl Fetchers {
    /// Replaces the fetchers whose work has changed. They call `notify` if a partition has failed, or may have another leader.
    pub fn apply(&self, client: &ShardClient, mirror: String, plan: Plan, notify: &Rc<dyn Fn()>) {
        let Plan { settings, source_id, response_bytes, assignments } = plan;
        let mut before = self.0.borrow_mut().remove(&mirror).unwrap_or_default();
        let earlier = BTreeMap::from_iter(before.values().flat_map(|it| it.copies.clone()));
        before.retain(|_, running| Arc::ptr_eq(&running.settings, &settings));
        let mut after = BTreeMap::new();
        for (id, tasks) in assignments {
            let old = before.remove(&id);
            let is_same = |old: &Running| {
                old.response_bytes == response_bytes
                    && old.copies.iter().map(|(id, it)| (id, &it.task)).eq(&tasks)
            };
            let mut kept = match old {
                Some(old) if is_same(&old) => {
                    after.insert(id, old);
                    continue;
                }
                old => old.map(|old| old.copies).unwrap_or_default(),
            };
            let copies = BTreeMap::from_iter(tasks.into_iter().map(|(partition, task)| {
                let known = kept.remove(&partition).filter(|copy| copy.task == task);
                (
                    partition,
                    known.unwrap_or_else(|| {
                        Rc::new(PartitionCopy::new(task, earlier.get(&partition)))
                    }),
                )
            }));
            let fetcher = Fetcher {
                client: client.clone(),
                source: Source::new(client.env(), Arc::clone(&settings), Some(&source_id)),
                address: HostPort { host: id.0.clone(), port: id.1 },
                response_bytes,
                copies: copies.clone(),
                notify: Rc::clone(notify),
            };
            let _task = TaskGuard::spawn(client, fetcher.run());
            after.insert(
                id,
                Running { settings: Arc::clone(&settings), response_bytes, copies, _task },
            );
        }
        self.0.borrow_mut().insert(mirror, after);
    }

    pub fn cancel(&self, mirror: &str) {
        self.0.borrow_mut().remove(mirror);
    }

    /// The states of a mirror's partitions, each in one epoch of the local leader.
    pub fn statuses(&self, mirror: &str) -> BTreeMap<(TopicPartition, LeaderEpoch), Status> {
        let all = self.0.borrow();
        let copies =
            all.get(mirror).into_iter().flat_map(BTreeMap::values).flat_map(|it| &it.copies);
        copies
            .map(|(id, copy)| ((*id, copy.task.leader_epoch), copy.status.borrow().clone()))
            .collect()
    }
}
