//! The connections of a controller to the other controllers.

use millrace_config::cluster::NodeSecurity;
use millrace_controller::{Address, Connection, Transport};
use millrace_io::Env;

use crate::cluster::connection::{HostPort, NodeConnection};
use crate::protocol::ApiKey;
use crate::protocol::messages::Request;

/// Opens connections with the security of the first controller listener.
#[derive(Clone)]
pub struct NodeTransport {
    /// The environment of the controller's thread.
    pub env: Env,
    /// The client id of all requests.
    pub client_id: String,
    /// TLS and SASL.
    pub security: NodeSecurity,
}

impl Transport for NodeTransport {
    type Connection = NodeConnection;

    async fn connect(&self, address: &Address, timeout_ms: u64) -> Result<NodeConnection, String> {
        let Self { env, client_id, security } = self;
        let address = HostPort { host: address.host.clone(), port: address.port };
        let connected =
            NodeConnection::connect_with(env, &address, client_id, timeout_ms, security);
        connected.await.map_err(|error| error.to_string())
    }
}

impl Connection for NodeConnection {
    fn offered_versions(&self, api: ApiKey) -> Option<(i16, i16)> {
        Self::offered_versions(self).get(&api).copied()
    }

    async fn call<R: Request>(&self, request: &R, timeout_ms: u64) -> Result<R::Response, String> {
        Self::call(self, request, timeout_ms).await.map_err(|error| error.to_string())
    }

    async fn closed(&self) {
        Self::closed(self).await;
    }
}
