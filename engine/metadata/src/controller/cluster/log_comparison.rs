//! Chooses a leader by the logs of the replicas, when the metadata do not show a running one that has all committed records.
//!
//! A broker that returns from a crash cannot tell its disk from a snapshot of it. So its claim to have flushed everything counts only if
//! the logs of other replicas do not contradict it. `docs/internals/decisions/0045-elections-after-crashes.md` has the reasons.

use millrace_base::inject_fault;
use millrace_formats::types::{LeaderEpoch, NodeId, Offset};

use super::reported_logs::ReplicaLog;
use crate::log_summary::LogSummary;

/// A replica of the partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub id: NodeId,
    pub log: ReplicaLog<'a>,
    pub can_lead: bool,
    /// Whether it had all committed records when it crashed.
    pub is_unverified: bool,
    /// Whether it is the last leader, and its disk is known to be a snapshot.
    pub is_rolled_back: bool,
    /// Whether it was in sync when the leader was last heard, and has lost nothing since.
    pub has_just_left: bool,
    /// Whether a reassignment adds it, so that it may never have had any.
    pub is_new: bool,
    /// The epoch in which a mirror has last quarantined the end of the partition's log, and the offset at which it has cut it.
    pub last_cut: Option<(LeaderEpoch, Offset)>,
}

impl<'a> Candidate<'a> {
    const fn known_log(&self) -> Option<&'a LogSummary> {
        match self.log {
            ReplicaLog::Known(log) => Some(log),
            _ => None,
        }
    }

    /// Whether it has all committed records, unless its disk is a snapshot. Another replica may be stale, or have holes from a repair.
    fn is_witness(&self) -> bool {
        (self.is_unverified || self.has_just_left)
            && self.known_log().is_some_and(|log| !log.has_lost_tail)
    }

    /// Whether it is a witness by the metadata. One that has just left may have missed the last steps of the leader.
    fn is_complete(&self) -> bool {
        self.is_unverified && self.is_witness()
    }

    const fn is_pending(&self) -> bool {
        matches!(self.log, ReplicaLog::Pending)
    }

    /// Whether its log still ends after quarantined records. If it is complete all the same, an unclean election has brought them back.
    fn has_missed_cut(&self) -> bool {
        let has_missed = |(log, (epoch, offset)): (&LogSummary, (LeaderEpoch, Offset))| {
            log.end_offset > offset && log.last_epoch().is_some_and(|last| last < epoch)
        };
        !self.is_complete() && self.known_log().zip(self.last_cut).is_some_and(has_missed)
    }

    fn has_records_after_cut(&self) -> bool {
        let last_epoch = self.known_log().and_then(LogSummary::last_epoch);
        last_epoch.zip(self.last_cut).is_some_and(|(last, (epoch, _))| last >= epoch)
    }

    /// Whether its records have all expired, so that nothing shows if it has missed the cut, after which `other` has records.
    fn may_lack_records_of(&self, other: &Self) -> bool {
        let has_expired = self.known_log().is_some_and(|log| log.last_epoch().is_none());
        has_expired && !self.is_complete() && other.has_records_after_cut()
    }

    /// Whether `other` has missed the cut, while this log has records from after the cut, or all of those before it.
    fn outranks_by_cut(&self, other: &Self) -> bool {
        let logs = self.known_log().zip(other.known_log());
        let Some(((log, stale), (_, offset))) = logs.zip(self.last_cut) else { return false };
        // The length alone proves nothing: a deposed leader has other records, and a new replica reaches a cut at 0.
        let reaches_cut = log.end_offset >= offset && (self.is_witness() || stale.continues(log));
        other.has_missed_cut()
            && !self.has_missed_cut()
            && (self.has_records_after_cut() || reaches_cut)
    }

    /// Corrects `by_logs`, which says whether this replica would win against `other` if no records were quarantined.
    fn wins_against(&self, other: &Self, by_logs: bool) -> bool {
        self.outranks_by_cut(other) || (by_logs && !other.outranks_by_cut(self))
    }
}

/// The result of an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    /// This replica has all committed records.
    Clean(NodeId),
    /// This replica may lack some.
    Unclean(NodeId),
    /// A running broker has not reported its log yet.
    Pending,
    NoLeader,
}

/// Elects among the replicas, in the order of their assignment. `last_leader` is set if no other replica is known to have survived.
pub(super) fn choose(
    replicas: &[Candidate<'_>],
    last_leader: Option<NodeId>,
    allows_loss: bool,
) -> Choice {
    if inject_fault!(TrustLastLeader) && last_leader.is_some() {
        let last = replicas.iter().find(|it| Some(it.id) == last_leader && it.can_lead);
        return last.map_or(Choice::NoLeader, |it| Choice::Unclean(it.id));
    }
    let mut choice = by_majority(replicas);
    if choice == Choice::NoLeader {
        let last = replicas.iter().find(|it| Some(it.id) == last_leader && it.can_lead);
        choice = last.map_or(choice, |last| after_last_leader(replicas, last));
    }
    if allows_loss && matches!(choice, Choice::NoLeader | Choice::Pending) {
        choice = most_recent(replicas);
    }
    choice
}

/// If one of a majority of witnesses is a snapshot, another one shows what it lacks.
fn by_majority(replicas: &[Candidate<'_>]) -> Choice {
    let old = || replicas.iter().filter(|it| !it.is_new);
    let has_majority = 2 * old().filter(|it| it.is_witness()).count() > old().count();
    let Some(complete) = replicas.iter().find(|it| it.is_complete()).filter(|_| has_majority)
    else {
        return Choice::NoLeader;
    };
    if replicas.iter().any(|it| it.can_lead && it.is_pending()) {
        return Choice::Pending;
    }
    let best = most_complete(complete, replicas);
    if best.can_lead { Choice::Clean(best.id) } else { Choice::NoLeader }
}

/// Kafka elects the last leader when it returns. Here it gives way to a running replica that has more.
fn after_last_leader(replicas: &[Candidate<'_>], last: &Candidate<'_>) -> Choice {
    if awaits_reports(last, replicas) {
        return Choice::Pending;
    }
    let mut unverified = replicas.iter().filter(|it| it.is_unverified).peekable();
    // Without an unverified replica, any other one may have the most of what a snapshot lacks.
    let is_missing =
        |it: &Candidate<'_>| it.id != last.id && !it.is_new && it.known_log().is_none();
    if last.is_rolled_back && unverified.peek().is_none() && replicas.iter().any(is_missing) {
        return Choice::NoLeader;
    }
    let is_unreported = matches!(last.log, ReplicaLog::Unreported);
    // A leader that may have lost records waits for a replica that has flushed them.
    let first = if last.is_unverified || is_unreported || unverified.peek().is_none() {
        Some(last)
    } else {
        unverified.find(|it| it.known_log().is_some())
    };
    let best = first.map(|first| most_complete(first, replicas));
    best.filter(|it| it.can_lead).map_or(Choice::NoLeader, |it| Choice::Unclean(it.id))
}

/// Kafka elects the first running replica, which stays the choice if it does not report its log.
fn most_recent(replicas: &[Candidate<'_>]) -> Choice {
    let running: Vec<_> = replicas.iter().copied().filter(|it| it.can_lead).collect();
    let has_log = |it: &&Candidate<'_>| !matches!(it.log, ReplicaLog::Unavailable);
    let Some(first) = running.iter().find(has_log).or(running.first()) else {
        return Choice::NoLeader;
    };
    if awaits_reports(first, &running) {
        return Choice::Pending;
    }
    let best = running.iter().fold(first, |best, other| {
        let logs = other.known_log().zip(best.known_log());
        let is_ahead = logs.is_some_and(|(log, best)| log.is_ahead_of(best));
        let wins = other.wins_against(best, is_ahead) && !other.may_lack_records_of(best);
        if wins || best.may_lack_records_of(other) { other } else { best }
    });
    Choice::Unclean(best.id)
}

/// Whether reports that are still to come could make another replica better than `first`.
fn awaits_reports(first: &Candidate<'_>, replicas: &[Candidate<'_>]) -> bool {
    let is_compared = |it: &Candidate<'_>| it.is_pending() || it.known_log().is_some();
    is_compared(first)
        && replicas.iter().any(|it| it.id != first.id && is_compared(it))
        && replicas.iter().any(Candidate::is_pending)
}

/// Begins with `first`, and takes each replica whose log supersedes the best so far, or is the same and can lead instead. Only a witness
/// replaces a witness, unless the other replica knows of committed records that it lacks.
fn most_complete<'a, 'log>(
    first: &'a Candidate<'log>,
    replicas: &'a [Candidate<'log>],
) -> &'a Candidate<'log> {
    replicas.iter().fold(first, |best, other| {
        let Some((best_log, log)) = best.known_log().zip(other.known_log()) else { return best };
        let is_same = !log.is_ahead_of(best_log) && !best_log.is_ahead_of(log);
        let wins = log.supersedes(best_log) || (is_same && other.can_lead && !best.can_lead);
        let may_win =
            other.is_witness() || !best.is_witness() || log.high_watermark > best_log.end_offset;
        // A log whose records have expired has no epoch, so nothing shows whether it has diverged. It has no records to save either.
        let is_doubtful = log.last_epoch().is_none()
            && best_log.last_epoch().is_some()
            && !other.is_witness()
            && !first.is_rolled_back;
        if other.wins_against(best, wins) && may_win && !is_doubtful { other } else { best }
    })
}
