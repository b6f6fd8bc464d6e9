//! Share sessions. A member may use several connections, so the shard of its session follows from its id.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use millrace_coordinators::group::partition_for;
use millrace_coordinators::share::partition::Holder;
use millrace_engine::shard::log_state::Audience;
use millrace_engine::subscriptions::SubscriberId;
use millrace_formats::codec::Str;
use millrace_formats::types::{Nanos, ShardId, TopicId, TopicPartition};
use millrace_io::event::race;

use super::downloads::DownloadTurns;
use super::gate::Gate;
use super::route::Route;
use super::{capacity, hosted};
use crate::api::api_error::ApiError;
use crate::api::authorization::{Operation, Resource};
use crate::api::epoch_groups::{SHARE, check_rules, is_share_member_id};
use crate::api::other_shards::{on_shard, tell_shard};
use crate::api::{Broker, Peer, RequestContext};
use crate::protocol::ErrorCode;

pub(in crate::api) const OPENING_EPOCH: i32 = 0;
pub(in crate::api) const CLOSING_EPOCH: i32 = -1;
/// How many partitions of a session may be missing from this broker's metadata.
const UNKNOWN_PARTITIONS_MAX: usize = 1_000;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::api) struct SessionKey {
    pub(super) member_id: Arc<str>,
    pub(super) group: Arc<str>,
}

/// The member of a session.
#[derive(Debug)]
pub(in crate::api) struct Member {
    pub(super) key: SessionKey,
    pub(super) gate: Gate,
    pub(super) holder: Holder,
    pub(super) downloads: Arc<DownloadTurns>,
    /// Set before its records are released, so that a fetch which is still running acquires no more.
    is_gone: AtomicBool,
    fetches: AtomicU64,
    /// The [`SubscriberId`] of the fetch that waits, or 0.
    waiting: AtomicU64,
}

impl Member {
    pub fn group(&self) -> &Arc<str> {
        &self.key.group
    }

    /// Returns the number of a new fetch. Only the last one may wait, because two would keep ending each other's waits.
    pub(super) fn begin_fetch(&self) -> u64 {
        self.fetches.fetch_add(1, Ordering::SeqCst) + 1
    }

    pub(super) fn may_wait(&self, fetch: u64) -> bool {
        self.fetches.load(Ordering::SeqCst) == fetch && !self.is_gone()
    }

    /// Wakes the fetch that waits, on any shard, and lets `next` wait instead. Returns false if there was none.
    pub(super) fn wake(&self, broker: &Broker, next: Option<SubscriberId>) -> bool {
        let waiting = self.waiting.swap(next.map_or(0, |id| id.0), Ordering::SeqCst);
        if waiting != 0 {
            broker.client.wake_subscriber(SubscriberId(waiting));
        }
        waiting != 0
    }

    /// Waits until the member is woken, or until the time that `end` returns, if any.
    pub(super) async fn wait(
        &self,
        broker: &Broker,
        fetch: u64,
        end: impl FnOnce() -> Option<Nanos>,
    ) {
        let subscriber = broker.client.subscriptions().subscriber(Audience::Consumers);
        let id = subscriber.id();
        // In this order, because other shards make their change before they look for a fetch.
        self.wake(broker, Some(id));
        if let Some(end) = end().filter(|_| self.may_wait(fetch)) {
            race(subscriber.changed(false), broker.client.env().sleep_until(end)).await;
        }
        let _other = self.waiting.compare_exchange(id.0, 0, Ordering::SeqCst, Ordering::SeqCst);
    }

    pub(super) fn is_gone(&self) -> bool {
        self.is_gone.load(Ordering::SeqCst)
    }
}

struct Session {
    member: Arc<Member>,
    /// The connection that has opened it.
    connection: u64,
    next_epoch: i32,
    /// Whether it has had a request since the last search for idle sessions.
    is_used: bool,
    partitions: BTreeSet<TopicPartition>,
    /// The partitions that had an error in their last response.
    failed: BTreeSet<TopicPartition>,
    route: Arc<Route>,
    /// Where the member may hold records or wait, also of partitions that it has forgotten or that have moved.
    shards: BTreeSet<ShardId>,
}

impl Session {
    /// Adds the shards of the present partitions. A running fetch follows partitions that move, without changing the route.
    fn note_shards(&mut self, broker: &Broker) {
        self.shards.extend(self.partitions.iter().map(|id| broker.client.owner(*id)));
    }
}

/// The sessions of one shard.
#[derive(Default)]
pub(super) struct Sessions {
    all: RefCell<BTreeMap<SessionKey, Session>>,
    has_timer: Cell<bool>,
}

impl Sessions {
    /// The member of a session, and the shards on which it may hold records.
    pub fn find(
        &self,
        broker: &Broker,
        key: &SessionKey,
    ) -> Option<(Arc<Member>, BTreeSet<ShardId>)> {
        let mut all = self.all.borrow_mut();
        let session = all.get_mut(key)?;
        session.note_shards(broker);
        Some((Arc::clone(&session.member), session.shards.clone()))
    }
}

/// What a request changes in its session.
#[derive(Debug, Default)]
pub(in crate::api) struct SessionChange {
    pub epoch: i32,
    /// Whether it is a fetch that asks for any bytes.
    pub reads: bool,
    pub named: Vec<TopicPartition>,
    pub forgotten: Vec<TopicPartition>,
}

/// The session of a request.
pub(in crate::api) struct SessionView {
    pub member: Arc<Member>,
    pub(super) route: Arc<Route>,
    /// The partitions that the request has added.
    pub(super) added: BTreeSet<TopicPartition>,
    /// The partitions that the response has even without records. As in Kafka, these are new or had an error the last time.
    pub listed: BTreeSet<TopicPartition>,
}

impl SessionView {
    /// The topics of its partitions.
    pub fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.route.topics.iter().copied()
    }
}

impl SessionKey {
    /// Checks that the client may use this session.
    pub fn checked(
        broker: &Broker,
        context: &RequestContext,
        group: Option<&Str>,
        member_id: Option<&Str>,
    ) -> Result<Self, ApiError> {
        SHARE.check_enabled(broker)?;
        check_rules([(
            group.is_none_or(|id| i16::try_from(id.len()).is_err()),
            "The group id is invalid.",
        )])?;
        let (group, member_id) = (group.map_or("", Str::as_str), member_id.map_or("", Str::as_str));
        broker.authorize(context, Operation::Read, Resource::Group(group))?;
        check_rules([(
            !is_share_member_id(member_id),
            "The member id must have 1 to 36 characters.",
        )])?;
        Ok(Self { member_id: member_id.into(), group: group.into() })
    }

    pub(super) fn shard(&self, broker: &Broker) -> ShardId {
        ShardId::try_from(partition_for(
            &self.member_id,
            broker.config.permanent_shards().min(broker.client.shards()).into(),
        ))
        .unwrap_or(0)
    }
}

/// Opens or continues a session. With [`CLOSING_EPOCH`], it stays open until [`close`].
pub(in crate::api) async fn advance(
    broker: &Rc<Broker>,
    context: &RequestContext,
    key: SessionKey,
    change: SessionChange,
) -> Result<SessionView, ApiError> {
    let connection = (change.epoch == OPENING_EPOCH).then(|| {
        let env = broker.client.env();
        let new = || (env.random(), RefCell::default());
        let (id, shards) = context.peer.share_connection.get_or_init(new);
        shards.borrow_mut().insert(key.shard(broker));
        *id
    });
    on_shard(broker, key.shard(broker), move |broker| {
        let opened = connection.map_or(Ok(()), |connection| open(&broker, &key, connection));
        ready(opened.and_then(|()| apply(&broker, &key, change)))
    })
    .await
}

/// As in Kafka, a member that replaces its session keeps its records.
fn open(broker: &Rc<Broker>, key: &SessionKey, connection: u64) -> Result<(), ApiError> {
    let mut sessions = broker.share.sessions.all.borrow_mut();
    let (holder, shards) = if let Some(mut replaced) = sessions.remove(key) {
        replaced.member.is_gone.store(true, Ordering::SeqCst);
        replaced.member.wake(broker, None);
        replaced.note_shards(broker);
        capacity::leave(broker, &replaced.member, &replaced.partitions);
        (replaced.member.holder, replaced.shards)
    } else {
        let one_more =
            |count| (count < broker.config.share.delivery.sessions_max).then_some(count + 1);
        let counted = broker.client.signals().share_sessions.fetch_update(
            Ordering::Relaxed,
            Ordering::Relaxed,
            one_more,
        );
        counted.map_err(|_| ErrorCode::ShareSessionLimitReached)?;
        (Holder(broker.client.env().random()), BTreeSet::new())
    };
    broker.share.departures.remove(key);
    let member = Arc::new(Member {
        key: key.clone(),
        holder,
        gate: Gate::new(broker.share.pauses.end_of(key)),
        downloads: Arc::default(),
        is_gone: AtomicBool::new(false),
        fetches: AtomicU64::new(0),
        waiting: AtomicU64::new(0),
    });
    sessions.insert(
        key.clone(),
        Session {
            member,
            connection,
            next_epoch: OPENING_EPOCH,
            is_used: true,
            partitions: BTreeSet::new(),
            failed: BTreeSet::new(),
            route: Arc::default(),
            shards,
        },
    );
    if !broker.share.sessions.has_timer.replace(true) {
        broker.client.env().spawn(end_idle(Rc::clone(broker)));
    }
    Ok(())
}

/// Ends the sessions that were abandoned on a connection that stays open. Their locks have expired by then.
async fn end_idle(broker: Rc<Broker>) {
    let (env, sessions) = (broker.client.env(), &broker.share.sessions);
    let interval_ms = hosted::IDLE_MS + broker.config.share.delivery.lock_ms.max;
    loop {
        env.sleep_until(env.now().plus_ms(interval_ms)).await;
        let is_waiting = |it: &Session| it.member.waiting.load(Ordering::SeqCst) != 0;
        remove_where(&broker, &|it| !it.is_used && !is_waiting(it));
        sessions.all.borrow_mut().values_mut().for_each(|it| it.is_used = is_waiting(it));
        if sessions.all.borrow().is_empty() {
            return sessions.has_timer.set(false);
        }
    }
}

fn apply(
    broker: &Rc<Broker>,
    key: &SessionKey,
    change: SessionChange,
) -> Result<SessionView, ApiError> {
    let mut sessions = broker.share.sessions.all.borrow_mut();
    let session = sessions.get_mut(key).ok_or(ErrorCode::ShareSessionNotFound)?;
    let member = Arc::clone(&session.member);
    if change.epoch == CLOSING_EPOCH {
        // Its last acknowledgements already make the member look free.
        broker.share.departures.add(key, broker.client.env().now());
        let (route, added, listed) = Default::default();
        return Ok(SessionView { member, route, added, listed });
    }
    if change.epoch != session.next_epoch {
        return Err(ErrorCode::InvalidShareSessionEpoch.into());
    }
    session.is_used = true;
    let mut added: BTreeSet<_> =
        change.named.into_iter().filter(|id| !session.partitions.contains(id)).collect();
    if !added.is_empty() || !change.forgotten.is_empty() {
        let mut partitions = &session.partitions | &added;
        for id in &change.forgotten {
            partitions.remove(id);
            added.remove(id);
            session.failed.remove(id);
        }
        let image = broker.image();
        let is_unknown = |id: &&TopicPartition| {
            image
                .topics
                .by_id(id.topic_id)
                .and_then(|topic| topic.partition(id.partition))
                .is_none()
        };
        let is_excessive = added.iter().any(|id| is_unknown(&id))
            && partitions.iter().filter(is_unknown).count() > UNKNOWN_PARTITIONS_MAX;
        check_rules([(is_excessive, "The session names too many partitions that do not exist.")])?;
        capacity::admit(broker, &key.group, added.len())?;
        capacity::leave(broker, &member, session.partitions.difference(&partitions));
        session.note_shards(broker);
        (session.partitions, session.route) = (partitions, Arc::default());
    }
    if !session.route.version.is_current(broker) {
        session.note_shards(broker);
        session.route = Arc::new(Route::new(broker, &session.partitions));
    }
    session.next_epoch = change.epoch.checked_add(1).unwrap_or(1);
    let listed =
        if change.reads { &std::mem::take(&mut session.failed) | &added } else { BTreeSet::new() };
    Ok(SessionView { member, route: Arc::clone(&session.route), added, listed })
}

/// Makes the next fetch list these partitions, so that the client sees the end of their errors.
pub(in crate::api) fn note_errors(
    broker: &Rc<Broker>,
    member: &Member,
    failed: Vec<TopicPartition>,
) {
    if failed.is_empty() {
        return;
    }
    let key = member.key.clone();
    tell_shard(broker, key.shard(broker), move |broker| {
        if let Some(session) = broker.share.sessions.all.borrow_mut().get_mut(&key) {
            session.failed.extend(failed.iter().filter(|id| session.partitions.contains(id)));
        }
    });
}

/// Ends a session, unless it has been replaced, and releases its records.
pub(in crate::api) fn close(broker: &Rc<Broker>, member: Arc<Member>) {
    tell_shard(broker, member.key.shard(broker), move |broker| {
        remove_where(broker, &|session| Arc::ptr_eq(&session.member, &member));
    });
}

impl Broker {
    /// Ends the share sessions that a connection has opened.
    pub(crate) fn close_share_sessions(self: &Rc<Self>, peer: &Peer) {
        let Some(&(connection, ref shards)) = peer.share_connection.get() else { return };
        for shard in shards.take() {
            tell_shard(self, shard, move |broker| {
                remove_where(broker, &|session| session.connection == connection)
            });
        }
    }
}

fn remove_where(broker: &Rc<Broker>, is_ended: &dyn Fn(&Session) -> bool) {
    let ended: Vec<_> = broker
        .share
        .sessions
        .all
        .borrow_mut()
        .extract_if(.., |_, session| is_ended(session))
        .collect();
    for (SessionKey { group, .. }, mut session) in ended {
        session.note_shards(broker);
        let Session { member, shards, partitions, .. } = session;
        broker.share.departures.add(&member.key, broker.client.env().now());
        broker.client.signals().share_sessions.fetch_sub(1, Ordering::Relaxed);
        member.is_gone.store(true, Ordering::SeqCst);
        member.wake(broker, None);
        for shard in shards {
            hosted::release_on(broker, shard, &group, member.holder);
        }
        capacity::leave(broker, &member, &partitions);
    }
}
