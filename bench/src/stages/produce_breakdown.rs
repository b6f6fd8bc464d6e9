//! The stage times of Produce requests, as in the result file.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::interval_histogram::IntervalHistogram;
use super::overhead::Overhead;
use super::percentiles::{LatencyPercentiles, to_micros};
use super::replication::ReplicationTimes;
use super::response::SlowRequestEntry;
use super::window::StageWindow;
use crate::units::format;

const SLOW_REQUESTS_REPORTED: usize = 32;
/// Stages with a smaller share are left out of the text.
pub const REPORTED_SHARE_MIN: f64 = 0.01;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProduceBreakdown {
    pub requests: u64,
    /// From receiving the last byte of a request to sending its response.
    pub total_us: LatencyPercentiles,
    pub by_stage: Vec<StageLatency>,
    /// The share of each stage in the slowest 0.1 % of requests.
    pub p999_attribution: TailAttribution,
    pub slowest: Vec<SlowRequest>,
    /// Everything that the broker did in the window, also for fetches, divided by `requests`.
    pub overhead_per_request: Option<Overhead>,
    /// `None` unless appends have waited for followers.
    pub replication: Option<ReplicationTimes>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StageLatency {
    /// Named after the event that ends it.
    pub stage: String,
    pub us: LatencyPercentiles,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TailAttribution {
    /// Number of requests at p99.9 and above that the broker recorded.
    pub requests: usize,
    /// Share of their time by stage. Empty if the broker recorded none.
    pub shares: BTreeMap<String, f64>,
    pub text: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SlowRequest {
    /// Time of the response, counted from the start of the measured window. For merged runs, from the start of the
    /// first.
    pub at_s: f64,
    /// The same on the time axis of `seconds`. Null in results that do not state it.
    pub series_at_s: Option<f64>,
    pub total_us: f64,
    pub by_stage_us: BTreeMap<String, f64>,
    pub shard: u16,
    pub client_id: String,
    pub correlation_id: i32,
    pub bytes: u64,
    pub partitions: u64,
}

impl TailAttribution {
    fn of(window: &StageWindow) -> Self {
        let (below_ns, p999_ns) = window.total.bucket_at_quantile(0.999);
        let slowest: Vec<&SlowRequestEntry> =
            window.slowest.iter().filter(|slow| slow.total_ns > below_ns).collect();
        let total_ns: u64 = slowest.iter().map(|slow| slow.total_ns).sum();
        let in_stage = |stage: &String| -> u64 {
            slowest.iter().filter_map(|slow| slow.by_stage.get(stage)).sum()
        };
        let mut shares: Vec<(&String, f64)> = window
            .stages
            .iter()
            .map(|stage| (stage, in_stage(stage) as f64 / total_ns.max(1) as f64))
            .collect();
        shares.sort_by(|a, b| b.1.total_cmp(&a.1));
        let reported = shares.iter().filter(|(_, share)| *share >= REPORTED_SHARE_MIN);
        let parts: Vec<String> =
            reported.map(|(stage, share)| format!("{stage} {:.0} %", share * 100.0)).collect();
        let text = if parts.is_empty() {
            "the broker recorded no request at p99.9".to_owned()
        } else {
            let time = format::micros(to_micros(p999_ns));
            format!("broker p99.9 ({time}) by stage: {}", parts.join(", "))
        };
        let share = |(stage, share): (&String, f64)| (stage.clone(), (share * 1e4).round() / 1e4);
        let shares =
            if total_ns == 0 { BTreeMap::new() } else { shares.into_iter().map(share).collect() };
        Self { requests: slowest.len(), shares, text }
    }
}

impl SlowRequest {
    fn of(slow: &SlowRequestEntry, begin_ns: u64) -> Self {
        Self {
            at_s: (slow.responded_ns.saturating_sub(begin_ns) as f64 / 1e5).round() / 1e4,
            series_at_s: Some((slow.series_at_s * 1e4).round() / 1e4),
            total_us: to_micros(slow.total_ns),
            by_stage_us: slow
                .by_stage
                .iter()
                .map(|(name, ns)| (name.clone(), to_micros(*ns)))
                .collect(),
            shard: slow.shard,
            client_id: slow.client_id.clone(),
            correlation_id: slow.correlation_id,
            bytes: slow.bytes,
            partitions: slow.partitions,
        }
    }
}

impl ProduceBreakdown {
    /// `None` if no request became durable in the window.
    pub fn of(window: &StageWindow) -> Option<Self> {
        let stage = |(name, histogram): (&String, &IntervalHistogram)| StageLatency {
            stage: name.clone(),
            us: LatencyPercentiles::of(histogram),
        };
        (window.total.count() > 0).then(|| Self {
            requests: window.total.count(),
            total_us: LatencyPercentiles::of(&window.total),
            by_stage: window.stages.iter().zip(&window.by_stage).map(stage).collect(),
            p999_attribution: TailAttribution::of(window),
            overhead_per_request: window.overhead.map(|total| total.per(window.total.count())),
            replication: window.replication.means(),
            slowest: window
                .slowest
                .iter()
                .take(SLOW_REQUESTS_REPORTED)
                .map(|slow| SlowRequest::of(slow, window.begin_ns))
                .collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stages::response::StagesResponse;

    fn response(now_ns: u64, by_stage: [u64; 2], fast: u64, slow: u64) -> StagesResponse {
        let bucket = |end: u64, count: u64| serde_json::json!([end, count]);
        let counts = |sum: u64| {
            serde_json::json!({
                "count": fast + slow, "sum_ns": sum,
                "buckets": [bucket(100_000, fast), bucket(9_000_000, slow)],
            })
        };
        serde_json::from_value(serde_json::json!({
            "version": 1, "cluster_id": "c", "now_ns": now_ns, "stages": ["queued", "flushed"],
            "merged": {
                "by_stage": {"queued": counts(by_stage[0]), "flushed": counts(by_stage[1])},
                "total": counts(by_stage[0] + by_stage[1]),
            },
            "slowest": [],
        }))
        .expect("a valid response")
    }

    fn slow(responded_ns: u64, queued: u64, flushed: u64) -> SlowRequestEntry {
        SlowRequestEntry {
            shard: 0,
            responded_ns,
            series_at_s: 0.0,
            correlation_id: 1,
            client_id: "p".into(),
            bytes: 10,
            partitions: 1,
            total_ns: queued + flushed,
            by_stage: [("queued".into(), queued), ("flushed".into(), flushed)].into(),
        }
    }

    #[test]
    fn tail_latency_is_attributed_to_stages() {
        let from = response(1_000, [0, 0], 0, 0);
        let to = response(5_000_000_000, [1_000_000, 90_000_000], 998, 2);
        let slowest = vec![
            slow(2_000_000_000, 2_000_000, 6_000_000),
            slow(3_000_000_000, 0, 8_500_000),
            // Faster than p99.9, and outside the window.
            slow(3_000_000_001, 50_000, 10_000),
            slow(500, 9_000_000, 0),
        ];
        let mut window = StageWindow::between((&from, 2.0), &to, slowest).expect("no restart");
        let breakdown = ProduceBreakdown::of(&window).expect("requests in the window");
        assert_eq!((breakdown.requests, breakdown.p999_attribution.requests), (1_000, 2));
        assert_eq!(
            breakdown.p999_attribution.text,
            "broker p99.9 (9.00 ms) by stage: flushed 88 %, queued 12 %"
        );
        assert_eq!(
            (breakdown.total_us.p50, breakdown.total_us.p999, breakdown.total_us.mean),
            (100.0, 9000.0, 91.0)
        );
        assert_eq!(breakdown.slowest.len(), 3);
        assert_eq!((breakdown.slowest[0].total_us, breakdown.slowest[0].at_s), (8500.0, 3.0));
        // The time series starts with a warm-up of 2 s, and that of a merged run follows it.
        window.merge(&window.clone(), 7.0);
        let merged = ProduceBreakdown::of(&window).expect("requests in the window");
        let times: Vec<_> = merged.slowest[..2].iter().map(|slow| slow.series_at_s).collect();
        assert_eq!(times, [Some(5.0), Some(12.0)]);
        assert!(StageWindow::between((&to, 0.0), &from, Vec::new()).is_err());
        assert!(ProduceBreakdown::of(&StageWindow::default()).is_none());
    }
}
