//! Why the broker cannot start.

use std::io;
use std::path::PathBuf;

use millrace_formats::types::NodeId;
use millrace_metadata::support::Refusal;

use crate::log::wal_identity::WalDirError;
use crate::shard::event::StorageError;
use crate::wal::format::FormatError;

/// The broker cannot start from its log directories.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    /// A file cannot be read or written.
    #[error("{path}: {source}", path = path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The file system can do neither direct I/O nor flushes.
    #[error(
        "the file system of {} supports neither direct I/O (O_DIRECT) nor flushes: \
         put log.dirs on ext4, xfs or btrfs", path.display()
    )]
    DirectIoUnsupported {
        /// The directory.
        path: PathBuf,
    },
    /// A storage operation failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// `meta.properties` belongs to another node.
    #[error(
        "log directory {} belongs to node.id {found}, but node.id is {configured}: \
         correct node.id, or use another log directory", path.display()
    )]
    NodeIdMismatch {
        /// The directory.
        path: PathBuf,
        /// `node.id` in `meta.properties`.
        found: NodeId,
        /// `node.id` in the configuration.
        configured: NodeId,
    },
    /// `meta.properties` belongs to another cluster than the configured one.
    #[error(
        "log directory {} belongs to the cluster {found}, but CLUSTER_ID or millrace.cluster.id is {configured}: \
         correct or remove it, or use another log directory", path.display()
    )]
    OtherCluster {
        /// The directory.
        path: PathBuf,
        /// `cluster.id` in `meta.properties`.
        found: String,
        /// The id in the configuration.
        configured: String,
    },
    /// The controllers have the id of the cluster, but not its metadata.
    #[error(
        "the controllers know neither this broker nor any of its topics, such as that of {}, so they may have begun a second \
         cluster with the same id: stop them, and start them with their volumes mounted; if this broker was unregistered and these \
         topics were deleted, use other, empty log directories", path.display()
    )]
    OtherHistory {
        /// The directory of a partition.
        path: PathBuf,
    },
    /// Two log directories belong to different clusters.
    #[error(
        "log directory {} belongs to the cluster {found}, but {} to {expected}: remove one of them from \
         log.dirs", path.display(), first.display()
    )]
    ClusterIdMismatch {
        /// The directory.
        path: PathBuf,
        /// Its cluster id.
        found: String,
        /// The first directory.
        first: PathBuf,
        /// The cluster id of the first directory.
        expected: String,
    },
    /// Two directories have the same id.
    #[error(
        "log directories {} and {} have the same directory.id, so one is a copy of the other: remove one of them \
         from log.dirs", first.display(), second.display()
    )]
    DuplicateDirectoryId {
        /// The first directory.
        first: PathBuf,
        /// The second directory.
        second: PathBuf,
    },
    /// The metadata log is not in the first directory.
    #[error(
        "the metadata log is in {}, but the first entry of log.dirs is {}: put the directory of the metadata log first",
        found.display(), first.display()
    )]
    MetadataLogNotInFirstDirectory {
        /// The directory with the metadata log.
        found: PathBuf,
        /// The first entry of `log.dirs`.
        first: PathBuf,
    },
    /// The first directory is new, but another one has been used.
    #[error(
        "{} is the first entry of log.dirs but has never been used, while {} belongs to the cluster {cluster_id}: put the \
         directory with __cluster_metadata-0 first",
        first.display(), used.display()
    )]
    FirstDirectoryUnused {
        /// The first entry of `log.dirs`.
        first: PathBuf,
        /// The directory that has been used.
        used: PathBuf,
        /// Its cluster.
        cluster_id: String,
    },
    /// The log directories have been used, but the metadata log is gone.
    #[error(
        "the metadata log {} is missing or empty, although the log directories have been used: restore it from a \
         backup, or start with empty log directories", path.display()
    )]
    MetadataLogMissing {
        /// Its directory.
        path: PathBuf,
    },
    /// A partition is in two directories.
    #[error(
        "partition {topic}-{partition} is in two log directories, {} and {}: move one of them away", first.display(), second.display()
    )]
    DuplicatePartition {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
        /// One of its directories.
        first: PathBuf,
        /// The other one.
        second: PathBuf,
    },
    /// A directory of `millrace.wal.dirs` is missing or wrong.
    #[error(transparent)]
    WalDir(#[from] WalDirError),
    /// A file is malformed.
    #[error("cannot parse {}: {reason}", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// A write-ahead log file has another format version.
    #[error("{}: {source}", path.display())]
    UnsupportedWalVersion {
        /// The file.
        path: PathBuf,
        /// The version that it has.
        source: FormatError,
    },
    /// A text file has a format that this release does not know.
    #[error("{}: {source}", path.display())]
    UnknownFormat {
        /// The file.
        path: PathBuf,
        /// The format that it has.
        source: UnknownFormat,
    },
    /// The cluster has finalized features that this version does not support.
    #[error(
        "the cluster has finalized {features}, which this version does not support: start Apache Kafka on these log \
        directories, set each feature to 0 (kafka-features.sh downgrade --feature NAME=0), stop Kafka, and start \
        millrace again"
    )]
    UnsupportedFeatures {
        /// Names and levels.
        features: String,
    },
    /// The cluster has finalized features that this version does not support.
    #[error(
        "the cluster has finalized {features}, which this version does not support: set each feature to a supported level with \
         `kafka-features.sh --bootstrap-controller HOST:PORT downgrade --feature NAME=LEVEL` (0 turns it off), or keep using Apache \
         Kafka brokers"
    )]
    UnsupportedClusterFeatures {
        /// Names and levels.
        features: String,
    },
    /// The metadata have something else that this version cannot honour.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The quorum of the controllers refuses this broker, or has unusable metadata.
    #[error("{0}")]
    Quorum(String),
    /// A signal stopped the broker before it had started.
    #[error("the broker was stopped before it had started")]
    Stopped,
    /// The metadata log cannot be read or written.
    #[error("cannot use the metadata log: {0}")]
    MetadataLog(String),
}

/// A file of a log directory has a format that this release does not know.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnknownFormat {
    /// A newer release has written it.
    #[error(
        "a newer release of millrace wrote this file in format version {found}, and this release reads up to version {known}: use the \
         newer release, or restore a backup from before the upgrade"
    )]
    Newer {
        /// The file's version.
        found: u32,
        /// The newest version that this release reads.
        known: u32,
    },
    /// `millrace-format` does not begin with a version.
    #[error(
        "the first line is not a format version: if no newer release of millrace has used the log directory, remove the file"
    )]
    Unreadable,
}
