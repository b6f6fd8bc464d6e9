//! Limits the memory for the state of groups and producers. All shards share a counter, so any of them can use the whole limit.
//!
//! Coordinators and partitions ask before a call adds state, and report their estimated size afterwards. Loading, replicating and
//! deleting never ask.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicUsize};

use millrace_formats::types::ProducerId;

const LOGGED_ID_BYTES_MAX: usize = 255;

/// What needs memory. The number says by how many eighths it may exceed the limit, so that abandoned state does not stop running clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Growth {
    /// A group or a producer that does not exist yet.
    Newcomer = 0,
    /// Offsets, partitions or a topology, which outlast the members of their group.
    Lasting = 1,
    /// A partition that a producer has not written to yet.
    FurtherPartition = 2,
    /// A member that joins an existing group.
    NewMember = 3,
    /// The subscription or the assignment of a member, or a further partition of an open transaction.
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

/// A limit such as `millrace.group.memory.bytes`. Clones share their usage. The default has no limit.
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

    /// The estimated memory on all shards. Bytes.
    #[must_use]
    pub fn used(&self) -> usize {
        self.usage.current.load(Relaxed)
    }

    /// Whether `bytes` may be added. Existing clients also have their reserve if more than the limit was loaded, as after a failover.
    #[must_use]
    pub fn has_room(&self, growth: Growth, bytes: usize) -> bool {
        let loaded = if growth == Growth::Newcomer { 0 } else { self.usage.loaded.load(Relaxed) };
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

/// `millrace.producer.memory.bytes`. The default has no limit.
#[derive(Debug, Clone, Default)]
pub struct ProducerBudget {
    /// For what partitions remember of producers, and for transactional ids.
    pub producers: StateBudget,
    /// For the partitions of open transactions, which therefore continue however many producers there are.
    pub open_transactions: StateBudget,
    /// Only these producers may use the reserve. Newcomers can get their ids from other brokers.
    pub known: KnownProducers,
}

/// Controllers assign ids to brokers in ascending blocks of this size.
const ID_BLOCK: ProducerId = 1_000;
const KNOWN_BLOCKS: usize = 1_024;

/// Tells the producers that are at least as old as those which have written to this broker. Clones share their content.
#[derive(Debug, Clone)]
pub struct KnownProducers {
    /// For each block, the id after the highest known one. A much later block takes the place of an earlier one.
    ends: Arc<[AtomicI64]>,
}

impl Default for KnownProducers {
    fn default() -> Self {
        Self { ends: (0..KNOWN_BLOCKS).map(|_| AtomicI64::new(0)).collect() }
    }
}

impl KnownProducers {
    fn end(&self, id: ProducerId) -> &AtomicI64 {
        &self.ends[(id / ID_BLOCK).unsigned_abs() as usize % KNOWN_BLOCKS]
    }

    /// Notes that a partition has a record of the producer.
    pub fn add(&self, id: ProducerId) {
        self.end(id).fetch_max(id.saturating_add(1), Relaxed);
    }

    /// What a further partition of the producer counts as.
    #[must_use]
    pub fn growth(&self, id: ProducerId) -> Growth {
        if id < self.end(id).load(Relaxed) { Growth::FurtherPartition } else { Growth::Newcomer }
    }
}

impl ProducerBudget {
    /// What an operator can do when it is used up.
    pub const REMEDY: &str = "let applications reuse their producers, lower producer.id.expiration.ms or \
        transactional.id.expiration.ms, or raise millrace.producer.memory.bytes";

    /// Creates an unused budget. With its reserves, it takes about one and a half times `bytes_max`.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        let open_transactions = StateBudget::new(bytes_max / 4);
        Self {
            producers: StateBudget::new(bytes_max),
            open_transactions,
            known: KnownProducers::default(),
        }
    }
}

/// The part of a budget that one coordinator or shard uses, until it is dropped.
#[derive(Debug)]
pub struct Charge {
    /// The whole budget.
    pub budget: StateBudget,
    current: usize,
}

impl Charge {
    /// Creates a charge of no bytes.
    #[must_use]
    pub const fn new(budget: StateBudget) -> Self {
        Self { budget, current: 0 }
    }

    /// The charged bytes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.current
    }

    /// Changes the charged bytes.
    pub fn set(&mut self, bytes: usize) {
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
    pub fn mark_loaded(&self) {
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
