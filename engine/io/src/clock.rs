//! The process-wide monotonic clock of the production backend.

use std::sync::OnceLock;

use millrace_formats::types::Nanos;

use crate::ring::sys::clock_ns;

/// Returns the monotonic time since the first call in this process. All shards see the same clock.
#[must_use]
pub fn monotonic() -> Nanos {
    static START: OnceLock<u64> = OnceLock::new();
    let start = *START.get_or_init(|| clock_ns(libc::CLOCK_MONOTONIC));
    Nanos(clock_ns(libc::CLOCK_MONOTONIC).saturating_sub(start))
}
