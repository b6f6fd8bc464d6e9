//! The configurations of brokers, topics, groups and subscriptions to client metrics as `DescribeConfigs` returns them.

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::controller::offsets_topic::PARTITIONS_IN_USE_PREFIX;
use millrace_metadata::topic_config::{self, TopicConfig, TopicConfigDef};

use super::definitions::{self, Definition};
use super::dynamic::{self, UpdateMode};
use super::group_settings::{self, ResourceSetting};
use super::settings::listener_setting;
use super::{BrokerConfig, client_metrics, tls};

/// The source of a value, with the numbers of `DescribeConfigs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigSource {
    /// A topic override.
    Topic = 1,
    /// A dynamic value of this broker.
    DynamicBroker = 2,
    /// A dynamic value of all brokers.
    DynamicDefault = 3,
    /// `server.properties` or `--override`.
    StaticBroker = 4,
    /// The default.
    Default = 5,
    /// A value of a subscription to client metrics.
    ClientMetrics = 7,
    /// A value of a group.
    Group = 8,
}

impl ConfigSource {
    /// The number in the protocol.
    #[must_use]
    pub const fn number(self) -> i8 {
        self as i8
    }
}

/// A setting that determines the value of an entry, or would do so if the synonyms before it were not set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The setting.
    pub name: String,
    /// The value, or `None` if it is secret.
    pub value: Option<String>,
    /// The source of the value.
    pub source: ConfigSource,
}

/// One setting of a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The setting.
    pub name: String,
    /// The value, or `None` if it is null or secret.
    pub value: Option<String>,
    /// Whether clients cannot change it.
    pub read_only: bool,
    /// Whether the value is secret.
    pub sensitive: bool,
    /// The source of the value.
    pub source: ConfigSource,
    /// The synonyms, in order of precedence. The first one is effective.
    pub synonyms: Vec<ConfigSynonym>,
    /// The number of the type (KIP-569); 0 means unknown.
    pub config_type: i8,
    /// The documentation, or `None` if the setting is unknown.
    pub documentation: Option<&'static str>,
}

/// Names of the same setting in different units, in order of precedence.
const UNIT_VARIANTS: &[&[&str]] = &[
    &["log.roll.ms", "log.roll.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
    &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
];

/// Only the first of these settings lists the others as synonyms.
const FLUSH_SYNONYMS: &[&str] = &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"];

/// Describes all settings of the broker, sorted by name.
#[must_use]
pub fn describe_broker(config: &BrokerConfig) -> Vec<ConfigEntry> {
    let settings = &config.settings;
    let known = definitions::all()
        .filter(|definition| !definition.internal || settings.is_explicit(definition.name))
        .map(|definition| {
            let synonyms = broker_synonyms(config, definition.name);
            broker_entry(definition.name, settings.display_value(definition), synonyms)
        });
    let overrides = settings.overrides();
    let dynamic = overrides.broker.iter().chain(&*overrides.default);
    let set = settings.unknown().chain(dynamic.map(|(name, value)| (&**name, &**value)));
    let others: BTreeSet<&str> =
        set.map(|(name, _)| name).filter(|name| definitions::find(name).is_none()).collect();
    let others = others.into_iter().map(|name| {
        let synonyms = broker_synonyms(config, name);
        let value = synonyms.first().and_then(|first| first.value.clone());
        broker_entry(name, value, synonyms)
    });
    let mut entries: Vec<ConfigEntry> = known.chain(others).collect();
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    entries
}

/// Describes the dynamic values of all brokers, sorted by name.
#[must_use]
pub fn describe_broker_defaults(config: &BrokerConfig) -> Vec<ConfigEntry> {
    let values = config.settings.overrides().default.iter();
    let entries = values.map(|(name, value)| {
        let is_sensitive = is_sensitive(name);
        let value = (!is_sensitive).then(|| value.clone());
        let source = ConfigSource::DynamicDefault;
        let synonym = ConfigSynonym { name: name.clone(), value: value.clone(), source };
        broker_entry(name, value, vec![synonym])
    });
    entries.collect()
}

fn broker_entry(name: &str, value: Option<String>, synonyms: Vec<ConfigSynonym>) -> ConfigEntry {
    let definition = dynamic::find(base_name(name));
    ConfigEntry {
        name: name.to_owned(),
        value,
        read_only: dynamic::update_mode(base_name(name)) == UpdateMode::ReadOnly,
        sensitive: is_sensitive(name),
        source: synonyms.first().map_or(ConfigSource::Default, |first| first.source),
        synonyms,
        config_type: definition.map_or(0, |definition| definition.config_type.number()),
        documentation: definition.map(|definition| definition.doc),
    }
}

/// A setting that can change for a listener has the definition of the setting without the prefix.
fn base_name(name: &str) -> &str {
    let is_own = |base: &&str| {
        tls::is_tls_setting(base)
            || super::quotas::LISTENER_LIMITS.contains(base)
            || dynamic::without_effect(base).is_some()
    };
    listener_setting(name).filter(is_own).unwrap_or(name)
}

/// Whether the value of a broker's setting must be neither shown nor uploaded. That of an unknown setting could be a secret.
#[must_use]
pub fn is_sensitive(name: &str) -> bool {
    !name.starts_with(PARTITIONS_IN_USE_PREFIX)
        && dynamic::find(base_name(name)).is_none_or(Definition::is_sensitive)
}

/// Names that set the same value as `name`, in order of precedence, including itself.
pub(super) fn synonym_names<'a>(name: &'a &'a str) -> &'a [&'a str] {
    match UNIT_VARIANTS.iter().find(|family| family.contains(name)) {
        Some(family) => family,
        None if *name == FLUSH_SYNONYMS[0] => FLUSH_SYNONYMS,
        None => std::slice::from_ref(name),
    }
}

/// The synonyms of a broker setting. As in Kafka, the list is empty if only another name of the setting is set.
fn broker_synonyms(config: &BrokerConfig, name: &str) -> Vec<ConfigSynonym> {
    let names = synonym_names(&name);
    let settings = &config.settings;
    let overrides = settings.overrides();
    let text = |name: &str, source| match source {
        ConfigSource::DynamicBroker => overrides.broker.get(name).cloned(),
        ConfigSource::DynamicDefault => overrides.default.get(name).cloned(),
        ConfigSource::StaticBroker => settings.configured(name).map(ToOwned::to_owned),
        ConfigSource::Default => definitions::find(name)?.default_value().text(),
        ConfigSource::Topic | ConfigSource::ClientMetrics | ConfigSource::Group => None,
    };
    let sources = [
        ConfigSource::DynamicBroker,
        ConfigSource::DynamicDefault,
        ConfigSource::StaticBroker,
        ConfigSource::Default,
    ];
    let synonyms = sources.into_iter().flat_map(|source| {
        names.iter().filter_map(move |name| {
            let value = Some(text(name, source)?).filter(|_| !is_sensitive(name));
            Some(ConfigSynonym { name: (*name).to_owned(), value, source })
        })
    });
    synonyms.skip_while(|synonym| synonym.name != name).collect()
}

/// Describes all settings of a topic with these overrides, sorted by name.
#[must_use]
pub fn describe_topic(
    config: &BrokerConfig,
    overrides: &BTreeMap<String, String>,
) -> Vec<ConfigEntry> {
    describe_topic_settings(config, overrides, &|_| true)
}

/// The same for the wanted settings.
#[must_use]
pub fn describe_topic_settings(
    config: &BrokerConfig,
    overrides: &BTreeMap<String, String>,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Vec<ConfigEntry> {
    let (topic, _ignored) = TopicConfig::parse_lenient(overrides, &config.topic_defaults);
    let shown = topic_config::DEFINITIONS
        .iter()
        .filter(|def| is_wanted(def.name) && (!def.internal || overrides.contains_key(def.name)));
    shown.map(|def| topic_entry(config, overrides, &topic, def)).collect()
}

fn topic_entry(
    config: &BrokerConfig,
    overrides: &BTreeMap<String, String>,
    topic: &TopicConfig,
    def: &'static TopicConfigDef,
) -> ConfigEntry {
    // Parse the override itself, so that a list keeps its order.
    let own = overrides.get(def.name).and_then(|text| def.parse(text).ok()?.text());
    let value = own.clone().or_else(|| topic.get(def.name)?.text());
    let from_topic = own.map(|value| ConfigSynonym {
        name: def.name.to_owned(),
        value: Some(value),
        source: ConfigSource::Topic,
    });
    let from_broker =
        def.synonyms.first().map(|(name, _)| broker_synonyms(config, name)).unwrap_or_default();
    let synonyms: Vec<ConfigSynonym> = from_topic.into_iter().chain(from_broker).collect();
    ConfigEntry {
        name: def.name.to_owned(),
        value,
        read_only: false,
        sensitive: false,
        source: synonyms.first().map_or(ConfigSource::Default, |first| first.source),
        synonyms,
        config_type: def.config_type.number(),
        documentation: Some(def.doc),
    }
}

/// Describes all settings of a group with these overrides.
#[must_use]
pub fn describe_group(
    config: &BrokerConfig,
    overrides: &BTreeMap<String, String>,
) -> Vec<ConfigEntry> {
    let internal = group_settings::INTERNAL.iter().filter(|it| overrides.contains_key(it.name));
    let entry = |setting: &ResourceSetting| {
        let (value, synonyms) = match group_settings::broker_synonym(setting.name) {
            Some(broker) => {
                (config.settings.display_value(broker), broker_synonyms(config, broker.name))
            }
            None => {
                let value = Some(setting.default.to_owned());
                let (name, source) = (setting.name.to_owned(), ConfigSource::Default);
                (value.clone(), vec![ConfigSynonym { name, value, source }])
            }
        };
        resource_entry(setting, overrides, ConfigSource::Group, value, synonyms)
    };
    group_settings::PUBLIC.iter().chain(internal).map(entry).collect()
}

/// Describes all settings of a subscription to client metrics that has these values.
#[must_use]
pub fn describe_client_metrics(values: &BTreeMap<String, String>) -> Vec<ConfigEntry> {
    let entry = |setting: &ResourceSetting| {
        let default = Some(setting.default.to_owned());
        resource_entry(setting, values, ConfigSource::ClientMetrics, default, Vec::new())
    };
    client_metrics::SETTINGS.iter().map(entry).collect()
}

/// `value` and `synonyms` are those without the resource's own value, which takes precedence and has this `source`.
fn resource_entry(
    setting: &ResourceSetting,
    own: &BTreeMap<String, String>,
    source: ConfigSource,
    mut value: Option<String>,
    mut synonyms: Vec<ConfigSynonym>,
) -> ConfigEntry {
    let name = setting.name.to_owned();
    if let Some(text) = own.get(&name) {
        value = setting.parse(text).map_or_else(|_| Some(text.clone()), |parsed| parsed.text());
        synonyms.insert(0, ConfigSynonym { name: name.clone(), value: value.clone(), source });
    }
    ConfigEntry {
        name,
        value,
        read_only: false,
        sensitive: false,
        source: synonyms.first().map_or(ConfigSource::Default, |first| first.source),
        synonyms,
        config_type: setting.config_type.number(),
        documentation: Some(setting.doc),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{HostEnvironment, document, load};
    use super::*;

    fn start(text: &str) -> BrokerConfig {
        let environment = HostEnvironment { cores: 1, host_name: None };
        load(text.as_bytes(), &[], &environment).expect("starts").config
    }

    fn entry<'a>(entries: &'a [ConfigEntry], name: &str) -> &'a ConfigEntry {
        entries.iter().find(|entry| entry.name == name).expect("listed")
    }

    fn synonyms(entry: &ConfigEntry) -> Vec<(&str, Option<&str>, i8)> {
        let synonyms = entry.synonyms.iter();
        synonyms.map(|s| (s.name.as_str(), s.value.as_deref(), s.source.number())).collect()
    }

    #[test]
    fn brokers_are_described() {
        let config = start(
            "num.partitions= 4\nssl.key.password=hunter2\nlog.roll.hours=2\nmy.key=hunter2\nnode.id=5\n",
        );
        let entries = describe_broker(&config);
        let partitions = entry(&entries, "num.partitions");
        assert_eq!(
            (partitions.value.as_deref(), partitions.source),
            (Some("4"), ConfigSource::StaticBroker)
        );
        assert_eq!(
            synonyms(partitions),
            [("num.partitions", Some("4"), 4), ("num.partitions", Some("1"), 5)]
        );
        assert_eq!((partitions.config_type, partitions.read_only), (3, true));
        let io = entry(&entries, "num.io.threads");
        assert_eq!(
            (io.value.as_deref(), io.source, io.documentation.is_some()),
            (Some("8"), ConfigSource::Default, true)
        );
        let password = entry(&entries, "ssl.key.password");
        assert!(password.sensitive && password.value.is_none());
        assert_eq!(synonyms(password), [("ssl.key.password", None, 4)]);
        let roll = entry(&entries, "log.roll.ms");
        assert_eq!((roll.value.as_deref(), roll.source), (None, ConfigSource::Default));
        assert_eq!(synonyms(roll), []);
        let unknown = entry(&entries, "my.key");
        assert!(unknown.sensitive && unknown.value.is_none() && unknown.config_type == 0);
        assert_eq!(entry(&entries, "broker.id").value.as_deref(), Some("5"));
        let flush = entry(&entries, "log.flush.interval.ms");
        assert_eq!(synonyms(flush), [], "as in Kafka: its own name has neither value nor default");
        assert!(
            !entries.iter().any(|entry| entry.name == "unstable.api.versions.enable"),
            "internal"
        );
        assert!(entries.is_sorted_by_key(|entry| &entry.name));
        assert!(!format!("{entries:?}").contains("hunter2"));
        assert!(!document::properties(&config).contains("hunter2"));
    }

    #[test]
    fn topics_are_described() {
        let config = start("log.segment.bytes=2097152\nlog.retention.hours=2\n");
        let overrides = BTreeMap::from([
            ("segment.bytes".to_owned(), "1048576".to_owned()),
            ("cleanup.policy".to_owned(), " delete, compact ".to_owned()),
        ]);
        let entries = describe_topic(&config, &overrides);
        let wanted = describe_topic_settings(&config, &overrides, &|name| name == entries[3].name);
        assert_eq!(wanted, entries[3..4]);
        let segment = entry(&entries, "segment.bytes");
        assert_eq!(
            (segment.value.as_deref(), segment.source),
            (Some("1048576"), ConfigSource::Topic)
        );
        assert_eq!(
            synonyms(segment),
            [
                ("segment.bytes", Some("1048576"), 1),
                ("log.segment.bytes", Some("2097152"), 4),
                ("log.segment.bytes", Some("1073741824"), 5),
            ]
        );
        assert_eq!((segment.config_type, segment.read_only, segment.sensitive), (3, false, false));
        assert_eq!(entry(&entries, "cleanup.policy").value.as_deref(), Some("delete,compact"));
        let retention = entry(&entries, "retention.ms");
        assert_eq!(retention.value.as_deref(), Some("7200000"));
        assert_eq!(
            (retention.source, synonyms(retention)),
            (ConfigSource::Default, vec![]),
            "as in Kafka"
        );
        let throttled = entry(&entries, "leader.replication.throttled.replicas");
        assert_eq!(throttled.value.as_deref(), Some(""));
        assert!(entries.is_sorted_by_key(|entry| &entry.name));
        assert_eq!(entries.len(), 33);
        let bad = BTreeMap::from([("no".to_owned(), String::new())]);
        let describe = |overrides| describe_topic(&config, overrides);
        assert_eq!(describe(&bad), describe(&BTreeMap::new()));
    }
}
