//! Decides from the loads of the shards of one log directory how many are active, and which give work to others.
//!
//! A load is a part of a core. The thresholds leave a gap, so that no move causes the opposite one.

use std::collections::VecDeque;

use millrace_base::limits::LOAD_SAMPLE_MS;
use millrace_formats::types::Nanos;

use crate::shard::stats::MoveReason;
use crate::shard_loads::{BUSY, HAS_ROOM, SATURATED};

/// The load of a busy shard may be so many times the mean.
const UNEVEN: f64 = 1.12;
/// The highest sum of loads that is packed on one shard, where it shrinks, because no request crosses threads any more.
const PACKED_ON_ONE: f64 = 0.75;
/// The highest mean load after packing on several shards.
const PACKED: f64 = 0.65;
/// A lower load is the housekeeping of idle partitions.
const IDLE: f64 = 0.01;

/// Over how many samples a shard has to be saturated. Clients that wait for its flushes make single ones lower.
const SATURATED_SAMPLES: usize = 3;
/// For how many samples in a row a shard has to be busier than the others.
const UNEVEN_SAMPLES: usize = 12;
/// For how long fewer shards must have been enough. The time doubles with each packing, because the load may return, or a partition
/// may be unable to move. It is reset when a packing has lasted for the longest such time.
const CALM_MS_MIN: u64 = 20_000;
const CALM_MS_MAX: u64 = 640_000;

/// Whether the balancer has to wake up for a shard with partitions and this load. `is_first` is whether it is the first of its directory.
pub(crate) fn is_worth_a_look(load: f64, is_first: bool) -> bool {
    load >= if is_first { BUSY } else { IDLE }
}

/// How many shards of a log directory are active, and how many may be.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub active: usize,
    pub fewest: usize,
    pub most: usize,
}

/// What to do. Shards are counted within their log directory.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Plan {
    /// Move this part of a shard's work.
    Shift { from: usize, to: usize, share: f64, reason: MoveReason },
    /// Empty all shards but this many.
    Pack(usize),
}

#[derive(Debug)]
pub(super) struct Policy {
    /// By shard, its last loads since it has given or taken work, the newest first.
    samples: Vec<VecDeque<f64>>,
    /// For how many milliseconds fewer shards would have been enough, and how many. Only samples count, because a suspended process has
    /// not seen its load.
    calm: Option<(u64, usize)>,
    calm_ms: u64,
    /// The time and the number of shards of a packing that still lasts.
    packed: Option<(Nanos, usize)>,
    previous_sum: f64,
}

impl Policy {
    pub fn new(shards: usize) -> Self {
        let samples = vec![VecDeque::new(); shards];
        Self { samples, calm: None, calm_ms: CALM_MS_MIN, packed: None, previous_sum: 0.0 }
    }

    /// Whether no plan can follow before a shard reports its load.
    pub fn is_settled(&self, bounds: Bounds) -> bool {
        bounds.active <= bounds.fewest
            && self.samples.iter().all(|it| it.front().is_none_or(|load| *load < BUSY))
    }

    /// Takes a sample of each shard.
    pub fn observe(&mut self, now: Nanos, loads: &[f64], bounds: Bounds) -> Vec<Plan> {
        for (samples, load) in self.samples.iter_mut().zip(loads) {
            samples.truncate(UNEVEN_SAMPLES - 1);
            samples.push_front(*load);
        }
        self.packed.take_if(|(_, shards)| bounds.active > *shards);
        if self.packed.take_if(|(time, _)| now.ms_since(*time) >= CALM_MS_MAX).is_some() {
            self.calm_ms = CALM_MS_MIN;
        }
        if let Some(shards) = self.calm_for(loads.iter().sum(), bounds) {
            (self.calm, self.packed) = (None, Some((now, shards)));
            self.calm_ms = CALM_MS_MAX.min(2 * self.calm_ms);
            self.samples.iter_mut().for_each(VecDeque::clear);
            return vec![Plan::Pack(shards)];
        }
        let shifts = self.shifts(bounds);
        for shift in &shifts {
            let Plan::Shift { from, to, .. } = *shift else { continue };
            self.samples[from].clear();
            self.samples[to].clear();
        }
        shifts
    }

    /// The number of shards that would have been enough for long, if it is lower than that of the active ones.
    fn calm_for(&mut self, sum: f64, bounds: Bounds) -> Option<usize> {
        // A single sample may be that of a checkpoint.
        let sum = sum.min(std::mem::replace(&mut self.previous_sum, sum));
        let needed = if sum <= PACKED_ON_ONE { 1 } else { (sum / PACKED).ceil() as usize };
        let needed = needed.min(bounds.most).max(bounds.fewest);
        let (ms, most) = self.calm.unwrap_or((0, needed));
        self.calm = (needed < bounds.active).then_some((ms + LOAD_SAMPLE_MS, most.max(needed)));
        self.calm.filter(|_| ms >= self.calm_ms).map(|(_, most)| most)
    }

    /// Pairs the busiest shards with the least busy ones, or with shards that sleep.
    fn shifts(&self, Bounds { active, most, .. }: Bounds) -> Vec<Plan> {
        // The oldest sample can be from before a move.
        let mean_of = |samples: &VecDeque<f64>| {
            let count = (samples.len() - 1).max(1);
            samples.iter().take(count).sum::<f64>() / count as f64
        };
        let mut loads = Vec::from_iter(self.samples[..active].iter().map(mean_of).zip(0..));
        let mean = loads.iter().map(|(load, _)| load).sum::<f64>() / active as f64;
        loads.sort_by(|a, b| a.0.total_cmp(&b.0));
        let (mut loads, mut sleeping) = (VecDeque::from(loads), active..most);
        let mut shifts = Vec::new();
        while let Some((load, from)) = loads.pop_back() {
            let is_above = |limit: f64, count: usize| {
                let samples = &self.samples[from];
                samples.len() >= count && samples.iter().take(count).all(|it| *it >= limit)
            };
            let recent: f64 = self.samples[from].iter().take(SATURATED_SAMPLES).sum();
            let reason = if is_above(HAS_ROOM, SATURATED_SAMPLES)
                && recent >= SATURATED * SATURATED_SAMPLES as f64
            {
                MoveReason::Saturated
            } else if is_above(BUSY.max(UNEVEN * mean), UNEVEN_SAMPLES) {
                MoveReason::Uneven
            } else {
                continue;
            };
            let load = if reason == MoveReason::Saturated { load.max(SATURATED) } else { load };
            let is_lighter = |limit: f64| {
                move |(other, to): &mut (f64, usize)| {
                    let samples = &self.samples[*to];
                    other.max(samples[0]) <= limit && samples.len() >= SATURATED_SAMPLES
                }
            };
            let has_room = loads.front().is_some_and(|(other, _)| *other <= HAS_ROOM);
            let target = match reason {
                MoveReason::Saturated if has_room => loads.pop_front_if(is_lighter(HAS_ROOM)),
                MoveReason::Saturated if !sleeping.is_empty() => {
                    sleeping.next().map(|to| (0.0, to))
                }
                _ if is_above(UNEVEN * mean, UNEVEN_SAMPLES) => {
                    loads.pop_front_if(is_lighter(mean))
                }
                _ => None,
            };
            let shift =
                |(other, to)| Plan::Shift { from, to, share: (load - other) / 2.0 / load, reason };
            shifts.extend(target.map(shift));
        }
        shifts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns each plan with its second. `total` has the load at a second, which the active shards share equally.
    fn run(
        seconds: u64,
        mut active: usize,
        most: usize,
        total: impl Fn(u64) -> f64,
    ) -> Vec<(u64, usize)> {
        let (mut policy, mut changes) = (Policy::new(15), Vec::new());
        for ms in (0..seconds * 1_000).step_by(LOAD_SAMPLE_MS as usize) {
            let each = (total(ms / 1_000) / active as f64).min(1.0);
            let loads =
                Vec::from_iter((0..15).map(|shard| if shard < active { each } else { 0.0 }));
            for plan in
                policy.observe(Nanos(0).plus_ms(ms), &loads, Bounds { active, fewest: 1, most })
            {
                active = match plan {
                    Plan::Shift { to, .. } => active.max(to + 1),
                    Plan::Pack(shards) => shards,
                };
                changes.push((ms / 1_000, active));
            }
        }
        changes
    }

    #[test]
    fn load_that_one_shard_carries_is_packed_and_stays_so() {
        assert_eq!(run(300, 1, 15, |_| 0.8), []);
        assert_eq!(run(300, 15, 15, |_| 0.7), [(20, 1)]);
        assert_eq!(run(300, 15, 15, |_| 2.0), [(20, 4)]);
    }

    #[test]
    fn shard_that_has_just_woken_gets_no_more_work_because_of_its_first_samples() {
        let (mut policy, bounds) = (Policy::new(2), Bounds { active: 2, fewest: 1, most: 2 });
        for load in [0.01, 0.4, 0.95, 0.95, 0.95] {
            assert_eq!(policy.observe(Nanos(0), &[0.95, load], bounds), []);
        }
    }

    #[test]
    fn saturated_shards_double_up_to_the_number_of_cores() {
        assert_eq!(run(300, 1, 15, |_| 3.0), [(0, 2), (1, 3), (1, 4)]);
        assert_eq!(run(300, 1, 2, |_| 3.0), [(0, 2)]);
        assert_eq!(run(300, 1, 1, |_| 3.0), []);
    }

    #[test]
    fn load_that_alternates_causes_no_oscillation() {
        assert_eq!(run(600, 1, 15, |second| if second % 2 == 0 { 1.2 } else { 0.1 }), [(0, 2)]);
        let bursts = run(3_600, 1, 15, |second| if second % 60 < 5 { 1.2 } else { 0.1 });
        assert_eq!(bursts, [(0, 2), (25, 1), (60, 2), (105, 1), (120, 2)]);
    }

    #[test]
    fn packing_that_fails_is_repeated_less_often() {
        let (mut policy, bounds) = (Policy::new(2), Bounds { active: 2, fewest: 1, most: 2 });
        let packs = (0..300_000)
            .step_by(LOAD_SAMPLE_MS as usize)
            .filter(|ms| !policy.observe(Nanos(0).plus_ms(*ms), &[0.3; 2], bounds).is_empty());
        assert_eq!(Vec::from_iter(packs.map(|ms| ms / 1_000)), [20, 60, 140]);
    }

    #[test]
    fn only_a_lasting_difference_between_busy_shards_is_evened() {
        let first_plan = |loads: [f64; 2]| {
            let (mut policy, bounds) = (Policy::new(2), Bounds { active: 2, fewest: 2, most: 2 });
            (1..100).find_map(|sample| {
                Some((sample, policy.observe(Nanos(sample), &loads, bounds).pop()?))
            })
        };
        let shift = Plan::Shift { from: 1, to: 0, share: 1.0 / 3.0, reason: MoveReason::Uneven };
        assert_eq!(first_plan([0.25, 0.75]), Some((12, shift)));
        assert_eq!([[0.1, 0.4], [0.7, 0.8], [0.95, 1.0]].map(first_plan), [None; 3]);
    }
}
