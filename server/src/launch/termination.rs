//! The signals that shut the broker down: SIGINT and SIGTERM.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use std::{io, thread};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use signal_hook::iterator::Signals;

/// Signals within this time after the first one are duplicates of it. Wrappers such as `timeout` forward a signal that the broker
/// also receives as a member of their process group, and the kernel does not deliver pending signals in the order of their arrival.
const DUPLICATE_WINDOW: Duration = Duration::from_secs(1);

/// The exit status with which shells report SIGINT.
const INTERRUPTED_STATUS: i32 = 128 + SIGINT;

/// Receives the first termination signal.
#[derive(Debug)]
pub(super) struct TerminationSignals {
    is_received: Arc<AtomicBool>,
    name: Receiver<&'static str>,
}

impl TerminationSignals {
    /// Installs the handlers. The first signal ends [`Self::wait`]. After [`DUPLICATE_WINDOW`], SIGINT ends the process immediately.
    /// SIGTERM never does.
    pub(super) fn install() -> io::Result<Self> {
        let mut signals = Signals::new([SIGINT, SIGTERM])?;
        let can_force_exit = Arc::new(AtomicBool::new(false));
        flag::register_conditional_shutdown(
            SIGINT,
            INTERRUPTED_STATUS,
            Arc::clone(&can_force_exit),
        )?;
        let (sender, name) = channel();
        let is_received = Arc::new(AtomicBool::new(false));
        let termination = Self { is_received: Arc::clone(&is_received), name };
        // The main thread cannot do this, because it may be waiting for a stuck shard.
        thread::Builder::new().name("signals".into()).spawn(move || {
            let is_interrupt = signals.forever().next() == Some(SIGINT);
            is_received.store(true, Ordering::SeqCst);
            // The receiver is gone if the broker is already stopping after an error.
            sender.send(if is_interrupt { "SIGINT" } else { "SIGTERM" }).ok();
            #[expect(clippy::disallowed_methods, reason = "this thread is not a shard")]
            thread::sleep(DUPLICATE_WINDOW);
            can_force_exit.store(true, Ordering::SeqCst);
            tracing::info!("still shutting down; Ctrl-C (SIGINT) now ends the process immediately");
        })?;
        Ok(termination)
    }

    /// Whether there was a signal.
    pub(super) fn is_received(&self) -> bool {
        self.is_received.load(Ordering::SeqCst)
    }

    /// Returns the name of the first signal, once, or `None` after `timeout`.
    pub(super) fn wait(&self, timeout: Duration) -> Option<&'static str> {
        self.name.recv_timeout(timeout).ok()
    }
}
