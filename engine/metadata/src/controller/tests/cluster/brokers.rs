//! Registrations, sessions, controlled shutdowns and log directories.

use millrace_formats::types::{NodeId, Uuid};

use super::{Cluster, SESSION_MS, WITH_ELR, WITHOUT_ELR, log_dir, outcome, topic};
use crate::controller::call::{
    AllocateProducerIds, AssignLogDir, CreatePartitions, NewPartitions, UnregisterBroker,
};
use crate::controller::cluster_calls::{
    AssignReplicasToDirs, BrokerHeartbeat, EndSession, JoinBroker, WriteNoOp,
};
use crate::features::{ELR_VERSION, METADATA_VERSION};
use crate::topics::{DIRECTORY_LOST, DIRECTORY_UNASSIGNED};

// KAFKA-13959
#[test]
fn a_broker_is_unfenced_when_it_has_applied_its_registration() {
    let mut cluster = Cluster::new(WITH_ELR, 0);
    let epoch = cluster.register(1, false).unwrap();
    assert_eq!(epoch, cluster.host.image.provenance.offset);
    cluster.host.call(WriteNoOp);
    let behind = cluster.beat(1, |call| call.metadata_offset = epoch - 1);
    assert!(behind.is_fenced && !behind.is_caught_up);
    let recovering = cluster.beat(1, |call| call.want_fence = true);
    assert!(recovering.is_fenced && recovering.is_caught_up);
    assert!(!cluster.beat(1, |call| call.metadata_offset = epoch).is_fenced);
    let written = cluster.host.batches_written;
    cluster.run(2 * SESSION_MS, &[1]);
    assert_eq!(cluster.host.batches_written, written, "an idle cluster writes nothing");
}

// KAFKA-16952
#[test]
fn a_process_keeps_its_epoch_and_state_when_it_registers_again() {
    let mut cluster = Cluster::new(WITH_ELR, 0);
    let call = cluster.new_process(1);
    let epoch = cluster.host.call(call.clone()).unwrap();
    cluster.beat(1, |_| {});
    cluster.create(&[1]);
    assert_eq!(cluster.host.call(call), Ok(epoch));
    assert!(!cluster.is_fenced(1));
    assert_eq!(cluster.state(), (1, vec![1], vec![]));
}

#[test]
fn another_process_can_register_only_when_the_previous_one_is_gone() {
    let mut cluster = Cluster::new(WITH_ELR, 1);
    let old = cluster.epoch(1);
    assert_eq!(outcome(&cluster.register(1, false)), "DuplicateBrokerRegistration");
    cluster.run(SESSION_MS + 100, &[]);
    cluster.start(1, false);
    cluster.start(1, true);
    let stale = BrokerHeartbeat { broker_id: 1, broker_epoch: old, ..BrokerHeartbeat::default() };
    assert_eq!(outcome(&cluster.host.call(stale)), "StaleBrokerEpoch");
    let stale = AllocateProducerIds { broker_id: 1, broker_epoch: old };
    assert_eq!(outcome(&cluster.host.call(stale)), "StaleBrokerEpoch");
    cluster.host.call(EndSession { broker_id: 1, broker_epoch: old });
    assert!(!cluster.is_fenced(1));
}

#[test]
fn invalid_registrations_change_nothing() {
    type Edit = fn(&mut JoinBroker);
    let mut cluster = Cluster::new(WITH_ELR, 1);
    let (invalid, unsupported) = ("InvalidRegistration", "UnsupportedVersion");
    let cases: [(Edit, &str); 11] = [
        // KAFKA-17305
        (|it| it.registration.features.retain(|range| range.name != *ELR_VERSION), unsupported),
        (|it| it.registration.features[0].max_supported_version = 29, unsupported),
        (|it| it.registration.features.retain(|range| range.name != *METADATA_VERSION), invalid),
        (|it| it.registration.broker_id = -2, invalid),
        (|it| it.registration.log_dirs.clear(), invalid),
        (|it| it.registration.log_dirs.push(DIRECTORY_LOST), invalid),
        (|it| it.registration.log_dirs.push(log_dir(1, 0)), invalid),
        (|it| it.registration.log_dirs.extend((5_000..7_000).map(Uuid)), invalid),
        (|it| it.registration.endpoints[0].security_protocol = 4, invalid),
        (|it| it.registration.rack = Some("r".repeat(40_000)), invalid),
        (|it| it.is_migrating_zk_broker = true, "BrokerNotRegistered"),
    ];
    let written = cluster.host.batches_written;
    for (index, (edit, expected)) in cases.into_iter().enumerate() {
        let mut call = cluster.new_process(2);
        edit(&mut call);
        assert_eq!(outcome(&cluster.host.call(call)), expected, "case {index}");
    }
    assert_eq!(cluster.host.batches_written, written);
}

// KAFKA-13173
#[test]
fn brokers_that_expire_together_all_leave_the_isr() {
    let mut cluster = Cluster::new(WITHOUT_ELR, 3);
    cluster.create(&[1, 2, 3]);
    cluster.run(SESSION_MS, &[3]);
    assert_eq!(cluster.state(), (1, vec![1, 2, 3], vec![]));
    cluster.tick_after(100);
    assert_eq!(cluster.state(), (3, vec![3], vec![]));
}

#[test]
fn a_broker_with_many_partitions_is_fenced_over_several_ticks() {
    let mut cluster = Cluster::new(WITH_ELR, 2);
    cluster.host.create(topic("t", 100, 2)).unwrap();
    let topics = vec![NewPartitions { name: "t".to_owned(), count: 10_010, assignments: None }];
    cluster.host.call(CreatePartitions { topics, validate_only: false });
    let in_sync = |cluster: &Cluster, id: NodeId| {
        let partitions = &cluster.host.image.topics.by_name("t").unwrap().partitions;
        partitions.iter().filter(|partition| partition.isr.contains(&id)).count()
    };
    cluster.run(SESSION_MS + 100, &[1]);
    assert_eq!((in_sync(&cluster, 2), cluster.is_fenced(2)), (10, false));
    assert_eq!(outcome(&cluster.register(2, false)), "DuplicateBrokerRegistration");
    cluster.tick_after(SESSION_MS);
    assert_eq!((in_sync(&cluster, 2), cluster.is_fenced(2)), (0, true));

    // A broker that is back in between leads its partitions again.
    cluster.kill(1);
    assert_eq!((in_sync(&cluster, 1), cluster.state().0), (10, -1));
    assert!(!cluster.beat(1, |_| {}).is_fenced);
    cluster.tick_after(100);
    assert_eq!((in_sync(&cluster, 1), cluster.state().0), (10_010, 1));
}

// KAFKA-15019
#[test]
fn a_stalled_controller_does_not_fence_live_brokers() {
    let mut cluster = Cluster::new(WITH_ELR, 2);
    cluster.run(1_000, &[]);
    cluster.tick_after(10 * SESSION_MS);
    cluster.tick_after(100);
    assert!(!cluster.is_fenced(1) && !cluster.is_fenced(2));
    // A silent broker is fenced even if all ticks are late.
    for _ in 0..4 {
        cluster.beat(1, |_| {});
        cluster.tick_after(10 * SESSION_MS);
    }
    assert!(!cluster.is_fenced(1) && cluster.is_fenced(2));
}

// KAFKA-18138
#[test]
fn a_broker_that_dies_during_a_failover_is_fenced() {
    let mut cluster = Cluster::new(WITH_ELR, 2);
    cluster.fail_over();
    cluster.run(SESSION_MS, &[1]);
    assert!(!cluster.is_fenced(2));
    cluster.run(100, &[1]);
    assert!(!cluster.is_fenced(1) && cluster.is_fenced(2));
}

// KAFKA-19130
#[test]
fn a_fenced_broker_can_register_right_after_a_failover() {
    let mut cluster = Cluster::new(WITH_ELR, 2);
    cluster.kill(2);
    cluster.fail_over();
    assert_eq!(outcome(&cluster.register(1, false)), "DuplicateBrokerRegistration");
    assert_eq!(outcome(&cluster.register(2, false)), "ok");
}

// KAFKA-14292
#[test]
fn a_controlled_shutdown_ends_when_the_active_brokers_know_the_new_leaders() {
    let mut cluster = Cluster::new(WITH_ELR, 3);
    cluster.create(&[1, 2, 3]);
    let ask = |cluster: &mut Cluster| cluster.beat(1, |call| call.want_shut_down = true);
    let first = ask(&mut cluster);
    assert!(!first.should_shut_down && !first.is_fenced);
    assert_eq!(cluster.state(), (2, vec![2, 3], vec![]));
    let offset = cluster.host.image.provenance.offset;
    for (id, applied) in [(2, offset), (3, offset - 1), (3, offset)] {
        cluster.host.call(WriteNoOp);
        assert!(!ask(&mut cluster).should_shut_down);
        cluster.beat(id, |call| call.metadata_offset = applied);
    }
    assert!(ask(&mut cluster).should_shut_down && cluster.is_fenced(1));
    assert!(ask(&mut cluster).should_shut_down, "the first reply may be lost");
    cluster.start(1, false);
    assert!(cluster.host.image.cluster.is_active(1));
    assert!(ask(&mut cluster).should_shut_down, "it leads nothing");
}

#[test]
fn an_unregistered_broker_leaves_its_partitions() {
    let mut cluster = Cluster::new(WITH_ELR, 2);
    cluster.create(&[1, 2]);
    cluster.host.call(UnregisterBroker { broker_id: 1 }).unwrap();
    assert_eq!(cluster.state(), (2, vec![2], vec![]));
    assert_eq!(outcome(&cluster.register(1, false)), "ok");
}

fn assign(cluster: &mut Cluster, broker_id: NodeId, partition: i32, log_dir: Uuid) -> String {
    let replicas = vec![AssignLogDir { partition: cluster.at(partition), log_dir }];
    let call = AssignReplicasToDirs { broker_id, broker_epoch: cluster.epoch(broker_id), replicas };
    outcome(&cluster.host.call(call).and_then(|mut results| results.remove(0)))
}

#[test]
fn replicas_in_failed_directories_neither_lead_nor_stay_in_sync() {
    let mut cluster = Cluster::new(WITHOUT_ELR, 4);
    cluster.create(&[1, 2, 3]);
    assert_eq!(cluster.partition().directories, [DIRECTORY_UNASSIGNED; 3]);
    assert_eq!(assign(&mut cluster, 4, 0, log_dir(4, 0)), "NotReplica");
    assert_eq!(assign(&mut cluster, 1, 9, log_dir(1, 0)), "UnknownTopicOrPartition");
    for id in [1, 3] {
        assert_eq!(assign(&mut cluster, id, 0, log_dir(id, 0)), "ok");
    }
    cluster.beat(1, |call| call.offline_log_dirs = vec![log_dir(1, 1)]);
    assert_eq!(cluster.state(), (1, vec![1, 2, 3], vec![]));
    let all_failed = cluster.beat(1, |call| call.offline_log_dirs = vec![log_dir(1, 0)]);
    assert!(all_failed.is_fenced);
    assert_eq!(assign(&mut cluster, 2, 0, DIRECTORY_LOST), "ok");
    assert_eq!(cluster.state(), (3, vec![3], vec![]));
    cluster.kill(3);
    assert!(!cluster.beat(3, |call| call.offline_log_dirs = vec![log_dir(3, 0)]).is_fenced);
    assert_eq!(cluster.state(), (-1, vec![3], vec![]));
}

#[test]
fn a_broker_with_only_cordoned_directories_gets_no_replicas() {
    let mut cluster = Cluster::new(WITH_ELR, 2);
    let cordon = |cluster: &mut Cluster, indexes: [u32; 2]| {
        let dirs = indexes.map(|index| log_dir(1, index)).to_vec();
        cluster.beat(1, |call| call.cordoned_log_dirs = Some(dirs));
        cluster.host.batches_written
    };
    assert_eq!(cordon(&mut cluster, [0, 1]), cordon(&mut cluster, [1, 0]));
    assert!(cluster.host.create(topic("t", 1, 2)).unwrap_err().contains("only 1 broker(s)"));
    cluster.host.create(topic("t", 1, 1)).unwrap();
    assert_eq!(cluster.partition().replicas, [2]);
}

#[test]
fn cordon_lasts_while_its_broker_recovers() {
    let mut cluster = Cluster::new(WITH_ELR, 2);
    cluster.beat(1, |call| call.cordoned_log_dirs = Some(vec![log_dir(1, 0), log_dir(1, 1)]));
    cluster.kill(1);
    let mut call = cluster.new_process(1);
    call.flushed_broker_epoch = Some(cluster.epoch(1));
    cluster.host.call(call).unwrap();
    assert!(cluster.host.create(topic("t", 1, 2)).unwrap_err().contains("only 1 broker(s)"));
    cluster.beat(1, |call| call.cordoned_log_dirs = Some(Vec::new()));
    cluster.host.create(topic("t", 1, 2)).unwrap();
}
