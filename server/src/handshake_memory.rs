//! The memory of a large TLS handshake or SASL token. Anyone can ask for it, so a client must not keep it while others wait.

use std::pin::pin;

use millrace_engine::io::Env;

use crate::event::race;
use crate::limits::{STALL_CHECK_INTERVAL_MS, STALL_TIMEOUT_MS};
use crate::memory_budget::{MemoryBudget, Reservation};

const NS_PER_MS: u64 = 1_000_000;

/// The reservation of a client that is not authenticated.
pub(crate) struct HandshakeMemory {
    reservation: Reservation,
    /// How long the broker has waited for the client in total, so that sending a few bytes at a time does not help.
    waited_ns: u64,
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
        Self { reservation, waited_ns: 0 }
    }

    /// Waits for `receive`, unless the client has used up its time and others wait for memory.
    pub(crate) async fn watch<E: Env, T>(
        &mut self,
        env: &E,
        receive: impl Future<Output = T>,
    ) -> Result<T, SlowHandshake> {
        let mut receive = pin!(receive);
        while self.waited_ns < STALL_TIMEOUT_MS * NS_PER_MS
            || !self.reservation.budget().has_waiters()
        {
            let start = env.now();
            let next_check = start.plus_ms(STALL_CHECK_INTERVAL_MS);
            let check = async {
                env.sleep_until(next_check).await;
                None
            };
            let received = race(async { Some(receive.as_mut().await) }, check).await;
            // A shard that is late does not blame the client.
            self.waited_ns += env.now().0.min(next_check.0).saturating_sub(start.0);
            if let Some(received) = received {
                return Ok(received);
            }
        }
        Err(SlowHandshake)
    }
}
