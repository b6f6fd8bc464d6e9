//! State shared by all tasks of a simulation.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use millrace_base::typed_call::TypedCall;
use millrace_engine::rpc::ShardClient;
use millrace_engine::shard::call::{Acks, Append, AppendItem, AppendOrigin, Call};
use millrace_formats::types::{ShardId, TopicPartition};
use millrace_io::sim::Sim;

use super::crash_explorer::CrashExplorer;
use super::model::{Model, PartitionKey, TopicState};
use super::rng::Rng;
use super::shrink::{Feature, Workload};

/// One in this many seeds uses two log directories.
const TWO_LOG_DIRS_SEED_INTERVAL: u64 = 3;
/// Seeds with these remainders modulo 5 use WAL directories.
const WAL_DIRS_SEEDS: [u64; 2] = [2, 4];

/// Progress of the broker since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The broker does not accept requests yet.
    Starting,
    /// The recovered state is being compared with the model.
    Verifying,
    Working,
}

/// The disk fault that is active.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// No fault, although operations may be slow.
    None,
    IoErrors,
    /// Every operation on the second log directory fails.
    LogDirFailure,
    /// The disk is full, or was in this incarnation of the broker.
    FullDisk,
}

pub type SimClient = ShardClient;

/// A call that waits for its reply. Dropping it marks it as finished.
pub struct PendingCall {
    context: Rc<SimContext>,
    number: u64,
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        self.context.pending_calls.borrow_mut().remove(&self.number);
        self.context.calls_finished.set(self.context.calls_finished.get() + 1);
    }
}

/// Shared state of a simulation.
pub struct SimContext {
    pub rng: Rng,
    pub model: RefCell<Model>,
    pub phase: Cell<Phase>,
    pub disk_fault: Cell<DiskFault>,
    pub log_dir_count: Cell<usize>,
    /// Whether the broker flushes records before it acknowledges them.
    pub fsync: Cell<bool>,
    /// Whether incarnations may have their write-ahead logs on other volumes.
    pub has_wal_dirs: bool,
    /// The shard whose clients run the work that is needed only once.
    pub lead_shard: Cell<ShardId>,
    /// Calls without a reply, by number.
    pending_calls: RefCell<BTreeMap<u64, &'static str>>,
    calls_started: Cell<u64>,
    calls_finished: Cell<u64>,
    failure: RefCell<Option<String>>,
    pub workload: Workload,
    crash_explorer: Option<Rc<CrashExplorer>>,
    is_verbose: bool,
}

impl SimContext {
    /// Creates the context of a new simulation. With `is_verbose`, events are logged to standard
    /// error.
    pub fn new(
        seed: u64,
        is_verbose: bool,
        limits: Workload,
        cutter: Option<Rc<CrashExplorer>>,
    ) -> Rc<Self> {
        let model = Model::default();
        let has_two =
            limits.has(Feature::LogDirs) && seed.is_multiple_of(TWO_LOG_DIRS_SEED_INTERVAL);
        let log_dirs = if has_two { 2 } else { 1 };
        let has_wal_dirs = limits.has(Feature::WalDirs) && WAL_DIRS_SEEDS.contains(&(seed % 5));
        // An operator acts in every second run.
        let limits =
            if seed.is_multiple_of(2) { limits } else { limits.without(Feature::Operator) };
        Self::with_model(
            seed ^ 0x6d69_6c6c_7261_6365,
            is_verbose,
            (limits, cutter),
            (model, log_dirs, has_wal_dirs),
        )
    }

    /// Copies the context for a forked machine that loses its power now. The copy logs only if this
    /// context does too.
    pub fn fork(&self, seed: u64, is_verbose: bool) -> Rc<Self> {
        let mut model = self.model.borrow().clone();
        model.on_crash();
        model.lose_unflushed();
        let known = (model, self.log_dir_count.get(), self.has_wal_dirs);
        Self::with_model(seed, is_verbose && self.is_verbose, (self.workload, None), known)
    }

    fn with_model(
        seed: u64,
        is_verbose: bool,
        (workload, crash_explorer): (Workload, Option<Rc<CrashExplorer>>),
        (model, log_dir_count, has_wal_dirs): (Model, usize, bool),
    ) -> Rc<Self> {
        Rc::new(Self {
            rng: Rng::new(seed),
            model: RefCell::new(model),
            phase: Cell::new(Phase::Starting),
            disk_fault: Cell::new(DiskFault::None),
            log_dir_count: Cell::new(log_dir_count),
            fsync: Cell::new(true),
            has_wal_dirs,
            lead_shard: Cell::new(0),
            pending_calls: RefCell::default(),
            calls_started: Cell::new(0),
            calls_finished: Cell::new(0),
            failure: RefCell::default(),
            workload,
            crash_explorer,
            is_verbose,
        })
    }

    pub fn has_transactions(&self) -> bool {
        [Feature::Operator, Feature::Transactions].into_iter().all(|it| self.workload.has(it))
            && !self.model.borrow().transactions.is_abandoned
    }

    /// Runs up to `steps` simulation steps and stops at the first failure. Returns the number of
    /// steps.
    pub fn run_steps(&self, sim: &Sim, steps: u64) -> u64 {
        let Some(cutter) = &self.crash_explorer else { return sim.run_steps(steps) };
        (0..steps)
            .take_while(|_| {
                let is_going_on = sim.run_steps(1) > 0 && self.failure.borrow().is_none();
                if is_going_on {
                    self.check(cutter.explore(sim, self));
                }
                is_going_on
            })
            .count() as u64
    }

    /// Records the error of a check. Only the first failure is kept.
    pub fn check(&self, result: Result<(), String>) {
        if let Err(what) = result {
            self.trace(|| format!("WRONG: {what}"));
            self.failure.borrow_mut().get_or_insert(what);
        }
    }

    pub fn fail(&self, what: impl Into<String>) {
        self.check(Err(what.into()));
    }

    pub fn failure(&self) -> Option<String> {
        self.failure.borrow().clone()
    }

    /// Logs an event in verbose mode.
    pub fn trace(&self, what: impl FnOnce() -> String) {
        if self.is_verbose {
            eprintln!("{}", what());
        }
    }

    /// Records a failure unless a disk fault explains it.
    pub fn fail_unless_disk_fault(&self, what: impl FnOnce() -> String) {
        if self.disk_fault.get() == DiskFault::None {
            self.fail(what());
        }
    }

    /// Returns whether the active disk fault affects a partition.
    pub fn is_affected_by_disk_fault(&self, client: &SimClient, partition: TopicPartition) -> bool {
        match self.disk_fault.get() {
            DiskFault::None => false,
            DiskFault::IoErrors | DiskFault::FullDisk => true,
            DiskFault::LogDirFailure => {
                let image = client.image();
                let directory = |partition| client.log_dirs().index_for_partition(partition);
                image.topics.partition(partition).and_then(|it| directory(it)) != Some(0)
                    || self.model.borrow().moved_by_hand.contains(&partition)
            }
        }
    }

    /// Records a failure of a partition unless a fault of its disk explains it.
    pub fn fail_unless_affected(
        &self,
        client: &SimClient,
        key: PartitionKey,
        what: impl FnOnce() -> String,
    ) {
        if !self
            .topic_partition(key)
            .is_some_and(|partition| self.is_affected_by_disk_fault(client, partition))
        {
            self.fail(what());
        }
    }

    /// Returns the identity of a partition if its topic's id is known.
    pub fn topic_partition(&self, key: PartitionKey) -> Option<TopicPartition> {
        let topic_id = self.model.borrow().topic(key.topic).id?;
        Some(TopicPartition { topic_id, partition: key.partition })
    }

    /// Returns whether a topic certainly exists and is not being deleted.
    pub fn is_live(&self, key: PartitionKey) -> bool {
        self.model.borrow().topic(key.topic).state == TopicState::Live
    }

    /// Whether a partition may reject requests because it moves to another log directory.
    pub fn may_move(&self, key: PartitionKey) -> bool {
        self.model.borrow().moving_partitions.contains_key(&key)
    }

    /// Registers a call until the returned guard is dropped.
    pub fn start_call(self: &Rc<Self>, what: &'static str) -> PendingCall {
        let number = self.calls_started.get();
        self.calls_started.set(number + 1);
        self.pending_calls.borrow_mut().insert(number, what);
        PendingCall { context: Rc::clone(self), number }
    }

    pub fn calls_started(&self) -> u64 {
        self.calls_started.get()
    }

    /// Returns a number that changes whenever the broker has promised more, by a reply or by
    /// serving clients.
    pub fn guarantees_version(&self) -> u64 {
        self.calls_finished.get() * (Phase::Working as u64 + 1) + self.phase.get() as u64
    }

    /// Returns the oldest unanswered call among the first `count` calls.
    pub fn oldest_pending_call(&self, count: u64) -> Option<&'static str> {
        let waiting = self.pending_calls.borrow();
        waiting.first_key_value().filter(|(number, _)| **number < count).map(|(_, what)| *what)
    }

    /// Chooses the shard whose clients run the work that is needed only once.
    pub fn choose_lead_shard(&self, shards: ShardId) {
        self.lead_shard
            .set(ShardId::try_from(self.rng.below(u64::from(shards))).unwrap_or_default());
    }

    /// Returns a random partition that certainly exists.
    pub fn random_partition(&self) -> Option<PartitionKey> {
        let keys = self.model.borrow().live_partitions();
        self.rng.choose(&keys).copied()
    }

    /// Forgets everything that was in flight.
    pub fn on_crash(&self) {
        self.phase.set(Phase::Starting);
        self.disk_fault.set(DiskFault::None);
        self.model.borrow_mut().on_crash();
    }
}

pub async fn sleep(client: &SimClient, nanos: u64) {
    let now = client.env().now();
    client.env().sleep_until(millrace_formats::types::Nanos(now.0 + nanos)).await;
}

/// The append of a client that waits for all replicas.
pub fn client_append(items: Vec<AppendItem>) -> Append {
    let origin = AppendOrigin::Client { zstd_allowed: true };
    Append { items: items.into(), acks: Acks::All, timeout_ms: 30_000, origin }
}

/// Sends a call to the shard that owns a partition.
pub async fn call_owner<C: TypedCall<Call>>(
    context: &Rc<SimContext>,
    client: &SimClient,
    partition: TopicPartition,
    call: C,
) -> C::Reply {
    let _call = context.start_call("a call to a partition");
    client.call(client.owner(partition), call).await
}
