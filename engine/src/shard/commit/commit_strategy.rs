//! Finds out which way of committing medium-sized appends is the fastest.
//!
//! That depends on whether the bandwidth of the disk, its operations per second, its latency or the processor is the limit, and on how
//! clients spread their records. So shards under heavy load try each strategy, and keep the one with the highest throughput.

use millrace_base::limits::{
    SATURATED_TIME_PERCENT, SLOW_STRATEGY_RETRY_MS, STRATEGY_TRIAL_WINDOWS_MAX,
    STRATEGY_TRIAL_WINDOWS_MIN, STRATEGY_WARMUP_MS, STRATEGY_WINDOW_MS,
};
use millrace_formats::types::Nanos;

/// How a shard commits the appends of a partition that have between [`millrace_base::limits::DIRECT_APPEND_BYTES_MIN`] and
/// [`millrace_base::limits::DIRECT_APPEND_BYTES_MAX`] bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CommitStrategy {
    /// Through the write-ahead log: one operation for all partitions, but each byte is written twice.
    #[default]
    Wal,
    /// Directly in the segments of all partitions at once.
    Direct,
    /// Directly, a few partitions at a time. The others collect more appends meanwhile, so this takes fewer operations. If it still
    /// takes too many, some commits use the write-ahead log.
    Mixed,
}

impl CommitStrategy {
    /// All strategies, in the order of their first trials.
    pub const ALL: [Self; 3] = [Self::Wal, Self::Direct, Self::Mixed];

    /// The name in `millrace.commit.strategy` and in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Wal => "wal",
            Self::Direct => "direct",
            Self::Mixed => "mixed",
        }
    }

    /// Decides between strategies with about the same throughput, as when clients send at a constant rate. Writing once is better than
    /// writing twice, and appends wait less if partitions do not take turns. The margin over the log exceeds the usual noise of a window.
    const fn bonus_percent(self) -> u64 {
        match self {
            Self::Wal => 0,
            Self::Direct => 17,
            Self::Mixed => 15,
        }
    }
}

/// What has happened since the last decision.
#[derive(Debug, Default)]
pub(super) struct Window {
    started: Nanos,
    /// Time during which a joint commit was running, on the shard with the longest.
    pub busy_nanos: u64,
    pub committed_bytes: u64,
    /// The part of `committed_bytes` for which the strategy matters.
    pub medium_bytes: u64,
    /// By how much the segment files have grown.
    pub segment_bytes: u64,
}

impl Window {
    /// Bytes that are only in the write-ahead log count half, because the disk has to write them again.
    fn bytes_per_ms(&self, now: Nanos) -> u64 {
        (self.committed_bytes + self.segment_bytes) / 2 / now.ms_since(self.started).max(1)
    }

    /// Whether commits have followed each other almost without a pause, and another strategy would have changed many of them.
    fn is_saturated(&self, now: Nanos) -> bool {
        let nanos = now.0.saturating_sub(self.started.0);
        self.busy_nanos >= nanos / 100 * SATURATED_TIME_PERCENT.get()
            && self.medium_bytes > self.committed_bytes / 4
    }
}

#[derive(Debug, Clone, Copy)]
struct Estimate {
    bytes_per_ms: u64,
    updated: Nanos,
}

/// Chooses a [`CommitStrategy`] for one window at a time.
#[derive(Debug, Default)]
pub(super) struct StrategySelector {
    pub current: CommitStrategy,
    pub window: Window,
    /// Whether the configuration has chosen the strategy.
    is_pinned: bool,
    /// By strategy. `None` if it has not been tried with this load.
    estimates: [Option<Estimate>; CommitStrategy::ALL.len()],
    /// Whether the strategy has just changed, so that the window is not measured.
    is_warming_up: bool,
    windows_since_trial: u32,
    trials: u32,
}

impl StrategySelector {
    /// A selector that never leaves the strategy `pinned`, if there is one.
    pub fn new(pinned: Option<CommitStrategy>) -> Self {
        Self { current: pinned.unwrap_or_default(), is_pinned: pinned.is_some(), ..Self::default() }
    }

    /// Chooses the next strategy if the window is long enough. Returns whether it was.
    pub fn update(&mut self, now: Nanos) -> bool {
        let window_ms =
            if self.is_warming_up { STRATEGY_WARMUP_MS.get() } else { STRATEGY_WINDOW_MS.get() };
        if now.ms_since(self.window.started) < window_ms {
            return false;
        }
        let (window, before) = (std::mem::take(&mut self.window), self.current);
        if !self.is_warming_up && !self.is_pinned {
            self.choose(now, &window);
        }
        self.is_warming_up = self.current != before;
        self.window.started = now;
        true
    }

    fn choose(&mut self, now: Nanos, window: &Window) {
        let measured = window.bytes_per_ms(now);
        let estimate = &mut self.estimates[self.current as usize];
        // An estimate from before a pause of this strategy is replaced. Otherwise a single window only adjusts it.
        let ongoing = estimate.filter(|estimate| estimate.updated == window.started);
        let expected = ongoing.map_or(measured, |estimate| estimate.bytes_per_ms);
        *estimate = Some(Estimate { bytes_per_ms: (3 * expected + measured) / 4, updated: now });
        let has_load_changed = !(expected / 2..=expected * 2).contains(&measured);
        tracing::debug!(strategy = ?self.current, bytes_per_ms = measured, "measured commits");
        if has_load_changed || (self.current == CommitStrategy::Wal && !window.is_saturated(now)) {
            *self = Self::default();
        } else {
            self.current = self.next_trial(now).unwrap_or_else(|| self.fastest());
        }
    }

    /// The strategy with the oldest estimate, if it is time to try it. Trials get rarer while the load stays the same.
    fn next_trial(&mut self, now: Nanos) -> Option<CommitStrategy> {
        let updated =
            |strategy: &CommitStrategy| self.estimates[*strategy as usize].map(|e| e.updated);
        let half_of_best = self.bytes_per_ms(self.fastest()) / 2;
        let may_be_tried = |strategy: &CommitStrategy| {
            self.bytes_per_ms(*strategy) >= half_of_best
                || updated(strategy)
                    .is_none_or(|at| now.ms_since(at) >= SLOW_STRATEGY_RETRY_MS.get())
        };
        let oldest = CommitStrategy::ALL.into_iter().filter(may_be_tried).min_by_key(updated)?;
        if updated(&oldest).is_none() {
            return Some(oldest);
        }
        let interval = STRATEGY_TRIAL_WINDOWS_MIN << self.trials;
        if self.windows_since_trial < interval {
            self.windows_since_trial += 1;
            return None;
        }
        self.windows_since_trial = 0;
        self.trials += u32::from(interval < STRATEGY_TRIAL_WINDOWS_MAX);
        Some(oldest)
    }

    fn fastest(&self) -> CommitStrategy {
        let score = |strategy: &CommitStrategy| {
            self.bytes_per_ms(*strategy) * (100 + strategy.bonus_percent())
        };
        CommitStrategy::ALL.into_iter().max_by_key(score).unwrap_or_default()
    }

    fn bytes_per_ms(&self, strategy: CommitStrategy) -> u64 {
        self.estimates[strategy as usize].map_or(0, |estimate| estimate.bytes_per_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs windows in which the strategies reach these rates, and returns how often each one was used.
    fn run(
        selector: &mut StrategySelector,
        windows: u32,
        rates: [u64; 3],
        change: impl Fn(&mut Window, CommitStrategy),
    ) -> [u32; 3] {
        let mut counts = [0; 3];
        for _ in 0..windows {
            if selector.is_warming_up {
                selector.update(selector.window.started.plus_ms(STRATEGY_WARMUP_MS.get()));
            }
            counts[selector.current as usize] += 1;
            let bytes = rates[selector.current as usize] * 1_000 * STRATEGY_WINDOW_MS.get();
            let started = selector.window.started;
            selector.window = Window {
                started,
                busy_nanos: STRATEGY_WINDOW_MS.get() * 1_000_000,
                committed_bytes: bytes,
                medium_bytes: bytes,
                segment_bytes: bytes,
            };
            change(&mut selector.window, selector.current);
            selector.update(started.plus_ms(STRATEGY_WINDOW_MS.get()));
        }
        counts
    }

    #[test]
    fn fastest_strategy_is_found_also_when_the_disk_changes() {
        let mut selector = StrategySelector::default();
        for (rates, fastest) in [
            ([300, 200, 150], CommitStrategy::Wal),
            ([60, 65, 110], CommitStrategy::Mixed),
            // The strategy in use does not notice this change.
            ([60, 150, 110], CommitStrategy::Direct),
            // A constant rate.
            ([51, 50, 50], CommitStrategy::Direct),
        ] {
            run(&mut selector, 3 * STRATEGY_TRIAL_WINDOWS_MAX, rates, |_, _| ());
            let counts = run(&mut selector, 1_000, rates, |_, _| ());
            assert!(counts[fastest as usize] >= 985, "{rates:?}: {counts:?}");
        }
    }

    #[test]
    fn only_a_much_slower_strategy_waits_longer_for_its_next_trial() {
        for (rates, trials) in [([100, 80, 120], [2, 2]), ([40, 80, 120], [1, 3])] {
            let [log, direct, _] = run(&mut StrategySelector::default(), 50, rates, |_, _| ());
            assert_eq!([log, direct], trials, "{rates:?}");
        }
    }

    #[test]
    fn log_gains_nothing_by_postponing_writes_to_segments() {
        let postpone = |window: &mut Window, strategy| {
            if strategy == CommitStrategy::Wal {
                window.segment_bytes = 0;
            }
        };
        let counts = run(&mut StrategySelector::default(), 100, [120, 100, 50], postpone);
        assert!(counts[CommitStrategy::Direct as usize] >= 85, "{counts:?}");
    }

    #[test]
    fn time_after_a_change_of_the_strategy_is_not_measured() {
        let mut selector = StrategySelector::default();
        run(&mut selector, 1, [60; 3], |_, _| ());
        selector.update(selector.window.started.plus_ms(STRATEGY_WINDOW_MS.get()));
        assert_eq!(selector.current, CommitStrategy::Direct);
        assert!(selector.estimates[CommitStrategy::Direct as usize].is_none());
    }

    #[test]
    fn nothing_is_tried_if_the_disk_keeps_up_or_appends_are_small() {
        let (mut selector, rates) = (StrategySelector::default(), [10, 20, 30]);
        assert_eq!(run(&mut selector, 50, rates, |w, _| w.busy_nanos /= 2), [50, 0, 0]);
        assert_eq!(run(&mut selector, 50, rates, |w, _| w.medium_bytes /= 10), [50, 0, 0]);
    }

    #[test]
    fn pinned_strategy_is_kept_although_others_are_faster() {
        for pinned in CommitStrategy::ALL {
            let mut rates = [100; 3];
            rates[pinned as usize] = 10;
            let counts = run(&mut StrategySelector::new(Some(pinned)), 50, rates, |_, _| ());
            assert_eq!(counts[pinned as usize], 50);
        }
    }

    #[test]
    fn log_is_used_again_as_soon_as_the_load_ends() {
        let mut selector = StrategySelector::default();
        run(&mut selector, 50, [60, 65, 110], |_, _| ());
        assert_eq!(run(&mut selector, 10, [1, 1, 1], |w, _| w.busy_nanos = 0), [9, 0, 1]);
    }
}
