//! Percentiles of stage times.

use serde::{Deserialize, Serialize};

use super::interval_histogram::IntervalHistogram;

/// In microseconds. The broker's buckets limit the relative error to 1/32.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LatencyPercentiles {
    pub mean: f64,
    pub p50: f64,
    pub p99: f64,
    pub p999: f64,
}

/// Rounds to a tenth of a microsecond.
pub fn to_micros(ns: u64) -> f64 {
    (ns as f64 / 100.0).round() / 10.0
}

impl LatencyPercentiles {
    pub fn of(histogram: &IntervalHistogram) -> Self {
        let at = |quantile| to_micros(histogram.bucket_at_quantile(quantile).1);
        let mean = histogram.sum_ns() as f64 / histogram.count().max(1) as f64;
        Self { mean: to_micros(mean as u64), p50: at(0.5), p99: at(0.99), p999: at(0.999) }
    }
}
