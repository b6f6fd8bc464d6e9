//! Keeps the reply to each call of a shard until its caller takes it.

use std::cell::RefCell;
use std::task::{Poll, Waker};

use crate::shard::call::Reply;

#[derive(Debug, Default)]
enum Slot {
    #[default]
    Free,
    Waiting(Option<Waker>),
    Ready(Reply),
    /// The caller has dropped its future. The slot is freed when the reply comes.
    Abandoned,
}

/// The calls that are on their way, by the index that their token has.
#[derive(Debug, Default)]
pub(super) struct ReplySlots {
    slots: RefCell<Vec<Slot>>,
    free: RefCell<Vec<usize>>,
}

impl ReplySlots {
    /// Returns the index for a new call.
    pub fn reserve(&self) -> usize {
        let mut slots = self.slots.borrow_mut();
        let index = self.free.borrow_mut().pop().unwrap_or_else(|| {
            slots.push(Slot::Free);
            slots.len() - 1
        });
        if let Some(slot) = slots.get_mut(index) {
            *slot = Slot::Waiting(None);
        }
        index
    }

    /// Stores a reply, and wakes its caller.
    pub fn resolve(&self, index: usize, reply: Reply) {
        let mut slots = self.slots.borrow_mut();
        let Some(slot) = slots.get_mut(index) else { return };
        match slot {
            Slot::Waiting(waker) => {
                let waker = waker.take();
                *slot = Slot::Ready(reply);
                drop(slots);
                if let Some(waker) = waker {
                    waker.wake();
                }
            }
            Slot::Abandoned => {
                *slot = Slot::Free;
                self.free.borrow_mut().push(index);
            }
            Slot::Free | Slot::Ready(_) => {}
        }
    }

    /// Takes the reply, which frees the slot, or else lets it wake the caller.
    #[inline]
    pub fn poll(&self, index: usize, waker: &Waker) -> Poll<Reply> {
        let mut slots = self.slots.borrow_mut();
        let slot = slots.get_mut(index).expect("a pending call has a slot");
        if let Slot::Waiting(waiter) = slot {
            *waiter = Some(waker.clone());
            return Poll::Pending;
        }
        self.free.borrow_mut().push(index);
        let Slot::Ready(reply) = std::mem::take(slot) else {
            unreachable!("the caller owns its slot")
        };
        Poll::Ready(reply)
    }

    /// The caller does not want the reply any more.
    pub fn abandon(&self, index: usize) {
        let mut slots = self.slots.borrow_mut();
        let Some(slot) = slots.get_mut(index) else { return };
        let old = std::mem::take(slot);
        match old {
            Slot::Waiting(_) => *slot = Slot::Abandoned,
            finished => {
                self.free.borrow_mut().push(index);
                drop(slots);
                drop(finished);
            }
        }
    }
}
