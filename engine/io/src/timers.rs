//! Timers of one shard, sorted by deadline.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use millrace_formats::types::Nanos;

/// The wakers of sleeping tasks, by deadline.
#[derive(Debug, Default)]
pub struct Timers {
    waiters: RefCell<BTreeMap<(Nanos, u64), Waker>>,
    next_id: Cell<u64>,
}

impl Timers {
    /// Creates an empty set.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the earliest deadline.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Nanos> {
        self.waiters.borrow().first_key_value().map(|(key, _)| key.0)
    }

    /// Wakes all tasks whose deadline is not after `now`. Returns how many.
    pub fn fire(&self, now: Nanos) -> usize {
        let mut count = 0;
        while let Some(waker) = self.pop_expired(now) {
            waker.wake();
            count += 1;
        }
        count
    }

    fn pop_expired(&self, now: Nanos) -> Option<Waker> {
        let mut waiters = self.waiters.borrow_mut();
        let first = waiters.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }

    /// Drops all wakers without waking the tasks.
    pub fn clear(&self) {
        // Dropped after the borrow has ended: dropping a task's last waker drops the task, whose timers then
        // access the map.
        let waiters = std::mem::take(&mut *self.waiters.borrow_mut());
        drop(waiters);
    }
}

/// The clock and timers behind a [`Sleep`].
pub trait TimerDriver {
    /// Returns the monotonic time.
    fn now(&self) -> Nanos;
    /// Returns the timers, which the driver must fire.
    fn timers(&self) -> &Timers;
}

/// A future that completes at a deadline, or never for [`Nanos::NEVER`].
#[derive(Debug)]
pub struct Sleep<C: TimerDriver> {
    driver: C,
    deadline: Nanos,
    id: Option<u64>,
}

impl<C: TimerDriver> Sleep<C> {
    /// Creates a future that completes at `deadline`.
    #[must_use]
    pub fn new(driver: C, deadline: Nanos) -> Self {
        Self { driver, deadline, id: None }
    }
}

impl<C: TimerDriver + Unpin> Future for Sleep<C> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.deadline == Nanos::NEVER {
            return Poll::Pending;
        }
        if self.driver.now() >= self.deadline {
            return Poll::Ready(());
        }
        let timers = self.driver.timers();
        let id = self.id.unwrap_or_else(|| {
            let id = timers.next_id.get();
            timers.next_id.set(id + 1);
            id
        });
        let stale = timers.waiters.borrow_mut().insert((self.deadline, id), cx.waker().clone());
        drop(stale);
        self.id = Some(id);
        Poll::Pending
    }
}

impl<C: TimerDriver> Drop for Sleep<C> {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            let waker = self.driver.timers().waiters.borrow_mut().remove(&(self.deadline, id));
            drop(waker);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use futures_lite::future::poll_once;

    use super::*;

    #[derive(Default)]
    struct TestClock {
        now: Cell<Nanos>,
        timers: Timers,
    }

    impl TimerDriver for Rc<TestClock> {
        fn now(&self) -> Nanos {
            self.now.get()
        }

        fn timers(&self) -> &Timers {
            &self.timers
        }
    }

    #[test]
    fn fire_wakes_only_tasks_whose_deadline_has_passed() {
        let clock = Rc::new(TestClock::default());
        let [mut late, mut early, dropped] =
            [30, 10, 20].map(|nanos| Box::pin(Sleep::new(Rc::clone(&clock), Nanos(nanos))));
        futures_lite::future::block_on(async {
            assert!(poll_once(&mut late).await.is_none());
            assert!(poll_once(&mut early).await.is_none());
            let mut dropped = dropped;
            assert!(poll_once(&mut dropped).await.is_none());
            drop(dropped);
            assert_eq!(clock.timers.next_deadline(), Some(Nanos(10)));
            assert_eq!(clock.timers.fire(Nanos(9)), 0);
            clock.now.set(Nanos(29));
            assert_eq!(clock.timers.fire(Nanos(29)), 1, "a dropped timer does not fire");
            assert!(poll_once(&mut early).await.is_some());
            assert!(poll_once(&mut late).await.is_none());
            assert_eq!(clock.timers.next_deadline(), Some(Nanos(30)));
        });
    }
}
