//! Waiting for file descriptors, memory and threads.
//!
//! A system call that fails for lack of these says nothing about the disk, and has had no effect that repeating it could harm. Both
//! backends of [`Env`](super::Env) therefore wait and repeat it, so that to storage jobs a shortage looks like a slow disk. Flushes
//! are the exception: they are never repeated, whatever their error.

use std::cell::{Cell, RefCell};
use std::io;

use millrace_formats::types::Nanos;

use super::timers::{Sleep, TimerDriver};

/// The longest pause between two attempts. The first one is 1 ms, because files are closed in the background.
const PAUSE_MS_MAX: u64 = 100;
/// An operation that has waited for this long counts as stalled.
const STALLED_MS: u64 = 1_000;
/// The shortest time between two warnings of a shard.
const WARNING_INTERVAL_MS: u64 = 10_000;

/// A resource that the operating system has refused. Its message names the limit and the remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Shortage {
    /// `EMFILE`.
    #[error(
        "the process has reached its limit of open files (RLIMIT_NOFILE): raise it with ulimit -n, or LimitNOFILE for systemd"
    )]
    ProcessFiles,
    /// `ENFILE`.
    #[error("the system has reached its limit of open files: raise it with sysctl fs.file-max")]
    SystemFiles,
    /// `ENOMEM` and `ENOBUFS`.
    #[error(
        "the kernel is out of memory or locked memory: lower millrace.memory.bytes, or raise the memory limit of the container \
         or service, or RLIMIT_MEMLOCK (ulimit -l, or LimitMEMLOCK for systemd)"
    )]
    Memory,
    /// `EAGAIN`.
    #[error(
        "the process has reached its limit of threads (RLIMIT_NPROC or pids.max): raise it with ulimit -u, or TasksMax for systemd"
    )]
    Threads,
}

impl Shortage {
    /// The shortage that caused an error, if one did.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Self> {
        match error.raw_os_error()? {
            libc::EMFILE => Some(Self::ProcessFiles),
            libc::ENFILE => Some(Self::SystemFiles),
            libc::ENOMEM | libc::ENOBUFS => Some(Self::Memory),
            libc::EAGAIN => Some(Self::Threads),
            _ => None,
        }
    }
}

/// What the operator has to do about a log directory that went offline with this error message.
///
/// A flush that fails for lack of memory takes it offline too: the kernel may have dropped the pages that it could not write, so a
/// second flush would prove nothing.
pub fn remedy_for(message: &str) -> String {
    match message.contains(&io::Error::from_raw_os_error(libc::ENOMEM).to_string()) {
        true => format!("the disk need not be faulty, but {}", Shortage::Memory),
        false => "repair the disk".to_owned(),
    }
}

/// The operations of one shard that wait for a resource.
#[derive(Default)]
pub struct Shortages {
    close_idle_files: RefCell<Option<Box<dyn Fn()>>>,
    waits: Cell<u64>,
    stalled: Cell<usize>,
    last_warning: Cell<Option<Nanos>>,
}

impl Shortages {
    /// Sets what is called when there is no descriptor left.
    pub fn on_lack_of_descriptors(&self, close_idle_files: impl Fn() + 'static) {
        *self.close_idle_files.borrow_mut() = Some(Box::new(close_idle_files));
    }

    /// How many operations have had to wait since the start.
    #[must_use]
    pub fn waits(&self) -> u64 {
        self.waits.get()
    }

    /// Whether an operation has been waiting for a second or longer.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.stalled.get() > 0
    }

    /// Repeats an operation until it succeeds, or fails for another reason than a shortage or a signal.
    pub(super) async fn retry<T>(
        &self,
        clock: &(impl TimerDriver + Clone + Unpin),
        mut operation: impl AsyncFnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        let mut backoff = self.backoff();
        loop {
            let result = operation().await;
            if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted) {
                continue;
            }
            match result.as_ref().err().and_then(Shortage::of) {
                Some(shortage) => Box::pin(backoff.wait(clock, shortage)).await,
                None => return result,
            }
        }
    }

    /// The pauses of one operation that has its own loop.
    pub(super) const fn backoff(&self) -> Backoff<'_> {
        Backoff { shortages: self, waited_ms: 0 }
    }

    fn report(&self, now: Nanos, shortage: Shortage) {
        if self.last_warning.get().is_none_or(|last| now.ms_since(last) >= WARNING_INTERVAL_MS) {
            self.last_warning.set(Some(now));
            tracing::warn!("storage waits and continues by itself, because {shortage}");
        }
        if matches!(shortage, Shortage::ProcessFiles | Shortage::SystemFiles)
            && let Some(close_idle_files) = &*self.close_idle_files.borrow()
        {
            close_idle_files();
        }
    }
}

/// The pauses between the attempts of one operation.
pub(super) struct Backoff<'a> {
    shortages: &'a Shortages,
    waited_ms: u64,
}

impl Backoff<'_> {
    /// Waits until the next attempt is due.
    pub(super) async fn wait(
        &mut self,
        clock: &(impl TimerDriver + Clone + Unpin),
        shortage: Shortage,
    ) {
        let (shortages, before) = (self.shortages, self.waited_ms);
        shortages.waits.update(|waits| waits + u64::from(before == 0));
        shortages.report(clock.now(), shortage);
        let pause_ms = before.clamp(1, PAUSE_MS_MAX);
        Sleep::new(clock.clone(), clock.now().plus_ms(pause_ms)).await;
        self.waited_ms += pause_ms;
        if before < STALLED_MS && self.waited_ms >= STALLED_MS {
            shortages.stalled.update(|stalled| stalled + 1);
        }
    }
}

impl Drop for Backoff<'_> {
    fn drop(&mut self) {
        if self.waited_ms >= STALLED_MS {
            self.shortages.stalled.update(|stalled| stalled - 1);
        }
    }
}

/// Whether an operation failed because the system lacked memory or file descriptors, which says nothing about the disk.
pub fn lacks_resources(error: &io::Error) -> bool {
    Shortage::of(error).is_some() || error.kind() == io::ErrorKind::Interrupted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_without_memory_names_the_limit_instead_of_the_disk() {
        let remedy =
            |code| remedy_for(&format!("flush /a: {}", io::Error::from_raw_os_error(code)));
        assert_eq!(remedy(libc::EIO), "repair the disk");
        assert!(remedy(libc::ENOMEM).contains("millrace.memory.bytes"));
    }
}
