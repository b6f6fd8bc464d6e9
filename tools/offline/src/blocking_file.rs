//! A file with blocking I/O that implements the engine's asynchronous file trait.

use std::fs;
use std::future::Future;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use millrace_base::Few;
use millrace_engine::log::end_mark::{EndMark, MARK_KEY, MarkKey};
use millrace_engine::storage::recycling::old_bytes::find_marked_end;
use millrace_formats::types::{Offset, TimestampMs};
use millrace_io::File;
use millrace_io::memory::AlignedSlice;

use crate::chunks::read_chunks;
use crate::directory::with_path;

/// A file has no end mark if this many reads find none.
const MARK_READS: usize = 3;

/// The file of a segment, read-only. It ends where it did when it was opened, and before the old bytes of a recycled file.
#[derive(Debug, Clone)]
pub(crate) struct BlockingFile {
    pub file: Arc<fs::File>,
    pub path: Arc<Path>,
    pub bytes: u64,
    mark: Option<EndMark>,
}

impl BlockingFile {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Self::new(fs::File::open(path).map_err(|error| with_path(path, &error))?, path)
    }

    pub(crate) fn new(file: fs::File, path: &Path) -> io::Result<Self> {
        let mut it = Self {
            bytes: file.metadata()?.len(),
            file: Arc::new(file),
            path: path.into(),
            mark: None,
        };
        let key_path = path.with_file_name(MARK_KEY);
        let key = match fs::read(&key_path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            read => MarkKey::parse(&read.map_err(|error| with_path(&key_path, &error))?),
        };
        let Some(key) = key else { return Ok(it) };
        // A running broker may be writing the mark, or moving it.
        let mut misses = 0;
        while misses < MARK_READS {
            if let Some((mark, bytes)) = block_on(find_marked_end(&it, it.bytes, key))? {
                return Ok(Self { bytes, mark: Some(mark), ..it });
            }
            let bytes = it.file.metadata()?.len().min(it.bytes);
            misses += usize::from(bytes == it.bytes);
            it.bytes = bytes;
        }
        Ok(it)
    }

    /// Includes a last write with a corrupt header, as recovery does. See [`EndMark::was_flushed`].
    pub(crate) fn with_flushed_write(
        self,
        redo: impl Iterator<Item = Range<u64>>,
        recovery_point: Option<Offset>,
    ) -> Self {
        let flushed = self.mark.filter(|mark| mark.was_flushed(redo, recovery_point));
        Self { bytes: flushed.map_or(self.bytes, |mark| mark.end), ..self }
    }
}

fn read_only_error() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "the file is read-only")
}

impl File for BlockingFile {
    async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let mut bytes = Vec::new();
        let range = position..self.bytes.min(position + len as u64);
        read_chunks(&self.file, &self.path, range, |chunk| {
            bytes.extend_from_slice(chunk);
            true
        })?;
        Ok(bytes.into())
    }

    async fn write_at(&self, _: u64, _: impl Into<Few<AlignedSlice>>) -> io::Result<()> {
        Err(read_only_error())
    }

    async fn sync_data(&self) -> io::Result<()> {
        Err(read_only_error())
    }

    async fn allocate(&self, _: u64) -> io::Result<()> {
        Err(read_only_error())
    }

    async fn truncate(&self, _: u64) -> io::Result<()> {
        Err(read_only_error())
    }

    async fn size(&self) -> io::Result<u64> {
        Ok(self.bytes)
    }

    fn link_count(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.nlink())
    }

    async fn modified_ms(&self) -> io::Result<TimestampMs> {
        let metadata = self.file.metadata()?;
        Ok(metadata.mtime() * 1_000 + metadata.mtime_nsec() / 1_000_000)
    }

    async fn written_end(&self) -> io::Result<u64> {
        self.size().await
    }
}

/// Runs a future that only uses blocking files, and therefore never waits.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let mut context = Context::from_waker(Waker::noop());
    loop {
        if let Poll::Ready(result) = future.as_mut().poll(&mut context) {
            return result;
        }
    }
}
