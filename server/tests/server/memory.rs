//! The memory of a broker process with few and with many shards.

use millrace::protocol::messages::produce::ProduceRequest;
use millrace_engine::record::builder::BatchOptions;

use crate::broker::{Broker, Client, pause};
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
    // Only two of them fit.
    let mut stalled = [(); 3].map(|()| broker.connect());
    for client in &mut stalled {
        let (_, frame) = client.frame(&request(1_500_000), 9);
        client.send_bytes(&frame[..400_000]);
    }
    broker.wait_for_log("stopped sending a request");
    produce_in_pieces(broker.connect(), 1_500_000);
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
