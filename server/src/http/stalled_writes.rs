//! Notices writes that do not complete, for `health` and the metrics. Unlike `cluster/hanging_disk.rs`, it needs no other brokers.

use std::sync::Arc;

use millrace_io::write_progress::{WriteKind, WriteProgress};

use crate::limits::WATCHDOG_INTERVAL_MS;

const KINDS: [WriteKind; 3] = [WriteKind::Wal, WriteKind::Segment, WriteKind::Background];
/// Ten seconds. Checks count instead of time, so that a paused process blames no disk.
const CHECKS_MAX: u64 = 10_000 / WATCHDOG_INTERVAL_MS;

/// For each shard and kind of write, its progress, and the number of checks at which it has waited there.
#[derive(Default)]
pub(crate) struct StalledWrites(Vec<(u64, u64)>);

impl StalledWrites {
    /// Returns whether a write has stalled. The watchdog calls this in each round.
    pub(crate) fn check(&mut self, shards: &[Arc<WriteProgress>]) -> bool {
        let writes = || shards.iter().flat_map(|shard| KINDS.map(|kind| (kind, shard.get(kind))));
        let all_steps: u64 = writes().map(|(_, (_, steps))| steps).sum();
        self.0.resize(shards.len() * KINDS.len(), (0, 0));
        for ((kind, (is_running, steps)), last) in writes().zip(&mut self.0) {
            // Background writes give way to all others.
            let steps = if kind == WriteKind::Background { all_steps } else { steps };
            *last = (steps, if is_running && steps == last.0 { last.1 + 1 } else { 0 });
        }
        self.0.iter().any(|(_, checks)| *checks >= CHECKS_MAX)
    }
}
