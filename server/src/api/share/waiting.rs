//! Share fetches that wait for records. They take turns, so that a new record does not wake hundreds of them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};
use std::sync::Arc;

use millrace_engine::io::Env;
use millrace_engine::shard::call::{DelayedFetch, Isolation, ReadItem};
use millrace_engine::share::config::DeliveryRules;
use millrace_engine::share::partition::Holder;
use millrace_engine::types::{Nanos, Offset, TopicPartition};

use super::hosted::{Hosted, IDLE_MS, check_current, rules_of};
use super::route::{Partitions, TopicsVersion};
use super::sessions::Member;
use crate::api::Broker;
use crate::event::{Slot, race};
use crate::protocol::ErrorCode;

/// If a fetch that was woken has not come for its records by then, the next one is woken.
const TURN_MS: u64 = 2;
/// Fetches visit their partitions at least this often, which keeps these loaded.
const QUIET_MS_MAX: u64 = IDLE_MS / 3;

/// A member that has found no records. It keeps its place in the queues of its partitions from one fetch to the next, until it is woken.
struct Waiter {
    partitions: Partitions,
    topics: TopicsVersion,
    rules: DeliveryRules,
    expires: Nanos,
    is_woken: Cell<bool>,
    /// The current fetch, which gets the partition that has something for it.
    fetch: Cell<Weak<Slot<Option<TopicPartition>>>>,
}

impl Waiter {
    /// Returns false if no fetch waits.
    fn end_wait(&self, cause: Option<TopicPartition>) -> bool {
        self.fetch.take().upgrade().inspect(|fetch| fetch.put(cause)).is_some()
    }
}

/// Returns false if no fetch waits.
fn wake(waiter: &Weak<Waiter>, cause: TopicPartition) -> bool {
    waiter.upgrade().is_some_and(|it| !it.is_woken.replace(true) && it.end_wait(Some(cause)))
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
    by_member: RefCell<BTreeMap<Holder, Rc<Waiter>>>,
    /// The ends of logs that have not grown since they were read, with or without `read_committed`. All groups share them.
    log_ends: RefCell<BTreeMap<(TopicPartition, bool), Offset>>,
}

impl Waits {
    /// Ends the wait of a member's fetch.
    pub fn cancel(&self, holder: Holder) {
        if let Some(waiter) = self.by_member.borrow().get(&holder) {
            waiter.end_wait(None);
        }
    }

    /// Also takes the member out of the queues.
    pub fn forget(&self, holder: Holder) {
        self.cancel(holder);
        self.by_member.borrow_mut().remove(&holder);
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
        && std::iter::from_fn(|| queue.pop_front()).any(|it| wake(&it, hosted.key.partition))
    {
        turn_end.set(now.plus_ms(TURN_MS));
    }
    if !queue.is_empty() {
        hosted.wake_by(turn_end.get());
    }
}

pub(super) fn wake_all(hosted: &Hosted) {
    for waiter in hosted.waiting.queue.take() {
        wake(&waiter, hosted.key.partition);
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

/// Whether nothing has happened to these partitions since a member began to wait for them. Otherwise it loses its place.
pub(super) fn is_quiet<E: Env>(
    broker: &Broker<E>,
    holder: Holder,
    partitions: &Partitions,
    rules: &DeliveryRules,
) -> bool {
    let waits = &broker.share.waits;
    let is_quiet = waits.by_member.borrow().get(&holder).is_some_and(|it| {
        !it.is_woken.get()
            && Arc::ptr_eq(&it.partitions, partitions)
            && it.topics.is_current(broker)
            && it.rules == *rules
            && broker.client.env().now() < it.expires
    });
    if !is_quiet {
        waits.forget(holder);
    }
    is_quiet
}

fn enqueue<E: Env>(broker: &Rc<Broker<E>>, group: &str, waiter: &Rc<Waiter>) {
    let can_wait = |hosted: &Rc<Hosted>| {
        hosted.pause.get().is_none_or(|(_, error)| error == ErrorCode::None)
            && check_current(broker, hosted)
    };
    for &id in waiter.partitions.iter() {
        let Some(hosted) = broker.share.partitions.get(group, id).filter(can_wait) else {
            wake(&Rc::downgrade(waiter), id);
            break;
        };
        hosted.with(|records| records.rules.clone_from(&waiter.rules));
        hosted.waiting.add(waiter);
        wake_next(broker, &hosted);
    }
}

/// Waits until one of this shard's partitions may have records or an error for a member, and returns it. [`Waits::cancel`] must follow.
pub(super) fn wait<E: Env>(
    broker: Rc<Broker<E>>,
    member: &Member,
    partitions: Partitions,
    deadline: Nanos,
) -> impl Future<Output = Option<TopicPartition>> + use<E> {
    let (fetch, by_member) = (Rc::new(Slot::default()), &broker.share.waits.by_member);
    let queued = by_member.borrow().get(&member.holder).cloned();
    match queued.filter(|it| !it.is_woken.get() && Arc::ptr_eq(&it.partitions, &partitions)) {
        _ if member.is_gone() => fetch.put(None),
        Some(waiter) => waiter.fetch.set(Rc::downgrade(&fetch)),
        None => {
            let waiter = Rc::new(Waiter {
                partitions,
                topics: TopicsVersion::of(&broker),
                rules: rules_of(&broker, member.group()),
                expires: broker.client.env().now().plus_ms(QUIET_MS_MAX),
                is_woken: Cell::new(false),
                fetch: Cell::new(Rc::downgrade(&fetch)),
            });
            by_member.borrow_mut().insert(member.holder, Rc::clone(&waiter));
            enqueue(&broker, member.group(), &waiter);
        }
    }
    async move {
        let timeout = async {
            broker.client.env().sleep_until(deadline).await;
            None
        };
        race(fetch.take(), timeout).await
    }
}
