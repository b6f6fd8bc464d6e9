//! Share fetches that wait for records. They take turns, so that a new record does not wake hundreds of them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use millrace_engine::inject_fault;
use millrace_engine::io::Env;
use millrace_engine::shard::call::{Isolation, ReadItem, ReadPart};
use millrace_engine::shard::log_state::Audience;
use millrace_engine::share::config::DeliveryRules;
use millrace_engine::share::partition::Holder;
use millrace_engine::subscriptions::{AwaitedLog, DelayedFetch};
use millrace_engine::types::{Nanos, Offset, ShardId, TopicPartition};

use super::hosted::{Hosted, IDLE_MS, check_current, host};
use super::route::{Partitions, TopicsVersion};
use super::sessions::Member;
use crate::api::Broker;
use crate::event::race;
use crate::protocol::ErrorCode;

/// If a fetch that was woken has not come for its records by then, the next one is woken.
const TURN_MS: u64 = 2;
/// Fetches visit their partitions at least this often, which keeps these loaded.
const QUIET_MS_MAX: u64 = IDLE_MS / 3;

/// The place of a member in the queues of its partitions on one shard, which have no records for it. It lasts from one fetch to the next,
/// until it is woken. The connection sees that without a call.
#[derive(Debug)]
pub(super) struct Place {
    member: Arc<Member>,
    partitions: Partitions,
    topics: TopicsVersion,
    rules: DeliveryRules,
    expires: Nanos,
    /// The index of the partition that has woken it, or [`NOT_WOKEN`].
    cause: AtomicUsize,
}

const NOT_WOKEN: usize = usize::MAX;

impl Place {
    fn cause(&self) -> Option<TopicPartition> {
        self.partitions.get(self.cause.load(Ordering::SeqCst)).copied()
    }

    /// Returns false if no fetch waits for it.
    fn wake<E: Env>(&self, broker: &Broker<E>, cause: Option<TopicPartition>) -> bool {
        let index = cause.and_then(|id| self.partitions.binary_search(&id).ok()).unwrap_or(0);
        self.cause.compare_exchange(NOT_WOKEN, index, Ordering::SeqCst, Ordering::SeqCst).is_ok()
            && self.member.wake(broker, None)
    }

    /// Whether nothing has happened to these partitions since the member began to wait for them.
    fn is_quiet<E: Env>(
        &self,
        broker: &Broker<E>,
        visit: &Visit<'_>,
        partitions: &Partitions,
    ) -> bool {
        self.cause().is_none()
            && Arc::ptr_eq(&self.member, visit.member)
            && (Arc::ptr_eq(&self.partitions, partitions) || self.partitions == *partitions)
            && self.topics.is_current(broker)
            && self.rules == *visit.rules
            && visit.now < self.expires
    }
}

/// A member that looks for records.
pub(super) struct Visit<'a> {
    pub member: &'a Arc<Member>,
    pub rules: &'a DeliveryRules,
    pub now: Nanos,
}

/// The places of a connection's member, by shard. Its fetches do not call these shards.
#[derive(Debug, Default)]
pub(in crate::api) struct Places(pub(super) BTreeMap<ShardId, Arc<Place>>);

impl Places {
    /// Keeps the places that are still quiet.
    pub(super) fn refresh<E: Env>(
        &mut self,
        broker: &Broker<E>,
        visit: &Visit<'_>,
        shards: &[(ShardId, Partitions)],
    ) {
        let quiet = shards.iter().filter_map(|(shard, partitions)| {
            self.0
                .remove_entry(shard)
                .filter(|(_, place)| place.is_quiet(broker, visit, partitions))
        });
        self.0 = quiet.collect();
    }

    /// Waits until a place is woken, and returns the partition that may have records or an error.
    pub(super) async fn wait<E: Env>(
        &self,
        broker: &Broker<E>,
        (member, fetch): (&Member, u64),
        deadline: Nanos,
    ) -> Option<TopicPartition> {
        let cause = || self.0.values().find_map(|place| place.cause());
        let subscriber = broker.client.subscriptions().subscriber(Audience::Consumers);
        // In this order, because the other shards set their cause before they look for a fetch.
        member.wake(broker, Some(subscriber.id()));
        if cause().is_none() && member.may_wait(fetch) {
            race(subscriber.changed(false), broker.client.env().sleep_until(deadline)).await;
        }
        member.end_wait(subscriber.id());
        cause()
    }
}

/// The fetches that wait for one share partition, oldest first.
#[derive(Default)]
pub(super) struct WaitingFetches {
    queue: RefCell<VecDeque<Weak<Place>>>,
    turn_end: Cell<Nanos>,
}

impl WaitingFetches {
    /// A fetch has come for records.
    pub fn end_turn(&self) {
        self.turn_end.take();
    }

    fn add(&self, place: &Arc<Place>) {
        let mut queue = self.queue.borrow_mut();
        if queue.len() == queue.capacity() {
            queue.retain(|it| it.strong_count() > 0);
            let alive = queue.len();
            queue.reserve(alive);
        }
        queue.push_back(Arc::downgrade(place));
    }
}

/// What waits on one shard.
#[derive(Default)]
pub(super) struct Waits {
    by_member: RefCell<BTreeMap<Holder, Arc<Place>>>,
    /// The ends of logs that have not grown since they were read, with or without `read_committed`. All groups share them.
    log_ends: RefCell<BTreeMap<(TopicPartition, bool), Offset>>,
}

impl Waits {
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
        && std::iter::from_fn(|| queue.pop_front())
            .filter_map(|it| it.upgrade())
            .any(|it| it.wake(broker, Some(hosted.key.partition)))
    {
        turn_end.set(now.plus_ms(TURN_MS));
    }
    if !queue.is_empty() {
        hosted.wake_by(turn_end.get());
    }
}

pub(super) fn wake_all<E: Env>(broker: &Broker<E>, hosted: &Hosted) {
    for place in hosted.waiting.queue.take().iter().filter_map(Weak::upgrade) {
        place.wake(broker, Some(hosted.key.partition));
    }
}

/// Takes a member out of the queues of this shard.
pub(super) fn forget<E: Env>(broker: &Broker<E>, holder: Holder) {
    if let Some(place) = broker.share.waits.by_member.borrow_mut().remove(&holder) {
        place.wake(broker, None);
    }
}

/// Notes that a log ends after `last`, the result of reading `item`, until it grows or loses its leader.
pub(super) fn watch_log<E: Env>(
    broker: &Rc<Broker<E>>,
    item: &ReadItem,
    last: &ReadPart,
    isolation: Isolation,
) {
    let key = (item.partition, isolation == Isolation::Committed);
    let mut log_ends = broker.share.waits.log_ends.borrow_mut();
    if log_ends.contains_key(&key) {
        return;
    }
    log_ends.insert(key, last.next_offset);
    let log = AwaitedLog::after(broker.client.shard(), item, Ok(last), isolation);
    let mut grown = DelayedFetch::new(broker.client.subscriptions(), vec![log], 1, isolation);
    let own = Rc::clone(broker);
    broker.client.env().spawn(async move {
        grown.completed().await;
        let end = own.share.waits.log_ends.borrow_mut().remove(&key);
        if inject_fault!(LoseShareWakeUp) && end.is_some_and(|end| end % 2 == 1) {
            return;
        }
        for hosted in own.share.partitions.of_log(key.0) {
            if check_current(&own, &hosted) {
                wake_next(&own, &hosted);
            }
        }
    });
}

/// The place of a member on this shard, if it is still quiet. Otherwise the member loses it.
pub(super) fn quiet_place<E: Env>(
    broker: &Broker<E>,
    visit: &Visit<'_>,
    partitions: &Partitions,
) -> Option<Arc<Place>> {
    let place = broker.share.waits.by_member.borrow().get(&visit.member.holder).cloned()?;
    if place.is_quiet(broker, visit, partitions) {
        return Some(place);
    }
    forget(broker, visit.member.holder);
    None
}

/// Gives a member a place in the queues of these partitions, unless one of them may have records or an error for it.
pub(super) fn enqueue<E: Env>(
    broker: &Rc<Broker<E>>,
    visit: &Visit<'_>,
    partitions: &Partitions,
) -> Option<Arc<Place>> {
    let Visit { member, rules, now } = *visit;
    let can_wait = |id: &TopicPartition| {
        let hosted = host(broker, member.group(), *id, now).ok()?;
        hosted.with(|records| records.rules.clone_from(rules));
        let has_error = hosted.pause.get().is_some_and(|(_, error)| error != ErrorCode::None);
        (!has_error && broker.share.waits.readable_offset(&hosted).is_none()).then_some(hosted)
    };
    let all = partitions
        .iter()
        .map(can_wait)
        .collect::<Option<Vec<_>>>()
        .filter(|_| !member.is_gone())?;
    let place = Arc::new(Place {
        member: Arc::clone(member),
        partitions: Arc::clone(partitions),
        topics: TopicsVersion::of(broker),
        rules: rules.clone(),
        expires: now.plus_ms(QUIET_MS_MAX),
        cause: AtomicUsize::new(NOT_WOKEN),
    });
    forget(broker, member.holder);
    broker.share.waits.by_member.borrow_mut().insert(member.holder, Arc::clone(&place));
    all.iter().for_each(|hosted| hosted.waiting.add(&place));
    Some(place)
}
