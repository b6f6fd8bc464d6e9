//! Disconnects a client that stops in the middle of a request while others wait for its memory.

use std::cell::RefCell;

use millrace_io::Env;
use millrace_io::event::Event;
use millrace_io::network::StreamSocket;

use super::disconnect::CloseReason;
use crate::limits::{SENDER_STALL_TIMEOUT_MS, STALL_CHECK_INTERVAL_MS, STALL_PROGRESS_BYTES_MIN};
use crate::memory_budget::MemoryBudget;

#[derive(Default)]
pub(super) struct SenderWatch {
    /// Set while a frame holds memory and waits for nothing but the client.
    frame: RefCell<Option<AwaitedFrame>>,
    started: Event,
}

struct AwaitedFrame {
    budget: MemoryBudget,
    /// The number of arrived bytes that counts as progress.
    expected_bytes: u64,
    /// Checks are counted instead of time, so that a shard that is late does not blame the client.
    checks_without_progress: u64,
}

impl SenderWatch {
    /// The frame has got memory from `budget`.
    pub(super) fn start(&self, budget: MemoryBudget) {
        let frame = AwaitedFrame { budget, expected_bytes: 0, checks_without_progress: 0 };
        self.frame.replace(Some(frame));
        self.started.raise();
    }

    /// The frame is complete, or waits for more memory.
    pub(super) fn stop(&self) {
        self.frame.take();
    }

    /// Returns when the connection must be closed.
    pub(super) async fn run(&self, env: &Env, stream: &impl StreamSocket) -> CloseReason {
        loop {
            if self.frame.borrow().is_none() {
                self.started.wait().await;
            }
            env.sleep_until(env.now().plus_ms(STALL_CHECK_INTERVAL_MS)).await;
            let mut frame = self.frame.borrow_mut();
            let Some(frame) = frame.as_mut() else { continue };
            // If the socket fails, receiving will report it.
            let arrived = stream.arrived_bytes().unwrap_or(u64::MAX);
            frame.checks_without_progress += 1;
            if arrived >= frame.expected_bytes {
                frame.expected_bytes = arrived.saturating_add(STALL_PROGRESS_BYTES_MIN);
                frame.checks_without_progress = 0;
            }
            let stalled_ms = frame.checks_without_progress * STALL_CHECK_INTERVAL_MS;
            if stalled_ms >= SENDER_STALL_TIMEOUT_MS && frame.budget.has_waiters() {
                return CloseReason::StalledRequest(stalled_ms);
            }
        }
    }
}
