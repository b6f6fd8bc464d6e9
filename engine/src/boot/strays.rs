//! Disposes of the directories that no partition uses at a start. One is deleted only if this start has replayed the record that
//! deleted its topic, and quarantined otherwise (`docs/internals/deletions.md`).
//!
//! The record that moved a replica away is no evidence here: the first metadata may be too old to show that it has moved back.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use millrace_base::inject_fault;
use millrace_formats::types::{LogId, TopicPartition};
use millrace_io::Env;
use millrace_metadata::MetadataImage;

use super::error::BootError;
use super::files::{
    find_directories, list_partitions, read_partition_metadata, read_topic_id, remove_dir, rename,
};
use super::settings::{EngineSettings, create_storage};
use super::state::RecoveredBrokerState;
use crate::log::file_names::{DirectoryKind, PartitionDirectoryName};
use crate::log::quarantine_note::{QUARANTINE_NOTE, QuarantineNote};
use crate::shard::RecoveredState;
use crate::storage::write::quarantine::{quarantined_path, report_quarantine};

const REASON: &str =
    "the metadata lacked the replica at a start, but the broker saw no record of its deletion";

/// What a start knows about the directories that it finds.
pub(super) struct Strays<'a> {
    pub(super) env: &'a Env,
    pub(super) settings: &'a EngineSettings,
    pub(super) image: &'a MetadataImage,
    pub(super) broker: &'a RecoveredBrokerState,
}

impl Strays<'_> {
    /// Deletes or quarantines a directory, so that a new topic can use its name.
    pub(super) async fn dispose(
        &self,
        path: &Path,
        name: &PartitionDirectoryName,
    ) -> Result<(), BootError> {
        // A directory that cannot be read may belong to another user, and does not prevent the start.
        let topic_id = read_topic_id(self.env, path).await.ok().flatten();
        if topic_id.is_some_and(|id| self.broker.deleted_topics.contains_key(&id))
            || inject_fault!(DeleteUnlistedReplica)
        {
            tracing::info!(directory = %path.display(), "removing a partition of a deleted topic");
            return remove_dir(self.env, path, name).await;
        }
        let target = quarantined_path(self.env, path, &name.topic, name.partition);
        rename(self.env, path, &target).await?;
        let note = self.complete(&target, name).await?;
        report_quarantine(path, &target, &note);
        Ok(())
    }

    /// Disposes of the directories that have the name of a partition but belong to an earlier topic, and completes the quarantines
    /// that a crash has interrupted. Opening a partition would quarantine the former, but without their redo records.
    pub(super) async fn sweep(&self) -> Result<(), BootError> {
        let Self { env, image, broker, .. } = *self;
        let deleted: BTreeSet<&str> = broker.deleted_topics.values().map(|it| &**it).collect();
        let unknown = broker.redo.keys().filter(|id| image.topics.partition(**id).is_none());
        let unknown: BTreeSet<i32> = unknown.map(|id| id.partition).collect();
        if deleted.is_empty() && broker.redo.is_empty() {
            return Ok(());
        }
        for (path, name) in self.list().await? {
            let is_suspect = deleted.contains(&*name.topic) || unknown.contains(&name.partition);
            match name.kind {
                DirectoryKind::Current if is_suspect => {
                    let stored = read_topic_id(env, &path).await.ok().flatten();
                    let current = image.topics.id_of(&name.topic);
                    if stored.zip(current).is_some_and(|(stored, current)| stored != current) {
                        self.dispose(&path, &name).await?;
                    }
                }
                DirectoryKind::Stray if self.is_interrupted(&path, name.partition).await => {
                    self.complete(&path, &name).await?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    async fn list(&self) -> Result<Vec<(PathBuf, PartitionDirectoryName)>, BootError> {
        let (mut found, log_dirs) = (Vec::new(), &self.broker.identity.log_dirs);
        for index in (0..log_dirs.count()).filter(|index| log_dirs.id(*index).is_some()) {
            found.extend(list_partitions(self.env, self.settings.log_dir(index)).await?);
        }
        Ok(found)
    }

    /// Whether a quarantined directory may lack records that the write-ahead log has.
    async fn is_interrupted(&self, path: &Path, partition: i32) -> bool {
        let Ok(Some(topic_id)) = read_topic_id(self.env, path).await else { return false };
        let files = self.env.list_dir(path).await.unwrap_or_default();
        self.broker.redo.contains_key(&TopicPartition { topic_id, partition })
            && files.iter().all(|file| file.name != QUARANTINE_NOTE)
    }

    /// Adds the redo records and the note to a quarantined directory.
    async fn complete(
        &self,
        path: &Path,
        name: &PartitionDirectoryName,
    ) -> Result<QuarantineNote, BootError> {
        let Self { env, settings, image, broker } = *self;
        let mut note =
            QuarantineNote { topic: name.topic.clone(), reason: REASON.to_owned(), log_start: 0 };
        let Ok(Some(metadata)) = read_partition_metadata(env, path).await else { return Ok(note) };
        let partition = TopicPartition { topic_id: metadata.topic_id, partition: name.partition };
        let log = LogId { partition, generation: metadata.recorded_generation() };
        note.log_start = broker.common.log_starts.get(&log).copied().unwrap_or(0);
        // The redo records of a partition that has another directory continue that one.
        let others = find_directories(env, settings, &broker.identity.log_dirs, (image, partition));
        let is_only = others.await?.is_empty();
        let redo = broker.redo.get(&partition).filter(|_| is_only);
        let redo = redo.map(Vec::as_slice).unwrap_or_default();
        let storage = create_storage(env, settings, 0, &RecoveredState::default());
        match storage.complete_quarantine(path, redo, &note).await {
            // The broker has to start on a full disk.
            Err(failure) if redo.is_empty() => {
                tracing::warn!(%failure, "cannot record why a directory was quarantined");
            }
            completed => completed?,
        }
        Ok(note)
    }
}
