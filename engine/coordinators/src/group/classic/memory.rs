//! The estimated memory of a classic group.

use super::group::ClassicGroup;
use super::member::Member;
use crate::coordinator::budget::Growth;
use crate::group::call::{GroupState, JoinCall, SyncCall};
use crate::group::memory::{MEMBER_BYTES, name_bytes, names_bytes, protocols_bytes};

/// A member id that no member has joined with yet, and its timer.
pub(super) const fn pending_bytes(member_id: &str) -> usize {
    256 + name_bytes(member_id)
}

impl Member {
    /// Without its assignment.
    pub(super) fn bytes(&self) -> usize {
        MEMBER_BYTES
            + name_bytes(&self.id)
            + name_bytes(&self.client_id)
            + protocols_bytes(&self.protocols)
    }
}

/// The memory that a join has to ask for.
pub(in crate::group) fn join_growth(
    group: Option<&ClassicGroup>,
    call: &JoinCall,
) -> (Growth, usize) {
    let known = group.and_then(|group| {
        let replaced = call.instance_id.as_deref().and_then(|id| group.static_members.get(id));
        group.members.get(replaced.map_or(call.member_id.as_str(), |id| id))
    });
    let bytes = protocols_bytes(&call.protocols);
    match known {
        Some(old) => (Growth::Member, bytes.saturating_sub(protocols_bytes(&old.protocols))),
        None => (Growth::NewMember, MEMBER_BYTES + bytes),
    }
}

impl ClassicGroup {
    pub(in crate::group) fn bytes(&self) -> usize {
        self.member_bytes + self.generation_bytes + names_bytes(&self.protocol_type)
    }

    fn assignment_bytes(&self) -> usize {
        self.members().map(|member| member.assignment.len()).sum()
    }

    /// Measures what changes for all members at once.
    pub(super) fn measure_generation(&mut self) {
        self.generation_bytes =
            self.assignment_bytes() + names_bytes(self.subscribed_topics.iter().flatten());
    }

    /// The memory that a sync has to ask for.
    pub(super) fn sync_growth(&self, call: &SyncCall) -> usize {
        if self.state == GroupState::Stable || !self.is_leader(&call.member_id) {
            return 0;
        }
        let bytes: usize = call.assignments.iter().map(|(_, assignment)| assignment.len()).sum();
        bytes.saturating_sub(self.assignment_bytes())
    }
}
