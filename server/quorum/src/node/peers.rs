//! The other controllers of millrace: what a node tells them, and what it does with their requests and responses.

use std::collections::BTreeSet;

use millrace_formats::record::control::Voter;
use millrace_formats::types::Nanos;

use super::Node;
use crate::Address;
use crate::consensus::{Consensus, HEARTBEAT_TICKS};
use crate::links::Found;
use crate::peer_protocol::{PeerRequest, PeerResponse, PeerStatus, encode};
use crate::voters::{self, PeerId};

pub(super) const PEERS_MAX: usize = 128;
/// The largest description of a node that is kept. Bytes.
const REGISTRATION_BYTES_MAX: usize = 2048;
const FORGET_MS: u64 = 60_000;
/// How often addresses are polled: by a node without a leader, by a new leader, and by an established one.
const SEARCH_TICKS: u64 = 5;
const ANNOUNCE_TICKS: u64 = 50;
/// How long a new outsider polls at every tick, and a new leader as often as a node without one.
const EAGER_MS: u64 = 10_000;
/// How long a voter has to be unreachable before that is logged.
const UNREACHABLE_LOG_DELAY_MS: u64 = 3_000;

#[derive(Debug)]
pub struct Peer {
    pub status: PeerStatus,
    /// When its process was first heard, and last.
    pub first_heard: Nanos,
    pub heard: Nanos,
    /// When it last responded to a message of the consensus protocol.
    pub responded: Option<Nanos>,
    /// When the last request that it has answered was sent. Unlike its own requests, which may arrive late, this proves when it ran.
    pub confirmed: Option<Nanos>,
}

impl Node {
    pub(super) fn is_alive(&self, id: PeerId) -> bool {
        self.peers.get(&id).is_some_and(|peer| self.is_recent(peer.heard))
    }

    /// On the leader, whether a node gets its messages. One that the leader cannot reach is heard nevertheless.
    pub(super) fn is_following(&self, id: PeerId) -> bool {
        self.peers.get(&id).and_then(|peer| peer.responded).is_some_and(|at| self.is_recent(at))
    }

    fn is_recent(&self, time: Nanos) -> bool {
        let timeout_ms =
            self.settings.leader_timeout_ms.max(4 * SEARCH_TICKS * self.settings.tick_ms());
        self.now().ms_since(time) < timeout_ms
    }

    pub(super) fn live_peers(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values().filter(|peer| self.is_recent(peer.heard))
    }

    pub(super) fn forget_silent_peers(&mut self) {
        let now = self.now();
        let silent = self.peers.extract_if(.., |_, peer| now.ms_since(peer.heard) >= FORGET_MS);
        for (id, _) in silent.collect::<Vec<_>>() {
            self.with_consensus(|consensus| consensus.remove_observer(id));
        }
        self.links.wake_unused(now);
    }

    pub(super) fn own_voter(&self) -> Voter {
        self.as_configured(voters::voter(self.key, &self.settings.endpoints))
    }

    /// Puts the address in `controller.quorum.voters` into the first listener, which such a quorum often does not advertise. A node may name
    /// itself there with an address that only it can use.
    pub(super) fn as_configured(&self, mut voter: Voter) -> Voter {
        let configured = self.settings.static_address(voter.key.id);
        let configured = configured.filter(|it| voter.key != self.key || !it.is_local());
        if let Some((endpoint, address)) = voter.endpoints.first_mut().zip(configured) {
            (endpoint.host, endpoint.port) = (address.host.clone(), address.port);
        }
        voter
    }

    /// A controller with its listeners, as it has last described them, or else as the log has them.
    pub(super) fn voter_of(&self, id: PeerId) -> Option<Voter> {
        if id == self.id() {
            return Some(self.own_voter());
        }
        let recorded = || self.applied.voters.iter().find(|it| id == it.key.into()).cloned();
        self.peers.get(&id).map(|peer| self.as_configured(peer.status.voter())).or_else(recorded)
    }

    pub(super) fn address_of_voter(&self, voter: &Voter) -> Option<Address> {
        let configured = self.settings.static_address(voter.key.id).cloned();
        configured.or_else(|| voters::address(voter, self.settings.listener()))
    }

    pub(super) fn address_of(&self, id: PeerId) -> Option<Address> {
        self.address_of_voter(&self.voter_of(id)?)
    }

    /// Asks all controllers that the node knows of for their status, when that is due.
    pub(super) fn poll_addresses(&mut self) {
        let is_eager = |since: Nanos| self.now().ms_since(since) < EAGER_MS;
        let interval = match (&self.consensus, &self.active) {
            (None, _) if is_eager(self.started) => 1,
            (_, Some(active)) if !is_eager(active.since) => ANNOUNCE_TICKS,
            (Some(consensus), None)
                if consensus.leader().is_some_and(|id| self.is_heard_lately(id)) =>
            {
                return;
            }
            _ => SEARCH_TICKS,
        };
        if self.ticks.is_multiple_of(interval) {
            self.poll_all();
        }
    }

    fn is_heard_lately(&self, id: PeerId) -> bool {
        let ms = 3 * HEARTBEAT_TICKS as u64 * self.settings.tick_ms();
        self.peers.get(&id).is_some_and(|peer| self.now().ms_since(peer.heard) < ms)
    }

    pub(super) fn poll_all(&mut self) {
        let mut addresses: BTreeSet<Address> = self.settings.addresses().cloned().collect();
        let (recorded, registered) = (self.last_voters(), &self.applied.image.cluster.controllers);
        let formatted = self.format.voters.iter().filter(|_| recorded.is_empty());
        addresses
            .extend(recorded.iter().chain(formatted).filter_map(|it| self.address_of_voter(it)));
        addresses.extend(self.live_peers().filter_map(|peer| leader_named_by(&peer.status)));
        addresses.extend(self.leader_address(self.settings.listener()));
        // Kafka's former controllers redirect brokers once they know the leader.
        for former in registered.values().filter(|_| self.active.is_some()) {
            addresses.extend(voters::address(
                &voters::voter(self.key, &former.end_points),
                self.settings.listener(),
            ));
        }
        addresses.retain(|address| self.may_call(address));
        let own = Found::Millrace(self.id());
        for address in addresses {
            let link = self.links.open(&address, self.clock.monotonic);
            link.filter(|link| link.found != own).into_iter().for_each(|link| link.poll());
        }
    }

    fn own_status(&self, has_founding: bool) -> PeerStatus {
        let (end, is_member) = (self.log.borrow().end(), self.consensus.is_some());
        let is_durable = is_member && self.has_stored_membership();
        let leader =
            self.consensus.as_ref().and_then(Consensus::leader).and_then(|id| self.address_of(id));
        PeerStatus {
            registration: self.registration.clone(),
            directory_id: self.key.directory_id,
            cluster_id: self.cluster_id().map(Into::into),
            is_member,
            is_durable,
            generation: self.state.generation.clone(),
            log_epoch: end.epoch,
            log_end: end.offset,
            kraft_epoch: self.kraft.state.epoch,
            leader_port: leader.as_ref().map_or(0, |address| address.port),
            leader_host: leader.map(|address| address.host).unwrap_or_default().into(),
            wants_to_vote: self.wants_to_vote()
                && (!is_member || end.offset >= self.state.known_end),
            uptime_ms: self.now().ms_since(self.started).cast_signed(),
            retirement: self.state.retirement.clone(),
            nonce: self.state.nonce,
            circle: self.search.circle.clone(),
            is_ready: self.search.is_ready,
            has_partitions: self.knows_of_data(),
            // Only what is durable here may be repeated by others.
            founding: self.state.founding.clone().filter(|_| has_founding && is_durable),
            voters: self
                .applied
                .voters
                .iter()
                .filter(|_| is_member)
                .map(|it| it.key.into())
                .collect(),
            has_adopted: self.state.has_adopted,
            acknowledged: self.state.acknowledged.clone(),
        }
    }

    /// The next request for a controller of millrace.
    pub fn next_request(&mut self, address: &Address) -> PeerRequest {
        let request = self
            .links
            .get(address)
            .map(|link| link.take_request(self.clock.monotonic))
            .unwrap_or_default();
        PeerRequest { sender: Some(self.own_status(self.applied.position.offset == 0)), ..request }
    }

    pub fn on_request(&mut self, request: PeerRequest) -> PeerResponse {
        let Some(sender) = request.sender.filter(|_| self.failure.is_none()) else {
            return PeerResponse::objecting(
                "the controller is stopping, or the request has no sender",
            );
        };
        let (id, is_member) = (PeerId::from(sender.key()), sender.is_member);
        if self.has_other_history(&sender) {
            self.on_call_of_other_history(&sender);
            return PeerResponse {
                sender: Some(self.own_status(false)),
                ..PeerResponse::default()
            };
        }
        let log_end = sender.log_end;
        let is_fellow = self.is_fellow(&sender);
        let mut response = match self.check_sender(&sender) {
            Ok(true) if self.believes_caller(&sender) && self.learn(sender) => self.admit(id),
            Ok(_) => PeerResponse::default(),
            Err(objection) => *objection,
        };
        // Learning of the sender may have made this node a member.
        let is_fellow = is_fellow
            || self.peers.get(&id).is_some_and(|peer| is_member && self.is_fellow(&peer.status));
        if is_fellow && response.objection.is_none() {
            request.messages.iter().for_each(|message| self.step(id, message));
            request.snapshot.iter().for_each(|part| self.on_snapshot_part(id, part));
            if self.consensus.as_ref().and_then(Consensus::leader) == Some(id) {
                self.current_at = self.current_at.min(log_end);
            }
        }
        response.sender = Some(self.own_status(!is_member));
        response
    }

    pub(super) fn is_fellow(&self, status: &PeerStatus) -> bool {
        self.consensus.is_some() && status.is_member && status.generation == self.state.generation
    }

    /// Returns whether the sender is another node of this cluster.
    fn check_sender(&self, sender: &PeerStatus) -> Result<bool, Box<PeerResponse>> {
        if sender.process() == self.registration.incarnation_id
            || self.is_other_cluster(sender.cluster_id.as_deref())
        {
            return Ok(false);
        }
        if sender.key().id < 0 || encode(&sender.registration).len() > REGISTRATION_BYTES_MAX {
            let objection = "the node id is negative, or the listeners are too long";
            return Err(PeerResponse::objecting(objection).into());
        }
        if sender.key().id == self.key.id {
            // Of two copies of a directory, the one that has a leader stays, or else the older one.
            let has_leader = self.consensus.as_ref().and_then(Consensus::leader).is_some();
            let stays = (has_leader, self.now().ms_since(self.started))
                > (sender.leader_port != 0, sender.uptime_ms.cast_unsigned());
            let is_final = if sender.key() == self.key { stays } else { self.active.is_some() };
            return Err(self.duplicate(sender, is_final).into());
        }
        // A copy of a directory must not answer for the original. It stops when it meets that.
        let is_copy = self.peers.get(&sender.key().into()).is_some_and(|it| {
            self.is_recent(it.heard)
                && it.status.process() != sender.process()
                && it.status.voter() != sender.voter()
        });
        if is_copy {
            return Err(PeerResponse::objecting(
                "a process at another address has just used this node's directory, or a copy of it",
            )
            .into());
        }
        Ok(true)
    }

    /// Notes the status of another node, and acts on it. Returns false if it was not kept.
    fn learn(&mut self, status: PeerStatus) -> bool {
        let (id, now) = (PeerId::from(status.key()), self.now());
        let known = self.peers.get(&id).filter(|peer| peer.status.process() == status.process());
        // A request from before the node became a member may arrive late.
        let is_stale = known.is_some_and(|peer| {
            peer.status.is_member && !status.is_member && status.retirement.is_none()
        });
        if is_stale || (self.peers.len() >= PEERS_MAX && !self.peers.contains_key(&id)) {
            return false;
        }
        let (first_heard, responded, confirmed) =
            known.map_or((now, None, None), |it| (it.first_heard, it.responded, it.confirmed));
        self.peers.insert(
            id,
            Peer { status: status.clone(), first_heard, heard: now, responded, confirmed },
        );
        self.vouch_for(&status);
        self.learn_acknowledgements(&status);
        self.meet(&status);
        true
    }

    /// Rejects the answer of this node itself at the address of another voter, and that of a copy of this node which does not make it stop.
    /// The address is then tried again, with a new connection.
    pub fn check_responder(
        &self,
        address: &Address,
        response: &PeerResponse,
    ) -> Result<(), String> {
        let Some(sender) = response.sender.as_ref().filter(|it| it.key() == self.key) else {
            return Ok(());
        };
        if self.has_other_history(sender) {
            return Ok(());
        }
        if sender.process() != self.registration.incarnation_id && !response.is_final {
            return Err("a copy of this node's directory runs there".to_owned());
        }
        match self.settings.voters.iter().any(|(id, at)| at == address && *id != self.key.id) {
            true => Err("this address leads to the node itself".to_owned()),
            false => Ok(()),
        }
    }

    pub fn on_response(&mut self, address: &Address, response: PeerResponse) {
        let Some(sender) = response.sender.filter(|_| self.failure.is_none()) else {
            return self.on_unreachable(
                address,
                response.objection.unwrap_or_default().to_string(),
                false,
            );
        };
        let id = PeerId::from(sender.key());
        let Some(link) = self.links.get(address) else { return };
        (link.found, link.failing_since) = (Found::Millrace(id), None);
        let sent = link.sent;
        if let Some(peer) = link.on_delivered() {
            self.with_consensus(|consensus| consensus.report_snapshot(peer, true));
        }
        if self.is_other_cluster(sender.cluster_id.as_deref()) {
            return self.on_other_cluster(
                address,
                sender.cluster_id.as_deref().unwrap_or_default(),
                sender.is_member,
            );
        }
        if self.has_other_history(&sender) {
            return self.on_answer_of_other_history(address, &sender);
        }
        if self.would_replace(address, &sender) {
            return self.refuse_to_replace(address);
        }
        match response.objection {
            Some(objection) if response.is_final && self.obeys(&sender) => {
                return self.refuse(objection.to_string());
            }
            Some(objection) => self.complain(format!("controller {address}: {objection}")),
            None => {}
        }
        if self.check_sender(&sender) == Ok(true) && self.learn(sender.clone()) {
            self.peers.entry(id).and_modify(|peer| peer.confirmed = Some(sent));
            // An observer that hears its last leader's node sends no request, although that node may lead a later epoch.
            self.replicate_to(&sender);
            if response.admitted_at >= 0 {
                self.join(&sender, response.admitted_at);
            }
        }
        self.consider_generation();
    }

    /// Whether a voter or a running observer of this node's generation should be at this address.
    fn is_member_at(&self, address: &Address) -> bool {
        let fellows = self.live_peers().filter(|peer| self.is_fellow(&peer.status));
        let mut members =
            fellows.map(|peer| peer.status.voter()).chain(self.applied.voters.iter().cloned());
        self.consensus.is_some()
            && members.any(|it| self.address_of_voter(&it).as_ref() == Some(address))
    }

    /// A request has failed. `has_closed` is whether the other side closed its connection just before it refused a new one.
    pub fn on_unreachable(&mut self, address: &Address, reason: String, has_closed: bool) {
        let Some(link) = self.links.get(address) else { return };
        tracing::debug!(%address, reason, "cannot reach a controller");
        let found = std::mem::replace(&mut link.found, Found::Nothing(reason.clone()));
        let since = *link.failing_since.get_or_insert(self.clock.monotonic);
        if let Some(peer) = link.discard() {
            self.with_consensus(|consensus| consensus.report_snapshot(peer, false));
        }
        if self.now().ms_since(since) >= UNREACHABLE_LOG_DELAY_MS && self.is_member_at(address) {
            self.complain(format!(
                "cannot reach the controller at {address}: {reason}; if it runs, check that this is its address, and that it accepts this \
                 node's credentials"
            ));
        }
        let Found::Millrace(peer) = found else { return };
        self.with_consensus(|consensus| consensus.report_unreachable(peer));
        if has_closed && self.consensus.as_ref().and_then(Consensus::leader) == Some(peer) {
            self.lost_leader = self.voter_of(peer).map(|voter| voter.key.id);
            tracing::info!(
                leader = self.lost_leader,
                "the active controller has closed its connection and accepts no other"
            );
            self.with_consensus(Consensus::forget_leader);
            self.campaign_if_first(Some(peer));
        }
    }
}

pub(super) fn leader_named_by(status: &PeerStatus) -> Option<Address> {
    (status.leader_port != 0)
        .then(|| Address { host: status.leader_host.to_string(), port: status.leader_port })
}
