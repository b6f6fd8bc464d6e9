//! The clock of the operating system. A client runs outside of shards, so it has no `Env`.
#![expect(clippy::disallowed_methods, reason = "the client's one source of time")]

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The monotonic time, for deadlines.
pub fn now() -> Instant {
    Instant::now()
}

/// Milliseconds since 1970.
pub fn unix_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}

/// Blocks the thread.
pub fn sleep(time: Duration) {
    std::thread::sleep(time);
}
