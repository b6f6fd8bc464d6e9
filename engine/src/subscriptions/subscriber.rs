//! The readers' side: the views that a shard has, and its readers that wait.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};

use millrace_base::Few;
use millrace_formats::types::{ShardId, TopicPartition};

use super::view::{LogView, News, Notice, Subject};
use crate::partition_map::PartitionMap;
use crate::shard::log_state::{Audience, LogState};

/// A log without subscribers keeps room for this many.
const KEPT_SUBSCRIBERS_MAX: usize = 8;

/// The subscriptions of one shard.
#[derive(Debug, Default)]
pub struct Subscriptions {
    shard: ShardId,
    logs: RefCell<PartitionMap<KnownLog>>,
    inboxes: RefCell<BTreeMap<u64, Inbox>>,
    last_number: Cell<u64>,
}

/// A log with a view or a subscriber.
#[derive(Debug, Default)]
struct KnownLog {
    /// While a partition moves to another log directory, two owners may have a view of it.
    views: Few<(ShardId, Arc<LogView>)>,
    /// Sorted. Consumers mostly join at the end, and leave from the start.
    subscribers: VecDeque<(Audience, u64)>,
}

impl KnownLog {
    fn view(&self, owner: ShardId) -> Option<&LogView> {
        self.views.iter().find(|(of, _)| *of == owner).map(|(_, view)| &**view)
    }
}

#[derive(Debug, Default)]
struct Inbox {
    changed: BTreeSet<TopicPartition>,
    /// Whether more than offsets have changed.
    is_urgent: bool,
    /// The task that waits, and whether offsets end its wait.
    waiter: Option<(Waker, bool)>,
}

impl Subscriptions {
    /// The subscriptions of `shard`.
    #[must_use]
    pub fn new(shard: ShardId) -> Rc<Self> {
        Rc::new(Self { shard, ..Self::default() })
    }

    /// The current state of a log, if this shard has read it in its present phase.
    #[must_use]
    #[inline]
    pub fn log_state(&self, id: TopicPartition, owner: ShardId) -> Option<LogState> {
        self.logs.borrow().get(&id)?.view(owner)?.load()
    }

    fn change_log(&self, id: TopicPartition, change: impl FnOnce(&mut KnownLog)) {
        let mut logs = self.logs.borrow_mut();
        let log = logs.get_or_insert_with(id, KnownLog::default);
        change(log);
        if log.views.is_empty() && log.subscribers.is_empty() {
            logs.remove(&id);
        }
    }

    /// Creates a subscriber without partitions.
    #[must_use]
    pub fn subscriber(self: &Rc<Self>, audience: Audience) -> Subscriber {
        self.last_number.update(|number| number + 1);
        let number = self.last_number.get();
        self.inboxes.borrow_mut().insert(number, Inbox::default());
        Subscriber { all: Rc::clone(self), audience, number, partitions: BTreeSet::new() }
    }

    /// Applies a notice, and wakes the subscribers that it concerns.
    pub fn receive(&self, notice: Notice) {
        let (id, news) = match notice.0 {
            Subject::Log(id, news) => (id, news),
            Subject::Subscriber(number) => return self.deliver(number, None, true),
        };
        let (first, last, is_urgent) = match news {
            News::View(owner, view) => {
                self.change_log(id, |log| {
                    log.views.retain(|(of, _)| *of != owner);
                    view.into_iter().for_each(|view| log.views.push((owner, view)));
                });
                (Audience::Consumers, Audience::Followers, true)
            }
            News::Records(audience) => (audience, audience, true),
            News::Offsets => (Audience::Followers, Audience::Followers, false),
        };
        let logs = self.logs.borrow();
        let Some(KnownLog { subscribers, .. }) = logs.get(&id) else { return };
        let later = subscribers.range(subscribers.partition_point(|(of, _)| *of < first)..);
        for (_, number) in later.take_while(|(of, _)| *of <= last) {
            self.deliver(*number, Some(id), is_urgent);
        }
    }

    fn deliver(&self, number: u64, id: Option<TopicPartition>, is_urgent: bool) {
        let waiter = self.inboxes.borrow_mut().get_mut(&number).and_then(|inbox| {
            inbox.changed.extend(id);
            inbox.is_urgent |= is_urgent;
            inbox.waiter.take_if(|(_, wants_offsets)| is_urgent || *wants_offsets)
        });
        if let Some((waker, _)) = waiter {
            waker.wake();
        }
    }
}

/// Identifies a subscriber among those of all shards. It is never 0, and fits into an atomic variable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubscriberId(pub u64);

impl SubscriberId {
    /// The notice that wakes this subscriber, and where to send it.
    pub(crate) fn wake_up(self) -> (ShardId, Notice) {
        (self.0 as ShardId, Notice(Subject::Subscriber(self.0 >> ShardId::BITS)))
    }
}

/// Collects which of some partitions have changed. Dropping it ends its subscriptions.
///
/// A follower subscribes before it reads. It learns of all changes from its read up to the next append, and then has to read again.
#[derive(Debug)]
pub struct Subscriber {
    all: Rc<Subscriptions>,
    audience: Audience,
    number: u64,
    partitions: BTreeSet<TopicPartition>,
}

impl Subscriber {
    /// The id with which any shard can wake it.
    #[must_use]
    pub fn id(&self) -> SubscriberId {
        SubscriberId(self.number << ShardId::BITS | u64::from(self.all.shard))
    }

    /// The partitions that it has subscribed to.
    #[must_use]
    pub const fn partitions(&self) -> &BTreeSet<TopicPartition> {
        &self.partitions
    }

    /// Adds a partition.
    pub fn subscribe(&mut self, id: TopicPartition) {
        if self.partitions.insert(id) {
            self.join(id);
        }
    }

    /// Removes a partition.
    pub fn unsubscribe(&mut self, id: TopicPartition) {
        self.partitions.remove(&id);
        self.leave(id);
    }

    /// Adds a partition for a caller that has a list of them, and leaves each before it drops the subscriber.
    pub(super) fn join(&self, id: TopicPartition) {
        let own = (self.audience, self.number);
        self.all.change_log(id, |KnownLog { subscribers, .. }| {
            if subscribers.back().is_none_or(|last| *last < own) {
                subscribers.push_back(own);
            } else if let Err(at) = subscribers.binary_search(&own) {
                subscribers.insert(at, own);
            }
        });
    }

    pub(super) fn leave(&self, id: TopicPartition) {
        let own = (self.audience, self.number);
        self.all.change_log(id, |KnownLog { subscribers, .. }| {
            if subscribers.pop_front_if(|first| *first == own).is_none()
                && let Ok(at) = subscribers.binary_search(&own)
            {
                subscribers.remove(at);
            }
            if subscribers.is_empty() && subscribers.capacity() > KEPT_SUBSCRIBERS_MAX {
                *subscribers = VecDeque::new();
            }
        });
    }

    /// Returns the state of a log. A consumer that has subscribed learns of the next records after it.
    pub(super) fn watch(&self, id: TopicPartition, owner: ShardId) -> Option<LogState> {
        let logs = self.all.logs.borrow();
        let view = logs.get(&id)?.view(owner)?;
        view.request_notice(self.all.shard);
        view.load()
    }

    /// Treats a partition as changed.
    pub fn mark_changed(&self, id: TopicPartition) {
        self.all.deliver(self.number, Some(id), true);
    }

    /// Takes the partitions that have changed.
    #[must_use]
    pub fn take_changed(&self) -> BTreeSet<TopicPartition> {
        self.with_inbox(|inbox| std::mem::take(inbox).changed)
    }

    /// Waits until a partition has new records or another phase, or else new offsets if `wants_offsets` is set.
    pub async fn changed(&self, wants_offsets: bool) {
        poll_fn(|cx| {
            self.with_inbox(|inbox| {
                if inbox.is_urgent || (wants_offsets && !inbox.changed.is_empty()) {
                    return Poll::Ready(());
                }
                inbox.waiter = Some((cx.waker().clone(), wants_offsets));
                Poll::Pending
            })
        })
        .await;
    }

    fn with_inbox<T>(&self, access: impl FnOnce(&mut Inbox) -> T) -> T {
        access(self.all.inboxes.borrow_mut().entry(self.number).or_default())
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        for id in &self.partitions {
            self.leave(*id);
        }
        let inbox = self.all.inboxes.borrow_mut().remove(&self.number);
        drop(inbox);
    }
}
