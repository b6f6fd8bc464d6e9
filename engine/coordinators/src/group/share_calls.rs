//! Passes the calls for share groups to their group. No other kind of group becomes a share group, and the reverse.

use super::context::Context;
use super::epochs::JOIN_EPOCH;
use super::kind::{Kind, find};
use super::membership::validate_new_group_id;
use super::share::ShareGroup;
use super::share::call::{
    ShareAlterOffsetsCall, ShareDeleteOffsetsCall, ShareDescribeCall, ShareHeartbeatCall,
    SharePartitionsCall, SharePendingStartsCall, ShareReportCall,
};
use super::share::record::Share;
use super::{GroupError, GroupReply, Groups};
use crate::coordinator::Token;

pub(super) fn heartbeat(
    groups: &mut Groups,
    call: &ShareHeartbeatCall,
    token: Token,
    ctx: &mut Context<'_>,
) {
    let result = with_group(groups, &call.group_id, call.member_epoch == JOIN_EPOCH, |group| {
        let reply = group.heartbeat(call, ctx)?;
        group.reply(&call.member_id, token, GroupReply::ShareHeartbeat(Ok(reply)), ctx);
        Ok(())
    });
    if let Err(error) = result {
        ctx.reply(token, GroupReply::ShareHeartbeat(Err(error)));
    }
}

pub(super) fn alter(
    groups: &mut Groups,
    call: ShareAlterOffsetsCall,
    token: Token,
    ctx: &mut Context<'_>,
) {
    let alter = |group: &mut ShareGroup| group.alter_offsets(call.start_offsets, ctx);
    let result = with_group(groups, &call.group_id, true, alter);
    ctx.reply_when_committed(token, GroupReply::ShareAlterOffsets(result));
}

pub(super) fn delete(
    groups: &mut Groups,
    call: &ShareDeleteOffsetsCall,
    token: Token,
    ctx: &mut Context<'_>,
) {
    let found = find::<Share>(groups, &call.group_id);
    let result = found.and_then(|group| group.delete_offsets(call.topics.as_ref(), ctx));
    // An earlier call may have appended the intent.
    ctx.reply_after_all_appends(token, GroupReply::ShareDeleteOffsets(result));
}

pub(super) fn report(
    groups: &mut Groups,
    call: &ShareReportCall,
    token: Token,
    ctx: &mut Context<'_>,
) {
    let result = find::<Share>(groups, &call.group_id).and_then(|it| it.finish_change(call, ctx));
    ctx.reply_when_committed(token, GroupReply::ShareReport(result));
}

pub(super) fn describe(groups: &mut Groups, call: &ShareDescribeCall) -> GroupReply {
    GroupReply::ShareDescribe(find::<Share>(groups, &call.group_id).map(|group| group.describe()))
}

pub(super) fn partitions(groups: &mut Groups, call: &SharePartitionsCall) -> GroupReply {
    let found = find::<Share>(groups, &call.group_id);
    GroupReply::SharePartitions(found.map(|group| group.initialized(|_| true)).unwrap_or_default())
}

pub(super) fn pending(
    groups: &mut Groups,
    call: &SharePendingStartsCall,
    token: Token,
    ctx: &mut Context<'_>,
) {
    let found = find::<Share>(groups, &call.group_id);
    let starts = found.map(|group| group.pending_starts(&ctx.metadata.image.topics));
    ctx.reply(token, GroupReply::SharePendingStarts(starts.unwrap_or_default()));
}

/// Runs a call on its group. A missing group is created only if the call stores something in it.
fn with_group<T>(
    groups: &mut Groups,
    group_id: &str,
    may_create: bool,
    call: impl FnOnce(&mut ShareGroup) -> Result<T, GroupError>,
) -> Result<T, GroupError> {
    if !may_create || groups.contains_key(group_id) {
        return call(find::<Share>(groups, group_id)?);
    }
    validate_new_group_id(group_id)?;
    let mut group = ShareGroup::new(group_id.into());
    let result = call(&mut group);
    if group.size() > 0 || group.has_state() {
        groups.insert(group.id.clone(), Share::wrap(group));
    }
    result
}
