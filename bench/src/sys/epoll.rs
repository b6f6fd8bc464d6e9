//! A level-triggered epoll set.
#![expect(unsafe_code, reason = "rustix rounds the timeout of epoll up to milliseconds")]

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};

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
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        Ok(Self { epoll, events: vec![libc::epoll_event { events: 0, u64: 0 }; capacity.max(1)] })
    }

    /// Watches `socket` for reading, and with `write` also for writing.
    pub fn add(&self, socket: &impl AsFd, token: u64, write: bool) -> io::Result<()> {
        Ok(epoll::add(&self.epoll, socket, EventData::new_u64(token), interest(write))?)
    }

    /// Changes whether `socket` is watched for writing.
    pub fn modify(&self, socket: &impl AsFd, token: u64, write: bool) -> io::Result<()> {
        Ok(epoll::modify(&self.epoll, socket, EventData::new_u64(token), interest(write))?)
    }

    /// Waits for at most `timeout_ns` and appends the events to `ready`. Zero polls without waiting. A signal ends the
    /// wait early without events.
    pub fn wait(&mut self, timeout_ns: u64, ready: &mut Vec<PollEvent>) -> io::Result<()> {
        let timeout = libc::timespec {
            tv_sec: (timeout_ns / 1_000_000_000) as i64,
            tv_nsec: (timeout_ns % 1_000_000_000) as i64,
        };
        let capacity = i32::try_from(self.events.len()).unwrap_or(i32::MAX);
        // The feature of rustix that selects this system call would also apply to the broker, which runs on older kernels.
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

fn interest(write: bool) -> EventFlags {
    if write { EventFlags::IN | EventFlags::OUT } else { EventFlags::IN }
}
