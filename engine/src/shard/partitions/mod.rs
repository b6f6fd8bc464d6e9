//! The life of partitions on a shard: how they are opened, truncated and removed, and whether they have room for records.

pub(super) mod admission;
mod free_space;
pub(super) mod full_disk;
pub(super) mod log_starts;
pub mod memory_budget;
pub mod opening;
pub mod reconcile;
pub mod recovery;
pub(super) mod removal;
mod running_opens;
pub(super) mod state_memory;
pub(super) mod table;
pub mod truncation;
pub(super) mod unserved;
