//! Share fetches that wait for records. They take turns, so that a new record does not wake hundreds of them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use millrace_base::inject_fault;
use millrace_coordinators::share::config::DeliveryRules;
use millrace_coordinators::share::partition::Holder;
use millrace_engine::shard::call::{Isolation, ReadItem, ReadPart};
use millrace_engine::subscriptions::{AwaitedLog, DelayedFetch};
use millrace_formats::types::{Nanos, Offset, ShardId, TopicPartition};

use super::hosted::{Hosted, IDLE_MS, check_current, host, rules_of};
use super::minimum::Minimum;
use super::route::{Partitions, TopicsVersion};
use super::sessions::Member;
use crate::api::Broker;
use crate::protocol::ErrorCode;

/// If a fetch that was woken has not come for its records by then, the next one is woken.
const TURN_MS: u64 = 2;
/// Fetches visit their partitions at least this often, which keeps these loaded.
const QUIET_MS_MAX: u64 = IDLE_MS / 3;

/// The place of a member in the queues of its partitions on one shard, which have too few records for it. It lasts from one fetch to the next,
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
    minimum: Weak<Minimum>,
    /// What each partition adds towards the minimum. Empty without one.
    available: Box<[AtomicUsize]>,
}

const NOT_WOKEN: usize = usize::MAX;

impl Place {
    fn cause(&self) -> Option<TopicPartition> {
        self.partitions.get(self.cause.load(Ordering::SeqCst)).copied()
    }

    fn has_records(&self) -> bool {
        self.available.iter().any(|bytes| bytes.load(Ordering::SeqCst) > 0)
    }

    /// The minimum towards which it still counts.
    fn minimum(&self) -> Option<Arc<Minimum>> {
        self.minimum.upgrade().filter(|_| self.cause().is_none())
    }

    /// Returns false if it does not count bytes.
    fn set_available(&self, id: TopicPartition, bytes: usize) -> bool {
        let counted = self.minimum().zip(self.partitions.binary_search(&id).ok());
        counted.map(|(minimum, index)| minimum.set_part(&self.available[index], bytes)).is_some()
    }

    /// Ends the place. Returns false if no fetch waits for it.
    fn wake(&self, broker: &Broker, cause: Option<TopicPartition>) -> bool {
        let index = cause.and_then(|id| self.partitions.binary_search(&id).ok()).unwrap_or(0);
        let minimum = self.minimum();
        let is_first = self
            .cause
            .compare_exchange(NOT_WOKEN, index, Ordering::SeqCst, Ordering::SeqCst)
            .is_ok();
        if let Some(minimum) = minimum {
            self.available.iter().for_each(|part| minimum.set_part(part, 0));
        }
        is_first && self.member.wake(broker, None)
    }

    /// Whether nothing has happened to these partitions since the member began to wait for them.
    fn is_quiet(&self, broker: &Broker, visit: &Visit<'_>, partitions: &Partitions) -> bool {
        self.cause().is_none()
            && Arc::ptr_eq(&self.member, visit.member)
            && (Arc::ptr_eq(&self.partitions, partitions) || self.partitions == *partitions)
            && self.topics.is_current(broker)
            && self.rules == *visit.rules
            && self.minimum.ptr_eq(&visit.weak_minimum())
            && visit.now < self.expires
    }
}

/// A member that looks for records.
pub(super) struct Visit<'a> {
    pub member: &'a Arc<Member>,
    pub rules: &'a DeliveryRules,
    pub now: Nanos,
    pub minimum: Option<&'a Arc<Minimum>>,
}

impl Visit<'_> {
    fn weak_minimum(&self) -> Weak<Minimum> {
        self.minimum.map(Arc::downgrade).unwrap_or_default()
    }
}

/// The places of a connection's member. Its fetches do not call their shards.
#[derive(Debug, Default)]
pub(in crate::api) struct Places {
    pub(super) by_shard: BTreeMap<ShardId, Arc<Place>>,
    pub(super) minimum: Option<Arc<Minimum>>,
}

impl Places {
    /// Keeps the places that are still quiet.
    pub(super) fn refresh(
        &mut self,
        broker: &Broker,
        (member, bytes_min): (&Arc<Member>, usize),
        shards: &[(ShardId, Partitions)],
    ) {
        let minimum = (bytes_min > 1).then(|| Minimum::new(bytes_min, member.holder, shards));
        self.minimum = minimum.map(|new| {
            self.minimum.take().filter(|it| it.is_like(&new)).unwrap_or_else(|| new.into())
        });
        let (rules, now) = (&rules_of(broker, member.group()), broker.client.env().now());
        let visit = Visit { member, rules, now, minimum: self.minimum.as_ref() };
        let quiet = shards.iter().filter_map(|(shard, partitions)| {
            self.by_shard
                .remove_entry(shard)
                .filter(|(_, place)| place.is_quiet(broker, &visit, partitions))
        });
        self.by_shard = quiet.collect();
    }

    /// Whether a shard has no records for the member.
    pub(super) fn is_empty_on(&self, shard: ShardId) -> bool {
        self.by_shard.get(&shard).is_some_and(|place| !place.has_records())
    }

    /// Waits until a place is woken or the minimum is reached, and returns the partition that may have records or an error.
    pub(super) async fn wait(
        &self,
        broker: &Broker,
        (member, fetch): (&Member, u64),
        deadline: Nanos,
    ) -> Option<TopicPartition> {
        let cause = || self.by_shard.values().find_map(|place| place.cause());
        let has_enough = || self.minimum.as_ref().is_some_and(|it| it.is_reached());
        member
            .wait(broker, fetch, || (cause().is_none() && !has_enough()).then_some(deadline))
            .await;
        cause()
    }
}

/// The fetches that wait for one share partition, oldest first.
#[derive(Default)]
pub(super) struct WaitingFetches {
    queue: RefCell<VecDeque<Weak<Place>>>,
    turn_end: Cell<Nanos>,
    /// Whether any of them may have a minimum.
    counts_bytes: Cell<bool>,
    /// An offset and its position in the log, which is negative before the segments that are open.
    position: Cell<Option<(Offset, i64)>>,
}

impl WaitingFetches {
    /// A fetch has come for records.
    pub fn end_turn(&self) {
        self.turn_end.take();
    }

    /// Notes that `offset` is `bytes` before the end of the log that a read has found.
    pub fn note_position(&self, offset: Offset, bytes: usize, read: &ReadPart) {
        self.position.set(
            read.end_position.map(|end| (offset, end.wrapping_sub(bytes as u64).cast_signed())),
        );
    }

    pub fn forget_position(&self) {
        self.position.take();
    }

    pub fn is_empty(&self) -> bool {
        self.queue.borrow().iter().filter_map(Weak::upgrade).all(|place| place.cause().is_some())
    }

    fn add(&self, place: &Arc<Place>) {
        self.counts_bytes.update(|counts| counts || !place.available.is_empty());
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

/// The offset to read from, unless a read is known to be of no use, or has to wait.
pub(super) fn readable_offset(broker: &Broker, hosted: &Hosted) -> Option<Offset> {
    if hosted.is_reading.get()
        || hosted.pause.get().is_some()
        || !hosted.persistence.allows_delivery()
        || broker.share.holds.contains(hosted.key.partition)
    {
        return None;
    }
    let (offset, reads_committed) =
        hosted.with(|it| (it.next_offset(), it.rules.reads_committed))?;
    let log_ends = broker.share.waits.log_ends.borrow();
    offset.filter(|offset| log_ends.get(&(hosted.key.partition, reads_committed)) != Some(offset))
}

pub(super) fn isolation(rules: &DeliveryRules) -> Isolation {
    if rules.reads_committed { Isolation::Committed } else { Isolation::Uncommitted }
}

/// The size of the log from the next record on, unless only a read can tell. [`wake_next`] follows when it grows.
pub(super) fn available_bytes(broker: &Rc<Broker>, hosted: &Hosted) -> Option<usize> {
    let Some(offset) = readable_offset(broker, hosted) else { return Some(0) };
    let (_, start) = hosted.waiting.position.get().filter(|(known, _)| *known == offset)?;
    let isolation = hosted.with(|records| isolation(&records.rules))?;
    let log =
        broker.client.subscriptions().log_state(hosted.key.partition, broker.client.shard())?;
    let (end, position) = log.visible_end(isolation);
    let bytes = usize::try_from(position?.cast_signed() - start).ok()?;
    if offset < log.log_start || offset.cmp(&end) != 0.cmp(&bytes) {
        return None;
    }
    let item = hosted.read_item(end, usize::MAX);
    watch_log(broker, &item, &log.read_nothing(&item, isolation)?.ok()?, isolation);
    Some(bytes)
}

/// Wakes the oldest fetch for which there may be enough records.
pub(super) fn wake_next(broker: &Rc<Broker>, hosted: &Hosted) {
    let WaitingFetches { queue, turn_end, counts_bytes, .. } = &hosted.waiting;
    let (id, mut bytes) = (hosted.key.partition, None);
    if counts_bytes.take() {
        bytes = available_bytes(broker, hosted);
        for place in queue.borrow().iter().filter_map(Weak::upgrade) {
            counts_bytes.update(|counts| place.set_available(id, bytes.unwrap_or(1)) || counts);
        }
    }
    let mut queue = queue.borrow_mut();
    if queue.is_empty() || readable_offset(broker, hosted).is_none() {
        return;
    }
    let now = broker.client.env().now();
    let mut turns = 0..queue.len();
    let wake_first = |_| {
        let Some(place) = queue.pop_front().and_then(|it| it.upgrade()) else { return false };
        let Some(minimum) = bytes.and(place.minimum()) else { return place.wake(broker, Some(id)) };
        queue.push_back(Arc::downgrade(&place));
        minimum.is_reached() && place.member.wake(broker, None)
    };
    if now >= turn_end.get() && turns.any(wake_first) {
        turn_end.set(now.plus_ms(TURN_MS));
    }
    if !queue.is_empty() && now < turn_end.get() {
        hosted.wake_by(turn_end.get());
    }
}

pub(super) fn wake_all(broker: &Broker, hosted: &Hosted) {
    for place in hosted.waiting.queue.take().iter().filter_map(Weak::upgrade) {
        place.wake(broker, Some(hosted.key.partition));
    }
}

/// Takes a member out of the queues of this shard.
pub(super) fn forget(broker: &Broker, holder: Holder) {
    if let Some(place) = broker.share.waits.by_member.borrow_mut().remove(&holder) {
        place.wake(broker, None);
    }
}

/// Notes that a log ends after `last`, the result of reading `item`, until it grows or loses its leader.
pub(super) fn watch_log(
    broker: &Rc<Broker>,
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

/// The place of a member on this shard, if it is still quiet and has no records. Otherwise the member loses it.
pub(super) fn quiet_place(
    broker: &Broker,
    visit: &Visit<'_>,
    partitions: &Partitions,
) -> Option<Arc<Place>> {
    let place = broker.share.waits.by_member.borrow().get(&visit.member.holder).cloned()?;
    if place.is_quiet(broker, visit, partitions) && !place.has_records() {
        return Some(place);
    }
    forget(broker, visit.member.holder);
    None
}

/// Gives a member a place in the queues of these partitions, unless one of them may have uncounted records or an error for it.
pub(super) fn enqueue(
    broker: &Rc<Broker>,
    visit: &Visit<'_>,
    partitions: &Partitions,
) -> Option<Arc<Place>> {
    let Visit { member, rules, now, minimum } = *visit;
    let can_wait = |id: &TopicPartition| {
        let hosted = host(broker, member.group(), *id, now).ok()?;
        hosted.with(|records| records.rules.clone_from(rules));
        let has_error = hosted.pause.get().is_some_and(|(_, error)| error != ErrorCode::None);
        let bytes = match minimum {
            Some(_) => available_bytes(broker, &hosted)?,
            None => readable_offset(broker, &hosted).is_none().then_some(0)?,
        };
        (!has_error).then_some((hosted, bytes))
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
        minimum: visit.weak_minimum(),
        available: all.iter().filter_map(|_| minimum.map(|_| AtomicUsize::new(0))).collect(),
    });
    forget(broker, member.holder);
    broker.share.waits.by_member.borrow_mut().insert(member.holder, Arc::clone(&place));
    for (hosted, bytes) in all {
        hosted.waiting.add(&place);
        place.set_available(hosted.key.partition, bytes);
    }
    Some(place)
}
