//! Gives a socket references to pages instead of a copy. These are direct system calls, because io_uring splices only on its worker threads.

#![expect(unsafe_code, reason = "the kernel refers to the pages after the call")]

use std::cell::Cell;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::io::{Errno, ioctl_fionbio};
use rustix::pipe::{IoSliceRaw, PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with};

use crate::memory::spliceable;

/// The default of `fs.pipe-max-size`.
const PIPE_BYTES: usize = 1 << 20;

struct Pipe {
    reader: OwnedFd,
    writer: OwnedFd,
}

impl Pipe {
    fn new() -> io::Result<Self> {
        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
        fcntl_setpipe_size(&writer, PIPE_BYTES)?;
        Ok(Self { reader, writer })
    }
}

/// What a socket has taken.
#[derive(Default)]
pub(super) struct Spliced {
    pub count: usize,
    pub is_full: bool,
}

/// Keeps an empty pipe for all connections of a shard.
#[derive(Default)]
pub(super) struct Splicer {
    pipe: Cell<Option<Pipe>>,
    is_denied: Cell<bool>,
}

impl Splicer {
    /// Whether a sandbox or the limits of pipes rule splicing out.
    pub fn is_denied(&self) -> bool {
        self.is_denied.get()
    }

    /// Sends the beginning of a part without waiting, or nothing if it is not [spliceable](spliceable::contains).
    ///
    /// # Errors
    /// Nothing was sent. Besides the socket's errors, descriptors may be short, or a sandbox may deny `vmsplice`.
    pub fn send(&self, socket: BorrowedFd<'_>, part: &[u8]) -> io::Result<Spliced> {
        if !spliceable::contains(part) {
            return Ok(Spliced::default());
        }
        self.try_send(socket, part).inspect_err(|error| {
            if matches!(Errno::from_io_error(error), Some(Errno::PERM | Errno::NOSYS)) {
                tracing::info!(%error, "cannot splice: this shard copies cached records into sockets");
                self.is_denied.set(true);
            }
        })
    }

    fn try_send(&self, socket: BorrowedFd<'_>, part: &[u8]) -> io::Result<Spliced> {
        let pipe = self.pipe.take().map_or_else(Pipe::new, Ok)?;
        let (pages, flags) = ([IoSliceRaw::from_slice(part)], SpliceFlags::NONBLOCK);
        // SAFETY: the end for writing only reads the pages, and those of a spliceable block never change.
        let piped = unsafe { rustix::pipe::vmsplice(&pipe.writer, &pages, flags) }?;
        // The flag of the call applies only to the pipe. Operations of the ring expect a socket that blocks.
        ioctl_fionbio(socket, true)?;
        let sent = rustix::pipe::splice(&pipe.reader, None, socket, None, piped, flags);
        ioctl_fionbio(socket, false).expect("the same call has just succeeded");
        let count = if sent == Err(Errno::AGAIN) { 0 } else { sent? };
        // Closing the pipe is the cheapest way to empty it.
        self.pipe.set((count == piped).then_some(pipe));
        Ok(Spliced { count, is_full: count < piped })
    }
}
