//! Limits the operations that all shards of a log directory have in flight, because commits wait for whatever the disk has accepted.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use millrace_base::limits::DISK_TURNS_MAX;

use super::taken_names::TakenNames;
use crate::env::Env;

/// The queues of one log directory.
#[derive(Debug, Default)]
pub struct DiskQueues {
    /// Writes of followers that are behind.
    pub catch_up: DiskQueue,
    /// Large deleted files that are truncated step by step.
    pub removals: DiskQueue,
    /// Directories that wait to be renamed.
    pub taken_names: TakenNames,
}

/// Admits tasks of any shard in the order in which they ask.
#[derive(Debug, Default)]
pub struct DiskQueue {
    issued: AtomicU64,
    ended: AtomicU64,
}

/// Admits the next task when it is dropped.
pub struct DiskTurn<'a>(&'a DiskQueue);

impl DiskQueue {
    /// Waits for a turn, and looks for it every `poll_ms`. A task that gives up admits another one early.
    pub async fn turn(&self, env: &Env, poll_ms: u64) -> DiskTurn<'_> {
        let (ticket, turn) = (self.issued.fetch_add(1, Relaxed), DiskTurn(self));
        while ticket >= self.ended.load(Relaxed) + DISK_TURNS_MAX.get() {
            env.sleep_until(env.now().plus_ms(poll_ms)).await;
        }
        turn
    }
}

impl Drop for DiskTurn<'_> {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::poll_once;

    use super::*;
    use crate::join_all::join_all;
    use crate::sim::Sim;

    #[test]
    fn tasks_run_in_order_and_few_at_a_time_also_after_one_has_given_up() {
        let sim = Sim::new(1);
        let env = sim.env(0);
        let test = async move {
            let (queue, start) = (DiskQueue::default(), env.now());
            let held = join_all((0..DISK_TURNS_MAX.get()).map(|_| queue.turn(&env, 1))).await;
            assert!(poll_once(queue.turn(&env, 1)).await.is_none());
            drop(held);
            let task = async |index: u64| {
                let _turn = queue.turn(&env, 1).await;
                assert_eq!(env.now().ms_since(start) / 100, index / DISK_TURNS_MAX.get());
                env.sleep_until(env.now().plus_ms(100)).await;
            };
            join_all((0..31).map(&task)).await;
        };
        sim.run(test).unwrap();
    }
}
