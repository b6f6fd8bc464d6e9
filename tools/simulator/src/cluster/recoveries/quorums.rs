//! Controllers that are lost, outdated, empty, or those of another cluster.

use std::path::Path;

use millrace_engine::boot::METADATA_DIR;
use millrace_formats::types::NodeId;
use millrace_io::sim::TreeCopy;
use millrace_metadata::broker_config::RETENTION_SUSPENDED;
use millrace_metadata::configs::ResourceKind;
use millrace_protocol::messages::DeleteTopicsRequest;
use millrace_protocol::messages::delete_topics::DeleteTopicsRequestTopic;

use super::super::Cluster;
use super::super::layout::{LEADER_TIMEOUT_MS, Layout, SESSION_MS};
use super::super::machine::{Crash, Machine};
use super::super::quorum::changes::{DELETE, alter_request};
use super::ledger::Promise;
use super::{Operator, PLAIN, TIERED};

/// In this time, controllers elect a leader and call all nodes that they know of. Milliseconds.
const CONTACT_MS: u64 = 4 * LEADER_TIMEOUT_MS;
/// Added to the node ids of a second cluster.
const OTHER_IDS: NodeId = 10;

impl Machine {
    pub(super) fn remove_metadata(&self) {
        let dir = Path::new(self.log_dirs[0]).join(METADATA_DIR);
        self.sim.replace_tree(&dir, &TreeCopy::new()).expect("nothing is created");
    }
}

impl Cluster {
    fn any_standby(&self) -> Option<&Machine> {
        self.check_voters();
        let (leader, _) = self.active_controller()?;
        let others = Vec::from_iter(self.controllers().filter(|it| it.id != leader.id));
        self.context.rng.choose(&others).copied()
    }

    fn cluster_id(&self) -> Option<String> {
        self.active_controller()?.1.cluster_id
    }

    /// Gives a controller time to be refused. Then the operator does what the refusal says.
    pub(super) fn rejoin_if_refused(&self, machine: &Machine) {
        self.run_until(CONTACT_MS, || !machine.is_running());
        if !machine.is_running() {
            machine.remove_metadata();
            self.start_node(machine.id);
        }
    }

    fn delete_topic(&self, topic: &str) -> Option<()> {
        let topics = vec![DeleteTopicsRequestTopic {
            name: None,
            topic_id: self.first_partition(topic)?.topic_id,
        }];
        self.reconnect()?;
        self.change(DeleteTopicsRequest { topics, timeout_ms: 1_000, ..Default::default() })
            .map(drop)
    }

    pub(super) fn resume_retention(&self) -> Option<()> {
        self.reconnect()?;
        self.change(alter_request(ResourceKind::BROKER, "", DELETE, &[(RETENTION_SUSPENDED, "")]))
            .map(drop)
    }
}

impl Operator {
    /// The survivor misses a new topic, a move, and that a leader has fallen behind.
    pub(super) fn recover_quorum(&self) -> Option<()> {
        let (cluster, number) = (self.cluster(), self.next_number());
        let (rng, brokers) = (&cluster.context.rng, &cluster.layout.brokers);
        let (created, moved) = (format!("created-{number}"), format!("moved-{number}"));
        let (survivor, stale) = (cluster.any_standby()?, cluster.leader_of(PLAIN)?);
        let others = Vec::from_iter(brokers.iter().copied().filter(|id| *id != stale.id));
        cluster.create_on(others[0], &moved, &[])?;
        self.write(&moved, 2)?;
        let since = self.ledger.count();
        cluster.fail_links(survivor.id, &cluster.layout.controllers);
        cluster.create_topic(&created, 1, &[]);
        self.write(&created, 3)?;
        cluster.move_to(others[1], &moved)?;
        self.write(&moved, 2)?;
        match rng.chance_percent(60) {
            true => cluster.fail_links(stale.id, &Vec::from_iter(cluster.layout.nodes())),
            false => stale.crash(Crash::PowerCut),
        }
        self.write(PLAIN, 3)?;
        cluster.controllers().for_each(|machine| machine.crash(Crash::PowerCut));
        if rng.chance_percent(40) {
            cluster.switch_off();
        }
        cluster.wire.repair_all();
        cluster.recover_quorum_on(survivor)?;
        let lost = Vec::from_iter(cluster.controllers().filter(|it| it.id != survivor.id));
        let do_return = rng.chance_percent(50);
        lost.iter().filter(|_| !do_return).for_each(|machine| machine.remove_metadata());
        for id in [survivor.id].iter().chain(brokers) {
            cluster.start_node(*id);
        }
        cluster.expect("the survivor leads", || {
            survivor.quorum_status().is_some_and(|it| it.is_active)
        })?;
        for machine in &lost {
            machine.may_be_refused.set(do_return);
            cluster.start_node(machine.id);
        }
        if do_return {
            cluster.expect("the former voters stop", || lost.iter().all(|it| !it.is_running()))?;
            lost.iter().for_each(|machine| machine.remove_metadata());
        }
        cluster.repair();
        cluster.expect("the brokers serve", || {
            cluster.brokers().iter().all(|it| it.client().is_some())
        })?;
        cluster.wait(2 * SESSION_MS);
        // The old broker may remember that it had a log.
        if cluster.leader_of(&moved).is_none() || rng.chance_percent(30) {
            cluster.delete_topic(&moved)?;
        }
        self.settle()?;
        self.ledger.lower(since..self.ledger.count(), Promise::Stored, |it| {
            [PLAIN, TIERED].contains(&it.topic.as_str())
        });
        self.adopt_best_copy(&created)?;
        self.adopt_best_copy(&moved)?;
        cluster.resume_retention()?;
        cluster.check_voters();
        self.take_bucket_over()
    }

    /// Follows the manual. If nothing is quarantined, the audit decides whether the records are lost.
    fn adopt_best_copy(&self, topic: &str) -> Option<()> {
        let cluster = self.cluster();
        let Some(best) = cluster.list_quarantines(topic)?.into_iter().max() else {
            return Some(());
        };
        let machine = cluster.machine(best.broker)?;
        match cluster.first_partition(topic) {
            Some(_) => cluster.move_to(machine.id, topic)?,
            None => cluster.create_on(machine.id, topic, &[])?,
        }
        self.settle()?;
        cluster.stop(machine)?;
        cluster.adopt(topic, best)?;
        self.settle()
    }

    /// The voter has forgotten a topic that it has helped to commit.
    pub(super) fn roll_controller_back(&self) -> Option<()> {
        let (cluster, topic) = (self.cluster(), format!("created-{}", self.next_number()));
        cluster.check_voters();
        let machine = cluster.machine(*cluster.context.rng.choose(&cluster.layout.controllers)?)?;
        let snapshot = machine.snapshot();
        cluster.create_topic(&topic, 1, &[]);
        self.write(&topic, 3)?;
        machine.crash(Crash::PowerCut);
        machine.return_to(&snapshot);
        cluster.wait(cluster.context.rng.log_uniform(CONTACT_MS));
        machine.may_be_refused.set(true);
        cluster.start_node(machine.id);
        cluster.rejoin_if_refused(machine);
        cluster.check_voters();
        Some(())
    }

    /// The nodes of the new cluster start one after the other, and the first one has the address of a removed voter.
    pub(super) fn reuse_address(&self) -> Option<()> {
        let old = self.cluster();
        let removed = old.any_standby()?;
        old.remove_voter(removed)?;
        let voters = || old.idle_controller().map(|(_, status)| status.voters.len());
        old.expect("a voter is removed", || voters() == Some(2))?;
        removed.crash(Crash::Kill);
        let mut layout = Layout::with_three_voters(1, false, &old.context.rng);
        layout.brokers.iter_mut().chain(&mut layout.controllers).for_each(|id| *id += OTHER_IDS);
        let first = layout.controllers[0];
        layout.hosts.insert(first, removed.host);
        let new = self.add_cluster(layout);
        new.start_node(first);
        new.wait(CONTACT_MS);
        new.repair();
        new.expect("the new cluster runs", || {
            new.active_controller().is_some() && !new.has_lagging_replica()
                || new.first_partition(PLAIN).is_some()
        })?;
        if new.first_partition(PLAIN).is_some() || new.cluster_id() == old.cluster_id() {
            old.context.fail("a new cluster at a reused address has joined the old one");
        }
        new.switch_off();
        old.start_node(removed.id);
        old.check_voters();
        Some(())
    }

    /// The empty controllers are configured with the id of the cluster.
    pub(super) fn start_empty_controllers(&self) -> Option<()> {
        let cluster = self.cluster();
        let (rng, id) = (&cluster.context.rng, cluster.cluster_id()?);
        match rng.chance_percent(70) {
            true => cluster.switch_off(),
            false => cluster.controllers().for_each(|machine| machine.crash(Crash::PowerCut)),
        }
        let mut layout = cluster.layout.clone();
        layout.brokers.clear();
        let empty = self.add_cluster(layout);
        for machine in empty.machines.iter() {
            machine.overrides.replace(vec![format!("millrace.cluster.id={id}")]);
        }
        // To a broker without partitions, a second cluster looks like its own after it was unregistered.
        let partitions = cluster.history.partitions();
        let has_partitions =
            |it: &&Machine| partitions.iter().any(|(_, p)| p.replicas.contains(&it.id));
        let (used, unused): (Vec<_>, Vec<_>) = cluster.brokers().iter().partition(has_partitions);
        unused.iter().for_each(|machine| machine.crash(Crash::Kill));
        used.iter().for_each(|machine| machine.may_be_refused.set(true));
        empty.repair();
        empty.wait(rng.log_uniform(CONTACT_MS));
        used.iter().for_each(|machine| cluster.start_node(machine.id));
        let has_joined = || cluster.layout.brokers.iter().any(|id| empty.history.is_active(*id));
        if cluster.run_until(2 * CONTACT_MS, has_joined) {
            cluster.context.fail("a broker has joined a second cluster");
        }
        empty.switch_off();
        Some(())
    }
}
