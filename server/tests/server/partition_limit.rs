//! `millrace.partitions.max`: a broker gets no more partitions than it has memory for.

use millrace::protocol::ErrorCode;
use millrace::protocol::messages::DeleteTopicsRequest;
use millrace::protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntry, AlterClientQuotasRequestOp,
};
use millrace::protocol::messages::describe_client_quotas::ClientQuotaEntity;

use crate::broker::{Broker, unused_port, wait_until};
use crate::controllers::{settings, texts, topics};
use crate::startup_topics::container;
use crate::test_requests::create_topic;

#[test]
fn partitions_beyond_the_limit_of_a_broker_are_refused() {
    let cluster = settings(0, &[unused_port()]);
    let voters = cluster[2].replace("bootstrap.servers=", "voters=0@");
    let cluster =
        [texts(&cluster), vec!["millrace.controller.quorum.enable=true", &voters]].concat();
    for (name, mode) in [("limited-node", vec![]), ("limited-cluster", cluster)] {
        let node = Broker::start(name, &[mode, vec!["millrace.partitions.max=100"]].concat());
        let create = |topic, partitions| {
            node.connect().call(&create_topic(topic, partitions, 1), 7).topics.remove(0)
        };
        assert_eq!(create("a", 99).error_code, 0);
        let refused = create("b", 2);
        assert_eq!(refused.error_code, ErrorCode::PolicyViolation.code());
        let message = refused.error_message.unwrap();
        assert!(message.contains("101 partitions, but has memory for 100"), "{message}");
        assert_eq!(create("c", 1).error_code, 0);
        wait_until(|| topics(&node) == ["a:99:1", "c:1:1"]);
    }
}

#[test]
fn a_start_up_topic_that_does_not_fit_waits_for_room() {
    let limit = ["millrace.partitions.max=100"];
    let mut node = Broker::start("limited-start", &limit);
    assert_eq!(node.connect().call(&create_topic("a", 99, 1), 7).topics[0].error_code, 0);
    node.terminate();
    node.respawn_after(&container("KAFKA_CREATE_TOPICS=b:2:1"), &limit);
    node.wait_for_start();
    assert_eq!(topics(&node), ["a:99:1"]);
    let delete = DeleteTopicsRequest {
        topic_names: vec!["a".into()],
        timeout_ms: 30_000,
        ..Default::default()
    };
    assert_eq!(node.connect().call(&delete, 5).responses[0].error_code, 0);
    wait_until(|| topics(&node) == ["b:2:1"]);
}

#[test]
fn new_partitions_avoid_a_broker_that_is_full() {
    let port = unused_port();
    let voters = format!("controller.quorum.voters=0@127.0.0.1:{port}");
    let cluster = settings(0, &[port]);
    let own = vec![
        "millrace.controller.quorum.enable=true",
        &voters,
        "millrace.partitions.max=100",
        "broker.rack=a",
    ];
    let full = Broker::start("full-broker", &[texts(&cluster), own].concat());
    let create = |topic, partitions, replicas| {
        full.connect().call(&create_topic(topic, partitions, replicas), 7).topics[0].error_code
    };
    assert_eq!(create("a", 100, 1), 0);
    let _others = ["node.id=1", "node.id=2"].map(|id| {
        let role =
            ["process.roles=broker", id, "controller.listener.names=C", &voters, "broker.rack=b"];
        Broker::start(&format!("empty-broker-{}", &id[8..]), &role)
    });
    wait_until(|| create("b", 4, 1) == 0);
    assert_eq!(create("c", 1, 2), ErrorCode::PolicyViolation.code(), "it would be in one rack");
}

#[test]
fn quotas_beyond_the_memory_of_a_broker_are_refused_but_can_change_and_go() {
    let broker = Broker::start("limited-quotas", &["millrace.partitions.max=100"]);
    let alter = |users: std::ops::Range<u32>, value, remove| {
        let entry = |user: u32| AlterClientQuotasRequestEntry {
            entity: vec![ClientQuotaEntity {
                entity_type: "user".into(),
                entity_name: Some(user.to_string().into()),
            }],
            ops: vec![AlterClientQuotasRequestOp {
                key: "producer_byte_rate".into(),
                value,
                remove,
            }],
        };
        let request =
            AlterClientQuotasRequest { entries: users.map(entry).collect(), validate_only: false };
        broker.connect().call(&request, 1).entries.iter().map(|it| it.error_code).max().unwrap()
    };
    for first in (0..20_000).step_by(5_000) {
        assert_eq!(alter(first..first + 5_000, 1e6, false), 0);
    }
    assert_eq!(alter(20_000..20_001, 1e6, false), ErrorCode::PolicyViolation.code());
    assert_eq!(
        [alter(0..1, 2e6, false), alter(0..1, 0.0, true), alter(20_000..20_001, 1e6, false)],
        [0; 3]
    );
}
