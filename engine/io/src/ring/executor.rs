//! Runs the tasks of a shard first in, first out, as the reactor expects. It replaces glommio without io_uring, and under a limit of
//! locked memory.

use std::future::Future;
use std::sync::Arc;

use async_task::{Runnable, Task};
use crossbeam_queue::SegQueue;

/// The runnable tasks of one thread. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Executor(Arc<SegQueue<Runnable>>);

impl Executor {
    /// Starts a task. It first runs after the caller has yielded.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) -> Task<()> {
        let queue = Arc::clone(&self.0);
        let (runnable, task) = async_task::spawn_local(task, move |runnable| queue.push(runnable));
        runnable.schedule();
        task
    }

    /// Runs tasks until `main` has ended, and drops those that are runnable then.
    ///
    /// # Panics
    /// If no task can run. The reactor always can, and blocks the thread when it is the only one.
    pub(crate) fn run(&self, main: impl Future<Output = ()> + 'static) {
        let main = self.spawn(main);
        while !main.is_finished() {
            self.0.pop().expect("the reactor is always runnable").run();
        }
        while let Some(task) = self.0.pop() {
            drop(task);
        }
    }
}
