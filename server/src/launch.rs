//! Starts the broker from its command line, runs it until a signal arrives, and shuts it down.

mod certificates;
mod engine_settings;
mod listeners;
mod log_dir_location;
mod log_fields;
mod open_files;
mod ready_lines;
mod released;
#[cfg(test)]
mod settings_tests;
mod shard_server;
mod termination;
mod token_keys;

use std::io::{self, IsTerminal, Write};
use std::mem::ManuallyDrop;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use millrace_engine::boot::lock::DirLocks;
use millrace_engine::boot::{self, BootError, BrokerIdentity, BrokerSignals, EngineSettings};
use millrace_engine::io::backend::BackendChoice;
use millrace_engine::types::ShardId;
use sd_notify::NotifyState;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

#[cfg_attr(doc, doc(hidden))]
pub use self::listeners::Addresses;
use self::listeners::reserve_addresses;
use self::log_fields::EscapedFields;
use self::open_files::{Descriptors, TooFewDescriptors};
#[cfg_attr(doc, doc(hidden))]
pub use self::shard_server::ServerTemplate;
use self::termination::TerminationSignals;
use crate::admin::{AdminError, AdminListener, AdminState, RunningBroker};
use crate::cli::Cli;
use crate::cluster::controlled_shutdown::ControlledShutdown;
use crate::config::broker_config::Durability;
use crate::config::resource_limits::ResourceLimits;
use crate::config::tls::ListenerTlsError;
use crate::config::{BrokerConfig, HostEnvironment, Level, LoadedConfig, document};
use crate::limits::{
    CONTROLLED_SHUTDOWN_TIMEOUT_S, REPEATED_WARNINGS_INTERVAL_MS, WATCHDOG_INTERVAL_MS,
};
use crate::repeated_warnings::RepeatedWarnings;
use crate::supervisor::{self, StallDetector};

/// The broker cannot start. The message says what to do about it.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    /// A listener's address cannot be bound.
    #[error("cannot bind {address} for listener {listener}: {source}: {}", remedy(source))]
    Listen {
        /// The listener's name.
        listener: String,
        /// The address.
        address: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// A single node would begin a new metadata log, and quarantine the partitions that the existing one describes.
    #[error(
        "the metadata log is in {}, but millrace does not support metadata.log.dir: move that directory to {}",
        found.display(), expected.display()
    )]
    MetadataLogDir {
        /// The log in `metadata.log.dir`.
        found: PathBuf,
        /// Its place in the first of `log.dirs`.
        expected: PathBuf,
    },
    /// The configured admin port cannot be opened.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// A key store or a trust store cannot be used.
    #[error(transparent)]
    Tls(#[from] ListenerTlsError),
    /// The limit of open files is too low.
    #[error(transparent)]
    Descriptors(#[from] TooFewDescriptors),
    /// The engine cannot start.
    #[error("{0}")]
    Engine(Box<dyn std::error::Error + Send + Sync>),
    /// The broker has stopped itself after an error, which it has logged.
    #[error("the broker has stopped because of an error")]
    Stopped,
    /// A shard stopped before it accepted connections.
    #[error("a shard stopped before it accepted connections")]
    ShardExited,
}

fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "another process, perhaps another broker, listens on it: stop that process, or set listeners to \
             another port"
        }
        io::ErrorKind::PermissionDenied => {
            "ports below 1024 need privileges: set listeners to a higher port"
        }
        io::ErrorKind::AddrNotAvailable => {
            "no network interface has this address: correct listeners"
        }
        _ => "correct listeners",
    }
}

/// Runs the broker until a signal stops it.
// Inlined, as is `serve`, so that only programs that call it compile the server for real I/O.
#[inline]
#[must_use]
pub fn run(cli: &Cli) -> ExitCode {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    // Lines that cannot be written, for example to a full disk, are dropped. Reporting that on stderr would panic.
    let log = tracing_subscriber::fmt().log_internal_errors(false);
    let log = log.fmt_fields(EscapedFields).with_env_filter(filter).with_writer(io::stderr);
    let repeated = RepeatedWarnings::default();
    log.with_ansi(io::stderr().is_terminal()).finish().with(repeated.clone()).init();
    if !cli.print_config {
        tracing::info!("millrace {} is starting", millrace_version::TEXT);
        if millrace_version::IS_DEVELOPMENT_BUILD {
            tracing::warn!(
                "this build is not optimized: build with --release for measurements and production"
            );
        }
    }
    let loaded = cli.load(&HostEnvironment::detect());
    let loaded = match loaded.and_then(|loaded| ResourceLimits::detect().fit(loaded)) {
        Ok(loaded) => loaded,
        Err(errors) => {
            let problems = errors.problems.iter();
            problems.for_each(|problem| tracing::error!("invalid configuration: {problem}"));
            errors.notices.iter().for_each(log_notice);
            return ExitCode::FAILURE;
        }
    };
    if cli.print_config {
        loaded.notices.iter().for_each(log_notice);
        return match print_config(&loaded.config) {
            Ok(()) => ExitCode::SUCCESS,
            Err(_closed) => ExitCode::FAILURE,
        };
    }
    let LoadedConfig { config, notices } = loaded;
    let config = Arc::new(config);
    let result = Resources::acquire(&config);
    // An error comes first, so that the warnings do not hide it.
    if let Err(error) = &result {
        log_start_failure(error);
    }
    notices.iter().for_each(log_notice);
    let Ok(resources) = result else { return ExitCode::FAILURE };
    match serve(cli, config, resources, &repeated) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error @ LaunchError::Stopped) => {
            tracing::error!("{error}");
            ExitCode::FAILURE
        }
        Err(error) => {
            log_start_failure(&error);
            ExitCode::FAILURE
        }
    }
}

fn log_start_failure(error: &LaunchError) {
    tracing::error!("cannot start the broker: {error}");
}

fn log_notice(notice: &crate::config::Notice) {
    match notice.level {
        Level::Info => tracing::info!("{notice}"),
        Level::Warning => tracing::warn!("{notice}"),
    }
}

fn print_config(config: &BrokerConfig) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(document::properties(config).trim_start().as_bytes())?;
    out.flush()
}

/// What the broker needs from the operating system before it reads its data.
struct Resources {
    /// Held until the process has ended, because helper threads may still change files after the shards have stopped.
    locks: ManuallyDrop<DirLocks>,
    descriptors: Descriptors,
    io: BackendChoice,
    addresses: Addresses,
    port_reservations: Vec<socket2::Socket>,
    admin_port: Option<AdminListener>,
    termination: TerminationSignals,
}

impl Resources {
    fn acquire(config: &BrokerConfig) -> Result<Self, LaunchError> {
        config.tls.open(&config.tls)?;
        token_keys::open(config)?;
        let descriptors = Descriptors::acquire(config)?;
        let io =
            BackendChoice::new(engine_settings::forced_backend(config)).map_err(engine_error)?;
        log_dir_location::check_metadata_log(config)?;
        let locks = DirLocks::acquire(&config.log_dirs)
            .and_then(|locks| locks.with_wal_dirs(&config.log_dirs, &config.wal_dirs));
        let locks = ManuallyDrop::new(locks.map_err(engine_error)?);
        let (addresses, port_reservations) = reserve_addresses(config)?;
        Ok(Self {
            locks,
            descriptors,
            io,
            addresses,
            port_reservations,
            admin_port: AdminListener::open(config.admin.as_ref())?,
            termination: TerminationSignals::install().map_err(engine_error)?,
        })
    }
}

fn engine_error(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> LaunchError {
    LaunchError::Engine(error.into())
}

#[inline]
fn serve(
    cli: &Cli,
    config: Arc<BrokerConfig>,
    resources: Resources,
    repeated: &RepeatedWarnings,
) -> Result<(), LaunchError> {
    let Resources { locks, descriptors, io, addresses, port_reservations, admin_port, termination } =
        resources;
    io.log();
    let shards = config.millrace.shards;
    let (mut server, reports) =
        ServerTemplate::new(Arc::clone(&config), addresses, descriptors.connections);
    let (addresses, counters) = (Arc::clone(&server.addresses), Arc::clone(&server.counters));
    let admin_state =
        Arc::new(AdminState::new(Arc::clone(&config), Arc::clone(&counters), repeated.clone()));
    admin_state.set_io_backend(io.backend);
    server.admin_queue = admin_state.queue();
    let admin = admin_port.map(|port| port.serve(Arc::clone(&admin_state))).transpose();
    let admin = admin.map_err(engine_error)?;
    let (failed_log_dirs, lock_files) = (locks.failed_log_dirs.clone(), locks.files());
    let file_descriptors = descriptors.files;
    let settings = EngineSettings {
        failed_log_dirs,
        file_descriptors,
        lock_files,
        io_backend: io.backend,
        ..server.engine_settings()
    };
    let (shutdown, shutdown_request) = ControlledShutdown::new();
    let endpoints = settings.endpoints.clone();
    let member = server.cluster_member(endpoints, shutdown_request);
    let shard_server = move |_shard: ShardId| server.shard_server();
    let is_cancelled = || termination.is_received();
    let started = boot::start(settings, member, &is_cancelled, shard_server);
    let (engine, signals, identity) = match started {
        Err(error) if matches!(error.downcast_ref(), Some(BootError::Stopped)) => {
            tracing::info!("{error}");
            return Ok(());
        }
        started => started.map_err(engine_error)?,
    };
    let listening = wait_for_listeners(&reports, shards);
    drop(port_reservations);
    let mut has_failed = false;
    if listening.is_ok() {
        let cluster_id = identity.cluster_id.clone();
        admin_state.set_running(RunningBroker { cluster_id, signals: signals.clone() });
        announce(&config, &addresses, &identity, shards);
        supervisor::notify(&[NotifyState::Ready]);
        if cli.container {
            ready_lines::print(config.node_id);
        }
        watch_until_signal(&termination, &config, &signals, &admin_state, repeated);
        has_failed = signals.shutdown.has_started();
        if !has_failed && config.cluster.as_ref().is_some_and(|cluster| cluster.controlled_shutdown)
        {
            hand_over_partitions(&shutdown);
        }
    }
    supervisor::notify(&[NotifyState::Stopping]);
    signals.shutdown.start();
    engine.join();
    drop(admin);
    repeated.end_interval();
    counters.iter().for_each(|counters| counters.log());
    if has_failed { Err(LaunchError::Stopped) } else { listening }
}

/// Waits until other brokers lead the partitions of this one, so that clients can continue without a pause.
fn hand_over_partitions(shutdown: &ControlledShutdown) {
    tracing::info!(
        "moving the leadership of partitions to other brokers (controlled.shutdown.enable=true)"
    );
    shutdown.request();
    for _ in 0..CONTROLLED_SHUTDOWN_TIMEOUT_S {
        if shutdown.wait(Duration::from_secs(1)) {
            return;
        }
        supervisor::notify(&[NotifyState::Watchdog]);
    }
    tracing::warn!("other brokers do not lead all partitions yet: shutting down nevertheless");
}

/// Waits for a termination signal, or until the broker stops itself. Meanwhile checks that every shard still responds.
fn watch_until_signal(
    termination: &TerminationSignals,
    config: &BrokerConfig,
    signals: &BrokerSignals,
    admin_state: &AdminState,
    repeated: &RepeatedWarnings,
) {
    let millrace = &config.millrace;
    let mut detector = StallDetector::new(millrace.shards, millrace.watchdog_ms);
    let is_supervised = sd_notify::watchdog_enabled().is_some();
    for round in 0_u64.. {
        if round % (REPEATED_WARNINGS_INTERVAL_MS / WATCHDOG_INTERVAL_MS) == 0 {
            repeated.end_interval();
        }
        signals.watchdog.wake_all();
        if let Some(name) = termination.wait(Duration::from_millis(WATCHDOG_INTERVAL_MS)) {
            tracing::info!("shutting down after {name}");
            return;
        }
        if signals.shutdown.has_started() {
            return;
        }
        let stuck = detector.check(|shard| signals.watchdog.is_unresponsive(shard));
        admin_state.set_stuck_shard(detector.first_stuck());
        supervisor::handle_stuck(&stuck, millrace.watchdog_action);
        if is_supervised && detector.all_responsive() {
            supervisor::notify(&[NotifyState::Watchdog]);
        }
    }
}

fn wait_for_listeners(
    reports: &Receiver<Result<(), LaunchError>>,
    shards: ShardId,
) -> Result<(), LaunchError> {
    for _ in 0..shards {
        reports.recv().map_err(|_| LaunchError::ShardExited)??;
    }
    Ok(())
}

/// Logs where the broker listens, where its data is, and how durable acknowledged records are.
fn announce(
    config: &BrokerConfig,
    addresses: &Addresses,
    identity: &BrokerIdentity,
    shards: ShardId,
) {
    let at: Vec<String> = addresses.iter().map(|(_, address)| address.to_string()).collect();
    tracing::info!("millrace {} listening on {}", millrace_version::NUMBER, at.join(", "));
    let shown = |dir: &PathBuf| std::path::absolute(dir).unwrap_or_else(|_| dir.clone());
    let dirs: Vec<_> = config.log_dirs.iter().map(|dir| shown(dir).display().to_string()).collect();
    tracing::info!("log directories: {}", dirs.join(", "));
    log_dir_location::warn_if_temporary(&config.log_dirs, "log.dirs");
    log_dir_location::announce_wal_dirs(config);
    let plural = if shards == 1 { "" } else { "s" };
    let (node, cluster) = (config.node_id, &identity.cluster_id);
    tracing::info!("node {node} of cluster {cluster}, {shards} shard{plural}");
    match config.millrace.durability {
        Durability::Fsync => {
            tracing::info!(
                "durability: records are flushed to disk before they are acknowledged (millrace.durability=fsync)"
            );
        }
        Durability::Written => {
            tracing::warn!(
                "durability: records are acknowledged before they are flushed to disk (millrace.durability=written); \
                a power failure can lose acknowledged records"
            );
        }
    }
}
