//! Stage times of a millrace broker: how long its Produce and Fetch requests spent in each stage.
//!
//! They are read from the broker's admin port at the start and the end of the measured window, so that a report can
//! tell which stage caused the highest latencies.

pub mod fetch_breakdown;
pub mod fetch_window;
pub mod http;
pub mod interval_histogram;
pub mod overhead;
pub mod percentiles;
pub mod poller;
pub mod produce_breakdown;
pub mod replication;
pub mod response;
pub mod shard_use;
pub mod window;

/// Why there are no stage times. `None` if the user cannot do anything about it.
pub type UnavailableReason = Option<String>;
