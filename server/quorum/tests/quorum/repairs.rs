//! What operators do to disks and addresses.

use std::path::Path;

use millrace_controller::{Address, QuorumSettings, Role};
use millrace_formats::types::NodeId;
use millrace_io::sim::{Fault, FaultRule, FileCopy, OpKind};
use millrace_metadata::bootstrap::BOOTSTRAP_FILE;
use millrace_metadata::{MetadataImage, snapshot};

use crate::cluster::{Cluster, DIR, running, settings};
use crate::network::address;

/// The settings of a node of a dynamic quorum on a machine.
fn dynamic(node_id: NodeId, host: NodeId) -> QuorumSettings {
    QuorumSettings {
        node_id,
        bootstrap_servers: (1..=3).map(address).collect(),
        ..settings(host, 0)
    }
}

#[test]
fn a_leader_whose_disk_hangs_gives_way() {
    let (mut cluster, leader) = running([]);
    let hang = FaultRule::Next(OpKind::Sync, String::new(), Fault::Stall(30_000_000_000));
    cluster.machine(leader).sim.add_fault(hang);
    cluster.wait_for_writes(3);
    assert!(cluster.leader() != Some(leader));
    cluster.wait_for("the stall to be reported", |it| !it.status(leader).is_dependable);
    cluster.check_convergence();
    assert!(cluster.status(leader).is_dependable);
}

#[test]
fn a_copy_of_a_running_voter_stops_and_changes_nothing() {
    for id in 1..=3 {
        let mut cluster =
            Cluster::new(0, (1..=3).map(|id| dynamic(id, id)).chain([dynamic(id, 4)]));
        (1..=3).for_each(|host| cluster.start(host));
        cluster.wait_for_writes(5);
        cluster.install(4, &cluster.machines[&id].sim.copy_tree(Path::new(DIR)));
        cluster.wait_for_writes(5);
        let before = cluster.status(id);
        let message = cluster.failure_of(4);
        assert!(message.contains("a directory of its own"), "{message}");
        cluster.check_convergence();
        assert_eq!(
            (cluster.status(id).epoch, cluster.status(id).voters),
            (before.epoch, before.voters)
        );
    }
}

#[test]
fn a_copy_that_starts_before_its_original_stops() {
    let copy = QuorumSettings { endpoints: settings(4, 0).endpoints, ..settings(3, 3) };
    let (mut cluster, _) = running([copy]);
    cluster.kill(3);
    cluster.install(4, &cluster.machines[&3].sim.copy_tree(Path::new(DIR)));
    cluster.start(4);
    cluster.run_for(3_000);
    cluster.start(3);
    let message = cluster.failure_of(4);
    assert!(message.contains("a directory of its own"), "{message}");
    cluster.check_convergence();
}

#[test]
fn a_formatted_voter_gets_its_place_back_after_a_start_without_its_disk() {
    let mut cluster = Cluster::new(0, (1..=3).map(|id| dynamic(id, id)));
    cluster.start_all();
    cluster.wait_for_writes(5);
    let leader = cluster.leader().expect("it has acknowledged writes");
    let (host, voters) = (leader % 3 + 1, cluster.status(leader).voters);
    cluster.kill(host);
    let mut disk = cluster.machines[&host].sim.copy_tree(Path::new(DIR));
    let format = snapshot::write(&MetadataImage::default(), &[], 0).expect("it is empty");
    disk.insert(Path::new(DIR).join(BOOTSTRAP_FILE), Some(FileCopy::new(&format)));
    cluster.lose(host, DIR);
    cluster.start(host);
    cluster.wait_for("readiness", |it| it.status(host).is_loaded && it.status(host).is_dependable);
    let replaced = cluster.status(host).voters;
    assert!(replaced.len() == 3 && replaced != voters, "it is ready only as a voter");
    cluster.kill(host);
    cluster.install(host, &disk);
    cluster.start(host);
    cluster.wait_for("the first voters", |it| it.status(leader).voters == voters);
    cluster.check_convergence();
}

#[test]
fn addresses_that_lead_only_to_the_node_itself_found_nothing() {
    let dynamic = QuorumSettings { bootstrap_servers: vec![address(1)], ..settings(1, 0) };
    let voters = (1..=3).map(|id| (id, Address { port: 9000 + id as u16, ..address(2) })).collect();
    let mut cluster = Cluster::new(0, [dynamic, QuorumSettings { voters, ..settings(2, 0) }]);
    cluster.start_all();
    cluster.run_for(6_000);
    assert_eq!([1, 2].map(|host| cluster.status(host).role), [Role::Unattached; 2]);
}

#[test]
fn a_voter_that_the_leader_cannot_reach_is_unreachable_although_it_calls() {
    let mut cluster = Cluster::new(0, (1..=3).map(|id| settings(id, 3)).chain([dynamic(3, 4)]));
    (1..=3).for_each(|host| cluster.start(host));
    cluster.wait_for_writes(5);
    // Node 3 moves, but the others still have its old address.
    cluster.kill(3);
    cluster.install(4, &cluster.machines[&3].sim.copy_tree(Path::new(DIR)));
    cluster.start(4);
    cluster.run_for(10_000);
    assert_eq!(cluster.status(cluster.leader().expect("two voters run")).unreachable_voters, 1);
}

#[test]
fn brokers_get_the_addresses_of_a_static_quorum_and_not_the_advertised_ones() {
    let misadvertised =
        |id| QuorumSettings { endpoints: settings(8, 0).endpoints, ..settings(id, 3) };
    let mut cluster = Cluster::new(0, (1..=3).map(misadvertised));
    cluster.start_all();
    cluster.check_convergence();
    let voters = cluster.status(1).voters;
    assert_eq!(voters.iter().map(|it| &*it.endpoints[0].host).collect::<Vec<_>>(), ["1", "2", "3"]);
}
