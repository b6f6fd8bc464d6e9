//! ConsumerGroupDescribe, versions 0 and 1.
//!
//! Describes the epochs, members and assignments of consumer groups (KIP-848). A classic group has the error `GROUP_ID_NOT_FOUND`,
//! after which clients try DescribeGroups. A group with partitions of a topic that the client may not describe is not shown.

use std::collections::BTreeSet;

use millrace_engine::codec::Str;
use millrace_engine::group::assignor::Assignment;
use millrace_engine::group::consumer::call::{ConsumerDescribeCall, DescribedConsumer};
use millrace_engine::io::Env;
use millrace_engine::metadata::MetadataImage;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::consumer_group_heartbeat::{check_enabled, group_error};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::fanout;
use crate::protocol::ErrorCode;
use crate::protocol::messages::consumer_group_describe::{
    ConsumerGroupDescribeResponseAssignment, ConsumerGroupDescribeResponseGroup,
    ConsumerGroupDescribeResponseMember, ConsumerGroupDescribeResponseTopic,
};
use crate::protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};

pub(super) async fn handle<E: Env>(
    broker: &Broker<E>,
    context: &RequestContext,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let mut groups = Vec::with_capacity(request.group_ids.len());
    // A group that is named again is described once, so that a small request cannot cause a huge response.
    let mut seen = BTreeSet::new();
    for group_id in request.group_ids {
        if seen.contains(group_id.as_str()) {
            continue;
        }
        let mut group = ConsumerGroupDescribeResponseGroup::default();
        match describe(broker, context, &group_id).await {
            Ok(described) => {
                seen.insert(group_id.to_string());
                group = described;
            }
            Err(error) => (group.error_code, group.error_message) = (error.code, error.message),
        }
        if request.include_authorized_operations && group.error_code == ErrorCode::None.code() {
            let resource = Resource::Group(&group_id);
            group.authorized_operations = broker.authorized_operations(context, resource);
        }
        groups.push(ConsumerGroupDescribeResponseGroup { group_id, ..group });
    }
    ConsumerGroupDescribeResponse { groups, ..ConsumerGroupDescribeResponse::default() }
}

async fn describe<E: Env>(
    broker: &Broker<E>,
    context: &RequestContext,
    group_id: &str,
) -> Result<ConsumerGroupDescribeResponseGroup, ApiError> {
    check_enabled(broker)?;
    broker.authorize(context, Operation::Describe, Resource::Group(group_id))?;
    if group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    let call = ConsumerDescribeCall { group_id: group_id.to_owned() };
    let reply = fanout::call_group(&broker.client, group_id, call).await;
    let reply = reply.map_err(|error| error.error_code())?;
    let group = reply.map_err(|error| group_error(group_id, &error))?;
    let image = broker.image();
    let assignments = group.members.iter().flat_map(|member| [&member.assignment, &member.target]);
    let ids: BTreeSet<_> = assignments.flat_map(Assignment::keys).collect();
    for topic in ids.into_iter().filter_map(|id| image.topics.by_id(*id)) {
        broker.authorize(context, Operation::Describe, Resource::Topic(&topic.name))?;
    }
    Ok(ConsumerGroupDescribeResponseGroup {
        group_state: Str::from_static(group.state.name()),
        group_epoch: group.epoch,
        assignment_epoch: group.target_epoch,
        assignor_name: Str::from_static(group.assignor.name()),
        members: group.members.into_iter().map(|member| response_member(member, &image)).collect(),
        ..ConsumerGroupDescribeResponseGroup::default()
    })
}

fn response_member(
    member: DescribedConsumer,
    image: &MetadataImage,
) -> ConsumerGroupDescribeResponseMember {
    // Topics that have been deleted are left out.
    let named = |assignment: Assignment| {
        let topics = assignment.into_iter().filter_map(|(topic_id, partitions)| {
            let topic_name = (*image.topics.by_id(topic_id)?.name).into();
            let partitions = partitions.into_iter().collect();
            Some(ConsumerGroupDescribeResponseTopic { topic_id, topic_name, partitions })
        });
        ConsumerGroupDescribeResponseAssignment { topic_partitions: topics.collect() }
    };
    ConsumerGroupDescribeResponseMember {
        member_id: member.member_id.into(),
        instance_id: member.instance_id.map(Into::into),
        rack_id: member.rack_id.map(Into::into),
        member_epoch: member.epoch,
        client_id: member.client_id.into(),
        client_host: member.client_host.into(),
        subscribed_topic_names: member.topics.into_iter().map(Into::into).collect(),
        subscribed_topic_regex: Some(member.pattern.into()),
        assignment: named(member.assignment),
        target_assignment: named(member.target),
        member_type: i8::from(!member.is_classic),
    }
}
