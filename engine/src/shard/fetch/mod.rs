//! Reads: records for consumers and followers, delayed fetches, and queries about partitions.

pub mod purgatory;
pub mod query;
pub mod read;
