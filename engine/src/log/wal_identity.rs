//! Ties a log directory to the WAL directory that has its write-ahead log (`millrace.wal.dirs`).
//!
//! Both record the same random WAL id, which every start replaces. So a copy of either one from an earlier run does not match the other.
//! Within a run, the recovery points of the log directory say which WAL files have been begun, and the WAL directory says how
//! often the recovery points have been written.

use std::path::{Path, PathBuf};

use millrace_formats::text::properties;
use millrace_formats::types::{LogId, ShardId, TopicPartition, Uuid};

use super::meta_properties::MetaProperties;
use super::offset_checkpoint::LogOffsets;
use super::text_file::TextFileError;

/// Name of the file in each WAL directory.
pub const WAL_IDENTITY: &str = "millrace-wal.properties";

/// What `meta.properties` records about the WAL directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WalLink {
    /// Its absolute path at the last start.
    pub path: PathBuf,
    /// The WAL id.
    pub id: Uuid,
}

/// Contents of [`WAL_IDENTITY`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WalIdentity {
    /// The cluster, node and id of the log directory, without a link.
    pub owner: MetaProperties,
    /// The WAL id.
    pub id: Uuid,
    /// While a start replaces the id, the one that the log directory may still have. [`Uuid::ZERO`] if it had none.
    pub previous_id: Option<Uuid>,
}

impl WalIdentity {
    /// Formats the file.
    #[must_use]
    pub fn to_text(&self) -> String {
        let previous = self.previous_id.map(|id| format!("previous.wal.id={id}\n"));
        format!("{}wal.id={}\n{}", self.owner.to_text(), self.id, previous.unwrap_or_default())
    }

    /// Parses the file.
    ///
    /// # Errors
    /// If the version is unknown, or a property is missing or invalid.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, TextFileError> {
        let owner = MetaProperties::from_bytes(bytes)?;
        let properties = properties::parse(bytes).unwrap_or_default();
        let get = |key| {
            let found = properties.iter().rfind(|property| property.key == key);
            found.map(|found| super::meta_properties::parse_value(key, found.value.trim()))
        };
        let id = get("wal.id").ok_or(TextFileError::MissingProperty("wal.id"))??;
        Ok(Self { owner, id, previous_id: get("previous.wal.id").transpose()? })
    }

    /// Checks that this is the WAL directory of the log directory with this `meta.properties`.
    ///
    /// # Errors
    /// If it belongs to another log directory, or to another run.
    pub fn check(&self, meta: Option<&MetaProperties>) -> Result<(), WalMismatch> {
        let meta = meta.ok_or(WalMismatch::UnusedLogDir)?;
        if (MetaProperties { wal: None, ..meta.clone() }) != self.owner {
            return Err(WalMismatch::OtherOwner {
                cluster: self.owner.cluster_id.clone().unwrap_or_default(),
                node: self.owner.node_id.unwrap_or(-1),
                directory: self.owner.directory_id.unwrap_or_default(),
            });
        }
        let id = meta.wal.as_ref().map_or(Uuid::ZERO, |link| link.id);
        match &meta.wal {
            _ if id == self.id || Some(id) == self.previous_id => Ok(()),
            Some(_) => Err(WalMismatch::OtherRun),
            None => Err(WalMismatch::Detached),
        }
    }
}

/// The entry among the recovery points whose offset is the sequence of the newest WAL file that a shard has written to. No topic has
/// its topic id, so other readers ignore it.
#[must_use]
pub fn progress_key(wal_id: Uuid, shard: ShardId) -> LogId {
    LogId { partition: TopicPartition { topic_id: wal_id, partition: shard.into() }, generation: 0 }
}

/// The entry among the recovery points whose offset counts how often a shard has written them in this run.
#[must_use]
pub fn data_progress_key(wal_id: Uuid, shard: ShardId) -> LogId {
    progress_key(Uuid(!wal_id.0), shard)
}

/// Checks that a WAL directory has reached the files that the recovery points name. `files` has the shard and the sequence of each of its
/// files.
///
/// # Errors
/// If it is an earlier copy, or files have been removed.
pub fn check_progress(
    link: &WalLink,
    recovery_points: &LogOffsets,
    files: &[(ShardId, u64)],
) -> Result<(), WalMismatch> {
    let recorded = progress_key(link.id, 0)..=progress_key(link.id, ShardId::MAX);
    let is_reached = |(key, reached): (&LogId, &i64)| {
        files.iter().any(|(shard, sequence)| {
            progress_key(link.id, *shard) == *key && sequence.cast_signed() >= *reached
        })
    };
    match recovery_points.range(recorded).all(is_reached) {
        true => Ok(()),
        false => Err(WalMismatch::Incomplete),
    }
}

/// Why a WAL directory cannot be used, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WalMismatch {
    /// The log directory needs it, but it is not configured.
    #[error(
        "it has acknowledged records, because the last shutdown was not clean, but millrace.wal.dirs is not set: set it again, and \
         remove it only after a clean shutdown"
    )]
    NotConfigured,
    /// It does not exist, or has no identity.
    #[error(
        "it is missing or empty: mount the volume of the write-ahead log there. If that volume is lost or has been replaced, run \
         millrace-tools detach-wal on the log directory"
    )]
    Missing,
    /// It is new, but the previous one is still needed.
    #[error(
        "it is empty, and the last shutdown was not clean, so {} has acknowledged records: mount that volume, and change to another one \
         only after a clean shutdown. If it is lost, run millrace-tools detach-wal on the log directory", .0.display()
    )]
    PreviousNeeded(PathBuf),
    /// It has no identity, but files of a broker.
    #[error(
        "it has files of a broker, but no {WAL_IDENTITY}: set millrace.wal.dirs to a directory that has no other use"
    )]
    NotEmpty,
    /// It has been used, but the log directory has not.
    #[error(
        "it has been used, but the log directory is empty: mount the volume of the log directory. If that volume has been replaced, \
         empty the WAL directory too"
    )]
    UnusedLogDir,
    /// It belongs to another log directory.
    #[error(
        "it belongs to the log directory with directory.id {directory} of node {node} in the cluster {cluster}: mount the right \
         volumes, and list millrace.wal.dirs in the order of log.dirs"
    )]
    OtherOwner {
        /// Its `cluster.id`.
        cluster: String,
        /// Its `node.id`.
        node: i32,
        /// Its `directory.id`.
        directory: Uuid,
    },
    /// Their WAL ids differ.
    #[error(
        "they were last used by different runs of the broker, so one of them is an old copy or snapshot: mount the current volumes. If \
         the current WAL volume is lost, run millrace-tools detach-wal on the log directory"
    )]
    OtherRun,
    /// The log directory has no link to it.
    #[error(
        "the log directory no longer refers to it: if the log directory is an old copy, mount the current one. If it was restored, \
         detached or used without millrace.wal.dirs, empty the WAL directory"
    )]
    Detached,
    /// Its newest files are missing.
    #[error(
        "its newest files are missing, so it is an old copy or snapshot: mount the current volume. If that is lost, run millrace-tools \
         detach-wal on the log directory"
    )]
    Incomplete,
    /// The log directory lacks what was written to it after the WAL directory was.
    #[error(
        "the log directory is an old copy or snapshot, and the write-ahead log no longer has the records that followed: mount the current \
         data volume. If that is lost, run millrace-tools detach-wal on the log directory, and empty the WAL directory"
    )]
    OldLogDir,
}

impl WalMismatch {
    /// Names the directories that it is about.
    #[must_use]
    pub fn between(self, log_dir: &Path, wal_dir: &Path) -> WalDirError {
        WalDirError { log_dir: log_dir.to_owned(), wal_dir: wal_dir.to_owned(), reason: self }
    }
}

/// A WAL directory is missing, or does not belong to its log directory.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot use WAL directory {} with log directory {}: {reason}", wal_dir.display(), log_dir.display())]
pub struct WalDirError {
    /// The log directory.
    pub log_dir: PathBuf,
    /// The WAL directory.
    pub wal_dir: PathBuf,
    /// What is wrong.
    pub reason: WalMismatch,
}
