//! What a streams group shows about itself: to administrators, and to members that route interactive queries.

use std::collections::BTreeMap;

use millrace_formats::codec::Str;

use super::call::{DescribedStreamsGroup, DescribedStreamsMember, EndpointPartitions};
use super::group::{StreamsGroup, partition_count};
use super::layout::Layout;
use super::record::Endpoint;
use super::task::{Role, Task, Tasks, by_subtopology, tasks_of};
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

    /// The tasks of each member for the routing of queries. Clients hash keys by the number of active partitions in the map, so it has
    /// every task: with its owner, or else its next owner, or else any member, which then refuses the queries.
    fn routed_tasks(&self, layout: &Layout) -> Vec<(&Endpoint, Tasks)> {
        let is_active = |task: &&Task| task.0 == Role::Active;
        let (mut routed, mut placed) = (Vec::new(), Tasks::new());
        for (_, member, target) in self.members() {
            let next = target.iter().filter(|task| self.owners.get(*task) == 0);
            let moving = member.current.revoking.keys().chain(next).filter(is_active);
            let tasks: Tasks = member.current.assigned.keys().chain(moving).cloned().collect();
            placed.extend(tasks.iter().filter(is_active).cloned());
            routed.extend(member.profile.endpoint.as_ref().map(|endpoint| (endpoint, tasks)));
        }
        // A map without any partition tells clients that there is no assignment yet.
        if let Some((_, first)) = routed.first_mut().filter(|_| !placed.is_empty()) {
            for (id, range) in &layout.tasks {
                let partitions: Vec<_> = (0..range.count).collect();
                first.extend(
                    tasks_of(Role::Active, id, &partitions).filter(|it| !placed.contains(it)),
                );
            }
        }
        routed
    }

    pub(super) fn endpoints(&self, layout: &Layout, ctx: &Context<'_>) -> Vec<EndpointPartitions> {
        if self.own.members_with_endpoint == 0 {
            return Vec::new();
        }
        let parts = self.own.topology.iter().flat_map(|topology| &topology.subtopologies);
        let parts: BTreeMap<_, _> = parts.map(|part| (part.id.as_str(), part)).collect();
        // A topic with fewer partitions than others of its subtopology is not read by all tasks.
        let read_by = |topic: &Str, tasks: &[i32]| {
            let count = partition_count(topic, ctx)?;
            let partitions: Vec<_> = tasks.iter().copied().take_while(|it| *it < count).collect();
            (!partitions.is_empty()).then(|| (topic.clone(), partitions))
        };
        let endpoints = self.routed_tasks(layout).into_iter().map(|(endpoint, routed)| {
            let [active, mut standby, warmup] = Role::ALL.map(|role| {
                let mut topics = Vec::new();
                for (id, tasks) in by_subtopology(&routed, role) {
                    let inputs = parts.get(&**id).into_iter().flat_map(|part| part.inputs());
                    topics.extend(inputs.filter_map(|topic| read_by(topic, &tasks)));
                }
                topics
            });
            standby.extend(warmup);
            EndpointPartitions { endpoint: endpoint.clone(), active, standby }
        });
        endpoints.collect()
    }
}
