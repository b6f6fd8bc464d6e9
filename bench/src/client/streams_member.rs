//! A member of a streams group that takes and gives up tasks at once, and processes no records.

use millrace_client::blocking_client::BlockingClient;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsTopology,
};

use super::group_set::Member;

const LEAVE_EPOCH: i32 = -1;
/// The default of `max.poll.interval.ms`.
const REBALANCE_TIMEOUT_MS: i32 = 300_000;

pub struct StreamsMember {
    /// The next heartbeat. As in Kafka Streams, it has only the fields that have changed.
    request: StreamsGroupHeartbeatRequest,
    pub active_tasks: usize,
}

impl StreamsMember {
    /// The member is the only one of its process, and joins with its first heartbeat.
    pub fn new(group: &str, id: &str, topology: &StreamsTopology) -> Self {
        let request = StreamsGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: id.into(),
            process_id: Some(id.into()),
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            topology: Some(topology.clone()),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            client_tags: Some(Vec::new()),
            ..Default::default()
        };
        Self { request, active_tasks: 0 }
    }

    /// Returns whether the member has confirmed or received a change of its tasks or its epoch.
    pub fn heartbeat(&mut self, client: &mut BlockingClient) -> Result<bool, RequestError> {
        let response = client.request(&self.request)?;
        let what = format!("sending a heartbeat to streams group `{}`", self.request.group_id);
        check_error_code(&what, response.error_code, response.error_message.as_ref())?;
        let has_changed = self.request.active_tasks.is_some()
            || response.active_tasks.is_some()
            || response.member_epoch != self.request.member_epoch;
        if let Some(tasks) = &response.active_tasks {
            self.active_tasks = tasks.iter().map(|it| it.partitions.len()).sum();
        }
        self.request = StreamsGroupHeartbeatRequest {
            endpoint_information_epoch: response.endpoint_information_epoch,
            active_tasks: response.active_tasks,
            standby_tasks: response.standby_tasks,
            warmup_tasks: response.warmup_tasks,
            ..self.empty_request(response.member_epoch)
        };
        Ok(has_changed)
    }

    fn empty_request(&self, member_epoch: i32) -> StreamsGroupHeartbeatRequest {
        StreamsGroupHeartbeatRequest {
            group_id: self.request.group_id.clone(),
            member_id: self.request.member_id.clone(),
            member_epoch,
            ..Default::default()
        }
    }
}

impl Member for StreamsMember {
    fn leave(&self, client: &mut BlockingClient) -> Result<(), RequestError> {
        let response = client.request(&self.empty_request(LEAVE_EPOCH))?;
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound) => Ok(()),
            _ => check_error_code("leaving a streams group", response.error_code, None),
        }
    }
}
