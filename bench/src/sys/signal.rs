//! Handles SIGINT and SIGTERM, and sends signals to brokers.
#![expect(unsafe_code, reason = "signal handlers have no safe interface in std or rustix")]

use std::io;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::process::{self, Pid};

use super::syscall::check;
use crate::clock::Clock;

/// Signals within this time after the first one are duplicates of it: `timeout` signals both the process and its group.
const DUPLICATE_WINDOW_MS: u64 = 1_000;
const NEVER: u64 = u64::MAX;

static CLOCK: LazyLock<Clock> = LazyLock::new(Clock::start);
/// The time of the first signal.
static INTERRUPTED_AT_MS: AtomicU64 = AtomicU64::new(NEVER);

extern "C" fn on_interrupt(signal: i32) {
    let now_ms = CLOCK.now_ns() / 1_000_000;
    let first_ms = INTERRUPTED_AT_MS.fetch_min(now_ms, Ordering::Relaxed);
    if signal == libc::SIGINT && now_ms.saturating_sub(first_ms) > DUPLICATE_WINDOW_MS {
        // SAFETY: takes no pointers, and is allowed in a signal handler.
        unsafe { libc::_exit(128 + signal) }
    }
}

/// The first SIGINT or SIGTERM makes `is_interrupted` return true, so that the run can end cleanly. Another SIGINT ends the
/// process, unless it is a duplicate.
pub fn install_signal_handlers() -> io::Result<()> {
    LazyLock::force(&CLOCK);
    for signal in [libc::SIGINT, libc::SIGTERM] {
        // SAFETY: an all-zero sigaction is a valid value to fill in.
        let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
        action.sa_sigaction = on_interrupt as *const () as usize;
        // SAFETY: the handler only reads the clock, updates an atomic and exits, which is allowed in a signal handler.
        check(unsafe { libc::sigaction(signal, &raw const action, std::ptr::null_mut()) })?;
    }
    Ok(())
}

pub fn is_interrupted() -> bool {
    INTERRUPTED_AT_MS.load(Ordering::Relaxed) != NEVER
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    Terminate,
    Kill,
    Stop,
    Continue,
}

pub fn send_signal(pid: u32, signal: Signal) -> io::Result<()> {
    let number = match signal {
        Signal::Terminate => process::Signal::TERM,
        Signal::Kill => process::Signal::KILL,
        Signal::Stop => process::Signal::STOP,
        Signal::Continue => process::Signal::CONT,
    };
    let pid = i32::try_from(pid).map_err(io::Error::other)?;
    let pid = Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(process::kill_process(pid, number)?)
}
