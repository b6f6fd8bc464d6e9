//! Downloads Apache Kafka from Maven Central, formats its storage, and starts a single node.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::broker::{BrokerProcess, StartOptions, free_port_pair};
use super::credentials::{Credentials, protocol};
use super::start_error::{StartError, io_error};

pub const VERSION: &str = "4.4.0";
const MIRROR_MAKER_VERSION: &str = "4.3.1";
/// Formats a node as the only controller of its cluster.
pub const STANDALONE: &str = "--standalone";
const JAVA_VERSION_MIN: u32 = 17;

/// A POM whose dependencies are the broker, its tools, and a logger that writes to standard error.
const POM: &str = r#"<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>millrace</groupId><artifactId>kafka</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>4.4.0</version></dependency>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka-tools</artifactId><version>4.4.0</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version></dependency>
  </dependencies>
</project>
"#;

/// The options that `kafka-server-start.sh` sets.
pub const JVM_OPTIONS: [&str; 8] = [
    "-Xmx1G",
    "-Xms1G",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-Djava.awt.headless=true",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushPolicy {
    /// The default of Kafka: records are acknowledged from the page cache.
    Default,
    /// Every append is flushed before it is acknowledged.
    EveryAppend,
}

impl FlushPolicy {
    /// The name of a broker with this policy in reports.
    pub fn label(self) -> String {
        match self {
            Self::Default => format!("Kafka {VERSION}"),
            Self::EveryAppend => format!("Kafka {VERSION} flushing"),
        }
    }

    /// The settings of a broker with this policy.
    pub fn settings(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Default => &[],
            Self::EveryAppend => &[("log.flush.interval.messages", "1")],
        }
    }
}

pub struct Kafka<'k> {
    pub flush_policy: FlushPolicy,
    /// Created at the start and removed at the end.
    pub directory: &'k Path,
    /// Where the libraries are kept. `None` uses the cache directory of the user.
    pub cache: Option<&'k Path>,
    pub core: Option<usize>,
    /// Including the page cache. Bytes.
    pub memory_limit: Option<u64>,
    pub overrides: &'k [(String, String)],
    pub credentials: Option<&'k Credentials>,
}

impl Kafka<'_> {
    /// Downloads Kafka unless it is in the cache.
    pub fn start(&self, log: impl Fn(&str)) -> Result<BrokerProcess, StartError> {
        self.start_on(free_port_pair()?, log)
    }

    /// The same with these ports for clients and for the controller.
    pub fn start_on(
        &self,
        (port, controller): (u16, u16),
        log: impl Fn(&str),
    ) -> Result<BrokerProcess, StartError> {
        let libraries = install(self.cache, &log)?;
        let created = fs::create_dir_all(self.directory);
        created.map_err(io_error(format!("cannot create {}", self.directory.display())))?;
        let directory = fs::canonicalize(self.directory)
            .map_err(io_error("cannot resolve the data directory"))?;
        let settings = directory.join("server.properties");
        let security = self.credentials.map(|it| it.install(&directory)).transpose()?;
        let mut lines = security.unwrap_or_default();
        lines.push(self.server_properties(&directory, port, controller));
        let written = fs::write(&settings, lines.join("\n"));
        written.map_err(io_error(format!("cannot write {}", settings.display())))?;
        let user = self.credentials.map(|it| format!("--add-scram={}", it.first_user()));
        let flags: Vec<_> = [STANDALONE].into_iter().chain(user.as_deref()).collect();
        format_storage(&libraries, &settings, "bWlsbHJhY2UtYmVuY2gtMQ", &flags)?;
        let heap = self.memory_limit.map(heap_options);
        let heap = heap.iter().flatten().map(String::as_str);
        let options: Vec<_> = JVM_OPTIONS.into_iter().chain(heap).collect();
        let command = server_command(&libraries, &options, &settings);
        let mut label = self.flush_policy.label();
        for (name, value) in self.overrides {
            label += &format!(" {name}={value}");
        }
        let address = format!("127.0.0.1:{port}");
        BrokerProcess::start(StartOptions {
            label,
            brokers: vec![command],
            controller: None,
            address,
            directory: &directory,
            core: self.core,
            memory_limit: self.memory_limit,
        })
    }

    /// The single-node configuration in Kafka's distribution, with ports and directories of this run. The session
    /// timeout is long, because the process may be suspended.
    fn server_properties(&self, directory: &Path, port: u16, controller: u16) -> String {
        let protocol = protocol(self.credentials);
        let mut settings = format!(
            "process.roles=broker,controller\nnode.id=1\n\
             controller.quorum.bootstrap.servers=127.0.0.1:{controller}\n\
             listeners={protocol}://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
             advertised.listeners={protocol}://127.0.0.1:{port}\n\
             inter.broker.listener.name={protocol}\ncontroller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,{protocol}:{protocol}\n\
             num.network.threads=3\nnum.io.threads=8\n\
             socket.send.buffer.bytes=102400\nsocket.receive.buffer.bytes=102400\n\
             log.dirs={}/data\nnum.partitions=1\nnum.recovery.threads.per.data.dir=1\n\
             offsets.topic.replication.factor=1\nshare.coordinator.state.topic.replication.factor=1\n\
             share.coordinator.state.topic.min.isr=1\ntransaction.state.log.replication.factor=1\n\
             transaction.state.log.min.isr=1\nlog.retention.hours=168\n\
             log.segment.bytes=1073741824\nlog.retention.check.interval.ms=300000\n\
             broker.session.timeout.ms=3600000\ngroup.initial.rebalance.delay.ms=0\n",
            directory.display()
        );
        for (name, value) in self.flush_policy.settings() {
            settings += &format!("{name}={value}\n");
        }
        for (name, value) in self.overrides {
            settings += &format!("{name}={value}\n");
        }
        settings
    }
}

/// Formats the log directory of a node. `flags` are further ones of `kafka-storage format`.
pub fn format_storage(
    libraries: &Path,
    settings: &Path,
    cluster_id: &str,
    flags: &[&str],
) -> Result<(), StartError> {
    let format = java(libraries, &["-Xmx256M"], "kafka.tools.StorageTool")
        .args(["format", "-t", cluster_id])
        .args(flags)
        .arg("-c")
        .arg(settings)
        .output()
        .map_err(io_error("cannot start java"))?;
    if !format.status.success() {
        let text = String::from_utf8_lossy(&format.stderr).into_owned();
        return Err(StartError::MissingDependency(format!(
            "cannot format the storage of Kafka: {text}"
        )));
    }
    Ok(())
}

/// Leaves most of a memory limit to the page cache, as operators do. The JVM uses the last of repeated options.
fn heap_options(memory_limit: u64) -> [String; 2] {
    let mebibytes = ((memory_limit / 4) >> 20).clamp(256, 1024);
    [format!("-Xmx{mebibytes}M"), format!("-Xms{mebibytes}M")]
}

/// The command of a broker or a controller.
pub fn server_command(libraries: &Path, jvm_options: &[&str], settings: &Path) -> Command {
    let mut command = java(libraries, jvm_options, "kafka.Kafka");
    command.arg(settings);
    command
}

pub(super) fn java(libraries: &Path, jvm_options: &[&str], class: &str) -> Command {
    let mut command = Command::new("java");
    command.args(jvm_options).arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
    command.arg("-cp").arg(libraries.join("*")).arg(class);
    command
}

/// Downloads Kafka and its tools unless they are in the cache. Returns the directory of the libraries.
pub fn install(cache: Option<&Path>, log: &impl Fn(&str)) -> Result<PathBuf, StartError> {
    install_as(cache, "kafka", VERSION, POM, log)
}

/// The same with MirrorMaker in the place of the tools.
pub(super) fn install_mirror_maker(
    cache: Option<&Path>,
    log: &impl Fn(&str),
) -> Result<PathBuf, StartError> {
    let project =
        POM.replace("kafka-tools", "connect-mirror").replace(VERSION, MIRROR_MAKER_VERSION);
    install_as(cache, "mirror-maker", MIRROR_MAKER_VERSION, &project, log)
}

fn install_as(
    cache: Option<&Path>,
    name: &str,
    version: &str,
    project: &str,
    log: &impl Fn(&str),
) -> Result<PathBuf, StartError> {
    check_java()?;
    let cache = cache.map_or_else(user_cache, |path| Ok(path.to_path_buf()))?;
    // Maven would resolve a relative path from the directory of the project file.
    let cache =
        std::path::absolute(cache).map_err(io_error("cannot resolve the cache directory"))?;
    let libraries = cache.join(format!("{name}-{version}")).join("libs");
    let broker_jar = libraries.join(format!("kafka_2.13-{version}.jar"));
    if broker_jar.is_file() && libraries.join("complete").is_file() {
        return Ok(libraries);
    }
    log(&format!("downloading Kafka {version} to {} (only once)", libraries.display()));
    let what = || format!("cannot create {}", libraries.display());
    fs::create_dir_all(&libraries).map_err(io_error(what()))?;
    let pom = libraries.with_file_name("pom.xml");
    fs::write(&pom, project).map_err(io_error(what()))?;
    let out = Command::new("mvn")
        .args(["-q", "-B", "-f"])
        .arg(&pom)
        .arg("dependency:copy-dependencies")
        .arg(format!("-DoutputDirectory={}", libraries.display()))
        .output()
        .map_err(|error| {
            StartError::MissingDependency(format!(
                "downloading Kafka needs Maven, but `mvn` does not start: {error} (install it, on Debian with apt-get install maven, or start Kafka yourself and pass its HOST:PORT)"
            ))
        })?;
    if !out.status.success() || !broker_jar.is_file() {
        let mut text = String::from_utf8_lossy(&out.stdout).into_owned();
        text.truncate(text.char_indices().nth(2000).map_or(text.len(), |(at, _)| at));
        return Err(StartError::MissingDependency(format!(
            "Maven could not download Kafka: {text}"
        )));
    }
    fs::write(libraries.join("complete"), "").map_err(io_error(what()))?;
    Ok(libraries)
}

/// The version of Kafka in a directory with its libraries.
pub fn version_in(libraries: &Path) -> Result<String, StartError> {
    check_java()?;
    let version = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let version = name.strip_prefix("kafka_2.13-")?.strip_suffix(".jar")?;
        Some(version.to_owned())
    };
    let versions = fs::read_dir(libraries).into_iter().flatten().flatten().filter_map(version);
    // Sources and tests have longer names.
    versions.min_by_key(String::len).ok_or_else(|| {
        StartError::Usage(format!(
            "{} has no kafka_2.13-VERSION.jar (choose the directory libs of Apache Kafka)",
            libraries.display()
        ))
    })
}

fn user_cache() -> Result<PathBuf, StartError> {
    let named = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cache"));
    named.or_else(home).map(|cache| cache.join("millrace-bench")).ok_or_else(|| {
        StartError::MissingDependency(
            "HOME is not set (choose a cache directory with --cache)".into(),
        )
    })
}

fn check_java() -> Result<(), StartError> {
    let output = Command::new("java").arg("-version").output();
    let text = output.map(|out| String::from_utf8_lossy(&out.stderr).into_owned());
    let version = text.as_deref().ok().and_then(parse_java_version);
    match version {
        Some(version) if version >= JAVA_VERSION_MIN => Ok(()),
        Some(version) => Err(StartError::MissingDependency(format!(
            "Kafka {VERSION} needs Java {JAVA_VERSION_MIN} or later, but `java` is version {version}"
        ))),
        None => Err(StartError::MissingDependency(format!(
            "Kafka {VERSION} needs Java {JAVA_VERSION_MIN} or later, but `java` does not start (install a JDK, on Debian with apt-get install openjdk-17-jdk-headless)"
        ))),
    }
}

/// Extracts the major version from the output of `java -version`.
fn parse_java_version(text: &str) -> Option<u32> {
    let quoted = text.split('"').nth(1)?;
    let mut parts = quoted.split(['.', '-', '+', '_']).map(str::parse);
    match parts.next()?.ok()? {
        1 => parts.next()?.ok(),
        major => Some(major),
    }
}

#[cfg(test)]
mod tests {
    use super::parse_java_version;

    #[test]
    fn java_versions_are_parsed() {
        for (text, version) in [
            ("openjdk version \"17.0.15\" 2025-04-15", Some(17)),
            ("java version \"1.8.0_412\"", Some(8)),
            ("openjdk version \"25\" 2025-09-16", Some(25)),
            ("openjdk version \"22-ea\" 2024", Some(22)),
            ("command not found", None),
        ] {
            assert_eq!(parse_java_version(text), version, "{text}");
        }
    }
}
