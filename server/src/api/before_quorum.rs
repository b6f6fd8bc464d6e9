//! The controller listener of a single node. It only finds out whether a broker wants to join, which needs a quorum.

use std::future::ready;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};

use millrace_engine::codec::Reader;
use millrace_engine::io::Env;

use super::describe_cluster::{CONTROLLERS, check_endpoint_type, error_response};
use super::{Broker, RequestContext, RequestError, ResponseFuture, decode_body, respond};
use crate::protocol::messages::{
    DescribeClusterRequest, DescribeClusterResponse, FetchRequest, FetchResponse,
};
use crate::protocol::{ApiKey, ErrorCode};

/// The APIs that the listener serves, in the order of their keys.
pub(super) const SERVED: &[ApiKey] = &[
    ApiKey::Fetch,
    ApiKey::SaslHandshake,
    ApiKey::ApiVersions,
    ApiKey::SaslAuthenticate,
    ApiKey::DescribeCluster,
];

/// Starts to process a request, and sets `join_request` if it is that of a broker that may join.
pub(super) fn dispatch<E: Env>(
    broker: &Rc<Broker<E>>,
    join_request: &AtomicBool,
    context: RequestContext,
    reader: Reader,
) -> Result<ResponseFuture, RequestError> {
    let outcome = match context.header.api {
        ApiKey::Fetch => {
            let refusal = refusal(broker, &context, &decode_body(&context.header, reader)?);
            if let Some(error) = refusal {
                tracing::warn!(client = %context, error = error.name(), "a broker cannot join this node");
            } else if !join_request.swap(true, Ordering::Relaxed) {
                tracing::info!(client = %context, "a broker wants to join this node");
            }
            // The broker tries again until the quorum runs.
            let error_code = refusal.unwrap_or(ErrorCode::BrokerNotAvailable).code();
            let response = FetchResponse { error_code, ..Default::default() };
            respond::<E, FetchRequest>(broker, &context, response)
        }
        ApiKey::DescribeCluster => {
            let response = describe(broker, &context, &decode_body(&context.header, reader)?);
            respond::<E, DescribeClusterRequest>(broker, &context, response)
        }
        api if SERVED.contains(&api) => return super::handle(Rc::clone(broker), context, reader),
        api => return Err(RequestError::UnsupportedApi(api)),
    };
    Ok(Box::pin(ready(outcome)))
}

/// Why this fetch is no reason to become a quorum, which cannot be undone.
fn refusal<E: Env>(
    broker: &Broker<E>,
    context: &RequestContext,
    request: &FetchRequest,
) -> Option<ErrorCode> {
    let id = request.replica_id.max(request.replica_state.replica_id);
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    // An unknown broker that has metadata has them from another log, perhaps from a volume that this node has lost.
    let has_other_history =
        partitions.any(|it| it.fetch_offset > 0) && broker.image().cluster.broker(id).is_none();
    if !broker.may_act_as_broker(&context.peer) {
        Some(ErrorCode::ClusterAuthorizationFailed)
    } else if !request.cluster_id.as_deref().is_some_and(|id| broker.is_of_cluster(id)) {
        Some(ErrorCode::InconsistentClusterId)
    } else if id == broker.node_id() {
        Some(ErrorCode::DuplicateBrokerRegistration)
    } else {
        (id < 0 || has_other_history).then_some(ErrorCode::BrokerIdNotRegistered)
    }
}

/// Tells a new broker the cluster id.
fn describe<E: Env>(
    broker: &Broker<E>,
    context: &RequestContext,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    if !broker.may_act_as_broker(&context.peer) {
        return error_response(ErrorCode::ClusterAuthorizationFailed.into());
    }
    check_endpoint_type(request, CONTROLLERS).unwrap_or_else(|| DescribeClusterResponse {
        endpoint_type: CONTROLLERS,
        cluster_id: broker.cluster_id.clone(),
        controller_id: -1,
        ..Default::default()
    })
}
