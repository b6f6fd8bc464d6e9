//! Does without transparent huge pages until the broker has load.
//!
//! The allocator gives each thread a range for every size of object. An idle shard uses little of each, but huge pages would make
//! all of them resident, which is about 12 MiB more.

use std::sync::atomic::{AtomicBool, Ordering};

use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

static AWAITS_LOAD: AtomicBool = AtomicBool::new(false);

/// The process could use huge pages, but does not yet.
#[derive(Debug)]
pub struct PostponedHugePages(());

impl PostponedHugePages {
    /// Turns huge pages off. Returns `None` if they are off already, or if a sandbox forbids it.
    #[must_use]
    pub fn postpone() -> Option<Self> {
        let is_postponed = transparent_huge_pages_are_disabled() == Ok(false)
            && disable_transparent_huge_pages(true).is_ok();
        is_postponed.then_some(Self(()))
    }

    /// Turns them on when a shard next needs much memory for records.
    pub fn enable_under_load(self) {
        AWAITS_LOAD.store(true, Ordering::Relaxed);
    }
}

pub(super) fn note_load() {
    if AWAITS_LOAD.load(Ordering::Relaxed) && AWAITS_LOAD.swap(false, Ordering::Relaxed) {
        // The same call has succeeded before.
        disable_transparent_huge_pages(false).unwrap_or_default();
    }
}
