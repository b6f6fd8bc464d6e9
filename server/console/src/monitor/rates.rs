//! Turns two reports of a broker into rates and percentiles.

use millrace_formats::types::Uuid;
use serde::Serialize;

use crate::report::{Bucket, Report, TopicReport};

/// What clients write and read per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Traffic {
    pub(crate) bytes_in: Option<f64>,
    pub(crate) bytes_out: Option<f64>,
    pub(crate) records_in: Option<f64>,
}

impl Traffic {
    pub(crate) const ZERO: Self =
        Self { bytes_in: Some(0.0), bytes_out: Some(0.0), records_in: Some(0.0) };

    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            bytes_in: sum(self.bytes_in, other.bytes_in),
            bytes_out: sum(self.bytes_out, other.bytes_out),
            records_in: sum(self.records_in, other.records_in),
        }
    }
}

/// Unknown if a part is.
pub(crate) fn sum(one: Option<f64>, other: Option<f64>) -> Option<f64> {
    Some(one? + other?)
}

/// The requests of an interval, by their duration.
#[derive(Default)]
pub(crate) struct Histogram(Vec<Bucket>);

impl Histogram {
    pub(super) fn add(&mut self, before: &[Bucket], now: &[Bucket]) {
        let find = |all: &[Bucket], upper: u64| all.binary_search_by_key(&upper, |it| it.upper_ns);
        for &Bucket { upper_ns, count } in now {
            let count =
                count.saturating_sub(find(before, upper_ns).map_or(0, |at| before[at].count));
            match find(&self.0, upper_ns) {
                _ if count == 0 => {}
                Ok(at) => self.0[at].count = self.0[at].count.saturating_add(count),
                Err(at) => self.0.insert(at, Bucket { upper_ns, count }),
            }
        }
    }

    pub(crate) fn quantile_ms(&self, quantile: f64) -> Option<f64> {
        let mut rank = quantile * self.0.iter().map(|it| it.count as f64).sum::<f64>();
        let bucket = self.0.iter().find(|bucket| {
            rank -= bucket.count as f64;
            rank <= 0.0
        });
        bucket.map(|it| it.upper_ns as f64 / 1e6)
    }
}

/// What a broker or the cluster has done between two samples.
#[derive(Default)]
pub(crate) struct Load {
    pub(crate) traffic: Traffic,
    pub(crate) connections: Option<f64>,
    pub(crate) produce: Histogram,
    pub(super) fetch: Histogram,
}

/// Two reports of one run of a broker. Its own monotonic clock measures the time between them.
#[derive(Clone, Copy)]
pub(super) struct Interval<'a> {
    before: &'a Report,
    now: &'a Report,
}

impl<'a> Interval<'a> {
    pub(super) fn between(before: &'a Report, now: &'a Report) -> Option<Self> {
        (before.started_ms == now.started_ms && before.uptime_ms < now.uptime_ms)
            .then_some(Self { before, now })
    }

    /// A report omits a topic only if its counters are zero.
    pub(super) fn traffic(self, id: Uuid) -> Traffic {
        let Some(now) = topic_in(self.now, id) else { return Traffic::ZERO };
        let before = topic_in(self.before, id);
        let seconds = (self.now.uptime_ms - self.before.uptime_ms) as f64 / 1000.0;
        let rate = |counter: fn(&TopicReport) -> u64| {
            let start = before.map_or(0, counter);
            Some(counter(now).checked_sub(start)? as f64 / seconds)
        };
        Traffic {
            bytes_in: rate(|it| it.bytes_in).filter(|_| self.now.is_recording),
            bytes_out: rate(|it| it.bytes_out),
            records_in: rate(|it| it.records_in).filter(|_| self.now.is_recording),
        }
    }

    pub(super) fn add_latencies(self, load: &mut Load) {
        load.produce.add(&self.before.produce_latency, &self.now.produce_latency);
        load.fetch.add(&self.before.fetch_latency, &self.now.fetch_latency);
    }
}

pub(super) fn topic_in(report: &Report, id: Uuid) -> Option<&TopicReport> {
    report.topics.get(report.topics.binary_search_by_key(&id, |it| it.id).ok()?)
}
