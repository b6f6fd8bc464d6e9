//! Validates the settings of `server.properties` and `--override` against the table of definitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_formats::deprecated::{self, Place};
use millrace_metadata::broker_config::BrokerOverrides;
use millrace_metadata::configs::ConfigMap;
use millrace_metadata::topic_config;
use millrace_metadata::topic_config::value::{ConfigType, ConfigValue};

use super::controller::Mode;
use super::definitions::{self, Definition, Status};
use super::describe::synonym_names;
use super::dynamic;
use super::jaas_source::JaasFile;
use super::login_source::Origin;
use super::properties::Property;
use super::suggest::nearest;
use super::{Notice, Problem, groups, tiering};

#[derive(Debug, Clone, PartialEq)]
struct Setting {
    value: ConfigValue,
    /// The configured text, if there is one.
    explicit: Option<String>,
}

/// The values of all defined settings, the unknown settings, and the dynamic values that override them.
#[derive(Debug, Clone, PartialEq)]
pub struct Settings {
    known: BTreeMap<&'static str, Setting>,
    unknown: BTreeMap<String, String>,
    overrides: BrokerOverrides,
    pub(super) jaas_file: JaasFile,
    pub(super) origin: Arc<Origin>,
}

pub(super) struct ParsedSettings {
    pub(super) settings: Settings,
    pub(super) notices: Vec<Notice>,
    pub(super) problems: Vec<Problem>,
}

/// Applies `properties` and then `overrides`. If a key occurs several times, the last value is used.
pub(super) fn read(properties: &[Property], overrides: &[(String, String)]) -> ParsedSettings {
    let defaults = definitions::all().map(|definition| {
        let value = definition.default_value();
        (definition.name, Setting { value, explicit: None })
    });
    let settings = Settings {
        known: defaults.collect(),
        unknown: BTreeMap::new(),
        overrides: BrokerOverrides::default(),
        jaas_file: JaasFile::default(),
        origin: Arc::default(),
    };
    let mut read = ParsedSettings { settings, notices: Vec::new(), problems: Vec::new() };

    let mut written: BTreeMap<&str, (&str, u32)> = BTreeMap::new();
    for property in properties {
        let new = (property.value.as_str(), property.line);
        if let Some((_, line)) = written.insert(read.current_name(&property.key), new) {
            let message = format!(
                "set on line {line} and again on line {}; the last value is used",
                property.line
            );
            read.notices.push(Notice::warning(&property.key, message));
        }
    }
    let mut values: BTreeMap<&str, &str> =
        written.into_iter().map(|(key, (value, _))| (key, value)).collect();
    values.extend(overrides.iter().map(|(key, value)| (read.current_name(key), value.as_str())));

    let mut unknown = Vec::new();
    for (key, text) in values {
        match definitions::find(key) {
            Some(definition) => read.apply(definition, key, text),
            None => unknown.push((key, text)),
        }
    }
    // These come last, because defined settings name the prefixes of plugins.
    for (key, text) in unknown {
        read.apply_unknown(key, text);
    }
    tiering::enable_by_store(&mut read.settings);
    groups::reconcile(&mut read.settings, &mut read.notices);
    read.settings.unify_broker_id();
    read.note_other_modes();
    read
}

impl ParsedSettings {
    /// Returns the replacement of a deprecated name, with one warning however often it is used, and any other name as it is.
    fn current_name<'k>(&mut self, key: &'k str) -> &'k str {
        let Some(name) = deprecated::replacement(Place::Setting, key) else { return key };
        let notice = Notice::warning(key, deprecated::warning(("this setting", name)));
        if !self.notices.contains(&notice) {
            self.notices.push(notice);
        }
        name
    }

    fn apply(&mut self, definition: &'static Definition, key: &str, text: &str) {
        let Ok(value) = definition.parse(text) else { return self.reject(definition, key, text) };
        let is_default = value == definition.default_value()
            || (definition.default.is_none() && text.trim_ascii().is_empty());
        match definition.status {
            Status::Supported | Status::Cluster(_) | Status::Controller(_) => {}
            Status::Ignored(why) => self.note_no_effect(key, why),
            Status::Unsupported(_) | Status::Refused(_) if is_default => {}
            Status::Unsupported(why) => self.notices.push(Notice::warning(
                key,
                format!("millrace does not support this Kafka setting: {why}"),
            )),
            Status::Refused(why) => {
                self.problems.push(Problem::new(
                    key,
                    text,
                    format!("this setting is not supported, because {why}: remove it to start without it"),
                ));
                return;
            }
        }
        let setting = Setting { value, explicit: Some(text.to_owned()) };
        self.settings.known.insert(definition.name, setting);
    }

    fn note_no_effect(&mut self, key: &str, why: &str) {
        self.notices.push(Notice::info(key, format!("this setting has no effect: {why}")));
    }

    /// Remarks on the settings that only other kinds of process use.
    fn note_other_modes(&mut self) {
        let mode = Mode::of(&self.settings);
        for definition in definitions::all() {
            let why = match definition.status {
                Status::Cluster(why) if mode == Mode::Single => why,
                Status::Controller(why) if !mode.has_controller() => why,
                _ => continue,
            };
            if self.settings.is_explicit(definition.name) {
                self.note_no_effect(definition.name, why);
            }
        }
    }

    fn reject(&mut self, definition: &Definition, key: &str, text: &str) {
        let shown = if definition.is_sensitive() { "[hidden]" } else { text };
        let message = format!("it must be {}", definition.allowed());
        self.problems.push(Problem::new(key, shown, message));
    }

    fn apply_unknown(&mut self, key: &str, text: &str) {
        if is_pem_line(key) {
            let message = "a line is not a setting, and may be part of a private key: end each line of PEM text with a backslash";
            return self.notices.push(Notice::warning("[hidden]", message));
        }
        self.settings.unknown.insert(key.to_owned(), text.to_owned());
        if super::authorizer::SETTINGS.contains(&key) || tiering::is_of_plugin(&self.settings, key)
        {
            return;
        }
        let outside = definitions::UNSUPPORTED_SETTINGS.iter().find(|(name, _)| *name == key);
        let prefix =
            definitions::UNSUPPORTED_PREFIXES.iter().find(|(prefix, _)| key.starts_with(prefix));
        if let Some((_, why)) = outside.or(prefix) {
            let message = format!("millrace does not support this Kafka setting: {why}");
            self.notices.push(Notice::warning(key, message));
        } else if let Some(base) = listener_setting(key) {
            self.apply_listener_setting(key, text, base);
        } else {
            self.notices.push(Notice::warning(key, unknown_setting_message(key)));
        }
    }

    /// Handles `listener.name.<listener>.<setting>`, a setting for a single listener.
    fn apply_listener_setting(&mut self, key: &str, text: &str, base: &str) {
        // Settings of a SASL mechanism are prefixed with its name: `scram-sha-256.sasl.jaas.config`.
        let plain = base.split_once('.').map_or("", |(_, rest)| rest);
        let Some(definition) = definitions::find(base).or_else(|| definitions::find(plain)) else {
            return self.notices.push(Notice::warning(key, unknown_setting_message(base)));
        };
        if definition.parse(text).is_err() {
            return self.reject(definition, key, text);
        }
        if super::quotas::LISTENER_LIMITS.contains(&base)
            || super::sasl::is_sasl_setting(key)
            || super::tls::is_tls_setting(base)
        {
            return;
        }
        let message = "millrace does not support this setting for a single listener";
        self.notices.push(Notice::warning(key, message));
    }
}

/// Whether a name is a line of base64, which a missing backslash has separated from its setting.
fn is_pem_line(key: &str) -> bool {
    const CHARS_MIN: usize = 32;
    key.len() >= CHARS_MIN
        && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte))
        && key.bytes().any(|byte| byte.is_ascii_uppercase())
}

/// The prefix of the settings of a single listener.
pub(super) fn listener_prefix(listener: &str) -> String {
    format!("listener.name.{}.", listener.to_lowercase())
}

/// Returns `<setting>` of `listener.name.<listener>.<setting>`.
pub(super) fn listener_setting(key: &str) -> Option<&str> {
    let (listener, base) = key.strip_prefix("listener.name.")?.split_once('.')?;
    (!listener.is_empty() && !base.is_empty()).then_some(base)
}

/// The warning about an unknown setting, with a suggestion if there is a similar name.
fn unknown_setting_message(key: &str) -> String {
    if let Some(def) = topic_config::definition(key)
        && let Some((synonym, _)) = def.synonyms.first()
    {
        return format!(
            "this topic setting has no effect in the broker's configuration; did you mean {synonym}?"
        );
    }
    let names = definitions::all().filter(|d| !d.internal).map(|definition| definition.name);
    match nearest(key, names.chain(super::authorizer::SETTINGS)) {
        Some(name) => format!("unknown setting; did you mean {name}?"),
        None => "unknown setting".to_owned(),
    }
}

impl Settings {
    /// `broker.id` is an old name of `node.id`: if only one of them is set, the other gets the same value.
    fn unify_broker_id(&mut self) {
        let source = if self.is_explicit("node.id") { "node.id" } else { "broker.id" };
        let other = if source == "node.id" { "broker.id" } else { "node.id" };
        if self.is_explicit(source) && !self.is_explicit(other) {
            let setting = self.known[source].clone();
            self.known.insert(other, setting);
        } else if !self.is_explicit(source) {
            let value = self.value("node.id").clone();
            self.known.insert("broker.id", Setting { value, explicit: None });
        }
    }

    /// The settings with dynamic values instead of those that are in effect now. Invalid ones have no effect: they can only
    /// come from the metadata log of a Kafka cluster.
    pub(super) fn with_overrides(&self, overrides: &BrokerOverrides) -> Self {
        let mut settings = self.clone();
        let mut apply = |values: &ConfigMap, is_default| {
            let mut valid = ConfigMap::new();
            for (name, text) in values {
                if let Ok(value) = dynamic::parse(name, text, is_default) {
                    settings.override_value(name, value);
                    valid.insert(name.clone(), text.clone());
                }
            }
            Arc::new(valid)
        };
        let default = apply(&overrides.default, true);
        let broker = apply(&overrides.broker, false);
        settings.overrides = BrokerOverrides { broker, default };
        settings
    }

    /// Sets a dynamic value. It also replaces values in other units, even in smaller ones.
    fn override_value(&mut self, name: &str, value: Option<ConfigValue>) {
        let (Some(definition), Some(value)) = (definitions::find(name), value) else { return };
        let others =
            synonym_names(&definition.name).iter().filter_map(|name| definitions::find(name));
        for other in others {
            self.replace_value(other, other.default_value());
        }
        self.replace_value(definition, value);
    }

    fn replace_value(&mut self, definition: &'static Definition, value: ConfigValue) {
        if let Some(setting) = self.known.get_mut(definition.name) {
            setting.value = value;
        }
    }

    /// The settings of a listener: those with its prefix replace the others.
    pub(super) fn for_listener(&self, listener: &str) -> Self {
        self.clone().with_prefix(&listener_prefix(listener))
    }

    /// The settings of a SASL mechanism on a listener.
    pub(super) fn for_mechanism(&self, listener: &str, mechanism: &str) -> Self {
        let prefix = format!("{}{}.", listener_prefix(listener), mechanism.to_lowercase());
        self.for_listener(listener).with_prefix(&prefix)
    }

    /// Dynamic values come last. Invalid values have been reported when they were read.
    fn with_prefix(mut self, prefix: &str) -> Self {
        for (key, text) in self.unknown.iter().chain(self.overrides.broker.iter()) {
            if let Some(definition) = key.strip_prefix(prefix).and_then(definitions::find)
                && let Ok(value) = definition.parse(text)
            {
                self.known.insert(definition.name, Setting { value, explicit: Some(text.clone()) });
            }
        }
        self
    }

    /// Replaces the default of a setting that the user has not configured.
    pub(super) fn set_default(&mut self, name: &'static str, value: ConfigValue) {
        self.known.insert(name, Setting { value, explicit: None });
    }

    /// The dynamic values that are in effect.
    #[must_use]
    pub const fn overrides(&self) -> &BrokerOverrides {
        &self.overrides
    }

    /// Whether the user has configured the setting.
    #[must_use]
    pub fn is_explicit(&self, name: &str) -> bool {
        self.explicit(name).is_some()
    }

    /// The text of a defined setting in `server.properties` or `--override`.
    #[must_use]
    pub fn explicit(&self, name: &str) -> Option<&str> {
        self.known.get(name)?.explicit.as_deref()
    }

    /// The text of any setting in `server.properties` or `--override`, which may be secret.
    pub(super) fn configured(&self, name: &str) -> Option<&str> {
        self.explicit(name).or_else(|| self.unknown.get(name).map(String::as_str))
    }

    /// Unknown settings with their values, which may be secret.
    pub fn unknown(&self) -> impl Iterator<Item = (&str, &str)> {
        self.unknown.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The value of a defined setting.
    ///
    /// # Panics
    /// If there is no setting with this name.
    #[must_use]
    pub fn value(&self, name: &str) -> &ConfigValue {
        &self.known.get(name).expect("the setting is defined").value
    }

    /// The value as text, or `None` if it is null or secret.
    #[must_use]
    pub fn display_value(&self, definition: &Definition) -> Option<String> {
        match definition.config_type {
            ConfigType::Password => None,
            _ => self.value(definition.name).text(),
        }
    }

    pub(super) fn display_text(&self, name: &str) -> String {
        self.value(name).text().unwrap_or_default()
    }

    pub(super) fn boolean(&self, name: &str) -> bool {
        self.boolean_or_null(name).expect("a boolean setting with a default")
    }

    pub(super) fn boolean_or_null(&self, name: &str) -> Option<bool> {
        match self.value(name) {
            ConfigValue::Boolean(value) => Some(*value),
            _ => None,
        }
    }

    pub(super) fn integer(&self, name: &str) -> i64 {
        self.value(name).integer().expect("an integer setting with a default")
    }

    /// The value of an integer setting, with negative values as 0.
    pub(super) fn count(&self, name: &str) -> u64 {
        u64::try_from(self.integer(name)).unwrap_or(0)
    }

    pub(super) fn count_u32(&self, name: &str) -> u32 {
        u32::try_from(self.count(name)).unwrap_or(u32::MAX)
    }

    /// The value of an integer setting, or `None` if it is null or negative, which means "no limit" or "not set".
    pub(super) fn limit(&self, name: &str) -> Option<u64> {
        u64::try_from(self.value(name).integer()?).ok()
    }

    pub(super) fn double(&self, name: &str) -> f64 {
        match self.value(name) {
            ConfigValue::Double(value) => *value,
            _ => 0.0,
        }
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        match self.value(name) {
            ConfigValue::Text(text) => Some(text),
            _ => None,
        }
    }

    pub(super) fn list(&self, name: &str) -> &[String] {
        match self.value(name) {
            ConfigValue::List(items) => items,
            _ => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_a_private_key_are_not_shown_as_unknown_settings() {
        let line = "MC4CAQAwBQYDK2VwBCIEIExample+Example/ExampleExampleExampleExampl";
        let parsed = read(&[], &[(line.to_owned(), String::new())]);
        assert_eq!((parsed.notices.len(), parsed.settings.unknown().count()), (1, 0));
        assert!(!parsed.notices[0].to_string().contains(line));
    }
}
