//! Direct writes and flushes with io_uring.
#![expect(unsafe_code, reason = "the kernel reads buffers while a submission is under way")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use io_uring::{IoUring, opcode, types};

/// Sufficient for direct I/O on all common disks.
pub const ALIGN: usize = 4096;

pub struct AlignedBuffer {
    bytes: Vec<u8>,
    start: usize,
    len: usize,
}

impl AlignedBuffer {
    /// `len` bytes that are not zero, because some layers optimize writes of zeros.
    pub fn new(len: usize) -> Self {
        let bytes: Vec<u8> = (0..len + ALIGN).map(|at| (at * 31) as u8 | 1).collect();
        let start = bytes.as_ptr().align_offset(ALIGN);
        Self { bytes, start, len }
    }

    fn as_ptr(&self) -> *const u8 {
        self.bytes[self.start..self.start + self.len].as_ptr()
    }
}

/// Writes one buffer repeatedly to one file. Dropping it waits for all submitted operations.
pub struct DirectWriter<'b> {
    ring: IoUring,
    file: File,
    buffer: &'b AlignedBuffer,
    in_flight: usize,
}

impl<'b> DirectWriter<'b> {
    /// `depth` is the maximum number of writes in flight.
    pub fn new(file: File, buffer: &'b AlignedBuffer, depth: u32) -> io::Result<Self> {
        Ok(Self { ring: IoUring::new(depth.max(2))?, file, buffer, in_flight: 0 })
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// `wait` returns `token` when the write has completed.
    pub fn write(&mut self, offset: u64, token: u64) -> io::Result<()> {
        self.write_with_flags(offset, token, 0)
    }

    /// Writes and flushes in one operation.
    pub fn write_durably(&mut self, offset: u64, token: u64) -> io::Result<()> {
        self.write_with_flags(offset, token, libc::RWF_DSYNC)
    }

    fn write_with_flags(&mut self, offset: u64, token: u64, flags: i32) -> io::Result<()> {
        let fd = types::Fd(self.file.as_raw_fd());
        let entry = opcode::Write::new(fd, self.buffer.as_ptr(), self.buffer.len as u32)
            .offset(offset)
            .rw_flags(flags)
            .build();
        self.submit(&entry.user_data(token))
    }

    /// Flushes all writes that have completed.
    pub fn flush(&mut self, token: u64) -> io::Result<()> {
        let fd = types::Fd(self.file.as_raw_fd());
        let entry = opcode::Fsync::new(fd).flags(types::FsyncFlags::DATASYNC).build();
        self.submit(&entry.user_data(token))
    }

    fn submit(&mut self, entry: &io_uring::squeue::Entry) -> io::Result<()> {
        // SAFETY: the buffer outlives this value, which waits for the kernel in `Drop`. The kernel only reads the
        // buffer, and the file stays open until then.
        let pushed = unsafe { self.ring.submission().push(entry) };
        pushed.map_err(io::Error::other)?;
        self.in_flight += 1;
        self.ring.submit().map(|_| ())
    }

    /// Waits for an operation and returns its token.
    pub fn wait(&mut self) -> io::Result<Option<u64>> {
        self.ring.submit_and_wait(1)?;
        let Some(done) = self.ring.completion().next() else { return Ok(None) };
        self.in_flight -= 1;
        if done.result() < 0 {
            return Err(io::Error::from_raw_os_error(-done.result()));
        }
        Ok(Some(done.user_data()))
    }
}

impl Drop for DirectWriter<'_> {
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
