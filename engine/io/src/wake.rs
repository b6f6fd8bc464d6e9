//! Waking a shard, and letting it sleep.

use millrace_formats::types::Nanos;

/// Wakes a shard from any thread.
pub trait Wake: Send + Sync {
    /// Makes the shard run an event-loop iteration soon.
    fn wake(&self);
}

/// A time in which a shard does not receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pause {
    /// When it ends at the latest.
    pub until: Nanos,
    /// Whether the shard sleeps through completions and wake-ups. Otherwise the first one ends the pause, usually that of a commit.
    pub is_fixed: bool,
}
