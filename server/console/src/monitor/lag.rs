//! How far a group is behind in a partition, and whether it catches up.

use serde::Serialize;

use crate::report::{Replica, Unread};

/// Rates are averaged over about this time, because consumers commit only every few seconds.
const SMOOTHING_S: f64 = 30.0;
/// An average that has decayed below this is zero. Records per second.
const RATE_MIN: f64 = 0.001;

/// The lag in one partition, or in those of several that are known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Lag {
    /// Without transaction markers and deleted records.
    pub(crate) records: Option<i64>,
    /// The age of the oldest unread record.
    pub(crate) seconds: Option<f64>,
    pub(crate) consumed_per_s: Option<f64>,
    pub(crate) produced_per_s: Option<f64>,
    /// `None` if the lag does not shrink.
    pub(crate) catch_up_s: Option<f64>,
    pub(crate) stuck_partitions: u32,
    pub(crate) stuck_since_ms: Option<i64>,
    /// The stuck partitions in which the group waits at the start of an open transaction.
    pub(crate) held_partitions: u32,
    /// Those whose committed offset is beyond the end of the log.
    pub(crate) beyond_end_partitions: u32,
    pub(crate) unknown_partitions: u32,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PartitionLag {
    pub(crate) partition: i32,
    /// `None` while the broker that has it is missing.
    pub(crate) offset: Option<i64>,
    pub(crate) end_offset: Option<i64>,
    pub(crate) lag: Lag,
    /// The offset at which records have been waiting, and for how many seconds.
    waiting: Option<(i64, f64)>,
    /// The unread offsets before the last stable one. Negative if the group has passed it.
    stable_offsets: Option<i64>,
    /// The time that the rates cover.
    averaged_s: f64,
}

/// The times of a sample.
#[derive(Clone, Copy)]
pub(super) struct Timing {
    pub(super) now_ms: i64,
    pub(super) elapsed_s: f64,
    pub(super) stuck_after_s: f64,
}

impl Lag {
    pub(crate) fn total(parts: &mut dyn Iterator<Item = Self>) -> Self {
        let join = |a: Option<f64>, b, both: fn(f64, f64) -> f64| {
            a.zip(b).map(|(a, b)| both(a, b)).or(a).or(b)
        };
        let mut total = Self::default();
        for part in parts {
            total.records =
                total.records.into_iter().chain(part.records).reduce(i64::saturating_add);
            // A partition without lag must not hide that the age in another one is unknown.
            total.seconds =
                join(total.seconds, part.seconds.filter(|_| part.records > Some(0)), f64::max);
            total.consumed_per_s = join(total.consumed_per_s, part.consumed_per_s, |a, b| a + b);
            total.produced_per_s = join(total.produced_per_s, part.produced_per_s, |a, b| a + b);
            total.stuck_since_ms =
                total.stuck_since_ms.into_iter().chain(part.stuck_since_ms).min();
            total.stuck_partitions += part.stuck_partitions;
            total.held_partitions += part.held_partitions;
            total.beyond_end_partitions += part.beyond_end_partitions;
            total.unknown_partitions += part.unknown_partitions;
        }
        total.conclude();
        total
    }

    fn conclude(&mut self) {
        if self.records == Some(0) {
            (self.seconds, self.catch_up_s) = (Some(0.0), Some(0.0));
        } else if self.stuck_partitions == 0
            && let Some((consumed, produced)) = self.consumed_per_s.zip(self.produced_per_s)
            && consumed > produced
        {
            self.catch_up_s = self.records.map(|it| (it as f64 / (consumed - produced)).ceil());
        }
    }
}

impl PartitionLag {
    pub(super) fn new(partition: i32, offset: Option<i64>, log: Option<Replica>) -> Self {
        let next = offset.zip(log).map(|(at, log)| (at.max(log.start_offset), log));
        let records = next.map(|(at, log)| log.high_watermark.saturating_sub(at).max(0));
        let stable_offsets = next.map(|(at, log)| log.last_stable_offset.saturating_sub(at));
        let end_offset = log.map(|it| it.high_watermark);
        let lag = Lag { records, unknown_partitions: records.is_none().into(), ..Lag::default() };
        Self { partition, offset, end_offset, lag, stable_offsets, ..Self::default() }
    }

    pub(super) fn set_unread(&mut self, unread: Unread, now_ms: i64) {
        // Many consumers commit the offset of the marker that follows their last record.
        if self.stable_offsets == Some(1) && unread.markers > 0 {
            self.stable_offsets = Some(0);
        }
        let lag = &mut self.lag;
        lag.records = lag.records.map(|it| it.saturating_sub_unsigned(unread.markers).max(0));
        lag.seconds =
            unread.timestamp_ms.map(|it| now_ms.saturating_sub(it).max(0) as f64 / 1000.0);
    }

    fn is_beyond_end_of(&self, sample: &Self) -> bool {
        self.offset.zip(sample.end_offset).is_some_and(|(offset, end)| offset > end)
    }

    /// Compares with the previous sample. `produced` is the rate since then.
    pub(super) fn follow(&mut self, before: &Self, produced: Option<f64>, timing: Timing) {
        // Within a sample, the commit can be newer than the end. The end of a new leader can be behind for a moment.
        let is_beyond_end = self.is_beyond_end_of(self)
            && before.is_beyond_end_of(self)
            && before.is_beyond_end_of(before);
        self.lag.beyond_end_partitions = is_beyond_end.into();
        let lag = &mut self.lag;
        let moved = self.offset.zip(before.offset).map(|(new, old)| new.saturating_sub(old));
        if let Some((moved @ 0.., produced)) = moved.zip(produced) {
            self.averaged_s = SMOOTHING_S.min(before.averaged_s + timing.elapsed_s);
            let weight = (timing.elapsed_s / self.averaged_s).min(1.0);
            let average = |old: Option<f64>, new: f64| {
                let rate = old.map_or(new, |old| old + (new - old) * weight);
                Some(if rate < RATE_MIN { 0.0 } else { rate })
            };
            lag.consumed_per_s =
                average(before.lag.consumed_per_s, moved as f64 / timing.elapsed_s);
            lag.produced_per_s = average(before.lag.produced_per_s, produced);
        }
        let waiting = before.waiting.filter(|it| self.offset.is_none_or(|offset| offset == it.0));
        let waiting = waiting.map(|(offset, seconds)| (offset, seconds + timing.elapsed_s));
        self.waiting = match lag.records {
            None => waiting,
            Some(0) => None,
            Some(_) => waiting.or(self.offset.map(|offset| (offset, 0.0))),
        };
        if let Some((_, seconds)) = lag.records.and(self.waiting)
            && seconds >= timing.stuck_after_s
        {
            (lag.stuck_partitions, lag.consumed_per_s) = (1, Some(0.0));
            lag.held_partitions = (self.stable_offsets == Some(0)).into();
            lag.stuck_since_ms = Some(timing.now_ms - (seconds * 1000.0) as i64);
        }
        lag.conclude();
    }
}
