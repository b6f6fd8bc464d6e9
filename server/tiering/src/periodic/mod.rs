//! Starts the uploads, confirmations and deletions of all partitions, once in every `remote.log.manager.task.interval.ms`.
//!
//! A round waits only for the shards. Everything else runs in tasks of each partition, so that a stuck one delays no other.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use futures_lite::future::yield_now;
use millrace_engine::shard::tiering::{ListTieredLogs, TieredLog};
use millrace_formats::types::{Nanos, TopicPartition};

use crate::expiry::Expiry;
use crate::job::Job;
use crate::upload::{PartitionUploads, Uploads};
use crate::{Tiering, local_log, ownership};

pub(crate) async fn run(tiering: Rc<Tiering>) {
    let host = Rc::clone(&tiering.host);
    let node = Rc::new(Node {
        uploads: Uploads::new(Rc::clone(&tiering)),
        expiry: Expiry::new(Rc::clone(&tiering)),
        lease: Job::default(),
        deleted_topics: Job::default(),
        failed_download: Job::default(),
        tiering,
    });
    let mut replicas = Replicas::new();
    while !host.is_stopping() {
        node.round(&mut replicas).await;
        host.sleep_ms(host.settings().task_interval_ms.max(1)).await;
    }
}

/// What the tasks of all partitions share.
struct Node {
    tiering: Rc<Tiering>,
    uploads: Uploads,
    expiry: Expiry,
    lease: Job,
    deleted_topics: Job,
    failed_download: Job,
}

#[derive(Default)]
struct Replica {
    uploads: PartitionUploads,
    expiry: Job,
}

type Replicas = BTreeMap<TopicPartition, Rc<Replica>>;

impl Node {
    async fn round(self: &Rc<Self>, replicas: &mut Replicas) {
        let host = &self.tiering.host;
        let node = Rc::clone(self);
        host.spawn(async move {
            let action = || "write to the object store".to_owned();
            node.lease.run(action, ownership::ensure(&node.tiering)).await;
            let action = || "remove the objects of deleted topics".to_owned();
            node.deleted_topics.run(action, node.expiry.remove_deleted_topics()).await;
            let action = || "read from the object store".to_owned();
            node.failed_download.run(action, node.tiering.retry_failed_download()).await;
        });
        self.expiry.forget_finished_deletions();
        let image = host.image();
        replicas.retain(|partition, _| image.topics.partition(*partition).is_some());
        let logs = self.list_logs(replicas).await;
        let described = host.now();
        let mut stats = BTreeMap::new();
        for log in logs {
            let replica = replicas.entry(log.version.partition).or_default();
            if log.is_leader && log.is_tiered {
                stats.insert(log.version.partition, self.uploads.stats(&replica.uploads, &log));
            }
            self.start_tasks(replica, &Rc::new(log), described);
            yield_now().await;
        }
        self.uploads.set_backlog(
            stats.values().filter(|it| !it.is_failing).map(|it| it.pending_bytes).sum(),
        );
        self.tiering.stats.borrow_mut().partitions = stats;
    }

    async fn list_logs(&self, known: &Replicas) -> Vec<TieredLog> {
        let host = &self.tiering.host;
        let mut logs = Vec::new();
        for shard in 0..host.shards() {
            let mut after = None;
            loop {
                let page = host.call(shard, ListTieredLogs { after }).await;
                let Some(last) = page.last() else { break };
                after = Some(last.version.partition);
                logs.extend(page);
            }
        }
        // An operator may reset `remote.log.delete.on.disable` before the objects are gone.
        let listed: BTreeSet<_> = logs.iter().map(|log| log.version.partition).collect();
        for &partition in known.keys().filter(|it| !listed.contains(it)) {
            if self.tiering.catalog.cached(partition).is_some_and(|it| it.iter().next().is_some()) {
                logs.extend(local_log::describe(&**host, partition).await.map(|log| *log));
            }
        }
        logs
    }

    fn start_tasks(self: &Rc<Self>, replica: &Rc<Replica>, log: &Rc<TieredLog>, described: Nanos) {
        let host = &self.tiering.host;
        let shared = || (Rc::clone(self), Rc::clone(replica), Rc::clone(log));
        let (node, replica, log) = shared();
        host.spawn(async move { node.uploads.run(&replica.uploads, &log, described).await });
        let (node, replica, log) = shared();
        if log.is_leader {
            host.spawn(async move {
                let action = || format!("apply retention to {}", local_log::name(&log));
                replica.expiry.run(action, node.expiry.run(&log, described)).await;
            });
        }
    }
}
