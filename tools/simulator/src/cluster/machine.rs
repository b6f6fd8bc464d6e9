//! A machine that runs one node, which is a broker, a controller or both: starting, stopping and crashing it.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use millrace::cluster::controlled_shutdown::ControlledShutdown;
use millrace::launch::ServerTemplate;
use millrace_base::limits::WAL_FILE_BYTES;
use millrace_config::{BrokerConfig, HostEnvironment, load};
use millrace_controller::QuorumStatus;
use millrace_engine::boot::{EngineSettings, ShardServer};
use millrace_engine::log::meta_properties::{META_PROPERTIES, MetaProperties};
use millrace_engine::log::partition_metadata::{LogChange, PARTITION_METADATA, PartitionMetadata};
use millrace_engine::shard::log_dir_moves::MovePartition;
use millrace_formats::record::control::VoterKey;
use millrace_formats::types::{
    LeaderEpoch, Nanos, NodeId, Offset, TimestampMs, TopicId, TopicPartition,
};
use millrace_io::Env;
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim, TreeCopy, Wire};
use millrace_metadata::broker_config::FixedBrokerConfig;
use millrace_metadata::topic_config::TopicConfig;

use super::super::broker::{Broker, LOG_DIRS, random_memory_bytes};
use super::super::context::SimClient;
use super::super::disk_check::used_bytes;
use super::super::rng::Rng;
use super::super::wal_dirs::WAL_DIRS;
use super::layout::Layout;
use super::network::{PORT, address};
use super::quorum::history::History;
use super::quorum::process::{ControllerProcess, small_snapshots};
use super::quorum::relay::Relay;
use super::share;
use super::tiering::node as tiering;

/// The log directories of the largest machines.
const THREE_LOG_DIRS: [&str; 3] = [LOG_DIRS[0], LOG_DIRS[1], "/third/millrace"];
/// One in this many machines has its write-ahead logs on other volumes.
const WAL_DIRS_INTERVAL: u64 = 5;
/// `replica.lag.time.max.ms`
pub const LAG_MS_MAX: u64 = 800;
/// How long brokers and clients wait for a response. Milliseconds.
pub const REQUEST_TIMEOUT_MS: u64 = 400;
/// How long a broker runs with a failed log directory before an operator restarts it. Milliseconds.
const OFFLINE_LOG_DIR_MS: u64 = 300;

/// The extension of a log directory whose disk is not mounted.
const UNMOUNTED: &str = "unmounted";

/// How a process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crash {
    /// Everything written to the file system survives.
    Kill,
    /// Any part of the writes that were not flushed may survive.
    PowerCut,
}

/// A running broker.
struct Process {
    broker: Broker,
    /// The shards that serve clients.
    shards: Rc<RefCell<Vec<SimClient>>>,
    shutdown: ControlledShutdown,
    is_shutting_down: bool,
    /// When a log directory was found to have failed.
    offline_since: Option<Nanos>,
    /// The last offset of the metadata that the history has compared.
    metadata_offset: Offset,
}

pub struct Machine {
    pub id: NodeId,
    /// The end of its address.
    pub host: NodeId,
    pub is_broker: bool,
    pub sim: Sim,
    pub log_dirs: &'static [&'static str],
    /// The shards of a large machine. Others get a small random number at each start.
    many_shards: Option<u64>,
    pub wal_dirs: Vec<&'static str>,
    /// The machine's clock at the start of the simulation.
    clock_start: Cell<u64>,
    process: RefCell<Option<Process>>,
    controller: RefCell<Option<Rc<ControllerProcess>>>,
    /// The configuration of a broker that waits until the controller beside it has found its cluster.
    waiting_broker: RefCell<Option<Arc<BrokerConfig>>>,
    /// Whether its broker flushes records before it acknowledges them.
    pub is_durable: Cell<bool>,
    /// Whether it has lost power, and the effect on the disk is still open. See [`Self::crash`].
    has_lost_power: Cell<bool>,
    /// Whether its disk may have made operations fail since the broker was started.
    pub has_disk_fault: Cell<bool>,
    is_disk_full: Cell<bool>,
    /// Until when the machine stands still.
    pub suspended_until: Cell<Nanos>,
    /// How many moves between its log directories have begun.
    pub moves: Cell<u64>,
    /// Whether its node gets the settings of [`share`].
    pub has_share_groups: Cell<bool>,
    /// The same for [`tiering`].
    pub has_store: Cell<bool>,
    /// The arguments of `--override` for its next start.
    pub overrides: RefCell<Vec<String>>,
    /// Whether an operator has given its node a reason to stop.
    pub may_be_refused: Cell<bool>,
}

impl Machine {
    pub fn new(id: NodeId, layout: &Layout, seed: u64, wire: &Rc<Wire>) -> Self {
        let (sim, host, is_broker) =
            (Sim::new(seed), layout.host(id), layout.brokers.contains(&id));
        sim.attach(wire, address(host));
        let (log_dirs, many_shards) = match seed % 24 {
            _ if !is_broker => (&LOG_DIRS[..1], None),
            12 => (&THREE_LOG_DIRS[..], Some(31)),
            6 | 15 => (&LOG_DIRS[..], Some(7)),
            other if other.is_multiple_of(3) => (&LOG_DIRS[..], None),
            _ => (&LOG_DIRS[..1], None),
        };
        let has_wal_dirs =
            is_broker && seed.is_multiple_of(WAL_DIRS_INTERVAL) && log_dirs.len() <= WAL_DIRS.len();
        let wal_dir_count = if has_wal_dirs { log_dirs.len() } else { 0 };
        let machine = Self {
            id,
            host,
            is_broker,
            clock_start: Cell::new(sim.now().0),
            sim,
            log_dirs,
            many_shards,
            wal_dirs: WAL_DIRS.iter().take(wal_dir_count).map(|[dir, _]| *dir).collect(),
            process: RefCell::default(),
            controller: RefCell::default(),
            waiting_broker: RefCell::default(),
            is_durable: Cell::new(true),
            has_lost_power: Cell::default(),
            has_disk_fault: Cell::default(),
            is_disk_full: Cell::default(),
            suspended_until: Cell::default(),
            moves: Cell::default(),
            has_share_groups: Cell::default(),
            has_store: Cell::default(),
            overrides: RefCell::default(),
            may_be_refused: Cell::default(),
        };
        machine.create_wal_dirs();
        machine.clock_start.set(machine.sim.now().0);
        machine
    }

    pub fn local_time(&self, time: Nanos) -> Nanos {
        Nanos(self.clock_start.get() + time.0)
    }

    pub fn wall_ms(&self) -> TimestampMs {
        self.sim.env(0).wall_ms()
    }

    /// Returns when something happens on this machine.
    pub fn next_event(&self) -> Option<Nanos> {
        let at = self.sim.next_event()?;
        let at = Nanos(at.0.saturating_sub(self.clock_start.get()));
        Some(at.max(self.suspended_until.get()))
    }

    pub fn run_until(&self, now: Nanos) {
        let local = self.local_time(now);
        if self.suspended_until.get() > now {
            return;
        }
        if self.suspended_until.replace(Nanos::default()) != Nanos::default() {
            self.sim.suspend_until(local);
        }
        let _span = tracing::info_span!("node", id = self.id).entered();
        self.sim.run_until(local);
    }

    /// Moves the monotonic clock forward, as after a suspended machine has continued.
    pub fn advance_clock(&self, ms: u64) {
        self.clock_start.set(self.clock_start.get() + ms * 1_000_000);
        self.sim.suspend_until(self.sim.now().plus_ms(ms));
    }

    pub fn is_running(&self) -> bool {
        self.process.borrow().is_some() || self.controller.borrow().is_some()
    }

    /// Whether its broker has been asked to stop, and still runs.
    pub fn is_shutting_down(&self) -> bool {
        self.process.borrow().as_ref().is_some_and(|process| process.is_shutting_down)
    }

    /// Starts the node, as the launcher does, with random settings.
    pub fn start(&self, layout: &Layout, history: &Rc<History>, relay: &Rc<Relay>) {
        self.has_disk_fault.set(self.is_broker && self.is_disk_full.get());
        self.has_lost_power.set(false);
        let rng = &history.context.rng;
        let mut config = self.config(layout, &self.overrides.borrow(), rng);
        tiering::shrink(&mut config, rng);
        let config = Arc::new(config);
        if config.controller.is_none() {
            return self.start_broker(config, None, rng);
        }
        self.waiting_broker.replace(self.is_broker.then(|| Arc::clone(&config)));
        self.controller.replace(Some(ControllerProcess::start(self, config, history, relay)));
    }

    /// Loads `server.properties`.
    pub fn config(&self, layout: &Layout, overrides: &[String], rng: &Rng) -> BrokerConfig {
        let mut properties = format!("{}\n{}", layout.properties(self.id), self.properties(rng));
        if self.has_store.get() {
            properties += &tiering::properties(layout.brokers.len(), rng);
        }
        let host = HostEnvironment { cores: 1, host_name: None };
        load(properties.as_bytes(), overrides, &host).expect("valid").config
    }

    /// Starts the engine and the server.
    fn start_broker(&self, config: Arc<BrokerConfig>, cluster_id: Option<String>, rng: &Rng) {
        let addresses = vec![("PLAINTEXT".to_owned(), SocketAddr::new(address(self.host), PORT))];
        let (mut server, _) = ServerTemplate::new(config, addresses, u32::MAX);
        if self.has_store.get() {
            server = server.with_store(Arc::new(tiering::open_store));
        }
        let settings = EngineSettings { cluster_id, ..server.engine_settings() };
        let settings = shrink_settings(settings, self, rng);
        let (shutdown, request) = ControlledShutdown::new();
        let member = server.cluster_hooks(settings.endpoints.clone(), request);
        let shards = Rc::<RefCell<Vec<SimClient>>>::default();
        let serve = || -> ShardServer {
            let (serve, shards) = (server.server_hook(), Rc::clone(&shards));
            Box::new(move |client, identity| {
                shards.borrow_mut().push(client.clone());
                serve(client, identity)
            })
        };
        let member = member.map(|member| member(self.sim.env(0)));
        let broker = Broker::start(&self.sim, settings, member, serve);
        let process = Process {
            broker,
            shards,
            shutdown,
            is_shutting_down: false,
            offline_since: None,
            metadata_offset: -1,
        };
        self.process.replace(Some(process));
    }

    /// The rest of `server.properties`. Times are short, so that much happens in a run.
    fn properties(&self, rng: &Rng) -> String {
        let (log_dirs, wal_dirs) = (self.log_dirs.join(","), self.wal_dirs.join(","));
        // Each log directory has a shard of its own.
        let shards =
            self.many_shards.unwrap_or_else(|| rng.between(1, 3)).max(self.log_dirs.len() as u64);
        let durability = if self.is_durable.get() { "fsync" } else { "written" };
        let fetch_bytes = 1 + rng.log_uniform(30_000);
        // Without a free slot, followers fetch without a session.
        let sessions = if rng.chance_percent(15) { 0 } else { 1_000 };
        // Leaders keep idle fetches for longer than the first of these.
        let wait_ms = if sessions > 0 && fetch_bytes.is_multiple_of(4) { 30 } else { 150 };
        let moves = match fetch_bytes % 5 {
            0 => String::new(),
            1 | 2 => format!("millrace.shards.active={shards}"),
            _ => format!("millrace.shards.shuffle.ms={}", 1 + fetch_bytes % 97),
        };
        let share = if self.has_share_groups.get() { share::PROPERTIES } else { "" };
        format!(
            "log.dirs={log_dirs}
             millrace.wal.dirs={wal_dirs}
             millrace.shards={shards}
             {moves}
             millrace.durability={durability}
             broker.heartbeat.interval.ms=100
             request.timeout.ms={REQUEST_TIMEOUT_MS}
             socket.connection.setup.timeout.ms={REQUEST_TIMEOUT_MS}
             replica.socket.timeout.ms={REQUEST_TIMEOUT_MS}
             replica.lag.time.max.ms={LAG_MS_MAX}
             replica.fetch.wait.max.ms={wait_ms}
             replica.fetch.backoff.ms=80
             replica.fetch.max.bytes={fetch_bytes}
             replica.high.watermark.checkpoint.interval.ms=100
             max.incremental.fetch.session.cache.slots={sessions}
             log.flush.offset.checkpoint.interval.ms=500
             transaction.abort.timed.out.transaction.cleanup.interval.ms=200
             group.consumer.min.heartbeat.interval.ms=150
             group.consumer.heartbeat.interval.ms=150
             group.consumer.min.session.timeout.ms=900
             group.consumer.session.timeout.ms=900
             group.consumer.assignment.interval.ms=100
             offsets.commit.timeout.ms=300
             {share}"
        )
    }

    /// Returns a shard of the broker, if that serves clients.
    pub fn client(&self) -> Option<SimClient> {
        self.process.borrow().as_ref()?.shards.borrow().first().cloned()
    }

    /// Returns the leader epoch of a partition that all shards know, if they serve clients.
    pub fn known_epoch(&self, id: TopicPartition) -> Option<LeaderEpoch> {
        let process = self.process.borrow();
        let shards = process.as_ref()?.shards.borrow();
        let epoch = |shard: &SimClient| Some(shard.image().topics.partition(id)?.leader_epoch);
        let is_complete = shards.len() == usize::from(shards.first()?.shards());
        shards.iter().map(epoch).min().flatten().filter(|_| is_complete)
    }

    /// Returns the status of the controller, if one runs.
    pub fn quorum_status(&self) -> Option<QuorumStatus> {
        self.controller.borrow().as_ref()?.status()
    }

    /// Returns the identity that the disk gives a controller.
    pub fn voter_key(&self) -> Option<VoterKey> {
        let dir = Path::new(self.log_dirs[0]);
        let file = self.sim.copy_tree(dir).remove(&dir.join(META_PROPERTIES))??;
        let directory_id = MetaProperties::from_bytes(&file.written_bytes()).ok()?.directory_id?;
        Some(VoterKey { id: self.id, directory_id })
    }

    /// Returns the base offset of the first segment in the directory of a partition, unless that belongs to an earlier topic. The
    /// segments that a pending restart of the log has not removed yet do not count, because recovery would remove them too.
    pub fn first_segment(&self, name: &str, topic_id: TopicId) -> Option<Offset> {
        self.log_dirs.iter().find_map(|log_dir| {
            let dir = Path::new(log_dir).join(name);
            let mut files = self.sim.copy_tree(&dir);
            let metadata = files.remove(&dir.join(PARTITION_METADATA))??.written_bytes();
            let metadata =
                PartitionMetadata::from_text(&String::from_utf8_lossy(&metadata)).ok()?;
            let is_own = metadata.topic_id == topic_id
                && !matches!(metadata.pending_change, Some(LogChange::Restart { .. }));
            let mut names = files.keys().filter_map(|path| path.file_name()?.to_str());
            names.find_map(|name| name.strip_suffix(".log")?.parse().ok()).filter(|_| is_own)
        })
    }

    /// Whether the history has compared the metadata of the broker and the controller at this end of the log.
    pub fn has_metadata_until(&self, end: Offset) -> bool {
        let of_broker = self.process.borrow().as_ref().map(|process| process.metadata_offset + 1);
        let of_controller =
            self.controller.borrow().as_ref().map(|it| it.status().map(|it| it.high_watermark));
        self.is_running()
            && of_broker == self.is_broker.then_some(end)
            && of_controller.is_none_or(|it| it == Some(end))
    }

    /// Sends the node a termination signal.
    pub fn request_shutdown(&self) {
        self.waiting_broker.take();
        let mut process = self.process.borrow_mut();
        let Some(process) = process.as_mut() else {
            return self.controller.borrow().iter().for_each(|controller| controller.stop.raise());
        };
        process.is_shutting_down = true;
        if process.shards.borrow().is_empty() {
            process.broker.stop();
        } else {
            process.shutdown.request();
        }
    }

    /// Does what the main thread of the node and its operator do. If that ends the process, returns whether its shutdown was clean.
    ///
    /// # Errors
    /// If the node gives up without a reason.
    pub fn supervise(&self, now: Nanos, history: &History) -> Result<Option<bool>, String> {
        let mut is_clean = self.supervise_broker(now, history)?;
        if let Some(controller) = &*self.controller.borrow() {
            if let Some(reason) = controller.failure.take() {
                return Err(format!("controller {} does not run: {reason}", self.id));
            }
            if let Some(cluster_id) = controller.cluster_id.get()
                && let Some(config) = self.waiting_broker.take()
            {
                self.start_broker(config, Some(cluster_id.clone()), &history.context.rng);
            }
            // The controller stops last.
            if is_clean.take_if(|is_clean| *is_clean).is_some() {
                controller.stop.raise();
            }
            is_clean = is_clean.or(controller.has_stopped.get().then_some(true));
        }
        Ok(is_clean.inspect(|_| self.crash(Crash::Kill)))
    }

    fn supervise_broker(&self, now: Nanos, history: &History) -> Result<Option<bool>, String> {
        let mut running = self.process.borrow_mut();
        let Some(process) = running.as_mut() else { return Ok(None) };
        // The shards start in any order, and only shard 0 learns of records that change nothing.
        let image = process.shards.borrow().iter().find(|it| it.shard() == 0).map(SimClient::image);
        if let Some(image) = image.filter(|it| it.provenance.offset != process.metadata_offset) {
            process.metadata_offset = image.provenance.offset;
            history.check_broker(self.id, &image);
        }
        let broker = &process.broker;
        if process.is_shutting_down && process.shutdown.wait(Duration::ZERO) {
            broker.stop();
        }
        let error = broker.startup_error();
        let has_ended = error.is_some() || broker.has_stopped();
        if has_ended && !process.is_shutting_down && !self.has_disk_fault.get() {
            let reason = error.as_deref().unwrap_or("it has stopped itself");
            return Err(format!("broker {} does not run: {reason}", self.id));
        }
        let is_given_up = broker.has_offline_log_dir()
            && now.ms_since(*process.offline_since.get_or_insert(now)) >= OFFLINE_LOG_DIR_MS;
        if !has_ended && !is_given_up {
            return Ok(None);
        }
        let is_clean = broker.is_clean() && broker.write_clean_shutdown_files(&self.sim).is_ok();
        *running = None;
        Ok(Some(is_clean))
    }

    /// Makes a flush, a write or a read fail soon. The broker cannot use its log directory afterwards, unless it was a read and no other
    /// broker can lead one of the partitions.
    pub fn fail_disk(&self, rng: &Rng) {
        self.has_disk_fault.set(true);
        let kinds = [OpKind::Sync, OpKind::Write, OpKind::Read];
        let kind = rng.choose(&kinds).copied().unwrap_or(OpKind::Read);
        self.sim.add_fault(FaultRule::Next(kind, String::new(), Fault::Io));
    }

    /// Limits the free space.
    pub fn fill_disk(&self, free_bytes: u64) {
        self.has_disk_fault.set(self.is_broker);
        self.is_disk_full.set(true);
        let used = used_bytes(&self.sim, !self.wal_dirs.is_empty());
        self.sim.set_disk_capacity(Some(used + free_bytes));
    }

    /// Removes everything that makes disk operations fail.
    pub fn repair_disk(&self) {
        self.is_disk_full.set(false);
        self.sim.set_disk_capacity(None);
        self.sim.clear_faults();
    }

    /// Moves a partition to a random log directory, which may be the one that it is in.
    pub fn move_partition(&self, partition: TopicPartition, rng: &Rng) {
        let Some(client) = self.client() else { return };
        let log_dir = usize::try_from(rng.below(self.log_dirs.len() as u64)).unwrap_or_default();
        let path = Arc::from(Path::new(self.log_dirs[log_dir]));
        self.moves.update(|moves| moves + u64::from(self.log_dirs.len() > 1));
        client.env().clone().spawn(async move {
            let call = MovePartition { partition, log_dir, path };
            // It is refused if the broker has no replica, or is being stopped.
            client.call(client.owner(partition), call).await.ok();
        });
    }

    /// Gives the machine an empty disk. No process may be running.
    pub fn replace_disk(&self) {
        self.remove_dirs();
        self.create_wal_dirs();
    }

    fn create_wal_dirs(&self) {
        for dir in self.wal_dirs.iter().copied() {
            let env = self.sim.env(0);
            let created = self.sim.run(async move { env.create_dir(Path::new(dir)).await });
            created.expect("nothing else runs on the machine").expect("the disk is new");
        }
    }

    /// Flushes the whole disk too. It identifies directories by path, so a power failure could otherwise bring files back into new ones.
    fn remove_dirs(&self) {
        for dir in self.log_dirs.iter().chain(&self.wal_dirs) {
            self.sim.replace_tree(Path::new(dir), &TreeCopy::new()).expect("nothing is created");
        }
    }

    /// Hides the content of the disk. No process may be running.
    pub fn unmount_disk(&self) {
        self.for_each_log_dir(async |env, log_dir| {
            env.rename(log_dir, &log_dir.with_extension(UNMOUNTED)).await.expect("it exists");
        });
        self.create_wal_dirs();
    }

    /// Brings the content back, in the place of what was written since. No process may be running.
    pub fn mount_disk(&self) {
        self.remove_dirs();
        self.for_each_log_dir(async |env, log_dir| {
            env.rename(&log_dir.with_extension(UNMOUNTED), log_dir).await.expect("it was hidden");
        });
    }

    /// Changes the name of each log directory and WAL directory durably.
    fn for_each_log_dir(&self, change: impl AsyncFn(&Env, &Path) + 'static) {
        let (env, log_dirs) = (self.sim.env(0), [self.log_dirs, &self.wal_dirs].concat());
        let all = self.sim.run(async move {
            for log_dir in log_dirs.iter().map(Path::new) {
                change(&env, log_dir).await;
                // Fails if the broker has never created it.
                env.sync_dir(log_dir.parent().unwrap_or(log_dir)).await.ok();
            }
        });
        all.expect("nothing else runs on the machine");
    }

    /// Ends the process. A broker that does not flush would lose acknowledged records with its power, perhaps their last copy. So it
    /// keeps its data for now, and [`Self::lose_unflushed_data`] takes them when that is known to be harmless.
    pub fn crash(&self, crash: Crash) {
        self.sim.clear_faults();
        self.process.replace(None);
        self.controller.replace(None);
        self.waiting_broker.replace(None);
        match crash {
            Crash::PowerCut if self.is_durable.get() => self.sim.power_cut(),
            Crash::PowerCut | Crash::Kill => self.sim.kill(),
        }
        self.has_lost_power.set(crash == Crash::PowerCut && !self.is_durable.get());
    }

    /// Completes the power failure of a broker that does not flush. Returns false if there was none.
    pub fn lose_unflushed_data(&self) -> bool {
        let has_lost_power = self.has_lost_power.replace(false);
        if has_lost_power {
            self.sim.power_cut();
        }
        has_lost_power
    }
}

/// Sets sizes that are smaller than a configuration can have, so that a run reaches them with little data.
fn shrink_settings(settings: EngineSettings, machine: &Machine, rng: &Rng) -> EngineSettings {
    let topic_defaults = TopicConfig {
        segment_bytes: 60_000,
        // Short enough that segments are recycled.
        file_delete_delay_ms: 20,
        retention_ms: -1,
        has_store: machine.has_store.get(),
        tiering_roll_ms: tiering::ROLL_MS,
        ..TopicConfig::default()
    };
    let mut broker_config = FixedBrokerConfig::new(topic_defaults);
    if machine.has_share_groups.get() {
        broker_config.0.cleaner.backoff_ms = share::CLEANER_BACKOFF_MS;
    }
    EngineSettings {
        memory_bytes: random_memory_bytes(settings.shards, rng),
        read_cache_bytes: crate::broker::read_cache_bytes(settings.shards),
        wal_bytes: rng.between(2, 5) * WAL_FILE_BYTES.get(),
        metadata_snapshots: small_snapshots(rng),
        // The fixed configuration refuses ACLs.
        broker_config: match settings.broker_config.has_authorizer() {
            true => Arc::clone(&settings.broker_config),
            false => Arc::new(broker_config),
        },
        ..settings
    }
}
