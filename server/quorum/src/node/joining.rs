//! How a node gets into a generation that exists, and what it does when it meets another one.

use std::sync::Arc;

use millrace_base::inject_fault;
use millrace_formats::record::control::VoterKey;
use millrace_formats::types::Offset;
use millrace_metadata::MetadataImage;

use super::Node;
use crate::Address;
use crate::applied::Applied;
use crate::log::{Log, Position};
use crate::peer_protocol::{PeerResponse, PeerStatus};
use crate::state::{Founding, Generation, NodeState, StoredPosition};
use crate::voters::{self, PeerId};

impl Node {
    /// Whether the node asks to become a voter when it has joined.
    fn joins_by_itself(&self) -> bool {
        self.settings.static_address(self.key.id).is_some()
            || self.settings.auto_join.unwrap_or(!self.format.is_formatted)
            || self.is_voter_of_kafka()
    }

    /// A node that has become a voter does not ask for that again, so that an operator can remove it. But it does if another directory
    /// has taken its place, as after a start without its disk.
    pub(super) fn note_own_vote(&mut self) {
        let offset = self.applied.position.offset;
        let Some(key) = self.voter_with_own_id().filter(|_| offset > self.state.join_after) else {
            return;
        };
        if key == self.key {
            (self.state.join_after, self.state.was_voter) = (-1, true);
        } else if self.joins_by_itself()
            || (self.state.was_voter && self.settings.auto_join != Some(false))
        {
            self.state.join_after = offset;
        }
    }

    fn voter_with_own_id(&self) -> Option<VoterKey> {
        self.applied.voters.iter().map(|voter| voter.key).find(|key| key.id == self.key.id)
    }

    /// Whether the quorum lacks this member's vote: it asks to become a voter, or another directory has its place.
    pub(super) fn is_vote_missing(&self) -> bool {
        self.consensus.is_some()
            && (self.wants_to_vote() || self.voter_with_own_id().is_some_and(|key| key != self.key))
    }

    pub(super) fn check_own_place(&mut self) {
        if let Some(VoterKey { id, directory_id }) =
            self.voter_with_own_id().filter(|_| self.is_vote_missing() && !self.wants_to_vote())
        {
            self.complain(format!(
                "another directory is the voter with this node's id: if it is lost, run `metadata-quorum remove-controller --controller-id {id} \
                 --controller-directory-id {directory_id}`, and then add-controller"
            ));
        }
    }

    /// Whether the node should be a voter and is none.
    pub(super) fn wants_to_vote(&self) -> bool {
        match self.consensus {
            Some(_) => self.state.join_after >= 0,
            None => self.joins_by_itself(),
        }
    }

    /// Whether the node has taken the place of a voter of Kafka.
    fn is_voter_of_kafka(&self) -> bool {
        self.log.borrow().end().offset > 0 && voters::contains(&self.last_voters(), self.key)
    }

    /// Acts on the status of another node of this cluster.
    pub(super) fn meet(&mut self, other: &PeerStatus) {
        if self.consensus.is_none() {
            let is_retired =
                self.state.retirement.is_some() && other.generation == self.state.generation;
            let has_later_log = other.log_epoch >= self.log.borrow().end().epoch
                || self.log.borrow().end().offset == 0;
            self.search.has_seen_quorum |=
                other.is_durable && other.log_end > 0 && has_later_log && !is_retired;
            let is_own = |it: &&Founding| {
                it.nonces.contains(&self.state.nonce) && self.log.borrow().end().offset == 0
            };
            if let Some(founding) = other.founding.as_ref().filter(is_own) {
                self.begin_with(founding.clone());
            }
            return self.consider_generation();
        }
        let has_retired = other.generation == self.state.generation && !other.is_member;
        if has_retired
            && let Some(end) = other.retirement.as_ref().and_then(StoredPosition::checked)
        {
            self.follow_retirement(end);
        }
    }

    pub(super) fn on_other_cluster(&mut self, address: &Address, theirs: &str, is_running: bool) {
        let problem = format!(
            "this controller belongs to cluster {}, but controller {address} to cluster {theirs}: correct the cluster id or the addresses \
             of the controllers",
            self.cluster_id().unwrap_or_default()
        );
        // Another cluster may have got the address of a former controller.
        if is_running && self.consensus.is_none() && !self.has_cluster() {
            self.fail(problem);
        } else if self.consensus.is_none() || self.is_listed(address) {
            self.complain(problem);
        }
    }

    pub(super) fn duplicate(&self, other: &PeerStatus, is_final: bool) -> PeerResponse {
        let id = other.key().id;
        let problem = format!(
            "another running controller has node.id={id}: give each node an id and a directory of its own"
        );
        PeerResponse { is_final, ..PeerResponse::objecting(problem) }
    }

    /// The leader's answer to a node that has just sent its status.
    pub(super) fn admit(&mut self, id: PeerId) -> PeerResponse {
        let Some(peer) = self.peers.get(&id).filter(|_| self.is_active()) else {
            return PeerResponse::default();
        };
        let (status, key) = (peer.status.clone(), peer.status.key());
        let namesake =
            self.applied.voters.iter().find(|voter| voter.key.id == key.id).map(|voter| voter.key);

        let rival = namesake.filter(|it| *it != key).and_then(|it| self.peers.get(&it.into()));
        if rival.is_some_and(|rival| rival.confirmed > Some(peer.first_heard)) {
            return self.duplicate(&status, true);
        }
        if status.is_member {
            self.replicate_to(&status);
            return PeerResponse::default();
        }
        // Joining changes the node's directory, so it waits until the voter with its id has proved to be silent.
        let is_contested = rival.is_some_and(|rival| self.is_alive(rival.status.key().into()));
        if is_contested
            || self.state.founding.as_ref().is_some_and(|it| it.nonces.contains(&status.nonce))
        {
            return PeerResponse::default();
        }
        if status.log_epoch > self.applied.position.epoch {
            return PeerResponse::objecting(
                "this node's metadata log is later than that of the running quorum: if the quorum is the right one, start the node \
                 without its __cluster_metadata-0",
            );
        }
        let is_voter = voters::contains(&self.last_voters(), key) || namesake == Some(key);
        if is_voter && !inject_fault!(VoteWithEmptyDisk) {
            return self.turn_away_former_voter(&status);
        }
        self.with_consensus(|consensus| consensus.add_observer(id));
        PeerResponse { admitted_at: self.applied.position.offset, ..PeerResponse::default() }
    }

    /// Makes the leader send its log to a member that is no voter. Each leader has to find those itself.
    pub(super) fn replicate_to(&mut self, status: &PeerStatus) {
        let id = PeerId::from(status.key());
        let is_known = self.consensus.as_ref().is_some_and(|it| it.matched(id).is_some());
        if self.is_active() && self.is_fellow(status) && !is_known {
            self.with_consensus(|consensus| consensus.add_observer(id));
        }
    }

    /// A voter that has lost its log has forgotten its promises, so a majority without it has to remove it first.
    fn turn_away_former_voter(&mut self, status: &PeerStatus) -> PeerResponse {
        let key = status.key();
        if status.wants_to_vote {
            // It asks again if another change is in progress.
            drop(self.remove_voter(key));
            return PeerResponse::default();
        }
        PeerResponse::objecting(format!(
            "this node is a voter, but has lost its metadata log: run `metadata-quorum remove-controller --controller-id {} \
             --controller-directory-id {}`, and then add-controller",
            key.id, key.directory_id
        ))
    }

    /// Discards the log, and waits for that of the leader that has admitted this node.
    pub(super) fn join(&mut self, leader: &PeerStatus, admitted_at: Offset) {
        let Some(cluster_id) = leader
            .cluster_id
            .as_ref()
            .filter(|_| self.consensus.is_none() && self.failure.is_none())
        else {
            return;
        };
        tracing::info!(%cluster_id, leader = leader.key().id, "joining the quorum of the controllers");
        if self.applied.is_loaded() {
            // The leader has to authenticate before it can send its snapshot.
            let (topics, cluster) = Default::default();
            self.first_image =
                Arc::new(MetadataImage { topics, cluster, ..(*self.applied.image).clone() });
        }
        self.enter(cluster_id, leader.generation.clone());
        self.loaded_at = admitted_at;
        self.state.known_end = if inject_fault!(VoteWithEmptyDisk) { 0 } else { admitted_at };
        self.state.join_after = if self.joins_by_itself() { admitted_at } else { -1 };
        self.replace_log(Log::new(Position::NONE), Applied::empty(Position::NONE, Arc::default()));
        self.start_consensus();
    }

    /// Makes the state that of a new member. The caller replaces the log, which stores it.
    pub(super) fn enter(&mut self, cluster_id: &str, generation: Generation) {
        self.state = NodeState {
            cluster_id: Some(cluster_id.into()),
            directory_id: self.key.directory_id,
            is_member: true,
            generation,
            ..NodeState::default()
        };
        (self.search.circle, self.search.is_ready, self.download) = (Vec::new(), false, None);
        self.loaded_at = 0;
        self.kraft.stop();
    }
}
