//! SIGINT and SIGTERM. As for a JVM, the exit code is 128 plus the number of the signal.

use std::io;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

/// The last signal, or 0.
static RECEIVED: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

/// With `ends_cleanly`, a signal only makes [`is_interrupted`] true. Otherwise it ends the process.
/// That needs a handler, too, because the first process of a container has no default actions.
pub(super) fn install(ends_cleanly: bool) -> io::Result<()> {
    for signal in [SIGINT, SIGTERM] {
        let exits = Arc::new(AtomicBool::new(!ends_cleanly));
        flag::register_conditional_shutdown(signal, 128 + signal, exits)?;
        flag::register_usize(signal, Arc::clone(&RECEIVED), signal as usize)?;
    }
    Ok(())
}

pub(super) fn is_interrupted() -> bool {
    exit_code().is_some()
}

/// `None` unless a signal has arrived.
pub(super) fn exit_code() -> Option<ExitCode> {
    let signal = RECEIVED.load(Ordering::Relaxed);
    (signal != 0).then(|| ExitCode::from(128 + signal as u8))
}
