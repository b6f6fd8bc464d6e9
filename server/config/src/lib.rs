//! The broker's configuration: `server.properties` and `--override`, with Kafka's names and defaults.
//!
//! [`load`] parses and validates the settings, without I/O except for that of configuration providers.
//! It reports all problems at once, and returns remarks about valid settings as
//! [`Notice`]s, which the caller logs.

use std::fmt;
use std::path::Path;

mod active_shards;
pub mod admin;
pub mod authorizer;
pub mod broker_config;
mod cgroup;
mod client_metrics;
pub mod cluster;
#[doc(hidden)]
pub mod console;
pub mod container;
pub mod controller;
pub mod definitions;
#[cfg_attr(doc, doc(hidden))]
pub mod describe;
mod directories;
#[cfg_attr(doc, doc(hidden))]
pub mod document;
#[cfg_attr(doc, doc(hidden))]
pub mod dynamic;
mod file;
mod group_settings;
mod groups;
#[cfg_attr(doc, doc(hidden))]
pub mod initial_users;
mod internal_topic;
mod jaas_source;
#[cfg_attr(doc, doc(hidden))]
pub mod limits;
pub mod listeners;
#[cfg_attr(doc, doc(hidden))]
pub mod log_cleaner;
mod login_source;
#[doc(hidden)]
pub mod open_controller;
#[doc(hidden)]
pub mod overrides;
mod pin_cores;
mod protection;
mod providers;
#[cfg_attr(doc, doc(hidden))]
pub mod quotas;
mod released;
mod replica_counts;
pub mod resource_limits;
pub mod sasl;
pub mod settings;
pub mod share;
#[cfg_attr(doc, doc(hidden))]
pub mod storage;
mod suggest;
pub mod tiering;
pub mod tls;
mod topic_policy;
#[doc(hidden)]
pub mod topology;
pub mod transactions;
mod verification;
#[doc(hidden)]
pub mod zookeeper;

pub use broker_config::BrokerConfig;
pub use millrace_formats::text::properties;
use millrace_formats::user_file::{self, FileFormat};
#[doc(hidden)]
pub use released::root::*;

use self::jaas_source::JaasFile;

/// The severity of a notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Information that needs no action.
    Info,
    /// The setting probably does not do what the user expects.
    Warning,
}

/// A remark about a setting that does not prevent the start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    /// Its severity.
    pub level: Level,
    /// The setting.
    pub key: String,
    /// The remark.
    pub message: String,
}

impl Notice {
    fn info(key: &str, message: impl Into<String>) -> Self {
        Self { level: Level::Info, key: key.to_owned(), message: message.into() }
    }

    fn warning(key: &str, message: impl Into<String>) -> Self {
        Self { level: Level::Warning, key: key.to_owned(), message: message.into() }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.message)
    }
}

/// An invalid setting, which prevents the start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The setting, or the file or command-line option that cannot be read.
    pub key: String,
    /// The configured value; `[hidden]` for secrets.
    pub value: String,
    /// What is wrong, and what is allowed.
    pub message: String,
}

impl Problem {
    fn new(key: &str, value: impl Into<String>, message: impl Into<String>) -> Self {
        Self { key: key.to_owned(), value: value.into(), message: message.into() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.value.is_empty() {
            write!(f, "{}: {}", self.key, self.message)
        } else {
            write!(f, "{}={}: {}", self.key, self.value, self.message)
        }
    }
}

/// The configuration is invalid. `Display` shows every problem on a line of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigErrors {
    /// The problems, at least one.
    pub problems: Vec<Problem>,
    /// Remarks about other settings, such as misspelled names.
    pub notices: Vec<Notice>,
}

impl ConfigErrors {
    fn of_file(name: &str, message: String) -> Self {
        Self { problems: vec![Problem::new(name, "", message)], notices: Vec::new() }
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid configuration:")?;
        self.problems.iter().try_for_each(|problem| write!(f, "\n  {problem}"))
    }
}

impl std::error::Error for ConfigErrors {}

/// A valid configuration.
#[derive(Debug, Clone)]
pub struct LoadedConfig {
    /// The settings.
    pub config: BrokerConfig,
    /// Remarks about the settings, for the caller to log.
    pub notices: Vec<Notice>,
}

/// Properties of the host that defaults depend on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostEnvironment {
    /// The number of cores that this process may use, at least 1. All further hyperthreads of these cores count as one.
    pub cores: usize,
    /// The host name, if there is one.
    pub host_name: Option<String>,
}

impl HostEnvironment {
    /// Reads the properties from the operating system.
    #[must_use]
    pub fn detect() -> Self {
        let usable = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let cores = topology::Topology::detect().counted_cores(usable);
        let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let name = name.trim();
        Self { cores, host_name: (!name.is_empty()).then(|| name.to_owned()) }
    }
}

/// The file that every log directory has once a broker has used it.
#[doc(hidden)]
pub const META_PROPERTIES: &str = "meta.properties";

/// The configuration file of a broker that is started without one. Like Kafka's files for development, it lets the first consumer
/// of a group start at once. In production a delay avoids rebalances while several consumers start.
const DEVELOPMENT_PROPERTIES: &str = "group.initial.rebalance.delay.ms=0\n";

/// Loads the configuration from a file, or [`DEVELOPMENT_PROPERTIES`] if there is none, and from overrides (`key=value`), which take
/// precedence.
///
/// # Errors
/// The file cannot be read or is not a configuration, or [`load`] fails.
pub fn load_file(
    path: Option<&Path>,
    overrides: &[String],
    environment: &HostEnvironment,
) -> Result<LoadedConfig, ConfigErrors> {
    let Some(path) = path else {
        return load(DEVELOPMENT_PROPERTIES.as_bytes(), overrides, environment);
    };
    let name = path.display().to_string();
    load_text(Some(&name), &read_file(path)?, overrides, JaasFile::default(), environment)
}

fn read_file(path: &Path) -> Result<String, ConfigErrors> {
    user_file::read(path, FileFormat::Properties).map_err(|error| {
        let message = format!("cannot read the configuration file: {error}");
        ConfigErrors::of_file(&path.display().to_string(), message)
    })
}

/// Loads the configuration from the text of a `server.properties` and from overrides (`key=value`), which take precedence. The defaults
/// are those of a single node for development.
///
/// # Errors
/// If settings are invalid, alone or in combination. The error lists all of them.
pub fn load(
    text: &[u8],
    overrides: &[String],
    environment: &HostEnvironment,
) -> Result<LoadedConfig, ConfigErrors> {
    let text = user_file::decode(text, FileFormat::Properties)
        .map_err(|error| ConfigErrors::of_file("server.properties", error.to_string()))?;
    load_text(None, &text, overrides, JaasFile::default(), environment)
}

/// `file_name` is the name of the file that the text is from, if there is one.
fn load_text(
    file_name: Option<&str>,
    text: &str,
    overrides: &[String],
    jaas_file: JaasFile,
    environment: &HostEnvironment,
) -> Result<LoadedConfig, ConfigErrors> {
    let mut problems = Vec::new();
    let properties = file::parse(text).unwrap_or_else(|error| {
        problems.push(Problem::new("server.properties", "", error.to_string()));
        Vec::new()
    });
    let mut pairs = overrides::parse(overrides, &mut problems);
    let origin = login_source::Origin {
        file: file_name.map(Into::into),
        properties: properties.clone(),
        overrides: pairs.clone(),
    };
    let resolution = providers::Resolution::resolve(&properties, &mut pairs);
    let mut read = settings::read(&properties, &pairs);
    read.settings.jaas_file = jaas_file;
    read.settings.origin = origin.into();
    let mut about_file = None;
    if let Some(name) = file_name.filter(|_| problems.is_empty()) {
        match file::check_understood(name, &properties, &read.settings) {
            Ok(warning) => about_file = warning,
            Err(problem) => problems.push(problem),
        }
    }
    read.notices.extend(properties.iter().filter_map(file::check_value));
    problems.append(&mut read.problems);
    let mut notices = read.notices;
    let config = BrokerConfig::build(read.settings, environment, &mut notices, &mut problems);
    // Dynamic settings are exempt, so that this never keeps a running broker from requiring certificates.
    problems.extend(config.as_ref().and_then(open_controller::check));
    resolution.report(&mut notices, &mut problems);
    notices.sort_by(|a, b| b.level.cmp(&a.level).then_with(|| a.key.cmp(&b.key)));
    // It comes first, because the log limits the number of warnings.
    notices.splice(0..0, about_file);
    match config {
        Some(config) if problems.is_empty() => Ok(LoadedConfig { config, notices }),
        _ => Err(ConfigErrors { problems, notices }),
    }
}
