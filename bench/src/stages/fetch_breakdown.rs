//! The stage times of Fetch requests, as in the result file. The time that requests wait for data is separate, because
//! consumers ask the broker to wait.

use serde::{Deserialize, Serialize};

use super::fetch_window::FetchWindow;
use super::interval_histogram::IntervalHistogram;
use super::overhead::Overhead;
use super::percentiles::LatencyPercentiles;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FetchBreakdown {
    pub requests: u64,
    /// From receiving the last byte of a request to sending its response, without the time that it waited for data.
    pub total_us: LatencyPercentiles,
    /// Stages without requests are omitted.
    pub by_stage: Vec<FetchStageLatency>,
    /// Requests that waited for data. Null if none did.
    pub waited: Option<FetchStageLatency>,
    /// Of the whole broker, also for Produce requests. Null if it does not report it.
    pub overhead_per_request: Option<Overhead>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FetchStageLatency {
    pub stage: String,
    pub requests: u64,
    pub us: LatencyPercentiles,
}

impl FetchStageLatency {
    fn of(name: &str, histogram: &IntervalHistogram) -> Option<Self> {
        let requests = histogram.count();
        let us = LatencyPercentiles::of(histogram);
        (requests > 0).then(|| Self { stage: name.to_owned(), requests, us })
    }
}

impl FetchBreakdown {
    /// `None` if the window has no requests.
    pub fn of(window: &FetchWindow) -> Option<Self> {
        let stage = |(name, histogram): (&String, &IntervalHistogram)| {
            FetchStageLatency::of(name, histogram)
        };
        (window.total.count() > 0).then(|| Self {
            requests: window.total.count(),
            total_us: LatencyPercentiles::of(&window.total),
            by_stage: window.stages.iter().zip(&window.by_stage).filter_map(stage).collect(),
            waited: FetchStageLatency::of("waited", &window.waited),
            overhead_per_request: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stages::response::FetchStagesResponse;

    fn response(tail: u64, cold: u64, waited: u64) -> FetchStagesResponse {
        let counts = |requests: u64, each_ns: u64| {
            serde_json::json!({
                "count": requests, "sum_ns": requests * each_ns, "max_ns": each_ns,
                "buckets": if requests > 0 { vec![(each_ns, requests)] } else { Vec::new() },
            })
        };
        serde_json::from_value(serde_json::json!({
            "stages": ["queued", "read_tail", "read_cold", "responded"],
            "merged": {
                "by_stage": {
                    "queued": counts(tail + cold, 1_000), "read_tail": counts(tail, 10_000),
                    "read_cold": counts(cold, 900_000), "responded": counts(tail + cold, 2_000),
                },
                "total": counts(tail + cold, 20_000),
                "waited": counts(waited, 500_000_000),
            },
            "shards": [],
        }))
        .expect("a valid response")
    }

    #[test]
    fn waiting_for_data_is_reported_separately() {
        let mut window = FetchWindow::between(&response(5, 0, 1), &response(95, 10, 41));
        let breakdown = FetchBreakdown::of(&window).expect("requests in the window");
        assert_eq!(breakdown.requests, 100);
        let stages: Vec<_> =
            breakdown.by_stage.iter().map(|stage| (&*stage.stage, stage.requests)).collect();
        assert_eq!(
            stages,
            [("queued", 100), ("read_tail", 90), ("read_cold", 10), ("responded", 100)]
        );
        assert_eq!((breakdown.by_stage[2].us.p50, breakdown.total_us.p50), (900.0, 20.0));
        let waited = breakdown.waited.as_ref().expect("some waited");
        assert_eq!((waited.requests, waited.us.p99), (40, 500_000.0));

        window.merge(&FetchWindow::between(&response(0, 0, 0), &response(100, 0, 0)));
        let both = FetchBreakdown::of(&window).expect("requests in the window");
        assert_eq!((both.requests, both.by_stage[1].requests), (200, 190));

        let idle = FetchWindow::between(&response(7, 0, 7), &response(7, 0, 7));
        assert!(FetchBreakdown::of(&idle).is_none());
        let tail = FetchWindow::between(&response(0, 0, 0), &response(7, 0, 0));
        let tail = FetchBreakdown::of(&tail).expect("requests in the window");
        assert!(tail.waited.is_none() && tail.by_stage.len() == 3);
    }
}
