//! Kafka's last voter has resigned after writing its own removal, which the other voter has not fetched.

use millrace_controller::take_over_request;
use millrace_formats::types::{LeaderEpoch, NodeId};
use millrace_protocol::messages::VoteRequest;
use millrace_protocol::messages::vote::{VoteRequestPartition, VoteRequestTopic};

use crate::cluster::{CLUSTER_ID, Cluster, running};
use crate::kafka::{KAFKA, KafkaLeader, KafkaLog, directory};
use crate::migration::{beside_kafka, kafka};

/// Node 1 has the log of epoch 1 with these voters, and Kafka has been without a leader in `epoch` for a while.
fn without_leader(voters: &[NodeId], epoch: LeaderEpoch) -> Cluster {
    let mut cluster = Cluster::new(0, [beside_kafka(1)]);
    let mut log = KafkaLog::new(voters);
    cluster.ledger.borrow_mut().topics.push(log.add_topic());
    cluster.network.kafka.replace(Some(KafkaLeader::new(log)));
    cluster.install(1, &directory(1, None));
    cluster.start(1);
    cluster.wait_for("the log", |it| it.status(1).is_loaded);
    assert!(!takes_over(&mut cluster, CLUSTER_ID), "Kafka still leads");
    kafka(&cluster).vacant_epoch = Some(epoch);
    cluster.run_for(20_000);
    assert!(!cluster.status(1).is_active, "there was no command");
    cluster
}

fn candidacy(replica_id: NodeId, replica_epoch: LeaderEpoch, pre_vote: bool) -> VoteRequest {
    let partitions =
        vec![VoteRequestPartition { replica_id, replica_epoch, pre_vote, ..Default::default() }];
    let topics = vec![VoteRequestTopic { topic_name: "__cluster_metadata".into(), partitions }];
    VoteRequest { topics, ..Default::default() }
}

fn takes_over(cluster: &mut Cluster, cluster_id: &str) -> bool {
    let (process, request) = (cluster.process(1).expect("it runs"), take_over_request(cluster_id));
    process.env.clone().spawn(async move { drop(process.quorum.exchange(request).await) });
    cluster.run_for(2_000);
    cluster.status(1).is_active
}

#[test]
fn the_command_completes_a_removal_that_was_lost() {
    let mut cluster = without_leader(&[1, KAFKA], 2);
    assert!(!takes_over(&mut cluster, "another"));
    assert!(takes_over(&mut cluster, CLUSTER_ID));
    cluster.check_convergence();
    assert!(kafka(&cluster).successor_epoch > Some(2));
    // Kafka's nodes would miss changes of the voters before the end of their uncommitted records.
    assert!(cluster.status(1).high_watermark > kafka(&cluster).log.end + 100_000);
}

#[test]
fn no_node_takes_over_a_log_that_may_lack_committed_records() {
    for (voters, epoch) in [(&[KAFKA][..], 2), (&[1, 8, KAFKA], 2), (&[1, KAFKA], 3)] {
        let mut cluster = without_leader(voters, epoch);
        assert!(!takes_over(&mut cluster, CLUSTER_ID), "{voters:?} in epoch {epoch}");
    }
}

#[test]
fn no_node_takes_over_while_kafka_is_unreachable() {
    let mut cluster = without_leader(&[1, KAFKA], 2);
    cluster.network.cuts.borrow_mut().insert((1, KAFKA));
    cluster.run_for(10_000);
    assert!(!takes_over(&mut cluster, CLUSTER_ID));
}

#[test]
fn no_node_takes_over_from_a_candidate() {
    let mut cluster = without_leader(&[1, KAFKA], 2);
    let (process, request) = (cluster.process(1).expect("it runs"), candidacy(KAFKA, 2, true));
    process.env.clone().spawn(async move { drop(process.quorum.vote(request).await) });
    cluster.run_for(2_000);
    assert!(!takes_over(&mut cluster, CLUSTER_ID));
}

#[test]
fn the_leader_passes_the_epoch_of_a_voter_that_has_gone_back_to_kafka_3() {
    let (mut cluster, leader) = running([]);
    let voter = leader % 3 + 1;
    cluster.stop(voter);
    for (id, pre_vote, passes) in
        [(KAFKA, false, false), (voter, true, false), (voter, false, true)]
    {
        for _ in 0..10 {
            let response =
                cluster.on(leader, async move |it| it.vote(candidacy(id, 50, pre_vote)).await);
            assert!(!response.topics[0].partitions[0].vote_granted);
            cluster.run_for(100);
        }
        assert_eq!((cluster.leader(), cluster.status(leader).epoch == 51), (Some(leader), passes));
    }
    cluster.start(voter);
    cluster.check_convergence();
}
