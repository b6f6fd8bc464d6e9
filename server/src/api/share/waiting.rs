//! Share fetches that wait for records. They take turns, so that a new record does not wake hundreds of them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};

use millrace_engine::io::Env;
use millrace_engine::shard::call::{DelayedFetch, Isolation, ReadItem};
use millrace_engine::share::config::DeliveryRules;
use millrace_engine::share::partition::Holder;
use millrace_engine::types::{Nanos, Offset, TopicPartition};

use super::hosted::{Hosted, check_current};
use crate::api::Broker;
use crate::event::{Slot, race};
use crate::protocol::ErrorCode;

/// If a fetch that was woken has not come for its records by then, the next one is woken.
const TURN_MS: u64 = 2;

#[derive(Default)]
struct Waiter {
    is_woken: Cell<bool>,
    /// The partition that has something for it.
    cause: Slot<Option<TopicPartition>>,
}

/// Returns false if the fetch no longer waits.
fn wake(waiter: &Weak<Waiter>, cause: Option<TopicPartition>) -> bool {
    waiter
        .upgrade()
        .filter(|it| !it.is_woken.replace(true))
        .inspect(|it| it.cause.put(cause))
        .is_some()
}

/// The fetches that wait for one share partition, oldest first.
#[derive(Default)]
pub(super) struct WaitingFetches {
    queue: RefCell<VecDeque<Weak<Waiter>>>,
    turn_end: Cell<Nanos>,
}

impl WaitingFetches {
    /// A fetch has come for records.
    pub fn end_turn(&self) {
        self.turn_end.take();
    }

    fn add(&self, waiter: &Rc<Waiter>) {
        let mut queue = self.queue.borrow_mut();
        if queue.len() == queue.capacity() {
            queue.retain(|it| it.strong_count() > 0);
            let alive = queue.len();
            queue.reserve(alive);
        }
        queue.push_back(Rc::downgrade(waiter));
    }
}

/// What waits on one shard.
#[derive(Default)]
pub(super) struct Waits {
    by_member: RefCell<BTreeMap<Holder, Weak<Waiter>>>,
    /// The ends of logs that have not grown since they were read, with or without `read_committed`. All groups share them.
    log_ends: RefCell<BTreeMap<(TopicPartition, bool), Offset>>,
}

impl Waits {
    pub fn cancel(&self, holder: Holder) {
        if let Some(waiter) = self.by_member.borrow_mut().remove(&holder) {
            wake(&waiter, None);
        }
    }

    /// The offset to read from, unless a read is known to be of no use.
    pub fn readable_offset(&self, hosted: &Hosted) -> Option<Offset> {
        if hosted.is_reading.get()
            || hosted.pause.get().is_some()
            || !hosted.persistence.allows_delivery()
        {
            return None;
        }
        let (offset, reads_committed) =
            hosted.with(|it| (it.next_offset(), it.rules.reads_committed))?;
        offset.filter(|offset| {
            self.log_ends.borrow().get(&(hosted.key.partition, reads_committed)) != Some(offset)
        })
    }
}

pub(super) fn isolation(rules: &DeliveryRules) -> Isolation {
    if rules.reads_committed { Isolation::Committed } else { Isolation::Uncommitted }
}

/// Wakes the oldest fetch if there may be records for it.
pub(super) fn wake_next<E: Env>(broker: &Broker<E>, hosted: &Hosted) {
    let WaitingFetches { queue, turn_end } = &hosted.waiting;
    let mut queue = queue.borrow_mut();
    if queue.is_empty() || broker.share.waits.readable_offset(hosted).is_none() {
        return;
    }
    let now = broker.client.env().now();
    if now >= turn_end.get()
        && std::iter::from_fn(|| queue.pop_front()).any(|it| wake(&it, Some(hosted.key.partition)))
    {
        turn_end.set(now.plus_ms(TURN_MS));
    }
    if !queue.is_empty() {
        hosted.wake_by(turn_end.get());
    }
}

pub(super) fn wake_all(hosted: &Hosted) {
    for waiter in hosted.waiting.queue.take() {
        wake(&waiter, Some(hosted.key.partition));
    }
}

/// Notes that a log ends at the offset of `end`, until it grows or loses its leader.
pub(super) fn watch_log<E: Env>(broker: &Rc<Broker<E>>, end: ReadItem, isolation: Isolation) {
    let key = (end.partition, isolation == Isolation::Committed);
    let mut log_ends = broker.share.waits.log_ends.borrow_mut();
    if log_ends.contains_key(&key) {
        return;
    }
    log_ends.insert(key, end.offset);
    let fetch = DelayedFetch { items: vec![end], bytes_min: 1, isolation, deadline: Nanos::NEVER };
    let (grown, own) = (broker.client.call(broker.client.shard(), fetch), Rc::clone(broker));
    broker.client.env().spawn(async move {
        grown.await;
        own.share.waits.log_ends.borrow_mut().remove(&key);
        for hosted in own.share.partitions.of_log(key.0) {
            if check_current(&own, &hosted) {
                wake_next(&own, &hosted);
            }
        }
    });
}

/// Waits until one of this shard's partitions may have records or an error for a member, and returns it. [`Waits::cancel`] must follow.
pub(super) fn wait<E: Env>(
    broker: Rc<Broker<E>>,
    (group, holder): (&str, Holder),
    partitions: &[TopicPartition],
    deadline: Nanos,
) -> impl Future<Output = Option<TopicPartition>> + use<E> {
    let waiter = Rc::new(Waiter::default());
    broker.share.waits.by_member.borrow_mut().insert(holder, Rc::downgrade(&waiter));
    for &id in partitions {
        let has_error =
            |hosted: &Hosted| hosted.pause.get().is_some_and(|(_, error)| error != ErrorCode::None);
        let Some(hosted) = broker.share.partitions.get(group, id).filter(|it| !has_error(it))
        else {
            wake(&Rc::downgrade(&waiter), Some(id));
            break;
        };
        hosted.waiting.add(&waiter);
        wake_next(&broker, &hosted);
    }
    async move {
        let timeout = async {
            broker.client.env().sleep_until(deadline).await;
            None
        };
        race(waiter.cause.take(), timeout).await
    }
}
