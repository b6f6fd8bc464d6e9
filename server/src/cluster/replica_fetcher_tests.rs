//! A follower with a real shard, and a leader that gives prepared answers.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::channel;

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use millrace_engine::boot::cluster::{ClusterMember, ObserverIdentity, Quorum, QuorumError};
use millrace_engine::boot::{
    BrokerSignals, EngineSettings, ShardServer, connect_shards, run_shard,
};
use millrace_engine::codec::{Frame, Message, Reader};
use millrace_engine::io::Env;
use millrace_engine::io::sim::SimEnv;
use millrace_engine::metadata::features::{METADATA_VERSION, METADATA_VERSION_MAX};
use millrace_engine::metadata::observer::{
    FetchTarget, FetchedMetadata, ObserverFetch, ObserverReply, QuorumLeader,
};
use millrace_engine::metadata::record::{self, MetadataRecord};
use millrace_engine::record::builder::{BatchBuilder, BatchOptions};
use millrace_engine::rpc::ShardClient;
use millrace_engine::topic_config::TopicConfig;
use millrace_engine::types::{LeaderEpoch, NodeId, Offset, Uuid};

use super::replica_fetcher::replicate;
use super::test_node::{on_shard, raw_frame, start_node};
use crate::api::Broker;
use crate::api::simulated_broker::Client;
use crate::config::{HostEnvironment, load};
use crate::metrics::Counters;
use crate::protocol::frame::response_frame;
use crate::protocol::messages::fetch::{
    FetchResponseDivergingEpoch, FetchResponsePartition, FetchResponseTopic,
};
use crate::protocol::messages::list_offsets::{
    ListOffsetsRequestPartition, ListOffsetsRequestTopic, ListOffsetsResponsePartition,
    ListOffsetsResponseTopic,
};
use crate::protocol::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse,
};
use crate::protocol::{ApiKey, ErrorCode, RequestHeader};

const FOLLOWER: NodeId = 1;
const LEADER: NodeId = 2;
const BROKER_EPOCH: i64 = 2;
const LEADER_EPOCH: LeaderEpoch = 4;
const TOPIC: Uuid = Uuid(700);
const SESSION: i32 = 77;
/// Where the leader's log starts and ends according to ListOffsets.
const LOG_RANGE: (Offset, Offset) = (50, 60);

fn batch(base_offset: Offset, partition_leader_epoch: LeaderEpoch, value: &[u8]) -> Bytes {
    let options = BatchOptions { base_offset, partition_leader_epoch, ..Default::default() };
    let mut builder = BatchBuilder::new(options);
    builder.push(0, None, Some(value), &[]).unwrap();
    builder.finish()
}

/// The metadata log, with one batch for each record.
#[derive(Clone)]
struct MetadataLog(SimEnv, Rc<RefCell<Vec<Bytes>>>);

impl MetadataLog {
    fn append(&self, record: impl Into<MetadataRecord>) {
        let (record, mut log) = (record.into(), self.1.borrow_mut());
        let value = record.encode(record.version_at(METADATA_VERSION_MAX)).unwrap();
        let offset = Offset::try_from(log.len()).unwrap();
        log.push(batch(offset, 1, &value));
    }

    /// Registers the follower, and creates a topic with one partition.
    fn join(&self, client: &ShardClient<SimEnv>) {
        let log_dir = client.log_dirs().id(0).unwrap();
        client.signals().broker_epoch.set(BROKER_EPOCH);
        self.append(record::RegisterBroker {
            broker_id: FOLLOWER,
            broker_epoch: BROKER_EPOCH,
            fenced: false,
            log_dirs: vec![log_dir],
            ..Default::default()
        });
        self.append(record::Topic { name: "orders".into(), topic_id: TOPIC });
        self.append(record::Partition {
            topic_id: TOPIC,
            partition_id: 0,
            replicas: vec![LEADER, FOLLOWER],
            directories: vec![Uuid(900), log_dir],
            isr: vec![LEADER],
            leader: LEADER,
            leader_epoch: LEADER_EPOCH,
            ..Default::default()
        });
    }
}

impl Quorum for MetadataLog {
    fn cluster_id(&self) -> BoxedLocal<Result<String, QuorumError>> {
        Box::pin(async { Ok("c2ltdWxhdGVkLWNsdXN0ZQ".to_owned()) })
    }

    fn fetch(
        &self,
        _: &ObserverIdentity,
        request: ObserverFetch,
    ) -> BoxedLocal<Result<ObserverReply, QuorumError>> {
        let Self(env, log) = self.clone();
        let FetchTarget::Log { offset, .. } = request.target else { panic!("{request:?}") };
        Box::pin(async move {
            env.sleep_until(env.now().plus_ms(50)).await;
            let records = log.borrow()[usize::try_from(offset).unwrap()..].concat().into();
            let high_watermark = Offset::try_from(log.borrow().len()).unwrap();
            let fetched = FetchedMetadata::Records { records, high_watermark };
            Ok(ObserverReply { leader: QuorumLeader { id: Some(9), epoch: 1 }, fetched })
        })
    }
}

/// Starts a broker that follows the node with this port, and runs nothing of the server but the replica fetcher. Returns a client of it.
async fn start_follower(env: &SimEnv, port: u16) -> Client {
    let log = MetadataLog(env.clone(), Rc::default());
    let feature_level = METADATA_VERSION_MAX;
    log.append(record::FeatureLevel { name: METADATA_VERSION.into(), feature_level });
    let (name, host) = ("PLAINTEXT".into(), "127.0.0.1".into());
    let end_points = vec![record::Endpoint { name, host, port, security_protocol: 0 }];
    log.append(record::RegisterBroker { broker_id: LEADER, end_points, ..Default::default() });
    let member = ClusterMember {
        quorum: Rc::new(log.clone()),
        join: Box::new(move |client, _| {
            log.join(&client);
            Box::pin(async { Ok(()) })
        }),
    };
    let properties = b"process.roles=broker\nnode.id=1\ncontroller.quorum.bootstrap.servers=c:1";
    let config = load(properties, &[], &HostEnvironment { cores: 1, host_name: None }).unwrap();
    let started = Rc::new(RefCell::new(None));
    let broker = Rc::clone(&started);
    let serve: ShardServer<SimEnv> = Box::new(move |client, identity| {
        let cluster = Arc::new(config.config.cluster.clone().unwrap());
        let (config, id) = (Arc::new(config.config), &identity.cluster_id);
        broker.replace(Some(Broker::new(client.clone(), config, id, Counters::new(0))));
        Box::pin(replicate(client, cluster, FOLLOWER))
    });
    let settings = Arc::new(EngineSettings {
        memory_bytes: 32 << 20,
        wal_bytes: 16 << 20,
        ..EngineSettings::single_node(FOLLOWER, "/data".into(), TopicConfig::default())
    });
    let (shard, wakers) = (env.clone(), vec![env.waker()]);
    let (queues, signals) = (connect_shards(&wakers).remove(0), BrokerSignals::new(wakers));
    env.spawn(async move {
        let (report, _reports) = channel();
        run_shard(shard, queues, settings, signals, Some(member), serve, &report).await.unwrap();
    });
    while started.borrow().is_none() {
        env.sleep_until(env.now().plus_ms(1)).await;
    }
    Client::new(started.take().unwrap())
}

/// What a Fetch request asks for: its session with the epoch, and the offset and last epoch if it names the partition.
type Wanted = ((i32, i32), Option<(Offset, LeaderEpoch)>);

/// Answers the follower's fetches in this order. `None` closes the connection, and further fetches wait forever. Returns all requests.
fn follow(responses: Vec<Option<FetchResponse>>) -> Vec<Wanted> {
    on_shard(|env| async move {
        let requests = Rc::new(RefCell::new(Vec::new()));
        let (seen, responses) = (Rc::clone(&requests), RefCell::new(VecDeque::from(responses)));
        let leader = start_node(&env, move |header, mut body| {
            if header.api == ApiKey::ListOffsets {
                return Some(list_offsets(header, body));
            }
            let request = FetchRequest::decode(header.version, &mut body).unwrap();
            let state = &request.replica_state;
            assert_eq!((state.replica_id, state.replica_epoch), (FOLLOWER, BROKER_EPOCH));
            let position = request.topics.first().map(|topic| {
                let partition = &topic.partitions[0];
                assert_eq!((topic.topic_id, partition.current_leader_epoch), (TOPIC, LEADER_EPOCH));
                (partition.fetch_offset, partition.last_fetched_epoch)
            });
            seen.borrow_mut().push(((request.session_id, request.session_epoch), position));
            match responses.borrow_mut().pop_front() {
                Some(response) => Some(response_frame(header, &response?).unwrap()),
                None => Some(raw_frame(&[])),
            }
        });
        start_follower(&env, leader.await.port).await;
        env.sleep_until(env.now().plus_ms(5_000)).await;
        requests.take()
    })
}

fn list_offsets(header: &RequestHeader, mut body: Reader) -> Frame {
    let request = ListOffsetsRequest::decode(header.version, &mut body).unwrap();
    let is_earliest = request.topics[0].partitions[0].timestamp == -2;
    let offset = if is_earliest { LOG_RANGE.0 } else { LOG_RANGE.1 };
    let partitions = vec![ListOffsetsResponsePartition { offset, ..Default::default() }];
    let topics = vec![ListOffsetsResponseTopic { name: "orders".into(), partitions }];
    response_frame(header, &ListOffsetsResponse { topics, ..Default::default() }).unwrap()
}

fn response(partition: FetchResponsePartition) -> Option<FetchResponse> {
    let (topic_id, partitions) = (TOPIC, vec![partition]);
    let responses = vec![FetchResponseTopic { topic_id, partitions, ..Default::default() }];
    Some(FetchResponse { session_id: SESSION, responses, ..Default::default() })
}

/// A response with one record of each of these leader epochs, from `offset` on.
fn records(offset: Offset, epochs: &[LeaderEpoch]) -> Option<FetchResponse> {
    let batches = (offset..).zip(epochs).map(|(offset, epoch)| batch(offset, *epoch, b"value"));
    let records = Some(Bytes::from(batches.collect::<Vec<_>>().concat()).into());
    response(FetchResponsePartition { records, log_start_offset: 0, ..Default::default() })
}

fn partition_error(error: ErrorCode) -> Option<FetchResponse> {
    response(FetchResponsePartition { error_code: error.code(), ..Default::default() })
}

/// The position in the last request that names the partition.
fn last_position(requests: &[Wanted]) -> Option<(Offset, LeaderEpoch)> {
    requests.iter().rev().find_map(|(_, position)| *position)
}

const FIRST: Wanted = ((0, 0), Some((0, -1)));

#[test]
fn session_names_a_partition_only_when_its_position_has_changed() {
    let requests = follow(vec![records(0, &[2, 3]), records(2, &[]), records(2, &[4])]);
    let later = [((SESSION, 1), Some((2, 3))), ((SESSION, 2), None), ((SESSION, 3), Some((3, 4)))];
    assert_eq!((requests[0], &requests[1..]), (FIRST, &later[..]));
}

#[test]
fn session_that_the_leader_has_evicted_is_opened_again() {
    let error_code = ErrorCode::FetchSessionIdNotFound.code();
    let evicted = Some(FetchResponse { error_code, ..Default::default() });
    let requests = follow(vec![records(0, &[3]), evicted]);
    assert_eq!(requests, [FIRST, ((SESSION, 1), Some((1, 3))), ((0, 0), Some((1, 3)))]);
}

#[test]
fn new_connection_closes_the_old_session_and_names_all_partitions() {
    let requests = follow(vec![records(0, &[3]), records(1, &[]), None]);
    assert_eq!(requests[2..], [((SESSION, 2), None), ((SESSION, 0), Some((1, 3)))]);
}

#[test]
fn leader_without_a_session_gets_all_partitions_in_every_request() {
    let sessionless =
        || records(0, &[]).map(|response| FetchResponse { session_id: 0, ..response });
    assert_eq!(follow(vec![sessionless(), sessionless()]), [FIRST; 3]);
}

#[test]
fn diverging_records_are_removed() {
    let diverging_epoch = FetchResponseDivergingEpoch { epoch: 2, end_offset: 1 };
    let diverging = response(FetchResponsePartition { diverging_epoch, ..Default::default() });
    let requests = follow(vec![records(0, &[2, 3, 3]), diverging]);
    assert_eq!((requests[1].1, last_position(&requests)), (Some((3, 3)), Some((1, 2))));
}

#[test]
fn follower_behind_the_log_start_continues_there() {
    let requests = follow(vec![records(0, &[3]), partition_error(ErrorCode::OffsetOutOfRange)]);
    assert_eq!(last_position(&requests), Some((LOG_RANGE.0, -1)));
}

#[test]
fn partition_is_fetched_again_after_an_error_or_corrupt_records() {
    let mut corrupt = batch(0, 3, b"value").to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    let corrupt = Some(Bytes::from(corrupt).into());
    let corrupt = response(FetchResponsePartition { records: corrupt, ..Default::default() });
    for first in [partition_error(ErrorCode::NotLeaderOrFollower), corrupt] {
        let requests = follow(vec![first, records(0, &[3])]);
        let positions: Vec<_> = requests.iter().map(|(_, position)| *position).collect();
        assert_eq!(positions, [Some((0, -1)), Some((0, -1)), Some((1, 3))]);
    }
}

#[test]
fn follower_reports_its_log_end_only_to_the_debugging_replica_id() {
    on_shard(|env| async move {
        let leader = start_node(&env, |_, _| None).await;
        let client = start_follower(&env, leader.port).await;
        client.sleep_ms(1_000).await;
        let refused = (ErrorCode::NotLeaderOrFollower.code(), -1);
        for (replica_id, expected) in [(-2, (0, 0)), (-1, refused), (LEADER, refused)] {
            let latest = ListOffsetsRequestPartition { timestamp: -1, ..Default::default() };
            let topic = ListOffsetsRequestTopic { name: "orders".into(), partitions: vec![latest] };
            let request =
                ListOffsetsRequest { replica_id, topics: vec![topic], ..Default::default() };
            let found = client.send(&request).await.topics.remove(0).partitions.remove(0);
            assert_eq!((found.error_code, found.offset), expected, "replica id {replica_id}");
        }
    });
}
