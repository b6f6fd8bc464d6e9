//! Replaces a file that has another name, as in a backup made of hard links, by a copy before it is changed.
//!
//! Only segments and WAL files need this. All other files are replaced as a whole.

use std::io;
use std::path::{Path, PathBuf};

use millrace_base::limits::SEGMENT_WRITE_BYTES;
use millrace_formats::types::Offset;
use millrace_io::EnvFile;
use millrace_io::{File, OpenMode};

use crate::shard::event::StorageError;
use crate::storage::open_files::log_path;
use crate::storage::recovery::segment_scan::read_chunk;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::write::copy_log::write_chunk;
use crate::storage::write::wal_file::wal_file_path;
use crate::storage::{Storage, none_if_missing, read_error, storage_error};
use crate::wal::allocator::WalFileId;

/// Appended to the name of a file while it is copied.
const COPY_SUFFIX: &str = ".copy.tmp";
/// An empty file with this suffix exists until the name of the copy is durable. If the process is killed before that, it makes recovery
/// flush the directory, as every leftover does.
const MARKER_SUFFIX: &str = ".unflushed.tmp";

impl Storage {
    /// Returns the file in which a segment may be changed: `file`, or a copy that has taken its place. None if the segment was deleted.
    pub(crate) async fn unshared_segment(
        &self,
        dir: &PartitionDir,
        base: Offset,
        file: EnvFile,
    ) -> Result<Option<EnvFile>, StorageError> {
        let path = || log_path(dir, base);
        if !is_shared(&file, path)? {
            return Ok(Some(file));
        }
        Box::pin(async {
            // The copy must not bring back a segment that is deleted meanwhile.
            let _turn = dir.segment_names.acquire().await;
            let evict = || self.0.open_files.evict_copied_segment(dir, base);
            // The copy of a recycled file has neither its old bytes nor its mark.
            let bytes_max = dir.recycling.marked_file(base).map_or(u64::MAX, |marked| marked.end);
            let exists = self.replace_by_copy(&path(), bytes_max, evict).await?;
            dir.recycling.forget_mark(base);
            match exists {
                true => self.0.open_files.segment(dir, base).await,
                false => Ok(None),
            }
        })
        .await
    }

    /// Like [`Storage::unshared_segment`], for a segment that cannot be deleted at the same time.
    pub(crate) async fn writable_segment(
        &self,
        dir: &PartitionDir,
        base: Offset,
        file: EnvFile,
    ) -> Result<EnvFile, StorageError> {
        let missing =
            || storage_error("open", &log_path(dir, base), io::ErrorKind::NotFound.into());
        self.unshared_segment(dir, base, file).await?.ok_or_else(missing)
    }

    /// Opens a WAL file to write to it.
    pub(super) async fn writable_wal_file(&self, id: WalFileId) -> Result<EnvFile, StorageError> {
        let path = || wal_file_path(self.settings(), id);
        let file = self.0.open_files.wal_file(id, path).await?;
        if !is_shared(&file, path)? {
            return Ok(file);
        }
        Box::pin(async {
            self.replace_by_copy(&path(), u64::MAX, || self.0.open_files.evict_wal_file(id))
                .await?;
            self.0.open_files.wal_file(id, path).await
        })
        .await
    }

    /// Makes sure that a file which no job has open has no other name, if it exists. A copy ends after `bytes_max`.
    pub(crate) async fn unshare(&self, path: &Path, bytes_max: u64) -> Result<(), StorageError> {
        let file = none_if_missing(self.env().open(path, OpenMode::ReadOnly).await);
        let file = file.map_err(|error| read_error("open", path, error))?;
        if file.map_or(Ok(false), |file| is_shared(&file, || path.to_owned()))? {
            self.replace_by_copy(path, bytes_max, || {}).await?;
        }
        Ok(())
    }

    /// Gives a file a second name, or copies it if the file system has no hard links.
    pub(super) async fn link_or_copy(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        if self.env().link_file(from, to).await.is_ok() {
            return Ok(());
        }
        let source = self.env().open(from, OpenMode::ReadOnly).await;
        self.copy_file(
            &source.map_err(|error| read_error("open", from, error))?,
            (from, to),
            u64::MAX,
        )
        .await
    }

    /// Returns false if the file does not exist. `evict` is called as soon as open descriptors may refer to the other name only.
    async fn replace_by_copy(
        &self,
        path: &Path,
        bytes_max: u64,
        evict: impl FnOnce(),
    ) -> Result<bool, StorageError> {
        let env = self.env();
        let source = none_if_missing(env.open(path, OpenMode::ReadOnly).await);
        let Some(source) = source.map_err(|error| read_error("open", path, error))? else {
            return Ok(false);
        };
        let (copy, marker) = (with_suffix(path, COPY_SUFFIX), with_suffix(path, MARKER_SUFFIX));
        let replace = async {
            self.copy_file(&source, (path, &copy), bytes_max).await?;
            let created = self.create_anew(&marker).await;
            created.map_err(|error| storage_error("create", &marker, error))?;
            let renamed = env.rename(&copy, path).await;
            evict();
            renamed.map_err(|error| storage_error("rename", &copy, error))
        };
        if let Err(failure) = replace.await {
            drop(env.remove_file(&copy).await);
            return Err(failure);
        }
        // A second attempt would find a file with one name, and write to it.
        self.sync_dir_when_possible(path.parent().unwrap_or(path)).await?;
        drop(env.remove_file(&marker).await);
        tracing::info!(path = %path.display(), "the file has a hard link: continuing in a copy of it");
        Ok(true)
    }

    /// Makes a flushed copy of a file, with the same reserved space.
    async fn copy_file(
        &self,
        source: &EnvFile,
        (from, to): (&Path, &Path),
        bytes_max: u64,
    ) -> Result<(), StorageError> {
        let failed = |error| storage_error("copy a file with hard links to", to, error);
        let size = source.size().await.map_err(failed)?.min(bytes_max);
        let target = self.create_anew(to).await.map_err(failed)?;
        if size > 0
            && let Err(error) = target.allocate(size).await
            && error.kind() != io::ErrorKind::Unsupported
        {
            return Err(failed(error));
        }
        let (mut position, end) = (0, source.written_end().await.map_err(failed)?.min(size));
        while position < end {
            let part_end = end.min(position + SEGMENT_WRITE_BYTES.get() as u64);
            let chunk = read_chunk(source, from, position, part_end).await?;
            write_chunk(self.env(), &target, position, &chunk).await.map_err(failed)?;
            position += chunk.len() as u64;
        }
        target.truncate(size).await.map_err(failed)?;
        target.sync_data().await.map_err(failed)
    }

    /// Creates an empty file. A leftover of that name is removed, because it may have another name, too.
    pub(super) async fn create_anew(&self, path: &Path) -> io::Result<EnvFile> {
        none_if_missing(self.env().remove_file(path).await)?;
        self.env().open(path, OpenMode::CreateNew).await
    }
}

fn is_shared<F: File>(file: &F, path: impl FnOnce() -> PathBuf) -> Result<bool, StorageError> {
    let names = file.link_count();
    Ok(names.map_err(|error| storage_error("get the status of", &path(), error))? > 1)
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
