//! Delivers the records of share groups, and reaches their coordinators (`docs/internals/decisions/0040-share-partitions.md`).
//!
//! A request involves up to three kinds of shard: that of its connection, that of its session, and those of its partitions.

pub(super) mod acknowledgements;
mod acquisition;
mod capacity;
pub(super) mod concurrent;
mod dead_letters;
pub(super) mod delivery;
mod departures;
mod downloads;
mod gate;
#[cfg(test)]
mod group_tests;
pub(super) mod handover;
mod hosted;
mod last_delivery;
pub(super) mod log_ends;
mod minimum;
pub(super) mod notices;
mod paused_brokers;
mod pauses;
mod persistence;
pub(super) mod responses;
mod route;
pub(super) mod sessions;
pub(super) mod state_changes;
pub(super) mod state_requests;
pub(super) mod state_store;
#[cfg(test)]
mod tests;
pub(super) mod waiting;

use millrace_coordinators::share::partition::DeliveryStats;
use millrace_coordinators::share::state::ShareKey;
use millrace_formats::types::Nanos;

/// What one shard keeps for share groups.
#[derive(Default)]
pub(crate) struct ShareGroups {
    sessions: sessions::Sessions,
    pauses: pauses::Pauses,
    departures: departures::Departures,
    refusals: capacity::Refusals,
    notices: notices::NoticeQueues,
    partitions: hosted::HostedPartitions,
    holds: handover::Holds,
    waits: waiting::Waits,
    state_reads: persistence::StateReads,
    state: state_store::StateRequests,
    leaders: super::leader::LeaderRequests,
    dead_letters: dead_letters::DeadLetterRequests,
}

impl ShareGroups {
    /// The statistics of the share partitions that this shard has loaded.
    pub(crate) fn stats(&self, now: Nanos) -> Vec<(ShareKey, DeliveryStats)> {
        self.partitions.stats(now)
    }
}
