//! The fetch sessions of all shards, and their limits.
//!
//! A connection keeps a reference to its session, so it locks the list only to create, close or find one.

#![expect(clippy::disallowed_types, reason = "a client may continue its session on any shard")]

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millrace_formats::codec::Str;
use millrace_formats::types::Nanos;

/// Kafka's `min.incremental.fetch.session.eviction.ms`: a new session can evict one that has been unused
/// for this long, or a smaller one of at least this age.
pub(super) const EVICTION_MS: u64 = 120_000;
/// When partitions do not fit into the cache, sessions that have been unused for this long make room. Clients fetch more often.
pub(super) const ABANDONED_MS: u64 = 10_000;
/// Clients without a session ask for one in each fetch. After a search for a slot has failed, they get none for this long.
pub(super) const FULL_MS: u64 = 100;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A session, with what others may know of it without its lock.
#[derive(Debug)]
pub(super) struct Slot<S> {
    pub id: i32,
    pub user: Str,
    created: Nanos,
    last_used: AtomicU64,
    partitions: AtomicUsize,
    /// `None` once it is removed.
    session: Mutex<Option<S>>,
}

impl<S> Slot<S> {
    /// Uses the session, unless it has been removed. `access` must not add or remove one.
    pub fn with<T>(&self, access: impl FnOnce(&mut S) -> T) -> Option<T> {
        lock(&self.session).as_mut().map(access)
    }

    fn unused_ms(&self, now: Nanos) -> u64 {
        now.ms_since(Nanos(self.last_used.load(Relaxed)))
    }
}

type Slots<S> = BTreeMap<i32, Arc<Slot<S>>>;

#[derive(Debug)]
pub(super) struct Cache<S> {
    slots: Mutex<Slots<S>>,
    sessions_max: usize,
    partitions_max: usize,
    full_until: AtomicU64,
    evictions: AtomicUsize,
    pub partition_count: AtomicUsize,
}

impl<S> Cache<S> {
    pub const fn new(sessions_max: usize, partitions_max: usize) -> Self {
        Self {
            slots: Mutex::new(BTreeMap::new()),
            sessions_max,
            partitions_max,
            full_until: AtomicU64::new(0),
            evictions: AtomicUsize::new(0),
            partition_count: AtomicUsize::new(0),
        }
    }

    pub fn find(&self, id: i32) -> Option<Arc<Slot<S>>> {
        lock(&self.slots).get(&id).cloned()
    }

    /// Within [`Slot::with`], notes a request that leaves a session with `partitions`. Returns whether these fit.
    pub fn record_use(&self, slot: &Slot<S>, now: Nanos, partitions: usize) -> bool {
        slot.last_used.store(now.0, Relaxed);
        let earlier = slot.partitions.swap(partitions, Relaxed);
        if partitions < earlier {
            self.partition_count.fetch_sub(earlier - partitions, Relaxed);
        }
        let added = partitions.saturating_sub(earlier);
        added == 0 || self.partition_count.fetch_add(added, Relaxed) + added <= self.partitions_max
    }

    /// Adds a session that will have `partitions`, if it fits.
    pub fn add(
        &self,
        now: Nanos,
        user: Str,
        (session, partitions): (S, usize),
        random: &mut dyn FnMut() -> u64,
    ) -> Option<Arc<Slot<S>>> {
        if now.0 < self.full_until.load(Relaxed) {
            return None;
        }
        // Declared first, so that the sessions are freed after the lock is released.
        let mut evicted = Vec::new();
        let mut slots = lock(&self.slots);
        while self.partition_count.load(Relaxed) + partitions > self.partitions_max {
            // A client that reconnects may leave its session behind, with thousands of partitions.
            let id = least_recently_used(&slots, now, ABANDONED_MS)?;
            evicted.push(self.evict(&mut slots, id));
        }
        if slots.len() >= self.sessions_max {
            let Some(id) = victim(&slots, now, partitions) else {
                self.full_until.store(now.plus_ms(FULL_MS).0, Relaxed);
                return None;
            };
            evicted.push(self.evict(&mut slots, id));
        }
        let mut ids = std::iter::repeat_with(|| i32::try_from(random() >> 33).unwrap_or_default());
        let id = ids.find(|id| *id != 0 && !slots.contains_key(id))?;
        self.partition_count.fetch_add(partitions, Relaxed);
        let session = Mutex::new(Some(session));
        let slot = Slot {
            id,
            user,
            created: now,
            last_used: now.0.into(),
            partitions: partitions.into(),
            session,
        };
        Some(Arc::clone(slots.entry(id).or_insert(Arc::new(slot))))
    }

    pub fn remove(&self, id: i32) {
        let session = self.take(&mut lock(&self.slots), id);
        self.full_until.store(0, Relaxed);
        drop(session);
    }

    /// The number of sessions, of their partitions, and of evictions since the start.
    pub fn counts(&self) -> [usize; 3] {
        [lock(&self.slots).len(), self.partition_count.load(Relaxed), self.evictions.load(Relaxed)]
    }

    fn evict(&self, slots: &mut Slots<S>, id: i32) -> Option<S> {
        self.evictions.fetch_add(1, Relaxed);
        self.take(slots, id)
    }

    fn take(&self, slots: &mut Slots<S>, id: i32) -> Option<S> {
        let slot = slots.remove(&id)?;
        let session = lock(&slot.session).take();
        self.partition_count.fetch_sub(slot.partitions.load(Relaxed), Relaxed);
        session
    }
}

fn least_recently_used<S>(slots: &Slots<S>, now: Nanos, unused_ms_min: u64) -> Option<i32> {
    let oldest = slots.values().min_by_key(|slot| slot.last_used.load(Relaxed))?;
    (oldest.unused_ms(now) > unused_ms_min).then_some(oldest.id)
}

/// As in Kafka: the least recently used session if that is stale, otherwise the smallest old one if the new one is larger.
fn victim<S>(slots: &Slots<S>, now: Nanos, partitions: usize) -> Option<i32> {
    least_recently_used(slots, now, EVICTION_MS).or_else(|| {
        let old = slots.values().filter(|slot| now.ms_since(slot.created) > EVICTION_MS);
        let (size, id) = old.map(|slot| (slot.partitions.load(Relaxed), slot.id)).min()?;
        (size < partitions).then_some(id)
    })
}
