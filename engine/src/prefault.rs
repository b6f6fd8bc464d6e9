//! Takes the page faults for growing tails on another thread.
//!
//! The first access to a huge page takes several milliseconds on a virtual machine whose host has to provide the memory first. All
//! clients of the shard would wait for it, once for every 2 MiB that its cache grows.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use millrace_base::limits::{PREFAULT_BYTES, PREFAULT_RETRY_MS, PREFAULT_TAIL_BYTES_MIN};
use millrace_io::Env;

/// Keeps a few free chunks in a shard's pool. If they come too late, because no processor is idle or the background thread is
/// compacting a log, the shard allocates its own.
#[derive(Debug, Default)]
pub(crate) struct Prefaulter {
    is_running: Rc<Cell<bool>>,
}

impl Prefaulter {
    /// Starts to refill the pool if necessary. `tail_bytes` is the memory that the tails of the shard use.
    pub(crate) fn refill(&self, env: &Env, tail_bytes: usize) {
        if tail_bytes < PREFAULT_TAIL_BYTES_MIN.get()
            || !env.pool().lacks_free_chunks(PREFAULT_BYTES.get())
            || self.is_running.replace(true)
        {
            return;
        }
        let (own, is_running) = (env.clone(), Rc::clone(&self.is_running));
        env.spawn(async move {
            let pool = Arc::clone(own.pool());
            match own
                .compute_in_background(move || pool.prefault_chunks(PREFAULT_BYTES.get()))
                .await
            {
                // Only shards use the free lists. They would have to wait for a background thread that is preempted in one.
                Ok(chunks) => drop(chunks),
                Err(error) => {
                    tracing::debug!(%error, "cannot allocate memory in the background");
                    own.sleep_until(own.now().plus_ms(PREFAULT_RETRY_MS)).await;
                }
            }
            is_running.set(false);
        });
    }
}

#[cfg(test)]
mod tests {
    use millrace_base::limits::CHUNK_BYTES;
    use millrace_io::sim::Sim;

    use super::*;

    /// Refills the pool several times, in each round with two calls in a row. Returns the bytes that were added.
    async fn refilled_bytes(env: &Env, prefaulter: &Prefaulter, tail_bytes: usize) -> usize {
        for _ in 0..3 {
            prefaulter.refill(env, tail_bytes);
            prefaulter.refill(env, tail_bytes);
            env.sleep_until(env.now().plus_ms(60_000)).await;
        }
        env.pool().trim(0)
    }

    #[test]
    fn only_shards_with_large_tails_allocate_ahead_and_only_one_step() {
        let sim = Sim::new(1);
        let (env, prefaulter) = (sim.env(0), Prefaulter::default());
        let test = async move {
            assert_eq!(refilled_bytes(&env, &prefaulter, CHUNK_BYTES.get()).await, 0);
            for _ in 0..2 {
                let bytes = refilled_bytes(&env, &prefaulter, PREFAULT_TAIL_BYTES_MIN.get()).await;
                assert_eq!((bytes, env.pool().used_bytes()), (PREFAULT_BYTES.get(), 0));
            }
        };
        sim.run(test).unwrap();
    }
}
