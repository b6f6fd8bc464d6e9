//! Waits for a broker or its store.

use std::fmt::Display;
use std::io;
use std::time::Duration;

use crate::clock::{Clock, sleep};
use crate::sys;
use crate::target::start_error::{StartError, io_error};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const TIMEOUT_NS: u64 = 600_000_000_000;

/// Repeats `attempt`, also after errors, until it returns a value.
pub fn wait_for<T, E: Display>(
    what: &str,
    mut attempt: impl FnMut() -> Result<Option<T>, E>,
) -> Result<T, StartError> {
    let clock = Clock::start();
    loop {
        let problem = match attempt() {
            Ok(Some(value)) => return Ok(value),
            Ok(None) => format!("stopped after {} s", clock.now_ns() / 1_000_000_000),
            Err(error) => error.to_string(),
        };
        if sys::is_interrupted() || clock.now_ns() > TIMEOUT_NS {
            return Err(io_error(format!("waiting for {what}"))(io::Error::other(problem)));
        }
        sleep(POLL_INTERVAL);
    }
}
