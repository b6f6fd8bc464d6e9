//! A directory as a store. Unlike that of `object_store`, it has conditional updates, also among processes.

use std::fs::{self, File};
use std::io::{self, ErrorKind as Io};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;

use super::worker::Worker;
use super::{check_size, folder_path, misconfigured, object_path, total_bytes, unavailable};
use crate::{Condition, ErrorKind, Listed, Object, Pending, Store, StoreError, Upload, Version};

/// The suffix of an object while it is written. The name is fixed, so that deleting the key also removes what a crash has left.
const PARTIAL: &str = "#partial";
/// An attempt to create a partial file fails only because another writer or a deletion has made progress.
const ATTEMPTS_MAX: usize = 1_000;
const CONDITIONAL_BYTES_MAX: u64 = 64 << 20;

pub(super) struct Directory {
    root: Arc<Path>,
    worker: Worker,
}

/// An object that is being written. Only the holder of the file's lock renames or removes it, so writers of a key take turns.
struct Partial {
    file: File,
    root: PathBuf,
    key: String,
}

struct DirectoryUpload {
    /// None only during the drop.
    partial: Option<Arc<Partial>>,
    bytes: u64,
    worker: Worker,
}

impl Directory {
    pub(super) fn new(root: &str, worker: Worker) -> Self {
        Self { root: Path::new(root).into(), worker }
    }

    /// Runs `work` with the root and a copy of `key`. The root is never created: it may be a file system that is not mounted.
    fn run<T: Send + 'static>(
        &self,
        key: &str,
        bytes: u64,
        work: impl FnOnce(&Path, &str) -> Result<T, StoreError> + Send + 'static,
    ) -> Pending<T> {
        let (root, key) = (Arc::clone(&self.root), key.to_owned());
        self.worker.run_blocking(bytes, move || match present(fs::metadata(&root))? {
            Some(found) if found.is_dir() => work(&root, &key),
            _ => Err(misconfigured("the directory does not exist")),
        })
    }
}

impl Store for Directory {
    fn get(&self, key: &str, bytes_max: u64) -> Pending<Object> {
        self.run(key, bytes_max, move |root, key| {
            let bytes = read(root, key, None, bytes_max)?;
            Ok(Object { version: version(&bytes), bytes })
        })
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Pending<Bytes> {
        self.run(key, range.end - range.start, |root, key| read(root, key, Some(range), u64::MAX))
    }

    fn put(&self, key: &str, pieces: Vec<Bytes>) -> Pending<()> {
        self.run(key, total_bytes(&pieces), move |root, key| {
            let partial = Partial::create(root, key)?;
            partial.write(0, &pieces)?;
            partial.publish()
        })
    }

    fn put_if(&self, key: &str, bytes: Bytes, condition: Condition) -> Pending<Version> {
        self.run(key, bytes.len() as u64, move |root, key| {
            let partial = Partial::create(root, key)?;
            let state = match read(root, key, None, CONDITIONAL_BYTES_MAX) {
                Err(error) if error.kind == ErrorKind::NotFound => Condition::Absent,
                current => Condition::Matches(version(&current?)),
            };
            if state != condition {
                return Err(StoreError::new(ErrorKind::Conflict, "another writer has changed it"));
            }
            partial.write(0, std::slice::from_ref(&bytes))?;
            partial.publish()?;
            Ok(version(&bytes))
        })
    }

    fn start_upload(&self, key: &str) -> Pending<Box<dyn Upload>> {
        let worker = self.worker.clone();
        let started = self.run(key, 0, |root, key| {
            let partial = Some(Arc::new(Partial::create(root, key)?));
            Ok(DirectoryUpload { partial, bytes: 0, worker })
        });
        Box::pin(async move { Ok(Box::new(started.await?) as Box<dyn Upload>) })
    }

    fn delete(&self, keys: Vec<String>) -> Pending<()> {
        self.run("", u64::MAX, move |root, _| {
            keys.iter().try_for_each(|key| remove(root, key))?;
            keys.iter().try_for_each(|key| sync_folders(root, key))
        })
    }

    fn list(&self, folder: &str, after: Option<&str>, count_max: usize) -> Pending<Vec<Listed>> {
        let after = after.unwrap_or_default().to_owned();
        self.run(folder, u64::MAX, move |root, folder| {
            let first = folder_path(folder)?.map(|path| format!("{path}/")).unwrap_or_default();
            let (mut stack, mut listed) = (children(root, &first, &after)?, Vec::new());
            while listed.len() < count_max
                && let Some(key) = stack.pop()
            {
                if key.ends_with('/') {
                    stack.extend(children(root, &key, &after)?);
                } else if let Some(found) = present(fs::metadata(root.join(&key)))? {
                    listed.push(Listed { key, size: found.len() });
                }
            }
            Ok(listed)
        })
    }
}

impl Partial {
    fn create(root: &Path, key: &str) -> Result<Self, StoreError> {
        object_path(key)?;
        for _ in 0..ATTEMPTS_MAX {
            let opened =
                folders(root, key).take(1).try_for_each(fs::create_dir_all).and_then(|()| {
                    File::options()
                        .write(true)
                        .create(true)
                        .truncate(false)
                        .open(partial_path(root, key))
                });
            let Some(file) = present(opened)? else { continue };
            file.lock()?;
            let partial = Self { file, root: root.to_owned(), key: key.to_owned() };
            if partial.has_its_name()? {
                partial.file.set_len(0)?;
                return Ok(partial);
            }
        }
        Err(unavailable("too many writers compete for it"))
    }

    /// False after this or an earlier holder of the lock has renamed or removed the file.
    fn has_its_name(&self) -> io::Result<bool> {
        let named = present(fs::metadata(partial_path(&self.root, &self.key)))?;
        Ok(named.map(|it| it.ino()) == Some(self.file.metadata()?.ino()))
    }

    /// Flushes each part, because one flush of a whole segment would delay the broker's own on a shared disk.
    fn write(&self, mut position: u64, pieces: &[Bytes]) -> Result<(), StoreError> {
        for piece in pieces {
            self.file.write_all_at(piece, position)?;
            position += piece.len() as u64;
        }
        Ok(self.file.sync_all()?)
    }

    fn publish(&self) -> Result<(), StoreError> {
        fs::rename(partial_path(&self.root, &self.key), self.root.join(&self.key))?;
        sync_folders(&self.root, &self.key)
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        if self.has_its_name().unwrap_or(false) {
            // The deletion of the key tries again.
            fs::remove_file(partial_path(&self.root, &self.key)).ok();
        }
    }
}

impl DirectoryUpload {
    fn partial(&self) -> Arc<Partial> {
        self.partial.clone().expect("only the drop takes the file")
    }
}

impl Upload for DirectoryUpload {
    fn put_part(&mut self, pieces: Vec<Bytes>) -> Pending<()> {
        let (partial, position, bytes) = (self.partial(), self.bytes, total_bytes(&pieces));
        self.bytes += bytes;
        self.worker.run_blocking(bytes, move || partial.write(position, &pieces))
    }

    fn complete(self: Box<Self>) -> Pending<()> {
        let partial = self.partial();
        self.worker.run_blocking(0, move || partial.publish())
    }
}

impl Drop for DirectoryUpload {
    /// Closing and removing the file must not block the caller, which may be a shard.
    fn drop(&mut self) {
        let partial = self.partial.take();
        self.worker.detach(async move { drop(tokio::task::spawn_blocking(move || drop(partial))) });
    }
}

impl From<io::Error> for StoreError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            Io::PermissionDenied | Io::ReadOnlyFilesystem | Io::NotADirectory => {
                misconfigured(error.to_string())
            }
            _ => unavailable(error.to_string()),
        }
    }
}

fn read(
    root: &Path,
    key: &str,
    range: Option<Range<u64>>,
    bytes_max: u64,
) -> Result<Bytes, StoreError> {
    object_path(key)?;
    let file = present(File::open(root.join(key)))?;
    let file = file.ok_or_else(|| StoreError::new(ErrorKind::NotFound, "it does not exist"))?;
    let size = file.metadata()?.len();
    let range = range.unwrap_or(0..size);
    check_size(size, range.end, bytes_max)?;
    let mut bytes = vec![0; (range.end - range.start) as usize];
    file.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes.into())
}

fn remove(root: &Path, key: &str) -> Result<(), StoreError> {
    object_path(key)?;
    present(fs::remove_file(root.join(key)))?;
    if let Some(file) = present(File::options().write(true).open(partial_path(root, key)))?
        && file.try_lock().is_ok()
    {
        drop(Partial { file, root: root.to_owned(), key: key.to_owned() });
    }
    // This ends at the first folder that is not empty.
    folders(root, key).try_for_each(fs::remove_dir).ok();
    Ok(())
}

/// The objects and folders in `folder` that can have keys greater than `after`, in descending order. Folders end with a slash.
fn children(root: &Path, folder: &str, after: &str) -> io::Result<Vec<String>> {
    let mut keys = Vec::new();
    for entry in present(fs::read_dir(root.join(folder)))?.into_iter().flatten() {
        let entry = entry?;
        let slash = if entry.file_type()?.is_dir() { "/" } else { "" };
        let key = format!("{folder}{}{slash}", entry.file_name().display());
        let is_wanted = *key > *after || (key.ends_with('/') && after.starts_with(&key));
        if is_wanted && !key.ends_with(PARTIAL) && key != "lost+found/" {
            keys.push(key);
        }
    }
    keys.sort_unstable_by(|a, b| b.cmp(a));
    Ok(keys)
}

/// The folders between an object and the root, innermost first.
fn folders(root: &Path, key: &str) -> impl Iterator<Item = PathBuf> {
    key.rmatch_indices('/').map(move |(end, _)| root.join(&key[..end]))
}

/// Flushes all folders up to the root, because another writer may have created one and not flushed it yet.
fn sync_folders(root: &Path, key: &str) -> Result<(), StoreError> {
    for folder in folders(root, key).chain([root.to_owned()]) {
        present(File::open(folder).and_then(|folder| folder.sync_all()))?;
    }
    Ok(())
}

fn partial_path(root: &Path, key: &str) -> PathBuf {
    root.join(format!("{key}{PARTIAL}"))
}

fn version(bytes: &[u8]) -> Version {
    Version(BASE64_STANDARD.encode(digest(&SHA256, bytes)))
}

fn present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == Io::NotFound => Ok(None),
        other => other.map(Some),
    }
}
