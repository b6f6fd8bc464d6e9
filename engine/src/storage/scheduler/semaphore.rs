//! A fair semaphore for tasks of one thread. Waiters can be prioritized.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};

#[derive(Debug, Default)]
struct Inner {
    available_permits: Cell<usize>,
    waiters: RefCell<VecDeque<(Option<u64>, Weak<Waiter>)>>,
    /// Those of `waiters` that have a key, and have not been prioritized.
    by_key: RefCell<BTreeMap<u64, Weak<Waiter>>>,
    /// Granted first. They keep their place in `waiters`, where they are skipped.
    priority_waiters: RefCell<VecDeque<Weak<Waiter>>>,
}

#[derive(Debug, Default)]
struct Waiter {
    is_granted: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

/// Clones share the permits.
#[derive(Debug, Clone)]
pub struct Semaphore(Rc<Inner>);

impl Semaphore {
    /// Creates a semaphore with `permits` permits.
    #[must_use]
    pub fn new(permits: usize) -> Self {
        Self(Rc::new(Inner { available_permits: Cell::new(permits), ..Inner::default() }))
    }

    /// Joins the queue immediately. The returned future waits for the permit.
    pub fn acquire(&self) -> Acquire {
        self.join(None)
    }

    /// Like [`Semaphore::acquire`], with a key for [`Semaphore::prioritize`].
    pub fn acquire_with_key(&self, key: u64) -> Acquire {
        self.join(Some(key))
    }

    fn join(&self, key: Option<u64>) -> Acquire {
        let waiter = Rc::new(Waiter::default());
        match self.0.available_permits.get().checked_sub(1) {
            Some(remaining) => {
                self.0.available_permits.set(remaining);
                waiter.is_granted.set(true);
            }
            None => {
                self.0.waiters.borrow_mut().push_back((key, Rc::downgrade(&waiter)));
                self.0.by_key.borrow_mut().extend(key.map(|key| (key, Rc::downgrade(&waiter))));
            }
        }
        Acquire { semaphore: self.clone(), waiter: Some(waiter) }
    }

    /// Moves the waiter with this key before all that have not been prioritized. Does nothing if there is
    /// none.
    pub fn prioritize(&self, key: u64) {
        self.0.priority_waiters.borrow_mut().extend(self.0.by_key.borrow_mut().remove(&key));
    }

    /// Passes a permit to the next waiter.
    fn release(&self) {
        loop {
            let next = self.0.priority_waiters.borrow_mut().pop_front();
            let next = next.or_else(|| {
                let (key, waiter) = self.0.waiters.borrow_mut().pop_front()?;
                key.and_then(|key| self.0.by_key.borrow_mut().remove(&key));
                Some(waiter)
            });
            let Some(waiter) = next else {
                self.0.available_permits.set(self.0.available_permits.get() + 1);
                return;
            };
            if let Some(waiter) = waiter.upgrade()
                && !waiter.is_granted.replace(true)
            {
                if let Some(waker) = waiter.waker.borrow_mut().take() {
                    waker.wake();
                }
                return;
            }
        }
    }
}

/// The future that [`Semaphore::acquire`] returns.
#[derive(Debug)]
pub struct Acquire {
    semaphore: Semaphore,
    waiter: Option<Rc<Waiter>>,
}

impl Future for Acquire {
    type Output = Permit;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Permit> {
        let is_granted = self.waiter.as_ref().is_some_and(|waiter| waiter.is_granted.get());
        if is_granted {
            self.waiter = None;
            return Poll::Ready(Permit(self.semaphore.clone()));
        }
        if let Some(waiter) = &self.waiter {
            *waiter.waker.borrow_mut() = Some(cx.waker().clone());
        }
        Poll::Pending
    }
}

impl Drop for Acquire {
    fn drop(&mut self) {
        if let Some(waiter) = self.waiter.take()
            && waiter.is_granted.get()
        {
            self.semaphore.release();
        }
    }
}

/// Returns the permit to the semaphore when dropped.
#[derive(Debug)]
pub struct Permit(Semaphore);

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, poll_once};

    #[test]
    fn permits_are_granted_in_order() {
        let semaphore = Semaphore::new(1);
        let (first, mut second, third) =
            (semaphore.acquire(), semaphore.acquire(), semaphore.acquire());
        block_on(async {
            let permit = first.await;
            assert!(poll_once(&mut second).await.is_none());
            drop(permit);
            let permit = poll_once(&mut second).await;
            assert!(permit.is_some());
            drop(third);
            drop(permit);
            let fourth = poll_once(semaphore.acquire()).await;
            assert!(fourth.is_some());
        });
    }

    #[test]
    fn prioritized_waiters_are_granted_first() {
        let semaphore = Semaphore::new(1);
        let first = semaphore.acquire_with_key(1);
        let [mut second, mut third, fourth] = [2, 3, 4].map(|key| semaphore.acquire_with_key(key));
        [4, 3, 7].into_iter().for_each(|key| semaphore.prioritize(key));
        block_on(async {
            drop(first.await);
            assert!(poll_once(&mut second).await.is_none());
            assert!(poll_once(&mut third).await.is_none());
            drop(fourth.await);
            drop(third.await);
            drop(second.await);
        });
    }
}
