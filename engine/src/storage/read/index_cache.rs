//! A cache for the indexes of sealed segments, which are loaded when a reader needs them.

use std::cell::RefCell;

use millrace_formats::types::Offset;
use millrace_io::memory::lending::{Allowance, Lender};

use crate::log::file_names::FileKind;
use crate::log::index::SealedIndex;
use crate::partition::commit::Seal;
use crate::shard::event::StorageError;
use crate::storage::Storage;
use crate::storage::limits::INDEX_CACHE_BYTES;
use crate::storage::limits::INDEX_FILE_BYTES_MAX;
use crate::storage::lru_cache::LruCache;
use crate::storage::none_if_missing;
use crate::storage::open_files::segment_file_path;
use crate::storage::read_error;
use crate::storage::scheduler::partition_dirs::PartitionDir;

/// The incarnation of a partition's directory, and a base offset.
type SegmentKey = (u64, Offset);

/// Memory per entry in addition to the index itself, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// Segments whose index is missing or corrupt have the value `None`.
#[derive(Debug)]
pub struct IndexCache {
    entries: RefCell<LruCache<SegmentKey, Option<SealedIndex>>>,
    pub allowance: RefCell<Allowance>,
}

impl IndexCache {
    /// Creates a cache with an allowance of `cache_bytes`.
    pub fn new(cache_bytes: usize) -> Self {
        Self {
            entries: RefCell::new(LruCache::new(INDEX_CACHE_BYTES)),
            allowance: RefCell::new(Lender::default().allowance(cache_bytes, 1)),
        }
    }

    pub fn bytes(&self) -> usize {
        self.entries.borrow().weight()
    }

    /// Evicts the indexes for which no memory can be borrowed.
    pub fn fit(&self) {
        let mut entries = self.entries.borrow_mut();
        let limit = self.allowance.borrow_mut().adjust(entries.weight(), 0);
        entries.shrink_to(limit);
    }

    /// Inserts the indexes of a segment that is being sealed, before their files exist.
    pub fn insert_sealed(&self, dir: &PartitionDir, seal: &Seal) {
        let (offsets, times) = (&seal.offset_index, &seal.time_index);
        let index = SealedIndex::load(seal.segment, offsets, times, seal.bytes, Offset::MAX).ok();
        if index.is_some() {
            self.insert((dir.incarnation, seal.segment), index);
        }
    }

    pub fn insert_rebuilt(&self, dir: &PartitionDir, base: Offset, index: SealedIndex) {
        self.insert((dir.incarnation, base), Some(index));
    }

    fn insert(&self, key: SegmentKey, index: Option<SealedIndex>) {
        let bytes = index.as_ref().map_or(0, |i| i.offset_bytes().len() + i.time_bytes().len());
        self.entries.borrow_mut().insert(key, index, ENTRY_OVERHEAD_BYTES + bytes);
        self.fit();
    }

    pub fn evict_segment(&self, dir: &PartitionDir, base: Offset) {
        self.entries.borrow_mut().remove(&(dir.incarnation, base));
    }

    pub fn evict_dir(&self, dir: &PartitionDir) {
        self.entries
            .borrow_mut()
            .remove_range((dir.incarnation, Offset::MIN)..=(dir.incarnation, Offset::MAX));
    }
}

impl Storage {
    /// Returns the indexes of a sealed segment with `bytes` bytes of content. Without them (`None`) the
    /// segment has to be read from its start.
    pub(crate) async fn sealed_index(
        &self,
        dir: &PartitionDir,
        base: Offset,
        bytes: u64,
    ) -> Result<Option<SealedIndex>, StorageError> {
        let key = (dir.incarnation, base);
        let cached = self.0.index_cache.entries.borrow_mut().get(&key);
        if let Some(index) = cached {
            return Ok(index);
        }
        let loaded = match self.read_index_files(dir, base).await? {
            _ if self.0.corrupt_ranges.has_stale_index(dir, base) => {
                Err("the rebuilt index has not been written".to_owned())
            }
            Some((offsets, times)) => SealedIndex::load(base, &offsets, &times, bytes, Offset::MAX)
                .map_err(|error| error.to_string()),
            None => Err("an index file is missing".to_owned()),
        };
        // It may have been rebuilt meanwhile.
        if let Some(index) = self.0.index_cache.entries.borrow_mut().get(&key) {
            return Ok(index);
        }
        let index = match loaded {
            Ok(index) => Some(index),
            Err(reason) => {
                tracing::warn!(dir = %dir.path.display(), segment = base, reason,
                    "the index of a segment cannot be used: it will be rebuilt when the segment is read");
                None
            }
        };
        self.0.index_cache.insert(key, index.clone());
        Ok(index)
    }

    /// Reads the `.index` and `.timeindex` files. Returns `None` if one of them is missing or far too large.
    pub(crate) async fn read_index_files(
        &self,
        dir: &PartitionDir,
        base: Offset,
    ) -> Result<Option<(Vec<u8>, Vec<u8>)>, StorageError> {
        let offsets = self.read_auxiliary_file(dir, base, FileKind::OffsetIndex).await?;
        let times = self.read_auxiliary_file(dir, base, FileKind::TimeIndex).await?;
        Ok(offsets.zip(times))
    }

    /// Reads a file that belongs to a segment. Returns `None` if it is missing or far too large.
    pub(crate) async fn read_auxiliary_file(
        &self,
        dir: &PartitionDir,
        offset: Offset,
        kind: FileKind,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let path = segment_file_path(dir, offset, kind);
        match none_if_missing(self.env().read_file(&path, INDEX_FILE_BYTES_MAX).await) {
            Err(error) if error.kind() == std::io::ErrorKind::InvalidData => Ok(None),
            read => read.map_err(|error| read_error("read", &path, error)),
        }
    }
}
