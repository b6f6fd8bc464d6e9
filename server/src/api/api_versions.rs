//! ApiVersions, versions 0 to 5.
//!
//! Returns the APIs and features that the broker supports. The response to an unsupported version has version 0, the
//! error `UNSUPPORTED_VERSION` and the supported versions of ApiVersions (KIP-511). Before version 4, features whose
//! minimum version is 0 are omitted (KAFKA-17011). In a cluster, the versions of requests that the controllers process are limited to those
//! that the controllers support.

use millrace_config::open_controller::Protection;
use millrace_formats::codec::{Message, Str, Writer};
use millrace_metadata::bootstrap::feature_ranges;
use millrace_metadata::features::KRAFT_VERSION;
use millrace_metadata::mirrors::MIRROR_FEATURE;

use super::stage::Stage;
use super::{
    NodeContext, Outcome, RequestContext, RequestError, ResponseFuture, Service, forwarding, relay,
};
use crate::cluster::connection::NODE_SOFTWARE;
use crate::cluster::features::supported_features;
use crate::protocol::messages::MillraceMirrorRequest;
use crate::protocol::messages::api_versions::{
    ApiVersionsRequest, ApiVersionsResponse, ApiVersionsResponseApiKey,
    ApiVersionsResponseFinalizedFeature, ApiVersionsResponseSupportedFeature,
};
use crate::protocol::{ApiKey, ErrorCode};

pub(super) async fn handle(
    node: &Service,
    context: &RequestContext,
    request: ApiVersionsRequest,
) -> ApiVersionsResponse {
    if let Err(error) = check(node, context, &request) {
        return ApiVersionsResponse { error_code: error.code(), ..ApiVersionsResponse::default() };
    }
    let software = [&*request.client_software_name, &*request.client_software_version];
    context.peer.set_software(node, software);
    if context.peer.stage.get() == Stage::Versions {
        context.peer.stage.set(Stage::Handshake);
    }
    let image = node.image();
    let registration = image.cluster.broker(node.node_id());
    let registered = registration.iter().flat_map(|it| &it.features);
    let mut supported = if node.broker().is_some() {
        let quorum = registered.filter(|feature| feature.name == *KRAFT_VERSION).cloned();
        feature_ranges().into_iter().chain(quorum).chain([MIRROR_FEATURE.into()]).collect()
    } else {
        supported_features()
    };
    // Only mirrors change its level, so it is no choice for kafka-features.
    supported.retain(|it| it.name != MIRROR_FEATURE.0 || image.features.level(&it.name) > 0);
    let offers_mirrors =
        node.broker().is_some() && request.client_software_name == MillraceMirrorRequest::SOFTWARE;
    let offers_relay = node.broker().is_some_and(|it| relay::is_offered(it, context));
    let kraft_version = image.features.kraft_version();
    let quorum_feature = (kraft_version > 0).then_some((KRAFT_VERSION, kraft_version));
    ApiVersionsResponse {
        api_keys: node
            .apis()
            .iter()
            .chain(offers_relay.then_some(&ApiKey::MillraceConsole))
            .chain(offers_mirrors.then_some(&ApiKey::MillraceMirror))
            .filter_map(|api| {
                let ours = versions_of(*api);
                let range = (ours.min_version, ours.max_version);
                let (min_version, max_version) =
                    forwarding::common_versions(node.metadata_owner.forwards_to(), *api, range)?;
                Some(ApiVersionsResponseApiKey { min_version, max_version, ..ours })
            })
            .collect(),
        supported_features: supported
            .iter()
            .filter(|feature| feature.min_supported_version > 0 || context.version() >= 4)
            .map(|feature| ApiVersionsResponseSupportedFeature {
                name: feature.name.clone(),
                min_version: feature.min_supported_version,
                max_version: feature.max_supported_version,
            })
            .collect(),
        finalized_features_epoch: image.provenance.offset,
        finalized_features: image
            .features
            .iter()
            .chain(quorum_feature)
            .map(|(name, level)| ApiVersionsResponseFinalizedFeature {
                name: name.into(),
                max_version_level: level,
                min_version_level: level,
            })
            .collect(),
        missing_protections: missing_protections(node, &request),
        ..ApiVersionsResponse::default()
    }
}

fn missing_protections(node: &NodeContext, request: &ApiVersionsRequest) -> Vec<Str> {
    if request.client_software_name != NODE_SOFTWARE {
        return Vec::new();
    }
    Protection::missing_in(&node.config).map(|it| it.name().into()).collect()
}

/// A client that expects another node has outdated metadata, and has to bootstrap again (KIP-1242).
fn check(
    node: &NodeContext,
    context: &RequestContext,
    request: &ApiVersionsRequest,
) -> Result<(), ErrorCode> {
    let has_valid_names = is_valid_software_name(request.client_software_name.as_str())
        && is_valid_software_name(request.client_software_version.as_str());
    if context.version() >= 3 && !has_valid_names {
        return Err(ErrorCode::InvalidRequest);
    }
    match (&request.cluster_id, request.node_id) {
        (None, -1) => Ok(()),
        (None, _) | (_, -1) => Err(ErrorCode::InvalidRequest),
        (Some(cluster), id) if node.is_of_cluster(cluster) && id == node.node_id() => Ok(()),
        (Some(_), _) => Err(ErrorCode::RebootstrapRequired),
    }
}

fn versions_of(api: ApiKey) -> ApiVersionsResponseApiKey {
    let spec = api.spec();
    ApiVersionsResponseApiKey {
        api_key: api.code(),
        min_version: spec.advertised_min,
        max_version: spec.max,
    }
}

/// The response to an ApiVersions request of an unsupported version.
pub(super) fn unsupported_version(correlation_id: i32) -> Result<ResponseFuture, RequestError> {
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: vec![versions_of(ApiKey::ApiVersions)],
        ..ApiVersionsResponse::default()
    };
    let mut writer = Writer::framed(32);
    writer.put_i32(correlation_id);
    response.encode(0, &mut writer);
    let unencodable =
        |cause| RequestError::UnencodableResponse { api: ApiKey::ApiVersions, version: 0, cause };
    let frame = writer.finish().map_err(unencodable)?;
    Ok(Box::pin(std::future::ready(Outcome::Response(frame))))
}

/// Valid names consist of letters and digits, and in between also dots and dashes (KIP-511).
fn is_valid_software_name(name: &str) -> bool {
    let is_end = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = name.as_bytes();
    is_end(bytes.first())
        && is_end(bytes.last())
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_names_have_the_format_of_kip_511() {
        for good in ["a", "apache-kafka-java", "4.3.1", "A.-9"] {
            assert!(is_valid_software_name(good), "{good}");
        }
        for bad in ["", "-a", "a-", ".", "a b", "a_b", "ä", "a\n"] {
            assert!(!is_valid_software_name(bad), "{bad}");
        }
    }

    #[test]
    fn apis_are_advertised_once_and_in_order() {
        let keys: Vec<_> = crate::api::SERVED.iter().map(|api| api.code()).collect();
        assert!(keys.is_sorted_by(|a, b| a < b), "{keys:?}");
        // Old versions of librdkafka compress records only if version 0 is advertised (KAFKA-18659).
        let produce = versions_of(ApiKey::Produce);
        assert_eq!((produce.min_version, produce.max_version), (0, 13));
        let fetch = versions_of(ApiKey::Fetch);
        assert_eq!((fetch.min_version, fetch.max_version), (4, 18));
    }
}
