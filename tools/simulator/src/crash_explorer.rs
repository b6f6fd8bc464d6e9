//! Power cuts at every change of the disk. Whenever an operation begins, completes or is flushed,
//! the machine is forked. Each fork loses its power and keeps a different part of the writes that
//! were not durable. A broker recovers from that disk and is compared with the model of that
//! moment. The original broker continues unaffected.
//!
//! A fork is skipped if a broker has already recovered from the same disk state and nothing has
//! been promised since. Skipped forks do not count as power cuts.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use millrace_io::sim::Sim;

use super::context::SimContext;
use super::incarnation;

const FORKS_PER_DISK_CHANGE: u64 = 4;

/// Forks the machine and cuts the power of the forks.
#[derive(Debug)]
pub struct CrashExplorer {
    seed: u64,
    power_cuts_max: u64,
    forks: Cell<u64>,
    /// Forks on whose disk a broker recovered.
    power_cuts: Cell<u64>,
    failed_fork: Cell<Option<u64>>,
    /// Cuts the power of this fork only, and logs its events.
    only_fork: Option<u64>,
    is_enabled: Cell<bool>,
    /// Version of the disk at the last exploration.
    disk_version: Cell<u64>,
    /// Hashes of all disk states from which a broker recovered.
    disk_states: RefCell<BTreeSet<u64>>,
    /// Version of the guarantees at the last exploration, and the disk states recovered since it
    /// changed.
    recovered_since_reply: RefCell<(u64, BTreeSet<u64>)>,
}

impl CrashExplorer {
    /// Creates an explorer for `power_cuts_max` power cuts, or for the single fork `only_fork`.
    pub fn new(seed: u64, power_cuts_max: u64, only_fork: Option<u64>) -> Rc<Self> {
        Rc::new(Self {
            seed,
            power_cuts_max,
            forks: Cell::new(0),
            power_cuts: Cell::new(0),
            failed_fork: Cell::new(None),
            only_fork,
            is_enabled: Cell::new(false),
            disk_version: Cell::new(0),
            disk_states: RefCell::default(),
            recovered_since_reply: RefCell::default(),
        })
    }

    pub fn enable(&self) {
        self.is_enabled.set(true);
    }

    pub fn power_cuts(&self) -> u64 {
        self.power_cuts.get()
    }

    pub fn disk_states(&self) -> BTreeSet<u64> {
        self.disk_states.borrow().clone()
    }

    /// Returns the fork that reproduces the failure, or the next one if none has failed.
    pub fn replay_fork(&self) -> u64 {
        self.failed_fork.get().unwrap_or(self.forks.get())
    }

    /// Returns whether all power cuts have been made.
    pub fn is_done(&self) -> bool {
        match self.only_fork {
            Some(only) => self.forks.get() > only,
            None => self.power_cuts.get() >= self.power_cuts_max,
        }
    }

    /// Forks the machine if its disk has changed since the last step.
    ///
    /// # Errors
    /// Returns the failure that a power cut at this point causes.
    pub fn explore(&self, sim: &Sim, context: &SimContext) -> Result<(), String> {
        let is_same = self.disk_version.replace(sim.disk_version()) == sim.disk_version();
        if is_same || !self.is_enabled.get() {
            return Ok(());
        }
        for _ in 0..if sim.is_durable() { 1 } else { FORKS_PER_DISK_CHANGE } {
            if self.is_done() {
                break;
            }
            let number = self.forks.get();
            self.forks.set(number + 1);
            if self.only_fork.is_none_or(|only| only == number) {
                self.cut_power(sim, context, number)?;
            }
        }
        Ok(())
    }

    /// Returns whether no broker has recovered from this disk state since the last reply to a
    /// client.
    fn is_new_disk_state(&self, disk: u64, context: &SimContext) -> bool {
        let (promised, disks) = &mut *self.recovered_since_reply.borrow_mut();
        if *promised != context.guarantees_version() {
            *promised = context.guarantees_version();
            disks.clear();
        }
        self.disk_states.borrow_mut().insert(disk);
        disks.insert(disk)
    }

    fn cut_power(&self, sim: &Sim, context: &SimContext, number: u64) -> Result<(), String> {
        let seed = self.seed.wrapping_add(number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let fork = sim.fork(seed);
        fork.power_cut();
        if !self.is_new_disk_state(fork.disk_fingerprint(), context) {
            return Ok(());
        }
        self.power_cuts.set(self.power_cuts.get() + 1);
        let fork_context = context.fork(seed.rotate_left(32), self.only_fork.is_some());
        fork_context.trace(|| format!("CUT {number}"));
        incarnation::recover(&fork, &fork_context);
        match fork_context.failure() {
            Some(failure) => {
                self.failed_fork.set(Some(number));
                Err(format!("after power cut {number}: {failure}"))
            }
            None => Ok(()),
        }
    }
}
