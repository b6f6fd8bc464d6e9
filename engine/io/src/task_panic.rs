//! Ends the process after a task has panicked.

use std::io::{self, Write};
use std::thread;

/// Exit status after a panic, the same as that of a Rust program whose main thread panics.
const PANIC_EXIT_CODE: i32 = 101;

/// Exits when dropped, so that the process ends even if logging the reason panics as well.
struct ExitOnDrop;

impl Drop for ExitOnDrop {
    fn drop(&mut self) {
        std::process::exit(PANIC_EXIT_CODE)
    }
}

/// Logs which shard panicked and exits. The panic hook has already printed the panic itself.
///
/// A shard that has lost a task may hold inconsistent state, so the broker must not continue; a
/// restart recovers from the write-ahead log.
pub(crate) fn exit_after_panic() -> ! {
    let exit = ExitOnDrop;
    let thread = thread::current();
    let name = thread.name().unwrap_or("unnamed thread");
    let message = "a task panicked; the broker stops because the shard's state may be inconsistent";
    tracing::error!(shard = name, "{message}");
    // Standard error may be closed.
    writeln!(io::stderr(), "{name}: {message}").ok();
    drop(exit);
    unreachable!("the process has exited")
}
