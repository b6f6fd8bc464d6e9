//! Describes, lists and deletes groups.

use super::call::{DescribedGroup, GroupError, GroupState, ListCall};
use super::classic::ClassicGroup;
use super::context::Context;
use super::expiration::group_tombstones;
use super::kind::Group;
use super::offsets::OffsetStore;
use super::{GroupReply, Groups};
use crate::coordinator::Token;

/// Handles `DescribeGroups` for one group.
pub(super) fn describe(groups: &Groups, group_id: String, token: Token, ctx: &mut Context<'_>) {
    let found = groups.get(group_id.as_str());
    let described = found.and_then(Group::as_classic).map(ClassicGroup::describe);
    let described = described.unwrap_or_else(|| DescribedGroup {
        group_id,
        exists: false,
        is_other_kind: found.is_some(),
        state: GroupState::Dead,
        protocol_type: String::new(),
        protocol: String::new(),
        members: Vec::new(),
    });
    ctx.reply(token, GroupReply::Describe(described));
}

/// Handles `ListGroups`.
pub(super) fn list(groups: &Groups, call: &ListCall, token: Token, ctx: &mut Context<'_>) {
    let listed = groups.values().filter(|group| {
        matches_filter(&call.types, group.group_type().name())
            && matches_filter(&call.states, group.state().name())
    });
    let listed = listed.map(Group::list).collect();
    ctx.reply(token, GroupReply::List(listed));
}

/// Whether `name` passes a filter. An empty filter matches everything.
fn matches_filter(filter: &[String], name: &str) -> bool {
    filter.is_empty() || filter.iter().any(|wanted| wanted.trim().eq_ignore_ascii_case(name))
}

/// Handles `DeleteGroups`. The reply waits for the commit of the tombstones.
pub(super) fn delete(
    groups: &mut Groups,
    offsets: &mut OffsetStore,
    group_ids: Vec<String>,
    token: Token,
    ctx: &mut Context<'_>,
) {
    let mut changes = Vec::new();
    let mut results = Vec::with_capacity(group_ids.len());
    for group_id in group_ids {
        let result = validate_group_delete(groups, &group_id).map(|group| {
            changes.extend(offsets.tombstones(group.id(), ctx.clock.wall_ms, |_, _, _| true));
            changes.extend(group_tombstones(group, ctx.clock.wall_ms));
        });
        if result.is_ok()
            && let Some(group) = groups.remove(group_id.as_str())
        {
            group.fail_all(&GroupError::UnknownMemberId, ctx);
            ctx.rebalances.remove(&group_id);
        }
        results.push((group_id, result));
    }
    offsets.append(changes, ctx);
    ctx.reply_when_committed(token, GroupReply::Delete(results));
}

/// Returns the group if it may be deleted.
fn validate_group_delete<'a>(groups: &'a Groups, group_id: &str) -> Result<&'a Group, GroupError> {
    let group = groups.get(group_id).ok_or(GroupError::GroupIdNotFound)?;
    match group {
        _ if group.state() != GroupState::Empty => Err(GroupError::NonEmptyGroup),
        Group::Share(share) if share.has_state() => Err(GroupError::ShareStatePending),
        _ => Ok(group),
    }
}
