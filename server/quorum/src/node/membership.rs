//! Changes of the voters, one at a time: those that operators request, and those that nodes ask for themselves.

use millrace_formats::record::control::{ControlRecord, Voter, VoterKey};
use millrace_protocol::ErrorCode;

use super::Node;
use super::active::Written;
use crate::consensus::Consensus;
use crate::voters::{self, PeerId, VOTERS_MAX};

/// Why the voters are not changed. `REQUEST_TIMED_OUT` means that the same request may succeed soon.
pub type Refusal = (ErrorCode, String);

impl Node {
    pub fn check_cluster(&self, cluster_id: Option<&str>) -> Result<(), Refusal> {
        let ours = self.cluster_id().unwrap_or_default();
        match self.is_other_cluster(cluster_id) {
            true => Err((
                ErrorCode::InconsistentClusterId,
                format!("The request is not for cluster {ours}."),
            )),
            false => Ok(()),
        }
    }

    pub(super) fn check_changeable(&self) -> Result<(), Refusal> {
        if !self.is_active() {
            return Err((
                ErrorCode::NotLeaderOrFollower,
                "This controller does not lead the quorum.".to_owned(),
            ));
        }
        match self.consensus.as_ref().is_some_and(Consensus::accepts_voters) {
            true => Ok(()),
            false => Err((
                ErrorCode::RequestTimedOut,
                "Another change of the voters is in progress.".to_owned(),
            )),
        }
    }

    fn propose_voters(&mut self, mut voters: Vec<Voter>) -> Written {
        voters.sort_unstable_by_key(|voter| voter.key.id);
        self.propose_control(&[ControlRecord::KraftVoters(voters)])
            .expect("the controller is active")
    }

    fn is_caught_up(&self, id: PeerId) -> bool {
        let matched = self.consensus.as_ref().and_then(|consensus| consensus.matched(id));
        // A few batches may be on their way.
        self.is_following(id)
            && matched.is_some_and(|index| index > 0 && index + 16 >= self.applied.position.index)
    }

    pub fn add_voter(&mut self, key: VoterKey) -> Result<Written, Refusal> {
        self.check_changeable()?;
        let mut voters = self.applied.voters.to_vec();
        if voters.iter().any(|voter| voter.key.id == key.id) {
            return Err((
                ErrorCode::DuplicateVoter,
                format!("Node {} is a voter already.", key.id),
            ));
        }
        if voters.len() >= VOTERS_MAX {
            return Err((
                ErrorCode::InvalidRequest,
                format!("A quorum has at most {VOTERS_MAX} voters."),
            ));
        }
        let Some(voter) = self.voter_of(key.into()).filter(|_| self.is_caught_up(key.into()))
        else {
            let message = format!(
                "No controller of millrace with id {} and directory id {} has caught up with the leader. Controllers of Apache Kafka \
                 cannot vote here: see `metadata-quorum hand-back`.",
                key.id, key.directory_id
            );
            return Err((ErrorCode::RequestTimedOut, message));
        };
        tracing::info!(id = key.id, directory_id = %key.directory_id, "adding a voter");
        voters.push(voter);
        Ok(self.propose_voters(voters))
    }

    pub fn remove_voter(&mut self, key: VoterKey) -> Result<Written, Refusal> {
        self.check_changeable()?;
        if !voters::contains(&self.applied.voters, key) {
            let message =
                format!("No voter has id {} and directory id {}.", key.id, key.directory_id);
            return Err((ErrorCode::VoterNotFound, message));
        }
        let left: Vec<_> = self.applied.voters.iter().filter(|it| it.key != key).cloned().collect();
        let alive =
            left.iter().filter(|it| it.key == self.key || self.is_following(it.key.into())).count();
        if 2 * alive <= left.len() {
            let message =
                "The remaining voters would have no running majority: add or start one first.";
            return Err((ErrorCode::InvalidRequest, message.to_owned()));
        }
        tracing::info!(id = key.id, directory_id = %key.directory_id, "removing a voter");
        Ok(self.propose_voters(left))
    }

    /// Makes at most one of the changes that nodes ask for.
    pub(super) fn maintain_voters(&mut self) {
        if self.check_changeable().is_err() {
            return;
        }
        let current =
            |voter: &Voter| self.voter_of(voter.key.into()).unwrap_or_else(|| voter.clone());
        let updated: Vec<_> = self.applied.voters.iter().map(current).collect();
        if updated != *self.applied.voters {
            self.propose_voters(updated);
            return;
        }
        let wanting = self
            .live_peers()
            .filter(|peer| peer.status.wants_to_vote && self.is_fellow(&peer.status));
        let keys: Vec<_> = wanting
            .map(|peer| peer.status.key())
            .filter(|key| self.is_caught_up((*key).into()))
            .collect();
        // A leader that is new has not had time to hear the voters.
        let is_settled = self
            .active
            .as_ref()
            .is_some_and(|it| self.now().ms_since(it.since) >= self.settings.leader_timeout_ms);
        for key in keys {
            let changed =
                match updated.iter().find(|voter| voter.key.id == key.id).map(|voter| voter.key) {
                    None => self.add_voter(key).is_ok(),
                    Some(old) => {
                        old != key
                            && is_settled
                            && !self.is_alive(old.into())
                            && self.remove_voter(old).is_ok()
                    }
                };
            if changed {
                return;
            }
        }
    }
}
