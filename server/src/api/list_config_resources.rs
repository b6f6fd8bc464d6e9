//! ListConfigResources, versions 0 to 1.
//!
//! Lists resources that have a configuration, by type; an empty list of types requests all (KIP-1142). Version 0
//! lists client metrics subscriptions only.

use millrace_formats::codec::Str;
use millrace_metadata::configs::ResourceKind;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::list_config_resources::ListConfigResourcesResponseConfigResource;
use crate::protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};

/// All resource types, in the order of Kafka's response.
const RESOURCE_TYPES: [ResourceKind; 5] = [
    ResourceKind::GROUP,
    ResourceKind::CLIENT_METRICS,
    ResourceKind::BROKER_LOGGER,
    ResourceKind::BROKER,
    ResourceKind::TOPIC,
];

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    if let Err(error) = broker.authorize(context, Operation::DescribeConfigs, Resource::Cluster) {
        return error_response(error);
    }
    let requested = match context.version() {
        0 => vec![ResourceKind::CLIENT_METRICS.0],
        _ => request.resource_types,
    };
    if requested.iter().any(|kind| !RESOURCE_TYPES.contains(&ResourceKind(*kind))) {
        return error_response(ErrorCode::UnsupportedVersion);
    }
    let image = broker.image();
    let is_requested = |kind: &ResourceKind| requested.is_empty() || requested.contains(&kind.0);
    let mut config_resources = Vec::new();
    for kind in RESOURCE_TYPES.into_iter().filter(is_requested) {
        let names: Vec<Str> = match kind {
            ResourceKind::TOPIC => image.topics.iter().map(|topic| (&*topic.name).into()).collect(),
            ResourceKind::BROKER | ResourceKind::BROKER_LOGGER => {
                image.cluster.brokers.values().map(|broker| broker.id.to_string().into()).collect()
            }
            _ => {
                let configured = image.configs.iter().filter(|(resource, _)| resource.kind == kind);
                configured.map(|(resource, _)| (&*resource.name).into()).collect()
            }
        };
        config_resources.extend(names.into_iter().map(|resource_name| {
            ListConfigResourcesResponseConfigResource { resource_name, resource_type: kind.0 }
        }));
    }
    ListConfigResourcesResponse { config_resources, ..ListConfigResourcesResponse::default() }
}

fn error_response(error: ErrorCode) -> ListConfigResourcesResponse {
    ListConfigResourcesResponse { error_code: error.code(), ..Default::default() }
}
