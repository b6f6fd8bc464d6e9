//! Plans the move of the metadata quorum from Kafka's controllers to millrace's, or back.
//!
//! Each step follows from the state of the quorum alone, so a move that was interrupted continues where it stopped.

use std::fmt;

pub use millrace_admin::quorum::Product;
use millrace_formats::record::control::VoterKey;
use millrace_formats::types::NodeId;

/// A controller that follows the log or leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Member {
    /// Its node id and directory id.
    pub key: VoterKey,
    /// What it runs.
    pub product: Product,
    /// Whether it has recently had the whole log.
    pub is_in_sync: bool,
}

/// The state of a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    /// The product that all voters run in the end.
    pub goal: Product,
    /// The level of `kraft.version`.
    pub kraft_version: i16,
    /// The leader of the quorum.
    pub leader_id: NodeId,
    /// The voters.
    pub voters: Vec<Member>,
    /// The controllers that are to become voters, or have.
    pub targets: Vec<Member>,
}

/// What to do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Raise `kraft.version` to 1.
    RaiseKraftVersion,
    /// Make an observer a voter.
    Add(VoterKey),
    /// Make a voter an observer.
    Remove(VoterKey),
    /// Make one of Kafka's controllers the only voter.
    HandBack(VoterKey),
    /// Wait until this controller has the whole log.
    AwaitReplica(NodeId),
    /// Wait until the leader has resigned.
    AwaitLeader,
    /// The move is complete.
    Done,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RaiseKraftVersion => write!(f, "raise kraft.version to 1"),
            Self::Add(key) => write!(f, "add controller {} to the voters", key.id),
            Self::Remove(key) => write!(f, "remove controller {} from the voters", key.id),
            Self::HandBack(key) => write!(f, "make controller {} the only voter", key.id),
            Self::AwaitReplica(id) => write!(f, "wait until controller {id} has caught up"),
            Self::AwaitLeader => write!(f, "wait for the next leader"),
            Self::Done => write!(f, "nothing is left to do"),
        }
    }
}

impl Position {
    /// The next step. It never leaves the quorum with a voter that is behind.
    #[must_use]
    pub fn next_step(&self) -> Step {
        let step = self.wanted_step();
        let mut after = self.clone();
        after.apply(step);
        match after.voters.iter().find(|voter| !voter.is_in_sync) {
            Some(behind) if after != *self => Step::AwaitReplica(behind.key.id),
            _ => step,
        }
    }

    fn wanted_step(&self) -> Step {
        let Some(leader) = self.voter(self.leader_id) else {
            return Step::AwaitLeader;
        };
        let missing = self.targets.iter().find(|target| self.voter(target.key.id).is_none());
        let old = self.voters.iter().filter(|voter| voter.product != self.goal);
        // The leader goes last, so that Kafka needs no election.
        let old = old.min_by_key(|voter| voter.key.id == self.leader_id);
        let has_new = self.voters.iter().any(|voter| voter.product == self.goal);
        match (leader.product, self.goal, missing, old) {
            (_, _, None, None) => Step::Done,
            _ if self.kraft_version == 0 => Step::RaiseKraftVersion,
            // One voter of millrace is enough to take the log over.
            (Product::Kafka, Product::Millrace, _, Some(old)) if has_new => Step::Remove(old.key),
            (Product::Millrace, Product::Kafka, Some(target), _) if !has_new => {
                Step::HandBack(target.key)
            }
            (Product::Millrace, _, _, Some(_)) => Step::AwaitLeader,
            (_, _, Some(target), _) => Step::Add(target.key),
            (Product::Kafka, _, None, Some(old)) => Step::Remove(old.key),
        }
    }

    /// All steps that remain if nothing else changes. They end early with one that waits.
    #[must_use]
    pub fn remaining_steps(mut self) -> Vec<Step> {
        let mut steps = Vec::new();
        loop {
            let (step, before) = (self.next_step(), self.clone());
            steps.extend((step != Step::Done).then_some(step));
            self.apply(step);
            if self == before {
                return steps;
            }
        }
    }

    /// Predicts the effect of a step.
    pub fn apply(&mut self, step: Step) {
        let target = |key| self.targets.iter().filter(move |target| target.key == key).copied();
        match step {
            Step::RaiseKraftVersion => self.kraft_version = 1,
            Step::Add(key) => self.voters.extend(target(key)),
            Step::Remove(key) => self.voters.retain(|voter| voter.key != key),
            Step::HandBack(key) => self.voters = target(key).collect(),
            Step::AwaitReplica(_) | Step::AwaitLeader | Step::Done => return,
        }
        if self.voter(self.leader_id).is_none() {
            self.leader_id = self.voters.first().map_or(-1, |voter| voter.key.id);
        }
    }

    fn voter(&self, id: NodeId) -> Option<&Member> {
        self.voters.iter().find(|voter| voter.key.id == id)
    }
}
