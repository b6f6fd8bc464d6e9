//! Passes a request for the findings of `node_logins.rs` on to a controller, because clients rarely have access to its listener.

use millrace_config::cluster::NodeSecurity;
use millrace_formats::types::NodeId;
use millrace_io::event::race;

use super::NodeContext;
use crate::cluster::connection::{HostPort, NodeConnection};
use crate::protocol::ApiKey;
use crate::protocol::messages::DescribeConfigsRequest;
use crate::protocol::messages::describe_configs::DescribeConfigsResponseConfig;

/// More than a trial takes, and less than `health` waits for a response. Milliseconds.
const TIMEOUT_MS: u64 = 4_000;
const CLIENT_ID: &str = "millrace-controller-logins";

/// Returns the controller's entries, or why they are unknown. A controller that tries no logins has none.
pub(super) async fn ask(
    node: &NodeContext,
    security: &NodeSecurity,
    id: NodeId,
    request: &DescribeConfigsRequest,
) -> Result<Vec<DescribeConfigsResponseConfig>, String> {
    let address = node.image().cluster.controllers.get(&id).and_then(|other| {
        let endpoint = other.end_points.iter().find(|it| it.name.as_str() == security.listener)?;
        Some(HostPort { host: endpoint.host.to_string(), port: endpoint.port })
    });
    let address = address.ok_or("it has not registered the listener that brokers use")?;
    let env = node.client.env();
    let call = async {
        let connected =
            NodeConnection::connect_with(env, &address, CLIENT_ID, TIMEOUT_MS, security);
        let connection = connected.await.map_err(|error| error.to_string())?;
        // Kafka has no findings, and might log a denial.
        if !connection.offered_versions().contains_key(&ApiKey::MillraceQuorum) {
            return Ok(Vec::new());
        }
        let response = connection.call(request, TIMEOUT_MS).await.map_err(|it| it.to_string())?;
        match response.results.into_iter().next() {
            Some(result) if result.error_code == 0 => Ok(result.configs),
            _ => Err(format!("{address} rejects the request")),
        }
    };
    let timeout = async {
        env.sleep_until(env.now().plus_ms(TIMEOUT_MS)).await;
        Err(format!("{address} does not answer"))
    };
    Box::pin(race(call, timeout)).await
}
