//! Runs the tasks of a shard first in, first out, as the reactor expects. It replaces glommio without io_uring, and under a limit of
//! locked memory.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::sync::Arc;

use async_task::{Builder, Runnable, Task};
use crossbeam_queue::SegQueue;

thread_local! {
    /// The [`Executor::id`] of the executor that runs on this thread, or 0.
    static RUNNING: Cell<usize> = const { Cell::new(0) };
    /// Its runnable tasks.
    static QUEUE: RefCell<Vec<Runnable<Executor>>> = const { RefCell::new(Vec::new()) };
}

/// The executor of one thread. Clones share the tasks that were woken from outside of [`Executor::run`].
#[derive(Debug, Clone, Default)]
pub(crate) struct Executor(Arc<SegQueue<Runnable<Self>>>);

fn schedule(task: Runnable<Executor>) {
    if RUNNING.get() == task.metadata().id() {
        QUEUE.with_borrow_mut(|queue| queue.push(task));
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
        let (mut round, mut rounds) = (Vec::new(), 0);
        while !main.is_finished() {
            if !self.0.is_empty() {
                std::iter::from_fn(|| self.0.pop()).for_each(schedule);
            }
            let is_idle = QUEUE.with_borrow(Vec::is_empty);
            if is_idle || rounds == rounds_max {
                react(is_idle);
                rounds = 0;
            }
            QUEUE.with_borrow_mut(|queue| std::mem::swap(queue, &mut round));
            round.reverse();
            while let Some(task) = round.pop() {
                if !main.is_finished() {
                    task.run();
                }
            }
            rounds += 1;
        }
        std::iter::from_fn(|| QUEUE.with_borrow_mut(Vec::pop).or_else(|| self.0.pop()))
            .for_each(drop);
        RUNNING.set(0);
    }
}
