//! The lock file `.lock`, as in Kafka: one process at a time may use a log directory. If a broker has several, the file lists them.

use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use millrace_io::ring::file_lock::{LockAttempt, try_lock};
use rustix::fs::{Access, AtFlags, CWD, accessat, fdatasync, fstat, ftruncate};
use rustix::io::{Errno, pread, pwrite};

use super::settings::METADATA_DIR;
use crate::storage::none_if_missing;

const LOCK_FILE: &str = ".lock";
/// This file is in the directories of a backup, and in log directories until their restore is complete.
pub const RESTORE_MARKER: &str = "millrace-restore-required";
/// How long to wait for the disk operations of a process that has ended. Linux gives up on a disk command after 30 s by default.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The lock on one log directory. It is released on drop, or when the last shard that holds it has stopped.
#[derive(Debug)]
pub struct DirLock {
    file: Arc<OwnedFd>,
}

/// A log directory cannot be locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process holds the lock.
    #[error(
        "log directory {} is in use by another broker, which holds the lock on its file .lock: stop that broker, \
         or set log.dirs to another directory{}", path.display(), shared_lock_hint(path)
    )]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The process that held the lock has ended, but its disk operations have not.
    #[error(
        "log directory {} is still being written by a broker that has ended, because the disk does not complete its \
         operations: check the disk, then try again", path.display()
    )]
    WritesInFlight {
        /// The directory.
        path: PathBuf,
    },
    /// Two entries of `log.dirs` are the same directory.
    #[error(
        "log directories {} and {} are the same directory: remove one of them from log.dirs",
        first.display(), second.display()
    )]
    SameDirectory {
        /// The first path.
        first: PathBuf,
        /// The second path.
        second: PathBuf,
    },
    /// A WAL directory is missing or in use, or cannot be written.
    #[error("cannot use WAL directory {}: {reason}", path.display())]
    WalDir {
        /// The directory.
        path: PathBuf,
        /// Why, and what to do.
        reason: String,
    },
    /// The directory cannot be created or written.
    #[error("cannot use log directory {}: {source}: {}", path.display(), remedy(source))]
    Io {
        /// The directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

/// The remedy for a directory that has the same lock file as another one, or nothing.
#[must_use]
pub fn shared_lock_hint(path: &Path) -> &'static str {
    match std::fs::metadata(path.join(LOCK_FILE)) {
        Ok(metadata) if metadata.nlink() > 1 => {
            " (.lock has several names: if this directory is a copy made of hard links, delete .lock in the copy)"
        }
        _ => "",
    }
}

fn remedy(error: &io::Error) -> String {
    let remedy = match error.kind() {
        io::ErrorKind::PermissionDenied => {
            let user = rustix::process::geteuid().as_raw();
            return format!(
                "give user {user} read and write permission for it and its files (chown -R {user}, or fsGroup in \
                 Kubernetes), or set log.dirs to another directory"
            );
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            "mount a writable volume there, or set log.dirs to a directory on a writable file system"
        }
        io::ErrorKind::StorageFull => "free space on its file system",
        io::ErrorKind::InvalidData => {
            "restore the backup into empty log directories with millrace-tools restore"
        }
        _ => "check log.dirs",
    };
    remedy.to_owned()
}

/// The locks on all log directories.
#[derive(Debug)]
pub struct DirLocks {
    locks: Vec<DirLock>,
    /// Indexes of log directories that cannot be used.
    pub failed_log_dirs: Vec<usize>,
}

impl DirLocks {
    /// Locks every log directory. Skips and logs those that cannot be created or written, except for the first.
    ///
    /// # Errors
    /// If another process uses one of the directories, two of them are the same, or the first cannot be created or written. Also if one
    /// has [`RESTORE_MARKER`]; then nothing is changed.
    pub fn acquire(paths: &[PathBuf]) -> Result<Self, LockError> {
        if let Some(path) = paths.iter().find(|path| path.join(RESTORE_MARKER).exists()) {
            let reason = "it is part of a backup, or its restore has not finished";
            let source = io::Error::new(io::ErrorKind::InvalidData, reason);
            return Err(LockError::Io { path: path.clone(), source });
        }
        let mut failed_log_dirs = Vec::new();
        let mut locks = Vec::new();
        let mut seen: Vec<((u64, u64), &PathBuf)> = Vec::new();
        for (index, path) in paths.iter().enumerate() {
            let lock = check_writable(path).and_then(|()| DirLock::acquire(path));
            match lock.and_then(|lock| Ok((lock, device_and_inode(path)?))) {
                Ok((lock, id)) => {
                    if let Some((_, first)) = seen.iter().find(|(known, _)| *known == id) {
                        let (first, second) = ((*first).clone(), path.clone());
                        return Err(LockError::SameDirectory { first, second });
                    }
                    seen.push((id, path));
                    locks.push(lock);
                }
                Err(error @ LockError::Io { .. }) if index > 0 => {
                    tracing::error!(
                        "A LOG DIRECTORY IS OFFLINE, and with it its partitions: {error}"
                    );
                    failed_log_dirs.push(index);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Self { locks, failed_log_dirs })
    }

    /// Writes the list for [`listed_log_dirs`] into the lock files. Until the broker has accepted these directories, they may be a mistake,
    /// so only a file without a list gets them.
    pub fn write_list(&self, log_dirs: &[PathBuf], are_accepted: bool) {
        let paths = log_dirs.iter().filter(|_| log_dirs.len() > 1).flat_map(std::path::absolute);
        let list = Vec::from_iter(paths.flat_map(|it| [it.as_os_str().as_bytes(), b"\n"].concat()));
        let locks = self.locks.iter().take(log_dirs.len() - self.failed_log_dirs.len());
        let is_empty = |lock: &DirLock| fstat(&*lock.file).is_ok_and(|it| it.st_size == 0);
        for lock in locks.filter(|lock| are_accepted || is_empty(lock)) {
            // The broker has to start on a full disk.
            if let Err(error) = lock.replace_content(&list) {
                tracing::warn!(%error, "cannot list the log directories in .lock");
            }
        }
    }

    /// Also locks the directories of `millrace.wal.dirs`, except those of failed log directories. They are not created, because a
    /// missing one means that its volume is not mounted.
    ///
    /// # Errors
    /// If one of them is missing, cannot be written, has another use, or is locked by another process.
    pub fn with_wal_dirs(
        mut self,
        log_dirs: &[PathBuf],
        wal_dirs: &[PathBuf],
    ) -> Result<Self, LockError> {
        let mut used: Vec<_> = log_dirs.iter().filter_map(|dir| dir.canonicalize().ok()).collect();
        for (index, path) in wal_dirs.iter().enumerate() {
            if self.failed_log_dirs.contains(&index) {
                continue;
            }
            let refusal = |reason: String| LockError::WalDir { path: path.clone(), reason };
            let unusable = |error: io::Error| {
                refusal(format!(
                    "{error}: mount its volume, and give user {} a writable directory there, or correct millrace.wal.dirs",
                    rustix::process::geteuid().as_raw()
                ))
            };
            let real = path.canonicalize().map_err(unusable)?;
            // The broker would take a directory within a log directory for that of a partition.
            if let Some(other) = used.iter().find(|other| real.starts_with(other)) {
                return Err(refusal(format!(
                    "it is the same as {}, or within it: give each entry of log.dirs and millrace.wal.dirs a directory of its own",
                    other.display()
                )));
            }
            let lock = check_writable(path).and_then(|()| DirLock::acquire(path));
            self.locks.push(lock.map_err(|error| match error {
                LockError::Io { source, .. } => unusable(source),
                LockError::InUse { .. } => refusal(format!(
                    "another broker holds the lock on its file .lock: stop that broker, or correct millrace.wal.dirs{}",
                    shared_lock_hint(path)
                )),
                other => other,
            })?);
            used.push(real);
        }
        Ok(self)
    }

    /// The locked files, for [`super::EngineSettings::lock_files`].
    #[must_use]
    pub fn files(&self) -> Vec<Arc<OwnedFd>> {
        self.locks.iter().map(|lock| Arc::clone(&lock.file)).collect()
    }
}

/// All log directories of the broker that has used `path` last, if it had several. Call it before locking, because closing the file releases a
/// part of the lock.
///
/// # Errors
/// If the lock file cannot be read.
pub fn listed_log_dirs(path: &Path) -> io::Result<Vec<PathBuf>> {
    let list = none_if_missing(std::fs::read(path.join(LOCK_FILE)))?.unwrap_or_default();
    let lines = list.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    Ok(lines.map(|line| OsStr::from_bytes(line).into()).collect())
}

/// Checks the permissions before anything is changed. A writable lock file proves too little: a volume may have been given to
/// this user without its content.
fn check_writable(path: &Path) -> Result<(), LockError> {
    let all = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;
    for directory in [path.to_owned(), path.join(METADATA_DIR)] {
        // Unlike `access`, this takes capabilities into account.
        let result = accessat(CWD, &directory, all, AtFlags::EACCESS);
        if let Err(error @ (Errno::ACCESS | Errno::ROFS)) = result
            && directory.is_dir()
        {
            return Err(LockError::Io { path: path.to_owned(), source: error.into() });
        }
    }
    Ok(())
}

/// Identifies a directory independently of its path.
fn device_and_inode(path: &Path) -> Result<(u64, u64), LockError> {
    let metadata = std::fs::metadata(path);
    let metadata = metadata.map_err(|source| LockError::Io { path: path.to_owned(), source })?;
    Ok((metadata.dev(), metadata.ino()))
}

impl DirLock {
    /// Creates the directory if necessary and locks it. If a process that used it has just ended, waits until its writes are complete,
    /// because they could overwrite newer ones.
    ///
    /// # Errors
    /// If another process holds the lock, or the directory cannot be created or written.
    pub fn acquire(path: &Path) -> Result<Self, LockError> {
        Self::acquire_within(path, DRAIN_TIMEOUT)
    }

    /// Leaves a file alone that has this content, or that a copy made of hard links shares.
    fn replace_content(&self, content: &[u8]) -> io::Result<()> {
        let mut found = vec![0; content.len() + 1];
        let length = pread(&*self.file, &mut found[..], 0)?;
        if found[..length] != *content && fstat(&*self.file)?.st_nlink == 1 {
            pwrite(&*self.file, content, 0)?;
            ftruncate(&*self.file, content.len() as u64)?;
            fdatasync(&*self.file)?;
        }
        Ok(())
    }

    /// Like [`DirLock::acquire`], with another limit for the wait.
    ///
    /// # Errors
    /// See [`DirLock::acquire`].
    pub fn acquire_within(path: &Path, timeout: Duration) -> Result<Self, LockError> {
        let failed = |source| LockError::Io { path: path.to_owned(), source };
        std::fs::create_dir_all(path).map_err(failed)?;
        let file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(path.join(LOCK_FILE))
            .map_err(failed)?;
        let mut waited = Duration::ZERO;
        loop {
            match try_lock(&file).map_err(failed)? {
                LockAttempt::Acquired => return Ok(Self { file: Arc::new(file.into()) }),
                LockAttempt::InUse => return Err(LockError::InUse { path: path.to_owned() }),
                LockAttempt::Draining if waited >= timeout => {
                    return Err(LockError::WritesInFlight { path: path.to_owned() });
                }
                LockAttempt::Draining => {}
            }
            if waited.is_zero() {
                tracing::info!(log_dir = %path.display(), timeout_s = timeout.as_secs(),
                    "waiting for the disk operations of the broker that used this log directory before");
            }
            #[expect(clippy::disallowed_methods, reason = "no shard runs yet")]
            std::thread::sleep(DRAIN_POLL_INTERVAL);
            waited += DRAIN_POLL_INTERVAL;
        }
    }
}
