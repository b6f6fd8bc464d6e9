//! Keeps a voter whose disk was rolled back to a snapshot from electing a leader that lacks committed records.
//!
//! Such a voter cannot tell by itself, so the others keep the evidence. The leader notes how far each voter has flushed the committed log,
//! and all members store that and pass it on. Brokers only get committed records, so their fetches show what a leader has to have.

use millrace_formats::record::control::VoterKey;
use millrace_formats::types::{LeaderEpoch, Nanos, Offset};
use millrace_metadata::image::Provenance;

use super::{Node, WAITING_LOG_DELAY_MS};
use crate::peer_protocol::PeerStatus;
use crate::state::Acknowledged;
use crate::voters::{self, PeerId};

/// How long a fetch counts as evidence. A running broker repeats it much sooner.
const SERVED_MS: u64 = 10_000;

/// The last epoch of a log, and its end. Elections prefer the greater one.
type LogEnd = (LeaderEpoch, Offset);

/// The end of a reader's log, and when it has first and last fetched from there.
#[derive(Debug, Clone, Copy)]
pub struct Served {
    end: LogEnd,
    since: Nanos,
    at: Nanos,
}

impl Node {
    /// On the leader, notes what the voters have flushed.
    pub(super) fn note_acknowledgements(&mut self) {
        let Some(consensus) = self.consensus.as_ref().filter(|it| it.is_leader()) else { return };
        let flushed = |key: VoterKey| {
            let (VoterKey { id, directory_id }, matched) = (key, consensus.matched(key.into())?);
            let end = self.log.borrow().position(matched.min(self.applied.position.index))?;
            Some(Acknowledged { node_id: id, directory_id, epoch: end.epoch, offset: end.offset })
        };
        let all: Vec<_> = self.applied.voters.iter().filter_map(|it| flushed(it.key)).collect();
        self.merge_acknowledgements(&all);
    }

    fn merge_acknowledgements(&mut self, news: &[Acknowledged]) {
        let known = std::mem::take(&mut self.state.acknowledged);
        let latest = |key| {
            let of_voter = known.iter().chain(news).filter(|it| it.key() == key && it.offset > 0);
            of_voter.max_by_key(|it| it.end()).cloned()
        };
        self.state.acknowledged =
            self.applied.voters.iter().filter_map(|voter| latest(voter.key)).collect();
    }

    /// Compares the log with what another node remembers of it. While there is a leader, only its notes count: a clone of a disk has the
    /// same generation, and remembers how far the voters of its own quorum have got.
    pub(super) fn learn_acknowledgements(&mut self, other: &PeerStatus) {
        let leader = self.consensus.as_ref().and_then(|it| it.leader());
        if !self.is_fellow(other) || leader.is_some_and(|id| id != PeerId::from(other.key())) {
            return;
        }
        self.merge_acknowledgements(&other.acknowledged);
        // A node that has joined again without its log knows what it lacks.
        let is_lost = |it: &Acknowledged| {
            it.key() == self.key && it.offset > self.state.known_end && it.end() > self.own_end()
        };
        if !self.state.is_rolled_back && other.acknowledged.iter().any(is_lost) {
            self.state.is_rolled_back = true;
            self.save_state();
            self.check_rollback();
        }
    }

    /// The evidence may be old, so the node is complete only with a committed record of the present leader.
    pub(super) fn check_rollback(&mut self) {
        let Some(consensus) = self.consensus.as_ref().filter(|_| self.state.is_rolled_back) else {
            return;
        };
        let applied = (self.applied.position.epoch, self.applied.position.offset);
        let mut own = self.state.acknowledged.iter().filter(|it| it.key() == self.key);
        if consensus.leader().is_some()
            && applied.0 == consensus.epoch()
            && own.all(|it| it.end() <= applied)
        {
            tracing::info!("this controller has caught up with the leader, and votes again");
            self.state.is_rolled_back = false;
            self.save_state();
        } else {
            self.complain(format!(
                "the metadata log in {} is older than other controllers remember it, as after a return to a snapshot of the disk: this \
                 controller votes again when it has caught up with a leader, or when all voters run; only if the missing ones are lost \
                 for good, see `millrace-tools storage recover-quorum`",
                self.settings.dir.display()
            ));
        }
    }

    /// Notes the position from which a reader fetches. One that follows a recovered copy of the cluster says nothing about this log.
    pub(super) fn note_served(&mut self, end: LogEnd) {
        let Some(consensus) = &self.consensus else { return };
        let is_recovered =
            end.0.saturating_sub(consensus.epoch()) > Provenance::RECOVERY_EPOCH_MARGIN / 2;
        if end.1 > 0 && !is_recovered && Some(end) >= self.served_end() {
            let at = self.now();
            let since = self.served.filter(|it| it.end == end).map_or(at, |it| it.since);
            self.served = Some(Served { end, since, at });
        }
    }

    /// Whether this node has had a leader long after the reader got to its position. The log has that position then, unless the reader
    /// belongs to a copy of the cluster. A follower keeps a dead leader for a shorter time.
    fn has_outlived_served(&self) -> bool {
        let ms = 2 * self.settings.leader_timeout_ms + self.settings.election_timeout_ms;
        self.served.is_some_and(|it| self.led_at.ms_since(it.since) >= ms)
    }

    fn served_end(&self) -> Option<LogEnd> {
        self.served.filter(|it| self.now().ms_since(it.at) < SERVED_MS).map(|it| it.end)
    }

    fn own_end(&self) -> LogEnd {
        let end = self.log.borrow().end();
        (end.epoch, end.offset)
    }

    /// The end of a running member's log.
    fn end_of(&self, id: PeerId) -> Option<LogEnd> {
        if id == self.id() {
            return Some(self.own_end());
        }
        let status = self.peers.get(&id).map(|peer| &peer.status);
        let status = status.filter(|status| self.is_alive(id) && self.is_fellow(status))?;
        Some((status.log_epoch, status.log_end))
    }

    /// Whether this node may help a candidate, which can be itself. The consensus protocol has conditions of its own.
    pub(super) fn may_elect(&mut self, candidate: PeerId) -> bool {
        let end = self.end_of(candidate);
        // After a hand-back, readers get records from Kafka.
        let is_voter = voters::contains(&self.last_voters(), self.key);
        let served = self.served_end().filter(|_| is_voter && !self.has_outlived_served());
        if let Some((epoch, offset)) = served.filter(|served| Some(*served) > end) {
            if self.now().ms_since(self.led_at) >= WAITING_LOG_DELAY_MS {
                self.complain(format!(
                    "a broker has the metadata up to offset {offset} of epoch {epoch}, so no controller with a shorter log is elected: \
                     start the other voters, and stop brokers that belong to a copy of the cluster; only if the voters are lost for \
                     good, or all have returned to snapshots of their disks, see `millrace-tools storage recover-quorum`"
                ));
            }
            return false;
        }
        // No voter can restore more than the one with the best log.
        let is_best = || {
            let mut ends = self.applied.voters.iter().map(|voter| self.end_of(voter.key.into()));
            ends.all(|other| other.is_some() && other <= end)
        };
        self.has_asked_voters() && (!self.state.is_rolled_back || is_best())
    }
}
