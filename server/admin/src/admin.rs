//! The client of the administrative commands. It asks brokers, or the controllers directly (KIP-919).

use millrace_client::blocking_client::BlockingClient;
use millrace_client::cluster::Cluster;
use millrace_client::metadata::TopicSelection;
use millrace_client::request_error::RequestError;
use millrace_formats::types::NodeId;
use millrace_protocol::ErrorCode;

use super::quorum::Locator;

pub struct Admin {
    pub cluster: Cluster,
    pub locator: Locator,
    /// Tells the user of a problem that does not end the task.
    pub warn: Box<dyn Fn(&str) + Send + Sync>,
}

impl Admin {
    /// A client that asks the broker at `address` first, and discards warnings.
    pub fn through(cluster: Cluster, address: &str) -> Self {
        let locator = Locator::new(vec![address.to_owned()], false);
        Self { cluster, locator, warn: Box::new(|_| {}) }
    }

    /// Sends requests to any broker, which forwards changes, or to the active controller. They are repeated while there is no such node.
    /// Other errors are final.
    pub fn ask<T>(
        &mut self,
        mut request: impl FnMut(&mut BlockingClient) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        let locator = &mut self.locator;
        self.cluster.retry(|cluster| {
            if !locator.asks_controllers() {
                return unless_final(cluster.with_any_broker(&mut request));
            }
            let leader = locator.find_leader(cluster)?.address;
            unless_final(cluster.with_broker(&leader, &mut request))
        })?
    }

    /// Like [`Self::ask`], for the broker or controller with this id. An unknown id is an error at once.
    pub fn ask_node<T>(
        &mut self,
        id: NodeId,
        mut request: impl FnMut(&mut BlockingClient) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        let locator = &mut self.locator;
        self.cluster.retry(|cluster| {
            let address = if locator.asks_controllers() {
                locator.find_nodes(cluster)?.addresses.remove(&id)
            } else {
                cluster.refresh_metadata(TopicSelection::Named(&[]))?;
                cluster.last_metadata().node(id).map(|node| node.address.clone())
            };
            let Some(address) = address else {
                return Ok(Err(RequestError::ErrorResponse {
                    what: format!("finding node {id}"),
                    code: ErrorCode::BrokerNotAvailable.code(),
                    detail: format!(": Node {id} does not exist or is not running."),
                }));
            };
            unless_final(cluster.with_broker(&address, &mut request))
        })?
    }
}

/// The outer error is one after which the request is repeated.
fn unless_final<T>(
    result: Result<T, RequestError>,
) -> Result<Result<T, RequestError>, RequestError> {
    match result {
        Err(error) if error.is_connection_error() => Err(error),
        Err(error) if error.code() == Some(ErrorCode::NotController) => Err(error),
        result => Ok(result),
    }
}
