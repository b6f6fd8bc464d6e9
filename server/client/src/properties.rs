//! Client settings from a properties file and the command line.
//!
//! Each part of a program takes the settings that it implements. It can refuse what is left over.

use std::collections::BTreeMap;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use millrace_formats::config_providers::{PROVIDERS, Providers};
use millrace_formats::text::properties;
use millrace_formats::user_file::{self, FileFormat};

/// A setting is invalid or not supported, or its file cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SettingError(pub String);

/// The settings that have not been taken yet.
#[derive(Debug, Default)]
pub struct ClientProperties {
    settings: BTreeMap<String, String>,
    /// Why a reference in a setting cannot be resolved. That is an error only if the setting is needed.
    unresolved: BTreeMap<String, String>,
    /// The first of these that was needed.
    failure: Option<String>,
}

impl ClientProperties {
    /// Takes settings literally, without resolving references.
    pub fn literal(settings: BTreeMap<String, String>) -> Self {
        Self { settings, ..Self::default() }
    }

    /// Takes all settings.
    pub fn take_all(mut self) -> Result<BTreeMap<String, String>, SettingError> {
        if let Some(key) = self.unresolved.keys().next().cloned() {
            self.take(&key);
        }
        self.check_references().map(|()| self.settings)
    }

    /// Reads `file`, and then the `key=value` pairs, which take precedence. References to `config.providers` are resolved.
    pub fn load(file: Option<&Path>, pairs: &[String]) -> Result<Self, SettingError> {
        let mut settings = BTreeMap::new();
        if let Some(path) = file {
            let unreadable = |reason: &dyn std::error::Error| {
                SettingError(format!("cannot read {}: {reason}", path.display()))
            };
            let text = user_file::read(path, FileFormat::Properties)
                .map_err(|error| unreadable(&error))?;
            let parsed = properties::parse(text.as_bytes()).map_err(|error| unreadable(&error))?;
            settings.extend(parsed.into_iter().map(|property| (property.key, property.value)));
        }
        for pair in pairs {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            settings.insert(key.to_owned(), value.to_owned());
        }
        let providers = Providers::declared(&settings);
        let mut properties = Self::default();
        settings.retain(|key, _| key != PROVIDERS && !key.starts_with("config.providers."));
        for (key, text) in settings {
            let resolved = providers.resolve(&text);
            if let Some(error) = resolved.errors.first() {
                properties.unresolved.insert(key, error.clone());
            } else {
                properties.settings.insert(key, resolved.value.unwrap_or(text));
            }
        }
        Ok(properties)
    }

    /// Replaces a setting by the value of a flag, if that was given.
    pub fn override_with(&mut self, key: &str, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.unresolved.remove(key);
            self.settings.insert(key.to_owned(), value.to_string());
        }
    }

    /// Takes a setting as it is written.
    pub fn take(&mut self, key: &str) -> Option<String> {
        if let Some(cause) = self.unresolved.remove(key) {
            self.failure.get_or_insert(format!("{key}: {cause}"));
        }
        self.settings.remove(key)
    }

    /// Takes a name. Kafka's clients ignore white space around it.
    pub fn take_name(&mut self, key: &str) -> Option<String> {
        self.take(key).map(|text| text.trim_ascii().to_owned())
    }

    /// Takes a setting that has no effect, so its references need not resolve. Returns whether it was there.
    pub fn discard(&mut self, key: &str) -> bool {
        self.unresolved.remove(key).or(self.settings.remove(key)).is_some()
    }

    /// Fails if a setting was taken whose reference to a provider cannot be resolved.
    pub fn check_references(&self) -> Result<(), SettingError> {
        self.failure.clone().map_or(Ok(()), |text| Err(SettingError(text)))
    }

    /// The settings that have not been taken.
    pub fn remaining(&self) -> impl Iterator<Item = &str> {
        self.settings.keys().chain(self.unresolved.keys()).map(String::as_str)
    }

    /// Takes an integer that is not negative.
    pub fn take_number<T: FromStr>(&mut self, key: &str) -> Result<Option<T>, SettingError> {
        let Some(text) = self.take(key) else { return Ok(None) };
        match text.trim().parse() {
            Ok(number) if !text.contains('-') => Ok(Some(number)),
            _ => Err(SettingError(format!(
                "{key}={text} is invalid: expected an integer that is neither negative nor too large"
            ))),
        }
    }

    /// Takes a time in milliseconds.
    pub fn take_millis(&mut self, key: &str) -> Result<Option<Duration>, SettingError> {
        Ok(self.take_number(key)?.map(Duration::from_millis))
    }

    /// Takes `true` or `false`.
    pub fn take_bool(&mut self, key: &str) -> Result<Option<bool>, SettingError> {
        self.take_choice(key, &[("true", true), ("false", false)])
    }

    /// Takes one of the names in `choices`, in any case, and returns its meaning.
    pub fn take_choice<T: Copy>(
        &mut self,
        key: &str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, SettingError> {
        let Some(text) = self.take(key) else { return Ok(None) };
        let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text.trim()));
        chosen.map(|(_, meaning)| Some(*meaning)).ok_or_else(|| {
            let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
            SettingError(format!("{key}={text} is not supported: use {}", names.join(" or ")))
        })
    }

    /// Takes the settings that say where brokers are. As in Kafka's tools, the addresses on the command line take precedence.
    pub fn discard_addresses(&mut self) -> Result<(), SettingError> {
        self.discard("bootstrap.servers");
        self.take_choice("client.dns.lookup", &[("use_all_dns_ips", ())]).map(drop)
    }

    /// Fails if a setting has not been taken. The message omits the values, which may be passwords.
    pub fn refuse_remaining(self) -> Result<(), SettingError> {
        self.check_references()?;
        let keys: Vec<_> = self.remaining().collect();
        match keys.as_slice() {
            [] => Ok(()),
            [key] => Err(SettingError(format!("the setting {key} is not supported: remove it"))),
            _ => Err(SettingError(format!(
                "the settings {} are not supported: remove them",
                keys.join(", ")
            ))),
        }
    }
}
