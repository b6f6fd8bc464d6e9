//! Keeps a supervisor informed while a node starts.
//!
//! `systemctl start` returns only after `READY=1`. If the node waits for others, the operator needs that to go on and start them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use sd_notify::NotifyState;

use crate::controller::report::ControllerReport;
use crate::limits::WATCHDOG_INTERVAL_MS;
use crate::supervisor;

/// A node that returns to a working cluster finds the leader sooner, so a rolling restart still waits for its broker. Milliseconds.
const WITHOUT_QUORUM_MS: u64 = 5_000;

const WAITING: &str =
    "waiting for the controllers: start them, or see the log for those that are missing";

/// Sends notifications until it is dropped.
pub(super) struct StartProgress(Option<(Sender<()>, JoinHandle<()>)>);

impl StartProgress {
    /// Does nothing without a supervisor. `lacks_leader` is what the broker finds, which begins to look after its own controller.
    pub(super) fn report(
        controller: Option<Arc<ControllerReport>>,
        lacks_leader: Arc<AtomicBool>,
    ) -> Self {
        if std::env::var_os("NOTIFY_SOCKET").is_none() {
            return Self(None);
        }
        let (stop, stopped) = channel();
        let thread = thread::Builder::new().name("supervisor".into()).spawn(move || {
            let (interval, mut waited_ms) = (Duration::from_millis(WATCHDOG_INTERVAL_MS), 0);
            let mut has_status = false;
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                let is_waiting = lacks_leader.load(Ordering::Relaxed)
                    || controller.as_ref().is_some_and(|it| !it.has_quorum());
                waited_ms = if is_waiting { waited_ms + WATCHDOG_INTERVAL_MS } else { 0 };
                if waited_ms >= WITHOUT_QUORUM_MS && !std::mem::replace(&mut has_status, true) {
                    supervisor::notify(&[NotifyState::Status(WAITING), NotifyState::Ready]);
                }
                // The watchdog runs from the first `READY=1`, which may also be that of a single node before its promotion.
                if sd_notify::watchdog_enabled().is_some() {
                    supervisor::notify(&[NotifyState::Watchdog]);
                }
            }
            if has_status {
                supervisor::notify(&[NotifyState::Status("")]);
            }
        });
        let thread =
            thread.inspect_err(|error| tracing::warn!(%error, "cannot notify the supervisor"));
        Self(thread.ok().map(|thread| (stop, thread)))
    }
}

impl Drop for StartProgress {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}
