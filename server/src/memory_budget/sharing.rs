//! Joins the budgets of all shards, so that each of them can use the whole memory of the broker.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};

use super::MemoryBudget;
use super::account::Account;
use super::ledger::Ledger;
use crate::limits::{MEMORY_ADVANCE_BYTES_MAX, MEMORY_ADVANCE_DIVISOR, SLOT_BYTES_MIN};

/// The budgets that the shards of one broker have in common. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct SharedBudgets(Arc<OnceLock<Vec<Arc<Ledger>>>>);

impl SharedBudgets {
    /// Replaces unused budgets by shared ones of the same size. All shards pass the same list.
    pub fn join(&self, shard: usize, shards: usize, budgets: Vec<&mut MemoryBudget>) -> Relay {
        let create = || budgets.iter().map(|it| Arc::new(Ledger::new(it.max(), shards))).collect();
        let ledgers = self.0.get_or_init(create);
        let joined = budgets.into_iter().zip(ledgers).map(|(budget, ledger)| {
            let advance = ledger.max / shards / MEMORY_ADVANCE_DIVISOR;
            let advance = advance.min(MEMORY_ADVANCE_BYTES_MAX);
            let mut account = Account::new(Arc::clone(ledger), shard, advance);
            let slot_bytes = (ledger.max / shards).max(SLOT_BYTES_MIN);
            account.own_slot = (shards > 1).then(|| (MemoryBudget::new(0), slot_bytes));
            budget.0 = Rc::new(account);
            Rc::clone(&budget.0)
        });
        Relay(joined.collect())
    }
}

/// Wakes the tasks of a shard that have got memory from other shards. Their own wakers only work on their thread.
#[must_use]
pub struct Relay(Vec<Rc<Account>>);

impl Relay {
    /// Never ends. `foreign_waker` turns the waker of this task into one for other threads.
    pub async fn run(self, foreign_waker: impl Fn(&Waker) -> Waker) {
        poll_fn(|cx| {
            let waker = foreign_waker(cx.waker());
            for account in &self.0 {
                account.wake(account.ledger.take_served(account.shard, waker.clone()));
            }
            Poll::<()>::Pending
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_lite::future::{block_on, or, poll_once};

    use super::*;

    const MAX: usize = 1 << 20;

    fn join(shared: &SharedBudgets, shard: usize, shards: usize) -> (MemoryBudget, Relay) {
        let mut budget = MemoryBudget::new(MAX);
        let relay = shared.join(shard, shards, vec![&mut budget]);
        (budget, relay)
    }

    #[test]
    fn every_shard_can_use_the_whole_budget_and_sees_the_needs_of_the_others() {
        for shards in [1, 7, 31, 127] {
            let shared = SharedBudgets::default();
            let budgets = Vec::from_iter((0..shards).map(|shard| join(&shared, shard, shards).0));
            for budget in &budgets {
                assert_eq!(budget.free(), MAX);
                let (mut small, mut rest) = (budget.reservation(), budget.reservation());
                assert!(small.try_resize(1) && rest.try_resize(MAX - 1) && !small.try_resize(2));
            }
            let (first, last) = (&budgets[0], &budgets[shards - 1]);
            let (mut stalled, mut other) = (first.reservation(), last.reservation());
            assert!(stalled.try_resize(MAX));
            stalled.set_stalled(true);
            let mut waiting = other.reserve(1);
            assert!(block_on(poll_once(&mut waiting)).is_none());
            assert!(first.has_waiters() && last.exceeds_stalled_limit());
            assert_eq!((first.reserve_calls(), first.wait_count()), (1, 1));
            drop(stalled);
            drop(waiting);
            assert_eq!(first.free(), MAX, "a waiter that gives up returns what it was given");
        }
    }

    #[test]
    fn each_shard_has_one_response_under_way_while_a_slow_reader_holds_the_budget() {
        let shared = SharedBudgets::default();
        let budgets = [0, 1].map(|shard| join(&shared, shard, 2).0);
        let [mut slow, mut first, mut second, mut other] =
            [0, 0, 0, 1].map(|shard| budgets[shard].reservation());
        assert!(slow.try_resize(2 * MAX));
        let served = [&mut first, &mut second, &mut other]
            .map(|it| block_on(poll_once(it.renew(9))).is_some());
        assert_eq!(served, [true, false, true]);
        other.set_stalled(true);
        assert!(!other.budget().exceeds_stalled_limit());
        first.clear();
        assert!(block_on(poll_once(second.renew(9))).is_some());
        drop(slow);
        assert_eq!(first.budget().free(), MAX);
    }

    #[test]
    fn large_responses_do_not_multiply_with_the_shards() {
        let shared = SharedBudgets::default();
        let mut responses = Vec::from_iter((0..15).map(|it| join(&shared, it, 15).0.reservation()));
        let served = responses.iter_mut().filter_map(|it| block_on(poll_once(it.renew(10 << 20))));
        assert_eq!(served.count(), 1);
    }

    #[test]
    fn small_requests_of_a_busy_shard_leave_the_shared_counter_alone() {
        let (budget, _) = join(&SharedBudgets::default(), 0, 7);
        let (mut earlier, mut later) = (budget.reservation(), budget.reservation());
        assert!(earlier.try_resize(100));
        let taken = budget.0.ledger.taken();
        for bytes in [1_000, 0, 3_000, 0] {
            assert!(later.try_resize(bytes));
            assert_eq!((budget.0.ledger.taken(), budget.used()), (taken, 100 + bytes));
        }
    }

    /// A lost wake-up makes this test hang.
    #[test]
    fn threads_that_compete_for_memory_all_finish_within_the_budget() {
        const SHARDS: usize = 7;
        let (shared, held) = (SharedBudgets::default(), AtomicUsize::new(0));
        let compete = |shard| {
            let (budget, relay) = join(&shared, shard, SHARDS);
            let work = async {
                for round in 0..300 {
                    let (mut memory, bytes) = (budget.reservation(), MAX / (1 + round % 4));
                    poll_once(budget.reservation().reserve(bytes)).await;
                    memory.reserve(bytes).await;
                    assert!(held.fetch_add(bytes, Ordering::SeqCst) + bytes <= MAX);
                    std::thread::yield_now();
                    held.fetch_sub(bytes, Ordering::SeqCst);
                }
            };
            block_on(or(work, relay.run(Waker::clone)));
        };
        std::thread::scope(|scope| {
            (0..SHARDS).for_each(|shard| drop(scope.spawn(move || compete(shard))));
        });
        assert_eq!(join(&shared, 0, SHARDS).0.used(), 0);
    }
}
