//! What the responses to ShareFetch and ShareAcknowledge have in common.

use millrace_formats::types::TopicPartition;

use crate::api::fetch::current_leader;
use crate::api::{Broker, RequestContext};
use crate::fetch_sessions::TopicKey;
use crate::protocol::ErrorCode;
use crate::protocol::messages::fetch::FetchResponseNodeEndpoint;
use crate::protocol::messages::share_fetch::ShareFetchResponseCurrentLeader;

/// The leader to name after this error. Its address is added to `endpoints`.
pub(in crate::api) fn leader_after(
    broker: &Broker,
    context: &RequestContext,
    id: TopicPartition,
    error_code: i16,
    endpoints: &mut Vec<FetchResponseNodeEndpoint>,
) -> Option<ShareFetchResponseCurrentLeader> {
    let leader = current_leader(
        broker,
        context,
        (&TopicKey::Id(id.topic_id), id.partition),
        error_code,
        endpoints,
    );
    // Clients would take the default of this field for broker 0.
    let leader = leader
        .or_else(|| (error_code == ErrorCode::NotLeaderOrFollower.code()).then(Default::default))?;
    Some(ShareFetchResponseCurrentLeader {
        leader_id: leader.leader_id,
        leader_epoch: leader.leader_epoch,
    })
}
