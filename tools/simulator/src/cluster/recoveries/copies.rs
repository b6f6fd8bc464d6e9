//! Snapshots, backups and the bucket, from which the operator starts a broker or a whole cluster.

use std::path::Path;
use std::rc::Rc;

use millrace_formats::types::NodeId;
use millrace_io::sim::TreeCopy;
use millrace_metadata::configs::ResourceKind;

use super::super::Cluster;
use super::super::layout::SESSION_MS;
use super::super::machine::{Crash, Machine};
use super::ledger::Promise;
use super::{LEADERLESS_MS_MAX, Operator, PLAIN, SINGLE, TIERED};

/// Added to the addresses of a copy.
const COPY_HOSTS: NodeId = 20;
/// In this time, brokers renew their lease, write a checkpoint, and apply retention. Milliseconds.
const ROUND_MS: u64 = 4_500;
/// How long brokers wait before they delete what a restore has given up. Milliseconds.
const DELETION_DELAY_MS: u64 = 30_000;

impl Machine {
    /// An atomic snapshot of all volumes.
    pub(super) fn snapshot(&self) -> TreeCopy {
        self.sim.copy_tree(Path::new("/"))
    }

    pub(super) fn return_to(&self, snapshot: &TreeCopy) {
        for dir in self.log_dirs.iter().chain(&self.wal_dirs) {
            self.sim.replace_tree(Path::new(dir), snapshot).expect("it had these files");
        }
    }
}

impl Operator {
    /// A leader returns without its latest records, and before the other brokers if they have failed too.
    pub(super) fn roll_broker_back(&self) -> Option<()> {
        let cluster = self.cluster();
        let (rng, machine) = (&cluster.context.rng, cluster.leader_of(PLAIN)?);
        let snapshot = machine.snapshot();
        if rng.chance_percent(30) {
            cluster.stop(machine)?;
            self.settle()?;
            cluster.prefer_leader(cluster.first_partition(PLAIN)?, machine.id);
        }
        self.write(PLAIN, 6)?;
        match rng.below(4) {
            0 => {}
            1 => cluster.switch_off(),
            _ => {
                cluster.crash_all_but(machine, Crash::Kill);
                cluster.wait(SESSION_MS / 2);
            }
        }
        machine.crash(Crash::PowerCut);
        machine.return_to(&snapshot);
        let is_voter = cluster.layout.controllers.contains(&machine.id);
        machine.may_be_refused.set(is_voter);
        cluster.wait(rng.below(2 * SESSION_MS));
        cluster.start_node(machine.id);
        cluster.machines.iter().filter(|it| !it.is_broker).for_each(|it| cluster.start_node(it.id));
        cluster.wait(3 * SESSION_MS);
        if is_voter {
            cluster
                .brokers()
                .iter()
                .filter(|it| it.id != machine.id)
                .for_each(|it| cluster.start_node(it.id));
            cluster.rejoin_if_refused(machine);
        }
        Some(())
    }

    /// Empty machines for the nodes of the cluster, whose addresses are higher by `shift`.
    fn add_same_nodes(&self, shift: NodeId) -> Rc<Cluster> {
        let mut layout = self.cluster().layout.clone();
        layout.hosts = layout.nodes().map(|id| (id, id + shift)).collect();
        let cluster = self.add_cluster(layout);
        cluster.machines.iter().for_each(|machine| machine.has_store.set(true));
        cluster
    }

    /// The copy has the credentials of the bucket, and its operator cleans up.
    pub(super) fn rehearse_restore(&self) -> Option<()> {
        let (original, copy) = (self.cluster(), self.add_same_nodes(COPY_HOSTS));
        let (has_backups, is_recovered) =
            *original.context.rng.choose(&[(true, true), (false, true), (false, false)])?;
        original.say(format_args!(
            "copies the cluster: backups {has_backups}, recovered {is_recovered}"
        ));
        if has_backups {
            copy.restore_backups(&original.back_up()?)?;
        } else {
            for (from, to) in original.machines.iter().zip(copy.machines.iter()) {
                to.return_to(&from.snapshot());
            }
            if is_recovered {
                copy.recover_quorum_on(copy.controllers().next()?)?;
                copy.controllers().skip(1).for_each(Machine::remove_metadata);
            }
        }
        self.write(SINGLE, 4)?;
        copy.repair();
        let is_running = copy
            .run_until(LEADERLESS_MS_MAX, || copy.brokers().iter().all(|it| it.client().is_some()));
        // The manual promises that only for a recovered one.
        if !is_running && !is_recovered {
            copy.switch_off();
            return Some(());
        }
        copy.expect("the copy runs", || copy.brokers().iter().all(|it| it.client().is_some()))?;
        copy.wait(2 * SESSION_MS);
        copy.resume_retention()?;
        for topic in [PLAIN, TIERED, SINGLE] {
            copy.configure(ResourceKind::TOPIC, topic, &[("retention.ms", "300")]);
        }
        copy.wait(2 * ROUND_MS);
        copy.switch_off();
        Some(())
    }

    /// Destroys all disks. Of the batches from this entry of the ledger on, only those in the bucket are left.
    fn destroy_cluster(&self, since: usize) {
        let cluster = self.cluster();
        cluster.wait(ROUND_MS);
        cluster.switch_off();
        cluster.clients.is_ending.set(true);
        cluster.wait(SESSION_MS);
        let contents = self.bucket_contents();
        self.ledger.lower(since..self.ledger.count(), Promise::Nothing, |it| !contents.has(it));
    }

    fn continue_with(&self, cluster: Rc<Cluster>) -> Option<()> {
        self.cluster.replace(cluster);
        self.start_producers();
        self.settle()
    }

    pub(super) fn lose_cluster(&self) -> Option<()> {
        let first = self.cluster();
        let backups = match first.context.rng.chance_percent(60) {
            true => Some(first.back_up()?),
            false => None,
        };
        self.await_uploads()?;
        self.destroy_cluster(0);
        let forked_at = if backups.is_some() { self.ledger.count() } else { 0 };
        if let Some(backups) = backups {
            let older = self.add_same_nodes(0);
            older.restore_backups(&backups)?;
            self.continue_with(Rc::clone(&older))?;
            older.resume_retention()?;
            self.take_bucket_over()?;
            self.await_uploads()?;
            self.destroy_cluster(forked_at);
        }
        let restored = self.add_same_nodes(0);
        if self.restore_from_bucket(&restored)? {
            // The objects of the other history stay.
            self.ledger.lower(0..forked_at, Promise::Stored, |it| it.topic == TIERED);
        }
        self.continue_with(Rc::clone(&restored))?;
        restored.wait(ROUND_MS + if forked_at > 0 { DELETION_DELAY_MS } else { 0 });
        Some(())
    }
}
