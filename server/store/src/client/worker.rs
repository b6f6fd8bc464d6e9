//! The thread that runs the requests of a store, each within a time limit.

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use rustix::process::{getpid, nice};
use rustix::thread::{sched_getaffinity, sched_setaffinity};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

use super::unavailable;
use crate::{Pending, StoreConfig, StoreError};

/// Beside a busy shard, the thread gets a tenth of the processor. With none at all, uploads would stop until the disk is full.
const NICENESS: i32 = 10;
/// For the files of a directory, and for resolving host names.
const BLOCKING_THREADS_MAX: usize = 16;
/// These threads take turns. With Tokio's 10 s, two requests a second would keep them all, each with megabytes of freed buffers.
const BLOCKING_IDLE_TIME: Duration = Duration::from_millis(100);
/// For a request with its retries, in addition to [`transfer_time`].
const REQUEST_TIME: Duration = Duration::from_secs(45);
/// For joining the parts of an upload, which S3 documents as taking up to several minutes.
pub(super) const COMPLETION_TIME: Duration = Duration::from_secs(300);
const BYTES_PER_SECOND_MIN: u64 = 256 << 10;
const TRANSFER_SECONDS_MAX: u64 = 300;

#[derive(Clone)]
pub(super) struct Worker {
    runtime: Handle,
    configured_limit: Option<Duration>,
    /// The thread ends when this is dropped.
    _alive: Arc<oneshot::Sender<()>>,
}

struct AbortOnDrop(AbortHandle);

/// The time after which the transfer of so many bytes counts as failed.
pub(super) fn transfer_time(bytes: u64) -> Duration {
    Duration::from_secs((bytes / BYTES_PER_SECOND_MIN).min(TRANSFER_SECONDS_MAX))
}

impl Worker {
    pub(super) fn start(config: &StoreConfig) -> io::Result<Self> {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_keep_alive(BLOCKING_IDLE_TIME)
            .thread_name("store-blocking")
            .build()?;
        let (handle, (alive, dropped)) = (runtime.handle().clone(), oneshot::channel());
        thread::Builder::new().name("store".into()).spawn(move || {
            if let Err(error) = yield_to_shards() {
                tracing::warn!(%error, "the client of the object store competes with shards for their processors");
            }
            runtime.block_on(dropped).ok();
            runtime.shutdown_background();
        })?;
        let limit = config.values.number("storage.s3.api.call.timeout");
        Ok(Self {
            runtime: handle,
            configured_limit: limit.map(Duration::from_millis),
            _alive: Arc::new(alive),
        })
    }

    /// Starts a request that transfers up to `bytes`.
    pub(super) fn run<T: Send + 'static>(
        &self,
        bytes: u64,
        request: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> Pending<T> {
        self.run_within(
            self.configured_limit.unwrap_or(REQUEST_TIME + transfer_time(bytes)),
            request,
        )
    }

    /// Starts the request that completes an upload of `bytes`.
    pub(super) fn run_completion(
        &self,
        bytes: u64,
        request: impl Future<Output = Result<(), StoreError>> + Send + 'static,
    ) -> Pending<()> {
        let limit = REQUEST_TIME + COMPLETION_TIME + transfer_time(bytes);
        self.run_within(self.configured_limit.unwrap_or(limit), request)
    }

    pub(super) fn run_within<T: Send + 'static>(
        &self,
        limit: Duration,
        request: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> Pending<T> {
        let task = self.runtime.spawn(async move { tokio::time::timeout(limit, request).await });
        let guard = AbortOnDrop(task.abort_handle());
        Box::pin(async move {
            let _guard = guard;
            // The message of a panic could quote credentials.
            let result =
                task.await.map_err(|_| unavailable("the client of the store has failed"))?;
            result.map_err(|_| unavailable(format!("the store did not answer within {limit:?}")))?
        })
    }

    /// Like [`Self::run`], for work that blocks. The worker starts its thread, which inherits the worker's priority.
    pub(super) fn run_blocking<T: Send + 'static>(
        &self,
        bytes: u64,
        work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Pending<T> {
        self.run(bytes, async move {
            let task = tokio::task::spawn_blocking(work);
            let _guard = AbortOnDrop(task.abort_handle());
            task.await.map_err(|error| unavailable(error.to_string()))?
        })
    }

    /// Starts a cleanup for which no caller waits.
    pub(super) fn detach(&self, cleanup: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(async move { tokio::time::timeout(REQUEST_TIME, cleanup).await });
    }
}

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// On Linux, both calls affect only this thread. The main thread is not pinned.
fn yield_to_shards() -> rustix::io::Result<()> {
    sched_setaffinity(None, &sched_getaffinity(Some(getpid()))?)?;
    nice(NICENESS).map(drop)
}
