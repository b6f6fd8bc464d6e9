//! Frames that compete for memory.

use super::*;
use crate::protocol::frame::request_frame;

/// A Fetch request of more than 1 MiB, which is the size of both the reserve and the memory for requests.
fn large_fetch() -> Bytes {
    let request = m::FetchRequest { rack_id: "r".repeat(30_000).into(), ..Default::default() };
    let topic =
        m::fetch::FetchRequestTopic { topic: request.rack_id.clone(), ..Default::default() };
    let request = m::FetchRequest { topics: vec![topic; 50], ..request };
    request_frame(&request, 12, 7, None).unwrap().into_bytes()
}

impl Client {
    /// Sends a frame in parts, so that its buffer grows in steps.
    async fn is_answered(&self, frame: Bytes) -> bool {
        let mut wire = self.connect_as("bob", "b").await;
        for part in frame.chunks(50_000) {
            wire.send(part.to_vec()).await;
            self.sleep_ms(10).await;
        }
        wire.receive().await.is_some()
    }
}

#[test]
fn large_frames_of_brokers_take_turns_with_the_reserve() {
    with_broker(LISTENER, |client| async move {
        let _of_producers = client.listen_without_memory().await;
        let both =
            future::zip(client.is_answered(large_fetch()), client.is_answered(large_fetch()));
        assert_eq!(both.await, (true, true));
        assert_eq!(client.broker.request_reserve.used(), 0);
    });
}

#[test]
fn frame_grows_beyond_the_memory_for_requests_ahead_of_those_that_wait_for_it() {
    with_broker(&format!("{LISTENER}{AUTHORIZER}"), |client| async move {
        let budget = client.listen().await;
        let (mut earlier, mut later) = (budget.reservation(), budget.reservation());
        earlier.reserve(1).await;
        let others = async {
            while client.broker.frame_budgets.oversize.used() == 0 {
                client.sleep_ms(1).await;
            }
            let release = async {
                client.sleep_ms(2000).await;
                drop(earlier);
            };
            future::zip(later.reserve(1 << 20), release).await;
        };
        assert!(future::zip(client.is_answered(large_fetch()), others).await.0);
    });
}

#[test]
fn token_that_has_arrived_is_received_after_the_time_of_its_client() {
    let password = "p".repeat(60_000);
    with_listener(&format!("{PLAIN_MODULE} user_bob=\"{password}\";"), move |client| async move {
        let (mut wire, token) = (client.connect().await, format!("\0bob\0{password}"));
        wire.call_version(&handshake("PLAIN"), 0).await.unwrap();
        wire.send([&(token.len() as u32).to_be_bytes(), &token.as_bytes()[..9000]].concat()).await;
        client.sleep_ms(2100).await;
        let mut other = client.broker.sasl.memory("SASL_PLAINTEXT", token.len()).reservation();
        let mut waiting = other.reserve(4 << 20);
        assert!(future::poll_once(&mut waiting).await.is_none());
        wire.send(token.as_bytes()[9000..].to_vec()).await;
        assert!(wire.receive().await.is_some() && wire.is_served().await);
    });
}

#[test]
fn slow_senders_keep_their_connections_and_do_not_block_small_requests() {
    with_broker(LISTENER, |client| async move {
        let memory = client.listen().await;
        // The first two fill the memory, and the third one waits.
        let topic = m::produce::ProduceRequestTopic {
            name: "t".repeat(25_000).into(),
            ..Default::default()
        };
        let small = m::ProduceRequest { acks: 1, ..Default::default() };
        let large = m::ProduceRequest { topic_data: vec![topic; 20], ..small.clone() };
        let frame = request_frame(&large, 9, 7, None).unwrap().into_bytes();
        let slow = async || {
            let mut wire = client.connect_as("alice", "a").await;
            for part in frame.chunks(50_000) {
                wire.send(part.to_vec()).await;
                client.sleep_ms(1_000).await;
            }
            assert!(wire.receive().await.is_some());
        };
        let fast = async {
            let mut wire = client.connect_as("alice", "a").await;
            client.sleep_ms(5_000).await;
            assert!(memory.has_waiters());
            assert!(wire.call(&small).await.is_some());
            assert_eq!(memory.served_count(), 0);
        };
        future::zip(future::zip(slow(), slow()), future::zip(slow(), fast)).await;
    });
}
