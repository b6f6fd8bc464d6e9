//! The aborted transactions of sealed segments: writes their `.txnindex` files, and looks transactions up in them.
//!
//! Memory holds only the range of offsets that each page of a file covers. A lookup reads the pages that overlap with its offsets.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use millrace_base::limits::BLOCK_BYTES;
use millrace_formats::types::Offset;
use millrace_io::{File, OpenMode};

use crate::log::file_names::FileKind;
use crate::log::transaction_index::{
    AbortedTransaction, TRANSACTION_ENTRY_BYTES, ending_from, sort_by_marker,
};
use crate::shard::event::StorageError;
use crate::storage::open_files::segment_file_path;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::write::seal::replace_file;
use crate::storage::{Storage, corruption_error, none_if_missing, read_error, storage_error};

const PAGE_ENTRIES: usize = 2_048;
const PAGE_BYTES: usize = PAGE_ENTRIES * TRANSACTION_ENTRY_BYTES;
const _: () = assert!(PAGE_BYTES.is_multiple_of(BLOCK_BYTES));

/// What is known of [`PAGE_ENTRIES`] consecutive entries in a file, or of its last ones.
#[derive(Debug, Clone, Copy)]
pub struct IndexPage {
    first_offset_min: Offset,
    last_offset_max: Offset,
    checksum: u32,
}

impl IndexPage {
    /// The pages of a file with these entries.
    pub fn all_of(entries: &[AbortedTransaction]) -> Vec<Self> {
        entries.chunks(PAGE_ENTRIES).map(Self::of).collect()
    }

    fn of(entries: &[AbortedTransaction]) -> Self {
        let first_offsets = entries.iter().map(|entry| entry.first_offset);
        Self {
            first_offset_min: first_offsets.min().unwrap_or(Offset::MAX),
            last_offset_max: entries.last().map_or(Offset::MIN, |last| last.last_offset),
            checksum: crc32c::crc32c(&AbortedTransaction::encode_index(entries)),
        }
    }
}

#[derive(Debug)]
enum StoredIndex {
    /// The file is being written, or could not be.
    Unwritten(Vec<AbortedTransaction>),
    File(Vec<IndexPage>),
}

/// A page that a lookup has to read.
struct PageRead {
    segment: Offset,
    position: u64,
    checksum: u32,
}

/// The transaction indexes of the sealed segments in one partition's directory. Uses no heap memory if there are none.
#[derive(Debug, Default)]
pub struct TransactionIndexes {
    by_segment: RefCell<BTreeMap<Offset, StoredIndex>>,
    /// The segments before this offset were deleted.
    deleted_before: Cell<Offset>,
}

impl TransactionIndexes {
    /// Forgets all indexes, before the partition is opened.
    pub fn clear(&self) {
        self.by_segment.borrow_mut().clear();
        self.deleted_before.set(0);
    }

    pub(super) fn swap(&self, other: &Self) {
        self.by_segment.swap(&other.by_segment);
        self.deleted_before.swap(&other.deleted_before);
    }

    /// Whether a segment with one of these base offsets has an index.
    pub fn has_any(&self, segments: Range<Offset>) -> bool {
        self.by_segment.borrow().range(segments).next().is_some()
    }

    /// Holds the entries of a segment in memory until its file is written.
    pub fn insert_unwritten(&self, segment: Offset, entries: &[AbortedTransaction]) {
        if !entries.is_empty() {
            self.insert(segment, StoredIndex::Unwritten(entries.to_vec()));
        }
    }

    /// Notes that a segment has a file with these pages.
    pub fn insert_file(&self, segment: Offset, pages: Vec<IndexPage>) {
        self.insert(segment, StoredIndex::File(pages));
    }

    fn insert(&self, segment: Offset, index: StoredIndex) {
        if segment >= self.deleted_before.get() {
            self.by_segment.borrow_mut().insert(segment, index);
        }
    }

    /// Forgets the indexes of the segments with these base offsets.
    pub fn remove(&self, segments: Range<Offset>) {
        self.by_segment.borrow_mut().retain(|segment, _| !segments.contains(segment));
    }

    /// Notes that the segments before an offset are about to be deleted.
    pub fn delete_before(&self, offset: Offset) {
        self.remove(Offset::MIN..offset);
        self.deleted_before.set(offset.max(self.deleted_before.get()));
    }

    /// The entries in memory that overlap with these offsets, and the pages that may have others.
    fn plan_lookup(&self, offsets: &Range<Offset>) -> (Vec<AbortedTransaction>, Vec<PageRead>) {
        let by_segment = self.by_segment.borrow();
        let first = by_segment.range(..=offsets.start).next_back();
        let first = first.map_or(offsets.start, |(segment, _)| *segment);
        let (mut found, mut reads) = (Vec::new(), Vec::new());
        for (&segment, index) in by_segment.range(first..) {
            match index {
                StoredIndex::Unwritten(entries) => {
                    let ending = ending_from(entries, offsets.start).iter();
                    found.extend(ending.filter(|entry| entry.overlaps(offsets)));
                }
                StoredIndex::File(pages) => {
                    for (page, position) in pages.iter().zip((0..).step_by(PAGE_BYTES)) {
                        if page.last_offset_max >= offsets.start
                            && page.first_offset_min < offsets.end
                        {
                            reads.push(PageRead { segment, position, checksum: page.checksum });
                        }
                    }
                }
            }
        }
        (found, reads)
    }
}

impl Storage {
    /// The aborted transactions that overlap with these offsets and have their marker in a sealed segment or are among `recent`, in the
    /// order of the markers. None if the first offset has been deleted, because its transactions may be unknown then. Fails if the
    /// outcome of a transaction is lost.
    pub(crate) async fn find_aborted(
        &self,
        dir: &PartitionDir,
        offsets: Range<Offset>,
        recent: &[AbortedTransaction],
    ) -> Result<Option<Vec<AbortedTransaction>>, StorageError> {
        let is_deleted = || offsets.start < dir.transaction_indexes.deleted_before.get();
        let (mut found, reads) = dir.transaction_indexes.plan_lookup(&offsets);
        for read in reads {
            match self.read_index_page(dir, read).await {
                Ok(page) => found.extend(page.iter().filter(|entry| entry.overlaps(&offsets))),
                Err(_) if is_deleted() => break,
                Err(error) => return Err(error),
            }
        }
        if is_deleted() {
            return Ok(None);
        }
        found.extend(recent.iter().filter(|entry| entry.overlaps(&offsets)));
        sort_by_marker(&mut found);
        match found.iter().find(|entry| entry.is_placeholder()) {
            Some(AbortedTransaction { first_offset, last_offset, .. }) => {
                let reason = format!(
                    "the outcome of transactions from offset {first_offset} on is unknown, because offset {last_offset} is corrupt"
                );
                Err(corruption_error("read", &dir.path, reason))
            }
            None => Ok(Some(found)),
        }
    }

    async fn read_index_page(
        &self,
        dir: &PartitionDir,
        read: PageRead,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        let path = segment_file_path(dir, read.segment, FileKind::TransactionIndex);
        let opened = none_if_missing(self.env().open(&path, OpenMode::ReadOnly).await);
        let bytes = match opened.map_err(|error| read_error("open", &path, error))? {
            Some(file) => file.read_at(read.position, PAGE_BYTES).await,
            None => Ok(Bytes::new()),
        };
        let bytes = bytes.map_err(|error| read_error("read", &path, error))?;
        let is_intact = crc32c::crc32c(&bytes) == read.checksum;
        AbortedTransaction::parse_index(&bytes).filter(|_| is_intact).ok_or_else(|| {
            let reason = "the transaction index is missing or corrupt: remove it and restart the broker, which rebuilds it";
            if read.segment >= dir.transaction_indexes.deleted_before.get() {
                tracing::error!(path = %path.display(), "{reason}");
            }
            corruption_error("read", &path, reason)
        })
    }

    /// Reads the index of the segment with these offsets, and passes its entries to `visit` page by page. Returns the pages, or
    /// none if the file is missing or invalid.
    pub(crate) async fn read_transaction_index(
        &self,
        dir: &PartitionDir,
        mut offsets: Range<Offset>,
        mut visit: impl FnMut(&[AbortedTransaction]),
    ) -> Result<Option<Vec<IndexPage>>, StorageError> {
        let path = segment_file_path(dir, offsets.start, FileKind::TransactionIndex);
        let opened = none_if_missing(self.env().open(&path, OpenMode::ReadOnly).await);
        let Some(file) = opened.map_err(|error| read_error("open", &path, error))? else {
            return Ok(None);
        };
        let size = file.size().await;
        let size = size.map_err(|error| read_error("get the size of", &path, error))?;
        let mut pages = Vec::new();
        for position in (0..size).step_by(PAGE_BYTES) {
            let read = file.read_at(position, PAGE_BYTES).await;
            let bytes = read.map_err(|error| read_error("read", &path, error))?;
            let Some(entries) = AbortedTransaction::parse_index_of(&bytes, offsets.clone()) else {
                tracing::warn!(path = %path.display(),
                    "the transaction index does not match its segment: rebuilding it");
                return Ok(None);
            };
            visit(&entries);
            let page = IndexPage::of(&entries);
            offsets.start = page.last_offset_max.saturating_add(1);
            pages.push(page);
        }
        Ok(Some(pages))
    }

    /// Durably replaces the index of a segment. Without entries, it has a file only if `is_expected` is set.
    pub(crate) async fn write_transaction_index(
        &self,
        dir: &PartitionDir,
        segment: Offset,
        entries: &[AbortedTransaction],
        is_expected: bool,
    ) -> Result<(), StorageError> {
        let path = segment_file_path(dir, segment, FileKind::TransactionIndex);
        if is_expected || !entries.is_empty() {
            replace_file(self, &path, AbortedTransaction::encode_index(entries).into()).await?;
            dir.transaction_indexes.insert_file(segment, IndexPage::all_of(entries));
            return Ok(());
        }
        // A file may be left from records that a crash has removed.
        let removed = none_if_missing(self.env().remove_file(&path).await);
        if removed.map_err(|error| storage_error("remove", &path, error))?.is_some() {
            let synced = self.env().sync_dir(&dir.path).await;
            synced.map_err(|error| storage_error("flush directory", &dir.path, error))?;
        }
        Ok(())
    }
}
