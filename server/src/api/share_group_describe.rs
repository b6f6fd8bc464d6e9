//! ShareGroupDescribe, version 1.
//!
//! Describes the epochs, members and assignments of share groups (KIP-932). A group with partitions of a topic that the client may not
//! describe is not shown.

use millrace_coordinators::group::share::call::ShareDescribeCall;
use millrace_formats::codec::Str;

use super::api_error::ApiError;
use super::epoch_groups::{self, SHARE, authorize_assignments, described_assignment};
use super::{Broker, RequestContext};
use crate::protocol::messages::share_group_describe::{
    ShareGroupDescribeResponseGroup, ShareGroupDescribeResponseMember,
};
use crate::protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let wanted = (request.group_ids, request.include_authorized_operations);
    let describe = async |group_id: &str| describe(broker, context, group_id).await;
    let groups = epoch_groups::describe_each((broker, context), SHARE, wanted, describe).await;
    let groups = groups.map(|it| ShareGroupDescribeResponseGroup {
        error_code: it.error.code,
        error_message: it.error.message,
        group_id: it.group_id,
        authorized_operations: it.authorized_operations,
        ..it.group
    });
    ShareGroupDescribeResponse { groups: groups.collect(), ..Default::default() }
}

async fn describe(
    broker: &Broker,
    context: &RequestContext,
    group_id: &str,
) -> Result<ShareGroupDescribeResponseGroup, ApiError> {
    let call = ShareDescribeCall { group_id: group_id.to_owned() };
    let group = epoch_groups::call(broker, group_id, call).await?;
    authorize_assignments(broker, context, group.members.iter().map(|it| &it.assignment))?;
    let image = broker.image();
    let members = group.members.into_iter().map(|member| ShareGroupDescribeResponseMember {
        member_id: member.member_id.into(),
        rack_id: member.rack_id.map(Into::into),
        member_epoch: member.epoch,
        client_id: member.client_id.into(),
        client_host: member.client_host.into(),
        subscribed_topic_names: member.topics.into_iter().map(Into::into).collect(),
        assignment: described_assignment(member.assignment, &image),
    });
    Ok(ShareGroupDescribeResponseGroup {
        group_state: Str::from_static(group.state.name()),
        group_epoch: group.epoch,
        assignment_epoch: group.target_epoch,
        assignor_name: Str::from_static("simple"),
        members: members.collect(),
        ..ShareGroupDescribeResponseGroup::default()
    })
}
