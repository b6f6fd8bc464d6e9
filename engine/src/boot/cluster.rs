//! Start of a broker that belongs to a cluster. Its metadata come from the quorum of the controllers, where it also registers.

use std::collections::BTreeMap;
use std::error::Error;
use std::rc::Rc;
use std::sync::Arc;

use futures_lite::future::{BoxedLocal, or};
use millrace_formats::types::{Nanos, Offset, TopicPartition, Uuid};
use millrace_io::Env;
use millrace_metadata::broker_config::BrokerOverrides;
use millrace_metadata::controller::cluster_calls::RESTORED_DISK_EPOCH;
use millrace_metadata::dir_assignments::DirAssignments;
use millrace_metadata::loader::MetadataLoader;
use millrace_metadata::observer::{
    CommittedMetadata, FetchedMetadata, Observer, ObserverFetch, ObserverReply,
};
use millrace_metadata::placement::LogDirs;
use millrace_metadata::snapshot_schedule::SnapshotSchedule;
use millrace_metadata::topics::DIRECTORY_LOST;
use millrace_metadata::{MetadataImage, bootstrap};

use super::error::BootError;
use super::identity::check_history;
use super::load_metadata::load_snapshot;
use super::lost_replicas::{mark_lost_replicas, record_unplaced_replicas};
use super::refusals::{check_first_metadata, check_update};
use super::refused_node;
use super::settings::EngineSettings;
use super::state::{LogDirContents, RecoveredBrokerState};
use crate::rpc::{BrokerIdentity, CONTROLLER_SHARD, ShardClient};
use crate::shard::call::CommitMetadata;
use crate::shard::metadata_follower::MetadataFollower;
use crate::signals::BrokerSignals;

/// How long the quorum may be unavailable before the broker logs that. An election takes less time.
const WAITING_LOG_DELAY_MS: u64 = 3_000;
/// How often the broker logs that it still waits for the quorum.
const WAITING_LOG_INTERVAL_MS: u64 = 10_000;
/// How often a broker that waits for the quorum checks whether it has to stop.
const STOP_CHECK_INTERVAL_MS: u64 = 100;

/// Registers the broker with the active controller. Runs on shard 0 once all shards have the metadata, and completes when the controller
/// has unfenced the broker.
pub type JoinCluster =
    Box<dyn FnOnce(ShardClient, JoinContext) -> BoxedLocal<Result<(), JoinError>>>;

/// Why a broker could not join its cluster, with what to do about it.
pub type JoinError = Box<dyn Error + Send + Sync>;

/// What a broker knows when it joins its cluster.
#[derive(Debug, Clone)]
pub struct JoinContext {
    /// The cluster and the log directories.
    pub identity: BrokerIdentity,
    /// The broker epoch before the last shutdown, or -1 if that was not clean or records were lost since (KIP-966).
    pub previous_broker_epoch: i64,
    /// The broker epoch of the previous run if its disks have all that it has acknowledged, also after a crash; otherwise -1.
    pub flushed_broker_epoch: i64,
    /// The earliest broker epoch that any log directory has recorded as its last, or -1. It exposes a snapshot from before the previous run,
    /// and is [`RESTORED_DISK_EPOCH`] after a restore.
    pub disk_epoch: i64,
}

impl JoinContext {
    pub(super) fn new(broker: &RecoveredBrokerState) -> Self {
        // The epoch that all log directories have, or -1.
        let common_epoch = |epochs: &[i64]| {
            let is_complete = epochs.len() == broker.identity.log_dirs.count();
            match epochs {
                [first, rest @ ..] if is_complete && rest.iter().all(|it| it == first) => *first,
                _ => -1,
            }
        };
        let is_flushed = !broker.common.may_have_holes && broker.failed_log_dirs.is_empty();
        let all = [&broker.shutdown_epochs[..], &broker.flushed_epochs].concat();
        let recorded = all.iter().copied().filter(|epoch| *epoch >= 0);
        let restored = broker.is_restored().then_some(RESTORED_DISK_EPOCH);
        Self {
            identity: broker.identity.clone(),
            previous_broker_epoch: common_epoch(&broker.shutdown_epochs),
            flushed_broker_epoch: if is_flushed { common_epoch(&all) } else { -1 },
            disk_epoch: recorded.chain(restored).min().unwrap_or(-1),
        }
    }
}

/// How the controllers know an observer, apart from its node id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObserverIdentity {
    /// The cluster id.
    pub cluster_id: String,
    /// The id of the log directory with the metadata.
    pub directory_id: Uuid,
}

/// Speaks to the quorum of the controllers.
pub trait Quorum {
    /// Asks for the id of the cluster.
    fn cluster_id(&self) -> BoxedLocal<Result<String, QuorumError>>;

    /// Sends a request of an observer.
    fn fetch(
        &self,
        observer: &ObserverIdentity,
        request: ObserverFetch,
    ) -> BoxedLocal<Result<ObserverReply, QuorumError>>;
}

/// A request to the quorum failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QuorumError {
    /// No controller replied as expected. The request can be repeated at once, because this error comes after a delay.
    #[error("{0}")]
    Unavailable(String),
    /// The controllers refuse this broker.
    #[error("{0}")]
    Refused(String),
}

/// What a broker of a cluster needs from the server.
pub struct ClusterHooks {
    /// Speaks to the quorum.
    pub quorum: Rc<dyn Quorum>,
    /// Registers the broker.
    pub join: JoinCluster,
    /// Whether this process is the only controller that the configuration names.
    pub is_sole_controller: bool,
}

/// The name of [`ClusterHooks`] in a released signature.
pub type ClusterMember<E> = <E as crate::released::Ignored<ClusterHooks>>::Type;

/// The metadata of the cluster when the broker starts.
pub(super) struct ClusterMetadata {
    identity: ObserverIdentity,
    pub(super) observer: Observer,
    /// Everything that was committed when the broker asked.
    first: CommittedMetadata,
    /// The offset of the last record in the newest snapshot on disk.
    saved: Offset,
    /// The log directories of this broker's replicas, once they are known.
    assignments: Option<DirAssignments>,
    has_lost_replicas: bool,
}

/// Repeats requests until the quorum replies, and logs that the broker waits.
struct Attempts<'a> {
    env: &'a Env,
    signals: &'a BrokerSignals,
    /// When to log that the quorum is not available; `None` if it is.
    next_log: Option<Nanos>,
}

impl<'a> Attempts<'a> {
    const fn new(env: &'a Env, signals: &'a BrokerSignals) -> Self {
        Self { env, signals, next_log: None }
    }

    /// Controllers that answer may still have no leader.
    fn on_reply(&mut self, request: ObserverFetch, reply: &ObserverReply) {
        let (known, named) = (request.leader.epoch, reply.leader.epoch);
        match reply.fetched {
            FetchedMetadata::NotLeader if named < known => self.wait(&format!(
                "a controller is at epoch {named}, but this broker knows epoch {known}: check that the controllers have their volumes"
            )),
            FetchedMetadata::NotLeader => {
                self.wait("their quorum has no leader: start a majority of the voters, whose logs say which ones are missing");
            }
            _ => self.next_log = None,
        }
    }

    /// Ends a request of a starting broker early if that has to stop.
    async fn unless_stopped<T>(&self, request: BoxedLocal<T>) -> Result<T, BootError> {
        let stopped = async {
            while !self.signals.shutdown.has_started() {
                self.env.sleep_until(self.env.now().plus_ms(STOP_CHECK_INTERVAL_MS)).await;
            }
            Err(BootError::Stopped)
        };
        or(stopped, async { Ok(request.await) }).await
    }

    /// Returns an error if there is no point in repeating the request.
    fn on_error(&mut self, error: QuorumError) -> Result<(), BootError> {
        if self.signals.shutdown.has_started() {
            return Err(BootError::Stopped);
        }
        match error {
            QuorumError::Refused(reason) => return Err(BootError::Quorum(reason)),
            QuorumError::Unavailable(reason) => self.wait(&reason),
        }
        Ok(())
    }

    fn wait(&mut self, reason: &str) {
        let now = self.env.now();
        let next_log = self.next_log.get_or_insert(now.plus_ms(WAITING_LOG_DELAY_MS));
        if now >= *next_log {
            *next_log = now.plus_ms(WAITING_LOG_INTERVAL_MS);
            tracing::warn!(reason, "waiting for the controllers of the cluster");
        }
    }
}

/// Asks the quorum for the id of the cluster, until there is a reply.
async fn fetch_cluster_id(
    env: &Env,
    signals: &BrokerSignals,
    quorum: &dyn Quorum,
) -> Result<String, BootError> {
    let mut attempts = Attempts::new(env, signals);
    loop {
        match attempts.unless_stopped(quorum.cluster_id()).await? {
            Ok(id) => return Ok(id),
            Err(error) => attempts.on_error(error)?,
        }
    }
}

/// Loads the newest snapshot of this broker. It has none if a controller in the same process owns the directory.
async fn load_own_snapshot(
    env: &Env,
    settings: &EngineSettings,
) -> Result<MetadataLoader, BootError> {
    if settings.has_controller {
        return Ok(MetadataLoader::default());
    }
    let dir = settings.metadata_dir();
    let created = env.create_dir(&dir).await;
    created.map_err(|source| BootError::Io { path: dir.clone(), source })?;
    let refusal = refused_node::find(env, &dir, settings.node_id).await;
    if let Some(message) = refusal.map_err(|source| BootError::Io { path: dir.clone(), source })? {
        return Err(BootError::Quorum(message));
    }
    // An Apache Kafka broker may have left a log. Its end may not be committed, so the quorum has to confirm it anyway.
    load_snapshot(env, &dir, 0, Offset::MAX).await
}

impl ClusterMetadata {
    /// Reads the newest snapshot and everything that the quorum has committed since. `cluster_id` is that of the log directories, if they
    /// have one, and `seen` is what they contain. Returns the id of the cluster too.
    pub(super) async fn load(
        env: &Env,
        settings: &EngineSettings,
        signals: &BrokerSignals,
        quorum: &dyn Quorum,
        (cluster_id, seen): (Option<String>, &[LogDirContents]),
    ) -> Result<(String, Self), BootError> {
        let cluster_id = match cluster_id {
            Some(id) => id,
            None => fetch_cluster_id(env, signals, quorum).await?,
        };
        let directory_id = seen.first().map(|directory| directory.id).unwrap_or_default();
        let identity = ObserverIdentity { cluster_id: cluster_id.clone(), directory_id };
        signals.disks.join_cluster();
        let loader = load_own_snapshot(env, settings).await?;
        let saved = loader.next_offset() - 1;
        let mut observer = Observer::new(loader);
        let mut attempts = Attempts::new(env, signals);
        loop {
            let request = observer.next_request();
            match attempts.unless_stopped(quorum.fetch(&identity, request)).await? {
                Ok(reply) => {
                    attempts.on_reply(request, &reply);
                    observer.on_reply(reply).map_err(|error| {
                        let reason = format!("cannot use the metadata of the cluster: {error}");
                        BootError::Quorum(reason)
                    })?;
                }
                Err(error) => {
                    observer.forget_leader();
                    attempts.on_error(error)?;
                }
            }
            if observer.is_caught_up()
                && let Some(first) = observer.take_update()
            {
                let unsupported = bootstrap::unsupported_features(&first.update.image);
                if !unsupported.is_empty() {
                    let features = unsupported.join(", ");
                    return Err(BootError::UnsupportedClusterFeatures { features });
                }
                let known = (&*first.update.image, observer.deleted_topics());
                check_history(env, settings, seen, known).await?;
                check_first_metadata(env, settings, &first.update.image).await?;
                record_unplaced_replicas(env, settings, seen, &first.update.image).await?;
                return Ok((
                    cluster_id,
                    Self {
                        identity,
                        observer,
                        first,
                        saved,
                        assignments: None,
                        has_lost_replicas: false,
                    },
                ));
            }
        }
    }

    /// The metadata as the shards get them.
    pub(super) fn image(&self) -> Arc<MetadataImage> {
        let assigned = self.assignments.as_ref().map(DirAssignments::published);
        Arc::clone(assigned.unwrap_or(&self.first.update.image))
    }

    /// Assigns the replicas to log directories. `moved` are those that are in another directory than recorded. Adds the lost ones.
    pub(super) async fn assign_log_dirs(
        &mut self,
        env: &Env,
        settings: &EngineSettings,
        log_dirs: &LogDirs,
        moved: &mut BTreeMap<TopicPartition, Uuid>,
    ) -> Result<(), BootError> {
        let (image, node_id) = (&self.first.update.image, settings.node_id);
        mark_lost_replicas(env, settings, log_dirs, image, moved).await?;
        let is_lost = |at: TopicPartition, recorded: Uuid| match moved.get(&at) {
            Some(actual) => *actual == DIRECTORY_LOST,
            None => log_dirs.index_of(recorded).is_none(),
        };
        self.has_lost_replicas = image.topics.iter_by_id().any(|topic| {
            topic.partitions.iter().any(|partition| {
                let at = TopicPartition { topic_id: topic.id, partition: partition.index };
                partition.directory_on(node_id).is_some_and(|recorded| is_lost(at, recorded))
            })
        });
        let dynamic =
            settings.broker_config.settings(&BrokerOverrides::of(&image.configs, node_id));
        self.assignments =
            Some(DirAssignments::new(node_id, log_dirs.clone(), image, moved, &dynamic));
        Ok(())
    }

    /// The part of shard 0 that publishes the metadata.
    pub(super) fn follower(&mut self, settings: &EngineSettings) -> MetadataFollower {
        let dir = (!settings.has_controller).then(|| Arc::from(settings.metadata_dir()));
        let schedule = SnapshotSchedule::of_observer(settings.metadata_snapshots);
        let assignments = self.assignments.take().unwrap_or_default();
        MetadataFollower::new(dir, schedule, self.saved, assignments)
    }

    /// Gives all shards the metadata, keeps them up to date, and joins the cluster.
    pub(super) async fn publish_and_join(
        self,
        settings: Arc<EngineSettings>,
        member: ClusterHooks,
        client: ShardClient,
        mut context: JoinContext,
    ) -> Result<(), BootError> {
        if self.has_lost_replicas {
            // The controllers would keep them as eligible leader replicas.
            (context.previous_broker_epoch, context.flushed_broker_epoch) = (-1, -1);
        }
        let ClusterHooks { quorum, join, .. } = member;
        client.call(CONTROLLER_SHARD, commit_call(&client, self.first)).await;
        let follower = client.clone();
        client.env().spawn(async move {
            follow(&follower, &settings, &*quorum, &self.identity, self.observer).await;
        });
        join(client, context).await.map_err(|error| BootError::Quorum(error.to_string()))
    }
}

fn commit_call(client: &ShardClient, committed: CommittedMetadata) -> CommitMetadata {
    let (online_log_dirs, broker_epoch) = (client.online_log_dirs(), client.broker_epoch());
    CommitMetadata { committed, online_log_dirs, broker_epoch }
}

/// Hands new metadata to shard 0 until the broker stops.
async fn follow(
    client: &ShardClient,
    settings: &EngineSettings,
    quorum: &dyn Quorum,
    identity: &ObserverIdentity,
    mut observer: Observer,
) {
    let mut attempts = Attempts::new(client.env(), client.signals());
    while !client.is_stopping() {
        let request = observer.next_request();
        let fetched = quorum.fetch(identity, request).await;
        let failure = match fetched.inspect(|reply| attempts.on_reply(request, reply)) {
            Ok(reply) => match observer.on_reply(reply) {
                Ok(()) => None,
                Err(error) if error.is_transient() => {
                    tracing::warn!(%error, "fetching metadata again");
                    None
                }
                Err(error) => Some(error.to_string()),
            },
            Err(error) => {
                observer.forget_leader();
                attempts.on_error(error).err().map(|error| error.to_string())
            }
        };
        if client.is_stopping() {
            return;
        }
        let published = failure.map_or_else(|| publish(client, settings, &mut observer), Err);
        if let Err(reason) = published {
            tracing::error!(
                reason,
                "THE BROKER STOPS, because it cannot follow the metadata of the cluster"
            );
            client.signals().shutdown.start();
            return;
        }
    }
}

/// Hands the metadata that were committed since the last call to shard 0. The error is the reason why they are refused.
fn publish(
    client: &ShardClient,
    settings: &EngineSettings,
    observer: &mut Observer,
) -> Result<(), String> {
    let Some(committed) = observer.take_update() else { return Ok(()) };
    let checked = check_update(settings, &client.signals().suspension, &committed.update);
    checked.map_err(|refusal| refusal.to_string())?;
    // The shards apply it while the next records are fetched.
    drop(client.call(CONTROLLER_SHARD, commit_call(client, committed)));
    Ok(())
}
