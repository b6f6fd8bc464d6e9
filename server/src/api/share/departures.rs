//! The members whose sessions have just ended, and who therefore get no last delivery from any broker.
//!
//! A consumer that fails on a record ends its sessions one by one. The first end releases that record, so the member looks free, while
//! its fetch still waits on another broker. It would never see what that fetch returns.

use std::cell::RefCell;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use millrace_coordinators::coordinator::deadlines::Deadlines;
use millrace_coordinators::group::partition_for;
use millrace_formats::types::Nanos;

use super::sessions::SessionKey;

/// The time that a consumer has to end its other sessions.
const DEPARTURE_MS: u64 = 5_000;
/// How many departures a shard remembers by member. Further ones share the overflow slots.
const DEPARTURES_MAX: usize = 2_000;
/// They take 256 KiB. Half of them are still free while 5,000 members leave a shard each second.
const OVERFLOW_SLOTS: usize = 1 << 15;

/// A member id, and a hash of the group id, which can be long.
type ShortKey = (Arc<str>, i32);

/// Those of the sessions of one shard.
#[derive(Default)]
pub(super) struct Departures {
    exact: RefCell<Deadlines<ShortKey>>,
    /// The end of the latest departure in each slot; empty until the first overflow. All members of a slot count as departing, which
    /// only delays their last deliveries.
    overflow: RefCell<Vec<Nanos>>,
}

fn short_key(session: &SessionKey) -> ShortKey {
    (Arc::clone(&session.member_id), partition_for(&session.group, i32::MAX))
}

/// The hash that has chosen the shard would reach only some of the slots.
fn slot(key: &ShortKey) -> usize {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(key) as usize % OVERFLOW_SLOTS
}

impl Departures {
    pub fn add(&self, session: &SessionKey, now: Nanos) {
        let (key, end) = (short_key(session), now.plus_ms(DEPARTURE_MS));
        let mut exact = self.exact.borrow_mut();
        if exact.make_room(&key, DEPARTURES_MAX, now) {
            exact.set(key, end);
        } else {
            let mut overflow = self.overflow.borrow_mut();
            overflow.resize(OVERFLOW_SLOTS, Nanos::default());
            overflow[slot(&key)] = end;
        }
    }

    /// Leaves the member's overflow slot alone, because it may protect another member.
    pub fn remove(&self, session: &SessionKey) {
        self.exact.borrow_mut().cancel(&short_key(session));
    }

    pub fn includes(&self, session: &SessionKey, now: Nanos) -> bool {
        let key = short_key(session);
        self.exact.borrow().range(&key..=&key).any(|(_, end)| now < end)
            || self.overflow.borrow().get(slot(&key)).is_some_and(|end| now < *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(number: u64) -> SessionKey {
        SessionKey { member_id: number.to_string().into(), group: "g".into() }
    }

    fn at(ms: u64) -> Nanos {
        Nanos::default().plus_ms(ms)
    }

    fn after_departures(count: u64) -> Departures {
        let all = Departures::default();
        (0..count).for_each(|number| all.add(&member(number), at(0)));
        all
    }

    #[test]
    fn every_member_of_a_burst_is_protected_in_bounded_memory() {
        let all = after_departures(10_000);
        assert_eq!(all.exact.borrow().range(..).count(), DEPARTURES_MAX);
        // Some of these share slots with the members that have left.
        (10_000..11_000).for_each(|number| all.remove(&member(number)));
        assert!((0..10_000).all(|number| all.includes(&member(number), at(DEPARTURE_MS - 1))));
        assert!(!(0..10_000).any(|number| all.includes(&member(number), at(DEPARTURE_MS))));
    }

    #[test]
    fn full_table_extends_cancels_and_expires_departures() {
        let all = after_departures(DEPARTURES_MAX as u64);
        all.add(&member(0), at(1));
        all.remove(&member(1));
        assert!(!all.includes(&member(1), at(1)));
        all.add(&member(2), at(DEPARTURE_MS));
        assert!(all.includes(&member(0), at(DEPARTURE_MS)));
        assert_eq!(all.exact.borrow().range(..).count(), 2);
        assert!(all.overflow.borrow().is_empty());
    }

    #[test]
    fn sustained_churn_starves_no_member_that_stays() {
        let all = Departures::default();
        let mut waiting: Vec<_> = (100_000..101_000).map(member).collect();
        for ms in 0..10 * DEPARTURE_MS {
            all.add(&member(ms), at(ms));
            if ms > DEPARTURE_MS && ms % 1_000 == 0 {
                waiting.retain(|it| all.includes(it, at(ms)));
                assert!(waiting.len() < 200, "most members do not wait at all");
            }
        }
        assert!(waiting.is_empty());
    }
}
