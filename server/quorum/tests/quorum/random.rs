//! Random failures and changes of the voters. `QUORUM_SEEDS=100..200` runs other seeds.

use std::ops::Range;
use std::rc::Rc;

use millrace_controller::Role;
use millrace_formats::record::control::VoterKey;
use millrace_formats::types::{NodeId, Offset};
use millrace_io::sim::prng::Prng;
use millrace_io::sim::{Fault, FaultRule, OpKind};
use millrace_metadata::snapshot_schedule::SnapshotSettings;
use millrace_protocol::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest};

use crate::cluster::{Cluster, DIR, LOG_DIR, settings};
use crate::network::address;

const SEEDS: Range<u64> = 0..8;
const EVENTS: usize = 50;

struct Run {
    cluster: Cluster,
    prng: Prng,
    /// The voters whose disks are lost.
    lost: Vec<VoterKey>,
    /// The last voter that has lost only its log, and the high watermark then.
    forgetful: Option<(NodeId, Offset)>,
    /// The last voter that the operator has tried to remove.
    removed: Option<VoterKey>,
    /// Each unfinished request of the operator has a clone.
    requests: Rc<()>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut prng = Prng::new(seed);
        let count = if prng.one_in(4) { 5 } else { 3 };
        let (is_static, record_bytes_max) = (prng.one_in(2), 500 << prng.below(6));
        let configure = |id| {
            let mut settings = settings(id, if is_static { count } else { 0 });
            settings.bootstrap_servers.extend((1..=count).filter(|_| !is_static).map(address));
            settings.snapshots =
                SnapshotSettings { record_bytes_max, retention_bytes: 4_000, ..settings.snapshots };
            settings.segment_bytes = 2_000;
            settings
        };
        let cluster = Cluster::new(seed, (1..=count).map(configure));
        Self {
            cluster,
            prng,
            lost: Vec::new(),
            forgetful: None,
            removed: None,
            requests: Rc::default(),
        }
    }

    /// The voters, if each machine is one with its current disk, and no change is under way.
    fn whole_quorum(&self) -> Option<Vec<VoterKey>> {
        if let Some((host, offset)) = self.forgetful {
            let status = self.cluster.status(host);
            (status.role != Role::Observer && status.high_watermark > offset).then_some(())?;
        }
        let status = self.cluster.status(self.cluster.leader()?);
        let keys: Vec<_> =
            status.voters.iter().map(|it| it.key).filter(|it| !self.lost.contains(it)).collect();
        let is_calm =
            status.high_watermark == status.log_end && Rc::strong_count(&self.requests) == 1;
        (is_calm && keys.len() == self.cluster.machines.len()).then_some(keys)
    }

    fn change_voter(&self, key: VoterKey, is_added: bool) {
        let Some(process) = self.cluster.leader().and_then(|host| self.cluster.process(host))
        else {
            return;
        };
        let (voter_id, voter_directory_id, request) =
            (key.id, key.directory_id, Rc::clone(&self.requests));
        self.cluster.note(&format!("{} voter {voter_id}", if is_added { "add" } else { "remove" }));
        process.env.clone().spawn(async move {
            if is_added {
                let add = AddRaftVoterRequest {
                    voter_id,
                    voter_directory_id,
                    timeout_ms: 1_000,
                    ..Default::default()
                };
                process.quorum.add_voter(add).await;
            } else {
                let remove =
                    RemoveRaftVoterRequest { cluster_id: None, voter_id, voter_directory_id };
                process.quorum.remove_voter(remove).await;
            }
            drop(request);
        });
    }

    /// Takes a voter from a whole quorum, or else gives the removed one back.
    fn disturb_voters(&mut self, host: NodeId) {
        match self.whole_quorum().and_then(|keys| keys.into_iter().find(|key| key.id == host)) {
            Some(key) if self.prng.one_in(3) => {
                self.lost.push(key);
                (self.forgetful, self.removed) = (None, None);
                self.cluster.lose(host, DIR);
            }
            Some(_) if self.prng.one_in(2) => {
                let offset = self.cluster.leader().map(|it| self.cluster.status(it).high_watermark);
                (self.forgetful, self.removed) = (Some(host).zip(offset), None);
                self.cluster.lose(host, LOG_DIR);
            }
            Some(key) => {
                (self.forgetful, self.removed) = (None, Some(key));
                self.change_voter(key, false);
            }
            None => self.restore_voter(),
        }
    }

    fn restore_voter(&self) {
        if let Some(key) = self.removed.filter(|_| Rc::strong_count(&self.requests) == 1) {
            self.change_voter(key, true);
        }
    }

    fn heal(&mut self) {
        self.cluster.note("heal");
        self.cluster.network.cuts.take();
        for machine in self.cluster.machines.values_mut() {
            machine.is_paused = false;
            machine.sim.set_disk_capacity(None);
        }
        self.cluster.start_all();
    }

    fn disturb(&mut self) {
        let hosts = self.cluster.hosts();
        let [any, other] = [(); 2].map(|()| hosts[self.prng.index(hosts.len())]);
        let host = self.cluster.leader().filter(|_| self.prng.one_in(2)).unwrap_or(any);
        let cut = |cluster: &Cluster, pairs: Vec<(NodeId, NodeId)>| {
            cluster.note(&format!("cut {pairs:?}"));
            cluster.network.cuts.borrow_mut().extend(pairs);
        };
        match self.prng.below(25) {
            0 => self.cluster.kill(host),
            1 => self.cluster.cut_power(host),
            2 => {
                self.cluster.kill(host);
                self.cluster.start(host);
            }
            3 => {
                let end = self.cluster.now.plus_ms(500);
                self.cluster.restart_after(host, 1 + self.prng.below(8), |it| it.now >= end);
            }
            4 if self.prng.one_in(2) => hosts.iter().for_each(|host| self.cluster.cut_power(*host)),
            5 => {
                self.cluster.note(&format!("pause {host}"));
                self.cluster.machine(host).is_paused = true;
            }
            6 => cut(&self.cluster, vec![(host, other)]),
            7 => cut(&self.cluster, hosts.iter().map(|from| (*from, host)).collect()),
            8 => cut(&self.cluster, hosts.iter().map(|to| (host, *to)).collect()),
            9..=12 => self.disturb_voters(host),
            13 => self.cluster.start(any),
            14 => self.cluster.stop(host),
            15 | 16 => {
                self.cluster.note(&format!("stall a flush of {host}"));
                let stall = Fault::Stall(self.prng.below(4_000_000_000));
                self.cluster.machine(host).sim.add_fault(FaultRule::Next(
                    OpKind::Sync,
                    String::new(),
                    stall,
                ));
            }
            17 => {
                self.cluster.note(&format!("fill the disk of {host}"));
                self.cluster.machine(host).sim.set_disk_capacity(Some(0));
            }
            _ => self.heal(),
        }
    }

    fn run(mut self) -> Cluster {
        self.cluster.start_all();
        for _ in 0..EVENTS {
            let longest_ms = [20, 300, 1_000, 4_000][self.prng.index(4)];
            self.cluster.run_for(self.prng.below(longest_ms));
            self.cluster.check_no_failure();
            self.disturb();
        }
        self.heal();
        for _ in 0..60 {
            self.cluster.run_for(500);
            if self.whole_quorum().is_some() {
                break;
            }
            self.restore_voter();
        }
        self.cluster.check_convergence();
        let hosts = self.cluster.hosts();
        let voters = self.cluster.status(hosts[0]).voters;
        let kept = voters.iter().filter(|it| !self.lost.contains(&it.key)).map(|it| it.key.id);
        assert_eq!(kept.collect::<Vec<_>>(), hosts, "each machine is a voter again");
        self.cluster
    }
}

#[test]
fn nothing_is_lost_in_random_failures() {
    let seeds = std::env::var("QUORUM_SEEDS").map_or(SEEDS, |text| {
        let (first, end) = text.split_once("..").expect("a range");
        first.parse().expect("a number")..end.parse().expect("a number")
    });
    let (mut elections, mut snapshots) = (0, 0);
    for seed in seeds.clone() {
        let cluster = Run::new(seed).run();
        elections += cluster.ledger.borrow().leaders.len();
        snapshots += cluster.ledger.borrow().broker_snapshots;
    }
    assert!(
        seeds != SEEDS || (elections > 2 * SEEDS.count() && snapshots > 0),
        "the runs are too calm"
    );
}

#[test]
fn a_seed_determines_its_run() {
    assert_eq!(Run::new(1).run().trace(), Run::new(1).run().trace());
}
