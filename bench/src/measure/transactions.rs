//! Records the committed transactions of a run.

use std::ops::Range;

use hdrhistogram::Histogram;

use super::latency::new_histogram;

/// A transaction belongs to the measured window if the response to its commit does.
pub struct TransactionRecorder {
    /// From the first EndTxn request to the response that confirms the commit.
    pub commit: Histogram<u64>,
    /// From the first batch to the same response.
    pub duration: Histogram<u64>,
    /// Requests that were repeated because the previous transaction was not complete.
    pub retries: u64,
    /// Markers of the whole run. Each takes an offset.
    pub markers: u64,
}

impl TransactionRecorder {
    pub fn new() -> Self {
        Self { commit: new_histogram(), duration: new_histogram(), retries: 0, markers: 0 }
    }

    pub fn record_commit(
        &mut self,
        [began_ns, requested_ns, committed_ns]: [u64; 3],
        partitions: usize,
        window: &Range<u64>,
    ) {
        self.markers += partitions as u64;
        if window.contains(&committed_ns) {
            self.commit.saturating_record(committed_ns.saturating_sub(requested_ns));
            self.duration.saturating_record(committed_ns.saturating_sub(began_ns));
        }
    }

    pub fn merge(&mut self, other: &Self) {
        for (mine, theirs) in
            [(&mut self.commit, &other.commit), (&mut self.duration, &other.duration)]
        {
            mine.add(theirs).expect("all histograms of a run have the same bounds");
        }
        self.retries += other.retries;
        self.markers += other.markers;
    }
}
