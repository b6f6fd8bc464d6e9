//! Open files, which are read and written in whole blocks.

#![expect(unsafe_code, reason = "the kernel reads and writes buffers of the pool")]

use std::cell::Cell;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::Few;
use millrace_base::limits::BLOCK_BYTES;
use millrace_formats::types::TimestampMs;
use rustix::fs::{AtFlags, SeekFrom, StatxFlags, seek, statx};
use rustix::io::Errno;

use super::blocking::BlockingThread;
use super::buffered::forget_cache;
use super::core::Ring;
use super::descriptor::{Descriptor, SharedFd};
use super::op::{Op, Payload};
use super::operation::{FileOperation, WriteOptions};
use crate::file::File;
use crate::memory::{AlignedSlice, Pool, ReadTarget};

/// Slices in one write operation at most (`UIO_MAXIOV` of the kernel).
const IOVECS_MAX: usize = 1024;
/// Bytes in one operation at most. The kernel's own limit is just below 2 GiB.
const OPERATION_BYTES_MAX: usize = 1 << 30;

impl<T: ReadTarget> Payload for T {}

/// The data of a write, and the array through which the kernel finds it.
struct WritePayload {
    iovecs: Few<libc::iovec>,
    slices: Few<AlignedSlice>,
}

impl Payload for WritePayload {}

struct Handle {
    file: Rc<Descriptor<std::fs::File>>,
    is_buffered: bool,
    is_urgent: Cell<bool>,
    ring: Ring,
    pool: Arc<Pool>,
    blocking: Rc<BlockingThread>,
}

/// A file opened for direct I/O, or a buffered one that behaves alike. Clones share it, and it is closed
/// after the last clone and the last operation. A read or write whose future is dropped is not cancelled.
#[derive(Clone)]
pub struct RingFile(Rc<Handle>);

impl RingFile {
    pub(super) fn new(
        file: Rc<Descriptor<std::fs::File>>,
        is_buffered: bool,
        ring: Ring,
        pool: Arc<Pool>,
        blocking: Rc<BlockingThread>,
    ) -> Self {
        Self(Rc::new(Handle {
            file,
            is_buffered,
            is_urgent: Cell::new(false),
            ring,
            pool,
            blocking,
        }))
    }

    pub(super) fn file(&self) -> &std::fs::File {
        &self.0.file
    }

    fn fd(&self) -> SharedFd {
        self.0.file.clone()
    }

    fn start_read<T: ReadTarget>(&self, mut buffer: T, range: Range<usize>, offset: u64) -> Op<T> {
        let rest = &mut buffer.bytes()[range];
        let len = u32::try_from(rest.len().min(OPERATION_BYTES_MAX)).expect("below 2^30");
        let operation = FileOperation::Read { buffer: rest.as_mut_ptr(), len, offset };
        // SAFETY: the address points to `len` bytes of the buffer's memory, which does not move, and the operation
        // is the buffer's only owner.
        unsafe { self.0.ring.start(self.fd(), operation, buffer) }
    }

    fn start_write(
        &self,
        payload: WritePayload,
        offset: u64,
        is_durable: bool,
    ) -> Op<WritePayload> {
        let options = WriteOptions { offset, is_durable, is_urgent: self.0.is_urgent.get() };
        let operation = match &*payload.iovecs {
            [one] => {
                let len = u32::try_from(one.iov_len).expect("bounded in write_some");
                FileOperation::Write { buffer: one.iov_base.cast(), len, options }
            }
            many => {
                let count = u32::try_from(many.len()).expect("bounded in write_some");
                FileOperation::WriteVectored { iovecs: many.as_ptr(), count, options }
            }
        };
        // SAFETY: an array of several items is on the heap, and each `AlignedSlice` keeps its memory alive and unchanged.
        unsafe { self.0.ring.start(self.fd(), operation, payload) }
    }

    /// Starts one operation, after the first `skip` bytes.
    fn write_some(
        &self,
        position: u64,
        slices: Few<AlignedSlice>,
        skip: usize,
        is_durable: bool,
    ) -> Op<WritePayload> {
        let mut iovecs = Few::with_capacity(slices.len().min(IOVECS_MAX));
        let (mut to_skip, mut total) = (skip, 0);
        for slice in &slices {
            if iovecs.len() == IOVECS_MAX || total >= OPERATION_BYTES_MAX {
                break;
            }
            let skipped = to_skip.min(slice.len());
            to_skip -= skipped;
            let len = (slice.len() - skipped).min(OPERATION_BYTES_MAX - total);
            if len > 0 {
                let base = slice.as_ptr().wrapping_add(skipped).cast_mut().cast();
                iovecs.push(libc::iovec { iov_base: base, iov_len: len });
                total += len;
            }
        }
        self.start_write(WritePayload { iovecs, slices }, position + skip as u64, is_durable)
    }

    async fn write(
        &self,
        position: u64,
        slices: Few<AlignedSlice>,
        is_durable: bool,
    ) -> io::Result<()> {
        if self.0.is_buffered {
            // Boxed, so that the futures of direct writes stay small.
            return Box::pin(self.write_buffered(position, slices)).await;
        }
        self.write_all(position, slices, is_durable).await
    }

    async fn write_buffered(&self, position: u64, slices: Few<AlignedSlice>) -> io::Result<()> {
        let written = self.write_all(position, slices, true).await;
        if written.is_err() {
            // The write's own error says more.
            drop(forget_cache(&self.0.ring, self.fd()).await);
        }
        written
    }

    /// Writes all slices, and flushes them if `is_durable`.
    async fn write_all(
        &self,
        position: u64,
        mut slices: Few<AlignedSlice>,
        is_durable: bool,
    ) -> io::Result<()> {
        let len = slices.iter().map(AlignedSlice::len).sum();
        assert_aligned(position, len);
        let (mut total, mut backoff) = (0, self.0.ring.shortages().backoff());
        while total < len {
            let (completion, returned) = self.write_some(position, slices, total, is_durable).await;
            slices = returned.slices;
            if completion.is_retry() {
                continue;
            }
            // With RWF_DSYNC it may be the flush that has failed.
            if let Some(shortage) = completion.shortage().filter(|_| !is_durable) {
                Box::pin(backoff.wait(&self.0.ring, shortage)).await;
                continue;
            }
            // Direct I/O can only continue at a block boundary, and a short write may end elsewhere.
            let count = completion.count()?;
            let whole = count - count % BLOCK_BYTES;
            if whole == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            total += whole;
        }
        Ok(())
    }
}

fn assert_aligned(position: u64, len: usize) {
    assert!(position.is_multiple_of(BLOCK_BYTES as u64), "direct I/O needs whole blocks");
    assert!(len.is_multiple_of(BLOCK_BYTES), "direct I/O needs whole blocks");
}

impl File for RingFile {
    async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let (mut buffer, count) = self.read_into(position, self.0.pool.buffer(len), 0..len).await?;
        buffer.truncate(count);
        Ok(buffer.freeze())
    }

    async fn read_into<T: ReadTarget>(
        &self,
        position: u64,
        mut buffer: T,
        range: Range<usize>,
    ) -> io::Result<(T, usize)> {
        let len = range.len();
        assert_aligned(position, len);
        let (mut total, mut backoff) = (0, self.0.ring.shortages().backoff());
        while total < len {
            let (completion, returned) = self
                .start_read(buffer, range.start + total..range.end, position + total as u64)
                .await;
            buffer = returned;
            if completion.is_retry() {
                continue;
            }
            if let Some(shortage) = completion.shortage() {
                Box::pin(backoff.wait(&self.0.ring, shortage)).await;
                continue;
            }
            let count = completion.count()?;
            total += count;
            // A read ends within a block only at the end of the file.
            if count == 0 || !count.is_multiple_of(BLOCK_BYTES) {
                break;
            }
        }
        Ok((buffer, total))
    }

    async fn write_at(
        &self,
        position: u64,
        slices: impl Into<Few<AlignedSlice>>,
    ) -> io::Result<()> {
        self.write(position, slices.into(), false).await
    }

    async fn write_durably(
        &self,
        position: u64,
        slices: impl Into<Few<AlignedSlice>>,
    ) -> io::Result<()> {
        // With RWF_DSYNC the kernel writes and flushes (or writes through, if the device supports FUA) in one
        // operation, without waking the task in between. After a short write the rest is written and flushed
        // on its own; an interrupted operation is repeated as a whole.
        self.write(position, slices.into(), true).await
    }

    async fn sync_data(&self) -> io::Result<()> {
        self.0.ring.sync_data(self.fd()).await
    }

    fn prioritize_writes(&self) {
        self.0.is_urgent.set(true);
    }

    async fn allocate(&self, len: u64) -> io::Result<()> {
        let ring = &self.0.ring;
        ring.retry(async || ring.fallocate(self.fd(), len).await.0.unit()).await
    }

    async fn truncate(&self, len: u64) -> io::Result<()> {
        if !self.0.ring.can_truncate() {
            let file = self.0.ring.retry(async || self.file().try_clone()).await?;
            return self.0.blocking.run(move || file.set_len(len)).await?;
        }
        let ring = &self.0.ring;
        ring.retry(async || ring.ftruncate(self.fd(), len).await.0.unit()).await
    }

    async fn size(&self) -> io::Result<u64> {
        // Does not block: the inode of an open file is in memory.
        Ok(self.file().metadata()?.len())
    }

    fn link_count(&self) -> io::Result<u64> {
        // Not `fstat`: once the modification time has been read, Linux 6.13 updates it with the next write, however soon that is.
        Ok(statx(self.file(), c"", AtFlags::EMPTY_PATH, StatxFlags::NLINK)?.stx_nlink.into())
    }

    async fn modified_ms(&self) -> io::Result<TimestampMs> {
        let metadata = self.file().metadata()?;
        Ok(metadata.mtime() * 1_000 + metadata.mtime_nsec() / 1_000_000)
    }

    async fn written_end(&self) -> io::Result<u64> {
        let file = self.0.ring.retry(async || self.file().try_clone()).await?;
        self.0.blocking.run(move || written_end(&file)).await?
    }
}

/// The end of the last extent with data, or the file's length if the file system does not support
/// `SEEK_DATA`.
fn written_end(file: &std::fs::File) -> io::Result<u64> {
    let len = file.metadata()?.len();
    let mut end = 0;
    while end < len {
        let data = match seek(file, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => break,
            Err(Errno::INVAL) => return Ok(len),
            found => found?,
        };
        end = seek(file, SeekFrom::Hole(data))?;
    }
    Ok(end)
}
