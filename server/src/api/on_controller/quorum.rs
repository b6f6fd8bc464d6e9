//! The requests that read the metadata log, elect its leader, and describe its voters.

use std::collections::BTreeMap;

use super::controller_for_nodes;
use crate::api::api_error::ApiError;
use crate::api::authorization::{Operation, Resource};
use crate::api::describe_cluster::{CONTROLLERS, check_endpoint_type, error_response};
use crate::api::forwarding::Forwarded;
use crate::api::{ControllerContext, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::describe_cluster::DescribeClusterResponseBroker;
use crate::protocol::messages::{
    BeginQuorumEpochRequest, BeginQuorumEpochResponse, DescribeClusterRequest,
    DescribeClusterResponse, DescribeQuorumRequest, DescribeQuorumResponse, EndQuorumEpochRequest,
    EndQuorumEpochResponse, FetchRequest, FetchResponse, FetchSnapshotRequest,
    FetchSnapshotResponse, MillraceQuorumRequest, MillraceQuorumResponse, VoteRequest,
    VoteResponse,
};

pub(in crate::api) async fn fetch(
    node: &ControllerContext,
    context: &RequestContext,
    request: FetchRequest,
) -> FetchResponse {
    match controller_for_nodes(node, context) {
        Ok(controller) => controller.quorum.fetch(request, &context.peer.listener).await,
        Err(error) => FetchResponse { error_code: error.code(), ..Default::default() },
    }
}

pub(in crate::api) async fn fetch_snapshot(
    node: &ControllerContext,
    context: &RequestContext,
    request: FetchSnapshotRequest,
) -> FetchSnapshotResponse {
    match controller_for_nodes(node, context) {
        Ok(controller) => controller.quorum.fetch_snapshot(&request, &context.peer.listener),
        Err(error) => FetchSnapshotResponse { error_code: error.code(), ..Default::default() },
    }
}

/// Defines handlers that pass their request to the quorum's method of the same name.
macro_rules! election_handlers {
    ($($name:ident $request:ident $response:ident;)*) => {$(
        pub(in crate::api) async fn $name(node: &ControllerContext, context: &RequestContext, request: $request) -> $response {
            match controller_for_nodes(node, context) {
                Ok(controller) => controller.quorum.$name(request).await,
                Err(error) => $response { error_code: error.code(), ..Default::default() },
            }
        }
    )*};
}

election_handlers! {
    vote VoteRequest VoteResponse;
    begin_epoch BeginQuorumEpochRequest BeginQuorumEpochResponse;
    end_epoch EndQuorumEpochRequest EndQuorumEpochResponse;
}

pub(in crate::api) async fn exchange(
    node: &ControllerContext,
    context: &RequestContext,
    request: MillraceQuorumRequest,
) -> MillraceQuorumResponse {
    match controller_for_nodes(node, context) {
        Ok(controller) => controller.quorum.exchange(request).await,
        Err(_) => MillraceQuorumResponse::default(),
    }
}

pub(in crate::api) async fn describe(
    node: &ControllerContext,
    context: &RequestContext,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    match node.authorize(context, Operation::Describe, Resource::Cluster) {
        Ok(()) => node.controller.quorum.describe(&request),
        Err(error) => request.failed(context.version(), error.into()),
    }
}

/// DescribeCluster: the registered controllers, the voters and this node. Kafka requires `ALTER`. `CLUSTER_ACTION` is enough
/// too, because a new broker asks for the cluster id, and may read all metadata anyway.
pub(in crate::api) async fn describe_controllers(
    node: &ControllerContext,
    context: &RequestContext,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    if let Err(error) = node.authorize_either(
        context,
        Operation::ClusterAction,
        Operation::Alter,
        Resource::Cluster,
    ) {
        return error_response(error.into());
    }
    if let Some(response) = check_endpoint_type(&request, CONTROLLERS) {
        return response;
    }
    let (status, image) = (node.controller.quorum.status(), node.image());
    let Some(cluster_id) = status.cluster_id else {
        let message = "This controller does not belong to a cluster yet.";
        return error_response(ApiError::with_message(ErrorCode::NotController, message));
    };
    let listener = &*context.peer.listener;
    let voters = status.voters.iter().filter_map(|voter| {
        let endpoint = voter.endpoints.iter().find(|endpoint| endpoint.name == *listener)?;
        Some((voter.key.id, (endpoint.host.as_str().into(), endpoint.port)))
    });
    let registered = image.cluster.controllers.values().filter_map(|other| {
        let endpoint = other.end_points.iter().find(|endpoint| endpoint.name == *listener)?;
        Some((other.controller_id, (endpoint.host.clone(), endpoint.port)))
    });
    let own = node.config.controller_listeners().iter().filter(|it| it.name == listener);
    let own = own
        .filter_map(|it| it.advertised.as_ref())
        .map(|at| (node.node_id(), (at.host.as_str().into(), at.port)));
    let nodes: BTreeMap<_, _> = registered.chain(voters).chain(own).collect();
    DescribeClusterResponse {
        endpoint_type: CONTROLLERS,
        cluster_id: cluster_id.into(),
        controller_id: status.leader_id.filter(|id| nodes.contains_key(id)).unwrap_or(-1),
        brokers: nodes
            .into_iter()
            .map(|(broker_id, (host, port))| DescribeClusterResponseBroker {
                broker_id,
                host,
                port: port.into(),
                rack: None,
                is_fenced: false,
            })
            .collect(),
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            node.cluster_authorized_operations(context)
        } else {
            i32::MIN
        },
        ..Default::default()
    }
}
