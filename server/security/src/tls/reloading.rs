//! Replaces keys and trusted certificates while the broker runs. Open connections keep theirs.

use std::fmt;
use std::sync::{Arc, PoisonError};

use rustls::pki_types::UnixTime;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};

use super::certificate::Certificate;
use super::explain::certificate_fault;
use super::settings::{KEY_STORE, TRUST_STORE};
use super::stores::Files;
use super::{Stores, TlsError, TlsSettings, explain, server_name};

/// What the settings of a listener are used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Accepting connections.
    Server,
    /// Connecting to the controllers.
    Client,
    /// Both, between brokers. The trust store must accept the key store.
    Both,
}

/// When the first certificate of a store expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiry {
    /// `key` or `trust`.
    pub store: &'static str,
    /// Seconds since the epoch.
    pub time: i64,
}

struct Loaded {
    files: Files,
    stores: Stores,
    server: Option<Arc<ServerConfig>>,
    client: Option<Arc<ClientConfig>>,
    expiries: Vec<Expiry>,
}

#[derive(Default)]
struct State {
    loaded: Option<Arc<Loaded>>,
    /// Why the latest files or settings are not in use.
    failure: Option<TlsError>,
    /// The settings at start-up. As in Kafka, their checks of peers stay until the next start.
    opened_with: Option<TlsSettings>,
}

#[expect(clippy::disallowed_types, reason = "held to copy a pointer, once per handshake")]
type SharedState = std::sync::Mutex<State>;

/// The current TLS configuration of a listener, which all threads share. It has none before [`Reloading::open`].
pub struct Reloading {
    name: String,
    settings: TlsSettings,
    role: Role,
    state: SharedState,
}

impl fmt::Debug for Reloading {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloading").field("name", &self.name).finish_non_exhaustive()
    }
}

impl PartialEq for Reloading {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, &self.settings, self.role) == (&other.name, &other.settings, other.role)
    }
}

impl Eq for Reloading {}

impl Reloading {
    /// Prepares the configuration of the listener `name`, without reading files.
    #[must_use]
    pub fn new(name: &str, settings: TlsSettings, role: Role) -> Self {
        Self { name: name.to_owned(), settings, role, state: SharedState::default() }
    }

    /// The settings that it was created with.
    #[must_use]
    pub const fn settings(&self) -> &TlsSettings {
        &self.settings
    }

    fn with_state<T>(&self, access: impl FnOnce(&mut State) -> T) -> T {
        access(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn loaded(&self) -> Option<Arc<Loaded>> {
        self.with_state(|state| state.loaded.clone())
    }

    /// The configuration for the next accepted connection.
    #[must_use]
    pub fn server(&self) -> Option<Arc<ServerConfig>> {
        self.loaded()?.server.clone()
    }

    /// The configuration for the next connection to another node.
    #[must_use]
    pub fn client(&self) -> Option<Arc<ClientConfig>> {
        self.loaded()?.client.clone()
    }

    /// When the certificates in use expire.
    #[must_use]
    pub fn expiries(&self) -> Vec<Expiry> {
        self.loaded().map(|loaded| loaded.expiries.clone()).unwrap_or_default()
    }

    /// Whether the latest files or settings have been rejected.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.with_state(|state| state.failure.is_some())
    }

    /// Loads the stores at start-up, which blocks. Like Kafka, accepts an expired certificate, except between brokers.
    ///
    /// # Errors
    /// If the stores cannot be used.
    pub fn open(&self, settings: &TlsSettings) -> Result<(), TlsError> {
        self.with_state(|state| state.opened_with = Some(settings.clone()));
        let Some(loaded) = self.load_if_changed(settings)? else { return Ok(()) };
        if let Err(error) = check_dates(&loaded.stores) {
            tracing::error!(listener = self.name, "clients will refuse to connect: {error}");
        }
        self.with_state(|state| state.loaded = Some(Arc::new(loaded)));
        Ok(())
    }

    /// Whether [`Reloading::open`] would accept the files as they are now, which blocks.
    #[must_use]
    pub fn could_open(&self, settings: &TlsSettings) -> bool {
        self.load_if_changed(settings).is_ok()
    }

    /// Checks whether [`Reloading::refresh`] would accept these settings, which blocks.
    ///
    /// # Errors
    /// Why it would not.
    pub fn check(&self, settings: &TlsSettings) -> Result<(), TlsError> {
        self.replacement(settings).map(drop)
    }

    /// Loads the stores again if they or the settings have changed, which blocks. If they cannot be used, logs that once and keeps the
    /// current ones.
    pub fn refresh(&self, settings: &TlsSettings) {
        let result = self.replacement(settings);
        let failure = result.as_ref().err().cloned();
        let previous = self.with_state(|state| std::mem::replace(&mut state.failure, failure));
        match result {
            Ok(None) => {}
            Ok(Some(loaded)) => {
                self.with_state(|state| state.loaded = Some(Arc::new(loaded)));
                tracing::info!(listener = self.name, "reloaded the TLS certificates");
            }
            Err(error) if previous.as_ref() == Some(&error) => {}
            Err(error) => {
                tracing::error!(
                    listener = self.name,
                    "keeping the current TLS certificates: {error}"
                );
            }
        }
    }

    fn replacement(&self, settings: &TlsSettings) -> Result<Option<Loaded>, TlsError> {
        let settings = self.with_state(|state| {
            settings.with_checks_of(state.opened_with.as_ref().unwrap_or(settings))
        });
        let Some(new) = self.load_if_changed(&settings)? else { return Ok(None) };
        if let Some(old) = self.loaded() {
            check_replacement(&old.stores, &new.stores)?;
        }
        Ok(Some(new))
    }

    /// Compares contents, because times of modification miss a symbolic link that moves to an older file.
    fn load_if_changed(&self, settings: &TlsSettings) -> Result<Option<Loaded>, TlsError> {
        let files = settings.read_files()?;
        if self.loaded().is_some_and(|old| old.files == files && old.stores.settings == *settings) {
            return Ok(None);
        }
        let stores = settings.decode(&files)?;
        let server = (self.role != Role::Client).then(|| stores.server_config()).transpose()?;
        let client = (self.role != Role::Server).then(|| stores.client_config()).transpose()?;
        if let (Role::Both, Some(server)) = (self.role, &server) {
            shake_hands(stores.client_config_with(false)?, Arc::clone(server)).map_err(
                |error| {
                    let message = format!(
                        "brokers with these stores cannot connect to each other: {}",
                        explain(&error)
                    );
                    TlsError::new(TRUST_STORE.location, message)
                },
            )?;
        }
        Ok(Some(Loaded { expiries: expiries(&stores), files, stores, server, client }))
    }
}

/// A trust store often has authorities that nothing uses any more, so it expires with its last one.
fn expiries(stores: &Stores) -> Vec<Expiry> {
    let key = stores.identities.iter().flat_map(|it| &it.chain).map(|it| it.not_after).min();
    let trusted = stores.trusted.iter().flatten().filter_map(|der| Certificate::parse(der));
    let times = [("key", key), ("trust", trusted.map(|it| it.not_after).max())];
    times.into_iter().filter_map(|(store, time)| Some(Expiry { store, time: time? })).collect()
}

fn own_certificates(stores: &Stores) -> Vec<&Certificate> {
    stores.identities.iter().filter_map(|identity| identity.chain.first()).collect()
}

fn check_dates(stores: &Stores) -> Result<(), TlsError> {
    own_certificates(stores).into_iter().try_for_each(|certificate| {
        certificate.check_dates(UnixTime::now()).map_err(|error| {
            let message =
                format!("the certificate of {} {}", certificate.subject, certificate_fault(&error));
            TlsError::new(KEY_STORE.location, message)
        })
    })
}

/// As in Kafka, a new certificate must serve the clients of the old one.
fn check_replacement(old: &Stores, new: &Stores) -> Result<(), TlsError> {
    let (before, after) = (own_certificates(old), own_certificates(new));
    if before != after {
        check_dates(new)?;
    }
    if before.is_empty() != after.is_empty() {
        return Err(TlsError::new(
            KEY_STORE.location,
            "adding or removing a key store needs a restart",
        ));
    }
    if old.trusted.is_some() != new.trusted.is_some() {
        let message = "adding or removing a trust store needs a restart";
        return Err(TlsError::new(TRUST_STORE.location, message));
    }
    for old in before {
        if !new.settings.allows_name_changes && !after.iter().any(|new| new.subject == old.subject)
        {
            let message = format!(
                "the new certificate does not have the name {}: restart to change it",
                old.subject
            );
            return Err(TlsError::new("ssl.allow.dn.changes", message));
        }
        let has_names =
            |new: &&Certificate| new.alternative_names.is_superset(&old.alternative_names);
        if !new.settings.allows_alternative_name_changes && !after.iter().any(has_names) {
            let message = format!(
                "the new certificate lacks some of the alternative names {:?}: restart to remove them",
                old.alternative_names
            );
            return Err(TlsError::new("ssl.allow.san.changes", message));
        }
    }
    Ok(())
}

/// A handshake with `localhost` in memory. Returns the server's side.
pub(super) fn shake_hands(
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
) -> Result<Connection, rustls::Error> {
    let mut client = Connection::from(ClientConnection::new(client, server_name("localhost")?)?);
    let mut server = Connection::from(ServerConnection::new(server)?);
    while client.wants_write() || server.wants_write() {
        transfer(&mut client, &mut server)?;
        transfer(&mut server, &mut client)?;
    }
    Ok(server)
}

fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), rustls::Error> {
    let failed = |error: std::io::Error| rustls::Error::General(error.to_string());
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).map_err(failed)?;
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() && to.read_tls(&mut rest).map_err(failed)? > 0 {
        to.process_new_packets()?;
    }
    Ok(())
}
