//! A broker that follows the log, and a client that creates topics.

use std::cell::RefCell;
use std::rc::Rc;

use millrace_base::typed_call::TypedCall;
use millrace_engine::log::file_names::METADATA_TOPIC;
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, Uuid};
use millrace_metadata::bootstrap::feature_ranges;
use millrace_metadata::controller::ControllerCall;
use millrace_metadata::controller::call::{BrokerRegistration, CreateTopics, NewTopic};
use millrace_metadata::controller::cluster_calls::{BrokerHeartbeat, JoinBroker};
use millrace_metadata::features::KRAFT_VERSION;
use millrace_metadata::loader::MetadataLoader;
use millrace_metadata::observer::{
    FetchTarget, FetchedMetadata, Observer, ObserverFetch, ObserverReply, QuorumLeader,
};
use millrace_metadata::record::Endpoint;
use millrace_metadata::snapshot::SnapshotId;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::fetch::{FetchRequestPartition, FetchRequestTopic};
use millrace_protocol::messages::fetch_snapshot::{
    FetchSnapshotRequestPartition, FetchSnapshotRequestSnapshotId, FetchSnapshotRequestTopic,
};
use millrace_protocol::messages::{FetchRequest, FetchSnapshotRequest};

use crate::cluster::{LISTENER, Ledger};
use crate::network::{Port, Stream, sleep};

pub const BROKER: NodeId = 100;
const TIMEOUT_MS: u64 = 1_500;
/// Small, so that snapshots come in parts.
const FETCH_BYTES: i32 = 2_048;

#[derive(Clone)]
struct Client {
    port: Port,
    hosts: Vec<NodeId>,
    ledger: Rc<RefCell<Ledger>>,
}

pub fn spawn(port: &Port, hosts: Vec<NodeId>, ledger: &Rc<RefCell<Ledger>>) {
    let client = Client { port: port.clone(), hosts, ledger: Rc::clone(ledger) };
    port.env.spawn(client.clone().write());
    port.env.spawn(client.follow());
}

impl Client {
    /// Connects to this host if it is one, or else to any.
    async fn connect(&self, host: Option<NodeId>) -> Result<Stream, String> {
        let any = self.hosts[self.port.env.random() as usize % self.hosts.len()];
        self.port.open(host.unwrap_or(any), TIMEOUT_MS).await
    }

    /// Tries one controller after the other, until one acknowledges the call.
    async fn call<C: TypedCall<ControllerCall, Reply: 'static> + Clone + 'static>(
        &mut self,
        call: C,
    ) -> C::Reply {
        loop {
            if let Ok(stream) = self.connect(self.hosts.first().copied()).await {
                let call = call.clone();
                if let Ok(Ok(reply)) = stream.ask(TIMEOUT_MS, async |it| it.call(call).await).await
                {
                    return reply;
                }
            }
            self.hosts.rotate_left(1);
            sleep(&self.port.env, 100).await;
        }
    }

    async fn register(&mut self) {
        let join = join_request(BROKER);
        // A repeated registration that arrives late changes the epoch.
        loop {
            let broker_epoch =
                self.call(Box::new(join.clone())).await.expect("the broker is accepted");
            let heartbeat = BrokerHeartbeat {
                broker_id: BROKER,
                broker_epoch,
                metadata_offset: Offset::MAX,
                want_fence: false,
                want_shut_down: false,
                offline_log_dirs: Vec::new(),
                cordoned_log_dirs: Some(Vec::new()),
                accepts_short_session: false,
                disk_stall_ms: None,
                logs: None,
                has_recorded_epoch: false,
            };
            if self.call(heartbeat).await.is_ok_and(|reply| !reply.is_fenced) {
                return;
            }
        }
    }

    async fn write(mut self) {
        self.register().await;
        for number in 0.. {
            if self.ledger.borrow().stops_writing {
                return;
            }
            let created = self.call(new_topic(format!("topic-{number}"))).await.remove(0);
            // It may exist from an attempt without a reply.
            if created.result.is_ok() {
                self.ledger.borrow_mut().topics.push(created.name);
            }
            sleep(&self.port.env, self.port.env.random() % 400).await;
        }
    }

    async fn follow(self) {
        let (mut observer, mut highest) = (Observer::new(MetadataLoader::new()), 0);
        loop {
            let request = observer.next_request();
            let Ok(reply) = self.fetch(request).await else {
                observer.forget_leader();
                sleep(&self.port.env, 100).await;
                continue;
            };
            if let Some(id) = reply.leader.id {
                self.ledger.borrow_mut().check_leader(reply.leader.epoch, id);
            }
            match reply.fetched {
                FetchedMetadata::Records { high_watermark, .. } => {
                    assert!(
                        high_watermark >= highest,
                        "the high watermark fell from {highest}: {reply:?}"
                    );
                    highest = high_watermark;
                }
                FetchedMetadata::SnapshotNeeded(_) => {
                    self.ledger.borrow_mut().broker_snapshots += 1
                }
                FetchedMetadata::NotLeader => sleep(&self.port.env, 100).await,
                _ => {}
            }
            observer.on_reply(reply).expect("the broker can follow");
            if let Some(committed) = observer.take_update() {
                self.ledger.borrow_mut().broker_image = committed.update.image;
            }
            if self.port.env.random().is_multiple_of(100) {
                // A restart without a local snapshot. It remembers the epoch, so a deposed leader cannot serve it.
                let leader = observer.next_request().leader;
                observer = Observer::new(MetadataLoader::new());
                let reply = ObserverReply { leader, fetched: FetchedMetadata::NotLeader };
                observer.on_reply(reply).expect("it has no records");
            }
        }
    }

    async fn fetch(
        &self,
        ObserverFetch { leader, target }: ObserverFetch,
    ) -> Result<ObserverReply, String> {
        let stream = self.connect(leader.id).await?;
        match target {
            FetchTarget::Log { offset, last_epoch, high_watermark } => {
                let mut request = fetch_request(leader.epoch, offset, last_epoch);
                request.topics[0].partitions[0].high_watermark = high_watermark;
                fetch_log(&stream, request).await
            }
            FetchTarget::Snapshot { id: SnapshotId { end_offset, epoch }, position } => {
                let partition = FetchSnapshotRequestPartition {
                    current_leader_epoch: leader.epoch,
                    snapshot_id: FetchSnapshotRequestSnapshotId { end_offset, epoch },
                    position: position.cast_signed(),
                    ..Default::default()
                };
                fetch_snapshot(&stream, partition).await
            }
        }
    }
}

fn reply(id: NodeId, epoch: LeaderEpoch, fetched: FetchedMetadata) -> ObserverReply {
    ObserverReply { leader: QuorumLeader { id: (id >= 0).then_some(id), epoch }, fetched }
}

pub fn join_request(broker_id: NodeId) -> JoinBroker {
    let endpoint = Endpoint {
        name: "PLAINTEXT".into(),
        host: "broker".into(),
        port: 9092,
        security_protocol: 0,
    };
    let registration = BrokerRegistration {
        broker_id,
        incarnation_id: Uuid(1 << 100),
        endpoints: vec![endpoint],
        features: feature_ranges().into_iter().chain([(KRAFT_VERSION, 0, 1).into()]).collect(),
        rack: None,
        log_dirs: vec![Uuid(1 << 101 | u128::from(broker_id.cast_unsigned()))],
        moved_partitions: Vec::new(),
    };

    JoinBroker {
        registration,
        previous_broker_epoch: -1,
        flushed_broker_epoch: None,
        disk_epoch: None,
        is_migrating_zk_broker: false,
    }
}

pub fn new_topic(name: String) -> CreateTopics {
    let topic = NewTopic { name, partitions: 1, replication_factor: 1, ..NewTopic::default() };
    CreateTopics { topics: vec![topic], validate_only: false }
}

pub fn fetch_request(
    current_leader_epoch: LeaderEpoch,
    fetch_offset: Offset,
    last_fetched_epoch: LeaderEpoch,
) -> FetchRequest {
    let partition = FetchRequestPartition {
        current_leader_epoch,
        fetch_offset,
        last_fetched_epoch,
        ..Default::default()
    };
    let topic = FetchRequestTopic {
        topic_id: Uuid::METADATA_TOPIC,
        partitions: vec![partition],
        ..Default::default()
    };
    FetchRequest {
        replica_id: BROKER,
        max_wait_ms: 500,
        max_bytes: FETCH_BYTES,
        topics: vec![topic],
        ..Default::default()
    }
}

async fn fetch_log(stream: &Stream, request: FetchRequest) -> Result<ObserverReply, String> {
    let mut response = stream.ask(TIMEOUT_MS, async |it| it.fetch(request, LISTENER).await).await?;
    let found = response.responses.remove(0).partitions.remove(0);
    let (diverging, snapshot) = (found.diverging_epoch, found.snapshot_id);
    assert!(diverging.epoch < 0, "the broker has only committed records, but got {diverging:?}");
    let fetched = if found.error_code != 0 {
        FetchedMetadata::NotLeader
    } else if snapshot.epoch >= 0 {
        FetchedMetadata::SnapshotNeeded(SnapshotId {
            end_offset: snapshot.end_offset,
            epoch: snapshot.epoch,
        })
    } else {
        let records = found.records.unwrap_or_default().slices().concat().into();
        FetchedMetadata::Records { records, high_watermark: found.high_watermark }
    };
    Ok(reply(found.current_leader.leader_id, found.current_leader.leader_epoch, fetched))
}

async fn fetch_snapshot(
    stream: &Stream,
    partition: FetchSnapshotRequestPartition,
) -> Result<ObserverReply, String> {
    // The parts grow, so that a large snapshot arrives between two restarts.
    let max_bytes = FETCH_BYTES + partition.position as i32;
    let topic =
        FetchSnapshotRequestTopic { name: METADATA_TOPIC.into(), partitions: vec![partition] };
    let request = FetchSnapshotRequest {
        cluster_id: None,
        replica_id: BROKER,
        max_bytes,
        topics: vec![topic],
    };
    let mut response =
        stream.ask(TIMEOUT_MS, async move |it| it.fetch_snapshot(&request, LISTENER)).await?;
    let found = response.topics.remove(0).partitions.remove(0);
    let fetched = match ErrorCode::from_code(found.error_code) {
        Some(ErrorCode::None) => FetchedMetadata::SnapshotPart {
            size: found.size.cast_unsigned(),
            position: found.position.cast_unsigned(),
            bytes: found.unaligned_records.slices().concat().into(),
        },
        Some(ErrorCode::SnapshotNotFound | ErrorCode::PositionOutOfRange) => {
            FetchedMetadata::SnapshotMissing
        }
        _ => FetchedMetadata::NotLeader,
    };
    Ok(reply(found.current_leader.leader_id, found.current_leader.leader_epoch, fetched))
}
