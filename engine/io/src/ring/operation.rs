//! The operations that a backend executes, and their results.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use crate::shortage::Shortage;

/// `user_data` of operations whose completions are ignored.
pub(super) const DETACHED: u64 = u64::MAX;

/// A system call, without the descriptor that it applies to. Paths are relative to the working directory.
#[derive(Debug, Clone, Copy)]
pub(super) enum Operation {
    File(FileOperation),
    Socket(SocketOperation),
}

/// An operation that may wait for the disk.
#[derive(Debug, Clone, Copy)]
pub(super) enum FileOperation {
    Read {
        buffer: *mut u8,
        len: u32,
        offset: u64,
    },
    /// Saves io_uring from copying an array.
    Write {
        buffer: *const u8,
        len: u32,
        options: WriteOptions,
    },
    WriteVectored {
        iovecs: *const libc::iovec,
        count: u32,
        options: WriteOptions,
    },
    Sync,
    SyncData,
    /// Drops the clean pages of the file from the page cache.
    DropCache,
    Allocate {
        len: u64,
    },
    Truncate {
        len: u64,
    },
    Open {
        path: *const libc::c_char,
        flags: i32,
        mode: libc::mode_t,
    },
    CreateDir {
        path: *const libc::c_char,
        mode: libc::mode_t,
    },
    Unlink {
        path: *const libc::c_char,
    },
    Rename {
        from: *const libc::c_char,
        to: *const libc::c_char,
    },
}

/// Where and how to write.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct WriteOptions {
    pub offset: u64,
    /// Whether the bytes are flushed, too (`RWF_DSYNC`).
    pub is_durable: bool,
    /// Whether the write must not wait for other operations of the shard.
    pub is_urgent: bool,
}

/// An operation that may wait for a peer forever. Transfers may be short. A descriptor has at most one operation in each direction.
#[derive(Debug, Clone, Copy)]
pub(super) enum SocketOperation {
    Accept,
    Connect {
        address: *const libc::sockaddr,
        len: libc::socklen_t,
    },
    /// Receives into one of the shard's receive buffers, or fails with `ENOBUFS`. `expects_data` is false if the socket was empty.
    ReceiveProvided {
        len_max: u32,
        expects_data: bool,
    },
    /// `wait_all` asks to complete only when the buffer is full.
    Receive {
        buffer: *mut u8,
        len: u32,
        expects_data: bool,
        wait_all: bool,
    },
    Send {
        buffer: *const u8,
        len: u32,
    },
    SendMessage {
        message: *const libc::msghdr,
    },
    /// Waits until an eventfd has been written to.
    AwaitEvent,
}

impl From<FileOperation> for Operation {
    fn from(operation: FileOperation) -> Self {
        Self::File(operation)
    }
}

impl From<SocketOperation> for Operation {
    fn from(operation: SocketOperation) -> Self {
        Self::Socket(operation)
    }
}

/// When a descriptor is closed after its last use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Close {
    /// For listeners, which accept connections until then.
    Immediately,
    /// With the shard's next system call at the latest. For connections, directories, and small files that are only read.
    Soon,
    /// On another thread. The last close of a removed file frees its blocks, which takes long for a large one.
    InBackground,
}

/// How long a backend waits for a completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitMode {
    NoWait,
    Timeout(Duration),
    /// Like `Timeout`, but only many completions need to end the wait early.
    Pause(Duration),
    Forever,
}

/// Completions with their `user_data`, oldest first.
pub(super) type Completions = VecDeque<(u64, Completion)>;

/// The result of an operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Completion {
    /// The return value of the corresponding system call, or a negated error number.
    pub result: i32,
    /// The receive buffer that has the data.
    pub buffer: Option<u16>,
    /// Whether a receive may have left data in the socket.
    pub has_more: bool,
}

impl Completion {
    pub(super) const fn new(result: i32) -> Self {
        Self { result, buffer: None, has_more: false }
    }

    /// The result as a number of bytes.
    pub(super) fn count(self) -> io::Result<usize> {
        usize::try_from(self.result).map_err(|_| io::Error::from_raw_os_error(-self.result))
    }

    /// The result of an operation that returns nothing but an error.
    pub(super) fn unit(self) -> io::Result<()> {
        self.count().map(drop)
    }

    /// The resource for lack of which the operation has failed.
    pub(super) fn shortage(self) -> Option<Shortage> {
        Shortage::of(&self.count().err()?)
    }

    /// Whether the operation was interrupted and has to be submitted again.
    pub(super) fn is_retry(self) -> bool {
        self.result == -libc::EINTR || self.result == -libc::EAGAIN
    }
}
