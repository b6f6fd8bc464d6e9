//! The flags for TLS and SASL. They apply to all targets of a command.

use std::path::PathBuf;

use clap::Args;
use millrace_client::properties::{ClientProperties, SettingError};
use millrace_client::security::Security;

use crate::target::credentials::Credentials;
use crate::target::start_error::StartError;
use crate::wire;

#[derive(Clone, Debug, Args)]
pub struct SecurityArgs {
    /// A Kafka client.properties with the TLS and SASL settings for existing brokers.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Start brokers with TLS and SCRAM-SHA-512, with a certificate and a user that this program makes.
    #[arg(long, conflicts_with_all = ["command_config", "cluster"])]
    secure: bool,
}

impl SecurityArgs {
    pub fn is_given(&self) -> bool {
        self.secure || self.command_config.is_some()
    }

    /// Prepares the connections to a broker that runs already.
    pub fn apply_to_existing(&self) -> Result<(), StartError> {
        if self.secure {
            let text = "--secure needs brokers that this program starts (use --command-config for existing ones)";
            return Err(StartError::Usage(text.into()));
        }
        apply(ClientProperties::load(self.command_config.as_deref(), &[]))
    }

    /// Prepares the connections to a broker that this program starts. Returns what that broker needs.
    pub fn apply_to_started(&self) -> Result<Option<&'static Credentials>, StartError> {
        if self.command_config.is_some() {
            let text = "--command-config needs existing brokers (use --secure for those that this program starts)";
            return Err(StartError::Usage(text.into()));
        }
        let credentials = self.secure.then(Credentials::shared).transpose()?;
        let settings = credentials.map(Credentials::client_settings).unwrap_or_default();
        apply(ClientProperties::load(None, &settings))?;
        Ok(credentials)
    }
}

fn apply(properties: Result<ClientProperties, SettingError>) -> Result<(), StartError> {
    let security = properties.and_then(|mut properties| {
        let security = Security::configured(&mut properties)?;
        properties.discard_addresses()?;
        properties.refuse_remaining().map(|()| security)
    });
    wire::set_security(security.map_err(|error| StartError::Usage(error.to_string()))?);
    Ok(())
}
