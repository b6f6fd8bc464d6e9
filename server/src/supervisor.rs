//! Integration with process supervisors such as systemd: readiness and watchdog notifications, termination signals, and the
//! detection of stuck shards.

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use millrace_engine::types::ShardId;
use sd_notify::NotifyState;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use signal_hook::low_level::pipe;

use crate::config::broker_config::WatchdogAction;
use crate::limits::WATCHDOG_INTERVAL_MS;

/// Notifies the supervisor, if it has set `NOTIFY_SOCKET`.
pub fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot notify the supervisor");
    }
}

/// The signals that shut the broker down: SIGINT and SIGTERM.
#[derive(Debug)]
pub struct TerminationSignals {
    self_pipe: UnixStream,
    received: Arc<AtomicUsize>,
}

impl TerminationSignals {
    /// Installs the handlers. The first signal ends [`Self::wait`]. After it, SIGINT ends the process immediately. A repeated
    /// SIGTERM does not, because programs such as `timeout` send it both to the process and to its group.
    ///
    /// # Errors
    /// If a handler cannot be installed.
    pub fn install() -> io::Result<Self> {
        let (self_pipe, writer) = UnixStream::pair()?;
        self_pipe.set_read_timeout(Some(Duration::from_millis(WATCHDOG_INTERVAL_MS)))?;
        let is_terminating = Arc::new(AtomicBool::new(false));
        let received = Arc::new(AtomicUsize::new(0));
        // Handlers run in the order of their registration, so the first signal finds the flag unset.
        flag::register_conditional_shutdown(SIGINT, 130, Arc::clone(&is_terminating))?;
        for (signal, number) in [(SIGINT, SIGINT as usize), (SIGTERM, SIGTERM as usize)] {
            flag::register(signal, Arc::clone(&is_terminating))?;
            flag::register_usize(signal, Arc::clone(&received), number)?;
            pipe::register(signal, writer.try_clone()?)?;
        }
        Ok(Self { self_pipe, received })
    }

    /// Whether there was a signal.
    #[must_use]
    pub fn is_received(&self) -> bool {
        self.received.load(Ordering::SeqCst) != 0
    }

    /// Waits for a signal for at most [`WATCHDOG_INTERVAL_MS`]. Returns the name of the signal if there was one.
    pub fn wait(&mut self) -> Option<&'static str> {
        // The read ends with a byte or a timeout. `received` says whether there was a signal.
        match (self.self_pipe.read(&mut [0]), self.received.load(Ordering::SeqCst)) {
            (Err(_) | Ok(_), 0) => None,
            (_, number) if number == SIGINT as usize => Some("SIGINT"),
            _ => Some("SIGTERM"),
        }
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
    if !stuck.is_empty() && action == WatchdogAction::Abort {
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
