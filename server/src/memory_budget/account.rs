//! One shard's access to a memory budget.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;

use super::MemoryBudget;
use super::ledger::{Claim, Ledger, Ticket};

/// While a shard has reservations, it takes a little more than they need, so that most small requests write to no shared cache line.
#[derive(Debug)]
pub(super) struct Account {
    pub ledger: Arc<Ledger>,
    pub shard: usize,
    /// See [`MemoryBudget::own_slot`]. With the most bytes that it admits.
    pub own_slot: Option<(MemoryBudget, usize)>,
    /// How much more it takes. It keeps at most twice that.
    advance_bytes: usize,
    spare: Cell<usize>,
    reserved: Cell<usize>,
    /// The waiters that are not known to have been served.
    wakers: RefCell<BTreeMap<Ticket, Waker>>,
}

impl Account {
    pub fn new(ledger: Arc<Ledger>, shard: usize, advance_bytes: usize) -> Self {
        let (spare, reserved, wakers) = Default::default();
        Self { ledger, shard, own_slot: None, advance_bytes, spare, reserved, wakers }
    }

    /// What all shards have reserved, and what the others have taken in advance.
    pub fn used(&self) -> usize {
        self.ledger.taken() - self.spare.get()
    }

    /// Reserves memory if that is possible without waiting.
    pub fn try_reserve(&self, claim: Claim) -> bool {
        let is_reserved = (!self.ledger.has_waiters() && self.take_spare(claim.bytes)) || {
            self.keep_spare(0);
            (!self.ledger.has_waiters() && self.ledger.take_free(claim.bytes))
                || self.ledger.take_alone(claim)
        };
        if is_reserved {
            self.reserved.update(|reserved| reserved + claim.bytes);
        }
        is_reserved
    }

    fn take_spare(&self, bytes: usize) -> bool {
        let left = self.spare.get().checked_sub(bytes).or_else(|| {
            let missing = (bytes - self.spare.get()).saturating_add(self.advance_bytes);
            self.ledger.take_free(missing).then_some(self.advance_bytes)
        });
        left.inspect(|left| self.spare.set(*left)).is_some()
    }

    pub fn release(&self, bytes: usize) {
        self.reserved.update(|reserved| reserved - bytes);
        self.spare.update(|spare| spare + bytes);
        if self.reserved.get() == 0 || self.ledger.has_waiters() {
            self.keep_spare(0);
        } else if self.spare.get() > 2 * self.advance_bytes {
            self.keep_spare(self.advance_bytes);
        }
    }

    fn keep_spare(&self, bytes: usize) {
        let surplus = self.spare.replace(bytes) - bytes;
        if surplus > 0 {
            self.ledger.give_back(surplus);
            self.serve();
        }
    }

    fn serve(&self) {
        if self.ledger.has_waiters() {
            self.wake(self.ledger.serve(self.shard));
        }
    }

    pub fn wake(&self, served: Vec<Ticket>) {
        for ticket in served {
            let waker = self.wakers.borrow_mut().remove(&ticket);
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    pub fn enqueue(&self, claim: Claim, waker: &Waker) -> Ticket {
        let ticket = self.ledger.enqueue(claim);
        self.wakers.borrow_mut().insert(ticket, waker.clone());
        // Another shard may have released memory before it could see this waiter.
        self.serve();
        ticket
    }

    /// Returns whether a waiter has got its `bytes`, which then count as reserved.
    pub fn collect(&self, ticket: Ticket, bytes: usize, waker: &Waker) -> bool {
        if let Some(known) = self.wakers.borrow_mut().get_mut(&ticket) {
            known.clone_from(waker);
            return false;
        }
        self.reserved.update(|reserved| reserved + bytes);
        true
    }

    /// Removes a waiter for `bytes` that has not collected them.
    pub fn cancel(&self, ticket: Ticket, bytes: usize) {
        let _waker = self.wakers.borrow_mut().remove(&ticket);
        if !self.ledger.cancel(ticket) {
            self.ledger.give_back(bytes);
        }
        self.serve();
    }
}
