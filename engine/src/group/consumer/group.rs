//! The state of a consumer group.
//!
//! Only [`ConsumerGroup::apply`] changes what is stored, both for new records and during replay, so the two cannot differ. It
//! accepts records in any order, because compaction keeps only the last one of each key.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::counts::{Counts, Step};
use super::member::{CurrentAssignment, Member, MemberState, Profile};
use super::record::{ConsumerRecord, GroupEpoch, ResolvedPattern, TargetEpoch};
use crate::coordinator::{CoordinatorRecord, Token};
use crate::group::assignor::Assignment;
use crate::group::context::Context;
use crate::group::in_flight::OnCommit;
use crate::group::{GroupError, GroupId, GroupReply, GroupState, MemberId};
use crate::types::{Nanos, TopicPartition};

/// The epoch of a new group. Members join with a lower one.
const FIRST_EPOCH: i32 = 1;

#[derive(Debug, Default)]
pub(in crate::group) struct ConsumerGroup {
    pub(in crate::group) id: GroupId,
    pub(super) epoch: GroupEpoch,
    pub(super) target_epoch: TargetEpoch,
    pub(super) members: BTreeMap<MemberId, Member>,
    pub(super) targets: BTreeMap<MemberId, Assignment>,
    pub(super) resolved: BTreeMap<Arc<str>, ResolvedPattern>,
    /// Whether the log has a record of Kafka 4.0 that needs a tombstone.
    pub(super) has_topics_record: bool,
    pub(super) index: Index,
    /// Whether the subscribed topics are unchanged since their hash was compared with that of the epoch.
    pub(super) are_topics_checked: bool,
    /// When a caller was asked to resolve the regular expressions, until it has.
    pub(super) resolving_since: Option<Nanos>,
    /// The records of the current call.
    staged: Vec<CoordinatorRecord>,
    /// The members whose assignments are among them.
    staged_members: Vec<MemberId>,
}

/// What follows from the members and the resolved expressions, so that a heartbeat need not visit them all.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// Member ids by instance id.
    pub(super) static_members: BTreeMap<String, MemberId>,
    /// The subscribed topics, by name or by expression.
    pub(super) topics: Counts<String>,
    /// The hash of `topics`, unless it must be computed.
    pub(super) metadata_hash: Option<i64>,
    pub(super) patterns: Counts<String>,
    pub(super) assignors: Counts<String>,
    pub(super) classic_members: usize,
    pub(super) classic_protocols: Counts<String>,
    /// A partition has two owners only during replay, when compaction has removed the record in which the first gave it up.
    pub(super) owners: Counts<TopicPartition>,
    /// The epochs of the members that are stable.
    stable_epochs: Counts<i32>,
}

impl Index {
    fn count_profile(&mut self, step: Step, member_id: &MemberId, profile: &Profile) {
        self.count_topics(step, profile.topics.iter());
        self.patterns.step(step, &profile.pattern);
        self.assignors.step(step, &profile.assignor);
        if let Some(classic) = &profile.classic {
            self.classic_protocols.step(step, classic.protocols.iter().map(|(name, _)| name));
            match step {
                Step::Add => self.classic_members += 1,
                Step::Remove => self.classic_members -= 1,
            }
        }
        let Some(instance_id) = &profile.instance_id else { return };
        if step == Step::Add {
            self.static_members.insert(instance_id.clone(), member_id.clone());
        } else if self.static_members.get(instance_id) == Some(member_id) {
            self.static_members.remove(instance_id);
        }
    }

    fn count_topics<'a>(&mut self, step: Step, topics: impl Iterator<Item = &'a String>) {
        if self.topics.step(step, topics) {
            self.metadata_hash = None;
        }
    }

    fn count_current(&mut self, step: Step, current: &CurrentAssignment) {
        self.owners.step(step, current.owned());
        let is_stable = current.state == MemberState::Stable;
        self.stable_epochs.step(step, is_stable.then_some(&current.epoch));
    }
}

impl ConsumerGroup {
    pub(in crate::group) fn new(id: GroupId) -> Self {
        Self {
            id,
            epoch: GroupEpoch { epoch: FIRST_EPOCH, metadata_hash: 0 },
            target_epoch: TargetEpoch { epoch: FIRST_EPOCH, timestamp_ms: 0 },
            ..Self::default()
        }
    }

    pub(in crate::group) fn epoch(&self) -> i32 {
        self.epoch.epoch
    }

    pub(in crate::group) fn size(&self) -> usize {
        self.members.len()
    }

    pub(in crate::group) fn state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.epoch() > self.target_epoch.epoch {
            GroupState::Assigning
        } else if self.index.stable_epochs.get(&self.target_epoch.epoch) < self.size() {
            GroupState::Reconciling
        } else {
            GroupState::Stable
        }
    }

    pub(in crate::group) fn is_subscribed(&self, topic: &str) -> bool {
        self.index.topics.get(topic) > 0
    }

    /// Whether a partition has more than one owner.
    pub(in crate::group) fn has_shared_partition(&self) -> bool {
        self.index.owners.keys().any(|partition| self.index.owners.get(partition) > 1)
    }

    /// The members with their targets.
    pub(in crate::group) fn members(
        &self,
    ) -> impl Iterator<Item = (&MemberId, &Member, &Assignment)> {
        self.members.iter().map(|(id, member)| (id, member, self.target(id)))
    }

    pub(super) fn target(&self, member_id: &str) -> &Assignment {
        static NONE: Assignment = Assignment::new();
        self.targets.get(member_id).unwrap_or(&NONE)
    }

    pub(super) fn static_member(&self, instance_id: Option<&str>) -> Option<(&MemberId, &Member)> {
        self.members.get_key_value(self.index.static_members.get(instance_id?)?)
    }

    /// Finds the member that a call comes from.
    pub(super) fn find_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(&MemberId, &Member), GroupError> {
        let found = match instance_id {
            Some(_) => self.static_member(instance_id),
            None => self.members.get_key_value(member_id),
        };
        let (id, member) = found.ok_or(GroupError::UnknownMemberId)?;
        if **id == *member_id { Ok((id, member)) } else { Err(GroupError::FencedInstanceId) }
    }

    /// Applies a record. The owner of the group handles the tombstone of the epoch.
    pub(in crate::group) fn apply(&mut self, record: ConsumerRecord) {
        match record {
            ConsumerRecord::Epoch(value) => self.epoch = value.unwrap_or_default(),
            ConsumerRecord::Topics { exists } => self.has_topics_record = exists,
            ConsumerRecord::TargetEpoch(value) => self.target_epoch = value.unwrap_or_default(),
            ConsumerRecord::Target(id, Some(target)) => drop(self.targets.insert(id, target)),
            ConsumerRecord::Target(id, None) => drop(self.targets.remove(&id)),
            ConsumerRecord::Member(id, Some(profile)) => {
                let (member, index) = self.member_entry(&id);
                index.count_profile(Step::Remove, &id, &member.profile);
                index.count_profile(Step::Add, &id, &profile);
                member.profile = profile;
            }
            ConsumerRecord::Member(id, None) => {
                if let Some(member) = self.members.remove(&id) {
                    self.index.count_profile(Step::Remove, &id, &member.profile);
                    self.index.count_current(Step::Remove, &member.current);
                }
            }
            ConsumerRecord::Current(id, None) if !self.members.contains_key(&id) => {}
            ConsumerRecord::Current(id, current) => {
                let (member, index) = self.member_entry(&id);
                index.count_current(Step::Remove, &member.current);
                member.current = current.unwrap_or_default();
                index.count_current(Step::Add, &member.current);
            }
            ConsumerRecord::Pattern(pattern, resolved) => {
                self.index.count_topics(Step::Add, resolved.iter().flat_map(|new| &new.topics));
                let old = match resolved {
                    Some(resolved) => self.resolved.insert(pattern, resolved),
                    None => self.resolved.remove(&pattern),
                };
                self.index.count_topics(Step::Remove, old.iter().flat_map(|old| &old.topics));
            }
        }
    }

    fn member_entry(&mut self, id: &MemberId) -> (&mut Member, &mut Index) {
        let member = self.members.entry(id.clone()).or_insert_with(|| {
            let member = Member::default();
            self.index.count_current(Step::Add, &member.current);
            member
        });
        (member, &mut self.index)
    }

    /// Applies a new record, and stages it for [`ConsumerGroup::flush`].
    pub(in crate::group) fn write(&mut self, record: ConsumerRecord, ctx: &Context<'_>) {
        // This does not fail: the length of strings is checked when a member is admitted.
        self.staged.extend(record.encode(&self.id, ctx.clock.wall_ms));
        if let ConsumerRecord::Current(member_id, Some(_)) = &record {
            self.staged_members.push(member_id.clone());
        }
        self.apply(record);
    }

    /// The records that the next [`ConsumerGroup::flush`] appends.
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
