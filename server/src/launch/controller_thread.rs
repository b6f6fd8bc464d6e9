//! The thread of a controller. It has its own ring, so that the load of a broker in the same process does not delay it.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;

use millrace_io::backend::Backend;
use millrace_io::ring::RingOptions;
use millrace_io::runtime::{Runtime, ShardSpec};
use millrace_io::{Env, Wake};

use super::controller_server::ControllerTemplate;
use super::termination::TerminationSignals;
use super::{LaunchError, engine_error};
use crate::controller::report::ControllerReport;
use crate::limits::QUORUM_CHECK_INTERVAL_MS;

const RING: RingOptions = RingOptions {
    entries: 128,
    receive_buffers: 32,
    receive_buffer_bytes: 16 * 1024,
    shards_per_disk: 1,
};
/// The free memory that the thread keeps for reuse. Bytes.
const POOL_BYTES: usize = 2 << 20;

/// A running controller, as the main thread sees it.
pub(super) struct ControllerThread {
    pub(super) report: Arc<ControllerReport>,
    runtime: Runtime,
    waker: Arc<dyn Wake>,
    /// Whether the thread has been woken and has not noticed yet.
    is_woken: Arc<AtomicBool>,
}

impl ControllerThread {
    /// Returns when the controller accepts connections.
    #[inline]
    pub(super) fn start(
        template: ControllerTemplate,
        backend: Backend,
        lock_files: Vec<Arc<OwnedFd>>,
    ) -> Result<Self, LaunchError> {
        let mut spec = ShardSpec::new(0, None).map_err(engine_error)?;
        spec.thread_name = "controller".to_owned();
        (spec.backend, spec.ring, spec.pool_bytes_max) = (backend, RING, POOL_BYTES);
        spec.lock_files = lock_files;
        let (report, waker) = (Arc::clone(&template.report), spec.waker());
        let is_woken = Arc::new(AtomicBool::new(false));
        let (started, result) = channel();
        let (own_report, own_is_woken) = (Arc::clone(&report), Arc::clone(&is_woken));
        let main = async move |env: Env| {
            let settings = template.quorum_settings();
            let running = match template.start(env.clone(), settings).await {
                Ok(running) => running,
                Err(error) => return drop(started.send(Err(error))),
            };
            drop(started.send(Ok(())));
            while !own_report.is_stopping.load(Ordering::SeqCst) {
                env.notified().await;
                own_is_woken.store(false, Ordering::SeqCst);
            }
            running.stop().await;
        };
        let runtime = Runtime::start(vec![(spec, main)]).map_err(engine_error)?;
        match result.recv().unwrap_or(Err(LaunchError::ShardExited)) {
            Ok(()) => Ok(Self { report, runtime, waker, is_woken }),
            Err(error) => {
                runtime.join();
                Err(error)
            }
        }
    }

    /// Waits until the controller belongs to a cluster. Returns `None` after a signal or a failure.
    pub(super) fn await_cluster_id(&self, termination: &TerminationSignals) -> Option<String> {
        while !termination.is_received() && self.report.failure().is_none() {
            if let Some(id) = self.report.cluster_id() {
                return Some(id.to_owned());
            }
            std::thread::park_timeout(Duration::from_millis(QUORUM_CHECK_INTERVAL_MS));
        }
        None
    }

    /// Wakes the thread. Returns whether it has failed to notice the last time.
    pub(super) fn poke(&self) -> bool {
        let is_unresponsive = self.is_woken.swap(true, Ordering::SeqCst);
        self.waker.wake();
        is_unresponsive
    }

    /// Stops the controller. The error is the failure that had stopped it before.
    pub(super) fn stop(self) -> Result<(), LaunchError> {
        let failure = self.report.failure().map(str::to_owned);
        self.report.is_stopping.store(true, Ordering::SeqCst);
        self.waker.wake();
        self.runtime.join();
        failure.map_or(Ok(()), |failure| Err(LaunchError::Controller(failure)))
    }
}
