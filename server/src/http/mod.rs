//! The admin port: health checks, metrics, latency by stage and the web console over HTTP, on a separate thread.
//!
//! The thread reads atomic counters directly, and requests everything else from the shards through a [`queue`]. The number of connections, the
//! size of requests and all durations are limited.

mod authentication_metrics;
mod cluster_view;
pub(crate) mod console;
mod controller_metrics;
mod group_counts;
mod health;
mod kafka_metrics;
mod mbeans;
mod memory_metrics;
mod metrics;
mod mirror_metrics;
mod move_metrics;
mod node_report;
mod process;
mod prometheus;
mod quarantine;
pub mod queue;
mod quota_metrics;
mod routes;
mod shard_use;
mod share_metrics;
mod stages;
pub(crate) mod stalled_writes;
mod tiering_metrics;
mod tls_metrics;
mod transaction_metrics;

use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};

use console::ConsoleMount;
use millrace_config::BrokerConfig;
use millrace_config::admin::{
    ADMIN_LISTENER, AdminConfig, METRICS_PARTITIONS_MAX, RemoteAccess, TLS_NAME,
};
use millrace_config::limits::LISTEN_BACKLOG;
use millrace_engine::boot::BrokerSignals;
use millrace_formats::types::ShardId;
use millrace_io::backend::Backend;
use millrace_mbeans::exporter::Agent;
use queue::AdminQueue;
use routes::exporter::ExporterPort;
use tokio::sync::oneshot;

use crate::controller::report::ControllerReport;
use crate::metrics::Counters;
use crate::repeated_warnings::RepeatedWarnings;

/// The configured address of the admin port cannot be bound.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot open the admin port at {address}: {source}: set {ADMIN_LISTENER} to another address, or leave it empty to turn \
     the port off"
)]
pub struct AdminError {
    address: String,
    source: io::Error,
}

/// A running broker.
pub struct RunningBroker {
    /// `cluster.id`.
    pub cluster_id: String,
    /// Its signals, which show whether it is healthy, and wake its shards.
    pub signals: BrokerSignals,
}

/// The state of the broker that the admin port reports.
pub struct AdminState {
    config: Arc<BrokerConfig>,
    counters: Arc<[Arc<Counters>]>,
    queue: Arc<AdminQueue>,
    io_backend: OnceLock<Backend>,
    running: OnceLock<RunningBroker>,
    /// The controller of a quorum, if the process has one.
    controller: OnceLock<Arc<ControllerReport>>,
    console: OnceLock<ConsoleMount>,
    /// A shard that does not respond, or [`NO_SHARD`].
    stuck_shard: AtomicU32,
    has_stalled_writes: AtomicBool,
    repeated_warnings: RepeatedWarnings,
    /// Whether the last response with metrics left out partitions or groups.
    was_truncated: AtomicBool,
}

const NO_SHARD: u32 = u32::MAX;

/// A directory in `log.dirs`.
struct LogDir {
    path: PathBuf,
    is_online: bool,
    /// The space that records can use besides the free one. Bytes.
    returnable_bytes: u64,
}

impl AdminState {
    /// The state of a broker that is starting.
    #[must_use]
    pub fn new(
        config: Arc<BrokerConfig>,
        counters: Arc<[Arc<Counters>]>,
        repeated_warnings: RepeatedWarnings,
    ) -> Self {
        let queue = Arc::new(AdminQueue::new(config.millrace.shards));
        let stuck_shard = AtomicU32::new(NO_SHARD);
        let running = OnceLock::new();
        Self {
            config,
            counters,
            queue,
            io_backend: OnceLock::new(),
            running,
            controller: OnceLock::new(),
            console: OnceLock::new(),
            stuck_shard,
            has_stalled_writes: AtomicBool::new(false),
            repeated_warnings,
            was_truncated: AtomicBool::new(false),
        }
    }

    /// Records the backend that the shards use.
    pub fn set_io_backend(&self, backend: Backend) {
        self.io_backend.get_or_init(|| backend);
    }

    /// Adds the controller of this process.
    pub fn set_controller(&self, report: Arc<ControllerReport>) {
        self.controller.get_or_init(|| report);
    }

    pub(crate) fn set_console(&self, mount: ConsoleMount) {
        self.console.get_or_init(|| mount);
    }

    pub(crate) fn stop_console(&self) {
        if let Some(ConsoleMount { console: Ok(console), .. }) = self.console.get() {
            console.stop();
        }
    }

    fn log_dirs(&self) -> impl Iterator<Item = LogDir> {
        let disks = self.running.get().map(|running| &running.signals.disks);
        let dirs = match &self.config.controller {
            Some(controller) if !self.config.has_broker() => {
                std::slice::from_ref(&controller.metadata_dir)
            }
            _ => &self.config.log_dirs,
        };
        dirs.iter().enumerate().map(move |(index, path)| LogDir {
            path: std::path::absolute(path).unwrap_or_else(|_| path.clone()),
            is_online: !disks.is_some_and(|it| it.has_failed(index)),
            returnable_bytes: disks.map_or(0, |it| it.returnable_bytes(index)),
        })
    }

    /// The queue of requests to the shards.
    #[must_use]
    pub fn queue(&self) -> Arc<AdminQueue> {
        Arc::clone(&self.queue)
    }

    /// Marks the broker as running, and starts its console.
    pub fn set_running(&self, running: RunningBroker) {
        let mount = self.console.get();
        // The API must be open once `/readyz` passes, but the first sample must find the broker running.
        if let Some(Ok(console)) = mount.map(|mount| &mount.console) {
            console.open();
        }
        // It is only called once.
        drop(self.running.set(running));
        if let Some(mount) = mount {
            mount.start();
        }
    }

    /// Sets the shard that does not respond, if there is one.
    pub fn set_stuck_shard(&self, shard: Option<ShardId>) {
        self.stuck_shard.store(shard.map_or(NO_SHARD, u32::from), Ordering::Relaxed);
    }

    pub(crate) fn set_stalled_writes(&self, are_stalled: bool) {
        self.has_stalled_writes.store(are_stalled, Ordering::Relaxed);
    }

    fn has_stalled_writes(&self) -> bool {
        self.has_stalled_writes.load(Ordering::Relaxed)
    }

    /// Logs when the metrics begin to leave out partitions or groups.
    fn note_truncation(&self, is_truncated: bool) {
        let was_truncated = self.was_truncated.swap(is_truncated, Ordering::Relaxed);
        if is_truncated && !was_truncated {
            let max = self.config.millrace.metrics_partitions_max;
            tracing::warn!(
                max,
                "the metrics leave out partitions or groups, because there are more than \
                {METRICS_PARTITIONS_MAX}"
            );
        }
    }

    fn stuck_shard(&self) -> Option<ShardId> {
        ShardId::try_from(self.stuck_shard.load(Ordering::Relaxed)).ok()
    }
}

/// The bound port.
#[derive(Debug)]
pub struct AdminListener {
    listener: TcpListener,
    address: SocketAddr,
    remote_access: RemoteAccess,
}

impl AdminListener {
    /// Binds the port. Returns `None` if it is turned off, or if the default address is in use.
    ///
    /// # Errors
    /// If the configured address cannot be bound.
    pub fn open(config: Option<&AdminConfig>) -> Result<Option<Self>, AdminError> {
        let Some(AdminConfig { bind, is_explicit, remote_access }) = config else {
            return Ok(None);
        };
        match listen((&bind.host, bind.port)) {
            Ok((listener, address)) => {
                Ok(Some(Self { listener, address, remote_access: *remote_access }))
            }
            Err(source) if *is_explicit => Err(AdminError { address: bind.to_string(), source }),
            Err(error) => {
                tracing::warn!(
                    "the admin port is off, because its default address {bind} cannot be bound: {error} (set \
                     {ADMIN_LISTENER} to another address, or leave it empty)"
                );
                Ok(None)
            }
        }
    }

    /// Serves requests on a new thread until the returned handle is dropped.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn serve(self, broker: Arc<AdminState>) -> io::Result<AdminServer> {
        tracing::info!("admin port at {}://{}", scheme(&broker.config), self.address);
        let (end, ended) = oneshot::channel::<()>();
        let thread = spawn_port("admin", || routes::serve(self, broker, ended))?;
        Ok(AdminServer { shutdown: Some(end), thread: Some(thread) })
    }
}

/// Serves the port of a JMX exporter. The process does not wait for its thread, because a scrape can take long.
pub(crate) fn serve_exporter(agent: Agent, node: Arc<AdminState>) -> Result<(), String> {
    let port = ExporterPort::open(agent, node)?;
    spawn_port("exporter", || port.serve()).map(drop).map_err(|error| error.to_string())
}

fn spawn_port<F: Future<Output = io::Result<()>>>(
    name: &'static str,
    serve: impl FnOnce() -> F + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        if let Err(error) = runtime.block_on(serve()) {
            tracing::error!(%error, "the {name} port has failed");
        }
    })
}

fn scheme(config: &BrokerConfig) -> &'static str {
    if config.tls.contexts.contains_key(TLS_NAME) { "https" } else { "http" }
}

fn listen(address: (&String, u16)) -> io::Result<(TcpListener, SocketAddr)> {
    let found: Vec<SocketAddr> = (address.0.as_str(), address.1).to_socket_addrs()?.collect();
    // Prefer IPv4 for names with addresses of both kinds, as for listeners.
    let preferred = found.iter().find(|address| address.is_ipv4()).or(found.first());
    let preferred = preferred.ok_or(io::ErrorKind::AddrNotAvailable)?;
    let listener = TcpListener::bind(preferred)?;
    // If the backlog is full, the kernel ignores a probe, which tries again only after a second.
    rustix::net::listen(&listener, LISTEN_BACKLOG.cast_signed())?;
    listener.set_nonblocking(true)?;
    listener.local_addr().map(|address| (listener, address))
}

/// The running server of the admin port. Dropping it closes the port.
#[derive(Debug)]
pub struct AdminServer {
    shutdown: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for AdminServer {
    fn drop(&mut self) {
        drop(self.shutdown.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the thread of the admin port has panicked");
        }
    }
}
