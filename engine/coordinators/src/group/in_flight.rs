//! Appends that are not committed yet, and what changes when they are.

use std::collections::VecDeque;

use super::offsets::OffsetKey;
use super::{GroupId, GroupReply};
use crate::coordinator::Token;

/// Counts appends. They are committed in this order.
pub(super) type AppendNumber = u64;

/// State changes that clients may see only once an append is committed.
#[derive(Debug, Default)]
pub(super) struct OnCommit {
    pub(super) offsets: Vec<OffsetKey>,
    /// The classic group whose members wait for the append.
    pub(super) classic_group: Option<GroupId>,
}

#[derive(Debug)]
pub(super) struct InFlightAppend {
    pub(super) number: AppendNumber,
    pub(super) on_commit: OnCommit,
    /// Replies that contain what this append stores, and must wait for it.
    pub(super) deferred_reads: Vec<(Token, GroupReply)>,
}

#[derive(Debug, Default)]
pub(super) struct InFlightAppends {
    next: AppendNumber,
    queue: VecDeque<InFlightAppend>,
}

impl InFlightAppends {
    pub(super) fn next_number(&self) -> AppendNumber {
        self.next
    }

    pub(super) fn push(&mut self, on_commit: OnCommit) {
        let append = InFlightAppend { number: self.next, on_commit, deferred_reads: Vec::new() };
        self.queue.push_back(append);
        self.next += 1;
    }

    pub(super) fn is_committed(&self, number: AppendNumber) -> bool {
        self.queue.front().is_none_or(|oldest| number < oldest.number)
    }

    /// Removes the oldest append, which has been committed.
    pub(super) fn pop(&mut self) -> Option<InFlightAppend> {
        self.queue.pop_front()
    }

    /// Defers a reply until append `number` is committed. Returns the reply if that is already the case.
    pub(super) fn defer_read(
        &mut self,
        number: AppendNumber,
        token: Token,
        reply: GroupReply,
    ) -> Option<GroupReply> {
        let first = self.queue.front().map_or(self.next, |append| append.number);
        let index = number.checked_sub(first).and_then(|index| usize::try_from(index).ok());
        match index.and_then(|index| self.queue.get_mut(index)) {
            Some(append) => {
                append.deferred_reads.push((token, reply));
                None
            }
            None => Some(reply),
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Forgets all appends and returns the deferred replies.
    pub(super) fn clear(&mut self) -> Vec<(Token, GroupReply)> {
        self.queue.drain(..).flat_map(|append| append.deferred_reads).collect()
    }
}
