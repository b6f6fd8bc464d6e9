//! Waits until a shard has the metadata that the controller has committed.

use std::future::ready;
use std::rc::Rc;

use millrace_admin::quorum::Fetches;
use millrace_engine::rpc::CONTROLLER_SHARD;
use millrace_metadata::controller::call::CreateTopics;
use millrace_metadata::controller::topic_name::CLUSTER_METADATA;

use crate::api::{Broker, on_shard};
use crate::cluster::controller_channel::ControllerChannel;
use crate::protocol::ErrorCode;
use crate::protocol::messages::DescribeQuorumRequest;
use crate::protocol::messages::describe_quorum::{
    DescribeQuorumRequestTopic, DescribeQuorumResponsePartition as Quorum,
};

const POLL_INTERVAL_MS: u64 = 100;

/// The caller limits the time.
pub(super) async fn wait(broker: &Rc<Broker>) -> Result<(), String> {
    let Some(cluster) = &broker.config.cluster else {
        // Every reply waits until all shards have the earlier changes.
        let nothing = CreateTopics { topics: Vec::new(), validate_only: true };
        let reply = broker.client.call_controller(nothing).await;
        return reply.map(drop).map_err(|error| error.to_string());
    };
    let env = broker.client.env();
    let controllers = ControllerChannel::of_broker(&broker.client, cluster, broker.node_id())
        .with_cluster_id(&broker.cluster_id);
    let first = describe(&controllers).await?;
    let (mut latest, mut fetches) = (first.clone(), Fetches::default());
    while !still_leads(&first, &latest, &mut fetches) {
        env.sleep_until(env.now().plus_ms(POLL_INTERVAL_MS)).await;
        latest = describe(&controllers).await?;
        if latest.leader_epoch != first.leader_epoch {
            return Err("the active controller has changed".to_owned());
        }
    }
    // Only shard 0 knows the offsets of no-op records. Its reply arrives after the updates that it has published.
    let offset = |first: Rc<Broker>| ready(first.image().provenance.offset);
    while on_shard(broker, CONTROLLER_SHARD, offset).await < latest.high_watermark - 1 {
        env.sleep_until(env.now().plus_ms(POLL_INTERVAL_MS)).await;
    }
    Ok(())
}

/// Whether a majority has followed the leader since its `first` answer. A leader that has been replaced may not know it yet.
fn still_leads(first: &Quorum, latest: &Quorum, fetches: &mut Fetches) -> bool {
    fetches.note(&latest.current_voters);
    // The leader reports the current time for itself. Our controllers compute the other times from two clocks, so an old one may vary.
    let asked_ms = first.current_voters.iter().map(|it| it.last_fetch_timestamp).max();
    let following = latest.current_voters.iter().filter(|it| {
        it.replica_id == latest.leader_id
            || (fetches.is_alive(it.replica_id) && Some(it.last_fetch_timestamp) > asked_ms)
    });
    latest.high_watermark >= 0 && following.count() > latest.current_voters.len() / 2
}

async fn describe(controllers: &ControllerChannel) -> Result<Quorum, String> {
    let topic = DescribeQuorumRequestTopic {
        topic_name: CLUSTER_METADATA.into(),
        partitions: vec![Default::default()],
    };
    let response = controllers.call(&DescribeQuorumRequest { topics: vec![topic] }).await;
    let response = response.map_err(|error| error.to_string())?;
    let code = match response.topics.into_iter().flat_map(|it| it.partitions).next() {
        Some(quorum) if quorum.error_code == 0 => return Ok(quorum),
        quorum => quorum.map_or(response.error_code, |it| it.error_code),
    };
    Err(super::host::explain(ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::messages::describe_quorum::DescribeQuorumResponseReplica as Voter;

    fn quorum(high_watermark: i64, fetched_ms: &[i64]) -> Quorum {
        let voter = |(replica_id, &last_fetch_timestamp)| Voter {
            replica_id,
            last_fetch_timestamp,
            ..Default::default()
        };
        let current_voters = (0..).zip(fetched_ms).map(voter).collect();
        Quorum { leader_id: 0, high_watermark, current_voters, ..Default::default() }
    }

    /// The position of the first description that the barrier trusts.
    fn trusted<const N: usize>(high_watermark: i64, fetched_ms: &[[i64; N]]) -> Option<usize> {
        let (first, mut fetches) = (quorum(high_watermark, &fetched_ms[0]), Fetches::default());
        fetched_ms
            .iter()
            .position(|it| still_leads(&first, &quorum(high_watermark, it), &mut fetches))
    }

    #[test]
    fn an_isolated_or_new_leader_proves_nothing() {
        assert_eq!(trusted(5, &[[100, 90, 95], [500, 90, 95], [900, 90, 95]]), None);
        assert_eq!(trusted(5, &[[100, 90, 95], [500, 91, 95], [900, 92, 95]]), None);
        assert_eq!(trusted(5, &[[100, 90, 95], [500, 150, 95], [900, 151, 95]]), None);
        assert_eq!(trusted(-1, &[[100, 90, 95], [200, 150, 150], [300, 250, 250]]), None);
        assert_eq!(trusted(5, &[[100]]), Some(0));
    }

    #[test]
    fn each_voter_of_a_majority_has_to_fetch_twice() {
        // The leader completes the waiting fetch of one voter, and then that of the other.
        let fetched_ms = [[100, 90, 95], [200, 150, 95], [300, 150, 250], [400, 350, 250]];
        assert_eq!(trusted(5, &fetched_ms), Some(3));
        assert_eq!(trusted(5, &fetched_ms.map(|[leader, a, b]| [leader, a, b, 90, 90])), None);
    }
}
