//! An operator who removes and adds voters, and the rule by which controllers may lose their disks.

use std::cell::RefCell;
use std::rc::Rc;

use millrace::cluster::connection::{HostPort, NodeConnection};
use millrace_formats::record::control::VoterKey;
use millrace_formats::types::NodeId;
use millrace_protocol::messages::add_raft_voter::AddRaftVoterRequestListener;
use millrace_protocol::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest, Request};

use super::super::coverage::FailureKind;
use super::super::layout::CONTROLLER_LISTENER;
use super::super::machine::Machine;
use super::super::network::{BEHIND_RELAY_PORT, controller_host_port};
use super::super::{Cluster, RECOVERY_MS_MAX};
use super::changes::is_success;
use super::process::CONTROLLER_THREAD;

/// The smallest quorum that survives the loss of a voter.
const TOLERANT_VOTERS_MIN: usize = 3;
/// How long the leader tries to add a voter. Milliseconds.
const ADD_TIMEOUT_MS: i32 = 1_000;
/// How often the operator looks at the voters in the end. Milliseconds.
const CHECK_INTERVAL_MS: u64 = 50;

/// What the operator remembers.
#[derive(Default)]
pub struct VoterChanges {
    /// The voters that it has tried to remove. They do not return by themselves.
    removed: RefCell<Vec<VoterKey>>,
    /// Each request that may still take effect has a clone.
    requests: Rc<()>,
}

impl Cluster {
    /// The active controller and its voters, unless they may be changing.
    fn settled_voters(&self) -> Option<(&Machine, Vec<VoterKey>)> {
        let (leader, status) = self.idle_controller()?;
        let voters = status.voters.iter().map(|voter| voter.key).collect();
        (Rc::strong_count(&self.voter_changes.requests) == 1).then_some((leader, voters))
    }

    fn has_its_disk(&self, voter: &VoterKey) -> bool {
        self.machine(voter.id).and_then(Machine::voter_key) == Some(*voter)
    }

    /// Whether the quorum keeps a majority if this node loses its disk, or is removed.
    pub fn can_spare_voter(&self, id: NodeId) -> bool {
        self.settled_voters().is_some_and(|(_, voters)| {
            voters.len() >= TOLERANT_VOTERS_MIN
                && voters.iter().any(|voter| voter.id == id)
                && voters.iter().all(|voter| self.has_its_disk(voter))
        })
    }

    /// Returns `None` if the quorum cannot spare the voter.
    pub fn remove_voter(&self, machine: &Machine) -> Option<()> {
        let key = machine.voter_key().filter(|_| self.can_spare_voter(machine.id))?;
        self.voter_changes.removed.borrow_mut().push(key);
        self.request_removal(key)
    }

    /// Makes a step towards a quorum of all controllers. Those that have only lost their disk have to return without help, apart from
    /// the spare one. Returns `None` if there is nothing to do now.
    pub fn restore_voter(&self) -> Option<()> {
        let (_, voters) = self.settled_voters()?;
        let removed = self.voter_changes.removed.borrow();
        let needs_help =
            |key: &VoterKey| Some(key.id) == self.layout.spare || removed.contains(key);
        let mut keys = self.controllers().filter_map(Machine::voter_key);
        let key = keys.find(|key| !voters.contains(key) && needs_help(key))?;
        if let Some(former) = voters.iter().find(|voter| voter.id == key.id) {
            return self.request_removal(*former);
        }
        let HostPort { host, port } = controller_host_port(key.id);
        let listener = AddRaftVoterRequestListener {
            name: CONTROLLER_LISTENER.into(),
            host: host.into(),
            port,
        };
        let request = AddRaftVoterRequest {
            timeout_ms: ADD_TIMEOUT_MS,
            voter_id: key.id,
            voter_directory_id: key.directory_id,
            listeners: vec![listener],
            ..Default::default()
        };
        self.change_voters(request, FailureKind::VoterAddition, key.id)
    }

    fn request_removal(&self, VoterKey { id, directory_id }: VoterKey) -> Option<()> {
        let request = RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: id,
            voter_directory_id: directory_id,
        };
        self.change_voters(request, FailureKind::VoterRemoval, id)
    }

    /// Sends a request on the leader's own machine, so that it cannot arrive after the operator has stopped waiting for it.
    fn change_voters<R: Request + 'static>(
        &self,
        request: R,
        kind: FailureKind,
        id: NodeId,
    ) -> Option<()> {
        let (leader, _) = self.settled_voters()?;
        self.context.trace(|| format!("{:?}: {kind:?}: node {id}", self.now()));
        let env = leader.sim.env(CONTROLLER_THREAD);
        let address = HostPort { port: BEHIND_RELAY_PORT, ..controller_host_port(leader.id) };
        let (coverage, open) = (Rc::clone(&self.coverage), Rc::clone(&self.voter_changes.requests));
        env.clone().spawn(async move {
            if let Ok(connection) =
                NodeConnection::connect(&env, &address, "", RECOVERY_MS_MAX).await
                && connection.call(&request, RECOVERY_MS_MAX).await.is_ok_and(|it| is_success(&it))
            {
                coverage.borrow_mut().count(kind);
            }
            drop(open);
        });
        Some(())
    }

    /// Checks that each controller becomes a voter with its present disk.
    pub fn check_voters(&self) {
        let is_complete = |(_, voters): (_, Vec<VoterKey>)| {
            voters.len() == self.layout.controllers.len()
                && voters.iter().all(|it| self.has_its_disk(it))
        };
        let end = self.now().plus_ms(RECOVERY_MS_MAX);
        while !self.settled_voters().is_some_and(is_complete) && self.context.failure().is_none() {
            if self.now() >= end {
                let voters = self.settled_voters().map(|(_, voters)| voters);
                return self.context.fail(format!("not all controllers become voters: {voters:?}"));
            }
            self.restore_voter();
            self.wait(CHECK_INTERVAL_MS);
        }
    }
}
