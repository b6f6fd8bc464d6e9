//! Calls whose items complete one by one.

use std::collections::{BTreeSet, VecDeque};

use millrace_base::Few;
use millrace_formats::types::{Offset, Verification};

use super::call::{
    Append, Appended, BeginVerification, ChangeMirrored, DeleteRecords, EpochEnd, FindEpochEnds,
    GetPartitionSizes, GetProducers, GetReplicaPositions, ListOffsets, MirrorError,
    OffsetAndTimestamp, PartitionSize, ProducerInfo, Read, ReadError, ReadPart, ReplicaPosition,
    Replicate, ReplicationError, ReplyTo,
};
use super::read::PendingDiskRead;
use super::stages::AppendTimes;
use crate::partition::AppendError;

/// Unused room for this many calls is not worth freeing.
const SPARE_CALLS: usize = 128;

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
    /// Sorted by their numbers. Calls that complete before earlier ones leave gaps.
    waiting: VecDeque<Numbered<C, T, X>>,
    gaps: usize,
}

type Numbered<C, T, X> = (u64, Option<PendingCall<C, T, X>>);

#[derive(Debug)]
struct PendingCall<C, T, X> {
    reply: ReplyTo<C>,
    context: X,
    items: Few<Option<T>>,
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
    /// Changes of mirrored logs.
    pub mirror_steps: PendingCalls<ChangeMirrored, Result<(), MirrorError>>,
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
        Self { next: 0, waiting: VecDeque::new(), gaps: 0 }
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
        items: Few<Option<T>>,
    ) -> Option<(ReplyTo<C>, Few<T>)> {
        let left = items.iter().filter(|item| item.is_none()).count();
        let id = self.next;
        self.next += 1;
        if left == 0 {
            return Some((reply, completed(items)));
        }
        self.waiting.push_back((id, Some(PendingCall { reply, context, items, left })));
        None
    }

    /// Completes an item. Returns the caller, the context and all items if it was the last one.
    pub fn complete_item(&mut self, place: CallItem, result: T) -> Option<(ReplyTo<C>, X, Few<T>)> {
        let entry = self.entry(place.call)?;
        let waiting = entry.as_mut()?;
        let item = waiting.items.get_mut(place.slot)?;
        if item.is_some() {
            return None;
        }
        *item = Some(result);
        waiting.left -= 1;
        if waiting.left > 0 {
            return None;
        }
        let waiting = entry.take()?;
        self.close_gaps();
        Some((waiting.reply, waiting.context, completed(waiting.items)))
    }

    /// The additional data of a waiting call.
    pub fn context_mut(&mut self, id: u64) -> Option<&mut X> {
        self.entry(id)?.as_mut().map(|waiting| &mut waiting.context)
    }

    /// The additional data of all waiting calls from number `first` on.
    pub fn contexts_from(&mut self, first: u64) -> impl Iterator<Item = &mut X> {
        let later = self.waiting.iter_mut().rev().take_while(move |(id, _)| *id >= first);
        later.filter_map(|(_, waiting)| Some(&mut waiting.as_mut()?.context))
    }

    fn entry(&mut self, id: u64) -> Option<&mut Option<PendingCall<C, T, X>>> {
        let mut at = id.checked_sub(self.waiting.front()?.0)? as usize;
        if self.waiting.get(at).is_none_or(|(found, _)| *found != id) {
            at = self.waiting.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        }
        self.waiting.get_mut(at).map(|(_, waiting)| waiting)
    }

    /// Counts a new gap. Gaps must not pile up behind a call that waits for long.
    fn close_gaps(&mut self) {
        self.gaps += 1;
        while self.waiting.pop_front_if(|(_, waiting)| waiting.is_none()).is_some() {
            self.gaps -= 1;
        }
        if self.gaps > SPARE_CALLS.max(self.waiting.len() / 2) {
            self.waiting.retain(|(_, waiting)| waiting.is_some());
            self.gaps = 0;
        }
        if self.waiting.capacity() > 4 * SPARE_CALLS.max(self.waiting.len()) {
            self.waiting.shrink_to(self.waiting.capacity() / 2);
        }
    }
}

fn completed<T>(items: Few<Option<T>>) -> Few<T> {
    items.map(|item| item.expect("all items have completed"))
}

#[cfg(test)]
mod tests {
    use millrace_coordinators::coordinator::Token;

    use super::*;
    use crate::shard::call::Caller;

    fn reply() -> ReplyTo<Append> {
        ReplyTo::new(Caller { shard: 0, token: Token(1) })
    }

    #[test]
    fn a_call_completes_with_its_last_item() {
        let mut pending: PendingCalls<Append, char> = PendingCalls::default();
        assert_eq!(*pending.add(reply(), (), Few::One(Some('a'))).unwrap().1, ['a']);
        let call = pending.next();
        let place = |slot| CallItem { call, slot };
        assert!(pending.add(reply(), (), vec![None, Some('b'), None].into()).is_none());
        assert!(pending.complete_item(place(2), 'c').is_none());
        assert!(pending.complete_item(place(2), 'x').is_none());
        let (to, (), items) = pending.complete_item(place(0), 'a').unwrap();
        assert_eq!((to, &*items), (reply(), &['a', 'b', 'c'][..]));
        assert!(pending.complete_item(place(0), 'a').is_none());
    }

    #[test]
    fn stalled_calls_keep_no_memory_of_later_ones() {
        let mut pending: PendingCalls<Append, (), u64> = PendingCalls::default();
        for call in 0..10_000 {
            pending.add(reply(), call, Few::One(None));
            if call % 1_000 != 0 {
                assert_eq!(pending.complete_item(CallItem { call, slot: 0 }, ()).unwrap().1, call);
            }
            assert!(pending.waiting.len() <= 10 + SPARE_CALLS);
        }
        for call in (0..10).rev().map(|it| it * 1_000) {
            assert_eq!(pending.complete_item(CallItem { call, slot: 0 }, ()).unwrap().1, call);
        }
        assert_eq!((pending.waiting.len(), pending.gaps), (0, 0));
    }
}
