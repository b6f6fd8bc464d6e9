//! The simulated machine as tests control it.

use std::cell::RefCell;
use std::future::Future;
use std::net::IpAddr;
use std::path::Path;
use std::rc::Rc;

use millrace_base::inject_fault;
use millrace_formats::types::{Nanos, ShardId};

use super::descriptors::Descriptors;
use super::disk::Disk;
use super::env::SimEnv;
use super::fault::{FaultRule, OpKind};
use super::prng::Prng;
use super::socket::Interface;
use super::tree::{self, TreeCopy};
use super::wire::Wire;
use super::world::World;
use crate::env::Env;

/// A run with more steps than this counts as endless.
const STEPS_MAX: u64 = 50_000_000;

/// A future passed to [`Sim::run`] cannot complete, because all tasks wait forever, or does not complete
/// within a reasonable number of steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the simulation stalled at {at:?} after {steps} steps")]
pub struct Stalled {
    /// The simulated time at which the run stopped.
    pub at: Nanos,
    /// Number of steps that the run has taken.
    pub steps: u64,
}

/// A simulated machine. See the [module documentation](super).
pub struct Sim {
    world: Rc<World>,
}

impl Sim {
    /// Creates a machine whose disk contains only the directory `/`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let mut prng = Prng::new(seed);
        let start = Nanos(prng.below(1 << 40));
        Self::from_parts(seed, prng, start, Disk::new())
    }

    /// Creates a second machine with a copy of this one's disk, including data that is not durable, to try
    /// out a power failure at this moment. It does not inherit fault rules or the disk's capacity.
    #[must_use]
    pub fn fork(&self, seed: u64) -> Self {
        let mut disk = self.world.disk.borrow().clone();
        disk.capacity = None;
        Self::from_parts(seed, Prng::new(seed), self.now(), disk)
    }

    fn from_parts(seed: u64, prng: Prng, start: Nanos, disk: Disk) -> Self {
        Self { world: Rc::new(World::new(seed, prng, start, disk)) }
    }

    /// Connects the machine to a network. Until then it has the address 127.0.0.1, and reaches only itself.
    pub fn attach(&self, wire: &Rc<Wire>, address: IpAddr) {
        self.world.interface.replace(Interface::new(Rc::clone(wire), address));
    }

    /// Returns the environment of a shard. It is invalid after [`Sim::kill`] or [`Sim::power_cut`].
    #[must_use]
    pub fn env(&self, shard: ShardId) -> Env {
        Env::Sim(SimEnv::new(Rc::clone(&self.world), self.world.shard(shard)))
    }

    /// Returns the simulated time.
    #[must_use]
    pub fn now(&self) -> Nanos {
        self.world.time()
    }

    /// Returns a hash of everything that has happened so far.
    #[must_use]
    pub fn trace_hash(&self) -> u64 {
        self.world.trace_hash()
    }

    /// Returns the number of disk operations started so far.
    #[must_use]
    pub fn disk_ops(&self) -> u64 {
        self.world.op_kinds.borrow().len() as u64
    }

    /// Returns how many bytes have been read with direct I/O so far.
    #[must_use]
    pub fn disk_bytes_read(&self) -> usize {
        self.world.bytes_read.get()
    }

    /// Returns the kinds of all disk operations started so far. The index is the operation's number, as in
    /// [`FaultRule::Nth`].
    #[must_use]
    pub fn op_kinds(&self) -> Vec<OpKind> {
        self.world.op_kinds.borrow().clone()
    }

    /// Returns a number that changes whenever a power failure could have a new outcome: when a write starts,
    /// completes, or is flushed.
    #[must_use]
    pub fn disk_version(&self) -> u64 {
        self.world.disk.borrow().version
    }

    /// Whether everything on the disk is durable, so that a power failure would lose nothing.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        self.world.disk.borrow().is_durable()
    }

    /// Returns a hash of the directories and file contents that programs see.
    #[must_use]
    pub fn disk_fingerprint(&self) -> u64 {
        self.world.disk.borrow().fingerprint()
    }

    /// Makes operations fail that match `rule`.
    pub fn add_fault(&self, rule: FaultRule) {
        self.world.faults.borrow_mut().add(rule);
    }

    /// Returns descriptions of the faults that have occurred.
    #[must_use]
    pub fn triggered_faults(&self) -> Vec<String> {
        self.world.faults.borrow().triggered.clone()
    }

    /// Removes all fault rules.
    pub fn clear_faults(&self) {
        self.world.faults.borrow_mut().clear();
    }

    /// Returns the file descriptors of the process.
    #[must_use]
    pub fn descriptors(&self) -> &Descriptors {
        &self.world.descriptors
    }

    /// Limits the total size of all files in bytes.
    pub fn set_disk_capacity(&self, bytes: Option<u64>) {
        self.world.disk.borrow_mut().capacity = bytes;
    }

    /// Makes every write need free space, also one that overwrites, as on btrfs.
    pub fn copy_on_write(&self) {
        self.world.disk.borrow_mut().copies_on_write = true;
    }

    /// Copies a directory with everything below it as hard links, like `cp -al`, in an instant and durably.
    pub fn link_tree(&self, from: &Path, to: &Path) {
        self.world.disk.borrow_mut().link_tree(from, to);
    }

    /// Copies a directory in an instant, as programs see it. The copy is empty if there is no such directory.
    #[must_use]
    pub fn copy_tree(&self, dir: &Path) -> TreeCopy {
        tree::copy(&self.world.disk.borrow(), dir)
    }

    /// Replaces a directory other than the root with what a copy has in its place, and flushes the whole disk.
    ///
    /// # Errors
    /// If a file is in the place of a directory.
    pub fn replace_tree(&self, dir: &Path, copy: &TreeCopy) -> std::io::Result<()> {
        let now_ms = self.env(0).wall_ms();
        tree::replace(&mut self.world.disk.borrow_mut(), dir, copy, now_ms)
    }

    /// Runs all tasks until `future` completes, and returns its output.
    ///
    /// # Errors
    /// The future will never complete.
    pub fn run<T: 'static>(&self, future: impl Future<Output = T> + 'static) -> Result<T, Stalled> {
        let result = Rc::new(RefCell::new(None));
        let cell = Rc::clone(&result);
        let task = async move { drop(cell.replace(Some(future.await))) };
        self.world.spawn(0, Box::pin(task));
        let mut steps = 0;
        loop {
            if let Some(value) = result.borrow_mut().take() {
                return Ok(value);
            }
            if steps == STEPS_MAX || !self.world.step() {
                return Err(Stalled { at: self.now(), steps });
            }
            steps += 1;
        }
    }

    /// Runs for up to `steps` steps, which allows tests to stop anywhere. In a step one task is polled, one
    /// operation completes, or the time advances. Returns a smaller number if nothing is left to do.
    pub fn run_steps(&self, steps: u64) -> u64 {
        (0..steps).take_while(|_| self.world.step()).count() as u64
    }

    /// Returns when the machine continues if nothing happens outside of it; `None` if it waits forever.
    #[must_use]
    pub fn next_event(&self) -> Option<Nanos> {
        if self.world.is_runnable() { Some(self.now()) } else { self.world.next_event() }
    }

    /// Runs until the simulated time has reached `deadline`.
    pub fn run_until(&self, deadline: Nanos) {
        while self.now() < deadline {
            let soon = self.next_event().is_some_and(|at| at <= deadline);
            if !soon || !self.world.step() {
                self.world.advance_clock_to(deadline);
            }
        }
    }

    /// Lets time pass without running anything, as for a stopped process or a suspended machine.
    pub fn suspend_until(&self, time: Nanos) {
        self.world.advance_clock_to(time);
    }

    /// Lets no task of a shard run for this many nanoseconds, as if its thread were not scheduled. Its disk operations complete.
    pub fn stall_shard(&self, shard: ShardId, nanos: u64) {
        self.world.shard(shard).stalled_until.set(Nanos(self.now().0 + nanos));
    }

    /// Lets a shard work on without the messages of other shards for this many nanoseconds, instead of any earlier delay.
    pub fn delay_messages(&self, shard: ShardId, nanos: u64) {
        let shard = self.world.shard(shard);
        shard.messages_delayed_until.set(Nanos(self.now().0 + nanos));
        self.world.complete_after(nanos, move |_| shard.notify.raise());
    }

    /// Changes the wall clock, but not the monotonic one.
    pub fn adjust_wall_clock(&self, ms: i64) {
        self.world.wall_adjustment_ms.set(self.world.wall_adjustment_ms.get() + ms);
    }

    /// Kills the process, as SIGKILL does. Disk operations in flight still complete, before the next process starts: that one waits for
    /// the lock on its log directories, which lasts as long as they do.
    pub fn kill(&self) {
        if inject_fault!(ReleaseLockEarly) {
            self.world.abort_tasks_before_operations();
        } else {
            self.world.complete_all();
            self.world.abort_tasks();
        }
        self.world.disk.borrow_mut().close_all_handles();
        self.world.trace(&[3]);
    }

    /// Cuts the power and restarts the machine. Any part of the data that was not flushed may be lost.
    pub fn power_cut(&self) {
        self.world.interface.replace_with(|interface| interface.cut_power());
        self.world.abort_tasks();
        let mut prng = self.world.prng.borrow_mut();
        self.world.disk.borrow_mut().power_cut(&mut prng);
        drop(prng);
        self.world.trace(&[4]);
    }
}

impl Drop for Sim {
    fn drop(&mut self) {
        // Breaks the reference cycle between the world and its tasks.
        self.world.abort_tasks();
    }
}

impl std::fmt::Debug for Sim {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sim").field("now", &self.now()).finish_non_exhaustive()
    }
}
