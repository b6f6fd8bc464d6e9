//! Processes with both roles: they form a cluster, fence a killed node early, and stop together.

use millrace::protocol::messages::{CreateTopicsRequest, DescribeClusterRequest, MetadataRequest};
use rustix::process::{Pid, Signal, kill_process};

use crate::broker::{Broker, pause, unused_port, wait_until};
use crate::controller_listener::AUTHORIZER;
use crate::test_requests;

pub fn create_topic(name: &str, replication_factor: i16) -> CreateTopicsRequest {
    test_requests::create_topic(name, 3, replication_factor)
}

pub fn settings(id: usize, ports: &[u16]) -> Vec<String> {
    let servers: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    vec![
        format!("node.id={id}"),
        format!("listeners=PLAINTEXT://127.0.0.1:0,C://{}", servers[id]),
        format!("controller.quorum.bootstrap.servers={}", servers.join(",")),
        "controller.listener.names=C".to_owned(),
        // Only the end of a process can explain a fenced broker.
        "broker.session.timeout.ms=600000".to_owned(),
        // Controllers send larger requests to each other.
        "socket.request.max.bytes=512".to_owned(),
    ]
}

pub fn texts(settings: &[String]) -> Vec<&str> {
    settings.iter().map(String::as_str).collect()
}

pub fn unfenced(node: &Broker) -> Vec<i32> {
    let response = node.connect().call(&DescribeClusterRequest::default(), 2);
    response.brokers.iter().map(|broker| broker.broker_id).collect()
}

/// All topics as `name:partitions:replicas`, sorted.
pub fn topics(node: &Broker) -> Vec<String> {
    let metadata = node.connect().call(&MetadataRequest { topics: None, ..Default::default() }, 12);
    let topics = metadata.topics.iter().map(|topic| {
        let (name, partitions) = (topic.name.as_deref().unwrap(), &topic.partitions);
        format!("{name}:{}:{}", partitions.len(), partitions[0].replica_nodes.len())
    });
    let mut topics: Vec<_> = topics.collect();
    topics.sort();
    topics
}

#[test]
fn three_empty_nodes_form_a_cluster_that_fences_a_killed_one() {
    let ports = [unused_port(), unused_port(), unused_port()];
    let mut nodes =
        [0, 1, 2].map(|id| Broker::spawn(&format!("quorum-{id}"), &texts(&settings(id, &ports))));
    nodes.iter_mut().for_each(Broker::wait_for_start);
    wait_until(|| unfenced(&nodes[0]) == [0, 1, 2]);
    assert_eq!(nodes[0].connect().call(&create_topic("t", 3), 7).topics[0].error_code, 0);
    // One of them is the active controller.
    for killed in 0..3 {
        // The controllers learn the address of a broker shortly after its start.
        pause(500);
        nodes[killed].process.kill().unwrap();
        let survivor = (killed + 1) % 3;
        wait_until(|| unfenced(&nodes[survivor]).len() == 2);
        nodes[killed].respawn(&texts(&settings(killed, &ports)));
        nodes[killed].wait_for_start();
        wait_until(|| nodes.iter().all(|node| unfenced(node).len() == 3));
    }
    nodes.iter().for_each(Broker::terminate);
    for node in &mut nodes {
        wait_until(|| node.process.try_wait().unwrap().is_some());
        assert!(node.process.wait().unwrap().success(), "{}", node.log());
    }
}

#[test]
fn signal_ends_the_wait_for_a_quorum() {
    let mut node =
        Broker::spawn("quorum-incomplete", &texts(&settings(0, &[unused_port(), unused_port()])));
    node.wait_for_log("the controller accepts connections");
    node.terminate();
    assert!(node.process.wait().unwrap().success(), "{}", node.log());
}

#[test]
fn signal_ends_a_registration_that_gets_no_response() {
    let combined = settings(0, &[unused_port()]);
    let enable = "millrace.controller.quorum.enable=true";
    let voters = combined[2].replace("bootstrap.servers=", "voters=0@");
    let controller =
        Broker::start("registered", &[texts(&combined), vec![enable, &voters]].concat());
    // The id is in use, so the broker keeps trying.
    let own = ["process.roles=broker", "listeners=PLAINTEXT://127.0.0.1:0"];
    let mut broker = Broker::spawn("registering", &[&texts(&combined), &own[..]].concat());
    broker.wait_for_log("waiting to register with the controllers");
    kill_process(Pid::from_child(&controller.process), Signal::STOP).unwrap();
    pause(500);
    broker.terminate();
    wait_until(|| broker.process.try_wait().unwrap().is_some());
    assert!(broker.process.wait().unwrap().success(), "{}", broker.log());
}

#[test]
fn single_node_grows_into_a_quorum_and_cannot_go_back() {
    let single = settings(0, &[unused_port()]);
    let mut node = Broker::start("quorum-of-one", &texts(&single));
    assert_eq!(node.connect().call(&create_topic("t", 1), 7).topics[0].error_code, 0);
    node.terminate();
    node.respawn(&[texts(&single), vec!["millrace.controller.quorum.enable=true"]].concat());
    node.wait_for_start();
    assert_eq!(topics(&node), ["t:3:1"]);
    node.terminate();
    for roles in [
        &["millrace.controller.quorum.enable=false"][..],
        &["process.roles=broker", "listeners=PLAINTEXT://127.0.0.1:0"],
    ] {
        node.respawn(&[&texts(&single), roles].concat());
        assert!(!node.process.wait().unwrap().success());
        assert!(node.log().contains("is the metadata log of a controller"), "{}", node.log());
    }
}

#[test]
fn sole_controller_keeps_kafka_out_until_it_has_stopped_cleanly() {
    let single = settings(0, &[unused_port()]);
    let voters = single[2].replace("bootstrap.servers=", "voters=0@");
    let own = [texts(&single), vec!["millrace.controller.quorum.enable=true", &voters]].concat();
    for dir in ["data", "metadata"] {
        let name = format!("quorum-guard-{dir}");
        let setting = format!("metadata.log.dir={}", Broker::dir_of(&name).join(dir).display());
        let own = [&own[..], &[&setting]].concat();
        let mut node = Broker::start(&name, &own);
        let guard = "__cluster_metadata-0/millrace-must-start-and-stop-cleanly-first.snapshot";
        let guard = node.dir.join(dir).join(guard);
        node.process.kill().unwrap();
        assert!(guard.exists());
        node.respawn(&own);
        node.wait_for_start();
        node.terminate();
        assert!(node.process.wait().unwrap().success(), "{}", node.log());
        assert!(!guard.exists());
    }
}

#[test]
fn standby_without_the_authorizer_of_a_broker_exits_before_the_next_one_would_be_restarted() {
    let ports = [unused_port(), unused_port(), unused_port()];
    let listener = format!("listeners=C://127.0.0.1:{}", ports[2]);
    let lax = [settings(2, &ports), vec!["process.roles=controller".to_owned(), listener]].concat();
    let (first, second) = (settings(0, &ports), settings(1, &ports));
    let mut nodes = [(0, &first), (1, &second), (2, &lax)].map(|(id, own)| {
        Broker::spawn(&format!("lax-standby-{id}"), &[&texts(own), &AUTHORIZER[..]].concat())
    });
    nodes.iter_mut().for_each(Broker::wait_for_start);
    // An election may have happened meanwhile, for example because it was the active controller.
    for seconds in [1, 2, 4, 8, 16, 32] {
        nodes[2].terminate();
        nodes[2].respawn(&texts(&lax));
        pause(seconds * 1_000);
        if nodes[2].log().contains("has an authorizer, but this controller has none") {
            return assert_eq!(nodes[2].process.wait().unwrap().code(), Some(1));
        }
    }
    panic!("it still runs: {}", nodes[2].log());
}
