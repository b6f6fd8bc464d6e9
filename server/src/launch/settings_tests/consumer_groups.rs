//! The consumer protocol (KIP-848), from the settings and the requests to the responses.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use millrace_config::{HostEnvironment, load};
use millrace_io::sim::Sim;

use super::{Client, GROUP, TOPIC, code, run_with_authorizer, with_broker};
use crate::api::Peer;
use crate::api::authorization::{Authorizer, Operation, Resource};
use crate::protocol::ErrorCode;
use crate::protocol::messages as m;

type Heartbeat = m::ConsumerGroupHeartbeatRequest;

fn join(member_id: &str) -> Heartbeat {
    Heartbeat {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        rebalance_timeout_ms: 30_000,
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

fn join_with_pattern(member_id: &str, pattern: &str) -> Heartbeat {
    let subscribed_topic_regex = Some(pattern.into());
    Heartbeat { subscribed_topic_names: None, subscribed_topic_regex, ..join(member_id) }
}

impl Client {
    pub(super) async fn prepare_groups(&self) {
        self.topic().await;
        self.find_coordinator().await;
    }

    async fn heartbeat_error(&self, request: Heartbeat) -> ErrorCode {
        code(self.send(&request).await.error_code)
    }

    async fn assigned_topics(&self, request: &Heartbeat) -> usize {
        self.send(request).await.assignment.unwrap().topic_partitions.len()
    }

    async fn consumer_group(
        &self,
    ) -> m::consumer_group_describe::ConsumerGroupDescribeResponseGroup {
        let group_ids = vec![GROUP.into()];
        let request = m::ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
        self.send(&request).await.groups.remove(0)
    }
}

#[test]
fn consumer_groups_follow_the_broker_settings() {
    let properties = "group.consumer.heartbeat.interval.ms=700\ngroup.consumer.min.heartbeat.interval.ms=700\n\
        group.consumer.session.timeout.ms=9000\ngroup.consumer.min.session.timeout.ms=9000\n\
        group.consumer.assignment.interval.ms=3000\ngroup.consumer.max.size=2\n\
        group.consumer.assignors=range\ngroup.consumer.migration.policy=DISABLED";
    with_broker(properties, |client| async move {
        client.prepare_groups().await;
        let uniform = Heartbeat { server_assignor: Some("uniform".into()), ..join("a") };
        assert_eq!(client.heartbeat_error(uniform).await, ErrorCode::UnsupportedAssignor);
        assert_eq!(client.send(&join("a")).await.heartbeat_interval_ms, 700);
        client.sleep_ms(2_000).await;
        client.send(&join("b")).await;
        let group = client.consumer_group().await;
        assert_eq!((&*group.group_state, &*group.assignor_name), ("Assigning", "range"));
        assert_eq!(client.heartbeat_error(join("c")).await, ErrorCode::GroupMaxSizeReached);
        assert_eq!(code(client.join(6_000).await.error_code), ErrorCode::InconsistentGroupProtocol);
        client.alter("", "group.consumer.assignment.interval.ms", Some("0")).await;
        client.send(&join("b")).await;
        assert_eq!(client.consumer_group().await.assignment_epoch, 3);
        client.sleep_ms(8_000).await;
        assert_eq!(client.consumer_group().await.members.len(), 1);
    });
    with_broker("group.coordinator.rebalance.protocols=classic", |client| async move {
        assert_eq!(client.heartbeat_error(join("a")).await, ErrorCode::UnsupportedVersion);
        assert_eq!(code(client.consumer_group().await.error_code), ErrorCode::UnsupportedVersion);
    });
}

/// `setting` lacks the prefix `group.`.
fn expect_refusal(setting: &str, message: &str) {
    let host = HostEnvironment { cores: 1, host_name: None };
    let properties = format!("log.dirs=/data\ngroup.{setting}");
    let errors = load(properties.as_bytes(), &[], &host).err().unwrap().to_string();
    assert!(errors.contains(message), "{errors}");
}

#[test]
fn consumer_group_settings_outside_their_bounds_are_refused() {
    for (setting, message) in [
        ("consumer.min.heartbeat.interval.ms=5001", "min.heartbeat.interval.ms, 5001"),
        ("consumer.max.heartbeat.interval.ms=4999", "max.heartbeat.interval.ms, 4999"),
        ("consumer.min.session.timeout.ms=45001", "min.session.timeout.ms, 45001"),
        ("consumer.max.session.timeout.ms=44999", "max.session.timeout.ms, 44999"),
        ("consumer.min.assignment.interval.ms=1001", "min.assignment.interval.ms, 1001"),
        ("consumer.max.assignment.interval.ms=999", "max.assignment.interval.ms, 999"),
        ("consumer.assignors=com.example.Assignor", "no Java classes"),
        ("coordinator.rebalance.protocols=consumer", "must contain classic"),
    ] {
        expect_refusal(setting, message);
    }
}

#[test]
fn invalid_heartbeats_are_refused_and_create_no_group() {
    with_broker("", |client| async move {
        client.prepare_groups().await;
        for request in [
            join(""),
            Heartbeat { group_id: " ".into(), ..join("a") },
            Heartbeat { instance_id: Some("".into()), ..join("a") },
            Heartbeat { rack_id: Some("".into()), ..join("a") },
            Heartbeat { rebalance_timeout_ms: -1, ..join("a") },
            Heartbeat { topic_partitions: None, ..join("a") },
            Heartbeat { subscribed_topic_names: None, ..join("a") },
            Heartbeat { member_epoch: -2, ..join("a") },
            Heartbeat { member_epoch: -3, ..join("a") },
        ] {
            assert_eq!(client.heartbeat_error(request).await, ErrorCode::InvalidRequest);
        }
        for pattern in ["[", "(a)\\1", "((a{1000}){1000}){1000}", &"(".repeat(32_767)] {
            let error = client.heartbeat_error(join_with_pattern("a", pattern)).await;
            assert_eq!(error, ErrorCode::InvalidRegularExpression);
        }
        let missing = client.consumer_group().await;
        assert_eq!(missing.error_message.as_deref(), Some("Group billing not found."));
        let joined = client.send_version(&join(""), 0).await;
        assert_eq!((joined.member_epoch, joined.member_id.unwrap().len()), (2, 22));
    });
}

#[test]
fn a_group_that_is_named_many_times_is_described_once() {
    with_broker("", |client| async move {
        client.prepare_groups().await;
        client.send(&join("a")).await;
        let group_ids = vec![GROUP.into(); 100];
        let request = m::ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
        assert_eq!(client.send(&request).await.groups, [client.consumer_group().await]);
    });
}

#[test]
fn a_classic_group_with_an_unreadable_subscription_is_not_converted() {
    with_broker("group.initial.rebalance.delay.ms=0", |client| async move {
        client.prepare_groups().await;
        assert_eq!(client.join(6_000).await.members[0].metadata, Bytes::new());
        assert_eq!(client.heartbeat_error(join("a")).await, ErrorCode::GroupIdNotFound);
        let message = client.consumer_group().await.error_message;
        assert_eq!(message.as_deref(), Some("Group billing is not a consumer group."));
    });
}

/// Denies all access to one topic.
struct Hide(Rc<Cell<&'static str>>);

impl Authorizer for Hide {
    fn is_allowed(&self, _: &Peer, _: Operation, resource: Resource<'_>) -> bool {
        resource != Resource::Topic(self.0.get())
    }
}

#[test]
fn hidden_topics_are_matched_only_when_a_refresh_finds_them_allowed() {
    let hidden = Rc::new(Cell::new("other"));
    let authorizer = Box::new(Hide(Rc::clone(&hidden)));
    let properties = "group.consumer.regex.refresh.interval.ms=20000";
    run_with_authorizer(&Sim::new(1), properties, Some(authorizer), |client| async move {
        client.prepare_groups().await;
        client.create_topic("offers").await;
        client.create_topic("not-orders").await;
        hidden.set(TOPIC);
        assert_eq!(client.heartbeat_error(join("a")).await, ErrorCode::TopicAuthorizationFailed);
        let request = join_with_pattern("a", "o.*");
        assert_eq!(client.assigned_topics(&request).await, 0);
        assert_eq!(client.assigned_topics(&request).await, 1);
        hidden.set("other");
        for (wait_ms, topics) in [(15_000, 1), (6_000, 2)] {
            client.sleep_ms(wait_ms).await;
            client.send(&request).await;
            assert_eq!(client.assigned_topics(&request).await, topics);
        }
        assert_eq!(client.consumer_group().await.members[0].assignment.topic_partitions.len(), 2);
        hidden.set(TOPIC);
        let group = client.consumer_group().await;
        assert_eq!(code(group.error_code), ErrorCode::TopicAuthorizationFailed);
        assert_eq!(group.members, []);
    });
}
