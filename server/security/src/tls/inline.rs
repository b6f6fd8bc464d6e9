//! Replaces the files of stores by PEM text, for settings that another machine uses.

use std::collections::BTreeMap;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::settings::{CHAIN, KEY, KEY_PASSWORD, KEY_STORE, StoreNames, TRUST_STORE, TRUSTED};
use super::{TlsError, TlsSettings};

/// Puts the contents of the stores into the settings, if this machine has their files. Keys are not encrypted then.
///
/// # Errors
/// If a store cannot be used, or has several keys.
pub fn inline_stores(values: &mut BTreeMap<String, String>) -> Result<(), TlsError> {
    if let Some(settings) = take_store(values, TRUST_STORE, None)? {
        values.insert(
            TRUSTED.to_owned(),
            certificates(&settings.load()?.trusted.unwrap_or_default()),
        );
    }
    if let Some(settings) = take_store(values, KEY_STORE, Some(KEY_PASSWORD))? {
        let [(key, chain)] = &settings.decode_keys(&settings.read_files()?, Ok)?[..] else {
            return Err(TlsError::new(
                KEY_STORE.location,
                "it has several keys: use a store with one",
            ));
        };
        let label = match key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        values.insert(KEY.to_owned(), section(label, key.secret_der()));
        values.insert(CHAIN.to_owned(), certificates(chain));
    }
    Ok(())
}

fn take_store(
    values: &mut BTreeMap<String, String>,
    names: StoreNames,
    further: Option<&str>,
) -> Result<Option<TlsSettings>, TlsError> {
    if !values.get(names.location).is_some_and(|path| Path::new(path.trim_ascii()).exists()) {
        return Ok(None);
    }
    // Refuses a store that is given in both ways.
    TlsSettings::read(&|name| values.get(name).cloned())?;
    let names = [names.location, names.password, names.kind].into_iter().chain(further);
    let own: BTreeMap<_, _> = names.filter_map(|name| values.remove_entry(name)).collect();
    TlsSettings::read(&|name| own.get(name).cloned()).map(Some)
}

fn certificates(list: &[CertificateDer<'_>]) -> String {
    list.iter().map(|der| section("CERTIFICATE", der)).collect()
}

fn section(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64_STANDARD.encode(der))
}
