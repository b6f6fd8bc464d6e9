//! StreamsGroupDescribe, versions 0 and 1.
//!
//! Describes the topology, members and tasks of streams groups (KIP-1071). A group with a topic that the client may not describe is not
//! shown.

use std::collections::BTreeSet;

use millrace_coordinators::group::streams::ASSIGNOR_NAME;
use millrace_coordinators::group::streams::call::{DescribedStreamsMember, StreamsDescribeCall};
use millrace_coordinators::group::streams::task::{TaskId, TaskOffsets, Tasks};
use millrace_coordinators::group::streams::topology::{
    InternalTopic, KeyValue, Subtopology, Topology,
};
use millrace_formats::codec::Str;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::epoch_groups::{self, STREAMS};
use super::streams_group_heartbeat::{response_endpoint, task_ids};
use super::{Broker, RequestContext};
use crate::protocol::messages::streams_group_describe::{
    StreamsGroupDescribeResponseAssignment, StreamsGroupDescribeResponseGroup,
    StreamsGroupDescribeResponseMember, StreamsGroupDescribeResponseSubtopology,
    StreamsGroupDescribeResponseTopology,
};
use crate::protocol::messages::streams_group_heartbeat::{
    StreamsKeyValue, StreamsTaskOffset, StreamsTopicInfo,
};
use crate::protocol::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};

/// The status of a description of the topology that was asked for. Only a plug-in of Kafka stores them.
const DESCRIPTION_NOT_STORED: i8 = 1;

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    let status = if request.include_topology_description { DESCRIPTION_NOT_STORED } else { 0 };
    let wanted = (request.group_ids, request.include_authorized_operations);
    let describe = async |group_id: &str| describe(broker, context, group_id, status).await;
    let groups = epoch_groups::describe_each((broker, context), STREAMS, wanted, describe).await;
    let groups = groups.map(|it| StreamsGroupDescribeResponseGroup {
        error_code: it.error.code,
        error_message: it.error.message,
        group_id: it.group_id,
        authorized_operations: it.authorized_operations,
        ..it.group
    });
    StreamsGroupDescribeResponse { groups: groups.collect(), ..Default::default() }
}

async fn describe(
    broker: &Broker,
    context: &RequestContext,
    group_id: &str,
    topology_description_status: i8,
) -> Result<StreamsGroupDescribeResponseGroup, ApiError> {
    let call = StreamsDescribeCall { group_id: group_id.to_owned() };
    let group = epoch_groups::call(broker, group_id, call).await?;
    for topic in group.topology.iter().flat_map(Topology::topics).collect::<BTreeSet<_>>() {
        broker.authorize(context, Operation::Describe, Resource::Topic(topic))?;
    }
    Ok(StreamsGroupDescribeResponseGroup {
        group_state: Str::from_static(group.state.name()),
        group_epoch: group.epoch,
        assignment_epoch: group.target_epoch,
        topology: group.topology.map(|topology| StreamsGroupDescribeResponseTopology {
            epoch: topology.epoch,
            subtopologies: Some(topology.subtopologies.into_iter().map(subtopology).collect()),
        }),
        members: group.members.into_iter().map(response_member).collect(),
        topology_description_status,
        assignor_name: Some(Str::from_static(ASSIGNOR_NAME)),
        ..StreamsGroupDescribeResponseGroup::default()
    })
}

fn key_values(pairs: Vec<KeyValue>) -> Vec<StreamsKeyValue> {
    pairs.into_iter().map(|KeyValue { key, value }| StreamsKeyValue { key, value }).collect()
}

fn subtopology(part: Subtopology) -> StreamsGroupDescribeResponseSubtopology {
    let topic = |topic: InternalTopic| StreamsTopicInfo {
        name: topic.name,
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: key_values(topic.configs),
    };
    StreamsGroupDescribeResponseSubtopology {
        subtopology_id: part.id,
        source_topics: part.source_topics,
        repartition_sink_topics: part.repartition_sinks,
        state_changelog_topics: part.changelog_topics.into_iter().map(topic).collect(),
        repartition_source_topics: part.repartition_sources.into_iter().map(topic).collect(),
    }
}

fn response_member(member: DescribedStreamsMember) -> StreamsGroupDescribeResponseMember {
    let assignment = |tasks: &Tasks| {
        let [active_tasks, standby_tasks, warmup_tasks] = task_ids(tasks);
        StreamsGroupDescribeResponseAssignment { active_tasks, standby_tasks, warmup_tasks }
    };
    let offset = |(TaskId { subtopology, partition }, offset)| StreamsTaskOffset {
        subtopology_id: (*subtopology).into(),
        partition,
        offset,
    };
    let offsets = |offsets: TaskOffsets| offsets.into_iter().map(offset).collect();
    let profile = member.profile;
    StreamsGroupDescribeResponseMember {
        member_id: member.member_id.into(),
        member_epoch: member.epoch,
        instance_id: profile.instance_id,
        rack_id: profile.rack_id,
        client_id: profile.client_id,
        client_host: profile.client_host,
        topology_epoch: profile.topology_epoch,
        process_id: profile.process_id,
        user_endpoint: profile.endpoint.map(response_endpoint),
        client_tags: key_values(profile.client_tags),
        task_offsets: offsets(member.offsets.current),
        task_end_offsets: offsets(member.offsets.end),
        assignment: assignment(&member.assignment),
        target_assignment: assignment(&member.target),
        is_classic: false,
    }
}
