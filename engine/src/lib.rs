//! The storage and coordination engine of the millrace broker: partitions, write-ahead logs, group coordinators, the metadata
//! controller, and the shards that run them. Of Kafka's wire protocol, it knows record batches only.

#[macro_use]
pub mod fault_injection;

pub mod boot;
pub mod compaction;
pub mod coordinator;
mod disk_health;
pub mod driver;
pub mod group;
pub mod io;
pub mod limits;
pub mod log;
mod log_dir_move;
pub mod memory;
pub mod metadata;
pub mod partition;
mod prefault;
mod quota_usage;
pub mod rpc;
pub mod shard;
mod signals;
pub mod storage;
pub mod topic_config;
pub mod transaction;
pub mod typed_call;
mod wakers;
pub mod wal;

pub use millrace_formats::{codec, message, record, text, types};
