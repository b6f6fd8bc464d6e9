//! Helpers for tasks of the same thread: a resettable event, and waiting for several futures.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Waits for the first of two futures to complete. If both are ready, the first one wins. The `race` of futures-lite chooses at
/// random instead, which a simulation could not repeat.
pub use futures_lite::future::or as race;
pub use futures_lite::future::yield_now;

/// Like [`race`], for long-running futures: polls only those that have been woken. If one wakes a later one, that runs in the same poll
/// of the task. The result must not move to another task.
pub async fn race_woken<T, const N: usize>(
    mut futures: [Pin<&mut dyn Future<Output = T>>; N],
) -> T {
    let task = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
    let is_woken = std::array::from_fn(|_| AtomicBool::new(true));
    let state = Arc::new(RaceState::<N> { is_woken, is_polling: AtomicBool::new(false), task });
    let wakers: [Waker; N] =
        std::array::from_fn(|index| Arc::new(RaceWaker { state: state.clone(), index }).into());
    poll_fn(|_| {
        state.is_polling.store(true, Ordering::Relaxed);
        for ((future, waker), is_woken) in futures.iter_mut().zip(&wakers).zip(&state.is_woken) {
            if is_woken.load(Ordering::Relaxed) {
                is_woken.store(false, Ordering::Relaxed);
                if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(waker)) {
                    return Poll::Ready(result);
                }
            }
        }
        state.is_polling.store(false, Ordering::Relaxed);
        if state.is_woken.iter().any(|is_woken| is_woken.load(Ordering::Relaxed)) {
            state.task.wake_by_ref();
        }
        Poll::Pending
    })
    .await
}

/// Only one thread uses this. The fields are atomic because [`Wake`] requires it.
struct RaceState<const N: usize> {
    is_woken: [AtomicBool; N],
    is_polling: AtomicBool,
    task: Waker,
}

/// Wakes one future of [`race_woken`].
struct RaceWaker<const N: usize> {
    state: Arc<RaceState<N>>,
    index: usize,
}

impl<const N: usize> Wake for RaceWaker<N> {
    fn wake(self: Arc<Self>) {
        self.state.is_woken[self.index].store(true, Ordering::Relaxed);
        if !self.state.is_polling.load(Ordering::Relaxed) {
            self.state.task.wake_by_ref();
        }
    }
}

/// An event that one task raises and one other task waits for. Waiting resets it.
#[derive(Debug, Default)]
pub struct Event {
    is_raised: Cell<bool>,
    waiter: RefCell<Option<Waker>>,
}

impl Event {
    /// Raises the event and wakes the waiter.
    #[inline]
    pub fn raise(&self) {
        self.is_raised.set(true);
        let waiter = self.waiter.borrow_mut().take();
        if let Some(waiter) = waiter {
            waiter.wake();
        }
    }

    /// Waits until the event is raised, and resets it.
    #[inline]
    pub fn wait(&self) -> impl Future<Output = ()> {
        poll_fn(|cx| {
            if self.is_raised.replace(false) {
                return Poll::Ready(());
            }
            *self.waiter.borrow_mut() = Some(cx.waker().clone());
            Poll::Pending
        })
    }
}

/// A value that one task provides and one other task waits for.
#[derive(Debug)]
pub struct Slot<T> {
    value: RefCell<Option<T>>,
    is_full: Event,
}

impl<T> Default for Slot<T> {
    fn default() -> Self {
        Self { value: RefCell::new(None), is_full: Event::default() }
    }
}

impl<T> Slot<T> {
    /// Provides the value and wakes the waiter.
    pub fn put(&self, value: T) {
        *self.value.borrow_mut() = Some(value);
        self.is_full.raise();
    }

    /// Waits for the value and removes it.
    pub async fn take(&self) -> T {
        loop {
            if let Some(value) = self.value.take() {
                return value;
            }
            self.is_full.wait().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    struct TaskWaker(AtomicBool);

    impl Wake for TaskWaker {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[test]
    fn task_is_woken_only_for_futures_that_the_current_poll_has_passed() {
        let [start, forward, backward]: [Event; 3] = Default::default();
        let first = pin!(async {
            start.wait().await;
            forward.raise();
            start.wait().await;
            forward.raise();
            backward.wait().await;
        });
        let second = pin!(async {
            forward.wait().await;
            forward.wait().await;
            backward.raise();
            std::future::pending().await
        });
        let mut both = pin!(race_woken([first, second]));
        let task = Arc::new(TaskWaker(AtomicBool::new(false)));
        let waker = Waker::from(Arc::clone(&task));
        let mut cx = Context::from_waker(&waker);
        assert!(both.as_mut().poll(&mut cx).is_pending());
        for is_woken_again in [false, true] {
            start.raise();
            assert!(task.0.swap(false, Ordering::Relaxed));
            assert!(both.as_mut().poll(&mut cx).is_pending());
            assert_eq!(task.0.swap(false, Ordering::Relaxed), is_woken_again);
        }
        assert!(both.as_mut().poll(&mut cx).is_ready());
    }

    #[test]
    fn future_is_polled_only_when_it_has_been_woken() {
        let (event, polls) = (Event::default(), Cell::new(0));
        let mut waiting = pin!(event.wait());
        let counted = poll_fn(|cx| {
            polls.set(polls.get() + 1);
            waiting.as_mut().poll(cx)
        });
        let counted = pin!(counted);
        let mut future = pin!(race_woken([counted]));
        let mut cx = Context::from_waker(Waker::noop());
        for _ in 0..3 {
            assert!(future.as_mut().poll(&mut cx).is_pending());
            assert_eq!(polls.get(), 1);
        }
        event.raise();
        assert!(future.as_mut().poll(&mut cx).is_ready());
        assert_eq!(polls.get(), 2);
    }
}
