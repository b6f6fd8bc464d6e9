//! The flags with which every command finds its cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use millrace_client::cluster::{Cluster, ClusterSettings};
use millrace_client::connection_settings::ConnectionSettings;
use millrace_client::properties::{ClientProperties, SettingError};
use millrace_client::security::Security;

use super::error::print_warning;
use super::signals::is_interrupted;

/// Kafka's default of `request.timeout.ms`.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args)]
pub(super) struct ConnectionArgs {
    /// The brokers to ask first.
    #[arg(long, alias = "broker-list", value_name = "HOST:PORT,...")]
    bootstrap_server: String,
    /// A properties file with client settings.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl ConnectionArgs {
    /// The client settings of the file, and then of `pairs`.
    pub(super) fn properties(&self, pairs: &[String]) -> Result<ClientProperties, SettingError> {
        ClientProperties::load(self.command_config.as_deref(), pairs)
    }

    /// Takes the last settings, and refuses any that are left. `client_id` and `timeout` are defaults.
    pub(super) fn cluster(
        &self,
        client_id: &str,
        timeout: Duration,
        mut properties: ClientProperties,
    ) -> Result<Cluster, SettingError> {
        let cluster =
            configure_cluster(&self.bootstrap_server, client_id, timeout, &mut properties)?;
        properties.refuse_remaining()?;
        Ok(cluster)
    }
}

/// Takes the settings of connections. `client_id` and `timeout` are defaults.
pub(super) fn configure_cluster(
    bootstrap: &str,
    client_id: &str,
    timeout: Duration,
    properties: &mut ClientProperties,
) -> Result<Cluster, SettingError> {
    let connection = ConnectionSettings {
        client_id: client_id.into(),
        timeout,
        is_interrupted,
        security: Security::default(),
    };
    ClusterSettings::new(bootstrap, connection, print_warning, properties).map(Cluster::new)
}
