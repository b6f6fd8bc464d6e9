//! Direct writes and flushes with io_uring, or with threads where it is not available.
#![expect(unsafe_code, reason = "the kernel reads buffers while a submission is under way")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::Once;

use bytes::Bytes;
use io_uring::{IoUring, opcode, types};
use rustix::io::ReadWriteFlags;

use super::write_threads::{DiskOperation, WriteThreads};
use crate::terminal;

/// Sufficient for direct I/O on all common disks.
pub const ALIGN: usize = 4096;

pub struct AlignedBuffer(Bytes);

impl AlignedBuffer {
    /// `len` bytes that are not zero, because some layers optimize writes of zeros.
    pub fn new(len: usize) -> Self {
        let bytes: Bytes = (0..len + ALIGN).map(|at| (at * 31) as u8 | 1).collect();
        let start = bytes.as_ptr().align_offset(ALIGN);
        Self(bytes.slice(start..start + len))
    }
}

impl AsRef<[u8]> for AlignedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// Writes one buffer repeatedly to one file. Dropping it waits for all submitted operations.
pub enum DirectWriter<'b> {
    Ring(Box<RingWriter<'b>>),
    Threads(WriteThreads),
}

impl<'b> DirectWriter<'b> {
    /// `depth` is the maximum number of writes in flight.
    pub fn new(file: File, buffer: &'b AlignedBuffer, depth: u32) -> Self {
        static NOTE: Once = Once::new();
        match IoUring::new(depth.max(2)) {
            Ok(ring) => Self::Ring(Box::new(RingWriter { ring, file, buffer, in_flight: 0 })),
            Err(error) => {
                NOTE.call_once(|| {
                    terminal::print_error(&format!(
                        "note: measuring the disk with threads, which adds some latency, because io_uring is not available: {error}"
                    ));
                });
                Self::Threads(WriteThreads::new(file, buffer.0.clone()))
            }
        }
    }

    pub fn in_flight(&self) -> usize {
        match self {
            Self::Ring(ring) => ring.in_flight,
            Self::Threads(threads) => threads.in_flight(),
        }
    }

    /// `wait` returns `token` when the write has completed.
    pub fn write(&mut self, offset: u64, token: u64) -> io::Result<()> {
        self.submit(DiskOperation::Write { offset, flags: ReadWriteFlags::empty() }, token)
    }

    /// Writes and flushes in one operation.
    pub fn write_durably(&mut self, offset: u64, token: u64) -> io::Result<()> {
        self.submit(DiskOperation::Write { offset, flags: ReadWriteFlags::DSYNC }, token)
    }

    /// Flushes all writes that have completed.
    pub fn flush(&mut self, token: u64) -> io::Result<()> {
        self.submit(DiskOperation::Flush, token)
    }

    fn submit(&mut self, operation: DiskOperation, token: u64) -> io::Result<()> {
        match self {
            Self::Ring(ring) => ring.submit(operation, token),
            Self::Threads(threads) => threads.submit(operation, token),
        }
    }

    /// Waits for an operation and returns its token.
    pub fn wait(&mut self) -> io::Result<Option<u64>> {
        match self {
            Self::Ring(ring) => ring.wait(),
            Self::Threads(threads) => threads.wait().map(Some),
        }
    }
}

pub struct RingWriter<'b> {
    ring: IoUring,
    file: File,
    buffer: &'b AlignedBuffer,
    in_flight: usize,
}

impl RingWriter<'_> {
    fn submit(&mut self, operation: DiskOperation, token: u64) -> io::Result<()> {
        let (fd, bytes) = (types::Fd(self.file.as_raw_fd()), &self.buffer.0);
        let entry = match operation {
            DiskOperation::Write { offset, flags } => {
                opcode::Write::new(fd, bytes.as_ptr(), bytes.len() as u32)
                    .offset(offset)
                    .rw_flags(flags.bits().cast_signed())
                    .build()
            }
            DiskOperation::Flush => {
                opcode::Fsync::new(fd).flags(types::FsyncFlags::DATASYNC).build()
            }
        };
        let entry = &entry.user_data(token);
        // SAFETY: the buffer outlives this value, which waits for the kernel in `Drop`. The kernel only reads the
        // buffer, and the file stays open until then.
        let pushed = unsafe { self.ring.submission().push(entry) };
        pushed.map_err(io::Error::other)?;
        self.in_flight += 1;
        self.ring.submit().map(|_| ())
    }

    fn wait(&mut self) -> io::Result<Option<u64>> {
        self.ring.submit_and_wait(1)?;
        let Some(done) = self.ring.completion().next() else { return Ok(None) };
        self.in_flight -= 1;
        if done.result() < 0 {
            return Err(io::Error::from_raw_os_error(-done.result()));
        }
        Ok(Some(done.user_data()))
    }
}

impl Drop for RingWriter<'_> {
    fn drop(&mut self) {
        while self.in_flight > 0 {
            let waited = self.ring.submit_and_wait(1);
            if waited.is_err_and(|error| error.kind() != io::ErrorKind::Interrupted) {
                // The kernel may still read the buffer, so it must not be freed.
                std::process::abort();
            }
            self.in_flight -= self.ring.completion().count().min(self.in_flight);
        }
    }
}
