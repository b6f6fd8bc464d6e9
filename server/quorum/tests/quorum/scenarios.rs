//! Mistakes of operators, and single failures.

use std::path::Path;

use millrace_controller::{QuorumSettings, Role};
use millrace_engine::boot::refused_node::REFUSAL_FILE;
use millrace_io::sim::{Fault, FaultRule, OpKind};
use millrace_metadata::controller::acls::CreateAcls;
use millrace_metadata::record::AccessControlEntry;

use crate::cluster::{CLUSTER_ID, Cluster, DIR, LOG_DIR, at_each_change, running, settings};
use crate::network::address;

const OTHER_CLUSTER_ID: &str = "q1Sh-9_ISia_zwGINzRvyQ";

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
    let with_log = cluster.failure_of(3);
    cluster.lose(3, DIR);
    for message in [with_log, cluster.failure_of(3)] {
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
        let message = cluster.failure_of(id + 3);
        let mut tree = cluster.machines[&(id + 3)].sim.copy_tree(Path::new(DIR));
        tree.retain(|_, file| file.is_some());
        assert!(tree.keys().eq([&Path::new(LOG_DIR).join(REFUSAL_FILE)]));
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
    cluster.edit_last_segment(3, |bytes| bytes[100] ^= 1);
    let damaged = cluster.machines[&3].sim.disk_fingerprint();
    let message = cluster.failure_of(3);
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
    cluster.lose(1, LOG_DIR);
    cluster.start(1);
    // The batches after the snapshot follow within milliseconds.
    for _ in 0..10_000 {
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

#[test]
fn a_power_cut_at_any_moment_does_not_prevent_the_founding() {
    for host in [1, 2] {
        at_each_change(|changes| {
            let bootstrap_servers: Vec<_> = (1..=3).map(address).collect();
            let unformatted = |id| QuorumSettings {
                bootstrap_servers: bootstrap_servers.clone(),
                ..settings(id, 0)
            };
            let mut cluster = Cluster::new(changes, (1..=3).map(unformatted));
            cluster.start_all();
            let was_cut = cluster.restart_after(host, changes, |it| it.status(host).is_loaded);
            cluster.check_convergence();
            was_cut
        });
    }
}

/// Before that, it would authorize requests with old ACLs.
#[test]
fn a_new_node_is_loaded_only_with_all_that_was_committed() {
    let joining = QuorumSettings { bootstrap_servers: vec![address(1)], ..settings(4, 0) };
    let (mut cluster, _) = running([joining]);
    let acknowledged = cluster.ledger.borrow().topics.len();
    cluster.start(4);
    let mut had_old_snapshot = false;
    for _ in 0..10_000 {
        let status = cluster.status(4);
        if status.is_loaded {
            break;
        }
        had_old_snapshot |= status.high_watermark > 0;
        cluster.run_for(1);
    }
    assert!(had_old_snapshot && cluster.image(4).topics.iter().count() >= acknowledged);
}

/// A new leader fences the broker of the lost one with less evidence.
#[test]
fn a_lost_leader_is_forgotten_at_the_election_after_the_next() {
    let (mut cluster, first) = running([]);
    cluster.kill(first);
    cluster.wait_for_writes(1);
    let second = cluster.leader().expect("it has acknowledged a write");
    assert_eq!(cluster.status(second).lost_leader, Some(first));
    cluster.start(first);
    cluster.wait_for_writes(5);
    cluster.isolate(second);
    cluster.wait_for("another leader", |it| it.leader().is_some_and(|id| id != second));
    cluster.wait_for_writes(2);
    assert_eq!(cluster.status(6 - first - second).lost_leader, None);
}

/// Makes the leader write more than 1 MiB of metadata. Returns whether that was acknowledged.
fn write_much(cluster: &mut Cluster, round: usize) -> bool {
    cluster.wait_for("a leader", |it| it.leader().is_some());
    let entry = |number: usize| AccessControlEntry {
        resource_type: 2,
        resource_name: format!("{round}-{number}-{}", "x".repeat(30_000)).into(),
        pattern_type: 3,
        principal: "User:a".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
        ..Default::default()
    };
    let call = CreateAcls((0..40).map(entry).collect());
    let leader = cluster.leader().expect("there is one");
    let reply = cluster.on(leader, async |quorum| quorum.call(call).await);
    reply.is_ok_and(|results| results.iter().all(Result::is_ok))
}

#[test]
fn a_large_snapshot_arrives_over_a_slow_link_despite_a_restart_of_its_receiver() {
    let eager = |id| {
        let mut settings = settings(id, 3);
        settings.snapshots.record_bytes_max = 1 << 20;
        settings
    };
    let mut cluster = Cluster::new(0, (1..=3).map(eager));
    cluster.start_all();
    cluster.wait_for_writes(1);
    cluster.kill(3);
    assert!((0..3).all(|round| write_much(&mut cluster, round)));
    cluster.network.slow.set(Some((3, 100)));
    cluster.start(3);
    cluster.run_for(8_000);
    assert!(cluster.image(3).access.acls.is_empty(), "the snapshot is still on its way");
    cluster.cut_power(3);
    cluster.start(3);
    cluster.check_convergence();
}

#[test]
fn the_others_go_on_when_the_leader_has_used_up_its_reserve() {
    let (mut cluster, leader) = running([]);
    cluster.machines[&leader].sim.set_disk_capacity(Some(0));
    for round in 0..8 {
        write_much(&mut cluster, round);
    }
    cluster.wait_for_writes(3);
    assert!(cluster.leader().is_some_and(|id| id != leader));
    cluster.machines[&leader].sim.set_disk_capacity(None);
    cluster.check_convergence();
}
