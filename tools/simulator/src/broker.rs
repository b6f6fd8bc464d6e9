//! A broker on a simulated machine: starting it and stopping it.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use bytes::Bytes;
use millrace_base::has_small_limits;
use millrace_base::limits::WAL_FILE_BYTES;
use millrace_engine::boot::cluster::ClusterHooks;
use millrace_engine::boot::{
    ActiveShards, BootError, BrokerIdentity, BrokerSignals, EngineSettings, ShardServer,
    ShardShutdown, clean_shutdown_files, connect_shards, run_shard,
};
use millrace_engine::log::offset_checkpoint::PartitionOffset;
use millrace_engine::shard::scrub::ScrubSettings;
use millrace_formats::types::{Nanos, ShardId};
use millrace_io::Env;
use millrace_io::sim::{Sim, Stalled};
use millrace_metadata::broker_config::{CleanerSettings, DynamicSettings, FixedBrokerConfig};
use millrace_metadata::record::Endpoint;
use millrace_metadata::snapshot_schedule::SnapshotSettings;
use millrace_metadata::topic_config::TopicConfig;

use super::admin::NODE_ID;
use super::clients;
use super::context::SimContext;
use super::rng::Rng;
use super::shrink::Feature;

/// Paths of the log directories. A broker uses the first one, or both.
pub const LOG_DIRS: [&str; 2] = ["/data/millrace", "/second/millrace"];
/// Prefix of all paths in the second log directory.
pub const SECOND_LOG_DIR_PREFIX: &str = "/second/";

/// Settings of the broker for one incarnation.
#[derive(Debug, Clone, Copy)]
pub struct BrokerConfig {
    pub shards: ShardId,
    pub log_dir_count: usize,
    /// Memory for the ends of logs, in bytes.
    pub memory_bytes: usize,
    /// Size limit of the write-ahead log in bytes.
    pub wal_bytes: u64,
    /// Whether the shards of a log directory share a write-ahead log, unless that depends on the load.
    pub shares_wal: Option<bool>,
    pub fsync: bool,
}

impl BrokerConfig {
    /// Chooses random settings. There is at least one shard per log directory.
    pub fn random(context: &SimContext) -> Self {
        let (rng, log_dir_count) = (&context.rng, context.log_dir_count.get());
        let drawn = match rng.below(100) {
            0..4 => 31,
            4..16 => 7,
            _ => rng.between(1, 2 * log_dir_count as u64 + 2),
        };
        let shards = if context.workload.has(Feature::Shards) { drawn } else { 1 };
        let shards = ShardId::try_from(shards.max(log_dir_count as u64)).unwrap_or(1);
        let memory_bytes = random_memory_bytes(shards, rng);
        let wal_bytes = rng.between(2, 5) * WAL_FILE_BYTES.get();
        let shares_wal = rng.chance_percent(40).then(|| rng.chance_percent(70));
        let fsync = context.fsync.get();
        Self { shards, log_dir_count, memory_bytes, wal_bytes, shares_wal, fsync }
    }
}

/// Often so little that appends have to wait for it.
pub(super) fn random_memory_bytes(shards: ShardId, rng: &Rng) -> usize {
    if rng.chance_percent(30) { usize::from(shards.max(8)) * (64 << 10) } else { 32 << 20 }
}

/// Either so small that its blocks are smaller than segments and are evicted, or large enough to take appends with the small limits.
pub(super) fn read_cache_bytes(shards: ShardId) -> usize {
    if has_small_limits() && shards % 2 == 1 { usize::from(shards) << 20 } else { 120 << 10 }
}

fn settings(setup: BrokerConfig) -> EngineSettings {
    EngineSettings {
        shards: setup.shards,
        active_shards: match setup.wal_bytes / WAL_FILE_BYTES.get() {
            3 => ActiveShards::Shuffled { count: setup.shards, interval_ms: 1 },
            5 => ActiveShards::Shuffled { count: setup.shards, interval_ms: 20 },
            _ => ActiveShards::Fixed(setup.shards),
        },
        memory_bytes: setup.memory_bytes,
        read_cache_bytes: read_cache_bytes(setup.shards),
        wal_bytes: setup.wal_bytes,
        shares_wal: setup.shares_wal,
        // The shorter time ends during an incarnation.
        recycle_ms: if setup.shards.is_multiple_of(3) { 100 } else { 600_000 },
        fsync: setup.fsync,
        metadata_segment_ms: 50,
        // Only the end of the metadata log is kept.
        metadata_snapshots: SnapshotSettings {
            record_bytes_max: 1_000,
            retention_bytes: 0,
            ..SnapshotSettings::default()
        },
        scrub: ScrubSettings { interval_ms: 60_000, bytes_per_second: 1 << 20 },
        broker_config: Arc::new(FixedBrokerConfig(DynamicSettings {
            cleaner: CleanerSettings { backoff_ms: 10, ..CleanerSettings::default() },
            ..FixedBrokerConfig::new(TopicConfig::default()).0
        })),
        endpoints: vec![Endpoint {
            name: "PLAINTEXT".into(),
            host: "localhost".into(),
            port: 9092,
            security_protocol: 0,
        }],
        log_dirs: LOG_DIRS.iter().take(setup.log_dir_count).map(PathBuf::from).collect(),
        ..EngineSettings::single_node(NODE_ID, LOG_DIRS[0].into(), TopicConfig::default())
    }
}

pub struct Broker {
    signals: BrokerSignals,
    stopped_shards: Rc<RefCell<Vec<ShardShutdown>>>,
    startup_error: Rc<RefCell<Option<BootError>>>,
    startup_reports: Receiver<Result<BrokerIdentity, BootError>>,
    settings: Arc<EngineSettings>,
}

impl Broker {
    /// Starts a single node whose clients are those of the simulation.
    pub fn start_single_node(
        sim: &Sim,
        context: &Rc<SimContext>,
        config: BrokerConfig,
        wal_dirs: Vec<PathBuf>,
    ) -> Self {
        context.trace(|| format!("WAL directories {wal_dirs:?}"));
        Self::start(sim, EngineSettings { wal_dirs, ..settings(config) }, None, || {
            let context = Rc::clone(context);
            Box::new(move |client, identity| {
                Box::pin(clients::run_shard_clients(context, client, identity))
            })
        })
    }

    /// Starts a broker. `serve` creates what takes the place of the server on each shard.
    pub fn start(
        sim: &Sim,
        settings: EngineSettings,
        mut cluster: Option<ClusterHooks>,
        serve: impl Fn() -> ShardServer,
    ) -> Self {
        let settings = Arc::new(settings);
        let envs: Vec<Env> = (0..settings.shards).map(|shard| sim.env(shard)).collect();
        let wakes: Vec<_> = envs.iter().map(Env::waker).collect();
        let signals = BrokerSignals::new(wakes.clone());
        let (report, startup_reports) = channel();
        let (stopped_shards, startup_error) = (Rc::default(), Rc::default());
        for (env, wiring) in envs.into_iter().zip(connect_shards(&wakes)) {
            let (serve, cluster) = (serve(), cluster.take());
            let (settings, stop, report) = (Arc::clone(&settings), signals.clone(), report.clone());
            let ended: Rc<RefCell<Vec<ShardShutdown>>> = Rc::clone(&stopped_shards);
            let error: Rc<RefCell<Option<BootError>>> = Rc::clone(&startup_error);
            env.clone().spawn(async move {
                let run = run_shard(env, wiring, settings, stop.clone(), cluster, serve, &report);
                match run.await {
                    Ok(stopped) => ended.borrow_mut().push(stopped),
                    Err(failed) => {
                        *error.borrow_mut() = Some(failed);
                        stop.shutdown.start();
                    }
                }
            });
        }
        Self { signals, stopped_shards, startup_error, startup_reports, settings }
    }

    /// Returns why the broker could not start.
    pub fn startup_error(&self) -> Option<String> {
        if let Ok(Err(error)) = self.startup_reports.try_recv() {
            self.startup_error.borrow_mut().get_or_insert(error);
        }
        self.startup_error.borrow().as_ref().map(ToString::to_string)
    }

    pub fn shards(&self) -> ShardId {
        self.settings.shards
    }

    pub fn stop(&self) {
        self.signals.shutdown.start();
    }

    /// Returns whether a log directory has failed.
    pub fn has_offline_log_dir(&self) -> bool {
        (0..self.settings.log_dirs.len()).any(|log_dir| self.signals.disks.has_failed(log_dir))
    }

    /// Returns whether all shards have stopped.
    pub fn has_stopped(&self) -> bool {
        self.stopped_shards.borrow().len() == usize::from(self.settings.shards)
    }

    /// Returns whether all shards have stopped with all their data in segments.
    pub fn is_clean(&self) -> bool {
        self.has_stopped() && self.stopped_shards.borrow().iter().all(|stopped| stopped.is_clean)
    }

    /// Returns the end offsets of all partitions after a clean shutdown.
    pub fn end_offsets(&self) -> Vec<PartitionOffset> {
        let ended = self.stopped_shards.borrow();
        let ends = ended.iter().flat_map(|stopped| stopped.end_offsets.iter());
        ends.map(|(topic, id, offset)| PartitionOffset {
            topic: topic.to_string(),
            partition: id.partition.partition,
            offset: *offset,
        })
        .collect()
    }

    /// Writes the checkpoint files and the clean shutdown marker, as the server does once all
    /// shards have stopped.
    ///
    /// # Errors
    /// If the simulation makes no more progress.
    pub fn write_clean_shutdown_files(&self, sim: &Sim) -> Result<(), Stalled> {
        let (env, count) = (sim.env(0), self.settings.log_dirs.len());
        let broker_epoch = self.signals.broker_epoch.get();
        let mut files = Vec::new();
        for (index, log_dir) in self.settings.log_dirs.iter().enumerate() {
            let ended = self.stopped_shards.borrow();
            let is_of = |stopped: &&ShardShutdown| usize::from(stopped.shard) % count == index;
            let shards: Vec<_> = ended.iter().filter(is_of).collect();
            let of_dir = clean_shutdown_files(&shards, broker_epoch);
            let key = |(name, text)| (log_dir.join(name), Bytes::from(text));
            files.extend(of_dir.into_iter().map(key));
        }
        sim.run(async move {
            for (path, text) in files {
                if env.write_file_atomically(&path, text).await.is_err() {
                    return;
                }
            }
        })
    }
}

/// Returns the simulated time that is `nanos` nanoseconds from now.
pub fn deadline_after(sim: &Sim, nanos: u64) -> Nanos {
    Nanos(sim.now().0 + nanos)
}
