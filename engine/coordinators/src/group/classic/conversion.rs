//! Converts a classic group to a consumer group and back, while its members keep their partitions.
//!
//! The records of a conversion are one batch, so that a crash leaves a whole group of one kind.

use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::types::TimestampMs;

use super::group::ClassicGroup;
use super::member::Member;
use crate::coordinator::CoordinatorRecord;
use crate::group::assignor::Assignment;
use crate::group::consumer::record::{Consumer, ConsumerRecord, GroupEpoch};
use crate::group::consumer::{ClassicProfile, ConsumerGroup, CurrentAssignment, Profile};
use crate::group::context::Context;
use crate::group::embedded_protocol::{encode_assignment, read_assignment, read_subscription};
use crate::group::epochs::{Format, TargetEpoch};
use crate::group::record::group_record;
use crate::group::subscription::CONSUMER_PROTOCOL;
use crate::group::{GroupError, GroupState, MemberId};

impl ClassicGroup {
    /// Builds the consumer group that can replace this one, with the records for that staged.
    pub(in crate::group) fn upgraded(
        &self,
        ctx: &Context<'_>,
    ) -> Result<ConsumerGroup, GroupError> {
        let mut group = ConsumerGroup::new(self.id.clone());
        group.staged().extend(group_record(ctx.clock.wall_ms, &self.id, None));
        if self.members.is_empty() {
            return Ok(group);
        }
        let config = &ctx.config.consumer;
        let refuse = |reason| Err(GroupError::CannotUpgrade(reason));
        if !config.migration_policy.allows_upgrade() {
            return refuse("group.consumer.migration.policy forbids it");
        } else if !self.uses_consumer_protocol() {
            return refuse("its members are not consumers");
        } else if self.size() > config.members_max {
            return refuse("it has more members than group.consumer.max.size");
        }
        let mut targets = Vec::with_capacity(self.size());
        for member in self.members.values() {
            let (profile, assignment) = self.translate(member, ctx)?;
            let record = ConsumerRecord::Member(member.id.clone(), Some(profile));
            Consumer::encode(&record, &self.id, ctx.clock.wall_ms)
                .ok()
                .ok_or(GroupError::GroupTooLarge)?;
            group.write(record, ctx);
            targets.push((member.id.clone(), assignment));
        }
        // A group that has never completed a join has generation 0, which as an epoch means that a member joins.
        let (epoch, metadata_hash) = (self.generation.max(1), group.metadata_hash(ctx));
        group.write(ConsumerRecord::Epoch(Some(GroupEpoch { epoch, metadata_hash })), ctx);
        for (id, target) in &targets {
            group.write(ConsumerRecord::Target(id.clone(), Some(target.clone())), ctx);
        }
        group.write(ConsumerRecord::TargetEpoch(Some(TargetEpoch { epoch, timestamp_ms: 0 })), ctx);
        for (id, target) in targets {
            let current = CurrentAssignment::stable(self.generation, &target);
            group.write(ConsumerRecord::Current(id, Some(current)), ctx);
        }
        if group.has_shared_partition() {
            return refuse("its assignor gives a partition to several members");
        }
        let fits = ctx.fits_in_batch(group.staged().iter());
        if fits { Ok(group) } else { Err(GroupError::GroupTooLarge) }
    }

    fn translate(
        &self,
        member: &Member,
        ctx: &Context<'_>,
    ) -> Result<(Profile, Assignment), GroupError> {
        // A member that joins during a rebalance may lack the protocol of the last generation.
        let selected =
            member.protocols.iter().find(|(name, _)| Some(name) == self.protocol.as_ref());
        let image = &ctx.metadata.image;
        let subscription = selected.or(member.protocols.first());
        let subscription = subscription.and_then(|(_, bytes)| read_subscription(bytes, image));
        let (subscription, (assignment, has_user_data)) = subscription
            .zip(read_assignment(&member.assignment, image))
            .ok_or(GroupError::CannotUpgrade("a subscription or an assignment is malformed"))?;
        if has_user_data {
            return Err(GroupError::CannotUpgrade(
                "its assignor stores user data, which would be lost (switch to the range assignor first)",
            ));
        }
        let profile = Profile {
            instance_id: member.instance_id.as_deref().map(str::to_owned),
            rack_id: subscription.rack_id,
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topics: Arc::new(subscription.topics),
            pattern: None,
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            assignor: None,
            classic: Some(ClassicProfile {
                session_timeout_ms: member.session_timeout_ms,
                protocols: member.protocols.clone(),
            }),
        };
        Ok((profile, assignment))
    }

    /// Converts a consumer group that has only classic members left, if the settings allow that, and appends the records. The
    /// caller replaces `old` with the result, which rebalances if there is a `rebalance_reason`.
    ///
    /// Members keep what they own, not their targets. Otherwise a conversion back before the rebalance ends would take partitions for
    /// free that are still in use.
    pub(in crate::group) fn downgraded(
        old: &mut ConsumerGroup,
        rebalance_reason: Option<&str>,
        ctx: &mut Context<'_>,
    ) -> Option<Self> {
        if !old.has_only_classic_members()
            || !ctx.config.consumer.migration_policy.allows_downgrade()
            || old.size() > ctx.config.members_max
        {
            return None;
        }
        let wall_ms = ctx.clock.wall_ms;
        let mut group = Self::new(old.id.clone(), wall_ms);
        group.protocol_type = Some(CONSUMER_PROTOCOL.to_owned());
        for (id, member, _) in old.members() {
            let (profile, owned) = (&member.profile, member.owned());
            let ClassicProfile { session_timeout_ms, protocols } = profile.classic.clone()?;
            group.insert(Member {
                id: id.clone(),
                instance_id: profile.instance_id.as_deref().map(Arc::from),
                client_id: profile.client_id.clone(),
                client_host: profile.client_host.clone(),
                rebalance_timeout_ms: profile.rebalance_timeout_ms.max(0),
                session_timeout_ms: session_timeout_ms.max(0),
                assignment: encode_assignment(&owned, &protocols.first()?.1, &ctx.metadata.image),
                protocols,
                awaiting_join: None,
                awaiting_sync: None,
                is_new: false,
            });
        }
        group.init_next_generation(wall_ms);
        group.generation = old.epoch();
        group.transition_to(GroupState::Stable, wall_ms);
        let mut records = old.tombstones(wall_ms);
        records.push(match rebalance_reason {
            Some(_) => group.rebalancing_record(wall_ms)?,
            None => group.to_record(wall_ms).ok()?,
        });
        if group.protocol.is_none() || !ctx.fits_in_batch(old.staged().iter().chain(&records)) {
            return None;
        }
        old.staged().append(&mut records);
        old.flush(ctx);
        old.cancel_timers(ctx);
        group.members.keys().for_each(|member_id| group.renew_session(member_id, ctx));
        tracing::info!(group = &*group.id, "group converted to the classic protocol");
        if let Some(reason) = rebalance_reason {
            group.prepare_rebalance(reason, ctx);
        }
        Some(group)
    }

    /// A stored group is loaded as a stable one, in which partitions without an owner would stay so. This record has an additional
    /// member whose session ends at once, so that the next coordinator rebalances, also one of Kafka.
    fn rebalancing_record(&mut self, wall_ms: TimestampMs) -> Option<CoordinatorRecord> {
        let (last_id, last) = self.members.last_key_value()?;
        let id = MemberId::from(format!("{last_id}-departed"));
        self.insert(Member {
            id: id.clone(),
            instance_id: None,
            session_timeout_ms: 0,
            assignment: Bytes::new(),
            ..last.clone()
        });
        let record = self.to_record(wall_ms).ok();
        self.take(&id);
        record
    }
}
