//! The configuration of a container, with the conventions of the image `apache/kafka`: a mounted file, `KAFKA_*` variables and
//! `CLUSTER_ID`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::cluster::CLUSTER_ID;
use super::settings::listener_setting;
use super::{
    BrokerConfig, ConfigErrors, DEVELOPMENT_PROPERTIES, HostEnvironment, Level, LoadedConfig,
    Notice, Problem, definitions, file, listeners, load_text, properties, read_file,
};

const MOUNTED_FILE: &str = "mnt/shared/config/server.properties";
const DATA_VOLUME: &str = "var/lib/kafka/data";
/// Where Apache's image keeps the data without `log.dirs`: with its default file, and with any other configuration.
const APACHE_LOG_DIRS: [&str; 2] = ["tmp/kraft-combined-logs", "tmp/kafka-logs"];
/// Apache's image uses this id without `CLUSTER_ID`, and then refuses log directories that have another one.
const APACHE_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";

/// Variables that are not settings, without `KAFKA_`.
const JVM_VARIABLES: [&str; 7] = [
    "OPTS",
    "HEAP_OPTS",
    "JMX_OPTS",
    "JMX_HOSTNAME",
    "JMX_PORT",
    "JVM_PERFORMANCE_OPTS",
    "GC_LOG_OPTS",
];
const LOG_VARIABLES: [&str; 4] =
    ["LOG4J_OPTS", "LOG4J_ROOT_LOGLEVEL", "LOG4J_LOGGERS", "TOOLS_LOG4J_LOGLEVEL"];

/// What a container is started with.
#[derive(Clone)]
pub struct Container {
    /// The root of its file system.
    pub root: PathBuf,
    /// Its environment variables, which may be secret.
    pub variables: Vec<(OsString, OsString)>,
}

/// The value of a setting, and the variable that it is from.
struct Variable {
    name: String,
    value: String,
}

/// The variables that configure the broker.
#[derive(Default)]
struct Variables {
    by_setting: BTreeMap<String, Variable>,
    /// The names of those that ask for encryption or authentication.
    security: Vec<String>,
    notices: Vec<Notice>,
    problems: Vec<Problem>,
}

impl Container {
    /// The container of this process.
    #[must_use]
    pub fn detect() -> Self {
        Self { root: PathBuf::from("/"), variables: std::env::vars_os().collect() }
    }

    /// Loads the configuration from `path` or else the mounted file, then the variables, then `overrides`. Problems and notices name
    /// the variable that a setting is from.
    ///
    /// # Errors
    /// If the file cannot be read, or variables or settings are invalid.
    pub fn load(
        &self,
        path: Option<&Path>,
        overrides: &[String],
        environment: &HostEnvironment,
    ) -> Result<LoadedConfig, ConfigErrors> {
        let mut variables = Variables::read(&self.variables)?;
        let mounted = self.root.join(MOUNTED_FILE);
        // A file that may exist but is not accessible is an error.
        let path = path.or(mounted.try_exists().unwrap_or(true).then_some(&mounted));
        let text = path.map(read_file).transpose()?.unwrap_or_default();
        let name = path.map(|path| path.display().to_string());

        let overridden = overrides.iter().filter_map(|text| text.split_once('='));
        let overridden: Vec<&str> = overridden.map(|(key, _)| key.trim_ascii()).collect();
        variables.by_setting.retain(|key, _| !overridden.contains(&key.as_str()));
        let of_file = file::parse(&text).unwrap_or_default();
        let mut settings = self.defaults(|key| {
            variables.by_setting.contains_key(key)
                || overridden.contains(&key)
                || of_file.iter().any(|property| property.key == key)
        });
        settings.extend(variables.by_setting.iter().map(|(key, it)| format!("{key}={}", it.value)));
        settings.extend_from_slice(overrides);

        let mut result = load_text(name.as_deref(), &text, &settings, environment);
        if result.as_ref().is_ok_and(|loaded| needs_cluster_id(&loaded.config)) {
            settings.push(format!("{CLUSTER_ID}={APACHE_CLUSTER_ID}"));
            result = load_text(name.as_deref(), &text, &settings, environment);
        }
        variables.attribute(result)
    }

    /// Defaults that differ from those outside of a container, as `key=value`.
    fn defaults(&self, is_set: impl Fn(&str) -> bool) -> Vec<String> {
        // Apache's image does not start without roles, unless it uses its default file.
        let is_development = !is_set("process.roles");
        let mut defaults = vec![format!("{LISTENERS}=PLAINTEXT://:9092")];
        if is_development {
            defaults.extend(DEVELOPMENT_PROPERTIES.lines().map(str::to_owned));
            if !is_set(LISTENERS) {
                defaults.push(format!("{ADVERTISED}=PLAINTEXT://localhost:9092"));
            }
        }
        if !is_set("log.dir") {
            let mut apache = APACHE_LOG_DIRS.map(|dir| self.root.join(dir));
            if !is_development {
                apache.reverse();
            }
            // The image does not contain these, so one that exists is a volume.
            let mounted = apache.into_iter().find(|dir| dir.exists());
            let dir = mounted.unwrap_or_else(|| self.root.join(DATA_VOLUME));
            defaults.push(format!("log.dirs={}", dir.display()));
        }
        defaults.retain(|text| text.split_once('=').is_some_and(|(key, _)| !is_set(key)));
        defaults
    }
}

/// Whether this is a single node that has no id yet. A broker of a cluster gets the id of its controllers.
fn needs_cluster_id(config: &BrokerConfig) -> bool {
    let is_new = |dir: &PathBuf| matches!(dir.join("meta.properties").try_exists(), Ok(false));
    config.cluster.is_none()
        && !config.settings.is_explicit(CLUSTER_ID)
        && config.log_dirs.iter().all(is_new)
}

impl Variables {
    fn read(all: &[(OsString, OsString)]) -> Result<Self, ConfigErrors> {
        let mut read = Self::default();
        for (name, value) in all.iter().cloned().collect::<BTreeMap<_, _>>() {
            let name = name.to_string_lossy();
            if name != "CLUSTER_ID" && !name.starts_with("KAFKA_") {
                continue;
            }
            match value.to_str() {
                Some(value) => read.add(&name, value),
                None => read.refuse(&name, "the value is not UTF-8: convert it"),
            }
        }
        if !read.security.is_empty() {
            read.refuse(
                &read.security.join(", "),
                "TLS and SASL are not implemented yet, so connections would not be protected: remove these variables \
                 and use PLAINTEXT listeners, behind a TLS proxy if necessary",
            );
        }
        if !read.problems.is_empty() {
            return Err(ConfigErrors { problems: read.problems, notices: Vec::new() });
        }
        read.derive_listeners();
        Ok(read)
    }

    fn refuse(&mut self, name: &str, message: &str) {
        self.problems.push(Problem::new(name, "", message));
    }

    fn add(&mut self, name: &str, value: &str) {
        let key = match name.strip_prefix("KAFKA_") {
            None if value.is_empty() => return,
            None => CLUSTER_ID.to_owned(),
            Some("VERSION") => return,
            Some("OPTS") if value.contains("java.security.auth.login.config") => {
                return self.security.push(name.to_owned());
            }
            Some(rest) if JVM_VARIABLES.contains(&rest) => {
                let message = "this variable has no effect: millrace does not run on a JVM";
                return self.notices.push(Notice::info(name, message));
            }
            Some(rest) if LOG_VARIABLES.contains(&rest) => {
                let message = "this variable has no effect: RUST_LOG sets the log level";
                return self.notices.push(Notice::info(name, message));
            }
            Some(rest) => setting_name(rest),
        };
        if key.trim_ascii().is_empty() {
            return self.notices.push(Notice::warning(name, "the variable names no setting"));
        }
        // Apache's image appends the variable to server.properties as it is, so the escapes of that format apply.
        match properties::parse(format!("key={value}").as_bytes()).as_deref() {
            Ok([property]) if asks_for_security(&key, &property.value) => {
                self.security.push(name.to_owned());
            }
            Ok([property]) => {
                let variable = Variable { name: name.to_owned(), value: property.value.clone() };
                self.by_setting.insert(key, variable);
            }
            Ok(_) => self.refuse(name, "the value has several lines: write it on one line"),
            Err(_) => {
                self.refuse(name, "the value has a malformed \\u escape: double the backslash")
            }
        }
    }

    /// Without `KAFKA_LISTENERS`, the broker listens on the advertised ports of all interfaces.
    fn derive_listeners(&mut self) {
        let get = |key| self.by_setting.get(key).filter(|variable| !variable.value.is_empty());
        let (None, Some(advertised)) = (get(LISTENERS), get(ADVERTISED)) else { return };
        let on_all_interfaces = |text: &str| {
            let (name, address) = text.trim_ascii().split_once("://")?;
            let endpoint = listeners::parse_address(&format!(":{}", address.rsplit_once(':')?.1))?;
            Some(format!("{name}://0.0.0.0:{}", endpoint.port))
        };
        let items = advertised.value.split(',');
        let items: Vec<_> =
            items.map(|text| on_all_interfaces(text).unwrap_or_else(|| text.to_owned())).collect();
        let derived = Variable { name: advertised.name.clone(), value: items.join(",") };
        self.by_setting.insert(LISTENERS.to_owned(), derived);
    }

    /// Replaces the names of settings by those of their variables.
    fn attribute(
        mut self,
        mut result: Result<LoadedConfig, ConfigErrors>,
    ) -> Result<LoadedConfig, ConfigErrors> {
        let rename = |key: &mut String| {
            if let Some(variable) = self.by_setting.get(key) {
                key.clone_from(&variable.name);
            }
        };
        let notices = match &mut result {
            Ok(loaded) => {
                loaded.notices.append(&mut self.notices);
                &mut loaded.notices
            }
            Err(errors) => {
                for mut problem in std::mem::take(&mut errors.problems) {
                    rename(&mut problem.key);
                    // Derived listeners repeat the problems of the advertised ones.
                    if !errors.problems.contains(&problem) {
                        errors.problems.push(problem);
                    }
                }
                // Every container has remarks about its listeners, which would hide the problem.
                errors.notices.retain(|it| it.level == Level::Warning && it.key != LISTENERS);
                &mut errors.notices
            }
        };
        notices.iter_mut().for_each(|notice| rename(&mut notice.key));
        result
    }
}

/// In the name of a variable, `_` stands for `.`, `__` for `_`, and `___` for `-`.
fn setting_name(variable: &str) -> String {
    variable.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}

/// Whether this is a setting of TLS or SASL that is neither empty nor the default.
fn asks_for_security(key: &str, value: &str) -> bool {
    let base = listener_setting(key).unwrap_or(key);
    let is_default = |it: &definitions::Definition| it.parse(value) == Ok(it.default_value());
    (base.starts_with("ssl.") || base.starts_with("sasl.") || base.contains(".sasl."))
        && !value.trim_ascii().is_empty()
        && !definitions::find(base).is_some_and(is_default)
}
