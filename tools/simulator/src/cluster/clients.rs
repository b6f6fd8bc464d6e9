//! Clients of the cluster. Producers repeat a request until it succeeds, like those of Kafka. Consumers read from leaders and followers.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use bytes::Bytes;
use millrace::cluster::connection::NodeConnection;
use millrace::cluster::controller_channel::ControllerChannel;
use millrace_engine::shard::call::{Acks, Append, AppendItem, AppendOrigin};
use millrace_formats::codec::Str;
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, ProducerId, TopicPartition};
use millrace_io::Env;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::fetch::{
    FetchRequestPartition, FetchRequestTopic, FetchResponsePartition,
};
use millrace_protocol::messages::metadata::MetadataRequestTopic;
use millrace_protocol::messages::produce::{ProduceRequestPartition, ProduceRequestTopic};
use millrace_protocol::messages::{FetchRequest, MetadataRequest, ProduceRequest, Request};

use super::super::batch::{BatchId, build_batch, parse_batches};
use super::super::context::{SimClient, SimContext};
use super::super::model::PartitionKey;
use super::super::rng::Rng;
use super::machine::{Machine, REQUEST_TIMEOUT_MS};
use super::network::host_port;
use super::quorum::history::History;

/// The errors of Produce after which a client repeats its batch. Any other one is a defect.
pub const RETRIABLE: [ErrorCode; 6] = [
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::UnknownTopicId,
    ErrorCode::KafkaStorageError,
    ErrorCode::NotEnoughReplicas,
    ErrorCode::NotEnoughReplicasAfterAppend,
    ErrorCode::RequestTimedOut,
];
/// Values of `acks`.
pub const ALL_REPLICAS: i16 = -1;
const LEADER_ONLY: i16 = 1;
const RETRY_MS: u64 = 10;
const BATCH_BYTES_MAX: u64 = 6_000;
/// A producer can repeat this many batches, the default of `max.in.flight.requests.per.connection`.
const REPEATED_BATCHES: usize = 5;
/// How often it does so after it got a response.
const REPEAT_PERCENT: u64 = 4;

/// What all clients share.
pub struct Clients {
    pub context: Rc<SimContext>,
    pub env: Env,
    pub brokers: Vec<NodeId>,
    pub controllers: ControllerChannel,
    /// The state of the nodes decides what a response may contain, but not what clients send.
    pub machines: Rc<[Machine]>,
    pub history: Rc<History>,
    /// How much longer producers and consumers pause between two requests. Milliseconds.
    pub extra_pause_ms: Cell<u64>,
    /// Whether producers stop after their current batch.
    pub is_ending: Cell<bool>,
    /// Producers that have not stopped yet.
    pub running_producers: Cell<u64>,
}

/// A partition, as the model and as the brokers know it.
#[derive(Debug, Clone, Copy)]
pub struct Target {
    pub key: PartitionKey,
    pub id: TopicPartition,
    /// The longest time between two batches of a producer. Milliseconds.
    pub pause_ms_max: u64,
    /// Whether a client deletes records. Brokers may forget producers whose records were deleted.
    pub has_deletions: bool,
}

/// The connections of a client, and the leader of its partition. Like Kafka's clients, it never returns to one of an earlier epoch.
#[derive(Debug, Default)]
pub struct Route {
    /// None if it has to be looked up.
    pub leader: Option<NodeId>,
    epoch: LeaderEpoch,
    connections: BTreeMap<NodeId, NodeConnection>,
}

impl Clients {
    pub async fn pause(&self, ms: u64) {
        self.env.sleep_until(self.env.now().plus_ms(ms)).await;
    }

    /// Waits between two requests.
    pub async fn think(&self, ms_max: u64) {
        self.pause(self.extra_pause_ms.get() + self.context.rng.log_uniform(ms_max)).await;
    }

    /// Waits before a request is repeated.
    pub async fn back_off(&self) {
        self.pause(RETRY_MS + self.context.rng.log_uniform(RETRY_MS * 4)).await;
    }

    pub fn random_broker(&self) -> NodeId {
        self.context.rng.choose(&self.brokers).copied().unwrap_or_default()
    }

    /// Sends a request to a broker. Returns `None` if there is no response.
    pub async fn call<R: Request>(
        &self,
        route: &mut Route,
        broker: NodeId,
        request: &R,
    ) -> Option<R::Response> {
        let connection = match route.connections.remove(&broker).filter(|it| !it.is_closed()) {
            Some(connection) => connection,
            None => {
                let address = host_port(self.machines.iter().find(|it| it.id == broker)?.host);
                NodeConnection::connect(&self.env, &address, "", REQUEST_TIMEOUT_MS).await.ok()?
            }
        };
        let response = connection.call(request, REQUEST_TIMEOUT_MS).await.ok()?;
        route.connections.insert(broker, connection);
        Some(response)
    }

    /// Returns the leader of a partition. If it is not known, asks any broker, which may not know the current one.
    pub async fn find_leader(&self, route: &mut Route, id: TopicPartition) -> Option<NodeId> {
        if route.leader.is_none() {
            let topics = Some(vec![MetadataRequestTopic { topic_id: id.topic_id, name: None }]);
            let request = MetadataRequest { topics, ..Default::default() };
            let response = self.call(route, self.random_broker(), &request).await?;
            let mut partitions = response.topics.first()?.partitions.iter();
            let found = partitions.find(|found| found.partition_index == id.partition)?;
            if found.leader_id >= 0 && found.leader_epoch >= route.epoch {
                (route.leader, route.epoch) = (Some(found.leader_id), found.leader_epoch);
            }
        }
        route.leader
    }

    /// Sends batches of an idempotent producer to one partition, one at a time, until the simulation ends.
    pub async fn produce(self: Rc<Self>, to: Target, producer: ProducerId, sender: u16) {
        let mut sequence = 0;
        let mut route = Route::default();
        let mut recent = VecDeque::new();
        while !self.is_ending.get() {
            let rng = &self.context.rng;
            let (records, bytes) = (rng.between(1, 4), rng.log_uniform(BATCH_BYTES_MAX));
            let records = i32::try_from(records).unwrap_or(1);
            let sequenced = Some((producer, 0, sequence));
            let id = self.context.model.borrow_mut().next_batch_id();
            let batch = build_batch(id, records, bytes as usize, self.env.wall_ms(), sequenced);
            self.context.model.borrow_mut().record_sent(
                id,
                to.key,
                records,
                batch.clone(),
                Some(sender),
            );
            recent.push_back((id, batch.clone()));
            if recent.len() > REPEATED_BATCHES {
                recent.pop_front();
            }
            if !self.send_until_stored(&mut route, to, id, &batch).await {
                return;
            }
            if !to.has_deletions && rng.chance_percent(REPEAT_PERCENT) {
                // A client with several requests in flight repeats those whose responses were lost.
                let index = usize::try_from(rng.below(recent.len() as u64)).unwrap_or_default();
                for (id, batch) in recent.range(index..) {
                    if !self.send_until_stored(&mut route, to, *id, batch).await {
                        return;
                    }
                }
            }
            sequence += records;
            self.think(to.pause_ms_max).await;
        }
        self.running_producers.set(self.running_producers.get() - 1);
    }

    /// Repeats a batch until it is acknowledged. Returns false if the broker rejects it.
    pub async fn send_until_stored(
        &self,
        route: &mut Route,
        to: Target,
        id: BatchId,
        batch: &Bytes,
    ) -> bool {
        loop {
            match self.append(route, to.id, batch.clone(), ALL_REPLICAS).await {
                Some(Ok(offset)) => {
                    self.context.trace(|| {
                        format!(
                            "acknowledged {id} in {:?} at {offset} by {:?}",
                            to.key, route.leader
                        )
                    });
                    let ack = self.context.model.borrow_mut().record_ack(id, offset);
                    self.context.check(ack);
                    return true;
                }
                Some(Err(error)) if !RETRIABLE.contains(&error) => {
                    let (key, leader) = (to.key, route.leader);
                    self.context.fail(format!(
                        "batch {id} of {key:?} was rejected by broker {leader:?}: {error}"
                    ));
                    return false;
                }
                result @ (Some(Err(_)) | None) => {
                    self.context.trace(|| {
                        format!(
                            "not acknowledged: {id} in {:?} by {:?}: {result:?}",
                            to.key, route.leader
                        )
                    });
                    route.leader = None;
                    self.context.model.borrow_mut().record_repetition(id);
                    self.back_off().await;
                }
            }
        }
    }

    /// Sends batches that only the leader has to store, and never repeats one. They may be lost.
    pub async fn produce_unreliably(self: Rc<Self>, to: Target, sender: u16) {
        let mut route = Route::default();
        while !self.is_ending.get() {
            let id = self.context.model.borrow_mut().next_batch_id();
            let bytes = self.context.rng.log_uniform(BATCH_BYTES_MAX) as usize;
            let batch = build_batch(id, 1, bytes, self.env.wall_ms(), None);
            self.context.model.borrow_mut().record_sent(id, to.key, 1, batch.clone(), Some(sender));
            // It also returns to former leaders.
            (route.leader, route.epoch) = (None, 0);
            let reply = self.append(&mut route, to.id, batch, LEADER_ONLY).await;
            if reply.is_none() {
                self.context.model.borrow_mut().record_timeout(id);
            }
            self.think(to.pause_ms_max).await;
        }
        self.running_producers.set(self.running_producers.get() - 1);
    }

    /// Returns the offset of the batch, or `None` if there is no response.
    pub async fn append(
        &self,
        route: &mut Route,
        id: TopicPartition,
        batch: Bytes,
        acks: i16,
    ) -> Option<Result<Offset, ErrorCode>> {
        self.append_as(None, route, id, batch, acks).await
    }

    /// The same for a producer that may have a transactional id.
    pub async fn append_as(
        &self,
        transactional_id: Option<Str>,
        route: &mut Route,
        id: TopicPartition,
        batch: Bytes,
        acks: i16,
    ) -> Option<Result<Offset, ErrorCode>> {
        let partition =
            ProduceRequestPartition { index: id.partition, records: Some(batch.into()) };
        let topic = ProduceRequestTopic {
            topic_id: id.topic_id,
            partition_data: vec![partition],
            ..Default::default()
        };
        let (timeout_ms, topic_data) =
            (i32::try_from(REQUEST_TIMEOUT_MS * 3 / 4).ok()?, vec![topic]);
        let request = ProduceRequest { transactional_id, acks, timeout_ms, topic_data };
        let leader = self.find_leader(route, id).await?;
        let response = self.call(route, leader, &request).await?;
        let result = &response.responses[0].partition_responses[0];
        Some(match ErrorCode::from_code(result.error_code) {
            Some(ErrorCode::None) => Ok(result.base_offset),
            error => Err(error.unwrap_or(ErrorCode::UnknownServerError)),
        })
    }

    /// Reads one partition from its start until the simulation ends. `position` is the next offset.
    pub async fn consume(self: Rc<Self>, from: Target, position: Rc<Cell<Offset>>) {
        let (mut route, mut replica) = (Route::default(), None);
        loop {
            if replica.is_none() || self.context.rng.chance_percent(5) {
                (route.leader, route.epoch) = (None, 0);
                replica = match self.context.rng.chance_percent(30) {
                    true => Some(self.random_broker()),
                    false => self.find_leader(&mut route, from.id).await,
                };
            }
            let offset = position.get();
            let Some(part) = self.fetch(&mut route, replica, from.id, offset).await else {
                replica = None;
                self.back_off().await;
                continue;
            };
            let records = part.records.unwrap_or_default().into_bytes();
            match check_records(&self.context, from, offset, &records, part.high_watermark) {
                Ok(next) => position.set(next),
                Err(error) => {
                    return self.context.fail(format!("a consumer of broker {replica:?}: {error}"));
                }
            }
            self.think(30).await;
        }
    }

    /// Fetches committed records. Returns `None` after any error.
    pub async fn fetch(
        &self,
        route: &mut Route,
        replica: Option<NodeId>,
        id: TopicPartition,
        fetch_offset: Offset,
    ) -> Option<FetchResponsePartition> {
        let request = fetch_request(id, fetch_offset, &self.context.rng);
        let mut response = self.call(route, replica?, &request).await?;
        response.responses.pop()?.partitions.pop().filter(|part| part.error_code == 0)
    }
}

/// A request for a random amount of records.
pub fn fetch_request(id: TopicPartition, fetch_offset: Offset, rng: &Rng) -> FetchRequest {
    let partition = FetchRequestPartition {
        partition: id.partition,
        fetch_offset,
        partition_max_bytes: rng.log_uniform(50_000) as i32,
        ..Default::default()
    };
    let (topic_id, partitions) = (id.topic_id, vec![partition]);
    let topics = vec![FetchRequestTopic { topic_id, partitions, ..Default::default() }];
    FetchRequest { max_wait_ms: 200, min_bytes: 1, topics, ..Default::default() }
}

/// Hands a batch to a shard, as the handler of Produce does if its broker was the leader a moment ago.
pub fn append_late(context: &Rc<SimContext>, client: SimClient, to: Target) {
    let context = Rc::clone(context);
    client.env().clone().spawn(async move {
        let id = context.model.borrow_mut().next_batch_id();
        let records = build_batch(id, 1, 100, client.env().wall_ms(), None);
        context.model.borrow_mut().record_sent(id, to.key, 1, records.clone(), None);
        let append = Append {
            items: vec![AppendItem { partition: to.id, records }].into(),
            acks: Acks::All,
            timeout_ms: REQUEST_TIMEOUT_MS,
            origin: AppendOrigin::Client { zstd_allowed: true },
        };
        if let Ok(appended) =
            client.call(client.owner(to.id), append).await.results.pop().expect("one result")
        {
            let ack = context.model.borrow_mut().record_ack(id, appended.base_offset);
            context.check(ack);
        }
    });
}

/// Compares what was read from `offset` on with the model. Returns the offset after the last record.
pub fn check_records(
    context: &SimContext,
    from: Target,
    offset: Offset,
    records: &[u8],
    high_watermark: Offset,
) -> Result<Offset, String> {
    let (batches, _) = parse_batches(records)?;
    let mut next = offset;
    for batch in batches {
        if batch.base_offset != next || batch.next_offset > high_watermark {
            let (base, end) = (batch.base_offset, high_watermark);
            return Err(format!(
                "{from:?} has batch {} at {base} instead of {next}, with the high watermark {end}",
                batch.id
            ));
        }
        next = batch.next_offset;
        context.model.borrow_mut().check_read_batch(from.key, &batch)?;
    }
    Ok(next)
}
