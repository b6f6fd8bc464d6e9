//! Finds the logs that an earlier run had and that are gone, so that they are not created again with the same offsets.
//!
//! The metadata do not prove that a partition had a directory, because the broker may have stopped before it created one. A recovery
//! point or a redo record does. Recovery itself detects that only the end of a log is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::record::batches::whole_batches;
use millrace_formats::types::{Generation, LogId, Offset, TopicPartition, Uuid};
use millrace_io::join_all::join_all;
use millrace_io::{DirEntry, Env};
use millrace_metadata::MetadataImage;

use super::error::BootError;
use super::files::read_partition_metadata;
use super::settings::EngineSettings;
use super::state::{LogDirContents, RecoveredBrokerState};
use crate::log::file_names::{
    DirectoryKind, FileKind, FileState, LogFileName, PartitionDirectoryName, directory_name,
};
use crate::log::found_files::FoundFiles;
use crate::log::missing_partitions::{
    MISSING_PARTITIONS, MissingPartition, format_missing_partitions, parse_missing_partitions,
};
use crate::log::offset_checkpoint::{LogOffsets, RECOVERY_POINTS, merge_offsets};
use crate::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use crate::storage::limits::{CONCURRENT_OPENS_MAX, SMALL_FILE_BYTES_MAX};
use crate::storage::recovery::read_redo::RedoReader;
use crate::storage::write::checkpoint_files::{
    CLEAN_SHUTDOWN_RECOVERY_POINTS, OffsetsByName, read_offsets_by_name,
};
use crate::wal::replay::RedoRecord;

/// Refuses to start a single node whose metadata log is gone. With a new one, it would quarantine all partitions.
pub(super) async fn check_metadata_log(
    env: &Env,
    settings: &EngineSettings,
    log_dirs: &[LogDirContents],
) -> Result<(), BootError> {
    let path = settings.metadata_dir();
    // Until its first segment is written, the write-ahead log has the records of a log.
    let has_log = |files: Vec<DirEntry>| {
        files.iter().any(|file| is_segment(file) || file.name == PARTITION_METADATA)
    };
    if has_log(list_if_present(env, &path).await?) {
        return Ok(());
    }
    for entry in log_dirs.iter().flat_map(|log_dir| &log_dir.entries) {
        let name = PartitionDirectoryName::parse(&entry.name).filter(|_| entry.is_dir);
        let proves_use = match name.filter(|name| name.kind == DirectoryKind::Current) {
            // The name proves nothing: `backup-2024` looks like that of a partition, and may belong to another user.
            Some(_) if entry.path != path => match list_if_present(env, &entry.path).await {
                Err(BootError::Io { source, .. })
                    if source.kind() == ErrorKind::PermissionDenied =>
                {
                    false
                }
                files => has_log(files?),
            },
            _ => entry.name == CLEAN_SHUTDOWN_RECOVERY_POINTS,
        };
        if proves_use {
            return Err(BootError::MetadataLogMissing { path });
        }
    }
    Ok(())
}

/// A replica of this broker, and what earlier runs have left about it outside its directory.
struct Replica<'a> {
    id: TopicPartition,
    topic: Arc<str>,
    /// The index of its log directory.
    log_dir: usize,
    /// The offsets that its logs had reached.
    ends: LogOffsets,
    /// Its recovery point in Kafka's file, which may be that of an earlier topic with the same name.
    end_by_name: Option<Offset>,
    redo: &'a [RedoRecord],
}

/// The names in a directory are kept for its opening if there are at most so many.
const FOUND_FILES_MAX: usize = 16;

enum Checked {
    Missing(MissingPartition),
    Found(Box<FoundFiles>),
    /// Nothing is missing, and nothing is worth keeping.
    Present,
}

/// Returns the partitions whose records are missing, logs them, and records them in their log directories. `moved` are the partitions
/// that are in another log directory than the metadata say. Also returns what it has read of the other directories, so that opening
/// them need not read it again.
pub(super) async fn find_missing_logs(
    env: &Env,
    settings: &EngineSettings,
    broker: &RecoveredBrokerState,
    (image, moved): (&MetadataImage, &BTreeMap<TopicPartition, Uuid>),
) -> Result<(BTreeSet<TopicPartition>, BTreeMap<TopicPartition, Box<FoundFiles>>), BootError> {
    let log_dirs = &broker.identity.log_dirs;
    let mut recorded = BTreeMap::new();
    let mut ends = LogOffsets::clone(&broker.common.recovery_points);
    let mut ends_by_name = OffsetsByName::new();
    let mut recorded_in = BTreeMap::new();
    for (index, [_, points, ..]) in &broker.kafka_checkpoints {
        let dir = settings.log_dir(*index);
        ends_by_name.extend(points.clone());
        if broker.common.was_clean {
            // The file is current then, even if Kafka wrote it after this broker wrote its own.
            let points = read_offsets_by_name(env, dir, RECOVERY_POINTS).await?;
            ends_by_name.extend(points.unwrap_or_default());
        }
        let before = read_missing_partitions(env, dir).await?;
        merge_offsets(&mut ends, before.iter().map(|it| (it.log, it.end_offset)).collect());
        recorded_in.extend(before.iter().map(|missing| (missing.log.partition, *index)));
        recorded.insert(*index, (before, Vec::new()));
    }
    let partitions = image.topics.iter_by_id();
    let partitions =
        partitions.flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));
    let own = partitions.filter(|(_, partition)| partition.replicas.contains(&settings.node_id));
    let replicas = own.filter_map(|(topic, partition)| {
        let id = TopicPartition { topic_id: topic.id, partition: partition.index };
        let found = moved.get(&id).and_then(|log_dir| log_dirs.index_of(*log_dir));
        // The metadata of a cluster name no log directory for a replica that was reported as lost.
        let log_dir = found
            .or_else(|| log_dirs.index_for_partition(partition))
            .or_else(|| recorded_in.get(&id).copied())?;
        let ends = ends.range(LogId::generations_of(id)).map(|(log, end)| (*log, *end)).collect();
        let end_by_name = ends_by_name.get(&(Arc::clone(&topic.name), id.partition)).copied();
        let redo = broker.redo.get(&id).map(Vec::as_slice).unwrap_or_default();
        Some(Replica { id, topic: Arc::clone(&topic.name), log_dir, ends, end_by_name, redo })
    });
    let replicas: Vec<_> = replicas.filter(Replica::had_directory).collect();
    let mut found = BTreeMap::new();
    for replicas in replicas.chunks(CONCURRENT_OPENS_MAX) {
        let dirs = Vec::from_iter(replicas.iter().map(|replica| replica.dir(settings)));
        // If one of them is missing or unreadable, each check lists its own.
        let mut listings = env.list_dirs(&dirs).await.unwrap_or_default().into_iter();
        let checks = replicas.iter().zip(&dirs);
        let checks = checks.map(|(replica, dir)| replica.check(env, broker, dir, listings.next()));
        for (replica, state) in replicas.iter().zip(join_all(checks).await) {
            match (state, recorded.get_mut(&replica.log_dir)) {
                (Ok(Checked::Missing(missing)), Some((_, now))) => now.push(missing),
                (Ok(Checked::Found(files)), _) => drop(found.insert(replica.id, files)),
                // Opening the partition reports a directory that cannot be read.
                _ => {}
            }
        }
    }
    let mut all = BTreeSet::new();
    for (index, (before, now)) in recorded {
        report(env, settings.log_dir(index), &before, &now).await;
        all.extend(now.iter().map(|missing| missing.log.partition));
    }
    Ok((all, found))
}

impl Replica<'_> {
    fn had_directory(&self) -> bool {
        !self.ends.is_empty() || self.end_by_name.is_some() || !self.redo.is_empty()
    }

    fn dir(&self, settings: &EngineSettings) -> PathBuf {
        settings.log_dir(self.log_dir).join(directory_name(&self.topic, self.id.partition))
    }

    async fn check(
        &self,
        env: &Env,
        broker: &RecoveredBrokerState,
        dir: &Path,
        listing: Option<Vec<DirEntry>>,
    ) -> Result<Checked, BootError> {
        let files = match listing {
            Some(files) => files,
            None => list_if_present(env, dir).await?,
        };
        let stored = read_partition_metadata(env, dir).await?;
        let is_of_other_topic = stored.is_some_and(|stored| stored.topic_id != self.id.topic_id);
        if is_of_other_topic || !files.iter().any(is_segment) {
            let missing = self.without_segments(env, broker, stored, is_of_other_topic).await;
            return Ok(missing.map_or(Checked::Present, Checked::Missing));
        }
        let Some(metadata) = stored.filter(|_| files.len() <= FOUND_FILES_MAX) else {
            return Ok(Checked::Present);
        };
        let names = Vec::from_iter(files.iter().map(|file| file.name.as_str())).join("/");
        Ok(Checked::Found(Box::new(FoundFiles { dir: dir.to_owned(), metadata, names })))
    }

    /// Describes the replica's log if it is missing.
    async fn without_segments(
        &self,
        env: &Env,
        broker: &RecoveredBrokerState,
        stored: Option<PartitionMetadata>,
        is_of_other_topic: bool,
    ) -> Option<MissingPartition> {
        let mut ends = self.ends.clone();
        // Kafka's logs have generation 0.
        let by_name = self.end_by_name.filter(|_| !is_of_other_topic).map(|end| (self.log(0), end));
        merge_offsets(&mut ends, by_name.into_iter().collect());
        let Some(stored) = stored.filter(|_| !is_of_other_topic) else {
            merge_offsets(&mut ends, self.redo_ends(env).await);
            let last = ends.into_iter().max_by_key(|(_, end)| *end);
            return last.map(|(log, end)| self.missing(log, end));
        };
        // A log has no segment file while it is empty or being truncated, or while the write-ahead log has all of it.
        let is_start = |redo: &RedoRecord| {
            redo.position == 0 && stored.is_redo_valid(redo.generation, redo.segment)
        };
        if stored.pending_change.is_some() || self.redo.iter().any(is_start) {
            return None;
        }
        if !broker.common.may_have_holes {
            // Without flushes, a power failure may have taken the earlier redo records.
            merge_offsets(&mut ends, self.redo_ends(env).await);
        }
        let log = self.log(stored.generation);
        let start = broker.common.log_starts.get(&log).copied().unwrap_or(0);
        ends.get(&log).filter(|end| **end > start).map(|end| self.missing(log, *end))
    }

    /// The offset after the last redo record of each generation.
    async fn redo_ends(&self, env: &Env) -> LogOffsets {
        let mut ends = LogOffsets::new();
        for redo in self.redo {
            // The log is missing even if its redo records cannot be read.
            let bytes = RedoReader::new(env).read(redo).await.unwrap_or_default();
            let (_, end) = whole_batches(std::slice::from_ref(&bytes), bytes.len());
            let known = ends.entry(self.log(redo.generation)).or_default();
            *known = end.unwrap_or(redo.segment).max(*known);
        }
        ends
    }

    const fn log(&self, generation: Generation) -> LogId {
        LogId { partition: self.id, generation }
    }

    fn missing(&self, log: LogId, end_offset: Offset) -> MissingPartition {
        MissingPartition { topic: self.topic.to_string(), log, end_offset: end_offset.max(0) }
    }
}

fn is_segment(entry: &DirEntry) -> bool {
    // Opening the partition completes Kafka's swap of segments.
    LogFileName::parse(&entry.name).is_some_and(|file| {
        file.kind == FileKind::Log && matches!(file.state, FileState::Live | FileState::Swap)
    })
}

async fn list_if_present(env: &Env, dir: &Path) -> Result<Vec<DirEntry>, BootError> {
    match env.list_dir(dir).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(|source| BootError::Io { path: dir.to_owned(), source }),
    }
}

async fn read_missing_partitions(
    env: &Env,
    log_dir: &Path,
) -> Result<Vec<MissingPartition>, BootError> {
    let path = log_dir.join(MISSING_PARTITIONS);
    match env.read_file(&path, SMALL_FILE_BYTES_MAX).await {
        Ok(text) => parse_missing_partitions(&String::from_utf8_lossy(&text))
            .map_err(|error| BootError::Malformed { path, reason: error.to_string() }),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(source) => Err(BootError::Io { path, source }),
    }
}

/// Logs the missing partitions of a log directory, and brings its file up to date.
async fn report(env: &Env, log_dir: &Path, before: &[MissingPartition], now: &[MissingPartition]) {
    let path = log_dir.join(MISSING_PARTITIONS);
    if let Some(first) = now.first() {
        tracing::error!(partitions = now.len(), first = first.directory_name(), list = %path.display(),
            "PARTITIONS ARE OFFLINE: their directories or segments are missing; unless another broker has an in-sync \
             replica to copy, stop the broker and restore them, or accept the loss with millrace-tools repair \
             --accept-loss");
    }
    let written = match now {
        _ if now == before => return,
        [] => env.remove_file(&path).await,
        _ => env.write_file_atomically(&path, Bytes::from(format_missing_partitions(now))).await,
    };
    // The broker has to start on a full disk. It keeps the recovery points and redo records of these partitions, too.
    if let Err(error) = written {
        tracing::warn!(path = %path.display(), %error, "cannot record which partitions are missing");
    }
}
