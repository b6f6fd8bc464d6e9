//! Finds files and partitions in the log directories of a broker that may be running.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use millrace_engine::boot::BROKER_EPOCH;
use millrace_engine::boot::METADATA_DIR;
use millrace_engine::boot::first_release::is_first_release_file_name;
use millrace_engine::boot::lock::RESTORE_MARKER;
use millrace_engine::log::clean_shutdown::CLEAN_SHUTDOWN;
use millrace_engine::log::file_names::{
    DirectoryKind, PartitionDirectoryName, renamed_directory_name,
};
use millrace_engine::log::meta_properties::{META_PROPERTIES, MetaProperties};
use millrace_engine::log::offset_checkpoint::{LogOffsets, merge_offsets};
use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_engine::partition::epochs;
use millrace_engine::storage::recovery::segment_checkpoints::is_segment_checkpoints_file_name;
use millrace_engine::storage::write::wal_file::{is_reserve_file_name, parse_wal_file_name};
use millrace_formats::types::{NodeId, TopicPartition, Uuid};
use millrace_metadata::bootstrap::BOOTSTRAP_FILE;
use millrace_metadata::placement::LogDirs;
use rustix::fs::OFlags;

use super::ATTEMPTS_MAX;
use super::controller::has_log_of_quorum;
use super::manifest::FileName;
use crate::directory::{LogDirectory, RecoveryPoints, with_path};
use crate::wal_dir::read_meta;

/// The log directories of a broker.
pub(super) struct Source {
    paths: Vec<PathBuf>,
    pub node_id: NodeId,
    pub ids: LogDirs,
    /// Whether the first directory is that of a controller of a quorum.
    pub has_controller: bool,
    /// The offsets that the logs had at least reached when the backup began.
    pub recovery_points: LogOffsets,
}

impl Source {
    /// Checks that the directories belong to one broker.
    pub fn read(paths: &[PathBuf]) -> io::Result<Self> {
        let mut recovery_points = LogOffsets::new();
        let mut metas: Vec<MetaProperties> = Vec::new();
        for (index, path) in paths.iter().enumerate() {
            let refuse = |reason: &str| {
                Err(io::Error::new(ErrorKind::InvalidInput, format!("{} {reason}", path.display())))
            };
            let names = list(path)?;
            if names.contains(RESTORE_MARKER) {
                return refuse("is a backup or an unfinished restore, not a log directory");
            }
            if names.iter().any(|name| is_first_release_file_name(name)) {
                return refuse(
                    "has the format of the first release: start this release on it first",
                );
            }
            if index > 0 && has_log_of_quorum(path) {
                return refuse("has the metadata log of a controller: name it first");
            }
            if let RecoveryPoints::ByLog(points) = read_log_directory(path)?.recovery_points() {
                merge_offsets(&mut recovery_points, points);
            }
            let meta = read_meta(path)?;
            let is_of_other_broker = |first: &MetaProperties| {
                (&first.cluster_id, first.node_id) != (&meta.cluster_id, meta.node_id)
            };
            if metas.first().is_some_and(is_of_other_broker) {
                return refuse(
                    "belongs to another broker than the first directory: make a backup of each",
                );
            }
            if meta.directory_id.is_some()
                && metas.iter().any(|other| other.directory_id == meta.directory_id)
            {
                return refuse("has the directory.id of an earlier directory: name each one once");
            }
            if index == 0 && !names.contains(METADATA_DIR) {
                return refuse(&format!(
                    "has no {METADATA_DIR}: name all directories of log.dirs, in their order, after the metadata.log.dir of a controller"
                ));
            }
            metas.push(meta);
        }
        let node_id = metas.first().and_then(|meta| meta.node_id).unwrap_or_default();
        let ids = metas.iter().map(|meta| Some(meta.directory_id.unwrap_or_default()));
        let ids = LogDirs::new(node_id, ids.collect());
        let has_controller = paths.first().is_some_and(|path| has_log_of_quorum(path));
        Ok(Self { paths: paths.to_vec(), node_id, ids, has_controller, recovery_points })
    }

    pub fn log_dirs(&self) -> &[PathBuf] {
        &self.paths
    }

    /// When the broker was shut down. None if it is running or has crashed.
    pub fn stopped_at(&self) -> Option<SystemTime> {
        fs::metadata(self.paths.first()?.join(CLEAN_SHUTDOWN)).and_then(|it| it.modified()).ok()
    }

    pub fn path(&self, name: &FileName) -> PathBuf {
        self.paths[name.log_dir].join(&name.path)
    }

    /// The files beside the partitions that a restored broker needs. The broker replaces each of them as a whole.
    pub fn small_files(&self) -> io::Result<Vec<FileName>> {
        let mut files = Vec::new();
        for (log_dir, dir) in self.paths.iter().enumerate() {
            for name in list_twice(dir)? {
                let is_known = name == META_PROPERTIES
                    || name.ends_with("checkpoint")
                    || name.starts_with("millrace-");
                let is_of_this_run = name.ends_with(".tmp")
                    || name == BROKER_EPOCH
                    || parse_wal_file_name(&name).is_some()
                    || is_reserve_file_name(&name)
                    || is_segment_checkpoints_file_name(&name);
                // A formatted controller would wait until an operator makes it a voter.
                let is_format = self.has_controller && name == BOOTSTRAP_FILE;
                if is_known && !is_of_this_run && !is_format && dir.join(&name).is_file() {
                    files.push(FileName { log_dir, path: name });
                }
            }
        }
        Ok(files)
    }

    /// The names of all partitions, such as `orders-0`.
    pub fn partition_names(&self) -> io::Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        // One round can miss a partition that moves to another log directory meanwhile.
        for dir in self.paths.iter().chain(&self.paths) {
            for name in list(dir)? {
                match PartitionDirectoryName::parse(&name) {
                    Some(parsed) if parsed.kind == DirectoryKind::Current => names.insert(name),
                    Some(PartitionDirectoryName {
                        topic,
                        partition,
                        kind: DirectoryKind::Future,
                    }) => names.insert(format!("{topic}-{partition}")),
                    _ => false,
                };
            }
        }
        Ok(names)
    }

    /// The directories of a partition. If it has none, a complete copy for a move takes their place.
    pub fn locate(&self, name: &str) -> io::Result<Vec<FileName>> {
        let Some(parsed) = PartitionDirectoryName::parse(name) else { return Ok(Vec::new()) };
        // The name of a copy may have only the beginning of the topic's.
        let copy = renamed_directory_name(
            &parsed.topic,
            parsed.partition,
            DirectoryKind::Future,
            Uuid::ZERO,
        );
        let copy = PartitionDirectoryName::parse(&copy);
        let mut found = self.current_dirs(name)?;
        if !found.is_empty() {
            return Ok(found);
        }
        for (log_dir, dir) in self.paths.iter().enumerate() {
            let is_complete_copy = |name: &String| {
                PartitionDirectoryName::parse(name) == copy
                    && dir.join(name).join(epochs::FILE_NAME).exists()
            };
            let copies = list(dir)?.into_iter().filter(is_complete_copy);
            found.extend(copies.map(|path| FileName { log_dir, path }));
        }
        // The copy may have been renamed just now.
        if found.is_empty() { self.current_dirs(name) } else { Ok(found) }
    }

    fn current_dirs(&self, name: &str) -> io::Result<Vec<FileName>> {
        let mut found = Vec::new();
        for (log_dir, dir) in self.paths.iter().enumerate() {
            let path = dir.join(name);
            if if_present(&path, fs::metadata(&path))?.is_some_and(|found| found.is_dir()) {
                found.push(FileName { log_dir, path: name.to_owned() });
            }
        }
        Ok(found)
    }

    /// The partitions that have this name at the moment.
    pub fn ids_of(&self, name: &str) -> io::Result<Vec<TopicPartition>> {
        let Some(parsed) = PartitionDirectoryName::parse(name) else { return Ok(Vec::new()) };
        for _ in 0..ATTEMPTS_MAX {
            let dirs = self.locate(name)?;
            let mut ids = Vec::new();
            for dir in &dirs {
                let metadata = read_partition_metadata(&self.path(dir))?;
                let partition = parsed.partition;
                ids.extend(metadata.map(|it| TopicPartition { topic_id: it.topic_id, partition }));
            }
            if ids.len() == dirs.len() || self.locate(name)? == dirs {
                return Ok(ids);
            }
        }
        Err(super::changes_too_fast(name))
    }
}

/// Lists a log directory, which also refuses the formats of newer releases.
fn read_log_directory(path: &Path) -> io::Result<LogDirectory> {
    for _ in 1..ATTEMPTS_MAX {
        match LogDirectory::read(path) {
            // A partition was deleted or moved meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            read => return read,
        }
    }
    LogDirectory::read(path)
}

/// Reads `partition.metadata`. None if it is missing or malformed.
pub(super) fn read_partition_metadata(dir: &Path) -> io::Result<Option<PartitionMetadata>> {
    let path = dir.join(PARTITION_METADATA);
    let content = if_present(&path, fs::read(&path))?;
    Ok(content.and_then(|text| PartitionMetadata::from_text(&String::from_utf8_lossy(&text)).ok()))
}

/// The names in a directory, without those that the broker cannot have made.
pub(super) fn list(dir: &Path) -> io::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(dir).map_err(|error| with_path(dir, &error))? {
        let name = entry.map_err(|error| with_path(dir, &error))?.file_name().into_string();
        names.extend(name.ok().filter(|name| FileName::is_valid_component(name)));
    }
    Ok(names)
}

/// On some file systems, a listing can miss a file that is replaced meanwhile.
fn list_twice(dir: &Path) -> io::Result<BTreeSet<String>> {
    Ok(&list(dir)? | &list(dir)?)
}

/// Turns a missing file into `None`, and adds the path to other errors.
pub(super) fn if_present<T>(path: &Path, result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(|error| with_path(path, &error)),
    }
}

pub(super) fn open_if_present(path: &Path) -> io::Result<Option<File>> {
    if_present(path, File::open(path))
}

/// Opens a file that the broker writes with direct I/O. Each of its writes would have to remove what a buffered read has left in the page
/// cache.
pub(super) fn open_direct(path: &Path) -> io::Result<Option<File>> {
    let flags = OFlags::DIRECT.bits().cast_signed();
    match OpenOptions::new().read(true).custom_flags(flags).open(path) {
        // No broker can run on such a file system.
        Err(error) if error.kind() == ErrorKind::InvalidInput => open_if_present(path),
        opened => if_present(path, opened),
    }
}
