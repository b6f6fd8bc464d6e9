//! Bitnami's variables and file names for certificates.

use std::path::PathBuf;

use millrace_formats::user_file::{self, FileFormat};

use super::Bitnami;
use crate::container::variables::Variables;
use crate::listeners::SecurityProtocol;
use crate::settings::{Settings, listener_prefix};

const TYPE: &str = "KAFKA_TLS_TYPE";
const CLIENT_AUTH: &str = "KAFKA_TLS_CLIENT_AUTH";
const TRUST_FILE: &str = "KAFKA_TLS_TRUSTSTORE_FILE";
const PASSWORD: &str = "KAFKA_CERTIFICATE_PASSWORD";

pub(super) const KEY_STORE: &str = "ssl.keystore.location";
pub(super) const TRUST_STORE: &str = "ssl.truststore.location";
pub(super) const KEY: &str = "ssl.keystore.key";
pub(super) const CHAIN: &str = "ssl.keystore.certificate.chain";
pub(super) const TRUSTED: &str = "ssl.truststore.certificates";

pub(super) fn is_variable(name: &str) -> bool {
    [TYPE, CLIENT_AUTH, TRUST_FILE, PASSWORD].contains(&name) || listener_of(name).is_some()
}

/// The listener in `KAFKA_TLS_<LISTENER>_CLIENT_AUTH`.
fn listener_of(name: &str) -> Option<&str> {
    name.strip_prefix("KAFKA_TLS_")?.strip_suffix("_CLIENT_AUTH")
}

pub(super) fn apply(
    bitnami: &Bitnami,
    s: &Settings,
    protocols: &[(String, SecurityProtocol)],
    variables: &mut Variables,
) {
    if bitnami.file.is_some() || !protocols.iter().any(|(_, protocol)| protocol.has_tls()) {
        return bitnami.warn_of_unused(is_variable, "SSL or SASL_SSL", variables);
    }
    // The setting has no effect on listeners with SASL.
    let default =
        protocols.iter().any(|(_, it)| *it == SecurityProtocol::Ssl).then_some("required");
    if let Some(mode) = bitnami.get(CLIENT_AUTH).or(default) {
        variables.imply(CLIENT_AUTH, "ssl.client.auth", mode);
    }
    for (name, mode) in &bitnami.own {
        let Some(listener) = listener_of(name) else { continue };
        if protocols.iter().any(|(known, _)| known == listener) {
            variables.imply(name, &format!("{}ssl.client.auth", listener_prefix(listener)), mode);
        } else {
            variables.refuse(name, &format!("there is no listener {listener}: correct the name of this variable, or remove it"));
        }
    }
    if let Err((name, message)) = apply_stores(bitnami, s, variables) {
        variables.refuse(name, &message);
    }
}

/// Fails with a variable and what is wrong with it.
fn apply_stores(
    bitnami: &Bitnami,
    s: &Settings,
    variables: &mut Variables,
) -> Result<(), (&'static str, String)> {
    let kind = bitnami.get(TYPE).unwrap_or("JKS");
    let is_pem = match kind {
        "JKS" => false,
        "PEM" => true,
        _ => return Err((TYPE, "it must be JKS, which includes PKCS12, or PEM".to_owned())),
    };
    variables.imply(TYPE, "ssl.keystore.type", kind);
    variables.imply(TYPE, "ssl.truststore.type", kind);
    if let Some(password) = bitnami.get(PASSWORD) {
        let of_stores =
            ["ssl.keystore.password", "ssl.truststore.password"].into_iter().filter(|_| !is_pem);
        for key in of_stores.chain(["ssl.key.password"]) {
            variables.imply(PASSWORD, key, password);
        }
    }
    // A file that is missing does not matter if the listeners have settings of their own.
    let find = |name: &str, keys: [&str; 2]| -> Result<Option<PathBuf>, _> {
        if keys.iter().any(|key| s.is_explicit(key)) {
            return Ok(None);
        }
        let path = bitnami.config_file(&format!("certs/{name}"));
        if path.is_none() && !s.unknown().any(|(key, _)| keys.iter().any(|it| key.ends_with(it))) {
            let dir = bitnami.mounted_dir.join("certs");
            return Err((
                TYPE,
                format!(
                    "a listener with TLS needs the file {name} for the type {kind}: mount it in {}",
                    dir.display()
                ),
            ));
        }
        Ok(path)
    };
    if is_pem {
        for (key, name) in [(KEY, "kafka.keystore.key"), (CHAIN, "kafka.keystore.pem")] {
            let Some(path) = find(name, [KEY_STORE, key])? else { continue };
            let text = user_file::read(&path, FileFormat::Properties)
                .map_err(|error| (TYPE, format!("cannot read {}: {error}", path.display())))?;
            variables.imply(&path.display().to_string(), key, text);
        }
    } else if let Some(path) = find("kafka.keystore.jks", [KEY_STORE, KEY])? {
        variables.imply(KEY_STORE, KEY_STORE, path.display().to_string());
    }
    let trusted = match bitnami.get(TRUST_FILE).filter(|_| !s.is_explicit(TRUSTED)) {
        Some(path) => Some(bitnami.copied_file(path).unwrap_or_else(|| path.into())),
        None => find(&format!("kafka.truststore.{}", kind.to_lowercase()), [TRUST_STORE, TRUSTED])?,
    };
    if let Some(path) = trusted {
        variables.imply(TRUST_STORE, TRUST_STORE, path.display().to_string());
    }
    Ok(())
}
