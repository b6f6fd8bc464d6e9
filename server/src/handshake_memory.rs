//! The memory of a large TLS handshake or SASL token. Anyone can ask for it, so a client must not keep it while others wait.

use std::pin::pin;

use millrace_formats::types::Nanos;
use millrace_io::Env;
use millrace_io::event::race;

use crate::limits::{
    HANDSHAKE_LAST_POLL_MS, HANDSHAKE_RECEIVE_BYTES, STALL_CHECK_INTERVAL_MS, STALL_TIMEOUT_MS,
};
use crate::memory_budget::{MemoryBudget, Reservation};

const NS_PER_MS: u64 = 1_000_000;

/// The reservation of a client that is not authenticated.
pub(crate) struct HandshakeMemory {
    reservation: Reservation,
    /// How long the broker has waited for the client in total, so that sending a few bytes at a time does not help.
    waited_ns: u64,
    /// How many receives may still complete after the client's time. They suffice for a handshake that has arrived, but not for a trickle.
    last_polls: usize,
}

/// A client has used up its time.
#[derive(Debug, thiserror::Error)]
#[error(
    "the client has not sent the rest of its handshake within {STALL_TIMEOUT_MS} ms while other clients needed the memory"
)]
pub struct SlowHandshake;

impl HandshakeMemory {
    /// Reserves all memory at once, so that no client waits while it holds some.
    pub(crate) async fn reserve(budget: &MemoryBudget, bytes: usize) -> Self {
        let mut reservation = budget.reservation();
        reservation.reserve(bytes).await;
        Self {
            reservation,
            waited_ns: 0,
            last_polls: bytes.div_ceil(HANDSHAKE_RECEIVE_BYTES as usize),
        }
    }

    /// Waits for `receive`, unless the client has used up its time and others wait for memory. Even then, bytes that have arrived are
    /// received, because the shard may have been late.
    pub(crate) async fn watch<T>(
        &mut self,
        env: &Env,
        receive: impl Future<Output = T>,
    ) -> Result<T, SlowHandshake> {
        let mut receive = pin!(receive);
        while self.waited_ns < STALL_TIMEOUT_MS * NS_PER_MS
            || !self.reservation.budget().has_waiters()
        {
            let start = env.now();
            let next_check = start.plus_ms(STALL_CHECK_INTERVAL_MS);
            let received = until(env, next_check, receive.as_mut()).await;
            // A shard that is late charges the client at most one interval.
            self.waited_ns += env.now().0.min(next_check.0).saturating_sub(start.0);
            if let Some(received) = received {
                return Ok(received);
            }
        }
        self.last_polls = self.last_polls.checked_sub(1).ok_or(SlowHandshake)?;
        // The first poll only submits the receive, so it needs a turn of the event loop.
        until(env, env.now().plus_ms(HANDSHAKE_LAST_POLL_MS), receive).await.ok_or(SlowHandshake)
    }
}

/// Polls `receive` before it looks at the deadline.
async fn until<T>(env: &Env, deadline: Nanos, receive: impl Future<Output = T>) -> Option<T> {
    let timeout = async {
        env.sleep_until(deadline).await;
        None
    };
    race(async { Some(receive.await) }, timeout).await
}
