//! The deadlines of a group coordinator, at most one per key.

use std::collections::{BTreeMap, BTreeSet};

use super::{GroupId, MemberId};
use crate::types::Nanos;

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
    /// The rebalance timeout of a member of a consumer group.
    Rebalance(GroupId, MemberId),
}

#[derive(Debug, Default)]
pub(super) struct Timers {
    by_key: BTreeMap<TimerKey, Nanos>,
    by_time: BTreeSet<(Nanos, TimerKey)>,
}

impl Timers {
    /// Sets or replaces the deadline of `key`.
    pub(super) fn set(&mut self, key: TimerKey, at: Nanos) {
        if let Some(old) = self.by_key.insert(key.clone(), at) {
            if old == at {
                return;
            }
            self.by_time.remove(&(old, key.clone()));
        }
        self.by_time.insert((at, key));
    }

    pub(super) fn cancel(&mut self, key: &TimerKey) {
        if let Some(at) = self.by_key.remove(key) {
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
        let is_due = self.by_key.get(key) == Some(&at);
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
}
