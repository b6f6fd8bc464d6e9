//! The real time, which limits how long the simulation itself may run.

use std::time::Instant;

use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

/// Returns the current time. Simulations have their own clocks.
#[expect(
    clippy::disallowed_methods,
    reason = "limits the run time of the simulator, not of the broker"
)]
pub fn now() -> Instant {
    Instant::now()
}

/// Returns the date in UTC, as in `2026-11-25`.
pub fn today() -> String {
    let mut time = String::new();
    SystemTime.format_time(&mut Writer::new(&mut time)).expect("writing to a string cannot fail");
    time.split('T').next().unwrap_or_default().to_owned()
}
