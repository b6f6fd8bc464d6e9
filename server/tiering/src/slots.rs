//! Limits concurrent work, and admits tasks in the order of their arrival.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use crate::signal::Signal;

const WHOLE: u64 = 1 << 20;

/// A resource of which tasks take fractions, so that its size can change at run time.
#[derive(Default)]
pub(crate) struct Slots {
    taken: Cell<u64>,
    queue: RefCell<VecDeque<Rc<Signal>>>,
}

/// A fraction of the resource, or a place in the queue. Dropping it gives either back.
pub(crate) struct Slot<'a> {
    slots: &'a Slots,
    signal: Rc<Signal>,
    share: Option<u64>,
}

impl Slots {
    pub async fn take_one_of(&self, count: usize) -> Slot<'_> {
        self.take(1, count as u64).await
    }

    /// Waits for `amount` of `total`. A task that needs more than there is runs alone.
    pub async fn take(&self, amount: u64, total: u64) -> Slot<'_> {
        let share = (amount.saturating_mul(WHOLE) / total.max(1)).clamp(1, WHOLE);
        let mut slot = Slot { slots: self, signal: Rc::default(), share: None };
        self.queue.borrow_mut().push_back(Rc::clone(&slot.signal));
        let is_first =
            || self.queue.borrow().front().is_some_and(|it| Rc::ptr_eq(it, &slot.signal));
        slot.signal.until(|| (is_first() && self.taken.get() + share <= WHOLE).then_some(())).await;
        self.queue.borrow_mut().pop_front();
        self.taken.set(self.taken.get() + share);
        slot.share = Some(share);
        self.wake_first();
        slot
    }

    fn wake_first(&self) {
        let first = self.queue.borrow().front().cloned();
        if let Some(first) = first {
            first.notify();
        }
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        match self.share {
            Some(share) => self.slots.taken.set(self.slots.taken.get() - share),
            None => self.slots.queue.borrow_mut().retain(|it| !Rc::ptr_eq(it, &self.signal)),
        }
        self.slots.wake_first();
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn tasks_are_admitted_in_order_even_if_one_is_cancelled() {
        let slots = Slots::default();
        let half = block_on(slots.take(5, 10));
        let [mut cancelled, mut oversized, mut small] =
            [6, 99, 1].map(|it| Box::pin(slots.take(it, 10)));
        for task in [&mut cancelled, &mut oversized, &mut small] {
            assert!(block_on(poll_once(task)).is_none());
        }
        drop((half, cancelled));
        let all = block_on(poll_once(&mut oversized)).unwrap();
        assert!(block_on(poll_once(&mut small)).is_none());
        drop(all);
        assert!(block_on(poll_once(&mut small)).is_some());
    }
}
