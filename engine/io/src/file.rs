//! What real and simulated files have in common.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_base::Few;
use millrace_formats::types::TimestampMs;

use crate::memory::{AlignedSlice, ReadTarget};

/// The name under which the new content of a file is written before it replaces the old one.
pub fn temporary_path(path: &Path) -> PathBuf {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    temporary.into()
}

/// How to open a file. All modes use direct I/O where the file system has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading and writing.
    ReadWrite,
    /// Creates a file, which must not exist, for reading and writing. The file's name is not durable before
    /// [`crate::Env::sync_dir`].
    CreateNew,
    /// Opens an existing file for reading.
    ReadOnly,
}

/// One entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirEntry {
    /// The directory's path joined with the name.
    pub path: PathBuf,
    /// The name within the directory.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_dir: bool,
}

/// An open file. Clones share it, and dropping the last one closes it.
///
/// Positions and lengths of reads and writes must be multiples of [`millrace_base::limits::BLOCK_BYTES`].
pub trait File: Clone + 'static {
    /// Reads `len` bytes at `position`, or fewer at the end of the file.
    fn read_at(&self, position: u64, len: usize) -> impl Future<Output = io::Result<Bytes>>;
    /// Reads the bytes at `position` into a range of `target`. Returns that with their number, which is lower at the end of the file.
    fn read_into<T: ReadTarget>(
        &self,
        position: u64,
        mut target: T,
        range: Range<usize>,
    ) -> impl Future<Output = io::Result<(T, usize)>> {
        async move {
            let bytes = self.read_at(position, range.len()).await?;
            target.bytes()[range][..bytes.len()].copy_from_slice(&bytes);
            Ok((target, bytes.len()))
        }
    }
    /// Writes all slices, one after the other, from `position` on. This is not durable before
    /// [`File::sync_data`].
    fn write_at(
        &self,
        position: u64,
        slices: impl Into<Few<AlignedSlice>>,
    ) -> impl Future<Output = io::Result<()>>;
    /// Does the same as [`File::write_at`] and makes these bytes durable. Unlike [`File::sync_data`], it may
    /// leave earlier writes undurable.
    fn write_durably(
        &self,
        position: u64,
        slices: impl Into<Few<AlignedSlice>>,
    ) -> impl Future<Output = io::Result<()>> {
        async move {
            self.write_at(position, slices).await?;
            self.sync_data().await
        }
    }
    /// Makes completed writes durable, with the metadata that is needed to read them (size, extents).
    fn sync_data(&self) -> impl Future<Output = io::Result<()>>;
    /// Keeps writes to this file from waiting for other operations of the shard. It is meant for one write at a time.
    fn prioritize_writes(&self) {}
    /// Reserves disk space for bytes `0..len`, and extends the file with zeros if it is shorter.
    fn allocate(&self, len: u64) -> impl Future<Output = io::Result<()>>;
    /// Sets the file's length. This is not durable before [`File::sync_data`].
    fn truncate(&self, len: u64) -> impl Future<Output = io::Result<()>>;
    /// Returns the file's length in bytes.
    fn size(&self) -> impl Future<Output = io::Result<u64>>;
    /// Returns how many names the file has. A file with more than one must not be changed.
    ///
    /// # Errors
    /// The system's error.
    fn link_count(&self) -> io::Result<u64>;
    /// Returns when the file was last modified, in milliseconds since the Unix epoch.
    fn modified_ms(&self) -> impl Future<Output = io::Result<TimestampMs>>;
    /// Returns a position after which the file contains only zeros, such as the end of the last extent with
    /// data. Returns the file's length if the file system does not know.
    fn written_end(&self) -> impl Future<Output = io::Result<u64>>;
}
