//! Offsets that a mirror copies from its source.

use super::{OffsetState, OffsetStore, offset_change};
use crate::coordinator::Token;
use crate::group::call::{CopyOffsetsCall, GroupError, OffsetCommitCall};
use crate::group::context::Context;
use crate::group::record::StoredOffset;
use crate::group::{GroupReply, Groups};

/// An unchanged offset is stored again after this time, so that it does not expire soon after a switch.
const RENEWAL_MS: i64 = 3_600_000;

impl OffsetStore {
    pub(in crate::group) fn copy(
        &mut self,
        groups: &mut Groups,
        call: CopyOffsetsCall,
        token: Token,
        ctx: &mut Context<'_>,
    ) {
        let result = self.store_copies(groups, call, ctx);
        ctx.reply_when_committed(token, GroupReply::CopyOffsets(result));
    }

    fn store_copies(
        &mut self,
        groups: &mut Groups,
        CopyOffsetsCall { group_id, mut topic, since_ms }: CopyOffsetsCall,
        ctx: &mut Context<'_>,
    ) -> Result<bool, GroupError> {
        let now_ms = ctx.clock.wall_ms;
        let states = self.groups.get(group_id.as_str()).and_then(|it| it.get(topic.name.as_str()));
        let mut is_complete = true;
        topic.partitions.retain(|new| {
            let old = states.and_then(|it| it.get(&new.partition)).and_then(OffsetState::latest);
            let is_local = old.is_some_and(|old| !old.is_mirrored && old.committed_ms >= since_ms)
                || self.transactional.contains(&group_id, &topic.name, new.partition);
            let is_current = old.is_some_and(|old| {
                (old.is_mirrored, old.offset) == (true, new.offset)
                    && old.metadata == new.metadata.as_deref().unwrap_or_default()
                    && now_ms.saturating_sub(old.committed_ms) < RENEWAL_MS
            });
            is_complete &= !is_local;
            !is_local && !is_current
        });
        if topic.partitions.is_empty() {
            return Ok(is_complete);
        }
        let commit = OffsetCommitCall {
            group_id,
            generation: -1,
            supports_member_epoch: true,
            member_id: String::new(),
            instance_id: None,
            retention_ms: None,
            topics: vec![topic],
        };
        let (changes, results) = match self.accept_commit(groups, &commit, false, ctx) {
            // The group has members here.
            Err(GroupError::UnknownMemberId) => return Ok(false),
            accepted => accepted?,
        };
        let marked = changes.into_iter().filter_map(|change| change.offset).map(|(key, value)| {
            offset_change(key, value.map(|it| StoredOffset { is_mirrored: true, ..it }), now_ms)
        });
        self.append(marked.collect::<Result<_, _>>()?, ctx);
        let mut results = results.into_iter().flat_map(|topic| topic.partitions);
        results.try_for_each(|(_, result)| result).map(|()| is_complete)
    }
}
