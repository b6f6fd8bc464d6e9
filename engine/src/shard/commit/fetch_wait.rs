//! Lets a commit wait for the fetches that the previous one has caused.
//!
//! A follower fetches again when its records are durable, so the next ones arrive a round trip after the end of a commit. If the next commit
//! started at once, they would just miss it every time, and a producer would wait for three commits instead of one and a half.

use millrace_base::limits::FETCH_WAIT_MS_MAX;
use millrace_formats::types::Nanos;

/// Knows whether fetches are about to return.
#[derive(Debug, Default)]
pub(super) struct FetchWait {
    commit_started: Option<Nanos>,
    /// Fetchers that have continued since the last commit started, and have brought nothing yet.
    away: usize,
    /// They are worth waiting for until then: half as long as that commit took, unless it has stalled.
    until: Nanos,
    /// Whether they were back by then.
    were_prompt: bool,
    /// The same for the commit before. Otherwise the network is slower than the disk, or the leaders have few records.
    is_worthwhile: bool,
    /// Whether a commit is waiting.
    is_holding: bool,
}

impl FetchWait {
    pub fn commit_started(&mut self, now: Nanos) {
        if self.commit_started.is_none() {
            (self.commit_started, self.away) = (Some(now), 0);
        }
    }

    pub fn commit_ended(&mut self, now: Nanos) {
        if let Some(started) = self.commit_started.take() {
            let half = Nanos(now.0 + now.0.saturating_sub(started.0) / 2);
            self.until = half.min(now.plus_ms(FETCH_WAIT_MS_MAX));
            self.is_worthwhile = std::mem::take(&mut self.were_prompt);
        }
    }

    /// This many fetchers have been told to continue.
    pub fn fetchers_left(&mut self, count: usize) {
        self.away += count;
    }

    /// A fetcher has brought a response.
    pub fn fetcher_returned(&mut self, now: Nanos, has_records: bool) {
        self.away = self.away.saturating_sub(1);
        self.were_prompt |= has_records && self.away == 0 && now < self.until;
    }

    /// Decides whether the next commit has to wait, if it `may_wait`.
    pub fn holds(&mut self, now: Nanos, may_wait: bool) -> bool {
        self.is_holding = may_wait
            && self.is_worthwhile
            && self.commit_started.is_none()
            && self.away > 0
            && now < self.until;
        self.is_holding
    }

    /// When a waiting commit starts at the latest.
    pub fn deadline(&self) -> Nanos {
        if self.is_holding { self.until } else { Nanos::NEVER }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a commit of 100 ns that lets two fetchers continue, and returns when it has ended.
    fn commit(wait: &mut FetchWait, start: u64) -> u64 {
        wait.commit_started(Nanos(start));
        wait.commit_ended(Nanos(start + 100));
        wait.fetchers_left(2);
        start + 100
    }

    #[test]
    fn commit_waits_for_all_fetchers_once_they_have_been_prompt() {
        let mut wait = FetchWait::default();
        let end = commit(&mut wait, 0);
        assert!(!wait.holds(Nanos(end), true));
        wait.fetcher_returned(Nanos(end + 10), true);
        wait.fetcher_returned(Nanos(end + 20), true);
        let end = commit(&mut wait, end + 20);
        wait.fetcher_returned(Nanos(end + 10), true);
        assert!(wait.holds(Nanos(end + 10), true));
        assert_eq!(wait.deadline(), Nanos(end + 50));
        wait.fetcher_returned(Nanos(end + 20), true);
        assert!(!wait.holds(Nanos(end + 20), true));
        assert_eq!(wait.deadline(), Nanos::NEVER);
    }

    #[test]
    fn slow_leader_delays_one_commit_by_half_of_its_time() {
        let mut wait = FetchWait { were_prompt: true, ..FetchWait::default() };
        let end = commit(&mut wait, 0);
        assert!(wait.holds(Nanos(end + 49), true) && !wait.holds(Nanos(end + 50), true));
        wait.commit_started(Nanos(end + 50));
        wait.fetcher_returned(Nanos(end + 60), true);
        let end = commit(&mut wait, end + 50);
        assert!(!wait.holds(Nanos(end), true));
    }

    #[test]
    fn stalled_commit_does_not_cause_a_long_wait() {
        let mut wait = FetchWait { were_prompt: true, ..FetchWait::default() };
        let end = Nanos(0).plus_ms(30_000);
        wait.commit_started(Nanos(0));
        wait.commit_ended(end);
        wait.fetchers_left(1);
        assert!(wait.holds(end, true));
        assert_eq!(wait.deadline(), end.plus_ms(FETCH_WAIT_MS_MAX));
    }
}
