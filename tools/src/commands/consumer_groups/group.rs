//! The description of a group of either protocol.

use std::collections::BTreeSet;

use millrace::protocol::ErrorCode;
use millrace::protocol::messages::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponseAssignment,
};
use millrace::protocol::messages::describe_groups::DescribeGroupsRequest;
use millrace_client::blocking_client::BlockingClient;
use millrace_client::cluster::Cluster;
use millrace_client::consumer_protocol::{PROTOCOL_TYPE, decode_assignment};
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_engine::codec::Str;

/// The epochs are `None` in the classic protocol.
#[derive(Default)]
pub(in crate::commands) struct GroupDescription {
    pub(in crate::commands) state: Str,
    pub(in crate::commands) assignor: Str,
    pub(in crate::commands) epoch: Option<i32>,
    pub(in crate::commands) assignment_epoch: Option<i32>,
    pub(in crate::commands) members: Vec<MemberDescription>,
}

#[derive(Default)]
pub(in crate::commands) struct MemberDescription {
    pub(in crate::commands) id: Str,
    pub(in crate::commands) instance_id: Str,
    pub(in crate::commands) host: Str,
    pub(in crate::commands) client_id: Str,
    pub(in crate::commands) assignment: BTreeSet<NamedPartition>,
    pub(in crate::commands) target_assignment: BTreeSet<NamedPartition>,
    pub(in crate::commands) epoch: Option<i32>,
    /// Whether a member of a group of the new protocol uses that protocol itself.
    pub(in crate::commands) is_upgraded: Option<bool>,
}

pub(super) fn describe_group(
    cluster: &mut Cluster,
    group: &str,
) -> Result<GroupDescription, RequestError> {
    let is_not_found = |error: &RequestError| error.code() == Some(ErrorCode::GroupIdNotFound);
    let describe = |client: &mut BlockingClient| match describe_consumer_group(client, group) {
        Err(RequestError::Unsupported { .. }) => describe_classic_group(client, group),
        Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => {
            describe_classic_group(client, group)
        }
        // The first message also says if the group is of another type.
        Err(first) if is_not_found(&first) => describe_classic_group(client, group)
            .map_err(|second| if is_not_found(&second) { first } else { second }),
        result => result,
    };
    cluster.retry(|cluster| cluster.with_coordinator(group, describe))
}

fn what(group: &str) -> String {
    format!("describing group `{group}`")
}

pub(in crate::commands) fn partitions(
    assignment: &ConsumerGroupDescribeResponseAssignment,
) -> BTreeSet<NamedPartition> {
    let topics = assignment.topic_partitions.iter();
    topics
        .flat_map(|topic| {
            topic.partitions.iter().map(|index| NamedPartition::new(&topic.topic_name, *index))
        })
        .collect()
}

fn describe_consumer_group(
    client: &mut BlockingClient,
    group: &str,
) -> Result<GroupDescription, RequestError> {
    let request =
        ConsumerGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
    let found = client.request(&request)?.groups.pop().unwrap_or_default();
    check_error_code(&what(group), found.error_code, found.error_message.as_ref())?;
    let members = found.members.into_iter().map(|member| MemberDescription {
        assignment: partitions(&member.assignment),
        target_assignment: partitions(&member.target_assignment),
        epoch: Some(member.member_epoch),
        is_upgraded: (member.member_type >= 0).then_some(member.member_type == 1),
        id: member.member_id,
        instance_id: member.instance_id.unwrap_or_default(),
        host: member.client_host,
        client_id: member.client_id,
    });
    Ok(GroupDescription {
        state: found.group_state,
        assignor: found.assignor_name,
        epoch: Some(found.group_epoch),
        assignment_epoch: Some(found.assignment_epoch),
        members: members.collect(),
    })
}

fn describe_classic_group(
    client: &mut BlockingClient,
    group: &str,
) -> Result<GroupDescription, RequestError> {
    let request = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
    let found = client.request(&request)?.groups.pop().unwrap_or_default();
    check_error_code(&what(group), found.error_code, found.error_message.as_ref())?;
    let foreign = |reason: String| RequestError::ErrorResponse {
        what: what(group),
        code: ErrorCode::InconsistentGroupProtocol.code(),
        detail: format!(": it is not a consumer group ({reason})"),
    };
    if !found.protocol_type.is_empty() && found.protocol_type != PROTOCOL_TYPE {
        return Err(foreign(found.protocol_type.into()));
    }
    let mut members = Vec::new();
    for member in found.members {
        let assignment = decode_assignment(member.member_assignment)
            .map_err(|error| foreign(error.to_string()))?;
        members.push(MemberDescription {
            id: member.member_id,
            instance_id: member.group_instance_id.unwrap_or_default(),
            host: member.client_host,
            client_id: member.client_id,
            assignment: assignment.into_iter().collect(),
            ..Default::default()
        });
    }
    Ok(GroupDescription {
        state: found.group_state,
        assignor: found.protocol_data,
        members,
        ..Default::default()
    })
}
