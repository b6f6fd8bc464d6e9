//! Operations on sockets, which wait until epoll reports that they can succeed.
//!
//! A socket is registered once, edge-triggered, and counts as ready until a transfer shows that it is not. A request and its response
//! therefore cost one `recv`, one `send`, and a share of an `epoll_wait`.

#![expect(unsafe_code, reason = "the kernel accesses the memory that operations refer to")]

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::io::Errno;

use super::system_calls::try_socket_operation;
use crate::ring::buffers::BufferRing;
use crate::ring::operation::{Completion, Completions, SocketOperation};
use crate::ring::wake::RingWaker;

/// Events taken with one system call at most.
const EVENTS_MAX: usize = 1024;
/// Longer timeouts may need `epoll_pwait2`, which old kernels and seccomp profiles lack.
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// The data of the waker's events, which is no descriptor.
const WAKER: u64 = u64::MAX;
/// A receive stops before the end of a stream, an error or urgent data, although the next one would not wait.
const BOUNDARIES: EventFlags =
    EventFlags::RDHUP.union(EventFlags::HUP).union(EventFlags::ERR).union(EventFlags::PRI);

#[derive(Debug, Clone, Copy)]
enum Direction {
    In,
    Out,
}

/// One direction of a socket.
struct Half {
    is_ready: bool,
    /// With its `user_data`.
    waiting: Option<(u64, SocketOperation)>,
}

struct Socket {
    /// By [`Direction`].
    halves: [Half; 2],
    is_registered: bool,
    /// Whether epoll has reported one of [`BOUNDARIES`].
    has_boundary: bool,
}

impl Default for Socket {
    /// A new socket usually has room to send, and nothing to receive.
    fn default() -> Self {
        let halves = [false, true].map(|is_ready| Half { is_ready, waiting: None });
        Self { halves, is_registered: false, has_boundary: false }
    }
}

/// The sockets of one shard.
pub(super) struct Sockets {
    epoll: OwnedFd,
    sockets: BTreeMap<RawFd, Socket>,
    /// Halves whose operation is new or has become ready, in that order.
    due: Vec<(RawFd, Direction)>,
    events: Vec<Event>,
}

impl Sockets {
    /// Each write to the eventfd of `waker` ends a wait. It is an edge, so the eventfd is never read.
    pub(super) fn new(waker: &RingWaker) -> io::Result<Self> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let flags = EventFlags::IN | EventFlags::ET;
        epoll::add(&epoll, waker.eventfd(), EventData::new_u64(WAKER), flags)?;
        let events = Vec::with_capacity(EVENTS_MAX);
        Ok(Self { epoll, sockets: BTreeMap::new(), due: Vec::new(), events })
    }

    /// # Safety
    /// See [`crate::ring::queues::Queues::push`].
    pub(super) unsafe fn push(&mut self, user_data: u64, fd: RawFd, operation: SocketOperation) {
        let direction = match operation {
            SocketOperation::Accept
            | SocketOperation::AwaitEvent
            | SocketOperation::Receive { .. }
            | SocketOperation::ReceiveProvided { .. } => Direction::In,
            SocketOperation::Connect { .. }
            | SocketOperation::Send { .. }
            | SocketOperation::SendMessage { .. } => Direction::Out,
        };
        let socket = self.sockets.entry(fd).or_default();
        let half = &mut socket.halves[direction as usize];
        let earlier = half.waiting.replace((user_data, operation));
        assert!(earlier.is_none(), "a socket has one operation in each direction");
        if half.is_ready || !socket.is_registered {
            self.due.push((fd, direction));
        }
    }

    pub(super) fn cancel(&mut self, user_data: u64, fd: RawFd, completions: &mut Completions) {
        let mut halves = self.sockets.get_mut(&fd).into_iter().flat_map(|one| &mut one.halves);
        let found = halves.find_map(|half| half.waiting.take_if(|(id, _)| *id == user_data));
        if let Some((_, operation)) = found {
            completions.push_back((user_data, Completion::new(-libc::ECANCELED)));
            self.end(fd, operation);
        }
    }

    pub(super) fn cancel_all(&mut self, completions: &mut Completions) {
        let halves = std::mem::take(&mut self.sockets).into_values().flat_map(|one| one.halves);
        let cancelled = Completion::new(-libc::ECANCELED);
        completions.extend(halves.filter_map(|half| Some((half.waiting?.0, cancelled))));
    }

    /// Must be called before a socket is closed, which also removes it from epoll.
    pub(super) fn forget(&mut self, fd: RawFd) {
        self.sockets.remove(&fd);
    }

    /// Forgets a descriptor that stays open.
    pub(super) fn detach(&mut self, fd: BorrowedFd<'_>) {
        // Fails if it has not been registered.
        epoll::delete(&self.epoll, fd).ok();
        self.forget(fd.as_raw_fd());
    }

    /// The backend does not learn when an eventfd is closed, so it knows one only while an operation waits for it.
    fn end(&mut self, fd: RawFd, operation: SocketOperation) {
        if matches!(operation, SocketOperation::AwaitEvent) {
            // SAFETY: the descriptor stays open until the completion has been taken.
            let eventfd = unsafe { BorrowedFd::borrow_raw(fd) };
            self.detach(eventfd);
        }
    }

    /// Tries all operations that can succeed.
    pub(super) fn transfer(&mut self, buffers: &BufferRing, completions: &mut Completions) {
        if self.due.is_empty() {
            return;
        }
        let mut due = std::mem::take(&mut self.due);
        for (fd, direction) in due.drain(..) {
            let Some(socket) = self.sockets.get_mut(&fd) else { continue };
            let Some((user_data, operation)) = socket.halves[direction as usize].waiting else {
                continue;
            };
            // SAFETY: the descriptor stays open while it has an operation.
            let borrowed = unsafe { BorrowedFd::borrow_raw(fd) };
            let mut completion = None;
            if socket.halves[direction as usize].is_ready {
                // SAFETY: operations get here through `push` only, whose callers guarantee it.
                completion = unsafe { try_socket_operation(borrowed, operation, buffers) };
                socket.halves[direction as usize].is_ready = completion
                    .is_some_and(|done| socket.has_boundary || !has_emptied(operation, done));
            }
            if completion.is_none() && !socket.is_registered {
                let registered = register(self.epoll.as_fd(), borrowed, fd, operation);
                socket.is_registered = registered.is_ok();
                completion = registered.err().map(|error| Completion::new(-error.raw_os_error()));
            }
            if let Some(completion) = completion {
                socket.halves[direction as usize].waiting = None;
                completions.push_back((user_data, completion));
                self.end(fd, operation);
            }
        }
        self.due = due;
    }

    /// Waits for events, for `timeout` rounded up to milliseconds.
    pub(super) fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let timeout = timeout.map(|timeout| Timespec::try_from(timeout.min(TIMEOUT_MAX)));
        let timeout = timeout.transpose().map_err(io::Error::other)?;
        match epoll::wait(&self.epoll, spare_capacity(&mut self.events), timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        for Event { flags, data, .. } in self.events.drain(..) {
            let Ok(fd) = RawFd::try_from(data.u64()) else { continue };
            let Some(socket) = self.sockets.get_mut(&fd) else { continue };
            socket.has_boundary |= flags.intersects(BOUNDARIES);
            for (direction, flag) in
                [(Direction::In, EventFlags::IN), (Direction::Out, EventFlags::OUT)]
            {
                let half = &mut socket.halves[direction as usize];
                if flags.intersects(flag | BOUNDARIES) {
                    half.is_ready = true;
                    self.due.extend(half.waiting.map(|_| (fd, direction)));
                }
            }
        }
        Ok(())
    }
}

/// Whether a receive got less than it asked for. That saves the call that would fail with `EAGAIN`.
fn has_emptied(operation: SocketOperation, completion: Completion) -> bool {
    matches!(operation, SocketOperation::Receive { .. } | SocketOperation::ReceiveProvided { .. })
        && completion.result > 0
        && !completion.has_more
}

/// Adds a socket before its first operation waits. epoll reports it at once if it is ready.
fn register(
    epoll: BorrowedFd<'_>,
    socket: BorrowedFd<'_>,
    number: RawFd,
    operation: SocketOperation,
) -> Result<(), Errno> {
    if matches!(operation, SocketOperation::Accept) {
        rustix::io::ioctl_fionbio(socket, true)?;
    }
    let flags = EventFlags::IN | EventFlags::OUT | EventFlags::ET | BOUNDARIES;
    let data = EventData::new_u64(number.unsigned_abs().into());
    match epoll::add(epoll, socket, data, flags) {
        // `fs.epoll.max_user_watches` limits kernel memory. Callers would take this error for a full disk.
        Err(Errno::NOSPC) => Err(Errno::NOMEM),
        added => added,
    }
}
