//! Helpers for tasks of the same thread: a resettable event, and waiting for several futures.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Waits for the first of two futures to complete and drops the other one. If both are ready, `first` wins.
pub async fn race<T>(first: impl Future<Output = T>, second: impl Future<Output = T>) -> T {
    let (mut first, mut second) = (pin!(first), pin!(second));
    poll_fn(|cx| match first.as_mut().poll(cx) {
        Poll::Pending => second.as_mut().poll(cx),
        ready => ready,
    })
    .await
}

/// Polls a future only when it has been woken itself, and not whenever another part of its task has. The result must not
/// move to another task.
pub async fn poll_when_woken<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let mut own_waker = None;
    poll_fn(|cx| {
        let (state, waker) = own_waker.get_or_insert_with(|| {
            let state = OwnWaker { is_woken: AtomicBool::new(true), task: cx.waker().clone() };
            let state = Arc::new(state);
            (Arc::clone(&state), Waker::from(state))
        });
        if !state.is_woken.load(Ordering::Relaxed) {
            return Poll::Pending;
        }
        state.is_woken.store(false, Ordering::Relaxed);
        future.as_mut().poll(&mut Context::from_waker(waker))
    })
    .await
}

/// Wakes a task and notes which part of it has to be polled.
struct OwnWaker {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for OwnWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Relaxed);
        self.task.wake_by_ref();
    }
}

/// Lets other tasks run once.
pub async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// An event that one task raises and one other task waits for. Waiting resets it.
#[derive(Debug, Default)]
pub struct Event {
    is_raised: Cell<bool>,
    waiter: RefCell<Option<Waker>>,
}

impl Event {
    /// Raises the event and wakes the waiter.
    pub fn raise(&self) {
        self.is_raised.set(true);
        let waiter = self.waiter.borrow_mut().take();
        if let Some(waiter) = waiter {
            waiter.wake();
        }
    }

    /// Waits until the event is raised, and resets it.
    pub async fn wait(&self) {
        poll_fn(|cx| {
            if self.is_raised.replace(false) {
                return Poll::Ready(());
            }
            *self.waiter.borrow_mut() = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn future_is_polled_only_when_it_has_been_woken() {
        let (event, polls) = (Event::default(), Cell::new(0));
        let mut waiting = pin!(event.wait());
        let counted = poll_fn(|cx| {
            polls.set(polls.get() + 1);
            waiting.as_mut().poll(cx)
        });
        let mut future = pin!(poll_when_woken(counted));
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
