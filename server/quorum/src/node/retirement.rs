//! Hands the log back to Kafka: the quorum commits a record whose only voter is a controller of Kafka, and never leads again.
//!
//! Each node that has this record serves it in the name of the last leader, so Kafka's controller gets it even if that leader dies.

use millrace_formats::record::control::{ControlRecord, LeaderChange, Voter};
use millrace_formats::types::{NodeId, Uuid};

use super::Node;
use super::active::Written;
use crate::log::Position;
use crate::store::Job;

/// How recently Kafka's controller must have had the whole log.
const CAUGHT_UP_MS: i64 = 5_000;

impl Node {
    pub fn hand_back(&mut self, successor: Voter) -> Result<Written, String> {
        self.check_changeable().map_err(|(_, message)| message)?;
        let (key, now_ms) = (successor.key, self.clock.wall_ms);
        let is_ours = key.id == self.key.id
            || self.applied.voters.iter().any(|voter| voter.key.id == key.id)
            || self.is_alive(key.into());
        let active = self.active.as_mut().expect("this has just been checked");
        let reader = active.readers.get(&(key.id, key.directory_id));
        let is_following = reader.is_some_and(|it| now_ms - it.caught_up_ms <= CAUGHT_UP_MS);
        if is_ours
            || !is_following
            || key.directory_id == Uuid::ZERO
            || successor.endpoints.is_empty()
        {
            return Err(format!(
                "No controller of Apache Kafka with id {} and directory id {} follows the leader.",
                key.id, key.directory_id
            ));
        }
        active.is_retiring = true;
        tracing::info!(
            successor = key.id,
            "handing the metadata log to a controller of Apache Kafka"
        );
        let own = LeaderChange {
            leader_id: self.key.id,
            voters: vec![self.key],
            granting_voters: vec![self.key],
        };
        let records =
            [ControlRecord::LeaderChange(own), ControlRecord::KraftVoters(vec![successor])];
        Ok(self.propose_control(&records).expect("the controller is active"))
    }

    /// Leaves the consensus protocol after the record that ends at `end`. The applied part of the log stays.
    pub(super) fn retire(&mut self, end: Position) {
        tracing::info!(
            offset = end.offset,
            "the metadata log belongs to Apache Kafka's controllers now: following them"
        );
        let applied = self.applied.position;
        (self.consensus, self.active) = (None, None);
        self.log.borrow_mut().truncate(applied.index);
        self.jobs.push(Job::Truncate(applied.offset));
        (self.state.is_member, self.state.founding) = (false, None);
        (self.state.retirement, self.state.commit) = (Some(end.into()), 0);
        (self.search.has_seen_quorum, self.search.alone_since) = (false, None);
        self.save_state();
        self.kraft.state.epoch = end.epoch;
        self.save_kraft_state();
        self.poll_all();
    }

    /// Another node has applied the record that ends at `end`, so it is committed.
    pub(super) fn follow_retirement(&mut self, end: Position) {
        if self.log.borrow().position(end.index) == Some(end) {
            self.apply_until(end.index);
        }
        if self.consensus.is_some() {
            self.retire(end);
        }
    }

    /// After a restart, all up to that record is known to be committed.
    pub(super) fn resume_retirement(&mut self) {
        let Some(end) = self.state.retirement.clone().filter(|_| !self.state.is_member) else {
            return;
        };
        let reached = self.log.borrow().last_position(|batch| batch.next_offset <= end.offset);
        self.apply_until(reached.index);
    }

    /// The last leader of the generation, while this node serves its log because Kafka has not begun a later epoch.
    pub(super) fn retired_leader(&self) -> Option<NodeId> {
        let (end, applied) = (self.state.retirement.as_ref()?, self.applied.position);
        let is_last = (end.offset, end.epoch) == (applied.offset, applied.epoch)
            && self.kraft.state.epoch == end.epoch;
        self.log
            .borrow()
            .get(applied.index)
            .filter(|_| is_last && self.consensus.is_none())?
            .leader_id
    }
}
