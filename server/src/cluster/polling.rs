//! The times at which the tasks of shard 0 look for changes.

use millrace_formats::types::Nanos;

/// The next multiple of the interval. Tasks with the same interval thus share one wake-up of the shard.
pub(super) fn next_poll(now: Nanos, interval_ms: u64) -> Nanos {
    Nanos((now.0 + 1).next_multiple_of(Nanos(0).plus_ms(interval_ms).0))
}
