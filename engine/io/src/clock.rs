//! The process-wide monotonic clock of the production backend.

use std::sync::OnceLock;
use std::time::Instant;

use millrace_formats::types::Nanos;

/// Returns the monotonic time since the first call in this process. All shards see the same clock.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this is the clock behind Env")]
pub fn monotonic() -> Nanos {
    static START: OnceLock<Instant> = OnceLock::new();
    let start = START.get_or_init(Instant::now);
    Nanos(u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX))
}
