//! A file with blocking I/O that implements the engine's asynchronous file trait.

use std::fs;
use std::future::Future;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use millrace_base::Few;
use millrace_formats::types::TimestampMs;
use millrace_io::File;
use millrace_io::memory::AlignedSlice;

/// A read-only file.
#[derive(Debug, Clone)]
pub(super) struct BlockingFile(Rc<fs::File>);

impl BlockingFile {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = fs::File::open(path).map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", path.display()))
        })?;
        Ok(Self(Rc::new(file)))
    }
}

fn read_only_error() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "the file is read-only")
}

impl File for BlockingFile {
    async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let mut bytes = vec![0; len];
        let mut filled = 0;
        while let Some(rest) = bytes.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            match self.0.read_at(rest, position + filled as u64)? {
                0 => break,
                read => filled += read,
            }
        }
        bytes.truncate(filled);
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
        Ok(self.0.metadata()?.len())
    }

    fn link_count(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.nlink())
    }

    async fn modified_ms(&self) -> io::Result<TimestampMs> {
        let metadata = self.0.metadata()?;
        Ok(metadata.mtime() * 1_000 + metadata.mtime_nsec() / 1_000_000)
    }

    async fn written_end(&self) -> io::Result<u64> {
        self.size().await
    }
}

/// Runs a future that only uses blocking files, and therefore never waits.
pub(super) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let mut context = Context::from_waker(Waker::noop());
    loop {
        if let Poll::Ready(result) = future.as_mut().poll(&mut context) {
            return result;
        }
    }
}
