//! Calls between shards.
//!
//! A [`ShardClient`] lets code on one shard call any shard, its own included. A call goes into the inbox of its own shard or into
//! a cross-shard queue; the reply comes back as a future.

mod outbox;
mod owners;
mod record_source;
mod reply_slots;
mod server_queue;
mod waiting_shard;

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};
use std::task::{Context, Poll};

use millrace_base::typed_call::TypedCall;
use millrace_coordinators::coordinator::{Markers, SendError, SendId, Token};
use millrace_coordinators::group::GroupCall;
use millrace_coordinators::transaction::TransactionCall;
use millrace_formats::types::{Nanos, ShardId, TopicPartition, Uuid};
use millrace_io::Env;
use millrace_io::shard_queue::ShardQueueSender;
use millrace_metadata::MetadataImage;
use millrace_metadata::controller::ControllerCall;
use millrace_metadata::mirrors::Mirror;
use millrace_metadata::placement::LogDirs;
use outbox::Outbox;
pub use owners::AttachedState;
pub use record_source::RecordSource;
use reply_slots::ReplySlots;
use server_queue::ServerQueue;

use crate::partition_map::PartitionMap;
use crate::shard::call::{
    Call, CallGroup, CallServer, CallTransaction, Caller, CoordinatorError, LogDirOffline, Reply,
    ReplyTo,
};
use crate::shard::event::Event;
use crate::shard::stats::ShardMove;
use crate::shard::{CommitMessage, RecoveredState, Shard};
use crate::signals::{BrokerSignals, ShardWakeUp};
use crate::subscriptions::{Notice, SubscriberId, Subscriptions};

/// The shard that hosts the controller.
pub const CONTROLLER_SHARD: ShardId = 0;

/// A message in a cross-shard queue.
#[derive(Debug)]
pub enum Message {
    /// A call to the receiving shard.
    Call {
        /// Where the reply goes.
        caller: Caller,
        /// When the call was sent, to measure the time in the queue.
        sent: Nanos,
        /// If the caller waits for several calls: which of their replies wakes it.
        countdown: Option<Countdown>,
        /// The call.
        call: Call,
    },
    /// A call that has reached the previous shard of its partitions.
    Forwarded(Caller, Call),
    /// A reply to a call of the receiving shard.
    Reply {
        /// The number that the receiving shard gave to the call.
        token: Token,
        /// The reply.
        reply: Reply,
    },
    /// For readers on the receiving shard.
    Notice(Notice),
    /// From this other shard of the log directory.
    Commit(ShardId, CommitMessage),
    /// From shard 0, before [`Message::Start`]: a part of the work of the start.
    StartTask(Box<dyn Any + Send>),
    /// From shard 0, before any call: the state recovered from disk for the receiving shard.
    Start(Box<(RecoveredState, BrokerIdentity)>),
    /// From shard 0: the broker is registered, and connections may be accepted.
    Serve,
}

/// Counts the replies to calls that were made together. Only one of them wakes the caller, which finds the earlier ones in its queue.
#[derive(Debug, Clone)]
pub struct Countdown(Arc<AtomicIsize>);

impl Countdown {
    fn new(replies: usize) -> Self {
        Self(Arc::new(AtomicIsize::new(replies.cast_signed())))
    }

    /// Counts a reply that is in the queue. Returns whether it is the one that the caller waits for.
    fn count(&self) -> bool {
        self.0.fetch_sub(1, Ordering::SeqCst) == 1
    }
}

/// What the server on a shard needs to know about the broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerIdentity {
    /// `cluster.id`.
    pub cluster_id: String,
    /// The log directories.
    pub log_dirs: LogDirs,
}

/// Counters of calls made and received by one shard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClientStats {
    /// Calls from the shard to itself.
    pub local_calls: u64,
    /// Calls sent to other shards.
    pub cross_shard_calls_sent: u64,
    /// Calls received from other shards.
    pub cross_shard_calls_received: u64,
    /// Total time that received calls spent in cross-shard queues. Nanoseconds.
    pub cross_shard_queue_ns: u64,
    /// Calls, replies and other messages sent to other shards.
    pub cross_shard_messages: u64,
}

struct Inner {
    env: Env,
    shard: ShardId,
    shards: ShardId,
    inbox: RefCell<VecDeque<Event>>,
    waiting_shard: RefCell<Option<Box<Shard>>>,
    replies: ReplySlots,
    subscriptions: Rc<Subscriptions>,
    outbox: RefCell<Outbox<Message>>,
    /// Of the received calls that have no reply yet.
    countdowns: RefCell<BTreeMap<Caller, Countdown>>,
    image: RefCell<Arc<MetadataImage>>,
    mirrors_changed: millrace_io::event::Event,
    /// The owners in `image` that have been asked for.
    owners: RefCell<PartitionMap<ShardId>>,
    log_dirs: RefCell<LogDirs>,
    stats: Cell<ClientStats>,
    signals: BrokerSignals,
    may_serve: Cell<bool>,
    record_source: OnceCell<Rc<dyn RecordSource>>,
    attached_state: OnceCell<Rc<dyn AttachedState>>,
    used_shards: Cell<u128>,
    /// Only on the shard of the balancer. The oldest is first.
    recent_moves: RefCell<VecDeque<ShardMove>>,
    wake_up: ShardWakeUp,
    /// Markers of this shard's coordinators that the server has not taken yet.
    markers: ServerQueue<(SendId, Markers)>,
    server_calls: ServerQueue<(ReplyTo<CallServer>, CallServer)>,
}

/// A handle for calls from one shard to all shards. Cheap to clone.
pub struct ShardClient(Rc<Inner>);

impl Clone for ShardClient {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl ShardClient {
    /// A client on `shard`. `queues` has the queue to each shard, and `None` for `shard` itself.
    #[must_use]
    pub fn new(
        env: Env,
        shard: ShardId,
        queues: Vec<Option<ShardQueueSender<Message>>>,
        signals: BrokerSignals,
    ) -> Self {
        let shards = ShardId::try_from(queues.len()).expect("there are fewer than 65,536 shards");
        Self(Rc::new(Inner {
            env,
            shard,
            shards,
            inbox: RefCell::default(),
            waiting_shard: RefCell::default(),
            replies: ReplySlots::default(),
            subscriptions: Subscriptions::new(shard),
            outbox: RefCell::new(Outbox::new(queues)),
            countdowns: RefCell::default(),
            image: RefCell::default(),
            mirrors_changed: Default::default(),
            owners: RefCell::default(),
            log_dirs: RefCell::default(),
            stats: Cell::default(),
            record_source: OnceCell::new(),
            attached_state: OnceCell::new(),
            used_shards: Cell::new(0),
            recent_moves: RefCell::default(),
            may_serve: Cell::new(false),
            markers: ServerQueue::new(),
            server_calls: ServerQueue::new(),
            wake_up: ShardWakeUp::new(shard, signals.watchdog.clone()),
            signals,
        }))
    }

    /// Files, network, clock and tasks of this shard.
    #[must_use]
    pub fn env(&self) -> &Env {
        &self.0.env
    }

    /// The shard that this client is on.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.0.shard
    }

    /// The number of shards.
    #[must_use]
    pub fn shards(&self) -> ShardId {
        self.0.shards
    }

    /// The log directories.
    #[must_use]
    pub fn log_dirs(&self) -> LogDirs {
        self.0.log_dirs.borrow().clone()
    }

    /// The number of log directories.
    #[must_use]
    pub fn log_dir_count(&self) -> usize {
        self.0.log_dirs.borrow().count()
    }

    /// The ids of the log directories that have not failed.
    #[must_use]
    pub fn online_log_dirs(&self) -> Vec<Uuid> {
        let (log_dirs, disks) = (self.log_dirs(), &self.signals().disks);
        let online = (0..log_dirs.count()).filter(|index| !disks.has_failed(*index));
        online.filter_map(|index| log_dirs.id(index)).collect()
    }

    pub(crate) fn set_log_dirs(&self, log_dirs: LogDirs) {
        *self.0.log_dirs.borrow_mut() = log_dirs;
    }

    /// The latest metadata that this shard has applied. No-op records advance their offset only on shard 0.
    #[must_use]
    pub fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.0.image.borrow())
    }

    /// Whether the metadata have a client quota.
    #[must_use]
    pub fn has_quotas(&self) -> bool {
        !self.0.image.borrow().quotas.entities.is_empty()
    }

    /// Reads [`Self::image`] without changing its reference count.
    pub fn with_image<T>(&self, read: impl FnOnce(&MetadataImage) -> T) -> T {
        read(&self.0.image.borrow())
    }

    /// Keeps a shallow copy. Requests change its reference count, which would otherwise move between all cores.
    pub fn set_image(&self, image: Arc<MetadataImage>) {
        self.0.owners.take();
        let (old, new) =
            (self.0.image.replace(Arc::new(Arc::unwrap_or_clone(image))), self.image());
        if Mirror::may_differ(&old, &new) {
            self.0.mirrors_changed.raise();
        }
    }

    /// Waits for metadata that may concern mirrors. Only one task may wait.
    pub async fn mirrors_changed(&self) {
        self.0.mirrors_changed.wait().await;
    }

    /// Counters of calls so far.
    #[must_use]
    pub fn stats(&self) -> ClientStats {
        self.0.stats.get()
    }

    /// The signals that all shards share.
    #[must_use]
    pub fn signals(&self) -> &BrokerSignals {
        &self.0.signals
    }

    /// The epoch of the broker's registration in a cluster, or -1 if it is a single node or not registered yet.
    #[must_use]
    pub fn broker_epoch(&self) -> i64 {
        self.0.signals.broker_epoch.get()
    }

    /// Wake-ups of this shard by other threads.
    #[must_use]
    pub fn wake_up(&self) -> &ShardWakeUp {
        &self.0.wake_up
    }

    /// Whether the broker is shutting down.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.0.signals.shutdown.has_started()
    }

    /// Calls a shard. The call is on its way when this returns, and a shard receives calls in the order
    /// in which they were made. Dropping the future discards the reply; it does not cancel the call.
    pub fn call<C: TypedCall<Call>>(&self, shard: ShardId, call: C) -> PendingReply<C> {
        self.call_with(shard, call, None)
    }

    /// Makes calls whose caller waits for all replies. Some may only arrive with the last one, so that the shard wakes up once.
    pub fn call_all<C: TypedCall<Call>>(&self, calls: Vec<(ShardId, C)>) -> Vec<PendingReply<C>> {
        let remote = calls.iter().filter(|(shard, _)| *shard != self.0.shard).count();
        let countdown = (remote > 1).then(|| Countdown::new(remote));
        calls
            .into_iter()
            .map(|(shard, call)| self.call_with(shard, call, countdown.as_ref()))
            .collect()
    }

    fn call_with<C: TypedCall<Call>>(
        &self,
        shard: ShardId,
        call: C,
        countdown: Option<&Countdown>,
    ) -> PendingReply<C> {
        let (call, (caller, reply)) = (call.into_call(), self.expect_reply());
        self.note_use(shard);
        if shard == self.0.shard {
            self.count(|stats| stats.local_calls += 1);
            self.push(Event::Call(caller, call));
        } else {
            self.count(|stats| stats.cross_shard_calls_sent += 1);
            let (sent, countdown) = (self.0.env.now(), countdown.cloned());
            self.send(shard, Message::Call { caller, sent, countdown, call });
            // The driver flushes the queues in its next iteration.
            self.0.env.notify();
        }
        reply
    }

    #[inline]
    pub(crate) fn expect_reply<C>(&self) -> (Caller, PendingReply<C>) {
        let index = self.0.replies.reserve();
        let caller = Caller { shard: self.0.shard, token: Token(index as u64) };
        (caller, PendingReply { client: self.clone(), index, is_done: false, call: PhantomData })
    }

    /// Calls the controller. When the reply comes, every shard has the new metadata.
    ///
    /// The reply is [`LogDirOffline`] if the metadata log cannot be written.
    pub fn call_controller<C: TypedCall<ControllerCall>>(
        &self,
        call: C,
    ) -> impl Future<Output = Result<C::Reply, LogDirOffline>> + use<C> {
        let reply = self.call(CONTROLLER_SHARD, call.into_call());
        async move { reply.await.map(C::unwrap_reply) }
    }

    /// Calls the group coordinator whose log is `partition`, a partition of `__consumer_offsets`.
    pub fn call_group<C: TypedCall<GroupCall>>(
        &self,
        partition: TopicPartition,
        call: C,
    ) -> impl Future<Output = Result<C::Reply, CoordinatorError>> + use<C> {
        let call = CallGroup { partition: partition.partition, call: Box::new(call.into_call()) };
        let reply = self.call(self.owner(partition), call);
        async move { reply.await.map(C::unwrap_reply) }
    }

    /// Calls the transaction coordinator whose log is `partition`, a partition of `__transaction_state`.
    pub fn call_transaction<C: TypedCall<TransactionCall>>(
        &self,
        partition: TopicPartition,
        call: C,
    ) -> impl Future<Output = Result<C::Reply, CoordinatorError>> + use<C> {
        let call = CallTransaction { partition, call: call.into_call() };
        let reply = self.call(self.owner(partition), call);
        async move { reply.await.map(C::unwrap_reply) }
    }

    /// Waits until the coordinators of this shard have markers to write. One task per shard calls this, and reports the result
    /// of each item to [`ShardClient::finish_markers`].
    pub async fn next_markers(&self) -> Vec<(SendId, Markers)> {
        self.0.markers.take().await
    }

    /// Tells a coordinator the result of one attempt to write its markers.
    pub fn finish_markers(&self, id: SendId, result: Result<(), SendError>) {
        self.push(Event::Sent { id, result });
    }

    pub(crate) fn queue_markers(&self, id: SendId, markers: Markers) {
        self.0.markers.push((id, markers));
    }

    /// Waits for calls to the server of this shard. One task per shard calls this, and passes each reply to [`ShardClient::answer`].
    pub async fn next_server_calls(&self) -> Vec<(ReplyTo<CallServer>, CallServer)> {
        self.0.server_calls.take().await
    }

    /// Replies to a call to the server.
    pub fn answer(&self, to: ReplyTo<CallServer>, reply: Box<dyn Any + Send>) {
        self.reply(to.caller, Reply::Server(reply));
        self.0.env.notify();
    }

    pub(crate) fn queue_server_call(&self, reply: ReplyTo<CallServer>, call: CallServer) {
        self.0.server_calls.push((reply, call));
    }

    fn count(&self, change: impl FnOnce(&mut ClientStats)) {
        let mut stats = self.0.stats.get();
        change(&mut stats);
        self.0.stats.set(stats);
    }

    /// Adds an event to the inbox of this shard.
    #[inline]
    pub(crate) fn push(&self, event: Event) {
        let mut inbox = self.0.inbox.borrow_mut();
        if matches!(event, Event::Committed(_)) && !inbox.is_empty() {
            // Reads that are queued find the committed records, instead of waiting for them and reading again.
            let calls = inbox.iter().rev().take_while(|queued| matches!(queued, Event::Call(..)));
            let position = inbox.len() - calls.count();
            inbox.insert(position, event);
        } else {
            inbox.push_back(event);
        }
        drop(inbox);
        self.0.env.notify();
    }

    pub(crate) fn pop(&self) -> Option<Event> {
        self.0.inbox.borrow_mut().pop_front()
    }

    /// Hands work to a shard that has not started yet.
    pub(crate) fn send_start_task(&self, shard: ShardId, task: Box<dyn Any + Send>) {
        self.send(shard, Message::StartTask(task));
        self.flush_queues();
    }

    /// Hands another shard the state that was recovered from disk for it.
    pub(crate) fn start_shard(
        &self,
        shard: ShardId,
        recovered: RecoveredState,
        identity: BrokerIdentity,
    ) {
        self.send(shard, Message::Start(Box::new((recovered, identity))));
        self.flush_queues();
    }

    /// Lets every shard accept connections. Called on shard 0 when the broker is registered.
    pub(crate) fn allow_serving(&self) {
        self.0.may_serve.set(true);
        for shard in (0..self.0.shards).filter(|shard| *shard != self.0.shard) {
            self.send(shard, Message::Serve);
        }
        self.0.env.notify();
    }

    pub(crate) fn may_serve(&self) -> bool {
        self.0.may_serve.get()
    }

    /// The views of the logs that this shard has read, and its readers that wait.
    #[must_use]
    pub fn subscriptions(&self) -> &Rc<Subscriptions> {
        &self.0.subscriptions
    }

    /// Wakes a subscriber on any shard, if it still exists.
    pub fn wake_subscriber(&self, subscriber: SubscriberId) {
        let (shard, notice) = subscriber.wake_up();
        self.send_notice(shard, notice);
        if shard != self.0.shard {
            self.0.env.notify();
        }
    }

    pub(crate) fn send_notice(&self, shard: ShardId, notice: Notice) {
        if shard == self.0.shard {
            return self.0.subscriptions.receive(notice);
        }
        self.send(shard, Message::Notice(notice));
    }

    /// Delivers a reply to its caller, on this shard or another.
    pub(crate) fn reply(&self, caller: Caller, reply: Reply) {
        if caller.shard == self.0.shard {
            return self.resolve(caller.token, reply);
        }
        let countdown = self.0.countdowns.borrow_mut().remove(&caller);
        let message = Message::Reply { token: caller.token, reply };
        self.send_with(caller.shard, message, || countdown.is_none_or(|it| it.count()));
    }

    /// Processes a message from another shard. Returns an event if the shard itself has to act.
    pub(crate) fn receive(&self, message: Message) -> Option<Event> {
        match message {
            Message::Reply { token, reply } => {
                self.resolve(token, reply);
                None
            }
            Message::Commit(from, message) => Some(Event::Told(from, message)),
            Message::Notice(notice) => {
                self.0.subscriptions.receive(notice);
                None
            }
            Message::Forwarded(caller, call) => Some(Event::Call(caller, call)),
            Message::StartTask(_) | Message::Start(_) => None,
            Message::Serve => {
                self.0.may_serve.set(true);
                None
            }
            Message::Call { caller, sent, countdown, call } => {
                self.count(|stats| {
                    stats.cross_shard_calls_received += 1;
                    stats.cross_shard_queue_ns += self.0.env.now().0.saturating_sub(sent.0);
                });
                if let Some(countdown) = countdown {
                    self.0.countdowns.borrow_mut().insert(caller, countdown);
                }
                Some(Event::Call(caller, call))
            }
        }
    }

    fn resolve(&self, token: Token, reply: Reply) {
        if let Ok(index) = usize::try_from(token.0) {
            self.0.replies.resolve(index, reply);
        }
    }

    /// Sends a message to another shard of the log directory. Some need not wake a host that is writing an entry, and a shard without
    /// partitions reads the policy when it gets some.
    pub(crate) fn tell(&self, shard: ShardId, message: CommitMessage) {
        let BrokerSignals { activity, loads, .. } = &self.0.signals;
        let may_wait = message.can_wait_for_entry();
        let is_unused = matches!(message, CommitMessage::Policy(_)) && !loads.is_active(shard);
        let needs_wake_up = || !(is_unused || (may_wait && activity.is_writing_wal(shard)));
        self.send_with(shard, Message::Commit(self.0.shard, message), needs_wake_up);
    }

    fn send(&self, shard: ShardId, message: Message) {
        self.send_with(shard, message, || true);
    }

    fn send_with(&self, shard: ShardId, message: Message, needs_wake_up: impl FnOnce() -> bool) {
        self.count(|stats| stats.cross_shard_messages += 1);
        self.0.outbox.borrow_mut().send(shard, message, needs_wake_up);
    }

    /// Wakes the shards that have new messages. Returns whether a queue is full, so that the caller has to try again
    /// soon.
    #[inline]
    pub(crate) fn flush_queues(&self) -> bool {
        self.0.outbox.borrow_mut().flush()
    }
}

/// The reply to a call, as a future.
pub struct PendingReply<C> {
    client: ShardClient,
    index: usize,
    is_done: bool,
    call: PhantomData<fn(C)>,
}

impl<C: TypedCall<Call>> Future for PendingReply<C> {
    type Output = C::Reply;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<C::Reply> {
        let reply = self.client.0.replies.poll(self.index, cx.waker());
        self.is_done = reply.is_ready();
        reply.map(C::unwrap_reply)
    }
}

impl<C> Drop for PendingReply<C> {
    fn drop(&mut self) {
        if !self.is_done {
            self.client.0.replies.abandon(self.index);
        }
    }
}
