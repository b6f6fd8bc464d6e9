//! `millrace.list.memory.bytes`: long lists do not multiply with the clients that ask for them.

use std::time::Instant;

use millrace::protocol::messages::fetch::FetchRequest;
use millrace::protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};

use crate::broker::{Broker, pause};
use crate::test_requests::{create_topic, fetch};

const LIMIT: &str = "millrace.list.memory.bytes=1048576";

#[test]
fn large_responses_wait_for_the_memory_of_a_stalled_reader() {
    const TOPICS: usize = 10_000;
    let broker = Broker::start("list-limit", &[LIMIT, "millrace.socket.memory.bytes=1048576"]);
    let topic = |index| MetadataRequestTopic {
        name: Some(format!("{index:0200}").into()),
        ..Default::default()
    };
    let topics = Some((0..TOPICS).map(topic).collect());
    let request =
        MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    let _stalled = [(); 2].map(|()| {
        let mut client = broker.connect();
        client.send(&request, 12);
        client
    });
    broker.wait_for_log("stopped reading for");
    assert_eq!(broker.connect().call(&request, 12).topics.len(), TOPICS);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the broker runs in real time")]
fn wide_fetches_without_a_session_take_turns() {
    let broker = Broker::start("list-limit-fetches", &[LIMIT]);
    let [mut first, mut second] = [(); 2].map(|()| broker.connect());
    assert_eq!(first.call(&create_topic("a", 400, 1), 7).topics[0].error_code, 0);
    let wide = fetch("a", 1 << 20, (0..400).map(|partition| (partition, 0)));
    let wait = |max_wait_ms| FetchRequest { max_wait_ms, min_bytes: 1, ..wide.clone() };
    let (started, id) = (Instant::now(), first.send(&wait(3_000), 12));
    pause(1_000);
    assert_eq!(second.call(&wait(0), 12).responses[0].partitions.len(), 400);
    assert!(started.elapsed().as_secs() >= 3, "it has not waited for the first");
    assert_eq!(first.receive::<FetchRequest>(id, 12).responses[0].partitions.len(), 400);
}
