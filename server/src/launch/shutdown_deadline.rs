//! Decides when a shutdown has stalled, so that the process ends without completing it. The next start then recovers as after a crash.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use millrace_engine::boot::BrokerSignals;

use crate::limits::{
    CONTROLLED_SHUTDOWN_TIMEOUT_S, SHUTDOWN_STALL_NOTICE_S, SHUTDOWN_STALL_S_MAX,
    SHUTDOWN_STEP_S_MAX,
};

/// What the main thread waits for.
#[derive(Clone)]
pub(super) enum Step {
    Start,
    /// The node is ready, and has only to notice the signal.
    Running,
    HandOver,
    /// With the log directories.
    Shards(Box<BrokerSignals>, Vec<PathBuf>),
    Controller,
}

impl Step {
    /// A number that falls while the step progresses.
    fn remaining(&self) -> usize {
        match self {
            Self::Shards(signals, _) => {
                signals.activity.open_shards().map(|(_, jobs)| jobs + 1).sum()
            }
            _ => 0,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start => f.write_str("the start, which reads and writes the log directories"),
            Self::Running => f.write_str("the main thread, which writes these messages"),
            Self::HandOver => f.write_str("other brokers to lead the partitions"),
            Self::Controller => f.write_str("the controller to close its metadata log"),
            Self::Shards(signals, log_dirs) => {
                let open = signals.activity.open_shards();
                let dirs = open.filter_map(|(shard, _)| log_dirs.get(shard % log_dirs.len()));
                let dirs: BTreeSet<_> = dirs.map(|dir| dir.to_string_lossy()).collect();
                if dirs.is_empty() {
                    return f.write_str("the last writes to the log directories");
                }
                write!(f, "the disk of {}", Vec::from_iter(dirs).join(", "))
            }
        }
    }
}

/// What a stalled step calls for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Report,
    Exit,
}

/// The progress of one step. It counts checks instead of time, so that a process that was suspended as a whole continues.
#[derive(Debug, Default)]
pub(super) struct Deadline {
    remaining: usize,
    stalled_s: u64,
    total_s: u64,
}

impl Deadline {
    /// Has to be called once a second.
    pub(super) fn check(&mut self, step: &Step) -> Option<Verdict> {
        let own_timeout_s =
            if matches!(step, Step::HandOver) { CONTROLLED_SHUTDOWN_TIMEOUT_S } else { 0 };
        self.observe(step.remaining(), own_timeout_s + SHUTDOWN_STALL_S_MAX)
    }

    fn observe(&mut self, remaining: usize, stall_s_max: u64) -> Option<Verdict> {
        // Periodic jobs pile up behind a disk that hangs, so a change is not enough.
        let has_progressed = remaining < std::mem::replace(&mut self.remaining, remaining);
        self.stalled_s = if has_progressed { 0 } else { self.stalled_s + 1 };
        self.total_s += 1;
        if self.stalled_s >= stall_s_max || self.total_s >= SHUTDOWN_STEP_S_MAX {
            return Some(Verdict::Exit);
        }
        (self.stalled_s == SHUTDOWN_STALL_NOTICE_S).then_some(Verdict::Report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of the first report and of the exit.
    fn verdicts(mut check: impl FnMut(&mut Deadline, usize) -> Option<Verdict>) -> Vec<usize> {
        let (mut deadline, mut seconds) = (Deadline::default(), Vec::new());
        for second in 1..10_000 {
            let verdict = check(&mut deadline, second);
            seconds.extend(verdict.map(|_| second));
            if verdict == Some(Verdict::Exit) {
                break;
            }
        }
        seconds
    }

    #[test]
    fn a_shutdown_ends_soon_only_if_it_does_not_progress() {
        let with = |jobs: fn(usize) -> usize| verdicts(|it, second| it.observe(jobs(second), 30));
        assert_eq!(with(|_| 3), [10, 30]);
        assert_eq!(with(|second| second / 5), [10, 30], "jobs pile up");
        assert_eq!(with(|second| 100_usize.saturating_sub(second)), [110, 130]);
        assert_eq!(with(|second| second % 2), [600], "a job is repeated for ever");
    }

    #[test]
    fn the_hand_over_keeps_its_own_timeout() {
        assert_eq!(verdicts(|it, _| it.check(&Step::HandOver)), [10, 330]);
        assert_eq!(verdicts(|it, _| it.check(&Step::Controller)), [10, 30]);
    }
}
