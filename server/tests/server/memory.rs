//! The memory of a broker process with few and with many shards.

use millrace::protocol::messages::join_group::JoinGroupRequestProtocol;
use millrace::protocol::messages::{
    DescribeGroupsRequest, FindCoordinatorRequest, JoinGroupRequest, ProduceRequest,
};
use millrace_formats::record::builder::BatchOptions;
use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};

use crate::broker::{Broker, Client, pause, wait_until};
use crate::session::{batch, large_fetch, produce, topic};

const SHARDS: [u64; 3] = [1, 7, 31];
/// Leaves 4 MiB for requests.
const LEAST_MEMORY: &str = "millrace.memory.bytes=16777216";

fn start(name: &str, shards: u64, setting: &str) -> Broker {
    let settings = [&format!("millrace.shards={shards}"), "message.max.bytes=9000000", setting];
    Broker::start(&format!("memory-{name}-{shards}"), &settings)
}

fn request(bytes: usize) -> ProduceRequest {
    produce("t", -1, batch(BatchOptions::default(), &[&vec![7; bytes]]))
}

/// Sends a request in pieces, as a network does, and expects its acknowledgement.
fn produce_in_pieces(mut client: Client, bytes: usize) {
    let (id, frame) = client.frame(&request(bytes), 9);
    for piece in frame.chunks(32 * 1024) {
        client.send_bytes(piece);
        pause(1);
    }
    let response = client.receive::<ProduceRequest>(id, 9);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

#[test]
fn large_requests_that_exceed_the_memory_together_are_all_acknowledged() {
    for shards in SHARDS {
        let broker = start("requests", shards, LEAST_MEMORY);
        topic(&broker, "t");
        std::thread::scope(|scope| {
            for bytes in [300_000, 1_000_000, 1_400_000, 5_000_000].repeat(4) {
                let client = broker.connect();
                scope.spawn(move || produce_in_pieces(client, bytes));
            }
        });
        assert!(!broker.log().contains("connection closed"), "{}", broker.log());
    }
}

#[test]
fn stalled_senders_are_disconnected_when_requests_on_any_shard_need_their_memory() {
    let broker = start("senders", 7, LEAST_MEMORY);
    topic(&broker, "t");
    // Two of them fit into the main budget, and the part that a third has sent may fit into that for growing frames.
    let mut stalled = [(); 4].map(|()| broker.connect());
    for client in &mut stalled {
        let (_, frame) = client.frame(&request(1_500_000), 9);
        client.send_bytes(&frame[..400_000]);
    }
    broker.wait_for_log("stopped sending a request");
    produce_in_pieces(broker.connect(), 1_500_000);
}

/// Starts a broker in which requests of these sizes keep their memory, because they wait for a rebalance.
fn with_waiting_requests(name: &str, shards: u64, sizes: &[usize]) -> (Broker, Vec<Client>) {
    let (delay, shards) =
        ("group.initial.rebalance.delay.ms=600000", format!("millrace.shards={shards}"));
    let settings = [
        LEAST_MEMORY,
        &shards,
        "message.max.bytes=9000000",
        "offsets.topic.num.partitions=1",
        delay,
    ];
    let broker = Broker::start(&format!("memory-{name}"), &settings);
    topic(&broker, "t");
    let mut observer = broker.connect();
    let describe = DescribeGroupsRequest { groups: vec!["g".into()], ..Default::default() };
    wait_until(|| {
        observer.call(&FindCoordinatorRequest { key: "g".into(), ..Default::default() }, 3);
        observer.call(&describe, 3).groups[0].error_code == 0
    });
    let mut members = Vec::new();
    for bytes in sizes {
        let protocol =
            JoinGroupRequestProtocol { name: "p".into(), metadata: vec![7; *bytes].into() };
        let join = JoinGroupRequest {
            group_id: "g".into(),
            session_timeout_ms: 600_000,
            rebalance_timeout_ms: 600_000,
            protocol_type: "any".into(),
            protocols: vec![protocol],
            ..Default::default()
        };
        let mut member = broker.connect();
        member.send(&join, 3);
        members.push(member);
        wait_until(|| observer.call(&describe, 3).groups[0].members.len() == members.len());
    }
    (broker, members)
}

#[test]
fn oversize_request_that_waits_for_its_response_lets_others_pass() {
    let (broker, _members) = with_waiting_requests("oversize", 7, &[1_700_000]);
    produce_in_pieces(broker.connect(), 1_700_000);
}

#[test]
fn usual_requests_pass_while_others_hold_the_main_budget() {
    for (shards, bytes) in [(1, 60_000), (7, 900_000), (31, 900_000)] {
        let (broker, _members) = with_waiting_requests("usual", shards, &[1_550_000; 2]);
        produce_in_pieces(broker.connect(), bytes);
    }
}

#[test]
fn lone_consumer_gets_responses_of_the_same_size_with_any_number_of_shards() {
    for shards in SHARDS {
        let broker = start("responses", shards, "millrace.memory.bytes=536870912");
        let fetch = large_fetch(&broker);
        produce_in_pieces(broker.connect(), 100_000);
        let response = broker.connect().call(&fetch, 12);
        let records = response.responses[0].partitions[0].records.as_ref().unwrap();
        assert!(records.len() > 1_000_000, "{} bytes with {shards} shards", records.len());
    }
}

#[test]
fn idle_shard_takes_at_most_8_mib() {
    for backend in ["auto", "epoll"] {
        let setting = format!("millrace.io.backend={backend}");
        let [one, few, many] = SHARDS.map(|it| start("idle", it, &setting).resident_bytes());
        assert!(few <= one + 6 * (8 << 20) && many <= few + 24 * (8 << 20), "{one} {few} {many}");
    }
}

#[test]
fn load_turns_huge_pages_on_if_a_single_shard_has_them() {
    let have_them = |broker: &Broker| {
        let status = std::fs::read_to_string(format!("/proc/{}/status", broker.process.id()));
        status.unwrap().contains("THP_enabled:\t1")
    };
    let [single, several] = [1, 7].map(|shards| start("huge-pages", shards, LEAST_MEMORY));
    topic(&several, "t");
    produce_in_pieces(several.connect(), 5_000_000);
    assert_eq!(have_them(&several), have_them(&single));
}

#[test]
fn shards_start_without_a_warning_under_a_limit_of_locked_memory() {
    // The child inherits the capabilities of this thread. Only root has the one that lifts the limit, and can drop it.
    remove_capability_from_bounding_set(CapabilitySet::IPC_LOCK).unwrap_or_default();
    // The rings do not fit into the last limit, if the kernel counts them.
    for (shards, kib) in [(1, 8_192), (7, 8_192), (31, 8_192), (31, 512)] {
        let setting = format!("millrace.shards={shards}");
        let broker = Broker::start_after(&format!("ulimit -l {kib}"), "memory-locked", &[&setting]);
        topic(&broker, "t");
        assert!(!broker.log().contains("Cannot allocate memory"), "{}", broker.log());
    }
}
