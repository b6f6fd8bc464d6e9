//! A log comes from a single node or from Kafka, and goes back, with a power cut after each change of a disk.

use std::cell::RefMut;

use millrace_controller::{QuorumSettings, Role, hand_back_request};
use millrace_formats::types::{LeaderEpoch, NodeId};
use millrace_metadata::quorum_state::QuorumState;
use millrace_metadata::record::BeginTransaction;

use crate::clients::fetch_request;
use crate::cluster::{Cluster, LISTENER, at_each_change, running, settings};
use crate::kafka::{KAFKA, KafkaLeader, KafkaLog, directory, topic, voter};
use crate::network::address;

/// The settings of a controller that knows the addresses of Kafka's leader and of three of its kind.
pub fn beside_kafka(id: NodeId) -> QuorumSettings {
    QuorumSettings { bootstrap_servers: [KAFKA, 1, 2, 3].map(address).into(), ..settings(id, 0) }
}

pub fn kafka(cluster: &Cluster) -> RefMut<'_, KafkaLeader> {
    RefMut::map(cluster.network.kafka.borrow_mut(), |it| it.as_mut().expect("it runs"))
}

/// Appends topics that must never be lost.
fn add_topics(cluster: &Cluster, log: &mut KafkaLog) {
    cluster.ledger.borrow_mut().topics.extend([(); 3].map(|()| log.add_topic()));
}

fn check_three_voters(cluster: &mut Cluster) {
    cluster.wait_for("three voters", |it| (1..=3).all(|host| it.status(host).voters.len() == 3));
    cluster.check_convergence();
}

#[test]
fn a_single_node_grows_without_its_open_transaction() {
    at_each_change(|changes| {
        let mut cluster = Cluster::new(changes, (1..=3).map(|id| settings(id, 3)));
        let mut log = KafkaLog::new(&[]);
        add_topics(&cluster, &mut log);
        log.append(vec![BeginTransaction::default().into(), topic("unfinished")]);
        let state = QuorumState::single_voter(voter(1).key, log.epoch);
        cluster.install(1, &directory(1, Some((&log.bytes(), state))));
        cluster.start_all();
        let has_voters = |it: &Cluster| it.status(1).voters.len() == 3;
        let was_cut = cluster.restart_after(1, changes, has_voters);
        check_three_voters(&mut cluster);
        assert!(cluster.ledger.borrow().broker_image.topics.by_name("unfinished").is_none());
        was_cut
    });
}

#[test]
fn a_log_is_not_taken_over_without_epochs_for_later_leaders() {
    for epoch in [LeaderEpoch::MAX, LeaderEpoch::MAX - 4] {
        let mut cluster = Cluster::new(0, (1..=3).map(|id| settings(id, 3)));
        let mut log = KafkaLog::new(&[]);
        add_topics(&cluster, &mut log);
        let state = QuorumState::single_voter(voter(1).key, epoch);
        cluster.install(1, &directory(1, Some((&log.bytes(), state))));
        (2..=3).for_each(|host| cluster.start(host));
        let message = cluster.failure_of(1);
        assert!(message.contains(&format!("epoch {epoch}")), "{message}");
    }
}

#[test]
fn the_last_voter_of_kafka_takes_its_log_over() {
    at_each_change(|changes| {
        let mut cluster = Cluster::new(changes, (1..=3).map(beside_kafka));
        let mut log = KafkaLog::new(&[KAFKA]);
        add_topics(&cluster, &mut log);
        cluster.network.kafka.replace(Some(KafkaLeader::new(log)));
        cluster.install(1, &directory(1, None));
        cluster.start_all();
        cluster.wait_for("observers", |it| (1..=3).all(|host| it.status(host).is_loaded));
        for voters in [&[1, KAFKA][..], &[1]] {
            kafka(&cluster).log.set_voters(voters);
            add_topics(&cluster, &mut kafka(&cluster).log);
        }
        let was_cut = cluster.restart_after(1, changes, |it| it.status(1).is_active);
        check_three_voters(&mut cluster);
        cluster.wait_for("Kafka to redirect its brokers", |it| kafka(it).successor_epoch > Some(1));
        was_cut
    });
}

#[test]
fn a_node_does_not_take_over_a_log_in_which_it_was_the_only_voter_long_ago() {
    let mut cluster = Cluster::new(0, [beside_kafka(1)]);
    let mut log = KafkaLog::new(&[1]);
    let sent_end = log.end;
    log.set_voters(&[KAFKA]);
    add_topics(&cluster, &mut log);
    let mut leader = KafkaLeader::new(log);
    leader.sent_end = sent_end;
    cluster.network.kafka.replace(Some(leader));
    cluster.install(1, &directory(1, None));
    for _ in 0..2 {
        cluster.start(1);
        cluster.run_for(10_000);
        let status = cluster.status(1);
        assert_eq!((status.log_end, status.is_loaded, status.is_active), (sent_end, false, false));
        // After the restart, only its disk knows that the log continues.
        cluster.cut_power(1);
        cluster.network.cuts.borrow_mut().insert((1, KAFKA));
    }
    cluster.network.cuts.take();
    kafka(&cluster).sent_end = i64::MAX;
    cluster.start(1);
    cluster.wait_for("the whole log", |it| it.status(1).is_loaded);
    let status = cluster.status(1);
    assert_eq!((status.role, status.log_end), (Role::Observer, kafka(&cluster).log.end));
}

#[test]
fn nodes_do_not_agree_on_a_log_in_which_they_were_the_voters_long_ago() {
    let mut cluster = Cluster::new(0, (1..=3).map(beside_kafka));
    let mut leader = KafkaLeader::new(KafkaLog::new(&[1, 2, 3]));
    leader.sent_end = leader.log.end;
    leader.log.set_voters(&[KAFKA]);
    cluster.network.kafka.replace(Some(leader));
    (1..=3).for_each(|host| cluster.install(host, &directory(host, None)));
    cluster.start_all();
    cluster.run_for(10_000);
    for status in (1..=3).map(|host| cluster.status(host)) {
        assert_eq!((status.leader_id, status.log_end), (Some(KAFKA), kafka(&cluster).sent_end));
    }
}

#[test]
fn a_snapshot_of_kafka_replaces_a_log_with_a_torn_end() {
    at_each_change(|changes| {
        let mut cluster = Cluster::new(changes, [beside_kafka(1)]);
        let mut log = KafkaLog::new(&[KAFKA]);
        log.add_topic();
        let torn = log.bytes();
        let state = QuorumState { epoch: log.epoch, ..QuorumState::default() };
        cluster.install(1, &directory(1, Some((&torn[..torn.len() - 10], state))));
        let last = log.add_topic();
        cluster.network.kafka.replace(Some(KafkaLeader::new(log)));
        kafka(&cluster).compact();
        cluster.start(1);
        let end = cluster.now.plus_ms(2_000);
        let was_cut = cluster.restart_after(1, changes, |it| it.now >= end);
        cluster.wait_for("the snapshot", |it| it.status(1).is_loaded);
        assert!(cluster.image(1).topics.by_name(&last).is_some());
        was_cut
    });
}

/// The best log is not on the node that knows the latest epoch, which brokers may know too.
#[test]
fn nodes_in_the_places_of_kafkas_voters_continue_the_best_log_in_a_new_epoch() {
    at_each_change(|changes| {
        let formatted = |id| QuorumSettings { auto_join: Some(false), ..beside_kafka(id) };
        let mut cluster = Cluster::new(changes, (1..=3).map(formatted));
        let mut log = KafkaLog::new(&[1, 2, 3]);
        for (host, epoch) in [(3, 7), (1, 1), (2, 1)] {
            add_topics(&cluster, &mut log);
            let state = QuorumState { epoch, ..QuorumState::default() };
            cluster.install(host, &directory(host, Some((&log.bytes(), state))));
        }
        cluster.start_all();
        let was_cut = cluster.restart_after(2, changes, |it| it.status(2).is_active);
        cluster.wait_for_writes(1);
        check_three_voters(&mut cluster);
        assert!(cluster.ledger.borrow().leaders.keys().all(|epoch| *epoch > 7));
        was_cut
    });
}

/// Fetches as Kafka's controller, and hands the log to it.
fn hand_back(cluster: &Cluster) {
    let Some(process) = cluster.leader().and_then(|host| cluster.process(host)) else { return };
    process.env.clone().spawn(async move {
        let status = process.quorum.status();
        let mut request = fetch_request(status.epoch, status.high_watermark, status.epoch);
        (request.replica_id, request.max_wait_ms) = (KAFKA, 0);
        request.topics[0].partitions[0].replica_directory_id = voter(KAFKA).key.directory_id;
        process.quorum.fetch(request, LISTENER).await;
        process.quorum.exchange(hand_back_request(voter(KAFKA))).await;
    });
}

#[test]
fn no_node_leads_again_after_the_log_is_handed_back() {
    let is_retired = |it: &Cluster| {
        (1..=3).all(|host| it.status(host).epoch > 0 && it.status(host).role == Role::Unattached)
    };
    at_each_change(|changes| {
        let (mut cluster, leader) = running([]);
        hand_back(&cluster);
        let end = cluster.now.plus_ms(500);
        let was_cut = cluster.restart_after(leader, changes, |it| it.now >= end);
        cluster.wait_for("the retirement", |it| {
            hand_back(it);
            is_retired(it)
        });
        let leaders = cluster.ledger.borrow().leaders.clone();
        (1..=3).for_each(|host| cluster.cut_power(host));
        cluster.start_all();
        cluster.run_for(8_000);
        cluster.check_no_failure();
        assert!(is_retired(&cluster));
        assert_eq!(cluster.ledger.borrow().leaders, leaders);
        let complete = (1..=3).filter(|host| cluster.status(*host).voters == [voter(KAFKA)]);
        let images: Vec<_> = complete.map(|host| cluster.image(host)).collect();
        assert!(images.len() >= 2, "a majority can give Kafka the last record");
        images.iter().for_each(|image| cluster.check_nothing_is_lost(image));
        was_cut
    });
}
