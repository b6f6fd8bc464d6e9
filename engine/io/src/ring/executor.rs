//! Runs the tasks of a shard first in, first out, as the reactor expects. It replaces glommio without io_uring, and under a limit of
//! locked memory.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;

use async_task::{Builder, Runnable, Task};
use crossbeam_queue::SegQueue;

thread_local! {
    /// The [`Executor::id`] of the executor that runs on this thread, or 0.
    static RUNNING: Cell<usize> = const { Cell::new(0) };
    /// Its runnable tasks.
    static QUEUE: RefCell<VecDeque<Runnable<Executor>>> = const { RefCell::new(VecDeque::new()) };
}

/// The executor of one thread. Clones share the tasks that were woken from outside of [`Executor::run`].
#[derive(Debug, Clone, Default)]
pub(crate) struct Executor(Arc<SegQueue<Runnable<Self>>>);

fn schedule(task: Runnable<Executor>) {
    if RUNNING.get() == task.metadata().id() {
        QUEUE.with_borrow_mut(|queue| queue.push_back(task));
    } else {
        schedule_from_outside(task);
    }
}

#[cold]
fn schedule_from_outside(task: Runnable<Executor>) {
    task.metadata().clone().0.push(task);
}

impl Executor {
    fn id(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// Starts a task. It first runs after the caller has yielded.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) -> Task<(), Self> {
        let (runnable, task) =
            Builder::new().metadata(self.clone()).spawn_local(|_| task, schedule);
        runnable.schedule();
        task
    }

    /// Runs tasks until `main` has ended, and drops those that are runnable then. Calls `react` when no task can run or after
    /// `rounds_max` rounds of all tasks, with whether it is idle.
    pub(crate) fn run(
        &self,
        main: impl Future<Output = ()> + 'static,
        rounds_max: usize,
        react: impl Fn(bool),
    ) {
        RUNNING.set(self.id());
        let main = self.spawn(main);
        let next = || QUEUE.with_borrow_mut(VecDeque::pop_front);
        let mut rounds = 0;
        while !main.is_finished() {
            if !self.0.is_empty() {
                std::iter::from_fn(|| self.0.pop()).for_each(schedule);
            }
            let mut left = QUEUE.with_borrow(VecDeque::len);
            if left == 0 || rounds == rounds_max {
                react(left == 0);
                rounds = 0;
                continue;
            }
            while left > 0
                && !main.is_finished()
                && let Some(task) = next()
            {
                task.run();
                left -= 1;
            }
            rounds += 1;
        }
        std::iter::from_fn(|| next().or_else(|| self.0.pop())).for_each(drop);
        RUNNING.set(0);
    }
}
