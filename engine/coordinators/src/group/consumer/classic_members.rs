//! Members of a consumer group that use the classic protocol, while an application moves from one protocol to the other.
//!
//! Such a member sees its epoch as the generation, and is never the leader. A join reports its partitions and moves it towards its
//! target, a sync fetches the result, and a heartbeat says when to join again.

use std::sync::Arc;

use millrace_formats::types::Uuid;

use super::group::ConsumerGroup;
use super::member::{ClassicProfile, Member, Profile};
use crate::group::assignor::{partitions_of, to_assignment};
use crate::group::call::{HeartbeatCall, JoinCall, JoinReply, MemberIdentity, SyncCall, SyncReply};
use crate::group::classic::dedup_protocols;
use crate::group::config::MigrationPolicy;
use crate::group::context::Context;
use crate::group::embedded_protocol::{encode_assignment, read_subscription};
use crate::group::epochs::{Admission, MemberState};
use crate::group::subscription::CONSUMER_PROTOCOL;
use crate::group::{GroupError, MemberId};

impl ConsumerGroup {
    /// Whether there are members, and all of them use the classic protocol.
    pub(in crate::group) fn has_only_classic_members(&self) -> bool {
        self.size() > 0 && self.own.classic_members == self.size()
    }

    /// Handles `JoinGroup`, and stages the records.
    pub(in crate::group) fn classic_join(
        &mut self,
        call: &JoinCall,
        ctx: &mut Context<'_>,
    ) -> Result<JoinReply, GroupError> {
        if ctx.config.consumer.migration_policy == MigrationPolicy::Disabled {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        let instance_id = call.instance_id.as_deref();
        let is_new = call.member_id.is_empty();
        let member_id = if is_new { Uuid(call.random).to_string() } else { call.member_id.clone() };
        self.check_size(&member_id, instance_id, ctx)?;
        let (protocol, metadata) = (call.protocols.first())
            .filter(|_| self.supports(call))
            .ok_or(GroupError::InconsistentGroupProtocol)?;
        if is_new && instance_id.is_none() && call.require_known_member_id {
            return Err(GroupError::MemberIdRequired { member_id });
        }
        let known = match instance_id {
            Some(_) if is_new => self.static_member(instance_id),
            Some(_) => Some(self.find_member(&member_id, instance_id)?),
            None => self.members.get_key_value(member_id.as_str()),
        };
        let subscription = read_subscription(metadata, &ctx.metadata.image)
            .ok_or(GroupError::InconsistentGroupProtocol)?;
        let old = known.map(|(_, member)| member.profile.clone()).unwrap_or_default();
        let profile = Profile {
            instance_id: call.instance_id.clone().or(old.instance_id),
            rack_id: subscription.rack_id.or(old.rack_id),
            client_id: call.client_id.clone(),
            client_host: call.client_host.clone(),
            topics: Arc::new(subscription.topics),
            pattern: None,
            rebalance_timeout_ms: call.rebalance_timeout_ms.max(0),
            assignor: old.assignor,
            classic: Some(ClassicProfile {
                session_timeout_ms: call.session_timeout_ms,
                protocols: dedup_protocols(&call.protocols),
            }),
        };
        let replaced = known.filter(|_| is_new).map(|(id, _)| id.clone());
        let id = MemberId::from(member_id.as_str());
        let admission = Admission { member_id: id.clone(), replaced, profile };
        let admission = self.check_storable(admission, ctx)?;
        self.update_member(admission, Some(&subscription.owned), call.reason.as_deref(), ctx);
        self.start_rebalance_timer(&id, ctx);
        Ok(JoinReply {
            member_id,
            generation: self.members[&id].current.epoch,
            protocol_type: Some(CONSUMER_PROTOCOL.to_owned()),
            protocol: Some(protocol.clone()),
            leader: String::new(),
            skip_assignment: false,
            members: Vec::new(),
        })
    }

    /// Whether the member shares a protocol with all classic members, so that the group can become a classic one.
    fn supports(&self, call: &JoinCall) -> bool {
        let is_shared = |name| self.own.classic_protocols.get(name) == self.own.classic_members;
        call.protocol_type == CONSUMER_PROTOCOL
            && call.protocols.iter().any(|(name, _)| is_shared(name))
    }

    /// Handles `SyncGroup`.
    pub(in crate::group) fn classic_sync(
        &self,
        call: &SyncCall,
        ctx: &mut Context<'_>,
    ) -> Result<SyncReply, GroupError> {
        let instance_id = call.instance_id.as_deref();
        let (id, member) = self.find_classic(&call.member_id, instance_id, call.generation)?;
        let preferred = member.profile.classic.as_ref().and_then(|one| one.protocols.first());
        let (protocol, subscription) = preferred.ok_or(GroupError::InconsistentGroupProtocol)?;
        if call.protocol_type.as_ref().is_some_and(|given| given != CONSUMER_PROTOCOL)
            || call.protocol.as_ref().is_some_and(|given| given != protocol)
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        // A member that must give up partitions learns which from this reply.
        let current = &member.current;
        if current.epoch < self.target_epoch.epoch && current.state != MemberState::Unrevoked {
            return Err(self.request_join(id, ctx));
        }
        ctx.timers.cancel(&self.rebalance_timer(id));
        self.renew_session(id, ctx);
        let assigned = to_assignment(current.assigned.keys());
        Ok(SyncReply {
            protocol_type: call.protocol_type.clone(),
            protocol: call.protocol.clone(),
            assignment: encode_assignment(&assigned, subscription, &ctx.metadata.image),
        })
    }

    /// Handles `Heartbeat`.
    pub(in crate::group) fn classic_heartbeat(
        &mut self,
        call: &HeartbeatCall,
        ctx: &mut Context<'_>,
    ) -> Result<(), GroupError> {
        let instance_id = call.instance_id.as_deref();
        let id = self.find_classic(&call.member_id, instance_id, call.generation)?.0.clone();
        self.renew_session(&id, ctx);
        // If only classic members are left, no other call would start the rebalance.
        if !self.own.are_topics_checked {
            self.update_epoch(None, ctx);
        }
        self.update_target(ctx);
        self.flush(ctx);
        let current = &self.members[&id].current;
        let can_proceed = match current.state {
            MemberState::Stable => false,
            MemberState::Unrevoked => true,
            MemberState::Unreleased => partitions_of(self.target(&id)).all(|partition| {
                current.assigned.contains_key(&partition) || self.owners.get(&partition) == 0
            }),
        };
        let must_join = can_proceed || current.epoch < self.target_epoch.epoch;
        if must_join { Err(self.request_join(&id, ctx)) } else { Ok(()) }
    }

    /// Finds a member that `LeaveGroup` names. An administrator may name a static member by its instance id alone.
    pub(in crate::group) fn find_leaving(
        &self,
        MemberIdentity { member_id, instance_id, .. }: &MemberIdentity,
    ) -> Result<MemberId, GroupError> {
        let instance_id = instance_id.as_deref();
        let found = match self.static_member(instance_id) {
            Some(found) if member_id.is_empty() => found,
            _ => self.find_member(member_id, instance_id)?,
        };
        Ok(found.0.clone())
    }

    fn find_classic(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(&MemberId, &Member), GroupError> {
        let (id, member) = self.find_member(member_id, instance_id)?;
        if member.profile.classic.is_none() {
            Err(GroupError::UnknownMemberId)
        } else if member.current.epoch == generation {
            Ok((id, member))
        } else {
            Err(GroupError::IllegalGeneration)
        }
    }

    /// Returns the error that makes a member join again, and limits the time for that.
    fn request_join(&self, member_id: &MemberId, ctx: &mut Context<'_>) -> GroupError {
        if !ctx.timers.is_set(&self.rebalance_timer(member_id)) {
            self.start_rebalance_timer(member_id, ctx);
        }
        GroupError::RebalanceInProgress
    }
}
