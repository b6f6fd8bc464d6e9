//! Reads: records for consumers and followers, the published states of logs, and queries about partitions.

pub mod log_state;
pub mod query;
pub mod read;
pub(super) mod read_part;
