//! The requests that read the metadata log, elect its leader, and describe its voters.

use std::collections::BTreeMap;

use super::{controller, controller_for_nodes};
use crate::api::api_error::ApiError;
use crate::api::authorization::{Operation, Resource};
use crate::api::describe_cluster::{CONTROLLERS, check_endpoint_type, error_response};
use crate::api::forwarding::Forwarded;
use crate::api::{Broker, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::describe_cluster::DescribeClusterResponseBroker;
use crate::protocol::messages::{
    BeginQuorumEpochRequest, BeginQuorumEpochResponse, DescribeClusterRequest,
    DescribeClusterResponse, DescribeQuorumRequest, DescribeQuorumResponse, EndQuorumEpochRequest,
    EndQuorumEpochResponse, FetchRequest, FetchResponse, FetchSnapshotRequest,
    FetchSnapshotResponse, MillraceQuorumRequest, MillraceQuorumResponse, VoteRequest,
    VoteResponse,
};

pub(super) async fn fetch(
    broker: &Broker,
    context: &RequestContext,
    request: FetchRequest,
) -> FetchResponse {
    match controller_for_nodes(broker, context) {
        Ok(controller) => controller.quorum.fetch(request, &context.peer.listener).await,
        Err(error) => FetchResponse { error_code: error.code(), ..Default::default() },
    }
}

pub(super) async fn fetch_snapshot(
    broker: &Broker,
    context: &RequestContext,
    request: FetchSnapshotRequest,
) -> FetchSnapshotResponse {
    match controller_for_nodes(broker, context) {
        Ok(controller) => controller.quorum.fetch_snapshot(&request, &context.peer.listener),
        Err(error) => FetchSnapshotResponse { error_code: error.code(), ..Default::default() },
    }
}

pub(super) async fn vote(
    broker: &Broker,
    context: &RequestContext,
    request: VoteRequest,
) -> VoteResponse {
    match controller_for_nodes(broker, context) {
        Ok(controller) => controller.quorum.vote(request).await,
        Err(error) => VoteResponse { error_code: error.code(), ..Default::default() },
    }
}

pub(super) async fn begin_epoch(
    broker: &Broker,
    context: &RequestContext,
    request: BeginQuorumEpochRequest,
) -> BeginQuorumEpochResponse {
    match controller_for_nodes(broker, context) {
        Ok(controller) => controller.quorum.begin_epoch(request).await,
        Err(error) => BeginQuorumEpochResponse { error_code: error.code(), ..Default::default() },
    }
}

pub(super) async fn end_epoch(
    broker: &Broker,
    context: &RequestContext,
    request: EndQuorumEpochRequest,
) -> EndQuorumEpochResponse {
    match controller_for_nodes(broker, context) {
        Ok(controller) => controller.quorum.end_epoch(request).await,
        Err(error) => EndQuorumEpochResponse { error_code: error.code(), ..Default::default() },
    }
}

pub(super) async fn exchange(
    broker: &Broker,
    context: &RequestContext,
    request: MillraceQuorumRequest,
) -> MillraceQuorumResponse {
    match controller_for_nodes(broker, context) {
        Ok(controller) => controller.quorum.exchange(request).await,
        Err(_) => MillraceQuorumResponse::default(),
    }
}

pub(super) async fn describe(
    broker: &Broker,
    context: &RequestContext,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    match broker.authorize(context, Operation::Describe, Resource::Cluster) {
        Ok(()) => controller(broker).quorum.describe(&request),
        Err(error) => request.failed(context.version(), error.into()),
    }
}

/// DescribeCluster: the registered controllers, the voters and this node. Kafka requires `ALTER`. `CLUSTER_ACTION` is enough
/// too, because a new broker asks for the cluster id, and may read all metadata anyway.
pub(super) async fn describe_controllers(
    broker: &Broker,
    context: &RequestContext,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    if let Err(error) = broker.authorize_either(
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
    let (status, image) = (controller(broker).quorum.status(), broker.image());
    let Some(cluster_id) = status.cluster_id else {
        let message = "This controller does not belong to a cluster yet.";
        return error_response(ApiError::with_message(ErrorCode::NotController, message));
    };
    let listener = &*context.peer.listener;
    let voters = status.voters.iter().filter_map(|voter| {
        let endpoint = voter.endpoints.iter().find(|endpoint| endpoint.name == *listener)?;
        Some((voter.key.id, (endpoint.host.as_str().into(), endpoint.port)))
    });
    let registered = image.cluster.controllers.values().filter_map(|node| {
        let endpoint = node.end_points.iter().find(|endpoint| endpoint.name == *listener)?;
        Some((node.controller_id, (endpoint.host.clone(), endpoint.port)))
    });
    let own = broker
        .config
        .controller
        .iter()
        .flat_map(|own| &own.listeners)
        .filter(|it| it.name == listener);
    let own = own
        .filter_map(|it| it.advertised.as_ref())
        .map(|at| (broker.node_id(), (at.host.as_str().into(), at.port)));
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
            broker.cluster_authorized_operations(context)
        } else {
            i32::MIN
        },
        ..Default::default()
    }
}
