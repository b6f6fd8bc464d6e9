//! What the clients of a share group have seen of one partition.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use millrace_formats::types::{LeaderEpoch, NodeId, Offset, ShardId};

/// Numbers the share sessions of all members.
pub type SessionNumber = u64;

/// The state of a broker when a client sends a request or gets the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    /// By the monotonic clock of the broker, which may jump. Microseconds.
    pub us: u64,
    /// A bound of the leader epoch in which the request is served: the lower one when it is sent, and then the upper one.
    pub epoch: LeaderEpoch,
    /// The shard of the partition, and how many moves between log directories have begun. Locks do not follow such a move.
    pub place: (Option<ShardId>, u64),
}

/// A request and its response.
#[derive(Debug, Clone, Copy)]
pub struct Exchange {
    pub broker: NodeId,
    pub sent: Moment,
    pub answered: Moment,
}

impl Exchange {
    /// Whether it is certain that one leader has served both without losing its locks.
    pub fn has_same_leader(&self, other: &Self) -> bool {
        let is_same = |it: &Moment| (it.epoch, it.place) == (self.sent.epoch, self.sent.place);
        self.broker == other.broker
            && [self.answered, other.sent, other.answered].iter().all(is_same)
    }

    /// Whether it is certain that this one was served later by the same leader, or by one of its successors.
    pub fn follows(&self, earlier: &Self) -> bool {
        if self.broker == earlier.broker {
            self.sent.us >= earlier.answered.us || self.sent.epoch > earlier.answered.epoch
        } else {
            self.sent.epoch >= earlier.answered.epoch
        }
    }
}

/// The types of acknowledgements, with Kafka's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

/// What has happened to a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// With this delivery count.
    Delivered(i16),
    /// An acknowledgement has succeeded.
    Confirmed(Verdict),
    /// An acknowledgement has had no effect.
    Refused(Verdict),
    /// An acknowledgement may take effect, also later.
    InDoubt(Verdict),
}

#[derive(Debug, Clone, Copy)]
pub struct RecordEvent {
    pub session: SessionNumber,
    pub exchange: Exchange,
    pub step: Step,
}

impl fmt::Display for RecordEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { session, exchange: Exchange { broker, sent, answered }, step } = self;
        let (epochs, us) = (sent.epoch..=answered.epoch, sent.us..=answered.us);
        write!(f, "{step:?} in session {session} on broker {broker}, epochs {epochs:?}, {us:?} µs")
    }
}

/// A record of the dead-letter topic.
#[derive(Debug, Clone)]
pub struct DeadLetter {
    pub delivery_count: i16,
    pub value: Option<Vec<u8>>,
}

#[derive(Debug, Default)]
pub struct DeliveryHistory {
    /// The events of each record, in the order of their responses.
    pub events: BTreeMap<Offset, Vec<RecordEvent>>,
    /// When the last request was sent that found each session open, as in [`Moment::us`].
    pub open_until: BTreeMap<SessionNumber, u64>,
    /// The successful requests to delete the records before an offset.
    pub deletions: Vec<(Offset, Exchange)>,
    pub dead_letters: BTreeMap<Offset, Vec<DeadLetter>>,
    /// The values of the committed records that neither retention nor compaction may have removed from any replica.
    pub kept: BTreeMap<Offset, Option<Vec<u8>>>,
    /// The records of aborted transactions.
    pub aborted: BTreeSet<Offset>,
}
