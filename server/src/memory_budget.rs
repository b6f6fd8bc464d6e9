//! Memory budgets for requests and for fetched records, which the shards of a broker share.
//!
//! A reservation that does not fit waits until memory is released; waiters are served in order. Responses
//! have two budgets, so that clients that stop reading cannot use up the memory of those that read.

mod account;
mod ledger;
mod sharing;

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use account::Account;
use ledger::{Claim, Ledger, Ticket};
use millrace_io::event::race;
pub use sharing::SharedBudgets;

use crate::limits::{
    FOLLOWER_MEMORY_DIVISOR, FRAME_MEMORY_DIVISOR, STALLED_MEMORY_DIVISOR,
    UNPROVEN_READER_MEMORY_DIVISOR,
};

/// The memory for requests that cannot use their main budget. `net/frame_memory.rs` has the rules.
#[derive(Debug)]
pub struct FrameBudgets {
    /// For the beginnings of large frames.
    pub growing: MemoryBudget,
    /// For frames that have arrived completely.
    pub arrived: MemoryBudget,
    /// Admits one frame at a time, in addition to the other budgets.
    pub oversize: MemoryBudget,
    /// For the decoded names of large requests.
    pub names: SizeClasses,
    /// The size of the main budget.
    pub main_bytes: usize,
}

impl FrameBudgets {
    /// Divides the memory for all requests.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        let part = bytes / FRAME_MEMORY_DIVISOR;
        let [growing, arrived, oversize] = [part, part, 0].map(MemoryBudget::new);
        let names = part.max(millrace_formats::codec::NAMES_BUDGET_MAX);
        let names = SizeClasses::new(names / 2, names);
        Self { growing, arrived, oversize, names, main_bytes: bytes - 2 * part }
    }

    /// The budgets that all shards share, for [`SharedBudgets::join`].
    pub const fn budgets(&mut self) -> [&mut MemoryBudget; 5] {
        let SizeClasses { small, large } = &mut self.names;
        [&mut self.growing, &mut self.arrived, &mut self.oversize, small, large]
    }
}

/// Two budgets for one purpose, so that small reservations do not wait for a large one that a slow client or controller prolongs.
#[derive(Debug)]
pub struct SizeClasses {
    small: MemoryBudget,
    large: MemoryBudget,
}

impl SizeClasses {
    fn new(small_bytes: usize, large_bytes: usize) -> Self {
        Self { small: MemoryBudget::new(small_bytes), large: MemoryBudget::new(large_bytes) }
    }

    /// The budget for a reservation of this size.
    #[must_use]
    pub fn of(&self, bytes: usize) -> &MemoryBudget {
        if bytes <= self.small.max() / 2 { &self.small } else { &self.large }
    }

    /// Whether a reservation belongs to the budget for large ones.
    #[must_use]
    pub fn is_large(&self, memory: &Reservation) -> bool {
        Rc::ptr_eq(&self.large.0, &memory.budget.0)
    }

    /// The reserved bytes.
    #[must_use]
    pub fn used(&self) -> usize {
        self.small.used() + self.large.used()
    }
}

/// Memory for long lists, which small requests can ask for. It is apart from that for records, so that neither waits for the other.
#[derive(Debug)]
pub struct ListMemory {
    /// For large responses without records, until they are sent.
    pub responses: SizeClasses,
    /// For fetches of many partitions without a session.
    pub fetches: MemoryBudget,
}

impl ListMemory {
    /// Responses and fetches each get a quarter of `millrace.list.memory.bytes`. The other half is for fetch sessions.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        Self {
            responses: SizeClasses::new(bytes / 8, bytes / 8),
            fetches: MemoryBudget::new(bytes / 4),
        }
    }

    /// For [`SharedBudgets::join`].
    pub const fn budgets(&mut self) -> [&mut MemoryBudget; 3] {
        [&mut self.responses.small, &mut self.responses.large, &mut self.fetches]
    }
}

/// Memory for fetched records until they are sent.
#[derive(Debug)]
pub struct ResponseMemory {
    active_readers: MemoryBudget,
    unproven_readers: MemoryBudget,
    followers: MemoryBudget,
}

impl ResponseMemory {
    /// Divides `bytes` between the budgets. Followers get a part only if there are any.
    #[must_use]
    pub fn new(bytes: usize, has_followers: bool) -> Self {
        let followers = if has_followers { bytes / FOLLOWER_MEMORY_DIVISOR } else { 0 };
        let unproven = (bytes - followers) / UNPROVEN_READER_MEMORY_DIVISOR;
        Self {
            active_readers: MemoryBudget::new(bytes - followers - unproven),
            unproven_readers: MemoryBudget::new(unproven),
            followers: MemoryBudget::new(followers),
        }
    }

    /// The budgets of consumers, and the part of one of `log_dirs` in that of followers, for [`SharedBudgets::join`]. Reads from a
    /// stalled disk keep their memory, which must not stop the replication of the other disks.
    pub fn budgets(&mut self, log_dirs: usize) -> ([&mut MemoryBudget; 2], &mut MemoryBudget) {
        self.followers = MemoryBudget::new(self.followers.max() / log_dirs);
        ([&mut self.active_readers, &mut self.unproven_readers], &mut self.followers)
    }

    /// The budget for followers, so that consumers and replication do not slow each other down.
    #[must_use]
    pub const fn followers(&self) -> &MemoryBudget {
        &self.followers
    }

    /// The budget for clients that have received all records sent to them so far.
    #[must_use]
    pub const fn active_readers(&self) -> &MemoryBudget {
        &self.active_readers
    }

    /// The budget for new clients, and for clients that have not received all records sent to them.
    #[must_use]
    pub const fn unproven_readers(&self) -> &MemoryBudget {
        &self.unproven_readers
    }
}

/// A limited amount of memory for the connections of a shard, or after [`SharedBudgets::join`] for those of all shards.
#[derive(Debug, Clone)]
pub struct MemoryBudget(Rc<Account>);

impl MemoryBudget {
    /// Creates a budget of `max` bytes.
    #[must_use]
    pub fn new(max: usize) -> Self {
        Self(Rc::new(Account::new(Arc::new(Ledger::new(max, 1)), 0, 0)))
    }

    /// The size of the budget in bytes.
    #[must_use]
    pub fn max(&self) -> usize {
        self.0.ledger.max
    }

    /// The reserved bytes.
    #[must_use]
    pub fn used(&self) -> usize {
        self.0.used()
    }

    /// The bytes that are not reserved.
    #[must_use]
    pub fn free(&self) -> usize {
        self.max().saturating_sub(self.used())
    }

    /// Whether a reservation is waiting for memory.
    #[must_use]
    pub fn has_waiters(&self) -> bool {
        self.0.ledger.has_waiters()
    }

    /// How many reservations have had to wait so far.
    #[must_use]
    pub fn wait_count(&self) -> u64 {
        self.0.ledger.wait_count()
    }

    /// How many of them have got their memory.
    #[must_use]
    pub fn served_count(&self) -> u64 {
        self.0.ledger.served_count()
    }

    /// How many calls to [`Reservation::reserve`] there have been so far.
    #[must_use]
    pub fn reserve_calls(&self) -> u64 {
        self.0.ledger.reserve_calls()
    }

    /// Whether stalled clients hold more than their share of the budget.
    #[must_use]
    pub fn exceeds_stalled_limit(&self) -> bool {
        // A slot has no size, so its client gets the usual time.
        self.max() > 0
            && self.0.ledger.stalled.load(Ordering::Relaxed) > self.max() / STALLED_MEMORY_DIVISOR
    }

    /// Whether memory is plentiful: only a small part of the budget is reserved.
    #[must_use]
    pub fn is_mostly_free(&self) -> bool {
        self.used() <= self.max() / STALLED_MEMORY_DIVISOR
    }

    /// A budget for one more reservation of this shard, so that slow clients of other shards cannot stop it. `None` without other shards,
    /// and if the slots of all shards have no room for so many `bytes`.
    #[must_use]
    pub fn own_slot(&self, bytes: usize) -> Option<&Self> {
        let (slot, bytes_max) = self.0.own_slot.as_ref()?;
        (bytes <= *bytes_max).then_some(slot)
    }

    /// Creates an empty reservation.
    #[must_use]
    pub fn reservation(&self) -> Reservation {
        Reservation { budget: self.clone(), shared: None, bytes: 0, is_stalled: false }
    }
}

/// Memory reserved by one connection. Dropping it releases the memory.
#[derive(Debug)]
pub struct Reservation {
    budget: MemoryBudget,
    /// Its usual budget, while it has the slot of its shard.
    shared: Option<MemoryBudget>,
    bytes: usize,
    is_stalled: bool,
}

impl Reservation {
    /// The reserved bytes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The budget that the memory belongs to.
    #[must_use]
    pub const fn budget(&self) -> &MemoryBudget {
        &self.budget
    }

    /// Records whether the client has stopped reading the response that occupies this memory.
    pub fn set_stalled(&mut self, is_stalled: bool) {
        if self.is_stalled != is_stalled {
            self.is_stalled = is_stalled;
            let stalled = &self.budget.0.ledger.stalled;
            match is_stalled {
                true => stalled.fetch_add(self.bytes, Ordering::Relaxed),
                false => stalled.fetch_sub(self.bytes, Ordering::Relaxed),
            };
        }
    }

    /// Adds `bytes` to the reservation. Waits until they are free and all earlier waiters have been served, unless this
    /// reservation holds all memory that is in use.
    pub fn reserve(&mut self, bytes: usize) -> ReserveFuture<'_> {
        self.budget.0.ledger.count_reserve_call(self.budget.0.shard);
        ReserveFuture { reservation: self, bytes, ticket: None }
    }

    /// Releases all memory, and waits for `bytes` from the budget or for the slot of this shard.
    pub async fn renew(&mut self, bytes: usize) {
        self.clear();
        let Some(mut slot) = self.budget.own_slot(bytes).map(MemoryBudget::reservation) else {
            return self.reserve(bytes).await;
        };
        race(self.reserve(bytes), slot.reserve(bytes)).await;
        if slot.bytes > 0 {
            slot.shared = Some(self.budget.clone());
            *self = slot;
        }
    }

    /// Releases all memory, and returns to the usual budget.
    pub fn clear(&mut self) {
        self.release(usize::MAX);
        if let Some(shared) = self.shared.take() {
            self.budget = shared;
        }
    }

    fn claim(&self, bytes: usize) -> Claim {
        Claim { shard: self.budget.0.shard, bytes, held_bytes: self.bytes }
    }

    /// Changes the reservation to exactly `bytes`, if that is possible without waiting.
    #[must_use]
    pub fn try_resize(&mut self, bytes: usize) -> bool {
        let Some(missing) = bytes.checked_sub(self.bytes).filter(|missing| *missing > 0) else {
            self.release(self.bytes - bytes);
            return true;
        };
        let fits = self.budget.0.try_reserve(self.claim(missing));
        if fits {
            self.bytes = bytes;
        }
        fits
    }

    /// Releases up to `bytes` of the reservation.
    pub fn release(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        if bytes > 0 {
            self.bytes -= bytes;
            self.budget.0.release(bytes);
        }
    }

    /// Moves up to `bytes` to another reservation of the same budget.
    pub fn transfer(&mut self, other: &mut Self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        other.bytes += bytes;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.set_stalled(false);
        self.release(self.bytes);
    }
}

/// The future returned by [`Reservation::reserve`].
#[derive(Debug)]
pub struct ReserveFuture<'a> {
    reservation: &'a mut Reservation,
    bytes: usize,
    ticket: Option<Ticket>,
}

impl Future for ReserveFuture<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { reservation, bytes, ticket } = &mut *self;
        let (account, claim) = (&reservation.budget.0, reservation.claim(*bytes));
        if ticket.is_some() || !account.try_reserve(claim) {
            let waiter = *ticket.get_or_insert_with(|| account.enqueue(claim, cx.waker()));
            if !account.collect(waiter, *bytes, cx.waker()) {
                return Poll::Pending;
            }
        }
        *ticket = None;
        reservation.bytes += *bytes;
        Poll::Ready(())
    }
}

impl Drop for ReserveFuture<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.reservation.budget.0.cancel(ticket, self.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    fn poll(reserve: &mut ReserveFuture<'_>) -> bool {
        let mut cx = Context::from_waker(Waker::noop());
        Pin::new(reserve).poll(&mut cx).is_ready()
    }

    #[test]
    fn waiters_are_served_in_order() {
        let budget = MemoryBudget::new(100);
        let (mut a, mut b, mut c) =
            (budget.reservation(), budget.reservation(), budget.reservation());
        assert!(poll(&mut a.reserve(80)));
        let mut large = b.reserve(50);
        let mut small = c.reserve(10);
        assert!(!poll(&mut large));
        assert!(!poll(&mut small), "it would fit, but the large reservation was first");
        a.release(30);
        assert!(!poll(&mut small));
        assert!(poll(&mut large));
        drop(large);
        a.release(50);
        assert!(poll(&mut small));
        drop(small);
        assert_eq!(budget.used(), 60);
        b.transfer(&mut c, 20);
        drop(b);
        assert_eq!((budget.used(), c.bytes()), (30, 30));
        drop(c);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn resizing_succeeds_immediately_or_not_at_all() {
        let budget = MemoryBudget::new(100);
        let (mut a, mut b) = (budget.reservation(), budget.reservation());
        assert!(poll(&mut a.reserve(60)));
        // The only reservation may exceed the budget.
        assert!(a.try_resize(130));
        assert_eq!((budget.used(), budget.free()), (130, 0));
        assert_eq!((budget.has_waiters(), budget.wait_count()), (false, 0));
        let mut waiting = b.reserve(10);
        assert!(!poll(&mut waiting));
        assert_eq!((budget.has_waiters(), budget.wait_count()), (true, 1));
        assert!(a.try_resize(95));
        assert!(!poll(&mut waiting));
        assert!(a.try_resize(20));
        assert!(poll(&mut waiting));
        drop(waiting);
        let mut c = budget.reservation();
        let mut waiting = c.reserve(71);
        assert!(!poll(&mut waiting));
        // A reservation does not grow ahead of waiters.
        assert!(!a.try_resize(21));
        drop(waiting);
        assert!(!budget.has_waiters());
        assert!(!a.try_resize(91));
        assert!(a.try_resize(90));
        assert_eq!((budget.used(), budget.free()), (100, 0));
    }

    #[test]
    fn memory_of_stalled_clients_is_counted_until_released() {
        let memory = ResponseMemory::new(160, false);
        let budget = memory.active_readers();
        assert_eq!((budget.free(), memory.unproven_readers().free()), (120, 40));
        let shared = ResponseMemory::new(160, true);
        assert_eq!((shared.active_readers().free(), shared.followers().free()), (90, 40));
        let (mut a, mut b) = (budget.reservation(), budget.reservation());
        assert!(a.try_resize(15) && budget.is_mostly_free());
        assert!(poll(&mut b.reserve(15)) && !budget.is_mostly_free());
        assert_eq!(budget.reserve_calls(), 1);
        a.set_stalled(true);
        a.set_stalled(true);
        assert!(!budget.exceeds_stalled_limit(), "exactly one eighth");
        b.set_stalled(true);
        assert!(budget.exceeds_stalled_limit());
        b.set_stalled(false);
        assert!(!budget.exceeds_stalled_limit());
        b.set_stalled(true);
        drop(a);
        assert!(!budget.exceeds_stalled_limit());
        drop(b);
        assert_eq!((budget.used(), budget.0.ledger.stalled.load(Ordering::Relaxed)), (0, 0));
    }

    #[test]
    fn dropping_a_waiter_admits_the_next_one() {
        let budget = MemoryBudget::new(10);
        let (mut a, mut b, mut c) =
            (budget.reservation(), budget.reservation(), budget.reservation());
        assert!(poll(&mut a.reserve(1000)), "the only reservation may exceed the budget");
        let mut first = b.reserve(5);
        let mut second = c.reserve(5);
        assert!(!poll(&mut first) && !poll(&mut second));
        drop(a);
        drop(first);
        assert!(poll(&mut second));
    }
}
