//! A bounded cache whose values are loaded once, by tasks that outlive their readers.
//!
//! A new value is protected for a while, so that its reader gets it. Loads that find no memory wait in the order of their arrival. More
//! readers than fit thus take turns, and do not evict each other's downloads.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use futures_lite::future::or;
use millrace_formats::types::Nanos;
use millrace_io::event::Event;

use super::turns::Turn;
use crate::signal::Signal;
use crate::{Host, TieringError};

/// How long a failure is the result, before the load is repeated.
const FAILURE_MS: u64 = 500;
/// A corrupt length can cause a much larger download. That is repeated less often in proportion.
const RETRIED_BYTES: usize = 4 << 20;
/// How often a load without memory looks for values whose protection has ended.
const EVICTION_RETRY_MS: u64 = 20;
/// A load that still waits for memory is dropped after this time without a request.
const ABANDONED_MS: u64 = 2_000;
/// Limits both the values and the unfinished loads.
const ENTRIES_MAX: usize = 2_048;

/// A value and its size in bytes.
pub(super) type Loaded<V> = Result<(V, usize), TieringError>;

pub(super) struct Cache<K, V> {
    host: Rc<dyn Host>,
    /// Bytes. One value may exceed it.
    pub capacity: usize,
    protection_ms: u64,
    entries: RefCell<BTreeMap<K, Rc<Entry<V>>>>,
    used: Cell<usize>,
    /// The unfinished loads, and the claims that have their memory.
    loading: Cell<usize>,
    running: Cell<usize>,
    queue: RefCell<BTreeMap<u64, Rc<Event>>>,
    last_ticket: Cell<u64>,
    next_sweep: Cell<Nanos>,
}

struct Entry<V> {
    result: OnceCell<Result<Rc<V>, TieringError>>,
    finished: Signal,
    /// An estimate until the load has finished.
    bytes: Cell<usize>,
    /// The entry is not evicted before this time. The one with the earliest time goes first. During the load, this is the last request.
    keep_until: Cell<Nanos>,
}

impl<V> Entry<V> {
    fn is_old_failure(&self, now: Nanos) -> bool {
        matches!(self.result.get(), Some(Err(_))) && self.keep_until.get() <= now
    }

    fn is_evictable(&self, now: Nanos) -> bool {
        self.keep_until.get() <= now
            && matches!(self.result.get(), Some(Ok(value)) if Rc::strong_count(value) == 1)
    }
}

impl<K: Ord + Copy + 'static, V: 'static> Cache<K, V> {
    pub fn new(host: &Rc<dyn Host>, capacity: usize, protection_ms: u64) -> Rc<Self> {
        Rc::new(Self {
            host: Rc::clone(host),
            capacity: capacity.max(ENTRIES_MAX),
            protection_ms,
            entries: RefCell::default(),
            used: Cell::new(0),
            loading: Cell::new(0),
            running: Cell::new(0),
            queue: RefCell::default(),
            last_ticket: Cell::new(0),
            next_sweep: Cell::default(),
        })
    }

    pub fn used(&self) -> usize {
        self.used.get()
    }

    /// Returns a value. If there is none, the first poll starts a task that runs `load` as soon as `bytes` of memory are free.
    pub async fn get(
        self: &Rc<Self>,
        key: K,
        bytes: usize,
        load: impl AsyncFnOnce(&mut Claim<K, V>) -> Loaded<V> + 'static,
    ) -> Result<Rc<V>, TieringError> {
        let entry = loop {
            match self.find(key) {
                Some(entry) => break entry,
                None if self.loading.get() < ENTRIES_MAX => break self.start(key, bytes, load),
                None => self.host.sleep_ms(FAILURE_MS).await,
            }
        };
        entry.finished.until(|| entry.result.get().cloned()).await
    }

    /// Whether a value is known, or can be loaded without making a reader wait.
    pub fn allows_read_ahead(&self, key: K, bytes: usize) -> bool {
        let (entries, now) = (self.entries.borrow(), self.host.now());
        if let Some(entry) = entries.get(&key) {
            return !matches!(entry.result.get(), Some(Err(_)));
        }
        let kept = entries.values().filter(|it| !it.is_evictable(now)).map(|it| it.bytes.get());
        !self.has_queue()
            && self.loading.get() < self.host.settings().downloads_max
            && kept.sum::<usize>() + bytes <= self.capacity / 8 * 7
    }

    /// The state of the load of a value. If it has succeeded, `of_value` decides.
    pub fn turn(&self, key: K, of_value: impl FnOnce(&V) -> Turn) -> Turn {
        self.find(key).map_or(Turn::Needed, |entry| match entry.result.get() {
            None => Turn::Taken,
            Some(Ok(value)) => of_value(value),
            Some(Err(_)) => Turn::NotNeeded,
        })
    }

    /// Whether a load waits for its turn.
    pub fn has_queue(&self) -> bool {
        !self.queue.borrow().is_empty()
    }

    /// Protects a value as if it were new.
    pub fn protect(&self, key: K) {
        self.change_protection(key, |_| self.host.now().plus_ms(self.protection_ms));
    }

    /// Ends the protection of a value at `time`, or earlier.
    pub fn release_at(&self, key: K, time: Nanos) {
        self.change_protection(key, |until| until.min(time));
        self.wake_first();
    }

    /// Forgets a value, unless it is being loaded.
    pub fn remove(&self, key: K) {
        let mut entries = self.entries.borrow_mut();
        if let Some(entry) = entries.get(&key).filter(|it| it.result.get().is_some()) {
            self.used.set(self.used.get() - entry.bytes.get());
            entries.remove(&key);
        }
    }

    /// Returns an empty share of the memory.
    pub fn claim(self: &Rc<Self>) -> Claim<K, V> {
        self.last_ticket.set(self.last_ticket.get() + 1);
        Claim { cache: Rc::clone(self), ticket: self.last_ticket.get(), bytes: 0 }
    }

    fn change_protection(&self, key: K, change: impl FnOnce(Nanos) -> Nanos) {
        if let Some(entry) = self.entries.borrow().get(&key)
            && matches!(entry.result.get(), Some(Ok(_)))
        {
            entry.keep_until.set(change(entry.keep_until.get()));
        }
    }

    fn find(&self, key: K) -> Option<Rc<Entry<V>>> {
        let (mut entries, now) = (self.entries.borrow_mut(), self.host.now());
        if now >= self.next_sweep.get() {
            self.next_sweep.set(now.plus_ms(FAILURE_MS));
            entries.retain(|_, entry| !entry.is_old_failure(now));
            // This drops the wakers of fetches that have given up on a slow load.
            entries.values().for_each(|entry| entry.finished.notify());
        }
        let entry = entries.get(&key).filter(|entry| !entry.is_old_failure(now))?;
        entry.keep_until.set(entry.keep_until.get().max(now));
        Some(Rc::clone(entry))
    }

    fn start(
        self: &Rc<Self>,
        key: K,
        bytes: usize,
        load: impl AsyncFnOnce(&mut Claim<K, V>) -> Loaded<V> + 'static,
    ) -> Rc<Entry<V>> {
        let entry = Rc::new(Entry {
            result: OnceCell::new(),
            finished: Signal::default(),
            bytes: Cell::new(bytes),
            keep_until: Cell::new(self.host.now()),
        });
        self.entries.borrow_mut().insert(key, Rc::clone(&entry));
        self.loading.set(self.loading.get() + 1);
        let (mut claim, own) = (self.claim(), Rc::clone(&entry));
        self.host.spawn(async move {
            claim.resize(bytes).await;
            // Without this, a consumer of many partitions would delay others long after it has left.
            let (cache, has_waiters) = (&claim.cache, Rc::strong_count(&own) > 2);
            if !has_waiters && cache.host.now() >= own.keep_until.get().plus_ms(ABANDONED_MS) {
                cache.entries.borrow_mut().remove(&key);
                return cache.loading.set(cache.loading.get() - 1);
            }
            let loaded = load(&mut claim).await;
            let cache = &claim.cache;
            let (bytes, keep_ms) = match &loaded {
                Ok((_, bytes)) => (cache.charge(*bytes), cache.protection_ms),
                Err(TieringError::Corrupt(_)) => {
                    (0, FAILURE_MS * (claim.bytes / RETRIED_BYTES).max(1) as u64)
                }
                Err(_) => (0, FAILURE_MS),
            };
            cache.used.set(cache.used.get() + bytes);
            cache.loading.set(cache.loading.get() - 1);
            own.bytes.set(bytes);
            own.keep_until.set(cache.host.now().plus_ms(keep_ms));
            own.result.get_or_init(|| loaded.map(|(value, _)| Rc::new(value)));
            own.finished.notify();
        });
        entry
    }

    fn charge(&self, bytes: usize) -> usize {
        bytes.max(self.capacity / ENTRIES_MAX)
    }

    /// Evicts values for a load. Returns whether it may run.
    fn make_room(&self, bytes: usize) -> bool {
        let now = self.host.now();
        while self.used.get() + bytes > self.capacity {
            let entries = self.entries.borrow();
            let evictable = entries.iter().filter(|(_, entry)| entry.is_evictable(now));
            let Some((&key, _)) = evictable.min_by_key(|(_, entry)| entry.keep_until.get()) else {
                return self.running.get() == 0 && self.used.get() < self.capacity;
            };
            drop(entries);
            self.remove(key);
        }
        self.running.get() < self.host.settings().downloads_max.max(1)
    }

    fn wake_first(&self) {
        if let Some(first) = self.queue.borrow().values().next() {
            first.raise();
        }
    }
}

/// The memory of one load.
pub(super) struct Claim<K: Ord + Copy + 'static, V: 'static> {
    cache: Rc<Cache<K, V>>,
    ticket: u64,
    bytes: usize,
}

impl<K: Ord + Copy + 'static, V: 'static> Claim<K, V> {
    /// Waits for `bytes` of memory. It holds none meanwhile, so that claims cannot block each other, but keeps its place in the queue.
    pub async fn resize(&mut self, bytes: usize) {
        self.release();
        let (cache, turn) = (&self.cache, Rc::new(Event::default()));
        let bytes = cache.charge(bytes);
        cache.queue.borrow_mut().insert(self.ticket, turn.clone());
        loop {
            let is_first = cache.queue.borrow().keys().next() == Some(&self.ticket);
            match is_first {
                true if cache.make_room(bytes) => break,
                true => or(turn.wait(), cache.host.sleep_ms(EVICTION_RETRY_MS)).await,
                false => turn.wait().await,
            }
        }
        self.release();
        self.bytes = bytes;
        self.cache.used.set(self.cache.used.get() + bytes);
        self.cache.running.set(self.cache.running.get() + 1);
    }

    /// Gives up the memory and leaves the queue.
    fn release(&mut self) {
        let (cache, bytes) = (&self.cache, std::mem::take(&mut self.bytes));
        cache.used.set(cache.used.get() - bytes);
        cache.running.set(cache.running.get() - usize::from(bytes > 0));
        cache.queue.borrow_mut().remove(&self.ticket);
        cache.wake_first();
    }
}

impl<K: Ord + Copy + 'static, V: 'static> Drop for Claim<K, V> {
    fn drop(&mut self) {
        self.release();
    }
}
