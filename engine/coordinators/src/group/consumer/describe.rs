//! `ConsumerGroupDescribe`.

use super::call::{DescribedConsumer, DescribedConsumerGroup};
use super::group::ConsumerGroup;
use crate::group::context::Context;

impl ConsumerGroup {
    pub(in crate::group) fn describe(&self, ctx: &Context<'_>) -> DescribedConsumerGroup {
        let members = self.members().map(|(id, member, target)| DescribedConsumer {
            member_id: id.to_string(),
            instance_id: member.profile.instance_id.clone(),
            rack_id: member.profile.rack_id.clone(),
            epoch: member.current.epoch,
            client_id: member.profile.client_id.clone(),
            client_host: member.profile.client_host.clone(),
            topics: member.profile.topics.iter().cloned().collect(),
            pattern: member.profile.pattern.clone().unwrap_or_default(),
            assignment: member.owned(),
            target: target.clone(),
            is_classic: member.profile.classic.is_some(),
        });
        DescribedConsumerGroup {
            state: self.state(),
            epoch: self.epoch(),
            target_epoch: self.target_epoch.epoch,
            assignor: self.assignor(ctx),
            members: members.collect(),
        }
    }
}
