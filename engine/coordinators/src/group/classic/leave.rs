//! `LeaveGroup` for a classic group.

use super::group::ClassicGroup;
use crate::coordinator::Token;
use crate::group::GroupReply;
use crate::group::call::{GroupError, GroupState, LeaveCall, LeaveResult, MemberIdentity};
use crate::group::context::Context;

impl ClassicGroup {
    /// Removes members that leave or that an administrator removes. The reply waits for the commit of the change.
    pub(in crate::group) fn leave(
        &mut self,
        call: &LeaveCall,
        token: Token,
        ctx: &mut Context<'_>,
    ) {
        let results = call.members.iter().map(|member| LeaveResult {
            member_id: member.member_id.clone(),
            instance_id: member.instance_id.clone(),
            result: self.leave_member(call, member, ctx),
        });
        let results = results.collect::<Vec<_>>();
        if results.iter().any(|member| member.result.is_ok()) {
            match self.state {
                GroupState::Stable | GroupState::CompletingRebalance => {
                    self.prepare_rebalance(&format!("members left: {}", call.requested_by), ctx);
                }
                GroupState::PreparingRebalance => self.maybe_complete_join(ctx),
                _ => {}
            }
        }
        ctx.reply_when_committed(token, GroupReply::Leave(Ok(results)));
    }

    fn leave_member(
        &mut self,
        call: &LeaveCall,
        member: &MemberIdentity,
        ctx: &mut Context<'_>,
    ) -> Result<(), GroupError> {
        let instance_id = member.instance_id.as_deref();
        let member_id = if member.member_id.is_empty() {
            let by_instance = instance_id.and_then(|id| self.static_members.get(id)).cloned();
            by_instance.ok_or(GroupError::UnknownMemberId)?
        } else if self.pending_joins.contains(member.member_id.as_str()) {
            self.remove_pending(&member.member_id, ctx);
            return Ok(());
        } else {
            self.validate_member(&member.member_id, instance_id)?;
            member.member_id.as_str().into()
        };
        if let Some(leaving) = self.members.get(&member_id) {
            let cause = call.cause(member, &leaving.client_id);
            self.note_member(&member_id, cause, member.reason.as_deref(), ctx);
        }
        self.remove(&member_id, &GroupError::UnknownMemberId, ctx);
        Ok(())
    }
}
