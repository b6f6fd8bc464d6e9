//! Says whether a member may acquire records. All shards see that without a call.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use crossbeam_queue::ArrayQueue;
use millrace_formats::types::{Nanos, TopicPartition};

#[derive(Debug)]
pub(super) struct Gate {
    paused_until: AtomicU64,
    /// An offer closes the gate before its pause has reached the shard of the session.
    offers: AtomicUsize,
    /// The partition whose last delivery the next fetch collects.
    pub due: ArrayQueue<TopicPartition>,
}

impl Gate {
    pub fn new(paused_until: Nanos) -> Self {
        let paused_until = AtomicU64::new(paused_until.0);
        Self { paused_until, offers: AtomicUsize::new(0), due: ArrayQueue::new(1) }
    }

    pub fn pause_until(&self, end: Nanos) {
        self.paused_until.store(end.0, SeqCst);
    }

    pub fn begin_offer(&self) {
        self.offers.fetch_add(1, SeqCst);
    }

    pub fn end_offer(&self) {
        self.due.pop();
        self.offers.fetch_sub(1, SeqCst);
    }

    pub fn opens_at(&self) -> Nanos {
        match self.offers.load(SeqCst) {
            0 => Nanos(self.paused_until.load(SeqCst)),
            _ => Nanos::NEVER,
        }
    }

    pub fn is_closed(&self, now: Nanos) -> bool {
        now < self.opens_at()
    }
}
