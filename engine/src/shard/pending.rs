//! Calls whose items complete one by one.

use std::collections::{BTreeMap, BTreeSet};

use millrace_formats::types::{Offset, Verification};

use super::call::{
    Append, Appended, BeginVerification, DeleteRecords, EpochEnd, FindEpochEnds, GetPartitionSizes,
    GetProducers, GetReplicaPositions, ListOffsets, OffsetAndTimestamp, PartitionSize,
    ProducerInfo, Read, ReadError, ReadPart, ReplicaPosition, Replicate, ReplicationError, ReplyTo,
};
use super::read::PendingDiskRead;
use super::stages::AppendTimes;
use crate::partition::AppendError;

/// The place of an item's result: the number of its call and the index in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallItem {
    /// Number of the call, see [`PendingCalls::next`].
    pub call: u64,
    /// Index of the item in the call.
    pub slot: usize,
}

/// Calls of type `C` with several items, each of which completes on its own with a `T`. `X` is additional data of a
/// call.
#[derive(Debug)]
pub struct PendingCalls<C, T, X = ()> {
    next: u64,
    waiting: BTreeMap<u64, PendingCall<C, T, X>>,
}

#[derive(Debug)]
struct PendingCall<C, T, X> {
    reply: ReplyTo<C>,
    context: X,
    items: Vec<Option<T>>,
    left: usize,
}

/// Appends that wait for their acknowledgement, with the times of their stages.
pub type PendingAppends = PendingCalls<Append, Result<Appended, AppendError>, AppendTimes>;
/// Reads that wait for the disk, with the items that are being read.
pub type PendingReads = PendingCalls<Read, Result<ReadPart, ReadError>, Vec<PendingDiskRead>>;

/// Queries that wait for the disk or for a partition to open.
#[derive(Debug, Default)]
pub struct PendingQueries {
    /// Offset lookups.
    pub offsets: PendingCalls<ListOffsets, Result<OffsetAndTimestamp, ReadError>>,
    /// Those of them that began while the high watermark lagged. If they find nothing, the record may still be committed.
    pub inconclusive_searches: BTreeSet<CallItem>,
    /// Lookups of the ends of leader epochs.
    pub epoch_ends: PendingCalls<FindEpochEnds, Result<EpochEnd, ReadError>>,
    /// Deletions of records, which return the new log start offset.
    pub log_starts: PendingCalls<DeleteRecords, Result<Offset, ReadError>>,
    /// Sizes of partitions.
    pub sizes: PendingCalls<GetPartitionSizes, Option<PartitionSize>>,
    /// Applications of fetched records.
    pub replications: PendingCalls<Replicate, Result<ReplicaPosition, ReplicationError>>,
    /// Where to continue to fetch.
    pub replica_positions:
        PendingCalls<GetReplicaPositions, Result<ReplicaPosition, ReplicationError>>,
    /// Idempotent producers of partitions.
    pub producers: PendingCalls<GetProducers, Result<Vec<ProducerInfo>, ReadError>>,
    /// Beginnings of the verification of transactional writes.
    pub verifications: PendingCalls<BeginVerification, Result<Verification, AppendError>>,
}

impl<C, T, X> Default for PendingCalls<C, T, X> {
    fn default() -> Self {
        Self { next: 0, waiting: BTreeMap::new() }
    }
}

impl<C, T, X> PendingCalls<C, T, X> {
    /// The number of the next call.
    #[must_use]
    pub fn next(&self) -> u64 {
        self.next
    }

    /// Adds a call, some of whose items may have completed already. Returns the call with its results if all of
    /// them have.
    pub fn add(
        &mut self,
        reply: ReplyTo<C>,
        context: X,
        items: Vec<Option<T>>,
    ) -> Option<(ReplyTo<C>, Vec<T>)> {
        let left = items.iter().filter(|item| item.is_none()).count();
        let id = self.next;
        self.next += 1;
        if left == 0 {
            return Some((reply, completed(items)));
        }
        self.waiting.insert(id, PendingCall { reply, context, items, left });
        None
    }

    /// Completes an item. Returns the caller, the context and all items if it was the last one.
    pub fn complete_item(&mut self, place: CallItem, result: T) -> Option<(ReplyTo<C>, X, Vec<T>)> {
        let waiting = self.waiting.get_mut(&place.call)?;
        let item = waiting.items.get_mut(place.slot)?;
        if item.is_some() {
            return None;
        }
        *item = Some(result);
        waiting.left -= 1;
        if waiting.left > 0 {
            return None;
        }
        let waiting = self.waiting.remove(&place.call)?;
        Some((waiting.reply, waiting.context, completed(waiting.items)))
    }

    /// The additional data of a waiting call.
    pub fn context_mut(&mut self, id: u64) -> Option<&mut X> {
        self.waiting.get_mut(&id).map(|waiting| &mut waiting.context)
    }

    /// The additional data of all waiting calls from number `first` on.
    pub fn contexts_from(&mut self, first: u64) -> impl Iterator<Item = &mut X> {
        self.waiting.range_mut(first..).map(|(_, waiting)| &mut waiting.context)
    }
}

/// Unlike `flatten`, `map_while` reuses the allocation.
fn completed<T>(items: Vec<Option<T>>) -> Vec<T> {
    items.into_iter().map_while(|item| item).collect()
}

#[cfg(test)]
mod tests {
    use millrace_coordinators::coordinator::Token;

    use super::*;
    use crate::shard::call::Caller;

    #[test]
    fn a_call_completes_with_its_last_item() {
        let reply = || ReplyTo::<Append>::new(Caller { shard: 0, token: Token(1) });
        let mut pending: PendingCalls<Append, char> = PendingCalls::default();
        assert_eq!(pending.add(reply(), (), vec![Some('a')]), Some((reply(), vec!['a'])));
        let call = pending.next();
        let place = |slot| CallItem { call, slot };
        assert_eq!(pending.add(reply(), (), vec![None, Some('b'), None]), None);
        assert_eq!(pending.complete_item(place(2), 'c'), None);
        assert_eq!(pending.complete_item(place(2), 'x'), None);
        assert_eq!(pending.complete_item(place(0), 'a'), Some((reply(), (), vec!['a', 'b', 'c'])));
        assert_eq!(pending.complete_item(place(0), 'a'), None);
    }
}
