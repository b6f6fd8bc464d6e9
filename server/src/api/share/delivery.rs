//! Collects the records of a share fetch from the shards of its partitions, and waits for them if there are none.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use millrace_coordinators::share::partition::{Acquired, Demand};
use millrace_formats::types::{Nanos, ShardId, TopicId, TopicPartition};
use millrace_io::event::{race, yield_now};
use millrace_metadata::owners::LastMove;

use super::acquisition::{self, Acquisition};
use super::downloads::takes_turns;
use super::hosted::{RETRY_MS, rules_of};
use super::last_delivery;
use super::route::{Partitions, check_readable};
use super::sessions::{Member, SessionView};
use super::waiting::Places;
use crate::api::other_shards::{on_shard, tell_shard};
use crate::api::{Broker, Peer, RequestContext};
use crate::fetch_reader::affordable_bytes;
use crate::fetch_reader::stalled_disks::watch_read;
use crate::memory_budget::Reservation;
use crate::protocol::ErrorCode;

/// A waiting fetch checks its partitions at this interval, because one whose locks are all taken does not notice a new leader.
const WAIT_MS_MAX: u64 = 10_000;

/// The limits of a share fetch.
#[derive(Debug, Clone, Copy)]
pub(in crate::api) struct Limits {
    pub records: i64,
    /// Whether `records` is not rounded up to the end of a batch.
    pub is_strict: bool,
    /// As in [`Demand`].
    pub range_offsets: i64,
    pub bytes_min: usize,
    pub bytes_max: usize,
    pub deadline: Nanos,
}

/// The records of a fetch, by partition.
pub(in crate::api) type Delivered = Vec<(TopicPartition, Acquired)>;

/// A share fetch on the shard of its connection.
pub(in crate::api) struct Delivery<'a> {
    broker: &'a Rc<Broker>,
    peer: &'a Peer,
    member: &'a Arc<Member>,
    places: Places,
    /// The partitions without an error. Their shards are asked in this order.
    shards: Vec<(ShardId, Partitions)>,
    /// The last move that `shards` shows.
    last_move: LastMove,
    first: Option<TopicPartition>,
    pub errors: BTreeMap<TopicPartition, ErrorCode>,
}

/// `share.record.lock.duration.ms`.
pub(in crate::api) fn lock_ms(broker: &Broker, member: &Member) -> i32 {
    i32::try_from(rules_of(broker, member.group()).lock_ms).unwrap_or(i32::MAX)
}

impl<'a> Delivery<'a> {
    /// Checks the partitions of a session, and starts to load its new ones.
    pub fn new(
        broker: &'a Rc<Broker>,
        context: &'a RequestContext,
        session: &'a SessionView,
    ) -> Self {
        let SessionView { member, route, added, .. } = session;
        let (shards, errors) = (route.shards.clone(), route.errors.clone());
        let mut own = Self {
            broker,
            peer: &context.peer,
            places: Places::default(),
            member,
            shards,
            last_move: route.version.last_move,
            first: None,
            errors,
        };
        let refusal = |id: &TopicId| Some((*id, check_readable(broker, context, *id).err()?));
        let refused: BTreeMap<_, _> = route.topics.iter().filter_map(refusal).collect();
        if !refused.is_empty() {
            own.exclude(
                route.partitions().filter_map(|id| Some((id, *refused.get(&id.topic_id)?))),
            );
        }
        for (shard, partitions) in &own.shards {
            let added: Vec<_> =
                added.iter().copied().filter(|id| partitions.binary_search(id).is_ok()).collect();
            if !added.is_empty() {
                let group = Arc::clone(member.group());
                tell_shard(broker, *shard, move |broker| {
                    acquisition::attach(broker, &group, &added)
                });
            }
        }
        // Rotating by the epoch would leave partitions out, because acknowledgements take epochs too.
        let count: usize = own.shards.iter().map(|(_, ids)| ids.len()).sum();
        let turn = broker.client.env().random() as usize % count.max(1);
        let first = own.shards.iter().flat_map(|(_, ids)| ids.iter()).nth(turn).copied();
        if let Some(first) = first {
            own.start_with(first);
        }
        own
    }

    fn start_with(&mut self, first: TopicPartition) {
        let shard = self.shards.iter().position(|(_, ids)| ids.binary_search(&first).is_ok());
        self.shards.rotate_left(shard.unwrap_or(0));
        self.first = Some(first);
    }

    /// Follows the partitions that have moved to other shards.
    fn regroup(&mut self) {
        let client = &self.broker.client;
        if std::mem::replace(&mut self.last_move, client.last_move()) == self.last_move {
            return;
        }
        let mut by_shard = BTreeMap::<_, BTreeSet<_>>::new();
        for id in self.shards.iter().flat_map(|(_, ids)| ids.iter()) {
            by_shard.entry(client.owner(*id)).or_default().insert(*id);
        }
        self.shards =
            by_shard.into_iter().map(|(shard, ids)| (shard, ids.into_iter().collect())).collect();
    }

    fn exclude(&mut self, errors: impl IntoIterator<Item = (TopicPartition, ErrorCode)>) {
        self.errors.extend(errors);
        self.shards.retain_mut(|(_, ids)| {
            *ids = ids.iter().copied().filter(|id| !self.errors.contains_key(id)).collect();
            !ids.is_empty()
        });
    }

    /// Acquires records, for which `memory` is the reservation.
    pub async fn run(&mut self, limits: Limits, memory: &mut Reservation) -> Delivered {
        // A fetch that does not wait asks all shards, because its own acknowledgements may just be releasing records there.
        if limits.deadline > self.broker.client.env().now() {
            self.places = self.peer.share_places.take();
        }
        let records = self.acquire_or_wait(limits, memory).await;
        self.peer.share_places.replace(std::mem::take(&mut self.places));
        records
    }

    async fn acquire_or_wait(&mut self, limits: Limits, memory: &mut Reservation) -> Delivered {
        let (env, fetch) = (self.broker.client.env(), self.member.begin_fetch());
        loop {
            if let Some(records) = self.pass_gate(fetch, limits, memory).await {
                return records;
            }
            self.regroup();
            self.places.refresh(self.broker, (self.member, limits.bytes_min), &self.shards);
            let is_due = env.now() >= limits.deadline || self.has_minimum().await;
            let records =
                if is_due { self.acquire(limits, memory).await } else { Delivered::new() };
            let has_moved = self.has_moved();
            let is_over = self.must_end(fetch) || self.shards.is_empty();
            if self.shards.is_empty() && !self.errors.is_empty() && !has_moved {
                // Clients try again at once.
                env.sleep_until(limits.deadline.min(env.now().plus_ms(RETRY_MS))).await;
            }
            if !records.is_empty()
                || has_moved
                || is_over
                || (is_due && env.now() >= limits.deadline)
            {
                return records;
            }
            if self.member.gate.is_closed(env.now())
                || self.shards.iter().any(|(shard, _)| !self.places.by_shard.contains_key(shard))
            {
                yield_now().await;
                continue;
            }
            let until = limits.deadline.min(env.now().plus_ms(WAIT_MS_MAX));
            match self.places.wait(self.broker, (self.member, fetch), until).await {
                Some(ready) => self.start_with(ready),
                None if env.now() >= limits.deadline && self.is_empty() => return records,
                // Another shard may be in the middle of lowering the sum.
                None => yield_now().await,
            }
        }
    }

    /// Waits while the member is paused. Returns the result of the fetch if it ends meanwhile, which may be a last delivery.
    async fn pass_gate(
        &self,
        fetch: u64,
        limits: Limits,
        memory: &mut Reservation,
    ) -> Option<Delivered> {
        let (client, gate) = (&self.broker.client, &self.member.gate);
        while gate.is_closed(client.env().now()) {
            memory.clear();
            if let Some(id) = gate.due.pop() {
                reserve(limits, memory).await;
                let is_wanted = self.shards.iter().any(|(_, ids)| ids.binary_search(&id).is_ok());
                let member = Arc::clone(self.member);
                let collected = on_shard(self.broker, client.owner(id), move |broker| {
                    last_delivery::collect(broker, member, id, is_wanted)
                });
                if let Some((acquired, pinned_bytes)) = collected.await {
                    resize(memory, pinned_bytes).await;
                    return Some(vec![(id, acquired)]);
                }
                memory.clear();
            }
            let now = client.env().now();
            if now >= limits.deadline || self.has_moved() || self.must_end(fetch) {
                return Some(Delivered::new());
            }
            let until = limits.deadline.min(now.plus_ms(WAIT_MS_MAX));
            let end = || gate.due.is_empty().then(|| until.min(gate.opens_at()));
            self.member.wait(self.broker, fetch, end).await;
        }
        None
    }

    fn has_moved(&self) -> bool {
        self.errors.values().any(|error| *error == ErrorCode::NotLeaderOrFollower)
    }

    fn must_end(&self, fetch: u64) -> bool {
        !self.member.may_wait(fetch) || self.broker.client.is_stopping()
    }

    fn is_empty(&self) -> bool {
        self.shards.iter().all(|(shard, _)| self.places.is_empty_on(*shard))
    }

    /// Asks one shard after the other, because records that exceed the limits could not be given back.
    async fn acquire(&mut self, limits: Limits, memory: &mut Reservation) -> Delivered {
        if self.is_empty() {
            return Delivered::new();
        }
        let bytes_left = reserve(limits, memory).await;
        let demand = Demand {
            holder: self.member.holder,
            records: limits.records,
            is_strict: limits.is_strict,
            range_offsets: limits.range_offsets,
        };
        let mut result = Acquisition {
            demand,
            first: self.first,
            bytes_left,
            takes_turns: takes_turns(&self.shards),
            minimum: self.places.minimum.clone(),
            records: Vec::new(),
            errors: Vec::new(),
            pinned_bytes: 0,
        };
        let (client, mut overdue) = (&self.broker.client, None);
        for (shard, partitions) in &self.shards {
            // An overdue read has returned the memory.
            if result.is_complete() || overdue.is_some() {
                break;
            }
            if self.places.is_empty_on(*shard) {
                continue;
            }
            self.places.by_shard.remove(shard);
            let (member, partitions) = (Arc::clone(self.member), Arc::clone(partitions));
            let acquired = on_shard(self.broker, *shard, move |broker| {
                acquisition::acquire(broker, member, partitions, result)
            });
            let place;
            (result, place) = if client.log_dirs().count() > 1 {
                race(acquired, watch_read(client, || *shard, memory, &mut overdue)).await
            } else {
                acquired.await
            };
            self.places.by_shard.extend(place.map(|place| (*shard, place)));
        }
        resize(memory, result.pinned_bytes).await;
        if !result.errors.is_empty() {
            self.exclude(result.errors);
        }
        result.records
    }

    /// Returns whether `fetch.min.bytes` are available. Otherwise the member now has a place on every shard.
    async fn has_minimum(&mut self) -> bool {
        let Some(minimum) = self.places.minimum.clone() else { return true };
        for (shard, partitions) in &self.shards {
            if self.places.by_shard.contains_key(shard) {
                continue;
            }
            let (member, partitions, minimum) =
                (Arc::clone(self.member), Arc::clone(partitions), Arc::clone(&minimum));
            let counted = on_shard(self.broker, *shard, move |broker| {
                acquisition::count(broker, member, partitions, minimum)
            });
            let Some(place) = counted.await else { return true };
            self.places.by_shard.insert(*shard, place);
        }
        minimum.is_reached()
    }
}

/// Reserves the memory for a read, and returns its size.
async fn reserve(limits: Limits, memory: &mut Reservation) -> usize {
    memory.clear();
    let bytes = limits.bytes_max.min(affordable_bytes(memory)).max(1);
    memory.renew(bytes).await;
    bytes
}

async fn resize(memory: &mut Reservation, bytes: usize) {
    if !memory.try_resize(bytes) {
        memory.renew(bytes).await;
    }
}
