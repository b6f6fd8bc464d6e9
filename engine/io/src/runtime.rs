//! Runs shards: one pinned thread each, with an executor and a backend.

use std::future::Future;
use std::io;
use std::os::fd::OwnedFd;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use futures_lite::future::BoxedLocal;
use glommio::{GlommioError, LocalExecutor, LocalExecutorBuilder, Placement};
use millrace_formats::types::ShardId;
use rustix::thread::{CpuSet, sched_setaffinity};

use super::backend::Backend;
use super::host_check::{StartError, check_io_uring_support};
use super::ring::locked_memory::create_patiently;
use super::ring::reactor::{ShardTask, run_without_glommio, start_reactor};
use super::ring::{Ring, RingEnv, RingOptions, RingWaker};
use super::task_panic::exit_after_panic;
use crate::env::Env;
use crate::memory::{Pool, numa_node};

/// glommio's time slice for a task queue. Each shard has only one queue, so it never needs to switch.
const PREEMPT_TIMER: Duration = Duration::from_secs(3600);
/// Sizes of glommio's own rings and buffers. They are not used for I/O, so the smallest will do.
const GLOMMIO_RING_DEPTH: usize = 8;
const GLOMMIO_MEMORY_BYTES: usize = 64 * 1024;

/// How to start one shard.
#[derive(Debug, Clone)]
pub struct ShardSpec {
    /// The shard's index.
    pub shard: ShardId,
    /// The name of its thread.
    pub thread_name: String,
    /// The core to pin its thread to. `None` lets the kernel schedule it.
    pub core: Option<usize>,
    /// How it waits for sockets and files.
    pub backend: Backend,
    /// Sizes of its queues and buffers.
    pub ring: RingOptions,
    /// Free memory that the shard's pool keeps for reuse, in bytes.
    pub pool_bytes_max: usize,
    /// Locked files that have to stay open as long as any operation of the shard is in flight.
    pub lock_files: Vec<Arc<OwnedFd>>,
    waker: Arc<RingWaker>,
}

impl ShardSpec {
    /// Returns default settings. The shard's waker exists from here on, so that queues to the shard can be
    /// created before any shard starts.
    ///
    /// # Errors
    /// The process has no file descriptor left.
    pub fn new(shard: ShardId, core: Option<usize>) -> io::Result<Self> {
        Ok(Self {
            shard,
            thread_name: format!("shard-{shard}"),
            core,
            backend: Backend::default(),
            ring: RingOptions::default(),
            pool_bytes_max: 64 << 20,
            lock_files: Vec::new(),
            waker: Arc::new(RingWaker::new()?),
        })
    }

    /// The handle by which other threads wake the shard.
    #[must_use]
    pub fn waker(&self) -> Arc<RingWaker> {
        Arc::clone(&self.waker)
    }
}

/// The threads of running shards.
#[derive(Debug)]
pub struct Runtime {
    threads: Vec<JoinHandle<()>>,
}

type Main = Box<dyn FnOnce(Env) -> BoxedLocal<()> + Send>;

impl Runtime {
    /// Starts a thread for each shard and runs the shard's main task on it. A shard ends when its main task
    /// does. Returns when all shards have started. A panic in any task ends the process.
    ///
    /// # Errors
    /// The error of the first shard that could not start. No main task runs in that case.
    pub fn start<M, F>(shards: Vec<(ShardSpec, M)>) -> Result<Self, StartError>
    where
        M: FnOnce(Env) -> F + Send + 'static,
        F: Future<Output = ()> + 'static,
    {
        let boxed = |main: M| -> Main { Box::new(|env| Box::pin(async move { main(env).await })) };
        Self::start_boxed(shards.into_iter().map(|(spec, main)| (spec, boxed(main))).collect())
    }

    fn start_boxed(shards: Vec<(ShardSpec, Main)>) -> Result<Self, StartError> {
        if shards.iter().any(|(spec, _)| spec.backend == Backend::IoUring) {
            check_io_uring_support()?;
        }
        let mut threads = Vec::with_capacity(shards.len());
        let mut releases = Vec::with_capacity(shards.len());
        let mut pools = Vec::with_capacity(shards.len());
        for (spec, main) in shards {
            let (release, released) = mpsc::channel();
            releases.push(release);
            let (started, report) = mpsc::channel();
            let shard = spec.shard;
            let thread = thread::Builder::new()
                .name(spec.thread_name.clone())
                .spawn(move || run_shard(spec, main, &started, &released))
                .map_err(|source| StartError::System { shard, source })?;
            match report.recv() {
                Ok(result) => pools.push(result?),
                Err(_) => {
                    let source = io::Error::other("its thread ended during start-up");
                    return Err(StartError::System { shard, source });
                }
            }
            threads.push(thread);
        }
        Pool::connect(&pools);
        // Only now, because the file threads of running shards could take the threads that others need to start.
        for release in releases {
            release.send(()).expect("the shard waits for this");
        }
        Ok(Self { threads })
    }

    /// Waits until every shard's main task has ended.
    pub fn join(self) {
        for thread in self.threads {
            if thread.join().is_err() {
                exit_after_panic();
            }
        }
    }
}

/// Pins this thread, and returns glommio's executor if the ring has no other.
fn prepare_thread(spec: &ShardSpec) -> Result<Option<LocalExecutor>, StartError> {
    if spec.backend.runs_on_glommio() {
        return build_executor(spec).map(Some);
    }
    if let Some(core) = spec.core {
        let mut cores = CpuSet::new();
        // The kernel refuses an empty set.
        if core < CpuSet::MAX_CPU {
            cores.set(core);
        }
        sched_setaffinity(None, &cores).map_err(|error| StartError::CorePinning {
            shard: spec.shard,
            core: spec.core,
            reason: error.to_string(),
        })?;
    }
    Ok(None)
}

fn build_executor(spec: &ShardSpec) -> Result<LocalExecutor, StartError> {
    let placement = spec.core.map_or(Placement::Unbound, Placement::Fixed);
    let executor = LocalExecutorBuilder::new(placement)
        .io_memory(GLOMMIO_MEMORY_BYTES)
        .ring_depth(GLOMMIO_RING_DEPTH)
        .preempt_timer(PREEMPT_TIMER)
        .make();
    executor.map_err(|error| match error {
        GlommioError::IoError(source) => StartError::from_ring_setup(spec.shard, source),
        other => StartError::CorePinning {
            shard: spec.shard,
            core: spec.core,
            reason: other.to_string(),
        },
    })
}

fn build_env(spec: &ShardSpec) -> Result<RingEnv, StartError> {
    let create = || Ring::with_backend(spec.backend, spec.ring, spec.waker());
    let ring = create_patiently(create).map_err(|source| match spec.backend {
        Backend::IoUring => StartError::from_ring_setup(spec.shard, source),
        Backend::Epoll => StartError::from_system(spec.shard, source),
    })?;
    ring.hold_files(&spec.lock_files)
        .map_err(|source| StartError::System { shard: spec.shard, source })?;
    let pool = Pool::new(spec.pool_bytes_max);
    let env = RingEnv::new(spec.shard, ring, spec.ring, pool);
    if spec.backend == Backend::Epoll {
        // File threads never end, so they could leave none for these.
        env.start_helper_threads().map_err(|source| StartError::from_system(spec.shard, source))?;
    }
    Ok(env)
}

/// The body of a shard's thread. Reports its NUMA node and its pool through `started`, and then waits until it is
/// `released`.
fn run_shard(
    spec: ShardSpec,
    main: Main,
    started: &Sender<Result<(u32, Arc<Pool>), StartError>>,
    released: &Receiver<()>,
) {
    let built = prepare_thread(&spec).and_then(|executor| Ok((executor, build_env(&spec)?)));
    drop(spec);
    let (glommio, env) = match built {
        Ok(built) => built,
        Err(error) => {
            drop(started.send(Err(error)));
            return;
        }
    };
    drop(started.send(Ok((numa_node(), Arc::clone(env.pool())))));
    if released.recv().is_err() {
        return;
    }
    let ring = env.ring().clone();
    let shard = async move {
        let ring = env.ring().clone();
        start_reactor(&ring);
        ShardTask { ring: ring.clone(), future: main(Env::Ring(env)) }.await;
        if let Err(error) = ring.stop() {
            tracing::error!(%error, "cannot wait for the operations of a stopped shard");
        }
    };
    // Tasks catch their own panics. This catches those of the reactor, and of the executor itself.
    let run = catch_unwind(AssertUnwindSafe(|| match &glommio {
        Some(executor) => executor.run(shard),
        None => run_without_glommio(&ring, shard),
    }));
    if run.is_err() {
        exit_after_panic();
    }
}
