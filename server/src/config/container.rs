//! The configuration of a container, with the conventions of the image `apache/kafka`: a mounted file, `KAFKA_*` variables and
//! `CLUSTER_ID`.

mod unknown;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::cluster::CLUSTER_ID;
use super::properties::Property;
use super::providers::Resolution;
use super::{
    BrokerConfig, ConfigErrors, DEVELOPMENT_PROPERTIES, HostEnvironment, Level, LoadedConfig,
    Notice, Problem, file, listeners, load_text, properties, read_file,
};
use crate::sasl::jaas;
use crate::user_file::{self, FileFormat};

const MOUNTED_FILE: &str = "mnt/shared/config/server.properties";
const SECRETS: &str = "etc/kafka/secrets";
const DATA_VOLUME: &str = "var/lib/kafka/data";
/// Where Apache's image keeps the data without `log.dirs`: with its default file, and with any other configuration.
const APACHE_LOG_DIRS: [&str; 2] = ["tmp/kraft-combined-logs", "tmp/kafka-logs"];
/// Apache's image uses this id without `CLUSTER_ID`, and then refuses log directories that have another one.
const APACHE_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
/// A setting of clients, which Apache's examples give to brokers too.
const CLIENT_PROTOCOL: &str = "security.protocol";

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

/// Variables that name a store among the secrets, and the settings that get its path.
const STORE_VARIABLES: [(&str, &str); 2] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
];
/// Variables that name a file among the secrets, and the settings that get its content.
const PASSWORD_VARIABLES: [(&str, &str); 3] = [
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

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
        let mut variables = Variables::read(&self.variables, &self.root.join(SECRETS))?;
        let mounted = self.root.join(MOUNTED_FILE);
        // A file that may exist but is not accessible is an error.
        let path = path.or(mounted.try_exists().unwrap_or(true).then_some(&mounted));
        let text = path.map(read_file).transpose()?.unwrap_or_default();
        let name = path.map(|path| path.display().to_string());

        variables.check_unknown(&[&text, &overrides.join("\n")])?;

        let overridden = overrides.iter().filter_map(|text| text.split_once('='));
        let overridden: BTreeMap<&str, &str> =
            overridden.map(|(key, value)| (key.trim_ascii(), value)).collect();
        let of_file = file::parse(&text).unwrap_or_default();
        variables.derive_listeners(&of_file, &overridden);
        variables.by_setting.retain(|key, _| !overridden.contains_key(key.as_str()));
        let mut settings = self.defaults(|key| {
            variables.by_setting.contains_key(key)
                || overridden.contains_key(key)
                || of_file.iter().any(|property| property.key == key)
        })?;
        settings.extend(variables.by_setting.iter().map(|(key, it)| format!("{key}={}", it.value)));
        settings.extend_from_slice(overrides);

        let mut result = load_text(name.as_deref(), &text, &settings, environment);
        if result.as_ref().is_ok_and(|loaded| needs_cluster_id(&loaded.config)) {
            settings.push(format!("{CLUSTER_ID}={APACHE_CLUSTER_ID}"));
            result = load_text(name.as_deref(), &text, &settings, environment);
        }
        let result = result.and_then(|loaded| variables.check_protocol(loaded));
        variables.attribute(result)
    }

    /// Defaults that differ from those outside of a container, as `key=value`.
    fn defaults(&self, is_set: impl Fn(&str) -> bool) -> Result<Vec<String>, ConfigErrors> {
        // Apache's image does not start without roles, unless it uses its default file.
        let is_development = !is_set("process.roles");
        let mut defaults = vec![format!("{LISTENERS}=PLAINTEXT://:9092")];
        if is_development {
            defaults.extend(DEVELOPMENT_PROPERTIES.lines().map(str::to_owned));
            if !is_set(LISTENERS) {
                defaults.push(format!("{ADVERTISED}=PLAINTEXT://localhost:9092"));
            }
        }
        if !is_set("log.dir") && !is_set("log.dirs") {
            defaults.push(format!("log.dirs={}", self.log_dir(is_development)?.display()));
        }
        defaults.retain(|text| text.split_once('=').is_some_and(|(key, _)| !is_set(key)));
        Ok(defaults)
    }

    /// The default log directory: the one that has data, else one of Apache's that is mounted, else the volume of the image.
    fn log_dir(&self, is_development: bool) -> Result<PathBuf, ConfigErrors> {
        let mut apache = APACHE_LOG_DIRS.map(|dir| self.root.join(dir));
        if !is_development {
            apache.reverse();
        }
        let volume = self.root.join(DATA_VOLUME);
        let used: Vec<_> = apache.iter().chain([&volume]).filter(|dir| !is_new(dir)).collect();
        match used[..] {
            // The image does not contain Apache's directories, so one that exists is a volume.
            [] => Ok(apache.into_iter().find(|dir| dir.exists()).unwrap_or(volume)),
            [dir] => Ok(dir.clone()),
            [first, second, ..] => {
                let (first, second) = (first.display(), second.display());
                let message =
                    format!("both {first} and {second} may contain data: set it to the right one");
                Err(ConfigErrors::of_file("KAFKA_LOG_DIRS", message))
            }
        }
    }
}

/// Whether no broker has used the directory. One that cannot be read may have been used.
fn is_new(log_dir: &Path) -> bool {
    matches!(log_dir.join("meta.properties").try_exists(), Ok(false))
}

/// Whether this is a single node that has no id yet. The nodes of a cluster get the id of its quorum.
fn needs_cluster_id(config: &BrokerConfig) -> bool {
    config.cluster.is_none()
        && config.controller.is_none()
        && !config.settings.is_explicit(CLUSTER_ID)
        && config.log_dirs.iter().all(|dir| is_new(dir))
}

impl Variables {
    fn read(all: &[(OsString, OsString)], secrets: &Path) -> Result<Self, ConfigErrors> {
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
        read.resolve_secrets(secrets);
        if !read.problems.is_empty() {
            return Err(ConfigErrors { problems: read.problems, notices: Vec::new() });
        }
        Ok(read)
    }

    /// Replaces the variables that name secrets by the settings that they stand for. As in Apache's image, they take precedence.
    fn resolve_secrets(&mut self, secrets: &Path) {
        for entry @ (name, key) in STORE_VARIABLES.into_iter().chain(PASSWORD_VARIABLES) {
            let file = self.by_setting.remove(&setting_name(name.trim_start_matches("KAFKA_")));
            let Some(file) = file.filter(|file| !file.value.is_empty()) else { continue };
            let path = format!("{}/{}", secrets.display(), file.value);
            if STORE_VARIABLES.contains(&entry) {
                self.by_setting.insert(key.to_owned(), Variable { value: path, ..file });
                continue;
            }
            match user_file::read(Path::new(&path), FileFormat::Properties) {
                Ok(password) => self.set(name, key.to_owned(), &password),
                // The message omits the value, which is easily mistaken for the password itself.
                Err(error) => {
                    let secrets = secrets.display();
                    let message = format!(
                        "it must name a file in {secrets} that contains the password: {error}"
                    );
                    self.refuse(name, &message);
                }
            }
        }
    }

    fn refuse(&mut self, name: &str, message: &str) {
        self.problems.push(Problem::new(name, "", message));
    }

    fn add(&mut self, name: &str, value: &str) {
        let key = match name.strip_prefix("KAFKA_") {
            None if value.is_empty() => return,
            None => CLUSTER_ID.to_owned(),
            Some("VERSION") => return,
            Some(_) if unknown::is_service_link(name, value) => return,
            Some(rest) if JVM_VARIABLES.contains(&rest) && jaas::file_name(value).is_some() => {
                return;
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
        self.set(name, key, value);
    }

    fn set(&mut self, name: &str, key: String, value: &str) {
        // Apache's image appends the variable to server.properties as it is, so the escapes of that format apply.
        match properties::parse(format!("key={value}").as_bytes()).as_deref() {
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

    /// Refuses the variables that name no setting, unless ignoring them is harmless. `texts` are the other sources of settings.
    fn check_unknown(&self, texts: &[&str]) -> Result<(), ConfigErrors> {
        let is_for_provider = |name: &str| {
            let reference = format!(":{name}}}");
            let mut values = self.by_setting.values();
            texts.iter().any(|text| text.contains(&reference))
                || values.any(|it| it.value.contains(&reference))
        };
        let problem = |(key, variable): (&String, &Variable)| {
            let Variable { name, value } = variable;
            if value.is_empty() || key == CLIENT_PROTOCOL || is_for_provider(name) {
                return None;
            }
            let Some(rest) = name.strip_prefix("KAFKA_CFG_") else {
                return unknown::refusal(key).map(|message| Problem::new(name, "", message));
            };
            // A file that serves both images sets everything twice.
            let is_repeated =
                self.by_setting.get(&setting_name(rest)).is_some_and(|it| it.value == *value);
            let message = format!(
                "millrace does not read the variables of Bitnami's image: rename it to KAFKA_{rest}, and check that \
                 KAFKA_LOG_DIRS names the directory with the data"
            );
            (!is_repeated).then(|| Problem::new(name, "", message))
        };
        let problems: Vec<_> = self.by_setting.iter().filter_map(problem).collect();
        if problems.is_empty() {
            Ok(())
        } else {
            Err(ConfigErrors { problems, notices: Vec::new() })
        }
    }

    /// Refuses [`CLIENT_PROTOCOL`] if it promises a protection that no listener has.
    fn check_protocol(&self, loaded: LoadedConfig) -> Result<LoadedConfig, ConfigErrors> {
        let Some(variable) = self.by_setting.get(CLIENT_PROTOCOL) else { return Ok(loaded) };
        let wanted = variable.value.to_uppercase();
        let of_controller = loaded.config.controller.iter().flat_map(|it| &it.listeners);
        let is_met = loaded.config.listeners.iter().chain(of_controller).any(|listener| {
            (listener.protocol.has_tls() || !wanted.contains("SSL"))
                && (listener.protocol.has_sasl() || !wanted.contains("SASL"))
        });
        let message = "this variable names no setting, and no listener has this protocol: choose it in \
                       KAFKA_LISTENER_SECURITY_PROTOCOL_MAP, or remove the variable";
        if is_met {
            Ok(loaded)
        } else {
            Err(ConfigErrors::of_file(&variable.name, message.to_owned()))
        }
    }

    /// Without `KAFKA_LISTENERS`, the broker listens on the advertised ports of all interfaces.
    fn derive_listeners(&mut self, of_file: &[Property], overridden: &BTreeMap<&str, &str>) {
        let get = |key| self.by_setting.get(key).filter(|variable| !variable.value.is_empty());
        let (None, Some(advertised)) = (get(LISTENERS), get(ADVERTISED)) else { return };
        let on_all_interfaces = |text: &str| {
            let (name, address) = text.trim_ascii().split_once("://")?;
            let endpoint = listeners::parse_address(&format!(":{}", address.rsplit_once(':')?.1))?;
            Some(format!("{name}://0.0.0.0:{}", endpoint.port))
        };
        // A reference to a provider can stand for any part of the value.
        let of_variables = self.by_setting.iter().map(|(key, it)| (&**key, &*it.value));
        let of_overrides = overridden.iter().map(|(key, value)| (*key, *value));
        let all = of_variables.chain(of_overrides).chain([(ADVERTISED, &*advertised.value)]);
        let mut settings = all.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Resolution::resolve(of_file, &mut settings);
        let resolved = settings.iter().rfind(|(key, _)| key == ADVERTISED).map_or("", |it| &it.1);
        let items = resolved.split(',').filter(|text| !text.trim_ascii().is_empty());
        let items: Option<Vec<_>> = items.map(on_all_interfaces).collect();
        // The validation reports a malformed value.
        let value = items.map_or_else(|| advertised.value.clone(), |items| items.join(","));
        let derived = Variable { name: advertised.name.clone(), value };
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

/// In the name of a variable, `_` means `.`, `__` means `_`, and `___` means `-`.
fn setting_name(variable: &str) -> String {
    variable.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}
