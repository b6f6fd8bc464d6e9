//! Drives a shard's backend: it submits operations, delivers completions, fires timers,
//! and sleeps when no task can run.
//!
//! Both executors run tasks first in, first out. Ours calls the reactor between rounds. On glommio the reactor is a task: when it
//! yields and is polled again, every task that was runnable has run. If none can run, the reactor blocks the thread in
//! `io_uring_enter` or `epoll_wait` until an operation completes, the next timer expires, or another thread
//! writes to the eventfd. glommio's own reactor never blocks: files, sockets and timers all use the shard's
//! io_uring, which saves the system calls of glommio's three rings at each wake-up.

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_lite::future::{BoxedLocal, yield_now};
use millrace_formats::types::Nanos;

use super::core::Ring;
use super::descriptor::SharedFd;
use super::operation::WaitMode;
use super::queues::Backend;
use crate::clock::monotonic;
use crate::task_panic::exit_after_panic;
use crate::timers::TimerDriver;
use crate::wake::Pause;

/// Rounds of running all tasks before their operations are submitted although more tasks are runnable.
/// Enough for a request to pass from its connection through the shard to its storage job, so that all of
/// it goes into one submission.
const ROUNDS_MAX: usize = 8;

/// Starts the tasks that drive the backend until [`Ring::stop`], on the executor of this thread.
pub(crate) fn start_reactor(ring: &Ring) {
    if ring.backend() == Backend::IoUring {
        spawn_untracked(ring, watch_eventfd(ring.clone()));
    }
    if ring.executor().is_none() {
        spawn_untracked(ring, run_reactor(ring.clone()));
    }
}

/// Starts a task of the shard. It first runs after the caller has yielded.
pub(super) fn spawn(ring: &Ring, task: BoxedLocal<()>) {
    spawn_untracked(ring, ShardTask { ring: ring.clone(), future: task });
}

/// Submits queued operations as soon as the tasks that are runnable now have run. File threads need no submission.
pub(crate) fn submit_early(ring: &Ring) {
    if ring.backend() == Backend::Epoll {
        return;
    }
    let own = ring.clone();
    let submit = async move {
        if own.has_work() {
            // The reactor delivers the completions, and reports it if the ring is unusable.
            drop(own.enter(WaitMode::NoWait));
        }
    };
    spawn(ring, Box::pin(submit));
}

/// Unlike glommio's `spawn_local`, this never runs the task within the call.
fn spawn_untracked(ring: &Ring, task: impl Future<Output = ()> + 'static) {
    if let Some(executor) = ring.executor() {
        return executor.spawn(task).detach();
    }
    let queue = glommio::executor().current_task_queue();
    match glommio::spawn_local_into(task, queue) {
        Ok(task) => drop(task.detach()),
        Err(error) => unreachable!("the current task queue exists: {error}"),
    }
}

/// Runs `main` and the other tasks on the ring's own executor.
pub(crate) fn run_without_glommio(ring: &Ring, main: impl Future<Output = ()> + 'static) {
    let executor = ring.executor().expect("without glommio, the ring has an executor");
    executor.run(main, ROUNDS_MAX, |idle| react(ring, idle));
}

/// The reactor as a task of glommio.
async fn run_reactor(ring: Ring) {
    while !ring.is_stopping() {
        react(&ring, run_tasks(&ring).await);
    }
}

/// Fires timers and visits the backend. Sleeps there if the tasks are `idle`.
///
/// # Panics
/// If the backend fails for good.
fn react(ring: &Ring, idle: bool) {
    if ring.is_stopping() {
        return;
    }
    let mut busy = !idle || ring.has_low_priority_completions();
    if ring.waker().take_pending_wake() {
        ring.notify().raise();
        busy = true;
    }
    let (next, deferred) = (ring.timers().next_deadline(), ring.pause().map(|it| it.until));
    let now = if next.or(deferred).is_some() { monotonic() } else { Nanos::default() };
    if next.is_some_and(|next| next <= now) {
        ring.timers().fire(now);
        busy = true;
    }
    if deferred.is_some_and(|until| until <= now) {
        ring.end_pause();
    }
    let time_until = |deadline: Nanos| Duration::from_nanos(deadline.0 - now.0);
    let rest_of = |pause: Pause| time_until(pause.until.min(next.unwrap_or(pause.until)));
    let wait = match (next, ring.pause()) {
        _ if busy => WaitMode::NoWait,
        (_, Some(pause)) if pause.is_fixed => WaitMode::Pause(rest_of(pause)),
        // Sends complete while they are submitted, which must not end the pause.
        (_, Some(_)) if ring.has_work() => WaitMode::NoWait,
        (_, Some(pause)) => WaitMode::Timeout(rest_of(pause)),
        (Some(next), None) => WaitMode::Timeout(time_until(next)),
        (None, None) => WaitMode::Forever,
    };
    submit_and_reap(ring, wait);
}

/// Enters the backend if there is a reason to, and delivers completions. Does not sleep if another thread
/// has just woken the shard.
fn submit_and_reap(ring: &Ring, wait: WaitMode) {
    let sleep = wait != WaitMode::NoWait && ring.waker().prepare_to_sleep();
    if sleep || ring.has_work() {
        let wait = if sleep { wait } else { WaitMode::NoWait };
        let mut entered = ring.enter(wait);
        ring.waker().mark_awake();
        if sleep && ring.pause().is_some() {
            // What has arrived meanwhile joins this round.
            ring.end_pause();
            entered = entered.and_then(|()| ring.enter(WaitMode::NoWait));
        }
        if let Err(error) = entered {
            panic!("{} failed, the shard cannot continue: {error}", ring.backend());
        }
    }
    ring.reap();
}

/// Runs all runnable tasks, for up to [`ROUNDS_MAX`] rounds. Returns true if none is left.
async fn run_tasks(ring: &Ring) -> bool {
    for _ in 0..ROUNDS_MAX {
        let before = ring.polls();
        yield_now().await;
        if ring.polls() == before {
            return true;
        }
    }
    false
}

/// Keeps a read on the waker's eventfd in flight, so that writing to it wakes the thread.
///
/// # Panics
/// If the eventfd cannot be read.
async fn watch_eventfd(ring: Ring) {
    let fd: SharedFd = Rc::new(Arc::clone(ring.waker()));
    let mut counter = vec![0_u8; 8];
    while !ring.is_stopping() {
        let (completion, buffer) = ring.read(Rc::clone(&fd), counter, 0).await;
        counter = buffer;
        if completion.result < 0 && !completion.is_retry() {
            panic!("reading the shard's eventfd failed: {:?}", completion.count());
        }
    }
}

/// A task of a shard. It counts its polls for the reactor, and ends the process if it panics.
pub(crate) struct ShardTask {
    pub(crate) ring: Ring,
    pub(crate) future: BoxedLocal<()>,
}

impl Future for ShardTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.ring.count_poll();
        let future = self.future.as_mut();
        match catch_unwind(AssertUnwindSafe(|| future.poll(cx))) {
            Ok(poll) => poll,
            Err(_) => exit_after_panic(),
        }
    }
}
