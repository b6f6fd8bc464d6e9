//! Keeps records whose removal nothing justifies, in a directory with the suffix `-stray` (`docs/internals/deletions.md`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use millrace_formats::types::{LogId, Offset, TopicPartition, Uuid};
use millrace_io::{Env, File, OpenMode};

use crate::log::end_mark::MARK_KEY;
use crate::log::file_names::{
    DirectoryKind, FileKind, FileState, LogFileName, PartitionDirectoryName, renamed_directory_name,
};
use crate::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use crate::log::quarantine_note::{QUARANTINE_NOTE, QuarantineNote};
use crate::partition::epochs;
use crate::shard::event::{Event, Open, Quarantine, StorageError};
use crate::storage::limits::SMALL_FILE_BYTES_MAX;
use crate::storage::recovery::apply_redo::write_patch;
use crate::storage::recovery::generation::log_start;
use crate::storage::recovery::read_redo::RedoReader;
use crate::storage::recovery::recover_log::group_by_segment;
use crate::storage::recovery::segment_scan::Patch;
use crate::storage::scheduler::partition_dirs::DirRemoval;
use crate::storage::write::delete::{deleted_path, report_removal};
use crate::storage::write::seal::replace_file;
use crate::storage::{Storage, is_full, none_if_missing, read_error, storage_error};
use crate::wal::replay::RedoRecord;

/// Quarantines the directory of a partition that has left the shard.
pub(crate) async fn quarantine_partition(
    storage: &Storage,
    removal: DirRemoval,
    request: Quarantine,
    emit: &dyn Fn(Event),
) {
    let quarantine = async {
        rename_and_complete(storage, removal, &request).await?;
        emit(Event::Quarantined(request.partition));
        Ok(())
    };
    report_removal(storage, emit, quarantine).await;
}

async fn rename_and_complete(
    storage: &Storage,
    removal: DirRemoval,
    Quarantine { partition, dir, redo, note }: &Quarantine,
) -> Result<(), StorageError> {
    storage.end_incarnation(&removal).await;
    let target = quarantined_path(storage.env(), dir, &note.topic, partition.partition);
    let mut renamed = storage.env().rename(dir, &target).await;
    if renamed.as_ref().is_err_and(is_full) {
        tracing::warn!(directory = %dir.display(),
            "disk full: the directory is quarantined when there is space, and no partition can use its name until then");
        renamed = storage.retry_while_full(async || storage.env().rename(dir, &target).await).await;
    }
    removal.release_name();
    drop(removal);
    if none_if_missing(renamed).map_err(|error| storage_error("rename", dir, error))?.is_none() {
        return Ok(());
    }
    loop {
        let permit = storage.0.open_permits.acquire().await;
        let result = storage.complete_quarantine(&target, redo, note).await;
        drop(permit);
        // An operator may give the directory up to free the space.
        if result.is_err()
            && matches!(none_if_missing(storage.env().list_dir(&target).await), Ok(None))
        {
            return Ok(());
        }
        if !result.as_ref().is_err_and(|failure| failure.is_full) || storage.is_stopping() {
            return result.inspect(|()| report_quarantine(dir, &target, note));
        }
        storage.wait_for_space().await;
    }
}

/// Before a truncation, gives the segments that it changes a second name in a quarantined directory. The truncation then cuts a copy
/// of the first of them. `cut` are the offsets that it removes.
pub(crate) async fn quarantine_end(
    storage: &Storage,
    open: &Open,
    metadata: &PartitionMetadata,
    cut: std::ops::Range<Offset>,
) -> Result<(), StorageError> {
    let env = storage.env();
    // A truncation that is repeated, for example on a full disk, finds the directory of its first attempt.
    let offsets = u128::from(cut.start.cast_unsigned()) << 48 ^ u128::from(cut.end.cast_unsigned());
    let unique = Uuid(metadata.topic_id.0 ^ u128::from(metadata.generation) << 96 ^ offsets);
    let (topic, partition) = (&open.topic, open.partition.partition);
    let name = renamed_directory_name(topic, partition, DirectoryKind::Stray, unique);
    let target = open.dir.with_file_name(name);
    if env.list_dir(&target).await.is_ok() {
        return sync_parent(storage, &target).await;
    }
    let note = QuarantineNote {
        topic: topic.to_string(),
        reason: format!("the leader lacks the records from offset {} on", cut.start),
        log_start: log_start(metadata, open).unwrap_or(0),
    };
    // The next start removes an incomplete directory of this name.
    let incomplete = deleted_path(storage, &open.dir);
    let build = async {
        let first = link_files(storage, open, &incomplete, cut.start).await?;
        let mut redo = open.redo.clone();
        redo.retain(|record| record.segment >= first);
        storage.complete_quarantine(&incomplete, &redo, &note).await?;
        let renamed = env.rename(&incomplete, &target).await;
        renamed.map_err(|error| storage_error("rename", &incomplete, error))
    };
    if let Err(failure) = build.await {
        drop(env.remove_dir(&incomplete).await);
        return Err(failure);
    }
    report_quarantine(&open.dir, &target, &note);
    sync_parent(storage, &target).await
}

/// Links the files of a log into a new directory, from the segment with `offset` on. Returns the base offset of that segment.
async fn link_files(
    storage: &Storage,
    open: &Open,
    target: &Path,
    offset: Offset,
) -> Result<Offset, StorageError> {
    let env = storage.env();
    env.create_one_dir(target).await.map_err(|error| storage_error("create", target, error))?;
    let segments = list_segments(env, &open.dir).await?;
    let first = segments.range(..=offset).next_back().or(segments.first()).copied().unwrap_or(0);
    let entries = env.list_dir(&open.dir).await;
    for entry in entries.map_err(|error| storage_error("list", &open.dir, error))? {
        let is_needed = match LogFileName::parse(&entry.name) {
            Some(file) => file.state == FileState::Live && file.offset >= first,
            None => {
                [PARTITION_METADATA, epochs::FILE_NAME, MARK_KEY].contains(&entry.name.as_str())
            }
        };
        if is_needed {
            storage.link_or_copy(&entry.path, &target.join(&entry.name)).await?;
        }
    }
    Ok(first)
}

impl Storage {
    /// Writes the redo records of a quarantined log to its segments, and then its note. This can be repeated.
    pub(crate) async fn complete_quarantine(
        &self,
        dir: &Path,
        redo: &[RedoRecord],
        note: &QuarantineNote,
    ) -> Result<(), StorageError> {
        sync_parent(self, dir).await?;
        let entries = self.env().list_dir(dir).await;
        for entry in entries.map_err(|error| storage_error("list", dir, error))? {
            if LogFileName::parse(&entry.name).is_some_and(|file| file.state == FileState::Deleted)
            {
                self.remove_deleted_file(&entry.path, || true).await;
            }
        }
        let path = dir.join(PARTITION_METADATA);
        let text = none_if_missing(self.env().read_file(&path, SMALL_FILE_BYTES_MAX).await);
        let text = text.map_err(|error| read_error("read", &path, error))?.unwrap_or_default();
        if let Ok(metadata) = PartitionMetadata::from_text(&String::from_utf8_lossy(&text)) {
            let is_valid = |it: &&RedoRecord| {
                metadata.is_redo_valid(it.generation, it.segment) && !it.bytes.is_empty()
            };
            let redo: Vec<_> = redo.iter().filter(is_valid).cloned().collect();
            self.remove_old_bytes(dir, &redo, self.recovery_point_of(dir, &metadata)).await?;
            for (base, redo) in group_by_segment(&list_segments(self.env(), dir).await?, redo) {
                let path = dir.join(LogFileName::live(base, FileKind::Log).to_string());
                self.write_redo(&path, &redo).await?;
            }
        }
        let synced = self.env().sync_dir(dir).await;
        synced.map_err(|error| storage_error("flush directory", dir, error))?;
        replace_file(self, &dir.join(QUARANTINE_NOTE), note.to_text().into()).await
    }

    fn recovery_point_of(&self, dir: &Path, metadata: &PartitionMetadata) -> Option<Offset> {
        let name = PartitionDirectoryName::parse(dir.file_name()?.to_str()?)?;
        let partition = TopicPartition { topic_id: metadata.topic_id, partition: name.partition };
        let log = LogId { partition, generation: metadata.recorded_generation() };
        self.settings().recovery_points.get(&log).copied()
    }

    async fn write_redo(&self, path: &Path, redo: &[RedoRecord]) -> Result<(), StorageError> {
        let failed = |error| storage_error("write", path, error);
        self.unshare(path, u64::MAX).await?;
        let file = match none_if_missing(self.env().open(path, OpenMode::ReadWrite).await) {
            Ok(None) => self.env().open(path, OpenMode::CreateNew).await.map_err(failed)?,
            Ok(Some(file)) => file,
            Err(error) => return Err(failed(error)),
        };
        let reader = RedoReader::new(self.env());
        for record in redo {
            let parts = vec![reader.read(record).await?];
            let patch = Patch { position: record.position, parts, end: record.end(), unread: None };
            write_patch(self.env(), &file, &patch).await.map_err(failed)?;
        }
        file.sync_data().await.map_err(|error| storage_error("flush", path, error))
    }
}

async fn list_segments(env: &Env, dir: &Path) -> Result<BTreeSet<Offset>, StorageError> {
    let entries = env.list_dir(dir).await.map_err(|error| storage_error("list", dir, error))?;
    let files = entries.iter().filter_map(|entry| LogFileName::parse(&entry.name));
    let logs = files.filter(|file| file.kind == FileKind::Log && file.state == FileState::Live);
    Ok(logs.map(|file| file.offset).collect())
}

async fn sync_parent(storage: &Storage, dir: &Path) -> Result<(), StorageError> {
    let parent = dir.parent().unwrap_or(dir);
    let synced = storage.env().sync_dir(parent).await;
    synced.map_err(|error| storage_error("flush directory", parent, error))
}

/// An unused name for the directory `dir` in quarantine.
pub(crate) fn quarantined_path(env: &Env, dir: &Path, topic: &str, partition: i32) -> PathBuf {
    let unique = Uuid(u128::from(env.random()) << 64 | u128::from(env.random()));
    dir.with_file_name(renamed_directory_name(topic, partition, DirectoryKind::Stray, unique))
}

pub(crate) fn report_quarantine(dir: &Path, target: &Path, note: &QuarantineNote) {
    tracing::warn!(directory = %dir.display(), quarantined = %target.display(), reason = note.reason,
        "quarantined records that no partition uses: bring them back with millrace-tools storage adopt, or remove their directory");
}
