//! The flags with which every command finds its cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use millrace_admin::admin::Admin;
use millrace_admin::quorum::Locator;
use millrace_client::cluster::{Cluster, ClusterSettings, parse_bootstrap};
use millrace_client::connection_settings::ConnectionSettings;
use millrace_client::properties::{ClientProperties, SettingError};
use millrace_client::security::Security;

use super::error::print_warning;
use super::signals::is_interrupted;

/// Kafka's default of `request.timeout.ms`.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The default for a survey, in which a node that takes longer is a finding.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);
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
        let cluster = self.cluster(ADMIN_CLIENT_ID, REQUEST_TIMEOUT, self.properties(&[])?)?;
        admin_of(cluster, &self.bootstrap_server, false)
    }
}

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
        let cluster = configure_cluster(bootstrap, ADMIN_CLIENT_ID, REQUEST_TIMEOUT, properties)?;
        admin_of(cluster, bootstrap, self.bootstrap_controller.is_some())
    }
}

/// A client that gives up early.
pub(super) fn impatient_admin(args: &AdminArgs) -> Result<Admin, SettingError> {
    let bootstrap = args.bootstrap_controller.as_ref().or(args.bootstrap_server.as_ref());
    let bootstrap = bootstrap.map_or("", String::as_str);
    let cluster =
        configure_cluster(bootstrap, ADMIN_CLIENT_ID, SURVEY_TIMEOUT, args.properties()?)?;
    let mut settings = cluster.settings().clone();
    settings.api_timeout = settings.connection().timeout;
    admin_of(Cluster::new(settings), bootstrap, args.bootstrap_controller.is_some())
}

fn admin_of(
    cluster: Cluster,
    bootstrap: &str,
    asks_controllers: bool,
) -> Result<Admin, SettingError> {
    let locator = Locator::new(parse_bootstrap(bootstrap)?, asks_controllers);
    Ok(Admin { cluster, locator, warn: Box::new(print_warning) })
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
