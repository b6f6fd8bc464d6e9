//! What the handlers have in common for the kinds of group whose coordinator computes the assignment.

use std::collections::BTreeSet;

use millrace_base::typed_call::TypedCall;
use millrace_config::BrokerConfig;
use millrace_config::share::needs_plug_in;
use millrace_coordinators::group::assignor::Assignment;
use millrace_coordinators::group::epochs::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use millrace_coordinators::group::{GroupCall, GroupError};
use millrace_formats::codec::Str;
use millrace_metadata::MetadataImage;
use millrace_metadata::features::{GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION};

use super::api_error::{ApiError, shortened};
use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::fanout;
use crate::protocol::ErrorCode;
use crate::protocol::messages::consumer_group_describe::{
    ConsumerGroupDescribeResponseAssignment, ConsumerGroupDescribeResponseTopic,
};
use crate::protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatResponseAssignment, ConsumerGroupHeartbeatResponseTopic,
};

/// Kafka's limit for the id of a member of a share group, which is the length of a UUID. UTF-16 code units.
const SHARE_MEMBER_ID_UNITS_MAX: usize = 36;

/// The protocol of a kind of group.
#[derive(Debug, Clone, Copy)]
pub(super) struct GroupProtocol {
    name: &'static str,
    pub(super) feature: &'static str,
    is_configured: fn(&BrokerConfig) -> bool,
    /// What to do if it is not configured.
    remedy: &'static str,
}

const ADD_PROTOCOL: &str = "add it to group.coordinator.rebalance.protocols";

pub(super) const CONSUMER: GroupProtocol = GroupProtocol {
    name: "consumer",
    feature: GROUP_VERSION,
    is_configured: |config| config.consumer_groups.is_enabled,
    remedy: ADD_PROTOCOL,
};

pub(super) const STREAMS: GroupProtocol = GroupProtocol {
    name: "streams",
    feature: STREAMS_VERSION,
    is_configured: |config| config.streams_groups.is_enabled,
    remedy: ADD_PROTOCOL,
};

/// As in Kafka, `group.coordinator.rebalance.protocols` need not list it.
pub(super) const SHARE: GroupProtocol = GroupProtocol {
    name: "share",
    feature: SHARE_VERSION,
    is_configured: |config| !needs_plug_in(&config.settings),
    remedy: "remove group.share.persister.class.name and group.share.dlq.manager.class.name",
};

impl GroupProtocol {
    /// Checks that the cluster and this broker have it enabled.
    pub(super) fn check_enabled(self, broker: &Broker) -> Result<(), ApiError> {
        let remedy = if broker.image().features.level(self.feature) < 1 {
            format!("raise {} to 1 with kafka-features", self.feature)
        } else if !(self.is_configured)(&broker.config) {
            self.remedy.to_owned()
        } else {
            return Ok(());
        };
        let message = format!("The {} protocol is disabled: {remedy}.", self.name);
        Err(ApiError::with_message(ErrorCode::UnsupportedVersion, message))
    }
}

/// Like [`fanout::try_call_group`], for responses that have an error message.
pub(super) async fn call<C, T>(broker: &Broker, group_id: &str, call: C) -> Result<T, ApiError>
where
    C: TypedCall<GroupCall, Reply = Result<T, GroupError>>,
{
    let reply = fanout::call_group(&broker.client, group_id, call).await;
    reply.map_err(|error| error.error_code())?.map_err(|error| group_error(group_id, &error))
}

/// Kafka's tools print the messages about missing groups.
fn group_error(group_id: &str, error: &GroupError) -> ApiError {
    let group_id = shortened(group_id);
    let message = match error {
        GroupError::GroupIdNotFound => format!("Group {group_id} not found."),
        GroupError::NotConsumerGroup => format!("Group {group_id} is not a consumer group."),
        GroupError::NotStreamsGroup => format!("Group {group_id} is not a streams group."),
        GroupError::NotShareGroup => format!("Group {group_id} is not a share group."),
        GroupError::NonEmptyGroup => return ErrorCode::NonEmptyGroup.into(),
        GroupError::InvalidTopology(text) | GroupError::InvalidRequest(text) => shortened(text),
        error => format!("Group {group_id}: {error}."),
    };
    ApiError::with_message(error.error_code(), message)
}

/// Whether a request breaks a rule, and the message if it does.
pub(super) type Rule = (bool, &'static str);

/// Fails with the first rule that is broken.
pub(super) fn check_rules(rules: impl IntoIterator<Item = Rule>) -> Result<(), ApiError> {
    let broken = rules.into_iter().find(|(is_broken, _)| *is_broken);
    broken.map_or(Ok(()), |(_, text)| Err(ApiError::with_message(ErrorCode::InvalidRequest, text)))
}

/// The fields that all heartbeats have.
pub(super) struct HeartbeatFields<'a> {
    pub(super) group_id: &'a Str,
    /// None if the member may leave it to the coordinator.
    pub(super) member_id: Option<&'a Str>,
    pub(super) epoch: i32,
    pub(super) instance_id: Option<&'a Str>,
    pub(super) rack_id: Option<&'a Str>,
    pub(super) lacks_rebalance_timeout: bool,
}

impl HeartbeatFields<'_> {
    pub(super) fn rules(&self) -> [Rule; 7] {
        let is_blank = |text: &Str| text.bytes().all(|byte| byte <= b' ');
        [
            (self.member_id.is_some_and(is_blank), "MemberId can't be empty."),
            (is_blank(self.group_id), "GroupId can't be empty."),
            (self.instance_id.is_some_and(is_blank), "InstanceId can't be empty."),
            (self.rack_id.is_some_and(is_blank), "RackId can't be empty."),
            (
                self.epoch == JOIN_EPOCH && self.lacks_rebalance_timeout,
                "RebalanceTimeoutMs must be provided in first request.",
            ),
            (
                self.epoch == STATIC_LEAVE_EPOCH && self.instance_id.is_none(),
                "InstanceId can't be null.",
            ),
            (self.epoch < STATIC_LEAVE_EPOCH, "MemberEpoch is invalid."),
        ]
    }
}

pub(super) fn is_share_member_id(id: &str) -> bool {
    !id.is_empty() && id.encode_utf16().nth(SHARE_MEMBER_ID_UNITS_MAX).is_none()
}

pub(super) fn heartbeat_assignment(
    assignment: Assignment,
) -> ConsumerGroupHeartbeatResponseAssignment {
    let topics = assignment.into_iter().map(|(topic_id, partitions)| {
        ConsumerGroupHeartbeatResponseTopic { topic_id, partitions: Vec::from_iter(partitions) }
    });
    ConsumerGroupHeartbeatResponseAssignment { topic_partitions: topics.collect() }
}

/// Topics that have been deleted are left out.
pub(super) fn described_assignment(
    assignment: Assignment,
    image: &MetadataImage,
) -> ConsumerGroupDescribeResponseAssignment {
    let topics = assignment.into_iter().filter_map(|(topic_id, partitions)| {
        let topic_name = (*image.topics.by_id(topic_id)?.name).into();
        let partitions = partitions.into_iter().collect();
        Some(ConsumerGroupDescribeResponseTopic { topic_id, topic_name, partitions })
    });
    ConsumerGroupDescribeResponseAssignment { topic_partitions: topics.collect() }
}

/// Checks that the client may describe all assigned topics.
pub(super) fn authorize_assignments<'a>(
    broker: &Broker,
    context: &RequestContext,
    assignments: impl Iterator<Item = &'a Assignment>,
) -> Result<(), ErrorCode> {
    let image = broker.image();
    let ids: BTreeSet<_> = assignments.flat_map(Assignment::keys).collect();
    for topic in ids.into_iter().filter_map(|id| image.topics.by_id(*id)) {
        broker.authorize(context, Operation::Describe, Resource::Topic(&topic.name))?;
    }
    Ok(())
}

/// One group in the response to a request that describes groups.
pub(super) struct Described<G> {
    pub(super) group_id: Str,
    pub(super) error: ApiError,
    pub(super) authorized_operations: i32,
    /// The default after an error.
    pub(super) group: G,
}

/// Describes the groups that the client may see. One that is named again is described once, so that a small request cannot cause a huge
/// response.
pub(super) async fn describe_each<G: Default>(
    (broker, context): (&Broker, &RequestContext),
    protocol: GroupProtocol,
    (group_ids, includes_operations): (Vec<Str>, bool),
    describe: impl AsyncFn(&str) -> Result<G, ApiError>,
) -> impl Iterator<Item = Described<G>> {
    let (mut groups, mut seen) = (Vec::with_capacity(group_ids.len()), BTreeSet::new());
    for group_id in group_ids {
        if seen.contains(&group_id) {
            continue;
        }
        let resource = Resource::Group(&group_id);
        let checked = async {
            protocol.check_enabled(broker)?;
            broker.authorize(context, Operation::Describe, resource)?;
            if group_id.is_empty() {
                return Err(ErrorCode::InvalidGroupId.into());
            }
            describe(&group_id).await
        };
        let result = checked.await;
        let mut authorized_operations = i32::MIN;
        if result.is_ok() {
            seen.insert(group_id.clone());
            if includes_operations {
                authorized_operations = broker.authorized_operations(context, resource);
            }
        }
        let (group, error) = result.map_or_else(|it| (G::default(), it), |it| (it, ApiError::NONE));
        groups.push(Described { group_id, error, authorized_operations, group });
    }
    groups.into_iter()
}
