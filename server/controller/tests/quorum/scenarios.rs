//! Mistakes of operators, and single failures.

use std::path::Path;

use millrace_controller::{QuorumSettings, Role};
use millrace_engine::boot::METADATA_DIR;
use millrace_engine::io::sim::{Fault, FaultRule, FileCopy, OpKind};
use millrace_formats::types::NodeId;

use crate::cluster::{Cluster, DIR, LOG_DIR, settings};
use crate::network::address;

const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";
const OTHER_CLUSTER_ID: &str = "q1Sh-9_ISia_zwGINzRvyQ";

/// Three voters that have committed some topics, beside other machines that are not started. Returns the leader too.
fn running(others: impl IntoIterator<Item = QuorumSettings>) -> (Cluster, NodeId) {
    let voter = |id| QuorumSettings { cluster_id: Some(CLUSTER_ID.to_owned()), ..settings(id, 3) };
    let mut cluster = Cluster::new(0, (1..=3).map(voter).chain(others));
    (1..=3).for_each(|host| cluster.start(host));
    cluster.wait_for_writes(10);
    let leader = cluster.leader().expect("it has acknowledged writes");
    (cluster, leader)
}

/// Starts a controller that has to fail, and ends it. Returns its message.
fn failure_of(cluster: &mut Cluster, host: NodeId) -> String {
    cluster.start(host);
    cluster.wait_for("a failure", |cluster| cluster.ledger.borrow().failures.contains_key(&host));
    cluster.kill(host);
    cluster.ledger.borrow_mut().failures.remove(&host).expect("it has failed")
}

fn check_nothing_is_founded(cluster: &mut Cluster) {
    cluster.run_for(6_000);
    for status in cluster.hosts().into_iter().map(|host| cluster.status(host)) {
        assert_eq!((status.role, status.cluster_id, status.log_end), (Role::Unattached, None, 0));
    }
}

#[test]
fn a_cluster_is_founded_only_by_all_voters() {
    let mut cluster = Cluster::new(0, (1..=3).map(|id| settings(id, 3)));
    cluster.start(1);
    cluster.start(2);
    check_nothing_is_founded(&mut cluster);
    cluster.start(3);
    cluster.check_convergence();
}

#[test]
fn a_cluster_is_founded_only_when_the_lists_agree() {
    let mut cluster = Cluster::new(0, [settings(1, 2), settings(2, 3), settings(3, 3)]);
    cluster.start_all();
    check_nothing_is_founded(&mut cluster);
    cluster.kill(1);
    cluster.machine(1).settings = settings(1, 3);
    cluster.start(1);
    cluster.check_convergence();
}

#[test]
fn two_empty_voters_do_not_replace_a_cluster() {
    let (mut cluster, _) = running([]);
    cluster.kill(3);
    for host in [1, 2] {
        cluster.lose(host, DIR);
        cluster.start(host);
    }
    check_nothing_is_founded(&mut cluster);
}

#[test]
fn a_wrong_cluster_id_is_refused() {
    let (mut cluster, _) = running([]);
    cluster.kill(3);
    cluster.machine(3).settings.cluster_id = Some(OTHER_CLUSTER_ID.to_owned());
    let with_log = failure_of(&mut cluster, 3);
    cluster.lose(3, DIR);
    for message in [with_log, failure_of(&mut cluster, 3)] {
        assert!(message.contains(CLUSTER_ID) && message.contains(OTHER_CLUSTER_ID), "{message}");
    }
    cluster.check_convergence();
}

#[test]
fn a_second_node_with_the_id_of_a_running_voter_stops() {
    let namesake = |node_id| {
        let bootstrap_servers = (1..=3).map(address).collect();
        QuorumSettings { node_id, bootstrap_servers, ..settings(node_id + 3, 0) }
    };
    let (mut cluster, leader) = running((1..=3).map(namesake));
    let voters = cluster.status(leader).voters;
    for id in 1..=3 {
        let message = failure_of(&mut cluster, id + 3);
        assert!(
            message.contains(&format!("another running controller has node.id={id}")),
            "{message}"
        );
    }
    cluster.check_convergence();
    assert_eq!(cluster.status(leader).voters, voters);
}

#[test]
fn a_damaged_segment_is_refused_and_can_be_copied_again() {
    let (mut cluster, _) = running([]);
    cluster.run_for(2_000);
    cluster.kill(3);
    let sim = &cluster.machines[&3].sim;
    let mut tree = sim.copy_tree(Path::new(DIR));
    let segment = tree.iter_mut().rfind(|(path, _)| path.extension().is_some_and(|it| it == "log"));
    let file = segment.and_then(|(_, file)| file.as_mut()).expect("there is a segment");
    let mut bytes = file.written_bytes();
    bytes[100] ^= 1;
    *file = FileCopy::new(&bytes);
    sim.replace_tree(Path::new(DIR), &tree).expect("it is replaced");
    let damaged = sim.disk_fingerprint();
    let message = failure_of(&mut cluster, 3);
    assert!(message.contains("missing or corrupt"), "{message}");
    assert_eq!(cluster.machines[&3].sim.disk_fingerprint(), damaged);

    // The remedy in the message.
    cluster.lose(3, LOG_DIR);
    cluster.start(3);
    cluster.wait_for("a vote", |it| {
        (it.status(3).role, it.status(3).voters.len()) == (Role::Follower, 3)
    });
    cluster.check_convergence();
}

#[test]
fn full_disks_cause_no_election() {
    let small = |id| {
        let mut settings = settings(id, 3);
        (settings.snapshots.record_bytes_max, settings.segment_bytes) = (1_000, 1_000);
        settings
    };
    let mut cluster = Cluster::new(0, (1..=3).map(small));
    cluster.start_all();
    cluster.wait_for_writes(10);
    let leaders = cluster.ledger.borrow().leaders.clone();
    cluster.machines.values().for_each(|machine| machine.sim.set_disk_capacity(Some(0)));
    cluster.wait_for_writes(30);
    cluster.machines.values().for_each(|machine| machine.sim.set_disk_capacity(None));
    cluster.wait_for_writes(10);
    assert_eq!(cluster.ledger.borrow().leaders, leaders);
    (1..=3).for_each(|host| cluster.cut_power(host));
    cluster.start_all();
    cluster.check_convergence();
}

/// KAFKA-15489: brokers that still reach it must not keep it as their controller.
#[test]
fn an_isolated_leader_resigns() {
    let (mut cluster, leader) = running([]);
    let cuts = (1..=3).flat_map(|host| [(host, leader), (leader, host)]);
    cluster.network.cuts.borrow_mut().extend(cuts);
    cluster.run_for(2 * cluster.machines[&leader].settings.leader_timeout_ms + 500);
    let status = cluster.status(leader);
    assert_eq!((status.is_active, status.leader_id), (false, None));
    cluster.wait_for_writes(3);
    let leaders = cluster.ledger.borrow().leaders.clone();
    cluster.network.cuts.take();
    cluster.check_convergence();
    assert_eq!(cluster.ledger.borrow().leaders, leaders, "its return causes no election");
}

/// The observer reconnects before the new epoch begins, and then has no reason to send a request.
#[test]
fn an_observer_is_served_again_after_a_restart_of_the_leader() {
    let observer = QuorumSettings {
        bootstrap_servers: vec![address(1)],
        auto_join: Some(false),
        ..settings(2, 0)
    };
    let mut cluster = Cluster::new(0, [settings(1, 1), observer]);
    cluster.start_all();
    cluster.wait_for_writes(10);
    cluster.wait_for("the observer", |cluster| cluster.status(2).leader_id == Some(1));
    cluster.machine(2).is_paused = true;
    cluster.kill(1);
    let stall = FaultRule::Next(OpKind::Write, String::new(), Fault::Stall(200_000_000));
    cluster.machine(1).sim.add_fault(stall);
    cluster.start(1);
    cluster.wait_for("the restart", |cluster| cluster.process(1).is_some());
    assert!(!cluster.status(1).is_active);
    cluster.machine(2).is_paused = false;
    cluster.check_convergence();
    assert_eq!(cluster.status(2).role, Role::Observer);
}

#[test]
fn a_former_only_voter_does_not_lead_with_an_old_snapshot() {
    let joining = |id| QuorumSettings { bootstrap_servers: vec![address(1)], ..settings(id, 0) };
    let mut cluster = Cluster::new(0, [settings(1, 1), joining(2), joining(3)]);
    cluster.start(1);
    cluster.wait_for_writes(10);
    [2, 3].into_iter().for_each(|host| cluster.start(host));
    cluster.wait_for("three voters", |it| (1..=3).all(|host| it.status(host).voters.len() == 3));
    cluster.kill(1);
    cluster.lose(1, &format!("{DIR}/{METADATA_DIR}"));
    cluster.start(1);
    cluster.wait_for("the admission", |cluster| cluster.status(1).role == Role::Observer);
    // The batches after the snapshot follow within milliseconds.
    for _ in 0..5_000 {
        if cluster.status(1).high_watermark == 0 {
            cluster.run_for(1);
        }
    }
    cluster.network.cuts.borrow_mut().extend([(2, 1), (3, 1), (1, 2), (1, 3)]);
    cluster.run_for(10_000);
    let status = cluster.status(1);
    assert_eq!((status.voters.len(), status.role), (1, Role::Follower));
    cluster.network.cuts.borrow_mut().clear();
    cluster.check_convergence();
}
