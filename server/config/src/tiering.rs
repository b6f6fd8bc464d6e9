//! The settings of tiered storage.
//!
//! Releases without tiered storage start with any of them. So a value that cannot be honoured does not prevent the start: the broker
//! then has no store, and refuses tiered topics.

use millrace_metadata::controller::internal_topics::InternalTopicConfig;
use millrace_metadata::topic_config::TopicConfig;
use millrace_metadata::topic_config::value::ConfigValue;
use millrace_store::config::{PLUGIN_CLASS, StoreConfig, without_secret};
use millrace_tiering::settings::TieringSettings;

use super::controller::Mode;
use super::settings::Settings;
use super::{BrokerConfig, Notice, Problem, definitions, groups};

const ENABLE: &str = "remote.log.storage.system.enable";
const STORE_CLASS: &str = "remote.log.storage.manager.class.name";
const STORE_PREFIX: &str = "remote.log.storage.manager.impl.prefix";
const METADATA_CLASS: &str = "remote.log.metadata.manager.class.name";
const METADATA_PREFIX: &str = "remote.log.metadata.manager.impl.prefix";
/// The settings of the metadata plugin that have an effect, without their prefix.
const OF_TOPIC: [&str; 3] = [
    "remote.log.metadata.topic.num.partitions",
    "remote.log.metadata.topic.replication.factor",
    "remote.log.metadata.topic.min.isr",
];
/// Tiered storage gets this part of `millrace.memory.bytes`.
const MEMORY_DIVISOR: u64 = 4;

/// Tiered storage on a broker that has a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TieringConfig {
    /// `remote.*`, `rlmm.config.*` and `millrace.tiering.*`.
    pub settings: TieringSettings,
    /// `rsm.config.*`.
    pub store: StoreConfig,
}

impl BrokerConfig {
    /// The part of `millrace.memory.bytes` that tiered storage leaves to all shards together.
    #[doc(hidden)]
    pub fn shard_memory_bytes(&self) -> u64 {
        self.millrace.memory_bytes - self.tiering.as_ref().map_or(0, |it| it.settings.memory_bytes)
    }

    pub(super) const fn set_memory_bytes(&mut self, bytes: u64) {
        self.millrace.memory_bytes = bytes;
        if let Some(tiering) = &mut self.tiering {
            tiering.settings.memory_bytes = bytes / MEMORY_DIVISOR;
        }
    }
}

/// Why a node has no store, although its settings ask for one.
#[must_use]
pub fn refusal(config: &BrokerConfig) -> Option<Problem> {
    config.settings.boolean(ENABLE).then(|| parse(&config.settings)).and_then(Result::err)
}

/// Whether Kafka would pass the setting to one of its two plugins.
pub(super) fn is_of_plugin(s: &Settings, key: &str) -> bool {
    [STORE_PREFIX, METADATA_PREFIX].iter().filter_map(|it| s.text(it)).any(|it| key.starts_with(it))
}

/// Like [`is_of_plugin`], with the default prefixes.
pub(super) fn has_default_prefix(key: &str) -> bool {
    [STORE_PREFIX, METADATA_PREFIX].into_iter().map(default_of).any(|it| key.starts_with(it))
}

/// A store alone turns tiered storage on. A configuration that names a plugin was written for Kafka, where that is not so.
pub(super) fn enable_by_store(s: &mut Settings) {
    let has_store = with_prefix(s, STORE_PREFIX).next().is_some();
    if has_store && !s.is_explicit(ENABLE) && !s.is_explicit(STORE_CLASS) {
        s.set_default(ENABLE, ConfigValue::Boolean(true));
    }
}

/// Reads the settings, and adds those that partitions and controllers need to the defaults of topics.
pub(super) fn read(
    s: &Settings,
    topics: &mut TopicConfig,
    notices: &mut Vec<Notice>,
) -> Option<TieringConfig> {
    if !s.boolean(ENABLE) {
        let first = s.unknown().find(|(key, _)| is_of_plugin(s, key));
        let message = format!("tiered storage is off, because {ENABLE} is not true");
        notices.extend(first.map(|(key, _)| Notice::warning(without_secret(key), message)));
        return None;
    }
    // As in Kafka, this setting alone lets a controller accept tiered topics. Only a restore uses its store.
    if Mode::of(s) == Mode::Controller {
        topics.has_store = true;
        return parse(s).ok();
    }
    match parse(s) {
        Ok(config) => {
            topics.has_store = true;
            topics.tiering_roll_ms = s.integer("millrace.tiering.roll.ms");
            note_ignored(s, &config.store, notices);
            Some(config)
        }
        Err(Problem { key, message, .. }) => {
            let message =
                format!("TIERED STORAGE IS OFF, and tiered topics are refused: {message}");
            notices.push(Notice::warning(&key, message));
            None
        }
    }
}

fn parse(s: &Settings) -> Result<TieringConfig, Problem> {
    for (key, known) in [(STORE_CLASS, PLUGIN_CLASS), (METADATA_CLASS, default_of(METADATA_CLASS))]
    {
        if let Some(class) = s.text(key).filter(|class| *class != known) {
            let message = format!(
                "millrace cannot load the plugin {class}, and has only the formats of {known}"
            );
            return Err(Problem::new(key, "", message));
        }
    }
    let values = with_prefix(s, STORE_PREFIX).map(|(key, text)| (key.to_owned(), text.to_owned()));
    let store = StoreConfig::parse(&values.collect())
        .map_err(|error| Problem::new(&full_name(s, STORE_PREFIX, &error.key), "", error.reason))?;
    let rate = |key| s.limit(key).filter(|rate| *rate < i64::MAX.unsigned_abs());
    let settings = TieringSettings {
        memory_bytes: s.count("millrace.memory.bytes") / MEMORY_DIVISOR,
        task_interval_ms: s.count("remote.log.manager.task.interval.ms"),
        uploads_max: groups::size(s, "remote.log.manager.copier.thread.pool.size"),
        deletions_max: groups::size(s, "remote.log.manager.expiration.thread.pool.size"),
        downloads_max: groups::size(s, "remote.log.reader.threads"),
        upload_bytes_per_second: rate("remote.log.manager.copy.max.bytes.per.second"),
        read_bytes_per_second: rate("remote.log.manager.fetch.max.bytes.per.second"),
        fetch_wait_ms: s.count("remote.fetch.max.wait.ms"),
        list_offsets_timeout_ms: s.count("remote.list.offsets.request.timeout.ms"),
        follower_skips_uploaded: s.boolean("follower.fetch.last.tiered.offset.enable"),
        checkpoint_interval_ms: s.count("millrace.tiering.checkpoint.interval.ms"),
        metadata_topic: metadata_topic(s)?,
    };
    Ok(TieringConfig { settings, store })
}

/// By default the topic has as many replicas as the others, so that a small cluster needs no further setting.
fn metadata_topic(s: &Settings) -> Result<InternalTopicConfig, Problem> {
    let [partitions, replicas, in_sync] = OF_TOPIC.map(|name| {
        let key = full_name(s, METADATA_PREFIX, name);
        let Some(text) = s.configured(&key) else { return Ok(None) };
        match text.trim_ascii().parse::<i16>() {
            Ok(count @ 1..) => Ok(Some(count)),
            _ => Err(Problem::new(&key, "", "it must be an integer from 1 to 32767")),
        }
    });
    let usual =
        s.integer("offsets.topic.replication.factor").max(s.integer("default.replication.factor"));
    let replicas = replicas?.unwrap_or(i16::try_from(usual).unwrap_or(i16::MAX));
    let replicas = if Mode::of(s) == Mode::Single { 1 } else { replicas };
    let defaults = TieringSettings::default().metadata_topic;
    Ok(InternalTopicConfig {
        partitions: partitions?.map_or(defaults.partitions, i32::from),
        replication_factor: replicas,
        min_insync_replicas: in_sync?.unwrap_or((replicas - 1).clamp(1, 2)).min(replicas).into(),
        ..defaults
    })
}

fn note_ignored(s: &Settings, store: &StoreConfig, notices: &mut Vec<Notice>) {
    for name in &store.ignored {
        notices.push(Notice::info(&full_name(s, STORE_PREFIX, name), "this setting has no effect"));
    }
    for (name, _) in with_prefix(s, METADATA_PREFIX).filter(|(name, _)| !OF_TOPIC.contains(name)) {
        let key = full_name(s, METADATA_PREFIX, name);
        notices.push(match name.strip_prefix("remote.log.metadata.") {
            Some("topic.retention.ms") => {
                Notice::info(&key, "this setting has no effect: the topic keeps all of its records")
            }
            Some(rest) if rest.ends_with("bootstrap.servers") => {
                Notice::warning(&key, "this setting has no effect: __remote_log_metadata must be in this cluster")
            }
            Some(rest) if !rest.starts_with("topic.") => Notice::info(
                &key,
                "this setting has no effect: brokers use their connections to each other, and retry without a limit",
            ),
            _ => Notice::warning(&key, "unknown setting"),
        });
    }
}

/// The settings of a plugin, without the prefix that the setting `prefix` names.
fn with_prefix<'s>(s: &'s Settings, prefix: &str) -> impl Iterator<Item = (&'s str, &'s str)> {
    let prefix = s.text(prefix);
    s.unknown().filter_map(move |(key, text)| Some((key.strip_prefix(prefix?)?, text)))
}

fn full_name(s: &Settings, prefix: &str, name: &str) -> String {
    s.display_text(prefix) + name
}

fn default_of(name: &str) -> &'static str {
    definitions::find(name).and_then(|it| it.default).expect("the setting has a default")
}
