//! Moves one member of a streams group towards its target.
//!
//! The members of a process share its state directory, so only one of them may have a task, in whichever role. A task that changes its
//! role on one member does so in a single step, in which the client keeps its state.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use super::group::StreamsGroup;
use super::task::{Role, Task, TaskId, Tasks};
use crate::group::MemberId;
use crate::group::context::Context;

impl StreamsGroup {
    /// Takes the next step that is possible. Returns whether the member's tasks have changed.
    pub(super) fn reconcile(
        &mut self,
        member_id: &MemberId,
        owned: Option<&Tasks>,
        ctx: &mut Context<'_>,
    ) -> bool {
        let member = self.members.get(member_id);
        let Some(member) = member.filter(|it| self.can_advance(&it.current, owned)) else {
            return false;
        };
        let (current, target) = (&member.current, self.target(member_id));
        let siblings = LazyCell::new(|| {
            let others = self.members.iter().filter(|(id, _)| *id != member_id);
            let siblings =
                others.filter(|(_, it)| it.profile.process_id == member.profile.process_id);
            let tasks = siblings.flat_map(|(_, sibling)| sibling.current.owned());
            tasks.map(|(_, id)| id).collect::<BTreeSet<_>>()
        });
        let is_free = |task: &Task| {
            !siblings.contains(&task.1)
                && (task.0 != Role::Active || self.is_released(current, task))
        };
        let as_active = |id: &TaskId| (Role::Active, id.clone());
        // A standby task that is about to become active keeps its state up to date until then.
        let is_wanted = |task: &Task| target.contains(task) || target.contains(&as_active(&task.1));
        let mut next = self.advance((current, target), owned, is_wanted, is_free);
        let is_promoted = |(role, id): &&Task| {
            *role != Role::Active && next.assigned.contains_key(&as_active(id))
        };
        for task in next.assigned.keys().filter(is_promoted).cloned().collect::<Vec<_>>() {
            next.assigned.remove(&task);
        }
        let demoted = next.revoking.keys().filter(|(role, _)| *role == Role::Active);
        let demoted = demoted.map(|(_, id)| (Role::Standby, id.clone()));
        let demoted = demoted.filter(|task| target.contains(task) && is_free(task));
        next.assigned.extend(demoted.map(|task| (task, next.epoch)));
        drop(siblings);
        self.take_step(member_id, next, ctx)
    }
}
