//! Voters that return from a snapshot of their disk, with an older log and vote.

use millrace_formats::types::NodeId;
use millrace_io::sim::TreeCopy;

use crate::clients::fetch_request;
use crate::cluster::{Cluster, LISTENER, running};
use crate::copies::disk;
use crate::network::sleep;

/// A stopped quorum. The leader and one follower have committed topics that the other follower lacks.
struct Outage {
    cluster: Cluster,
    leader: NodeId,
    follower: NodeId,
    lagging: NodeId,
}

impl Outage {
    /// The first follower returns to a snapshot. `is_remembered` is whether the other one has seen it get further than that.
    fn new(is_remembered: bool) -> Self {
        let (mut cluster, leader) = running([]);
        let (follower, lagging) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        if !is_remembered {
            cluster.kill(lagging);
            cluster.wait_for_writes(2);
        }
        let snapshot = disk(&cluster, follower);
        cluster.wait_for_writes(5);
        cluster.run_for(2_000);
        cluster.kill(lagging);
        cluster.wait_for_writes(5);
        (1..=3).for_each(|host| cluster.cut_power(host));
        cluster.install(follower, &snapshot);
        Self { cluster, leader, follower, lagging }
    }

    fn check_no_election(&mut self) {
        let before = self.cluster.ledger.borrow().leaders.clone();
        self.cluster.run_for(15_000);
        assert_eq!(self.cluster.ledger.borrow().leaders, before);
    }

    fn disconnect_broker(&self) {
        self.cluster.network.cuts.borrow_mut().extend((1..=3).map(|host| (0, host)));
    }

    /// The leader returns with the topics, and the follower then votes without it.
    fn check_recovery(mut self) {
        let cluster = &mut self.cluster;
        cluster.network.cuts.take();
        cluster.start_all();
        cluster.wait_for_writes(3);
        cluster.wait_for("the follower", |it| it.status(self.follower).is_dependable);
        cluster.kill(self.leader);
        cluster.check_convergence();
    }
}

#[test]
fn a_voter_that_another_one_remembers_with_more_records_abstains_until_it_has_caught_up() {
    let mut outage = Outage::new(true);
    outage.disconnect_broker();
    for _ in 0..2 {
        outage.cluster.start(outage.follower);
        outage.cluster.start(outage.lagging);
        outage.check_no_election();
        assert!(!outage.cluster.status(outage.follower).is_dependable);
        outage.cluster.cut_power(outage.follower);
    }
    outage.check_recovery();
}

#[test]
fn no_controller_is_elected_that_lacks_what_a_broker_has() {
    let mut outage = Outage::new(false);
    outage.cluster.start(outage.lagging);
    outage.cluster.run_for(10_000);
    outage.cluster.start(outage.follower);
    outage.check_no_election();
    outage.check_recovery();
}

#[test]
fn a_broker_of_a_copy_does_not_prevent_a_failover() {
    let (mut cluster, leader) = running([]);
    let epoch = cluster.status(leader).epoch + 100;
    for host in (1..=3).filter(|host| *host != leader) {
        let process = cluster.process(host).expect("it runs");
        process.env.clone().spawn(async move {
            for _ in 0..200 {
                process.quorum.fetch(fetch_request(epoch, 1_000, epoch), LISTENER).await;
                sleep(&process.env, 500).await;
            }
        });
    }
    cluster.run_for(8_000);
    cluster.kill(leader);
    cluster.wait_for_writes(3);
}

#[test]
fn voters_from_snapshots_of_different_ages_elect_the_newest_when_all_run() {
    let (mut cluster, _) = running([]);
    let older: [TreeCopy; 2] = [1, 2].map(|host| disk(&cluster, host));
    cluster.wait_for_writes(5);
    cluster.ledger.borrow_mut().stops_writing = true;
    cluster.run_for(3_000);
    (1..=3).for_each(|host| cluster.cut_power(host));
    cluster.network.cuts.borrow_mut().extend((1..=3).map(|host| (0, host)));
    (1..).zip(&older).for_each(|(host, tree)| cluster.install(host, tree));
    cluster.start(3);
    cluster.run_for(1_000);
    cluster.start_all();
    cluster.wait_for("the newest to lead", |it| it.status(3).is_active);
    cluster.wait_for("the others", |it| (1..=3).all(|host| it.status(host).is_dependable));
    cluster.check_nothing_is_lost(&cluster.image(3));
}
