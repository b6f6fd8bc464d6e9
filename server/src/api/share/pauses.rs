//! Keeps new records from a member while any broker prepares or makes a last delivery to it.
//!
//! Pauses are on the shard of the session, and also apply to a session that opens later. A broker does not begin one during another.
//! If two brokers begin at the same time, each sees both pauses, and the lower ticket goes first.

use std::cell::RefCell;
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;

use millrace_coordinators::coordinator::deadlines::Deadlines;
use millrace_formats::types::Nanos;
use millrace_io::join_all::join_all;

use super::sessions::SessionKey;
use crate::api::Broker;
use crate::api::other_shards::{on_shard, tell_shard};

/// A pause ends after this time unless it is extended, because its broker may have crashed.
const PAUSE_MS: u64 = 5_000;
/// Other brokers have to wait while a shard has this many pauses.
const PAUSES_MAX: usize = 2_000;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pause {
    pub session: SessionKey,
    /// A random number.
    pub ticket: i64,
}

/// The pauses of one shard, with their ends.
#[derive(Default)]
pub(super) struct Pauses(RefCell<Deadlines<Pause>>);

impl Pauses {
    /// The tickets and ends of a member's pauses, in the order of their turns.
    fn of(&self, session: &SessionKey) -> Vec<(i64, Nanos)> {
        let bound = |ticket| Pause { session: session.clone(), ticket };
        let all = self.0.borrow();
        all.range(bound(i64::MIN)..=bound(i64::MAX)).map(|(it, end)| (it.ticket, end)).collect()
    }

    /// Until when a member is paused.
    pub fn end_of(&self, session: &SessionKey) -> Nanos {
        self.of(session).into_iter().map(|(_, end)| end).max().unwrap_or_default()
    }
}

fn insert(broker: &Broker, pause: &Pause, now: Nanos) {
    broker.share.pauses.0.borrow_mut().set(pause.clone(), now.plus_ms(PAUSE_MS));
    tell_member(broker, &pause.session);
}

fn tell_member(broker: &Broker, session: &SessionKey) {
    if let Some((member, _)) = broker.share.sessions.find(broker, session) {
        member.gate.pause_until(broker.share.pauses.end_of(session));
        member.wake(broker, None);
    }
}

/// Begins a pause for this broker. Returns false if the member has another one.
pub(super) async fn begin(broker: &Rc<Broker>, pause: Pause) -> bool {
    on_shard(broker, pause.session.shard(broker), move |broker| {
        let now = broker.client.env().now();
        let is_first = broker.share.pauses.end_of(&pause.session) <= now;
        if is_first {
            insert(&broker, &pause, now);
        }
        ready(is_first)
    })
    .await
}

/// Adds or extends a pause. Returns whether the member is busy with records of this broker, may be closing, or another pause goes first.
pub(super) async fn extend(broker: &Rc<Broker>, pause: Pause) -> bool {
    on_shard(broker, pause.session.shard(broker), move |broker| {
        let (pauses, now) = (&broker.share.pauses, broker.client.env().now());
        if pauses.0.borrow_mut().make_room(&pause, PAUSES_MAX, now) {
            insert(&broker, &pause, now);
        }
        let must_wait = pauses.of(&pause.session).first().is_none_or(|it| it.0 != pause.ticket);
        async move {
            must_wait
                || is_occupied(&broker, &pause.session).await
                || broker.share.departures.includes(&pause.session, now)
        }
    })
    .await
}

/// A shard looks at the gate and acquires in one step, so a paused member that has no records there gets none later.
async fn is_occupied(broker: &Rc<Broker>, session: &SessionKey) -> bool {
    let Some((member, shards)) = broker.share.sessions.find(broker, session) else { return false };
    let answers = shards.into_iter().map(|shard| {
        let member = Arc::clone(&member);
        on_shard(broker, shard, move |broker| {
            let (now, all) =
                (broker.client.env().now(), broker.share.partitions.of_group(member.group()));
            ready(all.iter().any(|it| it.with(|it| it.occupies(now, member.holder)) == Some(true)))
        })
    });
    join_all(answers).await.contains(&true)
}

pub(super) fn end(broker: &Rc<Broker>, pause: Pause) {
    tell_shard(broker, pause.session.shard(broker), move |broker| {
        broker.share.pauses.0.borrow_mut().cancel(&pause);
        tell_member(broker, &pause.session);
    });
}
