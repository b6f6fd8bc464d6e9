//! `millrace.list.memory.bytes`: long lists do not multiply with the clients that ask for them.

use millrace::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsRequestResource,
};
use millrace::protocol::messages::fetch::FetchRequest;
use millrace::protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};

use crate::broker::{Broker, Client, wait_until};
use crate::test_requests::{create_topic, fetch};

const LIMIT: &str = "millrace.list.memory.bytes=1048576";
const SOCKET_LIMIT: &str = "millrace.socket.memory.bytes=1048576";
const TOPICS: usize = 10_000;

/// Each topic takes about 200 bytes of the response.
fn metadata(topics: usize) -> MetadataRequest {
    let topic = |index| MetadataRequestTopic {
        name: Some(format!("{index:0200}").into()),
        ..Default::default()
    };
    let topics = Some((0..topics).map(topic).collect());
    MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() }
}

fn list_bytes(client: &mut Client) -> usize {
    let resource = DescribeConfigsRequestResource {
        resource_type: 4,
        resource_name: "1".into(),
        configuration_keys: Some(vec!["millrace.memory.use".into()]),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let uses = client.call(&request, 4).results.remove(0).configs.remove(0).value.unwrap();
    uses.lines().find_map(|line| line.strip_prefix("lists=")).unwrap().parse().unwrap()
}

#[test]
fn idle_wide_fetches_delay_no_other_one() {
    const QUARTER: usize = 64 * 1024;
    let broker = Broker::start("list-limit-fetches", &[LIMIT, "millrace.shards=1"]);
    let mut clients = [(); 3].map(|()| broker.connect());
    let [waiting @ .., last] = &mut clients;
    assert_eq!(last.call(&create_topic("a", 400, 1), 7).topics[0].error_code, 0);
    let wide = fetch("a", 1 << 20, (0..400).map(|partition| (partition, 0)));
    let idle = FetchRequest { max_wait_ms: i32::MAX, min_bytes: 1, ..wide };
    for client in waiting {
        client.send(&idle, 12);
    }
    wait_until(|| list_bytes(last) == 2 * QUARTER);
    assert_eq!(last.call(&idle, 12).responses[0].partitions.len(), 400, "it has no room to wait");
}

#[test]
fn a_very_long_list_delays_no_shorter_one() {
    let broker = Broker::start("list-limit-sizes", &[LIMIT, SOCKET_LIMIT]);
    let [mut slow, mut waiting, mut other] = [(); 3].map(|()| broker.connect());
    slow.send(&metadata(TOPICS), 12);
    wait_until(|| list_bytes(&mut other) > 0);
    assert_eq!(other.call(&metadata(200), 12).topics.len(), 200);
    assert!(list_bytes(&mut other) > TOPICS * 200, "the first has kept its memory");
    assert_eq!(waiting.call(&metadata(TOPICS), 12).topics.len(), TOPICS);
    broker.wait_for_log("stopped reading for");
}
