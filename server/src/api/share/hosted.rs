//! The share partitions that a shard leads: loads them on demand, starts the work that their changes cause, and unloads them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use millrace_coordinators::share::config::DeliveryRules;
use millrace_coordinators::share::partition::{DeliveryStats, Holder, SharePartition};
use millrace_coordinators::share::state::ShareKey;
use millrace_engine::shard::call::ReadItem;
use millrace_formats::types::{LeaderEpoch, Nanos, Offset, ShardId, TopicId, TopicPartition};
use millrace_io::event::{Event, race};

use super::downloads::DownloadTurn;
use super::last_delivery::{Offers, end_offers};
use super::persistence::{self, Confirmation, Persistence};
use super::route::locate;
use super::waiting::{self, WaitingFetches};
use crate::api::{Broker, tell_shard};
use crate::protocol::ErrorCode;

/// A share partition that has nothing left to do is unloaded after this time without a fetch.
pub(super) const IDLE_MS: u64 = 300_000;
/// How often an unused share partition checks whether its work is done.
const IDLE_CHECK_MS: u64 = 2_000;
/// The pause after a failure.
pub(super) const RETRY_MS: u64 = 200;

/// A share partition while this shard leads its log.
pub(super) struct Hosted {
    pub key: ShareKey,
    pub leader_epoch: Cell<LeaderEpoch>,
    partition_epoch: Cell<i32>,
    /// `None` until it is loaded, and after it is unloaded.
    pub records: RefCell<Option<SharePartition>>,
    pub persistence: Persistence,
    pub waiting: WaitingFetches,
    pub offers: Offers,
    /// Fetches read one at a time, because they would all read the same records.
    pub is_reading: Cell<bool>,
    /// The turn of its last download from remote storage, until the records are collected.
    pub download_turn: Cell<Option<DownloadTurn>>,
    /// The mean size of the records in the last read, or 0.
    pub record_bytes: Cell<usize>,
    /// Until when fetches get nothing but this error code.
    pub pause: Cell<Option<(Nanos, ErrorCode)>>,
    pub is_unloaded: Cell<bool>,
    idle_at: Cell<Nanos>,
    timer_deadline: Cell<Nanos>,
    timer_changed: Event,
}

/// A share partition whose log moves to another shard.
pub(super) struct MovingSharePartition {
    key: ShareKey,
    leader_epoch: LeaderEpoch,
    partition_epoch: i32,
    records: Option<SharePartition>,
    confirmation: Confirmation,
    pause: Option<(Nanos, ErrorCode)>,
    idle_at: Nanos,
}

impl Hosted {
    /// Whether no task is working on it.
    pub fn is_at_rest(&self) -> bool {
        !self.is_reading.get() && self.persistence.is_at_rest() && self.offers.are_over()
    }

    /// Uses the state of the records, if it is loaded. [`settle`] must follow any change.
    pub fn with<T>(&self, access: impl FnOnce(&mut SharePartition) -> T) -> Option<T> {
        self.records.borrow_mut().as_mut().map(access)
    }

    pub fn read_item(&self, offset: Offset, bytes_max: usize) -> ReadItem {
        let (partition, leader_epoch) = (self.key.partition, self.leader_epoch.get());
        ReadItem {
            partition,
            offset,
            bytes_max,
            leader_epoch,
            last_fetched_epoch: -1,
            log_start_offset: -1,
            unflushed_offsets: 0,
        }
    }

    /// Whether the records of a read that began in `epoch` can be delivered.
    pub fn may_deliver(self: &Rc<Self>, broker: &Rc<Broker>, epoch: LeaderEpoch) -> bool {
        check_current(broker, self)
            && self.leader_epoch.get() == epoch
            && self.persistence.allows_delivery()
    }

    /// Lets it be unloaded from `idle_at` on, unless a fetch comes first.
    pub fn retire(&self, idle_at: Nanos) {
        self.idle_at.set(idle_at);
        self.wake_by(idle_at);
    }

    /// Makes the timer run at `deadline` or earlier.
    pub fn wake_by(&self, deadline: Nanos) {
        if deadline < self.timer_deadline.get() {
            self.timer_deadline.set(deadline);
            self.timer_changed.raise();
        }
    }
}

type ByGroup = BTreeMap<Arc<str>, Rc<Hosted>>;

#[derive(Default)]
pub(super) struct HostedPartitions {
    by_log: RefCell<BTreeMap<TopicPartition, ByGroup>>,
    /// Those of a group are next to each other.
    by_key: RefCell<BTreeMap<ShareKey, Rc<Hosted>>>,
}

impl HostedPartitions {
    pub fn get(&self, group: &str, id: TopicPartition) -> Option<Rc<Hosted>> {
        self.by_log.borrow().get(&id)?.get(group).cloned()
    }

    pub fn of_log(&self, id: TopicPartition) -> Vec<Rc<Hosted>> {
        self.by_log.borrow().get(&id).into_iter().flat_map(ByGroup::values).cloned().collect()
    }

    pub fn of_group(&self, group: &Arc<str>) -> Vec<Rc<Hosted>> {
        let partition = TopicPartition { topic_id: TopicId::ZERO, partition: 0 };
        let all = self.by_key.borrow();
        let later = all.range(ShareKey { group: Arc::clone(group), partition }..);
        later.take_while(|(key, _)| key.group == *group).map(|(_, it)| Rc::clone(it)).collect()
    }

    pub fn count(&self) -> usize {
        self.by_key.borrow().len()
    }

    pub fn stats(&self, now: Nanos) -> Vec<(ShareKey, DeliveryStats)> {
        let all = self.by_key.borrow();
        all.values()
            .filter_map(|it| it.with(|records| (it.key.clone(), records.stats(now))))
            .collect()
    }

    fn insert(&self, hosted: &Rc<Hosted>) {
        let ShareKey { group, partition } = hosted.key.clone();
        self.by_log.borrow_mut().entry(partition).or_default().insert(group, Rc::clone(hosted));
        self.by_key.borrow_mut().insert(hosted.key.clone(), Rc::clone(hosted));
    }

    fn remove(&self, key: &ShareKey) {
        self.by_key.borrow_mut().remove(key);
        let mut all = self.by_log.borrow_mut();
        if let Some(groups) = all.get_mut(&key.partition) {
            groups.remove(&key.group);
            if groups.is_empty() {
                all.remove(&key.partition);
            }
        }
    }
}

/// The current settings of a group.
pub(super) fn rules_of(broker: &Broker, group: &str) -> DeliveryRules {
    broker.client.with_image(|image| broker.config.share.delivery.of_group(image, group))
}

/// The leader epoch and the partition epoch of a partition that this shard leads.
fn own_epochs(broker: &Broker, id: TopicPartition) -> Result<(LeaderEpoch, i32), ErrorCode> {
    broker.client.with_image(|image| match locate(broker, image, id)? {
        (shard, it) if shard == broker.client.shard() => Ok((it.leader_epoch, it.partition_epoch)),
        _ => Err(ErrorCode::NotLeaderOrFollower),
    })
}

/// Unloads a share partition whose log has another leader or shard. Returns whether it is still hosted.
pub(super) fn check_current(broker: &Rc<Broker>, hosted: &Rc<Hosted>) -> bool {
    match own_epochs(broker, hosted.key.partition) {
        Ok((leader_epoch, epoch)) => {
            // The log may have been in another directory meanwhile, and so on another shard.
            let may_have_moved = hosted.partition_epoch.replace(epoch) != epoch
                && broker.client.log_dirs().count() > 1;
            // The epoch also rises when a replica is removed. The next read of the state shows whether the locks still hold.
            if hosted.leader_epoch.replace(leader_epoch) != leader_epoch || may_have_moved {
                hosted.waiting.forget_position();
                hosted.persistence.confirm();
                settle(broker, hosted);
            }
        }
        Err(_) => unload(broker, hosted),
    }
    !hosted.is_unloaded.get()
}

/// Returns the share partition for a fetch, and starts to load it if necessary.
pub(super) fn host(
    broker: &Rc<Broker>,
    group: &Arc<str>,
    id: TopicPartition,
    now: Nanos,
) -> Result<Rc<Hosted>, ErrorCode> {
    let idle_at = now.plus_ms(IDLE_MS);
    if let Some(hosted) =
        broker.share.partitions.get(group, id).filter(|it| check_current(broker, it))
    {
        hosted.idle_at.set(idle_at);
        return Ok(hosted);
    }
    let (leader_epoch, partition_epoch) = own_epochs(broker, id)?;
    let key = ShareKey { group: Arc::clone(group), partition: id };
    let (records, confirmation, pause) = Default::default();
    let new = MovingSharePartition {
        key,
        leader_epoch,
        partition_epoch,
        records,
        confirmation,
        pause,
        idle_at,
    };
    Ok(start(broker, new))
}

/// Gives up a share partition that is at rest.
pub(super) fn take(broker: &Broker, hosted: &Hosted) -> MovingSharePartition {
    let moving = MovingSharePartition {
        key: hosted.key.clone(),
        leader_epoch: hosted.leader_epoch.get(),
        partition_epoch: hosted.partition_epoch.get(),
        records: hosted.records.take(),
        confirmation: hosted.persistence.confirmation(),
        pause: hosted.pause.get(),
        idle_at: hosted.idle_at.get(),
    };
    unload(broker, hosted);
    moving
}

/// Continues with a share partition of another shard.
pub(super) fn adopt(broker: &Rc<Broker>, moving: MovingSharePartition) {
    if let Some(outdated) = broker.share.partitions.get(&moving.key.group, moving.key.partition) {
        unload(broker, &outdated);
    }
    start(broker, moving);
}

fn start(broker: &Rc<Broker>, state: MovingSharePartition) -> Rc<Hosted> {
    let idle_at = state.idle_at;
    let hosted = Rc::new(Hosted {
        key: state.key,
        leader_epoch: Cell::new(state.leader_epoch),
        partition_epoch: Cell::new(state.partition_epoch),
        records: RefCell::new(state.records),
        persistence: Persistence::new(state.confirmation),
        waiting: WaitingFetches::default(),
        offers: Offers::default(),
        is_reading: Cell::new(false),
        download_turn: Cell::default(),
        record_bytes: Cell::new(0),
        pause: Cell::new(state.pause),
        is_unloaded: Cell::new(false),
        idle_at: Cell::new(idle_at),
        timer_deadline: Cell::new(idle_at),
        timer_changed: Event::default(),
    });
    broker.share.partitions.insert(&hosted);
    broker.client.env().spawn(run_timer(Rc::clone(broker), Rc::clone(&hosted)));
    settle(broker, &hosted);
    hosted
}

/// Forgets a share partition with its locks. The next fetch loads it again.
pub(super) fn unload(broker: &Broker, hosted: &Hosted) {
    if hosted.is_unloaded.replace(true) {
        return;
    }
    broker.share.partitions.remove(&hosted.key);
    hosted.records.take();
    end_offers(broker, hosted);
    hosted.persistence.fail_waiters(ErrorCode::NotLeaderOrFollower);
    waiting::wake_all(broker, hosted);
    hosted.timer_changed.raise();
}

/// Starts what the last change requires: a write, dead letters, a waiting fetch, or an earlier timer.
pub(super) fn settle(broker: &Rc<Broker>, hosted: &Rc<Hosted>) {
    if hosted.is_unloaded.get() {
        return;
    }
    persistence::start_work(broker, hosted);
    end_offers(broker, hosted);
    waiting::wake_next(broker, hosted);
    hosted.wake_by(hosted.with(|records| records.next_deadline()).unwrap_or(Nanos::NEVER));
    hosted.wake_by(hosted.pause.get().map_or(Nanos::NEVER, |(until, _)| until));
}

/// Releases the records of a member on a shard, and on the one to which that is moving partitions.
pub(super) fn release_on(broker: &Rc<Broker>, shard: ShardId, group: &Arc<str>, holder: Holder) {
    let (group, known) = (Arc::clone(group), broker.client.last_move());
    tell_shard(broker, shard, move |broker| {
        release(broker, &group, holder);
        let last = broker.client.last_move();
        if last.number > known.number {
            release_on(broker, last.to, &group, holder);
        }
    });
}

fn release(broker: &Rc<Broker>, group: &Arc<str>, holder: Holder) {
    waiting::forget(broker, holder);
    let (now, rules) = (broker.client.env().now(), rules_of(broker, group));
    for hosted in broker.share.partitions.of_group(group) {
        hosted.with(|records| {
            records.rules.clone_from(&rules);
            records.release(now, holder);
        });
        settle(broker, &hosted);
    }
}

async fn run_timer(broker: Rc<Broker>, hosted: Rc<Hosted>) {
    let env = broker.client.env();
    while check_current(&broker, &hosted) {
        race(hosted.timer_changed.wait(), env.sleep_until(hosted.timer_deadline.get())).await;
        if env.now() >= hosted.timer_deadline.get() {
            on_deadline(&broker, &hosted, env.now());
        }
    }
}

fn on_deadline(broker: &Rc<Broker>, hosted: &Rc<Hosted>, now: Nanos) {
    let has_work = hosted.with(|records| {
        records.rules = rules_of(broker, &hosted.key.group);
        let was_stored = records.unstored().is_none();
        records.tick(now);
        // Locks can outlast their group.
        if was_stored && records.unstored().is_some() {
            hosted.persistence.confirm();
        }
        records.unstored().is_some()
            || records.next_deadline() != Nanos::NEVER
            || records.failed().next().is_some()
    });
    let is_pause_over = hosted.pause.get().is_some_and(|(until, _)| until <= now);
    if is_pause_over {
        hosted.pause.set(None);
    }
    let is_idle = now >= hosted.idle_at.get();
    // A load that has failed is repeated only if a fetch asks again.
    if has_work.map_or(is_pause_over || is_idle, |has_work| is_idle && !has_work) {
        return unload(broker, hosted);
    }
    hosted.timer_deadline.set(if is_idle {
        now.plus_ms(IDLE_CHECK_MS)
    } else {
        hosted.idle_at.get()
    });
    settle(broker, hosted);
}
