//! Counts of what a broker's shards do in order to coordinate. Unlike CPU time, they hardly depend on the speed of the cores.

use serde::{Deserialize, Serialize};

/// A total, or the mean for a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Overhead {
    pub wake_ups: f64,
    pub system_calls: f64,
    pub cross_shard_messages: f64,
}

impl Overhead {
    /// Combines each count with the same one of `other`.
    #[must_use]
    pub fn zip(self, other: Self, combine: impl Fn(f64, f64) -> f64) -> Self {
        Self {
            wake_ups: combine(self.wake_ups, other.wake_ups),
            system_calls: combine(self.system_calls, other.system_calls),
            cross_shard_messages: combine(self.cross_shard_messages, other.cross_shard_messages),
        }
    }

    #[must_use]
    pub fn per(self, requests: u64) -> Self {
        self.zip(self, |count, _| (count / requests as f64 * 100.0).round() / 100.0)
    }
}
