//! The stage times of a measured window, as the difference between two responses of the admin port.

use super::fetch_window::FetchWindow;
use super::interval_histogram::{IntervalHistogram, interval_histograms};
use super::overhead::Overhead;
use super::replication::ReplicationTotals;
use super::response::{SlowRequestEntry, StagesResponse};
use super::shard_use::{self, ShardSample};

const SLOW_REQUESTS_MAX: usize = 4_096;

#[derive(Clone, Debug, Default)]
pub struct StageWindow {
    pub stages: Vec<String>,
    pub by_stage: Vec<IntervalHistogram>,
    /// From receiving the last byte of a request to sending its response.
    pub total: IntervalHistogram,
    pub slowest: Vec<SlowRequestEntry>,
    pub begin_ns: u64,
    /// `None` if the broker does not report Fetch requests.
    pub fetch: Option<FetchWindow>,
    /// `None` if the broker does not report it.
    pub overhead: Option<Overhead>,
    pub replication: ReplicationTotals,
    /// They include the warm-up.
    pub shards: Vec<ShardSample>,
}

impl StageWindow {
    /// `slowest` may contain requests outside the window. Fails if the broker restarted in between. `from` was
    /// read `from_s` after the start of the load.
    pub fn between(
        (from, from_s): (&StagesResponse, f64),
        to: &StagesResponse,
        slowest: Vec<SlowRequestEntry>,
    ) -> Result<Self, String> {
        let fetches = |response: &StagesResponse| {
            response.fetch.as_ref().map_or(0, |fetch| fetch.merged.total.count)
        };
        let has_restarted =
            to.merged.total.count < from.merged.total.count || fetches(to) < fetches(from);
        if from.stages != to.stages || has_restarted {
            return Err("the broker restarted during the run".into());
        }
        let mut window = Self {
            stages: to.stages.clone(),
            by_stage: interval_histograms(&to.stages, &from.merged.by_stage, &to.merged.by_stage),
            total: IntervalHistogram::between(&from.merged.total, &to.merged.total),
            slowest,
            begin_ns: from.now_ns,
            shards: Vec::new(),
            overhead: to.overhead.zip(from.overhead).map(|(to, from)| to.zip(from, |a, b| a - b)),
            replication: to.replication.zip(from.replication, u64::saturating_sub),
            fetch: from
                .fetch
                .as_ref()
                .zip(to.fetch.as_ref())
                .map(|(from, to)| FetchWindow::between(from, to)),
        };
        window
            .slowest
            .retain(|slow| slow.responded_ns > from.now_ns && slow.responded_ns <= to.now_ns);
        for slow in &mut window.slowest {
            slow.series_at_s = from_s + (slow.responded_ns - from.now_ns) as f64 / 1e9;
        }
        window.sort_slowest();
        Ok(window)
    }

    fn sort_slowest(&mut self) {
        self.slowest.sort_by_key(|slow| std::cmp::Reverse(slow.total_ns));
        self.slowest.truncate(SLOW_REQUESTS_MAX);
    }

    /// Adds the window of another run of the same workload, whose time series starts at `offset_s`.
    pub fn merge(&mut self, other: &Self, offset_s: f64) {
        for (histogram, more) in self.by_stage.iter_mut().zip(&other.by_stage) {
            histogram.merge(more);
        }
        self.total.merge(&other.total);
        shard_use::append(&mut self.shards, &other.shards, offset_s);
        self.replication = self.replication.zip(other.replication, u64::saturating_add);
        self.overhead =
            self.overhead.zip(other.overhead).map(|(own, more)| own.zip(more, |a, b| a + b));
        if let (Some(fetch), Some(more)) = (&mut self.fetch, &other.fetch) {
            fetch.merge(more);
        }
        self.slowest.extend(other.slowest.iter().map(|slow| SlowRequestEntry {
            series_at_s: slow.series_at_s + offset_s,
            ..slow.clone()
        }));
        self.sort_slowest();
    }
}
