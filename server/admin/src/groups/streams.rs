//! The description of a streams group.

use std::collections::BTreeSet;

use millrace_client::cluster::Cluster;
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::RequestError;
use millrace_formats::codec::Str;
use millrace_protocol::messages::streams_group_describe::{
    StreamsGroupDescribeResponseAssignment as Assignment, StreamsGroupDescribeResponseGroup,
    StreamsGroupDescribeResponseMember as Member, StreamsGroupDescribeResponseSubtopology,
};
use millrace_protocol::messages::streams_group_heartbeat::StreamsTaskIds;
use serde::Serialize;

use super::{GroupDescription, MemberDescription};

/// A streams group with its topology.
pub type Group = StreamsGroupDescribeResponseGroup;

/// The tasks of one subtopology that a member has in one role.
#[derive(Serialize)]
pub struct AssignedTasks {
    role: &'static str,
    subtopology: String,
    partitions: Vec<i32>,
}

/// Asks the group's coordinator.
pub fn describe_group(cluster: &mut Cluster, name: &str) -> Result<Group, RequestError> {
    cluster.retry(|cluster| cluster.with_coordinator(name, |it| it.describe_streams_group(name)))
}

/// The parts of the topology.
pub fn subtopologies(
    group: &Group,
) -> impl Iterator<Item = &StreamsGroupDescribeResponseSubtopology> {
    group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten())
}

/// The input topics, without repartition topics.
pub fn source_topics(group: &Group) -> BTreeSet<&str> {
    subtopologies(group).flat_map(|part| &part.source_topics).map(Str::as_str).collect()
}

/// The tasks of each role.
pub fn roles(assignment: &Assignment) -> [(&'static str, &Vec<StreamsTaskIds>); 3] {
    let Assignment { active_tasks, standby_tasks, warmup_tasks } = assignment;
    [("active", active_tasks), ("standby", standby_tasks), ("warmup", warmup_tasks)]
}

/// Lists the tasks of all roles.
pub fn tasks(assignment: &Assignment) -> Vec<AssignedTasks> {
    let mut all = Vec::new();
    for (role, lists) in roles(assignment) {
        all.extend(lists.iter().map(|it| AssignedTasks {
            role,
            subtopology: it.subtopology_id.to_string(),
            partitions: it.partitions.clone(),
        }));
    }
    all
}

pub(super) fn description(group: Group) -> GroupDescription {
    GroupDescription {
        members: readers(&group),
        state: group.group_state,
        assignor: group.assignor_name.unwrap_or_default(),
        epoch: Some(group.group_epoch),
        assignment_epoch: Some(group.assignment_epoch),
        foreign: None,
    }
}

/// The members with the partitions that their active tasks read.
pub fn readers(group: &Group) -> Vec<MemberDescription> {
    let reader = |member: &Member| {
        let mut assignment = BTreeSet::new();
        for tasks in &member.assignment.active_tasks {
            for part in subtopologies(group).filter(|it| it.subtopology_id == tasks.subtopology_id)
            {
                let repartitioned = part.repartition_source_topics.iter().map(|topic| &topic.name);
                for topic in part.source_topics.iter().chain(repartitioned) {
                    assignment
                        .extend(tasks.partitions.iter().map(|it| NamedPartition::new(topic, *it)));
                }
            }
        }
        MemberDescription {
            id: member.member_id.clone(),
            instance_id: member.instance_id.clone().unwrap_or_default(),
            host: member.client_host.clone(),
            client_id: member.client_id.clone(),
            epoch: Some(member.member_epoch),
            tasks: tasks(&member.assignment),
            assignment,
            ..Default::default()
        }
    };
    group.members.iter().map(reader).collect()
}

/// The partitions of source topics for which a group has offsets.
pub fn committed_inputs(
    cluster: &mut Cluster,
    group: &str,
) -> Result<Vec<NamedPartition>, RequestError> {
    let described = describe_group(cluster, group)?;
    let sources = source_topics(&described);
    let committed = cluster.retry(|cluster| cluster.committed_offsets(group, None))?;
    Ok(committed.into_keys().filter(|it| sources.contains(&*it.topic)).collect())
}
