//! [`Env`](crate::Env) over a shard's io_uring or epoll.

use std::cell::{Cell, OnceCell};
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use crossbeam_queue::ArrayQueue;
use futures_lite::future::BoxedLocal;
use millrace_formats::types::{Nanos, ShardId, TimestampMs};

use super::blocking::{BlockingThread, ThreadPriority};
use super::core::Ring;
use super::file::RingFile;
use super::file_system::FileSystem;
use super::options::RingOptions;
use super::reactor::spawn;
use super::waiting::{LoginWork, WaitingThreads};
use super::{sys, whole_flush};
use crate::clock::monotonic;
use crate::memory::Pool;
use crate::shortage::Shortages;
use crate::timers::Sleep;
use crate::wake::Wake;

struct Inner {
    shard: ShardId,
    ring: Ring,
    pool: Arc<Pool>,
    file_system: FileSystem,
    /// Only for file operations.
    blocking: Rc<BlockingThread>,
    waiting: WaitingThreads,
    /// By [`LoginWork`].
    logins: [WaitingThreads; 3],
    client_computations: BlockingThread,
    /// The CPU time of those that have ended.
    computed_ns: Cell<u64>,
    is_pinned: OnceCell<bool>,
    background_computations: BlockingThread,
    /// Flushes of a whole file system take long. Few brokers need this thread.
    whole_flushes: BlockingThread,
}

fn thread_cpu_ns() -> u64 {
    super::sys::clock_ns(libc::CLOCK_THREAD_CPUTIME_ID)
}

/// The production [`Env`](crate::Env) of one shard. Cheap to clone.
#[derive(Clone)]
pub struct RingEnv(Rc<Inner>);

impl RingEnv {
    pub(crate) fn new(shard: ShardId, ring: Ring, options: RingOptions, pool: Arc<Pool>) -> Self {
        let blocking = Rc::new(BlockingThread::new(ring.clone(), ThreadPriority::Normal));
        let client_computations = BlockingThread::new(ring.clone(), ThreadPriority::AnyProcessor);
        let background_computations = BlockingThread::new(ring.clone(), ThreadPriority::Idle);
        let whole_flushes = BlockingThread::new(ring.clone(), ThreadPriority::Normal);
        let file_system = FileSystem::new(ring.clone(), Arc::clone(&pool), Rc::clone(&blocking));
        let waiting = WaitingThreads::new(ring.clone(), options);
        let logins = std::array::from_fn(|_| WaitingThreads::for_logins(ring.clone(), options));
        Self(Rc::new(Inner {
            shard,
            ring,
            pool,
            file_system,
            blocking,
            waiting,
            logins,
            client_computations,
            computed_ns: Cell::new(0),
            is_pinned: OnceCell::new(),
            background_computations,
            whole_flushes,
        }))
    }

    /// Starts the helper threads, which otherwise start with their first jobs.
    pub(crate) fn start_helper_threads(&self) -> io::Result<()> {
        self.0.blocking.start()?;
        self.0.waiting.start()?;
        self.0.client_computations.start()?;
        self.0.background_computations.start()
    }

    /// The shard's index.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.0.shard
    }

    /// The shard's backend, which sockets need.
    #[must_use]
    pub fn ring(&self) -> &Ring {
        &self.0.ring
    }

    /// Runs a job that waits for the outside world, such as resolving a host name, on a thread of its own.
    ///
    /// # Errors
    /// The process has no file descriptor or thread left, or an earlier job panicked.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.0.waiting.run(job).await
    }

    pub(crate) async fn run_for_login<T: Send + 'static>(
        &self,
        work: LoginWork,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        // This future owns the job until a thread takes it.
        let pending = Arc::new(ArrayQueue::new(1));
        drop(pending.push(job));
        let queued = Arc::downgrade(&pending);
        let result = self.0.logins[work as usize].run(move || Some(queued.upgrade()?.pop()?()));
        Ok(result.await?.expect("this future keeps the job"))
    }

    pub(crate) fn now(&self) -> Nanos {
        monotonic()
    }

    pub(crate) fn wall_ms(&self) -> TimestampMs {
        (sys::clock_ns(libc::CLOCK_REALTIME) / 1_000_000).cast_signed()
    }

    pub(crate) fn random(&self) -> u64 {
        sys::random()
    }

    pub(crate) fn spawn(&self, task: BoxedLocal<()>) {
        spawn(&self.0.ring, task);
    }

    pub(crate) async fn compute_in_background<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.0.background_computations.run(work).await
    }

    pub(crate) async fn sleep_until(&self, deadline: Nanos) {
        Sleep::new(self.0.ring.clone(), deadline).await;
    }

    pub(crate) async fn compute_for_client<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let timed = || {
            let (before, result) = (thread_cpu_ns(), work());
            (result, thread_cpu_ns() - before)
        };
        let (result, nanos) = self.0.client_computations.run(timed).await?;
        self.0.computed_ns.update(|sum| sum + nanos);
        Ok(result)
    }

    /// See [`crate::Env::busy_times`].
    pub(crate) fn busy_times(&self) -> [Nanos; 2] {
        let has_one_core = || std::thread::available_parallelism().is_ok_and(|it| it.get() == 1);
        let waited = || {
            let times = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
            times.split(' ').nth(1)?.parse::<u64>().ok()
        };
        // The kernel moves any other thread to an idle core by itself.
        let waited = self.0.is_pinned.get_or_init(has_one_core).then(waited).flatten();
        [thread_cpu_ns() + waited.unwrap_or(0), self.0.computed_ns.get()].map(Nanos)
    }

    pub(crate) fn pool(&self) -> &Arc<Pool> {
        &self.0.pool
    }

    pub(crate) fn shortages(&self) -> &Shortages {
        self.0.ring.shortages()
    }

    pub(crate) fn waker(&self) -> Arc<dyn Wake> {
        Arc::clone(self.0.ring.waker()) as Arc<dyn Wake>
    }

    pub(crate) fn notify(&self) {
        self.0.ring.notify().raise();
    }

    pub(crate) fn notified(&self) -> impl Future<Output = ()> {
        self.0.ring.notify().wait()
    }

    pub(crate) fn file_system(&self) -> &FileSystem {
        &self.0.file_system
    }

    pub(crate) async fn flushable_file_system(&self, path: &Path) -> io::Result<Option<u64>> {
        whole_flush::flushable_device(&self.0.file_system.open_raw(path, libc::O_RDONLY).await?)
    }

    pub(crate) async fn sync_file_system(&self, file: &RingFile) -> io::Result<()> {
        // Fails instead of waiting if the process may have no more threads, because the caller can do without.
        self.0.whole_flushes.start()?;
        let file = self.0.ring.retry(async || file.file().try_clone()).await?;
        self.0.whole_flushes.run(move || whole_flush::flush(&file)).await?
    }
}
