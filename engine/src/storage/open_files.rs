//! Open segment and WAL files, shared by the storage jobs of a shard.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use millrace_base::inject_fault;
use millrace_formats::types::Offset;
use millrace_io::EnvFile;
use millrace_io::{Env, File, OpenMode};

use crate::log::file_names::{FileKind, FileState, LogFileName};
use crate::shard::event::StorageError;
use crate::storage::lru_cache::LruCache;
use crate::storage::none_if_missing;
use crate::storage::read_error;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::storage_error;
use crate::wal::allocator::WalFileId;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FileKey {
    /// The incarnation of the partition's directory, and the base offset.
    Segment(u64, Offset),
    Wal(WalFileId),
}

/// A cache of open files. Jobs may continue to use a file that has been evicted.
///
/// Closing a file loses no error: a direct write reports its own, and a flush through another descriptor covers the same file.
pub struct OpenFiles {
    env: Env,
    cache: Rc<RefCell<LruCache<FileKey, EnvFile>>>,
    /// Counts evictions of segments. A file that was being opened during one may have been replaced, and must not be cached.
    evictions: Cell<u64>,
    /// Counts those of them after which appends continue in a copy.
    replacements: Cell<u64>,
    /// Segments with writes that were not flushed, whether or not they are still open.
    unflushed: RefCell<BTreeSet<(u64, Offset)>>,
}

impl OpenFiles {
    pub fn new(env: Env, files_max: usize) -> Self {
        let cache = Rc::new(RefCell::new(LruCache::new(files_max)));
        let shared = Rc::downgrade(&cache);
        // WAL files stay open, so that commits continue.
        env.shortages().on_lack_of_descriptors(move || {
            if let Some(cache) = shared.upgrade() {
                cache.borrow_mut().remove_range(..=FileKey::Segment(u64::MAX, Offset::MAX));
            }
        });
        Self {
            env,
            cache,
            evictions: Cell::new(0),
            replacements: Cell::new(0),
            unflushed: RefCell::default(),
        }
    }

    /// Notes that a segment is written without a flush.
    pub fn note_unflushed(&self, dir: &PartitionDir, base: Offset) {
        self.unflushed.borrow_mut().insert((dir.incarnation, base));
    }

    /// The segments of a directory that were written without a flush.
    pub fn unflushed_in(&self, dir: &PartitionDir) -> Vec<Offset> {
        let all = (dir.incarnation, Offset::MIN)..=(dir.incarnation, Offset::MAX);
        self.unflushed.borrow().range(all).map(|(_, base)| *base).collect()
    }

    /// Flushes the segments before `base` that were written without a flush.
    async fn flush_before(&self, dir: &PartitionDir, base: Offset) -> Result<(), StorageError> {
        let range = (dir.incarnation, Offset::MIN)..(dir.incarnation, base);
        let earlier: Vec<_> = self.unflushed.borrow().range(range).copied().collect();
        for key in earlier {
            if let Some(file) = self.segment(dir, key.1).await? {
                let flushed = file.sync_data().await;
                flushed.map_err(|error| storage_error("flush segments of", &dir.path, error))?;
            }
            self.unflushed.borrow_mut().remove(&key);
        }
        Ok(())
    }

    fn cached(&self, key: FileKey) -> Option<EnvFile> {
        self.cache.borrow_mut().get(&key)
    }

    fn insert(&self, key: FileKey, file: &EnvFile) {
        self.cache.borrow_mut().insert(key, file.clone(), 1);
    }

    /// Opens the `.log` file of a segment. Returns `None` if it is missing. A file that is renamed for
    /// deletion is opened as well, because reads that started before may still need it.
    pub async fn segment(
        &self,
        dir: &PartitionDir,
        base: Offset,
    ) -> Result<Option<EnvFile>, StorageError> {
        let key = FileKey::Segment(dir.incarnation, base);
        if let Some(file) = self.cached(key) {
            return Ok(Some(file));
        }
        let evictions = self.evictions.get();
        for state in [FileState::Live, FileState::Deleted] {
            if state == FileState::Deleted && Some(base) <= dir.recycling.last_overwritten.get() {
                break;
            }
            let name = LogFileName { offset: base, kind: FileKind::Log, state };
            let path = dir.path.join(name.to_string());
            match self.env.open(&path, OpenMode::ReadWrite).await {
                Ok(file) => {
                    if self.evictions.get() == evictions {
                        self.insert(key, &file);
                    }
                    return Ok(Some(file));
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(read_error("open", &path, error)),
            }
        }
        Ok(None)
    }

    /// Opens the `.log` file of a segment, or creates it durably if it is missing.
    pub async fn segment_or_create(
        &self,
        dir: &PartitionDir,
        base: Offset,
    ) -> Result<EnvFile, StorageError> {
        let create = async |path: &Path| self.env.open(path, OpenMode::CreateNew).await.map(drop);
        self.segment_or_else(dir, base, create).await
    }

    /// The same, with a function that gives a file the name. It returns no descriptor, because jobs that hold one while they wait for
    /// another could block each other during a shortage.
    pub async fn segment_or_else(
        &self,
        dir: &PartitionDir,
        base: Offset,
        create: impl AsyncFnOnce(&Path) -> io::Result<()>,
    ) -> Result<EnvFile, StorageError> {
        let key = FileKey::Segment(dir.incarnation, base);
        if let Some(file) = self.cached(key) {
            return Ok(file);
        }
        let path = log_path(dir, base);
        match self.open_current(key, &path).await {
            Ok(file) => return Ok(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(storage_error("open", &path, error)),
        }
        // All earlier segments are flushed before their successor exists, even if appends are not flushed:
        // recovery could not tell a gap before valid records from corruption.
        self.flush_before(dir, base).await?;
        create(&path).await.map_err(|error| storage_error("create", &path, error))?;
        let synced = match inject_fault!(NoDirectoryFlush) {
            false => self.env.sync_dir(&dir.path).await,
            true => Ok(()),
        };
        if let Err(error) = synced {
            // The next attempt must not find the file, as its name may not be durable.
            drop(self.env.remove_file(&path).await);
            self.evict_segment(dir, base);
            return Err(storage_error("flush directory", &dir.path, error));
        }
        self.open_current(key, &path).await.map_err(|error| storage_error("open", &path, error))
    }

    /// Opens and caches a segment for writes, which must not go to a file that was replaced while it was being opened.
    async fn open_current(&self, key: FileKey, path: &Path) -> io::Result<EnvFile> {
        loop {
            let replacements = self.replacements.get();
            let file = self.env.open(path, OpenMode::ReadWrite).await?;
            if self.replacements.get() == replacements {
                self.insert(key, &file);
                return Ok(file);
            }
        }
    }

    /// Like [`OpenFiles::segment_or_create`], for a job that flushes the whole file system before the name has to be durable.
    pub async fn segment_or_create_unflushed(
        &self,
        dir: &PartitionDir,
        base: Offset,
    ) -> Result<EnvFile, StorageError> {
        let (key, path) = (FileKey::Segment(dir.incarnation, base), log_path(dir, base));
        if let Some(file) = self.cached(key) {
            return Ok(file);
        }
        let opened = none_if_missing(self.open_current(key, &path).await);
        let file = match opened.map_err(|error| storage_error("open", &path, error))? {
            Some(file) => file,
            None => {
                self.flush_before(dir, base).await?;
                let created = self.env.open(&path, OpenMode::CreateNew).await;
                created.map_err(|error| storage_error("create", &path, error))?
            }
        };
        self.insert(key, &file);
        Ok(file)
    }

    /// Opens a WAL file, which must exist.
    pub async fn wal_file(
        &self,
        file: WalFileId,
        path: impl FnOnce() -> PathBuf,
    ) -> Result<EnvFile, StorageError> {
        let key = FileKey::Wal(file);
        if let Some(file) = self.cached(key) {
            return Ok(file);
        }
        let path = path();
        let opened = self.env.open(&path, OpenMode::ReadWrite).await;
        let opened = opened.map_err(|error| storage_error("open", &path, error))?;
        opened.prioritize_writes();
        self.insert(key, &opened);
        Ok(opened)
    }

    pub fn evict_wal_file(&self, file: WalFileId) {
        self.cache.borrow_mut().remove(&FileKey::Wal(file));
    }

    pub fn evict_segment(&self, dir: &PartitionDir, base: Offset) {
        self.evictions.update(|count| count + 1);
        self.cache.borrow_mut().remove(&FileKey::Segment(dir.incarnation, base));
    }

    pub fn evict_segments_before(&self, dir: &PartitionDir, base: Offset) {
        let key = |base| FileKey::Segment(dir.incarnation, base);
        self.cache.borrow_mut().remove_range(key(Offset::MIN)..key(base));
    }

    pub fn evict_copied_segment(&self, dir: &PartitionDir, base: Offset) {
        self.replacements.update(|count| count + 1);
        self.evict_segment(dir, base);
    }

    pub fn evict_dir(&self, dir: &PartitionDir) {
        let all = FileKey::Segment(dir.incarnation, Offset::MIN)
            ..=FileKey::Segment(dir.incarnation, Offset::MAX);
        self.cache.borrow_mut().remove_range(all);
        let all = (dir.incarnation, Offset::MIN)..=(dir.incarnation, Offset::MAX);
        self.unflushed.borrow_mut().extract_if(all, |_| true).for_each(drop);
    }

    pub fn len(&self) -> usize {
        self.cache.borrow().len()
    }
}

pub(crate) fn segment_file_path(dir: &PartitionDir, offset: Offset, kind: FileKind) -> PathBuf {
    dir.path.join(LogFileName::live(offset, kind).to_string())
}

pub(crate) fn log_path(dir: &PartitionDir, base: Offset) -> PathBuf {
    segment_file_path(dir, base, FileKind::Log)
}
