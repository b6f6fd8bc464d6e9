//! The work of fetches does not grow with the number of shards. They wait longer than the client does, so a lost wake-up fails a test.

use std::collections::{BTreeMap, VecDeque};

use millrace::protocol::messages::delete_records::{
    DeleteRecordsRequest, DeleteRecordsRequestPartition, DeleteRecordsRequestTopic,
};
use millrace::protocol::messages::share_fetch::{
    ShareFetchRequestAcknowledgementBatch, ShareFetchRequestPartition, ShareFetchRequestTopic,
};
use millrace::protocol::messages::{
    FetchRequest, FetchResponse, FindCoordinatorRequest, MetadataRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest,
};
use millrace_formats::types::Uuid;

use crate::admin::{metric, records};
use crate::broker::{Broker, Client, pause, unused_port, wait_until};
use crate::controllers::{create_topic, settings, texts, unfenced};
use crate::test_requests;

const SHARDS: [u16; 3] = [1, 7, 31];
const PARTITIONS: i32 = 64;
const WAIT_MS: i32 = 600_000;
const CALLS: &str = "millrace_cross_shard_calls_sent_total";

fn common(shards: u16) -> Vec<String> {
    let fixed = [
        "millrace.memory.bytes=536870912",
        "offsets.topic.num.partitions=1",
        "share.coordinator.state.topic.num.partitions=1",
    ];
    fixed.map(str::to_owned).into_iter().chain([format!("millrace.shards={shards}")]).collect()
}

fn create(broker: &Broker, replicas: i16) -> Uuid {
    let mut request = create_topic("t", replicas);
    request.topics[0].num_partitions = PARTITIONS;
    let created = broker.connect().call(&request, 7).topics.remove(0);
    assert_eq!(created.error_code, 0);
    created.topic_id
}

fn start(name: &str, shards: u16) -> (Broker, Uuid) {
    let broker = Broker::start(&format!("{name}-{shards}"), &texts(&common(shards)));
    let topic = create(&broker, 1);
    wait_until_open(&broker, 0);
    (broker, topic)
}

/// Partitions that are still opening have an error in a response with records of others.
fn wait_until_open(broker: &Broker, end: i64) {
    let ends =
        FetchRequest { max_wait_ms: 0, ..fetch((0..PARTITIONS).map(|partition| (partition, end))) };
    wait_until(|| {
        broker.connect().call(&ends, 12).responses[0].partitions.iter().all(|it| it.error_code == 0)
    });
}

/// Writes a record to each of the partitions. Returns whether all have taken it.
fn produce(client: &mut Client, partitions: impl IntoIterator<Item = i32>, bytes: usize) -> bool {
    let batches = partitions.into_iter().map(|index| (index, records(bytes)));
    let request = test_requests::produce("t", -1, WAIT_MS, batches);
    client.call(&request, 9).responses[0].partition_responses.iter().all(|it| it.error_code == 0)
}

fn fetch(offsets: impl IntoIterator<Item = (i32, i64)>) -> FetchRequest {
    let request = test_requests::fetch("t", 256 << 10, offsets);
    FetchRequest { max_wait_ms: WAIT_MS, min_bytes: 1, ..request }
}

/// The partitions with records, and the sizes of these.
fn sizes(response: &FetchResponse) -> Vec<(i32, usize)> {
    let parts = response.responses.iter().flat_map(|topic| &topic.partitions);
    assert!(response.error_code == 0 && parts.clone().all(|it| it.error_code == 0), "{response:?}");
    parts
        .map(|it| (it.partition_index, it.records.as_ref().unwrap().len()))
        .filter(|(_, bytes)| *bytes > 0)
        .collect()
}

/// The calls between shards for each record, if `deliver` handles one for each partition. Periodic work adds to that, so the lowest of
/// three rounds counts.
fn calls_per_record(brokers: &[Broker], mut deliver: impl FnMut(i32)) -> f64 {
    let total = || brokers.iter().map(|broker| metric(broker, CALLS)).sum::<u64>();
    let rounds = (0..3).map(|_| {
        let before = total();
        (0..PARTITIONS).for_each(&mut deliver);
        total() - before
    });
    rounds.min().unwrap() as f64 / f64::from(PARTITIONS)
}

#[test]
fn a_consumer_at_the_end_calls_only_the_shard_of_a_new_record() {
    for shards in SHARDS {
        let (broker, _) = start("follow", shards);
        let (mut producer, mut consumer) = (broker.connect(), broker.connect());
        let mut offsets = [0; PARTITIONS as usize];
        let calls = calls_per_record(&[broker], |partition| {
            let mut request = fetch((0..).zip(offsets));
            // Some clients name the epoch of their last record.
            for wanted in request.topics[0].partitions.iter_mut().step_by(2) {
                wanted.last_fetched_epoch = 0;
            }
            let waiting = consumer.send(&request, 12);
            assert!(produce(&mut producer, [partition], 100));
            assert_eq!(
                sizes(&consumer.receive::<FetchRequest>(waiting, 12)),
                [(partition, records(100).len())]
            );
            offsets[partition as usize] += 1;
        });
        assert!(calls <= 3.0, "{calls} calls with {shards} shards");
    }
}

#[test]
fn a_session_continues_on_any_shard_and_counts_its_minimum_over_all() {
    let (broker, _) = start("session", 7);
    let mut producer = broker.connect();
    let first = FetchRequest {
        session_epoch: 0,
        max_wait_ms: 0,
        ..fetch((0..PARTITIONS).map(|partition| (partition, 0)))
    };
    let session_id = broker.connect().call(&first, 12).session_id;
    let min_bytes = 4 * i32::try_from(records(100).len()).unwrap();
    for session_epoch in 1..=16 {
        let (mut consumer, next) = (broker.connect(), 4 * (session_epoch - 1));
        let request = FetchRequest {
            session_id,
            session_epoch,
            min_bytes,
            ..fetch((0..next).map(|partition| (partition, 1)))
        };
        let waiting = consumer.send(&request, 12);
        assert!((next..next + 4).all(|partition| produce(&mut producer, [partition], 100)));
        let read = sizes(&consumer.receive::<FetchRequest>(waiting, 12));
        assert!(read.iter().map(|(partition, _)| *partition).eq(next..next + 4), "{read:?}");
    }
}

#[test]
fn a_replay_gets_large_responses_and_reads_each_record_once() {
    const BATCHES: usize = 32;
    let (mut broker, _) = start("replay", 1);
    let mut producer = broker.connect();
    assert!((0..BATCHES).all(|_| produce(&mut producer, 0..PARTITIONS, 16_000)));
    let (batch_bytes, mut responses) = (records(16_000).len(), Vec::new());
    let total = BATCHES * PARTITIONS as usize * batch_bytes;
    for shards in SHARDS {
        restart(&mut broker, shards, BATCHES as i64);
        let mut consumer = broker.connect();
        let mut offsets = VecDeque::from_iter((0..PARTITIONS).map(|partition| (partition, 0)));
        let (before, mut delivered, mut count) = (disk_bytes_read(&broker), 0, 0);
        while delivered < total {
            for (partition, bytes) in sizes(&consumer.call(&fetch(offsets.clone()), 12)) {
                let at = offsets.iter().position(|(known, _)| *known == partition).unwrap();
                let (_, offset) = offsets.remove(at).unwrap();
                offsets.push_back((partition, offset + (bytes / batch_bytes) as i64));
                delivered += bytes;
            }
            count += 1;
        }
        let read = disk_bytes_read(&broker) - before;
        assert!(read * 10 <= total * 12, "{read} bytes read for {total} with {shards} shards");
        responses.push(count);
    }
    assert!(responses.iter().all(|count| *count <= responses[0] + 1), "{responses:?} responses");
}

#[test]
fn small_partitions_on_disk_share_a_response_with_the_limit_of_one() {
    let (mut broker, _) = start("small", 1);
    assert!(produce(&mut broker.connect(), 0..PARTITIONS, 1_000));
    for shards in SHARDS {
        restart(&mut broker, shards, 1);
        let all = fetch((0..PARTITIONS).map(|partition| (partition, 0)));
        let response = broker.connect().call(&FetchRequest { max_bytes: 256 << 10, ..all }, 12);
        assert_eq!(sizes(&response).len(), PARTITIONS as usize, "{shards} shards");
    }
}

fn restart(broker: &mut Broker, shards: u16, end: i64) {
    broker.terminate();
    broker.respawn(&texts(&common(shards)));
    broker.wait_for_start();
    wait_until_open(broker, end);
}

fn disk_bytes_read(broker: &Broker) -> usize {
    let text = std::fs::read_to_string(format!("/proc/{}/io", broker.process.id())).unwrap();
    text.lines().find_map(|line| line.strip_prefix("read_bytes: ")).unwrap().parse().unwrap()
}

/// Creates the share group with the state of all partitions.
fn create_share_group(broker: &Broker) {
    let mut client = broker.connect();
    let find = FindCoordinatorRequest { key: "g".into(), ..Default::default() };
    let mut beat = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    };
    wait_until(|| {
        client.call(&find, 3);
        let response = client.call(&beat, 1);
        beat.member_epoch = response.member_epoch;
        response.assignment.is_some_and(|it| {
            it.topic_partitions.iter().any(|it| it.partitions.len() == PARTITIONS as usize)
        })
    });
}

/// The first fetch of a member, for all partitions.
fn share_fetch(topic_id: Uuid, member: &str, records_min: i32) -> ShareFetchRequest {
    let named =
        |partition_index| ShareFetchRequestPartition { partition_index, ..Default::default() };
    ShareFetchRequest {
        group_id: Some("g".into()),
        member_id: Some(member.into()),
        max_wait_ms: WAIT_MS,
        min_bytes: (records_min - 1) * i32::try_from(records(100).len()).unwrap() + 1,
        max_records: records_min,
        topics: vec![ShareFetchRequestTopic {
            topic_id,
            partitions: (0..PARTITIONS).map(named).collect(),
        }],
        ..Default::default()
    }
}

#[test]
fn a_share_consumer_calls_only_the_shard_of_a_new_record() {
    for (shards, records_min) in SHARDS.into_iter().flat_map(|shards| [(shards, 1), (shards, 8)]) {
        let (broker, topic_id) = start("share", shards);
        create_share_group(&broker);
        let (mut producer, mut consumer) = (broker.connect(), broker.connect());
        let mut request = share_fetch(topic_id, "m", records_min);
        // Members whose minimum is never reached cost nothing.
        let mut others = Vec::from_iter((1..records_min).map(|_| broker.connect()));
        for (index, other) in others.iter_mut().enumerate() {
            other.send(&share_fetch(topic_id, &format!("other-{index}"), 1_000), 1);
        }
        let calls = calls_per_record(&[broker], |first| {
            if first % records_min != 0 {
                return;
            }
            let (waiting, written) = (consumer.send(&request, 1), first..first + records_min);
            assert!(written.clone().all(|partition| produce(&mut producer, [partition], 100)));
            let parts =
                consumer.receive::<ShareFetchRequest>(waiting, 1).responses.remove(0).partitions;
            assert!(
                parts.iter().all(|it| (it.error_code, it.acknowledge_error_code) == (0, 0)),
                "{parts:?}"
            );
            let accept = |partition_index| {
                let part = parts.iter().find(|it| it.partition_index == partition_index).unwrap();
                let offset = part.acquired_records[0].first_offset;
                let accepted = ShareFetchRequestAcknowledgementBatch {
                    first_offset: offset,
                    last_offset: offset,
                    acknowledge_types: vec![1],
                };
                ShareFetchRequestPartition {
                    partition_index,
                    acknowledgement_batches: vec![accepted],
                }
            };
            request.topics[0].partitions = written.map(accept).collect();
            request.share_session_epoch += 1;
        });
        assert!(calls <= 6.0, "{calls} calls with {shards} shards and a minimum of {records_min}");
    }
}

/// Three nodes with the topic, and the leader of each partition.
fn start_cluster(
    name: &str,
    shards: [u16; 3],
    more: &[&str],
) -> ([Broker; 3], BTreeMap<i32, usize>) {
    let ports = [unused_port(), unused_port(), unused_port()];
    let mut nodes = [0, 1, 2].map(|id| {
        let backend = format!("millrace.io.backend={}", ["epoll", "auto", "auto"][id]);
        let all = [settings(id, &ports), common(shards[id]), vec![backend]].concat();
        Broker::spawn(
            &format!("{name}-{id}"),
            &[&texts(&all), more, &["socket.request.max.bytes=1000000"]].concat(),
        )
    });
    nodes.iter_mut().for_each(Broker::wait_for_start);
    wait_until(|| unfenced(&nodes[0]).len() == 3);
    create(&nodes[0], 3);
    let all = MetadataRequest { topics: None, ..Default::default() };
    let topic = |node: &Broker| {
        node.connect().call(&all, 12).topics.into_iter().find(|it| it.name.as_deref() == Some("t"))
    };
    wait_until(|| nodes.iter().all(|node| topic(node).is_some()));
    let partitions = topic(&nodes[0]).unwrap().partitions;
    (nodes, partitions.iter().map(|it| (it.partition_index, it.leader_id as usize)).collect())
}

#[test]
fn idle_followers_stop_fetching_and_still_learn_every_change() {
    let waits = [
        "replica.fetch.wait.max.ms=20",
        "replica.socket.timeout.ms=3600000",
        "replica.lag.time.max.ms=3600000",
    ];
    let (nodes, leaders) = start_cluster("idle", [2, 7, 31], &waits);
    let received = || nodes.each_ref().map(|node| metric(node, "millrace_requests_total"));
    let wait_until_idle = || {
        wait_until(|| {
            let before = received();
            pause(300);
            received() == before
        });
    };
    for (partition, leader) in &leaders {
        assert!(produce(&mut nodes[*leader].connect(), [*partition], 100));
    }
    wait_until_idle();
    let mut leader = nodes[leaders[&0]].connect();
    assert!(produce(&mut leader, [0], 100));
    // A follower serves the record once it knows the high watermark.
    for node in &nodes {
        assert_eq!(sizes(&node.connect().call(&fetch([(0, 1)]), 12)).len(), 1);
    }
    wait_until_idle();
    let partitions = vec![DeleteRecordsRequestPartition { partition_index: 0, offset: 1 }];
    let topics = vec![DeleteRecordsRequestTopic { name: "t".into(), partitions }];
    let deleted = leader.call(&DeleteRecordsRequest { topics, timeout_ms: WAIT_MS }, 2);
    assert_eq!(deleted.topics[0].partitions[0].low_watermark, 1);
}

#[test]
fn replication_takes_a_few_calls_for_each_record() {
    // With different numbers of shards, most connections of followers serve several shards of their leader.
    for (shards, calls_max) in [([1; 3], 0.0), ([7; 3], 3.0), ([31; 3], 3.0), ([2, 7, 31], 12.0)] {
        let (nodes, leaders) =
            start_cluster("replication", shards, &["replica.fetch.wait.max.ms=25000"]);
        let mut clients = nodes.each_ref().map(Broker::connect);
        let calls = calls_per_record(&nodes, |index| {
            assert!(produce(&mut clients[leaders[&index]], [index], 100));
        });
        assert!(calls <= calls_max, "{calls} calls with {shards:?} shards");
    }
}
