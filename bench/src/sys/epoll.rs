//! A level-triggered epoll set.
#![expect(unsafe_code, reason = "epoll has no safe interface in std")]

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

use super::syscall::check;

#[derive(Clone, Copy, Debug)]
pub struct PollEvent {
    /// The token passed to `Poll::add`.
    pub token: u64,
    /// Reading returns data, the end of the stream or an error. Otherwise the socket is writable.
    pub readable: bool,
}

pub struct Poll {
    epoll: OwnedFd,
    events: Vec<libc::epoll_event>,
}

impl Poll {
    /// `capacity` is the maximum number of events per `wait`.
    pub fn new(capacity: usize) -> io::Result<Self> {
        // SAFETY: takes no pointers; the result is checked before use.
        let raw = check(unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) })?;
        // SAFETY: `raw` was just returned by the kernel and has no other owner.
        let epoll = unsafe { OwnedFd::from_raw_fd(raw) };
        Ok(Self { epoll, events: vec![libc::epoll_event { events: 0, u64: 0 }; capacity.max(1)] })
    }

    /// Watches `socket` for reading, and with `write` also for writing.
    pub fn add(&self, socket: &impl AsRawFd, token: u64, write: bool) -> io::Result<()> {
        self.control(libc::EPOLL_CTL_ADD, socket.as_raw_fd(), token, write)
    }

    /// Changes whether `socket` is watched for writing.
    pub fn modify(&self, socket: &impl AsRawFd, token: u64, write: bool) -> io::Result<()> {
        self.control(libc::EPOLL_CTL_MOD, socket.as_raw_fd(), token, write)
    }

    fn control(&self, operation: i32, fd: RawFd, token: u64, write: bool) -> io::Result<()> {
        let interest = if write { libc::EPOLLIN | libc::EPOLLOUT } else { libc::EPOLLIN };
        let mut event = libc::epoll_event { events: interest as u32, u64: token };
        // SAFETY: `event` lives for the call, which copies it; both descriptors are open.
        check(unsafe { libc::epoll_ctl(self.epoll.as_raw_fd(), operation, fd, &raw mut event) })?;
        Ok(())
    }

    /// Waits for at most `timeout_ns` and appends the events to `ready`. Zero polls without waiting. A signal ends the
    /// wait early without events.
    pub fn wait(&mut self, timeout_ns: u64, ready: &mut Vec<PollEvent>) -> io::Result<()> {
        let timeout = libc::timespec {
            tv_sec: (timeout_ns / 1_000_000_000) as i64,
            tv_nsec: (timeout_ns % 1_000_000_000) as i64,
        };
        let capacity = i32::try_from(self.events.len()).unwrap_or(i32::MAX);
        // glibc has a function for this system call only since 2.35, and the packages need no more than 2.28.
        // SAFETY: `events` holds `capacity` entries and `timeout` lives for the call; no signal mask is given.
        let count = unsafe {
            libc::syscall(
                libc::SYS_epoll_pwait2,
                self.epoll.as_raw_fd(),
                self.events.as_mut_ptr(),
                capacity,
                &raw const timeout,
                std::ptr::null::<libc::sigset_t>(),
                0_usize,
            )
        };
        let count = match check(count as i32) {
            Ok(count) => count as usize,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
            Err(error) => return Err(error),
        };
        for event in self.events.iter().take(count) {
            let bits = event.events as i32;
            ready.push(PollEvent {
                token: event.u64,
                readable: bits & (libc::EPOLLIN | libc::EPOLLHUP | libc::EPOLLERR) != 0,
            });
        }
        Ok(())
    }
}
