//! Changes of the ISR, elections, reassignments and the placement of replicas.

use std::collections::{BTreeMap, BTreeSet};

use millrace_formats::types::{NodeId, Uuid};

use super::{Cluster, MIN_ISR, REBALANCE_MS, UNCLEAN, WITH_ELR, WITHOUT_ELR, outcome, topic};
use crate::controller::CALL_RECORDS_MAX;
use crate::controller::call::{
    CreatePartitions, ElectLeaders, NewPartitions, PartitionReassignment, ReassignPartitions,
};
use crate::controller::cluster_calls::{AlterPartitions, IsrChange, ListReassignments};
use crate::features::METADATA_VERSION;

/// A partition on the brokers 1, 2 and 3 with `min.insync.replicas=2`.
fn replicated(features: &[(&str, i16)], brokers: NodeId) -> Cluster {
    let mut cluster = Cluster::new(features, brokers);
    cluster.create(&[1, 2, 3]);
    assert_eq!(cluster.configure_topic(MIN_ISR, "2"), "ok");
    cluster
}

fn elect(cluster: &mut Cluster, election_type: i8) -> String {
    let partitions = Some(vec![("t".to_owned(), vec![0])]);
    outcome(&cluster.host.call(ElectLeaders { election_type, partitions }).unwrap()[0].result)
}

#[test]
fn invalid_isr_changes_are_refused() {
    type Edit = fn(&mut IsrChange);
    let mut cluster = replicated(WITH_ELR, 4);
    let cases: [(Edit, &str); 11] = [
        // KAFKA-14154
        (|it| it.leader_epoch += 1, "NotController"),
        (|it| it.partition_epoch += 1, "NotController"),
        (|it| it.leader_epoch -= 1, "FencedLeaderEpoch"),
        (|it| it.partition_epoch -= 1, "InvalidUpdateVersion"),
        (|it| it.partition.topic_id = Uuid(77), "UnknownTopicId"),
        (|it| it.partition.partition = -1, "UnknownTopicOrPartition"),
        (|it| it.isr.push((4, -1)), "InvalidRequest"),
        (|it| it.isr.push((1, -1)), "InvalidRequest"),
        (|it| it.isr = vec![(2, -1)], "InvalidRequest"),
        (|it| it.leader_recovery_state = 1, "InvalidRequest"),
        (|it| it.leader_recovery_state = 2, "InvalidRequest"),
    ];
    let before = cluster.partition();
    for (index, (edit, expected)) in cases.into_iter().enumerate() {
        let mut change = cluster.isr_change(0, &[1]);
        edit(&mut change);
        assert_eq!(cluster.alter(1, change), expected, "case {index}");
    }
    assert_eq!(cluster.alter(2, cluster.isr_change(0, &[1, 2])), "InvalidRequest");
    assert_eq!(cluster.partition(), before);
}

// KAFKA-13916
#[test]
fn fenced_and_stopping_brokers_cannot_join_the_isr() {
    let mut cluster = replicated(WITHOUT_ELR, 3);
    assert!(!cluster.beat(1, |call| call.want_shut_down = true).is_fenced);
    cluster.kill(3);
    assert_eq!(cluster.set_isr(&[2, 1]), "IneligibleReplica");
    assert_eq!(cluster.set_isr(&[2, 3]), "IneligibleReplica");
    cluster.beat(3, |_| {});
    assert_eq!(cluster.set_isr(&[2, 3]), "ok");
}

// KAFKA-14617
#[test]
fn a_late_isr_change_does_not_admit_a_restarted_replica() {
    let mut cluster = replicated(WITHOUT_ELR, 3);
    cluster.set_isr(&[1]);
    let late = cluster.isr_change(0, &[1, 2]);
    cluster.kill(2);
    cluster.start(2, false);
    assert_eq!(cluster.alter(1, late), "IneligibleReplica");
    assert_eq!(cluster.set_isr(&[1, 2]), "ok");
}

#[test]
fn a_shrinking_isr_begins_a_leader_epoch_only_in_old_clusters() {
    for (level, epoch) in [(11, 1), (12, 0)] {
        let mut cluster = replicated(&[(METADATA_VERSION, level)], 3);
        assert_eq!(cluster.set_isr(&[1, 2]), "ok");
        assert_eq!(cluster.set_isr(&[1, 2, 3]), "ok");
        assert_eq!(cluster.partition().leader_epoch, epoch, "level {level}");
    }
}

#[test]
fn an_eligible_replica_leads_when_the_last_leader_has_crashed() {
    let mut cluster = replicated(WITH_ELR, 3);
    [3, 2, 1].into_iter().for_each(|id| cluster.kill(id));
    assert_eq!(cluster.state(), (-1, vec![], vec![1, 2]));
    cluster.start(3, true);
    cluster.start(1, false);
    assert_eq!(cluster.state(), (-1, vec![], vec![2]));
    cluster.start(2, true);
    assert_eq!(cluster.state(), (2, vec![2], vec![]));
    let partition = cluster.partition();
    assert!(!partition.leader_recovering && partition.last_known_elr.is_empty());
}

// KAFKA-19522
#[test]
fn the_last_known_leader_is_elected_only_when_it_is_unfenced() {
    let mut cluster = replicated(WITH_ELR, 3);
    [3, 2, 1].into_iter().for_each(|id| cluster.kill(id));
    cluster.register(1, false).unwrap();
    cluster.start(2, false);
    assert_eq!(cluster.state(), (-1, vec![], vec![]));
    cluster.beat(1, |_| {});
    assert_eq!(cluster.state(), (1, vec![1], vec![]));
    assert!(cluster.partition().leader_recovering);
    assert_eq!(cluster.set_isr(&[1]), "ok");
    assert!(!cluster.partition().leader_recovering);
}

#[test]
fn changing_min_isr_clears_the_eligible_replicas() {
    let mut cluster = replicated(WITH_ELR, 3);
    cluster.set_isr(&[1]);
    cluster.configure_topic(MIN_ISR, "2");
    assert_eq!(cluster.state(), (1, vec![1], vec![2, 3]));
    cluster.configure_topic(MIN_ISR, "1");
    assert_eq!(cluster.state(), (1, vec![1], vec![]));
}

#[test]
fn unclean_elections_need_the_setting_or_a_request() {
    for is_requested in [false, true] {
        let mut cluster = replicated(WITHOUT_ELR, 3);
        [3, 2, 1].into_iter().for_each(|id| cluster.kill(id));
        assert_eq!(elect(&mut cluster, 1), "EligibleLeadersNotAvailable");
        cluster.start(3, true);
        cluster.run(500, &[3]);
        assert_eq!(cluster.state(), (-1, vec![1], vec![]));
        if is_requested {
            assert_eq!(elect(&mut cluster, 1), "ok");
        } else {
            cluster.configure_topic(UNCLEAN, "true");
            cluster.tick_after(100);
        }
        assert_eq!(cluster.state(), (3, vec![3], vec![]));
        assert!(cluster.partition().leader_recovering);
    }
}

#[test]
fn the_preferred_leader_returns_periodically_or_on_request() {
    for is_requested in [false, true] {
        let mut cluster = replicated(WITH_ELR, 3);
        cluster.start(1, true);
        assert_eq!(elect(&mut cluster, 0), "PreferredLeaderNotAvailable");
        cluster.set_isr(&[2, 3, 1]);
        cluster.run(REBALANCE_MS - 100, &[1, 2, 3]);
        assert_eq!(cluster.partition().leader, 2);
        if is_requested {
            assert_eq!(elect(&mut cluster, 0), "ok");
        } else {
            cluster.tick_after(100);
        }
        assert_eq!(cluster.partition().leader, 1);
    }
}

// KAFKA-15665
#[test]
fn a_reassignment_to_fewer_replicas_waits_for_all_of_them() {
    let mut cluster = replicated(WITH_ELR, 4);
    cluster.set_isr(&[1, 2]);
    assert_eq!(cluster.reassign(0, Some(&[3, 4])), "ok");
    assert_eq!(cluster.set_isr(&[1, 2, 4]), "ok");
    let listed = cluster.host.call(ListReassignments(None));
    assert_eq!(listed, [("t".into(), cluster.partition())]);
    assert_eq!(cluster.partition().replicas, [3, 4, 1, 2]);
    assert_eq!(cluster.set_isr(&[1, 2, 4, 3]), "NewLeaderElected");
    assert_eq!(cluster.state(), (3, vec![4, 3], vec![]));
    assert_eq!(cluster.host.call(ListReassignments(None)), []);
}

// KAFKA-19975
#[test]
fn a_dead_replica_that_stays_does_not_block_a_reassignment() {
    let mut cluster = replicated(WITH_ELR, 4);
    cluster.kill(2);
    cluster.reassign(0, Some(&[1, 2, 4]));
    assert_eq!(cluster.set_isr(&[1, 3, 4]), "ok");
    let partition = cluster.partition();
    assert_eq!((&partition.replicas[..], partition.leader_epoch), (&[1, 2, 4][..], 1));
}

#[test]
fn a_reassignment_can_be_cancelled_or_replaced() {
    let mut cluster = replicated(WITHOUT_ELR, 5);
    assert_eq!(cluster.reassign(0, None), "NoReassignmentInProgress");
    for back in [None, Some(&[1, 2, 3][..])] {
        cluster.reassign(0, Some(&[1, 4, 5]));
        assert_eq!(cluster.reassign(0, back), "ok");
        assert_eq!(cluster.partition().replicas, [1, 2, 3]);
        assert!(!cluster.partition().is_reassigning());
    }
    let resize = PartitionReassignment {
        topic: "t".to_owned(),
        partition: 0,
        replicas: Some(vec![1]),
        allow_replication_factor_change: false,
    };
    let results = cluster.host.call(ReassignPartitions(vec![resize]));
    assert_eq!(outcome(&results[0]), "InvalidReplicationFactor");
    // Only a new replica has all committed records.
    cluster.reassign(0, Some(&[1, 4, 5]));
    cluster.set_isr(&[1, 4]);
    cluster.kill(1);
    assert_eq!(cluster.reassign(0, None), "InvalidReplicaAssignment");
}

#[test]
fn replicas_are_spread_over_racks_and_brokers() {
    let mut cluster = Cluster::new(WITH_ELR, 0);
    for id in 0..6 {
        let mut call = cluster.new_process(id);
        call.registration.rack = Some(format!("rack-{}", id / 2));
        cluster.host.call(call).unwrap();
        cluster.beat(id, |_| {});
    }
    cluster.host.create(topic("t", 24, -1)).unwrap();
    let (mut shares, mut successors) = (BTreeMap::<_, usize>::new(), BTreeSet::new());
    for partition in &cluster.host.image.topics.by_name("t").unwrap().partitions {
        assert_eq!(partition.replicas.iter().map(|id| id / 2).collect::<BTreeSet<_>>().len(), 3);
        partition.replicas.iter().enumerate().for_each(|it| *shares.entry(it).or_default() += 1);
        successors.insert((partition.leader, partition.replicas[1]));
    }
    assert_eq!(shares.into_values().collect::<Vec<_>>(), [4; 18]);
    assert!(successors.len() >= 12, "{successors:?}");

    // A rack without active brokers still gets replicas, but no leaders.
    [0, 1, 2].into_iter().for_each(|id| cluster.kill(id));
    let topics = vec![NewPartitions { name: "t".to_owned(), count: 36, assignments: None }];
    assert_eq!(cluster.host.call(CreatePartitions { topics, validate_only: false })[0].1, Ok(()));
    for partition in &cluster.host.image.topics.by_name("t").unwrap().partitions[24..] {
        let mut replicas = partition.replicas.clone();
        replicas.sort_unstable();
        assert!(matches!(replicas[..], [0 | 1, 3, 4 | 5]), "{replicas:?}");
        assert!(partition.replicas[0] >= 3 && partition.isr.len() == 2);
    }
}

#[test]
fn the_default_replication_factor_is_not_lowered() {
    let error = Cluster::new(WITH_ELR, 2).host.create(topic("t", 1, -1)).unwrap_err();
    assert!(error.starts_with("InvalidReplicationFactor"), "{error}");
}

// KAFKA-14996
#[test]
fn only_the_calls_of_clients_are_limited_to_one_batch() {
    let mut cluster = Cluster::new(WITH_ELR, 2);
    let error = cluster.host.create(topic("t", i32::MAX, 2)).unwrap_err();
    assert!(error.starts_with("PolicyViolation"), "{error}");
    let count = i32::try_from(CALL_RECORDS_MAX).unwrap() + 10;
    cluster.host.create(topic("t", 100, 2)).unwrap();
    let topics = vec![NewPartitions { name: "t".to_owned(), count, assignments: None }];
    cluster.host.call(CreatePartitions { topics, validate_only: false });
    cluster.start(2, true);
    let partitions = (0..count).map(|index| cluster.isr_change(index, &[1, 2])).collect();
    let call = AlterPartitions { broker_id: 1, broker_epoch: cluster.epoch(1), partitions };
    assert!(cluster.host.call(call).unwrap().iter().all(Result::is_ok));

    let move_to_2 = |partition| PartitionReassignment {
        topic: "t".to_owned(),
        partition,
        replicas: Some(vec![2]),
        allow_replication_factor_change: true,
    };
    let results = cluster.host.call(ReassignPartitions((0..count).map(move_to_2).collect()));
    assert_eq!(results.iter().filter(|result| outcome(result) == "PolicyViolation").count(), 10);
}
