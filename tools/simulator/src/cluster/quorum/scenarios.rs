//! Failures of controllers that are only dangerous in a certain order. Each run has one of these scenarios after that of the brokers.

use millrace_controller::Role;
use millrace_engine::boot::METADATA_DIR;
use millrace_io::sim::FaultRule;

use super::super::Cluster;
use super::super::coverage::FailureKind;
use super::super::layout::LEADER_TIMEOUT_MS;
use super::super::machine::{Crash, Machine};
use super::super::scenarios::{STEP_MS_MAX, stall};

/// The number of scenarios. It has no factor in common with that of the brokers' scenarios, so each one meets all of those.
pub const QUORUM_SCENARIOS: u64 = QuorumScenario::ALL.len() as u64;
/// Long enough for some changes of the metadata, but not for an election. Milliseconds.
const CHANGES_MS: u64 = LEADER_TIMEOUT_MS / 2;

/// A scenario. Its value is the first seed that runs it.
#[derive(Debug, Clone, Copy)]
pub enum QuorumScenario {
    SecondVote,
    SlowVoters,
    EmptyVoter,
}

impl QuorumScenario {
    const ALL: [Self; 3] = [Self::SecondVote, Self::SlowVoters, Self::EmptyVoter];
}

impl Cluster {
    /// Runs the scenario of a seed. Returns `None` if it ends early.
    pub fn run_quorum_scenario(&self, seed: u64) -> Option<()> {
        self.step_when(|| self.active_controller().is_some())?;
        let (leader, status) = self.active_controller()?;
        let is_follower = |it: &&Machine| {
            it.id != leader.id && status.voters.iter().any(|voter| voter.key.id == it.id)
        };
        let followers: Vec<_> = self.controllers().filter(is_follower).collect();
        match QuorumScenario::ALL[(seed % QUORUM_SCENARIOS) as usize] {
            QuorumScenario::SecondVote => self.ask_for_second_vote(leader, &followers),
            QuorumScenario::SlowVoters => self.cut_power_of_slow_voters(leader, &followers),
            QuorumScenario::EmptyVoter => self.empty_voter_of_majority(leader, &followers),
        }
    }

    fn has_role(machine: &Machine, role: Role) -> bool {
        machine.quorum_status().is_some_and(|status| status.role == role)
    }

    /// The leader is isolated, and takes changes that it cannot commit. The others elect a successor, but lose power before they get its
    /// first record. Then the old leader asks them for their votes in the same epoch.
    fn ask_for_second_vote(&self, old: &Machine, followers: &[&Machine]) -> Option<()> {
        self.fail_links(old.id, &self.layout.controllers);
        let end = self.now().plus_ms(STEP_MS_MAX);
        let new = loop {
            (self.now() < end).then_some(())?;
            self.step(end);
            if let Some(new) = followers.iter().find(|it| Self::has_role(it, Role::Leader)) {
                break new;
            }
        };
        self.note(FailureKind::SecondVote, || format!("controllers {} and {}", old.id, new.id));
        self.fail_links(new.id, &self.layout.controllers);
        new.suspended_until.set(self.now().plus_ms(3 * STEP_MS_MAX));
        for voter in followers.iter().filter(|it| it.id != new.id) {
            voter.crash(Crash::PowerCut);
        }
        self.step_when(|| !Self::has_role(old, Role::Leader))?;
        self.wire.repair_all();
        self.fail_links(new.id, &self.layout.controllers);
        followers.iter().for_each(|voter| self.start_node(voter.id));
        self.step_when(|| self.active_controller().is_some())?;
        self.wire.repair_all();
        self.fail_links(new.id, &[old.id]);
        new.suspended_until.set(self.now());
        self.wait(CHANGES_MS / 2);
        Some(())
    }

    /// The disks of the followers stall. Then all controllers lose power, and the followers continue without their leader.
    fn cut_power_of_slow_voters(&self, leader: &Machine, followers: &[&Machine]) -> Option<()> {
        self.note(FailureKind::SlowVoters, || format!("all but controller {}", leader.id));
        for follower in followers {
            follower.sim.add_fault(FaultRule::Every(METADATA_DIR.to_owned(), stall(STEP_MS_MAX)));
        }
        self.wait(CHANGES_MS);
        self.controllers().for_each(|machine| machine.crash(Crash::PowerCut));
        followers.iter().for_each(|follower| self.start_node(follower.id));
        self.step_when(|| self.active_controller().is_some())
    }

    /// The smallest majority commits changes. One of it returns with an empty disk, and then the leader fails. The voters that lack the
    /// changes must not win an election with the help of the empty one.
    fn empty_voter_of_majority(&self, leader: &Machine, followers: &[&Machine]) -> Option<()> {
        let (lagging, complete) = followers.split_at(followers.len() / 2);
        // A broker must not lose records that the controllers still count on.
        let emptied = complete.first().filter(|_| !self.layout.has_combined_nodes())?;
        lagging.iter().for_each(|voter| self.fail_links(voter.id, &self.layout.controllers));
        self.wait(CHANGES_MS);
        self.step_when(|| self.can_spare_voter(emptied.id))?;
        self.note(FailureKind::EmptyVoter, || format!("controller {}", emptied.id));
        emptied.crash(Crash::Kill);
        emptied.replace_disk();
        self.start_node(emptied.id);
        self.step_when(|| emptied.quorum_status().is_some_and(|it| it.cluster_id.is_some()))?;
        leader.crash(Crash::Kill);
        self.wire.repair_all();
        self.run_until(2 * LEADER_TIMEOUT_MS, || self.active_controller().is_some());
        Some(())
    }
}
