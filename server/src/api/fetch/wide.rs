//! Bounds the memory of fetches that name many partitions, whose lists no session accounts for.
//!
//! Only those that fit into half of the budget wait for records, so that idle consumers never delay the others. The rest read once.

use millrace_io::Env;

use crate::fetch_sessions::{PARTITION_BYTES, is_full_fetch};
use crate::memory_budget::{MemoryBudget, Reservation};
use crate::protocol::messages::fetch::FetchRequest;

/// A fetch with more partitions is wide.
const NARROW_PARTITIONS_MAX: usize = 32;
/// An empty response to a fetch that could not wait is held back for so long, so that its consumer does not spin. Milliseconds.
const PAUSE_MS_MAX: i32 = 100;

pub(super) struct WideFetch {
    memory: Reservation,
    bytes: usize,
    pause_ms: i32,
}

/// The memory for the lists of a wide fetch. Bytes.
pub(super) fn list_bytes(request: &FetchRequest) -> Option<usize> {
    let count = || request.topics.iter().map(|topic| topic.partitions.len()).sum();
    let count: usize = is_full_fetch(request).then(count)?;
    (count > NARROW_PARTITIONS_MAX).then_some(count * PARTITION_BYTES)
}

impl WideFetch {
    pub(super) fn new(budget: &MemoryBudget, bytes: usize) -> Self {
        Self { memory: budget.reservation(), bytes: bytes.min(budget.max() / 2), pause_ms: 0 }
    }

    pub(super) fn try_reserve(&mut self) -> bool {
        self.memory.try_resize(self.bytes)
    }

    pub(super) async fn reserve(&mut self) {
        self.memory.reserve(self.bytes).await;
    }

    /// Takes away the request's wait if there is no room for it.
    pub(super) fn limit_wait(&mut self, request: &mut FetchRequest) {
        let budget = self.memory.budget();
        if budget.used() > budget.max() / 2 {
            self.pause_ms = std::mem::take(&mut request.max_wait_ms).min(PAUSE_MS_MAX);
        }
    }

    /// Call this when the lists are gone.
    pub(super) async fn finish(self, env: &Env, has_records: bool) {
        drop(self.memory);
        if self.pause_ms > 0 && !has_records {
            env.sleep_until(env.now().plus_ms(self.pause_ms.unsigned_abs().into())).await;
        }
    }
}
