//! Counts what has happened to a share group, so that a part of its workload cannot drop out unnoticed.

use super::super::coverage::{Counted, Coverage};
use super::history::{DeliveryHistory, Step, Verdict};
use super::{DELIVERY_LIMIT, LOCK_MS};

/// Something that the checker has to see for its verdict to mean anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Situation {
    Accepted,
    Released,
    Rejected,
    Renewed,
    /// A member has acknowledged an offset without a record.
    Gap,
    /// A member has acknowledged a record that it no longer held.
    Refused,
    /// A member does not know whether its acknowledgement has taken effect.
    InDoubt,
    /// A record was delivered again because its lock had expired.
    Expired,
    /// The same, because the session of its member had ended.
    Abandoned,
    /// The same, because the partition has another leader.
    TakenOver,
    /// A record has a dead letter before the delivery limit, or at it.
    DeadLetter,
    Exhausted,
    /// A record was deleted before its first delivery: by a client, by retention, or by the log cleaner.
    Deleted,
    Outdated,
    Compacted,
    /// A record belongs to an aborted transaction.
    Aborted,
    /// A share coordinator has deleted the start of its log.
    Pruned,
    /// A member that holds records stalls, closes its connection, or closes its session.
    Stalled,
    Disconnected,
    Closed,
}

impl Counted for Situation {
    const PLURAL: &str = "situations";
    const CLUSTERS_MIN: u64 = 6;

    fn all() -> impl Iterator<Item = Self> {
        <Self as clap::ValueEnum>::value_variants().iter().copied()
    }
}

/// Counts the situations that a history shows.
pub(super) fn count_in(history: &DeliveryHistory, counts: &mut Coverage<Situation>) {
    for event in history.events.values().flatten() {
        counts.count(match event.step {
            Step::Delivered(_) => continue,
            Step::Confirmed(Verdict::Accept) => Situation::Accepted,
            Step::Confirmed(Verdict::Release) => Situation::Released,
            Step::Confirmed(Verdict::Reject) => Situation::Rejected,
            Step::Confirmed(Verdict::Renew) => Situation::Renewed,
            Step::Confirmed(Verdict::Gap) => Situation::Gap,
            Step::Refused(_) => Situation::Refused,
            Step::InDoubt(_) => Situation::InDoubt,
        });
    }
    let pairs = history.events.values().flat_map(|events| events.windows(2));
    for pair in pairs.filter(|pair| pair.iter().all(|it| matches!(it.step, Step::Delivered(_)))) {
        let (first, again) = (pair[0].exchange, pair[1].exchange);
        if again.sent.epoch > first.answered.epoch {
            counts.count(Situation::TakenOver);
        } else if again.has_same_leader(&first) {
            let is_expired = again.answered.us >= first.sent.us + LOCK_MS * 1_000;
            counts.count(if is_expired { Situation::Expired } else { Situation::Abandoned });
        }
    }
    for letter in history.dead_letters.values().flatten() {
        let is_early = letter.delivery_count < DELIVERY_LIMIT;
        counts.count(if is_early { Situation::DeadLetter } else { Situation::Exhausted });
    }
    history.aborted.iter().for_each(|_| counts.count(Situation::Aborted));
}
