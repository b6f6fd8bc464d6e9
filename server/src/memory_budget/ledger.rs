//! The part of a memory budget that all shards share: how much is taken, and which reservations wait.
//!
//! The lock is only used while a reservation waits. The thread that releases memory assigns it to the waiters, so none of them
//! depends on a busy shard to take its turn. No wake-up is lost: a waiter sets `has_waiters` and then reads `taken`, a release
//! changes `taken` and then reads `has_waiters`, and all four accesses are sequentially consistent.

#![expect(clippy::disallowed_types, reason = "requests of all shards wait in one queue")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

/// Numbers the waiters in the order of their arrival.
pub(super) type Ticket = u64;

/// A value that changes often, on cache lines of its own.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Padded<T>(T);

#[derive(Debug)]
pub(super) struct Ledger {
    pub max: usize,
    /// The part of `taken` that belongs to clients that have stopped reading.
    pub stalled: AtomicUsize,
    taken: Padded<AtomicUsize>,
    /// By shard.
    reserve_calls: Box<[Padded<AtomicU64>]>,
    has_waiters: AtomicBool,
    queue: Mutex<Queue>,
}

/// A request for more memory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claim {
    pub shard: usize,
    pub bytes: usize,
    /// What its reservation has already.
    pub held_bytes: usize,
}

#[derive(Debug, Default)]
struct Queue {
    waiters: BTreeMap<Ticket, Claim>,
    by_held_bytes: BTreeSet<(usize, Ticket)>,
    next_ticket: Ticket,
    served_count: u64,
    /// By shard.
    inboxes: BTreeMap<usize, Inbox>,
}

/// The waiters of a shard that other shards have served.
#[derive(Debug, Default)]
struct Inbox {
    served: Vec<Ticket>,
    waker: Option<Waker>,
}

impl Queue {
    fn remove(&mut self, ticket: Ticket) -> Option<Claim> {
        let claim = self.waiters.remove(&ticket)?;
        self.by_held_bytes.remove(&(claim.held_bytes, ticket));
        Some(claim)
    }

    /// The oldest waiter, unless another one holds all memory that is taken, for which the others wait.
    fn next(&self, taken: usize) -> Option<(Ticket, Claim)> {
        let only_holder = self.by_held_bytes.range((taken, 0)..=(taken, Ticket::MAX)).next();
        let ticket = only_holder.map(|(_, ticket)| ticket).or(self.waiters.keys().next())?;
        Some((*ticket, *self.waiters.get(ticket)?))
    }
}

impl Ledger {
    pub fn new(max: usize, shards: usize) -> Self {
        Self {
            max,
            stalled: AtomicUsize::new(0),
            taken: Padded::default(),
            reserve_calls: (0..shards).map(|_| Padded::default()).collect(),
            has_waiters: AtomicBool::new(false),
            queue: Mutex::default(),
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn taken(&self) -> usize {
        self.taken.0.load(SeqCst)
    }

    pub fn has_waiters(&self) -> bool {
        self.has_waiters.load(SeqCst)
    }

    pub fn wait_count(&self) -> u64 {
        self.queue().next_ticket
    }

    pub fn served_count(&self) -> u64 {
        self.queue().served_count
    }

    pub fn count_reserve_call(&self, shard: usize) {
        // Only this shard writes the counter.
        let calls = &self.reserve_calls[shard].0;
        calls.store(calls.load(Relaxed) + 1, Relaxed);
    }

    pub fn reserve_calls(&self) -> u64 {
        self.reserve_calls.iter().map(|calls| calls.0.load(Relaxed)).sum()
    }

    /// Takes `bytes` if they are free, even ahead of waiters.
    pub fn take_free(&self, bytes: usize) -> bool {
        let add = |taken: usize| taken.checked_add(bytes).filter(|sum| *sum <= self.max);
        self.taken.0.fetch_update(SeqCst, SeqCst, add).is_ok()
    }

    /// The only reservation may exceed the budget, so that no request is too large for it.
    pub fn take_alone(&self, Claim { bytes, held_bytes, .. }: Claim) -> bool {
        self.taken.0.compare_exchange(held_bytes, held_bytes + bytes, SeqCst, SeqCst).is_ok()
    }

    /// The caller has to call [`Self::serve`] afterwards, as after [`Self::enqueue`] and [`Self::cancel`].
    pub fn give_back(&self, bytes: usize) {
        self.taken.0.fetch_sub(bytes, SeqCst);
    }

    pub fn enqueue(&self, claim: Claim) -> Ticket {
        let mut queue = self.queue();
        let ticket = queue.next_ticket;
        queue.next_ticket += 1;
        queue.waiters.insert(ticket, claim);
        queue.by_held_bytes.insert((claim.held_bytes, ticket));
        self.has_waiters.store(true, SeqCst);
        ticket
    }

    /// Returns false if the waiter has got its memory already.
    pub fn cancel(&self, ticket: Ticket) -> bool {
        self.queue().remove(ticket).is_some()
    }

    /// Assigns free memory to waiters. Returns those of `shard`, and wakes the shards of the others.
    pub fn serve(&self, shard: usize) -> Vec<Ticket> {
        let (mut own, mut wakers) = (Vec::new(), Vec::new());
        let mut queue = self.queue();
        while let Some((ticket, claim)) = queue.next(self.taken())
            && (self.take_free(claim.bytes) || self.take_alone(claim))
        {
            queue.remove(ticket);
            queue.served_count += 1;
            if claim.shard == shard {
                own.push(ticket);
            } else {
                let inbox = queue.inboxes.entry(claim.shard).or_default();
                inbox.served.push(ticket);
                wakers.extend(inbox.waker.take());
            }
        }
        self.has_waiters.store(!queue.waiters.is_empty(), SeqCst);
        drop(queue);
        wakers.into_iter().for_each(Waker::wake);
        own
    }

    /// Returns the waiters of `shard` that other shards have served. The next one wakes `waker`, from any thread.
    pub fn take_served(&self, shard: usize, waker: Waker) -> Vec<Ticket> {
        let mut queue = self.queue();
        let inbox = queue.inboxes.entry(shard).or_default();
        inbox.waker = Some(waker);
        std::mem::take(&mut inbox.served)
    }
}
