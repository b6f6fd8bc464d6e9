//! Lets the shards of a log directory take turns with long work in the background, in the order in which they ask.
//!
//! The limits of that work then belong to the few shards that do it, instead of being divided or multiplied by all of them.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use millrace_formats::types::ShardId;

use crate::wakers::Wakers;

const NO_TICKET: u64 = u64::MAX;

/// The queues for one kind of work. Clones share them.
#[derive(Clone)]
pub(crate) struct BackgroundTurns {
    /// By log directory. There are at most as many as shards.
    queues: Arc<[Queue]>,
    /// By shard, the ticket with which it waits.
    tickets: Arc<[AtomicU64]>,
    running: Arc<AtomicUsize>,
    wakers: Wakers,
}

#[derive(Default)]
struct Queue {
    issued: AtomicU64,
    ended: AtomicU64,
}

impl BackgroundTurns {
    pub fn new(shards: usize, wakers: Wakers) -> Self {
        Self {
            queues: (0..shards).map(|_| Queue::default()).collect(),
            tickets: (0..shards).map(|_| AtomicU64::new(NO_TICKET)).collect(),
            running: Arc::default(),
            wakers,
        }
    }

    /// The number of shards that have a turn, in all log directories.
    pub fn running(&self) -> &Arc<AtomicUsize> {
        &self.running
    }

    /// The access of a shard, which shares its log directory with `peers`.
    pub fn of_shard(&self, shard: ShardId, log_dir: usize, peers: Vec<ShardId>) -> BackgroundTurn {
        BackgroundTurn { all: self.clone(), shard, log_dir, peers, is_held: false }
    }
}

/// The place of one shard in its queue. In all methods, `turns_max` shards of the directory may work at once.
pub(crate) struct BackgroundTurn {
    all: BackgroundTurns,
    shard: ShardId,
    log_dir: usize,
    peers: Vec<ShardId>,
    is_held: bool,
}

impl BackgroundTurn {
    pub const fn is_held(&self) -> bool {
        self.is_held
    }

    /// Returns whether the turn begins. If not, the shard keeps its place, and has to try again whenever it wakes up.
    pub fn try_begin(&mut self, turns_max: usize) -> bool {
        let queue = &self.all.queues[self.log_dir];
        let ticket = &self.all.tickets[usize::from(self.shard)];
        if ticket.load(SeqCst) == NO_TICKET {
            // Either a shard that ends its turn sees this ticket, or this one sees that end.
            ticket.store(queue.issued.fetch_add(1, SeqCst), SeqCst);
        }
        self.is_held = ticket.load(SeqCst) < queue.ended.load(SeqCst) + turns_max as u64;
        if self.is_held {
            ticket.store(NO_TICKET, SeqCst);
            self.all.running.fetch_add(1, SeqCst);
        }
        self.is_held
    }

    /// Ends the turn, and wakes the next shard.
    pub fn end(&mut self, turns_max: usize) {
        assert!(std::mem::take(&mut self.is_held), "only a turn that has begun can end");
        self.all.running.fetch_sub(1, SeqCst);
        let ended = self.all.queues[self.log_dir].ended.fetch_add(1, SeqCst) + 1;
        for &peer in &self.peers {
            if self.all.tickets[usize::from(peer)].load(SeqCst) < ended + turns_max as u64 {
                self.all.wakers.wake(peer);
            }
        }
    }
}
