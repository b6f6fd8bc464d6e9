//! The spares and marked segments of a partition.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

use millrace_base::limits::IDLE_MS;
use millrace_formats::types::{Nanos, Offset};

use crate::log::end_mark::MarkKey;
use crate::storage::limits::SPARE_SEGMENTS_MAX;
use crate::storage::scheduler::semaphore::Semaphore;

/// A file with an end mark.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MarkedFile {
    pub(super) key: MarkKey,
    pub(super) mark_position: u64,
    /// The end of the flushed batches.
    pub end: u64,
    /// When its old bytes are removed.
    pub(super) deadline: Nanos,
}

/// Belongs to one incarnation of a directory, so old batches always have lower offsets than new ones.
#[derive(Debug)]
pub struct Recycling {
    /// Held to change a marked segment.
    pub(super) turn: Semaphore,
    /// Held to make a spare.
    pub(super) preparation: Semaphore,
    /// Set once its file is durable.
    pub(super) key: Cell<Option<MarkKey>>,
    /// When the segments since the last idle time were begun.
    begun: RefCell<VecDeque<Nanos>>,
    /// From then on, the partition is idle unless it has written again.
    idle_from: Cell<Nanos>,
    /// By the base offset in the name of the deleted file.
    pub(super) spares: RefCell<BTreeMap<Offset, MarkedFile>>,
    /// By base offset.
    pub(super) marked: RefCell<BTreeMap<Offset, MarkedFile>>,
    /// Deleted files up to this base offset may have been overwritten, and must not be read.
    pub last_overwritten: Cell<Option<Offset>>,
    /// Whether a job enforces the deadlines.
    pub(super) is_watched: Cell<bool>,
}

/// What is known of the old bytes of a partition that moves to another shard.
#[derive(Debug)]
pub(crate) struct MovingRecycling {
    key: Option<MarkKey>,
    begun: VecDeque<Nanos>,
    idle_from: Nanos,
    spares: BTreeMap<Offset, MarkedFile>,
    marked: BTreeMap<Offset, MarkedFile>,
    last_overwritten: Option<Offset>,
}

impl Default for Recycling {
    fn default() -> Self {
        Self {
            turn: Semaphore::new(1),
            preparation: Semaphore::new(1),
            key: Cell::default(),
            begun: RefCell::default(),
            idle_from: Cell::new(Nanos::NEVER),
            spares: RefCell::default(),
            marked: RefCell::default(),
            last_overwritten: Cell::default(),
            is_watched: Cell::default(),
        }
    }
}

impl Recycling {
    pub(super) fn segment_begun(&self, now: Nanos) {
        let mut begun = self.begun.borrow_mut();
        if begun.len() > SPARE_SEGMENTS_MAX {
            begun.pop_front();
        }
        begun.push_back(now);
    }

    /// How many segments the partition has filled in this time. It will probably need as many spares in the same time.
    pub(super) fn filled_within(&self, now: Nanos, ms: u64) -> usize {
        self.begun.borrow().iter().filter(|at| now.ms_since(**at) < ms).count().saturating_sub(1)
    }

    /// Notes a write. `trimmed_to` is the size of the active segment if the write trims it, as those of idle partitions do.
    pub(crate) fn note_write(&self, now: Nanos, trimmed_to: Option<u64>) {
        self.expire_if_idle(now);
        self.idle_from.set(match trimmed_to {
            None => Nanos::NEVER,
            // Busy partitions are rolled early too, and an empty segment is not trimmed again.
            Some(0) => now.plus_ms(IDLE_MS),
            Some(_) => now,
        });
    }

    /// Makes the old bytes due if the partition gets no appends.
    pub(super) fn expire_if_idle(&self, now: Nanos) {
        if now < self.idle_from.get() {
            return;
        }
        self.begun.take();
        for files in [&self.spares, &self.marked] {
            files.borrow_mut().values_mut().for_each(|file| file.deadline = Nanos::default());
        }
    }

    pub(crate) fn marked_file(&self, base: Offset) -> Option<MarkedFile> {
        self.marked.borrow().get(&base).copied()
    }

    pub(crate) fn forget_mark(&self, base: Offset) {
        self.marked.borrow_mut().remove(&base);
    }

    /// Leaves all files to another shard.
    pub(crate) fn take(&self) -> MovingRecycling {
        MovingRecycling {
            key: self.key.take(),
            begun: self.begun.take(),
            idle_from: self.idle_from.get(),
            spares: self.spares.take(),
            marked: self.marked.take(),
            last_overwritten: self.last_overwritten.take(),
        }
    }

    /// Returns whether there are old bytes.
    pub(crate) fn adopt(&self, moving: MovingRecycling) -> bool {
        let MovingRecycling { key, begun, idle_from, spares, marked, last_overwritten } = moving;
        let has_old_bytes = !(spares.is_empty() && marked.is_empty());
        self.key.set(key);
        self.begun.replace(begun);
        self.idle_from.set(idle_from);
        self.spares.replace(spares);
        self.marked.replace(marked);
        self.last_overwritten.set(last_overwritten);
        has_old_bytes
    }

    /// Leaves all files to the recovery that follows.
    pub(crate) async fn forget(&self) {
        let _turns = (self.preparation.acquire().await, self.turn.acquire().await);
        self.key.take();
        self.begun.take();
        self.spares.take();
        self.marked.take();
    }
}
