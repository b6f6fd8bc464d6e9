//! Reads the state that the log directories hold at start-up: identity, checkpoint files and write-ahead logs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::inject_fault;
use millrace_formats::types::{LogId, ShardId, TopicPartition, Uuid};
use millrace_io::join_all::join_all;
use millrace_io::shortage::remedy_for;
use millrace_io::{DirEntry, Env};
use millrace_metadata::MetadataImage;
use millrace_metadata::loader::DeletedTopics;
use millrace_metadata::owners::Owners;
use millrace_metadata::placement::LogDirs;

use super::EngineSettings;
use super::broker_epoch::{BROKER_EPOCH, read_broker_epoch};
use super::cluster::JoinContext;
use super::directory_format::{check_format, is_format_marker, record_format};
use super::durability::{may_have_holes, read_durability};
use super::error::BootError;
use super::migration::{Generations, migrate};
use super::old_wal::{WalFileFound, find_wal_files, index_wal_files, void_old_wal_files};
use super::wal_dirs::{read_wal_dir, renew_link};
use crate::log::clean_shutdown::{CLEAN_SHUTDOWN, parse_clean_shutdown};
use crate::log::meta_properties::MetaProperties;
use crate::log::offset_checkpoint::{
    CLEANER_OFFSETS, HIGH_WATERMARKS, LOG_START_OFFSETS, LogOffsets, merge_offsets,
};
use crate::log::wal_identity::WalLink;
use crate::partition::segment_checkpoint::SegmentCheckpoint;
use crate::rpc::{BrokerIdentity, ShardClient};
use crate::shard::RecoveredState;
use crate::shard::controller_host::METADATA_PARTITION;
use crate::shard::event::CheckpointFile;
use crate::storage::recovery::segment_checkpoints::is_segment_checkpoints_file_name;
use crate::storage::recovery::segment_checkpoints::read_segment_checkpoints;
use crate::storage::recovery::segment_checkpoints::remove_segment_checkpoints;
use crate::storage::write::checkpoint_files::CLEAN_SHUTDOWN_RECOVERY_POINTS;
use crate::storage::write::checkpoint_files::OffsetsByName;
use crate::storage::write::checkpoint_files::format_checkpoint;
use crate::storage::write::checkpoint_files::offsets_file_name;
use crate::storage::write::checkpoint_files::read_offsets;
use crate::storage::write::checkpoint_files::read_offsets_by_name;
use crate::storage::write::wal_file::NO_DOWNGRADE;
use crate::wal::replay::{self, RedoByPartition};

/// Maximum size of `meta.properties`. Bytes.
const SMALL_FILE_BYTES_MAX: usize = 64 * 1024 * 1024;
pub(super) const META_PROPERTIES: &str = "meta.properties";
/// Kafka's file of recovery points. The segments hold everything below these offsets.
pub(super) const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";

/// The state of all shards, recovered from disk by shard 0.
pub(super) struct RecoveredBrokerState {
    pub(super) identity: BrokerIdentity,
    /// Log directories that cannot be used.
    pub(super) failed_log_dirs: Vec<usize>,
    /// `meta.properties` of the other ones, with their indexes.
    pub(super) metas: Vec<(usize, MetaProperties)>,
    /// Whether all log directories are new.
    pub(super) is_first_start: bool,
    /// The part that is the same for every shard.
    pub(super) common: RecoveredState,
    /// Redo records of the metadata log.
    pub(super) metadata_redo: Vec<replay::RedoRecord>,
    /// Only releases that did not record their durability left the metadata log unflushed.
    pub(super) may_metadata_have_holes: bool,
    pub(super) redo: RedoByPartition,
    /// The topics whose deletion this start has replayed.
    pub(super) deleted_topics: DeletedTopics,
    wal_files: Vec<WalFileFound>,
    /// Segment checkpoints, with the index of the log directory that each was found in.
    segment_checkpoints: Vec<(usize, TopicPartition, SegmentCheckpoint)>,
    /// Write-ahead log files to remove once every partition is open.
    pub(super) old_wal_files: Vec<PathBuf>,
    /// Log start offsets, recovery points, the progress of the log cleaner and high watermarks from Kafka's checkpoint files, by log directory.
    /// Kafka identifies partitions by topic name.
    pub(super) kafka_checkpoints: Vec<(usize, [OffsetsByName; 4])>,
    /// The broker epochs in the markers of a clean shutdown, one for each log directory that has a marker.
    shutdown_epochs: Vec<i64>,
    /// The same for the other log directories: the broker epochs under which they were flushed.
    flushed_epochs: Vec<i64>,
}

/// The contents of a readable log directory.
pub(super) struct LogDirContents {
    pub(super) index: usize,
    pub(super) entries: Vec<DirEntry>,
    /// `None` if the directory has never been used.
    pub(super) meta: Option<MetaProperties>,
    /// The id in `meta.properties`, or a new one.
    pub(super) id: Uuid,
    /// The link in `meta.properties`, if it leads to the configured WAL directory.
    pub(super) wal_link: Option<WalLink>,
    /// The files in the log directory and in that WAL directory.
    wal_files: Vec<WalFileFound>,
    /// Whether it has files of the first release.
    needs_migration: bool,
    /// Whether its records were flushed before they were acknowledged, if that is recorded.
    is_flushed: Option<bool>,
}

impl LogDirContents {
    /// Whether the directory has been added to the log directories of an existing broker.
    fn is_new(&self) -> bool {
        self.index > 0 && self.meta.is_none()
    }

    /// Whether no broker has used the directory. A controller in the same process writes `meta.properties` first.
    fn is_unused(&self, settings: &EngineSettings) -> bool {
        self.meta.is_none()
            || (settings.has_controller && self.is_flushed().is_none() && !self.has_own_files())
    }

    /// Whether any release of this broker has used the directory.
    fn has_own_files(&self) -> bool {
        // A start that is refused leaves the markers too.
        let is_own = |name: &str| {
            name.starts_with("millrace-")
                && !name.starts_with(NO_DOWNGRADE)
                && !is_format_marker(name)
        };
        self.meta.as_ref().is_some_and(|meta| meta.wal.is_some())
            || self.entries.iter().any(|entry| !entry.is_dir && is_own(&entry.name))
    }

    /// Whether its records were flushed before they were acknowledged, if that is known. Those of Apache Kafka were not.
    fn is_flushed(&self) -> Option<bool> {
        let is_from_kafka = self.contains(RECOVERY_POINTS) && !self.has_own_files();
        self.is_flushed.or(is_from_kafka.then_some(false))
    }

    fn is_clean(&self) -> bool {
        self.contains(CLEAN_SHUTDOWN) || self.is_new()
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| entry.name == name)
    }
}

/// Reads the log directories. An I/O error takes a directory offline, except for the first. Any other error prevents the start.
///
/// `identify` gets the cluster id of the directories, if they are not new, and what they contain. It returns the cluster id to use.
/// If it fails, the logs are still as the last run has left them.
pub(super) async fn recover_state(
    client: &ShardClient,
    settings: &EngineSettings,
    in_cluster: bool,
    identify: impl AsyncFnOnce(Option<String>, &[LogDirContents]) -> Result<String, BootError>,
) -> Result<RecoveredBrokerState, BootError> {
    let (env, mut seen) = (client.env(), Vec::new());
    let mut failed = settings.failed_log_dirs.clone();
    for index in 0..settings.log_dirs.len() {
        if failed.contains(&index) {
            continue;
        }
        match read_log_dir(env, settings, index).await {
            Ok(directory) => seen.push(directory),
            Err(error) => failed.push(take_offline(settings, index, error)?),
        }
    }
    let known = super::identity::find_cluster_id(settings, &seen, in_cluster)?;
    if !in_cluster {
        super::missing_logs::check_metadata_log(env, settings, &seen).await?;
    }
    // Up to here nothing has been changed, and no directory has a newer format.
    let seen = prepare_log_dirs(env, settings, seen, &mut failed).await?;
    let cluster_id = identify(known, &seen).await?;
    let was_clean = seen.iter().all(LogDirContents::is_clean);
    let recorded = seen.iter().map(LogDirContents::is_flushed);
    let recorded = recorded.filter(|_| !inject_fault!(RecoverBySetting));
    let may_have_holes = !was_clean && may_have_holes(recorded, settings.fsync);
    // In all directories, before the first of them loses its marker.
    let voids_wal = was_clean && !inject_fault!(KeepWalAfterShutdown);
    let seen = if voids_wal { void_wal(env, settings, seen, &mut failed).await? } else { seen };
    let mut inherited = RecoveredBrokerState {
        identity: BrokerIdentity { cluster_id, log_dirs: LogDirs::default() },
        failed_log_dirs: Vec::new(),
        metas: Vec::new(),
        is_first_start: seen.iter().all(|directory| directory.is_unused(settings)),
        common: RecoveredState {
            was_clean,
            may_have_holes,
            is_from_kafka: !seen.iter().any(LogDirContents::has_own_files),
            ..RecoveredState::default()
        },
        metadata_redo: Vec::new(),
        may_metadata_have_holes: may_have_holes && seen.iter().all(|it| it.is_flushed().is_none()),
        redo: RedoByPartition::new(),
        deleted_topics: DeletedTopics::new(),
        wal_files: Vec::new(),
        segment_checkpoints: Vec::new(),
        old_wal_files: Vec::new(),
        kafka_checkpoints: Vec::new(),
        shutdown_epochs: Vec::new(),
        flushed_epochs: Vec::new(),
    };
    let mut ids = vec![None; settings.log_dirs.len()];
    for directory in &seen {
        let index = directory.index;
        match recover_log_dir(env, settings, directory, &mut inherited).await {
            Ok(id) => {
                if let Some(slot) = ids.get_mut(index) {
                    *slot = Some(id);
                }
            }
            Err(error) => failed.push(take_offline(settings, index, error)?),
        }
    }
    let highest = inherited.wal_files.iter().filter_map(|found| found.sequence).max();
    inherited.common.next_wal_sequence = highest.unwrap_or(0) + 1;
    let mut redo = RedoByPartition::new();
    if !inherited.common.was_clean {
        let on_failure = |index: usize, error| {
            if ids.get_mut(index).and_then(Option::take).is_some() {
                failed.push(take_offline(settings, index, error)?);
            }
            Ok(())
        };
        redo = index_wal_files(client, settings, &inherited.wal_files, on_failure).await?;
        inherited.wal_files.retain(|found| !failed.contains(&found.directory));
        inherited.kafka_checkpoints.retain(|(index, _)| !failed.contains(index));
    }
    inherited.metadata_redo = redo.remove(&METADATA_PARTITION).unwrap_or_default();
    inherited.redo = redo;
    inherited.identity.log_dirs = LogDirs::new(settings.node_id, ids);
    inherited.common.log_dirs = inherited.identity.log_dirs.clone();
    inherited.metas.retain(|(index, _)| !failed.contains(index));
    inherited.failed_log_dirs = failed;
    Ok(inherited)
}

/// Releases the reserved space, and migrates the directories of the first release. Returns the directories that have not failed.
async fn prepare_log_dirs(
    env: &Env,
    settings: &EngineSettings,
    seen: Vec<LogDirContents>,
    failed: &mut Vec<usize>,
) -> Result<Vec<LogDirContents>, BootError> {
    let was_clean = seen.iter().all(LogDirContents::is_clean);
    let mut generations = Generations::default();
    if seen.iter().any(|directory| directory.needs_migration) {
        // An operator may have moved a partition away from the directory with its journal files.
        for directory in &seen {
            if let Err(error) = generations.read(env, &directory.entries).await {
                failed.push(take_offline(settings, directory.index, error)?);
            }
        }
    }
    let mut prepared = Vec::new();
    for directory in seen {
        let (index, dir) = (directory.index, settings.log_dir(directory.index));
        if failed.contains(&index) {
            continue;
        }
        let prepare = async {
            super::reserved_space::release_reserved_space(env, dir, &directory.entries).await?;
            if !directory.needs_migration {
                return Ok(directory);
            }
            migrate(env, (dir, &directory.entries), &generations, was_clean).await?;
            read_log_dir(env, settings, index).await
        };
        match prepare.await {
            Ok(directory) => prepared.push(directory),
            Err(error) => failed.push(take_offline(settings, index, error)?),
        }
    }
    Ok(prepared)
}

/// Voids the WAL files after a clean shutdown. Returns the directories that have not failed.
async fn void_wal(
    env: &Env,
    settings: &EngineSettings,
    seen: Vec<LogDirContents>,
    failed: &mut Vec<usize>,
) -> Result<Vec<LogDirContents>, BootError> {
    let files = seen.iter().flat_map(|directory| &directory.wal_files);
    let sequence = files.filter_map(|found| found.sequence).max().unwrap_or(0) + 1;
    let mut voided = Vec::new();
    let voids = seen.iter().map(|it| void_old_wal_files(env, &it.wal_files, sequence));
    let results = join_all(voids).await;
    for (directory, result) in seen.into_iter().zip(results) {
        match result {
            Ok(wal_files) => voided.push(LogDirContents { wal_files, ..directory }),
            Err(error) => failed.push(take_offline(settings, directory.index, error)?),
        }
    }
    Ok(voided)
}

/// Takes a log directory offline after an I/O error. Returns the error if the broker cannot start without the directory.
fn take_offline(
    settings: &EngineSettings,
    index: usize,
    error: BootError,
) -> Result<usize, BootError> {
    let is_disk = match &error {
        BootError::Io { .. } => true,
        BootError::Storage(failure) => !failure.is_corruption,
        _ => false,
    };
    if index == 0 || !is_disk {
        return Err(error);
    }
    let log_dir = settings.log_dir(index).display();
    let remedy = remedy_for(&error.to_string());
    tracing::error!(%log_dir, %error,
        "THE LOG DIRECTORY IS OFFLINE, and with it its partitions: {remedy}, then restart the broker");
    Ok(index)
}

/// Lists a log directory, checks the versions of its files, reads `meta.properties`, and checks its WAL directory. Creates the
/// log directory if it does not exist, and changes nothing else.
async fn read_log_dir(
    env: &Env,
    settings: &EngineSettings,
    index: usize,
) -> Result<LogDirContents, BootError> {
    let dir = settings.log_dir(index);
    let io_error = |source| BootError::Io { path: dir.to_owned(), source };
    env.create_dir(dir).await.map_err(io_error)?;
    // A killed process may not have flushed the files that it created and renamed.
    env.sync_dir(dir).await.map_err(io_error)?;
    if let Some(parent) = dir.parent()
        && let Err(error) = env.sync_dir(parent).await
    {
        // Without permission for the parent, this process did not create the directory.
        tracing::debug!(path = %parent.display(), %error, "cannot flush the parent directory");
    }
    let entries = env.list_dir(dir).await.map_err(io_error)?;
    let needs_migration = check_format(env, &entries).await?;
    let wal_files = find_wal_files(env, index, &entries).await?;
    let mut meta = None;
    if entries.iter().any(|entry| entry.name == META_PROPERTIES) {
        let path = dir.join(META_PROPERTIES);
        let malformed = |reason: String| BootError::Malformed { path: path.clone(), reason };
        let bytes = read_small(env, &path).await?;
        let parsed = MetaProperties::from_bytes(&bytes);
        meta = Some(parsed.map_err(|error| malformed(error.to_string()))?);
    }
    let known = meta.as_ref().and_then(|meta| meta.directory_id);
    let id = known.unwrap_or_else(|| super::identity::new_id(env));
    let is_flushed = read_durability(env, &entries).await?;
    let mut contents = LogDirContents {
        index,
        entries,
        meta,
        id,
        wal_link: None,
        wal_files,
        needs_migration,
        is_flushed,
    };
    if let Some((link, files)) = read_wal_dir(env, settings, &contents).await? {
        contents.wal_link = Some(link);
        contents.wal_files.extend(files);
    }
    Ok(contents)
}

/// Recovers the state in a log directory. Returns the directory's id.
async fn recover_log_dir(
    env: &Env,
    settings: &EngineSettings,
    directory: &LogDirContents,
    inherited: &mut RecoveredBrokerState,
) -> Result<Uuid, BootError> {
    let dir = settings.log_dir(directory.index);
    let io_error = |source| BootError::Io { path: dir.to_owned(), source };
    let cluster_id = &inherited.identity.cluster_id;
    let mut meta =
        super::identity::write_meta_properties(env, settings, directory, cluster_id).await?;
    if meta.wal.is_some() {
        // Before the marker is removed, which has allowed the removal of the files that the old WAL id requires.
        renew_link(env, settings, directory.index, &mut meta).await?;
    }
    super::downgrade::distrust_indexes_after_downgrade(env, dir, directory).await?;
    record_format(env, dir, &directory.entries).await?;
    if directory.contains(CLEAN_SHUTDOWN) {
        // Kafka may have changed the segments since.
        remove_segment_checkpoints(env, dir).await?;
        let marker = dir.join(CLEAN_SHUTDOWN);
        let text = read_small(env, &marker).await?;
        let epoch = parse_clean_shutdown(&String::from_utf8_lossy(&text));
        inherited.shutdown_epochs.push(epoch.unwrap_or(-1));
        // The logs may have been repaired or restored since that file was written. Only a completed clean shutdown writes the marker again.
        for name in [BROKER_EPOCH, CLEAN_SHUTDOWN].into_iter().filter(|it| directory.contains(it)) {
            env.remove_file(&dir.join(name)).await.map_err(io_error)?;
            env.sync_dir(dir).await.map_err(io_error)?;
        }
    } else {
        inherited.flushed_epochs.push(read_broker_epoch(env, &directory.entries).await?);
    }
    remove_deleted_partitions(env, &directory.entries);
    let log_starts = read_offsets(env, dir, CheckpointFile::LogStarts).await?;
    let recovery_points = read_offsets(env, dir, CheckpointFile::RecoveryPoints).await?;
    let clean_offsets = read_offsets(env, dir, CheckpointFile::CleanOffsets).await?;
    let high_watermarks = read_offsets(env, dir, CheckpointFile::HighWatermarks).await?;
    let named = [
        read_offsets_by_name(env, dir, LOG_START_OFFSETS).await?.filter(|_| log_starts.is_none()),
        read_offsets_by_name(env, dir, RECOVERY_POINTS)
            .await?
            .filter(|_| recovery_points.is_none()),
        read_offsets_by_name(env, dir, CLEANER_OFFSETS).await?.filter(|_| clean_offsets.is_none()),
        read_offsets_by_name(env, dir, HIGH_WATERMARKS)
            .await?
            .filter(|_| high_watermarks.is_none()),
    ];
    for entry in
        directory.entries.iter().filter(|entry| is_segment_checkpoints_file_name(&entry.name))
    {
        let found = read_segment_checkpoints(env, &entry.path).await?.into_iter();
        inherited
            .segment_checkpoints
            .extend(found.map(|(id, checkpoint)| (directory.index, id, checkpoint)));
    }
    let common = &mut inherited.common;
    merge_offsets(&mut common.log_starts, log_starts.unwrap_or_default());
    merge_offsets(&mut common.clean_offsets, clean_offsets.unwrap_or_default());
    merge_offsets(Arc::make_mut(&mut common.recovery_points), recovery_points.unwrap_or_default());
    merge_offsets(Arc::make_mut(&mut common.high_watermarks), high_watermarks.unwrap_or_default());
    inherited.kafka_checkpoints.push((directory.index, named.map(Option::unwrap_or_default)));
    inherited.wal_files.extend_from_slice(&directory.wal_files);
    inherited.metas.push((directory.index, meta));
    Ok(directory.id)
}

impl RecoveredBrokerState {
    pub(super) fn join_context(&self) -> JoinContext {
        let is_flushed = !self.common.may_have_holes && self.failed_log_dirs.is_empty();
        let all = [&self.shutdown_epochs[..], &self.flushed_epochs].concat();
        JoinContext {
            identity: self.identity.clone(),
            previous_broker_epoch: self.common_epoch(&self.shutdown_epochs),
            flushed_broker_epoch: if is_flushed { self.common_epoch(&all) } else { -1 },
            disk_epoch: all.iter().copied().filter(|epoch| *epoch >= 0).min().unwrap_or(-1),
        }
    }

    /// The epoch that all log directories have, or -1.
    fn common_epoch(&self, epochs: &[i64]) -> i64 {
        let is_complete = epochs.len() == self.identity.log_dirs.count();
        match epochs {
            [first, rest @ ..] if is_complete && rest.iter().all(|epoch| epoch == first) => *first,
            _ => -1,
        }
    }

    /// Splits the state by shard. Unless the checkpoints have been handed over, every shard keeps the offsets of all
    /// partitions, so that they stay in its files.
    pub(super) fn distribute(
        &mut self,
        settings: &EngineSettings,
        owners: &Owners,
        is_handed_over: bool,
    ) -> Vec<RecoveredState> {
        let take_owned = |offsets: &mut LogOffsets| -> Vec<_> {
            let is_owned = |log: &LogId| is_handed_over && owners.placed(log.partition).is_some();
            offsets.extract_if(.., |log, _| is_owned(log)).collect()
        };
        let log_starts = take_owned(&mut self.common.log_starts);
        let clean_offsets = take_owned(&mut self.common.clean_offsets);
        let is_needed = !self.common.was_clean;
        let directories = &self.common.log_dirs;
        let is_of = |file: &WalFileFound, shard| {
            file.shard == shard && file.path == settings.wal_file_path(shard, file.file)
        };
        let mut by_shard: Vec<RecoveredState> = (0..settings.shards)
            .map(|shard| {
                let own_files = self.wal_files.iter().filter(|file| is_of(file, shard));
                let next_wal_file = own_files.clone().map(|found| found.file + 1).max();
                let mut reusable: Vec<_> =
                    own_files.filter(|found| !is_needed && found.is_full_length).collect();
                // Its share of the space may have become smaller. The newest file shows how far the log has come.
                reusable.sort_by_key(|found| std::cmp::Reverse(found.sequence));
                let files_max = settings.shard_settings(shard).wal_files_max;
                let reusable_wal_files =
                    reusable.iter().take(files_max).rev().map(|found| found.file).collect();
                let has_old_wal = is_needed && !self.wal_files.is_empty();
                RecoveredState {
                    next_wal_file: next_wal_file.unwrap_or(0),
                    reusable_wal_files,
                    has_old_wal,
                    lacks_hand_over: !is_handed_over,
                    ..self.common.clone()
                }
            })
            .collect();
        let owner = |partition| usize::from(owners.shard_of(partition));
        for (log, offset) in log_starts {
            by_shard[owner(log.partition)].log_starts.insert(log, offset);
        }
        for (log, offset) in clean_offsets {
            by_shard[owner(log.partition)].clean_offsets.insert(log, offset);
        }
        for (partition, redo) in std::mem::take(&mut self.redo) {
            by_shard[owner(partition)].redo.insert(partition, redo);
        }
        for (index, partition, checkpoint) in std::mem::take(&mut self.segment_checkpoints) {
            // A checkpoint in another log directory dates from before the partition was moved.
            if owners.placed(partition).is_some_and(|it| directories.index_for_shard(it) == index) {
                let recovered = &mut by_shard[owner(partition)];
                let known = recovered.segment_checkpoints.entry(partition);
                let known = known.or_insert_with(|| Arc::new(checkpoint.clone()));
                if known.offset < checkpoint.offset {
                    *known = Arc::new(checkpoint);
                }
            }
        }
        let is_reused = |file: &WalFileFound| {
            let recovered = by_shard.get(usize::from(file.shard));
            recovered.is_some_and(|it| it.reusable_wal_files.contains(&file.file))
                && is_of(file, file.shard)
        };
        let old = self.wal_files.iter().filter(|file| !is_reused(file));
        self.old_wal_files = old.map(|file| file.path.clone()).collect();
        by_shard
    }
}

/// Converts Kafka's checkpoint files, which identify partitions by topic name, to files by topic id. This has to happen before any
/// topic can be deleted and another one created with its name.
pub(super) async fn convert_kafka_checkpoints(
    env: &Env,
    settings: &EngineSettings,
    image: &MetadataImage,
    broker: &mut RecoveredBrokerState,
) -> Result<(), BootError> {
    let by_id = |named: OffsetsByName| {
        let ids = named.into_iter().filter_map(|((topic, partition), offset)| {
            let partition = TopicPartition { topic_id: image.topics.id_of(&topic)?, partition };
            // Kafka's logs have generation 0.
            Some((LogId { partition, generation: 0 }, offset))
        });
        ids.collect::<LogOffsets>()
    };
    let common = &mut broker.common;
    for (index, named) in std::mem::take(&mut broker.kafka_checkpoints) {
        let [starts, points, clean, committed] = named.map(by_id);
        // The first shard of a log directory has the directory's index.
        let shard = ShardId::try_from(index).unwrap_or_default();
        let name_of = |file| offsets_file_name(file, shard);
        for (name, offsets) in [
            (name_of(CheckpointFile::LogStarts), &starts),
            (CLEAN_SHUTDOWN_RECOVERY_POINTS.to_owned(), &points),
            (name_of(CheckpointFile::CleanOffsets), &clean),
            (name_of(CheckpointFile::HighWatermarks), &committed),
        ] {
            if offsets.is_empty() {
                continue;
            }
            let path = settings.log_dir(index).join(name);
            let text = format_checkpoint(offsets);
            let written = env.write_file_atomically(&path, Bytes::from(text)).await;
            written.map_err(|source| BootError::Io { path, source })?;
        }
        merge_offsets(&mut common.log_starts, starts);
        merge_offsets(Arc::make_mut(&mut common.recovery_points), points);
        merge_offsets(&mut common.clean_offsets, clean);
        merge_offsets(Arc::make_mut(&mut common.high_watermarks), committed);
    }
    // Drop the offsets of deleted topics, which would be kept forever.
    for offsets in [&mut common.log_starts, &mut common.clean_offsets] {
        offsets.retain(|log, _| image.topics.partition(log.partition).is_some());
    }
    Ok(())
}

pub(super) async fn read_small(env: &Env, path: &Path) -> Result<Vec<u8>, BootError> {
    env.read_file(path, SMALL_FILE_BYTES_MAX)
        .await
        .map_err(|source| BootError::Io { path: path.to_owned(), source })
}

/// Removes directories of deleted partitions that still existed when the broker stopped.
fn remove_deleted_partitions(env: &Env, entries: &[DirEntry]) {
    for entry in entries.iter().filter(|entry| entry.is_dir && entry.name.ends_with("-delete")) {
        let (env, path) = (env.clone(), entry.path.clone());
        env.clone().spawn(async move {
            if let Err(error) = env.remove_dir(&path).await {
                tracing::warn!(path = %path.display(), %error, "cannot remove the directory of a deleted partition");
            }
        });
    }
}
