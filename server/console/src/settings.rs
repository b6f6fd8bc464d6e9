//! What the console needs to know of the broker's configuration.

use std::path::PathBuf;
use std::time::Duration;

/// The configuration of the console.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `node.id`.
    pub node_id: i32,
    /// The version of the broker.
    pub version: &'static str,
    /// `millrace.console.read.only`.
    pub is_read_only: bool,
    /// `millrace.console.hide.record.contents`.
    pub hides_contents: bool,
    /// `millrace.console.sample.interval.ms`.
    pub sample_interval: Duration,
    /// The memory for the lag of all groups in the cluster. Bytes.
    pub lag_bytes_max: usize,
    /// `millrace.console.schema.registry.*`.
    pub registry: Option<RegistrySettings>,
    /// The SASL mechanisms with which users log in. Without any, everybody is `User:ANONYMOUS`.
    pub mechanisms: Vec<&'static str>,
    /// Whether the port uses TLS.
    pub has_tls: bool,
    /// The advertised address of the console's listener, for the commands that the console shows.
    pub bootstrap_server: String,
    /// The security protocol of that listener.
    pub security_protocol: &'static str,
}

/// How to reach a schema registry.
#[derive(Clone, PartialEq, Eq)]
pub struct RegistrySettings {
    /// An HTTP or HTTPS address without a final slash.
    pub url: String,
    /// `name:password` for HTTP's basic authentication.
    pub credentials: Option<String>,
    /// A PEM file with the certificates to trust instead of those of the system.
    pub ca_location: Option<PathBuf>,
}

impl std::fmt::Debug for RegistrySettings {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(&self.url)
    }
}
