//! Completes a hand-over whose last change of the voters has not reached this node.
//!
//! Kafka's leader stops being a voter when it writes its own removal. If it restarts before this node has fetched that record, it never
//! becomes a candidate again, and neither does this node. This node acknowledged every commit, so its log is complete and it can take over.
//! It cannot read Kafka's log to confirm this, so it acts only on the operator's command, and only if Kafka behaves like a non-voter.

use millrace_formats::record::control::Voter;
use millrace_formats::types::{LeaderEpoch, Nanos, NodeId};

use super::Node;
use crate::Address;

/// A time in which the other voter has kept answering that there is no leader, and has not asked for a vote.
#[derive(Debug, Clone, Copy)]
pub struct Vacancy {
    began: Nanos,
    confirmed: Nanos,
}

impl Node {
    /// The other voter, if this node is one of two.
    fn other_voter(&self) -> Option<Voter> {
        match &*self.last_voters() {
            [own, other] | [other, own] if own.key == self.key => Some(other.clone()),
            _ => None,
        }
    }

    /// Notes the leader and the epoch that a controller of Kafka has named. `None` if it has not answered.
    pub(super) fn watch_vacancy(
        &mut self,
        address: &Address,
        named: Option<(NodeId, LeaderEpoch)>,
    ) {
        if self.other_voter().and_then(|it| self.address_of_voter(&it)).as_ref() != Some(address) {
            return;
        }
        // A leader that resigns moves to the next epoch. A later one means that there was an election.
        let resigned = (-1, self.log.borrow().end().epoch.saturating_add(1));
        let confirmed = self.now();
        let began = self.kraft.vacancy.map_or(confirmed, |it| it.began);
        self.kraft.vacancy = (named == Some(resigned)).then_some(Vacancy { began, confirmed });
    }

    /// A controller that asks for votes is a voter.
    pub(super) fn note_candidate(&mut self, id: NodeId) {
        if self.other_voter().is_some_and(|voter| voter.key.id == id) {
            self.kraft.vacancy = None;
        }
    }

    /// The error is the reason why nothing has changed.
    pub fn take_over(&mut self, cluster_id: &str) -> Result<(), String> {
        self.check_cluster(Some(cluster_id)).map_err(|(_, message)| message)?;
        // A voter without a leader campaigns several times meanwhile.
        let ms = 2 * (self.settings.leader_timeout_ms + self.settings.election_timeout_ms);
        let is_vacant = self.kraft.vacancy.is_some_and(|it| {
            it.confirmed.ms_since(it.began) >= ms && self.now().ms_since(it.confirmed) < ms
        });
        let is_complete = self.log.borrow().end().offset >= self.state.known_end;
        let is_waiting = self.follows_kraft() && self.kraft.leader_id().is_none();
        if !(is_vacant && is_complete && is_waiting && self.jobs.is_idle()) {
            return Err("Kafka's controllers may still elect a leader.".to_owned());
        }
        self.adopt(0);
        self.failure.clone().map_or(Ok(()), Err)
    }
}
