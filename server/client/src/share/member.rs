//! Membership in a share group.

use std::time::Duration;

use millrace_formats::types::Uuid;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;

use crate::blocking_client::BlockingClient;
use crate::consumer::heartbeat::random_id;
use crate::request_error::{RequestError, check_error_code};

const LEAVE_EPOCH: i32 = -1;

/// A member that subscribes to one topic.
#[derive(Clone, Debug)]
pub struct ShareMember {
    /// Every heartbeat has all fields, so that it can be repeated after a lost response.
    pub(super) request: ShareGroupHeartbeatRequest,
    pub(super) topic_id: Uuid,
    partitions: Vec<i32>,
}

impl ShareMember {
    /// The member joins with its first heartbeat.
    pub fn new(group: &str, topic: &str) -> Self {
        let request = ShareGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: Uuid(random_id()).to_string().into(),
            subscribed_topic_names: Some(vec![topic.into()]),
            ..Default::default()
        };
        Self { request, topic_id: Uuid::default(), partitions: Vec::new() }
    }

    /// The id that the member has chosen.
    pub fn id(&self) -> &str {
        &self.request.member_id
    }

    /// Zero until the member has joined.
    pub const fn epoch(&self) -> i32 {
        self.request.member_epoch
    }

    /// The assigned partitions.
    pub fn partitions(&self) -> &[i32] {
        &self.partitions
    }

    /// Sends a heartbeat to the coordinator, and returns the time until the next one. A member that was removed joins again.
    pub fn heartbeat(&mut self, client: &mut BlockingClient) -> Result<Duration, RequestError> {
        let mut response = client.request(&self.request)?;
        if self.epoch() != 0 && is_removed(response.error_code) {
            self.request.member_epoch = 0;
            self.partitions.clear();
            response = client.request(&self.request)?;
        }
        let what = format!("sending a heartbeat to share group `{}`", self.request.group_id);
        check_error_code(&what, response.error_code, response.error_message.as_ref())?;
        self.request.member_epoch = response.member_epoch;
        if let Some(mut assignment) = response.assignment {
            let topic = assignment.topic_partitions.pop().unwrap_or_default();
            (self.topic_id, self.partitions) = (topic.topic_id, topic.partitions);
            self.partitions.sort_unstable();
        }
        Ok(Duration::from_millis(response.heartbeat_interval_ms.max(1).unsigned_abs().into()))
    }

    /// Leaves the group. The member keeps its records until its sessions end.
    pub fn leave(&self, client: &mut BlockingClient) -> Result<(), RequestError> {
        let request =
            ShareGroupHeartbeatRequest { member_epoch: LEAVE_EPOCH, ..self.request.clone() };
        let response = client.request(&request)?;
        if is_removed(response.error_code) {
            return Ok(());
        }
        let what = format!("leaving share group `{}`", request.group_id);
        check_error_code(&what, response.error_code, response.error_message.as_ref())
    }
}

fn is_removed(code: i16) -> bool {
    use ErrorCode::{FencedMemberEpoch, GroupIdNotFound, UnknownMemberId};
    matches!(
        ErrorCode::from_code(code),
        Some(UnknownMemberId | FencedMemberEpoch | GroupIdNotFound)
    )
}
