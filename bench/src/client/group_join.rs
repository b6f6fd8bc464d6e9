//! Forms consumer groups with the classic protocol before the load starts, so that no rebalance disturbs the run.

use std::time::{Duration, Instant};

use millrace_client::blocking_client::BlockingClient;
use millrace_client::consumer_protocol::{
    PROTOCOL_TYPE, RANGE_ASSIGNOR, encode_assignment, encode_subscription,
};
use millrace_client::error_code;
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use millrace_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};

use super::setup::{REQUEST_TIMEOUT, retry};
use crate::wire;

const JOIN_GROUP_VERSION: i16 = 3;
const SYNC_GROUP_VERSION: i16 = 1;
const SESSION_TIMEOUT_MS: i32 = 30_000;
/// Time for all members of a group to reach the same generation.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

pub struct JoinedMember {
    pub client: BlockingClient,
    pub member_id: String,
    /// In the other protocols, the epoch of the member.
    pub generation: i32,
    /// Set in the other protocols, in which the coordinator chooses it.
    pub heartbeat_interval_ms: Option<i32>,
    is_join_in_flight: bool,
    /// All members of the group. Only the leader receives them.
    members: Vec<String>,
}

/// Connects `count` future members to the coordinator of `group`.
pub fn connect_members(
    bootstrap: &str,
    group: &str,
    count: usize,
) -> Result<Vec<JoinedMember>, RequestError> {
    let address = retry(|| {
        BlockingClient::connect(bootstrap, &wire::settings(REQUEST_TIMEOUT))?
            .find_coordinator(group)
    })?
    .address;
    let mut members = Vec::new();
    for _ in 0..count {
        members.push(JoinedMember {
            client: BlockingClient::connect(&address, &wire::settings(REQUEST_TIMEOUT))?,
            member_id: String::new(),
            generation: -1,
            heartbeat_interval_ms: None,
            is_join_in_flight: false,
            members: Vec::new(),
        });
    }
    Ok(members)
}

/// Joins `count` members to `group`, each on its own connection. Returns them with their partitions.
pub fn join_members(
    bootstrap: &str,
    group: &str,
    topic: &str,
    partitions: &[i32],
    count: usize,
) -> Result<Vec<(JoinedMember, Vec<i32>)>, RequestError> {
    let mut members = connect_members(bootstrap, group, count)?;
    join_all(&mut members, group, topic)?;
    // Member n gets every `count`th partition from the nth on.
    let shares: Vec<Vec<i32>> = (0..count)
        .map(|rank| partitions.iter().copied().skip(rank).step_by(count).collect())
        .collect();
    let leader = members.iter().position(|member| !member.members.is_empty()).unwrap_or(0);
    let assignments: Vec<_> = members
        .iter()
        .zip(&shares)
        .map(|(member, share)| SyncGroupRequestAssignment {
            member_id: member.member_id.as_str().into(),
            assignment: encode_assignment(&Vec::from_iter(
                share.iter().map(|index| NamedPartition::new(topic, *index)),
            )),
        })
        .collect();
    for (rank, member) in members.iter_mut().enumerate() {
        let request = SyncGroupRequest {
            group_id: group.into(),
            generation_id: member.generation,
            member_id: member.member_id.as_str().into(),
            assignments: if rank == leader { assignments.clone() } else { Vec::new() },
            ..Default::default()
        };
        member.client.send(SYNC_GROUP_VERSION, &request)?;
    }
    for member in &mut members {
        let response = member.client.receive::<SyncGroupRequest>(SYNC_GROUP_VERSION)?;
        check_error_code(&format!("syncing group `{group}`"), response.error_code, None)?;
    }
    Ok(members.into_iter().zip(shares).collect())
}

/// Joins until all members are in the same generation. A member whose join completes in an earlier generation has to
/// join again, because the coordinator waits for it.
#[expect(clippy::disallowed_methods, reason = "a deadline while preparing, not a measurement")]
fn join_all(members: &mut [JoinedMember], group: &str, topic: &str) -> Result<(), RequestError> {
    let deadline = Instant::now() + JOIN_TIMEOUT;
    let count = members.len();
    loop {
        for member in members.iter_mut().filter(|member| !member.is_join_in_flight) {
            member.send_join(group, topic)?;
        }
        let mut responses = 0;
        while responses == 0 {
            for member in members.iter_mut().filter(|member| member.is_join_in_flight) {
                if member.client.wait_readable(Duration::from_millis(5)) {
                    member.receive_join(group)?;
                    responses += 1;
                }
            }
            if Instant::now() > deadline {
                return Err(RequestError::ErrorResponse {
                    what: format!("joining {count} members to group `{group}`"),
                    code: error_code::REQUEST_TIMED_OUT,
                    detail: String::new(),
                });
            }
        }
        // The coordinator completes the joins of a generation together; the other responses arrive soon.
        for member in members.iter_mut().filter(|member| member.is_join_in_flight) {
            if member.client.wait_readable(Duration::from_millis(200)) {
                member.receive_join(group)?;
            }
        }
        let generation = members[0].generation;
        let is_complete = members.iter().any(|member| member.members.len() == count)
            && members
                .iter()
                .all(|member| !member.is_join_in_flight && member.generation == generation);
        if is_complete {
            return Ok(());
        }
    }
}

impl JoinedMember {
    fn send_join(&mut self, group: &str, topic: &str) -> Result<(), RequestError> {
        let request = JoinGroupRequest {
            group_id: group.into(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: SESSION_TIMEOUT_MS,
            member_id: self.member_id.as_str().into(),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: RANGE_ASSIGNOR.into(),
                metadata: encode_subscription(&[topic.to_owned()]),
            }],
            ..Default::default()
        };
        self.is_join_in_flight = true;
        self.client.send(JOIN_GROUP_VERSION, &request)
    }

    fn receive_join(&mut self, group: &str) -> Result<(), RequestError> {
        let response = self.client.receive::<JoinGroupRequest>(JOIN_GROUP_VERSION)?;
        self.is_join_in_flight = false;
        if !error_code::is_retriable(response.error_code) {
            check_error_code(&format!("joining group `{group}`"), response.error_code, None)?;
        }
        self.member_id = response.member_id.as_str().to_owned();
        self.generation = response.generation_id;
        self.members =
            response.members.iter().map(|member| member.member_id.as_str().to_owned()).collect();
        Ok(())
    }
}
