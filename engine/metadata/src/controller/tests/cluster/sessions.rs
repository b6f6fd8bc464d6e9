//! Short sessions, and the comparison of the brokers' disks.

use std::sync::Arc;

use millrace_formats::types::NodeId;

use super::{Cluster, TestBrokerConfig, WITH_ELR};
use crate::controller::{ClusterSettings, Controller};

/// Three brokers, and a new active controller with sessions of 9 s.
fn cluster(has_short_sessions: bool) -> Cluster {
    with_new_controller(Cluster::new(WITH_ELR, 3), has_short_sessions)
}

fn with_new_controller(mut cluster: Cluster, has_short_sessions: bool) -> Cluster {
    let settings = ClusterSettings {
        session_timeout_ms: 9_000,
        has_short_sessions,
        leader_imbalance_check_ms: None,
        unclean_election_check_ms: 300_000,
    };
    let (old, image) = (&cluster.host.controller, Arc::clone(&cluster.host.image));
    let (node, config) = (old.settings.clone(), Arc::new(TestBrokerConfig));
    cluster.host.controller =
        Controller::of_cluster(node, settings, config, image, old.next_offset(), 1, cluster.now);
    cluster
}

/// The seconds until broker 1 is fenced.
fn seconds_until_fenced(cluster: &mut Cluster, alive: &[NodeId]) -> u64 {
    let start = cluster.now;
    while !cluster.is_fenced(1) {
        cluster.run(100, alive);
    }
    cluster.now.ms_since(start) / 1_000
}

#[test]
fn a_session_is_short_only_if_both_sides_agree_and_most_brokers_are_heard() {
    for (is_offered, is_accepted, alive, expected) in [
        (true, true, &[2, 3][..], 4),
        (false, true, &[2, 3], 9),
        (true, false, &[2, 3], 9),
        (true, true, &[3], 9),
    ] {
        let mut cluster = cluster(is_offered);
        let reply = cluster.beat(1, |call| call.accepts_short_session = is_accepted);
        assert_eq!(reply.short_session_ms, (is_offered && is_accepted).then_some(4_000));
        assert_eq!(seconds_until_fenced(&mut cluster, alive), expected);
    }
}

#[test]
fn a_short_session_stays_short_under_the_next_controller() {
    for (is_offered, is_accepted, alive, expected) in [
        (true, true, &[2, 3][..], 6),
        (false, true, &[2, 3], 9),
        (true, false, &[2, 3], 9),
        (true, true, &[], 9),
    ] {
        let mut cluster = cluster(true);
        cluster.kill(1);
        cluster.beat(1, |call| call.accepts_short_session = is_accepted);
        let mut cluster = with_new_controller(cluster, is_offered);
        assert_eq!(seconds_until_fenced(&mut cluster, alive), expected);
    }
}

#[test]
fn a_pause_of_the_controller_does_not_count_against_a_short_session() {
    let mut cluster = cluster(true);
    cluster.beat(1, |call| call.accepts_short_session = true);
    cluster.tick_after(8_000);
    assert_eq!(seconds_until_fenced(&mut cluster, &[2, 3]), 3);
}

#[test]
fn the_broker_beside_a_silent_predecessor_is_fenced_unless_it_was_heard() {
    for (is_offered, silent_ms, is_heard, expected) in [
        (true, 4_100, false, 0),
        (true, 3_000, false, 9),
        (true, 4_100, true, 9),
        (false, 4_100, false, 9),
    ] {
        let mut cluster = cluster(is_offered);
        if is_heard {
            cluster.beat(1, |_| {});
        }
        cluster.host.controller.on_silent_predecessor(1, silent_ms);
        assert_eq!(seconds_until_fenced(&mut cluster, &[]), expected);
    }
}

#[test]
fn brokers_learn_the_recent_stalls_of_the_others() {
    fn report(cluster: &mut Cluster, id: NodeId, ms: Option<u64>) -> Option<u64> {
        cluster.beat(id, |call| call.disk_stall_ms = ms).others_stall_ms
    }
    let cluster = &mut cluster(true);
    assert_eq!(report(cluster, 1, Some(5_000)), None);
    assert_eq!(report(cluster, 2, None), None, "Kafka's brokers get no additional field");
    assert_eq!(report(cluster, 2, Some(0)), Some(5_000));
    assert_eq!(report(cluster, 1, Some(5_000)), Some(0));
    report(cluster, 3, Some(3_000));
    assert_eq!(report(cluster, 1, Some(5_000)), Some(3_000));
    cluster.run(1_100, &[]);
    assert_eq!(report(cluster, 1, Some(6_100)), None);
}
