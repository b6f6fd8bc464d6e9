//! The state of a simulated machine: tasks, time, and disk operations in flight.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake as TaskWake, Waker};

use crossbeam_queue::SegQueue;
use millrace_formats::types::{Nanos, ShardId};

use super::descriptors::Descriptors;
use super::disk::Disk;
use super::fault::{Faults, OpKind};
use super::hash::hash_combine;
use super::prng::Prng;
use super::socket::Interface;
use super::wire::Wire;
use crate::event::Event;
use crate::memory::Pool;
use crate::shortage::Shortages;
use crate::timers::{TimerDriver, Timers};
use crate::wake::Wake;

/// Free memory that a simulated shard's pool keeps, in bytes.
const POOL_BYTES_MAX: usize = 16 << 20;
/// Longest simulated duration of polling a task, in nanoseconds.
const POLL_NANOS_MAX: u64 = 400;
/// How long an operation can outlast its process, in nanoseconds.
const LATE_OPERATION_NANOS_MAX: u64 = 100_000_000;

type Task = Pin<Box<dyn Future<Output = ()>>>;
type Completion = Box<dyn FnOnce(&World)>;

/// Makes a task runnable.
struct TaskWaker {
    id: u64,
    ready: Arc<SegQueue<u64>>,
}

impl TaskWake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.ready.push(self.id);
    }
}

#[derive(Debug, Default)]
pub(super) struct SimWaker {
    wake_pending: AtomicBool,
}

impl Wake for SimWaker {
    fn wake(&self) {
        self.wake_pending.store(true, Ordering::SeqCst);
    }
}

/// The parts of a shard that outlive its `Env` handles.
pub(super) struct SimShard {
    pub(super) id: ShardId,
    pub(super) pool: Arc<Pool>,
    pub(super) waker: Arc<SimWaker>,
    pub(super) notify: Event,
    pub(super) shortages: Shortages,
    /// None of its tasks runs before this time.
    pub(super) stalled_until: Cell<Nanos>,
    pub(super) messages_delayed_until: Cell<Nanos>,
    /// What a batch of a client costs, and the sum of these costs. Nanoseconds.
    pub(super) batch_cost: Cell<u64>,
    pub(super) cpu_time: Cell<u64>,
}

impl SimShard {
    fn new(id: ShardId) -> Self {
        Self {
            id,
            pool: Pool::new(POOL_BYTES_MAX),
            waker: Arc::new(SimWaker::default()),
            notify: Event::default(),
            shortages: Shortages::default(),
            stalled_until: Cell::default(),
            messages_delayed_until: Cell::default(),
            batch_cost: Cell::default(),
            cpu_time: Cell::default(),
        }
    }
}

pub(super) struct World {
    pub(super) prng: RefCell<Prng>,
    clock: Cell<Nanos>,
    /// What has been added to the wall clock. Milliseconds.
    pub(super) wall_adjustment_ms: Cell<i64>,
    trace: Cell<u64>,
    /// Counts restarts of the machine, so that handles from before the last one are recognized.
    pub(super) incarnation: Cell<u64>,
    pub(super) disk: RefCell<Disk>,
    pub(super) interface: RefCell<Rc<Interface>>,
    pub(super) descriptors: Rc<Descriptors>,
    pub(super) faults: RefCell<Faults>,
    /// The kind of every disk operation so far, by operation number.
    pub(super) op_kinds: RefCell<Vec<OpKind>>,
    pub(super) bytes_read: Cell<usize>,
    /// Files with a failed write or flush.
    pub(super) failed_files: RefCell<Vec<PathBuf>>,
    tasks: RefCell<BTreeMap<u64, (ShardId, Task)>>,
    next_id: Cell<u64>,
    ready: Arc<SegQueue<u64>>,
    /// Tasks taken from `ready`, from which the seed chooses the next one to run.
    runnable: RefCell<Vec<u64>>,
    timers: Timers,
    /// Disk operations by completion time and id.
    in_flight: RefCell<BTreeMap<(Nanos, u64), Completion>>,
    shards: RefCell<BTreeMap<ShardId, Rc<SimShard>>>,
}

impl TimerDriver for Rc<World> {
    fn now(&self) -> Nanos {
        self.clock.get()
    }

    fn timers(&self) -> &Timers {
        &self.timers
    }
}

impl World {
    pub(super) fn new(seed: u64, prng: Prng, start: Nanos, disk: Disk) -> Self {
        Self {
            prng: RefCell::new(prng),
            clock: Cell::new(start),
            wall_adjustment_ms: Cell::new(0),
            trace: Cell::new(seed),
            incarnation: Cell::new(0),
            disk: RefCell::new(disk),
            interface: RefCell::new(Interface::new(Wire::new(seed), Ipv4Addr::LOCALHOST.into())),
            descriptors: Rc::default(),
            faults: RefCell::new(Faults::default()),
            op_kinds: RefCell::default(),
            bytes_read: Cell::new(0),
            failed_files: RefCell::default(),
            tasks: RefCell::new(BTreeMap::new()),
            next_id: Cell::new(0),
            ready: Arc::new(SegQueue::new()),
            runnable: RefCell::new(Vec::new()),
            timers: Timers::new(),
            in_flight: RefCell::new(BTreeMap::new()),
            shards: RefCell::new(BTreeMap::new()),
        }
    }

    /// Returns the state of a shard, which starts with its first use.
    pub(super) fn shard(&self, id: ShardId) -> Rc<SimShard> {
        let mut shards = self.shards.borrow_mut();
        Rc::clone(shards.entry(id).or_insert_with(|| Rc::new(SimShard::new(id))))
    }

    pub(super) fn trace_hash(&self) -> u64 {
        self.trace.get()
    }

    pub(super) fn advance_clock_to(&self, time: Nanos) {
        self.clock.set(self.clock.get().max(time));
    }

    pub(super) fn time(&self) -> Nanos {
        self.clock.get()
    }

    fn allocate_id(&self) -> u64 {
        self.next_id.set(self.next_id.get() + 1);
        self.next_id.get()
    }

    /// Adds an event to the trace hash.
    pub(super) fn trace(&self, event: &[u64]) {
        let mut hash = self.trace.get();
        for &word in event {
            hash = hash_combine(hash, word);
        }
        self.trace.set(hash ^ self.clock.get().0.rotate_left(32));
    }

    pub(super) fn random(&self) -> u64 {
        self.prng.borrow_mut().next_u64()
    }

    fn below(&self, bound: u64) -> u64 {
        self.prng.borrow_mut().below(bound)
    }

    pub(super) fn spawn(&self, shard: ShardId, task: Task) {
        let id = self.allocate_id();
        self.trace(&[1, u64::from(shard), id]);
        self.tasks.borrow_mut().insert(id, (shard, task));
        self.ready.push(id);
    }

    /// Runs `completion` after `nanos` nanoseconds, or never for `u64::MAX`.
    pub(super) fn complete_after(&self, nanos: u64, completion: impl FnOnce(&Self) + 'static) {
        let id = self.allocate_id();
        let at = Nanos(self.clock.get().0.saturating_add(nanos));
        self.in_flight.borrow_mut().insert((at, id), Box::new(completion));
    }

    fn take_due(&self) -> Option<Completion> {
        let mut in_flight = self.in_flight.borrow_mut();
        let first = in_flight.first_entry()?;
        (first.key().0 <= self.clock.get()).then(|| first.remove())
    }

    /// Returns the time of the next completion or timer.
    pub(super) fn next_event(&self) -> Option<Nanos> {
        let operation = self.in_flight.borrow().first_key_value().map(|(key, _)| key.0);
        let operation = operation.filter(|&at| at != Nanos::NEVER);
        match (operation, self.timers.next_deadline()) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        }
    }

    fn deliver_wakeups(&self) {
        for shard in self.shards.borrow().values() {
            if shard.waker.wake_pending.swap(false, Ordering::SeqCst) {
                shard.notify.raise();
            }
        }
    }

    /// Chooses one of the runnable tasks.
    fn take_runnable(&self) -> Option<u64> {
        let mut runnable = self.runnable.borrow_mut();
        while let Some(id) = self.ready.pop() {
            if !runnable.contains(&id) {
                runnable.push(id);
            }
        }
        if runnable.is_empty() {
            return None;
        }
        let at = self.prng.borrow_mut().index(runnable.len());
        Some(runnable.swap_remove(at))
    }

    fn poll(&self, id: u64) {
        // The task may have ended after it was woken.
        let Some((shard, mut task)) = self.tasks.borrow_mut().remove(&id) else { return };
        let stalled_until = self.shards.borrow().get(&shard).map(|it| it.stalled_until.get());
        if let Some(until) = stalled_until.filter(|until| *until > self.time()) {
            self.tasks.borrow_mut().insert(id, (shard, task));
            return self.complete_after(until.0 - self.time().0, move |world| world.ready.push(id));
        }
        self.trace(&[2, id]);
        let waker = Waker::from(Arc::new(TaskWaker { id, ready: Arc::clone(&self.ready) }));
        if task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            self.tasks.borrow_mut().insert(id, (shard, task));
        }
        let spent = self.below(POLL_NANOS_MAX);
        self.clock.set(Nanos(self.clock.get().0 + spent));
    }

    /// Polls one task, completes one operation, or advances the time to the next event. Returns false if
    /// nothing is left to do, so that the world would stay unchanged forever.
    pub(super) fn step(&self) -> bool {
        self.deliver_wakeups();
        self.timers.fire(self.clock.get());
        let due = self.next_event().is_some_and(|at| at <= self.clock.get());
        if due && (self.runnable_is_empty() || self.below(2) == 0) {
            if let Some(completion) = self.take_due() {
                completion(self);
            }
            return true;
        }
        if let Some(id) = self.take_runnable() {
            self.poll(id);
            return true;
        }
        match self.next_event() {
            Some(at) => {
                self.advance_clock_to(at);
                true
            }
            None => false,
        }
    }

    fn runnable_is_empty(&self) -> bool {
        self.ready.is_empty() && self.runnable.borrow().is_empty()
    }

    /// Whether a task can run now, after the wake-ups of other shards.
    pub(super) fn is_runnable(&self) -> bool {
        self.deliver_wakeups();
        !self.runnable_is_empty()
    }

    /// Completes all operations in flight at once.
    pub(super) fn complete_all(&self) {
        loop {
            // The map must not be borrowed during the completion.
            let first = self.in_flight.borrow_mut().pop_first();
            match first {
                Some((_, completion)) => completion(self),
                None => return,
            }
        }
    }

    /// Drops all tasks. Their operations complete at arbitrary times afterwards.
    pub(super) fn abort_tasks_before_operations(&self) {
        let operations = self.in_flight.take();
        self.abort_tasks();
        for completion in operations.into_values() {
            self.complete_after(self.below(LATE_OPERATION_NANOS_MAX), completion);
        }
    }

    /// Drops all tasks and operations, like the end of the process.
    pub(super) fn abort_tasks(&self) {
        // Dropped after the borrow has ended: dropped futures close files and remove timers.
        let tasks = std::mem::take(&mut *self.tasks.borrow_mut());
        drop(tasks);
        let operations = std::mem::take(&mut *self.in_flight.borrow_mut());
        drop(operations);
        self.timers.clear();
        self.runnable.borrow_mut().clear();
        while self.ready.pop().is_some() {}
        self.shards.borrow_mut().clear();
        self.failed_files.borrow_mut().clear();
        self.incarnation.set(self.incarnation.get() + 1);
    }
}
