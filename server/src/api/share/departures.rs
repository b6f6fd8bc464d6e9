//! The members whose sessions have just ended, and who therefore get no last delivery from any broker.
//!
//! A consumer that fails on a record ends its sessions one by one. The first end releases that record, so the member looks free, while
//! its fetch still waits on another broker. It would never see what that fetch returns.

use std::cell::RefCell;
use std::sync::Arc;

use millrace_coordinators::group::partition_for;
use millrace_formats::types::Nanos;

use super::expiring::Expiring;
use super::sessions::SessionKey;

/// The time that a consumer has to end its other sessions.
const DEPARTURE_MS: u64 = 5_000;
const DEPARTURES_MAX: usize = 2_000;

/// Those of the sessions of one shard.
#[derive(Default)]
pub(super) struct Departures(RefCell<Expiring<(Arc<str>, i32)>>);

/// Has a hash of the group id, which can be long.
fn short_key(session: &SessionKey) -> (Arc<str>, i32) {
    (Arc::clone(&session.member_id), partition_for(&session.group, i32::MAX))
}

impl Departures {
    pub fn add(&self, session: &SessionKey, now: Nanos) {
        let mut all = self.0.borrow_mut();
        all.expire(now);
        if all.ends().len() < DEPARTURES_MAX {
            all.insert(short_key(session), now.plus_ms(DEPARTURE_MS));
        }
    }

    pub fn remove(&self, session: &SessionKey) {
        self.0.borrow_mut().remove(&short_key(session));
    }

    pub fn includes(&self, session: &SessionKey, now: Nanos) -> bool {
        self.0.borrow().ends().get(&short_key(session)).is_some_and(|end| now < *end)
    }
}
