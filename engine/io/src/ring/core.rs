//! The I/O of one shard on either backend: operations in flight, and the tasks that wait for them.
//!
//! Each operation has a slot, whose index is the `user_data` that the backend returns with its completion. The slot is
//! reused after the completion has been taken *and* the future has seen it. If the future is dropped
//! first, the operation is orphaned: its slot keeps the memory that the kernel still uses, and frees it
//! when the completion arrives.

#![expect(unsafe_code, reason = "queueing an operation hands memory to the kernel")]

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd, RawFd};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use millrace_formats::types::Nanos;

use super::buffers::BufferRing;
use super::epoll::Epoll;
use super::executor::Executor;
use super::operation::{Close, Completion, DETACHED, Operation, SocketOperation, WaitMode};
use super::options::RingOptions;
use super::queues::{Backend, Queues};
use super::splice::Splicer;
use super::uring::Uring;
use super::wake::RingWaker;
use crate::clock::monotonic;
use crate::event::Event;
use crate::shortage::Shortages;
use crate::timers::{TimerDriver, Timers};
use crate::wake::Pause;

/// Set in the `user_data` of low-priority operations, above the slot index.
const LOW_PRIORITY: u64 = 1 << 32;
/// Low-priority completions delivered for each visit to the kernel.
const LOW_PRIORITY_BATCH_MAX: usize = 32;
/// The same while the kernel has more completions pending, which may be of normal priority.
const LOW_PRIORITY_BATCH_MIN: usize = 4;

/// Releases the resources of an operation whose future has been dropped.
type OrphanHandler = Box<dyn FnOnce(Completion, &Ring)>;

enum OpSlot {
    Free,
    /// Submitted; the future's waker, once it has been polled.
    InFlight(Option<Waker>),
    /// Submitted, and the future has been dropped.
    Orphaned(OrphanHandler),
    /// Completed, and the future has not seen the result yet.
    Done(Completion),
}

fn slot_index(user_data: u64) -> u32 {
    u32::try_from(user_data & !LOW_PRIORITY).expect("slot indexes have 32 bits")
}

struct State {
    queues: Queues,
    slots: Vec<OpSlot>,
    free: Vec<u32>,
    in_flight: usize,
    /// Completions of low-priority operations that have not been delivered yet, by slot.
    low_priority: VecDeque<(u32, Completion)>,
    /// Receives that start when wake-ups are no longer deferred, with their `user_data` and their `len_max`. One that completed at the
    /// start of a pause would leave all later data in the socket for another pause.
    held_receives: Vec<(u64, RawFd, u32)>,
    /// Calls of `io_uring_enter` or `epoll_wait` that waited for a completion.
    sleeps: u64,
}

struct Inner {
    // Declared before the buffers, so that the io_uring is closed before their memory is freed.
    state: RefCell<State>,
    buffers: BufferRing,
    timers: Timers,
    waker: Arc<RingWaker>,
    notify: Event,
    shortages: Shortages,
    splicer: Splicer,
    /// Polls of all tasks except the reactor, which sleeps when this stops changing.
    polls: Cell<u64>,
    pause: Cell<Option<Pause>>,
    stopping: Cell<bool>,
    can_truncate: bool,
    backend: Backend,
    /// `None` if glommio runs the tasks.
    executor: Option<Executor>,
    #[cfg(test)]
    refuses_direct_io: Cell<bool>,
}

/// A shard's io_uring, or its substitute on epoll. Clones share it. It must stay on the thread that created it.
#[derive(Clone)]
pub struct Ring(Rc<Inner>);

impl Ring {
    /// Creates an io_uring for the calling thread, which other threads wake through `waker`.
    ///
    /// # Errors
    /// The error of `io_uring_setup`, or of registering the receive buffers.
    pub fn new(options: RingOptions, waker: Arc<RingWaker>) -> io::Result<Self> {
        Self::with_backend(Backend::IoUring, options, waker)
    }

    pub(crate) fn with_backend(
        backend: Backend,
        options: RingOptions,
        waker: Arc<RingWaker>,
    ) -> io::Result<Self> {
        let (count, bytes) = (options.receive_buffers, options.receive_buffer_bytes);
        let (queues, buffers, can_truncate) = match backend {
            Backend::IoUring => {
                let mut uring = Uring::new(options.entries)?;
                // A seccomp profile may deny only this call.
                uring.enter(WaitMode::NoWait)?;
                let can_truncate = uring.can_truncate()?;
                let buffers = BufferRing::new(Some(&uring.submitter()), count, bytes)?;
                (Queues::Uring(uring), buffers, can_truncate)
            }
            Backend::Epoll => (
                Queues::Epoll(Epoll::new(&waker, options)?),
                BufferRing::new(None, count, bytes)?,
                true,
            ),
        };
        Ok(Self(Rc::new(Inner {
            state: RefCell::new(State {
                queues,
                slots: Vec::new(),
                free: Vec::new(),
                in_flight: 0,
                low_priority: VecDeque::new(),
                held_receives: Vec::new(),
                sleeps: 0,
            }),
            buffers,
            timers: Timers::new(),
            waker,
            notify: Event::default(),
            shortages: Shortages::default(),
            splicer: Splicer::default(),
            polls: Cell::new(0),
            pause: Cell::new(None),
            stopping: Cell::new(false),
            can_truncate,
            backend,
            executor: (!backend.runs_on_glommio()).then(Executor::default),
            #[cfg(test)]
            refuses_direct_io: Cell::new(false),
        })))
    }

    pub(crate) fn backend(&self) -> Backend {
        self.0.backend
    }

    /// The executor, unless glommio runs the tasks.
    pub(crate) fn executor(&self) -> Option<&Executor> {
        self.0.executor.as_ref()
    }

    /// Whether files are opened as if their file system refused direct I/O.
    #[cfg(test)]
    pub(super) fn refuses_direct_io(&self) -> &Cell<bool> {
        &self.0.refuses_direct_io
    }

    /// Keeps files open, and with them their locks, until [`Ring::stop`]. If the process ends before that, the kernel closes them after
    /// the last operation of this shard has completed. May be called once.
    ///
    /// # Errors
    /// The error of registering the files.
    pub(crate) fn hold_files(&self, files: &[Arc<OwnedFd>]) -> io::Result<()> {
        self.0.state.borrow_mut().queues.hold_files(files)
    }

    pub(super) fn buffers(&self) -> &BufferRing {
        &self.0.buffers
    }

    /// The handle by which other threads wake this shard.
    #[must_use]
    pub fn waker(&self) -> &Arc<RingWaker> {
        &self.0.waker
    }

    /// The notification that the shard's driver waits for.
    #[must_use]
    pub fn notify(&self) -> &Event {
        &self.0.notify
    }

    pub(super) fn splicer(&self) -> &Splicer {
        &self.0.splicer
    }

    pub(super) fn shortages(&self) -> &Shortages {
        &self.0.shortages
    }

    /// Repeats an operation while it fails for lack of descriptors, memory or threads.
    pub(super) async fn retry<T>(
        &self,
        operation: impl AsyncFnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        self.0.shortages.retry(self, operation).await
    }

    /// See [`crate::Env::sleeps_and_system_calls`].
    pub(crate) fn sleeps_and_system_calls(&self) -> (u64, u64) {
        let state = self.0.state.borrow();
        (state.sleeps, state.queues.enters() + self.waker().eventfd_writes())
    }

    /// Number of operations submitted and not completed.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.0.state.borrow().in_flight
    }

    /// Whether the backend has an operation that truncates files.
    pub(super) fn can_truncate(&self) -> bool {
        self.0.can_truncate
    }

    /// Counts one poll of a task.
    pub(crate) fn count_poll(&self) {
        self.0.polls.set(self.0.polls.get().wrapping_add(1));
    }

    pub(super) fn polls(&self) -> u64 {
        self.0.polls.get()
    }

    /// See [`crate::Env::defer_wake_ups`]. A pause is never extended, so that held receives also start on a busy shard.
    pub(crate) fn defer_wake_ups(&self, pause: Pause) {
        if self.backend() == Backend::IoUring {
            let sooner = |earlier: &Pause| earlier.until <= pause.until;
            self.0.pause.update(|earlier| earlier.filter(sooner).or(Some(pause)));
        }
    }

    pub(super) fn pause(&self) -> Option<Pause> {
        self.0.pause.get()
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.0.stopping.get()
    }

    /// Queues an operation and returns its `user_data`. The caller must end it with
    /// [`Ring::poll_completion`] or [`Ring::orphan`].
    ///
    /// When many operations complete at once, those with `is_low_priority` are delivered after the others,
    /// a few for each visit to the kernel.
    ///
    /// # Safety
    /// Until the operation has completed, `fd` must stay open, and memory that the operation refers to must
    /// stay valid and must not be used in a conflicting way.
    #[inline]
    pub(super) unsafe fn submit(
        &self,
        fd: RawFd,
        operation: Operation,
        is_low_priority: bool,
    ) -> u64 {
        let mut state = self.0.state.borrow_mut();
        let index = state.allocate_slot(OpSlot::InFlight(None));
        let user_data = u64::from(index) | if is_low_priority { LOW_PRIORITY } else { 0 };
        // After `stop` no operation completes any more. Returning an error instead would make tasks that
        // retry spin.
        if !self.0.stopping.get() {
            state.in_flight += 1;
            match operation {
                Operation::Socket(SocketOperation::ReceiveProvided {
                    len_max,
                    expects_data: false,
                }) if self.0.pause.get().is_some() => {
                    state.held_receives.push((user_data, fd, len_max));
                }
                // SAFETY: guaranteed by the caller.
                _ => unsafe { state.queues.push(user_data, fd, operation) },
            }
        }
        user_data
    }

    /// Stops deferring wake-ups, and queues the receives that were held back.
    pub(super) fn end_pause(&self) {
        self.0.pause.set(None);
        let State { held_receives, queues, .. } = &mut *self.0.state.borrow_mut();
        for (user_data, fd, len_max) in held_receives.drain(..) {
            let receive = SocketOperation::ReceiveProvided { len_max, expects_data: true };
            // SAFETY: the operation contains no address, and the caller of `submit` keeps `fd` open.
            unsafe { queues.push(user_data, fd, receive.into()) };
        }
    }

    /// Cancels an operation on the socket `fd`. The operation still completes, usually with `ECANCELED`.
    pub(super) fn cancel(&self, user_data: u64, fd: RawFd) {
        self.end_pause();
        let mut state = self.0.state.borrow_mut();
        if matches!(state.slot(slot_index(user_data)), OpSlot::InFlight(_) | OpSlot::Orphaned(_)) {
            state.queues.cancel(user_data, fd);
        }
    }

    /// Closes a descriptor that has no operations.
    pub(super) fn close(&self, fd: OwnedFd, close: Close) {
        if !self.0.stopping.get() {
            self.0.state.borrow_mut().queues.close(fd, close);
        }
    }

    /// Forgets a socket that has no operations and stays open.
    pub(crate) fn detach(&self, socket: BorrowedFd<'_>) {
        self.0.state.borrow_mut().queues.detach(socket);
    }

    /// Returns the completion of an operation and frees its slot, or registers the task's waker.
    pub(super) fn poll_completion(&self, user_data: u64, cx: &Context<'_>) -> Poll<Completion> {
        let index = slot_index(user_data);
        let mut state = self.0.state.borrow_mut();
        let slot = state.slot(index);
        match slot {
            OpSlot::Done(completion) => {
                let completion = *completion;
                *slot = OpSlot::Free;
                state.free.push(index);
                Poll::Ready(completion)
            }
            OpSlot::InFlight(waker) => {
                if !waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                    let stale = waker.replace(cx.waker().clone());
                    // Dropping the last waker of a task may drop its futures, which use the ring.
                    drop(state);
                    drop(stale);
                }
                Poll::Pending
            }
            OpSlot::Free | OpSlot::Orphaned(_) => {
                unreachable!("a future owns its slot until it ends")
            }
        }
    }

    /// Gives up an operation before its future has ended. `handler` is called with the completion: now if
    /// it has arrived, otherwise when it does.
    pub(super) fn orphan(&self, user_data: u64, handler: impl FnOnce(Completion, &Self) + 'static) {
        let index = slot_index(user_data);
        let mut state = self.0.state.borrow_mut();
        match std::mem::replace(state.slot(index), OpSlot::Free) {
            OpSlot::Done(completion) => {
                state.free_slot(index);
                drop(state);
                handler(completion, self);
            }
            OpSlot::InFlight(waker) => {
                *state.slot(index) = OpSlot::Orphaned(Box::new(handler));
                drop(state);
                drop(waker);
            }
            OpSlot::Free | OpSlot::Orphaned(_) => {
                unreachable!("a future owns its slot until it ends")
            }
        }
    }

    /// Whether [`Ring::enter`] would submit entries or post completions.
    pub(super) fn has_work(&self) -> bool {
        self.0.state.borrow_mut().queues.has_work()
    }

    /// Submits all queued entries, lets the kernel post completions, and waits for one if `wait` says so.
    ///
    /// # Errors
    /// An error that leaves the backend unusable.
    pub(super) fn enter(&self, wait: WaitMode) -> io::Result<()> {
        let mut state = self.0.state.borrow_mut();
        if wait != WaitMode::NoWait {
            state.sleeps += 1;
        }
        state.queues.enter(wait, &self.0.buffers)
    }

    /// Takes all completions from the completion queue and wakes the tasks that wait for them. Those of
    /// low priority are delivered last, and only a few of them.
    pub(super) fn reap(&self) {
        let next = || self.0.state.borrow_mut().queues.next_completion();
        for (user_data, completion) in std::iter::from_fn(next).filter(|(it, _)| *it != DETACHED) {
            let index = slot_index(user_data);
            if user_data & LOW_PRIORITY == 0 {
                self.complete(index, completion);
            } else {
                self.0.state.borrow_mut().low_priority.push_back((index, completion));
            }
        }
        if self.has_low_priority_completions() {
            self.deliver_low_priority();
        }
    }

    fn deliver_low_priority(&self) {
        let count_max = match self.0.state.borrow_mut().queues.has_pending_completions() {
            _ if self.is_stopping() => usize::MAX,
            true => LOW_PRIORITY_BATCH_MIN,
            false => LOW_PRIORITY_BATCH_MAX,
        };
        for _ in 0..count_max {
            let next = self.0.state.borrow_mut().low_priority.pop_front();
            let Some((index, completion)) = next else { return };
            self.complete(index, completion);
        }
    }

    /// Whether [`Ring::reap`] has left completions of low priority undelivered.
    pub(super) fn has_low_priority_completions(&self) -> bool {
        !self.0.state.borrow().low_priority.is_empty()
    }

    fn complete(&self, index: u32, completion: Completion) {
        self.0.buffers.count_selected(completion);
        let previous = {
            let mut state = self.0.state.borrow_mut();
            state.in_flight -= 1;
            std::mem::replace(state.slot(index), OpSlot::Done(completion))
        };
        // The state must not be borrowed here: wakers and orphan handlers may use the ring.
        match previous {
            OpSlot::InFlight(Some(waker)) => {
                if !self.0.stopping.get() {
                    waker.wake();
                }
            }
            OpSlot::InFlight(None) => {}
            OpSlot::Orphaned(handler) => {
                self.0.state.borrow_mut().free_slot(index);
                handler(completion, self);
            }
            OpSlot::Free | OpSlot::Done(_) => {
                unreachable!("an operation completes exactly once")
            }
        }
    }

    /// Cancels all operations and waits for their completions, so that the kernel uses no memory of this
    /// thread after the call. Operations queued later never complete.
    ///
    /// # Errors
    /// An error that leaves the backend unusable.
    pub(crate) fn stop(&self) -> io::Result<()> {
        self.0.stopping.set(true);
        self.end_pause();
        self.0.state.borrow_mut().queues.cancel_all();
        while self.in_flight() > 0 {
            self.enter(WaitMode::Timeout(Duration::from_millis(100)))?;
            self.reap();
        }
        // The timers' wakers keep tasks alive, and the tasks keep the ring alive.
        self.0.timers.clear();
        self.0.state.borrow_mut().queues.finish()
    }
}

impl TimerDriver for Ring {
    fn now(&self) -> Nanos {
        monotonic()
    }

    fn timers(&self) -> &Timers {
        &self.0.timers
    }
}

impl State {
    fn allocate_slot(&mut self, slot: OpSlot) -> u32 {
        match self.free.pop() {
            Some(index) => {
                *self.slot(index) = slot;
                index
            }
            None => {
                let index = u32::try_from(self.slots.len()).expect("fewer than 2^32 operations");
                self.slots.push(slot);
                index
            }
        }
    }

    fn slot(&mut self, index: u32) -> &mut OpSlot {
        &mut self.slots[index as usize]
    }

    fn free_slot(&mut self, index: u32) {
        *self.slot(index) = OpSlot::Free;
        self.free.push(index);
    }
}

impl std::fmt::Debug for Ring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ring").field("in_flight", &self.in_flight()).finish_non_exhaustive()
    }
}
