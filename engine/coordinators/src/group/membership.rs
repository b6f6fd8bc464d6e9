//! Passes the calls of members to their group, which is created or changes its kind if that is necessary.

use super::call::{HeartbeatCall, JoinCall, LeaveCall, LeaveResult, SyncCall};
use super::classic::{ClassicGroup, join_growth};
use super::consumer::ConsumerGroup;
use super::consumer::call::{
    ConsumerHeartbeatCall, ConsumerHeartbeatReply, JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH,
};
use super::consumer::record::Consumer;
use super::context::Context;
use super::epochs::Admission;
use super::in_flight::OnCommit;
use super::kind::{Group, Kind, find};
use super::offsets::OffsetStore;
use super::rebalances::Cause;
use super::streams::StreamsGroup;
use super::streams::call::StreamsHeartbeatCall;
use super::streams::record::Streams;
use super::{GroupError, GroupId, GroupReply, GroupState, Groups};
use super::{MemberId, NAME_BYTES_MAX};
use crate::coordinator::Token;

/// Handles `JoinGroup`.
pub(super) fn join(
    groups: &mut Groups,
    offsets: &OffsetStore,
    call: &JoinCall,
    token: Token,
    ctx: &mut Context<'_>,
) {
    if let Err(error) = validate_join(groups, call, ctx) {
        return ctx.reply(token, GroupReply::Join(Err(error)));
    }
    let (group_id, wall_ms) = (GroupId::from(call.group_id.as_str()), ctx.clock.wall_ms);
    let new = || Group::simple(group_id.clone(), wall_ms);
    let is_new = groups.get(&group_id).is_none_or(is_replaceable);
    let group = groups.entry(group_id.clone()).or_insert_with(new);
    if is_replaceable(group) {
        ctx.append(std::mem::replace(group, new()).tombstones(wall_ms), OnCommit::default());
    }
    match group {
        Group::Classic(classic) => classic.join(call, token, ctx),
        Group::Streams(_) | Group::Share(_) => {
            ctx.reply(token, GroupReply::Join(Err(GroupError::InconsistentGroupProtocol)))
        }
        Group::Consumer(consumer) => match consumer.classic_join(call, ctx) {
            Err(error) => ctx.reply(token, GroupReply::Join(Err(error))),
            // A static member can replace the last one that used the consumer protocol.
            Ok(mut joined) => {
                let reason = (consumer.state() != GroupState::Stable)
                    .then_some("the group was converted in a rebalance");
                if let Some(classic) = ClassicGroup::downgraded(consumer, reason, ctx) {
                    if reason.is_some() {
                        consumer.note(Cause::Converted, ctx);
                    }
                    // The sync must name the group's protocol, which the member need not prefer.
                    joined.protocol.clone_from(&classic.protocol);
                    ctx.reply_when_committed(token, GroupReply::Join(Ok(joined)));
                    *group = Group::Classic(Box::new(classic));
                } else {
                    let member_id = joined.member_id.clone();
                    consumer.reply(&member_id, token, GroupReply::Join(Ok(joined)), ctx);
                }
            }
        },
    }
    if is_new {
        remove_if_unused(groups, offsets, &call.group_id);
    }
}

/// Whether a classic group may take the place of this one.
fn is_replaceable(group: &Group) -> bool {
    matches!(group, Group::Consumer(_) | Group::Streams(_)) && group.size() == 0
}

fn validate_join(groups: &Groups, call: &JoinCall, ctx: &Context<'_>) -> Result<(), GroupError> {
    validate_new_group_id(&call.group_id)?;
    let timeouts = ctx.config.session_timeout_ms_min..=ctx.config.session_timeout_ms_max;
    if !timeouts.contains(&call.session_timeout_ms) {
        return Err(GroupError::InvalidSessionTimeout);
    }
    let is_new_group = groups.get(call.group_id.as_str()).is_none_or(is_replaceable);
    if !call.member_id.is_empty() && is_new_group {
        return Err(GroupError::UnknownMemberId);
    }
    let names = [&call.client_id, &call.client_host, &call.protocol_type];
    let mut names = names.into_iter().chain(&call.instance_id);
    let mut protocols = call.protocols.iter().map(|(name, _)| name);
    let is_long = |name: &String| name.len() > NAME_BYTES_MAX;
    if names.any(is_long) || protocols.any(is_long) {
        return Err(GroupError::GroupTooLarge);
    }
    let classic = groups.get(call.group_id.as_str()).and_then(Group::as_classic);
    // A consumer group checks the memory for its classic members itself.
    if is_new_group || classic.is_some() {
        let (growth, bytes) = join_growth(classic, call);
        ctx.check_room(&call.group_id, growth, bytes)?;
    }
    Ok(())
}

pub(super) fn validate_new_group_id(group_id: &str) -> Result<(), GroupError> {
    let is_valid = (1..=NAME_BYTES_MAX).contains(&group_id.len());
    if is_valid { Ok(()) } else { Err(GroupError::InvalidGroupId) }
}

/// Handles `SyncGroup`.
pub(super) fn sync(groups: &mut Groups, call: &SyncCall, token: Token, ctx: &mut Context<'_>) {
    match find_group(groups, &call.group_id) {
        Ok(Group::Classic(group)) => group.sync(call, token, ctx),
        Ok(Group::Consumer(group)) => {
            let result = group.classic_sync(call, ctx);
            group.reply(&call.member_id, token, GroupReply::Sync(result), ctx);
        }
        Ok(Group::Streams(_) | Group::Share(_)) => {
            ctx.reply(token, GroupReply::Sync(Err(GroupError::UnknownMemberId)))
        }
        Err(error) => ctx.reply(token, GroupReply::Sync(Err(error))),
    }
}

/// Handles `Heartbeat`.
pub(super) fn heartbeat(
    groups: &mut Groups,
    call: &HeartbeatCall,
    ctx: &mut Context<'_>,
) -> Result<(), GroupError> {
    match find_group(groups, &call.group_id)? {
        Group::Classic(group) => group.heartbeat(call, ctx),
        Group::Consumer(group) => group.classic_heartbeat(call, ctx),
        Group::Streams(_) | Group::Share(_) => Err(GroupError::UnknownMemberId),
    }
}

/// Handles `LeaveGroup`, with which an administrator can also remove members of the consumer protocol.
pub(super) fn leave(
    groups: &mut Groups,
    offsets: &OffsetStore,
    call: LeaveCall,
    token: Token,
    ctx: &mut Context<'_>,
) {
    let consumer = match find_group(groups, &call.group_id) {
        Ok(Group::Classic(group)) => {
            let had_members = !group.is_idle();
            group.leave(&call, token, ctx);
            if had_members {
                remove_if_unused(groups, offsets, &call.group_id);
            }
            return;
        }
        Ok(Group::Consumer(group)) => Some(&*group),
        Ok(Group::Streams(_) | Group::Share(_)) | Err(GroupError::UnknownMemberId) => None,
        Err(error) => return ctx.reply(token, GroupReply::Leave(Err(error))),
    };
    let mut leaving = Vec::new();
    let results = call.members.iter().cloned().map(|member| {
        let result = consumer.ok_or(GroupError::UnknownMemberId).and_then(|group| {
            let id = group.find_leaving(&member)?;
            let cause = call.cause(&member, &group.members[&id].profile.client_id);
            group.note_member(&id, cause, member.reason.as_deref(), ctx);
            leaving.push(id);
            Ok(())
        });
        LeaveResult { member_id: member.member_id, instance_id: member.instance_id, result }
    });
    let results = results.collect();
    let reason = format!("members left: {}", call.requested_by);
    remove_consumers(groups, &call.group_id, &leaving, &reason, ctx);
    ctx.reply_when_committed(token, GroupReply::Leave(Ok(results)));
}

/// Handles `ConsumerGroupHeartbeat`.
pub(super) fn consumer_heartbeat(
    groups: &mut Groups,
    call: &ConsumerHeartbeatCall,
    token: Token,
    ctx: &mut Context<'_>,
) {
    let result = if matches!(call.member_epoch, LEAVE_EPOCH | STATIC_LEAVE_EPOCH) {
        consumer_leave(groups, call, token, ctx)
    } else {
        admit_consumer(groups, call, ctx)
            .map(|(group, admission)| group.heartbeat(admission, call, token, ctx))
    };
    if let Err(error) = result {
        ctx.reply(token, GroupReply::ConsumerHeartbeat(Err(error)));
    }
}

/// Checks a heartbeat. Only a member that is admitted creates a group or converts a classic one.
fn admit_consumer<'a>(
    groups: &'a mut Groups,
    call: &ConsumerHeartbeatCall,
    ctx: &mut Context<'_>,
) -> Result<(&'a mut ConsumerGroup, Admission<Consumer>), GroupError> {
    let group_id = call.group_id.as_str();
    let (mut new, was_rebalancing) = match groups.get(group_id) {
        None if call.member_epoch == JOIN_EPOCH => {
            validate_new_group_id(group_id)?;
            (ConsumerGroup::new(group_id.into()), false)
        }
        Some(Group::Classic(old)) if call.member_epoch == JOIN_EPOCH => {
            (old.upgraded(ctx)?, old.size() > 0 && old.state() != GroupState::Stable)
        }
        _ => {
            let group = find::<Consumer>(groups, group_id)?;
            let admission = group.admit(call, ctx)?;
            return Ok((group, admission));
        }
    };
    let admission = new.admit(call, ctx)?;
    if let Some(old) = groups.remove(group_id) {
        if old.size() > 0 {
            tracing::info!(group = group_id, "group converted to the consumer protocol");
        }
        old.fail_all(&GroupError::RebalanceInProgress, ctx);
    }
    new.restart_timers(ctx);
    if was_rebalancing {
        new.note(Cause::Converted, ctx);
        new.update_epoch(Some("the group was converted in a rebalance"), ctx);
    }
    groups.insert(new.id.clone(), Consumer::wrap(new));
    Ok((find::<Consumer>(groups, group_id)?, admission))
}

fn consumer_leave(
    groups: &mut Groups,
    call: &ConsumerHeartbeatCall,
    token: Token,
    ctx: &mut Context<'_>,
) -> Result<(), GroupError> {
    let leaving = find::<Consumer>(groups, &call.group_id)?.leave(call.caller(), ctx)?;
    let reason = format!("member {} left", call.member_id);
    remove_consumers(groups, &call.group_id, leaving.as_slice(), &reason, ctx);
    let reply = ConsumerHeartbeatReply { member_epoch: call.member_epoch, ..Default::default() };
    ctx.reply_when_committed(token, GroupReply::ConsumerHeartbeat(Ok(reply)));
    Ok(())
}

/// Handles `StreamsGroupHeartbeat`. Only a member that is admitted creates a group, or replaces an empty classic one.
pub(super) fn streams_heartbeat(
    groups: &mut Groups,
    call: &StreamsHeartbeatCall,
    token: Token,
    ctx: &mut Context<'_>,
) -> Result<(), GroupError> {
    let group_id = call.group_id.as_str();
    let is_free = |old: &Group| old.as_classic().is_some() && old.state() == GroupState::Empty;
    if call.member_epoch == JOIN_EPOCH && groups.get(group_id).is_none_or(is_free) {
        validate_new_group_id(group_id)?;
        let mut new = StreamsGroup::new(group_id.into());
        let admission = new.admit(call, ctx)?;
        if let Some(old) = groups.remove(group_id) {
            new.staged().extend(old.tombstones(ctx.clock.wall_ms));
            old.fail_all(&GroupError::UnknownMemberId, ctx);
        }
        new.heartbeat(admission, call, token, ctx);
        groups.insert(new.id.clone(), Streams::wrap(new));
        return Ok(());
    }
    let group = find::<Streams>(groups, group_id)?;
    if matches!(call.member_epoch, LEAVE_EPOCH | STATIC_LEAVE_EPOCH) {
        return group.last_heartbeat(call, token, ctx);
    }
    let admission = group.admit(call, ctx)?;
    group.heartbeat(admission, call, token, ctx);
    Ok(())
}

/// Removes a member of a group with epochs that has missed a deadline.
pub(super) fn expel(
    groups: &mut Groups,
    (group_id, member_id): (&str, MemberId),
    (cause, failure): (Cause, &str),
    ctx: &mut Context<'_>,
) {
    let reason = format!("member {member_id} {failure}");
    match groups.get_mut(group_id) {
        Some(Group::Streams(group)) => {
            group.note_member(&member_id, cause, None, ctx);
            group.remove_member(&member_id, &reason, ctx);
        }
        Some(Group::Share(group)) => {
            group.note_member(&member_id, cause, None, ctx);
            group.remove_member(&member_id, &reason, ctx);
        }
        Some(Group::Consumer(group)) => {
            group.note_member(&member_id, cause, None, ctx);
            remove_consumers(groups, group_id, &[member_id], &reason, ctx);
        }
        Some(Group::Classic(_)) | None => {}
    }
}

/// Removes a member whose session has timed out.
pub(super) fn on_session_timeout(
    groups: &mut Groups,
    offsets: &OffsetStore,
    (group_id, member_id): (&str, MemberId),
    ctx: &mut Context<'_>,
) {
    if let Some(Group::Classic(group)) = groups.get_mut(group_id) {
        group.on_session_timeout(&member_id, ctx);
        remove_if_unused(groups, offsets, group_id);
    } else {
        expel(groups, (group_id, member_id), (Cause::SessionExpired, "timed out"), ctx);
    }
}

/// Removes members of a consumer group. It becomes a classic group if only classic members remain.
fn remove_consumers(
    groups: &mut Groups,
    group_id: &str,
    members: &[MemberId],
    reason: &str,
    ctx: &mut Context<'_>,
) {
    let found = find::<Consumer>(groups, group_id).ok();
    let Some(group) = found.filter(|_| !members.is_empty()) else { return };
    group.remove_members(members, ctx);
    match ClassicGroup::downgraded(group, Some(reason), ctx) {
        Some(classic) => {
            groups.insert(classic.id.clone(), Group::Classic(Box::new(classic)));
        }
        None => group.rebalance_remaining(reason, ctx),
    }
}

/// Finds the group that a member of the classic protocol names in its call.
fn find_group<'a>(groups: &'a mut Groups, group_id: &str) -> Result<&'a mut Group, GroupError> {
    if group_id.is_empty() {
        return Err(GroupError::InvalidGroupId);
    }
    groups.get_mut(group_id).ok_or(GroupError::UnknownMemberId)
}

/// Removes a group that a join has created but that no member has joined in the end.
fn remove_if_unused(groups: &mut Groups, offsets: &OffsetStore, group_id: &str) {
    let classic = groups.get(group_id).and_then(Group::as_classic);
    if classic.is_some_and(ClassicGroup::is_unused) && !offsets.has_offsets(group_id) {
        groups.remove(group_id);
    }
}
