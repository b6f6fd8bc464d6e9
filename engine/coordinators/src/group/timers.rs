//! The deadlines of a group coordinator, at most one per key.

use std::collections::{BTreeMap, BTreeSet};

use millrace_base::limits::STALL_GRACE_MS;
use millrace_formats::types::Nanos;

use super::{GroupId, MemberId};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TimerKey {
    /// The next check for expired offsets and empty groups.
    Expiration,
    /// The end of a join phase.
    Join(GroupId),
    /// The end of the time in which all members must sync.
    Sync(GroupId),
    /// The session timeout of a member, or the join timeout of a pending member.
    Member(GroupId, MemberId),
    /// The rebalance timeout of a member of a group with epochs.
    Rebalance(GroupId, MemberId),
}

impl TimerKey {
    pub(super) const fn group_id(&self) -> Option<&GroupId> {
        match self {
            Self::Expiration => None,
            Self::Join(id) | Self::Sync(id) | Self::Member(id, _) | Self::Rebalance(id, _) => {
                Some(id)
            }
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Deadline {
    at: Nanos,
    /// What `at` was before stalls postponed it.
    requested: Nanos,
}

#[derive(Debug, Default)]
pub(super) struct Timers {
    by_key: BTreeMap<TimerKey, Deadline>,
    by_time: BTreeSet<(Nanos, TimerKey)>,
}

impl Timers {
    /// Sets or replaces the deadline of `key`.
    pub(super) fn set(&mut self, key: TimerKey, at: Nanos) {
        if let Some(old) = self.by_key.insert(key.clone(), Deadline { at, requested: at }) {
            if old.at == at {
                return;
            }
            self.by_time.remove(&(old.at, key.clone()));
        }
        self.by_time.insert((at, key));
    }

    /// Gives back the time that clients have lost in a stall that ends `now`. Only the longest stall since a deadline was set counts, so
    /// frequent stalls cannot keep a dead member in its group.
    pub(super) fn postpone(&mut self, now: Nanos, stall_ms: u64) {
        for (key, deadline) in &mut self.by_key {
            let at = deadline.requested.plus_ms(stall_ms).min(now.plus_ms(STALL_GRACE_MS));
            if at > deadline.at {
                self.by_time.remove(&(std::mem::replace(&mut deadline.at, at), key.clone()));
                self.by_time.insert((at, key.clone()));
            }
        }
    }

    pub(super) fn cancel(&mut self, key: &TimerKey) {
        if let Some(Deadline { at, .. }) = self.by_key.remove(key) {
            self.by_time.remove(&(at, key.clone()));
        }
    }

    pub(super) fn is_set(&self, key: &TimerKey) -> bool {
        self.by_key.contains_key(key)
    }

    pub(super) fn next_deadline(&self) -> Nanos {
        self.by_time.first().map_or(Nanos::NEVER, |(at, _)| *at)
    }

    /// The deadlines that have passed at `now`, earliest first. They are not removed.
    pub(super) fn due(&self, now: Nanos) -> Vec<(Nanos, TimerKey)> {
        self.by_time.iter().take_while(|(at, _)| *at <= now).cloned().collect()
    }

    /// Removes the deadline of `key` if it is still `at`. Returns whether it was.
    pub(super) fn take_due(&mut self, at: Nanos, key: &TimerKey) -> bool {
        let is_due = self.by_key.get(key).is_some_and(|deadline| deadline.at == at);
        if is_due {
            self.cancel(key);
        }
        is_due
    }

    pub(super) fn clear(&mut self) {
        self.by_key.clear();
        self.by_time.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_deadline_per_key() {
        let join = TimerKey::Join("g".into());
        let mut timers = Timers::default();
        assert_eq!(timers.next_deadline(), Nanos::NEVER);
        timers.set(join.clone(), Nanos(5));
        timers.set(TimerKey::Expiration, Nanos(7));
        timers.set(join.clone(), Nanos(9));
        assert_eq!(timers.next_deadline(), Nanos(7));
        assert_eq!(timers.due(Nanos(8)), [(Nanos(7), TimerKey::Expiration)]);
        assert!(!timers.take_due(Nanos(5), &join), "a replaced deadline does not fire");
        assert!(timers.take_due(Nanos(9), &join));
        assert!(!timers.is_set(&join));
        timers.cancel(&TimerKey::Expiration);
        assert_eq!(timers.next_deadline(), Nanos::NEVER);
        assert!(timers.by_key.is_empty());
    }

    #[test]
    fn only_the_longest_stall_postpones_a_deadline() {
        let at = |ms| Nanos::default().plus_ms(ms);
        let mut timers = Timers::default();
        timers.set(TimerKey::Join("g".into()), at(20_000));
        for (now_ms, stall_ms, expected_ms) in [
            (5_000, 4_000, 20_000),
            (15_000, 2_000, 22_000),
            (18_000, 2_000, 22_000),
            (21_000, 1_000, 22_000),
            (25_000, 4_000, 24_000),
            (100_000, 99_000, 100_000 + STALL_GRACE_MS),
        ] {
            timers.postpone(at(now_ms), stall_ms);
            assert_eq!(timers.next_deadline(), at(expected_ms), "at {now_ms} ms");
        }
        assert_eq!(timers.due(Nanos::NEVER).len(), 1);
    }
}
