//! The flags that select the target: an existing broker, or one that this program starts.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::load::LoadArgs;
use super::security::SecurityArgs;
use crate::clock::sleep;
use crate::result::DiskLimitSummary;
use crate::session::Session;
use crate::sys;
use crate::target::acls;
use crate::target::broker::BrokerProcess;
use crate::target::cluster::{ClusterSpec, Product};
use crate::target::congestion_control;
use crate::target::disk_limit::DiskLimit;
use crate::target::filesystem;
use crate::target::kafka::{self, FlushPolicy, Kafka};
use crate::target::loop_volume::{FileSystem, LoopVolume};
use crate::target::millrace::{Millrace, default_program};
use crate::target::start_error::{StartError, io_error};
use crate::terminal;
use crate::units::parse;

const DATA_DIR: &str = "millrace-bench-data";

/// Removes the default data directory if it is empty.
pub fn remove_empty_data_dir() {
    std::fs::remove_dir(DATA_DIR).ok();
}

type Settings = Vec<(String, String)>;

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ControllerKind {
    Millrace,
    Kafka,
}

/// How to start brokers.
#[derive(Clone, Debug, Args)]
pub struct StartArgs {
    /// Data directory of started brokers, on the disk to measure. Their data is removed at the end.
    #[arg(long, value_name = "DIR", default_value = DATA_DIR)]
    data_dir: PathBuf,
    /// Pin started brokers to this core.
    #[arg(long, value_name = "CORE")]
    pub broker_core: Option<usize>,
    /// Start clusters of this many brokers with a controller, instead of single brokers. Choose a --replication-factor, too.
    #[arg(long, value_name = "BROKERS", value_parser = clap::value_parser!(u16).range(1..=50))]
    pub cluster: Option<u16>,
    /// The controller of started clusters [default: that of the brokers]. Kafka's needs a JDK 17 and Maven.
    #[arg(long, value_name = "KIND")]
    controller: Option<ControllerKind>,
    /// Add this time to each round trip between the brokers of started clusters, with a proxy. 0ms shows the cost of the proxy.
    #[arg(long, value_name = "DURATION", value_parser = parse::duration)]
    replication_delay: Option<Duration>,
    /// Directory with the libraries of another version of Apache Kafka, for its nodes in clusters.
    #[arg(long, value_name = "DIR")]
    cluster_libraries: Option<PathBuf>,
    /// millrace program to start [default: the one in the directory of this program].
    #[arg(long, value_name = "FILE")]
    millrace_program: Option<PathBuf>,
    /// Broker setting for a started millrace. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::key_value)]
    millrace_override: Vec<(String, String)>,
    /// Directory on another disk for the write-ahead log of a started millrace. With --disk-limit, that disk gets the same
    /// limit of its own.
    #[arg(long, value_name = "DIR", conflicts_with = "cluster")]
    pub wal_volume: Option<PathBuf>,
    /// Broker setting for a started Kafka. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::key_value)]
    kafka_override: Vec<(String, String)>,
    /// Limit what started brokers can write to their disk per second, in bytes and operations. 125MB,3000 is a common
    /// cloud volume. Needs root.
    #[arg(long, value_name = "BYTES,OPERATIONS")]
    disk_limit: Option<DiskLimit>,
    /// Start brokers with an authorizer and this many ACLs, one of which allows the load.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    acls: Option<u32>,
    /// Keep the data of each started broker in a new file system of this kind, on a loop device in --data-dir. `compare`
    /// also accepts two, one for each target. Needs root.
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    file_system: Vec<FileSystem>,
    /// Size of each new file system. It must hold the records of all runs, because brokers delete topics with a delay.
    #[arg(long, value_name = "BYTES", default_value = "16GiB", value_parser = parse::bytes, requires = "file_system")]
    file_system_size: u64,
    /// Limit the memory of started brokers, including their page cache, as a container does. Kafka needs at least 768MiB. Needs root.
    #[arg(long, value_name = "BYTES", value_parser = parse::bytes, conflicts_with = "cluster")]
    memory_limit: Option<u64>,
    /// TCP congestion control of started brokers, such as bbr or cubic [default: that of the machine]. Needs root unless it is in
    /// net.ipv4.tcp_allowed_congestion_control.
    #[arg(long, value_name = "NAME")]
    pub congestion_control: Option<String>,
    /// Directory for downloaded Kafka libraries [default: the cache directory of the user].
    #[arg(long, value_name = "DIR")]
    kafka_cache: Option<PathBuf>,
    #[command(flatten)]
    pub security: SecurityArgs,
}

/// A target on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TargetSpec {
    /// An existing broker.
    Address(String),
    /// A millrace that this program starts, with the path of its program if that is not the usual one.
    Millrace(Option<PathBuf>),
    /// An Apache Kafka that this program starts.
    Kafka(FlushPolicy),
}

impl FromStr for TargetSpec {
    type Err = String;

    /// `millrace`, `millrace:PROGRAM`, `kafka`, `kafka:flush` or `HOST:PORT`.
    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "millrace" => Ok(Self::Millrace(None)),
            "kafka" | "kafka:default" => Ok(Self::Kafka(FlushPolicy::Default)),
            "kafka:flush" => Ok(Self::Kafka(FlushPolicy::EveryAppend)),
            _ if text.split(',').all(|one| is_address(one.trim())) => {
                Ok(Self::Address(text.to_owned()))
            }
            _ if let Some(program) = text.strip_prefix("millrace:")
                && !program.is_empty() =>
            {
                Ok(Self::Millrace(Some(program.into())))
            }
            _ => Err("expected HOST:PORT, millrace, millrace:PROGRAM, kafka or kafka:flush".into()),
        }
    }
}

impl TargetSpec {
    /// Its name in tables.
    pub fn name(&self) -> String {
        match self {
            Self::Address(address) => address.clone(),
            Self::Millrace(None) => "millrace".into(),
            Self::Millrace(Some(program)) => program.display().to_string(),
            Self::Kafka(flush_policy) => flush_policy.label(),
        }
    }
}

/// Whether `text` is a host and a port. The host may be an IPv6 address in brackets.
fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
    })
}

fn parse_bootstrap(text: &str) -> Result<String, String> {
    match text.parse() {
        Ok(TargetSpec::Address(address)) => Ok(address),
        _ => Err("expected HOST:PORT (use --millrace or --kafka to start a broker)".into()),
    }
}

pub fn parse_flush_policy(text: &str) -> Result<FlushPolicy, String> {
    match text {
        "default" => Ok(FlushPolicy::Default),
        "flush" => Ok(FlushPolicy::EveryAppend),
        _ => Err("expected default or flush".into()),
    }
}

pub struct RunningTarget {
    /// Name in reports.
    pub label: String,
    pub address: String,
    /// `None` if the broker existed before.
    pub broker: Option<BrokerProcess>,
    /// `--kafka-cache`.
    pub kafka_cache: Option<PathBuf>,
}

impl RunningTarget {
    /// A session that measures this target. `core` is that of the load generator.
    pub fn session<'s>(&'s self, load: &'s LoadArgs, core: Option<usize>) -> Session<'s> {
        Session {
            bootstrap: &self.address,
            load,
            broker_pid: None,
            is_shared: self.broker.is_none(),
            disk_limit: self.disk_limit(),
            core,
            kafka_cache: self.kafka_cache.as_deref(),
        }
    }

    pub fn disk_limit(&self) -> Option<DiskLimitSummary> {
        let group = self.broker.as_ref().and_then(BrokerProcess::limited_group)?;
        Some(DiskLimitSummary {
            limit: group.limit,
            includes_page_cache: group.includes_page_cache(),
        })
    }
}

/// The targets of a command, from arguments and flags.
pub fn all_targets(
    arguments: &[TargetSpec],
    millrace: bool,
    kafka: Option<FlushPolicy>,
) -> Vec<TargetSpec> {
    let flagged = [millrace.then_some(TargetSpec::Millrace(None)), kafka.map(TargetSpec::Kafka)];
    arguments.iter().cloned().chain(flagged.into_iter().flatten()).collect()
}

/// The two targets of a comparison.
pub fn target_pair(
    command: &str,
    arguments: &[TargetSpec],
    millrace: bool,
    kafka: Option<FlushPolicy>,
) -> Result<[TargetSpec; 2], StartError> {
    all_targets(arguments, millrace, kafka).try_into().map_err(|targets: Vec<_>| {
        StartError::Usage(format!(
            "{command} needs two targets, not {} (HOST:PORT, millrace, kafka or kafka:flush)",
            targets.len()
        ))
    })
}

/// Resumes the target `side`. With `pause_others`, suspends the others so that they do not disturb the measurement.
pub fn switch_to(
    targets: &mut [RunningTarget],
    side: usize,
    pause_others: bool,
) -> Result<(), StartError> {
    for (index, target) in targets.iter_mut().enumerate() {
        let Some(broker) = &mut target.broker else { continue };
        if index == side {
            broker.resume().map_err(io_error("cannot resume a broker"))?;
        } else if pause_others {
            broker.suspend().map_err(io_error("cannot suspend a broker"))?;
        }
    }
    await_idle_disks();
    Ok(())
}

/// Dirty pages of one measurement must not be written during the next one.
pub fn await_idle_disks() {
    sys::sync_disks();
    sleep(Duration::from_millis(500));
}

impl StartArgs {
    pub fn directory(&self) -> &Path {
        &self.data_dir
    }

    /// `millrace.shards`, if `--millrace-override` has it.
    pub fn shards(&self) -> Option<u16> {
        self.millrace_override.iter().rfind(|(name, _)| name == "millrace.shards")?.1.parse().ok()
    }

    /// The same flags without `--disk-limit`, and its value.
    pub fn without_disk_limit(&self) -> (Self, Option<DiskLimit>) {
        (Self { disk_limit: None, ..self.clone() }, self.disk_limit)
    }

    /// The same flags with Kafka's default length of a session. After a crash, Kafka waits until its old session has ended.
    pub fn for_restarts(&self) -> Self {
        let mut args = self.clone();
        args.kafka_override.insert(0, ("broker.session.timeout.ms".into(), "9000".into()));
        args
    }

    /// The same flags with these settings for millrace, unless `--millrace-override` has them too.
    pub fn with_defaults(&self, mut settings: Settings) -> Self {
        settings.extend_from_slice(&self.millrace_override);
        Self { millrace_override: settings, ..self.clone() }
    }

    /// The same flags without those that have no effect on `target`.
    pub fn for_target(mut self, target: &TargetSpec) -> Self {
        if matches!(target, TargetSpec::Kafka(_)) {
            self.millrace_override.clear();
        } else {
            self.kafka_override.clear();
        }
        self
    }

    /// The flags for each of two targets.
    pub fn for_pair(&self) -> [Self; 2] {
        match self.file_system[..] {
            [a, b] => [a, b].map(|kind| Self { file_system: vec![kind], ..self.clone() }),
            _ => [self.clone(), self.clone()],
        }
    }

    /// Creates the volume that `--file-system` asks for.
    fn volume(&self, target: &TargetSpec, name: &str) -> Result<Option<LoopVolume>, StartError> {
        let problem = match (&self.file_system[..], target) {
            ([], _) => return Ok(None),
            (_, TargetSpec::Address(_)) => {
                "needs a broker that this program starts (--millrace or --kafka)"
            }
            ([kind], _) => {
                terminal::print_line(&format!("creating {} on a loop device", kind.label()));
                return LoopVolume::create(*kind, self.file_system_size, &self.data_dir, name)
                    .map(Some);
            }
            _ => "takes one file system, or two with compare for a single workload",
        };
        Err(StartError::Usage(format!("--file-system {problem}")))
    }

    /// `None` is the cache directory of the user.
    pub fn cache(&self) -> Option<&Path> {
        self.kafka_cache.as_deref()
    }

    /// Starts the targets of `command`, which does not measure brokers that run already.
    pub fn start_all(
        &self,
        targets: &[TargetSpec],
        command: &str,
    ) -> Result<Vec<RunningTarget>, StartError> {
        let start = |(index, target): (usize, &TargetSpec)| match target {
            TargetSpec::Address(_) => Err(StartError::Usage(format!(
                "{command} starts its targets (use millrace, kafka or kafka:flush)"
            ))),
            _ => self.open(target, &index.to_string()),
        };
        targets.iter().enumerate().map(start).collect()
    }

    /// Starts the broker if necessary. `name` distinguishes its data directory from that of the other target.
    pub fn open(&self, target: &TargetSpec, name: &str) -> Result<RunningTarget, StartError> {
        let Some(count) = self.acls else { return self.open_without_acls(target, name) };
        if matches!(target, TargetSpec::Address(_)) {
            let text = "--acls needs a broker that this program starts (--millrace or --kafka)";
            return Err(StartError::Usage(text.into()));
        }
        let mut args = self.clone();
        for overrides in [&mut args.millrace_override, &mut args.kafka_override] {
            overrides.extend(acls::SETTINGS.map(|(name, value)| (name.into(), value.into())));
        }
        let running = args.open_without_acls(target, name)?;
        acls::create(&running.address, count)?;
        Ok(running)
    }

    fn open_without_acls(
        &self,
        target: &TargetSpec,
        name: &str,
    ) -> Result<RunningTarget, StartError> {
        let volume = self.volume(target, name)?;
        let parent = volume.as_ref().map_or(self.directory(), LoopVolume::path);
        let directory = parent.join(format!("{name}-{}", std::process::id()));
        if !matches!(target, TargetSpec::Address(_)) && filesystem::is_in_memory(&self.data_dir) {
            terminal::print_error(&format!(
                "warning: {} is not on a disk but in memory, so flushes have no effect (choose a directory on a disk with --data-dir)",
                self.data_dir.display()
            ));
        }
        let credentials = match target {
            TargetSpec::Address(_) => self.security.apply_to_existing().map(|()| None)?,
            _ => self.security.apply_to_started()?,
        };
        let mut broker = match target {
            TargetSpec::Address(_) if let Some(flag) = self.flag_for_started_brokers() => {
                return Err(StartError::Usage(format!(
                    "{flag} needs a broker that this program starts (--millrace or --kafka)"
                )));
            }
            TargetSpec::Address(address) => {
                let (label, address) = (address.clone(), address.clone());
                return Ok(RunningTarget {
                    label,
                    address,
                    broker: None,
                    kafka_cache: self.kafka_cache.clone(),
                });
            }
            _ if let Some(brokers) = self.cluster => {
                self.open_cluster(target, brokers, &directory)?
            }
            TargetSpec::Millrace(_) => Millrace {
                program: self.program(target),
                directory: &directory,
                wal_volume: self.wal_volume.as_deref(),
                overrides: &self.millrace_override,
                core: self.broker_core,
                memory_limit: self.memory_limit,
                credentials,
            }
            .start()?,
            TargetSpec::Kafka(flush_policy) => Kafka {
                flush_policy: *flush_policy,
                directory: &directory,
                cache: self.kafka_cache.as_deref(),
                core: self.broker_core,
                memory_limit: self.memory_limit,
                overrides: &self.kafka_override,
                credentials,
            }
            .start(terminal::print_line)?,
        };
        broker.volumes.extend(volume);
        if let [kind] = self.file_system[..] {
            broker.label = format!("{} on {}", broker.label, kind.label());
        }
        if let Some(limit) = self.disk_limit {
            broker.limit_disk(limit)?;
        }
        self.set_congestion_control(&broker)?;
        if let Some(bytes) = self.memory_limit {
            broker.label += &format!(" in {} MiB", bytes >> 20);
        }
        if credentials.is_some() {
            broker.label += " with TLS and SCRAM";
        }
        if let TargetSpec::Millrace(Some(program)) = target {
            broker.label = format!("{} ({})", broker.label, program.display());
        }
        let (label, address) = (broker.label.clone(), broker.address.clone());
        Ok(RunningTarget {
            label,
            address,
            broker: Some(broker),
            kafka_cache: self.kafka_cache.clone(),
        })
    }

    fn flag_for_started_brokers(&self) -> Option<&'static str> {
        let flags = [
            self.disk_limit.map(|_| "--disk-limit"),
            self.memory_limit.map(|_| "--memory-limit"),
            self.congestion_control.as_ref().map(|_| "--congestion-control"),
        ];
        flags.into_iter().flatten().next()
    }

    fn set_congestion_control(&self, broker: &BrokerProcess) -> Result<(), StartError> {
        let Some(name) = &self.congestion_control else { return Ok(()) };
        let set = broker.pids().into_iter().try_for_each(|pid| congestion_control::set(pid, name));
        set.map_err(|error| {
            StartError::Usage(format!(
                "cannot use the congestion control {name}: {error} (the kernel must have it, list it in net.ipv4.tcp_allowed_congestion_control, and allow pidfd_getfd)"
            ))
        })
    }

    /// The millrace program of a target, if one was chosen.
    fn program<'a>(&'a self, target: &'a TargetSpec) -> Option<&'a Path> {
        match target {
            TargetSpec::Millrace(Some(program)) => Some(program),
            _ => self.millrace_program.as_deref(),
        }
    }

    fn open_cluster(
        &self,
        target: &TargetSpec,
        brokers: u16,
        directory: &Path,
    ) -> Result<BrokerProcess, StartError> {
        let (mut label, broker, overrides) = self.nodes_of(target)?;
        let (name, controller) = match (self.controller, target) {
            (Some(ControllerKind::Kafka), TargetSpec::Millrace(_)) => {
                (" with Kafka's controller", &TargetSpec::Kafka(FlushPolicy::Default))
            }
            (Some(ControllerKind::Millrace), TargetSpec::Kafka(_)) => {
                (" with millrace's controller", &TargetSpec::Millrace(None))
            }
            _ => ("", target),
        };
        label += name;
        let (_, controller, _) = self.nodes_of(controller)?;
        terminal::print_line(&format!("starting {brokers} brokers of {label}"));
        let (directory, core) = (directory.to_owned(), self.broker_core);
        let delay = self.replication_delay;
        let label = label + &delay.map(|it| format!(", {it:?} apart")).unwrap_or_default();
        ClusterSpec { label, broker, controller, overrides, directory, core, delay }.start(brokers)
    }

    /// How to start three voters of a target.
    pub fn quorum(&self, target: &TargetSpec) -> Result<ClusterSpec, StartError> {
        let (label, broker, overrides) = self.nodes_of(target)?;
        let directory = self.data_dir.join(format!("quorum-{}", std::process::id()));
        let (controller, core) = (broker.clone(), self.broker_core);
        Ok(ClusterSpec { label, broker, controller, overrides, directory, core, delay: None })
    }

    /// The name, the program and the settings of the nodes of a cluster.
    fn nodes_of(&self, target: &TargetSpec) -> Result<(String, Product, Settings), StartError> {
        match target {
            TargetSpec::Address(_) => {
                let text = "this program starts the clusters (use millrace, kafka or kafka:flush)";
                Err(StartError::Usage(text.into()))
            }
            TargetSpec::Kafka(flush_policy) => {
                let settings = flush_policy.settings().iter();
                let settings = settings.map(|(name, value)| ((*name).into(), (*value).into()));
                let overrides = self.kafka_override.iter().cloned().chain(settings).collect();
                let install = || kafka::install(self.cache(), &terminal::print_line);
                let libraries = self.cluster_libraries.clone().map_or_else(install, Ok)?;
                let version = kafka::version_in(&libraries)?;
                let label = flush_policy.label().replace(kafka::VERSION, &version);
                Ok((label, Product::Kafka(libraries), overrides))
            }
            TargetSpec::Millrace(_) => {
                let program = self.program(target).map(Path::to_owned);
                let product = Product::Millrace(program.map_or_else(default_program, Ok)?);
                Ok(("millrace".to_owned(), product, self.millrace_override.clone()))
            }
        }
    }
}

#[derive(Clone, Debug, Args)]
pub struct TargetArgs {
    /// Address of an existing broker. A comma-separated list is tried in order.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_bootstrap)]
    bootstrap: Option<String>,
    /// Start a millrace broker for this command.
    #[arg(long, conflicts_with = "bootstrap")]
    millrace: bool,
    /// Start Apache Kafka 4.4.0 for this command, downloaded from Maven Central. `flush` flushes every append to the
    /// disk.
    #[arg(
        long,
        value_name = "default|flush",
        num_args = 0..=1,
        default_missing_value = "default",
        value_parser = parse_flush_policy,
        conflicts_with_all = ["bootstrap", "millrace"]
    )]
    kafka: Option<FlushPolicy>,
    #[command(flatten)]
    start: StartArgs,
}

impl TargetArgs {
    /// For brokers that are killed. Their controller does not let them register again before their session has ended.
    pub fn with_short_sessions(&self) -> Self {
        let (mut args, setting) =
            (self.clone(), ("broker.session.timeout.ms".into(), "3000".into()));
        let heartbeats = ("broker.heartbeat.interval.ms".into(), "500".into());
        let has_controller = self.start.cluster.is_some();
        let overrides = match self.kafka {
            Some(_) => &mut args.start.kafka_override,
            None if has_controller => &mut args.start.millrace_override,
            None => return args,
        };
        overrides.splice(..0, [setting, heartbeats]);
        args
    }

    /// Starts the broker if necessary.
    pub fn open(&self) -> Result<RunningTarget, StartError> {
        let target = match (&self.bootstrap, self.millrace, self.kafka) {
            (Some(address), ..) => TargetSpec::Address(address.clone()),
            (None, true, _) => TargetSpec::Millrace(None),
            (None, false, Some(flush_policy)) => TargetSpec::Kafka(flush_policy),
            (None, false, None) => {
                return Err(StartError::Usage(
                    "no target given (use --bootstrap HOST:PORT, --millrace or --kafka)".into(),
                ));
            }
        };
        self.start.open(&target, "target")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_of_a_target_is_distinguished_from_a_port() {
        assert_eq!(
            "millrace:old/millrace".parse(),
            Ok(TargetSpec::Millrace(Some("old/millrace".into())))
        );
        assert_eq!("millrace:9092".parse(), Ok(TargetSpec::Address("millrace:9092".into())));
        assert!("millrace:".parse::<TargetSpec>().is_err());
    }
}
