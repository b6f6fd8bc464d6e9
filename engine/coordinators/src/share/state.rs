//! What leaders and group coordinators exchange with share coordinators.

use std::fmt;
use std::sync::Arc;

use millrace_formats::types::{LeaderEpoch, Offset, TopicPartition};

/// The start offset until `share.auto.offset.reset` has been applied.
pub const UNSET_START: Offset = -1;

/// Identifies a share partition: the view that one group has of one partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShareKey {
    /// The id of the group.
    pub group: Arc<str>,
    /// The partition.
    pub partition: TopicPartition,
}

impl ShareKey {
    /// Reads a key of FindCoordinator. The id of the group may contain colons.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.trim_end_matches(':').rsplitn(3, ':');
        let (partition, topic_id) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let group = parts.next().filter(|group| group.chars().any(|c| c > ' '))?;
        Some(Self { group: group.into(), partition: TopicPartition { topic_id, partition } })
    }
}

/// The text whose hash selects the share coordinator.
impl fmt::Display for ShareKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group, self.partition.topic_id, self.partition.partition)
    }
}

/// The state of a record, with Kafka's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum DeliveryState {
    /// It can be delivered.
    Available = 0,
    /// A member holds it. Leaders do not store this state.
    Acquired = 1,
    /// A member has accepted it.
    Acknowledged = 2,
    /// It is not delivered again, but its dead letter has yet to be written.
    Archiving = 3,
    /// It is not delivered again.
    Archived = 4,
}

impl DeliveryState {
    /// The state with this number.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        let all =
            [Self::Available, Self::Acquired, Self::Acknowledged, Self::Archiving, Self::Archived];
        all.into_iter().find(|state| *state as i8 == code)
    }
}

/// Consecutive offsets in the same state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateBatch {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// Their state.
    pub state: DeliveryState,
    /// How often they have been delivered.
    pub delivery_count: i16,
}

impl StateBatch {
    /// Whether the offsets are in order, and records can have them.
    #[must_use]
    pub const fn is_range(&self) -> bool {
        0 <= self.first && self.first <= self.last && self.last < Offset::MAX
    }
}

/// The stored state of a share partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredState {
    /// Rises when the group coordinator sets the start offset.
    pub state_epoch: i32,
    /// All records before it are finished. May be [`UNSET_START`].
    pub start_offset: Offset,
    /// Sorted and without overlaps. Offsets between them are available.
    pub batches: Vec<StateBatch>,
    /// The epoch of the leader to whose log the offsets refer: the last one that has written, or else the first that has read. Kafka's
    /// coordinator does not store it, so it may be -1.
    pub log_epoch: LeaderEpoch,
}

impl StoredState {
    /// Forgets the offsets from `end` on. Returns whether it had any.
    pub fn truncate(&mut self, end: Offset) -> bool {
        let is_ahead =
            self.start_offset > end || self.batches.last().is_some_and(|batch| batch.last >= end);
        self.start_offset = self.start_offset.min(end);
        self.batches.retain(|batch| batch.first < end);
        self.batches.iter_mut().for_each(|batch| batch.last = batch.last.min(end - 1));
        is_ahead
    }
}

/// What a leader adds to the stored state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateUpdate {
    /// That of the state which the leader has read.
    pub state_epoch: i32,
    /// The epoch of the leader.
    pub leader_epoch: LeaderEpoch,
    /// The new start offset.
    pub start_offset: Offset,
    /// The number of finished records from the start offset on, or -1 (KIP-1226).
    pub delivery_complete_count: i32,
    /// The changes, which may be none. Where they overlap stored batches, the higher count wins, and then the higher state.
    pub batches: Vec<StateBatch>,
}

/// The progress of a share partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateSummary {
    /// As in [`StoredState`].
    pub state_epoch: i32,
    /// The epoch of the last leader that has read the state.
    pub leader_epoch: LeaderEpoch,
    /// As in [`StoredState`].
    pub start_offset: Offset,
    /// As in [`StateUpdate`].
    pub delivery_complete_count: i32,
}

/// What a coordinator reports of a share partition without state.
impl Default for StateSummary {
    fn default() -> Self {
        Self {
            state_epoch: 0,
            leader_epoch: 0,
            start_offset: UNSET_START,
            delivery_complete_count: -1,
        }
    }
}
