//! CPU time, context switches and memory of this process and its children.
#![expect(unsafe_code, reason = "getrusage has no safe interface in std or rustix")]

use std::io;

use super::syscall::check;

#[derive(Clone, Copy, Debug, Default)]
pub struct Rusage {
    /// User and system time.
    pub cpu_us: u64,
    pub context_switches: u64,
    pub rss_max_bytes: u64,
}

pub fn process_usage() -> io::Result<Rusage> {
    getrusage(libc::RUSAGE_SELF)
}

pub fn thread_usage() -> io::Result<Rusage> {
    getrusage(libc::RUSAGE_THREAD)
}

/// Sums over all child processes that have ended.
pub fn children_usage() -> io::Result<Rusage> {
    getrusage(libc::RUSAGE_CHILDREN)
}

fn getrusage(who: i32) -> io::Result<Rusage> {
    // SAFETY: an all-zero rusage is a valid value.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: `usage` lives for the call.
    check(unsafe { libc::getrusage(who, &raw mut usage) })?;
    let micros = |time: libc::timeval| time.tv_sec as u64 * 1_000_000 + time.tv_usec as u64;
    Ok(Rusage {
        cpu_us: micros(usage.ru_utime) + micros(usage.ru_stime),
        context_switches: (usage.ru_nvcsw + usage.ru_nivcsw) as u64,
        rss_max_bytes: usage.ru_maxrss as u64 * 1024,
    })
}
