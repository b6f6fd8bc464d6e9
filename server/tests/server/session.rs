//! Tests a broker process with clients that violate the protocol. Such a client receives Kafka's error, or the broker
//! closes the connection and logs the reason. Other clients are not affected.

use bytes::Bytes;
use millrace::protocol::messages::create_topics::CreateTopicsRequest;
use millrace::protocol::messages::fetch::FetchRequest;
use millrace::protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use millrace::protocol::messages::produce::ProduceRequest;
use millrace::protocol::messages::{
    ApiVersionsRequest, DeleteTopicsRequest, InitProducerIdRequest,
};
use millrace::protocol::{ApiKey, ErrorCode};
use millrace_formats::codec::{Message, Reader, Writer};
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::Uuid;

use crate::broker::{Broker, pause};
use crate::test_requests;

fn api_versions() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..Default::default()
    }
}

pub fn batch(options: BatchOptions, values: &[&[u8]]) -> Bytes {
    let mut builder = BatchBuilder::new(options);
    for value in values {
        builder.push(1_700_000_000_000, None, Some(value), &[]).unwrap();
    }
    builder.finish()
}

pub fn produce(topic: &str, acks: i16, records: Bytes) -> ProduceRequest {
    test_requests::produce(topic, acks, 1000, [(0, records)])
}

fn metadata(topics: &[&str]) -> MetadataRequest {
    let topic =
        |name: &&str| MetadataRequestTopic { name: Some((*name).into()), topic_id: Uuid::ZERO };
    MetadataRequest {
        topics: Some(topics.iter().map(topic).collect()),
        ..MetadataRequest::default()
    }
}

fn create(broker: &Broker, name: &str, partitions: i32) -> i16 {
    let request = CreateTopicsRequest {
        timeout_ms: 5000,
        ..test_requests::create_topic(name, partitions, 1)
    };
    broker.connect().call(&request, 7).topics[0].error_code
}

/// Creates a topic and waits until it accepts batches.
pub fn topic(broker: &Broker, name: &str) {
    assert_eq!(create(broker, name, 1), 0);
    for _ in 0..200 {
        let response = broker
            .connect()
            .call(&produce(name, -1, batch(BatchOptions::default(), &[b"first"])), 9);
        if response.responses[0].partition_responses[0].error_code == 0 {
            return;
        }
        pause(10);
    }
    panic!("{name} accepts no batches");
}

/// A request with any API key, version and body.
fn raw(api: i16, version: i16, is_flexible: bool, body: &[u8]) -> Vec<u8> {
    let mut writer = Writer::framed(64);
    writer.put_i16(api);
    writer.put_i16(version);
    writer.put_i32(77);
    writer.put_i16(-1);
    if is_flexible {
        writer.put_uvarint(0);
    }
    writer.put_slice(body);
    writer.finish().unwrap().into_bytes().to_vec()
}

#[test]
fn invalid_requests_close_the_connection_with_a_logged_reason() {
    let broker = Broker::start("session-garbage", &["socket.request.max.bytes=1048576"]);
    let mut healthy = broker.connect();
    let million_tags = [&[0xc0, 0x84, 0x3d][..], &[0; 900_000]].concat();
    let cases: Vec<(Vec<u8>, &str)> = vec![
        (vec![0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00, 0x01, 0xfc], "TLS handshake"),
        (b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(), "HTTP request"),
        ((-5_i32).to_be_bytes().to_vec(), "negative frame size -5"),
        (0x7fff_ffff_i32.to_be_bytes().to_vec(), "request of 2147483647 bytes"),
        (vec![0, 0, 0, 0], "malformed request header"),
        (vec![0, 0, 0, 3, 0, 3, 0], "malformed request header"),
        (raw(999, 0, false, &[]), "unknown API key 999"),
        (raw(-1, 0, false, &[]), "unknown API key -1"),
        (raw(4, 0, false, &[]), "unknown API key 4"),
        (raw(3, 99, false, &[]), "unsupported version 99 of Metadata"),
        (raw(0, 2, false, &[]), "unsupported version 2 of Produce"),
        (raw(ApiKey::BrokerHeartbeat.code(), 0, true, &[]), "unsupported API BrokerHeartbeat"),
        (raw(3, 1, false, &[]), "malformed Metadata request, version 1"),
        // An array with two billion topics in four bytes.
        (raw(3, 1, false, &[0x7f, 0xff, 0xff, 0xff]), "malformed Metadata request, version 1"),
        (
            raw(3, 12, true, &[0xff, 0xff, 0xff, 0xff, 0x0f]),
            "malformed Metadata request, version 12",
        ),
        (raw(1, 4, false, &[0xff; 40]), "malformed Fetch request, version 4"),
        (
            raw(3, 1, false, &[0, 0, 0, 1, 0x7f, 0xff, b'x']),
            "malformed Metadata request, version 1",
        ),
        (raw(18, 3, false, &million_tags), "malformed request header"),
    ];
    for (bytes, reason) in &cases {
        let mut client = broker.connect();
        client.send_bytes(bytes);
        assert!(client.is_closed(), "{reason}");
        assert_eq!(healthy.call(&api_versions(), 3).error_code, 0);
    }
    // A client that disconnects in the middle of a frame.
    let mut client = broker.connect();
    client.send_bytes(&[0, 0, 1, 0, 1, 2, 3]);
    client.stream.shutdown(std::net::Shutdown::Write).unwrap();
    assert!(client.is_closed());
    for (_, reason) in &cases {
        broker.wait_for_log(reason);
    }
    broker.wait_for_log("in the middle of a request");
}

#[test]
fn unsupported_version_of_api_versions_has_a_response_in_version_0() {
    let broker = Broker::start("session-versions", &[]);
    let mut client = broker.connect();
    client.send_bytes(&raw(18, 99, true, b"anything at all"));
    let mut reader = Reader::new(client.receive_frame().unwrap());
    assert_eq!(reader.i32(), Ok(77));
    let response =
        millrace::protocol::messages::ApiVersionsResponse::decode(0, &mut reader).unwrap();
    reader.finish().unwrap();
    assert_eq!(response.error_code, ErrorCode::UnsupportedVersion.code());
    assert_eq!(response.api_keys.len(), 1);
    assert_eq!((response.api_keys[0].api_key, response.api_keys[0].max_version), (18, 5));
    // The connection stays open, and exactly the supported APIs are advertised.
    for version in 0..=5 {
        let response = client.call(&api_versions(), version);
        assert_eq!(response.error_code, 0);
        let keys: Vec<_> = response.api_keys.iter().map(|key| key.api_key).collect();
        let served: Vec<_> = millrace::api::SERVED.iter().map(|api| api.code()).collect();
        assert_eq!(keys, served);
        assert_eq!(response.api_keys[0].min_version, 0, "KAFKA-18659");
        assert!(version < 3 || response.finalized_features_epoch > 0);
    }
    let nameless = ApiVersionsRequest { client_software_name: "".into(), ..api_versions() };
    assert_eq!(client.call(&nameless, 3).error_code, ErrorCode::InvalidRequest.code());
    let finalized = client.call(&api_versions(), 4).finalized_features;
    let levels: Vec<_> = finalized.iter().map(|it| (&*it.name, it.max_version_level)).collect();
    assert_eq!(
        levels,
        [
            ("group.version", 1),
            ("metadata.version", 30),
            ("share.version", 1),
            ("streams.version", 1),
            ("transaction.version", 2)
        ]
    );
    let own = client.call(&MetadataRequest::default(), 12).cluster_id;
    let other = Some("other".into());
    for (cluster_id, node_id, error) in
        [(&own, 1, 0), (&own, 2, 129), (&other, 1, 129), (&own, -1, 42), (&None, 1, 42)]
    {
        let request =
            ApiVersionsRequest { cluster_id: cluster_id.clone(), node_id, ..api_versions() };
        assert_eq!(client.call(&request, 5).error_code, error, "{request:?}");
    }
}

#[test]
fn requests_can_arrive_byte_by_byte_or_all_at_once() {
    let broker = Broker::start("session-pieces", &[]);
    topic(&broker, "t");
    let mut client = broker.connect();
    let (id, bytes) = client.frame(&api_versions(), 3);
    for byte in bytes {
        client.send_bytes(&[byte]);
    }
    client.receive::<ApiVersionsRequest>(id, 3);
    // Produce requests are pipelined, and their responses are in order.
    let (mut all, mut ids) = (Vec::new(), Vec::new());
    let large = vec![b'x'; 300_000];
    for i in 0..100 {
        let value = if i % 10 == 0 { &large[..] } else { b"small" };
        let request = produce("t", -1, batch(BatchOptions::default(), &[value, b"second"]));
        let (id, bytes) = client.frame(&request, 9);
        all.extend_from_slice(&bytes);
        ids.push(id);
    }
    let (last, bytes) = client.frame(&api_versions(), 3);
    all.extend_from_slice(&bytes);
    let mut sender = client.stream.try_clone().unwrap();
    let sending = std::thread::scope(|scope| {
        let sent = scope.spawn(move || std::io::Write::write_all(&mut sender, &all));
        for (i, id) in (0..).zip(ids) {
            let response = client.receive::<ProduceRequest>(id, 9);
            let partition = &response.responses[0].partition_responses[0];
            assert_eq!((partition.error_code, partition.base_offset), (0, 1 + 2 * i));
        }
        client.receive::<ApiVersionsRequest>(last, 3);
        sent.join().unwrap()
    });
    sending.unwrap();
}

#[test]
fn failed_produce_with_acks_0_closes_the_connection() {
    let broker = Broker::start("session-acks", &["auto.create.topics.enable=false"]);
    topic(&broker, "t");
    let mut client = broker.connect();
    client.send(&produce("t", 0, batch(BatchOptions::default(), &[b"v"])), 9);
    assert_eq!(
        client.call(&api_versions(), 3).error_code,
        0,
        "the next response belongs to the next request"
    );
    client.send(&produce("nowhere", 0, batch(BatchOptions::default(), &[b"v"])), 9);
    assert!(client.is_closed());
    let response =
        broker.connect().call(&produce("t", 7, batch(BatchOptions::default(), &[b"v"])), 9);
    let error = response.responses[0].partition_responses[0].error_code;
    assert_eq!(error, ErrorCode::InvalidRequiredAcks.code());
}

#[test]
fn invalid_batches_have_the_error_codes_of_kafka() {
    let broker = Broker::start("session-batches", &["auto.create.topics.enable=false"]);
    topic(&broker, "t");
    let mut client = broker.connect();
    let mut error = |topic: &str, records: Bytes| {
        let response = client.call(&produce(topic, -1, records), 9);
        let partition = &response.responses[0].partition_responses[0];
        ErrorCode::from_code(partition.error_code).unwrap()
    };
    let good = batch(BatchOptions::default(), &[b"v"]);
    let changed = |at: usize, byte: u8| {
        let mut bytes = good.to_vec();
        bytes[at] = byte;
        Bytes::from(bytes)
    };
    let doubled = Bytes::from([&good[..], &good[..]].concat());
    let idempotent = |sequence: i32, epoch: i16| {
        let options = BatchOptions {
            producer_id: 4000,
            producer_epoch: epoch,
            base_sequence: sequence,
            ..BatchOptions::default()
        };
        batch(options, &[b"v"])
    };
    let transactional =
        BatchOptions { transactional: true, producer_id: 1, ..BatchOptions::default() };
    let control = BatchOptions { control: true, ..BatchOptions::default() };
    for (what, records, expected) in [
        ("good", good.clone(), ErrorCode::None),
        ("nothing", Bytes::new(), ErrorCode::InvalidRecord),
        ("cut", good.slice(..good.len() - 1), ErrorCode::InvalidRecord),
        ("two batches", doubled, ErrorCode::InvalidRecord),
        ("a flipped bit", changed(good.len() - 1, 0xff), ErrorCode::CorruptMessage),
        ("magic 1", changed(16, 1), ErrorCode::InvalidRecord),
        ("a control batch", batch(control, &[b"v"]), ErrorCode::InvalidRecord),
        (
            "too large",
            batch(BatchOptions::default(), &[&vec![0; 1_100_000]]),
            ErrorCode::MessageTooLarge,
        ),
        (
            "in a transaction",
            batch(transactional, &[b"v"]),
            ErrorCode::TransactionalIdAuthorizationFailed,
        ),
        ("sequence 0", idempotent(0, 1), ErrorCode::None),
        ("sequence 0 again", idempotent(0, 1), ErrorCode::None),
        ("a gap", idempotent(5, 1), ErrorCode::OutOfOrderSequenceNumber),
        ("an older epoch", idempotent(1, 0), ErrorCode::InvalidProducerEpoch),
    ] {
        assert_eq!(error("t", records), expected, "{what}");
    }
    assert_eq!(error("nowhere", good.clone()), ErrorCode::UnknownTopicOrPartition);
    assert_eq!(error("__cluster_metadata", good), ErrorCode::UnknownTopicOrPartition);
    let transaction =
        InitProducerIdRequest { transactional_id: Some("x".into()), ..Default::default() };
    let response = broker.connect().call(&transaction, 5);
    assert_eq!(response.error_code, ErrorCode::NotCoordinator.code());
    let first = broker.connect().call(&InitProducerIdRequest::default(), 5);
    let second = broker.connect().call(&InitProducerIdRequest::default(), 5);
    assert!(first.error_code == 0 && first.producer_id < second.producer_id);
}

#[test]
fn names_counts_ids_and_offsets_are_checked() {
    let broker = Broker::start("session-names", &[]);
    topic(&broker, "t");
    let long = "x".repeat(250);
    for name in ["a/b", "..", "", &long, "ä"] {
        let response = broker.connect().call(&metadata(&[name]), 12);
        assert_eq!(
            response.topics[0].error_code,
            ErrorCode::InvalidTopicException.code(),
            "{name}"
        );
        assert_eq!(create(&broker, name, 1), ErrorCode::InvalidTopicException.code(), "{name}");
    }
    assert_eq!(create(&broker, "none", 0), ErrorCode::InvalidPartitions.code());
    assert_ne!(create(&broker, "many", 1_000_000_000), 0);
    let fetch = |version: i16, topic_id: Uuid, name: &str, fetch_offset: i64| {
        let mut request = test_requests::fetch(name, 1000, [(0, fetch_offset)]);
        request.topics[0].topic_id = topic_id;
        let request = FetchRequest { max_wait_ms: 10, min_bytes: 1, ..request };
        let response = broker.connect().call(&request, version);
        ErrorCode::from_code(response.responses[0].partitions[0].error_code).unwrap()
    };
    assert_eq!(fetch(18, Uuid(5), "", 0), ErrorCode::UnknownTopicId);
    for version in [4, 12] {
        assert_eq!(fetch(version, Uuid::ZERO, "u", 0), ErrorCode::UnknownTopicOrPartition);
        assert_eq!(fetch(version, Uuid::ZERO, "t", 0), ErrorCode::None);
        for offset in [-1, 1000, i64::MAX, i64::MIN] {
            assert_eq!(fetch(version, Uuid::ZERO, "t", offset), ErrorCode::OffsetOutOfRange);
        }
    }
}

#[test]
fn missing_topics_are_created_without_waiting_for_them() {
    let broker = Broker::start("session-missing", &[]);
    let mut client = broker.connect();
    let mut describe = |name| client.call(&metadata(&[name]), 12).topics.remove(0);
    // Once directly, and once after the topic was deleted.
    for _ in 0..2 {
        let first = describe("t");
        let expected = (ErrorCode::UnknownTopicOrPartition.code(), 0);
        assert_eq!((first.error_code, first.partitions.len()), expected);
        let created = (0..2000).find(|_| {
            pause(10);
            describe("t").error_code == 0
        });
        assert!(created.is_some(), "the topic was not created");
        let topic_names = vec!["t".into()];
        let request = DeleteTopicsRequest { topic_names, ..DeleteTopicsRequest::default() };
        assert_eq!(broker.connect().call(&request, 5).responses[0].error_code, 0);
    }
}

#[test]
fn many_stalled_clients_use_little_memory_and_do_not_affect_others() {
    let broker = Broker::start("session-crowd", &["connections.max.idle.ms=3000"]);
    topic(&broker, "t");
    let (before, open) = (broker.resident_bytes(), broker.descriptors());
    let mut crowd: Vec<_> = (0..300).map(|_| broker.connect()).collect();
    for (i, client) in crowd.iter_mut().enumerate() {
        match i % 3 {
            // The start of a frame of 90 MiB.
            0 => client.send_bytes(&[5, 0xa0, 0, 0, 0, 0, 0, 9]),
            // Requests whose responses the client does not read.
            1 => {
                for _ in 0..20 {
                    let (_, bytes) = client.frame(&metadata(&["t"]), 12);
                    client.send_bytes(&bytes);
                }
            }
            _ => {}
        }
    }
    let mut healthy = broker.connect();
    for _ in 0..100 {
        let response = healthy.call(&produce("t", -1, batch(BatchOptions::default(), &[b"v"])), 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    let grown = broker.resident_bytes().saturating_sub(before);
    assert!(grown < 64 << 20, "300 idle clients cost {grown} bytes");
    // The broker disconnects clients that make no progress.
    pause(4500);
    for client in crowd.iter_mut().filter(|client| client.stream.peer_addr().is_ok()) {
        while client.receive_frame().is_some() {}
    }
    assert!(broker.descriptors() <= open + 10, "{} after {open}", broker.descriptors());
}

/// A topic with one batch of 900,000 bytes, and a fetch of it.
pub fn large_fetch(broker: &Broker) -> FetchRequest {
    topic(broker, "t");
    let large = batch(BatchOptions::default(), &[&[7; 900_000]]);
    let response = broker.connect().call(&produce("t", -1, large), 9);
    let produced = &response.responses[0].partition_responses[0];
    assert_eq!(produced.error_code, 0);
    let request = test_requests::fetch("t", 50 << 20, [(0, produced.base_offset)]);
    FetchRequest { max_wait_ms: 100, min_bytes: 1, ..request }
}

#[test]
fn stalled_consumers_do_not_delay_active_ones() {
    // Nine batches fill the memory for responses.
    let broker = Broker::start("session-readers", &["millrace.memory.bytes=67108864"]);
    let fetch = large_fetch(&broker);
    let mut reader = broker.connect();
    reader.call(&fetch, 12);
    let mut silent: Vec<_> = (0..12).map(|_| broker.connect()).collect();
    for client in &mut silent {
        for _ in 0..12 {
            client.send(&fetch, 12);
        }
    }
    pause(200);
    for _ in 0..5 {
        let response = reader.call(&fetch, 12);
        assert_eq!(response.responses[0].partitions[0].error_code, 0);
        let log = broker.log();
        assert!(!log.contains("stopped reading for"), "it waited for a disconnect: {log}");
    }
}

#[test]
fn stalled_consumers_are_disconnected_when_others_need_their_memory() {
    // One batch exceeds the memory for new clients and the socket buffers.
    let settings = ["millrace.memory.bytes=16777216", "socket.send.buffer.bytes=65536"];
    let broker = Broker::start("session-unread", &settings);
    let fetch = large_fetch(&broker);
    let mut silent = broker.connect();
    silent.send(&fetch, 12);
    pause(1_500);
    assert!(
        !broker.log().contains("stopped reading for"),
        "no client needs the memory: {}",
        broker.log()
    );
    // This fetch waits for the memory of the first one.
    let response = broker.connect().call(&fetch, 12);
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
    let records = response.responses[0].partitions[0].records.as_ref().unwrap();
    assert!(records.len() > 900_000);
    broker.wait_for_log("stopped reading for");
    let log = broker.log();
    let cut = log.lines().filter(|line| line.contains("stopped reading for")).count();
    assert_eq!(cut, 1, "{log}");
}

/// The kernel closes the files of an io_uring after its last write, so a killed broker keeps its lock until then.
#[test]
fn the_ring_of_every_shard_holds_the_lock_of_the_log_directory() {
    let broker = Broker::start("session-lock", &["millrace.shards=2"]);
    let holders = || {
        let descriptors = std::fs::read_dir(format!("/proc/{}/fdinfo", broker.process.id()));
        let texts = descriptors.unwrap().flatten().map(|it| std::fs::read_to_string(it.path()));
        texts.flatten().filter(|text| text.contains("UserFiles") && text.contains(".lock")).count()
    };
    // The kernel may omit the files of a ring that is busy.
    let mut counts = (0..1_000).map(|_| holders()).inspect(|_| pause(10));
    assert!(counts.any(|count| count >= 2), "{} rings hold the lock", holders());
}
