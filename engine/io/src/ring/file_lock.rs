//! An exclusive lock on a file that lasts until all I/O of its process has ended.
//!
//! The kernel releases an ordinary `fcntl` lock when the process exits, although its io_uring operations may still be in flight. So the
//! lock has two parts, and either one excludes Kafka, which locks the whole file:
//! * The first byte has an ordinary lock. It shows that the process exists, and which one it is.
//! * The rest has an open file description lock, which lasts as long as any reference to the open file. An io_uring in which the file is
//!   registered keeps a reference until its last operation has completed ([`super::Ring::hold_files`]).
//!
//! The file threads of the epoll backend share the descriptors of the process, so both parts last until the last of them has ended.

#![expect(unsafe_code, reason = "rustix has no open file description locks")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// Start and length of the two parts. A length of 0 has no end.
const PROCESS_RANGE: (libc::off_t, libc::off_t) = (0, 1);
const IO_RANGE: (libc::off_t, libc::off_t) = (1, 0);

/// The result of an attempt to lock a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockAttempt {
    /// This process holds the lock.
    Acquired,
    /// Another process holds it and is running.
    InUse,
    /// Its holder has ended or has been killed, and the kernel still completes its operations.
    Draining,
}

/// Tries to lock a file that is open for writing. Does not wait.
pub fn try_lock(file: &File) -> io::Result<LockAttempt> {
    let attempt = try_lock_once(file)?;
    // The holder may have exited while it was examined.
    if attempt == LockAttempt::InUse { try_lock_once(file) } else { Ok(attempt) }
}

fn try_lock_once(file: &File) -> io::Result<LockAttempt> {
    let locked = fcntl(file, libc::F_OFD_SETLK, IO_RANGE)
        .and_then(|_| fcntl(file, libc::F_SETLK, PROCESS_RANGE));
    match locked {
        Ok(_) => return Ok(LockAttempt::Acquired),
        Err(error) if matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::EACCES)) => {}
        Err(error) => return Err(error),
    }
    let holder = fcntl(file, libc::F_OFD_GETLK, PROCESS_RANGE)?;
    Ok(if i32::from(holder.l_type) == libc::F_UNLCK || is_killed(holder.l_pid) {
        LockAttempt::Draining
    } else if u32::try_from(holder.l_pid) == Ok(std::process::id()) {
        LockAttempt::Acquired
    } else {
        LockAttempt::InUse
    })
}

/// Sets or tests a write lock.
fn fcntl(
    file: &File,
    command: libc::c_int,
    (l_start, l_len): (libc::off_t, libc::off_t),
) -> io::Result<libc::flock> {
    let (l_type, l_whence) = (libc::F_WRLCK as libc::c_short, libc::SEEK_SET as libc::c_short);
    let mut lock = libc::flock { l_type, l_whence, l_start, l_len, l_pid: 0 };
    // SAFETY: these commands take a pointer to a `flock`, which they use only during the call.
    let result = unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(lock) }
}

/// Whether a process has received SIGKILL. It exists until all of its threads have returned from their disk operations.
fn is_killed(pid: libc::pid_t) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let masks = status
        .lines()
        .filter_map(|line| line.strip_prefix("ShdPnd:").or_else(|| line.strip_prefix("SigPnd:")));
    let mut pending = masks.filter_map(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    pending.any(|signals| signals & 1 << (libc::SIGKILL - 1) != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn killed_process_is_distinguished_from_a_running_one() {
        let mut child = std::process::Command::new("sleep").arg("600").spawn().unwrap();
        let pid = libc::pid_t::try_from(child.id()).unwrap();
        let before = is_killed(pid);
        child.kill().unwrap();
        let after = is_killed(pid);
        child.wait().unwrap();
        assert_eq!((before, after), (false, true));
    }
}
