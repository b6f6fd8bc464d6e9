//! Heartbeats of the consumer protocol (KIP-848), in which the coordinator assigns the partitions.

use std::hash::{BuildHasher, RandomState};

use millrace_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatRequestTopic,
    ConsumerGroupHeartbeatResponse,
};

use crate::blocking_client::BlockingClient;
use crate::request_error::{RequestError, check_error_code};

/// The partitions of a member, by topic id.
pub type OwnedPartitions = Vec<ConsumerGroupHeartbeatRequestTopic>;

/// The first heartbeat of a new member. It has all fields, so a member may send it again with its current epoch and partitions.
pub fn join_request(
    group: &str,
    topics: &[String],
    rebalance_timeout_ms: i32,
) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: format!("{:032x}", random_id()).into(),
        rebalance_timeout_ms,
        subscribed_topic_names: Some(topics.iter().map(Into::into).collect()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

pub(crate) fn random_id() -> u128 {
    let random = || u128::from(RandomState::new().hash_one(()));
    (random() << 64) | random()
}

/// The assignment in a response, if it has one.
pub fn assignment(response: &ConsumerGroupHeartbeatResponse) -> Option<OwnedPartitions> {
    let topics = response.assignment.as_ref()?.topic_partitions.iter();
    let topics = topics.map(|topic| ConsumerGroupHeartbeatRequestTopic {
        topic_id: topic.topic_id,
        partitions: topic.partitions.clone(),
    });
    Some(topics.collect())
}

impl BlockingClient {
    /// Sends a heartbeat to the coordinator, and fails if the response has an error.
    pub fn consumer_heartbeat(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, RequestError> {
        let response = self.request(request)?;
        let what = format!("sending a heartbeat to group `{}`", request.group_id);
        check_error_code(&what, response.error_code, response.error_message.as_ref())?;
        Ok(response)
    }
}
