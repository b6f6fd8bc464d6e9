//! The state of a group with epochs.
//!
//! Only [`EpochGroup::apply`] changes what is stored, both for new records and during replay, so the two cannot differ. It
//! accepts records in any order, because compaction keeps only the last one of each key.

use std::collections::BTreeMap;

use super::counts::{Counts, Step};
use super::member::{CurrentAssignment, Member, MemberState};
use super::protocol::Protocol;
use super::record::{EpochRecord, TargetEpoch};
use crate::coordinator::{CoordinatorRecord, Token};
use crate::group::context::Context;
use crate::group::in_flight::OnCommit;
use crate::group::memory::{MEMBER_BYTES, OWNED_UNIT_BYTES, TARGET_UNIT_BYTES, name_bytes};
use crate::group::rebalances::{Cause, Participant};
use crate::group::{GroupError, GroupId, GroupReply, GroupState, MemberId};

/// The epoch of a new group. Members join with a lower one.
const FIRST_EPOCH: i32 = 1;

#[derive(Debug)]
pub(in crate::group) struct EpochGroup<P: Protocol> {
    pub(in crate::group) id: GroupId,
    pub(in crate::group) epoch: P::Epoch,
    pub(in crate::group) target_epoch: TargetEpoch,
    pub(in crate::group) members: BTreeMap<MemberId, Member<P>>,
    targets: BTreeMap<MemberId, P::Units>,
    /// The target of members that have none.
    no_units: P::Units,
    pub(in crate::group) own: P::State,
    /// Member ids by instance id.
    static_members: BTreeMap<String, MemberId>,
    /// An exclusive unit has two owners only during replay, when compaction has removed the record in which the first gave it up.
    pub(in crate::group) owners: Counts<P::Unit>,
    /// The epochs of the members that are stable.
    stable_epochs: Counts<i32>,
    /// The records of the current call.
    staged: Vec<CoordinatorRecord>,
    /// The members whose assignments are among them.
    staged_members: Vec<MemberId>,
    /// The estimated memory of the members and their targets.
    member_bytes: usize,
    /// The last result of [`Protocol::extra_bytes`].
    pub(in crate::group) extra_bytes: usize,
}

impl<P: Protocol> EpochGroup<P> {
    pub(in crate::group) fn new(id: GroupId) -> Self {
        Self {
            id,
            epoch: P::initial_epoch(FIRST_EPOCH),
            target_epoch: TargetEpoch { epoch: FIRST_EPOCH, timestamp_ms: 0 },
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            no_units: P::Units::default(),
            own: P::State::default(),
            static_members: BTreeMap::new(),
            owners: Counts::default(),
            stable_epochs: Counts::default(),
            staged: Vec::new(),
            staged_members: Vec::new(),
            member_bytes: 0,
            extra_bytes: 0,
        }
    }

    pub(in crate::group) fn epoch(&self) -> i32 {
        P::epoch_of(&self.epoch)
    }

    pub(in crate::group) fn size(&self) -> usize {
        self.members.len()
    }

    pub(in crate::group) fn state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.epoch() > self.target_epoch.epoch {
            GroupState::Assigning
        } else if self.stable_epochs.get(&self.target_epoch.epoch) < self.size() {
            GroupState::Reconciling
        } else {
            GroupState::Stable
        }
    }

    /// The members with their targets.
    pub(in crate::group) fn members(
        &self,
    ) -> impl Iterator<Item = (&MemberId, &Member<P>, &P::Units)> {
        self.members.iter().map(|(id, member)| (id, member, self.target(id)))
    }

    pub(in crate::group) fn target(&self, member_id: &str) -> &P::Units {
        self.targets.get(member_id).unwrap_or(&self.no_units)
    }

    pub(in crate::group) fn static_member(
        &self,
        instance_id: Option<&str>,
    ) -> Option<(&MemberId, &Member<P>)> {
        self.members.get_key_value(self.static_members.get(instance_id?)?)
    }

    /// Finds the member that a call comes from.
    pub(in crate::group) fn find_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(&MemberId, &Member<P>), GroupError> {
        let found = match instance_id {
            Some(_) => self.static_member(instance_id),
            None => self.members.get_key_value(member_id),
        };
        let (id, member) = found.ok_or(GroupError::UnknownMemberId)?;
        if **id == *member_id { Ok((id, member)) } else { Err(GroupError::FencedInstanceId) }
    }

    /// Notes why the whole group is about to start its next epoch.
    pub(in crate::group) fn note(&self, cause: Cause, ctx: &mut Context<'_>) {
        ctx.rebalances.note(ctx.clock.wall_ms, (&self.id, self.epoch()), (cause, None), None);
    }

    /// Notes what a member has done, with its own `reason`. This must precede its removal and the next epoch.
    pub(in crate::group) fn note_member(
        &self,
        member_id: &str,
        cause: Cause,
        reason: Option<&str>,
        ctx: &mut Context<'_>,
    ) {
        let Some(Member { profile, .. }) = self.members.get(member_id) else { return };
        let member = Some(Participant::new(member_id, P::instance_id(profile), P::client(profile)));
        ctx.rebalances.note(ctx.clock.wall_ms, (&self.id, self.epoch()), (cause, reason), member);
    }

    /// Logs the start of the next group epoch, and returns its number.
    pub(in crate::group) fn next_epoch(&self, reason: &str) -> i32 {
        let (group, epoch) = (&*self.id, self.epoch().saturating_add(1));
        tracing::info!(group, epoch, members = self.size(), %reason, "group rebalance started");
        epoch
    }

    /// Whether the group epoch is ahead of the target assignment.
    pub(in crate::group) fn needs_target(&self) -> bool {
        self.target_epoch.epoch < self.epoch()
    }

    /// Whether the assignment interval has passed. It lets members that arrive together share one computation, which bounds the time
    /// that a group takes from its shard.
    pub(in crate::group) fn may_compute_target(&self, ctx: &Context<'_>) -> bool {
        let interval_ms = i64::from(P::timing(&self.id, ctx).assignment_interval_ms);
        let last_ms = self.target_epoch.timestamp_ms;
        last_ms == 0 || !(0..interval_ms).contains(&ctx.clock.wall_ms.saturating_sub(last_ms))
    }

    /// Stores the target assignment of the group epoch. It has the order of the members.
    pub(in crate::group) fn write_targets(&mut self, targets: Vec<P::Units>, ctx: &Context<'_>) {
        let all = self.members.keys().cloned().zip(targets);
        let changed = all.filter(|(id, target)| self.targets.get(id) != Some(target));
        for (id, target) in changed.collect::<Vec<_>>() {
            self.write(EpochRecord::Target(id, Some(target)), ctx);
        }
        let computed = TargetEpoch { epoch: self.epoch(), timestamp_ms: ctx.clock.wall_ms };
        self.write(EpochRecord::TargetEpoch(Some(computed)), ctx);
    }

    /// The estimated memory of what the records have stored.
    pub(in crate::group) const fn bytes(&self) -> usize {
        self.member_bytes + self.extra_bytes
    }

    /// The estimated memory of a member without its id and its units.
    pub(super) fn bytes_with(profile: &P::Profile) -> usize {
        MEMBER_BYTES
            + P::client(profile).0.len()
            + P::instance_id(profile).map_or(0, name_bytes)
            + P::profile_bytes(profile)
    }

    fn bytes_of(&self, member_id: &str) -> usize {
        let own = self.members.get(member_id).map_or(0, |Member { profile, current, .. }| {
            let owned = current.assigned.len() + current.revoking.len();
            2 * name_bytes(member_id) + Self::bytes_with(profile) + owned * OWNED_UNIT_BYTES
        });
        own + P::iter(self.target(member_id)).count() * TARGET_UNIT_BYTES
    }

    /// Applies a record. The owner of the group handles the tombstone of the epoch.
    pub(in crate::group) fn apply(&mut self, record: EpochRecord<P>) {
        let (EpochRecord::Member(id, _) | EpochRecord::Target(id, _) | EpochRecord::Current(id, _)) =
            &record
        else {
            return self.store(record);
        };
        let id = id.clone();
        self.member_bytes -= self.bytes_of(&id);
        self.store(record);
        self.member_bytes += self.bytes_of(&id);
        if self.members.is_empty() && self.targets.is_empty() {
            // An empty tree keeps its last node.
            (self.members, self.targets, self.static_members) = Default::default();
        }
    }

    fn store(&mut self, record: EpochRecord<P>) {
        match record {
            EpochRecord::Epoch(value) => self.epoch = value.unwrap_or_default(),
            EpochRecord::TargetEpoch(value) => self.target_epoch = value.unwrap_or_default(),
            EpochRecord::Target(id, Some(target)) => drop(self.targets.insert(id, target)),
            EpochRecord::Target(id, None) => drop(self.targets.remove(&id)),
            EpochRecord::Member(id, Some(profile)) => {
                let mut member = self.take_or_create(&id);
                self.count_profile(Step::Remove, &id, &member.profile);
                self.count_profile(Step::Add, &id, &profile);
                member.profile = profile;
                self.members.insert(id, member);
            }
            EpochRecord::Member(id, None) => {
                if let Some(member) = self.members.remove(&id) {
                    self.count_profile(Step::Remove, &id, &member.profile);
                    self.count_current(Step::Remove, &member.current);
                }
            }
            EpochRecord::Current(id, None) if !self.members.contains_key(&id) => {}
            EpochRecord::Current(id, current) => {
                let mut member = self.take_or_create(&id);
                self.count_current(Step::Remove, &member.current);
                member.current = current.unwrap_or_default();
                self.count_current(Step::Add, &member.current);
                self.members.insert(id, member);
            }
            EpochRecord::Extra(record) => {
                P::apply_extra(&mut self.own, record);
                self.extra_bytes = P::extra_bytes(&self.own);
            }
        }
    }

    fn take_or_create(&mut self, id: &MemberId) -> Member<P> {
        self.members.remove(id).unwrap_or_else(|| {
            let current = CurrentAssignment::default();
            self.count_current(Step::Add, &current);
            Member { profile: P::Profile::default(), current, stored_by: None }
        })
    }

    fn count_profile(&mut self, step: Step, member_id: &MemberId, profile: &P::Profile) {
        P::count_profile(&mut self.own, step, profile);
        let Some(instance_id) = P::instance_id(profile) else { return };
        if step == Step::Add {
            self.static_members.insert(instance_id.to_owned(), member_id.clone());
        } else if self.static_members.get(instance_id) == Some(member_id) {
            self.static_members.remove(instance_id);
        }
    }

    fn count_current(&mut self, step: Step, current: &CurrentAssignment<P::Unit>) {
        self.owners.step(step, current.owned());
        let is_stable = current.state == MemberState::Stable;
        self.stable_epochs.step(step, is_stable.then_some(&current.epoch));
    }

    /// Applies a new record, and stages it for [`EpochGroup::flush`].
    pub(in crate::group) fn write(&mut self, record: EpochRecord<P>, ctx: &Context<'_>) {
        // This does not fail: the length of strings is checked when a member is admitted.
        self.staged.extend(P::encode(&record, &self.id, ctx.clock.wall_ms));
        if let EpochRecord::Current(member_id, Some(_)) = &record {
            self.staged_members.push(member_id.clone());
        }
        self.apply(record);
    }

    /// The records that the next [`EpochGroup::flush`] appends.
    pub(in crate::group) fn staged(&mut self) -> &mut Vec<CoordinatorRecord> {
        &mut self.staged
    }

    /// Appends the staged records. If they need several batches, a crash can keep only the first ones. That is safe, because the
    /// group epoch precedes the targets, and the epoch of the targets follows them.
    pub(in crate::group) fn flush(&mut self, ctx: &mut Context<'_>) {
        let mut records = std::mem::take(&mut self.staged);
        let mut last = None;
        while !records.is_empty() {
            let rest = records.split_off(ctx.batch_prefix_len(records.iter()));
            last = Some(ctx.appends.next_number());
            ctx.append(std::mem::replace(&mut records, rest), OnCommit::default());
        }
        for member_id in std::mem::take(&mut self.staged_members) {
            if let Some(member) = self.members.get_mut(&member_id) {
                member.stored_by = last;
            }
        }
    }

    /// Appends the staged records, and replies when they and the member's assignment are committed.
    pub(in crate::group) fn reply(
        &mut self,
        member_id: &str,
        token: Token,
        reply: GroupReply,
        ctx: &mut Context<'_>,
    ) {
        self.flush(ctx);
        match self.members.get(member_id).and_then(|member| member.stored_by) {
            Some(number) if !ctx.appends.is_committed(number) => {
                ctx.reply_after_all_appends(token, reply);
            }
            _ => ctx.reply_when_committed(token, reply),
        }
    }
}
