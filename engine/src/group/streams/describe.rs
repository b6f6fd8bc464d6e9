//! What a streams group shows about itself: to administrators, and to members that route interactive queries.

use std::collections::BTreeMap;

use super::call::{DescribedStreamsGroup, DescribedStreamsMember, EndpointPartitions};
use super::group::{StreamsGroup, partition_count};
use super::task::{Role, by_subtopology};
use crate::codec::Str;
use crate::group::context::Context;

impl StreamsGroup {
    pub(in crate::group) fn describe(&mut self, ctx: &Context<'_>) -> DescribedStreamsGroup {
        let is_ready = self.own.layout(ctx).0.problem.is_none();
        let mut topology = self.own.topology.clone();
        for part in topology.iter_mut().filter(|_| is_ready).flat_map(|it| &mut it.subtopologies) {
            for topic in part.repartition_sources.iter_mut().chain(&mut part.changelog_topics) {
                topic.partitions = partition_count(&topic.name, ctx).unwrap_or(topic.partitions);
            }
        }
        let members = self.members().map(|(id, member, target)| DescribedStreamsMember {
            member_id: id.to_string(),
            epoch: member.current.epoch,
            profile: member.profile.clone(),
            offsets: self.own.offsets.get(id).cloned().unwrap_or_default(),
            assignment: member.current.assigned.keys().cloned().collect(),
            target: target.clone(),
        });
        DescribedStreamsGroup {
            state: self.state_with_topology(),
            epoch: self.epoch(),
            target_epoch: self.target_epoch.epoch,
            topology,
            members: members.collect(),
        }
    }

    pub(super) fn endpoints(&self, ctx: &Context<'_>) -> Vec<EndpointPartitions> {
        let parts = self.own.topology.iter().flat_map(|topology| &topology.subtopologies);
        let parts: BTreeMap<_, _> = parts.map(|part| (part.id.as_str(), part)).collect();
        // A topic with fewer partitions than others of its subtopology is not read by all tasks.
        let read_by = |topic: &Str, tasks: &[i32]| {
            let count = partition_count(topic, ctx)?;
            let partitions: Vec<_> = tasks.iter().copied().take_while(|it| *it < count).collect();
            (!partitions.is_empty()).then(|| (topic.clone(), partitions))
        };
        let endpoints = self.members.values().filter_map(|member| {
            let endpoint = member.profile.endpoint.clone()?;
            let [active, mut standby, warmup] = Role::ALL.map(|role| {
                let mut topics = Vec::new();
                for (id, tasks) in by_subtopology(member.current.assigned.keys(), role) {
                    let inputs = parts.get(&**id).into_iter().flat_map(|part| part.inputs());
                    topics.extend(inputs.filter_map(|topic| read_by(topic, &tasks)));
                }
                topics
            });
            standby.extend(warmup);
            Some(EndpointPartitions { endpoint, active, standby })
        });
        endpoints.collect()
    }
}
