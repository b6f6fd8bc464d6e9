//! Runs the broker and the controller of a process until a signal arrives. The controller starts first and stops last.

use std::cell::Cell;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use millrace_config::BrokerConfig;
use millrace_config::broker_config::Durability;
use millrace_engine::boot::lock::DirLocks;
use millrace_engine::boot::{self, BootError, BrokerIdentity, BrokerSignals, EngineSettings};
use millrace_formats::types::ShardId;
use millrace_io::memory::huge_pages::PostponedHugePages;
use millrace_io::memory::spliceable;
use millrace_store::StoreClient;
use sd_notify::NotifyState;

use super::controller_thread::ControllerThread;
use super::exporter::Exporters;
use super::promotion::Promotion;
use super::shutdown_deadline::Step;
use super::start_progress::StartProgress;
use super::termination::TerminationSignals;
use super::{
    Addresses, ControllerTemplate, LaunchError, Resources, ServerTemplate, engine_error,
    log_dir_location, ready_lines,
};
use crate::cli::Cli;
use crate::cluster::controlled_shutdown::ControlledShutdown;
use crate::http::console::ConsoleMount;
use crate::http::stalled_writes::StalledWrites;
use crate::http::{AdminState, RunningBroker};
use crate::limits::{
    CONTROLLED_SHUTDOWN_TIMEOUT_S, QUORUM_CHECK_INTERVAL_MS, REPEATED_WARNINGS_INTERVAL_MS,
    SHUTDOWN_WITHOUT_QUORUM_MS, WATCHDOG_INTERVAL_MS,
};
use crate::repeated_warnings::RepeatedWarnings;
use crate::supervisor::{self, StallDetector};
use crate::tiering::StoreSource;

/// What the main thread works with.
struct Node<'a> {
    cli: &'a Cli,
    config: &'a BrokerConfig,
    termination: &'a TerminationSignals,
    admin_state: &'a AdminState,
    repeated: &'a RepeatedWarnings,
    controller: Option<&'a ControllerThread>,
    promotion: Option<&'a Promotion>,
    /// Whether the broker stops only to start again as a quorum.
    is_promoted: &'a Cell<bool>,
}

#[inline]
pub(super) fn serve(
    cli: &Cli,
    config: &Arc<BrokerConfig>,
    resources: Resources,
    repeated: &RepeatedWarnings,
) -> Result<(), LaunchError> {
    let Resources {
        locks,
        mut descriptors,
        io,
        addresses,
        controller_addresses,
        port_reservations,
        announcements: _announcements,
        admin_port,
        termination,
    } = resources;
    io.log();
    let promotion = Promotion::prepare(cli, config).map(Arc::new);
    let is_promoted = Cell::new(false);
    termination.exit_at_once(false);
    let console_port = admin_port.as_ref().filter(|_| config.console.is_enabled);
    let console_port = console_port.map(|port| (port, descriptors.take_for_console()));
    let exporters = Exporters::detect(&mut descriptors, [&addresses, &controller_addresses]);
    let (mut server, reports) =
        ServerTemplate::new(Arc::clone(config), addresses, descriptors.connections);
    let controller = ControllerTemplate::new(
        Arc::clone(config),
        controller_addresses.clone(),
        descriptors.controller_connections,
    );
    let counters = match &controller {
        Some(controller) if !config.has_broker() => [Arc::clone(&controller.counters)].into(),
        _ => Arc::clone(&server.counters),
    };
    let admin_state =
        Arc::new(AdminState::new(Arc::clone(config), Arc::clone(&counters), repeated.clone()));
    admin_state.set_io_backend(io.backend);
    if let Some(controller) = &controller {
        admin_state.set_controller(Arc::clone(&controller.report));
    }
    server.promotion.clone_from(&promotion);
    server.admin_queue = admin_state.queue();
    server.console_queues.set_node(&admin_state);
    if let Some((port, connections)) = console_port {
        let host = Arc::clone(&server.console_host);
        let mount = ConsoleMount::new(config, host, &server.addresses, port, connections);
        admin_state.set_console(mount.map_err(engine_error)?);
    }
    let admin = admin_port.map(|port| port.serve(Arc::clone(&admin_state))).transpose();
    let admin = admin.map_err(engine_error)?;
    exporters.serve(&admin_state);
    let [of_broker, of_controller] = &*locks;
    let all_locks = [of_broker.files(), of_controller.files()].concat();
    let thread =
        controller.map(|it| ControllerThread::start(it, io.backend, all_locks)).transpose()?;
    announce_controller(config, &controller_addresses);
    let node = Node {
        cli,
        config,
        termination: &termination,
        admin_state: &admin_state,
        repeated,
        controller: thread.as_ref(),
        promotion: promotion.as_deref(),
        is_promoted: &is_promoted,
    };
    let result = if config.has_broker() {
        let settings = EngineSettings {
            failed_log_dirs: of_broker.failed_log_dirs.clone(),
            file_descriptors: descriptors.files,
            lock_files: of_broker.files(),
            io_backend: io.backend,
            ..server.engine_settings()
        };
        super::engine_settings::log_resources(config, &settings);
        spliceable::set_held_bytes_max(super::engine_settings::spliced_bytes_max(config));
        node.run_broker(server, settings, of_broker, &reports, port_reservations)
    } else {
        drop(port_reservations);
        node.notify_ready();
        node.watch_until_signal(None);
        supervisor::notify(&[NotifyState::Stopping]);
        Ok(())
    };
    termination.begin(Step::Controller);
    let stopped = thread.map_or(Ok(()), ControllerThread::stop);
    termination.begin(Step::Running);
    drop(admin);
    repeated.end_interval();
    counters.iter().for_each(|counters| counters.log());
    stopped.and(result)?;
    promotion.filter(|_| is_promoted.get()).map_or(Ok(()), |it| restart(&it, &termination))
}

/// Starts again as a quorum, unless a signal has arrived during the shutdown.
fn restart(promotion: &Promotion, termination: &TerminationSignals) -> Result<(), LaunchError> {
    termination.exit_at_once(true);
    if termination.is_received() {
        return Ok(());
    }
    Err(engine_error(format!("cannot run the program again: {}", promotion.restart())))
}

impl Node<'_> {
    fn has_controller_failed(&self) -> bool {
        self.controller.is_some_and(|controller| controller.report.failure().is_some())
    }

    #[inline]
    fn run_broker(
        &self,
        mut server: ServerTemplate,
        mut settings: EngineSettings,
        locks: &DirLocks,
        reports: &Receiver<Result<(), LaunchError>>,
        port_reservations: Vec<socket2::Socket>,
    ) -> Result<(), LaunchError> {
        let report = self.controller.map(|it| Arc::clone(&it.report));
        let progress = StartProgress::report(report, Arc::clone(&server.lacks_leader));
        if let Some(controller) = self.controller {
            settings.cluster_id = controller.await_cluster_id(self.termination);
            if settings.cluster_id.is_none() {
                tracing::info!("stopping before the node has joined a cluster");
                return Ok(());
            }
        }
        let tiering = self.config.tiering.as_ref();
        server.store = tiering.map(|it| StoreSource::Client(StoreClient::start(&it.store)));
        let (shards, addresses) = (settings.shards, Arc::clone(&server.addresses));
        let (shutdown, shutdown_request) = ControlledShutdown::new();
        let member = server.cluster_hooks(settings.endpoints.clone(), shutdown_request);
        let shard_server = move |_shard: ShardId| server.server_hook();
        let is_cancelled = || self.termination.is_received() || self.has_controller_failed();
        let huge_pages = (shards > 1).then(PostponedHugePages::postpone).flatten();
        let started = boot::start(settings, member, &is_cancelled, shard_server);
        let (engine, signals, identity) = match started {
            Err(error) if matches!(error.downcast_ref(), Some(BootError::Stopped)) => {
                tracing::info!("{error}");
                return Ok(());
            }
            Err(error) if matches!(error.downcast_ref(), Some(BootError::Storage(_))) => {
                // `repair` has to read all of them.
                locks.write_list(&self.config.log_dirs, false);
                return Err(engine_error(error));
            }
            started => started.map_err(engine_error)?,
        };
        locks.write_list(&self.config.log_dirs, true);
        // The registration can succeed although the cancellation is already stopping the shards.
        let is_stopping = signals.shutdown.has_started() && is_cancelled();
        let listening = if is_stopping { Ok(()) } else { wait_for_listeners(reports, shards) };
        drop((port_reservations, progress));
        if let Some(huge_pages) = huge_pages {
            huge_pages.enable_under_load();
        }
        let mut has_failed = false;
        if is_stopping {
            tracing::info!("{}", BootError::Stopped);
        } else if listening.is_ok() {
            let cluster_id = identity.cluster_id.clone();
            self.admin_state.set_running(RunningBroker { cluster_id, signals: signals.clone() });
            announce(self.config, &addresses, &identity, shards);
            self.controller.inspect(|it| it.report.has_broker.store(true, Ordering::Relaxed));
            self.notify_ready();
            self.watch_until_signal(Some(&signals));
            has_failed = signals.shutdown.has_started();
            if !has_failed && self.config.cluster.as_ref().is_some_and(|it| it.controlled_shutdown)
            {
                self.hand_over_partitions(&shutdown);
            }
        }
        if !self.is_promoted.get() {
            supervisor::notify(&[NotifyState::Stopping]);
        }
        self.admin_state.stop_console();
        let log_dirs = self.config.log_dirs.clone();
        self.termination.begin(Step::Shards(Box::new(signals.clone()), log_dirs));
        signals.shutdown.start();
        engine.join();
        if has_failed { Err(LaunchError::Stopped) } else { listening }
    }

    fn notify_ready(&self) {
        self.termination.begin(Step::Running);
        supervisor::notify(&[NotifyState::Ready]);
        if self.cli.container {
            ready_lines::print(self.config.node_id);
        }
    }

    /// Waits until other brokers lead the partitions of this one, so that clients can continue without a pause.
    fn hand_over_partitions(&self, shutdown: &ControlledShutdown) {
        tracing::info!(
            "moving the leadership of partitions to other brokers (controlled.shutdown.enable=true)"
        );
        self.termination.begin(Step::HandOver);
        shutdown.request();
        let mut without_quorum_ms = 0;
        for _ in 0..CONTROLLED_SHUTDOWN_TIMEOUT_S * 1000 / QUORUM_CHECK_INTERVAL_MS {
            if shutdown.wait(Duration::from_millis(QUORUM_CHECK_INTERVAL_MS)) {
                return;
            }
            supervisor::notify(&[NotifyState::Watchdog]);
            let has_quorum =
                self.controller.is_none_or(|controller| controller.report.has_quorum());
            without_quorum_ms =
                if has_quorum { 0 } else { without_quorum_ms + QUORUM_CHECK_INTERVAL_MS };
            if without_quorum_ms >= SHUTDOWN_WITHOUT_QUORUM_MS {
                return tracing::info!(
                    "no controller can move partitions, because the quorum has no majority: shutting down"
                );
            }
        }
        tracing::warn!("other brokers do not lead all partitions yet: shutting down nevertheless");
    }

    /// Waits for a termination signal, or until the broker or the controller stops itself. Meanwhile checks that their threads respond.
    fn watch_until_signal(&self, broker: Option<&BrokerSignals>) {
        let millrace = &self.config.millrace;
        let mut shards = StallDetector::new(millrace.shards, millrace.watchdog_ms);
        let mut controller = StallDetector::new(1, millrace.watchdog_ms);
        let mut writes = StalledWrites::default();
        let is_supervised = sd_notify::watchdog_enabled().is_some();
        for round in 0_u64.. {
            if round % (REPEATED_WARNINGS_INTERVAL_MS / WATCHDOG_INTERVAL_MS) == 0 {
                self.repeated.end_interval();
            }
            if let Some(signals) = broker {
                signals.watchdog.probe(round, &signals.loads);
                self.admin_state.set_stalled_writes(writes.check(&signals.write_progress));
            }
            if let Some(name) = self.termination.wait(Duration::from_millis(WATCHDOG_INTERVAL_MS)) {
                tracing::info!("shutting down after {name}");
                return;
            }
            if broker.is_some_and(|it| it.shutdown.has_started()) || self.has_controller_failed() {
                return;
            }
            if self.promotion.is_some_and(|it| it.is_due(self.cli)) {
                tracing::info!("restarting as a quorum of one, so that other brokers can join");
                return self.is_promoted.set(true);
            }
            let stuck =
                shards.check(|shard| broker.is_some_and(|it| it.watchdog.is_unresponsive(shard)));
            self.admin_state.set_stuck_shard(shards.first_stuck());
            supervisor::handle_stuck(&stuck, millrace.watchdog_action);
            if let Some(thread) = self.controller {
                if !controller.check(|_| thread.poke()).is_empty() {
                    tracing::error!(
                        "THE CONTROLLER IS STUCK: it has not responded for millrace.watchdog.ms"
                    );
                    supervisor::act_on_stall(millrace.watchdog_action);
                }
                thread.report.is_stuck.store(controller.first_stuck().is_some(), Ordering::Relaxed);
            }
            if is_supervised && shards.all_responsive() && controller.all_responsive() {
                supervisor::notify(&[NotifyState::Watchdog]);
            }
        }
    }
}

fn list(addresses: &Addresses) -> String {
    let addresses = addresses.iter().map(|(_, address)| address.to_string());
    addresses.collect::<Vec<_>>().join(", ")
}

/// Logs where the controller listens, and where its data is.
fn announce_controller(config: &BrokerConfig, addresses: &Addresses) {
    let Some(controller) = &config.controller else { return };
    // Scripts take "listening on" as the sign that the whole process is ready.
    if config.has_broker() {
        tracing::info!("the controller accepts connections at {}", list(addresses));
    } else {
        tracing::info!("millrace {} listening on {}", millrace_version::NUMBER, list(addresses));
    }
    let dir = &controller.metadata_dir;
    tracing::info!("controller {} has its metadata log in {}", config.node_id, dir.display());
    if !config.has_broker() || !config.log_dirs.contains(dir) {
        log_dir_location::warn_if_temporary(std::slice::from_ref(dir), "metadata.log.dir");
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
    tracing::info!("millrace {} listening on {}", millrace_version::NUMBER, list(addresses));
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
