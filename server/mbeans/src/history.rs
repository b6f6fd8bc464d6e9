//! Derives rates and recent percentiles from totals, at each scrape, so that shards only have to count.

use crate::bean::{Kind, QUANTILES};
use crate::snapshot::{Distribution, Reading};

/// The time constants of the moving averages of a meter. Seconds.
const WINDOWS_S: [f64; 3] = [60.0, 300.0, 900.0];
/// How fast old durations lose their weight, as in Kafka's histograms. Per second.
const DECAY: f64 = 0.015;
/// A bucket with less weight is empty. A single duration reaches it after five minutes.
const WEIGHT_MIN: f64 = 0.01;

/// The times of the previous scrape, or 0, and of this one. Seconds since the start.
#[derive(Debug, Clone, Copy)]
pub struct Interval {
    pub start_s: f64,
    pub end_s: f64,
}

/// The current attributes of a metric, and what the next scrape needs.
#[derive(Debug, Clone)]
pub enum History {
    Absent,
    Number(f64),
    Text(&'static str),
    Meter(Box<Meter>),
    Histogram(Box<Percentiles>),
}

impl History {
    pub fn update(&mut self, kind: Kind, reading: Reading, interval: Interval) {
        match (reading, &mut *self) {
            (Reading::Absent, _) => *self = Self::Absent,
            (Reading::Text(text), _) => *self = Self::Text(text),
            (Reading::Number(number), _) if matches!(kind, Kind::Gauge | Kind::Plain) => {
                *self = Self::Number(number);
            }
            (Reading::Number(total), Self::Meter(meter)) => meter.update(total, interval),
            (Reading::Durations(all), Self::Histogram(recent)) => {
                recent.update(&all, interval.end_s)
            }
            (first, _) => {
                *self = match first {
                    Reading::Number(_) => Self::Meter(Box::default()),
                    _ => Self::Histogram(Box::default()),
                };
                self.update(kind, first, interval);
            }
        }
    }

    /// The value of the attribute with this index.
    pub fn number(&self, kind: Kind, attribute: usize) -> Option<f64> {
        let unit = if matches!(kind, Kind::TimeMeter | Kind::TimeShare) { 1e9 } else { 1.0 };
        Some(match (self, attribute) {
            (Self::Absent | Self::Text(_), _) => return None,
            (Self::Number(number), _) => *number,
            (Self::Meter(meter), _) if matches!(kind, Kind::TimeShare | Kind::PlainRate) => {
                meter.rates[0] / unit
            }
            (Self::Meter(meter), 0) => meter.count,
            (Self::Meter(meter), 1) => meter.mean_rate / unit,
            (Self::Meter(meter), _) => meter.rates.get(attribute - 2)? / unit,
            (Self::Histogram(recent), 0) => recent.count as f64,
            (Self::Histogram(recent), 1) => recent.mean(),
            (Self::Histogram(recent), _) => recent.quantile(*QUANTILES.get(attribute - 2)?),
        })
    }
}

#[derive(Debug, Clone, Default)]
pub struct Meter {
    last_total: f64,
    count: f64,
    mean_rate: f64,
    rates: [f64; WINDOWS_S.len()],
}

impl Meter {
    fn update(&mut self, total: f64, Interval { start_s, end_s }: Interval) {
        // A sum over partitions falls when one of them leaves, which Prometheus would take for a restart.
        let added = (total - std::mem::replace(&mut self.last_total, total)).max(0.0);
        self.count += added;
        let elapsed_s = end_s - start_s;
        if elapsed_s > 0.0 {
            self.mean_rate = self.count / end_s;
            for (rate, window_s) in self.rates.iter_mut().zip(WINDOWS_S) {
                let kept = if start_s > 0.0 { (-elapsed_s / window_s).exp() } else { 0.0 };
                *rate = kept * *rate + (1.0 - kept) * added / elapsed_s;
            }
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Bucket {
    ms: f64,
    total: u64,
    weight: f64,
}

#[derive(Debug, Clone, Default)]
pub struct Percentiles {
    count: u64,
    updated_s: f64,
    buckets: Vec<Bucket>,
}

impl Percentiles {
    /// As in Kafka, the percentiles stay as they are while there are no new durations.
    fn update(&mut self, all: &Distribution, now_s: f64) {
        self.count = all.count;
        self.buckets.resize(all.buckets.len(), Bucket::default());
        if self.buckets.iter().zip(&all.buckets).all(|(old, new)| old.total == new.1) {
            return;
        }
        let kept = (-DECAY * (now_s - std::mem::replace(&mut self.updated_s, now_s))).exp();
        for (bucket, &(ms, total)) in self.buckets.iter_mut().zip(&all.buckets) {
            let weight = bucket.weight * kept + total.saturating_sub(bucket.total) as f64;
            *bucket = Bucket { ms, total, weight };
        }
    }

    fn used(&self) -> impl Iterator<Item = &Bucket> {
        self.buckets.iter().filter(|bucket| bucket.weight >= WEIGHT_MIN)
    }

    fn weight(&self) -> f64 {
        self.used().map(|bucket| bucket.weight).sum()
    }

    fn mean(&self) -> f64 {
        self.used().map(|it| it.ms * it.weight).sum::<f64>() / self.weight().max(WEIGHT_MIN)
    }

    fn quantile(&self, quantile: f64) -> f64 {
        let (rank, mut seen) = (quantile * self.weight(), 0.0);
        let found = self.used().find(|bucket| {
            seen += bucket.weight;
            seen >= rank
        });
        found.map_or(0.0, |bucket| bucket.ms)
    }
}
