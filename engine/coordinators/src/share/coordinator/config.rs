//! The settings of share coordinators.

/// The broker's `share.coordinator.*` settings. The default has Kafka's defaults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareCoordinatorConfig {
    /// The updates of a share partition after which its whole state is written.
    pub updates_per_snapshot: u32,
    /// How long a call waits for followers.
    pub write_timeout_ms: u64,
    /// The time from a write until the obsolete start of the log is deleted.
    pub prune_interval_ms: u64,
    /// The age from which a snapshot is written again, if it keeps the log from being pruned.
    pub cold_snapshot_interval_ms: u64,
}

impl Default for ShareCoordinatorConfig {
    fn default() -> Self {
        Self {
            updates_per_snapshot: 500,
            write_timeout_ms: 5_000,
            prune_interval_ms: 300_000,
            cold_snapshot_interval_ms: 300_000,
        }
    }
}
