//! The flags with which every command finds its cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use millrace_client::cluster::{Cluster, ClusterSettings};
use millrace_client::connection_settings::ConnectionSettings;
use millrace_client::properties::{ClientProperties, SettingError};
use millrace_client::security::Security;

use super::admin::Admin;
use super::error::print_warning;
use super::signals::is_interrupted;

/// Kafka's default of `request.timeout.ms`.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The `client.id` that Kafka's administrative tools get.
pub(super) const ADMIN_CLIENT_ID: &str = "adminclient-1";

#[derive(Args)]
pub(super) struct ConnectionArgs {
    /// The brokers to ask first.
    #[arg(long, alias = "broker-list", value_name = "HOST:PORT,...")]
    bootstrap_server: String,
    /// A properties file with client settings.
    #[arg(long, global = true, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl ConnectionArgs {
    /// The client settings of the file, and then of `pairs`.
    pub(super) fn properties(&self, pairs: &[String]) -> Result<ClientProperties, SettingError> {
        ClientProperties::load(self.command_config.as_deref(), pairs)
    }

    /// `properties` has the settings that the command has not taken. `client_id` and `timeout` are defaults.
    pub(super) fn cluster(
        &self,
        client_id: &str,
        timeout: Duration,
        properties: ClientProperties,
    ) -> Result<Cluster, SettingError> {
        configure_cluster(&self.bootstrap_server, client_id, timeout, properties)
    }

    /// The client of an administrative command.
    pub(super) fn admin(&self) -> Result<Admin, SettingError> {
        Admin::new(&self.bootstrap_server, false, self.properties(&[])?)
    }
}

/// Takes the settings of connections. The others belong to applications that share the file. `client_id` and `timeout` are defaults.
pub(super) fn configure_cluster(
    bootstrap: &str,
    client_id: &str,
    timeout: Duration,
    mut properties: ClientProperties,
) -> Result<Cluster, SettingError> {
    let connection = ConnectionSettings {
        client_id: client_id.into(),
        timeout,
        is_interrupted,
        security: Security::default(),
    };
    ignore_unless(&mut properties, "client.dns.lookup", "use_all_dns_ips");
    let settings = ClusterSettings::new(bootstrap, connection, print_warning, &mut properties)?;
    settings.connection().security.refuse_unsupported(&properties)?;
    Ok(Cluster::new(settings))
}

/// Takes a setting on which Kafka's tool would act, and warns unless it has the only value that this one implements.
pub(super) fn ignore_unless(properties: &mut ClientProperties, key: &str, implemented: &str) {
    if properties.take(key).is_some_and(|value| value.trim() != implemented) {
        let instead = if implemented.is_empty() { "it is ignored" } else { "this command uses " };
        print_warning(&format!("the setting {key} is not supported: {instead}{implemented}"));
    }
}
