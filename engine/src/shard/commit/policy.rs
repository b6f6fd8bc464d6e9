//! Decides how all shards of a log directory commit. They share a disk, so only their total says what is best.

use std::collections::BTreeMap;

use millrace_base::limits::{
    SHARED_WAL_BYTES_PER_MS_MAX, SHARED_WAL_HOST_PERCENT_MAX, SHARED_WAL_RETURN_PERCENT,
    STRATEGY_WINDOW_MS,
};
use millrace_formats::types::{Nanos, ShardId};

use super::commit_strategy::{CommitStrategy, StrategySelector};

/// How the shards of a log directory commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// The path of medium-sized appends.
    pub(super) strategy: CommitStrategy,
    /// Whether they all use the write-ahead log of the first shard.
    pub(super) shares_wal: bool,
}

impl Policy {
    /// The policy at the start, with the parts that the settings pin.
    pub(super) fn initial(strategy: Option<CommitStrategy>, shares_wal: Option<bool>) -> Self {
        Self { strategy: strategy.unwrap_or_default(), shares_wal: shares_wal.unwrap_or(true) }
    }
}

/// What a shard has committed in some time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Work {
    /// Time during which a joint commit was running.
    pub(super) busy_nanos: u64,
    pub(super) committed_bytes: u64,
    /// The part of `committed_bytes` for which the strategy matters.
    pub(super) medium_bytes: u64,
    /// By how much the segment files have grown.
    pub(super) segment_bytes: u64,
}

/// The load since sharing was last decided.
#[derive(Debug, Default)]
struct Load {
    started: Nanos,
    committed_bytes: u64,
    /// Time that the host has spent on events.
    working_nanos: u64,
}

impl Load {
    /// Whether it exceeds this share of what a shared log is meant for. So many bytes show a disk that is no basic cloud volume, and
    /// guests would wait for a busy host.
    fn exceeds(&self, now: Nanos, percent: u64) -> bool {
        let ms = now.ms_since(self.started).max(1);
        self.committed_bytes / ms * 100 > SHARED_WAL_BYTES_PER_MS_MAX.get() * percent
            || self.working_nanos / ms / 100 > SHARED_WAL_HOST_PERCENT_MAX * percent
    }
}

/// Chooses the [`Policy`], on the first shard of a log directory.
#[derive(Debug)]
pub(super) struct PolicySelector {
    strategies: StrategySelector,
    /// How long each shard was busy in the window of `strategies`.
    busy_nanos: BTreeMap<ShardId, u64>,
    load: Load,
    shares_wal: bool,
    is_sharing_pinned: bool,
}

impl PolicySelector {
    /// A selector that never changes the parts of the policy that are given.
    pub fn new(strategy: Option<CommitStrategy>, shares_wal: Option<bool>) -> Self {
        Self {
            strategies: StrategySelector::new(strategy),
            busy_nanos: BTreeMap::new(),
            load: Load::default(),
            shares_wal: Policy::initial(strategy, shares_wal).shares_wal,
            is_sharing_pinned: shares_wal.is_some(),
        }
    }

    /// The host has spent this time on events.
    pub fn add_working_time(&mut self, nanos: u64) {
        self.load.working_nanos += nanos;
    }

    /// Counts the work of a shard.
    pub fn add(&mut self, shard: ShardId, work: Work) {
        let (busy, window) =
            (self.busy_nanos.entry(shard).or_default(), &mut self.strategies.window);
        *busy += work.busy_nanos;
        window.busy_nanos = window.busy_nanos.max(*busy);
        window.committed_bytes += work.committed_bytes;
        window.medium_bytes += work.medium_bytes;
        window.segment_bytes += work.segment_bytes;
        self.load.committed_bytes += work.committed_bytes;
    }

    /// Returns the policy from now on.
    pub fn update(&mut self, now: Nanos) -> Policy {
        if self.strategies.update(now) {
            self.busy_nanos.clear();
        }
        if now.ms_since(self.load.started) >= STRATEGY_WINDOW_MS.get() {
            let load = std::mem::replace(&mut self.load, Load { started: now, ..Load::default() });
            if !self.is_sharing_pinned {
                let percent = if self.shares_wal { 100 } else { SHARED_WAL_RETURN_PERCENT };
                self.shares_wal = !load.exceeds(now, percent);
            }
        }
        Policy { strategy: self.strategies.current, shares_wal: self.shares_wal }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets two shards commit this share of the bytes for one window, while the host uses that share of its time.
    fn shares_after(selector: &mut PolicySelector, bytes_percent: u64, time_percent: u64) -> bool {
        let bytes =
            SHARED_WAL_BYTES_PER_MS_MAX.get() * STRATEGY_WINDOW_MS.get() * bytes_percent / 100;
        for shard in 0..2 {
            selector.add(shard, Work { committed_bytes: bytes / 2, ..Work::default() });
        }
        let nanos_max = STRATEGY_WINDOW_MS.get() * 10_000 * SHARED_WAL_HOST_PERCENT_MAX;
        selector.add_working_time(nanos_max * time_percent / 100);
        selector.update(selector.load.started.plus_ms(STRATEGY_WINDOW_MS.get())).shares_wal
    }

    #[test]
    fn log_is_shared_unless_the_disk_or_the_host_has_much_to_do() {
        let mut selector = PolicySelector::new(None, None);
        for (bytes, time, expected) in [
            (95, 95, true),
            (105, 0, false),
            (95, 0, false),
            (50, 50, true),
            (0, 105, false),
            (0, 95, false),
            (0, 0, true),
        ] {
            assert_eq!(shares_after(&mut selector, bytes, time), expected, "{bytes} {time}");
        }
    }

    #[test]
    fn pinned_sharing_does_not_depend_on_the_load() {
        assert!(shares_after(&mut PolicySelector::new(None, Some(true)), 500, 300));
        assert!(!shares_after(&mut PolicySelector::new(None, Some(false)), 0, 0));
    }

    #[test]
    fn strategies_are_tried_if_one_shard_is_always_busy_but_not_if_all_take_turns() {
        let window_nanos = STRATEGY_WINDOW_MS.get() * 1_000_000;
        for (shards, expected) in [(1, CommitStrategy::Direct), (8, CommitStrategy::Wal)] {
            let mut selector = PolicySelector::new(None, None);
            for shard in (0..shards).cycle().take(8) {
                let (busy_nanos, bytes) = (window_nanos / 8, 1 << 20);
                let work = Work {
                    busy_nanos,
                    committed_bytes: bytes,
                    medium_bytes: bytes,
                    segment_bytes: 0,
                };
                selector.add(shard, work);
            }
            assert_eq!(selector.update(Nanos(window_nanos)).strategy, expected);
        }
    }
}
