//! Waits for the replicas of a topic.

use std::time::Duration;

use millrace_client::blocking_client::BlockingClient;

use crate::client::setup::SetupError;
use crate::clock::{Clock, sleep};
use crate::session::SessionError;
use crate::sys;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT_NS: u64 = 300_000_000_000;

/// Waits until all replicas of a topic with this many partitions are in sync. Returns how long it took.
pub fn wait_until_in_sync(
    client: &mut BlockingClient,
    topic: &str,
    partitions: usize,
) -> Result<Duration, SessionError> {
    let clock = Clock::start();
    loop {
        let metadata = client.metadata(topic).map_err(SetupError::from)?;
        let waited_ns = clock.now_ns();
        if metadata.in_sync_partitions == partitions {
            return Ok(Duration::from_nanos(waited_ns));
        }
        if waited_ns > TIMEOUT_NS || sys::is_interrupted() {
            let problem = format!(
                "has {} of {partitions} partitions with all replicas in sync after {} s",
                metadata.in_sync_partitions,
                waited_ns / 1_000_000_000
            );
            return Err(SetupError::Topic { topic: topic.into(), problem }.into());
        }
        sleep(POLL_INTERVAL);
    }
}
