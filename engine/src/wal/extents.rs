//! Redo records that say where their bytes are in the WAL files of the previous run, instead of holding them. These files can be much
//! larger than the memory, and recovery needs only the part that the segments lack.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use millrace_base::limits::{REDO_EXTENTS_MAX, REDO_MERGED_BYTES_MAX};
use millrace_formats::record::crc;
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::record::varint::{put_varlong, take_varlong};
use millrace_formats::types::TopicPartition;

use super::replay::{RedoByPartition, RedoRecord};

/// An address has the index of a file above this many bits of its position.
const POSITION_BITS: u32 = 30;
/// Larger files have no addresses. Bytes.
pub const WAL_FILE_BYTES_MAX: u64 = 1 << POSITION_BITS;

/// A WAL file of the previous run.
#[derive(Debug, PartialEq, Eq)]
pub struct OldWalFile {
    /// Its path.
    pub path: PathBuf,
    /// Its content, if there is memory for it.
    pub cached: OnceLock<Bytes>,
}

/// Where the bytes of a redo record are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WalExtents {
    files: Arc<[OldWalFile]>,
    /// Two varints for each extent: the distance of its address from that of the one before, and its length.
    encoded: Vec<u8>,
    last_address: i64,
    count: usize,
    bytes: usize,
    crc: u32,
    /// See [`RedoIndex::may_be_stale`].
    pub(crate) may_be_stale: bool,
}

impl WalExtents {
    /// Total length in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether these are the bytes that the extents had when their entries were verified.
    #[must_use]
    pub fn matches(&self, bytes: &[u8]) -> bool {
        bytes.len() == self.bytes && crc::append(0, bytes) == self.crc
    }

    /// Whether reading the bytes needs no disk.
    pub(crate) fn is_cached(&self) -> bool {
        self.ranges().all(|(file, _)| file.cached.get().is_some())
    }

    /// The file and the byte range of each extent, in order.
    pub fn ranges(&self) -> impl Iterator<Item = (&OldWalFile, Range<usize>)> {
        let (mut rest, mut address) = (self.encoded.as_slice(), 0);
        std::iter::from_fn(move || {
            address += take_varlong(&mut rest)?;
            let len = usize::try_from(take_varlong(&mut rest)?).ok()?;
            let file = self.files.get(usize::try_from(address >> POSITION_BITS).ok()?)?;
            let start = usize::try_from(address % (1 << POSITION_BITS)).ok()?;
            Some((file, start..start + len))
        })
    }

    fn has_room_for(&self, bytes: &[u8]) -> bool {
        self.count < REDO_EXTENTS_MAX.get()
            && self.bytes + bytes.len() <= REDO_MERGED_BYTES_MAX.get()
    }

    fn push(&mut self, address: i64, bytes: &[u8]) {
        put_varlong(&mut self.encoded, address - self.last_address);
        put_varlong(&mut self.encoded, bytes.len() as i64);
        self.last_address = address;
        self.count += 1;
        self.bytes += bytes.len();
        self.crc = crc::append(self.crc, bytes);
    }
}

/// Collects the redo records of WAL files. Consecutive ones are merged, so that each takes only a few bytes.
#[derive(Debug)]
pub struct RedoIndex {
    files: Arc<[OldWalFile]>,
    redo: RedoByPartition,
    /// Whether a release before 0.4 wrote the files. Its entries outlived a clean shutdown, and so a repair of their segments.
    pub may_be_stale: bool,
}

impl RedoIndex {
    /// An empty index of these files.
    #[must_use]
    pub fn new(paths: impl Iterator<Item = PathBuf>) -> Self {
        let files = paths.map(|path| OldWalFile { path, cached: OnceLock::new() }).collect();
        Self { files, redo: RedoByPartition::new(), may_be_stale: false }
    }

    /// Keeps the content of a file in memory as long as any redo record exists.
    pub fn cache(&self, file: usize, content: Bytes) {
        if let Some(file) = self.files.get(file) {
            file.cached.get_or_init(|| content);
        }
    }

    /// Adds the records that [`super::replay::parse_file`] has found in `content`. Files have to be added in the order of their sequences.
    pub fn add_file(
        &mut self,
        file: usize,
        content: &[u8],
        redo: Vec<(TopicPartition, RedoRecord)>,
    ) {
        for (partition, record) in redo {
            let records = self.redo.entry(partition).or_default();
            let Some(first) = record.bytes.first() else {
                records.push(record);
                continue;
            };
            let position = std::ptr::from_ref(first).addr() - content.as_ptr().addr();
            let address = (file << POSITION_BITS | position) as i64;
            if let Some(last) = records.last_mut() {
                let is_next = (last.generation, last.segment, last.end())
                    == (record.generation, record.segment, record.position);
                if let Some(extents) = last.extents.as_mut().map(Arc::make_mut) {
                    if is_next && extents.has_room_for(&record.bytes) {
                        extents.push(address, &record.bytes);
                        continue;
                    }
                    extents.encoded.shrink_to_fit();
                }
            }
            let (files, encoded) = (Arc::clone(&self.files), Vec::new());
            let mut extents = WalExtents {
                files,
                encoded,
                last_address: 0,
                count: 0,
                bytes: 0,
                crc: 0,
                may_be_stale: self.may_be_stale,
            };
            extents.push(address, &record.bytes);
            let bytes =
                Bytes::copy_from_slice(record.bytes.get(..HEADER_BYTES).unwrap_or(&record.bytes));
            records.push(RedoRecord { bytes, extents: Some(Arc::new(extents)), ..record });
        }
    }

    /// The redo records.
    #[must_use]
    pub fn finish(mut self) -> RedoByPartition {
        self.redo.values_mut().for_each(Vec::shrink_to_fit);
        self.redo
    }
}
