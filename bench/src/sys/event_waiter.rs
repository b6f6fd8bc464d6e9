//! Sleeps until an eventfd is written to, as a shard does.
#![expect(unsafe_code, reason = "the kernel writes to a buffer while a submission is under way")]

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::sync::atomic::AtomicU64;

use io_uring::{IoUring, opcode, types};

/// Receives the counters, which nothing uses. It outlives a read that a failure has left in flight.
static COUNTER: AtomicU64 = AtomicU64::new(0);

/// Must stay on the thread that has created it.
pub struct EventWaiter<'e> {
    eventfd: &'e File,
    /// `None` where io_uring is denied or older than Linux 6.1.
    ring: Option<IoUring>,
}

impl<'e> EventWaiter<'e> {
    pub fn new(eventfd: &'e File) -> Self {
        let ring = IoUring::builder().setup_single_issuer().setup_defer_taskrun().build(2);
        Self { eventfd, ring: ring.ok() }
    }

    pub fn wait(&mut self) -> io::Result<()> {
        let Some(ring) = &mut self.ring else { return self.eventfd.read_exact(&mut [0; 8]) };
        let read =
            opcode::Read::new(types::Fd(self.eventfd.as_raw_fd()), COUNTER.as_ptr().cast(), 8);
        // SAFETY: the buffer is static, has 8 bytes, and is accessed only by the kernel.
        unsafe { ring.submission().push(&read.build()) }.map_err(io::Error::other)?;
        loop {
            match ring.submit_and_wait(1) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
            match ring.completion().next().map(|completion| completion.result()) {
                Some(code @ ..0) => return Err(io::Error::from_raw_os_error(-code)),
                Some(_) => return Ok(()),
                None => {}
            }
        }
    }
}
