//! When the steps of a replicated append end. They overlap, so they are no stages that add up.

use serde::{Deserialize, Serialize};

/// Totals of the appends that a broker has sampled.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub struct ReplicationTotals {
    samples: u64,
    sent_ns: u64,
    leader_flushed_ns: u64,
    acknowledged_ns: u64,
}

/// Mean times from the append on the leader.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReplicationTimes {
    pub samples: u64,
    pub sent_us: f64,
    pub leader_flushed_us: f64,
    pub acknowledged_us: f64,
}

impl ReplicationTotals {
    /// Combines each total with the same one of `other`.
    #[must_use]
    pub fn zip(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            samples: combine(self.samples, other.samples),
            sent_ns: combine(self.sent_ns, other.sent_ns),
            leader_flushed_ns: combine(self.leader_flushed_ns, other.leader_flushed_ns),
            acknowledged_ns: combine(self.acknowledged_ns, other.acknowledged_ns),
        }
    }

    /// `None` without samples.
    pub fn means(self) -> Option<ReplicationTimes> {
        let mean = |total: u64| total.checked_div(self.samples).map(|ns| ns as f64 / 1e3);
        Some(ReplicationTimes {
            samples: self.samples,
            sent_us: mean(self.sent_ns)?,
            leader_flushed_us: mean(self.leader_flushed_ns)?,
            acknowledged_us: mean(self.acknowledged_ns)?,
        })
    }
}
