//! The admin port of a running broker, over HTTP.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use millrace::deprecated::{self, Place};
use millrace::limits::{ADMIN_CONNECTIONS_MAX, ADMIN_HEADER_BYTES_MAX, SLOW_REQUESTS_PER_SECOND};
use millrace::protocol::frame::request_frame;
use millrace::protocol::messages::create_topics::CreateTopicsRequest;
use millrace::protocol::messages::fetch::{FetchRequest, FetchRequestPartition, FetchResponse};
use millrace::protocol::messages::find_coordinator::FindCoordinatorRequest;
use millrace::protocol::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use millrace::protocol::messages::produce::ProduceRequest;
use millrace_formats::record::builder::BatchOptions;
use serde_json::Value;

use crate::broker::{Broker, pause};
use crate::session::batch;
use crate::test_requests;

#[derive(Debug)]
struct HttpResponse {
    status: u16,
    head: String,
    body: String,
}

fn address(broker: &Broker) -> String {
    let log = broker.log();
    let (_, at) = log.split_once("admin port at http://").expect("the log names the admin port");
    at.split_whitespace().next().unwrap().to_owned()
}

fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    stream
}

/// Sends a request and reads until the connection is closed.
fn exchange(address: &str, request: &str) -> HttpResponse {
    let mut stream = connect(address);
    stream.write_all(request.as_bytes()).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").expect(&text);
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    HttpResponse { status, head: head.to_lowercase(), body: body.to_owned() }
}

fn get(address: &str, path: &str) -> HttpResponse {
    exchange(address, &format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n"))
}

/// The sum of a metric over all shards.
pub fn metric(broker: &Broker, name: &str) -> u64 {
    let text = get(&address(broker), "/metrics").body;
    let values = text.lines().filter_map(|line| line.strip_prefix(name)?.rsplit_once(' '));
    values
        .map(|(_, value)| value.parse::<u64>().unwrap())
        .reduce(|sum, value| sum + value)
        .expect(name)
}

fn stages(address: &str, query: &str) -> Value {
    let answer = get(address, &format!("/v1/stages{query}"));
    assert_eq!(answer.status, 200, "{answer:?}");
    assert!(answer.head.contains("content-type: application/json"), "{}", answer.head);
    serde_json::from_str(&answer.body).unwrap()
}

pub fn records(bytes: usize) -> Bytes {
    batch(BatchOptions::default(), &[&vec![7; bytes]])
}

fn produce(acks: i16, partitions: i32, bytes: usize) -> ProduceRequest {
    test_requests::produce("t", acks, 1000, (0..partitions).map(|index| (index, records(bytes))))
}

fn create(broker: &Broker, partitions: i32) {
    let request =
        CreateTopicsRequest { timeout_ms: 1000, ..test_requests::create_topic("t", partitions, 1) };
    assert_eq!(broker.connect().call(&request, 5).topics[0].error_code, 0);
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| panic!("{value} is not a number"))
}

fn sample(metrics: &str, name: &str) -> f64 {
    let line = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("no {name} in\n{metrics}")).parse().unwrap()
}

#[test]
fn produce_latency_is_reported_by_stage() {
    const ROUNDS: u64 = 40;
    let broker = Broker::start("admin-stages", &["millrace.shards=2"]);
    let address = address(&broker);
    create(&broker, 4);
    let empty = stages(&address, "");
    assert_eq!((number(&empty["version"]), number(&empty["node_id"])), (1, 1));
    assert_eq!(number(&empty["merged"]["total"]["count"]), 0);
    let mut client = broker.connect();
    for _ in 0..ROUNDS {
        let answer = client.call(&produce(-1, 4, 500), 9);
        assert!(answer.responses[0].partition_responses.iter().all(|part| part.error_code == 0));
    }
    // Requests without a response and rejected ones are not measured.
    client.send(&produce(0, 1, 10), 9);
    let refused = client.call(&produce(7, 1, 10), 9);
    assert_ne!(refused.responses[0].partition_responses[0].error_code, 0);

    let report = stages(&address, "");
    assert!(number(&report["now_ns"]) > number(&empty["now_ns"]));
    assert_eq!(report["cluster_id"], empty["cluster_id"]);
    let names = ["queued", "admitted", "wal_write_started", "flushed", "responded"];
    assert_eq!(report["stages"], serde_json::json!(names));
    let merged = &report["merged"];
    assert_eq!(number(&merged["total"]["count"]), ROUNDS);
    let parts: u64 = names.iter().map(|name| number(&merged["by_stage"][name]["sum_ns"])).sum();
    assert_eq!(parts, number(&merged["total"]["sum_ns"]));
    for name in names {
        let stage = &merged["by_stage"][name];
        let buckets = stage["buckets"].as_array().unwrap();
        let count: u64 = buckets.iter().map(|bucket| number(&bucket[1])).sum();
        assert_eq!((count, number(&stage["count"])), (ROUNDS, ROUNDS), "{name}");
    }
    // The shard of the connection counts, not those of the partitions. A new connection can move within four requests.
    let shards = report["shards"].as_array().unwrap();
    let counts: Vec<u64> = shards.iter().map(|s| number(&s["total"]["count"])).collect();
    assert!(counts[0] + counts[1] == ROUNDS && counts[0].min(counts[1]) <= 4, "{counts:?}");

    let slowest = report["slowest"].as_array().unwrap();
    assert!(slowest.len() >= ROUNDS.min(SLOW_REQUESTS_PER_SECOND as u64) as usize);
    for slow in slowest {
        assert_eq!((slow["client_id"].as_str(), number(&slow["partitions"])), (Some("test"), 4));
        assert!(number(&slow["bytes"]) > 2000 && number(&slow["correlation_id"]) > 0, "{slow}");
        let parts: u64 = names.iter().map(|name| number(&slow["by_stage"][name])).sum();
        assert_eq!(parts, number(&slow["total_ns"]));
        assert!(number(&slow["responded_ns"]) <= number(&report["now_ns"]));
    }
    assert!(slowest.is_sorted_by_key(|slow| std::cmp::Reverse(number(&slow["total_ns"]))));
    let later = stages(&address, &format!("?since_ns={}", number(&report["now_ns"])));
    assert_eq!(later["slowest"], serde_json::json!([]));
    assert_eq!(number(&later["merged"]["total"]["count"]), ROUNDS);
}

#[test]
fn requests_that_move_with_their_connection_keep_the_time_of_their_arrival() {
    let broker = Broker::start("admin-moved", &["millrace.shards=4"]);
    let address = address(&broker);
    create(&broker, 1);
    pause(1_000);
    let began = number(&stages(&address, "")["now_ns"]);
    for _ in 0..8 {
        let (mut client, mut bytes) = (broker.connect(), Vec::new());
        // A fetch makes the next request wait in the buffer of the connection.
        for _ in 0..8 {
            bytes.extend(client.frame(&produce(-1, 1, 10), 9).1);
            bytes.extend(client.frame(&fetch_request(0, 1, 0), 11).1);
        }
        client.send_bytes(&bytes);
        assert!((0..16).all(|_| client.receive_frame().is_some()));
    }
    let report = stages(&address, "");
    for total in [&report["merged"]["total"], &report["fetch"]["merged"]["total"]] {
        assert!(number(&total["max_ns"]) < number(&report["now_ns"]) - began, "{total}");
    }
}

/// A fetch from an offset of the first partition.
fn fetch_request(offset: i64, min_bytes: i32, max_wait_ms: i32) -> FetchRequest {
    let request = test_requests::fetch("t", 1 << 20, [(0, offset)]);
    FetchRequest { max_wait_ms, min_bytes, max_bytes: 1 << 20, ..request }
}

fn fetch(client: &mut crate::broker::Client, offset: i64, max_wait_ms: i32) -> FetchResponse {
    let answer = client.call(&fetch_request(offset, 1, max_wait_ms), 11);
    assert_eq!(answer.error_code, 0);
    assert_eq!(answer.responses[0].partitions[0].error_code, 0);
    answer
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the fetch should be waiting in a real process")]
fn waiting_fetch_returns_the_new_record_of_any_shard_and_the_ends_of_the_others() {
    let broker = Broker::start("admin-overhead", &["millrace.shards=4"]);
    let address = address(&broker);
    create(&broker, 4);
    let (mut producer, mut consumer) = (broker.connect(), broker.connect());
    producer.call(&produce(-1, 4, 10), 9);
    let messages = || number(&stages(&address, "")["overhead"]["cross_shard_messages"]);
    let before = messages();
    for next in 0..4 {
        let mut request = fetch_request(0, 1, 60_000);
        let first = request.topics[0].partitions.remove(0);
        request.topics[0].partitions.extend((0..4).map(|partition| {
            let fetch_offset = 1 + i64::from(partition < next);
            FetchRequestPartition { partition, fetch_offset, ..first.clone() }
        }));
        let mut one = produce(-1, 4, 10);
        one.topic_data[0].partition_data.retain(|part| part.index == next);
        let answer = std::thread::scope(|scope| {
            let waiting = scope.spawn(|| consumer.call(&request, 11));
            std::thread::sleep(std::time::Duration::from_millis(50));
            producer.call(&one, 9);
            waiting.join().unwrap()
        });
        let parts = answer.responses[0].partitions.iter();
        let found = parts
            .map(|it| (it.high_watermark, !it.records.clone().unwrap().into_bytes().is_empty()));
        let expected =
            (0..4).map(|partition| (1 + i64::from(partition <= next), partition == next));
        assert_eq!(Vec::from_iter(found), Vec::from_iter(expected));
    }
    // Each fetch has a call to three other shards, and their replies.
    assert!(messages() >= before + 4 * 6);
}

#[test]
fn fetch_latency_is_reported_by_stage() {
    const BATCHES: i64 = 40;
    const BATCH_BYTES: usize = 1_000_000;
    const WAIT_MS: i32 = 3_000;
    // The records do not fit into memory, so the first ones have to be read from disk.
    let overrides = ["millrace.shards=2", "millrace.memory.bytes=16777216"];
    let broker = Broker::start("admin-fetch-stages", &overrides);
    let address = address(&broker);
    create(&broker, 1);
    let mut client = broker.connect();
    for _ in 0..BATCHES {
        let answer = client.call(&produce(-1, 1, BATCH_BYTES), 9);
        assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
    }
    assert_eq!(number(&stages(&address, "")["fetch"]["merged"]["total"]["count"]), 0);
    let bytes = |answer: FetchResponse| {
        let records = answer.responses[0].partitions[0].records.clone().unwrap();
        records.into_bytes().len()
    };
    assert!(bytes(fetch(&mut client, 0, 500)) > BATCH_BYTES);
    assert!(bytes(fetch(&mut client, BATCHES - 1, 500)) > BATCH_BYTES);
    assert_eq!(bytes(fetch(&mut client, BATCHES, 0)), 0);
    assert_eq!(bytes(fetch(&mut client, BATCHES, WAIT_MS)), 0);

    let report = stages(&address, "");
    let fetch = &report["fetch"];
    let names = ["queued", "read_tail", "read_cold", "responded"];
    assert_eq!(fetch["stages"], serde_json::json!(names));
    let merged = &fetch["merged"];
    let count = |stage: &str| number(&merged["by_stage"][stage]["count"]);
    assert_eq!(names.map(count), [4, 3, 1, 4]);
    let parts: u64 = names.iter().map(|name| number(&merged["by_stage"][name]["sum_ns"])).sum();
    assert_eq!((number(&merged["total"]["count"]), parts), (4, number(&merged["total"]["sum_ns"])));
    // One request waited until its timeout. The wait belongs to no stage.
    let (waited, wait_ns) = (&merged["waited"], WAIT_MS as u64 * 1_000_000);
    assert_eq!(number(&waited["count"]), 1);
    // The time for the first read counts towards the timeout.
    let shortest = wait_ns / 2;
    assert!(number(&waited["sum_ns"]) > shortest, "{waited}");
    let by_shard = fetch["shards"].as_array().unwrap();
    let counts: u64 = by_shard.iter().map(|shard| number(&shard["total"]["count"])).sum();
    assert_eq!((by_shard.len(), counts), (2, 4));
    // Produce requests are counted separately.
    assert_eq!(number(&report["merged"]["total"]["count"]), BATCHES as u64);
    let metrics = get(&address, "/metrics").body;
    let sum = |name: &str| -> f64 {
        (0..2).map(|shard| sample(&metrics, &name.replace('#', &shard.to_string()))).sum()
    };
    assert_eq!(sum("millrace_fetch_seconds_count{shard=\"#\"}"), 4.0);
    assert_eq!(sum("millrace_fetch_wait_seconds_count{shard=\"#\"}"), 1.0);
    let cold = "millrace_fetch_stage_seconds_count{shard=\"#\",stage=\"read_cold\"}";
    assert_eq!(sum(cold), 1.0);
}

#[test]
fn a_fetch_with_large_min_bytes_does_not_read_after_each_commit() {
    const BATCHES: u32 = 200;
    let broker = Broker::start("admin-fetch-calls", &[]);
    let address = address(&broker);
    create(&broker, 1);
    let mut producer = broker.connect();
    producer.call(&produce(-1, 1, 100), 9);
    let calls =
        || sample(&get(&address, "/metrics").body, "millrace_local_calls_total{shard=\"0\"}");
    let before = calls();
    let mut consumer = broker.connect();
    let id = consumer.send(&fetch_request(1, 500_000, 60_000), 11);
    for _ in 0..BATCHES {
        producer.call(&produce(-1, 1, 100), 9);
    }
    // Besides the appends there are a read and a delayed fetch, and the calls of the metrics.
    let others = calls() - before - f64::from(BATCHES);
    assert!((2.0..20.0).contains(&others), "{others} calls besides {BATCHES} appends");
    producer.call(&produce(-1, 1, 600_000), 9);
    let response = consumer.receive::<FetchRequest>(id, 11);
    let records = response.responses[0].partitions[0].records.clone().unwrap();
    assert!(records.into_bytes().len() > 500_000);
}

#[test]
fn metrics_and_probes() {
    let broker = Broker::start("admin-metrics", &[]);
    let address = address(&broker);
    for probe in ["/livez", "/readyz"] {
        let health = get(&address, probe);
        assert_eq!((health.status, health.body.as_str()), (200, "ok\n"), "{probe}");
    }
    create(&broker, 1);
    let mut client = broker.connect();
    for _ in 0..3 {
        client.call(&produce(-1, 1, 100), 9);
    }
    client.call(&produce(7, 1, 100), 9);
    let invalid_acks = "kafka_network_requestmetrics_errors_total{request=\"Produce\",error=\"INVALID_REQUIRED_ACKS\"}";
    let answer = get(&address, "/metrics");
    assert_eq!(answer.status, 200);
    assert!(answer.head.contains("content-type: text/plain; version=0.0.4"), "{}", answer.head);
    let metrics = &answer.body;
    for (name, value) in [
        ("millrace_requests_total{shard=\"0\",api=\"Produce\"}", 4.0),
        ("millrace_requests_total{shard=\"0\",api=\"CreateTopics\"}", 1.0),
        // The partition of the topic, and the metadata log.
        ("millrace_partitions{shard=\"0\",state=\"open\"}", 2.0),
        ("millrace_partitions{shard=\"0\",state=\"failed\"}", 0.0),
        ("millrace_produce_seconds_count{shard=\"0\"}", 3.0),
        ("millrace_produce_seconds_bucket{shard=\"0\",le=\"+Inf\"}", 3.0),
        ("millrace_produce_stage_seconds_count{shard=\"0\",stage=\"flushed\"}", 3.0),
        ("millrace_commit_strategy{shard=\"0\",strategy=\"wal\"}", 1.0),
        ("millrace_commit_strategy{shard=\"0\",strategy=\"mixed\"}", 0.0),
        ("millrace_appends_deferred{shard=\"0\"}", 0.0),
        ("millrace_corrupt_ranges{shard=\"0\"}", 0.0),
        ("millrace_unrecoverable_tails{shard=\"0\"}", 0.0),
        ("millrace_scrubbed_bytes_total{shard=\"0\"}", 0.0),
        ("millrace_last_scrub_timestamp_seconds{shard=\"0\"}", 0.0),
        ("millrace_log_lines_suppressed_total", 0.0),
        ("millrace_metrics_truncated", 0.0),
        ("kafka_topic_partitions{topic=\"t\"}", 1.0),
        ("kafka_server_brokertopicmetrics_messagesin_total{topic=\"t\"}", 3.0),
        ("kafka_server_brokertopicmetrics_bytesout_total{topic=\"t\"}", 0.0),
        ("kafka_topic_partition_current_offset{topic=\"t\",partition=\"0\"}", 3.0),
        ("kafka_topic_partition_oldest_offset{topic=\"t\",partition=\"0\"}", 0.0),
        (invalid_acks, 1.0),
    ] {
        assert_eq!(sample(metrics, name), value, "{name}");
    }
    let online = |line: &str| {
        line.starts_with("millrace_log_dir_online{log_dir=\"/") && line.ends_with("\"} 1")
    };
    assert_eq!(metrics.lines().filter(|line| online(line)).count(), 1);
    assert!(sample(metrics, "millrace_received_bytes_total{shard=\"0\"}") > 300.0);
    assert!(sample(metrics, "process_resident_memory_bytes") > 1e6);
    assert!(sample(metrics, "process_start_time_seconds") > 1.6e9);
    // Every sample follows the header of its family.
    let mut family = "";
    for line in metrics.lines() {
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            family = rest.split(' ').next().unwrap();
        } else if !line.starts_with('#') {
            assert!(line.starts_with(family), "{line} is in the family {family}");
        }
    }
    // Until the write-ahead log has its first file, appends are written directly to segments.
    let commits =
        || sample(&get(&address, "/metrics").body, "millrace_wal_writes_total{shard=\"0\"}");
    let has_three = (0..10_000).any(|_| {
        client.call(&produce(-1, 1, 100), 9);
        commits() >= 3.0
    });
    assert!(has_three, "appends are written to the write-ahead log");
    let metrics = get(&address, "/metrics").body;
    let written = sample(&metrics, "millrace_wal_written_bytes_total{shard=\"0\"}")
        + sample(&metrics, "millrace_segment_written_bytes_total{shard=\"0\"}");
    let appended = sample(&metrics, "kafka_server_brokertopicmetrics_bytesin_total{topic=\"t\"}");
    assert!(appended > 0.0 && written >= appended, "{written} bytes for {appended}");
}

#[test]
fn deprecated_names_work_like_their_replacements() {
    let settings = ["millrace.wal.bytes=1", "millrace.journal.bytes=16777216"];
    let broker = Broker::start("admin-deprecated", &settings);
    let address = address(&broker);
    create(&broker, 1);
    broker.connect().call(&produce(-1, 1, 100), 9);
    for _ in 0..2 {
        let health = get(&address, "/healthz");
        assert_eq!((health.status, health.body.as_str()), (200, "ok\n"));
    }
    for warning in ["use /livez or /readyz", "use millrace.wal.bytes"] {
        assert_eq!(broker.log().matches(warning).count(), 1, "{}", broker.log());
    }
    let metrics = get(&address, "/metrics").body;
    for (old, new) in deprecated::aliases(Place::Metric) {
        let value = |name| sample(&metrics, &format!("{name}{{shard=\"0\"}}"));
        assert_eq!(value(old), value(new), "{old}");
    }
    let renamed = get(&address, "/metrics?stage_names=deprecated").body;
    for (old, new) in deprecated::aliases(Place::StageLabel) {
        let count =
            |stage| format!("_produce_stage_seconds_count{{shard=\"0\",stage=\"{stage}\"}} 1");
        assert!(metrics.contains(&count(new)) && !metrics.contains(&count(old)), "{old}");
        assert!(renamed.contains(&count(old)) && !renamed.contains(&count(new)), "{old}");
    }
}

#[test]
fn invalid_requests_are_rejected() {
    let broker = Broker::start("admin-refused", &[]);
    let address = address(&broker);
    let long = "x".repeat(2 * ADMIN_HEADER_BYTES_MAX);
    for (request, status) in [
        ("GET /nothing HTTP/1.0\r\nHost: localhost\r\n\r\n".to_owned(), 404),
        ("POST /metrics HTTP/1.0\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n".to_owned(), 405),
        ("GET /v1/stages?since_ns=x HTTP/1.0\r\nHost: localhost\r\n\r\n".to_owned(), 400),
        ("GET /v1/stages?a=1 HTTP/1.0\r\nHost: localhost\r\n\r\n".to_owned(), 400),
        ("GET /metrics HTTP/1.0\r\nHost: evil.example\r\n\r\n".to_owned(), 403),
        ("GET /metrics HTTP/1.0\r\nHost: evil.example:9644\r\n\r\n".to_owned(), 403),
        ("GET /metrics HTTP/1.0\r\n\r\n".to_owned(), 400),
        ("GET /metrics HTTP/1.0\r\nHost: localhost\r\nHost: localhost\r\n\r\n".to_owned(), 400),
        (format!("GET /livez HTTP/1.0\r\nHost: localhost\r\nX: {long}\r\n\r\n"), 431),
        ("GET /livez\u{0} HTTP/1.0\r\n\r\n".to_owned(), 400),
        ("GET /metrics HTTP/1.0\r\nHost: [::1]:1\r\n\r\n".to_owned(), 200),
        ("HEAD /livez HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n".to_owned(), 200),
        // Probes use the address of a container, or a name that is unknown here.
        ("GET /livez HTTP/1.0\r\nHost: pod.example:9644\r\n\r\n".to_owned(), 200),
    ] {
        let answer = exchange(&address, &request);
        assert_eq!(answer.status, status, "{request:?}: {answer:?}");
    }
    let wrong_host = exchange(&address, "GET /metrics HTTP/1.0\r\nHost: evil.example\r\n\r\n");
    assert!(wrong_host.body.contains("Host header"), "{wrong_host:?}");
}

#[test]
fn idle_connections_do_not_block_the_port_forever() {
    let broker = Broker::start("admin-silent", &[]);
    let address = address(&broker);
    let mut idle: Vec<TcpStream> = (0..ADMIN_CONNECTIONS_MAX).map(|_| connect(&address)).collect();
    idle[0].write_all(b"GET /livez HTTP/1.1\r\nHost: loc").unwrap();
    assert_eq!(get(&address, "/livez").status, 200);
}

#[test]
fn port_is_opened_as_configured_or_the_start_fails() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let dir = std::path::PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("admin-taken");
    drop(std::fs::remove_dir_all(&dir));
    let refused = |setting: String, word: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_millrace"));
        let data = format!("log.dirs={}", dir.display());
        for pair in ["listeners=PLAINTEXT://127.0.0.1:0", &data, "millrace.shards=1", &setting] {
            command.args(["--override", pair]);
        }
        let output = command.output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{setting}: {log}");
        assert!(log.contains(word) && log.contains("millrace.admin.listener"), "{setting}: {log}");
    };
    refused(format!("millrace.admin.listener=127.0.0.1:{port}"), "cannot open the admin port");
    refused("millrace.admin.listener=9644".to_owned(), "host:port");
    refused("millrace.admin.listener=:9644".to_owned(), "host:port");
    drop(std::fs::remove_dir_all(&dir));

    let broker = Broker::start("admin-none", &["millrace.admin.listener="]);
    pause(50);
    assert!(!broker.log().contains("admin port"), "{}", broker.log());
}

#[test]
fn names_from_clients_stay_text_in_the_log_and_on_the_admin_port() {
    const NAME: &str = "a\nforged\r\x1b[2J\u{9b}\u{202e}";
    let unknown_setting = format!("{NAME}=1");
    let settings =
        ["offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0", &unknown_setting];
    let broker = Broker::start("admin-names", &settings);
    let address = address(&broker);
    create(&broker, 1);
    let mut client = broker.connect();
    client.send_bytes(&request_frame(&produce(-1, 1, 10), 9, 0, Some(NAME)).unwrap().into_bytes());
    client.receive_frame().unwrap();
    for group in [NAME, "\x1b", r"\u{1b}"] {
        let find = FindCoordinatorRequest { key: group.into(), ..Default::default() };
        let join = JoinGroupRequest {
            group_id: group.into(),
            session_timeout_ms: 60_000,
            rebalance_timeout_ms: 60_000,
            protocol_type: NAME.into(),
            protocols: vec![JoinGroupRequestProtocol { name: NAME.into(), ..Default::default() }],
            ..JoinGroupRequest::default()
        };
        let has_joined = (0..3000).any(|_| {
            pause(10);
            client.call(&find, 2).error_code == 0 && client.call(&join, 3).error_code == 0
        });
        assert!(has_joined, "{}", broker.log());
    }
    broker.wait_for_log(r"a\nforged\r");
    let metrics = get(&address, "/metrics").body;
    for label in [r"\\u{1b}", r"\\u{5c}u{1b}"] {
        let name = format!("kafka_consumergroup_members{{consumergroup=\"{label}\"}}");
        assert_eq!(sample(&metrics, &name), 1.0);
    }
    for text in [broker.log(), metrics, get(&address, "/v1/stages").body] {
        assert!(text.contains(r"a\nforged"), "{text}");
        assert!(!text.contains(['\r', '\x1b', '\u{9b}', '\u{202e}']), "{text:?}");
        assert!(!text.contains("\nforged"), "{text}");
    }
}
