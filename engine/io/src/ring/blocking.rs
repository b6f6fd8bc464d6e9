//! Helper threads for work that would block the shard: system calls that backends have no operation for, such as listing a
//! directory, and long computations.

use std::any::Any;
use std::cell::OnceCell;
use std::io;
use std::io::Write;
use std::rc::Rc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use super::core::Ring;
use super::descriptor::SharedFd;
use super::sys;

type Job<T = ()> = Box<dyn FnOnce() -> T + Send>;
type AnyResult = Box<dyn Any + Send>;

/// A thread is idle after this time without a job. By then, the shard has dropped most of its results.
const IDLE_TIME: Duration = Duration::from_secs(1);

static ON_IDLE: OnceLock<fn()> = OnceLock::new();

/// Registers a function that each helper thread calls when it becomes idle. Later registrations are ignored.
pub fn on_idle_helper(hook: fn()) {
    ON_IDLE.get_or_init(|| hook);
}

fn serve(jobs: &Receiver<Job>) {
    for first in jobs {
        first();
        while let Ok(next) = jobs.recv_timeout(IDLE_TIME) {
            next();
        }
        if let Some(hook) = ON_IDLE.get() {
            hook();
        }
    }
}

/// How a helper thread competes with shards for processors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ThreadPriority {
    /// Like a shard, and on the same processor.
    Normal,
    /// Like a shard, but on any processor of the process.
    AnyProcessor,
    /// It runs on any processor of the process, when no other thread wants to.
    Idle,
}

/// A helper thread of one shard. It starts with the first job at the latest, and ends with the shard.
#[derive(Debug)]
pub struct BlockingThread {
    ring: Ring,
    priority: ThreadPriority,
    jobs: OnceCell<Sender<Job>>,
}

impl BlockingThread {
    /// Creates the helper without starting its thread.
    #[must_use]
    pub fn new(ring: Ring, priority: ThreadPriority) -> Self {
        Self { ring, priority, jobs: OnceCell::new() }
    }

    /// Starts the thread now.
    pub(super) fn start(&self) -> io::Result<()> {
        self.jobs().map(drop)
    }

    fn jobs(&self) -> io::Result<&Sender<Job>> {
        if let Some(jobs) = self.jobs.get() {
            return Ok(jobs);
        }
        let (sender, receiver) = mpsc::channel::<Job>();
        let (name, prepare): (_, fn() -> io::Result<()>) = match self.priority {
            ThreadPriority::Normal => ("blocking", || Ok(())),
            ThreadPriority::AnyProcessor => ("compute", sys::use_all_processors),
            ThreadPriority::Idle => ("background", sys::use_idle_processors),
        };
        thread::Builder::new().name(name.into()).spawn(move || {
            if let Err(error) = prepare() {
                tracing::warn!(%error, name, "computations compete with a shard for its processor, and may delay it");
            }
            serve(&receiver);
        })?;
        Ok(self.jobs.get_or_init(|| sender))
    }

    /// Runs `job` on the helper thread and returns its result. Dropping the future does not stop the job.
    ///
    /// # Errors
    /// An earlier job panicked. If the process has no file descriptor or thread left, this waits.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let result = self.run_boxed(Box::new(|| Box::new(job()))).await?;
        Ok(*result.downcast().expect("the result is that of the job"))
    }

    async fn run_boxed(&self, job: Job<AnyResult>) -> io::Result<AnyResult> {
        let (result_sender, result) = mpsc::sync_channel(1);
        // The thread signals the end of the job through an eventfd.
        let done = Arc::new(self.ring.retry(async || sys::eventfd()).await?);
        let signal = Arc::clone(&done);
        let task = move || {
            let value = job();
            // Fails if the future has been dropped.
            drop(result_sender.send(value));
            if let Err(error) = (&*signal).write_all(&1_u64.to_ne_bytes()) {
                tracing::error!(%error, "cannot report the end of a blocking call to its shard");
            }
        };
        let thread_gone = || io::Error::other("the thread for blocking calls has panicked");
        self.ring
            .retry(async || self.jobs())
            .await?
            .send(Box::new(task))
            .map_err(|_| thread_gone())?;
        let done: SharedFd = Rc::new(done);
        self.ring.retry(async || self.ring.await_event(Rc::clone(&done)).await.0.unit()).await?;
        result.try_recv().map_err(|_| thread_gone())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    thread_local!(static EVENTS: RefCell<Option<Sender<&'static str>>> = const { RefCell::new(None) });

    fn report(event: &'static str) {
        EVENTS.with_borrow(|events| events.iter().for_each(|it| it.send(event).unwrap()));
    }

    #[test]
    fn thread_calls_the_hook_once_after_a_series_of_jobs() {
        on_idle_helper(|| report("idle"));
        let ((jobs, queue), (events, seen)) = (mpsc::channel::<Job>(), mpsc::channel());
        jobs.send(Box::new(|| EVENTS.set(Some(events)))).unwrap();
        jobs.send(Box::new(|| report("job"))).unwrap();
        thread::Builder::new().spawn(move || serve(&queue)).unwrap();
        let next = || seen.recv_timeout(60 * IDLE_TIME).ok();
        assert_eq!([next(), next()], [Some("job"), Some("idle")]);
        jobs.send(Box::new(|| report("later job"))).unwrap();
        drop(jobs);
        assert_eq!([next(), next(), next()], [Some("later job"), Some("idle"), None]);
    }
}
