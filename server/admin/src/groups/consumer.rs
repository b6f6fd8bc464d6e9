//! The descriptions of groups whose members are assigned partitions.

use std::collections::BTreeSet;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::cluster::Cluster;
use millrace_client::consumer_protocol::{PROTOCOL_TYPE, decode_assignment};
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponseAssignment,
};
use millrace_protocol::messages::describe_groups::DescribeGroupsRequest;

use super::{GroupDescription, MemberDescription};

/// Describes a group of consumers of either protocol.
pub fn describe_group(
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
    let found = cluster.retry(|cluster| cluster.with_coordinator(group, describe))?;
    let Some(reason) = &found.foreign else { return Ok(found) };
    Err(RequestError::ErrorResponse {
        what: what(group),
        code: ErrorCode::InconsistentGroupProtocol.code(),
        detail: format!(": it is not a consumer group ({reason})"),
    })
}

fn what(group: &str) -> String {
    format!("describing group `{group}`")
}

fn partitions(assignment: &ConsumerGroupDescribeResponseAssignment) -> BTreeSet<NamedPartition> {
    let topics = assignment.topic_partitions.iter();
    topics
        .flat_map(|topic| {
            topic.partitions.iter().map(|index| NamedPartition::new(&topic.topic_name, *index))
        })
        .collect()
}

pub(super) fn describe_consumer_group(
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
        tasks: Vec::new(),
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
        foreign: None,
    })
}

pub(super) fn describe_classic_group(
    client: &mut BlockingClient,
    group: &str,
) -> Result<GroupDescription, RequestError> {
    let request = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
    let found = client.request(&request)?.groups.pop().unwrap_or_default();
    check_error_code(&what(group), found.error_code, found.error_message.as_ref())?;
    let is_foreign = !found.protocol_type.is_empty() && found.protocol_type != PROTOCOL_TYPE;
    let mut foreign = is_foreign.then(|| found.protocol_type.to_string());
    let mut members = Vec::new();
    for member in found.members {
        let mut assignment = BTreeSet::new();
        if foreign.is_none() {
            match decode_assignment(member.member_assignment) {
                Ok(partitions) => assignment.extend(partitions),
                Err(error) => foreign = Some(error.to_string()),
            }
        }
        members.push(MemberDescription {
            id: member.member_id,
            instance_id: member.group_instance_id.unwrap_or_default(),
            host: member.client_host,
            client_id: member.client_id,
            assignment,
            ..Default::default()
        });
    }
    Ok(GroupDescription {
        state: found.group_state,
        assignor: found.protocol_data,
        foreign,
        members,
        ..Default::default()
    })
}

pub(super) fn describe_share_group(
    client: &mut BlockingClient,
    group: &str,
) -> Result<GroupDescription, RequestError> {
    let found = client.describe_share_group(group)?;
    let mut members = Vec::new();
    for member in found.members {
        members.push(MemberDescription {
            id: member.member_id,
            host: member.client_host,
            client_id: member.client_id,
            epoch: Some(member.member_epoch),
            assignment: partitions(&member.assignment),
            ..Default::default()
        });
    }
    Ok(GroupDescription {
        state: found.group_state,
        assignor: found.assignor_name,
        epoch: Some(found.group_epoch),
        assignment_epoch: Some(found.assignment_epoch),
        members,
        foreign: None,
    })
}
