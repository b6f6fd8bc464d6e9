//! Threads, locks and the clock. The console runs outside the shards, so it takes them from the operating system.
#![expect(clippy::disallowed_types, reason = "no shard takes these locks")]

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{io, thread};

pub(crate) use millrace_client::clock::now;

/// Added to the nice value of the process. A thread then gets a tenth of a core that it shares with a busy shard.
const NICE: i32 = 10;

/// A mutex that stays usable after a handler has panicked.
#[derive(Debug, Default)]
pub(crate) struct Lock<T>(Mutex<T>);

impl<T> Lock<T> {
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts a thread with a low priority. Nothing waits for it when the broker shuts down.
pub(crate) fn spawn(name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
    let run = move || {
        // On Linux, each thread has its own nice value, and the ID of the process names the main thread.
        let lowered = rustix::process::getpriority_process(Some(rustix::process::getpid()))
            .and_then(|nice| rustix::process::setpriority_process(None, nice + NICE));
        if let Err(error) = lowered {
            tracing::debug!(%error, "cannot lower the priority of a thread of the console");
        }
        work();
    };
    thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
}
