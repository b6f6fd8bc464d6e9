//! The part that the leaders of partitions play in transactions.
//!
//! `verification` asks the coordinator before a transaction writes to a partition. `markers` writes the markers that end transactions, and
//! `marker_delivery` takes those of this broker's coordinators to the leaders of their partitions.

pub(super) mod marker_delivery;
pub(super) mod marker_request;
pub(super) mod markers;
#[cfg(test)]
mod tests;
pub(super) mod verification;

use millrace_coordinators::coordinator::NamedPartition;
use millrace_formats::codec::Str;

use crate::cluster::request_queue::RequestQueues;
use crate::protocol::messages::AddPartitionsToTxnRequest;

/// What a shard sends to other brokers. Each API has its own connections, because a coordinator may hold a verification until markers
/// have been written.
#[derive(Default)]
pub(super) struct TransactionRequests {
    verifications: RequestQueues<AddPartitionsToTxnRequest>,
    markers: RequestQueues<marker_request::TimedMarkersRequest>,
}

/// Groups partitions by topic, as requests list them.
fn by_topic<'a, T>(
    partitions: impl IntoIterator<Item = &'a NamedPartition>,
    topic: impl Fn(Str, Vec<i32>) -> T,
) -> Vec<T> {
    super::grouping::by_topic(partitions.into_iter().map(|(name, index)| (&**name, *index)))
        .map(|(name, indexes)| topic(name.into(), indexes))
        .collect()
}
