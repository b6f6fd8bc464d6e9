//! Copies of disks, empty disks and reused addresses must not pass for the original.

use std::path::Path;
use std::sync::Arc;

use millrace_controller::{QuorumSettings, Role};
use millrace_engine::boot::refused_node::REFUSAL_FILE;
use millrace_engine::log::meta_properties::META_PROPERTIES;
use millrace_formats::record::control::{ControlRecord, Voter};
use millrace_formats::types::NodeId;
use millrace_io::sim::{FileCopy, TreeCopy};
use millrace_metadata::bootstrap::BOOTSTRAP_FILE;
use millrace_metadata::image::Provenance;
use millrace_metadata::quorum_state::{QUORUM_STATE, QuorumState};
use millrace_metadata::record::Endpoint;
use millrace_metadata::snapshot::{self, SnapshotId};
use millrace_protocol::messages::RemoveRaftVoterRequest;

use crate::clients::{BROKER, fetch_request, join_request};
use crate::cluster::{CLUSTER_ID, Cluster, DIR, LISTENER, LOG_DIR, running, settings};
use crate::kafka::{directory, voter};
use crate::network::address;

/// The settings of a node on a machine that knows the addresses of these machines.
fn among(node_id: NodeId, host: NodeId, hosts: &[NodeId]) -> QuorumSettings {
    let bootstrap_servers = hosts.iter().copied().map(address).collect();
    QuorumSettings { node_id, bootstrap_servers, ..settings(host, 0) }
}

/// Three voters that also list the machines in `spare`.
fn original(spare: &[NodeId]) -> Cluster {
    let hosts = [&[1, 2, 3], spare].concat();
    let configure = |id, hosts: &[NodeId]| QuorumSettings {
        cluster_id: Some(CLUSTER_ID.to_owned()),
        ..among(id, id, hosts)
    };
    let mut cluster = Cluster::new(0, (1..=3).map(|id| configure(id, &[1, 2, 3])));
    cluster.start_all();
    cluster.wait_for_writes(5);
    for id in 1..=3 {
        cluster.stop(id);
        cluster.machine(id).settings = configure(id, &hosts);
        cluster.start(id);
        cluster.wait_for_writes(5);
    }
    cluster.run_for(2_000);
    cluster
}

fn add_file(tree: &mut TreeCopy, dir: &str, name: &str, bytes: &[u8]) {
    tree.insert(dir.into(), None);
    tree.insert(Path::new(dir).join(name), Some(FileCopy::new(bytes)));
}

/// The directory of a node after `restore`, and perhaps after `recover-quorum` on a machine.
fn restored(cluster: &Cluster, id: NodeId, recovered_on: Option<NodeId>) -> TreeCopy {
    let (mut tree, mut image) = (directory(id, None), Arc::unwrap_or_clone(cluster.image(id)));
    let mut voters = cluster.status(id).voters;
    let key = voters.iter().find(|voter| voter.key.id == id).expect("it is a voter").key;
    let meta = Path::new(DIR).join(META_PROPERTIES);
    tree.insert(meta.clone(), disk(cluster, id).remove(&meta).flatten());
    if let Some(host) = recovered_on {
        image.provenance.offset += Provenance::RECOVERY_MARGIN;
        image.provenance.epoch += 1_000_000;
        Arc::make_mut(&mut image.cluster).controllers.clear();
        voters = vec![Voter { key, ..voter(host) }];
        let state = QuorumState { epoch: image.provenance.epoch, ..QuorumState::default() };
        add_file(&mut tree, LOG_DIR, QUORUM_STATE, state.to_json(true).as_bytes());
    }
    let quorum = [ControlRecord::KraftVersion(1), ControlRecord::KraftVoters(voters)];
    let bytes = snapshot::write(&image, &quorum, 1).expect("it is valid");
    add_file(&mut tree, LOG_DIR, &SnapshotId::from_image(&image).file_name(), &bytes);
    tree
}

pub fn disk(cluster: &Cluster, host: NodeId) -> TreeCopy {
    cluster.machines[&host].sim.copy_tree(Path::new(DIR))
}

fn start_stranger(cluster: &mut Cluster, host: NodeId, settings: QuorumSettings, disk: &TreeCopy) {
    cluster.add_stranger(host, settings);
    cluster.install(host, disk);
    cluster.start(host);
}

fn has_called_original(cluster: &Cluster) -> bool {
    cluster.network.calls.borrow().iter().any(|(from, to)| *from > 10 && *to <= 3)
}

/// Ends the strangers, and checks that the first three machines are still the voters, with all metadata.
fn check_unharmed(cluster: &mut Cluster, before: &[Voter]) {
    cluster.run_for(12_000);
    cluster.check_no_failure();
    cluster.hosts().into_iter().filter(|host| *host > 3).for_each(|host| cluster.kill(host));
    cluster.check_convergence();
    assert_eq!(cluster.status(1).voters, before);
}

#[test]
fn a_recovered_copy_neither_calls_nor_stops_the_original() {
    // The original may still list the address that the copy has got.
    for spare in [&[][..], &[11]] {
        let mut cluster = original(spare);
        let voters = cluster.status(1).voters;
        for (id, recovered_on) in [(1, Some(11)), (2, None), (3, None)] {
            let copy = restored(&cluster, id, recovered_on);
            start_stranger(&mut cluster, 10 + id, among(id, 10 + id, &[11, 12, 13]), &copy);
        }
        cluster.wait_for("the copy", |it| it.status(11).voters.len() == 3);
        check_unharmed(&mut cluster, &voters);
        assert!(!has_called_original(&cluster));
    }
}

#[test]
fn a_recovered_copy_admits_no_broker_while_those_of_the_original_have_sessions() {
    let mut cluster = original(&[]);
    let (copy, mut settings) = (restored(&cluster, 1, Some(11)), among(1, 11, &[11]));
    settings.cluster.session_timeout_ms = 5_000;
    start_stranger(&mut cluster, 11, settings, &copy);
    cluster.wait_for("the copy", |it| it.status(11).is_active);
    let join = |cluster: &mut Cluster| {
        cluster.on(11, async |quorum| {
            let reply = quorum.call(Box::new(join_request(BROKER + 1))).await;
            (quorum.inherited_brokers(), reply.is_ok_and(|epoch| epoch.is_ok()))
        })
    };
    assert_eq!(join(&mut cluster), (vec![BROKER], false));
    cluster.run_for(6_000);
    assert_eq!(join(&mut cluster), (Vec::new(), true));
}

#[test]
fn clones_of_two_voters_never_call_the_original() {
    let mut cluster = original(&[]);
    let voters = cluster.status(1).voters;
    for id in [1, 2] {
        let clone = disk(&cluster, id);
        start_stranger(&mut cluster, 10 + id, among(id, 10 + id, &[11, 12]), &clone);
    }
    for _ in 0..2 {
        cluster.wait_for("the clones", |it| it.status(11).is_active || it.status(12).is_active);
        cluster.run_for(3_000);
        // Their log has their own addresses now, beside that of the third original.
        for host in [11, 12] {
            cluster.cut_power(host);
            cluster.start(host);
        }
    }
    check_unharmed(&mut cluster, &voters);
    assert!(!has_called_original(&cluster));
}

#[test]
fn a_clone_that_has_run_elsewhere_does_not_make_the_original_abstain() {
    let mut cluster = original(&[]);
    let leader = cluster.leader().expect("it has acknowledged writes");
    for id in 1..=3 {
        let clone = disk(&cluster, id);
        start_stranger(&mut cluster, 10 + id, among(id, 10 + id, &[11, 12, 13]), &clone);
    }
    cluster.wait_for("the clones", |it| (11..=13).any(|host| it.status(host).is_active));
    cluster.run_for(5_000);
    (11..=13).for_each(|host| cluster.kill(host));
    // One follower does not hear the other, so it cannot tell that this is a copy.
    let (cloned, called) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.machine(10 + cloned).settings = among(cloned, 10 + cloned, &[called]);
    cluster.network.cuts.borrow_mut().extend([(10 + cloned, leader), (10 + cloned, cloned)]);
    cluster.start(10 + cloned);
    cluster.run_for(3_000);
    cluster.kill(10 + cloned);
    cluster.run_for(3_000);
    assert!((1..=3).all(|host| cluster.status(host).is_dependable));
    cluster.kill(leader);
    cluster.wait_for_writes(3);
}

#[test]
fn voters_with_a_further_listener_elect_a_leader_without_their_bootstrap_server() {
    let mut cluster = original(&[]);
    let leader = cluster.leader().expect("it has acknowledged writes");
    for host in (1..=3).filter(|host| *host != leader) {
        cluster.stop(host);
        let changed = &mut cluster.machine(host).settings;
        changed.bootstrap_servers = vec![address(leader)];
        let further = Endpoint { name: "FURTHER".into(), port: 1, ..changed.endpoints[0].clone() };
        changed.endpoints.push(further);
        cluster.start(host);
        cluster.run_for(3_000);
    }
    cluster.kill(leader);
    cluster.wait_for_writes(5);
}

#[test]
fn a_recovery_beside_a_quorum_with_a_leader_stays_refused() {
    let mut cluster = original(&[]);
    let (voters, recovered) = (cluster.status(1).voters, restored(&cluster, 3, Some(3)));
    cluster.kill(3);
    cluster.wait_for_writes(3);
    cluster.install(3, &recovered);
    let message = cluster.failure_of(3);
    assert!(message.contains("no recovery is needed"), "{message}");
    cluster.isolate(3);
    assert!(cluster.failure_of(3).contains("an earlier start was refused"));
    check_unharmed(&mut cluster, &voters);
}

#[test]
fn replaced_voters_stay_refused_while_the_recovered_one_is_down() {
    let mut cluster = original(&[]);
    let recovered = restored(&cluster, 3, Some(3));
    (1..=3).for_each(|host| cluster.kill(host));
    cluster.install(3, &recovered);
    cluster.start(3);
    cluster.wait_for("the recovery", |it| it.status(3).is_active);
    assert!([1, 2].iter().all(|host| cluster.failure_of(*host).contains("a later history")));
    cluster.kill(3);
    assert!([1, 2].iter().all(|host| cluster.failure_of(*host).contains("an earlier start")));
    cluster.start(3);
    for host in [1, 2] {
        cluster.lose(host, LOG_DIR);
        cluster.start(host);
    }
    cluster.wait_for("three voters", |it| it.status(3).voters.len() == 3);
}

#[test]
fn replaced_voters_elect_no_leader_beside_a_survivor_that_does_not_list_them() {
    let mut cluster = original(&[]);
    let recovered = restored(&cluster, 3, Some(3));
    (1..=3).for_each(|host| cluster.kill(host));
    cluster.install(3, &recovered);
    cluster.machine(3).settings = among(3, 3, &[3]);
    cluster.start(3);
    cluster.wait_for("the recovery", |it| it.status(3).is_active);
    cluster.run_for(3_000);
    cluster.cut_power(3);
    cluster.start(3);
    cluster.wait_for("the restart", |it| it.status(3).is_active);
    let leaders = cluster.ledger.borrow().leaders.clone();
    cluster.start_all();
    cluster.run_for(3_000);
    let ledger = cluster.ledger.borrow();
    assert!([1, 2].iter().all(|host| ledger.failures[host].contains("a later history")));
    assert_eq!(ledger.leaders, leaders);
}

#[test]
fn a_copy_at_the_address_of_a_stopped_voter_does_not_stop_the_others() {
    for is_survivor in [false, true] {
        let mut cluster = original(&[]);
        let voters = cluster.status(1).voters;
        let recovered = restored(&cluster, 1, Some(11));
        let copy = restored(&cluster, 3, is_survivor.then_some(3));
        cluster.kill(3);
        cluster.wait_for_writes(3);
        if is_survivor {
            cluster.install(3, &copy);
            cluster.machine(3).settings = among(3, 3, &[3]);
            assert!(cluster.failure_of(3).contains("no recovery is needed"));
        } else {
            // The original cannot reach it before it has joined the copy.
            cluster.network.cuts.borrow_mut().extend([(1, 3), (2, 3), (0, 3)]);
            start_stranger(&mut cluster, 11, among(1, 11, &[11, 3]), &recovered);
            start_stranger(&mut cluster, 3, among(3, 3, &[11, 3]), &copy);
            cluster.wait_for("the copy", |it| it.status(11).voters.len() == 2);
            cluster.network.cuts.borrow_mut().retain(|(from, _)| *from == 0);
            cluster.run_for(12_000);
            cluster.kill(3);
        }
        check_unharmed(&mut cluster, &voters);
    }
}

#[test]
fn a_running_majority_outlasts_a_voter_that_was_recovered_unnoticed() {
    let mut cluster = original(&[]);
    let (voters, copy) = (cluster.status(1).voters, restored(&cluster, 3, Some(3)));
    cluster.kill(3);
    cluster.wait_for_writes(3);
    cluster.network.cuts.borrow_mut().extend([(1, 3), (2, 3), (0, 3)]);
    start_stranger(&mut cluster, 3, among(3, 3, &[3]), &copy);
    cluster.wait_for("the recovery", |it| it.status(3).is_active);
    cluster.network.cuts.borrow_mut().retain(|(from, _)| *from == 0);
    cluster.run_for(12_000);
    cluster.kill(3);
    check_unharmed(&mut cluster, &voters);
}

#[test]
fn a_voter_with_an_older_disk_stays_refused() {
    let (mut cluster, leader) = running([]);
    let host = leader % 3 + 1;
    let older = disk(&cluster, host);
    cluster.wait_for_writes(5);
    cluster.kill(host);
    cluster.install(host, &older);
    assert!(
        cluster.failure_of(host).contains("lacks records that this controller has acknowledged")
    );
    // Only the leader knows what it had.
    cluster.kill(leader);
    assert!(cluster.failure_of(host).contains(REFUSAL_FILE));
}

#[test]
fn a_duplicate_does_not_take_the_vote_while_its_namesake_restarts() {
    let (mut cluster, leader) = running([among(3, 4, &[1, 2, 3])]);
    let voters = cluster.status(leader).voters;
    cluster.failure_of(4);
    cluster.kill(3);
    assert!(cluster.failure_of(4).contains("node.id=3"));
    cluster.start(3);
    check_unharmed(&mut cluster, &voters);
    // The remedy in the message.
    cluster.machine(4).settings.node_id = 4;
    cluster.start(4);
    cluster.wait_for("a fourth voter", |it| it.status(4).voters.len() == 4);
    assert!(!disk(&cluster, 4).keys().any(|path| path.ends_with(REFUSAL_FILE)));
}

#[test]
fn a_new_cluster_at_the_address_of_a_removed_voter_stays_apart() {
    // The new cluster may use the same node id, and may have one voter.
    for new in [
        among(104, 4, &[4, 5]),
        among(4, 4, &[4, 5]),
        QuorumSettings { voters: vec![(4, address(4))], ..settings(4, 0) },
    ] {
        let (mut cluster, leader) = running([]);
        let voters = cluster.status(leader).voters;
        start_stranger(&mut cluster, 4, among(4, 4, &[1, 2, 3]), &TreeCopy::new());
        cluster.wait_for("four voters", |it| it.status(leader).voters.len() == 4);
        cluster.lose(4, DIR);
        let key = cluster.status(leader).voters[3].key;
        let (voter_id, voter_directory_id) = (key.id, key.directory_id);
        let request = RemoveRaftVoterRequest { cluster_id: None, voter_id, voter_directory_id };
        cluster.on(leader, async |quorum| quorum.remove_voter(request).await);
        let is_alone = new.bootstrap_servers.is_empty();
        cluster.machine(4).settings = new;
        cluster.start(4);
        cluster.run_for(7_000);
        if !is_alone {
            start_stranger(&mut cluster, 5, among(5, 5, &[4, 5]), &TreeCopy::new());
        }
        cluster.wait_for("the new cluster", |it| it.status(4).is_loaded);
        assert_ne!(cluster.status(4).cluster_id, cluster.status(1).cluster_id);
        check_unharmed(&mut cluster, &voters);
    }
}

#[test]
fn empty_controllers_found_nothing_while_a_broker_has_the_metadata() {
    let configure =
        |id| QuorumSettings { cluster_id: Some(CLUSTER_ID.to_owned()), ..settings(id, 2) };
    let mut cluster = Cluster::new(0, [configure(1), configure(2)]);
    cluster.start(1);
    cluster.wait_for("the start", |it| it.process(1).is_some());
    let mut request = fetch_request(3, 50, 3);
    request.cluster_id = Some(CLUSTER_ID.into());
    cluster.on(1, async |quorum| quorum.fetch(request, LISTENER).await);
    cluster.start(2);
    cluster.run_for(8_000);
    assert_eq!([1, 2].map(|host| cluster.status(host).role), [Role::Unattached; 2]);
    // The broker has stopped.
    cluster.check_convergence();
}

#[test]
fn a_restarted_voter_is_current_only_after_it_has_caught_up() {
    let (mut cluster, leader) = running([]);
    let host = leader % 3 + 1;
    cluster.run_for(2_000);
    cluster.kill(host);
    cluster.wait_for_writes(3);
    let missed = cluster.status(leader).high_watermark;
    cluster.isolate(host);
    cluster.start(host);
    cluster.run_for(1_000);
    assert!(cluster.status(host).is_loaded && !cluster.status(host).is_current);
    cluster.network.cuts.take();
    cluster.wait_for("the leader", |it| it.status(host).is_current);
    assert!(cluster.status(host).high_watermark >= missed);
}

#[test]
fn an_unreadable_bootstrap_file_only_prevents_a_new_cluster() {
    let damage = |cluster: &mut Cluster| {
        let mut tree = disk(cluster, 3);
        add_file(&mut tree, DIR, BOOTSTRAP_FILE, b"obsolete");
        cluster.install(3, &tree);
    };
    let mut cluster = Cluster::new(0, (1..=3).map(|id| settings(id, 3)));
    damage(&mut cluster);
    cluster.start_all();
    cluster.run_for(6_000);
    assert_eq!(cluster.status(1).role, Role::Unattached);
    cluster.lose(3, DIR);
    cluster.start(3);
    cluster.wait_for("a cluster", |it| it.status(3).is_loaded);
    cluster.kill(3);
    damage(&mut cluster);
    cluster.start(3);
    cluster.check_convergence();
}
