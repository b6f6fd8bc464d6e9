//! Keeps a broker that restricts its clients from working with a controller that does not.
//!
//! A starting broker asks the controllers that run. Its registration then lists what it requires. The active controller rejects
//! a registration that requires more than it has, and one that starts later exits once it knows that such a broker is alive.

use millrace_config::BrokerConfig;
use millrace_config::cluster::{ClusterConfig, NodeSecurity};
use millrace_config::open_controller::Protection;
use millrace_formats::types::NodeId;
use millrace_io::Env;
use millrace_io::event::race;
use millrace_io::join_all::join_all;
use millrace_metadata::record::FeatureRange;

use super::connection::{HostPort, NodeConnection, api_versions_request};
use crate::protocol::messages::DescribeAclsRequest;
use crate::protocol::{ApiKey, ErrorCode};

/// How long a controller that hangs may delay the start. Milliseconds.
const TIMEOUT_MS: u64 = 1_000;
const CLIENT_ID: &str = "millrace-protections";
/// Kafka's code for any resource type, pattern type, operation and permission.
const ANY: i8 = 1;

/// The requirements of a broker as features. Level 0 is all that they support, so no controller has to know them.
pub(super) fn features(config: &BrokerConfig) -> impl Iterator<Item = FeatureRange> {
    Protection::required_by(config).map(|it| (it.name(), 0, 0).into())
}

/// Why this broker must not join the configured controllers.
pub(crate) async fn refusal_of_broker(
    env: &Env,
    config: &BrokerConfig,
    cluster: &ClusterConfig,
) -> Option<String> {
    let required: &Vec<_> = &Protection::required_by(config).collect();
    if required.is_empty() {
        return None;
    }
    let deadline = env.now().plus_ms(TIMEOUT_MS);
    let refusals = cluster.controllers.iter().map(|address| {
        let ask = async move {
            let missing =
                find_missing(env, &cluster.controller_security, address, required).await?;
            Some(missing.refusal("this broker", &format!("the controller at {address}")))
        };
        race(ask, async move {
            env.sleep_until(deadline).await;
            None
        })
    });
    join_all(refusals).await.into_iter().flatten().next()
}

async fn find_missing(
    env: &Env,
    security: &NodeSecurity,
    address: &HostPort,
    required: &[Protection],
) -> Option<Protection> {
    let connected = NodeConnection::connect_with(env, address, CLIENT_ID, TIMEOUT_MS, security);
    let controller = connected.await.ok()?;
    if controller.version_of(ApiKey::MillraceQuorum).is_some() {
        let response = controller.call(&api_versions_request(), TIMEOUT_MS).await.ok()?;
        let missing = response.missing_protections;
        return required.iter().copied().find(|it| missing.iter().any(|name| *name == it.name()));
    }
    // A controller of Kafka shows only whether it has an authorizer. No ACL has an empty principal.
    let authorizer = required.iter().copied().find(|it| *it == Protection::Authorizer)?;
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: Some("".into()),
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let response = controller.call(&request, TIMEOUT_MS).await.ok()?;
    (response.error_code == ErrorCode::SecurityDisabled.code()).then_some(authorizer)
}

/// Why a controller without these protections must not work with a broker that has registered these features.
pub(crate) fn refusal_of_controller(
    missing: &[Protection],
    broker_id: NodeId,
    features: &[FeatureRange],
) -> Option<String> {
    let required = missing.iter().find(|it| features.iter().any(|of| of.name == it.name()))?;
    Some(required.refusal(&format!("broker {broker_id}"), "this controller"))
}
