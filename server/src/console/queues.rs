//! Bounded queues from the console's threads to the shards. Probes and metrics have their own, so a slow page cannot delay them.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use crossbeam_queue::ArrayQueue;
use millrace_console::host::HostError;
use millrace_console::report::{Answer, Query};
use millrace_engine::boot::{BrokerSignals, InventoryGuard};
use millrace_formats::types::ShardId;

use super::reports;
use super::worker::{Job, JobResult, Task, Worker};
use crate::api::relay::Refusal;
use crate::api::{Broker, RequestError, trends};
use crate::http::AdminState;
use crate::protocol::ErrorCode;

/// The most jobs that wait for a shard. Each has a blocked thread, so only a stuck shard has that many.
const JOBS_MAX: usize = 64;
/// How long a shard may take for a job that needs no other broker.
pub(super) const SHARD_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a waiting thread checks for a shutdown.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A thread waits this much longer than its job may take, because the shard knows more about a timeout.
const GRACE: Duration = Duration::from_millis(500);

/// A queue for each shard. Clones share them.
#[derive(Clone)]
pub(crate) struct ConsoleQueues {
    shards: Arc<[Queue]>,
    /// Weak, because the admin port owns the console. A simulated broker has none.
    node: Arc<OnceLock<Weak<AdminState>>>,
}

struct Queue {
    shard: ShardId,
    tasks: ArrayQueue<Task>,
    /// Set once the shard serves the queue.
    signals: OnceLock<BrokerSignals>,
}

impl ConsoleQueues {
    pub(super) fn new(shards: ShardId) -> Self {
        let queue =
            |shard| Queue { shard, tasks: ArrayQueue::new(JOBS_MAX), signals: OnceLock::new() };
        Self { shards: (0..shards.max(1)).map(queue).collect(), node: Arc::default() }
    }

    /// Makes reports include the health and the disks of the node.
    pub(crate) fn set_node(&self, node: &Arc<AdminState>) {
        self.node.get_or_init(|| Arc::downgrade(node));
    }

    /// Makes a shard serve this node's console, and those of other brokers.
    pub(crate) fn serve(&self, broker: &Rc<Broker>) {
        let queues = self.clone();
        broker.reporter.get_or_init(|| Arc::new(move |query: &[u8]| queues.encoded_report(query)));
        let node = Arc::clone(&self.node);
        broker
            .node_conditions
            .get_or_init(|| Box::new(move || Some(node.get()?.upgrade()?.conditions())));
        if self.node.get().is_some() {
            trends::watch(broker);
        }
        let (queues, client) = (self.clone(), broker.client.clone());
        let worker = Rc::new(Worker::new(Rc::clone(broker)));
        // Not in the task, which may first run after the broker has announced that it is ready.
        self.queue(client.shard().into()).signals.get_or_init(|| client.signals().clone());
        broker.client.env().spawn(async move {
            let queue = queues.queue(client.shard().into());
            loop {
                client.wake_up().wait_as_console().await;
                while let Some(task) = queue.tasks.pop() {
                    client.env().spawn(Rc::clone(&worker).run(task));
                }
            }
        });
    }

    /// Runs a job on the shard that `key` selects, and waits for its result. [`Job`] names the type.
    pub(super) fn call<T: 'static>(
        &self,
        key: usize,
        job: Job,
        timeout: Duration,
    ) -> Result<T, HostError> {
        typed(self.queue(key).push(job, timeout)?.wait())
    }

    /// Asks all shards, and joins their parts on this thread.
    pub(super) fn report(&self, query: &Query) -> Result<Answer, HostError> {
        let inventory: InventoryGuard = self.call(0, Job::BeginInventory, SHARD_TIMEOUT)?;
        let (query, mut parts) = (Arc::new(query.clone()), BTreeMap::new());
        for group in self.running()?.loads.groups_to_wake() {
            let mut all = Vec::new();
            for shard in group {
                let job = Job::Report(Arc::clone(&query));
                all.push((shard, self.queue(shard.into()).push(job, SHARD_TIMEOUT)?));
            }
            for (shard, pending) in all {
                parts.insert(shard, typed(pending.wait())?);
            }
        }
        drop(inventory);
        let node = self.node.get().and_then(Weak::upgrade);
        Ok(reports::join(node.as_deref(), &query, parts.into_values().collect()))
    }

    /// Fails unless the broker serves clients.
    pub(super) fn running(&self) -> Result<&BrokerSignals, HostError> {
        self.queue(0).running()
    }

    fn encoded_report(&self, query: &[u8]) -> Result<Bytes, Refusal> {
        let Ok(query) = Query::decode(query) else {
            return Err((
                ErrorCode::UnsupportedVersion,
                "its release lacks this report".to_owned(),
            ));
        };
        let answer = self
            .report(&query)
            .map_err(|error| (ErrorCode::BrokerNotAvailable, error.to_string()))?;
        Ok(answer.encode().into())
    }

    fn queue(&self, key: usize) -> &Queue {
        &self.shards[key % self.shards.len()]
    }
}

impl Queue {
    fn running(&self) -> Result<&BrokerSignals, HostError> {
        match self.signals.get() {
            None => Err(unavailable("the broker is starting")),
            Some(it) if it.shutdown.has_started() => Err(stopping()),
            Some(it) if it.suspension.is_active() => {
                Err(HostError::Unavailable(RequestError::Suspended.to_string()))
            }
            Some(it) => Ok(it),
        }
    }

    fn push(&self, job: Job, timeout: Duration) -> Result<Pending<'_>, HostError> {
        let signals = self.running()?;
        let ((reply, result), waiter) = (sync_channel(1), Arc::new(()));
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let task = Task { job, timeout_ms, reply, waiter: Arc::downgrade(&waiter) };
        self.tasks.push(task).map_err(|_full| unavailable("the broker is overloaded"))?;
        signals.watchdog.wake(self.shard);
        Ok(Pending { signals, result, timeout, _waiter: waiter })
    }
}

/// A job in a queue. If this is dropped before the job starts, it never does.
struct Pending<'a> {
    signals: &'a BrokerSignals,
    result: Receiver<JobResult>,
    timeout: Duration,
    _waiter: Arc<()>,
}

impl Pending<'_> {
    fn wait(self) -> JobResult {
        for _ in 0..self.timeout.saturating_add(GRACE).as_millis() / POLL_INTERVAL.as_millis() {
            match self.result.recv_timeout(POLL_INTERVAL) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Timeout) if !self.signals.shutdown.has_started() => {}
                Err(_) => return Err(stopping()),
            }
        }
        Err(unavailable("a shard of the broker does not respond"))
    }
}

fn typed<T: 'static>(result: JobResult) -> Result<T, HostError> {
    Ok(*result?.downcast().expect("the caller expects the type that its job names"))
}

fn stopping() -> HostError {
    unavailable("the broker is shutting down")
}

fn unavailable(text: &str) -> HostError {
    HostError::Unavailable(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::simulated_broker;

    #[test]
    fn shard_accepts_jobs_before_its_task_has_run() {
        simulated_broker::run_with_defaults(None, |client| async move {
            let queues = ConsoleQueues::new(1);
            assert!(queues.running().is_err());

            queues.serve(&client.broker);

            assert!(queues.running().is_ok());
        });
    }
}
