//! The threads that run handlers. They exist only while the console is in use, and no user can occupy all of them.

use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, PoisonError};
use std::time::Duration;

use crate::sync::{self, Lock};

const THREADS_MAX: usize = 8;
const THREADS_PER_OWNER_MAX: usize = 3;
const QUEUED_MAX: usize = 64;
const QUEUED_PER_OWNER_MAX: usize = 16;
const IDLE_TIME_MAX: Duration = Duration::from_secs(60);

type Work = Box<dyn FnOnce() + Send>;

/// The holder of a share of the threads and of the queue.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Owner {
    /// Everybody who has not logged in yet.
    Visitors,
    /// A user of a console without a login.
    Address(IpAddr),
    Principal(String),
}

#[derive(Default)]
pub(crate) struct Workers {
    state: Lock<State>,
    has_work: Condvar,
}

#[derive(Default)]
struct State {
    /// The oldest comes first.
    queued: Vec<(Owner, Work)>,
    running: Vec<Owner>,
    threads: usize,
}

impl State {
    fn running_for(&self, owner: &Owner) -> usize {
        self.running.iter().filter(|it| *it == owner).count()
    }

    /// The oldest work of the owner with the fewest threads.
    fn next(&mut self) -> Option<(Owner, Work)> {
        let loads = self.queued.iter().map(|(owner, _)| self.running_for(owner));
        let (load, index) = loads.zip(0..).min()?;
        (load < THREADS_PER_OWNER_MAX).then(|| self.queued.remove(index))
    }
}

impl Workers {
    /// Drops the work if the queue is full, or if no thread can be started.
    pub(crate) fn submit(self: &Arc<Self>, owner: Owner, work: Work) {
        let mut state = self.state.lock();
        let queued = state.queued.iter().filter(|it| it.0 == owner).count();
        if queued >= QUEUED_PER_OWNER_MAX || state.queued.len() >= QUEUED_MAX {
            return;
        }
        let may_start = queued + state.running_for(&owner) < THREADS_PER_OWNER_MAX;
        let are_all_taken = state.running.len() + state.queued.len() >= state.threads;
        if may_start && are_all_taken && state.threads < THREADS_MAX {
            let workers = Arc::clone(self);
            if let Err(error) = sync::spawn("console", Box::new(move || workers.serve())) {
                return tracing::warn!(%error, "cannot start a thread of the console");
            }
            state.threads += 1;
        }
        state.queued.push((owner, work));
        self.has_work.notify_one();
    }

    fn serve(&self) {
        let (mut state, mut is_idle) = (self.state.lock(), false);
        loop {
            if let Some((owner, work)) = state.next() {
                state.running.push(owner.clone());
                drop(state);
                // The panic hook has printed the message.
                drop(catch_unwind(AssertUnwindSafe(work)));
                (state, is_idle) = (self.state.lock(), false);
                if let Some(index) = state.running.iter().position(|it| *it == owner) {
                    state.running.swap_remove(index);
                }
            } else if is_idle {
                state.threads -= 1;
                return;
            } else {
                let woken = self.has_work.wait_timeout(state, IDLE_TIME_MAX);
                let (guard, wait) = woken.unwrap_or_else(PoisonError::into_inner);
                (state, is_idle) = (guard, wait.timed_out());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    fn assert_served(workers: &Arc<Workers>, owner: Owner) {
        let (done, result) = channel();
        workers.submit(owner, Box::new(move || done.send(()).unwrap()));
        result.recv_timeout(Duration::from_secs(50)).unwrap();
    }

    #[test]
    fn busy_user_has_a_bounded_queue_and_does_not_block_others() {
        let (workers, gate) = (Arc::<Workers>::default(), Arc::<Lock<()>>::default());
        let (closed, (done, results)) = (gate.lock(), channel());
        for _ in 0..2 * QUEUED_MAX {
            let (gate, done) = (Arc::clone(&gate), done.clone());
            workers.submit(
                Owner::Visitors,
                Box::new(move || {
                    drop(gate.lock());
                    done.send(()).unwrap();
                }),
            );
        }
        assert_served(&workers, Owner::Principal("other".into()));
        drop((closed, done));
        let accepted = QUEUED_PER_OWNER_MAX..=QUEUED_PER_OWNER_MAX + THREADS_PER_OWNER_MAX;
        assert!(accepted.contains(&results.iter().count()));
    }

    #[test]
    fn panics_cost_neither_threads_nor_shares() {
        let workers = Arc::<Workers>::default();
        for _ in 0..=THREADS_MAX {
            workers.submit(Owner::Visitors, Box::new(|| panic!("expected by the test")));
        }
        assert_served(&workers, Owner::Visitors);
    }
}
