//! DescribeCluster, versions 0 to 2.
//!
//! Describes the brokers of the cluster for admin clients (KIP-700).

use super::api_error::ApiError;
use super::{Broker, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::describe_cluster::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeClusterResponseBroker,
};

const BROKERS: i8 = 1;
pub(super) const CONTROLLERS: i8 = 2;

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    if let Some(response) = check_endpoint_type(&request, BROKERS) {
        return response;
    }
    let image = broker.image();
    let brokers = image.cluster.brokers.values().filter_map(|node| {
        let endpoint = node.endpoint(&context.peer.listener)?;
        (!node.fenced || request.include_fenced_brokers).then(|| DescribeClusterResponseBroker {
            broker_id: node.id,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            rack: node.rack.clone(),
            is_fenced: node.fenced,
        })
    });
    DescribeClusterResponse {
        cluster_id: broker.cluster_id.clone(),
        controller_id: broker.node_id(),
        brokers: brokers.collect(),
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            broker.cluster_authorized_operations(context)
        } else {
            i32::MIN
        },
        ..DescribeClusterResponse::default()
    }
}

/// The error response, unless the request is for the kind of node that has received it.
pub(super) fn check_endpoint_type(
    request: &DescribeClusterRequest,
    own: i8,
) -> Option<DescribeClusterResponse> {
    let mismatch =
        |message: &'static str| ApiError::with_message(ErrorCode::MismatchedEndpointType, message);
    Some(error_response(match request.endpoint_type {
        wanted if wanted == own => return None,
        BROKERS => mismatch("The request is for brokers, but was sent to a controller."),
        CONTROLLERS => mismatch("The request is for controllers, but was sent to a broker."),
        other => {
            let message = format!("The endpoint type {other} is not supported.");
            ApiError::with_message(ErrorCode::UnsupportedEndpointType, message)
        }
    }))
}

pub(super) fn error_response(error: ApiError) -> DescribeClusterResponse {
    DescribeClusterResponse {
        error_code: error.code,
        error_message: error.message,
        ..Default::default()
    }
}
