//! ConsumerGroupDescribe, versions 0 and 1.
//!
//! Describes the epochs, members and assignments of consumer groups (KIP-848). A classic group has the error `GROUP_ID_NOT_FOUND`,
//! after which clients try DescribeGroups. A group with partitions of a topic that the client may not describe is not shown.

use millrace_coordinators::group::consumer::call::{ConsumerDescribeCall, DescribedConsumer};
use millrace_formats::codec::Str;
use millrace_metadata::MetadataImage;

use super::api_error::ApiError;
use super::epoch_groups::{self, CONSUMER, authorize_assignments, described_assignment};
use super::{Broker, RequestContext};
use crate::protocol::messages::consumer_group_describe::{
    ConsumerGroupDescribeResponseGroup, ConsumerGroupDescribeResponseMember,
};
use crate::protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let wanted = (request.group_ids, request.include_authorized_operations);
    let describe = async |group_id: &str| describe(broker, context, group_id).await;
    let groups = epoch_groups::describe_each((broker, context), CONSUMER, wanted, describe).await;
    let groups = groups.map(|it| ConsumerGroupDescribeResponseGroup {
        error_code: it.error.code,
        error_message: it.error.message,
        group_id: it.group_id,
        authorized_operations: it.authorized_operations,
        ..it.group
    });
    ConsumerGroupDescribeResponse { groups: groups.collect(), ..Default::default() }
}

async fn describe(
    broker: &Broker,
    context: &RequestContext,
    group_id: &str,
) -> Result<ConsumerGroupDescribeResponseGroup, ApiError> {
    let call = ConsumerDescribeCall { group_id: group_id.to_owned() };
    let group = epoch_groups::call(broker, group_id, call).await?;
    let image = broker.image();
    let assignments = group.members.iter().flat_map(|member| [&member.assignment, &member.target]);
    authorize_assignments(broker, context, assignments)?;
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
    ConsumerGroupDescribeResponseMember {
        member_id: member.member_id.into(),
        instance_id: member.instance_id.map(Into::into),
        rack_id: member.rack_id.map(Into::into),
        member_epoch: member.epoch,
        client_id: member.client_id.into(),
        client_host: member.client_host.into(),
        subscribed_topic_names: member.topics.into_iter().map(Into::into).collect(),
        subscribed_topic_regex: Some(member.pattern.into()),
        assignment: described_assignment(member.assignment, image),
        target_assignment: described_assignment(member.target, image),
        member_type: i8::from(!member.is_classic),
    }
}
