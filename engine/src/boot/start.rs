//! Starts the shards. Shard 0 recovers the state of all of them from disk and hands it out; the others help, and wait for it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use millrace_base::limits::METADATA_RESERVED_BYTES;
use millrace_formats::types::{ShardId, TopicPartition, Uuid};
use millrace_io::runtime::{Runtime, ShardSpec};
use millrace_io::shard_queue::ShardQueueReceiver;
use millrace_io::{Env, Wake};
use millrace_metadata::MetadataImage;
use millrace_metadata::bootstrap::{self, NewEpoch};
use millrace_metadata::controller::Controller;
use millrace_metadata::controller::call::BrokerRegistration;
use millrace_metadata::mirrors::MIRROR_FEATURE;
use millrace_metadata::quorum_state::{QUORUM_STATE, QuorumState};
use millrace_metadata::snapshot::SnapshotId;
use millrace_metadata::snapshot_schedule::SnapshotSchedule;
use millrace_metadata::topic_config::TopicConfig;
use millrace_metadata::topics::DIRECTORY_LOST;

use super::broker_epoch::record_broker_epoch;
use super::checkpoint_handover::{assign_shards, hand_over_checkpoints};
use super::cluster::{ClusterHooks, ClusterMetadata, JoinContext};
use super::error::BootError;
use super::files::{remove_durably, write_file};
use super::identity::new_id;
use super::initial_users::add_initial_records;
use super::load_metadata::load_metadata_log;
use super::missing_logs::find_missing_logs;
use super::old_wal::retire_old_wal_files;
use super::partition_dirs::locate_partitions;
use super::queues::{ShardQueues, connect_shards, ring_options};
use super::recovery::{convert_kafka_checkpoints, recover_state};
use super::refusals::check_first_metadata;
use super::reserved_space::{reserve_after_metadata_log, reserve_for_wal_files};
use super::settings::{EngineSettings, create_storage};
use super::shard_tasks::run_received;
use super::state::{LogDirContents, RecoveredBrokerState};
use super::strays::Strays;
use super::unfinished_moves::{complete_moves, restart_moves};
use super::wal_dirs::link_wal_dirs;
use crate::driver::{Driver, ShardShutdown};
use crate::log::offset_checkpoint::LogOffsets;
use crate::partition::append::Clock;
use crate::partition::{Partition, RecoveredLog, epochs};
use crate::released::Ignored;
use crate::rpc::{BrokerIdentity, Message, ShardClient};
use crate::shard::controller_host::{ControllerHost, METADATA_PARTITION};
use crate::shard::event::{Event, Job, Open, StorageError};
use crate::shard::log_dir_moves::MovePartition;
use crate::shard::{RecoveredState, Shard};
use crate::signals::{BrokerEpoch, BrokerSignals};
use crate::storage::Storage;

const METADATA_TOPIC: &str = "__cluster_metadata";
const QUORUM_STATE_BYTES_MAX: usize = 64 * 1024;

/// How often to check whether the start is cancelled.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The server of one shard. It starts once the broker is registered.
pub type ShardServer<E = Env> = <E as Ignored<Serve>>::Type;
type Serve = Box<dyn FnOnce(ShardClient, BrokerIdentity) -> Pin<Box<dyn Future<Output = ()>>>>;

/// Creates what shard 0 needs if the broker belongs to a cluster.
pub type ClusterMemberFactory = Box<dyn FnOnce(Env) -> ClusterHooks + Send>;

/// A running broker.
pub struct EngineHandle {
    runtime: Runtime,
    shard_shutdowns: Receiver<ShardShutdown>,
    settings: Arc<EngineSettings>,
    broker_epoch: BrokerEpoch,
}

impl EngineHandle {
    /// Waits until all shards have stopped, then writes the files of a clean shutdown.
    pub fn join(self) {
        self.runtime.join();
        let stopped: Vec<_> = self.shard_shutdowns.try_iter().collect();
        super::shutdown::write_shutdown_files(&self.settings, &stopped, self.broker_epoch.get());
    }
}

/// Starts all shards, each with the server that `serve` creates for it. Returns when the broker is registered: with the embedded
/// controller, or with that of the cluster to which `cluster` belongs. That can take long, so it ends early when `is_cancelled` returns
/// true.
///
/// # Errors
/// If a thread cannot be started, or a log directory cannot be used. [`BootError::Stopped`] after `is_cancelled` returned true.
pub fn start<S>(
    mut settings: EngineSettings,
    mut cluster: Option<ClusterMemberFactory>,
    is_cancelled: &dyn Fn() -> bool,
    serve: S,
) -> Result<(EngineHandle, BrokerSignals, BrokerIdentity), Box<dyn std::error::Error + Send + Sync>>
where
    S: Fn(ShardId) -> ShardServer + Clone + Send + 'static,
{
    if usize::from(settings.shards) < settings.log_dirs.len() {
        return Err("there are more log directories than shards: raise millrace.shards".into());
    }
    if ![0, settings.log_dirs.len()].contains(&settings.wal_dirs.len()) {
        return Err("millrace.wal.dirs must name one directory for each log directory".into());
    }
    let lock_files = std::mem::take(&mut settings.lock_files);
    let settings = Arc::new(settings);
    let mut specs = Vec::new();
    for shard in 0..settings.shards {
        let core = settings.cores.get(usize::from(shard)).copied().flatten();
        let mut spec = ShardSpec::new(shard, core)?;
        // Keep released memory while there is load: page faults cost far more than reuse.
        spec.pool_bytes_max = settings.per_shard(settings.pool_bytes);
        spec.ring = ring_options(spec.pool_bytes_max);
        if !settings.is_packed_on(shard) {
            spec.ring.shards_per_disk =
                usize::from(settings.shards) / settings.log_dirs.len().max(1);
        }
        spec.backend = settings.io_backend;
        spec.lock_files.clone_from(&lock_files);
        specs.push(spec);
    }
    let wakes: Vec<_> = specs.iter().map(|spec| spec.waker() as Arc<dyn Wake>).collect();
    let signals = BrokerSignals::new(wakes.clone());
    let (report, reported) = channel();
    let (stopped_sender, shard_shutdowns) = channel();
    let shards = specs
        .into_iter()
        .zip(connect_shards(&wakes))
        .map(|(spec, queues)| {
            let (settings, serve, signals) =
                (Arc::clone(&settings), serve.clone(), signals.clone());
            let (report, shard_shutdowns) = (report.clone(), stopped_sender.clone());
            let cluster = cluster.take_if(|_| queues.shard == 0);
            let main = async move |env: Env| {
                let shard = queues.shard;
                let serve = serve(shard);
                let cluster = cluster.map(|create| create(env.clone()));
                let signals_of_shard = signals.clone();
                let run =
                    run_shard(env, queues, settings, signals_of_shard, cluster, serve, &report);
                match run.await {
                    Ok(end) => {
                        drop(shard_shutdowns.send(end));
                        // A registration that is still in progress has ended with its shard, without a report.
                        if shard == 0 {
                            let reason = "the broker stopped before it was registered".to_owned();
                            drop(report.send(Err(BootError::Quorum(reason))));
                        }
                    }
                    Err(error) => {
                        tracing::debug!(shard, %error, "cannot start the shard");
                        signals.shutdown.start();
                        drop(report.send(Err(error)));
                    }
                }
            };
            (spec, main)
        })
        .collect();
    let runtime = Runtime::start(shards)?;
    drop(report);
    let report = loop {
        match reported.recv_timeout(CANCEL_CHECK_INTERVAL) {
            Err(RecvTimeoutError::Timeout) if is_cancelled() => signals.shutdown.start(),
            Err(RecvTimeoutError::Timeout) => {}
            report => break report,
        }
    };
    let identity = match report {
        Ok(Ok(identity)) => identity,
        Ok(Err(error)) => {
            // What fails after a signal is a consequence of it.
            let error = if is_cancelled() { BootError::Stopped } else { error };
            // The other shards are still running, and shard 0 too if only the registration failed.
            signals.shutdown.start();
            runtime.join();
            return Err(error.into());
        }
        Err(_) => return Err("the shards stopped before the broker was registered".into()),
    };
    let broker_epoch = signals.broker_epoch.clone();
    Ok((EngineHandle { runtime, shard_shutdowns, settings, broker_epoch }, signals, identity))
}

/// Runs one shard until the broker shuts down. Shard 0 reports when the broker is registered. `cluster` is only for shard 0, and `None` on a
/// single node.
///
/// # Errors
/// On shard 0, if a log directory cannot be used.
pub fn run_shard(
    env: Env,
    queues: ShardQueues,
    settings: Arc<EngineSettings>,
    signals: BrokerSignals,
    cluster: Option<ClusterHooks>,
    serve: ShardServer,
    report: &Sender<Result<BrokerIdentity, BootError>>,
) -> Pin<Box<dyn Future<Output = Result<ShardShutdown, BootError>> + '_>> {
    // The body of an `async fn` is compiled in each crate that awaits it, and this one reaches most of the engine.
    Box::pin(boot_and_run(env, queues, settings, signals, cluster, serve, report))
}

async fn boot_and_run(
    env: Env,
    queues: ShardQueues,
    settings: Arc<EngineSettings>,
    signals: BrokerSignals,
    cluster: Option<ClusterHooks>,
    serve: ShardServer,
    report: &Sender<Result<BrokerIdentity, BootError>>,
) -> Result<ShardShutdown, BootError> {
    let ShardQueues { shard, senders, receivers } = queues;
    let client = ShardClient::new(env.clone(), shard, senders, signals);
    let storage_for =
        |recovered: &RecoveredState| create_storage(&env, &settings, shard, recovered);
    if shard != 0 {
        let stopped = run_other_shard(client.clone(), receivers, &settings, serve).await;
        client.signals().activity.mark_stopped(shard);
        return Ok(stopped);
    }
    let mut metadata_of_cluster = None;
    let identify = async |known: Option<String>, seen: &[LogDirContents]| {
        let Some(member) = &cluster else {
            return Ok(known.unwrap_or_else(|| new_id(&env).to_string()));
        };
        let (signals, quorum) = (client.signals(), &*member.quorum);
        let known = (known, seen);
        let (id, loaded) = ClusterMetadata::load(&env, &settings, signals, quorum, known).await?;
        metadata_of_cluster = Some(loaded);
        Ok(id)
    };
    let mut broker = recover_state(&client, &settings, cluster.is_some(), identify).await?;
    client.set_log_dirs(broker.identity.log_dirs.clone());
    broker.failed_log_dirs.iter().for_each(|log_dir| client.signals().disks.mark_failed(*log_dir));
    let mut metadata = match metadata_of_cluster {
        Some(loaded) => Metadata::Cluster(Box::new(loaded)),
        None => {
            let may_have_holes = broker.may_metadata_have_holes;
            let storage = storage_for(&RecoveredState { may_have_holes, ..broker.common.clone() });
            let log = open_metadata_log(&env, &settings, &storage, &mut broker).await?;
            Metadata::Local(Box::new(log))
        }
    };
    let (unfinished, moved) = metadata.locate_replicas(&env, &settings, &mut broker).await?;
    let image = &metadata.image();
    let registration = image.cluster.broker(settings.node_id).filter(|_| cluster.is_some());
    broker.common.old_registration = registration.map(|registration| registration.epoch);
    let assignments = assign_shards(&client, &settings, image, &moved).await?;
    let owners = assignments.owners();
    convert_kafka_checkpoints(&env, &settings, image, &mut broker).await?;
    let is_handed_over = hand_over_checkpoints(&client, &settings, image, owners).await?;
    let mut shards = broker.distribute(&settings, owners, is_handed_over);
    link_wal_dirs(&env, &settings, &mut broker.metas, &mut shards).await?;
    let is_flushed = settings.fsync && !broker.common.may_have_holes;
    super::durability::record_durability(&env, &settings, &broker, is_flushed).await?;
    super::kafka_guard::update(&env, &settings, cluster.as_ref()).await;
    reserve_for_wal_files(&client, &settings, &mut shards, &mut broker).await?;
    let mut others = shards.split_off(1);
    let own = shards.pop().unwrap_or_default();
    let storage = storage_for(&own);
    let mut core = Shard::new(settings.shard_settings(0), Arc::clone(env.pool()), own);
    core.assign_shards(assignments);
    let metadata = metadata.attach(&env, &settings, &mut core, broker.is_restored());
    let identity = broker.identity.clone();
    for (shard, recovered) in (1..settings.shards).zip(others.drain(..)) {
        client.start_shard(shard, recovered, identity.clone());
    }
    let driver = Driver::new(core, client.clone(), storage, receivers);
    let registration: BoxedLocal<Result<(), BootError>> = match metadata.zip(cluster) {
        Some((metadata, member)) => {
            record_broker_epoch(&client, &settings, &broker);
            let context = JoinContext::new(&broker);
            Box::pin(metadata.publish_and_join(
                Arc::clone(&settings),
                member,
                client.clone(),
                context,
            ))
        }
        None => Box::pin(register_broker(&env, &settings, &client, moved)),
    };
    let (report, own_client, settings) = (report.clone(), client.clone(), Arc::clone(&settings));
    env.spawn(async move {
        match registration.await {
            Ok(()) => {
                remove_durably(own_client.env(), &broker.restore_markers).await;
                own_client.allow_serving();
                drop(report.send(Ok(broker.identity.clone())));
                restart_moves(&own_client, unfinished).await;
                retire_old_wal_files(&own_client, &settings, broker).await;
                crate::balancer::run(own_client, settings.active_shards).await;
            }
            Err(error) => drop(report.send(Err(error))),
        }
    });
    Ok(driver.run(Some(Box::new(move |client| serve(client, identity)))).await)
}

/// Runs a shard other than shard 0, which sends it what was found on disk.
async fn run_other_shard(
    client: ShardClient,
    receivers: Vec<ShardQueueReceiver<Message>>,
    settings: &EngineSettings,
    serve: ShardServer,
) -> ShardShutdown {
    let Some((recovered, identity)) = wait_for_recovered_state(&client, &receivers).await else {
        return ShardShutdown::default();
    };
    client.set_log_dirs(identity.log_dirs.clone());
    let (env, shard) = (client.env(), client.shard());
    let storage = create_storage(env, settings, shard, &recovered);
    let core = Shard::new(settings.shard_settings(shard), Arc::clone(env.pool()), recovered);
    let driver = Driver::new(core, client, storage, receivers);
    driver.run(Some(Box::new(move |client| serve(client, identity)))).await
}

/// Where the broker has its metadata from.
enum Metadata {
    /// Its own log, which the embedded controller continues.
    Local(Box<MetadataLog>),
    /// The quorum of its cluster.
    Cluster(Box<ClusterMetadata>),
}

impl Metadata {
    fn image(&self) -> Arc<MetadataImage> {
        match self {
            Self::Local(log) => Arc::clone(&log.1.image),
            Self::Cluster(metadata) => metadata.image(),
        }
    }

    /// Finds the log directory of each replica. Returns the moves to start again, and the replicas that are in another directory than
    /// recorded. The controller of a single node gets them with the registration.
    async fn locate_replicas(
        &mut self,
        env: &Env,
        settings: &EngineSettings,
        broker: &mut RecoveredBrokerState,
    ) -> Result<(Vec<MovePartition>, BTreeMap<TopicPartition, Uuid>), BootError> {
        if let Self::Cluster(metadata) = self {
            broker.deleted_topics.clone_from(metadata.observer.deleted_topics());
        }
        let (image, log_dirs) = (&self.image(), &broker.identity.log_dirs);
        let strays = Strays { env, settings, image, broker };
        let unfinished = complete_moves(&strays).await?;
        let mut moved = locate_partitions(&strays).await?;
        let (missing, found) = find_missing_logs(env, settings, broker, (image, &moved)).await?;
        strays.sweep().await?;
        (broker.common.missing_logs, broker.common.found_files) = (missing, found);
        if let Self::Cluster(metadata) = self {
            moved.extend(broker.common.missing_logs.iter().map(|id| (*id, DIRECTORY_LOST)));
            metadata.assign_log_dirs(env, settings, log_dirs, &mut moved).await?;
        }
        Ok((unfinished, moved))
    }

    /// Gives shard 0 what it needs to publish metadata. Returns those of a cluster, which have not been published yet.
    fn attach(
        self,
        env: &Env,
        settings: &EngineSettings,
        core: &mut Shard,
        is_restored: bool,
    ) -> Option<ClusterMetadata> {
        let (log, epoch, snapshots, is_disk_full) = match self {
            Self::Local(log) => *log,
            Self::Cluster(mut metadata) => {
                core.follow_metadata(metadata.follower(settings));
                return Some(*metadata);
            }
        };
        let mut controller = Controller::new(
            settings.controller.clone(),
            Arc::clone(&settings.broker_config),
            Arc::clone(&epoch.image),
            epoch.next_offset,
            epoch.epoch,
        );
        controller.set_started_on_full_disk(is_disk_full);
        controller.set_restored(is_restored);
        core.host_metadata_log(log, ControllerHost::new(controller, env.random(), snapshots));
        let now = Clock { monotonic: env.now(), wall_ms: env.wall_ms() };
        core.append_first_metadata(now, &epoch.batches);
        None
    }
}

/// Waits until shard 0 sends the state recovered for this shard. Returns `None` if the broker shuts down before that.
async fn wait_for_recovered_state(
    client: &ShardClient,
    receivers: &[ShardQueueReceiver<Message>],
) -> Option<(RecoveredState, BrokerIdentity)> {
    loop {
        // Read before the queue: a shard that has guests must not stop at once if these may have started.
        let is_stopping = client.is_stopping();
        match receivers.iter().find_map(ShardQueueReceiver::pop) {
            Some(Message::StartTask(task)) => run_received(client.env(), task).await,
            // Only tasks precede it in the queue.
            Some(Message::Start(begin)) => return Some(*begin),
            _ if is_stopping => return None,
            _ => client.env().notified().await,
        }
    }
}

/// The metadata log, its new epoch, the schedule of its snapshots, and whether its disk is full.
type MetadataLog = (Partition<crate::shard::PendingAppend>, NewEpoch, SnapshotSchedule, bool);

/// Recovers and replays the metadata log, and starts a new controller epoch.
async fn open_metadata_log(
    env: &Env,
    settings: &EngineSettings,
    storage: &Storage,
    broker: &mut RecoveredBrokerState,
) -> Result<MetadataLog, BootError> {
    let dir: Arc<Path> = Arc::from(settings.metadata_dir());
    let config = Arc::new(TopicConfig {
        retention_ms: -1,
        max_message_bytes: i32::MAX,
        segment_bytes: settings.metadata_segment_bytes,
        segment_ms: settings.metadata_segment_ms,
        ..TopicConfig::default()
    });
    let open = Open {
        partition: METADATA_PARTITION,
        topic: Arc::from(METADATA_TOPIC),
        dir: Arc::clone(&dir),
        config: Arc::clone(&config),
        // The new epoch is known once the log has been read.
        leader_epoch: -1,
        is_leader: true,
        redo: std::mem::take(&mut broker.metadata_redo),
        log_start_offsets: LogOffsets::new(),
        reached_offsets: LogOffsets::new(),
        segment_checkpoint: None,
        truncation: None,
        copy: None,
        found: None,
    };
    let mut recovered = recover_metadata_log(storage, open).await?;
    // Topics must be deletable on a full disk, which takes a write to the last block of this log.
    if let Err(error) = env.disable_copy_on_write(&dir).await {
        tracing::warn!(dir = %dir.display(), %error,
            "cannot disable copy-on-write for the metadata log: deleting topics may fail while the disk is full");
    }
    let mut loaded = load_metadata_log(env, storage, &dir, &recovered).await?;
    broker.deleted_topics = std::mem::take(&mut loaded.deleted_topics);
    add_initial_records(env, settings, &mut loaded).await?;
    let unsupported = bootstrap::unsupported_features(&loaded.image);
    if !unsupported.is_empty() {
        return Err(BootError::UnsupportedFeatures { features: unsupported.join(", ") });
    }
    check_first_metadata(env, settings, &loaded.image).await?;
    let now_ms = env.wall_ms();
    let state = read_quorum_state(env, &dir).await?;
    let is_new = state.is_none() && !loaded.has_records;
    let new_epoch = bootstrap::begin_epoch(&loaded, state, settings.node_id, now_ms)
        .map_err(|error| BootError::MetadataLog(error.to_string()))?;
    if is_new {
        // It repeats the first records, because it replaces the snapshot that they may come from.
        let snapshot = bootstrap::snapshot_with(&[], &bootstrap::first_records(&loaded), now_ms)
            .map_err(|error| BootError::MetadataLog(error.to_string()))?;
        write_file(env, &dir.join(SnapshotId::BOOTSTRAP.file_name()), snapshot).await?;
    }
    let state = Bytes::from(new_epoch.quorum_state.clone());
    write_file(env, &dir.join(QUORUM_STATE), state).await?;
    let topic = Arc::from(METADATA_TOPIC);
    let epoch = new_epoch.epoch;
    let (image, active) = (&new_epoch.image, &mut recovered.active);
    let is_disk_full =
        reserve_after_metadata_log(env, settings, image, broker.is_restored(), active).await?;
    let mut log =
        Partition::new(METADATA_PARTITION, topic, Arc::clone(&dir), config, epoch, *recovered);
    log.reserve_space(METADATA_RESERVED_BYTES.get());
    // The start must not wait for space, and the next recovery finds the epoch in its batches.
    drop(write_file(env, &dir.join(epochs::FILE_NAME), log.epochs.to_text()).await);
    let snapshots = SnapshotSchedule::new(settings.metadata_snapshots, &loaded);
    Ok((log, new_epoch, snapshots, is_disk_full))
}

async fn recover_metadata_log(
    storage: &Storage,
    open: Open,
) -> Result<Box<RecoveredLog>, BootError> {
    let result: RefCell<Option<Result<Box<RecoveredLog>, StorageError>>> = RefCell::default();
    let emit = |event| {
        if let Event::Opened { result: opened, .. } = event {
            *result.borrow_mut() = Some(opened);
        }
    };
    storage.run(Job::Open(Box::new(open)), &emit).await;
    match result.into_inner() {
        Some(result) => Ok(result?),
        None => Err(BootError::MetadataLog("it cannot be opened".to_owned())),
    }
}

async fn read_quorum_state(env: &Env, dir: &Path) -> Result<Option<QuorumState>, BootError> {
    let path = dir.join(QUORUM_STATE);
    let malformed = |reason: String| BootError::Malformed { path: path.clone(), reason };
    match env.read_file(&path, QUORUM_STATE_BYTES_MAX).await {
        Ok(bytes) => QuorumState::parse(&bytes).map(Some).map_err(|it| malformed(it.to_string())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(BootError::Io { path, source }),
    }
}

/// Registers the broker with the embedded controller. The resulting metadata image makes the shards open their partitions.
fn register_broker(
    env: &Env,
    settings: &EngineSettings,
    client: &ShardClient,
    moved: BTreeMap<TopicPartition, Uuid>,
) -> impl Future<Output = Result<(), BootError>> + use<> {
    let mut random = || u128::from(env.random()) << 64 | u128::from(env.random());
    let registration = BrokerRegistration {
        broker_id: settings.node_id,
        incarnation_id: bootstrap::random_uuid(&mut random),
        endpoints: settings.endpoints.clone(),
        features: [bootstrap::feature_ranges(), vec![MIRROR_FEATURE.into()]].concat(),
        rack: settings.rack.clone(),
        log_dirs: client.online_log_dirs(),
        moved_partitions: moved.into_iter().collect(),
    };
    let reply = client.call_controller(Box::new(registration));
    async move {
        let error = match reply.await {
            Ok(Ok(_broker_epoch)) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        Err(BootError::MetadataLog(format!("cannot register the broker: {error}")))
    }
}
