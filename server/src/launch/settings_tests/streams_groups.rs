//! The streams protocol (KIP-1071), from the settings and the requests to the responses.

use std::sync::Arc;

use millrace_io::sim::Sim;
use millrace_metadata::image_builder::ImageBuilder;
use millrace_metadata::record::Config;

use super::share_settings::expect_adjustment;
use super::{Client, GROUP, TOPIC, code, run_with_authorizer, with_broker};
use crate::api::Peer;
use crate::api::authorization::{Authorizer, Operation, Resource};
use crate::api::simulated_broker::counting_topology;
use crate::protocol::ErrorCode;
use crate::protocol::messages as m;
use crate::protocol::messages::streams_group_heartbeat::{
    StreamsKeyValue, StreamsSubtopology, StreamsTaskIds,
};

type Heartbeat = m::StreamsGroupHeartbeatRequest;

fn join(member_id: &str) -> Heartbeat {
    Heartbeat {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        process_id: Some(member_id.into()),
        rebalance_timeout_ms: 30_000,
        topology: Some(counting_topology(TOPIC)),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}

fn join_with(change: impl FnOnce(&mut StreamsSubtopology)) -> Heartbeat {
    let mut request = join("a");
    change(&mut request.topology.as_mut().unwrap().subtopologies[0]);
    request
}

fn statuses(response: &m::StreamsGroupHeartbeatResponse) -> Vec<i8> {
    response.status.iter().flatten().map(|status| status.status_code).collect()
}

impl Client {
    async fn streams_group(&self) -> m::streams_group_describe::StreamsGroupDescribeResponseGroup {
        let request = m::StreamsGroupDescribeRequest {
            group_ids: vec![GROUP.into(); 2],
            ..Default::default()
        };
        self.send(&request).await.groups.remove(0)
    }

    async fn first_status(&self, request: &Heartbeat) -> String {
        self.send(request).await.status.unwrap().remove(0).status_detail.into()
    }
}

#[test]
fn streams_groups_follow_the_broker_settings() {
    let settings = "heartbeat.interval.ms=700 min.heartbeat.interval.ms=700 session.timeout.ms=9000 min.session.timeout.ms=9000 \
        assignment.interval.ms=3000 max.size=2 initial.rebalance.delay.ms=5000 num.standby.replicas=1 acceptable.recovery.lag=7 \
        task.offset.interval.ms=20000 rack.aware.assignment.tags=zone";
    let properties =
        settings.split(' ').map(|it| format!("group.streams.{it}")).collect::<Vec<_>>();
    with_broker(&properties.join("\n"), |client| async move {
        client.prepare_groups().await;
        let first = client.send(&join("a")).await;
        assert_eq!(statuses(&first), [5, 3, 6]);
        assert_eq!((first.heartbeat_interval_ms, first.task_offset_interval_ms), (700, 20_000));
        assert_eq!(first.acceptable_recovery_lag, 7);
        client.sleep_ms(4_000).await;
        assert_eq!(statuses(&client.send_version(&join("a"), 0).await), [5]);
        client.sleep_ms(1_000).await;
        assert_eq!(client.send(&join("a")).await.active_tasks.unwrap().len(), 1);
        client.sleep_ms(2_000).await;
        assert!(client.first_status(&join("b")).await.contains("assignment interval"));
        assert_eq!(code(client.send(&join("c")).await.error_code), ErrorCode::GroupMaxSizeReached);
        client.alter("", "group.streams.assignment.interval.ms", Some("0")).await;
        assert_eq!(client.send(&join("b")).await.standby_tasks.unwrap().len(), 1);
        client.sleep_ms(8_000).await;
        assert_eq!(client.streams_group().await.members.len(), 1);
    });
    with_broker("group.coordinator.rebalance.protocols=classic,consumer", |client| async move {
        assert_eq!(code(client.send(&join("a")).await.error_code), ErrorCode::UnsupportedVersion);
        assert_eq!(code(client.streams_group().await.error_code), ErrorCode::UnsupportedVersion);
    });
}

#[test]
fn contradictory_streams_group_settings_are_reconciled() {
    for setting in [
        "min.heartbeat.interval.ms=5001",
        "max.heartbeat.interval.ms=4999",
        "min.session.timeout.ms=45001",
        "max.session.timeout.ms=44999",
        "min.assignment.interval.ms=1001",
        "max.assignment.interval.ms=999",
        "min.task.offset.interval.ms=60001",
    ] {
        expect_adjustment("streams", setting, &setting[4..]);
    }
    let both = "num.standby.replicas=3 max.standby.replicas=2";
    expect_adjustment("streams", both, "max.standby.replicas=3");
}

#[test]
fn assignor_plug_in_is_replaced_for_the_broker_and_refused_for_a_group() {
    expect_adjustment("streams", "assignors=sticky,com.example.Assignor", "assignors=sticky");
    let own = "group.streams.assignors=org.apache.kafka.coordinator.group.streams.assignor.StickyTaskAssignor";
    with_broker(own, |client| async move {
        client.prepare_groups().await;
        assert_eq!(client.send(&join("a")).await.error_code, 0);
        // Only Kafka's controllers store such a name.
        let stored = Config {
            resource_type: 32,
            resource_name: GROUP.into(),
            name: "streams.assignor.name".into(),
            value: Some("custom".into()),
        };
        let mut builder = ImageBuilder::new(&client.broker.image());
        builder.apply(stored.into()).unwrap();
        client.broker.client.set_image(Arc::new(builder.image().clone()));
        let refused = client.send(&join("b")).await;
        assert_eq!(code(refused.error_code), ErrorCode::UnsupportedAssignor);
        assert!(refused.error_message.unwrap().contains("streams.assignor.name=custom"));
    });
}

#[test]
fn invalid_streams_heartbeats_are_refused_and_create_no_group() {
    with_broker("", |client| async move {
        client.prepare_groups().await;
        let many =
            StreamsTaskIds { subtopology_id: "0".into(), partitions: (0..200_000).collect() };
        let long = StreamsTaskIds { subtopology_id: "0".repeat(256).into(), partitions: vec![0] };
        for request in [
            Heartbeat {
                member_epoch: 1,
                topology: None,
                active_tasks: Some(vec![long]),
                ..join("a")
            },
            join(""),
            Heartbeat { client_tags: Some(vec![StreamsKeyValue::default(); 1_001]), ..join("a") },
            Heartbeat { topology: None, ..join("a") },
            Heartbeat { standby_tasks: None, ..join("a") },
            Heartbeat { member_epoch: 1, ..join("a") },
            Heartbeat {
                member_epoch: 1,
                topology: None,
                active_tasks: Some(vec![many]),
                ..join("a")
            },
            join_with(|part| part.source_topic_regex.push(".*".into())),
        ] {
            assert_eq!(code(client.send(&request).await.error_code), ErrorCode::InvalidRequest);
        }
        for request in [
            join_with(|part| part.source_topics.push("__consumer_offsets".into())),
            join_with(|part| part.repartition_sink_topics.push("no name".into())),
            join_with(|part| part.state_changelog_topics[0].partitions = 3),
            join_with(|part| {
                part.source_topics = (0..50_000).map(|it| format!("{it:030}").into()).collect()
            }),
        ] {
            let error = code(client.send(&request).await.error_code);
            assert_eq!(error, ErrorCode::StreamsInvalidTopology);
        }
        let huge = join_with(|part| part.source_topics = vec!["t".repeat(249).into(); 17_000]);
        assert_eq!(
            client.send(&huge).await.error_message.as_deref(),
            Some("The topology is too large.")
        );
        let missing = client.streams_group().await;
        assert_eq!(missing.error_message.as_deref(), Some("Group billing not found."));
    });
}

#[test]
fn a_topology_may_have_thousands_of_subtopologies() {
    with_broker("group.streams.initial.rebalance.delay.ms=0", |client| async move {
        client.prepare_groups().await;
        let part = |id: i32| StreamsSubtopology {
            subtopology_id: id.to_string().into(),
            source_topics: vec![TOPIC.into()],
            ..Default::default()
        };
        let mut request = join("a");
        request.topology.as_mut().unwrap().subtopologies = (0..5_000).map(part).collect();
        let joined = client.send(&request).await;
        assert_eq!(
            joined.active_tasks.as_ref().map(Vec::len),
            Some(5_000),
            "{:?}",
            joined.error_message
        );
        let next = Heartbeat {
            member_epoch: joined.member_epoch,
            topology: None,
            active_tasks: joined.active_tasks,
            ..request
        };
        assert_eq!(client.send(&next).await.error_code, 0);
        for count in [10_000, 40_000] {
            let mut request = join("b");
            request.topology.as_mut().unwrap().subtopologies = (0..count).map(part).collect();
            assert_eq!(
                code(client.send(&request).await.error_code),
                ErrorCode::StreamsInvalidTopology
            );
        }
    });
}

/// Denies the creation of changelogs.
struct NoChangelogs;

impl Authorizer for NoChangelogs {
    fn is_allowed(&self, _: &Peer, operation: Operation, resource: Resource<'_>) -> bool {
        operation != Operation::Create || resource == Resource::Topic(TOPIC)
    }
}

#[test]
fn the_status_says_why_internal_topics_are_not_created() {
    let properties = "group.streams.initial.rebalance.delay.ms=0";
    run_with_authorizer(
        &Sim::new(1),
        properties,
        Some(Box::new(NoChangelogs)),
        |client| async move {
            client.prepare_groups().await;
            let status = client.first_status(&join("a")).await;
            assert!(
                status.ends_with("; Unauthorized to CREATE on topics counts-changelog."),
                "{status}"
            );
            assert_eq!(client.streams_group().await.group_state, "NotReady");
        },
    );
    with_broker(properties, |client| async move {
        client.prepare_groups().await;
        let setting = StreamsKeyValue { key: "retention.ms".into(), value: "long".into() };
        let request = join_with(|part| part.state_changelog_topics[0].topic_configs.push(setting));
        client.send(&request).await;
        client.sleep_ms(1_000).await;
        let status = client.first_status(&request).await;
        assert!(
            status.contains("; Creation failed: counts-changelog (")
                && status.contains("retention.ms"),
            "{status}"
        );
    });
}
