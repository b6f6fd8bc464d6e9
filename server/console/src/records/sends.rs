//! Remembers the producer ids of recent requests to send a record. A repeated request uses the same id and sequence number,
//! so its partition recognizes the duplicate.

use std::collections::VecDeque;
use std::hash::{BuildHasher, Hash, RandomState};

use crate::sync::Lock;

const REQUESTS_MAX: usize = 1024;

/// What has to stay the same when a record is sent again.
#[derive(Clone, Copy)]
pub(crate) struct Sender {
    pub(crate) producer_id: i64,
    pub(crate) producer_epoch: i16,
    pub(crate) partition: i32,
}

#[derive(Default)]
pub(crate) struct Sends {
    hasher: RandomState,
    recent: Lock<VecDeque<(u64, Sender)>>,
}

impl Sends {
    /// The sender of an equal earlier request, or else `new`.
    pub(crate) fn sender(&self, request: impl Hash, new: Sender) -> Sender {
        let hash = self.hasher.hash_one(request);
        let mut recent = self.recent.lock();
        if let Some((_, earlier)) = recent.iter().find(|(it, _)| *it == hash) {
            return *earlier;
        }
        recent.truncate(REQUESTS_MAX - 1);
        recent.push_front((hash, new));
        new
    }
}
