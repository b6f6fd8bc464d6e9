//! Reads the password of a node again, so that it can change without a restart.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError};

use millrace_security::sasl::Mechanism;
use millrace_security::sasl::client::Login;

use super::jaas_source::JaasFile;
use super::properties::Property;
use super::providers::Resolution;
use super::settings::{self, Settings};
use super::{file, read_file, sasl};

/// The settings that decide whether a node needs a login for a listener.
const PROTOCOL_KEYS: [&str; 4] = [
    "controller.listener.names",
    "inter.broker.listener.name",
    "listener.security.protocol.map",
    "security.inter.broker.protocol",
];

fn protocols(settings: &Settings) -> [Option<String>; 4] {
    PROTOCOL_KEYS.map(|key| settings.explicit(key).map(str::to_owned))
}

/// Where settings come from. The values have their references to config providers.
#[derive(Default)]
pub(super) struct Origin {
    pub(super) file: Option<PathBuf>,
    /// The content of the file at the start. A pipe cannot be read twice.
    pub(super) properties: Vec<Property>,
    pub(super) overrides: Vec<(String, String)>,
}

impl Origin {
    fn read(&self) -> Option<Settings> {
        let properties = match self.file.as_deref().filter(|path| path.is_file()) {
            Some(path) => file::parse(&read_file(path).ok()?).ok()?,
            None => self.properties.clone(),
        };
        let (mut overrides, mut problems) = (self.overrides.clone(), Vec::new());
        Resolution::resolve(&properties, &mut overrides).report(&mut Vec::new(), &mut problems);
        // A reference that is not resolved would be taken for the password.
        let is_resolved = problems.iter().all(|it| !it.key.contains("sasl."));
        is_resolved.then(|| settings::read(&properties, &overrides).settings)
    }
}

impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Origin").finish_non_exhaustive()
    }
}

/// Settings with the same values are equal, wherever they come from.
impl PartialEq for Origin {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[expect(clippy::disallowed_types, reason = "held to copy a password, once per connection")]
type SharedLogin = std::sync::Mutex<Option<Login>>;

/// The files with the password for one listener of other nodes. All threads share it.
#[derive(Debug)]
pub struct LoginSource {
    origin: Arc<Origin>,
    jaas_file: JaasFile,
    listener: String,
    mechanism_key: String,
    /// The values of `PROTOCOL_KEYS` at the start.
    protocols: [Option<String>; 4],
    adopted: SharedLogin,
}

impl PartialEq for LoginSource {
    fn eq(&self, other: &Self) -> bool {
        (&self.listener, &self.mechanism_key) == (&other.listener, &other.mechanism_key)
    }
}

impl Eq for LoginSource {}

impl LoginSource {
    pub(super) fn new(settings: &Settings, listener: &str, mechanism_key: &str) -> Arc<Self> {
        Arc::new(Self {
            origin: Arc::clone(&settings.origin),
            jaas_file: settings.jaas_file.unread(),
            listener: listener.to_owned(),
            mechanism_key: mechanism_key.to_owned(),
            protocols: protocols(settings),
            adopted: SharedLogin::default(),
        })
    }

    /// The login that the node would have after a restart, if the files have one with a password. This blocks.
    pub fn read(&self) -> Option<Login> {
        let settings = self.settings()?;
        let login = sasl::node_login(&settings, &self.listener, &self.mechanism_key).ok()?;
        // Each new login would ask the identity provider for a token.
        (login.mechanism() != Mechanism::OAuthBearer).then_some(login)
    }

    /// Whether the files lack a login that the next start needs. With other protocols, it may need none. This blocks.
    pub fn is_unusable(&self) -> bool {
        self.settings().is_none_or(|settings| {
            protocols(&settings) == self.protocols
                && sasl::node_login(&settings, &self.listener, &self.mechanism_key).is_err()
        })
    }

    fn settings(&self) -> Option<Settings> {
        let mut settings = self.origin.read()?;
        settings.jaas_file = self.jaas_file.unread();
        Some(settings)
    }

    /// The login that has replaced the one from the start.
    pub(crate) fn adopted(&self) -> Option<Login> {
        self.adopted.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Uses a login for further connections, because another node has accepted it.
    pub fn adopt(&self, login: Login) {
        *self.adopted.lock().unwrap_or_else(PoisonError::into_inner) = Some(login);
        tracing::info!(listener = self.listener, "logging in to other nodes with new credentials");
    }
}
