//! The event loops of a run: one on the calling thread, or several with a thread each.

use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use super::event_loop::{EventLoop, POLL_TIMEOUT_MAX_NS};
use super::run_error::RunError;
use crate::clock::Clock;
use crate::sys::{self, Poll, PollEvent};
use crate::workload::Workload;

const WAKE_UP_TOKEN: u64 = u64::MAX;
/// How often the state of other threads is read while the end of the run depends on it.
const WATCH_INTERVAL_NS: u64 = 1_000_000;
const THREAD_LIVES: &str = "the thread of an event loop ends early only if it panics";

type Call = Box<dyn FnOnce(&mut EventLoop) + Send>;

pub enum EventLoops {
    Inline(Box<EventLoop>, Vec<PollEvent>),
    Threads { threads: Vec<LoopThread>, failures: Receiver<String>, clock: Clock },
}

pub struct LoopThread {
    calls: Sender<Call>,
    /// Carries one byte for each call.
    wake_ups: PipeWriter,
    handle: JoinHandle<()>,
}

impl EventLoops {
    pub fn new(workload: &Workload, clock: Clock) -> Result<Self, RunError> {
        let io_error = |what| move |source| RunError::Io { what, source };
        let events = (workload.producers + 2 * workload.total_consumers()).max(16);
        let new_poll = || Poll::new(events).map_err(io_error("cannot create an epoll set"));
        if workload.used_threads() == 1 {
            let only = EventLoop::new(workload.clone(), clock, new_poll()?);
            return Ok(Self::Inline(Box::new(only), Vec::new()));
        }
        let (mut threads, (failure, failures)) = (Vec::new(), channel());
        for _ in 0..workload.used_threads() {
            let thread = LoopThread::start(workload.clone(), clock, new_poll()?, failure.clone());
            threads.push(thread.map_err(io_error("cannot start a thread (lower --threads)"))?);
        }
        let mut loops = Self::Threads { threads, failures, clock };
        if let Some(first) = workload.first_core {
            let pinned = loops.each_with(first.., |_, core| sys::pin_to_core(core));
            let what =
                "cannot pin each thread to a core of its own (lower --threads or --client-core)";
            pinned.into_iter().collect::<io::Result<()>>().map_err(io_error(what))?;
        }
        Ok(loops)
    }

    /// Calls `action` on the thread of each loop, between two iterations, and waits for the results.
    pub fn each<T: Send + 'static>(
        &mut self,
        action: impl FnOnce(&mut EventLoop) -> T + Clone + Send + 'static,
    ) -> Vec<T> {
        self.each_with(std::iter::repeat(()), |event_loop, ()| action(event_loop))
    }

    /// Like [`Self::each`], with one of `arguments` for each loop.
    pub fn each_with<A: Send + 'static, T: Send + 'static>(
        &mut self,
        arguments: impl IntoIterator<Item = A>,
        action: impl FnOnce(&mut EventLoop, A) -> T + Clone + Send + 'static,
    ) -> Vec<T> {
        let threads = match self {
            Self::Inline(only, _) => {
                return Vec::from_iter(arguments.into_iter().next().map(|it| action(only, it)));
            }
            Self::Threads { threads, .. } => threads,
        };
        let mut replies = Vec::new();
        for (thread, argument) in threads.iter_mut().zip(arguments) {
            let (action, (sender, reply)) = (action.clone(), channel());
            let call = move |it: &mut EventLoop| drop(sender.send(action(it, argument)));
            thread.calls.send(Box::new(call)).expect(THREAD_LIVES);
            thread.wake_ups.write_all(&[0]).expect(THREAD_LIVES);
            replies.push(reply);
        }
        replies.iter().map(|reply| reply.recv().expect(THREAD_LIVES)).collect()
    }

    /// Lets the loops work until `wake_ns` at most. With `is_watching`, returns soon after their state has changed. Fails with the
    /// reason why one of them has stopped.
    pub fn work(&mut self, wake_ns: u64, is_watching: bool) -> Result<(), String> {
        match self {
            Self::Inline(only, ready) => only.run_iteration(wake_ns, ready),
            Self::Threads { failures, clock, .. } => {
                let longest_ns = if is_watching { WATCH_INTERVAL_NS } else { POLL_TIMEOUT_MAX_NS };
                let sleep_ns = wake_ns.saturating_sub(clock.now_ns()).min(longest_ns);
                failures.recv_timeout(Duration::from_nanos(sleep_ns)).map_or(Ok(()), Err)
            }
        }
    }
}

impl Drop for EventLoops {
    /// Waits until all connections are closed.
    fn drop(&mut self) {
        let Self::Threads { threads, .. } = self else { return };
        for LoopThread { calls, wake_ups, handle } in threads.drain(..) {
            drop((calls, wake_ups));
            handle.join().ok();
        }
    }
}

impl LoopThread {
    fn start(
        workload: Workload,
        clock: Clock,
        poll: Poll,
        failure: Sender<String>,
    ) -> io::Result<Self> {
        let ((woken, wake_ups), (calls, received)) = (io::pipe()?, channel());
        poll.add(&woken, WAKE_UP_TOKEN, false)?;
        let body = move || serve(EventLoop::new(workload, clock, poll), &received, woken, &failure);
        Ok(Self { calls, wake_ups, handle: Builder::new().name("load".into()).spawn(body)? })
    }
}

/// Runs a loop and executes calls, until their sender is dropped.
fn serve(
    mut event_loop: EventLoop,
    calls: &Receiver<Call>,
    mut woken: PipeReader,
    failure: &Sender<String>,
) {
    let mut ready = Vec::new();
    loop {
        let call =
            if event_loop.is_running { calls.try_recv() } else { calls.recv().map_err(Into::into) };
        match call {
            Ok(call) if woken.read_exact(&mut [0]).is_ok() => call(&mut event_loop),
            Ok(_) | Err(TryRecvError::Disconnected) => return,
            Err(TryRecvError::Empty) => {
                if let Err(reason) = event_loop.run_iteration(u64::MAX, &mut ready) {
                    event_loop.is_running = false;
                    failure.send(reason).ok();
                }
            }
        }
    }
}
