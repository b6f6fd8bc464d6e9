//! Whom a node calls, and whom it believes. A copy of a disk, an empty disk or a reused address must not pass for the original.
//!
//! The cluster id proves little, because copies have it too, and neither do the addresses in a log that may have been copied. The
//! configuration decides: a node believes what it finds at its configured addresses, and at those that the nodes there name.

use millrace_base::inject_fault;
use millrace_engine::boot::{METADATA_DIR, refused_node};
use millrace_formats::types::NodeId;
use millrace_metadata::MetadataImage;
use millrace_metadata::cluster::BrokerImage;
use millrace_metadata::image::Provenance;
use millrace_metadata::record::Endpoint;

use super::Node;
use super::founding::LISTEN_TICKS;
use super::peers::{PEERS_MAX, leader_named_by};
use crate::Address;
use crate::peer_protocol::PeerStatus;
use crate::store::Job;
use crate::voters;

/// How long a refused node waits for its disk before it stops nevertheless.
const REFUSAL_WRITE_MS: u64 = 2_000;
/// Keeps the state file within its size.
const LEFT_BEHIND_MAX: usize = 128;

impl Node {
    /// A log that comes from a backup, or that has another address for this node, may be a copy whose original still runs. The node then
    /// calls the addresses in it only if they are configured, or when it has heard from them.
    pub(super) fn leave_original_behind(&mut self, is_restored: bool) {
        let registered = &self.applied.image.cluster.controllers;
        let own = registered.get(&self.key.id).filter(|_| self.state.is_member);
        // Further listeners do not count: two followers that have both got one would never call each other again.
        let address = |endpoints: &[Endpoint]| {
            voters::address(&voters::voter(self.key, endpoints), self.settings.listener())
        };
        let has_moved =
            own.is_some_and(|it| address(&it.end_points) != address(&self.settings.endpoints));
        if is_restored || has_moved {
            let registered = registered.values().map(|it| voters::voter(self.key, &it.end_points));
            let nodes: Vec<_> = self.last_voters().iter().cloned().chain(registered).collect();
            let mut addresses: Vec<_> = (nodes.iter())
                .filter_map(|it| voters::address(it, self.settings.listener()))
                .map(|it| it.to_string().into())
                .chain(std::mem::take(&mut self.state.left_behind))
                .collect();
            addresses.sort_unstable();
            addresses.dedup();
            addresses.truncate(LEFT_BEHIND_MAX);
            self.state.left_behind = addresses;
            self.state.has_adopted = false;
            self.state.moved_at = self.log.borrow().end().offset;
        }
    }

    pub(super) fn may_call(&self, address: &Address) -> bool {
        self.state.left_behind.is_empty()
            || inject_fault!(ObeyRecoveredCopy)
            || self.is_configured(address)
            || self.state.left_behind.iter().all(|it| **it != address.to_string())
    }

    /// A node that this one believes belongs to its cluster, and so does the leader that it names.
    pub(super) fn vouch_for(&mut self, status: &PeerStatus) {
        if !self.state.left_behind.is_empty() {
            let own = voters::address(&status.voter(), self.settings.listener());
            for address in own.into_iter().chain(leader_named_by(status)) {
                self.state.left_behind.retain(|it| **it != address.to_string());
            }
        }
    }

    fn is_configured(&self, address: &Address) -> bool {
        self.settings.addresses().any(|it| it == address)
    }

    /// Whether a controller of this node's quorum is expected at this address.
    pub(super) fn is_listed(&self, address: &Address) -> bool {
        let is_at = |voter| self.address_of_voter(voter).as_ref() == Some(address);
        self.is_configured(address) || self.applied.voters.iter().any(is_at)
    }

    /// An outsider may have the address of a former controller of the caller's cluster. It believes a caller that it has called too, or
    /// that looks for its directory. With no other address to ask, the node id has to suffice, or it would begin a second cluster.
    pub(super) fn believes_caller(&self, caller: &PeerStatus) -> bool {
        let known = self.peers.get(&caller.key().into());
        let is_alone = self.settings.addresses().nth(1).is_none();
        let is_wanted = caller.voters.iter().any(|voter| {
            voter.node_id == self.key.id
                && (is_alone || voter.directory_id == self.key.directory_id)
        });
        // Release 0.4 does not name its voters.
        let may_be_wanted = is_alone && caller.is_member && caller.voters.is_empty();
        self.consensus.is_some()
            || known.is_some_and(|peer| peer.status.process() == caller.process())
            || is_wanted
            || may_be_wanted
            || inject_fault!(BelieveAnyCaller)
    }

    /// Whether both are members with the same cluster id, but of different generations. Such a node never becomes a peer.
    pub(super) fn has_other_history(&self, other: &PeerStatus) -> bool {
        self.consensus.is_some()
            && other.is_member
            && other.generation != self.state.generation
            && !self.is_other_cluster(other.cluster_id.as_deref())
    }

    /// Both nodes have to find out at once whether each is among the controllers of the other.
    pub(super) fn on_call_of_other_history(&mut self, caller: &PeerStatus) {
        if inject_fault!(ObeyRecoveredCopy) && caller.generation.epoch > self.state.generation.epoch
        {
            return self.refuse("a caller has a later history".to_owned());
        }
        if self.other_histories.len() < PEERS_MAX && self.other_histories.insert(caller.process()) {
            self.poll_all();
        }
    }

    /// Whether a voter of this quorum has begun another generation with its own directory, and at its own address. A copy that tries this
    /// while the quorum runs is called by the leader, and [refused](Self::would_replace). That call may be late, so a node that has had a
    /// leader does not stop for it.
    fn is_survivor(&self, address: &Address, other: &PeerStatus) -> bool {
        let voter = self.applied.voters.iter().find(|voter| voter.key == other.key());
        other.has_adopted
            && self.elections == 0
            && voter.and_then(|voter| self.address_of_voter(voter)).as_ref() == Some(address)
            && !self.is_alive(other.key().into())
    }

    /// A later generation replaces this one only if a voter has begun it in place, or both nodes count each other among their controllers.
    /// Neither holds for a copy that was recovered for a rehearsal, even if it has got the address of a former controller.
    pub(super) fn on_answer_of_other_history(&mut self, address: &Address, other: &PeerStatus) {
        let (id, epoch) = (other.key().id, other.generation.epoch);
        if !self.is_listed(address) {
            return;
        }
        let is_successor =
            self.is_survivor(address, other) || self.other_histories.contains(&other.process());
        if epoch > self.state.generation.epoch && is_successor {
            return self.refuse(format!(
                "controller {id} at {address} has a later history of this cluster's metadata, which began at epoch {epoch} when the \
                 quorum was recovered or taken over from Kafka: if that was intended, move {METADATA_DIR} out of {}, keep it, and \
                 start again, and this node joins that history",
                self.settings.dir.display()
            ));
        }
        self.complain(format!(
            "controller {id} at {address} has the id of this cluster, but another history of its metadata, and is ignored: if it \
             belongs to a copy of the cluster, give it an address that these controllers do not use"
        ));
    }

    /// Whether this node is about to begin a generation alone, although the quorum that it would replace has its leader at this address.
    pub(super) fn would_replace(&self, address: &Address, other: &PeerStatus) -> bool {
        self.consensus.is_none()
            && self.is_only_voter()
            && other.log_epoch < self.log.borrow().end().epoch
            && leader_named_by(other).as_ref() == Some(address)
    }

    pub(super) fn refuse_to_replace(&mut self, address: &Address) {
        self.refuse(format!(
            "this node would replace the quorum of its cluster, but that still has a leader at {address}, so no recovery is needed: to \
             rejoin it, move {METADATA_DIR} out of {} and start again; for a separate copy of the cluster, configure only the \
             controllers of the copy",
            self.settings.dir.display()
        ));
    }

    /// Whether a running quorum would have been found by now.
    pub(super) fn has_asked_everywhere(&self) -> bool {
        let named = self.live_peers().filter_map(|peer| leader_named_by(&peer.status));
        self.settings.addresses().cloned().chain(named).all(|it| self.links.has_tried(&it))
    }

    /// Whether a member that has just started would know by now that its quorum was replaced, or its disk rolled back.
    pub(super) fn has_asked_voters(&self) -> bool {
        let others = self.applied.voters.iter().filter(|voter| voter.key != self.key);
        self.elections > 0
            || self.ticks >= LISTEN_TICKS
            || others.filter_map(|it| self.address_of_voter(it)).all(|it| self.links.has_tried(&it))
    }

    /// Only a member of its own generation can tell a member to stop.
    pub(super) fn obeys(&self, other: &PeerStatus) -> bool {
        self.consensus.is_none() || self.is_fellow(other)
    }

    /// Stops the node, and prevents its next start.
    pub(super) fn refuse(&mut self, reason: String) {
        if self.failure.is_none() {
            let message = refused_node::message(&self.settings.dir.join(METADATA_DIR), &reason);
            self.jobs.push(Job::Refusal(self.key.id, reason));
            self.refused_at = Some(self.now());
            self.fail(message);
        }
    }

    /// The process ends when it learns of a failure, so a refusal has to be durable first.
    pub(super) fn reported_failure(&self) -> Option<String> {
        let is_due = |at| self.jobs.is_idle() || self.now().ms_since(at) >= REFUSAL_WRITE_MS;
        self.failure.clone().filter(|_| self.refused_at.is_none_or(is_due))
    }

    /// The brokers that registered before the log was recovered or moved, and have sent this process no heartbeat. Their addresses may
    /// be those of the original cluster.
    pub fn inherited_brokers(&self, image: &MetadataImage) -> Vec<NodeId> {
        let margin = Provenance::RECOVERY_MARGIN;
        let inherited_before = self.state.moved_at.max(image.provenance.offset / margin * margin);
        let is_inherited = |it: &&BrokerImage| {
            it.epoch < inherited_before && !it.fenced && !self.heard_brokers.contains(&it.id)
        };
        let brokers = image.cluster.brokers.values().map(|broker| &**broker);
        brokers.filter(is_inherited).map(|broker| broker.id).collect()
    }

    /// A broker that joined now would fetch from inherited ones, send them transaction markers, and name them to its clients.
    pub(super) fn holds_registrations(&self) -> bool {
        let image = self.active.as_ref().map(|active| active.controller.image());
        image.is_some_and(|image| !self.inherited_brokers(image).is_empty())
    }
}
