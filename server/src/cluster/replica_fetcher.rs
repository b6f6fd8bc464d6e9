//! Copies the logs of leaders on other brokers to the replicas on this one.
//!
//! Each shard has one fetcher for each broker that leads partitions which the shard follows. A fetcher sends one Fetch request at a
//! time, in an incremental session (KIP-227), so that partitions without news cost nothing. What comes back goes to the shard, which
//! decides what to do with it and returns where to continue ([`millrace_engine::shard::replication`]).

mod ahead;
mod leader_log;
mod request;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use futures_lite::future::zip;
use millrace_config::cluster::ClusterConfig;
use millrace_engine::rpc::ShardClient;
use millrace_engine::shard::call::{
    AwaitFollowed, EpochEnd, Fetched, FollowedPartition, GetReplicaPositions, ReplicaPosition,
    Replicate, ReplicateItem, ReplicationError,
};
use millrace_formats::types::{LeaderEpoch, Nanos, NodeId, TopicPartition};
use millrace_io::event::{Event, race};

use self::ahead::Ahead;
use super::connection::{NodeConnection, broker_address};
use super::fetched_partitions::{FetchedPartitions, Session};
use super::throttle::ReplicationThrottle;
use crate::limits::{REPLICA_INTERRUPT_INTERVAL_MS, REPLICA_RETRY_MS_MIN};
use crate::memory_budget::MemoryBudget;
use crate::protocol::ErrorCode;
use crate::protocol::messages::fetch::FetchResponsePartition;
use crate::protocol::messages::{FetchRequest, FetchResponse};
use crate::remote_reads::is_tiered;

/// A new broker looks up where each of its tiered logs begins. Each lookup has a connection to the leader while it waits for the store.
/// The active shards divide this number.
const TIERED_LOOKUPS_MAX: usize = 8;

/// Replicates all partitions of this shard whose leaders are other brokers. Does not return.
pub async fn replicate(
    client: ShardClient,
    config: Arc<ClusterConfig>,
    node_id: NodeId,
    memory_bytes: u64,
) {
    let received = client.signals().throttled.from_leaders.clone();
    let throttle = Rc::new(ReplicationThrottle::of_follower(node_id, received));
    let mut fetchers: BTreeMap<NodeId, Rc<Fetcher>> = BTreeMap::new();
    let mut leaders: BTreeMap<TopicPartition, NodeId> = BTreeMap::new();
    loop {
        for FollowedPartition { partition, leader } in
            client.call(client.shard(), AwaitFollowed).await
        {
            let new_leader = leader.map(|(leader, _)| leader);
            let old_leader = match new_leader {
                Some(new) => leaders.insert(partition, new),
                None => leaders.remove(&partition),
            };
            if let Some(old) = old_leader.filter(|old| Some(*old) != new_leader)
                && let Some(fetcher) = fetchers.get(&old)
            {
                fetcher.remove(partition);
            }
            if let Some((leader, position)) = leader {
                let fetcher = fetchers.entry(leader).or_insert_with(|| {
                    let (config, throttle) = (Arc::clone(&config), Rc::clone(&throttle));
                    let fetcher = Fetcher::new(
                        client.clone(),
                        config,
                        throttle,
                        (node_id, leader),
                        memory_bytes,
                    );
                    let fetcher = Rc::new(fetcher);
                    let task = Rc::clone(&fetcher);
                    client.env().spawn(async move { task.run().await });
                    fetcher
                });
                fetcher.add(partition, position);
            }
        }
    }
}

/// Fetches partitions from one leader.
struct Fetcher {
    client: ShardClient,
    config: Arc<ClusterConfig>,
    throttle: Rc<ReplicationThrottle>,
    node_id: NodeId,
    leader: NodeId,
    /// `millrace.memory.bytes`.
    memory_bytes: u64,
    partitions: RefCell<FetchedPartitions>,
    has_changes: Event,
    /// The session of the last response.
    session_id: Cell<i32>,
    /// Attempts to reach the leader that have failed since the last response.
    failures: Cell<u32>,
    /// When the next request may be interrupted.
    next_interrupt: Cell<Nanos>,
    /// The last move that has brought partitions to this shard, and when.
    last_arrival: Cell<(u64, Nanos)>,
    /// Counts up to [`TIERED_LOOKUPS_MAX`].
    tiered_lookups: MemoryBudget,
}

/// Why a connection is not used any more.
enum ConnectionEnd {
    /// It waits for records while other partitions have to be fetched at once, or none is left.
    Interrupted,
    Failed(String),
}

impl Fetcher {
    fn new(
        client: ShardClient,
        config: Arc<ClusterConfig>,
        throttle: Rc<ReplicationThrottle>,
        (node_id, leader): (NodeId, NodeId),
        memory_bytes: u64,
    ) -> Self {
        let lookups_max = TIERED_LOOKUPS_MAX.div_ceil(client.signals().loads.active_shards());
        Self {
            client,
            config,
            throttle,
            node_id,
            leader,
            memory_bytes,
            partitions: RefCell::default(),
            has_changes: Event::default(),
            session_id: Cell::new(0),
            failures: Cell::new(0),
            tiered_lookups: MemoryBudget::new(lookups_max),
            next_interrupt: Cell::default(),
            last_arrival: Cell::default(),
        }
    }

    /// Adds a partition, or continues to fetch it in a new leader epoch.
    fn add(&self, id: TopicPartition, position: ReplicaPosition) {
        let mut partitions = self.partitions.borrow_mut();
        let known = partitions.by_id.get(&id);
        if known.is_some_and(|known| known.position.leader_epoch == position.leader_epoch) {
            return;
        }
        let last = self.client.last_move();
        if last.to == self.client.shard() && last.number > self.last_arrival.get().0 {
            self.last_arrival.set((last.number, self.client.env().now()));
        }
        partitions.add(id, position);
        partitions.resume(id, position);
        self.has_changes.raise();
    }

    fn remove(&self, id: TopicPartition) {
        let mut partitions = self.partitions.borrow_mut();
        partitions.remove(id);
        if partitions.by_id.is_empty() {
            self.has_changes.raise();
        }
    }

    async fn run(self: Rc<Self>) {
        loop {
            while self.partitions.borrow().by_id.is_empty() {
                self.failures.set(0);
                self.has_changes.wait().await;
            }
            let end = match self.connect().await {
                Ok(connection) => self.fetch_all(&connection).await,
                Err(error) => ConnectionEnd::Failed(error),
            };
            self.partitions.borrow_mut().forget_session();
            let ConnectionEnd::Failed(error) = end else { continue };
            let failures = self.failures.get();
            self.failures.set(failures.saturating_add(1));
            if failures == 0 && !self.client.is_stopping() {
                tracing::warn!(leader = self.leader, %error, "cannot fetch from a leader: trying again");
            }
            let delay_ms = self.retry_delay_ms(failures);
            self.client.env().sleep_until(self.client.env().now().plus_ms(delay_ms)).await;
        }
    }

    /// Waits longer after each failure, up to `replica.fetch.backoff.ms`.
    fn retry_delay_ms(&self, failures: u32) -> u64 {
        let delay_ms = REPLICA_RETRY_MS_MIN.saturating_mul(1 << failures.min(16));
        delay_ms.min(self.config.replication.backoff_ms.max(1))
    }

    async fn connect(&self) -> Result<NodeConnection, String> {
        let address = broker_address(&self.client.image(), &self.config, self.leader)?;
        let client_id = format!("broker-{}-fetcher-{}", self.node_id, self.client.shard());
        let timeout_ms = self.config.connect_timeout_ms;
        let (env, security) = (self.client.env(), &self.config.broker_security);
        let connected =
            NodeConnection::connect_with(env, &address, &client_id, timeout_ms, security);
        connected.await.map_err(|error| error.to_string())
    }

    /// Fetches until the connection ends.
    async fn fetch_all(self: &Rc<Self>, connection: &NodeConnection) -> ConnectionEnd {
        // Epoch 0 closes the session of the previous connection.
        let mut session = Session { id: self.session_id.get(), epoch: 0 };
        // The records that the shard stores during the next request. Their partitions must not change before it is built.
        let mut unstored = Vec::new();
        loop {
            self.resume_due();
            self.pause_throttled();
            if self.partitions.borrow().by_id.is_empty() {
                return ConnectionEnd::Interrupted;
            }
            if self.partitions.borrow().is_idle() {
                self.wait_for_partitions().await;
                continue;
            }
            let ahead = Ahead::after(&unstored, &self.partitions.borrow());
            let request = self.next_request(session, &ahead);
            let response =
                match self.fetch(connection, &request, std::mem::take(&mut unstored)).await {
                    Ok(response) => response,
                    Err(end) => return end,
                };
            session = match session.after(&response) {
                Ok(next) => next,
                Err(error) => return ConnectionEnd::Failed(error),
            };
            if response.error_code != 0 {
                self.partitions.borrow_mut().forget_session();
                continue;
            }
            if self.failures.replace(0) > 0 {
                tracing::info!(leader = self.leader, "fetching from the leader again");
            }
            self.session_id.set(session.id);
            let has_backlog = response.has_backlog;
            let items = self.items_of(response, &ahead);
            if has_backlog && self.throttle.active(self.client.image()).is_none() {
                unstored = items;
            } else {
                self.store(items).await;
            }
            if session.id == 0 {
                // The leader has no free slot for a session, so every request names all partitions.
                self.partitions.borrow_mut().forget_session();
            }
        }
    }

    /// Sends a request, and stores the records of the previous response meanwhile.
    async fn fetch(
        &self,
        connection: &NodeConnection,
        request: &FetchRequest,
        unstored: Vec<ReplicateItem>,
    ) -> Result<FetchResponse, ConnectionEnd> {
        let response = async {
            let response = connection.call(request, self.config.replication.fetch_timeout_ms).await;
            response.map_err(|error| ConnectionEnd::Failed(error.to_string()))
        };
        if !unstored.is_empty() {
            return zip(response, self.store(unstored)).await.0;
        }
        let interrupt = async {
            self.wait_for_interrupt().await;
            Err(ConnectionEnd::Interrupted)
        };
        race(response, interrupt).await
    }

    /// Waits for new partitions, or until it is time to fetch a paused one again.
    async fn wait_for_partitions(&self) {
        let retry = self.partitions.borrow().retries.first().map(|(at, _)| *at);
        let env = self.client.env();
        match retry {
            Some(at) => race(env.sleep_until(at), self.has_changes.wait()).await,
            None => self.has_changes.wait().await,
        }
    }

    /// Waits until there are partitions that the running request does not fetch. It may wait for records for a long time, and the
    /// leader processes no other request of the connection meanwhile. A new connection fetches them at once, which matters after a
    /// leader has failed.
    async fn wait_for_interrupt(&self) {
        let env = self.client.env();
        loop {
            self.has_changes.wait().await;
            env.sleep_until(self.next_interrupt.get()).await;
            let partitions = self.partitions.borrow();
            if !partitions.changed.is_empty() {
                // The first request of a connection names all partitions.
                let interval_ms = REPLICA_INTERRUPT_INTERVAL_MS + partitions.by_id.len() as u64;
                self.next_interrupt.set(env.now().plus_ms(interval_ms));
                return;
            }
        }
    }

    /// Pauses throttled replicas that are not in sync while this broker receives more than its limit.
    fn pause_throttled(&self) {
        let now = self.client.env().now();
        let Some(throttle) = self.throttle.active(self.client.image()) else { return };
        let Some(until) = throttle.held_until(now) else { return };
        let mut partitions = self.partitions.borrow_mut();
        let fetched = partitions.by_id.iter().filter(|(_, fetch)| fetch.paused_until.is_none());
        let held = fetched.map(|(id, _)| *id).filter(|id| throttle.may_hold(*id, self.node_id));
        for id in held.collect::<Vec<_>>() {
            partitions.pause(id, until);
        }
    }

    /// Counts the records of throttled replicas.
    fn record_throttled(&self, items: &[ReplicateItem]) {
        let Some(throttle) = self.throttle.active(self.client.image()) else { return };
        let sizes = items.iter().map(|item| match &item.fetched {
            Fetched::Records { records, .. } if throttle.applies_to(item.partition) => {
                records.len()
            }
            _ => 0,
        });
        let bytes = sizes.sum();
        if bytes > 0 {
            throttle.record(self.client.env().now(), 0, bytes);
        }
    }

    /// Asks the shard where to continue with paused partitions that are due.
    fn resume_due(self: &Rc<Self>) {
        let due = self.partitions.borrow_mut().take_due(self.client.env().now());
        if due.is_empty() {
            return;
        }
        let fetcher = Rc::clone(self);
        self.client.env().spawn(async move {
            let call = GetReplicaPositions(due.iter().map(|(id, _)| *id).collect());
            let positions = fetcher.client.call(fetcher.client.shard(), call).await;
            for ((id, epoch), position) in due.into_iter().zip(positions) {
                fetcher.continue_after(id, epoch, position);
            }
        });
    }

    /// Continues to fetch a partition after the shard has applied what was fetched in leader epoch `epoch`.
    fn continue_after(
        &self,
        id: TopicPartition,
        epoch: LeaderEpoch,
        result: Result<ReplicaPosition, ReplicationError>,
    ) {
        match result {
            Ok(position) => {
                self.partitions.borrow_mut().resume(id, position);
                self.has_changes.raise();
            }
            // The shard reports the new leader.
            Err(ReplicationError::NotFollower | ReplicationError::EpochChanged { .. }) => {
                // A partition that had moved to another shard may be back, in the same epoch.
                let at = self.client.env().now().plus_ms(REPLICA_RETRY_MS_MIN);
                let has_moves = self.client.last_move().number > 0;
                self.partitions.borrow_mut().end_epoch(
                    id,
                    epoch,
                    if has_moves { at } else { Nanos::NEVER },
                );
                if has_moves {
                    self.has_changes.raise();
                }
            }
            Err(error) => self.fail(id, &error.to_string()),
        }
    }

    /// Fetches a partition again after a delay, without holding up the others.
    fn fail(&self, id: TopicPartition, reason: &str) {
        let mut partitions = self.partitions.borrow_mut();
        let Some(fetch) = partitions.by_id.get_mut(&id) else { return };
        let failures = fetch.failures;
        fetch.failures = failures.saturating_add(1);
        let at = self.client.env().now().plus_ms(self.retry_delay_ms(failures));
        partitions.pause(id, at);
        // If it has no other partitions, the fetcher sleeps without a deadline.
        self.has_changes.raise();
        let image = self.client.image();
        let topic = image.topics.by_id(id.topic_id).map_or("", |topic| &*topic.name);
        if failures == 5 && !self.client.is_stopping() {
            tracing::warn!(
                leader = self.leader,
                topic,
                partition = id.partition,
                reason,
                "cannot replicate a partition: trying again"
            );
        } else {
            tracing::debug!(
                leader = self.leader,
                topic,
                partition = id.partition,
                reason,
                "cannot replicate a partition"
            );
        }
    }

    /// Returns the records of a response, and handles its other results.
    fn items_of(self: &Rc<Self>, response: FetchResponse, ahead: &Ahead) -> Vec<ReplicateItem> {
        let mut items = Vec::new();
        for topic in response.responses {
            for part in topic.partitions {
                let id =
                    TopicPartition { topic_id: topic.topic_id, partition: part.partition_index };
                let partitions = self.partitions.borrow();
                // It may have been removed, or have a new leader, since the request was sent.
                let Some(fetch) = partitions.by_id.get(&id).copied() else { continue };
                let is_current =
                    !partitions.changed.contains(&id) || ahead.has_reached(id, fetch.position);
                drop(partitions);
                if fetch.is_in_session && is_current {
                    self.apply_partition(id, fetch.position, part, &mut items);
                }
            }
        }
        items
    }

    /// Hands records to the shard. Returns when they may be acknowledged.
    async fn store(&self, items: Vec<ReplicateItem>) {
        if items.is_empty() {
            return;
        }
        self.record_throttled(&items);
        let ids: Vec<_> = items.iter().map(|item| (item.partition, item.leader_epoch)).collect();
        let results = self.client.call(self.client.shard(), Replicate { items }).await;
        for ((id, epoch), result) in ids.into_iter().zip(results) {
            if let (Ok(_), Some(fetch)) = (&result, self.partitions.borrow_mut().by_id.get_mut(&id))
            {
                fetch.failures = 0;
            }
            self.continue_after(id, epoch, result);
        }
    }

    /// Handles the result for one partition. Records are added to `items`; whatever takes longer is done by a task.
    fn apply_partition(
        self: &Rc<Self>,
        id: TopicPartition,
        position: ReplicaPosition,
        part: FetchResponsePartition,
        items: &mut Vec<ReplicateItem>,
    ) {
        let leader_epoch = position.leader_epoch;
        match ErrorCode::from_code(part.error_code) {
            _ if part.error_code == 0 && part.diverging_epoch.end_offset >= 0 => {
                let end = part.diverging_epoch;
                let end = EpochEnd { epoch: end.epoch, end_offset: end.end_offset };
                self.change_log(id, leader_epoch, Fetched::Diverging(end));
            }
            _ if part.error_code == 0 => {
                let fetched = Fetched::Records {
                    offset: position.offset,
                    records: part.records.unwrap_or_default().into_bytes(),
                    high_watermark: part.high_watermark,
                    log_start_offset: part.log_start_offset,
                };
                items.push(ReplicateItem { partition: id, leader_epoch, fetched });
            }
            Some(error @ (ErrorCode::OffsetOutOfRange | ErrorCode::OffsetMovedToTieredStorage)) => {
                let lookup = self.partitions.borrow_mut().begin_lookup(id);
                let fetcher = Rc::clone(self);
                self.client.env().spawn(async move {
                    let mut slot = fetcher.tiered_lookups.reservation();
                    if is_tiered(&fetcher.client, id) {
                        slot.reserve(1).await;
                        if !fetcher.partitions.borrow().awaits_lookup(id, lookup) {
                            return;
                        }
                    }
                    match leader_log::find_change(&fetcher, id, position, error).await {
                        _ if !fetcher.partitions.borrow().awaits_lookup(id, lookup) => {}
                        Ok(change) => fetcher.change_log(id, leader_epoch, change),
                        Err(reason) => fetcher.fail(id, &reason),
                    }
                });
            }
            code => self.fail(id, code.map_or("unknown error", ErrorCode::name)),
        }
    }

    /// Lets the shard change the log of a partition, which is not fetched meanwhile.
    fn change_log(
        self: &Rc<Self>,
        id: TopicPartition,
        leader_epoch: LeaderEpoch,
        fetched: Fetched,
    ) {
        self.partitions.borrow_mut().pause(id, Nanos::NEVER);
        let fetcher = Rc::clone(self);
        self.client.env().spawn(async move {
            let item = ReplicateItem { partition: id, leader_epoch, fetched };
            let call = Replicate { items: vec![item] };
            for result in fetcher.client.call(fetcher.client.shard(), call).await {
                fetcher.continue_after(id, leader_epoch, result);
            }
        });
    }
}
