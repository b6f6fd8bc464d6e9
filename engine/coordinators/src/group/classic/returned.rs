//! Stores the new ids of static members that have returned to a stable group.
//!
//! Kafka's record has all members of a group, so a group writes only one at a time for this purpose. The members that return meanwhile
//! share the next one.

use super::group::ClassicGroup;
use crate::group::call::{GroupError, JoinReply};
use crate::group::context::Context;
use crate::group::in_flight::AppendNumber;
use crate::group::rebalances::Cause;
use crate::group::{GroupReply, MemberId};

impl ClassicGroup {
    /// Answers the pending join of a member when a record with its new id is committed. If a rebalance starts before that record is
    /// appended, the join is part of the rebalance instead.
    pub(super) fn reply_when_stored(
        &mut self,
        id: MemberId,
        joined: JoinReply,
        ctx: &mut Context<'_>,
    ) {
        self.returned.insert(id, joined);
        self.store_returned(ctx);
    }

    /// Stores the members that have waited for append `number`.
    pub(in crate::group) fn on_returned_committed(
        &mut self,
        number: AppendNumber,
        ctx: &mut Context<'_>,
    ) {
        self.storing_returned.take_if(|storing| *storing == number);
        self.store_returned(ctx);
    }

    fn store_returned(&mut self, ctx: &mut Context<'_>) {
        if self.returned.is_empty() || self.storing_returned.is_some() {
            return;
        }
        self.storing_returned = self.store(ctx);
        let is_stored = self.storing_returned.is_some();
        for (id, joined) in std::mem::take(&mut self.returned) {
            let Some(token) = self.set_awaiting_join(&id, None) else { continue };
            self.renew_session(&id, ctx);
            if is_stored {
                ctx.reply_when_committed(token, GroupReply::Join(Ok(joined)));
            } else {
                ctx.reply(token, GroupReply::Join(Err(GroupError::GroupTooLarge)));
            }
        }
        if !is_stored {
            self.note(Cause::TooLarge, ctx);
            self.prepare_rebalance("the group metadata is too large to store", ctx);
        }
    }
}
