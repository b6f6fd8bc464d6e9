//! The result of a simulated operation.

use std::cell::RefCell;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// Passes the result of an operation to the future that waits for it.
pub(super) struct Oneshot<T> {
    result: RefCell<Option<T>>,
    waiter: RefCell<Option<Waker>>,
}

impl<T> Oneshot<T> {
    pub(super) fn new() -> Rc<Self> {
        Rc::new(Self { result: RefCell::new(None), waiter: RefCell::new(None) })
    }

    pub(super) fn set(&self, value: T) {
        *self.result.borrow_mut() = Some(value);
        let waiter = self.waiter.borrow_mut().take();
        if let Some(waiter) = waiter {
            waiter.wake();
        }
    }

    pub(super) fn poll(&self, cx: &Context<'_>) -> Poll<T> {
        match self.result.borrow_mut().take() {
            Some(value) => Poll::Ready(value),
            None => {
                *self.waiter.borrow_mut() = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}
