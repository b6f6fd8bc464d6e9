//! Requests that are repeated until a cluster can serve them.

use std::time::Duration;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumRequestPartition, DescribeQuorumRequestTopic,
};

use crate::client::setup::require;
use crate::clock::{Clock, sleep};
use crate::target::quorum::{NODE_IDS, Quorum};
use crate::{sys, wire};

/// The limit for each step.
pub const TIMEOUT: Duration = Duration::from_secs(180);
pub const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Controllers limit how many partitions one request creates.
const TOPIC_PARTITIONS_MAX: i32 = 1_000;

pub fn connect(address: &str) -> Result<BlockingClient, RequestError> {
    BlockingClient::connect(address, &wire::settings(TIMEOUT))
}

pub fn seconds(clock: Clock) -> f64 {
    clock.now_ns() as f64 / 1e9
}

/// Repeats `attempt` until it succeeds.
pub fn retry<T>(mut attempt: impl FnMut() -> Result<T, RequestError>) -> Result<T, RequestError> {
    let clock = Clock::start();
    loop {
        let result = attempt();
        let waited = Duration::from_nanos(clock.now_ns());
        match result {
            Err(error) if waited > TIMEOUT || sys::is_interrupted() => {
                return Err(RequestError::TimedOut { waited, last: Box::new(error) });
            }
            Err(_) => sleep(POLL_INTERVAL),
            done => return done,
        }
    }
}

/// An earlier attempt may have created the topic although it failed.
pub fn accept_existing(created: Result<(), RequestError>) -> Result<(), RequestError> {
    match created {
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(()),
        other => other,
    }
}

/// The names and sizes of topics that have this many partitions together.
pub fn topics_of(partitions: i32) -> Vec<(String, i32)> {
    let firsts = (0..partitions).step_by(TOPIC_PARTITIONS_MAX as usize);
    let size = |first: i32| (partitions - first).min(TOPIC_PARTITIONS_MAX);
    firsts.map(|first| (format!("{}many-{first}", wire::TOPIC_PREFIX), size(first))).collect()
}

/// The active controller and its epoch.
pub fn leader(quorum: &Quorum<'_>) -> Result<(i32, i32), RequestError> {
    let request = DescribeQuorumRequest {
        topics: vec![DescribeQuorumRequestTopic {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![DescribeQuorumRequestPartition { partition_index: 0 }],
        }],
    };
    let mut attempts = 0;
    retry(|| {
        attempts += 1;
        let id = NODE_IDS[attempts % NODE_IDS.len()];
        let response = connect(&quorum.layout.controller(id))?.request(&request)?;
        let first = response.topics.iter().flat_map(|topic| &topic.partitions).next();
        let (code, leader, epoch) = first.map_or((response.error_code, -1, -1), |partition| {
            (partition.error_code, partition.leader_id, partition.leader_epoch)
        });
        check_error_code("describing the quorum", code, None)?;
        require(leader == id, "for an active controller").map(|()| (id, epoch))
    })
}

#[cfg(test)]
mod tests {
    use super::topics_of;

    #[test]
    fn topics_have_all_partitions() {
        let sizes = |total| topics_of(total).into_iter().map(|it| it.1).collect::<Vec<_>>();
        assert_eq!(sizes(2_500), [1_000, 1_000, 500]);
        assert_eq!(sizes(1_000), [1_000]);
    }
}
