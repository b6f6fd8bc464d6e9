//! Forms consumer groups with the consumer protocol (KIP-848) before the load starts, so that no rebalance disturbs the run.

use std::time::Duration;

use millrace_client::clock::now;
use millrace_client::consumer::heartbeat::{assignment, join_request};
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use millrace_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;

use super::group_join::{JOIN_TIMEOUT, JoinedMember, connect_members};
use super::setup::retry;

const REBALANCE_TIMEOUT_MS: i32 = 300_000;
/// The pause between two rounds of heartbeats while the group forms.
const ROUND_INTERVAL: Duration = Duration::from_millis(20);

/// Joins `count` members to `group`, each on its own connection. Returns them with the partitions that the coordinator has
/// assigned.
#[expect(clippy::disallowed_methods, reason = "a pause while preparing, not a measurement")]
pub fn join_members(
    bootstrap: &str,
    group: &str,
    topic: &str,
    count: usize,
) -> Result<Vec<(JoinedMember, Vec<i32>)>, RequestError> {
    let mut members = connect_members(bootstrap, group, count)?;
    let first = |_| join_request(group, &[topic.to_owned()], REBALANCE_TIMEOUT_MS);
    let mut requests: Vec<_> = (0..count).map(first).collect();
    let deadline = now() + JOIN_TIMEOUT;
    let mut is_stable = false;
    // The round after the group has become stable gets the final assignments.
    loop {
        for (member, request) in members.iter_mut().zip(&mut requests) {
            send_heartbeat(member, request)?;
        }
        if is_stable {
            break;
        }
        if now() > deadline {
            let what = format!("joining {count} members to group `{group}`");
            return Err(RequestError::from_code(what, ErrorCode::RequestTimedOut));
        }
        std::thread::sleep(ROUND_INTERVAL);
        is_stable = retry(|| is_group_stable(&mut members[0], group))?;
    }
    let shares = requests.into_iter().map(|request| {
        request.topic_partitions.into_iter().flatten().flat_map(|topic| topic.partitions).collect()
    });
    Ok(members.into_iter().zip(shares).collect())
}

/// The member reads nothing yet, so the next heartbeat acknowledges the new assignment.
fn send_heartbeat(
    member: &mut JoinedMember,
    request: &mut ConsumerGroupHeartbeatRequest,
) -> Result<(), RequestError> {
    let response = retry(|| member.client.consumer_heartbeat(request))?;
    request.member_epoch = response.member_epoch;
    request.topic_partitions = assignment(&response).or(request.topic_partitions.take());
    member.member_id = request.member_id.to_string();
    member.generation = response.member_epoch;
    member.heartbeat_interval_ms = Some(response.heartbeat_interval_ms);
    Ok(())
}

fn is_group_stable(member: &mut JoinedMember, group: &str) -> Result<bool, RequestError> {
    let request =
        ConsumerGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
    let found = member.client.request(&request)?.groups.pop().unwrap_or_default();
    check_error_code(&format!("describing group `{group}`"), found.error_code, None)?;
    // A coordinator that does not know the topic yet assigns nothing.
    let has_partitions = found.members.iter().any(|it| !it.assignment.topic_partitions.is_empty());
    Ok(found.group_state == *"Stable" && has_partitions)
}
