//! The settings of share groups (KIP-932) and of their coordinators.

use millrace_config::{HostEnvironment, Level, load};
use millrace_metadata::controller::topic_name::SHARE_GROUP_STATE;

use super::share_member::{ACCEPT, Member, RELEASE, join};
use super::{GROUP, TOPIC, batch, code, with_broker};
use crate::http::queue::take_inventory;
use crate::protocol::ErrorCode;
use crate::protocol::messages as m;

fn properties(prefix: &str, settings: &str) -> String {
    settings.split(' ').map(|it| format!("{prefix}.{it}")).collect::<Vec<_>>().join("\n")
}

#[test]
fn share_group_membership_follows_the_broker_settings() {
    let settings = "heartbeat.interval.ms=700 min.heartbeat.interval.ms=700 session.timeout.ms=9000 min.session.timeout.ms=9000 \
        assignment.interval.ms=15000 max.size=2";
    with_broker(&properties("group.share", settings), |client| async move {
        let describe =
            m::ShareGroupDescribeRequest { group_ids: vec![GROUP.into()], ..Default::default() };
        let group = async || client.send(&describe).await.groups.remove(0);
        Member::start(&client, "").await;
        assert_eq!(client.send(&join("b")).await.heartbeat_interval_ms, 700);
        assert_eq!(code(client.send(&join("c")).await.error_code), ErrorCode::GroupMaxSizeReached);
        assert!(group().await.assignment_epoch < group().await.group_epoch);
        client.set((4, ""), "group.share.assignment.interval.ms=0").await;
        client.set((32, GROUP), "share.heartbeat.interval.ms=800").await;
        assert_eq!(client.send(&join("b")).await.heartbeat_interval_ms, 800);
        assert_eq!(group().await.assignment_epoch, group().await.group_epoch);
        client.sleep_ms(7_000).await;
        assert_eq!(group().await.members.len(), 1);
        client.set_share_version(0).await;
        assert_eq!(code(client.send(&join("a")).await.error_code), ErrorCode::UnsupportedVersion);
    });
}

#[test]
fn delivery_follows_the_broker_settings() {
    let settings = "record.lock.duration.ms=2000 min.record.lock.duration.ms=2000 delivery.count.limit=2 \
        partition.max.record.locks=100 max.size=1 max.share.sessions=1";
    with_broker(&properties("group.share", settings), |client| async move {
        let member = Member::start(&client, "").await;
        for _ in 0..101 {
            client.produce(batch(-1, 1)).await;
        }
        assert_eq!(member.fetch().await.len(), 100);
        member.acknowledge(1, 99, ACCEPT).await;
        assert!(member.fetch().await.is_empty(), "the window is full");
        for next in [0, 100] {
            client.sleep_ms(2_000).await;
            assert_eq!(member.fetch().await, [next]);
        }
        let second = client.send(&member.request("b", 0)).await;
        assert_eq!(code(second.error_code), ErrorCode::ShareSessionLimitReached);
    });
}

#[test]
fn released_records_return_after_the_delay_of_their_group() {
    with_broker("", |client| async move {
        let settings =
            "millrace.share.retry.backoff.ms=2000 millrace.share.retry.backoff.max.ms=5000";
        let member = Member::start(&client, settings).await;
        client.produce(batch(-1, 1)).await;
        assert_eq!(member.fetch().await, [0]);
        for delay_ms in [2_000, 4_000, 5_000] {
            member.acknowledge(0, 0, RELEASE).await;
            client.sleep_ms(delay_ms - 800).await;
            assert!(member.fetch().await.is_empty(), "{delay_ms}");
            assert_eq!(member.fetch().await, [0], "{delay_ms}");
        }
    });
}

#[test]
fn share_state_topic_follows_the_broker_settings() {
    let settings = "num.partitions=3 segment.bytes=2097152 replication.factor=5 min.isr=4";
    with_broker(&properties("share.coordinator.state.topic", settings), |client| async move {
        let member = Member::start(&client, "").await;
        client.produce(batch(-1, 1)).await;
        assert_eq!(member.fetch().await, [0], "one replica is enough for a single node");
        let image = client.broker.image();
        assert_eq!(image.topics.by_name(SHARE_GROUP_STATE).unwrap().partitions.len(), 3);
        for (name, value) in [("segment.bytes", "2097152"), ("min.insync.replicas", "4")] {
            assert_eq!(client.describe(2, SHARE_GROUP_STATE, name).await.0, value);
        }
    });
}

#[test]
fn share_state_is_pruned_up_to_snapshots_as_configured() {
    for (settings, is_pruned) in [
        ("state.topic.prune.interval.ms=1000", false),
        ("snapshot.update.records.per.snapshot=1", false),
        ("state.topic.prune.interval.ms=1000 snapshot.update.records.per.snapshot=1", true),
        ("state.topic.prune.interval.ms=1000 cold.partition.snapshot.interval.ms=1000", true),
    ] {
        let all =
            properties("share.coordinator", &format!("state.topic.num.partitions=1 {settings}"));
        with_broker(&all, move |client| async move {
            let member = Member::start(&client, "").await;
            for offset in 0..10 {
                client.produce(batch(-1, 1)).await;
                assert_eq!(member.fetch().await, [offset]);
                member.acknowledge(offset, offset, ACCEPT).await;
            }
            client.sleep_ms(10_000).await;
            let partitions = vec![m::list_offsets::ListOffsetsRequestPartition {
                timestamp: -2,
                ..Default::default()
            }];
            let name = SHARE_GROUP_STATE.into();
            let topics = vec![m::list_offsets::ListOffsetsRequestTopic { name, partitions }];
            let request = m::ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
            let start = client.send(&request).await.topics[0].partitions[0].offset;
            assert_eq!(start > 5, is_pruned, "{settings}: {start}");
        });
    }
}

/// Checks that the settings of a kind of groups lead to a value, of which a warning tells.
pub(super) fn expect_adjustment(kind: &str, settings: &str, expected: &str) {
    let (prefix, host) = (format!("group.{kind}"), HostEnvironment { cores: 1, host_name: None });
    let loaded = load(properties(&prefix, settings).as_bytes(), &[], &host).unwrap();
    let expected = properties(&prefix, expected);
    let (key, value) = expected.split_once('=').unwrap();
    assert_eq!(loaded.config.settings.value(key).text().unwrap(), value, "{settings}");
    let warnings = loaded.notices.iter().filter(|it| it.level == Level::Warning);
    assert!(warnings.map(ToString::to_string).any(|it| it.contains(key) && it.contains(value)));
}

#[test]
fn contradictory_share_group_settings_are_reconciled() {
    for bound in [
        "min.heartbeat.interval.ms=5001",
        "max.heartbeat.interval.ms=4999",
        "min.session.timeout.ms=45001",
        "max.session.timeout.ms=44999",
        "min.assignment.interval.ms=1001",
        "max.assignment.interval.ms=999",
    ] {
        expect_adjustment("share", bound, &bound[4..]);
    }
    for (bound, setting) in [
        ("min.record.lock.duration.ms=20000", "record.lock.duration.ms=19999"),
        ("max.record.lock.duration.ms=30000", "record.lock.duration.ms=30001"),
        ("min.delivery.count.limit=4", "delivery.count.limit=3"),
        ("max.delivery.count.limit=5", "delivery.count.limit=6"),
        ("min.partition.max.record.locks=200", "partition.max.record.locks=199"),
        ("max.partition.max.record.locks=2000", "partition.max.record.locks=2001"),
    ] {
        expect_adjustment("share", &format!("{bound} {setting}"), &[&bound[..4], setting].concat());
    }
    for (settings, expected) in [
        ("max.size=300 max.share.sessions=299", "max.share.sessions=300"),
        ("session.timeout.ms=3000", "heartbeat.interval.ms=1000"),
        ("max.session.timeout.ms=3000", "min.heartbeat.interval.ms=1000"),
        ("min.session.timeout.ms=90000", "max.session.timeout.ms=90000"),
        ("assignors=com.example.PlugIn", "assignors=simple"),
    ] {
        expect_adjustment("share", settings, expected);
    }
}

#[test]
fn plug_ins_for_state_and_dead_letters_disable_only_share_groups() {
    for key in ["group.share.persister.class.name", "group.share.dlq.manager.class.name"] {
        with_broker(&format!("{key}=com.example.PlugIn"), move |client| async move {
            client.prepare_groups().await;
            let refusal = client.send(&join("a")).await;
            assert_eq!(code(refusal.error_code), ErrorCode::UnsupportedVersion);
            assert!(refusal.error_message.unwrap().contains(key));
        });
    }
}

#[test]
fn abandoned_groups_are_limited_and_do_not_stop_others() {
    with_broker("millrace.group.memory.bytes=1048576", |client| async move {
        let member = Member::start(&client, "").await;
        let name = |index: usize| format!("{index:010000}");
        let visit = async |index| {
            let request =
                m::ShareGroupHeartbeatRequest { group_id: name(index).into(), ..join("a") };
            let response = client.send(&request).await;
            client.send(&m::ShareGroupHeartbeatRequest { member_epoch: -1, ..request }).await;
            response
        };
        let mut count = 0;
        while visit(count).await.error_code == 0 {
            count += 1;
            assert!(count < 100);
        }
        let refusal = visit(count).await;
        assert_eq!(code(refusal.error_code), ErrorCode::GroupMaxSizeReached);
        assert!(refusal.error_message.unwrap().contains("millrace.group.memory.bytes"));
        assert_eq!(client.send(&join("b")).await.error_code, 0);
        client.produce(batch(-1, 1)).await;
        assert_eq!(member.fetch().await, [0]);
        member.acknowledge(0, 0, ACCEPT).await;
        let groups_names = vec![name(0).into(), name(1).into()];
        client.send(&m::DeleteGroupsRequest { groups_names }).await;
        assert_eq!(visit(count).await.error_code, 0);
    });
}

#[test]
fn metrics_have_the_partitions_that_were_added_while_the_group_was_empty() {
    with_broker("", |client| async move {
        Member::start(&client, "").await;
        client.send(&m::ShareGroupHeartbeatRequest { member_epoch: -1, ..join("a") }).await;
        let topics = vec![m::create_partitions::CreatePartitionsRequestTopic {
            name: TOPIC.into(),
            count: 2,
            assignments: None,
        }];
        client
            .send(&m::CreatePartitionsRequest { topics, timeout_ms: 1_000, validate_only: false })
            .await;
        // The next member stores their state, which does not change the metrics.
        for _ in 0..2 {
            client.sleep_ms(1_000).await;
            let shares = take_inventory(&client.broker, 10).await.shares;
            let added = shares.progress().filter(|(key, ..)| key.partition.partition == 1);
            assert_eq!(Vec::from_iter(added.map(|(.., offset)| offset)), [0]);
            assert_eq!(client.send(&join("a")).await.error_code, 0);
        }
    });
}
