//! The client of the administrative commands. It asks brokers, or the controllers directly (KIP-919).

use std::path::PathBuf;

use clap::Args;
use millrace::protocol::ErrorCode;
use millrace_client::blocking_client::BlockingClient;
use millrace_client::cluster::{Cluster, parse_bootstrap};
use millrace_client::metadata::TopicSelection;
use millrace_client::properties::{ClientProperties, SettingError};
use millrace_client::request_error::RequestError;
use millrace_engine::types::NodeId;

use super::connection::{ADMIN_CLIENT_ID, REQUEST_TIMEOUT, configure_cluster};
use super::quorum::Locator;

/// The flags of a command that also works with `--bootstrap-controller`.
#[derive(Args)]
pub(super) struct AdminArgs {
    /// The brokers to ask first.
    #[arg(long, value_name = "HOST:PORT,...", required_unless_present = "bootstrap_controller")]
    pub bootstrap_server: Option<String>,
    /// The controllers to ask first.
    #[arg(long, value_name = "HOST:PORT,...", conflicts_with = "bootstrap_server")]
    pub bootstrap_controller: Option<String>,
    /// A properties file with client settings.
    #[arg(long, global = true, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
}

impl AdminArgs {
    pub(super) fn properties(&self) -> Result<ClientProperties, SettingError> {
        ClientProperties::load(self.command_config.as_deref(), &[])
    }

    pub(super) fn admin(&self) -> Result<Admin, SettingError> {
        self.admin_with(self.properties()?)
    }

    pub(super) fn admin_with(&self, properties: ClientProperties) -> Result<Admin, SettingError> {
        let bootstrap = self.bootstrap_controller.as_ref().or(self.bootstrap_server.as_ref());
        let bootstrap = bootstrap.map_or("", String::as_str);
        Admin::new(bootstrap, self.bootstrap_controller.is_some(), properties)
    }
}

pub(super) struct Admin {
    pub cluster: Cluster,
    pub locator: Locator,
}

impl Admin {
    /// Does not connect yet.
    pub(super) fn new(
        bootstrap: &str,
        asks_controllers: bool,
        properties: ClientProperties,
    ) -> Result<Self, SettingError> {
        Ok(Self {
            cluster: configure_cluster(bootstrap, ADMIN_CLIENT_ID, REQUEST_TIMEOUT, properties)?,
            locator: Locator::new(parse_bootstrap(bootstrap)?, asks_controllers),
        })
    }

    /// Sends requests to any broker, which forwards changes, or to the active controller. They are repeated while there is no such node.
    /// Other errors are final.
    pub(super) fn ask<T>(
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
    pub(super) fn ask_node<T>(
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
