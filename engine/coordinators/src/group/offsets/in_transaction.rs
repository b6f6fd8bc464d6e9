//! Commits within transactions, and the markers that end them.

use millrace_formats::types::ProducerId;

use super::OffsetStore;
use crate::coordinator::Token;
use crate::group::call::TxnOffsetCommitCall;
use crate::group::context::Context;
use crate::group::in_flight::{InFlightAppends, OnCommit};
use crate::group::{GroupReply, Groups};

impl OffsetStore {
    /// Handles `TxnOffsetCommit`. The partitions are unstable from now until the marker arrives.
    pub(in crate::group) fn commit_in_transaction(
        &mut self,
        groups: &mut Groups,
        call: &TxnOffsetCommitCall,
        token: Token,
        ctx: &mut Context<'_>,
    ) {
        let result =
            self.accept_commit(groups, &call.commit, true, ctx).map(|(changes, results)| {
                let mut records = Vec::with_capacity(changes.len());
                for change in changes {
                    records.push(change.record);
                    if let Some((key, Some(value))) = change.offset {
                        self.transactional.add(call.producer.id, key, value);
                    }
                }
                ctx.append_for(Some(call.producer), records, OnCommit::default());
                results
            });
        ctx.reply_when_committed(token, GroupReply::TxnOffsetCommit(result.map_err(Into::into)));
    }

    /// The marker of a producer is the next append. Its offsets become visible when that is committed, and stable reads wait for it.
    pub(in crate::group) fn on_marker(
        &mut self,
        producer_id: ProducerId,
        is_commit: bool,
        appends: &mut InFlightAppends,
    ) {
        let mut on_commit = OnCommit::default();
        for (key, value) in self.transactional.end(producer_id, is_commit) {
            self.update(&key, |state| {
                state.pending.push_back((appends.next_number(), Some(value)))
            });
            on_commit.offsets.push(key);
        }
        appends.push(on_commit);
    }
}
