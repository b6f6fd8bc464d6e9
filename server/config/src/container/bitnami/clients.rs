//! The files with which commands and health checks in Bitnami's image connect to the broker.

use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use millrace_security::sasl::Mechanism;

use super::{Bitnami, CONFIG_DIR, sasl, tls};
use crate::properties::escape_value;
use crate::{BrokerConfig, Notice};

pub(super) const LISTENER: &str = "KAFKA_CLIENT_LISTENER_NAME";
const MECHANISM: &str = "KAFKA_CLIENT_SASL_MECHANISM";
const REQUEST_BYTES: &str = "KAFKA_CFG_MAX_REQUEST_SIZE";
const FETCH_BYTES: &str = "KAFKA_CFG_MAX_PARTITION_FETCH_BYTES";
pub(super) const VARIABLES: [&str; 4] = [LISTENER, MECHANISM, REQUEST_BYTES, FETCH_BYTES];

/// Each file, with the variable and the setting that only it has.
const FILES: [(&str, &str, &str); 2] = [
    ("producer.properties", REQUEST_BYTES, "max.request.size"),
    ("consumer.properties", FETCH_BYTES, "max.partition.fetch.bytes"),
];
/// A file without this line belongs to the user.
const HEADER: &str = "# The broker writes this file at every start.\n";
const TLS_SETTINGS: [&str; 10] = [
    "ssl.key.password",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.password",
    "ssl.truststore.type",
    tls::KEY_STORE,
    tls::KEY,
    tls::CHAIN,
    tls::TRUST_STORE,
    tls::TRUSTED,
];

impl Bitnami {
    /// The broker does not need the files, so a failure is only a notice.
    pub(in crate::container) fn write_client_files(&self, config: &BrokerConfig) -> Option<Notice> {
        let common = self.client_settings(config);
        FILES.into_iter().find_map(|(name, variable, key)| {
            let own = self.get(variable).map(|value| (key, value.to_owned()));
            let mut text = HEADER.to_owned();
            for (key, value) in common.iter().chain(&own) {
                writeln!(text, "{key}={}", escape_value(value)).unwrap_or_default();
            }
            let path = self.root.join(CONFIG_DIR).join(name);
            let error = write(&path, &self.mounted_dir.join(name), &text).err()?;
            Some(Notice::info(
                &path.display().to_string(),
                format!("cannot write this file for clients: {error}"),
            ))
        })
    }

    fn client_settings(&self, config: &BrokerConfig) -> Vec<(&'static str, String)> {
        let name = self.get(LISTENER).unwrap_or("CLIENT");
        let Some(listener) = config.listeners.iter().find(|it| it.name.eq_ignore_ascii_case(name))
        else {
            return Vec::new();
        };
        let mut settings = vec![("security.protocol", listener.protocol.name().to_owned())];
        let own = config.settings.for_listener(name);
        let stores = TLS_SETTINGS.into_iter().filter(|_| listener.protocol.has_tls());
        settings.extend(stores.filter_map(|key| Some((key, own.explicit(key)?.to_owned()))));
        let enabled =
            config.sasl.listeners.get(&listener.name).into_iter().flat_map(|it| &it.mechanisms);
        // The order of the names is that of their strength.
        let strongest = enabled.map(|it| it.mechanism).max_by_key(|it| it.name());
        let mechanism =
            strongest.map(|it| self.get(MECHANISM).and_then(Mechanism::parse).unwrap_or(it));
        let user = sasl::client_users(self).and_then(|users| users.first().copied());
        if let Some(mechanism) = mechanism.filter(|it| it.has_password() && user.is_some()) {
            settings.push(("sasl.mechanism", mechanism.name().to_owned()));
            settings.push(("sasl.jaas.config", sasl::jaas_text(mechanism, user, &[])));
        }
        settings
    }
}

/// Writes `text`, or a copy of the mounted file if there is one. Only the user of the broker can read it.
fn write(path: &Path, mounted: &Path, text: &str) -> io::Result<()> {
    if fs::read(path).is_ok_and(|old| !old.starts_with(HEADER.as_bytes())) {
        return Ok(());
    }
    let copy = fs::read(mounted).map(|bytes| [HEADER.as_bytes(), &bytes].concat());
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(copy.as_deref().unwrap_or(text.as_bytes()))
}
