//! How busy the shards are, and what the balancer has done about it. Any thread can read this without waking a shard.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize};

use millrace_base::limits::{HANDOVER_PAUSE_MS_MAX, LOAD_SAMPLE_MS};
use millrace_formats::types::{Nanos, ShardId};

use crate::shard::stats::{MoveReason, MoveStats};

/// A shard with this load is saturated.
pub(crate) const SATURATED: f64 = 0.85;
/// A shard with a higher load gets no work of a saturated one, if that can be avoided.
pub(crate) const HAS_ROOM: f64 = 0.7;
/// A shard below this load needs no attention.
pub(crate) const BUSY: f64 = 0.5;
/// If a shard stays saturated for so long, moving partitions has not helped.
const OVERLOADED_MS: u64 = 4_000;
/// How many shards without partitions are woken at a time. More would delay the active shards that share their cores.
pub(crate) const UNUSED_WAKE_UPS_MAX: usize = 4;

/// Clones share the state.
#[derive(Debug, Clone)]
pub struct ShardLoads {
    shards: Arc<[ShardLoad]>,
    broker: Arc<BrokerLoad>,
}

#[derive(Debug, Default)]
struct BrokerLoad {
    active_shards: AtomicUsize,
    /// The first so many shards may take the connections of others.
    usable_shards: AtomicU16,
    is_followed: AtomicBool,
    is_moving: AtomicBool,
    inventories: AtomicUsize,
}

/// While it exists, the balancer postpones its next move.
#[derive(Debug)]
pub struct InventoryGuard(Arc<BrokerLoad>);

impl InventoryGuard {
    /// A move takes longer only on a shard that is saturated or stuck. The inventory then begins anyway.
    pub const WAIT_MS_MAX: u64 = 2 * HANDOVER_PAUSE_MS_MAX;

    /// Whether a move has begun earlier, so that a partition could be found on two shards, or on none.
    #[must_use]
    pub fn must_wait(&self) -> bool {
        self.0.is_moving.load(SeqCst)
    }
}

impl Drop for InventoryGuard {
    fn drop(&mut self) {
        self.0.inventories.fetch_sub(1, SeqCst);
    }
}

#[derive(Debug, Default)]
struct ShardLoad {
    /// The bits of the last sample.
    share: AtomicU64,
    /// Until when it counts.
    expires: AtomicU64,
    /// The last time at which the shard was not saturated.
    unsaturated: AtomicU64,
    is_active: AtomicBool,
    expects_partitions: AtomicBool,
    departures: [AtomicU64; MoveReason::ALL.len()],
    pauses: AtomicU64,
    pause_ns: AtomicU64,
    pause_ns_max: AtomicU64,
}

impl ShardLoads {
    pub(crate) fn new(shards: usize) -> Self {
        Self { shards: (0..shards).map(|_| ShardLoad::default()).collect(), broker: Arc::default() }
    }

    fn of(&self, shard: ShardId) -> &ShardLoad {
        &self.shards[usize::from(shard)]
    }

    pub(crate) fn set(&self, shard: ShardId, time: Range<Nanos>, share: f64) {
        let own = self.of(shard);
        // A saturated shard has long iterations, between which it takes its samples.
        let lasts_ms = 2 * time.end.ms_since(time.start) + LOAD_SAMPLE_MS;
        own.share.store(share.to_bits(), Relaxed);
        own.expires.store(time.end.plus_ms(lasts_ms).0, Relaxed);
        if share < SATURATED {
            own.unsaturated.store(time.end.0, Relaxed);
        }
    }

    /// The part of a core that a shard has used lately. One that sleeps takes no samples.
    pub(crate) fn get(&self, shard: ShardId, now: Nanos) -> f64 {
        let own = self.of(shard);
        let is_current = now.0 <= own.expires.load(Relaxed);
        if is_current { f64::from_bits(own.share.load(Relaxed)) } else { 0.0 }
    }

    /// Whether a shard is too busy to take back the connections that it has given away.
    #[must_use]
    pub fn lacks_room(&self, shard: ShardId, now: Nanos) -> bool {
        self.get(shard, now) > HAS_ROOM
    }

    /// The shards that can take connections of `shard`, if that has been saturated for long.
    pub fn relief_for(&self, shard: ShardId, now: Nanos) -> impl Iterator<Item = ShardId> {
        let is_overloaded = self.get(shard, now) >= SATURATED
            && now.ms_since(Nanos(self.of(shard).unsaturated.load(Relaxed))) >= OVERLOADED_MS;
        let usable = if is_overloaded { self.broker.usable_shards.load(Relaxed) } else { 0 };
        (0..usable).filter(move |other| self.get(*other, now) < BUSY)
    }

    /// From now on, the balancer wants to hear of loads.
    pub(crate) fn follow(&self) {
        self.broker.is_followed.store(true, Relaxed);
    }

    pub(crate) fn is_followed(&self) -> bool {
        self.broker.is_followed.load(Relaxed)
    }

    pub(crate) fn set_usable_shards(&self, count: ShardId) {
        self.broker.usable_shards.store(count, Relaxed);
    }

    /// Only the shard itself says whether it has partitions.
    #[inline]
    pub(crate) fn set_active(&self, shard: ShardId, is_active: bool) {
        if self.is_active(shard) == is_active {
            return;
        }
        self.of(shard).is_active.store(is_active, Relaxed);
        match is_active {
            true => self.broker.active_shards.fetch_add(1, Relaxed),
            false => self.broker.active_shards.fetch_sub(1, Relaxed),
        };
    }

    /// Whether a shard has partitions.
    pub(crate) fn is_active(&self, shard: ShardId) -> bool {
        self.of(shard).is_active.load(Relaxed)
    }

    /// The number of shards that have partitions, and at least one.
    #[must_use]
    pub fn active_shards(&self) -> usize {
        self.broker.active_shards.load(Relaxed).max(1)
    }

    /// All shards, in groups to be asked one after the other: the active ones together, and then a few of the others at a time.
    #[must_use]
    pub fn groups_to_wake(&self) -> Vec<Vec<ShardId>> {
        let all = (0..).take(self.shards.len());
        let (active, unused): (Vec<_>, Vec<_>) = all.partition(|it| self.is_active(*it));
        std::iter::once(active).chain(unused.chunks(UNUSED_WAKE_UPS_MAX).map(Vec::from)).collect()
    }

    /// Begins to list the partitions or groups of all shards.
    #[must_use]
    pub fn begin_inventory(&self) -> InventoryGuard {
        self.broker.inventories.fetch_add(1, SeqCst);
        InventoryGuard(Arc::clone(&self.broker))
    }

    /// Announces a move or its end. Returns whether an inventory is being taken.
    pub(crate) fn set_moving(&self, is_moving: bool) -> bool {
        self.broker.is_moving.store(is_moving, SeqCst);
        self.broker.inventories.load(SeqCst) > 0
    }

    /// While this is set, a shard does not close its files.
    pub(crate) fn set_expects_partitions(&self, shard: ShardId, expects: bool) {
        self.of(shard).expects_partitions.store(expects, SeqCst);
    }

    pub(crate) fn expects_partitions(&self, shard: ShardId) -> bool {
        self.of(shard).expects_partitions.load(SeqCst)
    }

    /// Counts partitions that have left a shard together.
    pub(crate) fn count_move(
        &self,
        from: ShardId,
        reason: MoveReason,
        partitions: usize,
        pause_ns: u64,
    ) {
        let own = self.of(from);
        own.departures[reason as usize].fetch_add(partitions as u64, Relaxed);
        own.pauses.fetch_add(1, Relaxed);
        own.pause_ns.fetch_add(pause_ns, Relaxed);
        own.pause_ns_max.fetch_max(pause_ns, Relaxed);
    }

    /// The statistics of all shards, in their order.
    pub fn all_stats(&self, now: Nanos) -> impl Iterator<Item = MoveStats> {
        (0..).zip(self.shards.iter()).map(move |(shard, _)| self.stats(shard, now))
    }

    pub(crate) fn stats(&self, shard: ShardId, now: Nanos) -> MoveStats {
        let own = self.of(shard);
        MoveStats {
            load_permille: (self.get(shard, now) * 1_000.0) as u64,
            departures: own.departures.each_ref().map(|count| count.load(Relaxed)),
            pauses: own.pauses.load(Relaxed),
            pause_ns: own.pause_ns.load(Relaxed),
            pause_ns_max: own.pause_ns_max.load(Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_shards_are_woken_together_and_others_a_few_at_a_time() {
        let loads = ShardLoads::new(12);
        [0, 1, 2, 3, 7].into_iter().for_each(|shard| loads.set_active(shard, true));
        assert_eq!(loads.groups_to_wake(), [&[0, 1, 2, 3, 7][..], &[4, 5, 6, 8], &[9, 10, 11]]);
    }

    #[test]
    fn only_lasting_saturation_gets_relief_from_usable_shards_with_little_load() {
        let (loads, at) = (ShardLoads::new(5), |second: u64| Nanos(0).plus_ms(1_000 * second));
        loads.set_usable_shards(4);
        for second in 1..10 {
            loads.set(0, at(second - 1)..at(second), if second > 2 { 1.0 } else { 0.8 });
            loads.set(2, at(second - 1)..at(second), 0.6);
            let expected = if second >= 6 { &[1, 3][..] } else { &[] };
            assert_eq!(Vec::from_iter(loads.relief_for(0, at(second))), expected, "{second}");
        }
        assert_eq!((loads.get(0, at(11)), loads.get(0, at(12))), (1.0, 0.0));
    }
}
