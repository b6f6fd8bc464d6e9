//! Integration with process supervisors such as systemd: readiness and watchdog notifications, and the detection of stuck shards.

use millrace_config::broker_config::WatchdogAction;
use millrace_formats::types::ShardId;
use sd_notify::NotifyState;

use crate::limits::WATCHDOG_INTERVAL_MS;

/// Notifies the supervisor, if it has set `NOTIFY_SOCKET`.
pub fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot notify the supervisor");
    }
}

/// Detects stuck shards. A shard that is woken responds by running an event-loop iteration.
#[derive(Debug)]
pub struct StallDetector {
    /// After this many consecutive checks without a response, a shard counts as stuck.
    missed_max: u64,
    /// Consecutive checks without a response, by shard.
    missed: Vec<u64>,
}

impl StallDetector {
    /// A detector for shards that may be unresponsive for `timeout_ms` (`millrace.watchdog.ms`); 0 disables it.
    #[must_use]
    pub fn new(shards: ShardId, timeout_ms: u64) -> Self {
        let missed_max = match timeout_ms {
            0 => u64::MAX,
            ms => ms.div_ceil(WATCHDOG_INTERVAL_MS).max(2),
        };
        Self { missed_max, missed: vec![0; usize::from(shards)] }
    }

    /// Checks all shards and returns those that have become stuck. This counts checks instead of time, so that a process that was
    /// suspended as a whole reports nothing.
    pub fn check(&mut self, is_unresponsive: impl Fn(ShardId) -> bool) -> Vec<ShardId> {
        let mut stuck = Vec::new();
        for (shard, missed) in (0..).zip(&mut self.missed) {
            if is_unresponsive(shard) {
                *missed = missed.saturating_add(1);
                if *missed == self.missed_max {
                    stuck.push(shard);
                }
            } else {
                if *missed >= self.missed_max {
                    tracing::warn!(shard, "the shard responds again");
                }
                *missed = 0;
            }
        }
        stuck
    }

    /// The first shard that is stuck.
    #[must_use]
    pub fn first_stuck(&self) -> Option<ShardId> {
        let mut shards = (0..).zip(&self.missed);
        shards.find(|(_, missed)| **missed >= self.missed_max).map(|(shard, _)| shard)
    }

    /// Whether every shard responded at the last check.
    #[must_use]
    pub fn all_responsive(&self) -> bool {
        self.missed.iter().all(|missed| *missed == 0)
    }
}

/// Logs the stuck shards and takes the configured action.
pub fn handle_stuck(stuck: &[ShardId], action: WatchdogAction) {
    for shard in stuck {
        tracing::error!(
            shard,
            "THE SHARD IS STUCK: it has not responded for millrace.watchdog.ms; its partitions and connections are \
             blocked"
        );
    }
    if !stuck.is_empty() {
        act_on_stall(action);
    }
}

/// Takes the configured action for a thread that is stuck.
pub fn act_on_stall(action: WatchdogAction) {
    if action == WatchdogAction::Abort {
        tracing::error!(
            "aborting the process so that the supervisor restarts it (millrace.watchdog.action=abort)"
        );
        std::process::abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shard_is_stuck_after_consecutive_missed_checks() {
        let mut detector = StallDetector::new(3, 3 * WATCHDOG_INTERVAL_MS);
        for _ in 0..2 {
            assert!(detector.check(|shard| shard == 1).is_empty());
            assert!(!detector.all_responsive());
        }
        assert!(detector.check(|_| false).is_empty());
        assert!(detector.all_responsive());
        for _ in 0..2 {
            assert!(detector.check(|shard| shard == 1).is_empty());
        }
        assert_eq!(detector.check(|shard| shard == 1), [1]);
        // A stuck shard is reported once, and again only after it has responded.
        assert!(detector.check(|shard| shard >= 1).is_empty());
        assert!(detector.check(|shard| shard >= 1).is_empty());
        assert_eq!(detector.check(|shard| shard >= 1), [2]);
        assert!(detector.check(|_| false).is_empty());
        assert!(detector.all_responsive());
    }

    #[test]
    fn timeout_of_zero_disables_the_detector() {
        let mut detector = StallDetector::new(1, 0);
        assert!((0..1_000).all(|_| detector.check(|_| true).is_empty()));
    }
}
