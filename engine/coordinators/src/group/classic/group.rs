//! The state of a classic group. The sibling files handle the calls of its members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::codec::EncodeError;
use millrace_formats::types::TimestampMs;

use super::member::{Member, Protocols};
use super::memory::pending_bytes;
use crate::coordinator::{CoordinatorRecord, Token};
use crate::group::call::{DescribedGroup, GroupError, GroupState, JoinedMember, ListedGroup};
use crate::group::call::{GroupType, JoinReply, SyncReply};
use crate::group::context::Context;
use crate::group::in_flight::{AppendNumber, OnCommit};
use crate::group::record::{GroupMetadataMember, GroupMetadataValue, group_record};
use crate::group::subscription::{CONSUMER_PROTOCOL, subscribed_topics};
use crate::group::timers::TimerKey;
use crate::group::{GroupId, GroupReply, MemberId};

/// How long the first rebalance of an empty group still waits for more members
/// (`group.initial.rebalance.delay.ms`).
#[derive(Debug, Clone, Copy)]
pub(super) struct InitialDelay {
    /// The delay that is running.
    pub(super) delay_ms: u64,
    /// By how much it may be extended.
    pub(super) remaining_ms: u64,
}

/// A classic group. It is never in the state `Dead`: a dead group is removed.
#[derive(Debug)]
pub(in crate::group) struct ClassicGroup {
    pub(in crate::group) id: GroupId,
    pub(super) state: GroupState,
    /// Set while the first rebalance of an empty group waits for more members.
    pub(super) initial_delay: Option<InitialDelay>,
    /// Whether a member joined since the initial delay started.
    pub(super) new_member_added: bool,
    /// When the group entered its state. Records of old versions do not say.
    pub(super) state_since_ms: Option<TimestampMs>,
    /// Such as `consumer`; none until the first member joins.
    pub(super) protocol_type: Option<String>,
    /// The assignment protocol of this generation.
    pub(in crate::group) protocol: Option<String>,
    pub(super) generation: i32,
    pub(super) leader: Option<MemberId>,
    pub(super) members: BTreeMap<MemberId, Member>,
    /// Member ids by instance id.
    pub(super) static_members: BTreeMap<Arc<str>, MemberId>,
    /// Member ids that were assigned to clients that have not joined with them yet (KIP-394).
    pub(super) pending_joins: BTreeSet<MemberId>,
    /// Members of this generation that have not sent `SyncGroup` yet.
    pub(super) pending_syncs: BTreeSet<MemberId>,
    /// The append with the assignment of this generation, until it is committed. A generation would not identify it: a group that is
    /// deleted and created again counts from the start.
    pub(super) storing_assignment: Option<AppendNumber>,
    /// The replies to the pending joins of static members whose new ids are in no append yet. Only a stable group has any.
    pub(super) returned: BTreeMap<MemberId, JoinReply>,
    /// The append that they wait for, which has the new ids of others.
    pub(super) storing_returned: Option<AppendNumber>,
    /// The number of members that support each protocol.
    supported_protocols: BTreeMap<String, usize>,
    /// The number of members with a pending join.
    awaiting_join_count: usize,
    /// The topics that members are subscribed to, if their metadata says so.
    pub(super) subscribed_topics: Option<BTreeSet<String>>,
    /// The estimated memory of the members and of `pending_joins`.
    pub(super) member_bytes: usize,
    /// That of the assignments and of `subscribed_topics`.
    pub(super) generation_bytes: usize,
}

impl ClassicGroup {
    pub(in crate::group) fn new(id: GroupId, now_ms: TimestampMs) -> Self {
        Self {
            id,
            state: GroupState::Empty,
            initial_delay: None,
            new_member_added: false,
            state_since_ms: Some(now_ms),
            protocol_type: None,
            protocol: None,
            generation: 0,
            leader: None,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            pending_joins: BTreeSet::new(),
            pending_syncs: BTreeSet::new(),
            storing_assignment: None,
            returned: BTreeMap::new(),
            storing_returned: None,
            supported_protocols: BTreeMap::new(),
            awaiting_join_count: 0,
            subscribed_topics: None,
            member_bytes: 0,
            generation_bytes: 0,
        }
    }

    /// Restores a group from its record. It shares no memory with the record.
    pub(in crate::group) fn from_record(id: GroupId, value: &GroupMetadataValue) -> Self {
        let since = value.current_state_timestamp;
        let protocol_type = value.protocol_type.to_string();
        let mut group = Self::new(id, since);
        group.state_since_ms = (since != -1).then_some(since);
        group.protocol_type = (!protocol_type.is_empty()).then_some(protocol_type);
        group.protocol = value.protocol.as_ref().map(ToString::to_string);
        group.generation = value.generation;
        for fields in &value.members {
            let protocol = group.protocol.clone().unwrap_or_default();
            let rebalance_timeout_ms = match fields.rebalance_timeout {
                -1 => fields.session_timeout,
                timeout => timeout,
            };
            let member = Member {
                id: fields.member_id.as_str().into(),
                instance_id: fields.group_instance_id.as_deref().map(Arc::from),
                client_id: fields.client_id.to_string(),
                client_host: fields.client_host.to_string(),
                rebalance_timeout_ms: rebalance_timeout_ms.max(0),
                session_timeout_ms: fields.session_timeout.max(0),
                protocols: vec![(protocol, Bytes::copy_from_slice(&fields.subscription))],
                assignment: Bytes::copy_from_slice(&fields.assignment),
                awaiting_join: None,
                awaiting_sync: None,
                is_new: false,
            };
            group.insert(member);
        }
        let leader = value.leader.as_deref().and_then(|id| group.members.get_key_value(id));
        group.leader = leader.or(group.members.first_key_value()).map(|(id, _)| id.clone());
        if !group.members.is_empty() {
            group.state = GroupState::Stable;
        }
        group.subscribed_topics = group.compute_subscribed_topics();
        group.measure_generation();
        group
    }

    pub(in crate::group) fn state(&self) -> GroupState {
        self.state
    }

    pub(in crate::group) fn generation(&self) -> i32 {
        self.generation
    }

    pub(in crate::group) fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    pub(in crate::group) fn size(&self) -> usize {
        self.members.len()
    }

    /// Whether the group has no members, not even pending ones.
    pub(in crate::group) fn is_idle(&self) -> bool {
        self.state == GroupState::Empty && self.pending_joins.is_empty()
    }

    /// Whether the group is idle and was never stored, so that it can be removed without a tombstone.
    pub(in crate::group) fn is_unused(&self) -> bool {
        self.is_idle() && self.generation == 0 && self.protocol_type.is_none()
    }

    pub(in crate::group) fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL)
    }

    /// Whether a member is subscribed to `topic`. Assumed for consumers whose subscriptions are unreadable.
    pub(in crate::group) fn is_subscribed(&self, topic: &str) -> bool {
        self.subscribed_topics
            .as_ref()
            .map_or(self.uses_consumer_protocol(), |topics| topics.contains(topic))
    }

    /// When the retention time of an offset committed at `committed_ms` starts, or none if offsets do not expire in
    /// the current state.
    pub(in crate::group) fn retention_base(
        &self,
        committed_ms: TimestampMs,
    ) -> Option<TimestampMs> {
        match (&self.protocol_type, self.state) {
            (None, _) => Some(committed_ms),
            (Some(_), GroupState::Empty) => Some(self.state_since_ms.unwrap_or(committed_ms)),
            (Some(_), GroupState::Stable)
                if self.uses_consumer_protocol() && self.subscribed_topics.is_some() =>
            {
                Some(committed_ms)
            }
            _ => None,
        }
    }

    /// Checks that a call comes from a current member.
    pub(in crate::group) fn validate_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), GroupError> {
        if let Some(instance_id) = instance_id {
            let owner = self.static_members.get(instance_id).ok_or(GroupError::UnknownMemberId)?;
            if &**owner != member_id {
                return Err(GroupError::FencedInstanceId);
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(GroupError::UnknownMemberId) }
    }

    pub(super) fn transition_to(&mut self, state: GroupState, now_ms: TimestampMs) {
        self.state = state;
        self.state_since_ms = Some(now_ms);
    }

    pub(super) fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    /// Adds a member. The first one becomes the leader.
    pub(super) fn insert(&mut self, member: Member) {
        self.awaiting_join_count += usize::from(member.awaiting_join.is_some());
        for (name, _) in &member.protocols {
            *self.supported_protocols.entry(name.clone()).or_default() += 1;
        }
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(instance_id.clone(), member.id.clone());
        }
        self.leader.get_or_insert_with(|| member.id.clone());
        self.member_bytes += member.bytes();
        if self.pending_joins.remove(&member.id) {
            self.member_bytes -= pending_bytes(&member.id);
        }
        if let Some(duplicate) = self.members.insert(member.id.clone(), member) {
            // Only possible for a record that contains a member twice.
            self.remove_from_counts(&duplicate);
        }
    }

    /// Removes a member without electing a new leader and without answering its pending calls.
    pub(super) fn take(&mut self, member_id: &str) -> Option<Member> {
        let member = self.members.remove(member_id)?;
        self.remove_from_counts(&member);
        self.pending_syncs.remove(member_id);
        self.returned.remove(member_id);
        if let Some(instance_id) = &member.instance_id
            && self.static_members.get(instance_id) == Some(&member.id)
        {
            self.static_members.remove(instance_id);
        }
        Some(member)
    }

    fn remove_from_counts(&mut self, member: &Member) {
        self.member_bytes -= member.bytes();
        self.awaiting_join_count -= usize::from(member.awaiting_join.is_some());
        self.remove_protocol_counts(&member.protocols);
    }

    fn remove_protocol_counts(&mut self, protocols: &Protocols) {
        for (name, _) in protocols {
            if let Some(count) = self.supported_protocols.get_mut(name) {
                *count -= 1;
                if *count == 0 {
                    self.supported_protocols.remove(name);
                }
            }
        }
    }

    /// Removes a member, fails its pending calls with `error`, and elects a new leader if necessary.
    pub(super) fn remove(&mut self, member_id: &str, error: &GroupError, ctx: &mut Context<'_>) {
        if let Some(member) = self.take(member_id) {
            ctx.timers.cancel(&TimerKey::Member(self.id.clone(), member.id.clone()));
            fail_pending_calls(member, error, ctx);
            if self.is_leader(member_id) {
                self.leader = self.members.keys().next().cloned();
            }
        }
    }

    /// Removes a member id that no member has joined with.
    pub(super) fn remove_pending(&mut self, member_id: &str, ctx: &mut Context<'_>) {
        if let Some(id) = self.pending_joins.take(member_id) {
            self.member_bytes -= pending_bytes(&id);
            ctx.timers.cancel(&TimerKey::Member(self.id.clone(), id));
        }
    }

    pub(super) fn set_protocols(&mut self, member_id: &str, protocols: Protocols) {
        for (name, _) in &protocols {
            *self.supported_protocols.entry(name.clone()).or_default() += 1;
        }
        if let Some(member) = self.members.get_mut(member_id) {
            self.member_bytes -= member.bytes();
            let old = std::mem::replace(&mut member.protocols, protocols);
            self.member_bytes += member.bytes();
            self.remove_protocol_counts(&old);
        }
    }

    /// Replaces the pending join of a member, and returns the previous one.
    pub(super) fn set_awaiting_join(
        &mut self,
        member_id: &str,
        token: Option<Token>,
    ) -> Option<Token> {
        let member = self.members.get_mut(member_id)?;
        let old = std::mem::replace(&mut member.awaiting_join, token);
        self.awaiting_join_count += usize::from(token.is_some());
        self.awaiting_join_count -= usize::from(old.is_some());
        old
    }

    pub(super) fn awaiting_join_count(&self) -> usize {
        self.awaiting_join_count
    }

    /// Whether all members, including pending ones, have joined.
    pub(super) fn has_all_joined(&self) -> bool {
        self.awaiting_join_count == self.members.len() && self.pending_joins.is_empty()
    }

    /// The longest rebalance timeout of any member.
    pub(super) fn rebalance_timeout_ms(&self) -> u64 {
        let timeouts = self.members.values().map(|member| member.rebalance_timeout_ms);
        timeouts.max().map_or(0, |ms| u64::try_from(ms).unwrap_or(0))
    }

    /// Whether the protocols of a member are compatible with those of the others.
    pub(super) fn supports(&self, protocol_type: &str, protocols: &[(String, Bytes)]) -> bool {
        if self.state == GroupState::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|(name, _)| {
                self.supported_protocols.get(name).copied().unwrap_or(0) == self.members.len()
            })
    }

    /// Selects the protocol that most members prefer among those that all support. A tie goes to the first name.
    pub(super) fn select_protocol(&self) -> Option<String> {
        let mut votes = BTreeMap::<&str, usize>::new();
        for member in self.members.values() {
            let choice = member.protocols.iter().find(|(name, _)| {
                self.supported_protocols.get(name).copied().unwrap_or(0) == self.members.len()
            });
            if let Some((name, _)) = choice {
                *votes.entry(name).or_default() += 1;
            }
        }
        let winner = votes.iter().rev().max_by_key(|(_, count)| **count)?;
        Some((*winner.0).to_owned())
    }

    /// Starts the next generation with the current members.
    pub(super) fn init_next_generation(&mut self, now_ms: TimestampMs) {
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.initial_delay = None;
        self.storing_assignment = None;
        self.pending_syncs.clear();
        self.protocol = self.select_protocol();
        self.subscribed_topics = self.compute_subscribed_topics();
        self.measure_generation();
        let is_empty = self.members.is_empty();
        if is_empty {
            // An empty tree keeps its last node.
            (self.members, self.static_members, self.supported_protocols) = Default::default();
        }
        let next = if is_empty { GroupState::Empty } else { GroupState::CompletingRebalance };
        self.transition_to(next, now_ms);
    }

    /// The topics in the members' subscriptions, or none if a subscription is unreadable or they are not consumers.
    fn compute_subscribed_topics(&self) -> Option<BTreeSet<String>> {
        if !self.uses_consumer_protocol() {
            return None;
        }
        let mut all = BTreeSet::new();
        for member in self.members.values() {
            all.append(&mut subscribed_topics(&member.metadata(self.protocol.as_deref()))?);
        }
        Some(all)
    }

    pub(super) fn join_reply(&self, member_id: &str) -> JoinReply {
        let members = if self.is_leader(member_id) { self.member_list() } else { Vec::new() };
        JoinReply {
            member_id: member_id.to_owned(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.as_deref().unwrap_or_default().to_owned(),
            skip_assignment: false,
            members,
        }
    }

    fn member_list(&self) -> Vec<JoinedMember> {
        let shown = self.members.values().map(|member| JoinedMember {
            member_id: member.id.to_string(),
            instance_id: member.instance_id.as_deref().map(str::to_owned),
            metadata: member.metadata(self.protocol.as_deref()),
        });
        shown.collect()
    }

    pub(super) fn sync_reply(&self, assignment: Bytes) -> SyncReply {
        SyncReply {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment,
        }
    }

    /// Appends the current state, unless it is too large for a batch.
    pub(super) fn store(&self, ctx: &mut Context<'_>) -> Option<AppendNumber> {
        let record = self.to_record(ctx.clock.wall_ms).ok();
        let record = record.filter(|record| ctx.fits_in_batch([record].into_iter()))?;
        let number = ctx.appends.next_number();
        let on_commit = OnCommit { classic_group: Some(self.id.clone()), ..OnCommit::default() };
        ctx.append(vec![record], on_commit);
        Some(number)
    }

    /// Builds the record that stores the current state.
    pub(super) fn to_record(&self, now_ms: TimestampMs) -> Result<CoordinatorRecord, EncodeError> {
        let members = self.members.values().map(|member| GroupMetadataMember {
            member_id: (&*member.id).into(),
            group_instance_id: member.instance_id.as_deref().map(Into::into),
            client_id: member.client_id.as_str().into(),
            client_host: member.client_host.as_str().into(),
            rebalance_timeout: member.rebalance_timeout_ms,
            session_timeout: member.session_timeout_ms,
            subscription: member.metadata(self.protocol.as_deref()),
            assignment: member.assignment.clone(),
        });
        let value = GroupMetadataValue {
            protocol_type: self.protocol_type.as_deref().unwrap_or_default().into(),
            generation: self.generation,
            protocol: self.protocol.as_deref().map(Into::into),
            leader: self.leader.as_deref().map(Into::into),
            current_state_timestamp: self.state_since_ms.unwrap_or(-1),
            members: members.collect(),
        };
        group_record(now_ms, &self.id, Some(&value))
    }

    /// Describes the group. Only a stable group shows its protocol and metadata, as in Kafka.
    pub(in crate::group) fn describe(&self) -> DescribedGroup {
        let stable = self.state == GroupState::Stable;
        let protocol = if stable { self.protocol.as_deref() } else { None };
        DescribedGroup {
            group_id: self.id.to_string(),
            exists: true,
            is_other_kind: false,
            state: self.state,
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol: protocol.unwrap_or_default().to_owned(),
            members: self.members.values().map(|member| member.describe(protocol)).collect(),
        }
    }

    pub(in crate::group) fn list(&self) -> ListedGroup {
        ListedGroup {
            group_id: self.id.to_string(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            state: self.state,
            group_type: GroupType::Classic,
        }
    }

    /// Checks the invariants that hold between calls.
    #[cfg(test)]
    pub(in crate::group) fn check(&self, timers: &crate::group::timers::Timers) {
        let joining = self.members.values().filter(|member| member.awaiting_join.is_some()).count();
        assert_eq!(joining, self.awaiting_join_count);
        let mut supported = BTreeMap::<String, usize>::new();
        for (name, _) in self.members.values().flat_map(|member| &member.protocols) {
            *supported.entry(name.clone()).or_default() += 1;
        }
        assert_eq!(supported, self.supported_protocols);
        let statics =
            self.members.values().filter_map(|m| Some((m.instance_id.clone()?, m.id.clone())));
        assert_eq!(statics.collect::<BTreeMap<_, _>>(), self.static_members);
        assert!(self.pending_syncs.iter().all(|id| self.members.contains_key(id)));
        let pending = self.pending_joins.iter().map(|id| pending_bytes(id));
        assert_eq!(
            self.member_bytes,
            self.members().map(Member::bytes).chain(pending).sum::<usize>()
        );
        assert!(self.pending_joins.iter().all(|id| !self.members.contains_key(id)));
        assert_eq!(self.leader.is_some(), !self.members.is_empty());
        assert!(self.leader.iter().all(|id| self.members.contains_key(id)));
        let is_set = |key| timers.is_set(&key);
        for member in self.members.values() {
            let has_session = is_set(TimerKey::Member(self.id.clone(), member.id.clone()));
            assert!(
                has_session || member.is_awaiting_reply(),
                "a member has a session timeout or a pending call"
            );
            assert!(
                member.awaiting_join.is_some() == self.returned.contains_key(&member.id)
                    || self.state == GroupState::PreparingRebalance
            );
            assert!(
                member.awaiting_sync.is_none() || self.state == GroupState::CompletingRebalance
            );
        }
        for id in &self.pending_joins {
            assert!(is_set(TimerKey::Member(self.id.clone(), id.clone())));
        }
        let is_preparing = self.state == GroupState::PreparingRebalance;
        assert_eq!(is_set(TimerKey::Join(self.id.clone())), is_preparing);
        assert!(self.initial_delay.is_none() || is_preparing);
        let must_sync = !self.pending_syncs.is_empty();
        assert_eq!(is_set(TimerKey::Sync(self.id.clone())), must_sync);
        assert!(self.storing_assignment.is_none() || self.state == GroupState::CompletingRebalance);
        let may_wait = self.state == GroupState::Stable && self.storing_returned.is_some();
        assert!(self.returned.keys().all(|id| may_wait && self.members.contains_key(id)));
        match self.state {
            GroupState::Empty => assert!(self.members.is_empty() && !must_sync),
            GroupState::PreparingRebalance => assert!(!must_sync),
            GroupState::CompletingRebalance | GroupState::Stable => {
                assert!(!self.members.is_empty());
                assert!(self.protocol.is_some() && self.protocol == self.protocol_or_vote());
            }
            other => panic!("a classic group is never {other:?}"),
        }
    }

    /// Returns the protocol if every member supports it.
    #[cfg(test)]
    fn protocol_or_vote(&self) -> Option<String> {
        let protocol = self.protocol.clone()?;
        let count = self.supported_protocols.get(&protocol).copied().unwrap_or(0);
        (count == self.members.len()).then_some(protocol)
    }

    /// Fails all pending calls with `error` and cancels all deadlines. The group is removed.
    pub(in crate::group) fn fail_all(self, error: &GroupError, ctx: &mut Context<'_>) {
        ctx.timers.cancel(&TimerKey::Join(self.id.clone()));
        ctx.timers.cancel(&TimerKey::Sync(self.id.clone()));
        for id in self.pending_joins {
            ctx.timers.cancel(&TimerKey::Member(self.id.clone(), id));
        }
        for (id, member) in self.members {
            ctx.timers.cancel(&TimerKey::Member(self.id.clone(), id));
            fail_pending_calls(member, error, ctx);
        }
    }
}

fn fail_pending_calls(member: Member, error: &GroupError, ctx: &mut Context<'_>) {
    if let Some(token) = member.awaiting_join {
        ctx.reply(token, GroupReply::Join(Err(error.clone())));
    }
    if let Some(token) = member.awaiting_sync {
        ctx.reply(token, GroupReply::Sync(Err(error.clone())));
    }
}
