//! Helper threads that wait for the outside world, such as name servers and identity providers.
//!
//! A job can take many seconds without using a processor, so each gets a thread of its own, and none delays a file operation.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use super::blocking::{BlockingThread, ThreadPriority};
use super::core::Ring;
use super::options::RingOptions;

/// The most threads of one shard. Each connection to another node and each identity provider needs one at a time.
const THREADS_MAX: usize = 64;
const LOGIN_THREADS_MAX: usize = 8;

/// A step of a login that must not run on a shard. Each kind has its own threads, so a silent service delays only the logins that need it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginWork {
    /// It derives a key, or reads one from a file.
    Local,
    /// It may ask the key distribution center of Kerberos.
    Kdc,
    /// It may ask an identity provider.
    IdentityProvider,
}

struct Helper {
    thread: BlockingThread,
    /// Each job holds a reference until it ends, even if its caller has given up.
    jobs: Arc<()>,
}

impl Helper {
    fn new(ring: &Ring, priority: ThreadPriority) -> Rc<Self> {
        let thread = BlockingThread::new(ring.clone(), priority);
        Rc::new(Self { thread, jobs: Arc::default() })
    }

    fn job_count(&self) -> usize {
        Arc::strong_count(&self.jobs) - 1
    }
}

/// The threads of one shard. There are as many as there have been jobs at once, and they end with the shard.
pub(super) struct WaitingThreads {
    ring: Ring,
    priority: ThreadPriority,
    threads_max: usize,
    first: Rc<Helper>,
    others: RefCell<Vec<Rc<Helper>>>,
}

impl WaitingThreads {
    pub(super) fn new(ring: Ring, options: RingOptions) -> Self {
        Self::with(ring, ThreadPriority::Normal, options.threads_max(THREADS_MAX))
    }

    /// The threads for one kind of [`LoginWork`]. Unknown clients cause that work, so it stays off the shard's processor.
    pub(super) fn for_logins(ring: Ring, options: RingOptions) -> Self {
        Self::with(ring, ThreadPriority::AnyProcessor, options.threads_max(LOGIN_THREADS_MAX))
    }

    fn with(ring: Ring, priority: ThreadPriority, threads_max: usize) -> Self {
        let first = Helper::new(&ring, priority);
        Self { priority, threads_max, first, ring, others: RefCell::default() }
    }

    /// Starts the first thread now, so that jobs also run when the process may have no more threads.
    pub(super) fn start(&self) -> io::Result<()> {
        self.first.thread.start()
    }

    /// Runs `job` and returns its result. It waits for another job only if no further thread can start.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let helper = self.choose();
        let count = Arc::clone(&helper.jobs);
        let counted = move || {
            let value = job();
            drop(count);
            value
        };
        helper.thread.run(counted).await
    }

    fn choose(&self) -> Rc<Helper> {
        let mut others = self.others.borrow_mut();
        let least_busy =
            std::iter::once(&self.first).chain(&*others).min_by_key(|it| it.job_count());
        let least_busy = Rc::clone(least_busy.unwrap_or(&self.first));
        if least_busy.job_count() == 0 || others.len() + 1 == self.threads_max {
            return least_busy;
        }
        let new = Helper::new(&self.ring, self.priority);
        if new.thread.start().is_err() {
            return least_busy;
        }
        others.push(Rc::clone(&new));
        new
    }
}
