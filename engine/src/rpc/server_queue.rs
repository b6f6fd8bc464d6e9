//! Work that a shard hands to a task of its server.

use std::cell::RefCell;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// A queue with one receiver on the same thread.
pub(super) struct ServerQueue<T> {
    items: RefCell<Vec<T>>,
    receiver: RefCell<Option<Waker>>,
}

impl<T> ServerQueue<T> {
    pub fn new() -> Self {
        Self { items: RefCell::default(), receiver: RefCell::default() }
    }

    pub fn push(&self, item: T) {
        self.items.borrow_mut().push(item);
        if let Some(receiver) = self.receiver.take() {
            receiver.wake();
        }
    }

    /// Waits until there are items, and takes all of them.
    pub async fn take(&self) -> Vec<T> {
        poll_fn(|cx| {
            if self.items.borrow().is_empty() {
                self.receiver.replace(Some(cx.waker().clone()));
                return Poll::Pending;
            }
            Poll::Ready(self.items.take())
        })
        .await
    }
}
