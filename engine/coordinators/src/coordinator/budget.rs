//! Limits the memory for the state of groups. All shards share one counter, so any coordinator can use the whole limit.
//!
//! Coordinators ask before a call adds state, and report their estimated size afterwards. Loading and deleting never ask.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

const LOGGED_ID_BYTES_MAX: usize = 255;

/// What needs memory. The number says by how many eighths it may exceed the limit, so that abandoned groups do not stop running ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Growth {
    /// A group that does not exist yet.
    NewGroup = 0,
    /// Offsets, partitions or a topology, which outlast the members of their group.
    Lasting = 1,
    /// A member that joins an existing group.
    NewMember = 3,
    /// The subscription or the assignment of a member.
    Member = 4,
}

/// The refusal of further state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the broker's memory for groups is used up (delete unused groups, or raise millrace.group.memory.bytes)"
)]
pub struct BudgetExceeded;

#[derive(Debug, Default)]
struct Usage {
    current: AtomicUsize,
    /// The usage after the last load of a coordinator, until the usage is within the limit again.
    loaded: AtomicUsize,
}

/// `millrace.group.memory.bytes`. Clones share their usage. The default has no limit.
#[derive(Debug, Clone)]
pub struct StateBudget {
    bytes_max: usize,
    usage: Arc<Usage>,
}

impl Default for StateBudget {
    fn default() -> Self {
        Self::new(usize::MAX)
    }
}

/// Compares the setting, not the usage.
impl PartialEq for StateBudget {
    fn eq(&self, other: &Self) -> bool {
        self.bytes_max == other.bytes_max
    }
}

impl Eq for StateBudget {}

impl StateBudget {
    /// Creates an unused budget.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, usage: Arc::default() }
    }

    /// The estimated memory of all coordinators. Bytes.
    #[must_use]
    pub fn used(&self) -> usize {
        self.usage.current.load(Relaxed)
    }

    /// Whether `bytes` may be added. Existing groups also have their reserve if more than the limit was loaded, as after a failover.
    pub(crate) fn has_room(&self, growth: Growth, bytes: usize) -> bool {
        let loaded = if growth == Growth::NewGroup { 0 } else { self.usage.loaded.load(Relaxed) };
        let ceiling =
            self.bytes_max.max(loaded).saturating_add(self.bytes_max / 8 * growth as usize);
        bytes == 0 || self.used().saturating_add(bytes) <= ceiling
    }

    /// Also logs a refusal, because the responses of the classic protocol have no message.
    pub(crate) fn check(
        &self,
        group: &str,
        growth: Growth,
        bytes: usize,
    ) -> Result<(), BudgetExceeded> {
        if self.has_room(growth, bytes) {
            return Ok(());
        }
        let group = &group[..group.floor_char_boundary(LOGGED_ID_BYTES_MAX)];
        tracing::warn!(
            group,
            used_bytes = self.used(),
            limit_bytes = self.bytes_max,
            "request refused: {BudgetExceeded}"
        );
        Err(BudgetExceeded)
    }
}

/// The part of a budget that one coordinator uses, until it is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    pub(crate) budget: StateBudget,
    current: usize,
}

impl Charge {
    pub(crate) const fn new(budget: StateBudget) -> Self {
        Self { budget, current: 0 }
    }

    pub(crate) fn set(&mut self, bytes: usize) {
        // Most calls change no size, and then do not write to memory that the shards share.
        if bytes == self.current {
            return;
        }
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.current, bytes));
        self.budget.usage.current.fetch_add(change, Relaxed);
        if self.budget.used() <= self.budget.bytes_max {
            self.budget.usage.loaded.store(0, Relaxed);
        }
    }

    /// Notes that stored state has been added, which could not be refused.
    pub(crate) fn mark_loaded(&self) {
        if self.current > 0 {
            self.budget.usage.loaded.fetch_max(self.budget.used(), Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
